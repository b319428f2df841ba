//! The item cache and the query cache of a proxy.
//!
//! The cache has a logical clock, whose *ticks* order the start of each fill against the resets and
//! changes of partitions. A reset therefore takes constant time: older entries are recognized and
//! removed when they are looked up.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv_api::Page;
use parking_lot::{Mutex, MutexGuard};

use crate::entries::Entry;
use crate::feed::FeedUpdate;
use crate::key::{Key, Kind, Value, collection_of};
use crate::keyspace::{Keyspace, Partition};
use crate::mutants::{Mutant, active};
use crate::stripe::{Pending, Stripe};

/// A stripe has at least this much memory, so that it holds the largest pages.
const STRIPE_BYTES_MIN: usize = 32 << 20;
const STRIPES_MAX: usize = 16;

/// The limits of a cache.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub bytes_max: usize,
    /// How long an entry is served. 0 disables the item cache.
    pub item_ttl_us: u64,
    /// The same for the pages of queries and scans.
    pub query_ttl_us: u64,
    pub staleness_max_us: u64,
}

/// What a read must do.
#[derive(Debug)]
pub enum Lookup<W> {
    Hit(Value),
    /// Wait for the fill that another read has begun.
    Join(W),
    /// Read with strong consistency, and pass the result to [`Cache::complete`]. An eventually
    /// consistent read could return a value whose invalidation has already been processed.
    Fill(Reservation, W),
    /// Read without the cache, because a partition has never been confirmed. That may soon change.
    Starting,
    /// Read without the cache, because it cannot prove its bound or does not keep such entries.
    Bypass,
}

/// A pending fill or write. It must be returned to the cache that has issued it.
#[derive(Debug)]
#[must_use]
pub struct Reservation {
    key: Key,
    tick: u64,
    began_us: u64,
}

/// The size of a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub entries: usize,
    pub bytes: usize,
    /// The entries that have been removed for lack of memory.
    pub evictions: u64,
}

/// A cache that many threads share. `W` is the handle with which reads wait for a fill.
pub struct Cache<W> {
    settings: Settings,
    stripes: Vec<Mutex<Stripe<W>>>,
    ticks: AtomicU64,
}

