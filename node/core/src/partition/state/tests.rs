use kv_model::encoding::record::Record;
use kv_model::encoding::version::{Version, VersionVector};
use raft::eraftpb::{ConfChangeV2, ConfState, EntryType};

use super::*;
use crate::api::Finish;
use crate::partition::command::{CommandBatch, RowWrite};
use crate::partition::consumers::{Consumer, ConsumerUpdate};
use crate::partition::encode_record;
use crate::partition::intents::Intent;
use crate::partition::membership::Nodes;
use crate::time::HlcTimestamp;
use crate::wire::RequestId;

const ROW: Bytes = Bytes::from_static(b"row");
const GARBAGE: Bytes = Bytes::from_static(&[0xff; 3]);

/// A group whose membership no test changes.
struct Fixed;

impl Membership for Fixed {
    fn change(&mut self, _: &ConfChangeV2, _: Nodes) -> Option<ConfState> {
        None
    }

    fn set_nodes(&mut self, _: Nodes) {}
}

impl PartitionState {
    /// Applies a command of term 1 as log entry `index`, and returns its engine writes.
    pub(in crate::partition) fn apply_at(&mut self, index: u64, kind: CommandKind) -> Batch {
        let command = Command {
            range_version: self.range_version,
            ..command(kind)
        };
        let entry = Entry {
            index,
            ..entry(command.encode_entry())
        };
        self.replica.applied_index = index - 1;
        apply(self, &entry).unwrap()
    }
}

/// Returns a partition of a global table, whose writes are interpreted most.
fn state() -> PartitionState {
    PartitionState::from(ReplicaState {
        end: Bytes::from_static(b"z"),
        regions: Some(Box::default()),
        ..Default::default()
    })
}

fn command(kind: CommandKind) -> Command {
    Command {
        term: 1,
        id: Some(RequestId::default()),
        kind: Some(kind),
        ..Default::default()
    }
}

fn entry(data: Bytes) -> Entry {
    Entry {
        index: 1,
        term: 1,
        data,
        ..Default::default()
    }
}

fn apply(state: &mut PartitionState, entry: &Entry) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    state.apply(entry, &mut Fixed, &mut batch, &mut Vec::new())?;
    Ok(batch)
}

fn error_of(data: Bytes) -> Error {
    apply(&mut state(), &entry(data)).unwrap_err()
}

fn write() -> RowWrite {
    RowWrite {
        row: ROW,
        record: Some(encode_record(HlcTimestamp(1), b"")),
        ..Default::default()
    }
}

fn encoded(kind: CommandKind) -> Bytes {
    command(kind).encode_entry()
}

fn batch_of(second: Bytes) -> Bytes {
    let entries = vec![encoded(CommandKind::Write(write())), second];
    encoded(CommandKind::Batch(CommandBatch { entries }))
}

#[test]
fn an_undecodable_command_is_an_error() {
    let valid = encoded(CommandKind::Write(write()));
    assert!(apply(&mut state(), &entry(batch_of(valid.clone()))).is_ok());
    let cut = valid.slice(..valid.len() - 1);
    assert!(matches!(error_of(cut.clone()), Error::Command(_)));
    assert!(matches!(error_of(batch_of(cut)), Error::Command(_)));
}

#[test]
fn anything_from_a_newer_build_is_an_error() {
    let valid = encoded(CommandKind::Write(write()));
    let with_field: Bytes = [&valid[..], &[0xf8, 0x7f, 1]].concat().into();
    let consumer = Consumer {
        kind: 99,
        ..Default::default()
    };
    for data in [
        [&[2], &valid[1..]].concat().into(),
        Command::default().encode_entry(),
        with_field.clone(),
        batch_of(with_field),
        encoded(CommandKind::Write(RowWrite {
            cause: 99,
            ..write()
        })),
        encoded(CommandKind::UpdateConsumers(ConsumerUpdate {
            set: vec![consumer],
            ..Default::default()
        })),
    ] {
        assert!(matches!(error_of(data.clone()), Error::Unknown), "{data:?}");
    }
}

#[test]
fn a_misplaced_command_is_an_error() {
    let without_id = Command {
        id: None,
        ..command(CommandKind::Write(write()))
    };
    for data in [
        without_id.encode_entry(),
        encoded(CommandKind::Meta(Default::default())),
        encoded(CommandKind::Batch(CommandBatch {
            entries: vec![encoded(CommandKind::Archive(Default::default()))],
        })),
    ] {
        assert!(
            matches!(error_of(data.clone()), Error::Misplaced),
            "{data:?}"
        );
    }
}

#[test]
fn an_undecodable_membership_change_is_an_error() {
    for (data, context) in [(GARBAGE, Bytes::new()), (Bytes::new(), GARBAGE)] {
        let entry = Entry {
            entry_type: EntryType::EntryConfChangeV2,
            context,
            ..entry(data)
        };
        assert!(matches!(
            apply(&mut state(), &entry),
            Err(Error::Membership)
        ));
    }
}

#[test]
fn an_undecodable_record_is_an_error() {
    let write = RowWrite {
        record: Some(GARBAGE),
        ..write()
    };
    let error = error_of(encoded(CommandKind::Write(write.clone())));
    assert!(matches!(error, Error::Record(_)));

    let mut state = state();
    state.replica.regions = None;
    let intent = Intent {
        write: Some(write),
        ..Default::default()
    };
    state.intents.load(ROW, intent);
    let commit = encoded(CommandKind::Finish(Finish {
        row: ROW,
        commit: true,
        ..Default::default()
    }));
    assert!(matches!(
        apply(&mut state, &entry(commit)),
        Err(Error::Record(_))
    ));
}

#[test]
#[should_panic(expected = "entry 2 of term 1 does not follow entry 0")]
fn entries_must_be_contiguous() {
    let second = Entry {
        index: 2,
        ..entry(Bytes::new())
    };
    let _ = apply(&mut state(), &second);
}

#[test]
fn a_transaction_keeps_its_commit_timestamp_and_gets_a_later_version() {
    let (prepared, committed, applied) = (10, 20, 30);
    let version = |clock, member| Version { clock, member };
    let mut before = VersionVector::default();
    before.raise(version(prepared, 0));
    before.raise(version(7, 2));
    let mut record = Vec::new();
    Record {
        vector: &before.encode(),
        ..Record::new(committed, b"item")
    }
    .encode_into(&mut record);
    let mut write = RowWrite {
        record: Some(record.into()),
        ..Default::default()
    };
    assert_eq!(state().apply_version(&mut write, applied).unwrap(), None);
    let record = write.record.unwrap();
    let record = Record::parse(&record).unwrap();
    assert_eq!((record.clock, record.version().clock), (committed, applied));
    assert!(record.version_vector().covers(version(7, 2)));
}
