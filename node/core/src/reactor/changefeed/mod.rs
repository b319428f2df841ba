//! The changefeed worker. A partition's leader propagates its changes to global indexes, purges
//! their tombstones, trims its change log and deletes expired items.
//!
//! ```text
//!   read rows ─► derive writes ─► gateway ─► all acknowledged ─► replicate checkpoint ─► next read
//!
//!   Job          Reads                                  Writes
//!   Propagate    changes after the index's checkpoint   index entries and tombstones
//!   Backfill     items that predate the index           index entries at the items' versions
//!   TombstoneGc  older changes that all indexes have    purges of their tombstones
//!   AwaitParent  the parent's log state, after a split  only that the parent has sent its log
//!   Trim         changes that no stream needs           only the checkpoint
//!   Expire       items whose TTL has passed             deletes of the versions that were read
//! ```
//!
//! After the loss of a leader, a message or a checkpoint update, the work is repeated from the
//! replicated checkpoint. Versions make that harmless. For the same reason, several batches may be
//! in flight to one index. The checkpoint advances in the order in which they were read.
//!
//! A write must arrive within [`WRITE_TIMEOUT_US`] of the read that it was derived from. Tombstones
//! are retained much longer ([`TOMBSTONE_MS`]).
//!
//! # Modules
//! - `tasks`: the state of each job.
//! - `plan`, `entries`: what a job reads, and the writes that it derives.
//! - `backfill`: scheduling and progress of index builds.
//! - `tombstone_gc`, `safe_point`: tombstone GC and its safe point.

mod backfill;
mod entries;
mod plan;
mod safe_point;
mod tasks;
mod tombstone_gc;

use bytes::Bytes;

pub(super) use self::backfill::backfill_reports;
use self::plan::EXPIRE_PAGE_US;
pub(super) use self::tasks::ChangefeedWorker;
use self::tasks::{Batch, Job, Progress, TOKEN, TaskId};
use super::Reactor;
use super::io::{Output, Request};
use crate::admission::Charge;
use crate::api::{
    self, Caller, ChangeLogState, Consistency, Operation, RequestClass, Response, RowSource, Rows,
};
use crate::ids::GroupId;
use crate::meta::wire::ConsumerReport;
use crate::mutants::{Mutant, active};
use crate::partition::consumers::{
    Consumer, ConsumerKind, ConsumerUpdate, STREAM_RETENTION_MS, TOMBSTONE_GC_ID, parent_is_drained,
};
use crate::partition::{Partition, ReadResult};

/// A write must arrive within this time of the read that it was derived from, in µs.
const WRITE_TIMEOUT_US: u64 = 4_000_000;
/// The minimum retention of an index tombstone, in ms. It is far longer than a write of an older
/// version can be in flight.
const TOMBSTONE_MS: u64 = 60_000;
/// The pause after a tombstone GC read that found nothing, and the minimum pause after such a trim,
/// in µs.
const GC_PAUSE_US: u64 = 5_000_000;
/// The memory of a read until its size is known, in bytes: a page that ends with the largest change.
const READ_BYTES_MAX: usize = 1 << 20;
/// An index whose page has failed yields to others for this multiple of the time that the page
/// took.
const FAILING_PAUSE_FACTOR: u64 = 7;

impl Reactor {
    /// Gives a partition the current definition of its table.
    pub(super) fn refresh_definition(&mut self, id: GroupId) {
        let state = &self.view.state;
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        if let Some(partition) = replica.partition_mut() {
            let table = state.tables.get_shared(&partition.state.table);
            partition.update_definition(table, state.revision());
        }
    }

    /// Runs in every tick. It visits only the partitions that have consumers or TTL, which most do
    /// not.
    pub(super) fn tick_changefeeds(&mut self) {
        for id in self.tick_sets.with_consumers.clone() {
            self.skip_changes_without_tombstones(id);
            self.propose_checkpoints(id);
            self.start_changefeed_jobs(id);
        }
        self.resume_waiting_tasks();
        self.continue_backfill();
        self.counts.index_lag_ms = self.index_lag_ms();
    }

