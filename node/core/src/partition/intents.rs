//! Write intents: the provisional writes of transactions, stored beside the unchanged items.
//!
//! ```text
//!   Prepare ─► evaluate like a write ─► propose ─► apply: store the intent ─► reply
//!   Finish  ─► propose ─► apply: commit the intent as a write, or discard it ─► reply
//!   request meets an intent ─► query the record ─► decided: resolve the intent, then continue
//!                                               └► undecided: plain reads return the old item,
//!                                                             other requests conflict
//!   expired intent ─► abort the attempt in the record, unless it is decided ─► resolve
//! ```
//! Invariants:
//! - A row has at most one intent. While it has one, nothing else changes the row, so the intent's
//!   evaluation stays valid.
//! - Only the transaction record decides the outcome. An intent is removed only by a `Finish` that
//!   follows from the record, or that comes from a coordinator that will never commit.
//! - All writes of a transaction get one version, its commit timestamp. That is the greatest of its
//!   prepare timestamps, and every participant advances its clock past it.
//! - No change log consumer is registered while an intent is only partly logged
//!   ([`Intent::is_partial`]). A leader that knows of a consumer creates no more such intents.
//! - The read delegate serves no strong read while intents exist, nor in the step that removes the
//!   last one.
//!
//! Intents are stored in the state column family, keyed by row. Snapshots include them, and a split
//! divides them with the range.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use super::batch::{COMMANDS_MAX, entry_of};
use super::command::{Command, CommandKind, RowWrite, intent_key};
use super::{Effect, Effects, Partition, ReadIndexWaiter, ReplyTo, rejection, throttled};
use crate::admission::{ClassBytes, MemoryKind, SizeClass, Throttle};
use crate::api::{Attempt, Consistency, Finish, Operation, Response, WriteResponse};
use crate::consensus::RaftGroup;
use crate::mutants::{Mutant, active};
use crate::store::{Batch, ColumnFamily};
use crate::time::{HlcTimestamp, Now};
use crate::wire::{Forward, ForwardResponse, Rejection, RequestId};

/// How long an attempt may take to commit, in milliseconds. If its coordinator fails, its items
/// stay locked for about this long.
pub const ATTEMPT_TIMEOUT_MS: u64 = 5_000;

/// The status of an attempt according to its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptStatus {
    /// Holds the commit timestamp. It is 0 in a closed record, which has no intents left.
    Committed(HlcTimestamp),
    /// The attempt can never commit.
    Aborted,
    /// The attempt may still commit.
    Pending,
    /// The record could not be read.
    Unknown,
}

/// The estimated memory overhead per intent, in bytes.
const INTENT_BYTES: usize = 300;
/// The maximum number of concurrent status queries for expired intents.
const EXPIRED_MAX: usize = 512;

/// A transaction's provisional write to a row.
#[derive(Clone, PartialEq, Message)]
pub struct Intent {
    #[prost(message, required, tag = "1")]
    pub attempt: Attempt,
    /// The write to apply on commit. `None` for a condition check.
    #[prost(message, optional, tag = "2")]
    pub write: Option<RowWrite>,
    /// The request that created the intent.
    #[prost(message, optional, tag = "3")]
    pub id: Option<RequestId>,
    /// The HLC time of this partition after which the intent is expired. If 0, the attempt's own
    /// expiry applies.
    #[prost(uint64, tag = "4")]
    pub expires_at: u64,
    /// Whether `write` omits something from the change log that its consumers did not need. No
    /// consumer may be registered while such an intent exists.
    #[prost(bool, tag = "5")]
    pub is_partial: bool,
    /// The HLC timestamp of the evaluation. The transaction cannot commit at an earlier one.
    #[prost(uint64, tag = "80")]
    pub prepared_at: u64,
}

impl Intent {
    fn is_expired(&self, time: HlcTimestamp) -> bool {
        let from = match self.expires_at {
            0 => self.attempt.expires,
            set => set,
        };
        HlcTimestamp(from) < time
    }
}

