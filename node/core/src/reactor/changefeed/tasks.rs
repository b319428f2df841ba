//! The state and progress of the jobs that serve change log consumers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::safe_point::SafePoint;
use crate::admission::background::Work;
use crate::admission::{Charge, Usage};
use crate::ids::GroupId;
use crate::partition::consumers::Consumer;

/// The bit that distinguishes the changefeed worker's request tokens from the runtime's.
pub(super) const TOKEN: u64 = 1 << 63;
/// The maximum number of batches in flight to one index. With only one, a slow batch would delay
/// all later changes.
const BATCHES_MAX: usize = 4;
/// The minimum time between the starts of overlapping batches, in µs.
const BATCH_INTERVAL_US: u64 = 10_000;
/// The back-off before the second retry, in µs. It doubles each time. The first retry is immediate,
/// because it uses the current partitions.
const PAUSE_US: u64 = 10_000;
const PAUSE_MAX_US: u64 = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Propagate,
    Backfill,
    TombstoneGc,
    AwaitParent,
    Trim,
    Expire,
}

impl Job {
    /// The kind of background work that the job is. The other jobs must keep up with client writes,
    /// so the scheduler never delays them.
    pub(super) fn work(self) -> Option<Work> {
        match self {
            Job::Backfill => Some(Work::IndexBuild),
            Job::Expire => Some(Work::Expiry),
            Job::Propagate | Job::TombstoneGc | Job::AwaitParent | Job::Trim => None,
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
    pub(super) _memory: Charge,
}

/// The progress of a task.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Progress {
    /// A position in the change log, or a row key.
    pub(super) at: Bytes,
    pub(super) logged: u64,
    /// The pause before the next read, in µs.
    pub(super) pause_after_us: u64,
    /// When the newest processed change was made, in ms.
    pub(super) newest_ms: u64,
}

impl Progress {
    /// The replicated position of a backfill in a partition that begins at `start`.
    pub(super) fn of_backfill(feed: &Consumer, start: &Bytes) -> Progress {
        Progress {
            at: feed.backfill_watermark.clone().max(start.clone()),
            ..Default::default()
        }
    }

