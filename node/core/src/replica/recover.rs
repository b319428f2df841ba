//! Recovers the replicas from the engine and the Raft logs.
//!
//! The engine lacks the writes that were not flushed, so committed entries are applied again. If a
//! replica's state was never flushed, the first entry of its log provides the initial state.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::HardState;

use super::lifecycle::{Lifecycle, start_from_bootstrap_entry};
use super::metadata::{metadata_machine, start_metadata_replica};
use super::split::child::recover_split_child;
use crate::consensus::GroupLog;
use crate::context::Context;
use crate::context::io::{Fatal, Output};
use crate::context::replicas::StateMachine;
use crate::context::reservations::{RangeReservations, holds_rows};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::partition::command::{Command, CommandKind, ReplicaState, replica_ranges};
use crate::partition::committed::Unapplied;
use crate::partition::dedup::DedupTable;
use crate::partition::intents::Intents;
use crate::partition::{Partition, PartitionState};
use crate::store;
use crate::store::{ColumnFamily, KeyRange, LogWrite, Reader, RecoveredLog};
use crate::stored::{self, Undecodable};
use crate::version::NEWEST;

/// Why a reactor cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the storage engine")]
    Store(#[from] store::Error),
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// The data is intact, and a newer build can read it.
    #[error("a log begins with a command that this build does not know: run a newer build")]
    UnknownCommand,
    #[error(transparent)]
    Entry(#[from] Unapplied),
}

impl Lifecycle {
    /// Recovers the replicas that this reactor owns.
    pub fn recover(
        &mut self,
        cx: &mut Context,
        store: &dyn Reader,
        logs: &[RecoveredLog],
    ) -> Result<(), Error> {
        let mut states = read_states(store)?;
        for log in raft_logs(logs) {
            if log.base == store::METADATA_TOMBSTONE {
                self.metadata_tombstone = self.metadata_tombstone.max(Some(log.replica));
                continue;
            }
            if log.base == store::PARTITION_TOMBSTONE {
                self.replica_tombstones.insert(log.replica, cx.now.mono_us);
                continue;
            }
            match (states.remove(&log.replica), initial_state(log)?) {
                (Some(state), _) | (None, Some(state)) if !cx.owns(state.group()) => {}
                (Some(state), _) => resume(cx, state, log, store)?,
                (None, Some(initial)) => {
                    let (entries, hard_state) = (log.entries.clone(), log.hard_state.clone());
                    start_from_bootstrap_entry(cx, log.replica, initial, entries, hard_state, true);
                }
                (None, None) => drop(self.unclaimed_logs.insert(log.replica, log.clone())),
            }
        }
        for state in states.into_values() {
            if !cx.owns(state.group()) {
                continue;
            }
            let is_removed = self.metadata_tombstone >= Some(ReplicaId(state.replica));
            if state.group() == GroupId::META && state.applied_index == 1 && !is_removed {
                // Bootstrap was interrupted between writing the state and the log. The log never
                // existed, so the replica has not voted or acknowledged anything.
                let write = LogWrite {
                    replica: ReplicaId(state.replica),
                    reset: Some((1, 1)),
                    ..Default::default()
                };
                let hard_state = HardState {
                    term: 1,
                    commit: 1,
                    ..Default::default()
                };
                cx.log.push_synced(LogWrite {
                    hard_state: Some(hard_state),
                    ..write
                });
                let metadata = read_metadata(store, &state)?;
                start_metadata_replica(cx, state, metadata, false);
            } else if state.split_index > 0
                && state.split_index == state.applied_index
                && !cx.replicas.contains_key(&state.group())
                && !self
                    .replica_tombstones
                    .contains_key(&ReplicaId(state.replica))
            {
                let kept = KeptRows::read(store, &state)?;
                recover_split_child(cx, state, kept.requests, kept.intents);
            } else {
                self.leftover_states.insert(state.group(), state);
            }
        }
        Ok(())
    }
}

pub(crate) fn raft_logs(logs: &[RecoveredLog]) -> impl Iterator<Item = &RecoveredLog> {
    logs.iter()
        .filter(|log| store::root_of_log(log.replica).is_none() && log.replica < store::MARKS_LOG)
}

/// Recovers a replica that has both a log and state in the engine.
fn resume(
    cx: &mut Context,
    state: ReplicaState,
    recovered: &RecoveredLog,
    store: &dyn Reader,
) -> Result<(), Error> {
    let applied = (state.applied_index, state.applied_term);
    let RecoveredLog {
        replica,
        hard_state,
        base,
        entries,
    } = recovered.clone();
    let term_of = |index: u64| {
        if index == base.0 {
            Some(base.1)
        } else {
            entries.iter().find(|e| e.index == index).map(|e| e.term)
        }
    };
    let last = base.0 + entries.len() as u64;
    let mut hard_state = hard_state;
    let log = if applied.0 > last || applied.0 >= base.0 && term_of(applied.0) != Some(applied.1) {
        // The node crashed after it installed a snapshot and before it reset the log.
        hard_state.commit = applied.0;
        hard_state.term = hard_state.term.max(applied.1);
        cx.log.push_synced(LogWrite {
            replica,
            reset: Some(applied),
            hard_state: Some(hard_state.clone()),
            ..Default::default()
        });
        GroupLog::new(applied, Vec::new(), hard_state, state.conf_state(), applied)
    } else if applied.0 < base.0 {
        let why = format!(
            "the log of group {} begins at {}, but the engine has applied only up to {}",
            state.group,
            base.0 + 1,
            applied.0
        );
        cx.outbox
            .outputs
            .push(Output::Fatal(Fatal::Inconsistent(why)));
        return Ok(());
    } else {
        hard_state.commit = hard_state.commit.clamp(applied.0, last);
        GroupLog::new(base, entries, hard_state, state.conf_state(), applied)
    };
    let id = state.group();
    let locations = state
        .locations
        .iter()
        .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
        .collect();
    let machine = if id == GroupId::META {
        let metadata = read_metadata(store, &state)?;
        metadata_machine(&cx.config, state, metadata)
    } else {
        let partition = Partition::new(KeptRows::read(store, &state)?.with(state));
        StateMachine::Partition(Box::new(partition))
    };
    cx.add_replica(id, replica, log, locations, true, machine);
    Ok(())
}

impl RangeReservations {
    /// Recovers the reservations of the replicas on the disk. Call it once at startup, for all
    /// reactors.
    ///
    /// # Errors
    /// Fails if the engine cannot be read, or holds state that this version cannot decode.
    pub fn recovered(
        store: &dyn Reader,
        logs: &[RecoveredLog],
    ) -> Result<RangeReservations, Error> {
        let mut ranges = BTreeMap::new();
        for log in raft_logs(logs) {
            if let Some(state) = initial_state(log)? {
                ranges.insert(log.replica, (state.start, state.end));
            }
        }
        for (replica, state) in read_states(store)? {
            if holds_rows(&state) {
                ranges.insert(replica, (state.start, state.end));
            }
        }
        Ok(RangeReservations::new(ranges))
    }
}

/// Returns the state with which a Raft log begins, if its bootstrap entry is still there.
pub(crate) fn initial_state(log: &RecoveredLog) -> Result<Option<ReplicaState>, Error> {
    let Some(first) = (log.entries.first()).filter(|it| it.index == 1 && !it.data.is_empty())
    else {
        return Ok(None);
    };
    let why = "its format is unknown, or its content is malformed";
    let command = Command::decode_entry(&first.data);
    let command = command.ok_or_else(|| Undecodable::new("the first entry of a log", why))?;
    match command.kind.ok_or(Error::UnknownCommand)? {
        CommandKind::Bootstrap(state) => Ok(Some(state)),
        _ => Ok(None),
    }
}

/// The states of all replicas in the engine.
pub(crate) fn read_states(store: &dyn Reader) -> Result<BTreeMap<ReplicaId, ReplicaState>, Error> {
    let range = KeyRange {
        column_family: ColumnFamily::State,
        start: Bytes::from_static(b"r"),
        end: Bytes::from_static(b"s"),
    };
    let mut states = BTreeMap::new();
    let mut bad = None;
    store.scan(
        &range,
        false,
        &mut |_, value| match ReplicaState::decode_stored(value) {
            Ok(state) => {
                states.insert(ReplicaId(state.replica), state);
                true
            }
            Err(error) => {
                bad = Some(error);
                false
            }
        },
    )?;
    bad.map_or(Ok(states), |error| Err(error.into()))
}

/// Decodes the metadata row by row, so that it is never in memory twice.
pub(crate) fn read_metadata(
    store: &dyn Reader,
    replica: &ReplicaState,
) -> Result<MetaState, Error> {
    let (mut state, mut bad) = (MetaState::default(), None);
    let ranges = replica_ranges(replica).into_iter();
    for range in ranges.filter(|range| range.column_family == ColumnFamily::Meta) {
        store.scan(&range, false, &mut |key, value| {
            let stored = state.put_row(key, Some(Bytes::copy_from_slice(value)));
            bad = bad.take().or(stored.err());
            true
        })?;
    }
    // The rows of a newer cluster version are not corrupt. The node stops with `Fatal::OldBuild`
    // when it publishes that version.
    let bad = bad.filter(|_| state.cluster.cluster_version <= NEWEST);
    bad.map_or(Ok(state), |error| Err(error.into()))
}

pub(crate) fn rows(
    store: &dyn Reader,
    ranges: &[KeyRange],
) -> Result<Vec<(ColumnFamily, Bytes, Bytes)>, Error> {
    let mut out = Vec::new();
    for range in ranges {
        store.scan(range, false, &mut |key, value| {
            out.push((
                range.column_family,
                Bytes::copy_from_slice(key),
                Bytes::copy_from_slice(value),
            ));
            true
        })?;
    }
    Ok(out)
}

/// The rows of a partition that the core also keeps in memory.
#[derive(Debug, Default)]
pub(crate) struct KeptRows {
    pub requests: DedupTable,
    pub intents: Intents,
}

impl KeptRows {
    pub fn with(self, replica: ReplicaState) -> PartitionState {
        PartitionState::new(replica, self.requests, self.intents)
    }

    pub fn read(store: &dyn Reader, state: &ReplicaState) -> Result<KeptRows, Error> {
        let mut ranges = replica_ranges(state);
        ranges.retain(|range| range.column_family == ColumnFamily::State);
        let mut kept = KeptRows::default();
        for (_, key, value) in rows(store, &ranges)? {
            kept.add(&key, value)?;
        }
        Ok(kept)
    }

    /// Adds a row of [`ColumnFamily::State`]. The rows must be added in key order.
    pub fn add(&mut self, key: &Bytes, value: Bytes) -> Result<(), Undecodable> {
        match (key.first(), key.get(9..).map(<[u8; 8]>::try_from)) {
            (Some(b'i'), _) => {
                let intent = stored::message("an intent", value)?;
                self.intents.load(key.slice(1..), intent);
            }
            (Some(b'q'), Some(Ok(index))) => {
                let entry = stored::message("a row of the dedup table", value)?;
                self.requests.load(u64::from_be_bytes(index), entry);
            }
            _ => {
                return Err(Undecodable::new(
                    "a row of a replica",
                    "its key is malformed",
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use raft::eraftpb::Entry;

    use super::*;
    use crate::meta::fixtures::single_node_cluster;
    use crate::meta::records::Key;
    use crate::partition::command::{intent_key, replica_key, request_key};
    use crate::reactor::Reactor;
    use crate::reactor::fixtures::config;
    use crate::store::memory::MemoryStore;
    use crate::store::{Batch, Store as _};
    use crate::stored::fixtures::GARBAGE;
    use crate::time::Now;

    const GROUP: GroupId = GroupId(3);

    fn state(group: GroupId) -> ReplicaState {
        ReplicaState {
            group: group.0,
            replica: 1,
            voters: vec![1],
            start: "a".into(),
            end: "z".into(),
            applied_index: 5,
            applied_term: 1,
            ..Default::default()
        }
    }

    fn log(base: (u64, u64), entries: Vec<Entry>) -> RecoveredLog {
        let hard_state = HardState {
            term: 1,
            commit: base.0 + entries.len() as u64,
            ..Default::default()
        };
        RecoveredLog {
            replica: ReplicaId(1),
            hard_state,
            base,
            entries,
        }
    }

    /// Starts a reactor whose engine holds a replica's state and the rows in `batch`.
    fn start(state: &ReplicaState, mut batch: Batch, has_log: bool) -> Result<Reactor, Error> {
        let (store, key) = (
            MemoryStore::default(),
            replica_key(state.group(), ReplicaId(1)),
        );
        batch.put(ColumnFamily::State, key, state.encode_to_vec());
        store.write(&batch).unwrap();
        let logs = Vec::from_iter(has_log.then(|| log((5, 1), Vec::new())));
        Reactor::start(config(), &store, &logs, Now::default())
    }

    fn row(column_family: ColumnFamily, key: Bytes, value: Bytes) -> Batch {
        let mut batch = Batch::default();
        batch.put(column_family, key, value);
        batch
    }

    fn is_undecodable<T>(result: Result<T, Error>) -> bool {
        matches!(result, Err(Error::Undecodable(_)))
    }

    #[test]
    fn undecodable_intent_or_dedup_row_fails_the_start() {
        let child = ReplicaState {
            split_index: 5,
            ..state(GROUP)
        };
        for (state, has_log) in [(state(GROUP), true), (child, false)] {
            let start = |key, value| start(&state, row(ColumnFamily::State, key, value), has_log);
            for key in [intent_key(b"k"), request_key(GROUP, 4)] {
                assert!(start(key.clone(), Bytes::new()).is_ok());
                assert!(is_undecodable(start(key, GARBAGE)));
            }
            assert!(is_undecodable(start(
                request_key(GROUP, 4).slice(..12),
                Bytes::new()
            )));
        }
    }

    #[test]
    fn unknown_kind_of_consumer_fails_the_start() {
        let mut state = state(GROUP);
        state.consumers.push(Default::default());
        assert!(start(&state, Batch::default(), true).is_ok());
        state.consumers[0].kind = 99;
        assert!(is_undecodable(start(&state, Batch::default(), true)));
    }

    #[test]
    fn undecodable_metadata_row_is_corrupt_unless_the_cluster_version_is_newer() {
        for key in [
            Key::table(1).encode(),
            Bytes::from_static(b"b\0\0\0\0\0\0\0\0"),
        ] {
            let start_at = |version| {
                let mut metadata = single_node_cluster();
                metadata.cluster.cluster_version = version;
                let mut batch = row(ColumnFamily::Meta, key.clone(), GARBAGE);
                for row in metadata.rows() {
                    batch.put(ColumnFamily::Meta, row.key, row.value.unwrap());
                }
                start(&state(GroupId::META), batch, true)
            };
            assert!(is_undecodable(start_at(NEWEST)));
            let outputs = start_at(NEWEST + 1).unwrap().cx.outbox.outputs;
            assert!((outputs.iter()).any(|it| matches!(it, Output::Fatal(Fatal::OldBuild(_)))));
        }
    }

    #[test]
    fn unreadable_bootstrap_entry_fails_the_start() {
        let results = |data| {
            let entry = Entry {
                index: 1,
                term: 1,
                data,
                ..Default::default()
            };
            let (store, logs) = (MemoryStore::default(), [log((0, 0), vec![entry])]);
            [
                RangeReservations::recovered(&store, &logs).map(drop),
                Reactor::start(config(), &store, &logs, Now::default()).map(drop),
            ]
        };
        assert!(results(GARBAGE).into_iter().all(is_undecodable));
        let unknown = results(Command::default().encode_entry());
        assert!(
            unknown
                .iter()
                .all(|it| matches!(it, Err(Error::UnknownCommand)))
        );
    }

    #[test]
    fn malformed_key_of_a_catch_up_log_fails_the_start() {
        let batch = row(ColumnFamily::State, "t1".into(), Bytes::new());
        let result = start(&state(GROUP), batch, true);
        assert!(matches!(
            result,
            Err(Error::Store(store::Error::Corrupt { .. }))
        ));
    }
}
