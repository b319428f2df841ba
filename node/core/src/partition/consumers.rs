//! The consumers of a partition's change log and their checkpoints. They are replicated state,
//! changed by commands in the partition's Raft log.
//!
//! ```text
//!   change log  ├── trimmed ──┼── sent, tombstones not yet purged ──┼── not sent ──►
//!                   tombstone GC checkpoint                  index checkpoint
//!
//!   A stream's checkpoint covers the changes that are older than 24 hours.
//! ```
//! Invariants:
//! - A checkpoint advances only after the changes up to it have reached the consumer. The log is
//!   never trimmed past the lowest checkpoint.
//! - A consumer starts where the command that registers it is applied. All later changes are logged
//!   for it, except that an index may miss writes that change none of its entries
//!   ([`RowWrite::unlogged`](super::command::RowWrite::unlogged)). A stream also ends with a
//!   command, so it contains every write that was acknowledged before it was disabled, regardless
//!   of clocks.
//! - The stream of a deleted table contains every acknowledged write, because no write is applied
//!   after the command that ends the stream.

use bytes::Bytes;
pub use kv_api::change_log::{
    ClosedVersion, Consumer, ConsumerKind, ITERATOR_MS, STREAM_VISIBLE_MS, key_after, key_at,
    log_end, log_position,
};
use prost::Message;

use super::command::{Command, CommandKind, ReplicaState};
use super::{Partition, TableDefinition};
use crate::api::ChangeLogState;
use crate::consensus::RaftGroup;
use crate::meta::indexes::ConsumerRole;
use crate::mutants::{Mutant, active};
use crate::time::Now;

/// The ID of the tombstone GC consumer, which trails all indexes.
pub const TOMBSTONE_GC_ID: u64 = 0;
/// How long changes are retained for streams, in milliseconds. An iterator at the oldest visible
/// change can still read the changes that follow it.
pub const STREAM_RETENTION_MS: u64 = STREAM_VISIBLE_MS + ITERATOR_MS;

/// The number of closed range versions that a consumer retains.
const CLOSED_MAX: usize = 64;
/// The number of closed range versions that a stream retains while their changes are not trimmed.
/// Clients cannot find a shard that was dropped from the list. The list needs a bound because it is
/// written with every change.
const CLOSED_UNREAD_MAX: usize = 256;

/// Returns whether a parent partition has sent its indexes all changes up to the end of range
/// version `version`, and whether its ancestors have too.
pub fn parent_is_drained(parent: &ChangeLogState, version: u64) -> bool {
    parent
        .consumers
        .iter()
        .all(|consumer| match consumer.kind() {
            // The index started after the split, so it has no earlier changes to send.
            ConsumerKind::Index if consumer.start_version > version => true,
            ConsumerKind::Index => {
                let mut closed = consumer.closed.iter();
                let end = closed.find(|closed| closed.range_version == version);
                // A closed version is dropped only after many splits. The oldest retained one ends
                // later, so it is a safe substitute.
                let later = |closed: &&ClosedVersion| closed.range_version > version;
                let end = end.or(consumer.closed.first().filter(later));
                end.is_some_and(|end| consumer.logged_bytes >= end.logged_bytes)
            }
            ConsumerKind::TombstoneGc => consumer.parent_group == 0,
            ConsumerKind::Stream | ConsumerKind::Region | ConsumerKind::Archive => true,
        })
}

/// Returns how many of the oldest closed range versions exceed the retention limits.
fn excess_closed(consumer: &Consumer) -> usize {
    let limit = match consumer.kind() {
        ConsumerKind::Stream => CLOSED_UNREAD_MAX,
        ConsumerKind::Index | ConsumerKind::TombstoneGc => CLOSED_MAX,
        // A feed to another region never looks at earlier range versions.
        ConsumerKind::Region => return consumer.closed.len(),
        ConsumerKind::Archive => 0,
    };
    let done = consumer
        .closed
        .iter()
        .take_while(|closed| closed.end <= consumer.checkpoint);
    let surplus = consumer.closed.len().saturating_sub(CLOSED_MAX);
    let surplus_unread = consumer.closed.len().saturating_sub(limit);
    done.count().min(surplus).max(surplus_unread)
}

