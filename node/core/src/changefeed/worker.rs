//! Runs jobs: starts their reads, sends their requests, and advances or retries them.

use super::checkpoints::propose_checkpoints;
use super::consumer::{LedPartition, Plan, PlanError, Step};
use super::index::outgoing::{Combined, Outgoing};
use super::index::{backfill, propagate};
use super::registry::{consumer_of, job_of};
use super::tasks::{Batch, JobKind, Progress, TaskId, Tasks};
use super::ttl;
use crate::admission::Charge;
use crate::admission::background::Work;
use crate::api;
use crate::api::{Caller, Operation, Response};
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::{Output, Request};
use crate::context::replicas::Replicas;
use crate::gateway::Requester;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::ReadResult;
use crate::partition::consumers::Consumer;

/// A write must arrive within this time of the read that it was derived from, in µs.
const WRITE_TIMEOUT_US: u64 = 4_000_000;
/// The memory of a read until its size is known, in bytes: a page that ends with the largest
/// change.
const READ_BYTES_MAX: usize = 1 << 20;
/// An index that lacks at most this many bytes of changes does not queue for memory, so that the
/// backlog of one table does not delay the indexes of the others.
const SMALL_BACKLOG_BYTES: u64 = 32 << 10;

/// Runs the changefeed jobs of the partitions that a reactor leads.
#[derive(Debug, Default)]
pub struct ChangefeedWorker {
    pub(super) tasks: Tasks,
    outgoing: Outgoing,
}

impl ChangefeedWorker {
    /// Whether a task waits for the engine read with this id.
    pub fn is_read(&self, read: u64) -> bool {
        self.tasks.reads.contains_key(&read)
    }

    /// Whether a step of `work` is in flight.
    pub fn is_running(&self, work: Work) -> bool {
        self.tasks.is_running(work)
    }

    /// Whether an index may lack changes of a partition that this reactor leads.
    pub fn has_index_lag(&self, replicas: &Replicas, id: GroupId) -> bool {
        propagate::has_index_lag(&self.tasks, replicas, id)
    }

    /// Runs in every tick. It visits only the partitions that have consumers or TTL, which most do
    /// not.
    pub fn tick(&mut self, cx: &mut Context) {
        if std::mem::take(&mut cx.due.tick_sets.has_lost_consumers) {
            self.tasks.retain_groups(&cx.due.tick_sets.with_consumers);
        }
        for id in cx.due.tick_sets.due_consumers(cx.ticks) {
            let consumers = cx
                .replicas
                .leading(id)
                .into_iter()
                .flat_map(|(_, p)| &p.state.consumers);
            for consumer in consumers.map(Consumer::kind).filter_map(consumer_of) {
                consumer.before_checkpoint(&mut self.tasks, cx, id);
            }
            propose_checkpoints(&mut self.tasks, cx, id);
            self.start_jobs(cx, id);
        }
        self.outgoing.tick();
        self.resume_waiting_tasks(cx);
        self.continue_backfill(cx);
        cx.counts.index_lag_ms = propagate::index_lag_ms(&self.tasks, cx);
    }

    /// Notes the expiry times of the items that a partition has just written.
    pub fn on_applied(&mut self, group: GroupId, batch: &crate::store::Batch) {
        let task = self.tasks.get_mut(&TaskId {
            group,
            consumer: 0,
            job: JobKind::Expire,
        });
        if let Some(times) = task.and_then(|task| task.expiry_times.as_mut())
            && !active(Mutant::ExpiryIgnoresWrites)
        {
            times.on_applied(batch);
        }
    }

    /// Starts the tasks that wait for memory, as far as there is any.
    fn resume_waiting_tasks(&mut self, cx: &mut Context) {
        while let Some(&id) = self.tasks.waiting.front()
            && self.tasks.memory.bytes() < changefeed_bytes_max(&cx.config)
        {
            self.start_jobs(cx, id.group);
            // The task may have had nothing left to do.
            self.tasks.end_wait(id);
        }
    }

