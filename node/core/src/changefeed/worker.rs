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
        self.continue_backfill(cx);
        cx.counts.index_lag_ms = self.index_lag_ms(cx);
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
        let at = task.ahead().at.clone();
        // A deposed leader must not send entries that a successor has already sent, and whose
        // tombstones it has purged.
        let replica = cx.replicas.get(&id.group);
        if !replica.is_some_and(|r| r.group.has_recent_quorum(now))
            || !self.may_delete_by_age(cx, id.job)
        {
            return;
        }
        let partition = cx.leading(id.group);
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
        self.reads.insert(cx.outbox.next_read, id);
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
        let Some(id) = self.reads.remove(&read) else {
            return;
        };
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
        task.batches.push_back(Batch {
            read,
            left: operations.len(),
            failed: false,
            next,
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