/// The command that stores an intent.
#[derive(Clone, PartialEq, Message)]
pub struct PrepareRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    #[prost(message, required, tag = "2")]
    pub intent: Intent,
    /// The encoded outcome. See [`RowWrite::outcome`].
    #[prost(bytes = "bytes", tag = "3")]
    pub outcome: Bytes,
}

/// The intents of a partition by row.
#[derive(Clone, Debug, Default)]
pub struct Intents {
    by_row: BTreeMap<Bytes, Intent>,
    bytes: ClassBytes,
}

/// Returns the size class of an intent and its estimated memory in bytes.
fn size_of(row: &Bytes, intent: &Intent) -> (SizeClass, usize) {
    let bytes = INTENT_BYTES + row.len() + intent.encoded_len();
    (MemoryKind::Intents.class_of(bytes), bytes)
}

impl Intents {
    pub fn get(&self, row: &[u8]) -> Option<&Intent> {
        self.by_row.get(row)
    }

    pub fn len(&self) -> usize {
        self.by_row.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_row.is_empty()
    }

    /// Returns whether any intent [is only partly logged](Intent::is_partial).
    pub fn has_partial(&self) -> bool {
        self.by_row.values().any(|intent| intent.is_partial)
    }

    /// Returns the earliest prepare timestamp.
    pub fn oldest(&self) -> Option<u64> {
        self.by_row.values().map(|intent| intent.prepared_at).min()
    }

    /// Returns the estimated memory of the intents, in bytes.
    pub fn bytes(&self) -> ClassBytes {
        self.bytes
    }

    /// Adds an intent in memory only, for example one that was read from the engine.
    pub fn load(&mut self, row: Bytes, intent: Intent) {
        let (class, bytes) = size_of(&row, &intent);
        self.bytes.add(class, bytes);
        if let Some(before) = self.by_row.insert(row.clone(), intent) {
            self.uncount(&row, &before);
        }
    }

    /// Removes and returns the intents of the rows from `at` onward, for a split.
    pub fn split_off(&mut self, at: &[u8]) -> Intents {
        let mut right = Intents::default();
        for (row, intent) in self.by_row.split_off(at) {
            self.uncount(&row, &intent);
            right.load(row, intent);
        }
        right
    }

    fn uncount(&mut self, row: &Bytes, intent: &Intent) {
        let (class, bytes) = size_of(row, intent);
        self.bytes.subtract(class, bytes);
    }

    pub(super) fn put(&mut self, row: Bytes, intent: Intent, batch: &mut Batch) {
        let stored = Bytes::from(intent.encode_to_vec());
        batch.put(ColumnFamily::State, intent_key(&row), stored.clone());
        // The arguments are slices of a log entry, and would keep all its commands in memory.
        let intent = Intent::decode(stored).expect("the intent has just been encoded");
        self.load(Bytes::copy_from_slice(&row), intent);
    }

    pub(super) fn take(&mut self, row: &Bytes, batch: &mut Batch) -> Option<Intent> {
        let intent = self.by_row.remove(row)?;
        self.uncount(row, &intent);
        batch.delete(ColumnFamily::State, intent_key(row));
        Some(intent)
    }
}

/// A query for the status of a row's intent, with the requests that wait for the result.
#[derive(Debug, Default)]
struct StatusQuery {
    /// Identifies the query in flight.
    number: u64,
    /// Whether the query aborts the attempt if it is undecided.
    abort: bool,
    /// The waiting write, which holds the row's latch.
    write: Option<RequestId>,
    /// The reads that arrived before the query was sent, each with whether it is a lease read.
    reads: Vec<(Forward, ReplyTo, bool)>,
    /// The reads that arrived after the query was sent. Its result may be stale for them.
    late_reads: Vec<(Forward, ReplyTo, bool)>,
    /// Whether the intent's resolution has been proposed.
    resolving: bool,
}

