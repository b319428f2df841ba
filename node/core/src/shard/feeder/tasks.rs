//! What is under way for the readers of change logs, and how far it is.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::ripe::Ripe;
use crate::admission::background::Work;
use crate::ids::GroupId;
use crate::partition::feeds::Feed;

/// Distinguishes the feeder's tokens from the rim's.
pub(super) const TOKEN: u64 = 1 << 63;
/// Batches that are on their way to one index at a time, and how long after the last another one begins, µs: one that takes longer than most would keep
/// all later changes waiting.
const BATCHES_MAX: usize = 4;
const BETWEEN_US: u64 = 10_000;
/// The second pause after a failure, µs; each is twice the one before. The first try again is at once: it sends to the partitions that there are by then.
const PAUSE_US: u64 = 10_000;
const PAUSE_MAX_US: u64 = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Feed,
    Fill,
    Sweep,
    Settle,
    Trim,
    Expire,
}

impl Job {
    /// The kind of background work that the job is. The other jobs must keep up with client writes,
    /// so the scheduler never delays them.
    pub(super) fn work(self) -> Option<Work> {
        match self {
            Job::Fill => Some(Work::IndexBuild),
            Job::Expire => Some(Work::Expiry),
            Job::Feed | Job::Sweep | Job::Settle | Job::Trim => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId {
    pub(super) group: GroupId,
    pub(super) feed: u64,
    pub(super) job: Job,
}

/// The requests that followed from one read.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) read: u64,
    /// Without an answer.
    pub(super) left: usize,
    /// One of them was refused: this batch and all behind it are read again.
    pub(super) failed: bool,
    /// How far the task is once all are done.
    pub(super) next: Progress,
}

/// How far a task is.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Progress {
    /// A position of the log, or a row.
    pub(super) at: Bytes,
    pub(super) logged: u64,
    /// Nothing more to do for so long, µs.
    pub(super) rest_us: u64,
    /// When the newest of its changes was made, ms.
    pub(super) newest_ms: u64,
}

impl Progress {
    /// The replicated position of a backfill in a partition that begins at `start`.
    pub(super) fn of_fill(feed: &Feed, start: &Bytes) -> Progress {
        Progress {
            at: feed.fill.clone().max(start.clone()),
            ..Default::default()
        }
    }

    /// With a pause if it did not move.
    pub(super) fn rested(self, pause_us: u64) -> Progress {
        let rest_us = if self.rest_us > 0 { pause_us } else { 0 };
        Progress { rest_us, ..self }
    }
}

#[derive(Debug, Default)]
pub(super) struct Task {
    pub(super) term: u64,
    /// Rows are being read for it.
    pub(super) reads: bool,
    /// When it last began to read, monotonic µs.
    pub(super) asked_at: u64,
    /// What is on its way, in the order in which it was read.
    pub(super) batches: VecDeque<Batch>,
    /// A read or a batch failed: all behind `done` is read again, once nothing is on its way any more.
    pub(super) failed: bool,
    /// Times that it failed since it last got on.
    failures: u32,
    pub(super) done: Progress,
    pub(super) not_before: u64,
    /// Wall clock from which on changes may wait, ms; 0: none do.
    pub(super) behind_ms: u64,
    /// Monotonic ms since when the parent is known to have sent everything.
    pub(super) sent_ms: Option<u64>,
    pub(super) ripe: Ripe,
    /// Of a feed: behind this `logged` nothing that it has read made a tombstone. What lies before its beginning may have.
    pub(super) buried: u64,
    /// Of a sweep: its `logged` when the log was last cut in this term.
    pub(super) cut: u64,
}

impl Task {
    pub(super) fn is_idle(&self) -> bool {
        !self.reads && self.batches.is_empty()
    }

    /// How far it is once all that is on its way is done: there the next read begins.
    pub(super) fn ahead(&self) -> &Progress {
        self.batches.back().map_or(&self.done, |batch| &batch.next)
    }

    /// Whether it may begin something now.
    pub(super) fn is_free(&self, job: Job, now_us: u64) -> bool {
        let may_join = job == Job::Feed
            && self.batches.len() < BATCHES_MAX
            && now_us >= self.asked_at + BETWEEN_US;
        !self.reads
            && !self.failed
            && now_us >= self.not_before
            && (self.batches.is_empty() || may_join)
    }

    /// Moves on by what is done, in the order in which it was read: all before a position has reached its reader. The partition has logged
    /// `logged` by now.
    pub(super) fn settle(&mut self, logged: u64, now_us: u64) {
        let is_done = |batch: &Batch| batch.left == 0 && !batch.failed;
        while self.batches.front().is_some_and(is_done)
            && let Some(Batch { next, .. }) = self.batches.pop_front()
        {
            self.not_before = now_us + next.rest_us;
            self.behind_ms = if next.logged < logged {
                next.newest_ms
            } else {
                0
            };
            self.failures = 0;
            self.done = next;
        }
        if self.failed && !self.reads && self.batches.iter().all(|batch| batch.left == 0) {
            self.batches.clear();
            self.failed = false;
            self.not_before = now_us + self.pause_us();
            self.failures += 1;
        }
    }

    fn pause_us(&self) -> u64 {
        match self.failures {
            0 => 0,
            failures => (PAUSE_US << (failures - 1).min(5)).min(PAUSE_MAX_US),
        }
    }
}

/// What leaders of this shard do for readers of their change logs.
#[derive(Debug, Default)]
pub struct Feeder {
    pub(super) tasks: BTreeMap<TaskId, Task>,
    pub(super) reads: BTreeMap<u64, TaskId>,
    /// By token, with the read that the request followed from.
    pub(super) sends: BTreeMap<u64, (TaskId, u64)>,
    pub(super) next_token: u64,
    /// The tasks that have a step of background work in flight.
    pub(super) running: BTreeSet<TaskId>,
    /// The backfill that had the last turn.
    pub(super) filled: Option<TaskId>,
    /// After a failed page, no backfill continues before this time, in monotonic microseconds.
    pub(super) fill_from: u64,
}

impl Feeder {
    pub fn is_token(token: u64) -> bool {
        token & TOKEN != 0
    }

