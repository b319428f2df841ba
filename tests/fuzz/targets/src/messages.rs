//! Targets for protobuf messages from peers, Raft logs, metadata and gRPC clients.
//!
//! Decoded messages cannot be compared, because NaN is not equal to itself, and the input may be a
//! non-canonical encoding. The invariant is therefore that a re-encoded message decodes and encodes
//! to the same bytes.

use bytes::Bytes;
use kv_core::api::global_tables::{ForwardedCall, ForwardedResponse};
use kv_core::meta::MetaState;
use kv_core::meta::records::{Key, Record};
use kv_core::meta::wire::{MetaEvents, MetaRequest};
use kv_core::partition::command::{ChangeRecord, Command, DedupEntry, Outcome, ReplicaState};
use kv_core::regions;
use kv_core::wire::{self, Frame, HeartbeatFrame, RaftFrame, Target};
use kv_proto::{admin, kv, peer};
use prost::Message;

fn check_stable_encoding<M: Message + Default>(bytes: &Bytes) -> Option<M> {
    let message = M::decode(bytes.clone()).ok()?;
    let encoded = Bytes::from(message.encode_to_vec());
    let round_tripped = M::decode(encoded.clone()).expect("the encoded message can be decoded");
    assert_eq!(round_tripped.encode_to_vec(), encoded);
    Some(message)
}

pub fn frame(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let _ = wire::health::Probe::of_frame(&bytes);
    let _ = wire::direct::DirectFrame::decode(&bytes);
    let Ok(target) = wire::target(&bytes) else {
        return;
    };
    let _ = wire::receivers(&bytes, 2);
    let version = wire::version(&bytes);
    let _ = wire::decode(&bytes, |group| group.0 % 2 == 0);
    match wire::decode(&bytes, |_| true) {
        Ok(Frame::Message(kind)) => {
            let encoded = wire::encode(version, target, kind);
            let Ok(Frame::Message(kind)) = wire::decode(&encoded, |_| true) else {
                panic!("the frame changed its type in a round trip");
            };
            assert_eq!(wire::encode(version, target, kind), encoded);
        }
        Ok(Frame::Relay { frame: inner, .. } | Frame::Relayed { frame: inner, .. }) => {
            frame(&inner)
        }
        Ok(Frame::Raft(messages)) => {
            assert_eq!(target, Target::Every);
            let mut frame = RaftFrame::default();
            for m in &messages {
                frame.push(m.group, m.sent_at, m.echo, &m.message);
            }
            let Ok(Frame::Raft(round_tripped)) = wire::decode(&frame.finish(version), |_| true)
            else {
                panic!("the frame changed its type in a round trip");
            };
            assert_eq!(round_tripped, messages);
        }
        Ok(Frame::Heartbeats(heartbeats)) => {
            let mut frame = HeartbeatFrame::new(heartbeats.sent_at, heartbeats.echo);
            heartbeats
                .heartbeats
                .iter()
                .for_each(|heartbeat| frame.push(heartbeat));
            // The target in the header has no meaning for heartbeats.
            assert_eq!(frame.finish(version)[10..], bytes[10..]);
        }
        Err(_) => {}
    }
}

/// The input is an entry of a partition's Raft log, or one of the rows that a partition stores.
pub fn command(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Some(command) = Command::decode_entry(&bytes) {
        let encoded = command.encode_entry();
        let round_tripped =
            Command::decode_entry(&encoded).expect("the encoded message can be decoded");
        assert_eq!(round_tripped.encode_entry(), encoded);
        if let Some(kv_core::partition::command::CommandKind::Batch(batch)) = command.kind {
            batch.commands().for_each(drop);
        }
    }
    if let Some(state) = check_stable_encoding::<ReplicaState>(&bytes) {
        let mut copy = state.clone();
        copy.set_conf_state(&state.conf_state());
        assert_eq!(copy, state);
        kv_core::partition::command::replica_ranges(&state);
    }
    check_stable_encoding::<ChangeRecord>(&bytes);
    check_stable_encoding::<DedupEntry>(&bytes);
    check_stable_encoding::<Outcome>(&bytes);
}

