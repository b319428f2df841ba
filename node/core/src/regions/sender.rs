//! Runs the [jobs](super::jobs) of the partitions that a reactor leads.
//!
//! ```text
//!   read ─► plan ─► send ─► all acknowledged ─► advance, in the order of the reads
//!                     └───► any failure ─► back off ─► read again from the last position
//! ```
//! This is separate from the changefeed worker so that a peer that is down cannot take the memory
//! of index updates, nor that of another peer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::jobs::{Cursor, Job, PURGES_MAX, Plan};
use super::refusals::Streak;
use super::wire::{Failure, Request, Response, TableAddress};
use super::{RESPONSE_TIMEOUT_US, caller, memory_bytes_max, next_token, send};
use crate::admission::background::Work;
use crate::admission::{Charge, Usage};
use crate::api::regions::Replicate;
use crate::api::{self, Action, Operation, Write};
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::{self, Output};
use crate::context::replicas::Replicas;
use crate::gateway::Requester;
use crate::ids::GroupId;
use crate::meta::records::Table;
use crate::meta::regions::GlobalTable;
use crate::partition::ReadResult;
use crate::partition::command::ReplicaState;
use crate::time::Now;

/// The minimum time between the starts of a feed's overlapping batches, in µs.
const BATCH_INTERVAL_US: u64 = 20_000;
/// The number of pages that may always be in flight to one region.
const WINDOW_PAGES_MIN: usize = 4;
/// The back-off after a failure, in µs. It doubles with each further one.
const PAUSE_US: u64 = 50_000;
const PAUSE_MAX_US: u64 = 800_000;
/// The pause between the pages of a comparison or a purge, in µs.
const PAGE_PAUSE_US: u64 = 100_000;
/// The number of comparisons and purges that run at full pace. More slow each other down.
const FULL_PACE_TASKS: usize = 4;
/// A purge starts this many intervals after it becomes due, because it reads the whole partition.
const PURGE_DELAY_INTERVALS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId {
    pub group: GroupId,
    pub job: Job,
    /// The receiving member, or 0 for a purge.
    pub member: u64,
}

/// The requests that were derived from one read.
#[derive(Debug)]
struct Batch {
    read: u64,
    /// The number of requests without a response.
    left: usize,
    next: Cursor,
    first_ms: u64,
    /// Whether the next read follows without a pause, because more tombstones are waiting.
    is_full: bool,
}

/// One run of a job in one term.
#[derive(Debug, Default)]
pub(super) struct Task {
    term: u64,
    pub run: u64,
    /// The receiving region. Empty for a purge.
    region: String,
    /// Everything before this position has been acknowledged.
    pub done: Cursor,
    /// When the oldest unacknowledged change was made, in ms since the Unix epoch, or 0.
    pub behind_ms: u64,
    batches: VecDeque<Batch>,
    /// The read in flight, and the partition's horizon when it began.
    reading: Option<(u64, u64)>,
    read_at_us: u64,
    not_before_us: u64,
    /// The number of failures since the last progress.
    failures: u32,
    refusals: Streak,
    is_waiting: bool,
}

impl Task {
    fn ahead(&self) -> &Cursor {
        self.batches.back().map_or(&self.done, |batch| &batch.next)
    }

    fn is_free(&self, job: Job, now_us: u64) -> bool {
        let may_join = self.failures == 0
            && self.batches.len() < job.batches_max()
            && (job != Job::Feed || now_us >= self.read_at_us + BATCH_INTERVAL_US);
        self.reading.is_none()
            && now_us >= self.not_before_us
            && (self.batches.is_empty() || may_join)
    }
}

/// A request that waits for its response.
#[derive(Debug)]
struct Flight {
    task: TaskId,
    read: u64,
    repair: Option<Request>,
    memory: Charge,
}

/// The memory for one region's reads and requests, and the tasks that wait for it.
#[derive(Debug, Default)]
struct Budget {
    used: Usage,
    waiting: VecDeque<TaskId>,
    /// The pages that may be in flight beyond `WINDOW_PAGES_MIN`. Like TCP's congestion window, it
    /// grows with each success and halves with each failure, so that the batches on a slow link do
    /// not all time out together.
    extra_pages: usize,
}

