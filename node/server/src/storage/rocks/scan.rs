//! Scans that may meet many deleted rows.
//!
//! RocksDB skips any number of them within one call, and its C API does not say how far a call has
//! come. A scan therefore begins with a small limit on skipped rows. Once it has reached that
//! limit:
//!
//! - Its calls no longer count as evidence of a slow disk.
//! - A page continues in *windows*, which are ranges of a few MiB on disk. It can end after each.
//!
//! A page also remembers the [gaps](super::gaps) that it has crossed. A scan that has read far more
//! than it returned asks for a compaction.

use bytes::Bytes;
use kv_core::store::{ColumnFamily, Error, KeyRange, Result, Visitor, key_after};
use rocksdb::perf::set_perf_stats;
use rocksdb::{PerfContext, PerfMetric, PerfStatsLevel, ReadTier};

use super::gaps::{Guard, Keys, is_tombstone};
use super::read::{EngineSnapshot, Reads, SKIPPED_ROWS_MAX, bounds, visit};
use super::sample::middle;
use super::{approximate_bytes, family, upper_bound};

/// A call that skips at most this many rows is short on a healthy disk, even if they are large.
/// Longer runs of deleted rows are remembered.
const FEW_ROWS: u64 = 32;
/// So are shorter runs that cost this much.
const GAP_COST_MIN: u64 = 256 << 10;
/// A page ends once it has this cost, which takes 70 ms on a volume with 125 MB per second.
const PAGE_COST_MAX: u64 = 8 << 20;
/// Skipping a row takes about as long as reading this many bytes.
const ROW_COST: u64 = 128;
/// The size of a window on disk, in bytes.
const WINDOW_BYTES: u64 = 4 << 20;
/// A scan asks for a compaction if it has read a window more than this multiple of what it has
/// returned, and has met at least this many replaced rows.
const WASTE_FACTOR: u64 = 4;

/// What a thread has done in scans. Only differences are meaningful.
#[derive(Clone, Copy, Default)]
struct Work {
    disk_bytes: u64,
    /// The deletions of the engine and the tombstones that it has passed.
    deleted_rows: u64,
}

impl Work {
    fn cost_since(self, earlier: Work) -> u64 {
        self.disk_bytes - earlier.disk_bytes + ROW_COST * (self.deleted_rows - earlier.deleted_rows)
    }
}

/// The parameters of one scan of a snapshot.
pub struct Scan<'a> {
    pub reads: &'a Reads,
    pub snapshot: &'a EngineSnapshot<'a>,
    pub range: &'a KeyRange,
    pub reverse: bool,
    pub tier: ReadTier,
    pub fills_cache: bool,
    /// Set for a page. It must be older than the snapshot.
    pub watch: Option<Guard<'a>>,
}

/// The progress of a scan.
struct Cursor {
    /// RocksDB's counters for this thread.
    counters: PerfContext,
    tombstones: u64,
    returned_bytes: u64,
    /// The last live row, and the work up to it.
    live: (Option<Vec<u8>>, Work),
}

impl Cursor {
    fn work(&self) -> Work {
        let deletions = self.counters.metric(PerfMetric::InternalDeleteSkippedCount);
        Work {
            disk_bytes: self.counters.metric(PerfMetric::BlockReadByte),
            deleted_rows: deletions + self.tombstones,
        }
    }

    fn replaced_rows(&self) -> u64 {
        self.counters.metric(PerfMetric::InternalKeySkippedCount)
    }
}

fn store_key(buffer: &mut Option<Vec<u8>>, key: &[u8]) {
    key.clone_into(buffer.get_or_insert_default());
}

