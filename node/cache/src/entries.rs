//! The entries of a stripe, in the order of their eviction.
//!
//! The order is a segmented LRU (Karedla, Love and Wherry, "Caching Strategies to Improve Disk
//! System Performance", 1994). An entry begins on *probation*, and becomes *protected* with its
//! first hit. Probation is evicted first, so reading much data once does not evict the hot entries.
//! The pages of a scan are never protected, because a repeated scan hits all of them.

use lru::LruCache;

use crate::key::{Key, Kind, Value};

/// The memory of an entry beside its key and its value, in bytes: its list node, its slots in the
/// hash table and in the query index, and the rounding of its allocations.
const ENTRY_OVERHEAD_BYTES: usize = 320;

pub(crate) struct Entry {
    pub value: Value,
    /// The tick at which the fill began.
    pub tick: u64,
    pub expires_us: u64,
}

pub(crate) fn bytes_of(key: &Key, entry: &Entry) -> usize {
    // Allocators round sizes up by as much as a quarter.
    let content = key.bytes.len() + entry.value.bytes();
    ENTRY_OVERHEAD_BYTES + content + content / 8
}

pub(crate) struct Entries {
    probation: LruCache<Key, Entry>,
    protected: LruCache<Key, Entry>,
    protected_bytes: usize,
    protected_bytes_max: usize,
}

impl Entries {
    /// A fifth of `bytes_max` is left to new entries, which need time for their first hit.
    pub fn new(bytes_max: usize) -> Entries {
        Entries {
            probation: LruCache::unbounded(),
            protected: LruCache::unbounded(),
            protected_bytes: 0,
            protected_bytes_max: bytes_max - bytes_max / 5,
        }
    }

    pub fn len(&self) -> usize {
        self.probation.len() + self.protected.len()
    }

    /// Returns the keys in the reverse order of their eviction.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let all = self.protected.iter().chain(&self.probation);
        all.map(|(key, _)| key)
    }

    pub fn peek(&self, key: &Key) -> Option<&Entry> {
        self.protected
            .peek(key)
            .or_else(|| self.probation.peek(key))
    }

    /// Returns the value of an entry that `is_valid` accepts, and records the hit.
    pub fn hit(&mut self, key: &Key, is_valid: impl Fn(&Entry) -> bool) -> Option<Value> {
        if let Some(entry) = self.protected.get(key) {
            return is_valid(entry).then(|| entry.value.clone());
        }
        let value = self
            .probation
            .get(key)
            .filter(|it| is_valid(it))?
            .value
            .clone();
        if key.kind != Kind::Scan {
            let (key, entry) = self.probation.pop_entry(key)?;
            self.protect(key, entry);
        }
        Some(value)
    }

    fn protect(&mut self, key: Key, entry: Entry) {
        self.protected_bytes += bytes_of(&key, &entry);
        self.protected.put(key, entry);
        while self.protected_bytes > self.protected_bytes_max
            && let Some((key, entry)) = self.protected.pop_lru()
        {
            self.protected_bytes -= bytes_of(&key, &entry);
            self.probation.put(key, entry);
        }
    }

    /// Adds an entry whose key is absent.
    pub fn insert(&mut self, key: Key, entry: Entry) {
        self.probation.put(key, entry);
    }

    pub fn remove(&mut self, key: &Key) -> Option<Entry> {
        let protected = self.protected.pop(key);
        self.protected_bytes -= protected.as_ref().map_or(0, |entry| bytes_of(key, entry));
        protected.or_else(|| self.probation.pop(key))
    }

    /// Returns the key to evict next. Expired entries lose their protection.
    pub fn victim(&self, now_us: u64) -> Option<&Key> {
        let protected = self.protected.peek_lru();
        let expired = protected.filter(|(_, entry)| entry.expires_us <= now_us);
        let (key, _) = expired.or(self.probation.peek_lru()).or(protected)?;
        Some(key)
    }
}
