//! Combines the index updates that a reactor sends to one index partition, whichever partitions of
//! the table they come from. Each request costs its receiver a Raft entry.
//!
//! As in Nagle's algorithm (RFC 896), an update leaves at once unless a request to its partition is
//! in flight. An idle index therefore gets no later, and a busy one gets larger requests.
//!
//! Invariant: a request has the earliest deadline of its updates, and their common result.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;

use bytes::Bytes;
use kv_model::encoding::record::Record;

use super::entries::{ENTRIES_BYTES, ENTRIES_MAX, entries_to};
use crate::api::{Entries, Entry, Operation};
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};

/// The updates that become one request.
#[derive(Debug)]
pub(in crate::changefeed) struct Combined {
    table: u64,
    entries: BTreeMap<Bytes, Entry>,
    bytes: usize,
    /// The tokens of the updates.
    pub tokens: Vec<u64>,
    /// In monotonic µs.
    pub deadline_us: u64,
}

impl Combined {
    pub fn take_operation(&mut self) -> Operation {
        let entries = std::mem::take(&mut self.entries).into_values();
        entries_to(self.table, entries.collect())
    }
}

/// The updates that wait, and the requests in flight.
#[derive(Debug, Default)]
pub(in crate::changefeed) struct Outgoing {
    waiting: BTreeMap<GroupId, Combined>,
    /// The partitions whose updates wait for the request with this token.
    busy: BTreeMap<GroupId, u64>,
    /// By the token of a request: its partition, and the tokens of its updates.
    sent: BTreeMap<u64, (GroupId, Vec<u64>)>,
    /// Whether an update may have become ready.
    has_changed: bool,
}

fn version(entry: &Entry) -> u64 {
    Record::parse(&entry.record).map_or(0, |record| record.clock)
}

impl Outgoing {
    /// Adds an update. Returns the earlier updates if they must leave to make room for it.
    #[must_use]
    pub fn add(
        &mut self,
        to: GroupId,
        update: Entries,
        token: u64,
        deadline_us: u64,
    ) -> Option<Combined> {
        let sizes = update
            .entries
            .iter()
            .map(|it| it.row.len() + it.record.len());
        let bytes: usize = sizes.sum();
        let is_full = self.waiting.get(&to).is_some_and(|it| {
            it.entries.len() + update.entries.len() > ENTRIES_MAX
                || it.bytes + bytes > ENTRIES_BYTES
        });
        let full = is_full.then(|| self.waiting.remove(&to)).flatten();
        let combined = self.waiting.entry(to).or_insert_with(|| Combined {
            table: update.table,
            entries: BTreeMap::new(),
            bytes: 0,
            tokens: Vec::new(),
            deadline_us,
        });
        combined.bytes += bytes;
        combined.tokens.push(token);
        combined.deadline_us = combined.deadline_us.min(deadline_us);
        for entry in update.entries {
            match combined.entries.entry(entry.row.clone()) {
                Slot::Vacant(slot) => drop(slot.insert(entry)),
                // The receiver compares an entry only with the stored one. After a split or a
                // retry, the older version can be the later update.
                Slot::Occupied(mut slot) => {
                    let is_newer = version(&entry) > version(slot.get());
                    if is_newer && !active(Mutant::CombinedUpdateKeepsFirstEntry) {
                        slot.insert(entry);
                    }
                }
            }
        }
        self.has_changed = true;
        full
    }

    /// Removes the updates for the partitions that have no request in flight.
    pub fn take_ready(&mut self) -> Vec<(GroupId, Combined)> {
        if !std::mem::take(&mut self.has_changed) {
            return Vec::new();
        }
        let is_ready = |to: &GroupId, _: &mut Combined| !self.busy.contains_key(to);
        self.waiting.extract_if(.., is_ready).collect()
    }

    /// Records the request with `token`, which carries the updates with `tokens`.
    pub fn on_sent(&mut self, to: GroupId, token: u64, tokens: Vec<u64>) {
        self.busy.insert(to, token);
        self.sent.insert(token, (to, tokens));
    }

    /// Returns the tokens of a request's updates, or `None` if the request is not from here.
    pub fn on_response(&mut self, token: u64) -> Option<Vec<u64>> {
        let (to, tokens) = self.sent.remove(&token)?;
        if self.busy.get(&to) == Some(&token) {
            self.busy.remove(&to);
            self.has_changed = true;
        }
        Some(tokens)
    }

    /// Stops waiting for the requests in flight, so that a lost one delays no other for long.
    pub fn tick(&mut self) {
        self.busy.clear();
        self.has_changed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::encode_tombstone;
    use crate::time::HlcTimestamp;

    const TO: GroupId = GroupId(7);

    fn update(rows: impl IntoIterator<Item = (u16, u64)>) -> Entries {
        let entry = |(row, version): (u16, u64)| Entry {
            row: row.to_be_bytes().to_vec().into(),
            record: encode_tombstone(HlcTimestamp(version)),
            ..Default::default()
        };
        let entries = rows.into_iter().map(entry).collect();
        Entries { table: 3, entries }
    }

    #[test]
    fn updates_wait_only_while_a_request_is_in_flight() {
        let mut outgoing = Outgoing::default();
        assert!(outgoing.add(TO, update([(1, 5)]), 10, 900).is_none());
        assert_eq!(outgoing.take_ready().len(), 1);
        outgoing.on_sent(TO, 11, vec![10]);
        assert!(
            outgoing
                .add(TO, update([(1, 7), (2, 3)]), 12, 950)
                .is_none()
        );
        assert!(
            outgoing
                .add(TO, update([(1, 6), (2, 4)]), 13, 940)
                .is_none()
        );
        assert!(outgoing.take_ready().is_empty());

        assert_eq!(outgoing.on_response(11), Some(vec![10]));
        let (_, mut combined) = outgoing.take_ready().remove(0);
        assert_eq!(
            (&combined.tokens[..], combined.deadline_us),
            (&[12, 13][..], 940)
        );
        let newest = Operation::Entries(update([(1, 7), (2, 4)]));
        assert_eq!(combined.take_operation(), newest);
    }

    #[test]
    fn neither_a_full_request_nor_a_tick_waits() {
        let mut outgoing = Outgoing::default();
        outgoing.on_sent(TO, 1, Vec::new());
        let large = || update((0..ENTRIES_MAX as u16).map(|row| (row, 1)));
        assert!(outgoing.add(TO, large(), 2, 0).is_none());
        assert_eq!(outgoing.add(TO, large(), 3, 0).unwrap().tokens, [2]);
        outgoing.tick();
        assert_eq!(outgoing.take_ready()[0].1.tokens, [3]);
    }
}
