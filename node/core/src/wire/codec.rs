//! Decodes Raft messages from peers.
//!
//! The protobuf library of raft-rs skips groups, a deprecated form of nesting, with unbounded
//! recursion (RUSTSEC-2024-0437). A few hundred kilobytes of nested groups would crash the process.
//! Raft messages never contain groups, so input with a group is rejected before decoding.

use bytes::{Buf, Bytes};
use prost::encoding::{WireType, decode_key, decode_varint};
use protobuf::CodedInputStream;
use raft::eraftpb::{ConfChangeV2, Message};

use super::Error;

/// The tags of a message's fields that are messages themselves, each with its own shape.
struct Shape(&'static [(u32, Shape)]);

const ENTRY: Shape = Shape(&[]);
const CONF_STATE: Shape = Shape(&[]);
const SNAPSHOT: Shape = Shape(&[(2, Shape(&[(1, CONF_STATE)]))]);
const MESSAGE: Shape = Shape(&[(7, ENTRY), (9, SNAPSHOT)]);
const CONF_CHANGE: Shape = Shape(&[(2, Shape(&[]))]);

pub fn message(bytes: &Bytes) -> Result<Message, Error> {
    decode(bytes, &MESSAGE)
}

pub fn conf_change(bytes: &Bytes) -> Result<ConfChangeV2, Error> {
    decode(bytes, &CONF_CHANGE)
}

fn decode<M: protobuf::Message>(bytes: &Bytes, shape: &Shape) -> Result<M, Error> {
    reject_groups(bytes, shape)?;
    let mut message = M::new();
    let mut input = CodedInputStream::from_carllerche_bytes(bytes);
    message.merge_from(&mut input)?;
    Ok(message)
}

fn reject_groups(mut bytes: &[u8], shape: &Shape) -> Result<(), Error> {
    while !bytes.is_empty() {
        let (field, wire_type) = decode_key(&mut bytes)?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0)?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => decode_varint(&mut bytes)?,
            WireType::StartGroup | WireType::EndGroup => return Err(Error::ProtobufGroup),
        };
        let value = usize::try_from(length).ok();
        let value = value.and_then(|length| bytes.get(..length));
        let value = value.ok_or(Error::Truncated(bytes.len()))?;
        let inner = shape.0.iter().find(|(message, _)| *message == field);
        if let Some((_, inner)) = inner.filter(|_| wire_type == WireType::LengthDelimited) {
            reject_groups(value, inner)?;
        }
        bytes.advance(value.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protobuf::Message as _;
    use raft::eraftpb::{ConfChangeSingle, ConfState, Entry, Snapshot};

    use super::*;

    #[test]
    fn decodes_raft_messages() {
        let mut snapshot = Snapshot::default();
        snapshot.mut_metadata().set_conf_state(ConfState {
            voters: vec![1, 2, 300],
            ..Default::default()
        });
        let mut sent = Message {
            to: 7,
            reject: true,
            priority: -1,
            context: Bytes::from_static(&[0x0b; 9]),
            ..Default::default()
        };
        sent.set_snapshot(snapshot);
        sent.entries.push(Entry {
            data: Bytes::from_static(&[0x0b; 9]),
            ..Default::default()
        });
        let bytes = Bytes::from(sent.write_to_bytes().unwrap());
        assert_eq!(message(&bytes).unwrap(), sent);
        for cut in 0..bytes.len() {
            let _ = message(&bytes.slice(..cut));
        }
        let mut change = ConfChangeV2::default();
        change.changes.push(ConfChangeSingle::default());
        let bytes = Bytes::from(change.write_to_bytes().unwrap());
        assert_eq!(conf_change(&bytes).unwrap(), change);
    }

    #[test]
    fn rejects_protobuf_groups_at_every_depth() {
        // A million nested groups.
        let deep = [0xa3, 0x01].repeat(1_000_000);
        let within = |fields: &[u8]| {
            fields.iter().rev().fold(deep.clone(), |inner, field| {
                let mut outer = vec![field << 3 | 2];
                prost::encoding::encode_varint(inner.len() as u64, &mut outer);
                outer.extend(inner);
                outer
            })
        };
        for fields in [&[][..], &[7], &[9], &[9, 2], &[9, 2, 1]] {
            let result = message(&within(fields).into());
            assert!(matches!(result, Err(Error::ProtobufGroup)), "{fields:?}");
        }
        for fields in [&[][..], &[2]] {
            let result = conf_change(&within(fields).into());
            assert!(matches!(result, Err(Error::ProtobufGroup)), "{fields:?}");
        }
    }
}