/// The status queries and intent resolutions in flight.
#[derive(Debug, Default)]
pub(super) struct Resolutions {
    queries: BTreeMap<Bytes, StatusQuery>,
    next: u64,
    /// The `Finish` requests of the current step, which share a log entry.
    unproposed: Vec<(Forward, ReplyTo)>,
    /// The proposed resolutions by log index and position within the entry, each with its `Finish`
    /// request if there is one.
    proposed: BTreeMap<(u64, u32), Option<(Forward, ReplyTo)>>,
}

impl Resolutions {
    pub fn has_unproposed(&self) -> bool {
        !self.unproposed.is_empty()
    }

    pub fn len(&self) -> usize {
        let reads = self
            .queries
            .values()
            .map(|a| a.reads.len() + a.late_reads.len());
        self.unproposed.len() + self.proposed.len() + reads.sum::<usize>()
    }
}

fn strong_get_row(forward: &Forward) -> Option<Bytes> {
    match &forward.operation {
        Some(Operation::Get(get)) if get.consistency() == Consistency::Strong => {
            Some(get.row.clone())
        }
        _ => None,
    }
}

impl Partition {
    /// Returns whether the partition has intents. If it does, a read that bypasses the state
    /// machine may miss a transaction that is already visible in other partitions.
    pub fn has_intents(&self) -> bool {
        !self.state.intents().is_empty()
    }

    // ---- requests that meet an intent ----

    /// Blocks a strong read if its row has an intent. Otherwise returns the request.
    pub(super) fn block_read(
        &mut self,
        forward: Forward,
        to: ReplyTo,
        leased: bool,
        fx: &mut Effects,
    ) -> Option<(Forward, ReplyTo)> {
        let row = strong_get_row(&forward).filter(|row| self.state.intents().get(row).is_some());
        let Some(row) = row else {
            return Some((forward, to));
        };
        if active(Mutant::ReadsPastIntents) {
            return Some((forward, to));
        }
        match self.leader.resolutions.queries.get_mut(&row) {
            Some(query) => query.late_reads.push((forward, to, leased)),
            None => {
                let query = self.query_status(&row, false, fx);
                query.reads.push((forward, to, leased));
            }
        }
        None
    }

    /// Blocks a write if its row has an intent. Returns whether it did.
    pub(super) fn block_write(&mut self, id: RequestId, row: &Bytes, fx: &mut Effects) -> bool {
        if self.state.intents().get(row).is_none() || active(Mutant::WritesPastIntents) {
            return false;
        }
        match self.leader.resolutions.queries.get_mut(row) {
            Some(query) => query.write = Some(id),
            None => self.query_status(row, false, fx).write = Some(id),
        }
        true
    }

    /// Queries the transaction record of a row's intent. The result is recent enough for all
    /// requests that are waiting now.
    fn query_status(&mut self, row: &Bytes, abort: bool, fx: &mut Effects) -> &mut StatusQuery {
        self.leader.resolutions.next += 1;
        let number = self.leader.resolutions.next;
        if let Some(intent) = self.state.intents().get(row) {
            fx.list.push(Effect::QueryStatus {
                row: row.clone(),
                number,
                attempt: intent.attempt.clone(),
                abort,
            });
        }
        let query = self
            .leader
            .resolutions
            .queries
            .entry(row.clone())
            .or_default();
        (query.number, query.abort) = (number, abort);
        query.reads.append(&mut query.late_reads);
        query
    }

    /// Sends aborting status queries for expired intents.
    pub fn abort_expired_intents(&mut self, now: Now, fx: &mut Effects) {
        if !self.leader.serving || self.state.intents().is_empty() {
            return;
        }
        let time = self.next_timestamp(now);
        let in_flight = self
            .leader
            .resolutions
            .queries
            .values()
            .filter(|query| query.abort);
        let in_flight = in_flight.count();
        let expired = self.state.intents().by_row.iter().filter(|(row, intent)| {
            intent.is_expired(time) && !self.leader.resolutions.queries.contains_key(*row)
        });
        let rows: Vec<Bytes> = expired
            .take(EXPIRED_MAX.saturating_sub(in_flight))
            .map(|(row, _)| row.clone())
            .collect();
        for row in rows {
            self.query_status(&row, true, fx);
        }
    }

