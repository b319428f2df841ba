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

use super::Shard;
use super::tasks::{Job, Progress, TaskId};
use crate::api::Operation;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::feeds::{Feed, FeedKind, SWEEP};

/// Ticks between trims of a change log. Trims are infrequent, because reads of the log must skip
/// the deletion markers that each one leaves.
const CUT_TICKS: u64 = 50;
/// A log is trimmed sooner once tombstone GC has passed this many bytes.
const CUT_BYTES: u64 = 256 << 10;

pub(super) fn has_tombstone(operations: &[Operation]) -> bool {
    let mut entries = operations.iter().flat_map(|operation| match operation {
        Operation::Entries(entries) => &entries.entries[..],
        _ => &[],
    });
    entries.any(|entry| Record::parse(&entry.record).is_ok_and(|record| record.tombstone))
}

fn sweep_of(group: GroupId) -> TaskId {
    TaskId {
        group,
        feed: SWEEP,
        job: Job::Sweep,
    }
}

impl Shard {
    /// Advances tombstone GC to the slowest index if no change between them produced a tombstone.
    pub(super) fn pass_unburied(&mut self, id: GroupId) {
        if let Some(to) = self.unburied(id)
            && let Some(sweep) = self.feeder.tasks.get_mut(&sweep_of(id))
        {
            sweep.done = to;
        }
    }

    fn unburied(&self, id: GroupId) -> Option<Progress> {
        let (term, partition) = self.leading(id)?;
        let task = |id| self.feeder.tasks.get(&id).filter(|task| task.term == term);
        let sweep = task(sweep_of(id)).filter(|sweep| sweep.is_idle())?;
        let feeds = partition.state.feeds.iter();
        let mut indexes = feeds.filter(|feed| feed.kind() == FeedKind::Index);
        let slowest = indexes.clone().min_by_key(|feed| &feed.at)?;
        let is_swept = |feed: &Feed| {
            let fed = task(TaskId {
                group: id,
                feed: feed.id,
                job: Job::Feed,
            });
            fed.is_some_and(|fed| fed.buried <= sweep.done.logged)
                || active(Mutant::SweepsPastTombstones)
        };
        (slowest.at > sweep.done.at && indexes.all(is_swept)).then(|| Progress {
            at: slowest.at.clone(),
            logged: slowest.logged,
            ..Default::default()
        })
    }

    /// Whether a log with consumed changes should be trimmed now. If so, records the trim.
    pub(super) fn is_time_to_cut(&mut self, id: GroupId) -> bool {
        // The periodic trim also covers consumers that have become idle.
        let is_due = self.ticks.is_multiple_of(CUT_TICKS);
        let Some(sweep) = self.feeder.tasks.get_mut(&sweep_of(id)) else {
            return is_due;
        };
        let is_time = is_due || sweep.done.logged >= sweep.cut + CUT_BYTES;
        if is_time {
            sweep.cut = sweep.done.logged;
        }
        is_time
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{GROUP, feed, leader};
    use super::*;
    use crate::partition::feeds::position;

    /// A leader whose sweep is at 70, and whose indexes are at 80 and 90; they have made their last tombstones by `buried`.
    fn fed(buried: [u64; 2]) -> Shard {
        let index = |id: u64| Feed {
            at: position(1, id, 0),
            logged: 10 * id,
            ..feed(id, FeedKind::Index)
        };
        let mut shard = leader(vec![index(8), index(9), feed(SWEEP, FeedKind::Sweep)]);
        shard.work_feeds(GROUP);
        let (term, _) = shard.leading(GROUP).expect("it leads");
        for (feed, buried) in [8, 9].into_iter().zip(buried) {
            let (group, job) = (GROUP, Job::Feed);
            let id = TaskId { group, feed, job };
            shard.feeder.task(id, term, Progress::default).buried = buried;
        }
        shard
    }

    fn swept(mut shard: Shard) -> u64 {
        shard.pass_unburied(GROUP);
        shard.feeder.tasks[&sweep_of(GROUP)].done.logged
    }

    #[test]
    fn only_changes_without_tombstones_are_passed_and_only_those_that_all_indexes_have() {
        assert_eq!(swept(fed([70, 0])), 80);
        assert_eq!(swept(fed([71, 0])), 70);
        assert_eq!(swept(fed([70, 71])), 70);
    }

    #[test]
    fn what_an_earlier_leader_has_fed_is_read() {
        let mut shard = fed([0, 0]);
        shard.feeder.tasks.clear();
        shard.work_feeds(GROUP);
        assert_eq!(swept(shard), 70);
    }

    #[test]
    fn a_log_is_cut_now_and_then_and_whenever_much_was_swept() {
        let mut shard = fed([0, 0]);
        let mut is_cut = |ticks, logged| {
            shard.ticks = ticks;
            let sweep = shard.feeder.tasks.get_mut(&sweep_of(GROUP));
            sweep.expect("a sweep").done.logged = logged;
            shard.is_time_to_cut(GROUP)
        };
        assert!(!is_cut(1, 69 + CUT_BYTES));
        assert!(is_cut(2, 70 + CUT_BYTES));
        assert!(!is_cut(3, 71 + CUT_BYTES));
        assert!(is_cut(CUT_TICKS, 71 + CUT_BYTES));
    }
}