impl<W: Clone> Cache<W> {
    pub fn new(settings: Settings) -> Self {
        let count = (settings.bytes_max / STRIPE_BYTES_MIN).clamp(1, STRIPES_MAX);
        let stripes = (0..count).map(|_| Mutex::new(Stripe::new(settings.bytes_max / count)));
        Cache {
            settings,
            stripes: stripes.collect(),
            ticks: AtomicU64::new(1),
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn tick(&self) -> u64 {
        self.ticks.fetch_add(1, Ordering::AcqRel)
    }

    /// Locks the stripe of a row's partition key. Tokens are hashes, so any byte spreads them.
    fn stripe(&self, row: &[u8]) -> MutexGuard<'_, Stripe<W>> {
        let [.., byte] = collection_of(row);
        self.stripes[usize::from(byte) % self.stripes.len()].lock()
    }

    fn ttl_us(&self, kind: Kind) -> u64 {
        match kind {
            Kind::Item => self.settings.item_ttl_us,
            Kind::Query | Kind::Scan => self.settings.query_ttl_us,
        }
    }

    /// Looks up an item. `share` is called if the read must begin a fill.
    pub fn lookup_item(
        &self,
        keyspace: &Keyspace,
        row: &Bytes,
        now_us: u64,
        share: impl FnOnce() -> W,
    ) -> Lookup<W> {
        let partitions = keyspace.overlapping(row, row);
        self.lookup(keyspace, partitions, &Key::item(row.clone()), now_us, share)
    }

    /// Looks up a page. `share` is called if the read must begin a fill.
    pub fn lookup_page(
        &self,
        keyspace: &Keyspace,
        page: &Page,
        now_us: u64,
        share: impl FnOnce() -> W,
    ) -> Lookup<W> {
        if page.start >= page.end {
            return Lookup::Bypass;
        }
        let partitions = keyspace.overlapping(&page.start, &page.end);
        self.lookup(keyspace, partitions, &Key::page(page), now_us, share)
    }

    fn lookup(
        &self,
        keyspace: &Keyspace,
        partitions: &[Arc<Partition>],
        key: &Key,
        now_us: u64,
        share: impl FnOnce() -> W,
    ) -> Lookup<W> {
        for partition in partitions {
            partition.note_lookup(now_us);
        }
        // Freshness is read first. A confirmation follows the evictions that it covers.
        if let Some(refusal) = self.check_freshness(keyspace, partitions, key.kind, now_us) {
            return refusal;
        }
        let invalid_before = partitions.iter().map(|partition| match key.kind {
            Kind::Scan if !active(Mutant::KeepsScan) => &partition.change_tick,
            _ => &partition.reset_tick,
        });
        let invalid_before = invalid_before.map(|tick| tick.load(Ordering::Acquire));
        let invalid_before = invalid_before.max().unwrap_or(u64::MAX);
        let mut stripe = self.stripe(&key.bytes);
        let is_valid = |entry: &Entry| entry.tick > invalid_before && now_us < entry.expires_us;
        if let Some(value) = stripe.entries.hit(key, is_valid) {
            return Lookup::Hit(value);
        }
        stripe.remove(key);
        let shared = stripe.pending_for(key).rev().find_map(|(tick, pending)| {
            let is_intact =
                tick > invalid_before && !pending.is_cancelled && pending.announced.is_none();
            let may_join = is_intact || active(Mutant::JoinsInvalidatedFill);
            pending.shared.clone().filter(|_| may_join)
        });
        if let Some(shared) = shared {
            return Lookup::Join(shared);
        }
        let shared = share();
        let reservation = self.begin(&mut stripe, key, Some(shared.clone()), now_us);
        Lookup::Fill(reservation, shared)
    }

    /// Returns why the cache must not be used, or `None` if it may be.
    fn check_freshness(
        &self,
        keyspace: &Keyspace,
        partitions: &[Arc<Partition>],
        kind: Kind,
        now_us: u64,
    ) -> Option<Lookup<W>> {
        let bound_us = self.settings.staleness_max_us;
        let is_defined = keyspace.definition.is_within(bound_us, now_us)
            || active(Mutant::IgnoresStaleDefinition);
        if partitions.is_empty() || !is_defined || self.ttl_us(kind) == 0 {
            return Some(Lookup::Bypass);
        }
        let mut refusal = None;
        for partition in partitions {
            match partition.freshness.age_us(now_us) {
                None => refusal = Some(Lookup::Starting),
                Some(age_us) if age_us > bound_us => return Some(Lookup::Bypass),
                Some(_) => {}
            }
        }
        refusal
    }

    fn begin(
        &self,
        stripe: &mut Stripe<W>,
        key: &Key,
        shared: Option<W>,
        now_us: u64,
    ) -> Reservation {
        let (key, tick) = (key.detached(), self.tick());
        let pending = Pending {
            shared,
            announced: None,
            is_cancelled: false,
        };
        stripe.pending.insert((key.clone(), tick), pending);
        Reservation {
            key,
            tick,
            began_us: now_us,
        }
    }

    /// Ends a fill, and stores its result unless a change may have overtaken it.
    pub fn complete(&self, reservation: Reservation, value: Option<Value>) {
        let mut stripe = self.stripe(&reservation.key.bytes);
        let pending = stripe
            .pending
            .remove(&(reservation.key.clone(), reservation.tick));
        let pending = pending.map(|pending| forgetting(pending, Mutant::StoresInvalidatedFill));
        self.store(&mut stripe, reservation, pending, value);
    }

    /// Registers a write. Call it before the write is sent.
    pub fn begin_write(&self, row: &Bytes, now_us: u64) -> Reservation {
        let key = Key::item(row.clone());
        self.begin(&mut self.stripe(row), &key, None, now_us)
    }

    /// Ends a write, whatever its outcome. Call it before the client gets the response. `written`
    /// is the new item with its version, if it is known and should be cached.
    pub fn end_write(&self, keyspace: &Keyspace, reservation: Reservation, written: Option<Value>) {
        let row = &reservation.key.bytes;
        for partition in keyspace.overlapping(row, row) {
            partition
                .change_tick
                .fetch_max(self.tick(), Ordering::AcqRel);
        }
        let mut stripe = self.stripe(row);
        let pending = stripe
            .pending
            .remove(&(reservation.key.clone(), reservation.tick));
        let pending = pending.map(|pending| forgetting(pending, Mutant::StoresInvalidatedWrite));
        stripe.invalidate_written(&reservation.key);
        self.store(&mut stripe, reservation, pending, written);
    }

    fn store(
        &self,
        stripe: &mut Stripe<W>,
        reservation: Reservation,
        pending: Option<Pending<W>>,
        value: Option<Value>,
    ) {
        let (Some(pending), Some(value)) = (pending, value) else {
            return;
        };
        let is_latest = pending.announced.is_none_or(|last| value.has_version(last));
        let ttl_us = self.ttl_us(reservation.key.kind);
        if is_latest && !pending.is_cancelled && ttl_us > 0 {
            let entry = Entry {
                value,
                tick: reservation.tick,
                expires_us: reservation.began_us.saturating_add(ttl_us),
            };
            stripe.insert(reservation.key, entry, reservation.began_us);
        }
    }

    /// Applies the response to a poll that was sent at `sent_us`. A partition must be in only one
    /// poll at a time.
    pub fn apply(&self, partition: &Partition, update: &FeedUpdate, sent_us: u64) {
        if update.index == 0 {
            return;
        }
        if update.is_reset {
            partition
                .reset_tick
                .fetch_max(self.tick(), Ordering::AcqRel);
        }
        if update.is_reset || !update.changes.is_empty() {
            partition
                .change_tick
                .fetch_max(self.tick(), Ordering::AcqRel);
        }
        for change in &update.changes {
            self.stripe(&change.row)
                .invalidate(&change.row, change.version);
        }
        partition.index.store(update.index, Ordering::Release);
        if update.is_current {
            partition.freshness.confirm(sent_us);
        }
    }

    /// Removes the entries of the keyspaces that `is_selected` accepts, and returns their number.
    /// Fills that are pending are not stored.
    pub fn flush(&self, is_selected: impl Fn(u64) -> bool) -> usize {
        let flush = |stripe: &Mutex<Stripe<W>>| stripe.lock().flush(|k| is_selected(k.keyspace()));
        self.stripes.iter().map(flush).sum()
    }

    /// Returns about `count` keys, beginning with those that would be evicted last.
    pub fn hot_keys(&self, count: usize) -> Vec<Key> {
        let share = count.div_ceil(self.stripes.len());
        let mut ranked: Vec<(usize, Key)> = Vec::new();
        for stripe in &self.stripes {
            let stripe = stripe.lock();
            let keys = stripe.entries.keys().cloned();
            ranked.extend(keys.take(share).enumerate());
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, key)| key).collect()
    }

