//! The in-memory log of a replica, which implements the `Storage` trait of raft-rs.
//!
//! All entries after the truncation point stay in memory. They are few, because the log is
//! truncated after each flush of the storage engine. The log on disk is read only at startup.

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

/// The capacity that an empty buffer of entries may keep. A node has thousands of idle replicas.
pub(super) const SPARE_ENTRIES: usize = 64;

/// Entries `base.0 + 1 ..= last`, the hard state and the membership.
#[derive(Debug, Default)]
pub struct GroupLog {
    /// The index and term of the entry before the first one.
    base: (u64, u64),
    entries: VecDeque<Entry>,
    bytes: usize,
    hard_state: HardState,
    conf_state: ConfState,
    /// The index and term of the last applied entry, which a new snapshot would have.
    applied: (u64, u64),
    /// The index before the first entry of the replica's catch-up log, if it has one.
    pub catch_up_base: Option<u64>,
}

impl GroupLog {
    /// Returns the memory that an entry uses in the log, in bytes.
    pub fn size(entry: &Entry) -> usize {
        entry.data.len() + entry.context.len() + 48
    }

    pub fn new(
        base: (u64, u64),
        entries: Vec<Entry>,
        hard_state: HardState,
        conf_state: ConfState,
        applied: (u64, u64),
    ) -> Self {
        let mut entries: VecDeque<Entry> = entries.into();
        let mut base = base;
        // The first entry is the bootstrap entry of an initial member. Drop it, because a learner
        // cannot start from it and must receive a snapshot.
        if base.0 == 0 && applied.0 > 0 {
            if let Some(first) = entries.pop_front() {
                base = (first.index, first.term);
            }
        }
        let bytes = entries.iter().map(Self::size).sum();
        GroupLog {
            base,
            entries,
            bytes,
            hard_state,
            conf_state,
            applied,
            catch_up_base: None,
        }
    }

    pub fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    pub fn base(&self) -> (u64, u64) {
        self.base
    }

    /// The index before the first entry that this replica can send, from memory or from the engine.
    pub fn retained_base(&self) -> u64 {
        self.base.0.min(self.catch_up_base.unwrap_or(u64::MAX))
    }

    /// Returns the applied entries after `index`, which must not be below the base.
    pub fn applied_after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        let later = self.entries.iter().skip((index - self.base.0) as usize);
        later.take_while(|entry| entry.index <= self.applied.0)
    }

    /// Returns the memory that all entries use, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the index before the longest suffix of the log that fits in `entries` and `bytes`.
    pub fn index_before_suffix(&self, entries: usize, bytes: usize) -> u64 {
        let mut taken = 0;
        let last = self.entries.iter().rev().take(entries);
        let last = last.take_while(|entry| {
            taken += Self::size(entry);
            taken <= bytes
        });
        self.last() - last.count() as u64
    }

    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.last() >= first.index {
            match self.entries.pop_back() {
                Some(old) => self.bytes -= Self::size(&old),
                None => break,
            }
        }
        assert_eq!(self.last() + 1, first.index, "entries leave a gap");
        for entry in entries {
            self.bytes += Self::size(entry);
            self.entries.push_back(entry.clone());
        }
    }

    /// Whether the log contains a membership change that has not been applied.
    pub fn has_unapplied_conf_change(&self) -> bool {
        let mut later = self.entries.iter().filter(|e| e.index > self.applied.0);
        later.any(|entry| entry.get_entry_type() != EntryType::EntryNormal)
    }

    pub fn set_hard_state(&mut self, state: HardState) {
        self.hard_state = state;
    }

    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub fn set_conf_state(&mut self, state: ConfState) {
        self.conf_state = state;
    }

    pub fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    pub fn set_applied(&mut self, applied: (u64, u64)) {
        self.applied = applied;
    }

    pub fn applied(&self) -> (u64, u64) {
        self.applied
    }

    /// Resets the log to start after a snapshot with the given index and term.
    pub fn reset(&mut self, at: (u64, u64), conf_state: ConfState) {
        self.entries = VecDeque::new();
        self.bytes = 0;
        self.base = at;
        self.applied = at;
        self.conf_state = conf_state;
        self.hard_state.commit = self.hard_state.commit.max(at.0);
    }

    /// Drops the entries up to and including `index`. Returns the index and term of the last
    /// dropped entry, if any.
    pub fn truncate(&mut self, index: u64) -> Option<(u64, u64)> {
        if index <= self.base.0 || index > self.last() {
            return None;
        }
        let mut last = self.base;
        while last.0 < index {
            let entry = self.entries.pop_front()?;
            self.bytes -= Self::size(&entry);
            last = (entry.index, entry.term);
        }
        let capacity = SPARE_ENTRIES + 2 * self.entries.len();
        self.entries.shrink_to(capacity);
        self.base = last;
        Some(last)
    }
}