    /// Sets the pause to `pause_us` if the read made no progress.
    pub(super) fn with_idle_pause(self, pause_us: u64) -> Progress {
        let pause_after_us = if self.pause_after_us > 0 { pause_us } else { 0 };
        Progress {
            pause_after_us,
            ..self
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Task {
    pub(super) term: u64,
    /// Whether a read is in flight.
    pub(super) reads: bool,
    /// Whether the task is in [`ChangefeedWorker::waiting`].
    pub(super) is_waiting: bool,
    /// When the last read started, in monotonic µs.
    pub(super) read_started_at: u64,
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
    pub(super) safe_point: SafePoint,
    /// For propagation: no change that the task has read after this `logged` offset produced a
    /// tombstone. Changes from before the task started may have.
    pub(super) last_tombstone: u64,
    /// For tombstone GC: its `logged` offset when the log was last trimmed in this term.
    pub(super) trimmed_at: u64,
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
        let may_join = job == Job::Propagate
            && self.batches.len() < BATCHES_MAX
            && now_us >= self.read_started_at + BATCH_INTERVAL_US;
        !self.reads
            && !self.failed
            && now_us >= self.not_before
            && (self.batches.is_empty() || may_join)
    }

    /// Advances past the completed batches in read order, so that all changes before a checkpoint
    /// have reached the consumer. `logged` is the current end of the change log.
    pub(super) fn advance(&mut self, logged: u64, now_us: u64) {
        let is_done = |batch: &Batch| batch.left == 0 && !batch.failed;
        while self.batches.front().is_some_and(is_done)
            && let Some(Batch { next, .. }) = self.batches.pop_front()
        {
            self.not_before = now_us + next.pause_after_us;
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
pub struct ChangefeedWorker {
    pub(super) tasks: BTreeMap<TaskId, Task>,
    /// By read: the task, and the charge for the largest result.
    pub(super) reads: BTreeMap<u64, (TaskId, Charge)>,
    /// The memory of the reads and batches in flight.
    pub(super) memory: Usage,
    /// The tasks that wait for memory, in the order of their arrival.
    pub(super) waiting: VecDeque<TaskId>,
    /// By request token: the task, and the read that the request was derived from.
    pub(super) sends: BTreeMap<u64, (TaskId, u64)>,
    pub(super) next_token: u64,
    /// The tasks that have a step of background work in flight.
    pub(super) running: BTreeSet<TaskId>,
    /// The backfill that had the last turn.
    pub(super) last_backfill: Option<TaskId>,
    /// After a failed page, no backfill continues before this time, in monotonic microseconds.
    pub(super) backfill_not_before: u64,
    /// By index: until this time, it gets a turn only if no other index wants one. Its last page
    /// has failed, and the next may again block all backfills until it times out.
    pub(super) failing_until: BTreeMap<u64, u64>,
}

impl ChangefeedWorker {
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
                last_tombstone: done.logged,
                trimmed_at: done.logged,
                done,
                ..Default::default()
            }
        })
    }

    /// Whether a task may read now, given that all tasks together may use `bytes_max` bytes. If it
    /// may not, it waits behind the tasks that asked earlier.
    pub(super) fn admit_read(&mut self, id: TaskId, bytes_max: usize) -> bool {
        let is_next = self.waiting.front().is_none_or(|first| *first == id);
        // A reactor has only one backfill page in flight, and backfills have their own queue.
        if id.job == Job::Backfill || is_next && self.memory.bytes() < bytes_max {
            return true;
        }
        if let Some(task) = self.tasks.get_mut(&id).filter(|task| !task.is_waiting) {
            task.is_waiting = true;
            self.waiting.push_back(id);
        }
        false
    }

    /// Removes a task from the front of the queue for memory, if it is there.
    pub(super) fn end_wait(&mut self, id: TaskId) {
        if self.waiting.front() == Some(&id) {
            self.waiting.pop_front();
            if let Some(task) = self.tasks.get_mut(&id) {
                task.is_waiting = false;
            }
        }
    }

    /// Whether a step of `work` is in flight.
    pub fn is_running(&self, work: Work) -> bool {
        self.running.iter().any(|id| id.job.work() == Some(work))
    }

    /// The number of partitions with a TTL scan in progress.
    pub(super) fn active_ttl_scans(&self) -> usize {
        let scans = self.tasks.iter().filter(|(id, _)| id.job == Job::Expire);
        scans.filter(|(_, task)| !task.done.at.is_empty()).count()
    }

    /// The wall-clock time since which changes may be waiting for an index that passes the filter,
    /// or `None` if none are.
    pub(super) fn behind_since_ms(&self, is_read: impl Fn(TaskId) -> bool) -> Option<u64> {
        let tasks = self.tasks.iter();
        let behind = tasks.filter(|(id, task)| id.job == Job::Propagate && task.behind_ms > 0);
        behind
            .filter(|(id, _)| is_read(**id))
            .map(|(_, task)| task.behind_ms)
            .min()
    }

    pub(super) fn forget(&mut self, id: TaskId) {
        if self.tasks.remove(&id).is_some_and(|task| task.is_waiting) {
            self.waiting.retain(|task| *task != id);
        }
        self.running.remove(&id);
        self.reads.retain(|_, (task, _)| *task != id);
        self.sends.retain(|_, (task, _)| *task != id);
    }

    /// Drops the tasks of all groups except `groups`, which must be sorted.
    pub(in crate::reactor) fn retain_groups(&mut self, groups: &[GroupId]) {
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
    fn lag_ignores_deleted_indexes() {
        let mut worker = ChangefeedWorker::default();
        for (feed, job, behind_ms) in [
            (7, Job::Propagate, 0),
            (8, Job::Propagate, 200),
            (9, Job::Propagate, 100),
            (8, Job::Backfill, 50),
        ] {
            let group = GroupId(2);
            let id = TaskId { group, feed, job };
            worker.task(id, 1, Progress::default).behind_ms = behind_ms;
        }
        assert_eq!(worker.behind_since_ms(|_| true), Some(100));
        assert_eq!(worker.behind_since_ms(|id| id.feed != 9), Some(200));
        assert_eq!(worker.behind_since_ms(|id| id.feed == 7), None);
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
            _memory: Charge::default(),
        }
    }

    #[test]
    fn checkpoint_advances_in_read_order() {
        let mut task = Task::default();
        task.batches.extend([batch(1, 1), batch(2, 0)]);
        task.advance(9, 0);
        assert_eq!((task.done.logged, task.ahead().logged), (0, 2));
        task.batches[0].left = 0;
        task.advance(9, 0);
        assert_eq!((task.done.logged, task.behind_ms), (2, 2));
    }

    #[test]
    fn rereads_from_first_failed_batch() {
        let mut task = Task::default();
        task.batches.extend([batch(1, 1), batch(2, 0), batch(3, 0)]);
        (task.failed, task.batches[1].failed) = (true, true);
        task.advance(9, 0);
        assert!(
            !task.is_free(Job::Propagate, u64::MAX),
            "a batch is in flight"
        );
        task.batches[0].left = 0;
        task.advance(9, 0);
        assert_eq!((task.done.logged, task.ahead().logged), (1, 1));
        assert!(task.is_free(Job::Propagate, BATCH_INTERVAL_US));
    }

    #[test]
    fn slow_batch_delays_next_batch_briefly() {
        let mut task = Task::default();
        task.batches.push_back(batch(1, 1));
        assert!(!task.is_free(Job::Propagate, BATCH_INTERVAL_US - 1));
        assert!(task.is_free(Job::Propagate, BATCH_INTERVAL_US));
        assert!(!task.is_free(Job::Backfill, u64::MAX));
        task.batches
            .extend((2..=BATCHES_MAX as u64).map(|read| batch(read, 1)));
        assert!(!task.is_free(Job::Propagate, u64::MAX));
    }

    #[test]
    fn retries_immediately_then_backs_off() {
        let mut task = Task::default();
        let fail = |task: &mut Task| {
            task.failed = true;
            task.advance(9, 0);
            task.not_before / 1000
        };
        let pauses: Vec<u64> = (0..8).map(|_| fail(&mut task)).collect();
        assert_eq!(pauses, [0, 10, 20, 40, 80, 160, 200, 200]);
        task.batches.push_back(batch(1, 0));
        task.advance(9, 0);
        assert_eq!(fail(&mut task), 0, "progress resets the back-off");
    }
}
