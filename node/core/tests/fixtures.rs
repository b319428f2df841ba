//! Checks frozen disk and wire encodings. Every release must read what an earlier one wrote, and
//! encode it identically.
//!
//! Each line of `messages-v1.tsv` is `name<tab>hex`. The bytes set every field that the message had
//! when the file was created, using increasing numbers. They survive a round trip only if every
//! field keeps its tag and type. Never change the file. Add a new file for new fields.

use bytes::Bytes;
use kv_core::ids::{GroupId, ReplicaId};
use kv_core::meta::records::{Key, Record};
use kv_core::partition::command::{
    ChangeRecord, Command, CommandKind, DedupEntry, Outcome, ReplicaLocation, ReplicaState,
    RowChange, RowWrite, change_key, intent_key, replica_key, request_key,
};
use kv_core::partition::counts::Count;
use kv_core::partition::intents::Intent;
use kv_core::wire::{
    self, Frame, Heartbeat, HeartbeatFrame, Heartbeats, RaftFrame, RaftMessage, RequestId,
};
use prost::Message;
use raft::eraftpb;

const MESSAGES: &str = include_str!("../fixtures/messages-v1.tsv");

fn lines() -> impl Iterator<Item = (&'static str, Bytes)> {
    MESSAGES.lines().map(|line| {
        let (what, bytes) = line
            .split_once('\t')
            .expect("a line is a name, a tab and hex digits");
        (what, hex::decode(bytes).expect("hex").into())
    })
}

fn bytes_of(what: &str) -> Bytes {
    let found = lines().find(|(name, _)| *name == what);
    found.unwrap_or_else(|| panic!("no line for {what}")).1
}

fn reencode<M: Message + Default>(bytes: &Bytes) -> Vec<u8> {
    M::decode(bytes.clone())
        .expect("the fixture decodes")
        .encode_to_vec()
}

/// Decodes the bytes and encodes them again with this build.
fn reencode_fixture(what: &str, bytes: &Bytes) -> Vec<u8> {
    match what.split(' ').next() {
        Some("entry") => {
            let command = Command::decode_entry(bytes).expect(what);
            command.encode_entry().into()
        }
        Some("replica") => reencode::<ReplicaState>(bytes),
        Some("request") => reencode::<DedupEntry>(bytes),
        Some("outcome") => reencode::<Outcome>(bytes),
        Some("change") => reencode::<ChangeRecord>(bytes),
        Some("intent") => reencode::<Intent>(bytes),
        Some("metadata") => {
            let key = Key::decode(&bytes[..9]).expect(what);
            let record = Record::decode(key, bytes.slice(9..)).expect(what);
            [key.encode(), record.encode()].concat()
        }
        Some("frame") => {
            let target = wire::target(bytes).expect(what);
            let Ok(Frame::Message(kind)) = wire::decode(bytes, |_| true) else {
                panic!("{what}: expected a single-message frame");
            };
            wire::encode(1, target, kind).into()
        }
        _ => panic!("{what}: unknown kind of fixture"),
    }
}

#[test]
fn v1_messages_round_trip() {
    assert_eq!(lines().count(), 62);
    for (what, bytes) in lines() {
        let encoded = reencode_fixture(what, &bytes);
        assert_eq!(hex::encode(encoded), hex::encode(&bytes), "{what}");
    }
}

fn text(bytes: &'static str) -> Bytes {
    Bytes::from_static(bytes.as_bytes())
}

/// Checks that no two fields have swapped their tags.
#[test]
fn v1_disk_fields_keep_their_meaning() {
    let id = |origin, number| RequestId { origin, number };
    let change = ChangeRecord {
        summary: None,
        format: 1,
        id: Some(id(2, 3)),
        timestamp: 4,
        origin: 5,
        cause: 6,
        row: text("b7"),
        new: Some(text("b8")),
        old: Some(text("b9")),
        logged_bytes: 10,
        tombstone: None,
        commit_timestamp: 0,
    };
    assert_eq!(ChangeRecord::decode(bytes_of("change")), Ok(change));
    let request = DedupEntry {
        id: id(1, 2),
        deadline: 3,
        outcome: text("b4"),
        ..Default::default()
    };
    assert_eq!(DedupEntry::decode(bytes_of("request")), Ok(request));
    let entry = |row, record| RowChange {
        row: text(row),
        record: Some(text(record)),
    };
    let count = |index, items, bytes| Count {
        index,
        items,
        bytes,
    };
    let write = RowWrite {
        row: text("b7"),
        record: Some(text("b8")),
        old: Some(text("b9")),
        outcome: text("b10"),
        entries: vec![entry("b11", "b12"), entry("b13", "b14")],
        cause: 15,
        counts: vec![count(16, 17, 18), count(19, 20, 21)],
        ..RowWrite::default()
    };
    let command = Command {
        term: 1,
        range_version: 2,
        timestamp: 3,
        id: Some(id(4, 5)),
        deadline: 6,
        kind: Some(CommandKind::Write(write)),
        ..Command::default()
    };
    assert_eq!(
        Command::decode_entry(&bytes_of("entry Write")),
        Some(command)
    );
}

