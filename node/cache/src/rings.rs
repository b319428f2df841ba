//! The recent changes of the partitions that proxies watch, as one node keeps them in memory.
//!
//! A ring holds the changes of a contiguous span of Raft indexes. It never waits for a proxy: the
//! oldest changes are dropped when the memory is used up, and a proxy that still needed them starts
//! over.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::feed::{FeedCursor, FeedUpdate, Invalidation};
use crate::mutants::{Mutant, active};

/// The memory of a batch and of a change beside their row keys, in bytes.
const BATCH_OVERHEAD_BYTES: usize = 128;
const CHANGE_OVERHEAD_BYTES: usize = 56;

/// The state of a partition, as a strongly consistent read has found it. The read must begin after
/// the poll has arrived. Every later strongly consistent read then reflects `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Barrier {
    pub range_version: u64,
    /// The applied Raft index.
    pub index: u64,
}

/// The changes of the entries that a replica has applied together.
#[derive(Debug)]
struct Batch {
    group: u64,
    /// The index of the last entry.
    through: u64,
    changes: Vec<Invalidation>,
    bytes: usize,
}

/// The changes of the entries `(after, through]`. Both are 0 until an entry has been recorded.
#[derive(Debug, Default)]
struct Ring {
    after: u64,
    through: u64,
    batches: VecDeque<Arc<Batch>>,
    watched_at_us: u64,
}

#[derive(Debug, Default)]
struct State {
    rings: BTreeMap<u64, Ring>,
    /// The batches of all rings, oldest first.
    batches: VecDeque<Arc<Batch>>,
    bytes: usize,
}

/// The rings of a node. They share one memory limit.
#[derive(Debug)]
pub struct Rings {
    state: Mutex<State>,
    bytes_max: usize,
}

impl Rings {
    pub fn new(bytes_max: usize) -> Rings {
        Rings {
            state: Mutex::default(),
            bytes_max,
        }
    }

    /// Starts or continues to keep the changes of these groups.
    pub fn watch(&self, groups: impl IntoIterator<Item = u64>, now_us: u64) {
        let mut state = self.state.lock();
        for group in groups {
            state.rings.entry(group).or_default().watched_at_us = now_us;
        }
    }

    /// Drops the rings that no proxy has watched since `since_us`, and returns their groups.
    pub fn expire(&self, since_us: u64) -> Vec<u64> {
        let mut state = self.state.lock();
        let mut expired = Vec::new();
        state.rings.retain(|group, ring| {
            expired.extend((ring.watched_at_us < since_us).then_some(*group));
            ring.watched_at_us >= since_us
        });
        if state.rings.is_empty() {
            *state = State::default();
        }
        expired
    }

    /// Records the changes of the entries `(after, through]`, or that they are unknown. Call it
    /// after the engine has them.
    pub fn record(&self, group: u64, after: u64, through: u64, changes: Option<Vec<Invalidation>>) {
        let state = &mut *self.state.lock();
        let Some(ring) = state.rings.get_mut(&group) else {
            return;
        };
        let is_gap = ring.through != after && !(ring.through > 0 && active(Mutant::IgnoresGap));
        if is_gap || changes.is_none() {
            ring.batches.clear();
            ring.after = if changes.is_some() { after } else { through };
        }
        ring.through = through;
        let Some(changes) = changes else { return };
        let rows = changes.iter().map(|c| c.row.len() + CHANGE_OVERHEAD_BYTES);
        let batch = Arc::new(Batch {
            group,
            through,
            bytes: BATCH_OVERHEAD_BYTES + rows.sum::<usize>(),
            changes,
        });
        state.bytes += batch.bytes;
        ring.batches.push_back(batch.clone());
        state.batches.push_back(batch);
        while state.bytes > self.bytes_max {
            state.drop_oldest();
        }
    }

    /// Returns whether [`Self::answer`] should be asked about a cursor, which takes a barrier.
    pub fn needs_answer(&self, cursor: &FeedCursor) -> bool {
        let is_behind = |ring: &Ring| ring.through > cursor.index;
        cursor.needs_confirmation
            || cursor.index == 0
            || self
                .state
                .lock()
                .rings
                .get(&cursor.group)
                .is_some_and(is_behind)
    }

