//! Runs jobs: starts their reads, sends their requests, and advances or retries them.

use super::ChangefeedWorker;
use super::consumer::{JobKind, LedPartition, Plan, consumer_of};
use super::tasks::{Batch, Progress, TaskId};
use crate::api;
use crate::api::{Caller, Operation, Response};
use crate::context::Context;
use crate::context::io::{Output, Request};
use crate::ids::GroupId;
use crate::partition::ReadResult;
use crate::partition::consumers::Consumer;

/// A write must arrive within this time of the read that it was derived from, in µs.
pub(super) const WRITE_TIMEOUT_US: u64 = 4_000_000;
/// The memory of a read until its size is known, in bytes: a page that ends with the largest
/// change.
const READ_BYTES_MAX: usize = 1 << 20;
/// An index that lacks at most this many bytes of changes does not queue for memory, so that the
/// backlog of one table does not delay the indexes of the others.
const SMALL_BACKLOG_BYTES: u64 = 32 << 10;

impl ChangefeedWorker {
    /// Runs in every tick. It visits only the partitions that have consumers or TTL, which most do
    /// not.
    pub fn tick(&mut self, cx: &mut Context) {
        for id in cx.tick_sets.with_consumers.clone() {
            let consumers = cx
                .leading(id)
                .into_iter()
                .flat_map(|(_, p)| &p.state.consumers);
            for kind in consumers.map(Consumer::kind).collect::<Vec<_>>() {
                consumer_of(kind).before_checkpoint(self, cx, id);
            }
            self.propose_checkpoints(cx, id);
            self.start_jobs(cx, id);
        }
        self.resume_waiting_tasks(cx);
        self.continue_backfill(cx);
        cx.counts.index_lag_ms = self.index_lag_ms(cx);
    }

    /// Starts the tasks that wait for memory, as far as there is any.
    fn resume_waiting_tasks(&mut self, cx: &mut Context) {
        while let Some(&id) = self.waiting.front()
            && self.memory.bytes() < changefeed_bytes_max(cx)
        {
            self.start_jobs(cx, id.group);
            // The task may have had nothing left to do.
            self.end_wait(id);
        }
    }

    /// Starts all jobs of a partition that can run now.
    pub fn start_jobs(&mut self, cx: &mut Context, id: GroupId) {
        let Some((term, partition)) = cx.leading(id) else {
            return;
        };
        let expires = partition
            .definition()
            .and_then(|d| d.record.ttl.as_ref())
            .is_some_and(|expiry| expiry.enabled);
        if partition.state.consumers.is_empty() && !expires {
            return;
        }
        let led = LedPartition::new(id, term, &partition.state);
        for state in &led.consumers {
            consumer_of(state.kind()).start_jobs(self, cx, &led, state);
        }
        self.continue_ttl_scan(cx, &led, expires);
    }

    /// Starts a job's next read of the change log, if it has not yet read up to the offset `until`.
    pub(super) fn follow_log(
        &mut self,
        cx: &mut Context,
        led: &LedPartition,
        state: &Consumer,
        job: JobKind,
        until: u64,
    ) {
        let begin = || Progress::of_checkpoint(state);
        self.start_task(cx, led.task(state.id, job), led.term, begin, |done| {
            done.logged < until
        });
    }