    pub fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        for stripe in &self.stripes {
            let stripe = stripe.lock();
            usage.entries += stripe.entries.len();
            usage.bytes += stripe.bytes;
            usage.evictions += stripe.evictions;
        }
        usage
    }
}

/// Forgets the announced change if `mutant` is active.
fn forgetting<W>(mut pending: Pending<W>, mutant: Mutant) -> Pending<W> {
    pending.announced.take_if(|_| active(mutant));
    pending
}

#[cfg(test)]
mod tests {
    use kv_api::GetResponse;

    use super::*;
    use crate::feed::Invalidation;

    const SETTINGS: Settings = Settings {
        bytes_max: 2000,
        item_ttl_us: 100,
        query_ttl_us: 100,
        staleness_max_us: 1000,
    };

    struct Fixture {
        cache: Cache<()>,
        keyspace: Keyspace,
    }

    fn row(number: u8) -> Bytes {
        vec![number; 30].into()
    }

    fn value(version: u64) -> Option<Value> {
        Some(Value::item(GetResponse {
            item: Some(vec![0; 100].into()),
            version,
            causality: None,
        }))
    }

    impl Fixture {
        fn new() -> Fixture {
            let fixture = Fixture {
                cache: Cache::new(SETTINGS),
                keyspace: Keyspace {
                    partitions: vec![Arc::new(Partition::new(1, 1, row(0), row(255)))],
                    definition: Arc::default(),
                },
            };
            fixture.keyspace.definition.confirm(1);
            assert!(matches!(fixture.lookup(1, 1), Lookup::Starting));
            fixture.announce(Vec::new());
            fixture
        }

