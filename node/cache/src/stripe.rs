//! The entries and the pending fills of some partition keys. One lock covers both, so a change
//! finds a read either as a pending fill or as an entry.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::entries::{Entries, Entry, bytes_of};
use crate::key::{Key, Kind, Value, collection_of};
use crate::mutants::{Mutant, active};

/// A read or a write whose response may become an entry.
pub(crate) struct Pending<W> {
    /// What other reads wait for. A write has none.
    pub shared: Option<W>,
    /// The version that was announced for the row since the request began, or 0 for several.
    pub announced: Option<u64>,
    /// The response must not be stored, whatever its version.
    pub is_cancelled: bool,
}

pub(crate) struct Stripe<W> {
    pub entries: Entries,
    /// The keys of the cached queries.
    queries: BTreeSet<Key>,
    /// By key, and by the tick at which they began.
    pub pending: BTreeMap<(Key, u64), Pending<W>>,
    pub bytes: usize,
    bytes_max: usize,
    /// The entries that were removed for lack of memory.
    pub evictions: u64,
}

impl<W> Stripe<W> {
    pub fn new(bytes_max: usize) -> Self {
        Stripe {
            entries: Entries::new(bytes_max),
            queries: BTreeSet::new(),
            pending: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            evictions: 0,
        }
    }

    /// Stores an entry, and evicts others until it fits.
    pub fn insert(&mut self, key: Key, entry: Entry, now_us: u64) {
        self.remove(&key);
        let bytes = bytes_of(&key, &entry);
        if bytes > self.bytes_max {
            return;
        }
        while self.bytes + bytes > self.bytes_max
            && let Some(victim) = self.entries.victim(now_us).cloned()
        {
            self.remove(&victim);
            self.evictions += 1;
        }
        self.bytes += bytes;
        if key.kind == Kind::Query {
            self.queries.insert(key.clone());
        }
        self.entries.insert(key, entry);
    }

    pub fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.entries.remove(key) {
            self.bytes -= bytes_of(key, &entry);
            self.queries.remove(key);
        }
    }

    /// Returns the pending requests for a key, oldest first, with their ticks.
    pub fn pending_for(
        &mut self,
        key: &Key,
    ) -> impl DoubleEndedIterator<Item = (u64, &mut Pending<W>)> + use<'_, W> {
        let all = (key.clone(), 0)..=(key.clone(), u64::MAX);
        let all = self.pending.range_mut(all);
        all.map(|((_, tick), pending)| (*tick, pending))
    }

    /// Handles a change that the partition has announced.
    pub fn invalidate(&mut self, row: &Bytes, version: u64) {
        let key = Key::item(row.clone());
        let is_kept = |entry: &Entry| match &entry.value {
            Value::Item(got) if got.item.is_none() && active(Mutant::KeepsAbsentItem) => true,
            value => value.has_version(version),
        };
        if !self.entries.peek(&key).is_some_and(is_kept) {
            self.remove(&key);
        }
        for (_, pending) in self.pending_for(&key) {
            // A late poll of a split's parent can announce an older version after a newer one.
            let is_only = pending.announced.is_none_or(|earlier| earlier == version);
            pending.announced = Some(if is_only { version } else { 0 });
        }
        if !active(Mutant::KeepsQuery) {
            self.invalidate_queries(row);
        }
    }

    /// Handles the end of a write through this proxy.
    pub fn invalidate_written(&mut self, key: &Key) {
        self.remove(key);
        for (_, pending) in self.pending_for(key) {
            pending.is_cancelled |= !active(Mutant::StoresFillAcrossOwnWrite);
        }
        self.invalidate_queries(&key.bytes);
    }

    fn invalidate_queries(&mut self, row: &[u8]) {
        let collection = collection_of(row);
        let is_affected = |key: &Key| key.kind == Kind::Query && key.bytes.starts_with(&collection);
        let first = Key {
            kind: Kind::Query,
            bytes: Bytes::copy_from_slice(&collection),
        };
        let cached = self
            .queries
            .range(&first..)
            .take_while(|key| is_affected(key));
        let cached: Vec<Key> = cached.cloned().collect();
        for key in &cached {
            self.remove(key);
        }
        let pending = self.pending.range_mut((first, 0)..);
        for (_, pending) in pending.take_while(|((key, _), _)| is_affected(key)) {
            pending.is_cancelled = true;
        }
    }

    /// Removes the entries and cancels the pending requests that `is_selected` accepts. Returns the
    /// number of entries.
    pub fn flush(&mut self, is_selected: impl Fn(&Key) -> bool) -> usize {
        let keys = self.entries.keys();
        let keys: Vec<Key> = keys.filter(|key| is_selected(key)).cloned().collect();
        for key in &keys {
            self.remove(key);
        }
        for ((key, _), pending) in &mut self.pending {
            pending.is_cancelled |= is_selected(key);
        }
        keys.len()
    }
}