    /// Starts all jobs of a partition that can run now.
    pub fn start_jobs(&mut self, cx: &mut Context, id: GroupId) {
        let Some((term, partition)) = cx.replicas.leading(id) else {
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
            self.start_consumer(cx, &led, state);
        }
        let scan = led.task(0, JobKind::Expire);
        if expires {
            let is_due = ttl::is_due(self.tasks.task(scan, term, Progress::default), cx, id);
            self.start_task(cx, scan, term, Progress::default, |_| is_due);
        } else if self.tasks.get(&scan).is_some() {
            // An abandoned scan would still count as active, and slow down all others.
            self.tasks.forget(scan);
        }
    }

    /// Starts the next step of a consumer, if it can run now.
    fn start_consumer(&mut self, cx: &mut Context, led: &LedPartition, state: &Consumer) {
        let Some(consumer) = consumer_of(state.kind()) else {
            return;
        };
        match consumer.next_step(&mut self.tasks, cx, led, state) {
            Step::ReadUntil(offset) => {
                let id = led.task(state.id, consumer.checkpoint_job());
                let begin = || Progress::of_checkpoint(state);
                self.start_task(cx, id, led.term, begin, |done| done.logged < offset);
            }
            Step::Send(job, plan) => self.send_plan(cx, led.task(state.id, job), led.term, plan),
        }
    }

    /// Sends a batch that was not derived from a read, if the task is free.
    fn send_plan(&mut self, cx: &mut Context, id: TaskId, term: u64, plan: Plan) {
        let now_us = cx.now.mono_us;
        let task = self.tasks.task(id, term, Progress::default);
        if !task.is_free(job_of(id.job).batches_max(), now_us) {
            return;
        }
        task.batches.push_back(Batch {
            read: 0,
            left: plan.operations.len(),
            failed: false,
            next: plan.next,
            _memory: Charge::default(),
        });
        self.send_operations(cx, id, 0, plan.operations, now_us + WRITE_TIMEOUT_US);
    }

    /// Starts the next page of the backfill whose turn it is.
    pub(super) fn continue_backfill(&mut self, cx: &mut Context) {
        if !backfill::may_start_page(&self.tasks, cx) {
            return;
        }
        for id in backfill::turns(&mut self.tasks, cx.now.mono_us) {
            self.start_backfill_page(cx, id);
            if !backfill::may_start_page(&self.tasks, cx) {
                self.tasks.last_backfill = Some(id);
                return;
            }
        }
    }

    /// Starts a page if the task has one left. Forgets the task once its completion is replicated.
    fn start_backfill_page(&mut self, cx: &mut Context, id: TaskId) {
        let incomplete = cx.replicas.leading(id.group).and_then(|(term, partition)| {
            let state = &partition.state;
            let consumer = state
                .consumers
                .iter()
                .find(|consumer| consumer.id == id.consumer)?;
            let begin = Progress::of_backfill(consumer, &state.start);
            (!consumer.is_backfilled(&state.end)).then(|| (term, begin, state.end.clone()))
        });
        match incomplete {
            Some((term, begin, end)) => {
                self.start_task(cx, id, term, || begin, |done| done.at < end)
            }
            None => self.tasks.forget(id),
        }
    }

