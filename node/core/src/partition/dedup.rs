//! The dedup table: the IDs and outcomes of applied requests. A retry gets the original response
//! and is not applied again.
//!
//! An ID is evicted only after the partition's HLC has passed the request's deadline. No command of
//! that request can be applied after that, so an `ADD` never counts twice. The table is part of the
//! replicated state: it is stored in the engine, and snapshots and splits carry it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use prost::Message;

use super::command::{DedupEntry, request_key};
use crate::admission::{ClassBytes, MemoryKind};
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::store::{Batch, ColumnFamily};
use crate::time::HlcTimestamp;
use crate::wire::RequestId;

/// The size of the table, in bytes, at which a leader throttles writes.
const BYTES_MAX: usize = 64 << 20;
/// The estimated memory overhead per ID, in bytes.
const ID_BYTES: usize = 120;
/// The maximum number of inherited IDs that share one engine row.
const IDS_PER_ROW: usize = 256;

/// The dedup table of one partition.
#[derive(Debug, Default)]
pub struct DedupTable {
    by_id: BTreeMap<RequestId, (HlcTimestamp, Bytes)>,
    /// The log index, ID and deadline of each request, in apply order.
    order: VecDeque<(u64, RequestId, HlcTimestamp)>,
    bytes: ClassBytes,
    /// The number and bytes of the oldest requests that the leader has found to be expired.
    expired: (usize, usize),
}

impl DedupTable {
    pub fn get(&self, id: &RequestId) -> Option<&Bytes> {
        self.by_id.get(id).map(|(_, outcome)| outcome)
    }

    /// Returns whether the table exceeds `bytes` bytes and both its oldest and its newest request
    /// have expired.
    pub fn is_stale(&self, time: HlcTimestamp, bytes: usize) -> bool {
        let ends = [self.order.front(), self.order.back()];
        let mut ends = ends.into_iter().flatten();
        self.bytes.total() > bytes
            && ends.all(|(.., deadline)| *deadline < time)
            && !active(Mutant::DedupTableStaysFull)
    }

    /// Returns whether the oldest request has expired.
    pub fn has_expired(&self, time: HlcTimestamp) -> bool {
        let oldest = self.order.front();
        oldest.is_some_and(|(.., deadline)| *deadline < time)
    }

    /// Returns the estimated memory of the table, in bytes.
    pub fn bytes(&self) -> ClassBytes {
        self.bytes
    }

    /// Returns whether a leader must throttle writes at `time`. Expired IDs do not count, because
    /// it takes a write to evict them promptly.
    pub fn is_full(&mut self, time: HlcTimestamp, ids_max: usize) -> bool {
        let is_over = |ids: usize, bytes: usize| ids >= ids_max || bytes >= BYTES_MAX;
        if !is_over(self.order.len(), self.bytes.total()) {
            return false;
        }
        while let Some((_, id, deadline)) = self.order.get(self.expired.0)
            && *deadline < time
            && !active(Mutant::DedupTableStaysFull)
        {
            self.expired.0 += 1;
            self.expired.1 += self.bytes_of(id);
        }
        let (ids, bytes) = self.expired;
        is_over(self.order.len() - ids, self.bytes.total() - bytes)
    }

