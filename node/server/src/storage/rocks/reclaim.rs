//! Compacts deleted rows while the disk is nearly full, or after they have slowed down a scan.
//!
//! A deletion only writes a tombstone. The space returns when compactions have carried it down to
//! the rows, and they run only after further writes, which a full node rejects. The node therefore
//! compacts the deleted ranges itself. For single rows, and for deletions from before a restart, it
//! sweeps all keys. A sweep leaves the files of the last level alone unless newer ones overlap.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kv_core::store::{Batch, ColumnFamily, KeyRange, Op, Result, Store, key_after};
use parking_lot::Mutex;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::gaps::Keys;
use super::options::{COMPACTION_BYTES_MAX, FILE_BYTES};
use super::{RocksStore, family, family_name, store_error, upper_bound};

/// The column families whose size follows the data of clients. The first has the catch-up logs.
const SWEPT: [ColumnFamily; 3] = [
    ColumnFamily::State,
    ColumnFamily::ChangeLog,
    ColumnFamily::Data,
];
/// Older deleted ranges are left to the sweep.
const RANGES_MAX: usize = 1024;

/// The deletions whose space may not be free yet.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// The ranges to compact. The last one is next.
    ranges: Mutex<VecDeque<KeyRange>>,
    /// Whether a sweep has begun since the last deletion.
    is_swept: AtomicBool,
    /// The items that a scan has asked to compact.
    wasteful: Mutex<Option<Keys>>,
}

impl Deletions {
    /// Notes the deletions of a batch that has been written.
    pub fn note(&self, batch: &Batch) {
        for op in &batch.ops {
            let column_family = match op {
                Op::Put { .. } => continue,
                Op::Delete { column_family, .. } => column_family,
                Op::DeleteRange(range) => {
                    if range.column_family == ColumnFamily::Data {
                        self.push(range.clone());
                    }
                    &range.column_family
                }
            };
            // Single rows of the replicas' state are small, and are deleted all the time.
            let is_large = *column_family == ColumnFamily::Data || matches!(op, Op::DeleteRange(_));
            if is_large && self.is_swept.load(Ordering::Relaxed) {
                self.is_swept.store(false, Ordering::Relaxed);
            }
        }
    }

    /// Asks for the compaction of items. While another range waits, the request is dropped, and a
    /// later scan repeats it.
    pub fn on_waste(&self, keys: Keys) {
        let mut waiting = self.wasteful.lock();
        *waiting = match waiting.take() {
            Some(old) if old.start <= keys.end && keys.start <= old.end => {
                Some(old.start.min(keys.start)..old.end.max(keys.end))
            }
            old => old.or(Some(keys)),
        };
    }

    fn push(&self, range: KeyRange) {
        let mut ranges = self.ranges.lock();
        if ranges.len() == RANGES_MAX {
            ranges.pop_front();
        }
        ranges.push_back(range);
    }

    fn pop(&self) -> Option<KeyRange> {
        let mut ranges = self.ranges.lock();
        if ranges.is_empty() && !self.is_swept.swap(true, Ordering::Relaxed) {
            ranges.extend(SWEPT.map(|column_family| KeyRange {
                column_family,
                start: Bytes::new(),
                end: Bytes::new(),
            }));
        }
        ranges.pop_back()
    }
}

impl RocksStore {
    /// Compacts one part of the keys that may have been deleted. Returns whether it makes sense to
    /// call it again at once.
    ///
    /// # Errors
    /// Fails if the engine cannot be flushed or measured.
    pub fn reclaim(&self) -> Result<bool> {
        let is_compacting = self.damage.detail().is_none();
        let Some(range) = self.reads.deletions.pop().filter(|_| is_compacting) else {
            return Ok(false);
        };
        self.compact_part(range, |rest| self.reads.deletions.push(rest))
    }

    /// Compacts one part of the items that have slowed down a scan, if there are any.
    ///
    /// # Errors
    /// Those of [`Self::reclaim`].
    pub fn compact_waste(&self) -> Result<()> {
        let deletions = &self.reads.deletions;
        let keys = deletions.wasteful.lock().take();
        if let Some(Keys { start, end }) = keys.filter(|_| self.damage.detail().is_none()) {
            let range = KeyRange {
                column_family: ColumnFamily::Data,
                start,
                end,
            };
            self.compact_part(range, |rest| deletions.on_waste(rest.start..rest.end))?;
        }
        Ok(())
    }

    /// Compacts the first part of `range`, and puts back the rest. Returns false if there is no
    /// room for that.
    fn compact_part(&self, range: KeyRange, put_back: impl FnOnce(KeyRange)) -> Result<bool> {
        let files = match self.files_if_room(range.column_family) {
            Ok(Some(files)) => files,
            other => {
                put_back(range);
                return other.map(|_| false);
            }
        };
        let mut end = upper_bound(&range);
        if let Some(last) = last_key_of_part(files, &range.start, &end, self.base_level_bytes) {
            // The rest goes back first, so that later deletions do not wait for a sweep.
            put_back(KeyRange {
                start: key_after(&last),
                ..range.clone()
            });
            end = last.into();
        }
        let family = family(&self.db, range.column_family);
        let limit = |bytes: u64| {
            let set = [("max_compaction_bytes", &*bytes.to_string())];
            (self.db.set_options_cf(family, &set)).map_err(|error| store_error("reclaim", error))
        };
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Skip);
        // A compaction deletes its inputs only at its end, so it must be smaller than the reserve.
        limit(2 * FILE_BYTES)?;
        (self.db).compact_range_cf_opt(family, Some(&range.start), Some(&end), &options);
        limit(COMPACTION_BYTES_MAX).map(|()| true)
    }

    /// Flushes the tombstones. Returns the files of a column family, if the disk has room for the
    /// largest compaction, which merges level 0 into the base level.
    fn files_if_room(&self, column_family: ColumnFamily) -> Result<Option<Vec<LiveFile>>> {
        self.flush()?;
        let files = self.db.live_files();
        let mut files = files.map_err(|error| store_error("reclaim", error))?;
        files.retain(|file| file.column_family_name == family_name(column_family));
        let bytes = |is_level0| {
            let files = files.iter().filter(|file| (file.level == 0) == is_level0);
            files.map(|file| file.size as u64).sum::<u64>()
        };
        let needed = bytes(true) + bytes(false).min(self.base_level_bytes);
        Ok((needed < self.space()?.free).then_some(files))
    }
}

/// Returns the key of `[start, end)` at which files of more than `bytes_max` have ended, if any.
fn last_key_of_part(
    files: Vec<LiveFile>,
    start: &[u8],
    end: &[u8],
    bytes_max: u64,
) -> Option<Vec<u8>> {
    let ends = files
        .into_iter()
        .filter_map(|file| Some((file.end_key?, file.size as u64)));
    let mut ends: Vec<_> = ends
        .filter(|(key, _)| (start..end).contains(&&key[..]))
        .collect();
    ends.sort();
    let mut bytes = 0;
    ends.into_iter().find_map(|(key, size)| {
        bytes += size;
        (bytes > bytes_max).then_some(key)
    })
}
