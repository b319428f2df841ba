//! The dedup table: the IDs and outcomes of applied requests. A retry gets the original response
//! and is not applied again.
//!
//! Each write carries the *floor* of its origin: the lowest number among the writes that the origin
//! has not finished (Lee et al., "Implementing Linearizability at Large Scale and Low Latency",
//! SOSP 2015). The origin needs no outcome below the floor, so the table drops it. The entry of the
//! write then stands in for the dropped ones: it records the floor, and stays until their deadlines
//! have passed too.
//!
//! Invariant: an applied request is in the table, below a floor in the table, or past its deadline.
//! In none of these cases can it be applied again, so an `ADD` never counts twice.
//!
//! The table is part of the replicated state: it is stored in the engine, and snapshots and splits
//! carry it. An engine row stays while any of its entries is needed, so a table that was loaded
//! from the engine may have additional, expired entries. Replicas therefore evict before they
//! apply.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use prost::Message;

use super::command::{DedupEntry, request_key};
use crate::admission::{ClassBytes, MemoryKind, SizeClass};
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::store::{Batch, ColumnFamily};
use crate::time::HlcTimestamp;
use crate::wire::RequestId;

/// The size of the table, in bytes, at which a leader throttles writes.
const BYTES_MAX: usize = 64 << 20;
/// The estimated memory overhead per ID, in bytes.
const ID_BYTES: usize = 160;
/// The maximum number of inherited IDs that share one engine row.
const IDS_PER_ROW: usize = 256;
/// The maximum number of origins whose floors a reactor remembers.
const ORIGINS_MAX: usize = 4096;

/// What the table knows of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Known<'a> {
    /// The request was applied, with this encoded outcome.
    Applied(&'a Bytes),
    /// The origin has finished the request, which may or may not have been applied.
    BelowFloor,
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    /// The number of the engine row.
    row: u64,
    deadline: HlcTimestamp,
    floor: u64,
    outcome: Bytes,
}

impl Entry {
    fn bytes(&self) -> usize {
        ID_BYTES + self.outcome.len()
    }

    fn class(&self) -> SizeClass {
        MemoryKind::Dedup.class_of(self.outcome.len())
    }
}

/// Returns the IDs of an origin whose numbers are below `floor`.
fn below(origin: u64, floor: u64) -> Range<RequestId> {
    let id = |number| RequestId { origin, number };
    id(0)..id(floor)
}

/// The latest floors that have reached a reactor, in writes to any of its partitions.
#[derive(Debug, Default)]
pub struct LatestFloors(BTreeMap<u64, u64>);

impl LatestFloors {
    /// Records the floor that the write `id` carries.
    pub fn note(&mut self, id: RequestId, floor: u64) {
        // Origins end without notice. The others are known again after their next write.
        if self.0.len() > ORIGINS_MAX {
            self.0.clear();
        }
        let latest = self.0.entry(id.origin).or_default();
        *latest = floor.min(id.number).max(*latest);
    }
}

/// The dedup table of one partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DedupTable {
    by_id: BTreeMap<RequestId, Entry>,
    by_deadline: BTreeSet<(HlcTimestamp, RequestId)>,
    /// The origin, floor and request number of each entry that has a floor.
    floors: BTreeSet<(u64, u64, u64)>,
    /// The number of entries in each engine row.
    rows: BTreeMap<u64, usize>,
    /// The engine rows that have no entries left and are not deleted yet.
    unused_rows: Vec<u64>,
    bytes: ClassBytes,
}