/// An update to the consumers of the change log.
#[derive(Clone, PartialEq, Message)]
pub struct ConsumerUpdate {
    /// New consumers (without a checkpoint), and new checkpoints of existing consumers.
    #[prost(message, repeated, tag = "1")]
    pub set: Vec<Consumer>,
    /// The IDs of the consumers to remove.
    #[prost(uint64, repeated, tag = "2")]
    pub drop: Vec<u64>,
    /// Whether to trim the log up to the lowest checkpoint.
    #[prost(bool, tag = "3")]
    pub trim: bool,
    /// Whether this partition's ancestors have sent all changes that they logged before the split.
    #[prost(bool, tag = "4")]
    pub parents_drained: bool,
    /// The IDs of the streams that end at this command.
    #[prost(uint64, repeated, tag = "5")]
    pub end: Vec<u64>,
    /// Whether to delete all items, because the table is being deleted. Its stream ends at the
    /// same command. The whole update is skipped while an intent exists, because a committed intent
    /// must appear in the stream.
    #[prost(bool, tag = "6")]
    pub empty: bool,
    #[prost(message, optional, tag = "141")]
    pub regions: Option<super::regions::RegionUpdate>,
}

impl Partition {
    /// Returns the number of bytes of changes that the slowest index has not yet received.
    pub fn backlog(&self) -> u64 {
        if active(Mutant::RegionFeedThrottles) {
            let mut consumers = self.state.consumers.iter();
            let is_behind = |c: &Consumer| c.logged_bytes + 1024 < self.state.logged_bytes;
            if consumers.any(|c| c.kind() == ConsumerKind::Region && is_behind(c)) {
                return u64::MAX;
            }
        }
        let indexes = self
            .state
            .consumers
            .iter()
            .filter(|f| f.kind() == ConsumerKind::Index);
        let slowest = indexes.map(|consumer| consumer.logged_bytes).min();
        slowest.map_or(0, |logged| self.state.logged_bytes.saturating_sub(logged))
    }

    /// Returns whether the leader has background work here: change log consumers, TTL expiry, or
    /// the items of a deleted table.
    pub fn has_background_work(&self) -> bool {
        !self.state.consumers.is_empty()
            || self.definition().is_some_and(|definition| {
                let expiry = definition.record.ttl.as_ref();
                definition.has_consumers()
                    || definition.record.live_global().is_some()
                    || expiry.is_some_and(|expiry| expiry.enabled)
                    || self.needs_emptying(definition)
            })
    }

    fn needs_emptying(&self, definition: &TableDefinition) -> bool {
        definition.record.is_closed() && !self.state.emptied
    }

    /// Returns whether the log holds changes that all consumers have processed.
    pub fn needs_trim(&self) -> bool {
        self.state.named_consumers.is_empty()
            && self
                .state
                .min_checkpoint()
                .is_some_and(|at| *at > self.state.trimmed_to)
    }

    /// Returns the update that makes the consumers match the table definition, if one is needed.
    /// Consumers with IDs from `next_id` onward are kept: the previous leader registered them from
    /// newer metadata than this leader has.
    pub fn consumer_update(
        &self,
        definition: &TableDefinition,
        next_id: u64,
    ) -> Option<ConsumerUpdate> {
        let (record, consumers) = (&definition.record, &self.state.consumers);
        let empty = self.needs_emptying(definition);
        if empty && self.has_intents() {
            return None;
        }
        let of_reader = |(id, reader)| match reader {
            ConsumerRole::Index => (id, ConsumerKind::Index),
            ConsumerRole::Stream => (id, ConsumerKind::Stream),
            ConsumerRole::Region => (id, ConsumerKind::Region),
            ConsumerRole::Archive => (id, ConsumerKind::Archive),
        };
        let mut wanted: Vec<(u64, ConsumerKind)> =
            record.change_log_consumers().map(of_reader).collect();
        // An ended stream remains readable.
        let has_ended = |consumer: &Consumer| {
            let mut streams = record.streams.iter();
            streams.any(|stream| {
                stream.id == consumer.id && (stream.ended_ms > 0 || record.is_closed())
            })
        };
        let others = consumers
            .iter()
            .filter(|consumer| consumer.id >= next_id || has_ended(consumer));
        wanted.extend(others.map(|consumer| (consumer.id, consumer.kind())));
        if wanted.iter().any(|(_, kind)| *kind == ConsumerKind::Index) {
            wanted.push((TOMBSTONE_GC_ID, ConsumerKind::TombstoneGc));
        }
        let is_new =
            |(id, _): &&(u64, ConsumerKind)| !consumers.iter().any(|consumer| consumer.id == *id);
        let is_gone = |consumer: &&Consumer| !wanted.iter().any(|(id, _)| *id == consumer.id);
        let ends = |consumer: &&Consumer| consumer.end_position.is_empty() && has_ended(consumer);
        let new = wanted.iter().filter(is_new).map(|(id, kind)| Consumer {
            id: *id,
            kind: *kind as i32,
            ..Default::default()
        });
        let change = ConsumerUpdate {
            set: new.collect(),
            drop: consumers
                .iter()
                .filter(is_gone)
                .map(|consumer| consumer.id)
                .collect(),
            end: consumers
                .iter()
                .filter(ends)
                .map(|consumer| consumer.id)
                .collect(),
            empty,
            ..Default::default()
        };
        (change != ConsumerUpdate::default()).then_some(change)
    }

