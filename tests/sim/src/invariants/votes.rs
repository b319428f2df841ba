//! A replica never revokes its persisted term or vote: the term never decreases, and the replica
//! votes at most once per term (Raft §5.1 and §5.2: `currentTerm` and `votedFor` are persistent).

use std::collections::BTreeMap;

use kv_core::ids::ReplicaId;
use kv_core::store::{LogWrite, METADATA_TOMBSTONE};

use super::Result;

#[derive(Debug, Default)]
pub struct Votes {
    /// The term and vote of each replica.
    persisted: BTreeMap<ReplicaId, (u64, u64)>,
}

impl Votes {
    pub fn on_synced(&mut self, write: &LogWrite) -> Result {
        if write.remove || write.reset == Some(METADATA_TOMBSTONE) {
            self.persisted.remove(&write.replica);
            return Ok(());
        }
        let Some(state) = &write.hard_state else {
            return Ok(());
        };
        let now = (state.term, state.vote);
        let before = self
            .persisted
            .insert(write.replica, now)
            .unwrap_or_default();
        if now.0 < before.0 || now.0 == before.0 && before.1 != 0 && now.1 != before.1 {
            return Err(format!(
                "replica {} had (term, vote) {before:?} on disk, and now has {now:?}",
                write.replica
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::HardState;

    use super::*;

    fn write(term: u64, vote: u64) -> LogWrite {
        LogWrite {
            replica: ReplicaId(4),
            hard_state: Some(HardState {
                term,
                vote,
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn detects_revoked_terms_and_votes() {
        let mut votes = Votes::default();
        for (term, vote) in [(1, 0), (1, 7), (1, 7), (2, 0), (2, 8)] {
            votes.on_synced(&write(term, vote)).unwrap();
        }
        assert!(votes.on_synced(&write(2, 7)).is_err());
        let mut votes = Votes::default();
        votes.on_synced(&write(3, 7)).unwrap();
        assert!(votes.on_synced(&write(3, 0)).is_err());
        let mut votes = Votes::default();
        votes.on_synced(&write(3, 7)).unwrap();
        assert!(votes.on_synced(&write(2, 0)).is_err());
    }
}
