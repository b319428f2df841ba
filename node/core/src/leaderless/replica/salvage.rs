//! Applies the journals of a disk for [`crate::salvage`].

use bytes::Bytes;
use prost::Message as _;

use super::journal::{JournalEntry, REPLICA_KEY, STATE_PREFIX};
use super::ranges::LocalReplicaState;
use crate::replica::recover::{Error, rows};
use crate::salvage::{Overlay, SurvivingReplica};
use crate::store::{Batch, ColumnFamily, KeyRange, RecoveredLog, root_of_log};

/// Applies all journals, and returns the leaderless replicas. These have no term and no voters.
pub(crate) fn replay_journals(
    engine: &mut Overlay<'_>,
    logs: &[RecoveredLog],
) -> Result<Vec<SurvivingReplica>, Error> {
    let journals = || {
        logs.iter()
            .filter_map(|it| Some((root_of_log(it.replica)?, it)))
    };
    for entry in journals().flat_map(|(_, log)| &log.entries) {
        let mut batch = Batch::default();
        for write in JournalEntry::decode(entry.data.clone())?.writes {
            write.add_to(&mut batch);
        }
        engine.write(batch);
    }
    let states = KeyRange {
        column_family: ColumnFamily::State,
        start: Bytes::from_static(&[STATE_PREFIX]),
        end: Bytes::from_static(&[STATE_PREFIX + 1]),
    };
    let mut replicas = Vec::new();
    for (_, key, value) in rows(engine, &[states])? {
        if let Some((root, [REPLICA_KEY, ..])) = key[1..].split_first_chunk() {
            let state = LocalReplicaState::decode(value)?;
            replicas.push(SurvivingReplica {
                start: state.start,
                end: state.end,
                has_log: journals().any(|(id, _)| id == u64::from_be_bytes(*root)),
                ..SurvivingReplica::default()
            });
        }
    }
    Ok(replicas)
}