    /// Returns the changes between a cursor and a barrier, and subtracts their size from
    /// `bytes_left`. No batch is added once that is 0.
    ///
    /// Changes beyond the barrier are left for the next poll. This replica may have applied them
    /// before the one that serves the proxy's next read.
    pub fn answer(
        &self,
        cursor: &FeedCursor,
        barrier: Option<Barrier>,
        bytes_left: &mut usize,
    ) -> FeedUpdate {
        let mut update = FeedUpdate {
            group: cursor.group,
            ..FeedUpdate::default()
        };
        let assumed = active(Mutant::ConfirmsWithoutBarrier).then_some(Barrier {
            range_version: cursor.range_version,
            index: cursor.index,
        });
        let barrier = barrier.or(assumed).filter(|barrier| {
            barrier.range_version == cursor.range_version || active(Mutant::IgnoresSplit)
        });
        let Some(barrier) = barrier else {
            return update;
        };
        match self.batches(cursor, barrier.index, bytes_left) {
            Some(batches) => {
                update.index = batches.last().map_or(cursor.index, |batch| batch.through);
                update.changes = last_changes(&batches);
            }
            None => (update.index, update.is_reset) = (barrier.index, true),
        }
        update.is_current = update.index >= barrier.index || active(Mutant::ConfirmsLaggingCursor);
        update
    }

    /// Returns the batches that follow a cursor up to `index`, or `None` if some are missing.
    fn batches(
        &self,
        cursor: &FeedCursor,
        index: u64,
        bytes_left: &mut usize,
    ) -> Option<Vec<Arc<Batch>>> {
        if cursor.index == 0 {
            return None;
        }
        if index <= cursor.index {
            return Some(Vec::new());
        }
        let state = self.state.lock();
        let ring = state.rings.get(&cursor.group)?;
        if ring.through == 0 || ring.after > cursor.index {
            return None;
        }
        let first = ring.batches.partition_point(|b| b.through <= cursor.index);
        let batches = ring.batches.range(first..).take_while(|batch| {
            let fits = batch.through <= index && *bytes_left > 0;
            if fits {
                *bytes_left = bytes_left.saturating_sub(batch.bytes);
            }
            fits
        });
        Some(batches.cloned().collect())
    }

    /// Returns the memory of all rings, in bytes.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes
    }
}

impl State {
    fn drop_oldest(&mut self) {
        let Some(oldest) = self.batches.pop_front() else {
            return;
        };
        self.bytes -= oldest.bytes;
        // The ring may have started over since.
        if let Some(ring) = self.rings.get_mut(&oldest.group)
            && ring
                .batches
                .front()
                .is_some_and(|b| Arc::ptr_eq(b, &oldest))
        {
            ring.batches.pop_front();
            ring.after = oldest.through;
        }
    }
}

/// Returns the last change of each row.
fn last_changes(batches: &[Arc<Batch>]) -> Vec<Invalidation> {
    let mut last: BTreeMap<&Bytes, &Invalidation> = BTreeMap::new();
    for change in batches.iter().flat_map(|batch| &batch.changes) {
        last.insert(&change.row, change);
    }
    last.into_values().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rings(bytes_max: usize, indexes: std::ops::RangeInclusive<u64>) -> Rings {
        let rings = Rings::new(bytes_max);
        rings.watch([7], 10);
        for index in indexes {
            let change = Invalidation {
                row: Bytes::from(vec![index as u8 % 2]),
                version: index,
            };
            rings.record(7, index - 1, index, Some(vec![change]));
        }
        rings
    }

    fn answer(rings: &Rings, from: u64, index: u64, mut bytes_left: usize) -> FeedUpdate {
        let cursor = FeedCursor {
            group: 7,
            range_version: 1,
            index: from,
            needs_confirmation: false,
        };
        let barrier = Barrier {
            range_version: 1,
            index,
        };
        rings.answer(&cursor, Some(barrier), &mut bytes_left)
    }

    #[test]
    fn returns_the_last_change_of_each_row_up_to_the_barrier() {
        let update = answer(&rings(1 << 20, 2..=9), 3, 7, 1 << 20);
        let versions: Vec<u64> = update.changes.iter().map(|c| c.version).collect();
        assert_eq!((versions, update.index), (vec![6, 7], 7));
        assert!(update.is_current && !update.is_reset);
    }

    #[test]
    fn a_truncated_answer_makes_progress_but_confirms_nothing() {
        let update = answer(&rings(1 << 20, 2..=9), 3, 9, 1);
        assert_eq!((update.index, update.is_current), (4, false));
    }

    #[test]
    fn a_slow_proxy_starts_over_instead_of_holding_memory() {
        let rings = rings(1000, 2..=100);
        assert!(rings.bytes() <= 1000);
        assert!(answer(&rings, 3, 100, 1 << 20).is_reset);
        assert!(!answer(&rings, 98, 100, 1 << 20).is_reset);
    }

    #[test]
    fn unknown_changes_reset_earlier_cursors() {
        let rings = rings(1 << 20, 2..=3);
        rings.record(7, 3, 4, None);
        assert!(answer(&rings, 3, 4, 1 << 20).is_reset);
        assert!(!answer(&rings, 4, 4, 1 << 20).is_reset);
    }

    #[test]
    fn an_unwatched_ring_frees_its_memory() {
        let rings = rings(1 << 20, 2..=9);
        assert!(rings.expire(10).is_empty());
        assert_eq!((rings.expire(11), rings.bytes()), (vec![7], 0));
    }
}
