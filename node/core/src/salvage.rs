//! Rebuilds the latest state of every replica on a disk, without a quorum and without changing the
//! disk. See `docs/architecture/corruption.md`.
//!
//! Each log is applied to its end, because an acknowledged entry may not be marked as committed.
//! The result may therefore also contain writes whose clients never got a response.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use prost::Message;
use raft::eraftpb::HardState;

use crate::consensus::{GroupLog, RaftGroup};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::leaderless::{journaled_writes, stored_ranges};
use crate::meta::MetaState;
use crate::meta_replica::Metadata;
use crate::partition::command::ReplicaState;
use crate::partition::{Effects, Partition};
use crate::replica::recover::{
    Error, KeptRows, initial_state, raft_logs, read_metadata, read_states,
};
use crate::store::{self, Batch, ColumnFamily, KeyRange, Op, Reader, RecoveredLog, Visitor};
use crate::time::Now;

/// A replica on a disk, after its log was applied.
#[derive(Clone, PartialEq, Message)]
pub struct SurvivingReplica {
    /// With `end`, its range of row keys.
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
    /// With `index`, its last entry. A split's child continues the numbers of its parent.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    #[prost(uint64, tag = "4")]
    pub index: u64,
    /// The HLC timestamp of its last change, or 0 if that is not known.
    #[prost(uint64, tag = "5")]
    pub timestamp: u64,
    /// The nodes of its voters. During a joint change, `outgoing` has those of the old ones.
    #[prost(uint64, repeated, tag = "6")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "7")]
    pub outgoing: Vec<u64>,
    /// Its log was read, so it has every entry that it has acknowledged.
    #[prost(bool, tag = "8")]
    pub has_log: bool,
}

impl SurvivingReplica {
    fn of(state: &ReplicaState, has_log: bool) -> SurvivingReplica {
        let nodes = |replicas: &[u64]| {
            let locations = state.locations.iter();
            let own = locations.filter(|location| replicas.contains(&location.replica));
            own.map(|location| location.node).collect()
        };
        SurvivingReplica {
            start: state.start.clone(),
            end: state.end.clone(),
            term: state.applied_term,
            index: state.applied_index,
            timestamp: state.timestamp,
            voters: nodes(&state.voters),
            outgoing: nodes(&state.voters_outgoing),
            has_log,
        }
    }
}

/// An engine with later writes in memory. It cannot scan in reverse.
pub struct Overlay<'a> {
    base: &'a (dyn Reader + Sync),
    rows: BTreeMap<(ColumnFamily, Bytes), Option<Bytes>>,
    deleted: Vec<KeyRange>,
}

fn contains(range: &KeyRange, column_family: ColumnFamily, key: &[u8]) -> bool {
    range.column_family == column_family
        && *range.start <= *key
        && (range.end.is_empty() || *key < *range.end)
}

impl Overlay<'_> {
    fn write(&mut self, batch: Batch) {
        for op in batch.ops {
            match op {
                Op::Put {
                    column_family,
                    key,
                    value,
                } => drop(self.rows.insert((column_family, key), Some(value))),
                Op::Delete { column_family, key } => {
                    self.rows.insert((column_family, key), None);
                }
                Op::DeleteRange(range) => {
                    let keys: Vec<Bytes> = self.written(&range).map(|it| it.0.clone()).collect();
                    for key in keys {
                        self.rows.remove(&(range.column_family, key));
                    }
                    // No read of a replica's state needs the trimmed change logs.
                    if range.column_family != ColumnFamily::ChangeLog {
                        self.deleted.push(range);
                    }
                }
            }
        }
    }

    /// Returns the rows of a range that the logs have written. A deleted row has no value.
    pub fn written<'s>(
        &'s self,
        range: &'s KeyRange,
    ) -> impl Iterator<Item = (&'s Bytes, Option<&'s Bytes>)> {
        let first = Bound::Included((range.column_family, range.start.clone()));
        let rows = self.rows.range((first, Bound::Unbounded));
        let rows = rows.take_while(|((family, key), _)| contains(range, *family, key));
        rows.map(|((_, key), value)| (key, value.as_ref()))
    }

    fn is_deleted(&self, column_family: ColumnFamily, key: &[u8]) -> bool {
        let mut deleted = self.deleted.iter();
        deleted.any(|range| contains(range, column_family, key))
    }
}

