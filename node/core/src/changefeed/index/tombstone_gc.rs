//! Keeps the change log short if only indexes consume it, and their entries are only inserted or
//! updated in place.
//!
//! ```text
//!   change log  ├── trimmed ──┼── sent, without tombstones ──┼── not sent ──►
//!                       tombstone GC ── skips, unread ──► slowest index
//! ```
//!
//! Changes are retained after the indexes have them, so that their tombstones can be purged a
//! minute later. Tombstone GC skips the changes after the last one that produced a tombstone,
//! without reading them again. Most of them are then trimmed while still in the engine's memory,
//! and are never flushed.
//!
//! Invariant: tombstone GC skips only changes that this leader has read for every index in the
//! current term. If another pass over them produced a tombstone and this one did not, an entry of
//! this pass replaces it, because a later change in the same batch restored the row.

use kv_model::encoding::record::Record;

use super::Reactor;
use super::tasks::{Job, Progress, TaskId};
use crate::api::Operation;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::consumers::{Consumer, ConsumerKind, TOMBSTONE_GC_ID};

/// Ticks between trims of a change log. Trims are infrequent, because reads of the log must skip
/// the deletion markers that each one leaves.
const TRIM_TICKS: u64 = 50;
/// A log is trimmed sooner once tombstone GC has passed this many bytes.
const TRIM_BYTES: u64 = 256 << 10;

pub(super) fn has_tombstone(operations: &[Operation]) -> bool {
    let mut entries = operations.iter().flat_map(|operation| match operation {
        Operation::Entries(entries) => &entries.entries[..],
        _ => &[],
    });
    entries.any(|entry| Record::parse(&entry.record).is_ok_and(|record| record.tombstone))
}

fn gc_task_of(group: GroupId) -> TaskId {
    TaskId {
        group,
        feed: TOMBSTONE_GC_ID,
        job: Job::TombstoneGc,
    }
}

impl Reactor {
    /// Advances tombstone GC to the slowest index if no change between them produced a tombstone.
    pub(super) fn skip_changes_without_tombstones(&mut self, id: GroupId) {
        if let Some(to) = self.gc_skip_target(id)
            && let Some(gc) = self.changefeed.tasks.get_mut(&gc_task_of(id))
        {
            gc.done = to;
        }
    }

    fn gc_skip_target(&self, id: GroupId) -> Option<Progress> {
        let (term, partition) = self.leading(id)?;
        let task = |id| {
            self.changefeed
                .tasks
                .get(&id)
                .filter(|task| task.term == term)
        };
        let gc = task(gc_task_of(id)).filter(|gc| gc.is_idle())?;
        let feeds = partition.state.consumers.iter();
        let mut indexes = feeds.filter(|feed| feed.kind() == ConsumerKind::Index);
        let slowest = indexes.clone().min_by_key(|feed| &feed.checkpoint)?;
        let has_no_tombstones = |feed: &Consumer| {
            let propagated = task(TaskId {
                group: id,
                feed: feed.id,
                job: Job::Propagate,
            });
            propagated.is_some_and(|propagated| propagated.last_tombstone <= gc.done.logged)
                || active(Mutant::TruncatesPastTombstones)
        };
        (slowest.checkpoint > gc.done.at && indexes.all(has_no_tombstones)).then(|| Progress {
            at: slowest.checkpoint.clone(),
            logged: slowest.logged_bytes,
            ..Default::default()
        })
    }

    /// Whether a log with consumed changes should be trimmed now. If so, records the trim.
    pub(super) fn should_trim_change_log(&mut self, id: GroupId) -> bool {
        // The periodic trim also covers consumers that have become idle.
        let is_due = self.ticks.is_multiple_of(TRIM_TICKS);
        let Some(gc) = self.changefeed.tasks.get_mut(&gc_task_of(id)) else {
            return is_due;
        };
        let is_time = is_due || gc.done.logged >= gc.trimmed_at + TRIM_BYTES;
        if is_time {
            gc.trimmed_at = gc.done.logged;
        }
        is_time
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{GROUP, feed, leader};
    use super::*;
    use crate::partition::consumers::log_position;

    /// A leader with tombstone GC at offset 70 and indexes at 80 and 90. `last_tombstone` holds the
    /// offset of each index's last tombstone.
    fn propagated(last_tombstone: [u64; 2]) -> Reactor {
        let index = |id: u64| Consumer {
            checkpoint: log_position(1, id, 0),
            logged_bytes: 10 * id,
            ..feed(id, ConsumerKind::Index)
        };
        let mut reactor = leader(vec![
            index(8),
            index(9),
            feed(TOMBSTONE_GC_ID, ConsumerKind::TombstoneGc),
        ]);
        reactor.start_changefeed_jobs(GROUP);
        let (term, _) = reactor.leading(GROUP).expect("the replica is the leader");
        for (feed, last_tombstone) in [8, 9].into_iter().zip(last_tombstone) {
            let (group, job) = (GROUP, Job::Propagate);
            let id = TaskId { group, feed, job };
            reactor
                .changefeed
                .task(id, term, Progress::default)
                .last_tombstone = last_tombstone;
        }
        reactor
    }

    fn gc_offset(mut reactor: Reactor) -> u64 {
        reactor.skip_changes_without_tombstones(GROUP);
        reactor.changefeed.tasks[&gc_task_of(GROUP)].done.logged
    }

    #[test]
    fn skips_only_propagated_changes_without_tombstones() {
        assert_eq!(gc_offset(propagated([70, 0])), 80);
        assert_eq!(gc_offset(propagated([71, 0])), 70);
        assert_eq!(gc_offset(propagated([70, 71])), 70);
    }

    #[test]
    fn does_not_skip_changes_of_earlier_leader() {
        let mut reactor = propagated([0, 0]);
        reactor.changefeed.tasks.clear();
        reactor.start_changefeed_jobs(GROUP);
        assert_eq!(gc_offset(reactor), 70);
    }

    #[test]
    fn trims_periodically_and_by_size() {
        let mut reactor = propagated([0, 0]);
        let mut is_trimmed = |ticks, logged| {
            reactor.ticks = ticks;
            let gc = reactor.changefeed.tasks.get_mut(&gc_task_of(GROUP));
            gc.expect("the GC task exists").done.logged = logged;
            reactor.should_trim_change_log(GROUP)
        };
        assert!(!is_trimmed(1, 69 + TRIM_BYTES));
        assert!(is_trimmed(2, 70 + TRIM_BYTES));
        assert!(!is_trimmed(3, 71 + TRIM_BYTES));
        assert!(is_trimmed(TRIM_TICKS, 71 + TRIM_BYTES));
    }
}