impl Storage for GroupLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState {
            hard_state: self.hard_state.clone(),
            conf_state: self.conf_state.clone(),
        })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        let limit = max_size.into().unwrap_or(u64::MAX);
        let from = (low - self.base.0 - 1) as usize;
        let to = (high - self.base.0 - 1) as usize;
        let mut taken = 0u64;
        let mut out = Vec::new();
        for entry in self.entries.range(from..to) {
            taken += Self::size(entry) as u64;
            if !out.is_empty() && taken > limit {
                break;
            }
            out.push(entry.clone());
        }
        Ok(out)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        if index < self.base.0 {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        match self.entries.get((index - self.base.0 - 1) as usize) {
            Some(entry) => Ok(entry.term),
            None => Err(raft::Error::Store(StorageError::Unavailable)),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        if self.applied.0 < request_index || self.applied.0 == 0 {
            return Err(raft::Error::Store(
                StorageError::SnapshotTemporarilyUnavailable,
            ));
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = self.applied;
        metadata.set_conf_state(self.conf_state.clone());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        Entry {
            index,
            term,
            ..Default::default()
        }
    }

    #[test]
    fn suffix_is_limited_by_count_and_bytes() {
        let mut log = GroupLog::default();
        assert_eq!(log.index_before_suffix(9, 1000), 0);
        log.append(&[entry(1, 1), entry(2, 1), entry(3, 1), entry(4, 1)]);
        assert_eq!(log.index_before_suffix(9, 1000), 0);
        assert_eq!(log.index_before_suffix(3, 1000), 1);
        let bytes = 2 * GroupLog::size(&entry(1, 1));
        assert_eq!(log.index_before_suffix(3, bytes), 2);
        assert_eq!(log.index_before_suffix(3, bytes - 1), 3);
    }

    #[test]
    fn truncation_releases_memory() {
        let mut log = GroupLog::default();
        log.append(&Vec::from_iter((1..=1000).map(|index| entry(index, 1))));
        log.truncate(1000);
        assert!(log.entries.capacity() < 100);
    }

    #[test]
    fn overwrites_a_suffix_and_truncates_a_prefix() {
        let mut log = GroupLog::default();
        log.append(&[entry(1, 1), entry(2, 1), entry(3, 1)]);
        log.append(&[entry(2, 2)]);
        assert_eq!((log.last(), log.term(2).unwrap()), (2, 2));
        assert_eq!(log.truncate(1), Some((1, 1)));
        assert_eq!(log.truncate(1), None);
        assert!(
            log.entries(1, 2, None, GetEntriesContext::empty(false))
                .is_err()
        );
        assert_eq!(
            log.entries(2, 3, None, GetEntriesContext::empty(false))
                .unwrap()
                .len(),
            1
        );
        assert_eq!(log.term(1).unwrap(), 1);
        log.reset((9, 4), ConfState::default());
        assert_eq!(
            (log.first_index().unwrap(), log.last(), log.bytes()),
            (10, 9, 0)
        );
    }
}