    /// Handles the result of status query `number` for the intent on `row`.
    pub fn on_transaction_status(
        &mut self,
        group: &mut RaftGroup,
        row: &Bytes,
        number: u64,
        status: AttemptStatus,
        now: Now,
        fx: &mut Effects,
    ) {
        let query = self.leader.resolutions.queries.get(row);
        let query = query.filter(|query| query.number == number && !query.resolving);
        let Some(abort_requested) = query.map(|query| query.abort) else {
            return;
        };
        let time = self.next_timestamp(now);
        let Some(intent) = self.state.intents().get(row) else {
            return self.retry_waiters(row, fx);
        };
        let (attempt, is_expired) = (intent.attempt.clone(), intent.is_expired(time));
        let (commit, commit_timestamp) = match status {
            AttemptStatus::Committed(_) if active(Mutant::RecoveryInventsCommitTimestamp) => {
                (true, time.0)
            }
            AttemptStatus::Committed(at) => (true, at.0),
            AttemptStatus::Aborted => (false, 0),
            // Abort the expired attempt here, because `abort_expired_intents` skips rows with a
            // query in flight, and a contended row always has one. Reads do not wait for the abort,
            // because the record's partition may serve reads but reject writes.
            AttemptStatus::Pending if is_expired && !abort_requested => {
                self.serve_waiting_reads(row, status, fx);
                self.query_status(row, true, fx);
                return;
            }
            AttemptStatus::Pending | AttemptStatus::Unknown => {
                return self.reject_waiters(group, row, &attempt, status, now, fx);
            }
        };
        let finish = Finish {
            table: self.state.table,
            row: row.clone(),
            attempt: attempt.id.clone(),
            commit,
            commit_timestamp,
        };
        let command = self.finish_command(group, finish, now);
        match group.propose(command) {
            Some((index, _)) => {
                self.leader.resolutions.proposed.insert((index, 0), None);
                if let Some(query) = self.leader.resolutions.queries.get_mut(row) {
                    query.resolving = true;
                }
            }
            None => self.reject_waiters(group, row, &attempt, AttemptStatus::Unknown, now, fx),
        }
    }

    /// Responds to the requests that wait for an intent whose attempt may still commit.
    fn reject_waiters(
        &mut self,
        group: &mut RaftGroup,
        row: &Bytes,
        attempt: &Attempt,
        status: AttemptStatus,
        now: Now,
        fx: &mut Effects,
    ) {
        // A rejected write passes the latch to the next write, which joins the same query and is
        // rejected in this loop too. With one query per write, the last write would wait for all of
        // the queries.
        while let Some(query) = self.leader.resolutions.queries.get_mut(row)
            && let Some(id) = query.write.take()
            && let Some(writing) = self.leader.writes.get(&id)
        {
            let same_token = match &writing.forward.operation {
                Some(Operation::Prepare(prepare)) => prepare.attempt.record == attempt.record,
                _ => false,
            };
            let why = if same_token {
                Rejection::InProgress
            } else {
                Rejection::Conflict
            };
            let reply = rejection(&writing.forward, why, "");
            self.reject_write(group, id, row.clone(), reply, now, fx);
        }
        self.serve_waiting_reads(row, status, fx);
        let query = self.leader.resolutions.queries.get(row);
        if query.is_some_and(|query| !query.late_reads.is_empty()) {
            self.query_status(row, false, fx);
        } else {
            self.leader.resolutions.queries.remove(row);
        }
    }

