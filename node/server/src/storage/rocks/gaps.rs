//! Remembers *gaps*: ranges of keys in which a scan has found only deleted rows. Later pages jump
//! over them, so polling the head of a queue does not cost more with each job that has left it.
//!
//! ```text
//!   scan    watch the range ─► take a snapshot ─► skip many rows ─► remember the gap
//!   write   add its live rows to the exceptions of gaps and watches ─► engine
//! ```
//!
//! Invariant: each live row within a gap lies in one of the gap's exceptions. A write adds its rows
//! before it reaches the engine, and a watch begins with the rows of the writes in progress.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use kv_core::store::{Batch, ColumnFamily, Op, key_after};
use kv_model::encoding::record::Record;
use parking_lot::RwLock;

/// The keys `[start, end)` of the column family of items.
pub type Keys = std::ops::Range<Bytes>;

/// Beyond this number, the two closest exceptions of a gap become one. Each costs a page a seek.
const EXCEPTIONS_MAX: usize = 64;
/// Beyond this memory, the oldest gaps are forgotten.
const BYTES_MAX: usize = 2 << 20;
/// The memory of a range besides its two keys, in bytes.
const RANGE_BYTES: usize = 256;

/// Returns whether a stored row is the tombstone of a global index or a global table.
pub fn is_tombstone(row: &[u8]) -> bool {
    Record::parse(row).is_ok_and(|record| record.tombstone && !record.siblings && !record.intent)
}

fn intersect(a: &Keys, b: &Keys) -> Option<Keys> {
    let (start, end) = ((&a.start).max(&b.start), (&a.end).min(&b.end));
    (start < end).then(|| start.clone()..end.clone())
}

#[derive(Debug)]
struct Gap {
    /// Orders gaps and watches by their creation.
    number: u64,
    keys: Keys,
    /// The parts of `keys` that may have live rows. They are sorted and disjoint.
    exceptions: Vec<Keys>,
}

impl Gap {
    fn on_write(&mut self, key: &Bytes) {
        if self.keys.contains(key) && !self.exceptions.iter().any(|it| it.contains(key)) {
            // The copy does not keep the log entry of the write in memory.
            let end = key_after(key);
            self.add_exception(end.slice(..key.len())..end);
        }
    }

    fn add_exception(&mut self, keys: Keys) {
        let all = &mut self.exceptions;
        all.insert(all.partition_point(|it| it.start < keys.start), keys);
        if all.len() > EXCEPTIONS_MAX {
            let shared_prefix = |at: &usize| {
                let pairs = all[at - 1].end.iter().zip(&all[*at].start);
                pairs.take_while(|(a, b)| a == b).count()
            };
            let at = (1..all.len()).max_by_key(shared_prefix).unwrap_or(1);
            all[at - 1].end = all.remove(at).end;
        }
    }

    /// The parts of `keys` between the exceptions.
    fn empty_parts(&self) -> impl DoubleEndedIterator<Item = Keys> {
        (0..=self.exceptions.len()).map(|at| {
            let before = self.exceptions[..at].last();
            let start = before.map_or(&self.keys.start, |it| &it.end);
            let after = self.exceptions.get(at);
            start.clone()..after.map_or(&self.keys.end, |it| &it.start).clone()
        })
    }

    fn bytes(&self) -> usize {
        let ranges = self.exceptions.iter().chain([&self.keys]);
        ranges
            .map(|it| RANGE_BYTES + it.start.len() + it.end.len())
            .sum()
    }
}

#[derive(Debug, Default)]
struct State {
    last_number: u64,
    /// Disjoint gaps, by their first key.
    gaps: BTreeMap<Bytes, Gap>,
    bytes: usize,
    /// The ranges that are being scanned, with the rows that their snapshots may lack.
    watches: Vec<Gap>,
    /// The number and the live rows of each write in progress. `None` stands for any rows.
    writes: Vec<(u64, Option<Vec<Bytes>>)>,
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The gaps that overlap or touch `keys`, which must not be empty.
    fn near(&self, keys: &Keys) -> impl DoubleEndedIterator<Item = &Gap> {
        let mut before = self
            .gaps
            .range::<Bytes, _>((Unbounded, Excluded(&keys.start)));
        let first = before
            .next_back()
            .filter(|(_, it)| it.keys.end >= keys.start);
        let others = self.gaps.range::<Bytes, _>(&keys.start..=&keys.end);
        first.into_iter().chain(others).map(|(_, gap)| gap)
    }

