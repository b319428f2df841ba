//! Reads from the engine and its snapshots. Every block's checksum is verified, and a mismatch
//! returns [`Error::Corrupt`](kv_core::store::Error::Corrupt).

use std::sync::Arc;

use bytes::Bytes;
use kv_core::store::{Batch, ColumnFamily, KeyRange, Reader, Result, Snapshot, Visitor};
use rocksdb::{
    DBAccess, DBRawIteratorWithThreadMode, ReadOptions, ReadTier, SnapshotWithThreadMode,
};
use self_cell::self_cell;

use super::gaps::{Gaps, Guard};
use super::progress::ReadProgress;
use super::reclaim::Deletions;
use super::row_cache::{RowCache, WriteGuard};
use super::scan::Scan;
use super::{Db, family, store_error, upper_bound};

/// A scan that must not block fails after skipping this many consecutive deleted or overwritten
/// rows. Its visitor does not see them, and so cannot limit their cost.
pub(super) const SKIPPED_ROWS_MAX: u64 = 1000;

/// What all readers of one engine share.
pub struct Reads {
    pub db: Arc<Db>,
    pub progress: ReadProgress,
    pub row_cache: RowCache,
    pub gaps: Gaps,
    pub deletions: Deletions,
}

/// Calls `visit` for each key-value pair of `iterator`, until it returns false.
pub fn visit<D: DBAccess>(
    mut iterator: DBRawIteratorWithThreadMode<'_, D>,
    reverse: bool,
    progress: Option<&ReadProgress>,
    visit: &mut Visitor<'_>,
) -> Result<()> {
    let mut is_first = true;
    loop {
        let call = progress.map(ReadProgress::enter);
        match (std::mem::take(&mut is_first), reverse) {
            (true, false) => iterator.seek_to_first(),
            (true, true) => iterator.seek_to_last(),
            (false, false) => iterator.next(),
            (false, true) => iterator.prev(),
        }
        let item = iterator.item();
        if let Some(call) = call {
            call.leave(item.map_or(0, |(_, value)| value.len()));
        }
        if !item.is_some_and(|(key, value)| visit(key, value)) {
            break;
        }
    }
    // An iterator that hits a corrupt block just stops, so check its status.
    iterator
        .status()
        .map_err(|error| store_error("scan", error))
}

/// Returns the read options for scanning `range`, or `None` if the range is empty.
pub fn bounds(range: &KeyRange) -> Option<ReadOptions> {
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options.set_iterate_lower_bound(range.start.to_vec());
    if range.end.is_empty() {
        return Some(options);
    }
    options.set_iterate_upper_bound(range.end.to_vec());
    (range.start < range.end).then_some(options)
}

/// Reads the engine's latest state. With [`ReadTier::BlockCache`], it reads only from memory.
pub struct LiveReader {
    reads: Arc<Reads>,
    tier: ReadTier,
    /// Reused, because point reads are frequent.
    get: ReadOptions,
}

impl Reads {
    /// Call this before `batch` is written, and hold the result until it is.
    pub fn begin_write(&self, batch: &Batch) -> (WriteGuard<'_>, Guard<'_>) {
        (
            self.row_cache.begin_write(batch),
            self.gaps.begin_write(batch),
        )
    }

    /// The same for a write whose keys are not known individually.
    pub fn begin_bulk_write(&self) -> (WriteGuard<'_>, Guard<'_>) {
        (
            self.row_cache.begin_bulk_write(),
            self.gaps.begin_bulk_write(),
        )
    }

    fn get(
        &self,
        column_family: ColumnFamily,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>> {
        let call = self.progress.enter();
        let found = self
            .db
            .get_pinned_cf_opt(family(&self.db, column_family), key, options);
        call.leave(found.iter().flatten().map(|value| value.len()).sum());
        let found = found.map_err(|error| store_error("get", error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }
}

impl LiveReader {
    pub fn new(reads: &Arc<Reads>, tier: ReadTier) -> LiveReader {
        let mut get = ReadOptions::default();
        get.set_read_tier(tier);
        let reads = reads.clone();
        LiveReader { reads, tier, get }
    }

    fn run(
        &self,
        range: &KeyRange,
        reverse: bool,
        is_page: bool,
        visitor: &mut Visitor<'_>,
    ) -> Result<Option<Bytes>> {
        let (reads, keys) = (&*self.reads, range.start.clone()..upper_bound(range));
        if self.tier == ReadTier::All || is_page && reads.gaps.has_any(&keys) {
            let watch = is_page.then(|| reads.gaps.watch(&keys));
            let snapshot = &reads.db.snapshot();
            let scan = Scan {
                reads,
                snapshot,
                range,
                reverse,
                tier: self.tier,
                fills_cache: true,
                watch,
            };
            return scan.run(visitor);
        }
        // One iterator needs no snapshot, which would take a lock of the whole engine.
        if let Some(mut options) = bounds(range) {
            options.set_read_tier(self.tier);
            options.set_max_skippable_internal_keys(SKIPPED_ROWS_MAX);
            let family = family(&reads.db, range.column_family);
            visit(
                reads.db.raw_iterator_cf_opt(family, options),
                reverse,
                None,
                visitor,
            )?;
        }
        Ok(None)
    }
}

impl Reader for LiveReader {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let read = || self.reads.get(column_family, key, &self.get);
        match column_family {
            ColumnFamily::Data => self.reads.row_cache.get(key, read),
            _ => read(),
        }
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visitor: &mut Visitor<'_>) -> Result<()> {
        self.run(range, reverse, false, visitor).map(drop)
    }

    fn scan_page(
        &self,
        range: &KeyRange,
        reverse: bool,
        visitor: &mut Visitor<'_>,
    ) -> Result<Option<Bytes>> {
        self.run(
            range,
            reverse,
            range.column_family == ColumnFamily::Data,
            visitor,
        )
    }
}

pub type EngineSnapshot<'a> = SnapshotWithThreadMode<'a, Db>;

self_cell!(
    /// A snapshot that keeps its database open.
    pub struct OwnedSnapshot {
        owner: Arc<Reads>,
        #[covariant]
        dependent: EngineSnapshot,
    }
);

impl OwnedSnapshot {
    pub fn take(reads: &Arc<Reads>) -> OwnedSnapshot {
        OwnedSnapshot::new(reads.clone(), |reads| reads.db.snapshot())
    }
}

impl Reader for OwnedSnapshot {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let mut options = ReadOptions::default();
        options.set_snapshot(self.borrow_dependent());
        self.borrow_owner().get(column_family, key, &options)
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visitor: &mut Visitor<'_>) -> Result<()> {
        let scan = Scan {
            reads: self.borrow_owner(),
            snapshot: self.borrow_dependent(),
            range,
            reverse,
            tier: ReadTier::All,
            // It reads a whole partition once, and would evict the blocks that requests use.
            fills_cache: false,
            watch: None,
        };
        scan.run(visitor).map(drop)
    }
}

impl Snapshot for OwnedSnapshot {}