    /// Responds to the reads that arrived before a query that found no decision.
    fn serve_waiting_reads(&mut self, row: &Bytes, status: AttemptStatus, fx: &mut Effects) {
        let Some(query) = self.leader.resolutions.queries.get_mut(row) else {
            return;
        };
        for (forward, to, leased) in std::mem::take(&mut query.reads) {
            let transactional =
                matches!(&forward.operation, Some(Operation::Get(get)) if get.transactional);
            if status == AttemptStatus::Unknown {
                // The attempt may have committed. This error makes the gateway retry.
                fx.reply(to, rejection(&forward, Rejection::Storage, ""));
            } else if transactional {
                fx.reply(to, rejection(&forward, Rejection::Conflict, ""));
            } else {
                self.read_ignoring_intent(forward, to, leased, fx);
            }
        }
    }

    /// Retries the requests that waited for an intent, after it was resolved or replaced.
    fn retry_waiters(&mut self, row: &Bytes, fx: &mut Effects) {
        let Some(query) = self.leader.resolutions.queries.remove(row) else {
            return;
        };
        if let Some(id) = query.write {
            self.start(id, fx);
        }
        for (forward, to, leased) in query.reads.into_iter().chain(query.late_reads) {
            self.read(forward, to, leased, fx);
        }
    }

    // ---- intent resolution ----

    pub(super) fn on_finish(
        &mut self,
        group: &mut RaftGroup,
        forward: Forward,
        to: ReplyTo,
        now: Now,
        fx: &mut Effects,
    ) {
        let Some(Operation::Finish(finish)) = &forward.operation else {
            unreachable!("`on_request` has matched the operation");
        };
        let intent = self.state.intents().get(&finish.row);
        if intent.is_none_or(|intent| intent.attempt.id != finish.attempt) {
            // The intent is already resolved, provided that this replica still leads.
            let reply = self.response(&forward, Response::Write(WriteResponse::default()));
            return if self.lease_until(group) > now.mono_us {
                fx.reply(to, reply)
            } else {
                self.leader
                    .read_index
                    .push(ReadIndexWaiter::Reply(reply, to))
            };
        }
        self.leader.resolutions.unproposed.push((forward, to));
    }

    /// Proposes the `Finish` requests of this step.
    pub(super) fn propose_requested_finishes(
        &mut self,
        group: &mut RaftGroup,
        now: Now,
        fx: &mut Effects,
    ) {
        let mut requests = std::mem::take(&mut self.leader.resolutions.unproposed);
        while !requests.is_empty() {
            let batch = Vec::from_iter(requests.drain(..requests.len().min(COMMANDS_MAX)));
            let commands = batch.iter().map(|(forward, _)| match &forward.operation {
                Some(Operation::Finish(finish)) => self.finish_command(group, finish.clone(), now),
                _ => unreachable!("`on_finish` has matched the operation"),
            });
            let entry = entry_of(commands);
            let proposed = group.propose(entry);
            for (ordinal, (forward, to)) in (0..).zip(batch) {
                if let Some((index, _)) = proposed {
                    let resolutions = &mut self.leader.resolutions;
                    resolutions
                        .proposed
                        .insert((index, ordinal), Some((forward, to)));
                } else {
                    let throttle = self.admission.reject(Throttle::ReplicationBacklog);
                    fx.reply(to, throttled(&forward, throttle));
                }
            }
        }
    }

