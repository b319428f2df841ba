use std::collections::BTreeMap;

use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key};
use kv_model::value::AttributeValue;
use prost::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState};

use super::*;
use crate::api::{Action, Operation, Prepare, Response, ReturnValues, Write};
use crate::consensus::GroupLog;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::records::Table;
use crate::partition::command::{DedupEntry, ReplicaState, change_key, request_key};
use crate::partition::dedup::{DedupTable, LatestFloors};
use crate::partition::{AdmissionState, Effect, ReplyTo};
use crate::store::{ColumnFamily, Op};
use crate::time::HlcTimestamp;
use crate::wire::{Forward, Rejection};

const GROUP: GroupId = GroupId(5);
const NOW: Now = Now {
    mono_us: 0,
    wall_ms: 50_000,
};

/// The only replica of a partition with a change log.
struct Leader {
    partition: Partition,
    group: RaftGroup,
    fx: Effects,
}

impl Leader {
    fn new() -> Leader {
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let group = RaftGroup::new(GROUP, ReplicaId(1), log, BTreeMap::new(), 7, false, NOW);
        let mut leader = Leader {
            partition: Partition::new(ReplicaState {
                group: GROUP.0,
                table: 1,
                end: Bytes::from_static(&[0xff]),
                named_consumers: vec!["test".to_owned()],
                ..Default::default()
            }),
            group: group.unwrap(),
            fx: Effects::default(),
        };
        let table = Table::default().into();
        leader.partition.update_definition(Some(&table), 1);
        leader.group.campaign(NOW);
        leader.commit();
        assert!(leader.partition.is_serving());
        leader
    }

    fn request(&mut self, number: u64, operation: Operation) {
        self.attempt(number, 0, operation);
    }

    /// Sends one attempt of a request. A retry has a floor that drops no outcome.
    fn attempt(&mut self, number: u64, attempt: u32, operation: Operation) {
        let forward = Forward {
            id: RequestId { origin: 1, number },
            attempt,
            floor: attempt.min(1).into(),
            deadline: HlcTimestamp::from_wall(NOW.wall_ms + 1000).0,
            operation: Some(operation),
            ..Default::default()
        };
        let to = ReplyTo {
            node: NodeId(1),
            reactor: 0,
            attempt,
        };
        let admission = AdmissionState::default();
        (self.partition).on_request(&mut self.group, forward, to, admission, NOW, &mut self.fx);
    }

    /// Completes all reads with an absent row, and evaluates their writes in one step.
    fn evaluate(&mut self) {
        let is_read = |effect: &mut Effect| matches!(effect, Effect::Read { .. });
        for effect in self.fx.list.extract_if(.., is_read).collect::<Vec<_>>() {
            if let Effect::Read { id, .. } = effect {
                let absent = ReadResult::Record(None);
                (self.partition).on_read(&mut self.group, id, absent, NOW, &mut self.fx);
            }
        }
        (self.partition).evaluate_writes(&mut self.group, NOW, &mut self.fx);
    }

    /// Commits and applies all proposals, and returns their entries.
    fn commit(&mut self) -> Vec<Entry> {
        let mut entries = Vec::new();
        while let Some(ready) = self.group.ready(1) {
            (self.partition)
                .apply(&mut self.group, &ready.committed, &mut self.fx)
                .unwrap();
            entries.extend(ready.committed);
            self.group.persisted(1);
        }
        entries
    }

    fn take_replies(&mut self) -> Vec<ForwardResponse> {
        let is_reply = |effect: &mut Effect| matches!(effect, Effect::Reply(..));
        let replies = self.fx.list.extract_if(.., is_reply);
        let replies = replies.filter_map(|effect| match effect {
            Effect::Reply(_, reply) => Some(reply),
            _ => None,
        });
        replies.collect()
    }

    fn stored(&self, family: ColumnFamily) -> BTreeMap<Bytes, Bytes> {
        let puts = self.fx.batch.ops.iter().filter_map(|op| match op {
            Op::Put {
                column_family,
                key,
                value,
            } if *column_family == family => Some((key.clone(), value.clone())),
            _ => None,
        });
        puts.collect()
    }
}

fn put(key: u64, bytes: usize) -> Write {
    let hash = partition_key(&[Part::S(&key.to_string())]);
    let value = [("v".to_owned(), AttributeValue::S("v".repeat(bytes)))];
    Write {
        row: row_key(1, 7, &hash, ITEM_INDEX, &[]).into(),
        action: Some(Action::Put(item::encode(&value.into()))),
        ..Default::default()
    }
}

