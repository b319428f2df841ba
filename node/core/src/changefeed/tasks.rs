//! The state and progress of the jobs that serve change log consumers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::expiry_times::ExpiryTimes;
use super::safe_point::SafePoint;
use crate::admission::background::Work;
use crate::admission::{Charge, Usage};
use crate::api::{Error, Response};
use crate::ids::GroupId;
use crate::partition::consumers::Consumer;

/// The minimum time between the starts of overlapping batches, in µs.
const BATCH_INTERVAL_US: u64 = 10_000;
/// The back-off before the second retry, in µs. It doubles each time. The first retry is immediate,
/// because it uses the current partitions.
const PAUSE_US: u64 = 10_000;
const PAUSE_MAX_US: u64 = 200_000;

/// The name of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum JobKind {
    Propagate,
    Backfill,
    TombstoneGc,
    AwaitParent,
    Trim,
    Expire,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId {
    pub(super) group: GroupId,
    /// The id of the consumer, or 0 for a job that serves none.
    pub(super) consumer: u64,
    pub(super) job: JobKind,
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

/// What the result of a request means for its batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestOutcome {
    Done,
    /// The request is not repeated, but the next read waits for at least this long, in µs.
    Pause(u64),
    /// The batch and all later ones are read again.
    Retry,
}

impl RequestOutcome {
    pub(super) fn retry_on_error(result: &Result<Response, Error>) -> RequestOutcome {
        match result {
            Ok(_) => RequestOutcome::Done,
            Err(_) => RequestOutcome::Retry,
        }
    }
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
    /// The replicated checkpoint of a consumer.
    pub(super) fn of_checkpoint(consumer: &Consumer) -> Progress {
        Progress {
            at: consumer.checkpoint.clone(),
            logged: consumer.logged_bytes,
            ..Default::default()
        }
    }