    /// Starts the tasks that wait for memory, as far as there is any.
    fn resume_waiting_tasks(&mut self) {
        while let Some(&id) = self.changefeed.waiting.front()
            && self.changefeed.memory.bytes() < self.changefeed_bytes_max()
        {
            self.start_changefeed_jobs(id.group);
            // The task may have had nothing left to do.
            self.changefeed.end_wait(id);
        }
    }

    fn changefeed_bytes_max(&self) -> usize {
        let admission = &self.config.admission;
        admission.changefeed_bytes_max(self.config.reactors)
    }

    /// The term and the partition, if the local replica is the serving leader.
    fn leading(&self, id: GroupId) -> Option<(u64, &Partition)> {
        let replica = self.replicas.get(&id)?;
        let partition = replica.partition()?;
        (replica.group.is_leader() && partition.is_serving())
            .then(|| (replica.group.term(), partition))
    }

    /// Proposes the consumers' checkpoints, and adds or removes consumers to match the table's
    /// definition.
    fn propose_checkpoints(&mut self, id: GroupId) {
        let Some((term, partition)) = self.leading(id) else {
            return;
        };
        let Some(definition) = partition.definition() else {
            return;
        };
        let next_id = self.view.state.cluster.next_table;
        let wanted = partition.consumer_update(definition, next_id);
        let mut change = wanted.unwrap_or_default();
        let state = &partition.state;
        for feed in &state.consumers {
            let done = |job| {
                let task = TaskId {
                    group: id,
                    feed: feed.id,
                    job,
                };
                self.changefeed
                    .tasks
                    .get(&task)
                    .filter(|t| t.term == term)
                    .map(|t| &t.done)
            };
            let mut moved = Consumer {
                id: feed.id,
                checkpoint: feed.checkpoint.clone(),
                logged_bytes: feed.logged_bytes,
                backfill_watermark: feed.backfill_watermark.clone(),
                ..Default::default()
            };
            for job in [Job::Propagate, Job::TombstoneGc, Job::Trim] {
                if let Some(done) = done(job).filter(|done| done.at > moved.checkpoint) {
                    (moved.checkpoint, moved.logged_bytes) = (done.at.clone(), done.logged);
                }
            }
            if let Some(done) = done(Job::Backfill) {
                moved.backfill_watermark = moved.backfill_watermark.clone().max(done.at.clone());
            }
            if moved.checkpoint != feed.checkpoint
                || moved.backfill_watermark != feed.backfill_watermark
            {
                change.set.push(moved);
            }
        }
        change.trim = partition.needs_trim() && self.should_trim_change_log(id);
        if change == ConsumerUpdate::default() {
            return;
        }
        self.with_partition(id, |partition, group, now, _| {
            partition.propose_consumer_update(group, change, now);
        });
    }

    /// Reports which consumers of tables that are being created or updated are ready, for the
    /// partitions that this reactor leads.
    pub(super) fn ready_consumers(&self) -> Vec<ConsumerReport> {
        let making = self.view.pending_tables.iter();
        let groups = making.flat_map(|table| self.view.state.groups_of(*table));
        groups
            .filter_map(|group| {
                let (_, partition) = self.leading(group.group())?;
                let state = &partition.state;
                let ready = state
                    .consumers
                    .iter()
                    .filter(|feed| feed.is_backfilled(&state.end));
                let ready: Vec<u64> = ready
                    .map(|feed| feed.id)
                    .filter(|id| *id != TOMBSTONE_GC_ID)
                    .collect();
                (!ready.is_empty()).then_some(ConsumerReport {
                    group: group.id,
                    ready,
                    range_version: state.range_version,
                })
            })
            .collect()
    }