impl Reader for Overlay<'_> {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> store::Result<Option<Bytes>> {
        match self.rows.get(&(column_family, Bytes::copy_from_slice(key))) {
            Some(value) => Ok(value.clone()),
            None if self.is_deleted(column_family, key) => Ok(None),
            None => self.base.get(column_family, key),
        }
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> store::Result<()> {
        if reverse {
            return Err(store::Error::Failed("cannot scan in reverse".to_owned()));
        }
        let (mut written, mut goes_on) = (self.written(range).peekable(), true);
        self.base.scan(range, false, &mut |key, value| {
            let mut is_hidden = self.is_deleted(range.column_family, key);
            while goes_on && let Some((own, value)) = written.next_if(|(own, _)| own[..] <= *key) {
                is_hidden |= own == key;
                goes_on = value.is_none_or(|value| visit(own, value));
            }
            goes_on = goes_on && (is_hidden || visit(key, value));
            goes_on
        })?;
        for (key, value) in written {
            goes_on = goes_on && value.is_none_or(|value| visit(key, value));
        }
        Ok(())
    }
}

/// The state of a disk after its logs were applied.
pub struct Replayed<'a> {
    pub rows: Overlay<'a>,
    /// The replicas of partitions, in key order.
    pub replicas: Vec<SurvivingReplica>,
    /// The replica of the metadata, if the disk has one.
    pub metadata: Option<(SurvivingReplica, MetaState)>,
    /// What could not be read, as sentences.
    pub problems: Vec<String>,
}

/// Applies the logs of a disk to its engine, in memory.
pub fn replay<'a>(engine: &'a (dyn Reader + Sync), logs: &[RecoveredLog]) -> Replayed<'a> {
    let mut replayed = Replayed {
        rows: Overlay {
            base: engine,
            rows: BTreeMap::new(),
            deleted: Vec::new(),
        },
        replicas: Vec::new(),
        metadata: None,
        problems: Vec::new(),
    };
    if let Err(error) = replayed.replay_groups(logs) {
        let problem = format!(
            "the states of its replicas cannot be read: {}",
            cause(&error)
        );
        replayed.problems.push(problem);
        // The metadata is in other files, and says which ranges the node had.
        let metadata = ReplicaState {
            group: GroupId::META.0,
            ..ReplicaState::default()
        };
        let _ = replayed.replay_group(metadata, None);
    }
    if let Err(error) = replayed.replay_journals(logs) {
        let problem = format!("its leaderless replicas cannot be read: {}", cause(&error));
        replayed.problems.push(problem);
    }
    replayed.replicas.sort_by(|a, b| a.start.cmp(&b.start));
    replayed
}

fn cause(error: &Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string)
}

/// Returns a Raft group in which the whole log is committed, or `None` if the log does not continue
/// the state.
fn committed_group(state: &ReplicaState, log: &RecoveredLog) -> Option<RaftGroup> {
    let applied = (state.applied_index, state.applied_term);
    let skipped = usize::try_from(applied.0.checked_sub(log.base.0)?).ok()?;
    let term = match skipped.checked_sub(1) {
        Some(at) => log.entries.get(at).map(|entry| entry.term),
        None => Some(log.base.1),
    };
    // Otherwise the engine has a snapshot that is later than the log.
    let entries = if term == Some(applied.1) {
        log.entries[skipped..].to_vec()
    } else {
        Vec::new()
    };
    let hard_state = HardState {
        term: log.hard_state.term.max(applied.1),
        commit: applied.0 + entries.len() as u64,
        ..HardState::default()
    };
    let log = GroupLog::new(applied, entries, hard_state, state.conf_state(), applied);
    let locations = state.locations.iter();
    let members = locations.map(|it| (ReplicaId(it.replica), NodeId(it.node)));
    let (id, replica) = (state.group(), ReplicaId(state.replica));
    RaftGroup::new(id, replica, log, members.collect(), 0, true, Now::default()).ok()
}

