//! Measures how far RocksDB's flushes and compactions are behind.
//!
//! The number of files in level 0 would overstate the backlog: a snapshot can add a hundred files
//! at once, but they do not overlap. The measure is therefore the *depth* of level 0.

use std::time::{Duration, Instant};

use kv_core::store::ColumnFamily;
use kv_core::store::backlog::{EngineBacklog, LEVEL0_DEPTH};
use parking_lot::Mutex;
use rocksdb::properties::{
    CUR_SIZE_ALL_MEM_TABLES, ESTIMATE_PENDING_COMPACTION_BYTES, PropName, num_files_at_level,
};

use super::{Db, family};

/// From this many files in level 0 on, a flush of little data waits for compactions.
const SMALL_FLUSH_FILES_MAX: u64 = LEVEL0_DEPTH.start - 2;
/// The memtables hold little data below this percentage of their budget.
const SMALL_FLUSH_PERCENT: u64 = 33;
/// The wait has a limit, because compactions may have failed.
const SMALL_FLUSH_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A property of each column family.
type Values = [u64; ColumnFamily::ALL.len()];

#[derive(Debug)]
pub(super) struct BacklogMeter {
    /// The budget of the memtables.
    write_buffer_bytes: u64,
    /// The numbers of level 0 files at the last computation of the depth, and its result.
    depth: Mutex<(Values, u64)>,
}

impl BacklogMeter {
    pub fn new(write_buffer_bytes: usize) -> BacklogMeter {
        BacklogMeter {
            write_buffer_bytes: write_buffer_bytes.max(1) as u64,
            depth: Mutex::default(),
        }
    }

    /// Measures the backlog. An engine that does not compact would never work off its files, so
    /// they do not count.
    pub fn sample(&self, db: &Db, compacts: bool) -> EngineBacklog {
        let mut backlog = EngineBacklog {
            memtable_percent: self.memtable_percent(db),
            ..EngineBacklog::default()
        };
        if compacts {
            backlog.level0_depth = self.level0_depth(db);
            backlog.compaction_bytes = highest(values(db, ESTIMATE_PENDING_COMPACTION_BYTES));
        }
        backlog
    }

    /// Waits while a flush would add a small file to a level 0 that is nearly too deep. Otherwise
    /// the flushes of many small installs would throttle clients. A large flush does not wait,
    /// because the logs in memory grow until it ends.
    pub fn delay_small_flush(&self, db: &Db) {
        let deadline = Instant::now() + SMALL_FLUSH_WAIT_MAX;
        while highest(values(db, &num_files_at_level(0))) >= SMALL_FLUSH_FILES_MAX
            && self.memtable_percent(db) < SMALL_FLUSH_PERCENT
            && Instant::now() < deadline
        {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn memtable_percent(&self, db: &Db) -> u64 {
        let bytes: u64 = values(db, CUR_SIZE_ALL_MEM_TABLES).iter().sum();
        bytes * 100 / self.write_buffer_bytes
    }

    /// Listing the files is slow in a large engine, so it happens only if the result matters.
    fn level0_depth(&self, db: &Db) -> u64 {
        let counts = values(db, &num_files_at_level(0));
        if highest(counts) <= LEVEL0_DEPTH.start {
            return highest(counts);
        }
        let mut known = self.depth.lock();
        if known.0 != counts {
            let Ok(files) = db.live_files() else {
                return highest(counts);
            };
            let level0 = files.iter().filter(|file| file.level == 0);
            let ranges = level0.map(|file| {
                let name = &file.column_family_name;
                ((name, &file.start_key), (name, &file.end_key))
            });
            *known = (counts, depth(ranges));
        }
        known.1
    }
}

/// A property that cannot be read counts as 0.
fn values(db: &Db, property: &PropName) -> Values {
    let of = |column_family| db.property_int_value_cf(family(db, column_family), property);
    ColumnFamily::ALL.map(|column_family| of(column_family).ok().flatten().unwrap_or(0))
}

fn highest(values: Values) -> u64 {
    values.into_iter().fold(0, u64::max)
}

/// Returns the most ranges that contain one key. A range includes both of its ends.
fn depth<Key: Ord>(ranges: impl Iterator<Item = (Key, Key)>) -> u64 {
    let ends = ranges.flat_map(|(first, last)| [(first, false), (last, true)]);
    let mut ends: Vec<(Key, bool)> = ends.collect();
    ends.sort_unstable();
    let (mut open, mut most) = (0u64, 0);
    for (_, is_last) in ends {
        open = if is_last {
            open.saturating_sub(1)
        } else {
            open + 1
        };
        most = most.max(open);
    }
    most
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depth_counts_only_ranges_that_overlap() {
        assert_eq!(depth((0..100).map(|n| (2 * n, 2 * n + 1))), 1);
        assert_eq!(depth([(0, 9), (1, 2), (2, 2), (5, 6)].into_iter()), 3);
    }
}
