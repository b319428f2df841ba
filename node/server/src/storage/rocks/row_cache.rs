//! A cache for frequently read item rows, in front of the engine.
//!
//! Finding a row in the engine's files takes a fifth of the time of a `GetItem`, even if all blocks
//! are cached. RocksDB's own row cache is incompatible with range deletes.
//!
//! ```text
//!   read    miss ─► note the stripe's version ─► engine ─► insert, if the version is unchanged
//!   write   invalidate the rows, block inserts into their stripes ─► engine ─► unblock
//! ```
//!
//! Invariant: a cached row always equals the row in the engine. Scans, which bypass the cache, and
//! point reads therefore agree on the order of writes. This is why a row is invalidated before it
//! is written, not after.

use std::hash::BuildHasher;

use bytes::Bytes;
use kv_core::store::{Batch, ColumnFamily, Op, Result};
use lru::{DefaultHasher, LruCache};
use parking_lot::Mutex;
use smallvec::SmallVec;

/// The number of stripes. Each has its own lock and version.
const STRIPES: usize = 64;
/// A full stripe admits one in this many misses. A hot row is soon cached, and a workload without
/// hot rows spends little on insertion and eviction.
const ADMIT_ONE_IN: u32 = 8;
/// A row is cached only if this many rows of its size fit in a stripe.
const ROWS_PER_STRIPE_MIN: usize = 8;
/// For larger rows, the lookup is a small part of the cost of a read.
const ROW_BYTES_MAX: usize = 16 << 10;
/// The approximate overhead per row of the LRU list and the map.
const ROW_OVERHEAD_BYTES: usize = 160;

/// A striped LRU cache for rows of [`ColumnFamily::Data`].
pub struct RowCache {
    stripes: Vec<Mutex<Stripe>>,
    stripe_bytes: usize,
    row_bytes_max: usize,
    hasher: DefaultHasher,
}

struct Stripe {
    /// Each row with the generation in which it was inserted.
    rows: LruCache<Box<[u8]>, (u64, Bytes)>,
    /// Rows of earlier generations are invalid. They count toward `bytes` until they are removed.
    generation: u64,
    bytes: usize,
    misses: u32,
    /// The number of writes in progress.
    writers: u32,
    /// The number of writes that have started.
    version: u64,
}

/// While this guard exists, rows that the write may change are not cached.
#[must_use = "hold the guard until the engine write has finished"]
pub struct WriteGuard<'a>(SmallVec<[&'a Mutex<Stripe>; 16]>);

fn weight(key: &[u8], value: &[u8]) -> usize {
    ROW_OVERHEAD_BYTES + key.len() + value.len()
}

impl RowCache {
    /// Creates a cache that uses at most about `bytes` bytes.
    pub fn new(bytes: usize) -> RowCache {
        let stripe = || Stripe {
            rows: LruCache::unbounded(),
            generation: 0,
            bytes: 0,
            misses: 0,
            writers: 0,
            version: 0,
        };
        RowCache {
            stripes: (0..STRIPES).map(|_| Mutex::new(stripe())).collect(),
            stripe_bytes: bytes / STRIPES,
            row_bytes_max: (bytes / STRIPES / ROWS_PER_STRIPE_MIN).min(ROW_BYTES_MAX),
            hasher: DefaultHasher::default(),
        }
    }

    fn stripe(&self, key: &[u8]) -> &Mutex<Stripe> {
        &self.stripes[self.hasher.hash_one(key) as usize % STRIPES]
    }

    /// Returns a row of [`ColumnFamily::Data`]. On a miss, calls `read` to get it from the engine.
    pub fn get(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>>,
    ) -> Result<Option<Bytes>> {
        let stripe = self.stripe(key);
        let version = {
            let mut stripe = stripe.lock();
            if let Some(value) = stripe.get(key) {
                return Ok(Some(value));
            }
            stripe.misses = (stripe.misses + 1) % ADMIT_ONE_IN;
            let has_room = stripe.bytes + self.row_bytes_max <= self.stripe_bytes;
            ((has_room || stripe.misses == 0) && stripe.writers == 0).then_some(stripe.version)
        };
        let found = read()?;
        if let (Some(version), Some(value)) = (version, &found)
            && weight(key, value) <= self.row_bytes_max
        {
            let mut stripe = stripe.lock();
            if stripe.version == version {
                stripe.insert(key, value.clone(), self.stripe_bytes);
            }
        }
        Ok(found)
    }

    /// Invalidates the rows that `batch` changes. Call this before writing the batch to the engine.
    pub fn begin_write(&self, batch: &Batch) -> WriteGuard<'_> {
        let mut guard = WriteGuard(SmallVec::new());
        for op in &batch.ops {
            match op {
                Op::Put {
                    column_family, key, ..
                }
                | Op::Delete { column_family, key }
                    if *column_family == ColumnFamily::Data =>
                {
                    guard.block(self.stripe(key), |stripe| stripe.invalidate(key));
                }
                Op::DeleteRange(range) if range.column_family == ColumnFamily::Data => {
                    return self.begin_bulk_write();
                }
                _ => {}
            }
        }
        guard
    }

    /// Invalidates all rows, for a write whose keys are not known individually. This is rare: it
    /// happens when a replica is added or removed.
    pub fn begin_bulk_write(&self) -> WriteGuard<'_> {
        let mut guard = WriteGuard(SmallVec::new());
        for stripe in &self.stripes {
            guard.block(stripe, Stripe::clear);
        }
        guard
    }
}