    fn remove(&mut self, start: &Bytes) -> Gap {
        let gap = self.gaps.remove(start).expect("the caller has found it");
        self.bytes -= gap.bytes();
        gap
    }

    fn evict(&mut self) {
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.gaps.values().min_by_key(|gap| gap.number)
        {
            self.remove(&oldest.keys.start.clone());
        }
    }
}

/// The gaps of one engine.
#[derive(Debug, Default)]
pub struct Gaps(RwLock<State>);

/// A write or a watch. It ends when it is dropped.
#[must_use]
pub struct Guard<'a>(&'a Gaps, u64);

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.write();
        state.watches.retain(|watch| watch.number != self.1);
        state.writes.retain(|(number, _)| *number != self.1);
    }
}

impl Gaps {
    /// Call this before `batch` is written, and hold the result until it is.
    pub fn begin_write(&self, batch: &Batch) -> Guard<'_> {
        let live = batch.ops.iter().filter_map(|op| match op {
            Op::Put {
                column_family: ColumnFamily::Data,
                key,
                value,
            } if !is_tombstone(value) => Some(key.clone()),
            _ => None,
        });
        let keys: Vec<Bytes> = live.collect();
        let state = &mut *self.0.write();
        for key in &keys {
            let mut before = state.gaps.range_mut::<Bytes, _>((Unbounded, Included(key)));
            if let Some((_, gap)) = before.next_back().filter(|(_, gap)| gap.keys.contains(key)) {
                state.bytes -= gap.bytes();
                gap.on_write(key);
                state.bytes += gap.bytes();
            }
            state.watches.iter_mut().for_each(|it| it.on_write(key));
        }
        state.evict();
        let number = state.next_number();
        state.writes.push((number, Some(keys)));
        Guard(self, number)
    }

    /// Like [`Self::begin_write`], for a write whose keys are not known. It forgets all gaps.
    pub fn begin_bulk_write(&self) -> Guard<'_> {
        let mut state = self.0.write();
        state.watches.clear();
        (state.gaps, state.bytes) = Default::default();
        let number = state.next_number();
        state.writes.push((number, None));
        Guard(self, number)
    }

    /// Begins to note the writes to `keys`. Call this before the scan takes its snapshot.
    pub fn watch(&self, keys: &Keys) -> Guard<'_> {
        let mut state = self.0.write();
        let number = state.next_number();
        if state.writes.iter().all(|(_, keys)| keys.is_some()) {
            let mut watch = Gap {
                number,
                keys: keys.clone(),
                exceptions: Vec::new(),
            };
            let written = state.writes.iter().flat_map(|(_, keys)| keys).flatten();
            written.for_each(|key| watch.on_write(key));
            state.watches.push(watch);
        }
        Guard(self, number)
    }

    /// Returns whether a scan of `keys` may meet a gap.
    pub fn has_any(&self, keys: &Keys) -> bool {
        !keys.is_empty() && self.0.read().near(keys).next().is_some()
    }
}