impl Budget {
    fn window_bytes(&self, config: &Config) -> usize {
        (WINDOW_PAGES_MIN + self.extra_pages) * config.tuning.regions.page_bytes as usize
    }

    fn is_full(&self, config: &Config) -> bool {
        self.used.bytes() >= self.window_bytes(config).min(memory_bytes_max(config) / 2)
    }

    /// Adjusts the window after a request. One that is mostly unused says nothing about the link.
    fn adapt(&mut self, config: &Config, is_success: bool) {
        let window_bytes = self.window_bytes(config);
        if !is_success {
            self.extra_pages /= 2;
        } else if 2 * self.used.bytes() >= window_bytes
            && window_bytes < memory_bytes_max(config) / 2
        {
            self.extra_pages += 1;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Sender {
    tasks: BTreeMap<TaskId, Task>,
    reads: BTreeMap<u64, (TaskId, Charge)>,
    flights: BTreeMap<u64, Flight>,
    budgets: BTreeMap<String, Budget>,
    /// The tasks with a step of background work in flight. Retries do not count, because a peer
    /// that is down would use up the time of all others.
    scanning: BTreeSet<TaskId>,
    /// The number of comparisons and purges, as of the last tick.
    paced_tasks: usize,
}

/// A partition of a global table that this reactor leads.
pub(super) struct Led<'a> {
    pub term: u64,
    pub state: &'a ReplicaState,
    pub table: &'a Table,
    pub global: &'a GlobalTable,
}

pub(super) fn led(replicas: &Replicas, group: GroupId) -> Option<Led<'_>> {
    let (term, partition) = replicas.leading(group)?;
    let table = &partition.definition()?.record;
    Some(Led {
        term,
        state: &partition.state,
        table,
        global: table.live_global()?,
    })
}

impl Sender {
    pub fn is_read(&self, read: u64) -> bool {
        self.reads.contains_key(&read)
    }

    pub fn is_scanning(&self) -> bool {
        !self.scanning.is_empty()
    }

    pub fn task(&self, group: GroupId, job: Job, member: u64) -> Option<&Task> {
        self.tasks.get(&TaskId { group, job, member })
    }

    /// Whether a member keeps refusing the rows of a partition's feed or scan.
    pub fn is_refused(&self, group: GroupId, member: u64, now_us: u64) -> bool {
        let tasks = [Job::Feed, Job::Scan].map(|job| self.task(group, job, member));
        let mut tasks = tasks.into_iter().flatten();
        tasks.any(|task| task.refusals.is_lasting(now_us))
    }

    /// Replaces the tasks with the runs that are due, and starts those that can continue.
    pub fn tick(&mut self, cx: &mut Context) {
        let mut previous = std::mem::take(&mut self.tasks);
        let mut tuning = cx.config.tuning.regions;
        if cx.view.state.regions.compare_interval_ms > 0 {
            tuning.compare_interval_ms = cx.view.state.regions.compare_interval_ms;
        }
        for &group in &cx.due.tick_sets.with_consumers {
            let Some(led) = led(&cx.replicas, group) else {
                continue;
            };
            let to_peers = led.global.peers().flat_map(|peer| {
                [Job::Feed, Job::Scan, Job::Compare].map(|job| (job, peer.id, &peer.region[..]))
            });
            for (job, member, region) in to_peers.chain([(Job::Purge, 0, "")]) {
                let Some((run, done)) = job.run(led.state, led.global, member, &tuning) else {
                    continue;
                };
                let id = TaskId { group, job, member };
                let known = previous.remove(&id);
                let known = known.filter(|task| (task.term, task.run) == (led.term, run));
                let delay_us =
                    u64::from(job == Job::Purge) * PURGE_DELAY_INTERVALS * tuning.interval_us;
                let task = known.unwrap_or_else(|| Task {
                    term: led.term,
                    run,
                    region: region.to_owned(),
                    done,
                    not_before_us: cx.now.mono_us + delay_us,
                    ..Default::default()
                });
                self.tasks.insert(id, task);
            }
        }
        let tasks = &self.tasks;
        (self.scanning).retain(|id| tasks.get(id).is_some_and(Task::is_in_flight));
        for budget in self.budgets.values_mut() {
            (budget.waiting).retain(|id| tasks.get(id).is_some_and(|task| task.is_waiting));
        }
        let ids: Vec<TaskId> = self.tasks.keys().copied().collect();
        let is_paced = |(id, task): &(&TaskId, &Task)| id.job > Job::Scan && task.failures == 0;
        self.paced_tasks = self.tasks.iter().filter(is_paced).count();
        self.resume_waiting(cx);
        ids.into_iter().for_each(|id| self.start(cx, id));
    }

