//! Limits the CPU usage of compactions, and relaxes the limit as their backlog grows.
//!
//! A compaction works for one time slice and then sleeps for 0 to 5 slices. That number follows
//! the level 0 files and the pending compaction bytes. The idea comes from ScyllaDB's backlog
//! controller.
//!
//! An unpaced compaction uses a whole core for seconds, which dominates the tail latency of
//! requests. A lower thread priority does not help under a container's CPU quota, because all
//! threads stop once a compaction has used up the quota. RocksDB's rate limiter counts compressed
//! bytes, whose CPU cost is not known in advance.
//!
//! Invariant: compactions stop sleeping before their backlog throttles writes (20 files, 64 GiB).

use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use kv_core::store::ColumnFamily;
use rocksdb::compaction_filter::{CompactionFilter, Decision};
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::properties::{ESTIMATE_PENDING_COMPACTION_BYTES, PropName, num_files_at_level};

use super::{Db, family};

const NAME: &CStr = c"ringkv.pace";
/// The longest that a request waits for a core that a compaction is using.
const SLICE: Duration = Duration::from_micros(250);
const SLEEP_SLICES_MAX: u64 = 5;
/// The number of level 0 files at which compactions stop sleeping. A compaction starts at eight.
const FILES_MAX: u64 = 16;
/// Each multiple of this in pending compaction bytes shortens the sleep by one slice.
const BYTES_PER_SLICE: u64 = 512 << 20;
/// The number of rows between two reads of the clock.
const ROWS_PER_CHECK: u32 = 16;

/// The number of slices for which an engine's compactions sleep after each slice of work. It is
/// zero until the first update.
#[derive(Clone, Debug, Default)]
pub struct Pace(Arc<AtomicU32>);

impl Pace {
    /// Recomputes the pace from the backlog. A backlog that cannot be read counts as infinite.
    pub fn update(&self, db: &Db) {
        let max_of = |property: &PropName| {
            let of = |column_family| db.property_int_value_cf(family(db, column_family), property);
            let all = ColumnFamily::ALL
                .map(|column_family| of(column_family).ok().flatten().unwrap_or(u64::MAX));
            all.into_iter().fold(0, u64::max)
        };
        let slices = slices_for_backlog(
            max_of(&num_files_at_level(0)),
            max_of(ESTIMATE_PENDING_COMPACTION_BYTES),
        );
        self.0.store(slices, Ordering::Relaxed);
    }

    pub fn sleep_slices(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

fn slices_for_backlog(files: u64, bytes: u64) -> u32 {
    let by_bytes = SLEEP_SLICES_MAX.saturating_sub(bytes / BYTES_PER_SLICE);
    FILES_MAX.saturating_sub(files).min(by_bytes) as u32
}

/// Paces one compaction. A filter is the only callback that RocksDB invokes during a compaction.
/// This one keeps every row.
pub struct PacingFilter {
    pace: Pace,
    rows: u32,
    slice_start: Instant,
}

impl CompactionFilterFactory for Pace {
    type Filter = PacingFilter;

    fn create(&mut self, _: CompactionFilterContext) -> PacingFilter {
        PacingFilter {
            pace: self.clone(),
            rows: 0,
            slice_start: Instant::now(),
        }
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

impl CompactionFilter for PacingFilter {
    fn filter(&mut self, _: u32, _: &[u8], _: &[u8]) -> Decision {
        self.rows = (self.rows + 1) % ROWS_PER_CHECK;
        // A slice that took longer has mostly waited for the disk, so it does not sleep longer.
        if self.rows == 0 && self.slice_start.elapsed() >= SLICE {
            std::thread::sleep(SLICE * self.pace.sleep_slices());
            self.slice_start = Instant::now();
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
    fn sleep_shrinks_as_the_backlog_grows() {
        assert_eq!(
            [8, 11, 12, 15, 16, u64::MAX].map(|files| slices_for_backlog(files, 0)),
            [5, 5, 4, 1, 0, 0]
        );
        assert_eq!(
            [0, 1, 2, 3, 64].map(|gib| slices_for_backlog(4, gib << 30)),
            [5, 3, 1, 0, 0]
        );
    }
}
