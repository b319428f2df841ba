//! The probes of the [health monitor](crate::health), and the frames that pass through a relay.

use bytes::{Buf, BufMut, Bytes};
use prost::Message as _;

use super::{Error, Frame, HEADER_BYTES, header};
use crate::ids::NodeId;

/// The kind of a frame that asks its receiver to pass another frame on.
pub(super) const RELAY: u8 = 4;
/// The kind of a frame that has been passed on.
pub(super) const RELAYED: u8 = 5;
pub(super) const PROBE: u8 = 6;

/// How long a node waits for one resource.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Measure {
    /// The delay of recent operations, in µs.
    #[prost(uint64, tag = "1")]
    pub typical_us: u64,
    /// The age of the oldest operation in progress, in µs.
    #[prost(uint64, tag = "2")]
    pub stall_us: u64,
    /// The recent use per second: bytes for the log, and µs for the CPU.
    #[prost(uint64, tag = "3")]
    pub load: u64,
}

impl Measure {
    pub fn delay_us(self) -> u64 {
        self.typical_us.max(self.stall_us)
    }
}

/// The measurements that nodes compare.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Measures {
    #[prost(message, required, tag = "1")]
    pub syncs: Measure,
    #[prost(message, required, tag = "2")]
    pub reads: Measure,
    /// How late the ticks of the slowest reactor are.
    #[prost(message, required, tag = "3")]
    pub reactors: Measure,
    /// How often most of the node's links have recently fallen silent or turned late.
    #[prost(uint32, tag = "4")]
    pub link_failures: u32,
    /// The share of writes that the backlog of the node's engine throttles, in percent.
    #[prost(uint32, tag = "5")]
    pub engine_pressure: u32,
}

impl Measures {
    pub fn longest_stall_us(&self) -> u64 {
        let all = [self.syncs, self.reads, self.reactors];
        all.iter().map(|it| it.stall_us).max().unwrap_or(0)
    }
}

/// The [clocks](crate::clock) of a node, in ms since the Unix epoch. 0 stands for an unknown time.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ClockReading {
    #[prost(uint64, tag = "1")]
    pub wall_ms: u64,
    #[prost(uint64, tag = "2")]
    pub cluster_ms: u64,
    #[prost(uint64, tag = "3")]
    pub trusted_ms: u64,
    /// Whether the node is holding a step that happened while it was running.
    #[prost(bool, tag = "4")]
    pub has_seen_step: bool,
}

/// The message that each node sends to each peer periodically. It never passes through a relay.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Probe {
    #[prost(uint64, tag = "1")]
    pub round: u64,
    /// The latest round of the receiver that has reached the sender.
    #[prost(uint64, tag = "2")]
    pub echo: u64,
    /// Whether the receiver must send a probe in its next round.
    #[prost(bool, tag = "9")]
    pub wants_echo: bool,
    /// The time since that round reached the sender, in µs.
    #[prost(uint64, tag = "6")]
    pub held_us: u64,
    #[prost(message, required, tag = "3")]
    pub measures: Measures,
    /// Whether other nodes should lead in the sender's place.
    #[prost(bool, tag = "4")]
    pub is_avoided: bool,
    /// Whether the sender is avoided although it has recovered.
    #[prost(bool, tag = "7")]
    pub is_on_probation: bool,
    /// The nodes to which the sender cannot pass frames on.
    #[prost(uint64, repeated, tag = "5")]
    pub bad_links: Vec<u64>,
    #[prost(message, required, tag = "8")]
    pub clock: ClockReading,
}

impl Probe {
    pub fn frame(&self) -> Bytes {
        let mut out = header(crate::version::FIRST as u8, PROBE, 0, self.encoded_len());
        self.encode_raw(&mut out);
        out.freeze()
    }

    /// Returns the probe in a frame, or `None` if the frame is not a valid probe.
    pub fn of_frame(frame: &[u8]) -> Option<Probe> {
        let body = frame.get(HEADER_BYTES..).filter(|_| frame[1] == PROBE)?;
        Probe::decode(body).ok()
    }
}

/// Wraps a frame for `to`, so that a relay passes it on.
pub fn relay(to: NodeId, is_bulk: bool, frame: &[u8]) -> Bytes {
    wrap(RELAY, to, is_bulk, frame)
}

/// Wraps a frame of the node `from` that this node passes on.
pub fn relayed(from: NodeId, frame: &[u8]) -> Bytes {
    wrap(RELAYED, from, false, frame)
}

pub fn is_relayed(frame: &[u8]) -> bool {
    frame.get(1) == Some(&RELAYED)
}

fn wrap(kind: u8, node: NodeId, is_bulk: bool, frame: &[u8]) -> Bytes {
    let mut out = header(super::version(frame) as u8, kind, node.0, 1 + frame.len());
    out.put_u8(is_bulk.into());
    out.put_slice(frame);
    out.freeze()
}

/// Returns the frame inside a wrapped one. It cannot be wrapped itself, so a frame takes one hop.
pub(super) fn inner(frame: &[u8]) -> Result<&[u8], Error> {
    let inner = frame.get(HEADER_BYTES + 1..).unwrap_or_default();
    match inner.get(1) {
        None => Err(Error::Truncated(frame.len())),
        Some(&kind) if kind >= RELAY => Err(Error::Kind(kind)),
        Some(_) => Ok(inner),
    }
}

/// Decodes a wrapped frame.
pub(super) fn unwrap(outer: &Bytes) -> Result<Frame, Error> {
    let frame = outer.slice_ref(inner(outer)?);
    let node = NodeId((&outer[2..]).get_u64());
    Ok(match outer[1] {
        RELAY => Frame::Relay {
            to: node,
            is_bulk: outer[HEADER_BYTES] != 0,
            frame,
        },
        _ => Frame::Relayed { from: node, frame },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::GroupId;
    use crate::wire::{Backpressure, PeerMessage, Target, decode, encode, receivers};

    #[test]
    fn a_frame_takes_one_hop_and_reaches_its_reactor() {
        let message = PeerMessage::Backpressure(Backpressure { group: 7 });
        let frame = encode(1, Target::Group(GroupId(7)), message);
        let (from, to, is_bulk) = (NodeId(1), NodeId(2), true);
        let (first, second) = (relay(to, is_bulk, &frame), relayed(from, &frame));
        assert_eq!(receivers(&second, 4).unwrap(), [3]);
        let decoded = [&first, &second].map(|it| decode(it, |_| true).unwrap());
        let frame = || frame.clone();
        let expected = [
            Frame::Relay {
                to,
                is_bulk,
                frame: frame(),
            },
            Frame::Relayed {
                from,
                frame: frame(),
            },
        ];
        assert_eq!(decoded, expected);
        for invalid in [
            relay(to, false, &first),
            relayed(from, &second),
            first.slice(..11),
        ] {
            assert!(decode(&invalid, |_| true).is_err());
        }
    }
}