    /// Starts the feeds of a partition that has new changes.
    pub fn start_feeds(&mut self, cx: &mut Context, group: GroupId) {
        let id = |member| TaskId {
            group,
            job: Job::Feed,
            member,
        };
        let feeds = self.tasks.range(id(0)..=id(u64::MAX)).map(|(id, _)| *id);
        for id in feeds.collect::<Vec<_>>() {
            self.start(cx, id);
        }
    }

    /// Starts the tasks that wait for memory in the order of their arrival, as far as there is any.
    fn resume_waiting(&mut self, cx: &mut Context) {
        while let Some(id) = (self.budgets.values_mut())
            .filter(|budget| !budget.is_full(&cx.config))
            .find_map(|budget| budget.waiting.pop_front())
        {
            if let Some(task) = self.tasks.get_mut(&id) {
                task.is_waiting = false;
            }
            self.start(cx, id);
        }
    }

    /// Starts a task's next read, if it has one and may run now.
    fn start(&mut self, cx: &mut Context, id: TaskId) {
        let now_us = cx.now.mono_us;
        let task = self.tasks.get_mut(&id);
        let Some(task) = task.filter(|task| !task.is_waiting && task.is_free(id.job, now_us))
        else {
            return;
        };
        let Some(led) = led(&cx.replicas, id.group).filter(|led| led.term == task.term) else {
            return;
        };
        // After a failure, a single row finds out whether the peer is back.
        let page_bytes = match task.failures {
            0 | 1 => cx.config.tuning.regions.page_bytes,
            _ => 1,
        };
        let Some(rows) = id.job.next_read(led.state, task.ahead(), page_bytes) else {
            return;
        };
        let is_background = id.job != Job::Feed;
        if is_background && !cx.admission.background.admits(Work::RegionScan) {
            return;
        }
        let budget = self.budgets.entry(task.region.clone()).or_default();
        if budget.is_full(&cx.config) {
            task.is_waiting = true;
            return budget.waiting.push_back(id);
        }
        let bytes = match id.job {
            Job::Feed => page_bytes.min(led.state.logged_bytes - task.ahead().offset),
            _ => page_bytes,
        };
        let horizon = led.state.regions.as_ref().map_or(0, |r| r.horizon);
        let read = next_token(&mut cx.outbox);
        (task.reading, task.read_at_us) = (Some((read, horizon)), now_us);
        if is_background && task.failures == 0 {
            self.scanning.insert(id);
        }
        self.reads
            .insert(read, (id, budget.used.charge(bytes as usize)));
        cx.outbox.push(Output::Read {
            id: read,
            group: id.group,
            operation: Operation::Rows(rows),
            raw: false,
        });
    }