/// Returns the commands of each entry.
fn commands(entries: &[Entry]) -> Vec<Vec<Command>> {
    let of = |entry: &Entry| match Command::decode_entry(&entry.data).unwrap() {
        Command {
            kind: Some(CommandKind::Batch(batch)),
            ..
        } => batch.commands().map(Option::unwrap).collect(),
        command => vec![command],
    };
    entries.iter().map(of).collect()
}

fn lengths(entries: &[Entry]) -> Vec<usize> {
    commands(entries).iter().map(Vec::len).collect()
}

/// Returns the request numbers of each entry.
fn numbers(entries: &[Entry]) -> Vec<Vec<u64>> {
    let of = |entry: Vec<Command>| entry.iter().map(|c| c.id.unwrap().number).collect();
    commands(entries).into_iter().map(of).collect()
}

#[test]
fn the_writes_of_a_step_share_an_entry_and_keep_their_own_results() {
    let mut leader = Leader::new();
    for n in 0..25 {
        leader.request(n, Operation::Write(put(n, 1000)));
    }
    leader.evaluate();
    assert!(leader.take_replies().is_empty());
    let entries = leader.commit();
    assert_eq!(lengths(&entries), [25]);
    let replies = leader.take_replies();
    assert!(replies.iter().map(|reply| reply.id.number).eq(0..25));
    assert!(replies.iter().all(|reply| reply.response.is_some()));
    assert!(leader.partition.is_idle());

    let index = entries[0].index;
    assert_eq!(leader.stored(ColumnFamily::Data).len(), 25);
    let changes = leader.stored(ColumnFamily::ChangeLog).into_keys();
    assert!(changes.eq((0..25).map(|ordinal| change_key(GROUP, 0, index, ordinal))));

    // After a restart, the one row of the dedup table answers the retries of all writes.
    let row = leader.stored(ColumnFamily::State)[&request_key(GROUP, index)].clone();
    *leader.partition.state.requests_mut() = DedupTable::default();
    (leader.partition.state.requests_mut()).load(index, DedupEntry::decode(row).unwrap());
    for n in 0..25 {
        leader.request(n, Operation::Write(put(n, 1000)));
    }
    assert_eq!(leader.take_replies(), replies);
}

#[test]
fn a_rejected_write_does_not_affect_the_others() {
    let mut leader = Leader::new();
    let conditional = Write {
        expected_version: 9,
        ..put(1, 10)
    };
    for (n, write) in (0..).zip([put(0, 10), conditional, put(2, 20)]) {
        leader.request(n, Operation::Write(write));
    }
    leader.evaluate();
    assert_eq!(numbers(&leader.commit()), [[0, 2]]);
}

#[test]
fn entries_are_bounded_and_follow_the_timestamps() {
    for (count, bytes, expected) in [(70, 10, [COMMANDS_MAX, 6]), (3, 50_000, [2, 1])] {
        let mut leader = Leader::new();
        for n in 0..count {
            leader.request(n, Operation::Write(put(n, bytes)));
        }
        leader.evaluate();
        assert_eq!(lengths(&leader.commit()), expected);
    }
    let mut leader = Leader::new();
    for n in 0..5 {
        let write = put(n, 10);
        let operation = match n {
            2 => Operation::Prepare(Prepare {
                write,
                ..Default::default()
            }),
            _ => Operation::Write(write),
        };
        leader.request(n, operation);
    }
    leader.evaluate();
    let entries = leader.commit();
    assert_eq!(lengths(&entries), [5]);
    let all = commands(&entries).concat();
    assert!(all.is_sorted_by(|a, b| a.timestamp < b.timestamp));
}

