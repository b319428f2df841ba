//! Reads from the engine and its snapshots. Every block's checksum is verified, and a mismatch
//! returns [`Error::Corrupt`](kv_core::store::Error::Corrupt).

use std::sync::Arc;

use bytes::Bytes;
use kv_core::store::{ColumnFamily, KeyRange, Reader, Result, Snapshot, Visitor};
use rocksdb::{
    DBAccess, DBRawIteratorWithThreadMode, ReadOptions, ReadTier, SnapshotWithThreadMode,
};
use self_cell::self_cell;

use super::progress::ReadProgress;
use super::row_cache::RowCache;
use super::{Db, family, store_error};

/// A scan that must not block fails after skipping this many consecutive deleted or overwritten
/// rows. Its visitor does not see them, and so cannot limit their cost.
pub(super) const SKIPPED_ROWS_MAX: u64 = 1000;

/// Calls `visit` for each key-value pair of `iterator`, until it returns false.
pub fn visit<D: DBAccess>(
    mut iterator: DBRawIteratorWithThreadMode<'_, D>,
    reverse: bool,
    progress: &ReadProgress,
    visit: &mut Visitor<'_>,
) -> Result<()> {
    progress.track(|| {
        if reverse {
            iterator.seek_to_last()
        } else {
            iterator.seek_to_first()
        }
    });
    while let Some((key, value)) = iterator.item() {
        if !visit(key, value) {
            break;
        }
        progress.track(|| {
            if reverse {
                iterator.prev()
            } else {
                iterator.next()
            }
        });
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
    db: Arc<Db>,
    row_cache: Arc<RowCache>,
    progress: Arc<ReadProgress>,
    tier: ReadTier,
    /// Reused, because point reads are frequent.
    get: ReadOptions,
}

impl LiveReader {
    pub fn new(
        db: &Arc<Db>,
        row_cache: &Arc<RowCache>,
        progress: &Arc<ReadProgress>,
        tier: ReadTier,
    ) -> LiveReader {
        let mut get = ReadOptions::default();
        get.set_read_tier(tier);
        LiveReader {
            db: db.clone(),
            row_cache: row_cache.clone(),
            progress: progress.clone(),
            tier,
            get,
        }
    }

    fn get_from_engine(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let found = self
            .db
            .get_pinned_cf_opt(family(&self.db, column_family), key, &self.get)
            .map_err(|error| store_error("get", error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }
}

impl Reader for LiveReader {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let read = || {
            self.progress
                .track(|| self.get_from_engine(column_family, key))
        };
        match column_family {
            ColumnFamily::Data => self.row_cache.get(key, read),
            _ => read(),
        }
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visitor: &mut Visitor<'_>) -> Result<()> {
        let Some(mut options) = bounds(range) else {
            return Ok(());
        };
        options.set_read_tier(self.tier);
        if self.tier == ReadTier::BlockCache {
            options.set_max_skippable_internal_keys(SKIPPED_ROWS_MAX);
        }
        let family = family(&self.db, range.column_family);
        visit(
            self.db.raw_iterator_cf_opt(family, options),
            reverse,
            &self.progress,
            visitor,
        )
    }
}

type EngineSnapshot<'a> = SnapshotWithThreadMode<'a, Db>;

self_cell!(
    /// A snapshot that keeps its database open.
    pub struct OwnedSnapshot {
        owner: (Arc<Db>, Arc<ReadProgress>),
        #[covariant]
        dependent: EngineSnapshot,
    }
);

impl OwnedSnapshot {
    pub fn take(db: &Arc<Db>, progress: &Arc<ReadProgress>) -> OwnedSnapshot {
        OwnedSnapshot::new((db.clone(), progress.clone()), |(db, _)| db.snapshot())
    }
}

impl Reader for OwnedSnapshot {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let (db, progress) = self.borrow_owner();
        let family = family(db, column_family);
        let found = progress
            .track(|| self.borrow_dependent().get_pinned_cf(family, key))
            .map_err(|error| store_error("get", error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visitor: &mut Visitor<'_>) -> Result<()> {
        let Some(mut options) = bounds(range) else {
            return Ok(());
        };
        // A snapshot scan reads a whole partition once, and would evict the blocks that requests
        // use.
        options.fill_cache(false);
        let (db, progress) = self.borrow_owner();
        let family = family(db, range.column_family);
        visit(
            self.borrow_dependent().raw_iterator_cf_opt(family, options),
            reverse,
            progress,
            visitor,
        )
    }
}

impl Snapshot for OwnedSnapshot {}