impl Replayed<'_> {
    /// Adds the leaderless replicas, which have no term and no voters.
    fn replay_journals(&mut self, logs: &[RecoveredLog]) -> Result<(), Error> {
        self.rows.write(journaled_writes(logs)?);
        for (range, has_log) in stored_ranges(&self.rows, logs)? {
            self.replicas.push(SurvivingReplica {
                start: range.start,
                end: range.end,
                has_log,
                ..SurvivingReplica::default()
            });
        }
        Ok(())
    }

    fn replay_groups(&mut self, logs: &[RecoveredLog]) -> Result<(), Error> {
        let logs: BTreeMap<_, _> = raft_logs(logs).map(|log| (log.replica, log)).collect();
        let mut states = read_states(&self.rows)?;
        for log in logs.values() {
            match initial_state(log) {
                Ok(Some(mut state)) => {
                    state.replica = log.replica.0;
                    (state.applied_index, state.applied_term) = (1, 1);
                    states.entry(log.replica).or_insert(state);
                }
                Ok(None) => {}
                Err(error) => {
                    let id = log.replica.0;
                    let problem = format!("the log of replica {id} cannot be read: {error}");
                    self.problems.push(problem);
                }
            }
        }
        let mut states: VecDeque<ReplicaState> = states.into_values().collect();
        while let Some(state) = states.pop_front() {
            let (id, log) = (state.group, logs.get(&ReplicaId(state.replica)).copied());
            let known = SurvivingReplica::of(&state, false);
            match self.replay_group(state, log) {
                Ok(children) => states.extend(children),
                Err(error) => {
                    let problem =
                        format!("the log of group {id} was not applied: {}", cause(&error));
                    self.problems.push(problem);
                    self.replicas
                        .extend((id != GroupId::META.0).then_some(known));
                }
            }
        }
        Ok(())
    }

    /// Applies the log of one replica. Returns the states of the children of its splits.
    fn replay_group(
        &mut self,
        state: ReplicaState,
        log: Option<&RecoveredLog>,
    ) -> Result<Vec<ReplicaState>, Error> {
        let mut group = log.and_then(|log| committed_group(&state, log));
        let has_log = group.is_some();
        let last = group.as_ref().map_or(0, RaftGroup::last_index);
        let entries = log.map_or(&[][..], |log| &log.entries);
        let entries = entries
            .iter()
            .filter(|it| (state.applied_index + 1..=last).contains(&it.index));
        let entries: Vec<_> = entries.cloned().collect();
        let mut fx = Effects::default();
        if state.group() == GroupId::META {
            let records = read_metadata(&self.rows, &state)?;
            let mut metadata = Metadata::new(state, records);
            if let Some(group) = &mut group {
                metadata.apply(
                    group,
                    &entries,
                    &mut fx.batch,
                    Now::default(),
                    &mut Vec::new(),
                )?;
            }
            let replica = SurvivingReplica::of(&metadata.replica, has_log);
            self.metadata = Some((replica, metadata.state)).filter(|it| it.1.is_loaded());
            return Ok(Vec::new());
        }
        let mut partition = Partition::new(KeptRows::read(&self.rows, &state)?.with(state));
        if let Some(group) = &mut group {
            partition.apply(group, &entries, &mut fx)?;
        }
        self.rows.write(fx.batch);
        let state = &partition.state;
        if state.start < state.end && !state.emptied {
            self.replicas.push(SurvivingReplica::of(state, has_log));
        }
        Ok(fx.split_children.into_iter().map(|it| it.state).collect())
    }
}