    /// Starts a task's next read, if the task is free and `wanted` accepts its progress. `begin`
    /// provides the initial progress in this term.
    fn start_task(
        &mut self,
        cx: &mut Context,
        id: TaskId,
        term: u64,
        begin: impl FnOnce() -> Progress,
        wanted: impl FnOnce(&Progress) -> bool,
    ) {
        let (now, job) = (cx.now, job_of(id.job));
        let task = self.tasks.task(id, term, begin);
        let work = job.work();
        let is_admitted = work.is_none_or(|work| cx.admission.background.admits(work));
        if !is_admitted || !task.is_free(job.batches_max(), now.mono_us) || !wanted(task.ahead()) {
            return;
        }
        let read_until = task.ahead().logged;
        // A deposed leader must not send entries that a successor has already sent, and whose
        // tombstones it has purged.
        let replica = cx.replicas.get(&id.group);
        if !replica.is_some_and(|r| r.group.has_recent_quorum(now)) {
            return;
        }
        let partition = cx.replicas.leading(id.group);
        let backlog = partition.map_or(0, |(_, p)| p.state.logged_bytes.saturating_sub(read_until));
        let is_small = id.job == JobKind::Propagate && backlog <= SMALL_BACKLOG_BYTES;
        let bytes_max = changefeed_bytes_max(&cx.config);
        let skips_queue = is_small && self.tasks.memory.bytes() < 2 * bytes_max;
        if !skips_queue && !self.tasks.admit_read(id, bytes_max) {
            return;
        }
        self.tasks.end_wait(id);
        let read = partition.and_then(|(_, p)| job.next_read(cx, p, self.tasks.get(&id)?));
        let Some(operation) = read else {
            return self.tasks.forget(id);
        };
        if let Some(work) = work {
            self.tasks.running.insert(id, work);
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
        let memory = self.tasks.memory.charge(bytes);
        self.tasks.reads.insert(cx.outbox.next_read, (id, memory));
        cx.outbox.push(Output::Read {
            id: cx.outbox.next_read,
            group: id.group,
            operation: Operation::Rows(operation),
            raw: false,
        });
    }

    /// Handles the rows that a task has read.
    pub fn on_read(&mut self, cx: &mut Context, read: u64, group: GroupId, result: ReadResult) {
        if let Some((id, memory)) = self.tasks.reads.remove(&read) {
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
            ReadResult::Response(Response::Rows(rows)) if !has_failed => rows,
            _ => return self.fail_task(cx, id),
        };
        let job = job_of(id.job);
        job.on_read(task, &rows);
        let Some((_, partition)) = cx.replicas.leading(group) else {
            return self.tasks.forget(id);
        };
        let definition = partition.definition().ok_or(PlanError::NotReady);
        let plan = match definition.and_then(|_| job.plan(&self.tasks, cx, id, partition, rows)) {
            Ok(plan) => plan,
            Err(error) => {
                if let PlanError::Undecodable(error) = error {
                    cx.report_damage(group, &error);
                }
                return self.fail_task(cx, id);
            }
        };
        let task = self.tasks.by_id.get_mut(&id);
        let task = task.expect("the task was found above, and planning cannot remove it");
        job.on_planned(task, &plan);
        let Plan { operations, next } = plan;
        // The gateway keeps each request for retries while a copy is being sent.
        let bytes = 2 * operations.iter().map(Operation::encoded_len).sum::<usize>();
        task.batches.push_back(Batch {
            read,
            left: operations.len(),
            failed: false,
            next,
            _memory: self.tasks.memory.charge(bytes),
        });
        if operations.is_empty() {
            return self.advance_task(cx, id);
        }
        self.send_operations(cx, id, read, operations, read_started_at + WRITE_TIMEOUT_US);
    }

    /// Sends the operations that were derived from a read.
    fn send_operations(
        &mut self,
        cx: &mut Context,
        id: TaskId,
        read: u64,
        operations: Vec<Operation>,
        deadline_us: u64,
    ) {
        // Assign all tokens before sending the first request, because a response may be immediate.
        let tokens = Vec::from_iter(operations.iter().map(|_| {
            self.tasks.next_token += 1;
            self.tasks.sends.insert(self.tasks.next_token, (id, read));
            self.tasks.next_token
        }));
        for (token, operation) in tokens.into_iter().zip(operations) {
            let to = match &operation {
                Operation::Entries(update) if id.job == JobKind::Propagate => (update.entries)
                    .first()
                    .and_then(|first| cx.gateway.group_of(&cx.view, update.table, &first.row)),
                _ => None,
            };
            match (to, operation) {
                (Some(to), Operation::Entries(update)) => {
                    if let Some(full) = self.outgoing.add(to, update, token, deadline_us) {
                        self.send_combined(cx, to, full);
                    }
                }
                (_, operation) => self.send(cx, id.job, token, operation, deadline_us),
            }
        }
    }

    /// Sends the index updates that need not wait, and returns whether there were any. Call it at
    /// the end of a step, so that all updates of the step are combined.
    pub fn send_index_updates(&mut self, cx: &mut Context) -> bool {
        let ready = self.outgoing.take_ready();
        let has_any = !ready.is_empty();
        for (to, combined) in ready {
            self.send_combined(cx, to, combined);
        }
        has_any
    }

    fn send_combined(&mut self, cx: &mut Context, to: GroupId, mut combined: Combined) {
        self.tasks.next_token += 1;
        let (token, operation) = (self.tasks.next_token, combined.take_operation());
        self.outgoing.on_sent(to, token, combined.tokens);
        self.send(
            cx,
            JobKind::Propagate,
            token,
            operation,
            combined.deadline_us,
        );
    }

    fn send(
        &mut self,
        cx: &mut Context,
        job: JobKind,
        token: u64,
        operation: Operation,
        deadline_us: u64,
    ) {
        let caller = Caller {
            class: job_of(job).class() as i32,
            ..Default::default()
        };
        let request = Request {
            token,
            caller,
            operation,
            deadline_us,
        };
        if let Some(result) = cx.start_request(Requester::Changefeed, request, None) {
            self.on_response(cx, token, result);
        }
    }

    /// Handles the response to a request that a job has sent.
    pub fn on_response(
        &mut self,
        cx: &mut Context,
        token: u64,
        result: Result<Response, api::Error>,
    ) {
        match self.outgoing.on_response(token) {
            Some(updates) => {
                for update in updates {
                    self.complete_request(cx, update, result.clone());
                }
            }
            None => self.complete_request(cx, token, result),
        }
    }

    fn complete_request(
        &mut self,
        cx: &mut Context,
        token: u64,
        result: Result<Response, api::Error>,
    ) {
        let Some((id, read)) = self.tasks.sends.remove(&token) else {
            return;
        };
        let task = self.tasks.get(&id);
        let batches = task.map(|task| task.batches.iter());
        let Some(at) = batches.and_then(|mut all| all.position(|batch| batch.read == read)) else {
            return;
        };
        let outcome = job_of(id.job).on_response(&mut self.tasks, cx, id, result);
        let task = self.tasks.get_mut(&id);
        if task.is_some_and(|task| task.complete_request(at, outcome)) {
            self.advance_task(cx, id);
        }
    }

    /// Advances a task past its completed batches, and starts the next work.
    fn advance_task(&mut self, cx: &mut Context, id: TaskId) {
        let now_us = cx.now.mono_us;
        let logged = cx
            .replicas
            .leading(id.group)
            .map_or(0, |(_, p)| p.state.logged_bytes);
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        task.advance(logged, now_us);
        let took_us = now_us.saturating_sub(task.read_started_at);
        if task.is_idle() {
            self.tasks.running.remove(&id);
        }
        job_of(id.job).after_batch(&mut self.tasks, cx, id, took_us);
        if id.job == JobKind::Backfill {
            self.continue_backfill(cx);
        }
        self.resume_waiting_tasks(cx);
        self.start_jobs(cx, id.group);
    }

    /// Fails a task's current read, so that it is retried.
    fn fail_task(&mut self, cx: &mut Context, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.failed = true;
        }
        self.advance_task(cx, id);
    }
}