impl Stripe {
    fn get(&mut self, key: &[u8]) -> Option<Bytes> {
        let (generation, value) = self.rows.get(key)?;
        if *generation == self.generation {
            return Some(value.clone());
        }
        self.invalidate(key);
        None
    }

    fn insert(&mut self, key: &[u8], value: Bytes, bytes_max: usize) {
        // Another reader may have inserted the row first.
        self.invalidate(key);
        self.bytes += weight(key, &value);
        self.rows.put(key.into(), (self.generation, value));
        while self.bytes > bytes_max
            && let Some((key, (_, value))) = self.rows.pop_lru()
        {
            self.bytes -= weight(&key, &value);
        }
    }

    fn invalidate(&mut self, key: &[u8]) {
        if let Some((_, value)) = self.rows.pop(key) {
            self.bytes -= weight(key, &value);
        }
    }

    /// Invalidates all rows in constant time. Freeing them would delay the reactor that writes.
    fn clear(&mut self) {
        self.generation += 1;
    }
}

impl<'a> WriteGuard<'a> {
    fn block(&mut self, stripe: &'a Mutex<Stripe>, invalidate: impl FnOnce(&mut Stripe)) {
        let mut locked = stripe.lock();
        locked.writers += 1;
        locked.version += 1;
        invalidate(&mut locked);
        self.0.push(stripe);
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        for stripe in &self.0 {
            stripe.lock().writers -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_core::store::{Error, KeyRange};

    use super::*;

    const BYTES: usize = 1 << 20;
    const KEY: &[u8] = b"row";

    /// Reads a row often enough to cache it, if it can be cached. Calls `meanwhile` during each
    /// engine read.
    fn read_repeatedly(cache: &RowCache, key: &[u8], value: &Bytes, meanwhile: impl Fn()) {
        for _ in 0..ADMIT_ONE_IN {
            let read = || {
                meanwhile();
                Ok(Some(value.clone()))
            };
            assert_eq!(cache.get(key, read).unwrap().as_ref(), Some(value));
        }
    }

    fn is_cached(cache: &RowCache, key: &[u8]) -> bool {
        cache.get(key, || Err(Error::NotCached)).is_ok()
    }

    /// Returns a batch for each way to change [`KEY`].
    fn changes(column_family: ColumnFamily) -> [Batch; 3] {
        let [mut put, mut delete, mut range] = [(); 3].map(|()| Batch::default());
        put.put(column_family, KEY, "new");
        delete.delete(column_family, KEY);
        range.delete_range(KeyRange {
            column_family,
            start: Bytes::new(),
            end: Bytes::new(),
        });
        [put, delete, range]
    }

    #[test]
    fn row_is_not_cached_during_write() {
        for batch in changes(ColumnFamily::Data) {
            let cache = RowCache::new(BYTES);
            read_repeatedly(&cache, KEY, &"old".into(), || {});
            assert!(is_cached(&cache, KEY));
            let guard = cache.begin_write(&batch);
            assert!(!is_cached(&cache, KEY), "{batch:?}");
            read_repeatedly(&cache, KEY, &"old".into(), || {});
            drop(guard);
            assert!(!is_cached(&cache, KEY), "{batch:?}");
            read_repeatedly(&cache, KEY, &"new".into(), || {});
            assert!(is_cached(&cache, KEY), "{batch:?}");
        }
    }

    #[test]
    fn read_concurrent_with_write_is_not_cached() {
        for batch in changes(ColumnFamily::Data) {
            let cache = RowCache::new(BYTES);
            read_repeatedly(&cache, KEY, &"old".into(), || {
                drop(cache.begin_write(&batch))
            });
            assert!(!is_cached(&cache, KEY), "{batch:?}");
        }
    }

    #[test]
    fn writes_to_other_column_families_invalidate_nothing() {
        let cache = RowCache::new(BYTES);
        read_repeatedly(&cache, KEY, &"old".into(), || {});
        for batch in changes(ColumnFamily::ChangeLog) {
            drop(cache.begin_write(&batch));
        }
        assert!(is_cached(&cache, KEY));
    }

    #[test]
    fn first_read_is_cached_while_there_is_room() {
        let cache = RowCache::new(BYTES);
        for value in ["old", "new"].map(Bytes::from) {
            drop(cache.begin_bulk_write());
            cache.get(KEY, || Ok(Some(value.clone()))).unwrap();
            let cached = cache.get(KEY, || Err(Error::NotCached));
            assert_eq!(cached.unwrap(), Some(value));
        }
    }

    #[test]
    fn bounds_size_and_skips_large_rows() {
        let cache = RowCache::new(BYTES);
        let value = Bytes::from(vec![0; 1000]);
        let keys = || (0..10_000u32).map(u32::to_be_bytes);
        keys().for_each(|key| read_repeatedly(&cache, &key, &value, || {}));
        let cached = keys().filter(|key| is_cached(&cache, key)).count() * value.len();
        assert!((BYTES / 2..BYTES).contains(&cached), "{cached}");
        read_repeatedly(&cache, KEY, &vec![0; BYTES / STRIPES / 2].into(), || {});
        assert!(!is_cached(&cache, KEY));
    }
}