/// This field was added after the fixture file was created.
#[test]
fn unlogged_flag_encoding() {
    let write = RowWrite {
        unlogged: true,
        ..RowWrite::default()
    };
    assert_eq!(hex::encode(write.encode_to_vec()), "c80201");
}

#[test]
fn v1_replica_state_fields_keep_their_meaning() {
    let state = ReplicaState::decode(bytes_of("replica")).unwrap();
    let place = |replica, node| ReplicaLocation { replica, node };
    let expected = ReplicaState {
        group: 1,
        replica: 2,
        table: 3,
        start: text("b4"),
        end: text("b5"),
        range_version: 6,
        member_version: 7,
        locations: vec![place(8, 9), place(10, 11)],
        voters: vec![12, 13],
        voters_outgoing: vec![14, 15],
        learners: vec![16, 17],
        learners_next: vec![18, 19],
        auto_leave: true,
        applied_index: 20,
        applied_term: 21,
        timestamp: 22,
        named_consumers: vec!["s23".to_owned(), "s24".to_owned()],
        consumers: state.consumers.clone(),
        logged_bytes: 61,
        trimmed_to: Bytes::new(),
        emptied: false,
        highest_replica: 62,
        counts: state.counts.clone(),
        split_index: 69,
        scrub: None,
        parent: 70,
        regions: None,
        load_ended: false,
    };
    assert_eq!(state, expected);
    let positions = state
        .consumers
        .iter()
        .map(|consumer| (consumer.id, &consumer.checkpoint[..]));
    assert_eq!(
        Vec::from_iter(positions),
        [(25, &b"b26"[..]), (43, &b"b44"[..])]
    );
}

#[test]
fn v1_key_encoding() {
    let group = GroupId(2);
    for (key, expected) in [
        (
            replica_key(group, ReplicaId(3)),
            "7200000000000000020000000000000003",
        ),
        (request_key(group, 4), "7100000000000000020000000000000004"),
        (intent_key(b"row"), "69726f77"),
        (
            change_key(group, 5, 6, 7),
            "00000000000000020000000000000005000000000000000600000007",
        ),
    ] {
        assert_eq!(hex::encode(&key), expected);
    }
}

#[test]
fn v1_raft_frame_encoding() {
    let entry = eraftpb::Entry {
        term: 9,
        index: 3,
        data: text("x"),
        ..Default::default()
    };
    let message = eraftpb::Message {
        to: 7,
        term: 9,
        commit: 5,
        entries: vec![entry].into(),
        ..Default::default()
    };
    let frozen = concat!(
        "01000000000000000000",                             // version, kind, no target
        "0000000000000004000000000000000b000000000000000c", // group, sent, echoed
        "0000000f",
        "100720093a07100918032201784005"
    );
    let mut frame = RaftFrame::default();
    frame.push(GroupId(4), 11, 12, &message);
    assert_eq!(hex::encode(frame.finish(1)), frozen);
    let read = wire::decode(&hex::decode(frozen).unwrap().into(), |_| true).unwrap();
    let messages = vec![RaftMessage {
        group: GroupId(4),
        sent_at: 11,
        echo: 12,
        message,
    }];
    assert_eq!(read, Frame::Raft(messages));
}

#[test]
fn v1_heartbeat_frame_encoding() {
    let frozen = concat!(
        "01030000000000000000",             // version, kind, no target
        "000000000000000b0000000000000000", // sent, echoed
        "0000000000000004000000000000000200000000000000030000000000000009", // group, from, to, term
        "0000000000000005",                 // commit
    );
    let heartbeat = Heartbeat {
        group: GroupId(4),
        from: ReplicaId(2),
        to: ReplicaId(3),
        term: 9,
        commit: 5,
    };
    let mut frame = HeartbeatFrame::new(11, 0);
    frame.push(&heartbeat);
    assert_eq!(hex::encode(frame.finish(1)), frozen);
    let read = wire::decode(&hex::decode(frozen).unwrap().into(), |_| true).unwrap();
    let heartbeats = Heartbeats {
        sent_at: 11,
        echo: 0,
        heartbeats: vec![heartbeat],
    };
    assert_eq!(read, Frame::Heartbeats(heartbeats));
}