    /// The replicated position of a backfill in a partition that begins at `start`.
    pub(super) fn of_backfill(consumer: &Consumer, start: &Bytes) -> Progress {
        Progress {
            at: consumer.backfill_watermark.clone().max(start.clone()),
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
    /// Whether the task is in [`Tasks::waiting`].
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
    /// For TTL: the known expiry times, and the rows of the last page.
    pub(super) expiry_times: Option<Box<ExpiryTimes>>,
    pub(super) page: std::ops::Range<Bytes>,
}

impl Task {
    pub(super) fn is_idle(&self) -> bool {
        !self.reads && self.batches.is_empty()
    }

    /// The progress once all batches in flight have completed. The next read starts there.
    pub(super) fn ahead(&self) -> &Progress {
        self.batches.back().map_or(&self.done, |batch| &batch.next)
    }

    /// Whether the task may start a read now, if its job allows `batches_max` batches in flight.
    pub(super) fn is_free(&self, batches_max: usize, now_us: u64) -> bool {
        let may_join =
            self.batches.len() < batches_max && now_us >= self.read_started_at + BATCH_INTERVAL_US;
        !self.reads
            && !self.failed
            && now_us >= self.not_before
            && (self.batches.is_empty() || may_join)
    }

    /// Records the outcome of a request of the batch at index `at`. Returns whether the batch is
    /// now complete.
    pub(super) fn complete_request(&mut self, at: usize, outcome: RequestOutcome) -> bool {
        let Some(batch) = self.batches.get_mut(at) else {
            return false;
        };
        batch.left -= 1;
        match outcome {
            RequestOutcome::Done => {}
            RequestOutcome::Pause(us) => {
                batch.next.pause_after_us = batch.next.pause_after_us.max(us)
            }
            RequestOutcome::Retry => (self.failed, batch.failed) = (true, true),
        }
        batch.left == 0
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

/// The tasks of the partitions that a reactor leads.
#[derive(Debug, Default)]
pub(super) struct Tasks {
    pub(super) by_id: BTreeMap<TaskId, Task>,
    /// By read: the task, and the charge for the largest result.
    pub(super) reads: BTreeMap<u64, (TaskId, Charge)>,
    /// The memory of the reads and batches in flight.
    pub(super) memory: Usage,
    /// The tasks that wait for memory, in the order of their arrival.
    pub(super) waiting: VecDeque<TaskId>,
    /// By request token: the task, and the read that the request was derived from.
    pub(super) sends: BTreeMap<u64, (TaskId, u64)>,
    pub(super) next_token: u64,
    /// The tasks that have a step of background work in flight, and its kind.
    pub(super) running: BTreeMap<TaskId, Work>,
    /// The backfill that had the last turn.
    pub(super) last_backfill: Option<TaskId>,
    /// After a failed page, no backfill continues before this time, in monotonic microseconds.
    pub(super) backfill_not_before: u64,
    /// By index: until this time, it gets a turn only if no other index wants one. Its last page
    /// has failed, and the next may again block all backfills until it times out.
    pub(super) failing_until: BTreeMap<u64, u64>,
    /// When each partition last proposed its checkpoints, in monotonic µs.
    pub(super) checkpointed_us: BTreeMap<GroupId, u64>,
}

impl Tasks {
    pub(super) fn get(&self, id: &TaskId) -> Option<&Task> {
        self.by_id.get(id)
    }

    pub(super) fn get_mut(&mut self, id: &TaskId) -> Option<&mut Task> {
        self.by_id.get_mut(id)
    }

    /// Returns the task for this term. A task from another term is discarded and started anew.
    pub(super) fn task(
        &mut self,
        id: TaskId,
        term: u64,
        begin: impl FnOnce() -> Progress,
    ) -> &mut Task {
        if self.by_id.get(&id).is_some_and(|task| task.term != term) {
            self.forget(id);
        }
        self.by_id.entry(id).or_insert_with(|| {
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
        if id.job == JobKind::Backfill || is_next && self.memory.bytes() < bytes_max {
            return true;
        }
        if let Some(task) = self.by_id.get_mut(&id).filter(|task| !task.is_waiting) {
            task.is_waiting = true;
            self.waiting.push_back(id);
        }
        false
    }

    /// Removes a task from the front of the queue for memory, if it is there.
    pub(super) fn end_wait(&mut self, id: TaskId) {
        if self.waiting.front() == Some(&id) {
            self.waiting.pop_front();
            if let Some(task) = self.by_id.get_mut(&id) {
                task.is_waiting = false;
            }
        }
    }

    /// Whether a step of `work` is in flight.
    pub(super) fn is_running(&self, work: Work) -> bool {
        self.running.values().any(|running| *running == work)
    }

    /// The number of partitions with a TTL scan in progress.
    pub(super) fn active_ttl_scans(&self) -> usize {
        let scans = self
            .by_id
            .iter()
            .filter(|(id, _)| id.job == JobKind::Expire);
        scans.filter(|(_, task)| !task.done.at.is_empty()).count()
    }

    /// The wall-clock time since which changes may be waiting for an index that passes the filter,
    /// or `None` if none are.
    pub(super) fn behind_since_ms(&self, is_read: impl Fn(TaskId) -> bool) -> Option<u64> {
        let tasks = self.by_id.iter();
        let behind = tasks.filter(|(id, task)| id.job == JobKind::Propagate && task.behind_ms > 0);
        behind
            .filter(|(id, _)| is_read(**id))
            .map(|(_, task)| task.behind_ms)
            .min()
    }

    pub(super) fn forget(&mut self, id: TaskId) {
        if self.by_id.remove(&id).is_some_and(|task| task.is_waiting) {
            self.waiting.retain(|task| *task != id);
        }
        self.running.remove(&id);
        self.reads.retain(|_, (task, _)| *task != id);
        self.sends.retain(|_, (task, _)| *task != id);
    }

    /// Drops the tasks of all groups except `groups`.
    pub(super) fn retain_groups(&mut self, groups: &BTreeSet<GroupId>) {
        self.checkpointed_us.retain(|id, _| groups.contains(id));
        let tasks = self.by_id.keys();
        let others = tasks.filter(|task| !groups.contains(&task.group));
        for task in others.copied().collect::<Vec<_>>() {
            self.forget(task);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCHES_MAX: usize = 4;

    #[test]
    fn lag_ignores_deleted_indexes() {
        let mut tasks = Tasks::default();
        for (consumer, job, behind_ms) in [
            (7, JobKind::Propagate, 0),
            (8, JobKind::Propagate, 200),
            (9, JobKind::Propagate, 100),
            (8, JobKind::Backfill, 50),
        ] {
            let group = GroupId(2);
            let id = TaskId {
                group,
                consumer,
                job,
            };
            tasks.task(id, 1, Progress::default).behind_ms = behind_ms;
        }
        assert_eq!(tasks.behind_since_ms(|_| true), Some(100));
        assert_eq!(tasks.behind_since_ms(|id| id.consumer != 9), Some(200));
        assert_eq!(tasks.behind_since_ms(|id| id.consumer == 7), None);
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
        assert!(!task.is_free(BATCHES_MAX, u64::MAX), "a batch is in flight");
        task.batches[0].left = 0;
        task.advance(9, 0);
        assert_eq!((task.done.logged, task.ahead().logged), (1, 1));
        assert!(task.is_free(BATCHES_MAX, BATCH_INTERVAL_US));
    }

    #[test]
    fn slow_batch_delays_next_batch_briefly() {
        let mut task = Task::default();
        task.batches.push_back(batch(1, 1));
        assert!(!task.is_free(BATCHES_MAX, BATCH_INTERVAL_US - 1));
        assert!(task.is_free(BATCHES_MAX, BATCH_INTERVAL_US));
        assert!(!task.is_free(1, u64::MAX));
        task.batches
            .extend((2..=BATCHES_MAX as u64).map(|read| batch(read, 1)));
        assert!(!task.is_free(BATCHES_MAX, u64::MAX));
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