    pub fn on_read(&mut self, cx: &mut Context, read: u64, result: ReadResult) {
        let Some((id, memory)) = self.reads.remove(&read) else {
            return;
        };
        drop(memory);
        if let Some(task) = self.tasks.get_mut(&id)
            && let Some((_, horizon)) = task.reading.take_if(|(id, _)| *id == read)
        {
            let led = led(&cx.replicas, id.group).filter(|led| led.term == task.term);
            let plan = match (led, &result) {
                (Some(led), ReadResult::Response(api::Response::Rows(rows)))
                    if id.job != Job::Feed || !rows.rows.is_empty() =>
                {
                    let address = TableAddress::new(led.table, led.global, id.member);
                    let plan = id.job.plan(led.state, address, task.ahead(), horizon, rows);
                    let plan = plan.unwrap_or_else(|error| {
                        cx.report_damage(id.group, &error);
                        None
                    });
                    plan.map(|plan| (led.table.id, plan))
                }
                _ => None,
            };
            match plan {
                Some((table, plan)) => self.execute(cx, id, read, table, plan),
                None => self.fail(cx.now, id),
            }
        }
        self.resume_waiting(cx);
    }

    /// Sends the requests of a plan as one batch.
    fn execute(&mut self, cx: &mut Context, id: TaskId, read: u64, table: u64, plan: Plan) {
        let task = self
            .tasks
            .get_mut(&id)
            .expect("the plan was just derived from the task");
        if task.batches.is_empty() {
            task.behind_ms = plan.first_ms;
        }
        task.batches.push_back(Batch {
            read,
            // The batch cannot complete before all its requests are sent.
            left: 1 + plan.purges.len() + usize::from(plan.request.is_some()),
            is_full: plan.purges.len() == PURGES_MAX,
            next: plan.next,
            first_ms: plan.first_ms,
        });
        let used = &self.budgets.entry(task.region.clone()).or_default().used;
        let flight = |repair, bytes| Flight {
            task: id,
            read,
            repair,
            memory: used.charge(bytes),
        };
        if let Some(request) = plan.request {
            let bytes =
                request.encoded_len() + plan.repair.as_ref().map_or(0, Request::encoded_len);
            let token = send(cx, &task.region, request);
            self.flights.insert(token, flight(plan.repair, bytes));
        }
        let mut is_rejected = false;
        for row in plan.purges {
            let (token, bytes) = (next_token(&mut cx.outbox), 2 * row.len());
            let request = purge_request(token, table, row, cx.now.mono_us);
            match cx.start_request(Requester::Regions, request, None) {
                Some(_) => is_rejected = true,
                None => drop(self.flights.insert(token, flight(None, bytes))),
            }
        }
        self.complete(cx, id, read, !is_rejected);
    }

    pub fn on_peer_response(
        &mut self,
        cx: &mut Context,
        token: u64,
        result: Result<Response, Failure>,
    ) {
        let Some(mut flight) = self.flights.remove(&token) else {
            return;
        };
        if let Ok(Response::Differs(_)) = result
            && let (Some(repair), Some(task)) = (flight.repair.take(), self.tasks.get(&flight.task))
        {
            let token = send(cx, &task.region, repair);
            self.flights.insert(token, flight);
            return;
        }
        // The batches that were abandoned after a failure do not count again.
        if let Some(task) = self.tasks.get_mut(&flight.task)
            && task.batches.iter().any(|batch| batch.read == flight.read)
        {
            let is_refusal = result.as_ref().is_err_and(|failure| failure.is_refusal);
            task.refusals.note(is_refusal, cx.now.mono_us);
        }
        self.land(cx, flight, matches!(result, Ok(Response::Done(_))));
    }

    pub fn on_purged(&mut self, cx: &mut Context, token: u64, is_success: bool) {
        if let Some(flight) = self.flights.remove(&token) {
            self.land(cx, flight, is_success);
        }
    }

    fn land(&mut self, cx: &mut Context, flight: Flight, is_success: bool) {
        let task = self.tasks.get(&flight.task);
        if let Some(budget) = task.and_then(|task| self.budgets.get_mut(&task.region)) {
            budget.adapt(&cx.config, is_success);
        }
        drop(flight.memory);
        self.resume_waiting(cx);
        self.complete(cx, flight.task, flight.read, is_success);
    }