    /// Starts all jobs of a partition that can run now.
    pub(super) fn start_changefeed_jobs(&mut self, id: GroupId) {
        let Some((term, partition)) = self.leading(id) else {
            return;
        };
        let expires = partition
            .definition()
            .and_then(|d| d.record.ttl.as_ref())
            .is_some_and(|expiry| expiry.enabled);
        if partition.state.consumers.is_empty() && !expires {
            return;
        }
        let state = &partition.state;
        let (logged, start, end) = (state.logged_bytes, state.start.clone(), state.end.clone());
        let slowest = state
            .consumers
            .iter()
            .filter(|f| f.kind() == ConsumerKind::Index);
        let slowest = slowest.map(|feed| feed.logged_bytes).min().unwrap_or(0);
        let feeds = state.consumers.clone();
        for feed in &feeds {
            let task = |job| TaskId {
                group: id,
                feed: feed.id,
                job,
            };
            let at = || Progress {
                at: feed.checkpoint.clone(),
                logged: feed.logged_bytes,
                ..Default::default()
            };
            match feed.kind() {
                ConsumerKind::Index => {
                    self.start_task(task(Job::Propagate), term, at, |done| done.logged < logged);
                    if !feed.is_backfilled(&end) {
                        // `continue_backfill` starts the task when its turn comes.
                        let begin = || Progress::of_backfill(feed, &start);
                        self.changefeed.task(task(Job::Backfill), term, begin);
                    }
                }
                ConsumerKind::TombstoneGc if feed.parent_group > 0 => {
                    self.query_parent(task(Job::AwaitParent), term, feed.parent_group);
                }
                ConsumerKind::TombstoneGc => {
                    let (now_ms, kept_ms) = (self.now.mono_us / 1000, self.tombstone_ms());
                    let gc = self.changefeed.task(task(Job::TombstoneGc), term, at);
                    // The task may have started for an index that has since been deleted.
                    if gc.done.at < feed.checkpoint {
                        gc.done = at();
                    }
                    let safe_point = &mut gc.safe_point;
                    safe_point.advance(slowest, now_ms, kept_ms);
                    let until = match active(Mutant::PurgesTombstonesEarly) {
                        true => slowest,
                        false => safe_point.logged,
                    };
                    self.start_task(task(Job::TombstoneGc), term, at, |done| done.logged < until);
                }
                ConsumerKind::Stream => {
                    self.start_task(task(Job::Trim), term, at, |done| done.logged < logged);
                }
            }
        }
        let task = TaskId {
            group: id,
            feed: 0,
            job: Job::Expire,
        };
        if expires {
            self.start_task(task, term, Progress::default, |_| true);
        } else if self.changefeed.tasks.contains_key(&task) {
            // An abandoned scan would still count as active, and slow down all others.
            self.changefeed.forget(task);
        }
    }

    fn start_task(
        &mut self,
        id: TaskId,
        term: u64,
        begin: impl FnOnce() -> Progress,
        wanted: impl FnOnce(&Progress) -> bool,
    ) {
        let now = self.now;
        let task = self.changefeed.task(id, term, begin);
        let work = id.job.work();
        let is_admitted = work.is_none_or(|work| self.background.admits(work));
        if !is_admitted || !task.is_free(id.job, now.mono_us) || !wanted(task.ahead()) {
            return;
        }
        let at = task.ahead().at.clone();
        // A deposed leader must not send entries that a successor has already sent, and whose
        // tombstones it has purged.
        let replica = self.replicas.get(&id.group);
        if !replica.is_some_and(|r| r.group.has_recent_quorum(now))
            || !self.may_delete_by_age(id.job)
        {
            return;
        }
        if !self.changefeed.admit_read(id, self.changefeed_bytes_max()) {
            return;
        }
        self.changefeed.end_wait(id);
        let Some(operation) = self.next_read_of(id, &at) else {
            return self.changefeed.forget(id);
        };
        if work.is_some() {
            self.changefeed.running.insert(id);
        }
        if let Some(task) = self.changefeed.tasks.get_mut(&id) {
            (task.reads, task.read_started_at) = (true, now.mono_us);
            if task.behind_ms == 0 {
                task.behind_ms = now.wall_ms;
            }
        }
        self.next_read += 1;
        let memory = self.changefeed.memory.charge(READ_BYTES_MAX);
        self.changefeed.reads.insert(self.next_read, (id, memory));
        self.out.push(Output::Read {
            id: self.next_read,
            group: id.group,
            operation: Operation::Rows(operation),
            raw: false,
        });
    }

    /// Whether the wall clock can be trusted, for a job that deletes data by age. The clock may
    /// have jumped since the last tick.
    fn may_delete_by_age(&mut self, job: Job) -> bool {
        if !matches!(job, Job::Trim | Job::Expire) {
            return true;
        }
        self.compare_clocks();
        !self.admission.clock_ahead
    }

