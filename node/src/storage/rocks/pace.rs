//! Compactions take the processor in small pieces, and the more of it the further they are behind.
//!
//! ```text
//!   flush ─► backlog: files of level 0, bytes to compact ─► rest (0 to 5) ─► a compaction works for a slice, and sleeps for `rest` slices
//! ```
//! Left alone each takes a whole core for seconds, and those seconds are the requests' tail. A lower priority is no help under a limit of CPU time,
//! as a container's: what a compaction uses up stops all threads. RocksDB's rate limiter counts compressed bytes, of which nobody knows beforehand
//! what they cost. The idea is that of ScyllaDB's backlog controller.
//!
//! Invariant: compactions don't rest at all before RocksDB would slow writers down (20 files, 64 GiB).

use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use kv_core::store::Keyspace;
use rocksdb::compaction_filter::{CompactionFilter, Decision};
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::properties::{ESTIMATE_PENDING_COMPACTION_BYTES, PropName, num_files_at_level};

use super::{Db, family};

const NAME: &CStr = c"ringkv.pace";
/// So long a request waits at most for the processor that a compaction has.
const SLICE: Duration = Duration::from_micros(250);
const REST_MAX: u64 = 5;
/// Files of level 0 from which on there is no rest; a compaction begins at eight.
const FILES_MAX: u64 = 16;
/// So many bytes that wait to be compacted take a slice off the rest.
const BYTES_A_SLICE: u64 = 512 << 20;
/// Between two looks at the clock.
const ROWS_A_LOOK: u32 = 16;

/// Slices that the compactions of an engine rest for after each one of work; none before its first flush.
#[derive(Clone, Debug, Default)]
pub struct Pace(Arc<AtomicU32>);

impl Pace {
    /// Looks at the backlog, which grows by flushes and ingests alone. One that can't be told counts as endless.
    pub fn follow(&self, db: &Db) {
        let most = |property: &PropName| {
            let of = |keyspace| db.property_int_value_cf(family(db, keyspace), property);
            let all = Keyspace::ALL.map(|keyspace| of(keyspace).ok().flatten().unwrap_or(u64::MAX));
            all.into_iter().fold(0, u64::max)
        };
        let rest = rest(
            most(&num_files_at_level(0)),
            most(ESTIMATE_PENDING_COMPACTION_BYTES),
        );
        self.0.store(rest, Ordering::Relaxed);
    }

    pub fn rest(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

fn rest(files: u64, bytes: u64) -> u32 {
    let by_bytes = REST_MAX.saturating_sub(bytes / BYTES_A_SLICE);
    FILES_MAX.saturating_sub(files).min(by_bytes) as u32
}

/// One compaction. A filter is all that RocksDB calls in the middle of one; this one keeps every row.
pub struct Paced {
    pace: Pace,
    rows: u32,
    rested_at: Instant,
}

impl CompactionFilterFactory for Pace {
    type Filter = Paced;

    fn create(&mut self, _: CompactionFilterContext) -> Paced {
        Paced {
            pace: self.clone(),
            rows: 0,
            rested_at: Instant::now(),
        }
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

impl CompactionFilter for Paced {
    fn filter(&mut self, _: u32, _: &[u8], _: &[u8]) -> Decision {
        self.rows = (self.rows + 1) % ROWS_A_LOOK;
        // One that took longer has mostly waited for the disk, and owes no more for that.
        if self.rows == 0 && self.rested_at.elapsed() >= SLICE {
            std::thread::sleep(SLICE * self.pace.rest());
            self.rested_at = Instant::now();
        }
        Decision::Keep
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compactions_rest_the_less_the_further_they_are_behind() {
        assert_eq!(
            [8, 11, 12, 15, 16, u64::MAX].map(|files| rest(files, 0)),
            [5, 5, 4, 1, 0, 0]
        );
        assert_eq!(
            [0, 1, 2, 3, 64].map(|gib| rest(4, gib << 30)),
            [5, 3, 1, 0, 0]
        );
    }
}