    /// Records the result of one request, and advances its task past the complete batches.
    fn complete(&mut self, cx: &mut Context, id: TaskId, read: u64, is_success: bool) {
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        let Some(batch) = task.batches.iter_mut().find(|batch| batch.read == read) else {
            return;
        };
        if !is_success {
            return self.fail(cx.now, id);
        }
        batch.left -= 1;
        while task.batches.front().is_some_and(|batch| batch.left == 0)
            && let Some(batch) = task.batches.pop_front()
        {
            (task.done, task.failures) = (batch.next, 0);
            task.behind_ms = task.batches.front().map_or(0, |batch| batch.first_ms);
            if id.job > Job::Scan && !batch.is_full {
                let slowdown = self.paced_tasks.div_ceil(FULL_PACE_TASKS) as u64;
                task.not_before_us = task.read_at_us + PAGE_PAUSE_US * slowdown;
            }
        }
        if !task.is_in_flight() {
            self.scanning.remove(&id);
        }
        self.start(cx, id);
    }

    /// Abandons a task's batches. It continues from its last position after a back-off.
    fn fail(&mut self, now: Now, id: TaskId) {
        self.scanning.remove(&id);
        if let Some(task) = self.tasks.get_mut(&id) {
            task.batches.clear();
            task.reading = None;
            let pause_us = (PAUSE_US << task.failures.min(8)).min(PAUSE_MAX_US);
            task.not_before_us = now.mono_us + pause_us;
            task.failures = task.failures.saturating_add(1);
        }
    }
}

impl Task {
    fn is_in_flight(&self) -> bool {
        self.reading.is_some() || !self.batches.is_empty()
    }
}

fn purge_request(token: u64, table: u64, row: bytes::Bytes, now_us: u64) -> io::Request {
    io::Request {
        token,
        caller: caller(),
        operation: Operation::Write(Write {
            table,
            row,
            action: Some(Action::Replicate(Replicate::default())),
            ..Default::default()
        }),
        deadline_us: now_us + RESPONSE_TIMEOUT_US,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Row, RowsResponse};
    use crate::changefeed::fixtures::{define_table, leader};
    use crate::meta::regions::{MemberState, TableMember};
    use crate::reactor::fixtures::is_damaged;
    use crate::stored::fixtures::{bad_changes, bad_rows, change_row, item_row};

    /// Gives a job one row. Returns whether the job has moved on or planned a batch, and whether
    /// the node is damaged.
    fn process(job: Job, row: Row) -> (bool, bool) {
        let (group, mut reactor) = (GroupId(3), leader(Vec::new()));
        let member = TableMember {
            state: MemberState::Active as i32,
            ..Default::default()
        };
        let global = GlobalTable {
            members: vec![member],
            ..Default::default()
        };
        let table = Table {
            global: Some(Box::new(global)),
            ..Default::default()
        };
        let cx = &mut reactor.cx;
        define_table(cx, table);
        let id = TaskId {
            group,
            job,
            member: 1,
        };
        let task = Task {
            term: led(&cx.replicas, group).unwrap().term,
            reading: Some((7, 0)),
            ..Default::default()
        };
        let mut sender = Sender::default();
        sender.tasks.insert(id, task);
        sender.reads.insert(7, (id, Charge::default()));
        let read = RowsResponse {
            next_expiry_s: None,
            last: Some(row.key.clone()),
            rows: vec![row],
            log: None,
        };
        sender.on_read(cx, 7, ReadResult::Response(api::Response::Rows(read)));
        (!sender.tasks[&id].ahead().at.is_empty(), is_damaged(cx))
    }

    #[test]
    fn no_job_passes_an_undecodable_record() {
        assert_eq!(process(Job::Feed, change_row(|_| {})), (true, false));
        for row in bad_changes() {
            assert_eq!(process(Job::Feed, row), (false, true));
        }
        assert_eq!(process(Job::Purge, item_row()), (true, false));
        for job in [Job::Scan, Job::Compare, Job::Purge] {
            for row in bad_rows() {
                assert_eq!(process(job, row), (false, true), "{job:?}");
            }
        }
    }
}
