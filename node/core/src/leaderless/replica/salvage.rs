//! Reads the journals and the replicas of a disk for a salvage.

use std::ops::Range;

use bytes::Bytes;

use super::journal::{JournalEntry, KeyKind, STATE_PREFIX, parse_state_key};
use super::ranges::LocalReplicaState;
use crate::replica::recover::{Error, rows};
use crate::store::{Batch, ColumnFamily, KeyRange, Reader, RecoveredLog, root_of_log};
use crate::stored;

/// Returns the writes of all journals, in order.
pub(crate) fn journaled_writes(logs: &[RecoveredLog]) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    let journals = logs.iter().filter(|it| root_of_log(it.replica).is_some());
    for entry in journals.flat_map(|log| &log.entries) {
        for write in JournalEntry::of(entry)?.writes {
            write.add_to(&mut batch);
        }
    }
    Ok(batch)
}

/// Returns the range of each leaderless replica, and whether its journal is among `logs`.
pub(crate) fn stored_ranges(
    engine: &dyn Reader,
    logs: &[RecoveredLog],
) -> Result<Vec<(Range<Bytes>, bool)>, Error> {
    let states = KeyRange {
        column_family: ColumnFamily::State,
        start: Bytes::from_static(&[STATE_PREFIX]),
        end: Bytes::from_static(&[STATE_PREFIX + 1]),
    };
    let mut ranges = Vec::new();
    for (_, key, value) in rows(engine, &[states])? {
        if let (root, KeyKind::Replica, _) = parse_state_key(&key)? {
            let state: LocalReplicaState = stored::message("a leaderless replica's state", value)?;
            let has_journal = logs.iter().any(|it| root_of_log(it.replica) == Some(root));
            ranges.push((state.start..state.end, has_journal));
        }
    }
    Ok(ranges)
}
