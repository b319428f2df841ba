//! The state and progress of the jobs that serve change log consumers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::ripe::Ripe;
use crate::admission::background::Work;
use crate::ids::GroupId;
use crate::partition::feeds::Feed;

/// The bit that distinguishes the changefeed worker's request tokens from the runtime's.
pub(super) const TOKEN: u64 = 1 << 63;
/// The maximum number of batches in flight to one index. With only one, a slow batch would delay
/// all later changes.
const BATCHES_MAX: usize = 4;
/// The minimum time between the starts of overlapping batches, in µs.
const BETWEEN_US: u64 = 10_000;
/// The back-off before the second retry, in µs. It doubles each time. The first retry is immediate,
/// because it uses the current partitions.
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

/// The requests that were derived from one read.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) read: u64,
    /// The number of requests without a response.
    pub(super) left: usize,
    /// Whether a request was rejected. This batch and all later ones are then read again.
    pub(super) failed: bool,
    /// The task's progress once all requests have succeeded.
    pub(super) next: Progress,
}

/// The progress of a task.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Progress {
    /// A position in the change log, or a row key.
    pub(super) at: Bytes,
    pub(super) logged: u64,
    /// The pause before the next read, in µs.
    pub(super) rest_us: u64,
    /// When the newest processed change was made, in ms.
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

    /// Sets the pause to `pause_us` if the read made no progress.
    pub(super) fn rested(self, pause_us: u64) -> Progress {
        let rest_us = if self.rest_us > 0 { pause_us } else { 0 };
        Progress { rest_us, ..self }
    }
}

#[derive(Debug, Default)]
pub(super) struct Task {
    pub(super) term: u64,
    /// Whether a read is in flight.
    pub(super) reads: bool,
    /// When the last read started, in monotonic µs.
    pub(super) asked_at: u64,
    /// The batches in flight, in the order in which they were read.
    pub(super) batches: VecDeque<Batch>,
    /// Whether a read or a batch has failed. Once nothing is in flight, the task restarts from
    /// `done`.
    pub(super) failed: bool,
    /// The number of failures since the last progress.
    pub(super) failures: u32,
    pub(super) done: Progress,
    pub(super) not_before: u64,
    /// The wall-clock time since which changes may be waiting, in ms, or 0 if none are.
    pub(super) behind_ms: u64,
    /// Since when the parent is known to have sent all its changes, in monotonic ms.
    pub(super) sent_ms: Option<u64>,
    pub(super) ripe: Ripe,
    /// For propagation: no change that the task has read after this `logged` offset produced a
    /// tombstone. Changes from before the task started may have.
    pub(super) buried: u64,
    /// For tombstone GC: its `logged` offset when the log was last trimmed in this term.
    pub(super) cut: u64,
}

impl Task {
    pub(super) fn is_idle(&self) -> bool {
        !self.reads && self.batches.is_empty()
    }

    /// The progress once all batches in flight have completed. The next read starts there.
    pub(super) fn ahead(&self) -> &Progress {
        self.batches.back().map_or(&self.done, |batch| &batch.next)
    }

    /// Whether the task may start a read now.
    pub(super) fn is_free(&self, job: Job, now_us: u64) -> bool {
        let may_join = job == Job::Feed
            && self.batches.len() < BATCHES_MAX
            && now_us >= self.asked_at + BETWEEN_US;
        !self.reads
            && !self.failed
            && now_us >= self.not_before
            && (self.batches.is_empty() || may_join)
    }

    /// Advances past the completed batches in read order, so that all changes before a checkpoint
    /// have reached the consumer. `logged` is the current end of the change log.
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

/// The changefeed jobs of the partitions that a reactor leads.
#[derive(Debug, Default)]
pub struct Feeder {
    pub(super) tasks: BTreeMap<TaskId, Task>,
    pub(super) reads: BTreeMap<u64, TaskId>,
    /// By request token: the task, and the read that the request was derived from.
    pub(super) sends: BTreeMap<u64, (TaskId, u64)>,
    pub(super) next_token: u64,
    /// The tasks that have a step of background work in flight.
    pub(super) running: BTreeSet<TaskId>,
    /// The backfill that had the last turn.
    pub(super) filled: Option<TaskId>,
    /// After a failed page, no backfill continues before this time, in monotonic microseconds.
    pub(super) fill_from: u64,
    /// By index: until this time, it gets a turn only if no other index wants one. Its last page
    /// has failed, and the next may again block all backfills until it times out.
    pub(super) failing_until: BTreeMap<u64, u64>,
}

impl Feeder {
    pub fn is_token(token: u64) -> bool {
        token & TOKEN != 0
    }

    pub fn is_read(&self, read: u64) -> bool {
        self.reads.contains_key(&read)
    }

    /// Returns the task for this term. A task from another term is discarded and started anew.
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

    /// The number of partitions with a TTL scan in progress.
    pub(super) fn looked_through(&self) -> usize {
        let looks = self.tasks.iter().filter(|(id, _)| id.job == Job::Expire);
        looks.filter(|(_, task)| !task.done.at.is_empty()).count()
    }

    /// The wall-clock time since which changes may be waiting for an index that passes the filter,
    /// or `None` if none are.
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

    /// Drops the tasks of all groups except `groups`, which must be sorted.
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