impl Guard<'_> {
    /// Remembers that the snapshot of this watch has no live row in `keys`.
    pub fn remember(&self, keys: &Keys) {
        let mut state = self.0.0.write();
        let watch = state.watches.iter().find(|watch| watch.number == self.1);
        let Some(watch) = watch.filter(|_| !keys.is_empty()) else {
            return;
        };
        // The bounds may be parts of a large request.
        let keys = Bytes::copy_from_slice(&keys.start)..Bytes::copy_from_slice(&keys.end);
        let written = watch.exceptions.iter();
        let mut gap = Gap {
            exceptions: written.filter_map(|it| intersect(it, &keys)).collect(),
            number: state.next_number(),
            keys: keys.clone(),
        };
        let starts: Vec<Bytes> = state.near(&keys).map(|it| it.keys.start.clone()).collect();
        let mut exceptions = std::mem::take(&mut gap.exceptions);
        for start in starts {
            let old = state.remove(&start);
            for outside in [
                start..keys.start.clone(),
                keys.end.clone()..old.keys.end.clone(),
            ] {
                exceptions.extend(
                    old.exceptions
                        .iter()
                        .filter_map(|it| intersect(it, &outside)),
                );
            }
            gap.keys = gap.keys.start.min(old.keys.start)..gap.keys.end.max(old.keys.end);
        }
        // In this order, none lies within two earlier ones that have become one.
        exceptions.sort_by(|a, b| a.start.cmp(&b.start));
        exceptions.into_iter().for_each(|it| gap.add_exception(it));
        state.bytes += gap.bytes();
        state.gaps.insert(gap.keys.start.clone(), gap);
        state.evict();
    }

    /// Returns the first part of `keys` that the scan of this watch can skip, or the last one if
    /// `reverse` is set. `keys` must not be empty.
    pub fn next_empty(&self, keys: &Keys, reverse: bool) -> Option<Keys> {
        let state = self.0.0.read();
        // The snapshot may still have the rows of a later gap.
        let gaps = state.near(keys).filter(|gap| gap.number < self.1);
        let mut parts = gaps
            .flat_map(Gap::empty_parts)
            .filter_map(|it| intersect(&it, keys));
        if reverse {
            parts.next_back()
        } else {
            parts.next()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(start: &str, end: &str) -> Keys {
        start.to_owned().into()..end.to_owned().into()
    }

    fn put(key: &str) -> Batch {
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, key.to_owned(), "live");
        batch
    }

    fn is_skipped(gaps: &Gaps, key: &str) -> bool {
        let keys = keys(key, &format!("{key}\0"));
        gaps.watch(&keys).next_empty(&keys, false).is_some()
    }

    #[test]
    fn writes_before_during_and_after_the_scan_are_exceptions() {
        let (gaps, all) = (Gaps::default(), keys("a", "z"));
        let slow = gaps.begin_write(&put("b"));
        let watch = gaps.watch(&all);
        drop((slow, gaps.begin_write(&put("d"))));
        watch.remember(&all);
        assert_eq!(watch.next_empty(&all, false), None, "the gap is later");
        drop(gaps.begin_write(&put("f")));
        let skipped = ["a", "b", "c", "d", "e", "f", "g"].map(|key| is_skipped(&gaps, key));
        assert_eq!(skipped, [true, false, true, false, true, false, true]);
    }

    #[test]
    fn scans_beside_an_install_remember_nothing() {
        let (gaps, all) = (Gaps::default(), keys("a", "z"));
        let earlier = gaps.watch(&all);
        earlier.remember(&all);
        let install = gaps.begin_bulk_write();
        let later = gaps.watch(&all);
        drop(install);
        earlier.remember(&all);
        later.remember(&all);
        assert!(!gaps.has_any(&all));
    }

    #[test]
    fn writes_at_both_ends_keep_the_middle() {
        let (gaps, all) = (Gaps::default(), keys("a", "z"));
        gaps.watch(&all).remember(&all);
        for key in (0..100).flat_map(|n| [format!("b{n:03}"), format!("y{n:03}")]) {
            drop(gaps.begin_write(&put(&key)));
            assert!(is_skipped(&gaps, "m") && !is_skipped(&gaps, &key));
        }
    }

    #[test]
    fn forgets_the_oldest_gaps() {
        let gaps = Gaps::default();
        for n in 0..300 {
            let gap = keys(&format!("{n:03}"), &format!("{n:03}{}", "z".repeat(10_000)));
            gaps.watch(&gap).remember(&gap);
        }
        assert!(gaps.0.read().bytes <= BYTES_MAX);
        assert!(!is_skipped(&gaps, "000") && is_skipped(&gaps, "299"));
    }
}