impl Scan<'_> {
    /// Runs the scan as [`Reader::scan_page`](kv_core::store::Reader::scan_page) if it has a watch,
    /// and otherwise as [`Reader::scan`](kv_core::store::Reader::scan).
    pub fn run(&self, visitor: &mut Visitor<'_>) -> Result<Option<Bytes>> {
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut cursor = Cursor {
            counters: PerfContext::default(),
            tombstones: 0,
            returned_bytes: 0,
            live: Default::default(),
        };
        let (begun, replaced) = (cursor.work(), cursor.replaced_rows());
        cursor.live.1 = begun;
        let is_exhausted = |cursor: &Cursor| {
            self.watch.is_some() && cursor.work().cost_since(begun) > PAGE_COST_MAX
        };
        let mut rest = self.all();
        let (mut skips_many, mut is_wanted, mut ended_at) = (false, true, None);
        while is_wanted && ended_at.is_none() && !rest.is_empty() {
            let gap = (self.watch.as_ref()).and_then(|it| it.next_empty(&rest, self.reverse));
            let mut part = gap
                .as_ref()
                .map_or(rest.clone(), |it| self.before(&rest, it));
            if let Some(gap) = gap.filter(|_| part.is_empty()) {
                // After several jumps, the gap is remembered again without its obsolete exceptions.
                cursor.tombstones += FEW_ROWS / 4;
                rest = self.after(&rest, &gap);
                continue;
            }
            if skips_many && self.watch.is_some() {
                part = self.window(part);
            }
            let (mut last, mut has_stopped) = (None, false);
            let scanned = self.visit(&part, skips_many, &mut |key, value| {
                store_key(&mut last, key);
                self.on_row(&mut cursor, key, value);
                is_wanted = visitor(key, value);
                has_stopped = !is_wanted || is_exhausted(&cursor);
                !has_stopped
            });
            match scanned {
                // RocksDB reports its limit on skipped rows in the same way as a cache miss.
                Err(Error::NotCached) if self.tier == ReadTier::All && !skips_many => {
                    (skips_many, has_stopped) = (true, true);
                }
                scanned => scanned?,
            }
            let done = if has_stopped {
                last.as_deref().map(row)
            } else {
                Some(part)
            };
            if let Some(done) = done {
                rest = self.after(&rest, &done);
                let must_end = is_wanted && !rest.is_empty() && is_exhausted(&cursor);
                ended_at = self.last_key(done).filter(|_| must_end);
            }
        }
        self.end_gap(&cursor, || rest.clone());
        let disk_bytes = cursor.work().disk_bytes - begun.disk_bytes;
        if disk_bytes > WINDOW_BYTES + WASTE_FACTOR * cursor.returned_bytes
            && cursor.replaced_rows() - replaced >= WASTE_FACTOR
            && self.range.column_family == ColumnFamily::Data
        {
            self.reads
                .deletions
                .on_waste(self.before(&self.all(), &rest));
        }
        Ok(ended_at)
    }

    fn visit(&self, keys: &Keys, skips_many: bool, visitor: &mut Visitor<'_>) -> Result<()> {
        let Some(mut options) = bounds(&self.range_of(keys)) else {
            return Ok(());
        };
        options.set_read_tier(self.tier);
        options.fill_cache(self.fills_cache);
        if self.tier == ReadTier::BlockCache {
            options.set_max_skippable_internal_keys(SKIPPED_ROWS_MAX);
        } else if !skips_many {
            options.set_max_skippable_internal_keys(FEW_ROWS);
        }
        let family = family(&self.reads.db, self.range.column_family);
        let iterator = self.snapshot.raw_iterator_cf_opt(family, options);
        let progress = (!skips_many).then_some(&self.reads.progress);
        visit(iterator, self.reverse, progress, visitor)
    }

    fn on_row(&self, cursor: &mut Cursor, key: &[u8], value: &[u8]) {
        cursor.returned_bytes += (key.len() + value.len()) as u64;
        if self.watch.is_none() {
            return;
        }
        if is_tombstone(value) {
            cursor.tombstones += 1;
        } else {
            self.end_gap(cursor, || row(key));
            store_key(&mut cursor.live.0, key);
            cursor.live.1 = cursor.work();
        }
    }

    /// Remembers the keys between the last live row and `next`, if they were costly to cross.
    fn end_gap(&self, cursor: &Cursor, next: impl FnOnce() -> Keys) {
        let (work, (live, since)) = (cursor.work(), &cursor.live);
        let rows = work.deleted_rows - since.deleted_rows;
        let is_costly = rows >= FEW_ROWS || rows > 0 && work.cost_since(*since) >= GAP_COST_MIN;
        if let Some(watch) = self.watch.as_ref().filter(|_| is_costly) {
            let keys = self.before(&self.all(), &next());
            watch.remember(
                &live
                    .as_ref()
                    .map_or(keys.clone(), |it| self.after(&keys, &row(it))),
            );
        }
    }

    /// Returns the next window of `keys`. The bisection reads only the indexes of files.
    fn window(&self, keys: Keys) -> Keys {
        let bytes = |keys: &Keys| approximate_bytes(&self.reads.db, &self.range_of(keys));
        let (mut window, mut candidates) = (keys.clone(), keys.clone());
        let mut window_bytes = bytes(&window);
        while window_bytes > 2 * WINDOW_BYTES
            && let Some(key) = middle(&candidates.start, &candidates.end)
        {
            let shorter = self.before(&keys, &self.after(&keys, &row(&key)));
            let (shorter_bytes, at) = (bytes(&shorter), key.clone()..key);
            if shorter_bytes < WINDOW_BYTES {
                candidates = self.after(&candidates, &at);
            } else {
                candidates = self.before(&candidates, &at);
                (window, window_bytes) = (shorter, shorter_bytes);
            }
        }
        window
    }

    fn all(&self) -> Keys {
        self.range.start.clone()..upper_bound(self.range)
    }

    fn range_of(&self, keys: &Keys) -> KeyRange {
        KeyRange {
            column_family: self.range.column_family,
            start: keys.start.clone(),
            end: keys.end.clone(),
        }
    }

    /// The part of `keys` that the scan passes before it reaches `part`.
    fn before(&self, keys: &Keys, part: &Keys) -> Keys {
        beside(keys, part, self.reverse)
    }

    /// The part of `keys` that is left once the scan has passed `part`.
    fn after(&self, keys: &Keys, part: &Keys) -> Keys {
        beside(keys, part, !self.reverse)
    }

    /// The last of `keys` in the order of the scan. Rows and windows have one.
    fn last_key(&self, keys: Keys) -> Option<Bytes> {
        if self.reverse {
            Some(keys.start)
        } else {
            keys.end.strip_suffix(&[0]).map(Bytes::copy_from_slice)
        }
    }
}

fn beside(keys: &Keys, part: &Keys, is_above: bool) -> Keys {
    if is_above {
        part.end.clone()..keys.end.clone()
    } else {
        keys.start.clone()..part.start.clone()
    }
}

/// The range that contains only `key`.
fn row(key: &[u8]) -> Keys {
    Bytes::copy_from_slice(key)..key_after(key)
}