    /// Proposes an update to the consumers. Returns `false` if it cannot be proposed now.
    pub fn propose_consumer_update(
        &mut self,
        group: &mut RaftGroup,
        change: ConsumerUpdate,
        now: Now,
    ) -> bool {
        if !self.leader.serving || !group.may_propose() || self.is_splitting() {
            return false;
        }
        let timestamp = self.next_timestamp(now);
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            timestamp: timestamp.0,
            kind: Some(CommandKind::UpdateConsumers(change)),
            ..Default::default()
        };
        group.propose(command.encode_entry()).is_some()
    }
}

/// Updates the parent's consumers for a split and initializes the child's. Log entry `index`
/// performs the split, and both partitions continue under `new_version`. The child gets its own
/// change log, which continues the parent's.
pub fn split(parent: &mut ReplicaState, child: &mut ReplicaState, index: u64, new_version: u64) {
    let old_version = parent.range_version;
    child.logged_bytes = 0;
    child.regions = parent.split_regions();
    child.consumers = if active(Mutant::CheckpointsResetAtSplit) {
        Vec::new()
    } else {
        parent.consumers.clone()
    };
    // An ended stream continues in neither partition.
    child
        .consumers
        .retain(|consumer| consumer.end_position.is_empty());
    for consumer in &mut child.consumers {
        consumer.parent_started_at = consumer
            .closed
            .last()
            .map_or(consumer.started_at, |last| last.timestamp);
        consumer.started_at = parent.timestamp;
        consumer.checkpoint = Bytes::new();
        consumer.start_position = Bytes::new();
        (consumer.logged_bytes, consumer.digest) = (0, 0);
        consumer.start_version = new_version;
        (consumer.parent_group, consumer.parent_version) = (parent.group, old_version);
        consumer.closed.clear();
        consumer.backfill_watermark = consumer.backfill_watermark.clone().max(child.start.clone());
    }
    let continuing = parent.consumers.iter_mut();
    for consumer in continuing.filter(|consumer| consumer.end_position.is_empty()) {
        consumer.closed.push(ClosedVersion {
            range_version: old_version,
            end: if active(Mutant::StreamShardClosedEarly) {
                consumer.checkpoint.clone()
            } else {
                log_position(old_version, index, u32::MAX)
            },
            timestamp: parent.timestamp,
            next: new_version,
            logged_bytes: parent.logged_bytes,
        });
        let excess = excess_closed(consumer);
        if let Some(last) = consumer.closed.drain(..excess).next_back() {
            consumer.started_at = last.timestamp;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::{Index, Stream, Table, TableState};
    use crate::partition::intents::Intent;
    use crate::store::Op;

    fn consumer(id: u64, kind: ConsumerKind) -> Consumer {
        Consumer {
            id,
            kind: kind as i32,
            checkpoint: log_position(1, 7, 0),
            start_version: 1,
            ..Default::default()
        }
    }

    fn partition(consumers: Vec<Consumer>) -> Partition {
        Partition::new(ReplicaState {
            group: 4,
            table: 1,
            range_version: 1,
            consumers,
            ..Default::default()
        })
    }

    /// Returns a table with the given global indexes and streams. A stream is its ID and end time.
    fn definition(indexes: &[u64], streams: &[(u64, u64)]) -> TableDefinition {
        let index = |id: &u64| Index {
            id: *id,
            ..Default::default()
        };
        let stream = |(id, ended_ms): &(u64, u64)| Stream {
            id: *id,
            ended_ms: *ended_ms,
            ..Default::default()
        };
        TableDefinition::of(Table {
            id: 1,
            indexes: indexes.iter().map(index).collect(),
            streams: streams.iter().map(stream).collect(),
            ..Default::default()
        })
    }

    /// Applies `change` as log entry `index`. Returns the number of range deletes.
    fn apply(partition: &mut Partition, change: ConsumerUpdate, index: u64) -> usize {
        let batch = (partition.state).apply_at(index, CommandKind::UpdateConsumers(change));
        let cuts = |op: &&Op| matches!(op, Op::DeleteRange(_));
        batch.ops.iter().filter(cuts).count()
    }

    #[test]
    fn empties_deleted_table_after_intents_resolve() {
        let mut partition = partition(vec![consumer(9, ConsumerKind::Stream)]);
        let mut deleted = definition(&[], &[(9, 5)]);
        std::sync::Arc::make_mut(&mut deleted.record).set_state(TableState::Deleted);
        let change = partition.consumer_update(&deleted, 10).unwrap();
        assert_eq!((change.empty, &change.end[..]), (true, &[9][..]));

        // A transaction prepares a row after the update is proposed and before it is applied.
        let row = Bytes::from_static(b"row");
        partition.state.intents_mut().load(row, Default::default());
        assert_eq!(partition.consumer_update(&deleted, 10), None);
        assert_eq!(apply(&mut partition, change.clone(), 20), 0);
        assert!(!partition.state.is_emptied() && partition.state.is_logged());

        *partition.state.intents_mut() = Default::default();
        assert_eq!(apply(&mut partition, change, 21), 1);
        assert!(partition.state.is_emptied() && !partition.state.is_logged());
        assert_eq!(partition.consumer_update(&deleted, 10), None);
    }

    #[test]
    fn new_consumer_waits_for_intents_without_old_item() {
        for is_partial in [false, true] {
            let mut partition = partition(Vec::new());
            let streamed = definition(&[], &[(9, 0)]);
            let change = partition.consumer_update(&streamed, 10).unwrap();
            let intent = Intent {
                is_partial,
                ..Default::default()
            };
            partition
                .state
                .intents_mut()
                .load(Bytes::from_static(b"row"), intent);
            apply(&mut partition, change.clone(), 20);
            assert_eq!(partition.state.is_logged(), !is_partial);
            let again = partition.consumer_update(&streamed, 10);
            assert_eq!(again, is_partial.then(|| change.clone()));
            *partition.state.intents_mut() = Default::default();
            apply(&mut partition, change, 21);
            assert!(partition.state.is_logged());
        }
    }

    #[test]
    fn trims_to_lowest_checkpoint() {
        let consumers = vec![
            consumer(8, ConsumerKind::Index),
            consumer(9, ConsumerKind::Stream),
        ];
        let mut partition = partition(consumers);
        let trim = || ConsumerUpdate {
            trim: true,
            ..Default::default()
        };
        let moved = |id, index| ConsumerUpdate {
            set: vec![Consumer {
                id,
                checkpoint: log_position(1, index, 0),
                ..Default::default()
            }],
            ..Default::default()
        };
        assert!(partition.needs_trim());
        assert_eq!(apply(&mut partition, trim(), 20), 1);
        assert!(!partition.needs_trim());
        apply(&mut partition, moved(8, 19), 21);
        assert!(
            !partition.needs_trim(),
            "the stream still needs the changes"
        );
        assert_eq!(apply(&mut partition, moved(9, 15), 22), 0);
        assert!(partition.needs_trim());
        assert_eq!(apply(&mut partition, trim(), 23), 1);
        assert!(!partition.needs_trim());
    }

    #[test]
    fn keeps_consumer_unknown_to_stale_metadata() {
        let consumers = vec![
            consumer(TOMBSTONE_GC_ID, ConsumerKind::TombstoneGc),
            consumer(9, ConsumerKind::Index),
        ];
        let partition = partition(consumers);
        let without = definition(&[], &[]);
        assert_eq!(partition.consumer_update(&without, 9), None);
        let change = partition.consumer_update(&without, 10);
        assert_eq!(
            change.expect("the index is dropped").drop,
            [TOMBSTONE_GC_ID, 9]
        );
        assert_eq!(partition.consumer_update(&definition(&[9], &[]), 10), None);
    }

    #[test]
    fn disabled_stream_ends_and_is_not_inherited() {
        let mut partition = partition(vec![consumer(9, ConsumerKind::Stream)]);
        let disabled = definition(&[], &[(9, 1)]);
        let change = partition
            .consumer_update(&disabled, 10)
            .expect("the stream ends");
        assert_eq!((&change.end[..], &change.drop[..]), (&[9][..], &[][..]));
        assert!(partition.state.is_logged());
        apply(&mut partition, change, 30);
        assert_eq!(
            partition.state.consumers[0].end_position,
            log_position(1, 30, 0)
        );
        assert!(!partition.state.is_logged());
        assert_eq!(partition.consumer_update(&disabled, 10), None);
        let mut child = ReplicaState::default();
        split(partition.state.replica_mut(), &mut child, 40, 2);
        assert!(child.consumers.is_empty() && partition.state.consumers[0].closed.is_empty());
        let change = partition.consumer_update(&definition(&[], &[]), 10);
        assert_eq!(change.expect("the stream is dropped").drop, [9]);
    }

    #[test]
    fn child_inherits_consumers() {
        let consumer = Consumer {
            id: 9,
            checkpoint: log_position(1, 7, 0),
            logged_bytes: 70,
            backfill_watermark: Bytes::from_static(b"m"),
            start_version: 1,
            started_at: 30,
            ..Default::default()
        };
        let mut parent = ReplicaState {
            group: 4,
            range_version: 1,
            timestamp: 900,
            start: Bytes::from_static(b"a"),
            end: Bytes::from_static(b"p"),
            consumers: vec![consumer],
            logged_bytes: 100,
            ..Default::default()
        };
        let mut child = ReplicaState {
            group: 5,
            start: Bytes::from_static(b"p"),
            end: Bytes::from_static(b"z"),
            ..Default::default()
        };
        split(&mut parent, &mut child, 20, 2);
        assert!(
            parent.consumers[0].is_backfilled(b"m") && !parent.consumers[0].is_backfilled(b"p")
        );
        assert_eq!(child.consumers[0].backfill_watermark, "p");
        assert_eq!(
            (
                child.consumers[0].parent_group,
                child.consumers[0].parent_version
            ),
            (4, 1)
        );
        assert!(child.consumers[0].checkpoint.is_empty() && child.logged_bytes == 0);
        assert_eq!(
            (
                child.consumers[0].started_at,
                child.consumers[0].parent_started_at
            ),
            (900, 30)
        );
        assert_eq!(parent.consumers[0].started_at, 30);
        assert_eq!(
            parent.consumers[0].closed[0].end,
            log_position(1, 20, u32::MAX)
        );
        assert_eq!(parent.consumers[0].checkpoint, log_position(1, 7, 0));
        let mut log = ChangeLogState {
            consumers: parent.consumers.clone(),
            ..Default::default()
        };
        assert!(!parent_is_drained(&log, 1));
        log.consumers[0].logged_bytes = 100;
        assert!(parent_is_drained(&log, 1));
    }

    #[test]
    fn stream_drops_trimmed_versions_first() {
        let mut parent = ReplicaState {
            group: 4,
            range_version: 1,
            consumers: vec![
                consumer(8, ConsumerKind::Index),
                consumer(9, ConsumerKind::Stream),
            ],
            ..Default::default()
        };
        let mut split_all = |versions: std::ops::Range<u64>, trimmed: u64| {
            for version in versions {
                parent.range_version = version;
                parent.consumers[1].checkpoint = log_position(trimmed, 7, 0);
                let mut child = ReplicaState::default();
                split(&mut parent, &mut child, 20, version + 1);
            }
            let oldest = parent
                .consumers
                .iter()
                .map(|consumer| consumer.closed[0].range_version);
            oldest.collect::<Vec<_>>()
        };
        assert_eq!(split_all(1..101, 1), [37, 1]);
        assert_eq!(split_all(101..102, 31), [38, 31]);
        assert_eq!(split_all(102..301, 31), [237, 45]);
        assert_eq!(split_all(301..302, 301), [238, 238]);
    }
}