    /// Handles the rows that a task has read.
    pub(super) fn on_changefeed_read(&mut self, read: u64, group: GroupId, result: ReadResult) {
        if let Some((id, memory)) = self.changefeed.reads.remove(&read) {
            drop(memory);
            self.on_task_read(id, read, group, result);
            self.resume_waiting_tasks();
        }
    }

    fn on_task_read(&mut self, id: TaskId, read: u64, group: GroupId, result: ReadResult) {
        let Some(task) = self.changefeed.tasks.get_mut(&id) else {
            return;
        };
        task.reads = false;
        let (read_started_at, has_failed) = (task.read_started_at, task.failed);
        let rows = match result {
            ReadResult::Response(Response::Rows(rows))
                if !has_failed && self.may_delete_by_age(id.job) =>
            {
                rows
            }
            _ => return self.fail_task(id),
        };
        let Some((_, partition)) = self.leading(group) else {
            return self.changefeed.forget(id);
        };
        let Some((operations, next)) = self.plan(id, partition, rows) else {
            return self.fail_task(id);
        };
        let Some(task) = self.changefeed.tasks.get_mut(&id) else {
            return;
        };
        if id.job == Job::Propagate && tombstone_gc::has_tombstone(&operations) {
            task.last_tombstone = task.last_tombstone.max(next.logged);
        }
        // The gateway keeps each request for retries while a copy is being sent.
        let bytes = 2 * operations.iter().map(Operation::encoded_len).sum::<usize>();
        task.batches.push_back(Batch {
            read,
            left: operations.len(),
            failed: false,
            next,
            _memory: self.changefeed.memory.charge(bytes),
        });
        if operations.is_empty() {
            return self.advance_task(id);
        }
        self.send_operations(id, read, operations, read_started_at + WRITE_TIMEOUT_US);
    }

    /// Sends the operations that were derived from a read.
    fn send_operations(
        &mut self,
        id: TaskId,
        read: u64,
        operations: Vec<Operation>,
        deadline_us: u64,
    ) {
        // Assign all tokens before sending the first request, because a response may be immediate.
        let mut requests = Vec::with_capacity(operations.len());
        for operation in operations {
            self.changefeed.next_token += 1;
            let token = TOKEN | self.changefeed.next_token;
            self.changefeed.sends.insert(token, (id, read));
            let class = match id.job {
                Job::Expire => RequestClass::TimeToLive,
                Job::Backfill => RequestClass::Backfill,
                _ => RequestClass::Index,
            };
            let caller = Caller {
                class: class as i32,
                ..Default::default()
            };
            requests.push(Request {
                token,
                caller,
                operation,
                deadline_us,
            });
        }
        for request in requests {
            let id = self.request_id();
            let (reactor, now) = (self.config.reactor, self.now);
            let mut actions = Vec::new();
            let view = self.view.clone();
            self.gateway
                .start(id, request, None, reactor, &view, now, &mut actions);
            self.execute_gateway_actions(actions);
        }
    }

    /// Queries the parent's log state. A split child purges no tombstone before its parent has sent
    /// all changes that it had logged for the child's items.
    fn query_parent(&mut self, id: TaskId, term: u64, parent: u64) {
        let now = self.now.mono_us;
        let task = self.changefeed.task(id, term, Progress::default);
        if !task.is_free(id.job, now) {
            return;
        }
        task.batches.push_back(Batch {
            read: 0,
            left: 1,
            failed: false,
            next: Progress {
                pause_after_us: GC_PAUSE_US,
                ..Default::default()
            },
            _memory: Charge::default(),
        });
        let nothing = Rows {
            group: parent,
            source: RowSource::ChangeLog as i32,
            start: Bytes::from_static(b"\0"),
            end: Bytes::from_static(b"\0"),
            max_bytes: 1,
            consistency: Consistency::Strong as i32,
            ..Default::default()
        };
        self.send_operations(
            id,
            0,
            vec![Operation::Rows(nothing)],
            now + WRITE_TIMEOUT_US,
        );
    }