    pub fn is_read(&self, read: u64) -> bool {
        self.reads.contains_key(&read)
    }

    /// The task in this term; what was under way in another is forgotten.
    pub(super) fn task(
        &mut self,
        id: TaskId,
        term: u64,
        begin: impl FnOnce() -> Progress,
    ) -> &mut Task {
        if self.tasks.get(&id).is_some_and(|task| task.term != term) {
            self.forget(id);
        }
        self.tasks.entry(id).or_insert_with(|| {
            let done = begin();
            Task {
                term,
                buried: done.logged,
                cut: done.logged,
                done,
                ..Default::default()
            }
        })
    }

    /// Whether a step of `work` is in flight.
    pub fn is_running(&self, work: Work) -> bool {
        self.running.iter().any(|id| id.job.work() == Some(work))
    }

    /// Partitions that are being looked through for expired items.
    pub(super) fn looked_through(&self) -> usize {
        let looks = self.tasks.iter().filter(|(id, _)| id.job == Job::Expire);
        looks.filter(|(_, task)| !task.done.at.is_empty()).count()
    }

    /// Wall clock from which on changes may wait for one of these indexes; none if none do.
    pub(super) fn behind_since_ms(&self, is_read: impl Fn(TaskId) -> bool) -> Option<u64> {
        let tasks = self.tasks.iter();
        let behind = tasks.filter(|(id, task)| id.job == Job::Feed && task.behind_ms > 0);
        behind
            .filter(|(id, _)| is_read(**id))
            .map(|(_, task)| task.behind_ms)
            .min()
    }

    pub(super) fn forget(&mut self, id: TaskId) {
        self.tasks.remove(&id);
        self.running.remove(&id);
        self.reads.retain(|_, task| *task != id);
        self.sends.retain(|_, (task, _)| *task != id);
    }

    /// Forgets the tasks of all groups but these, which are in order.
    pub(in crate::shard) fn keep_groups(&mut self, groups: &[GroupId]) {
        let tasks = self.tasks.keys();
        let others = tasks.filter(|task| groups.binary_search(&task.group).is_err());
        for task in others.copied().collect::<Vec<_>>() {
            self.forget(task);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_waits_for_an_index_that_is_gone() {
        let mut feeder = Feeder::default();
        for (feed, job, behind_ms) in [
            (7, Job::Feed, 0),
            (8, Job::Feed, 200),
            (9, Job::Feed, 100),
            (8, Job::Fill, 50),
        ] {
            let group = GroupId(2);
            let id = TaskId { group, feed, job };
            feeder.task(id, 1, Progress::default).behind_ms = behind_ms;
        }
        assert_eq!(feeder.behind_since_ms(|_| true), Some(100));
        assert_eq!(feeder.behind_since_ms(|id| id.feed != 9), Some(200));
        assert_eq!(feeder.behind_since_ms(|id| id.feed == 7), None);
    }

    fn batch(read: u64, left: usize) -> Batch {
        let next = Progress {
            logged: read,
            newest_ms: read,
            ..Default::default()
        };
        Batch {
            read,
            left,
            failed: false,
            next,
        }
    }

    #[test]
    fn a_position_moves_in_the_order_in_which_changes_were_read() {
        let mut task = Task::default();
        task.batches.extend([batch(1, 1), batch(2, 0)]);
        task.settle(9, 0);
        assert_eq!((task.done.logged, task.ahead().logged), (0, 2));
        task.batches[0].left = 0;
        task.settle(9, 0);
        assert_eq!((task.done.logged, task.behind_ms), (2, 2));
    }

    #[test]
    fn only_what_was_refused_and_all_behind_it_is_read_again() {
        let mut task = Task::default();
        task.batches.extend([batch(1, 1), batch(2, 0), batch(3, 0)]);
        (task.failed, task.batches[1].failed) = (true, true);
        task.settle(9, 0);
        assert!(!task.is_free(Job::Feed, u64::MAX), "one is on its way");
        task.batches[0].left = 0;
        task.settle(9, 0);
        assert_eq!((task.done.logged, task.ahead().logged), (1, 1));
        assert!(task.is_free(Job::Feed, BETWEEN_US));
    }

    #[test]
    fn a_slow_batch_keeps_later_changes_of_an_index_waiting_for_a_moment_only() {
        let mut task = Task::default();
        task.batches.push_back(batch(1, 1));
        assert!(!task.is_free(Job::Feed, BETWEEN_US - 1));
        assert!(task.is_free(Job::Feed, BETWEEN_US));
        assert!(!task.is_free(Job::Fill, u64::MAX));
        task.batches
            .extend((2..=BATCHES_MAX as u64).map(|read| batch(read, 1)));
        assert!(!task.is_free(Job::Feed, u64::MAX));
    }

    #[test]
    fn what_failed_is_tried_again_at_once_and_then_after_pauses_that_grow() {
        let mut task = Task::default();
        let fail = |task: &mut Task| {
            task.failed = true;
            task.settle(9, 0);
            task.not_before / 1000
        };
        let pauses: Vec<u64> = (0..8).map(|_| fail(&mut task)).collect();
        assert_eq!(pauses, [0, 10, 20, 40, 80, 160, 200, 200]);
        task.batches.push_back(batch(1, 0));
        task.settle(9, 0);
        assert_eq!(fail(&mut task), 0, "it has got on since");
    }
}