    /// Starts a task's next read, if the task is free and `wanted` accepts its progress. `begin`
    /// provides the initial progress in this term.
    pub(super) fn start_task(
        &mut self,
        cx: &mut Context,
        id: TaskId,
        term: u64,
        begin: impl FnOnce() -> Progress,
        wanted: impl FnOnce(&Progress) -> bool,
    ) {
        let now = cx.now;
        let task = self.task(id, term, begin);
        let work = id.job.get().work();
        let is_admitted = work.is_none_or(|work| cx.background.admits(work));
        if !is_admitted || !task.is_free(id.job, now.mono_us) || !wanted(task.ahead()) {
            return;
        }
        let (at, read_until) = (task.ahead().at.clone(), task.ahead().logged);
        // A deposed leader must not send entries that a successor has already sent, and whose
        // tombstones it has purged.
        let replica = cx.replicas.get(&id.group);
        if !replica.is_some_and(|r| r.group.has_recent_quorum(now))
            || !self.may_delete_by_age(cx, id.job)
        {
            return;
        }
        let partition = cx.leading(id.group);
        let backlog = partition.map_or(0, |(_, p)| p.state.logged_bytes.saturating_sub(read_until));
        let is_small = id.job == JobKind::Propagate && backlog <= SMALL_BACKLOG_BYTES;
        let bytes_max = changefeed_bytes_max(cx);
        let skips_queue = is_small && self.memory.bytes() < 2 * bytes_max;
        if !skips_queue && !self.admit_read(id, bytes_max) {
            return;
        }
        self.end_wait(id);
        let read = partition.and_then(|(_, p)| id.job.get().next_read(cx, p, &at));
        let Some(operation) = read else {
            return self.forget(id);
        };
        if work.is_some() {
            self.running.insert(id);
        }
        if let Some(task) = self.tasks.get_mut(&id) {
            (task.reads, task.read_started_at) = (true, now.mono_us);
            if task.behind_ms == 0 {
                task.behind_ms = now.wall_ms;
            }
        }
        cx.outbox.next_read += 1;
        let bytes = if is_small {
            backlog as usize
        } else {
            READ_BYTES_MAX
        };
        let memory = self.memory.charge(bytes);
        self.reads.insert(cx.outbox.next_read, (id, memory));
        cx.outbox.push(Output::Read {
            id: cx.outbox.next_read,
            group: id.group,
            operation: Operation::Rows(operation),
            raw: false,
        });
    }

    /// Whether the wall clock can be trusted, for a job that deletes data by age. The clock may
    /// have jumped since the last tick.
    fn may_delete_by_age(&mut self, cx: &mut Context, job: JobKind) -> bool {
        if !job.get().deletes_by_age() {
            return true;
        }
        cx.compare_clocks();
        !cx.admission.clock_ahead
    }

    /// Handles the rows that a task has read.
    pub fn on_read(&mut self, cx: &mut Context, read: u64, group: GroupId, result: ReadResult) {
        if let Some((id, memory)) = self.reads.remove(&read) {
            drop(memory);
            self.on_task_read(cx, id, read, group, result);
            self.resume_waiting_tasks(cx);
        }
    }

    fn on_task_read(
        &mut self,
        cx: &mut Context,
        id: TaskId,
        read: u64,
        group: GroupId,
        result: ReadResult,
    ) {
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        task.reads = false;
        let (read_started_at, has_failed) = (task.read_started_at, task.failed);
        let rows = match result {
            ReadResult::Response(Response::Rows(rows))
                if !has_failed && self.may_delete_by_age(cx, id.job) =>
            {
                rows
            }
            _ => return self.fail_task(cx, id),
        };
        let Some((_, partition)) = cx.leading(group) else {
            return self.forget(id);
        };
        let job = id.job.get();
        let definition = partition.definition();
        let Some(plan) = definition.and_then(|_| job.plan(self, cx, id, partition, rows)) else {
            return self.fail_task(cx, id);
        };
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        job.on_planned(task, &plan);
        let Plan { operations, next } = plan;
        // The gateway keeps each request for retries while a copy is being sent.
        let bytes = 2 * operations.iter().map(Operation::encoded_len).sum::<usize>();
        task.batches.push_back(Batch {
            read,
            left: operations.len(),
            failed: false,
            next,
            _memory: self.memory.charge(bytes),
        });
        if operations.is_empty() {
            return self.advance_task(cx, id);
        }
        self.send_operations(cx, id, read, operations, read_started_at + WRITE_TIMEOUT_US);
    }