    fn tombstone_ms(&self) -> u64 {
        match self.config.tombstone_ms {
            0 => TOMBSTONE_MS,
            set => set,
        }
    }

    pub(super) fn stream_ms(&self) -> u64 {
        match self.config.stream_ms {
            0 => STREAM_RETENTION_MS,
            set => set,
        }
    }

    /// Handles the parent's log state.
    fn on_parent_log(&mut self, id: TaskId, log: &ChangeLogState) {
        let Some((_, partition)) = self.leading(id.group) else {
            return;
        };
        let gc = partition
            .state
            .consumers
            .iter()
            .find(|feed| feed.id == TOMBSTONE_GC_ID);
        if !gc.is_some_and(|gc| parent_is_drained(log, gc.parent_version)) {
            return;
        }
        // Entries from an earlier leader of the parent may still be in flight. Wait for one
        // tombstone retention period.
        let (now_ms, kept_ms) = (self.now.mono_us / 1000, self.tombstone_ms());
        let Some(task) = self.changefeed.tasks.get_mut(&id) else {
            return;
        };
        let since_ms = *task.sent_ms.get_or_insert(now_ms);
        if now_ms < since_ms + kept_ms {
            return;
        }
        let change = ConsumerUpdate {
            parents_drained: true,
            ..Default::default()
        };
        self.with_partition(id.group, |partition, group, now, _| {
            partition.propose_consumer_update(group, change, now);
        });
    }

    /// Whether an index may lack changes of a partition that this reactor leads.
    pub(super) fn has_index_lag(&self, id: GroupId) -> bool {
        let Some((term, partition)) = self.leading(id) else {
            return false;
        };
        let state = &partition.state;
        let mut indexes = state
            .consumers
            .iter()
            .filter(|f| f.kind() == ConsumerKind::Index);
        indexes.any(|feed| {
            let task = TaskId {
                group: id,
                feed: feed.id,
                job: Job::Propagate,
            };
            let task = self.changefeed.tasks.get(&task).filter(|t| t.term == term);
            task.map_or(feed.logged_bytes, |t| t.done.logged) < state.logged_bytes
        })
    }

    /// The age of the oldest change that an index may lack, over all led partitions, in ms.
    fn index_lag_ms(&self) -> u64 {
        // The task of a deleted index remains for as long as its table has other consumers.
        let is_read = |id: TaskId| {
            let feeds = self.leading(id.group).map(|(_, p)| &p.state.consumers);
            feeds.is_some_and(|feeds| feeds.iter().any(|feed| feed.id == id.feed))
        };
        let behind = self.changefeed.behind_since_ms(is_read);
        behind.map_or(0, |ms| self.now.wall_ms.saturating_sub(ms))
    }

    pub(super) fn on_changefeed_response(
        &mut self,
        token: u64,
        result: Result<Response, api::Error>,
    ) {
        let Some((id, read)) = self.changefeed.sends.remove(&token) else {
            return;
        };
        // Transaction records do not count as expired items.
        let expires_items = id.job == Job::Expire
            && self.leading(id.group).map(|(_, p)| p.state.table) != self.records_table();
        let Some(task) = self.changefeed.tasks.get_mut(&id) else {
            return;
        };
        let mut batches = task.batches.iter_mut();
        let Some(batch) = batches.find(|batch| batch.read == read) else {
            return;
        };
        batch.left -= 1;
        match (&result, id.job) {
            (Ok(Response::Rows(read)), Job::AwaitParent) => {
                let log = read.log.clone().unwrap_or_default();
                self.on_parent_log(id, &log);
            }
            (_, Job::AwaitParent) => {}
            (Ok(_), Job::Expire) => self.counts.expired_items += u64::from(expires_items),
            // Either the item has changed, or the next scan finds it again. Pause, because the
            // leader may be overloaded.
            (Err(_), Job::Expire) => {
                batch.next.pause_after_us = batch.next.pause_after_us.max(EXPIRE_PAGE_US)
            }
            (Ok(_), Job::TombstoneGc) => self.counts.tombstones_purged += 1,
            (Ok(_), _) => self.counts.index_entries += 1,
            (Err(_), _) => (task.failed, batch.failed) = (true, true),
        }
        let is_complete = |batch: &Batch| batch.read == read && batch.left == 0;
        let task = self.changefeed.tasks.get(&id);
        if task.is_some_and(|task| task.batches.iter().any(is_complete)) {
            self.advance_task(id);
        }
    }

