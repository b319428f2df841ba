//! Recovers the replicas from the engine and the Raft logs.
//!
//! The engine lacks the writes that were not flushed, so committed entries are applied again. If a
//! replica's state was never flushed, the first entry of its log provides the initial state.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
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
use crate::partition::command::{Command, CommandKind, DedupEntry, ReplicaState, replica_ranges};
use crate::partition::dedup::DedupTable;
use crate::partition::intents::{Intent, Intents};
use crate::partition::{Partition, PartitionState};
use crate::store;
use crate::store::{ColumnFamily, KeyRange, LogWrite, Reader, RecoveredLog};

/// Why a reactor cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the storage engine")]
    Store(#[from] store::Error),
    #[error("cannot decode a replica's state")]
    State(#[from] prost::DecodeError),
    #[error("cannot replay a log")]
    Entry(#[from] crate::partition::committed::Unapplied),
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
            if log.base == store::LEFT {
                self.metadata_tombstone = self.metadata_tombstone.max(Some(log.replica));
                continue;
            }
            if log.base == store::CANCELLED {
                self.replica_tombstones.insert(log.replica, cx.now.mono_us);
                continue;
            }
            let state = states.remove(&log.replica);
            let initial = || {
                log.entries
                    .first()
                    .filter(|e| e.index == 1)
                    .and_then(|e| Command::decode_entry(&e.data))
            };
            let group = match (&state, initial()) {
                (Some(state), _) => Some(state.group()),
                (
                    None,
                    Some(Command {
                        kind: Some(CommandKind::Bootstrap(initial)),
                        ..
                    }),
                ) => Some(initial.group()),
                (None, _) => None,
            };
            match (group, state) {
                (Some(group), _) if !cx.owns(group) => {}
                (Some(_), Some(state)) => resume(cx, state, log, store)?,
                (Some(_), None) => {
                    start_from_bootstrap_entry(
                        cx,
                        log.replica,
                        log.entries.clone(),
                        log.hard_state.clone(),
                        true,
                    );
                }
                (None, _) => drop(self.unclaimed_logs.insert(log.replica, log.clone())),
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
                let kept = rows(store, &kept_ranges(&state))?;
                recover_split_child(cx, state, dedup_table_of(&kept), intents_of(&kept));
            } else {
                self.leftover_states.insert(state.group(), state);
            }
        }
        Ok(())
    }
}

fn raft_logs(logs: &[RecoveredLog]) -> impl Iterator<Item = &RecoveredLog> {
    logs.iter()
        .filter(|log| store::root_of_log(log.replica).is_none() && log.replica != store::MARKS_LOG)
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
        metadata_machine(cx, state, metadata)
    } else {
        let kept = rows(store, &kept_ranges(&state))?;
        let partition = Partition::new(PartitionState::new(
            state,
            dedup_table_of(&kept),
            intents_of(&kept),
        ));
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
            let first = log.entries.first().filter(|entry| entry.index == 1);
            let command = first.and_then(|entry| Command::decode_entry(&entry.data));
            if let Some(CommandKind::Bootstrap(state)) = command.and_then(|command| command.kind) {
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

/// The ranges that hold a replica's dedup table and intents.
pub(crate) fn kept_ranges(state: &ReplicaState) -> Vec<KeyRange> {
    replica_ranges(state)
        .into_iter()
        .filter(|range| range.column_family == ColumnFamily::State)
        .collect()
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
        &mut |_, value| match ReplicaState::decode(value) {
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
    let mut state = MetaState::default();
    let ranges = replica_ranges(replica).into_iter();
    for range in ranges.filter(|range| range.column_family == ColumnFamily::Meta) {
        store.scan(&range, false, &mut |key, value| {
            // A row that cannot be decoded was written by a newer version.
            let _ = state.put_row(key, Some(Bytes::copy_from_slice(value)));
            true
        })?;
    }
    Ok(state)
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

fn index_of_request(key: &[u8]) -> Option<u64> {
    (key.first() == Some(&b'q')).then(|| key.get(9..17)?.try_into().ok().map(u64::from_be_bytes))?
}

/// Builds the dedup table from a group's state rows, which must be in key order.
pub(crate) fn dedup_table_of(pairs: &[(ColumnFamily, Bytes, Bytes)]) -> DedupTable {
    let mut table = DedupTable::default();
    for (keyspace, key, value) in pairs {
        if let (ColumnFamily::State, Some(index)) = (keyspace, index_of_request(key)) {
            if let Ok(dedup_entry) = DedupEntry::decode(value.clone()) {
                table.load(index, dedup_entry);
            }
        }
    }
    table
}

/// Builds the intents from a group's state rows.
pub(crate) fn intents_of(pairs: &[(ColumnFamily, Bytes, Bytes)]) -> Intents {
    let mut intents = Intents::default();
    for (keyspace, key, value) in pairs {
        if *keyspace == ColumnFamily::State
            && key.first() == Some(&b'i')
            && let Ok(intent) = Intent::decode(value.clone())
        {
            intents.load(key.slice(1..), intent);
        }
    }
    intents
}