fn changefeed_bytes_max(config: &Config) -> usize {
    let admission = &config.admission;
    admission.changefeed_bytes_max(config.reactors)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Row, RowsResponse};
    use crate::changefeed::expiry_times::ExpiryTimes;
    use crate::changefeed::fixtures::{GROUP, consumer, define_table, leader};
    use crate::meta::fixtures::attribute;
    use crate::meta::records::{Index, Table};
    use crate::partition::command::ReplicaState;
    use crate::partition::consumers::ConsumerKind;
    use crate::reactor::Reactor;
    use crate::reactor::fixtures::is_damaged;
    use crate::stored::fixtures::{bad_changes, bad_item_row, bad_rows, change_row, item_row};

    fn set_logged_bytes(reactor: &mut Reactor, bytes: u64) {
        let replica = reactor.cx.replicas.get_mut(&GROUP).unwrap();
        replica
            .partition_mut()
            .unwrap()
            .state
            .replica_mut()
            .logged_bytes = bytes;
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
        let reading = reactor
            .changefeed
            .tasks
            .reads
            .values()
            .map(|(id, _)| id.consumer);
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
                reactor.changefeed.tasks.memory.bytes(),
                changefeed_bytes_max(&reactor.cx.config),
            );
            assert!(bytes <= bytes_max);
            assert!(bytes == bytes_max || reactor.changefeed.tasks.waiting.is_empty());
            let (&read, (id, _)) = reactor.changefeed.tasks.reads.first_key_value().unwrap();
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

    /// Gives a job of index 9 one row. Returns whether the job has moved on or planned a batch, and
    /// whether the node is damaged.
    fn process(job: JobKind, row: Row) -> (bool, bool) {
        let mut reactor = leader(vec![consumer(9, ConsumerKind::Index)]);
        let index = Index {
            id: 9,
            hash: vec![attribute("g")],
            ..Default::default()
        };
        let table = Table {
            indexes: vec![index],
            ..Default::default()
        };
        let (worker, cx) = (&mut reactor.changefeed, &mut reactor.cx);
        define_table(cx, table);
        let id = TaskId {
            group: GROUP,
            consumer: 9,
            job,
        };
        let (term, _) = cx.replicas.leading(GROUP).unwrap();
        let state = ReplicaState {
            end: vec![0xff].into(),
            ..Default::default()
        };
        let times = ExpiryTimes::new(&state, Default::default());
        worker.tasks.task(id, term, Progress::default).expiry_times = Some(Box::new(times));
        worker.tasks.reads.insert(u64::MAX, (id, Charge::default()));
        let read = RowsResponse {
            next_expiry_s: None,
            last: Some(row.key.clone()),
            rows: vec![row],
            log: None,
        };
        worker.on_read(
            cx,
            u64::MAX,
            GROUP,
            ReadResult::Response(Response::Rows(read)),
        );
        (
            !worker.tasks.by_id[&id].ahead().at.is_empty(),
            is_damaged(cx),
        )
    }

    #[test]
    fn no_job_passes_an_undecodable_change() {
        for job in [JobKind::Propagate, JobKind::TombstoneGc, JobKind::Trim] {
            assert_eq!(process(job, change_row(|_| {})), (true, false), "{job:?}");
            let bad_item = change_row(|change| change.new = Some(bad_item_row().value));
            let bad_item = Some(bad_item).filter(|_| job != JobKind::Trim);
            for row in bad_changes().into_iter().chain(bad_item) {
                assert_eq!(process(job, row.clone()), (false, true), "{job:?} {row:?}");
            }
        }
    }

    #[test]
    fn no_job_passes_an_undecodable_row() {
        for job in [JobKind::Backfill, JobKind::Expire] {
            assert_eq!(process(job, item_row()), (true, false), "{job:?}");
        }
        for row in bad_rows().into_iter().chain([bad_item_row()]) {
            assert_eq!(process(JobKind::Backfill, row), (false, true));
        }
        let [_, bad_record] = bad_rows();
        assert_eq!(process(JobKind::Expire, bad_record), (false, true));
    }
}
