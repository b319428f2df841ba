//! Range reservations: which replica holds which rows of a node's engine, across all reactors.
//!
//! A split child may be in a different reactor than its parent. A snapshot of the child must not be
//! installed before the parent has split on this node, because the parent still covers its rows.
//! Likewise, a snapshot of the parent from before the split must not be installed once the child
//! exists. A replica therefore reserves the range before it installs a snapshot.
//!
//! Invariant: no two replicas of a node hold the same row. A replica releases rows only when none
//! of its pending writes touches them.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::ids::{GroupId, ReplicaId};
use crate::partition::command::{Command, Do, ReplicaState};
use crate::store::{Reader, RecoveredLog};

type Range = (Bytes, Bytes);

/// The key ranges that a node's replicas have reserved.
#[derive(Debug, Default)]
pub struct Territory {
    claims: Mutex<BTreeMap<ReplicaId, Range>>,
}

fn overlap(a: &Range, b: &Range) -> bool {
    a.0 < b.1 && b.0 < a.1
}

impl Territory {
    /// Recovers the reservations of the replicas on the disk. Call it once at startup, for all
    /// reactors.
    ///
    /// # Errors
    /// Fails if the engine cannot be read, or holds state that this version cannot decode.
    pub fn recovered(
        store: &dyn Reader,
        logs: &[RecoveredLog],
    ) -> Result<Territory, super::RecoverError> {
        let mut claims = BTreeMap::new();
        for log in logs {
            let first = log.entries.first().filter(|entry| entry.index == 1);
            let command = first.and_then(|entry| Command::decode_entry(&entry.data));
            if let Some(Do::Genesis(state)) = command.and_then(|command| command.what) {
                claims.insert(log.replica, (state.start, state.end));
            }
        }
        for (replica, state) in super::recover::read_states(store)? {
            if is_territorial(&state) {
                claims.insert(replica, (state.start, state.end));
            }
        }
        Ok(Territory {
            claims: Mutex::new(claims),
        })
    }

    /// Whether no other replica holds any row in `start..end`.
    pub fn is_free(&self, replica: ReplicaId, start: &Bytes, end: &Bytes) -> bool {
        let range = (start.clone(), end.clone());
        let claims = self.claims.lock();
        let mut others = claims.iter().filter(|(other, _)| **other != replica);
        !others.any(|(_, held)| overlap(held, &range))
    }

    /// Extends a replica's reservation to cover `start..end`. Returns false if another replica
    /// holds some of the rows.
    pub fn claim(&self, replica: ReplicaId, start: &Bytes, end: &Bytes) -> bool {
        let mut range = (start.clone(), end.clone());
        let mut claims = self.claims.lock();
        if let Some((from, to)) = claims.get(&replica) {
            range = (range.0.min(from.clone()), range.1.max(to.clone()));
        }
        let mut others = claims.iter().filter(|(other, _)| **other != replica);
        if others.any(|(_, held)| overlap(held, &range)) {
            return false;
        }
        claims.insert(replica, range);
        true
    }

    /// Sets a replica's reservation to `start..end`, which it must already hold.
    pub fn shrink(&self, replica: ReplicaId, start: &Bytes, end: &Bytes) {
        let mut claims = self.claims.lock();
        claims.insert(replica, (start.clone(), end.clone()));
    }

    /// Shrinks a parent's reservation to its new range, and gives the rest to its child.
    pub fn split(&self, parent: ReplicaId, state: &ReplicaState, child: Option<&ReplicaState>) {
        let mut claims = self.claims.lock();
        claims.insert(parent, (state.start.clone(), state.end.clone()));
        if let Some(child) = child {
            let range = (child.start.clone(), child.end.clone());
            claims.insert(ReplicaId(child.replica), range);
        }
    }

    /// Releases the reservation of a destroyed replica. All its writes must have been executed.
    pub fn release(&self, replica: ReplicaId) {
        self.claims.lock().remove(&replica);
    }
}

/// Whether a replica holds any rows.
pub(super) fn is_territorial(state: &ReplicaState) -> bool {
    state.group() != GroupId::META && state.applied_index > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn rows_have_one_holder() {
        let territory = Territory::default();
        let (parent, child) = (ReplicaId(1), ReplicaId(2));
        assert!(territory.claim(parent, &bytes("a"), &bytes("z")));
        assert!(!territory.claim(child, &bytes("m"), &bytes("z")));
        assert!(!territory.is_free(child, &bytes("y"), &bytes("zz")));
        assert!(territory.claim(parent, &bytes("a"), &bytes("m")), "its own");
        assert!(
            !territory.claim(child, &bytes("m"), &bytes("z")),
            "it still writes there"
        );
        territory.shrink(parent, &bytes("a"), &bytes("m"));
        assert!(territory.claim(child, &bytes("m"), &bytes("z")));
        assert!(!territory.claim(parent, &bytes("a"), &bytes("z")));
        territory.release(child);
        assert!(territory.claim(parent, &bytes("a"), &bytes("z")));
    }

    #[test]
    fn a_split_hands_rows_over() {
        let territory = Territory::default();
        let state = |replica, start, end| ReplicaState {
            replica,
            start: bytes(start),
            end: bytes(end),
            ..Default::default()
        };
        assert!(territory.claim(ReplicaId(1), &bytes("a"), &bytes("z")));
        let child = state(2, "m", "z");
        territory.split(ReplicaId(1), &state(1, "a", "m"), Some(&child));
        assert!(territory.is_free(ReplicaId(2), &bytes("m"), &bytes("z")));
        assert!(!territory.is_free(ReplicaId(3), &bytes("m"), &bytes("n")));
        assert!(territory.is_free(ReplicaId(1), &bytes("a"), &bytes("m")));
    }
}
