//! Builds the reads of jobs, and decodes the changes that they return.

use bytes::Bytes;

use super::tasks::Progress;
use crate::api::change_log::position_of;
use crate::api::{RowSource, Rows, RowsResponse};
use crate::partition::Partition;
use crate::partition::command::ChangeRecord;
use crate::stored::{self, Undecodable};
use crate::time::HlcTimestamp;

/// The size of one read, in bytes.
pub(super) const READ_BYTES: u64 = 256 << 10;
/// The pause after a read that found nothing, in µs.
const EMPTY_PAUSE_US: u64 = 50_000;
/// The pause after a tombstone GC read that found nothing, and the minimum pause after such a trim,
/// in µs.
pub(super) const GC_PAUSE_US: u64 = 5_000_000;

/// Reads a partition's rows from `start` on.
pub(super) fn rows_from(partition: &Partition, start: Bytes) -> Rows {
    Rows {
        group: partition.state.group,
        source: RowSource::Data as i32,
        start,
        end: partition.state.end.clone(),
        max_bytes: READ_BYTES,
        ..Default::default()
    }
}

/// The changes that were made by `until_ms`, and the progress after the last of them.
pub(super) fn changes_until(
    read: &RowsResponse,
    until_ms: u64,
    done: &Progress,
) -> Result<(Vec<ChangeRecord>, Progress), Undecodable> {
    let mut changes = Vec::new();
    let mut next = Progress {
        pause_after_us: EMPTY_PAUSE_US,
        ..done.clone()
    };
    for row in &read.rows {
        let change = stored::change(row)?;
        let made_ms = HlcTimestamp(change.timestamp).wall_ms();
        if made_ms > until_ms {
            break;
        }
        next.pause_after_us = 0;
        next.newest_ms = made_ms;
        next.at = position_of(&row.key);
        next.logged = change.logged_bytes;
        changes.push(change);
    }
    Ok((changes, next))
}