    /// Sends the operations that were derived from a read.
    pub(super) fn send_operations(
        &mut self,
        cx: &mut Context,
        id: TaskId,
        read: u64,
        operations: Vec<Operation>,
        deadline_us: u64,
    ) {
        let job = id.job.get();
        // Assign all tokens before sending the first request, because a response may be immediate.
        let mut requests = Vec::with_capacity(operations.len());
        for operation in operations {
            self.next_token += 1;
            let token = self.next_token;
            self.sends.insert(token, (id, read));
            let caller = Caller {
                class: job.class() as i32,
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
            let token = request.token;
            if let Some(result) = job.send(cx, request) {
                self.on_response(cx, token, result);
            }
        }
    }

    /// Handles the response to a request that a job has sent.
    pub fn on_response(
        &mut self,
        cx: &mut Context,
        token: u64,
        result: Result<Response, api::Error>,
    ) {
        let Some((id, read)) = self.sends.remove(&token) else {
            return;
        };
        let task = self.tasks.get(&id);
        let batches = task.map(|task| task.batches.iter());
        let Some(at) = batches.and_then(|mut all| all.position(|batch| batch.read == read)) else {
            return;
        };
        let outcome = id.job.get().on_response(self, cx, id, result);
        let task = self.tasks.get_mut(&id);
        if task.is_some_and(|task| task.complete_request(at, outcome)) {
            self.advance_task(cx, id);
        }
    }

    /// Advances a task past its completed batches, and starts the next work.
    fn advance_task(&mut self, cx: &mut Context, id: TaskId) {
        let now_us = cx.now.mono_us;
        let logged = cx
            .leading(id.group)
            .map_or(0, |(_, p)| p.state.logged_bytes);
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        task.advance(logged, now_us);
        let took_us = now_us.saturating_sub(task.read_started_at);
        if task.is_idle() {
            self.running.remove(&id);
        }
        id.job.get().after_batch(self, cx, id, took_us);
        self.resume_waiting_tasks(cx);
        self.start_jobs(cx, id.group);
        let has_index_lag = self.has_index_lag(cx, id.group);
        cx.publish_read_delegate(id.group, has_index_lag);
    }

    /// Fails a task's current read, so that it is retried.
    fn fail_task(&mut self, cx: &mut Context, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.failed = true;
        }
        self.advance_task(cx, id);
    }
}

fn changefeed_bytes_max(cx: &Context) -> usize {
    let admission = &cx.config.admission;
    admission.changefeed_bytes_max(cx.config.reactors)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changefeed::fixtures::{GROUP, consumer, leader};
    use crate::partition::consumers::ConsumerKind;
    use crate::reactor::Reactor;

    fn set_logged_bytes(reactor: &mut Reactor, bytes: u64) {
        let replica = reactor.cx.replicas.get_mut(&GROUP).unwrap();
        replica.partition_mut().unwrap().state.logged_bytes = bytes;
    }

    #[test]
    fn small_backlog_does_not_wait_behind_large_ones() {
        let mut indexes: Vec<_> = (1..=100)
            .map(|id| consumer(id, ConsumerKind::Index))
            .collect();
        indexes[99].logged_bytes = (1 << 20) - 1000;
        let mut reactor = leader(indexes);
        set_logged_bytes(&mut reactor, 1 << 20);
        reactor.changefeed.start_jobs(&mut reactor.cx, GROUP);
        let reading = reactor.changefeed.reads.values().map(|(id, _)| id.consumer);
        assert!(reading.eq((1..=16).chain([100])));
    }

    #[test]
    fn indexes_take_turns_within_the_memory_limit() {
        let indexes = (1..=100).map(|id| consumer(id, ConsumerKind::Index));
        let mut reactor = leader(indexes.collect());
        set_logged_bytes(&mut reactor, 1 << 20);
        reactor.changefeed.start_jobs(&mut reactor.cx, GROUP);
        let mut served = Vec::new();
        for _ in 0..200 {
            // After its second failure, a task backs off instead of waiting for memory.
            let (bytes, bytes_max) = (
                reactor.changefeed.memory.bytes(),
                changefeed_bytes_max(&reactor.cx),
            );
            assert!(bytes <= bytes_max);
            assert!(bytes == bytes_max || reactor.changefeed.waiting.is_empty());
            let (&read, (id, _)) = reactor.changefeed.reads.first_key_value().unwrap();
            served.push(id.consumer);
            reactor.changefeed.on_read(
                &mut reactor.cx,
                read,
                GROUP,
                ReadResult::Failed(String::new()),
            );
        }
        assert!(served.into_iter().eq((1..=100).chain(1..=100)));
    }
}
