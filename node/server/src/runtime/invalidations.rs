//! Records the changes of the partitions that proxies watch.

use bytes::Bytes;
use kv_cache::Rings;
use kv_cache::feed::Invalidation;
use kv_core::reactor::io::AppliedRows;
use kv_model::encoding::record::Record;

/// Returns the rings of a process that may use `memory` bytes.
pub fn rings(memory: u64) -> Rings {
    Rings::new((memory / 32).min(32 << 20) as usize)
}

/// Records entries whose batch the engine has applied.
pub fn record(rings: &Rings, applied: &AppliedRows) {
    let invalidation = |(row, record): &(Bytes, Option<Bytes>)| Invalidation {
        // The row would otherwise keep its whole log entry alive.
        row: Bytes::copy_from_slice(row),
        version: record.as_deref().map_or(0, version_of),
    };
    let rows = applied.rows.as_ref();
    let changes = rows.map(|rows| rows.iter().map(invalidation).collect());
    rings.record(applied.group.0, applied.after, applied.through, changes);
}

/// Returns a number that identifies the record's content within its row, or 0. In a global table,
/// two regions can write the same timestamp.
fn version_of(record: &[u8]) -> u64 {
    match Record::parse(record) {
        Ok(record) if record.origin == 0 && record.vector.is_empty() && !record.tombstone => {
            record.clock
        }
        _ => 0,
    }
}
