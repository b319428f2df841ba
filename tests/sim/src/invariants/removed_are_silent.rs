//! A removed replica never participates again, because IDs are never reused and a retired identity
//! never votes. Once a node's disk has deleted a replica or holds only its tombstone, no replica
//! with that ID participates or votes anywhere.

use std::collections::BTreeSet;

use kv_core::ids::ReplicaId;
use kv_core::store::{LogWrite, METADATA_TOMBSTONE, PARTITION_TOMBSTONE};

use super::Result;

#[derive(Debug, Default)]
pub struct RemovedAreSilent {
    removed: BTreeSet<ReplicaId>,
}

impl RemovedAreSilent {
    pub fn count(&self) -> usize {
        self.removed.len()
    }

    /// Checks that a participating replica has not been removed.
    pub fn check(&self, replica: ReplicaId) -> Result {
        if self.removed.contains(&replica) {
            Err(format!(
                "replica {replica} was removed but participates again"
            ))
        } else {
            Ok(())
        }
    }

    pub fn on_synced(&mut self, write: &LogWrite) -> Result {
        if write.remove || matches!(write.reset, Some(METADATA_TOMBSTONE | PARTITION_TOMBSTONE)) {
            self.removed.insert(write.replica);
            return Ok(());
        }
        // A replica persists votes, terms and entries before it sends them. A write that only
        // initializes the log does not count as participation.
        let participates = write.hard_state.is_some() || !write.entries.is_empty();
        if participates && write.reset.is_none() {
            self.check(write.replica)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_vote_of_removed_replica() {
        let write = |remove: bool| LogWrite {
            replica: ReplicaId(4),
            hard_state: (!remove).then(raft::eraftpb::HardState::default),
            remove,
            ..Default::default()
        };
        let mut removed = RemovedAreSilent::default();
        removed.on_synced(&write(false)).unwrap();
        removed.on_synced(&write(true)).unwrap();
        let recreated = LogWrite {
            reset: Some((7, 1)),
            ..write(false)
        };
        removed.on_synced(&recreated).unwrap();
        assert!(removed.on_synced(&write(false)).is_err());
        assert!(removed.check(ReplicaId(4)).is_err());
        removed.check(ReplicaId(5)).unwrap();
    }
}