#[test]
fn a_transaction_takes_one_entry_to_prepare_and_one_to_finish() {
    let mut leader = Leader::new();
    for n in 0..25 {
        let prepare = Prepare {
            write: put(n, 10),
            ..Default::default()
        };
        leader.request(n, Operation::Prepare(prepare));
    }
    leader.evaluate();
    let entries = leader.commit();
    assert_eq!(
        (lengths(&entries), leader.take_replies().len()),
        (vec![25], 25)
    );
    // An intent that shared the entry's memory would keep all of it.
    let intent = leader.partition.state.intents().get(&put(0, 10).row);
    let row = &intent.unwrap().write.as_ref().unwrap().row;
    assert!(!entries[0].data.as_ptr_range().contains(&row.as_ptr()));

    for n in 0..25 {
        let finish = crate::api::Finish {
            row: put(n, 10).row,
            commit: n > 0,
            ..Default::default()
        };
        leader.request(100 + n, Operation::Finish(finish));
    }
    leader.evaluate();
    assert_eq!(lengths(&leader.commit()), [25]);
    let replies = leader.take_replies();
    assert!(replies.len() == 25 && replies.iter().all(|it| it.rejection.is_none()));
    assert!(!leader.partition.has_intents());
    assert_eq!(leader.stored(ColumnFamily::Data).len(), 24);
    assert_eq!(leader.stored(ColumnFamily::ChangeLog).len(), 24);
}

#[test]
fn a_batch_from_an_old_range_is_not_applied() {
    let mut leader = Leader::new();
    for n in 0..2 {
        leader.request(n, Operation::Write(put(n, 10)));
    }
    leader.evaluate();
    leader.partition.state.replica_mut().range_version += 1;
    assert_eq!(lengths(&leader.commit()), [2]);
    let rejections = leader.take_replies().into_iter().map(|r| r.rejection);
    assert!(rejections.eq([Some(Rejection::NotApplied as i32); 2]));
    assert!(
        leader.stored(ColumnFamily::Data).is_empty()
            && leader.partition.state.requests().is_empty()
    );
}

/// A put of row 0 that returns the item that it replaces.
fn swap(bytes: usize) -> Operation {
    Operation::Write(Write {
        returns: ReturnValues::AllOld.into(),
        ..put(0, bytes)
    })
}

/// A put of row 0 whose condition fails.
fn failing() -> Operation {
    Operation::Write(Write {
        expected_version: 9,
        ..put(0, 1)
    })
}

/// Returns the size of the item that each write has replaced, or its rejection.
fn old_sizes(leader: &mut Leader) -> Vec<Result<u64, Rejection>> {
    let of = |reply: ForwardResponse| match &reply.response {
        Some(Response::Write(written)) => Ok(written.old_size),
        _ => Err(reply.rejection()),
    };
    leader.take_replies().into_iter().map(of).collect()
}

#[test]
fn the_writes_to_one_row_form_a_chain() {
    let mut leader = Leader::new();
    for (n, operation) in (0..).zip([swap(10), swap(20), failing(), swap(30)]) {
        leader.request(n, operation);
    }
    leader.evaluate();
    leader.request(4, swap(40));
    assert!(leader.fx.list.is_empty(), "nothing may precede the commit");
    assert_eq!(numbers(&leader.commit()), [[0, 1, 2, 3]]);
    let failed = Err(Rejection::ConditionFailed);
    assert_eq!(old_sizes(&mut leader), [Ok(0), Ok(11), failed, Ok(21)]);
    assert_eq!(leader.stored(ColumnFamily::ChangeLog).len(), 3);
    let counts = &leader.partition.state.counts;
    assert_eq!((counts[0].items, counts[0].bytes), (1, 31));
    assert!(matches!(leader.fx.list[..], [Effect::Read { .. }]));
}

#[test]
fn a_chain_ends_with_its_entry_and_before_a_prepare() {
    for (count, bytes, expected) in [(70, 10, COMMANDS_MAX), (5, 30_000, 2), (2, 70_000, 1)] {
        let mut leader = Leader::new();
        leader.request(100, Operation::Write(put(1, 10)));
        for n in 0..count {
            leader.request(n, Operation::Write(put(0, bytes)));
        }
        leader.evaluate();
        assert_eq!(lengths(&leader.commit()), [1, expected], "{bytes} bytes");
    }
    let mut leader = Leader::new();
    let prepare = Operation::Prepare(Prepare {
        write: put(0, 10),
        ..Default::default()
    });
    for (n, operation) in (0..).zip([swap(1), swap(2), prepare, swap(3)]) {
        leader.request(n, operation);
    }
    for expected in [vec![0, 1], vec![2]] {
        leader.evaluate();
        assert_eq!(numbers(&leader.commit()), [expected]);
    }
}