    /// Returns the encoded command. The caller must propose it before any other.
    fn finish_command(&mut self, group: &RaftGroup, finish: Finish, now: Now) -> Bytes {
        // Later writes to the row must get later versions, also after a mere condition check.
        self.leader
            .clock
            .observe(HlcTimestamp(finish.commit_timestamp), now);
        let timestamp = self.next_timestamp(now);
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            timestamp: timestamp.0,
            kind: Some(CommandKind::Finish(finish)),
            ..Default::default()
        };
        command.encode_entry()
    }

    /// Continues the requests that waited for the resolution at this log index and position.
    pub(super) fn on_finish_applied(
        &mut self,
        place: (u64, u32),
        row: &Bytes,
        is_applied: bool,
        fx: &mut Effects,
    ) {
        let queried = match self.leader.resolutions.proposed.remove(&place) {
            Some(Some((forward, to))) => {
                fx.reply(to, self.empty_response(&forward, is_applied));
                false
            }
            Some(None) => true,
            None => false,
        };
        if is_applied || queried {
            self.retry_waiters(row, fx);
        }
    }

    /// Takes the reads that wait for intents, after the range has changed. Proposed resolutions are
    /// still handled when their log entries are applied.
    pub(super) fn take_blocked_reads(&mut self) -> Vec<(Forward, ReplyTo)> {
        let queries = std::mem::take(&mut self.leader.resolutions.queries).into_values();
        let reads = queries.flat_map(|query| query.reads.into_iter().chain(query.late_reads));
        reads.map(|(forward, to, _)| (forward, to)).collect()
    }

    /// Fails the waiting reads and `Finish` requests after a loss of leadership.
    pub(super) fn fail_resolutions(&mut self, leader: u64, fx: &mut Effects) {
        let Resolutions {
            queries,
            unproposed,
            proposed,
            next,
        } = std::mem::take(&mut self.leader.resolutions);
        // Keep the counter, so that the result of an old query cannot match a query of a later
        // term.
        self.leader.resolutions.next = next;
        let reads = queries.into_values();
        let reads = reads.flat_map(|query| query.reads.into_iter().chain(query.late_reads));
        let finishes = proposed.into_values().flatten().chain(unproposed);
        for (forward, to) in reads.map(|(forward, to, _)| (forward, to)).chain(finishes) {
            let reply = ForwardResponse {
                leader,
                ..rejection(&forward, Rejection::NotLeader, "")
            };
            fx.reply(to, reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::api::{Get, Write};
    use crate::consensus::GroupLog;
    use crate::ids::{GroupId, NodeId, ReplicaId};
    use crate::meta::records::Table;
    use crate::partition::command::ReplicaState;
    use crate::partition::{AdmissionState, TableDefinition};

    const ROW: Bytes = Bytes::from_static(b"row");
    const NOW: Now = Now {
        mono_us: 0,
        wall_ms: 50_000,
    };

    /// Returns a single-replica leader with an intent that expires at the given time in
    /// milliseconds.
    fn leader(expires_ms: u64) -> (Partition, RaftGroup) {
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let (id, replica) = (GroupId(5), ReplicaId(1));
        let mut group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, NOW).unwrap();
        group.campaign(NOW);
        let mut partition = Partition::new(ReplicaState::default());
        partition.leader.serving = true;
        partition.definition = Some(Arc::new(TableDefinition::of(Table::default())));
        let intent = Intent {
            expires_at: HlcTimestamp::from_wall(expires_ms).0,
            ..Default::default()
        };
        partition.state.intents_mut().load(ROW, intent);
        (partition, group)
    }

    fn forward(number: u64, operation: Operation) -> (Forward, ReplyTo) {
        let forward = Forward {
            id: RequestId { origin: 1, number },
            deadline: HlcTimestamp::from_wall(NOW.wall_ms + 1_000).0,
            operation: Some(operation),
            ..Default::default()
        };
        let to = ReplyTo {
            node: NodeId(1),
            reactor: 0,
            attempt: 0,
        };
        (forward, to)
    }

    fn write(partition: &mut Partition, number: u64, fx: &mut Effects) {
        let write = Write {
            row: ROW,
            ..Default::default()
        };
        let (forward, to) = forward(number, Operation::Write(write));
        partition.on_write(forward, to, AdmissionState::default(), NOW, fx);
    }

    fn read(partition: &mut Partition, number: u64, fx: &mut Effects) {
        let get = Get {
            row: ROW,
            consistency: Consistency::Strong as i32,
            ..Default::default()
        };
        let (forward, to) = forward(number, Operation::Get(get));
        partition.read(forward, to, true, fx);
    }

    /// Drains the effects. Returns the queries (number and abort flag), the number of conflicts and
    /// the number of engine reads.
    fn drain_effects(fx: &mut Effects) -> (Vec<(u64, bool)>, usize, usize) {
        let (mut queried, mut conflicts, mut reads) = (Vec::new(), 0, 0);
        for effect in fx.list.drain(..) {
            match effect {
                Effect::QueryStatus { number, abort, .. } => queried.push((number, abort)),
                Effect::Reply(_, reply) => {
                    assert_eq!(reply.rejection, Some(Rejection::Conflict as i32));
                    conflicts += 1;
                }
                Effect::Read { .. } => reads += 1,
            }
        }
        (queried, conflicts, reads)
    }

    #[test]
    fn aborts_expired_intent_on_contended_row() {
        let (mut partition, mut group) = leader(NOW.wall_ms - 1);
        let mut fx = Effects::default();
        write(&mut partition, 1, &mut fx);
        write(&mut partition, 2, &mut fx);
        read(&mut partition, 3, &mut fx);
        assert_eq!(drain_effects(&mut fx), (vec![(1, false)], 0, 0));
        partition.on_transaction_status(&mut group, &ROW, 1, AttemptStatus::Pending, NOW, &mut fx);
        assert_eq!(
            drain_effects(&mut fx),
            (vec![(2, true)], 0, 0),
            "all requests wait for the abort"
        );
        partition.on_transaction_status(&mut group, &ROW, 2, AttemptStatus::Aborted, NOW, &mut fx);
        assert!(partition.leader.resolutions.queries[&ROW].resolving);
        // If another attempt has committed the record, the abort has no effect, and the write stops
        // waiting.
        let (mut partition, mut group) = leader(NOW.wall_ms - 1);
        write(&mut partition, 1, &mut fx);
        for number in [1, 2] {
            partition.on_transaction_status(
                &mut group,
                &ROW,
                number,
                AttemptStatus::Pending,
                NOW,
                &mut fx,
            );
        }
        assert_eq!(drain_effects(&mut fx), (vec![(1, false), (2, true)], 1, 0));
    }

    #[test]
    fn reads_do_not_wait_for_abort() {
        let (mut partition, mut group) = leader(NOW.wall_ms - 1);
        let mut fx = Effects::default();
        read(&mut partition, 1, &mut fx);
        for number in [1, 3] {
            assert_eq!(drain_effects(&mut fx), (vec![(number, false)], 0, 0));
            partition.on_transaction_status(
                &mut group,
                &ROW,
                number,
                AttemptStatus::Pending,
                NOW,
                &mut fx,
            );
            assert_eq!(drain_effects(&mut fx), (vec![(number + 1, true)], 0, 1));
            read(&mut partition, number + 1, &mut fx);
            partition.on_transaction_status(
                &mut group,
                &ROW,
                number + 1,
                AttemptStatus::Unknown,
                NOW,
                &mut fx,
            );
        }
    }

    #[test]
    fn waiters_share_one_status_query() {
        let (mut partition, mut group) = leader(NOW.wall_ms + 1_000);
        let mut fx = Effects::default();
        for number in 1..=3 {
            write(&mut partition, number, &mut fx);
        }
        for number in 4..=5 {
            read(&mut partition, number, &mut fx);
        }
        assert_eq!(drain_effects(&mut fx), (vec![(1, false)], 0, 0));
        partition.on_transaction_status(&mut group, &ROW, 1, AttemptStatus::Pending, NOW, &mut fx);
        assert_eq!(
            drain_effects(&mut fx),
            (vec![(2, false)], 3, 0),
            "the reads arrived after the query"
        );
        partition.on_transaction_status(&mut group, &ROW, 2, AttemptStatus::Pending, NOW, &mut fx);
        assert_eq!(drain_effects(&mut fx), (Vec::new(), 0, 2));
        assert_eq!(partition.leader.resolutions.len(), 0);
        assert!(partition.leader.resolutions.queries.is_empty());
    }
}
