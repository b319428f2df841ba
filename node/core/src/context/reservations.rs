//! Range reservations: which replica holds which rows of a node's engine, across all reactors.
//!
//! A split child may be in a different reactor than its parent. A snapshot of the child must not be
//! installed before the parent has split on this node, because the parent still covers its rows.
//! Likewise, a snapshot of the parent from before the split must not be installed once the child
//! exists. A replica therefore reserves the range before it installs a snapshot.
//!
//! A child is initialized only some steps after the split. Until then it cannot reserve a range: it
//! does not know which rows the split has given it, so a snapshot of a smaller range would leave
//! the others behind.
//!
//! Invariant: no two replicas of a node hold the same row. A replica releases rows only when none
//! of its pending writes touches them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::ids::{GroupId, ReplicaId};
use crate::partition::command::ReplicaState;

type Range = (Bytes, Bytes);

/// The key ranges that a node's replicas have reserved.
#[derive(Debug, Default)]
pub struct RangeReservations {
    ranges: Mutex<BTreeMap<ReplicaId, Range>>,
    /// The split children that hold rows, but are not initialized yet. It is locked after `ranges`.
    pending_children: Mutex<BTreeSet<ReplicaId>>,
}

fn overlap(a: &Range, b: &Range) -> bool {
    a.0 < b.1 && b.0 < a.1
}

impl RangeReservations {
    pub(crate) fn new(ranges: BTreeMap<ReplicaId, Range>) -> RangeReservations {
        RangeReservations {
            ranges: Mutex::new(ranges),
            pending_children: Mutex::default(),
        }
    }

    /// Whether no other replica holds any row in `start..end`.
    pub fn is_free(&self, replica: ReplicaId, start: &Bytes, end: &Bytes) -> bool {
        let range = (start.clone(), end.clone());
        let ranges = self.ranges.lock();
        let mut others = ranges.iter().filter(|(other, _)| **other != replica);
        !others.any(|(_, held)| overlap(held, &range))
    }

    /// Extends a replica's reservation to cover `start..end`. Returns false if another replica
    /// holds some of the rows, or if the replica is a split child that is not initialized yet.
    pub fn reserve(&self, replica: ReplicaId, start: &Bytes, end: &Bytes) -> bool {
        let mut range = (start.clone(), end.clone());
        let mut ranges = self.ranges.lock();
        if let Some((from, to)) = ranges.get(&replica) {
            range = (range.0.min(from.clone()), range.1.max(to.clone()));
        }
        let mut others = ranges.iter().filter(|(other, _)| **other != replica);
        let is_pending = self.pending_children.lock().contains(&replica);
        if is_pending || others.any(|(_, held)| overlap(held, &range)) {
            return false;
        }
        ranges.insert(replica, range);
        true
    }

    /// Sets a replica's reservation to `start..end`, which it must already hold.
    pub fn shrink(&self, replica: ReplicaId, start: &Bytes, end: &Bytes) {
        let mut ranges = self.ranges.lock();
        ranges.insert(replica, (start.clone(), end.clone()));
    }

    /// Shrinks a parent's reservation to its new range, and gives the rest to its child.
    pub fn split(&self, parent: ReplicaId, state: &ReplicaState, child: Option<&ReplicaState>) {
        let mut ranges = self.ranges.lock();
        ranges.insert(parent, (state.start.clone(), state.end.clone()));
        if let Some(child) = child {
            let range = (child.start.clone(), child.end.clone());
            ranges.insert(ReplicaId(child.replica), range);
            (self.pending_children.lock()).insert(ReplicaId(child.replica));
        }
    }

    /// Records that a child's reactor has learned of the split.
    pub fn child_initialized(&self, child: ReplicaId) {
        self.pending_children.lock().remove(&child);
    }

    /// Releases the reservation of a destroyed replica. All its writes must have been executed.
    pub fn release(&self, replica: ReplicaId) {
        self.ranges.lock().remove(&replica);
    }
}

/// Whether a replica holds any rows.
pub fn holds_rows(state: &ReplicaState) -> bool {
    state.group() != GroupId::META && state.applied_index > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn rejects_overlapping_reservations() {
        let reservations = RangeReservations::default();
        let (parent, child) = (ReplicaId(1), ReplicaId(2));
        assert!(reservations.reserve(parent, &bytes("a"), &bytes("z")));
        assert!(!reservations.reserve(child, &bytes("m"), &bytes("z")));
        assert!(!reservations.is_free(child, &bytes("y"), &bytes("zz")));
        assert!(
            reservations.reserve(parent, &bytes("a"), &bytes("m")),
            "a replica may reserve its own range"
        );
        assert!(
            !reservations.reserve(child, &bytes("m"), &bytes("z")),
            "the parent still holds the range"
        );
        reservations.shrink(parent, &bytes("a"), &bytes("m"));
        assert!(reservations.reserve(child, &bytes("m"), &bytes("z")));
        assert!(!reservations.reserve(parent, &bytes("a"), &bytes("z")));
        reservations.release(child);
        assert!(reservations.reserve(parent, &bytes("a"), &bytes("z")));
    }

    #[test]
    fn split_transfers_range_to_child() {
        let reservations = RangeReservations::default();
        let state = |replica, start, end| ReplicaState {
            replica,
            start: bytes(start),
            end: bytes(end),
            ..Default::default()
        };
        assert!(reservations.reserve(ReplicaId(1), &bytes("a"), &bytes("z")));
        let child = state(2, "m", "z");
        reservations.split(ReplicaId(1), &state(1, "a", "m"), Some(&child));
        assert!(reservations.is_free(ReplicaId(2), &bytes("m"), &bytes("z")));
        assert!(!reservations.is_free(ReplicaId(3), &bytes("m"), &bytes("n")));
        assert!(reservations.is_free(ReplicaId(1), &bytes("a"), &bytes("m")));
        let accepts_snapshot = || reservations.reserve(ReplicaId(2), &bytes("m"), &bytes("p"));
        assert!(!accepts_snapshot(), "it would leave the rows from p behind");
        reservations.child_initialized(ReplicaId(2));
        assert!(accepts_snapshot());
    }
}
