//! Rows of items that are read again and again, kept in front of the engine: finding one in its files takes a tenth of a whole `GetItem`, though
//! all blocks are cached. RocksDB's own cache of rows can't be had together with deletes of ranges.
//!
//! ```text
//!   read    kept? ── no ─► note the stripe's version ─► engine ─► keep it, if no write has touched the stripe meanwhile
//!   write   forget its rows, close their stripes ─► engine ─► open them
//! ```
//! Invariant: a row that is kept is the engine's at every moment. So a scan, which asks the engine, and a read of one row never disagree about
//! what came first. That is why a row goes before it is written, and not after.

use std::hash::BuildHasher;

use bytes::Bytes;
use kv_core::store::{Batch, Keyspace, Op, Result};
use lru::{DefaultHasher, LruCache};
use parking_lot::Mutex;
use smallvec::SmallVec;

/// Each has a lock and a version of its own.
const STRIPES: usize = 64;
/// Of so many rows that are not found here one is kept: a hot row is soon, and where none is hot little is spent on keeping and dropping.
const KEPT_OF: u32 = 8;
/// A row takes at most one part in so many of its stripe. For a larger one finding it is the least of the work.
const ROWS_LEAST: usize = 8;
/// Of the list and the map for each row, about.
const ROW_BYTES: usize = 160;

/// See the module.
pub struct HotRows {
    stripes: Vec<Mutex<Stripe>>,
    stripe_bytes: usize,
    hasher: DefaultHasher,
}

struct Stripe {
    rows: LruCache<Box<[u8]>, Bytes>,
    bytes: usize,
    misses: u32,
    /// Writes that are under way.
    writers: u32,
    /// Writes that have begun.
    version: u64,
}

/// As long as it lives no row is kept that may be written.
#[must_use = "hold it until the engine has the write"]
pub struct Writing<'a>(SmallVec<[&'a Mutex<Stripe>; 16]>);

fn weight(key: &[u8], value: &[u8]) -> usize {
    ROW_BYTES + key.len() + value.len()
}

impl HotRows {
    /// Takes about so many bytes at most.
    pub fn new(bytes: usize) -> HotRows {
        let stripe = || Stripe {
            rows: LruCache::unbounded(),
            bytes: 0,
            misses: 0,
            writers: 0,
            version: 0,
        };
        HotRows {
            stripes: (0..STRIPES).map(|_| Mutex::new(stripe())).collect(),
            stripe_bytes: bytes / STRIPES,
            hasher: DefaultHasher::default(),
        }
    }

    fn stripe(&self, key: &[u8]) -> &Mutex<Stripe> {
        &self.stripes[self.hasher.hash_one(key) as usize % STRIPES]
    }

    /// A row of [`Keyspace::Data`]; `read` asks the engine for it.
    pub fn get(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>>,
    ) -> Result<Option<Bytes>> {
        let stripe = self.stripe(key);
        let version = {
            let mut stripe = stripe.lock();
            if let Some(value) = stripe.rows.get(key) {
                return Ok(Some(value.clone()));
            }
            stripe.misses = (stripe.misses + 1) % KEPT_OF;
            (stripe.misses == 0 && stripe.writers == 0).then_some(stripe.version)
        };
        let found = read()?;
        if let (Some(version), Some(value)) = (version, &found)
            && weight(key, value) <= self.stripe_bytes / ROWS_LEAST
        {
            let mut stripe = stripe.lock();
            if stripe.version == version {
                stripe.keep(key, value.clone(), self.stripe_bytes);
            }
        }
        Ok(found)
    }

    /// Before the engine is given this batch.
    pub fn writing(&self, batch: &Batch) -> Writing<'_> {
        let mut writing = Writing(SmallVec::new());
        for op in &batch.ops {
            match op {
                Op::Put { keyspace, key, .. } | Op::Delete { keyspace, key }
                    if *keyspace == Keyspace::Data =>
                {
                    writing.close(self.stripe(key), |stripe| stripe.forget(key));
                }
                Op::DeleteRange(range) if range.keyspace == Keyspace::Data => {
                    return self.writing_any();
                }
                _ => {}
            }
        }
        writing
    }

    /// Before rows change that are not known one by one. That is rare: a replica comes or goes.
    pub fn writing_any(&self) -> Writing<'_> {
        let mut writing = Writing(SmallVec::new());
        for stripe in &self.stripes {
            writing.close(stripe, Stripe::forget_all);
        }
        writing
    }
}