    /// Advances a task past its completed batches, and starts the next work.
    fn advance_task(&mut self, id: TaskId) {
        let now_us = self.now.mono_us;
        let logged = self
            .leading(id.group)
            .map_or(0, |(_, p)| p.state.logged_bytes);
        let Some(task) = self.changefeed.tasks.get_mut(&id) else {
            return;
        };
        task.advance(logged, now_us);
        let took_us = now_us.saturating_sub(task.read_started_at);
        if task.is_idle() {
            self.changefeed.running.remove(&id);
        }
        match id.job {
            // A rejected page delays the other backfills too. The disk of the index's leader may be
            // nearly full, and they would all read their pages in vain.
            Job::Backfill => {
                self.changefeed.backfill_not_before = task.not_before;
                if task.failures > 0 {
                    self.changefeed
                        .failing_until
                        .insert(id.feed, now_us + FAILING_PAUSE_FACTOR * took_us);
                }
                self.continue_backfill();
            }
            // No client waits for tombstone GC, so it pauses for as long as it has run.
            Job::TombstoneGc => task.not_before = task.not_before.max(now_us + took_us),
            _ => {}
        }
        self.resume_waiting_tasks();
        self.start_changefeed_jobs(id.group);
        self.publish_read_delegate(id.group);
    }