impl DedupTable {
    /// Looks up a request at `time`. `None` means that it was not applied, or has expired.
    pub fn get(&self, id: &RequestId, time: HlcTimestamp) -> Option<Known<'_>> {
        let RequestId { origin, number } = *id;
        let above = (origin, number, u64::MAX)..=(origin, u64::MAX, u64::MAX);
        let is_valid = |&(origin, _, number): &(u64, u64, u64)| {
            self.by_id[&RequestId { origin, number }].deadline >= time
        };
        let mut floors = self.floors.range(above);
        if floors.any(|floor| floor.1 > number && is_valid(floor)) {
            return Some(Known::BelowFloor);
        }
        // An entry below its own floor only holds that floor, and has no outcome.
        let entry = self.by_id.get(id).filter(|entry| entry.floor <= number)?;
        Some(Known::Applied(&entry.outcome))
    }

    /// Returns the ID of each entry, and the time until which it must stay.
    pub fn deadlines(&self) -> impl Iterator<Item = (RequestId, HlcTimestamp)> {
        self.by_id.iter().map(|(id, entry)| (*id, entry.deadline))
    }

    /// Returns whether the table exceeds `bytes` bytes and all its requests have expired.
    pub fn is_stale(&self, time: HlcTimestamp, bytes: usize) -> bool {
        let last = self.by_deadline.last();
        self.bytes.total() > bytes
            && last.is_some_and(|(deadline, _)| *deadline < time)
            && !active(Mutant::DedupTableStaysFull)
    }

    /// Returns whether any request has expired.
    pub fn has_expired(&self, time: HlcTimestamp) -> bool {
        let first = self.by_deadline.first();
        first.is_some_and(|(deadline, _)| *deadline < time)
    }

    /// Returns the estimated memory of the table, in bytes.
    pub fn bytes(&self) -> ClassBytes {
        self.bytes
    }

    /// Returns whether a leader must throttle writes at `time`. Expired IDs do not count, because
    /// it takes a write to evict them promptly.
    pub fn is_full(&self, time: HlcTimestamp, ids_max: usize) -> bool {
        self.exceeds(time, ids_max, BYTES_MAX)
    }

    /// Like [`Self::is_full`], but only by the number of IDs.
    pub fn has_too_many_ids(&self, time: HlcTimestamp, ids_max: usize) -> bool {
        self.exceeds(time, ids_max, usize::MAX)
    }

    fn exceeds(&self, time: HlcTimestamp, ids_max: usize, bytes_max: usize) -> bool {
        let (mut ids, mut bytes) = (self.len(), self.bytes.total());
        let mut earliest = self.by_deadline.iter();
        while ids >= ids_max || bytes >= bytes_max {
            match earliest.next() {
                Some((deadline, id))
                    if *deadline < time && !active(Mutant::DedupTableStaysFull) =>
                {
                    ids -= 1;
                    bytes -= self.by_id[id].bytes();
                }
                _ => return true,
            }
        }
        false
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the floors in `latest` that would free a large outcome, each as the ID of its
    /// origin's first unfinished write.
    pub fn floors_above_large_outcomes(&self, latest: &LatestFloors) -> Vec<RequestId> {
        if self.bytes.of(SizeClass::Large) == 0 {
            return Vec::new();
        }
        let next_origin = |origin: &u64| {
            let first = below(origin.checked_add(1)?, 0).start;
            Some(self.by_id.range(first..).next()?.0.origin)
        };
        let origins =
            std::iter::successors(self.by_id.keys().next().map(|id| id.origin), next_origin);
        let useful = origins.filter_map(|origin| {
            let ids = below(origin, *latest.0.get(&origin)?);
            let mut entries = self.by_id.range(ids.clone());
            let has_large = entries.any(|(_, entry)| entry.class() == SizeClass::Large);
            has_large.then_some(ids.end)
        });
        useful.collect()
    }

    /// Records a request that log entry `index` has applied, and drops the outcomes below its
    /// floor. Returns the entry for [`Self::store`].
    pub fn record(&mut self, index: u64, mut request: DedupEntry) -> DedupEntry {
        let dropped = self.by_id.range(below(request.id.origin, request.floor));
        match dropped.map(|(_, entry)| entry.deadline.0).max() {
            Some(_) if active(Mutant::FloorExpiresEarly) => {}
            Some(deadline) => request.deadline = request.deadline.max(deadline),
            None => request.floor = 0,
        }
        self.add(index, &request);
        request
    }

    /// Like [`Self::record`], but for a floor that arrives without a write. `first` is the origin's
    /// first unfinished write. Returns `None` if there is nothing to drop.
    pub fn record_floor(&mut self, index: u64, first: RequestId) -> Option<DedupEntry> {
        let mut dropped = self.by_id.range(below(first.origin, first.number));
        let entry = DedupEntry {
            id: *dropped.next_back()?.0,
            floor: first.number,
            ..Default::default()
        };
        Some(self.record(index, entry))
    }

    /// Writes the entries that log entry `index` has recorded as one engine row, and deletes the
    /// rows that are no longer needed.
    pub fn store(
        &mut self,
        group: GroupId,
        index: u64,
        entries: Vec<DedupEntry>,
        batch: &mut Batch,
    ) {
        let mut entries = entries.into_iter();
        if let Some(first) = entries.next() {
            let row = DedupEntry {
                more: entries.collect(),
                ..first
            };
            let key = request_key(group, index);
            batch.put(ColumnFamily::State, key, row.encode_to_vec());
        }
        self.delete_unused_rows(group, batch);
    }

    /// Adds the entries of an engine row in memory only. Rows must be loaded in order.
    pub fn load(&mut self, index: u64, row: DedupEntry) {
        for entry in std::iter::once(&row).chain(&row.more) {
            self.add(index, entry);
        }
    }

    fn add(&mut self, row: u64, request: &DedupEntry) {
        let id = request.id;
        *self.rows.entry(row).or_default() += 1;
        while let Some((&dropped, _)) = self.by_id.range(below(id.origin, request.floor)).next() {
            self.remove(dropped);
        }
        self.remove(id);
        let entry = Entry {
            row,
            deadline: HlcTimestamp(request.deadline),
            floor: request.floor,
            // The outcome is a slice of the command, and would keep the whole command in memory.
            outcome: Bytes::copy_from_slice(&request.outcome),
        };
        self.bytes.add(entry.class(), entry.bytes());
        self.by_deadline.insert((entry.deadline, id));
        if entry.floor > 0 {
            self.floors.insert((id.origin, entry.floor, id.number));
        }
        self.by_id.insert(id, entry);
    }

    fn remove(&mut self, id: RequestId) {
        let Some(entry) = self.by_id.remove(&id) else {
            return;
        };
        self.bytes.subtract(entry.class(), entry.bytes());
        self.by_deadline.remove(&(entry.deadline, id));
        self.floors.remove(&(id.origin, entry.floor, id.number));
        if let Some(entries) = self.rows.get_mut(&entry.row) {
            *entries -= 1;
            if *entries == 0 {
                self.rows.remove(&entry.row);
                self.unused_rows.push(entry.row);
            }
        }
    }

    fn delete_unused_rows(&mut self, group: GroupId, batch: &mut Batch) {
        for row in self.unused_rows.drain(..) {
            batch.delete(ColumnFamily::State, request_key(group, row));
        }
    }

    /// Returns the dedup rows that the child of a split starts with: the unexpired entries, packed
    /// into few rows. The table does not record which item a request wrote, so both partitions keep
    /// all entries.
    pub fn inherited(&self, time: HlcTimestamp) -> Vec<(u64, DedupEntry)> {
        let mut rows: Vec<(u64, DedupEntry)> = Vec::new();
        for (id, entry) in self.by_id.iter().filter(|(_, it)| it.deadline >= time) {
            let entry = DedupEntry {
                id: *id,
                deadline: entry.deadline.0,
                floor: if active(Mutant::FloorsLostAtSplit) {
                    0
                } else {
                    entry.floor
                },
                outcome: entry.outcome.clone(),
                more: Vec::new(),
            };
            match rows.last_mut() {
                Some((_, row)) if row.more.len() + 1 < IDS_PER_ROW => row.more.push(entry),
                last => {
                    let number = last.map_or(0, |(number, _)| *number + 1);
                    rows.push((number, entry));
                }
            }
        }
        rows
    }

    /// Evicts the entries whose deadline is before `time`.
    pub fn evict_expired(&mut self, group: GroupId, time: HlcTimestamp, batch: &mut Batch) {
        while let Some(&(deadline, id)) = self.by_deadline.first()
            && (deadline < time || active(Mutant::ForgetsRequestIds))
        {
            self.remove(id);
        }
        self.delete_unused_rows(group, batch);
    }
}

#[cfg(test)]
mod tests;