/// Returns a key after `start` from which a range can be read again, or its end. `start` itself
/// must not be readable. The engine does not say where a bad block ends, so this bisects.
pub fn skip_unreadable(reader: &dyn Reader, range: &KeyRange) -> Bytes {
    /// Longer keys are skipped together with all others that begin alike.
    const KEY_BYTES: usize = 256;
    let padded = |key: &[u8]| -> Vec<u8> {
        let bytes = key.iter().copied().chain(std::iter::repeat(0));
        bytes.take(KEY_BYTES).collect()
    };
    let (mut bad, mut good) = (padded(&range.start), range.end.clone());
    loop {
        let middle = midpoint(&bad, &padded(&good));
        if middle <= bad || middle <= range.start {
            return good;
        }
        let rest = KeyRange {
            start: middle.clone().into(),
            ..range.clone()
        };
        match reader.scan(&rest, false, &mut |_, _| false) {
            Ok(()) => good = rest.start,
            Err(_) => bad = middle,
        }
    }
}

/// Returns the mean of two big-endian numbers of the same length, rounded down.
fn midpoint(a: &[u8], b: &[u8]) -> Vec<u8> {
    let (mut sum, mut carry) = (vec![0; a.len()], 0);
    for at in (0..a.len()).rev() {
        let digit = u16::from(a[at]) + u16::from(b[at]) + u16::from(carry);
        [carry, sum[at]] = digit.to_be_bytes();
    }
    for digit in &mut sum {
        (*digit, carry) = (carry << 7 | *digit >> 1, *digit & 1);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Store as _;
    use crate::store::memory::MemoryStore;

    fn data(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange {
            column_family: ColumnFamily::Data,
            start: start.into(),
            end: end.into(),
        }
    }

    fn store_with(keys: &[&'static str]) -> MemoryStore {
        let (store, mut batch) = (MemoryStore::default(), Batch::default());
        for key in keys {
            batch.put(ColumnFamily::Data, *key, "old");
        }
        store.write(&batch).unwrap();
        store
    }

    fn read(reader: &dyn Reader, range: &KeyRange, limit: usize) -> String {
        let mut found = Vec::new();
        let scanned = reader.scan(range, false, &mut |key, value| {
            found.push(String::from_utf8([key, b"=", value].concat()).unwrap());
            found.len() < limit
        });
        scanned.unwrap();
        found.join(" ")
    }

    #[test]
    fn the_overlay_hides_and_adds_rows() {
        let store = store_with(&["b", "c", "d", "e", "f"]);
        let (mut rows, mut batch) = (replay(&store, &[]).rows, Batch::default());
        for key in ["a", "c", "da", "g"] {
            batch.put(ColumnFamily::Data, key, "new");
        }
        batch.delete(ColumnFamily::Data, "b");
        batch.delete_range(data("d", "f"));
        batch.put(ColumnFamily::Data, "e", "new");
        rows.write(batch);
        let all = "a=new c=new e=new f=old g=new";
        assert_eq!(read(&rows, &data("", ""), 9), all);
        assert_eq!(read(&rows, &data("b", "g"), 2), "c=new e=new");
    }

    #[test]
    fn reading_continues_right_after_a_bad_block() {
        let store = store_with(&["a", "bb1", "bb2", "bb3", "c"]);
        store.corrupt(data("bb1", "bb3"));
        let start = skip_unreadable(&store, &data("b", "z"));
        let rest = KeyRange {
            start,
            ..data("", "z")
        };
        assert!(read(&store, &rest, 9).ends_with("c=old"));
        assert!(rest.start < "bb4");
    }

    #[test]
    fn undecodable_bootstrap_entry_is_a_problem() {
        let entry = raft::eraftpb::Entry {
            index: 1,
            data: crate::stored::fixtures::GARBAGE,
            ..Default::default()
        };
        let log = RecoveredLog {
            replica: ReplicaId(1),
            hard_state: HardState::default(),
            base: (0, 0),
            entries: vec![entry],
        };
        assert_eq!(replay(&store_with(&[]), &[log]).problems.len(), 1);
    }
}