/// The input is a metadata request, or metadata rows as a node receives them from the leader. The
/// rows are applied and the resulting state is queried.
pub fn metadata(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    check_stable_encoding::<MetaRequest>(&bytes);
    let Some(events) = check_stable_encoding::<MetaEvents>(&bytes) else {
        return;
    };
    let mut state = MetaState::default();
    for row in events.rows {
        let record = Key::decode(&row.key).zip(row.value.clone());
        if let Some(Ok(record)) = record.map(|(key, value)| Record::decode(key, value)) {
            record.encode();
        }
        let _ = state.put_row(&row.key, row.value);
    }
    let _ = state.ring();
    for name in state.table_names("a", Some("b")) {
        state.table_named("a", name);
    }
    let mut round_tripped = MetaState::default();
    for row in state.rows() {
        round_tripped
            .put_row(&row.key, row.value)
            .expect("an exported row can be imported");
    }
    assert_eq!(round_tripped.rows().len(), state.rows().len());
    kv_core::meta::View::default().next(state, None);
}

/// The input is the body of a request from another region, or of its response.
pub fn region(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok((request, history)) = regions::wire::decode_request(bytes.clone()) {
        let encoded = regions::wire::encode_request(request.clone(), history.clone());
        assert_eq!(
            regions::wire::decode_request(encoded),
            Ok((request, history))
        );
    }
    if let Ok(response) = regions::wire::decode_response(bytes.clone()) {
        let encoded = regions::wire::encode_response(response.clone());
        assert_eq!(regions::wire::decode_response(encoded), Ok(response));
    }
    check_stable_encoding::<ForwardedCall>(&bytes);
    check_stable_encoding::<ForwardedResponse>(&bytes);
}

/// The first byte selects the message type, and the rest is the message.
pub fn grpc(bytes: &[u8]) {
    let Some((which, bytes)) = bytes.split_first() else {
        return;
    };
    let bytes = Bytes::copy_from_slice(bytes);
    let item = match which % 10 {
        0 => check_stable_encoding::<kv::GetRequest>(&bytes).and_then(|request| request.key),
        1 => check_stable_encoding::<kv::PutRequest>(&bytes).and_then(|request| request.item),
        2 => check_stable_encoding::<kv::UpdateRequest>(&bytes).and_then(|request| request.key),
        3 => check_stable_encoding::<kv::DeleteRequest>(&bytes).and_then(|request| request.key),
        4 => {
            check_stable_encoding::<kv::TransactWriteRequest>(&bytes);
            check_stable_encoding::<kv::TransactGetRequest>(&bytes);
            check_stable_encoding::<kv::BatchRequest>(&bytes).and(None)
        }
        5 => check_stable_encoding::<kv::QueryRequest>(&bytes).and(None),
        6 => check_stable_encoding::<kv::ScanRequest>(&bytes).and(None),
        7 => check_stable_encoding::<kv::Item>(&bytes),
        8 => {
            admin_messages(&bytes);
            None
        }
        _ => {
            peer_messages(&bytes);
            None
        }
    };
    let Some(item) = item else { return };
    if let Ok(item) = kv_grpc::parse_item(item).into_result() {
        crate::json::check_round_trips(&item);
        let message = kv::Item::decode(kv_grpc::serialize_item(&item)).expect("a valid message");
        assert_eq!(kv_grpc::parse_item(message).into_result(), Ok(item));
    }
}

fn admin_messages(bytes: &Bytes) {
    check_stable_encoding::<admin::BootstrapRequest>(bytes);
    check_stable_encoding::<admin::ReserveNodeRequest>(bytes);
    check_stable_encoding::<admin::DescribeNodeRequest>(bytes);
    check_stable_encoding::<admin::ChangeRingRequest>(bytes);
    check_stable_encoding::<admin::ConfigureRequest>(bytes);
    check_stable_encoding::<admin::AcquireRestartLockRequest>(bytes);
    check_stable_encoding::<admin::SplitRequest>(bytes);
    check_stable_encoding::<admin::ConfigureRegionsRequest>(bytes);
    check_stable_encoding::<admin::GetClusterResponse>(bytes);
    check_stable_encoding::<admin::GetTopResponse>(bytes);
}

fn peer_messages(bytes: &Bytes) {
    check_stable_encoding::<peer::Frame>(bytes);
    check_stable_encoding::<peer::Hello>(bytes);
    check_stable_encoding::<peer::Welcome>(bytes);
}