    fn bytes_of(&self, id: &RequestId) -> usize {
        self.get(id).map_or(0, |outcome| ID_BYTES + outcome.len())
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Records the requests that log entry `index` applied.
    pub fn insert(&mut self, group: GroupId, index: u64, entry: DedupEntry, batch: &mut Batch) {
        batch.put(
            ColumnFamily::State,
            request_key(group, index),
            entry.encode_to_vec(),
        );
        self.load(index, entry);
    }

    /// Adds the requests of an engine row in memory only.
    pub fn load(&mut self, index: u64, entry: DedupEntry) {
        let DedupEntry {
            id,
            deadline,
            outcome,
            more,
        } = entry;
        // Copy the outcome. It is a slice of the command and would keep the whole command in
        // memory.
        let outcome = Bytes::copy_from_slice(&outcome);
        let class = MemoryKind::Dedup.class_of(outcome.len());
        self.bytes.add(class, ID_BYTES + outcome.len());
        self.order.push_back((index, id, HlcTimestamp(deadline)));
        self.by_id.insert(id, (HlcTimestamp(deadline), outcome));
        for inherited in more {
            self.load(index, inherited);
        }
    }

    /// Returns the dedup rows that the child of a split starts with: the unexpired requests, packed
    /// into few rows. The table does not record which item a request wrote, so both partitions keep
    /// all requests.
    pub fn inherited(&self, time: HlcTimestamp) -> Vec<(u64, DedupEntry)> {
        let mut rows: Vec<(u64, DedupEntry)> = Vec::new();
        for (_, id, deadline) in &self.order {
            let Some((_, outcome)) = self.by_id.get(id).filter(|_| *deadline >= time) else {
                continue;
            };
            let entry = DedupEntry {
                id: *id,
                deadline: deadline.0,
                outcome: outcome.clone(),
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

    /// Evicts the oldest IDs whose deadline is before `time`.
    pub fn evict_expired(&mut self, group: GroupId, time: HlcTimestamp, batch: &mut Batch) {
        while let Some(&(index, id, deadline)) = self.order.front() {
            if deadline >= time && !active(Mutant::ForgetsRequestIds) {
                break;
            }
            self.order.pop_front();
            let bytes = self.bytes_of(&id);
            self.by_id.remove(&id);
            let class = MemoryKind::Dedup.class_of(bytes.saturating_sub(ID_BYTES));
            self.bytes.subtract(class, bytes);
            if self.expired.0 > 0 {
                self.expired.0 -= 1;
                self.expired.1 -= bytes;
            }
            if self.order.front().is_none_or(|(next, ..)| *next != index) {
                batch.delete(ColumnFamily::State, request_key(group, index));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(7);

    fn dedup_entry(number: u64, deadline: u64, outcome: &Bytes) -> DedupEntry {
        DedupEntry {
            id: RequestId { origin: 1, number },
            deadline,
            outcome: outcome.clone(),
            more: Vec::new(),
        }
    }

    /// Returns a table of requests with these deadlines.
    fn table(deadlines: impl IntoIterator<Item = u64>, outcome: &Bytes) -> DedupTable {
        let mut table = DedupTable::default();
        for (number, deadline) in (1..).zip(deadlines) {
            table.load(number, dedup_entry(number, deadline, outcome));
        }
        table
    }

    #[test]
    fn expired_requests_do_not_count_as_full() {
        let nothing = Bytes::new();
        let mut table = table([5, 5, 9, 6], &nothing);
        assert!(!table.is_full(HlcTimestamp(1), 5) && table.is_full(HlcTimestamp(5), 4));
        assert!(
            !table.is_full(HlcTimestamp(6), 4),
            "two requests have expired"
        );
        assert!(table.is_full(HlcTimestamp(6), 2));
        // Eviction stops at the third request, whose deadline has not passed.
        assert!(table.is_full(HlcTimestamp(8), 2));
        let mut batch = Batch::default();
        table.insert(GROUP, 5, dedup_entry(5, 20, &nothing), &mut batch);
        table.evict_expired(GROUP, HlcTimestamp(8), &mut batch);
        assert_eq!(table.len(), 3);
        assert!(table.is_full(HlcTimestamp(8), 3) && !table.is_full(HlcTimestamp(10), 3));
        table.evict_expired(GROUP, HlcTimestamp(30), &mut batch);
        assert!(table.is_empty() && table.bytes.total() == 0 && table.expired == (0, 0));
    }

    #[test]
    fn stale_after_first_and_last_deadline() {
        let table = table([5, 20, 9], &Bytes::new());
        let is_stale = |time| table.is_stale(HlcTimestamp(time), 3 * ID_BYTES - 1);
        assert!(!is_stale(5) && !is_stale(9) && is_stale(10));
        assert!(!table.is_stale(HlcTimestamp(10), 3 * ID_BYTES));
    }

    #[test]
    fn large_outcomes_fill_table_until_expiry() {
        let large = Bytes::from(vec![0_u8; 1 << 20]);
        let mut table = table([5; 64], &large);
        assert!(table.is_full(HlcTimestamp(5), usize::MAX));
        assert!(!table.is_full(HlcTimestamp(6), usize::MAX));
    }

    #[test]
    fn outcome_does_not_retain_command_buffer() {
        let command = Bytes::from(vec![0_u8; 1 << 20]);
        let table = table([5], &command.slice(..8));
        let kept = table.get(&RequestId {
            origin: 1,
            number: 1,
        });
        let within = command.as_ptr_range().contains(&kept.unwrap().as_ptr());
        assert!(!within);
    }
}