    /// Fails a task's current read, so that it is retried.
    fn fail_task(&mut self, id: TaskId) {
        if let Some(task) = self.changefeed.tasks.get_mut(&id) {
            task.failed = true;
        }
        self.advance_task(id);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use raft::eraftpb::{ConfState, Entry, HardState};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::ids::{NodeId, ReplicaId};
    use crate::partition::command::ReplicaState;
    use crate::partition::consumers::log_position;
    use crate::reactor::ready::StateMachine;
    use crate::reactor::{Input, PeerClock, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::time::{Now, TICK_US};

    pub(super) const GROUP: GroupId = GroupId(3);
    const WALL_MS: u64 = 1_700_000_000_000;
    const HOUR_MS: u64 = 3_600_000;

    pub(super) fn feed(id: u64, kind: ConsumerKind) -> Consumer {
        Consumer {
            id,
            kind: kind as i32,
            checkpoint: log_position(1, 7, 0),
            logged_bytes: 70,
            ..Default::default()
        }
    }

    /// A reactor that leads a partition with these consumers, which lag behind its change log.
    pub(super) fn leader(feeds: Vec<Consumer>) -> Reactor {
        let at = |ticks: u64| Now {
            mono_us: ticks * TICK_US,
            wall_ms: WALL_MS + ticks * TICK_US / 1000,
        };
        let store = MemoryStore::default();
        let mut reactor =
            Reactor::start(fixtures::config(), &store, &[], at(0)).expect("the reactor starts");
        reactor.registered = true;
        let entry = Entry {
            index: 2,
            term: 1,
            ..Default::default()
        };
        let hard_state = HardState {
            term: 1,
            commit: 2,
            ..Default::default()
        };
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((1, 1), vec![entry], hard_state, conf, (2, 1));
        let state = ReplicaState {
            group: GROUP.0,
            replica: 1,
            applied_index: 2,
            applied_term: 1,
            ..Default::default()
        };
        let machine = StateMachine::Partition(Box::new(Partition::new(state)));
        assert!(reactor.add_replica(GROUP, ReplicaId(1), log, BTreeMap::new(), false, machine));
        let replica = reactor
            .replicas
            .get_mut(&GROUP)
            .expect("the replica exists");
        replica.group.campaign(at(0));
        let mut appended = 0;
        for tick in 1..=20 {
            for output in reactor.step([Input::Tick, Input::Appended(appended)], at(tick)) {
                if let Output::Append { number, .. } = output {
                    appended = number;
                }
            }
        }
        let replica = reactor
            .replicas
            .get_mut(&GROUP)
            .expect("the replica exists");
        let partition = replica.partition_mut().expect("the replica is a partition");
        assert!(partition.is_serving());
        (partition.state.consumers, partition.state.logged_bytes) = (feeds, 100);
        reactor
    }

    #[test]
    fn does_not_trim_while_clock_is_ahead() {
        let mut reactor = leader(vec![feed(9, ConsumerKind::Stream)]);
        for node in [2, 3] {
            let clock = PeerClock {
                ahead_ms: WALL_MS as i64,
                is_upper_bound: true,
                at_us: reactor.now.mono_us,
            };
            reactor.clocks.insert(NodeId(node), clock);
        }
        let right_ms = reactor.now.wall_ms;
        let mut reads = |wall_ms| {
            reactor.now.wall_ms = wall_ms;
            reactor.start_changefeed_jobs(GROUP);
            let out = std::mem::take(&mut reactor.out);
            let reads = |output: &&Output| matches!(output, Output::Read { .. });
            out.iter().filter(reads).count()
        };
        assert_eq!(reads(right_ms + HOUR_MS), 0);
        assert_eq!(reads(right_ms), 1);
    }

    #[test]
    fn ttl_scan_pauses_after_rejected_delete() {
        let mut reactor = leader(Vec::new());
        let id = TaskId {
            group: GROUP,
            feed: 0,
            job: Job::Expire,
        };
        let task = reactor.changefeed.task(id, 1, Progress::default);
        task.batches.push_back(Batch {
            read: 7,
            left: 1,
            failed: false,
            next: Progress::default(),
            _memory: Charge::default(),
        });
        reactor.changefeed.sends.insert(TOKEN, (id, 7));
        let rejected = api::Error::Throttled("the disk is nearly full".into());
        reactor.on_changefeed_response(TOKEN, Err(rejected));
        let pause_after_us = reactor.changefeed.tasks[&id].not_before - reactor.now.mono_us;
        assert_eq!(pause_after_us, EXPIRE_PAGE_US);
    }

    #[test]
    fn indexes_take_turns_within_the_memory_limit() {
        let indexes = (1..=100).map(|id| feed(id, ConsumerKind::Index));
        let mut reactor = leader(indexes.collect());
        reactor.start_changefeed_jobs(GROUP);
        let mut served = Vec::new();
        for _ in 0..200 {
            assert_eq!(
                reactor.changefeed.memory.bytes(),
                reactor.changefeed_bytes_max()
            );
            let (&read, (id, _)) = reactor.changefeed.reads.first_key_value().unwrap();
            served.push(id.feed);
            reactor.on_changefeed_read(read, GROUP, ReadResult::Failed(String::new()));
        }
        assert!(served.into_iter().eq((1..=100).chain(1..=100)));
    }

    #[test]
    fn disabling_ttl_ends_scan() {
        let mut reactor = leader(vec![feed(9, ConsumerKind::Stream)]);
        let id = TaskId {
            group: GROUP,
            feed: 0,
            job: Job::Expire,
        };
        reactor.changefeed.task(id, 1, Progress::default).done.at = Bytes::from_static(b"half-way");
        assert_eq!(reactor.changefeed.active_ttl_scans(), 1);
        reactor.start_changefeed_jobs(GROUP);
        assert_eq!(reactor.changefeed.active_ttl_scans(), 0);
    }

    #[test]
    fn tombstone_gc_starts_at_its_checkpoint() {
        let feeds = vec![
            feed(8, ConsumerKind::Index),
            feed(TOMBSTONE_GC_ID, ConsumerKind::TombstoneGc),
        ];
        let mut reactor = leader(feeds);
        let (term, _) = reactor.leading(GROUP).expect("the replica is the leader");
        let id = TaskId {
            group: GROUP,
            feed: TOMBSTONE_GC_ID,
            job: Job::TombstoneGc,
        };
        let of_another = || Progress {
            at: log_position(1, 3, 0),
            logged: 30,
            ..Default::default()
        };
        reactor.changefeed.task(id, term, of_another);
        reactor.start_changefeed_jobs(GROUP);
        let done = &reactor.changefeed.tasks[&id].done;
        assert_eq!((&done.at, done.logged), (&log_position(1, 7, 0), 70));
    }
}