        fn announce(&self, changes: Vec<Invalidation>) {
            let update = FeedUpdate {
                index: 1,
                is_current: true,
                changes,
                ..FeedUpdate::default()
            };
            self.cache.apply(&self.keyspace.partitions[0], &update, 1);
        }

        fn lookup(&self, number: u8, now_us: u64) -> Lookup<()> {
            self.cache
                .lookup_item(&self.keyspace, &row(number), now_us, || ())
        }

        /// Reads an item through the cache, and returns whether that was a hit.
        fn read(&self, number: u8, now_us: u64) -> bool {
            match self.lookup(number, now_us) {
                Lookup::Hit(_) => return true,
                Lookup::Fill(reservation, ()) => self.cache.complete(reservation, value(1)),
                other => panic!("{other:?}"),
            }
            false
        }
    }

    #[test]
    fn evicts_the_least_recently_used_entry() {
        let fixture = Fixture::new();
        for number in [1, 2, 3, 4, 1, 5] {
            fixture.read(number, 1);
        }
        let usage = fixture.cache.usage();
        assert_eq!((usage.entries, usage.evictions), (4, 1));
        assert!(usage.bytes <= SETTINGS.bytes_max);
        assert_eq!(fixture.cache.hot_keys(2), [1, 5].map(|n| Key::item(row(n))));
        assert!(fixture.read(1, 1) && !fixture.read(2, 1));
    }

    #[test]
    fn reading_many_items_once_keeps_the_hot_ones() {
        let fixture = Fixture::new();
        for number in [1, 2, 1, 2].into_iter().chain(10..100) {
            fixture.read(number, 1);
        }
        assert!(fixture.read(1, 1) && fixture.read(2, 1));
    }

    #[test]
    fn entries_expire() {
        let fixture = Fixture::new();
        let hits = [1, 100, 101].map(|now_us| fixture.read(1, now_us));
        assert_eq!(hits, [false, true, false]);
    }

    #[test]
    fn concurrent_misses_share_one_fill() {
        let fixture = Fixture::new();
        assert!(matches!(fixture.lookup(1, 1), Lookup::Fill(..)));
        assert!(matches!(fixture.lookup(1, 1), Lookup::Join(())));
    }

    #[test]
    fn a_written_item_survives_only_its_own_announcement() {
        let fixture = Fixture::new();
        let reservation = fixture.cache.begin_write(&row(1), 1);
        fixture
            .cache
            .end_write(&fixture.keyspace, reservation, value(7));
        for (version, is_hit) in [(7, true), (8, false)] {
            let row = row(1);
            fixture.announce(vec![Invalidation { row, version }]);
            assert_eq!(fixture.read(1, 1), is_hit);
        }
    }

    #[test]
    fn a_late_announcement_does_not_make_an_overtaken_fill_valid() {
        let fixture = Fixture::new();
        let Lookup::Fill(reservation, ()) = fixture.lookup(1, 1) else {
            panic!("expected a fill");
        };
        for version in [8, 7] {
            let row = row(1);
            fixture.announce(vec![Invalidation { row, version }]);
        }
        fixture.cache.complete(reservation, value(7));
        assert!(!fixture.read(1, 1));
    }

    #[test]
    fn a_flush_also_discards_pending_fills() {
        let fixture = Fixture::new();
        fixture.read(1, 1);
        let Lookup::Fill(reservation, ()) = fixture.lookup(2, 1) else {
            panic!("expected a fill");
        };
        assert_eq!(fixture.cache.flush(|_| true), 1);
        fixture.cache.complete(reservation, value(1));
        assert_eq!(fixture.cache.usage(), Usage::default());
    }
}