#[test]
fn a_throttled_write_is_not_the_base_of_the_next() {
    let mut leader = Leader::new();
    leader.partition.on_backpressure(NOW);
    let plain = |bytes| Operation::Write(put(0, bytes));
    for (n, operation) in (0..).zip([plain(1000), swap(20), plain(30)]) {
        leader.request(n, operation);
    }
    leader.evaluate();
    assert_eq!(numbers(&leader.commit()), [[0, 2]]);
    let throttled = Err(Rejection::Throttled);
    assert_eq!(old_sizes(&mut leader), [throttled, Ok(0), Ok(1001)]);
    assert!(leader.partition.is_idle());
}

#[test]
fn a_chain_is_not_applied_beyond_a_skipped_command() {
    let mut leader = Leader::new();
    for (n, operation) in (0..).zip([swap(10), swap(20), failing(), swap(30)]) {
        leader.request(n, operation);
    }
    leader.request(4, Operation::Write(put(1, 10)));
    leader.evaluate();
    let duplicate = DedupEntry {
        id: RequestId {
            origin: 1,
            number: 1,
        },
        deadline: u64::MAX,
        ..Default::default()
    };
    leader.partition.state.requests_mut().load(0, duplicate);
    leader.commit();
    let skipped = Err(Rejection::NotApplied);
    assert_eq!(old_sizes(&mut leader)[2..], [skipped, skipped, Ok(0)]);
    assert_eq!(leader.stored(ColumnFamily::ChangeLog).len(), 2);
}

#[test]
fn a_floor_from_the_reactor_frees_outcomes_and_refuses_late_attempts() {
    let mut leader = Leader::new();
    for n in 0..4 {
        leader.request(n, swap(1000));
    }
    leader.evaluate();
    leader.commit();
    leader.take_replies();
    let mut floors = LatestFloors::default();
    assert!(!leader.partition.propose_floors(&mut leader.group, &floors));
    let latest = RequestId {
        origin: 1,
        number: 9,
    };
    floors.note(latest, 3);
    assert!(leader.partition.propose_floors(&mut leader.group, &floors));
    leader.commit();
    assert!(leader.partition.retained_bytes() < 1500);
    for n in 1..4 {
        leader.request(n, swap(1000));
    }
    let below = Err(Rejection::BelowFloor);
    assert_eq!(old_sizes(&mut leader), [below, below, Ok(1001)]);
}

#[test]
fn a_retry_without_memory_for_its_outcome_is_throttled_finally() {
    let mut leader = Leader::new();
    leader.partition.on_backpressure(NOW);
    // The first write returns no old item, and the third is a first attempt.
    for (number, attempt, bytes) in [(1, 1, 1000), (2, 1, 2000), (3, 0, 3000)] {
        leader.attempt(number, attempt, swap(bytes));
    }
    leader.attempt(4, 1, Operation::Write(put(0, 10)));
    leader.evaluate();
    leader.commit();
    let refused = Err(Rejection::FinalThrottle);
    let expected = [Err(Rejection::Throttled), Ok(0), refused, Ok(1001)];
    assert_eq!(old_sizes(&mut leader), expected);

    // The first attempt arrives late, and must not be applied.
    leader.request(2, swap(2000));
    assert_eq!(old_sizes(&mut leader), [refused]);
}

#[test]
fn an_undecodable_outcome_makes_a_retry_uncertain() {
    let mut leader = Leader::new();
    for (number, outcome) in [(1, &[0xff][..]), (2, &[])] {
        let planted = DedupEntry {
            id: RequestId { origin: 1, number },
            deadline: u64::MAX,
            outcome: outcome.into(),
            ..Default::default()
        };
        leader.partition.state.requests_mut().load(number, planted);
        leader.request(number, Operation::Write(put(1, 1)));
        let replies = leader.take_replies();
        assert_eq!(replies[0].rejection, Some(Rejection::Uncertain as i32));
    }
}

#[test]
fn an_undecodable_item_is_a_storage_error() {
    let mut leader = Leader::new();
    leader.request(1, Operation::Write(put(1, 1)));
    let planted = crate::partition::encode_record(HlcTimestamp(1), &[0xff; 3]);
    let (read, found) = (leader.fx.next_read, ReadResult::Record(Some(planted)));
    leader.fx.list.clear();
    (leader.partition).on_read(&mut leader.group, read, found, NOW, &mut leader.fx);
    leader.evaluate();
    let replies = leader.take_replies();
    assert_eq!(replies[0].rejection, Some(Rejection::Storage as i32));
}