impl Stripe {
    fn keep(&mut self, key: &[u8], value: Bytes, bytes_max: usize) {
        // Another reader may have been faster.
        self.forget(key);
        self.bytes += weight(key, &value);
        self.rows.put(key.into(), value);
        while self.bytes > bytes_max
            && let Some((key, value)) = self.rows.pop_lru()
        {
            self.bytes -= weight(&key, &value);
        }
    }

    fn forget(&mut self, key: &[u8]) {
        if let Some(value) = self.rows.pop(key) {
            self.bytes -= weight(key, &value);
        }
    }

    fn forget_all(&mut self) {
        self.rows.clear();
        self.bytes = 0;
    }
}

impl<'a> Writing<'a> {
    fn close(&mut self, stripe: &'a Mutex<Stripe>, forget: impl FnOnce(&mut Stripe)) {
        let mut locked = stripe.lock();
        locked.writers += 1;
        locked.version += 1;
        forget(&mut locked);
        self.0.push(stripe);
    }
}

impl Drop for Writing<'_> {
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

    /// Reads a row so often that it is kept if it may be; `meanwhile` happens behind each read of the engine.
    fn hammer(hot: &HotRows, key: &[u8], value: &Bytes, meanwhile: impl Fn()) {
        for _ in 0..KEPT_OF {
            let read = || {
                meanwhile();
                Ok(Some(value.clone()))
            };
            assert_eq!(hot.get(key, read).unwrap().as_ref(), Some(value));
        }
    }

    fn is_kept(hot: &HotRows, key: &[u8]) -> bool {
        hot.get(key, || Err(Error::NotCached)).is_ok()
    }

    /// Each way to change [`KEY`].
    fn changes(keyspace: Keyspace) -> [Batch; 3] {
        let [mut put, mut delete, mut range] = [(); 3].map(|()| Batch::default());
        put.put(keyspace, KEY, "new");
        delete.delete(keyspace, KEY);
        range.delete_range(KeyRange {
            keyspace,
            start: Bytes::new(),
            end: Bytes::new(),
        });
        [put, delete, range]
    }

    #[test]
    fn a_row_goes_before_it_is_written_and_is_not_kept_until_the_engine_has_it() {
        for batch in changes(Keyspace::Data) {
            let hot = HotRows::new(BYTES);
            hammer(&hot, KEY, &"old".into(), || {});
            assert!(is_kept(&hot, KEY));
            let writing = hot.writing(&batch);
            assert!(!is_kept(&hot, KEY), "{batch:?}");
            hammer(&hot, KEY, &"old".into(), || {});
            drop(writing);
            assert!(!is_kept(&hot, KEY), "{batch:?}");
            hammer(&hot, KEY, &"new".into(), || {});
            assert!(is_kept(&hot, KEY), "{batch:?}");
        }
    }

    #[test]
    fn a_read_that_a_write_has_overtaken_is_not_kept() {
        for batch in changes(Keyspace::Data) {
            let hot = HotRows::new(BYTES);
            hammer(&hot, KEY, &"old".into(), || drop(hot.writing(&batch)));
            assert!(!is_kept(&hot, KEY), "{batch:?}");
        }
    }

    #[test]
    fn changes_of_other_keyspaces_cost_no_row() {
        let hot = HotRows::new(BYTES);
        hammer(&hot, KEY, &"old".into(), || {});
        for batch in changes(Keyspace::ChangeLog) {
            drop(hot.writing(&batch));
        }
        assert!(is_kept(&hot, KEY));
    }

    #[test]
    fn it_has_a_bound_and_no_large_rows() {
        let hot = HotRows::new(BYTES);
        let value = Bytes::from(vec![0; 1000]);
        let keys = || (0..10_000u32).map(u32::to_be_bytes);
        keys().for_each(|key| hammer(&hot, &key, &value, || {}));
        let kept = keys().filter(|key| is_kept(&hot, key)).count() * value.len();
        assert!((BYTES / 2..BYTES).contains(&kept), "{kept}");
        hammer(&hot, KEY, &vec![0; BYTES / STRIPES / 2].into(), || {});
        assert!(!is_kept(&hot, KEY));
    }
}
