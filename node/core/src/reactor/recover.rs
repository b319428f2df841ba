//! Reactor startup: recovers the replicas from the engine and the Raft logs.
//!
//! The engine lacks the writes that were not flushed, so committed entries are applied again. If a
//! replica's state was never flushed, the first entry of its log provides the initial state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::changefeed::ChangefeedWorker;
use super::gateway::Gateway;
use super::install::{dedup_table_of, intents_of};
use super::ready::StateMachine;
use super::snapshots::{Receivers, Senders};
use super::transactions::Coordinator;
use super::{Config, Counts, Reactor};
use crate::admission::AdmissionState;
use crate::admission::background::Scheduler;
use crate::consensus::GroupLog;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::{MetaState, View};
use crate::partition::Partition;
use crate::partition::command::{Command, CommandKind, ReplicaState, replica_ranges};
use crate::store::{self, KeyRange, Keyspace, LogWrite, Reader, RecoveredLog};
use crate::time::Now;
use crate::wire::reactor_of;

/// Why a reactor cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the storage engine")]
    Store(#[from] store::Error),
    #[error("cannot decode a replica's state")]
    State(#[from] prost::DecodeError),
}

impl Reactor {
    /// Creates a reactor without replicas.
    fn empty(config: Config, now: Now) -> Reactor {
        let admission = AdmissionState {
            dedup_entries_max: config.dedup_entries_max,
            ..AdmissionState::default()
        };
        Reactor {
            version: config.version,
            gateway: Gateway::new(config.admission.clone()),
            config,
            now,
            last_tick: now.mono_us,
            ticks: 0,
            steps: 0,
            replicas: BTreeMap::new(),
            unclaimed_logs: BTreeMap::new(),
            metadata_tombstone: None,
            replica_tombstones: BTreeMap::new(),
            leftover_states: BTreeMap::new(),
            view: Arc::new(View::default()),
            registered: false,
            meta_pending: BTreeMap::new(),
            meta_hint: None,
            registering: false,
            watch: Default::default(),
            senders: Senders::default(),
            catch_up_logs: Default::default(),
            receivers: Receivers::default(),
            low_space_backoff: Default::default(),
            full_disk_backoff: Default::default(),
            next_request: 0,
            next_read: 0,
            append: 0,
            flush: 0,
            flushing: None,
            flushed_at: now.mono_us,
            want_flush: false,
            flushed_applied: 0,
            unflushed_log_bytes: 0,
            unflushed_engine_bytes: 0,
            destroying: BTreeMap::new(),
            splitting: Default::default(),
            sizes: Default::default(),
            heats: Default::default(),
            lease_candidates: Default::default(),
            tick_sets: Default::default(),
            background: Scheduler::new(now.mono_us),
            repairs: false,
            cpu_us: 0,
            has_replayed: false,
            started_us: now.mono_us,
            has_deferred_replicas: false,
            awaiting_append: BTreeMap::new(),
            admission,
            forwarded: BTreeMap::new(),
            replays: Default::default(),
            clocks: BTreeMap::new(),
            is_shutting_down: false,
            changefeed: ChangefeedWorker::default(),
            coordinator: Coordinator::default(),
            piggyback: Default::default(),
            counts: Counts::default(),
            dirty: Default::default(),
            local: Default::default(),
            writes: Vec::new(),
            groups_written: Default::default(),
            sync: false,
            frames: BTreeMap::new(),
            out: Vec::new(),
        }
    }

    /// Starts a reactor from the data on the disk. Every reactor of a node is given all logs, and
    /// picks its own.
    ///
    /// # Errors
    /// Fails if the engine cannot be read or a replica's state cannot be decoded.
    pub fn start(
        config: Config,
        store: &dyn Reader,
        logs: &[RecoveredLog],
        now: Now,
    ) -> Result<Reactor, Error> {
        let mut reactor = Reactor::empty(config, now);
        reactor.delete_catch_up_logs(store)?;
        let mut states = read_states(store)?;
        for log in logs {
            if log.base == store::LEFT {
                reactor.metadata_tombstone = reactor.metadata_tombstone.max(Some(log.replica));
                continue;
            }
            if log.base == store::DISMISSED {
                reactor.replica_tombstones.insert(log.replica, now.mono_us);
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
                (Some(group), _) if !reactor.owns(group) => {}
                (Some(_), Some(state)) => reactor.resume(state, log, store)?,
                (Some(_), None) => {
                    reactor.start_from_bootstrap_entry(
                        log.replica,
                        log.entries.clone(),
                        log.hard_state.clone(),
                        true,
                    );
                }
                (None, _) => drop(reactor.unclaimed_logs.insert(log.replica, log.clone())),
            }
        }
        for state in states.into_values() {
            if !reactor.owns(state.group()) {
                continue;
            }
            let is_removed = reactor.metadata_tombstone >= Some(ReplicaId(state.replica));
            if state.group() == GroupId::META && state.applied_index == 1 && !is_removed {
                // Bootstrap was interrupted between writing the state and the log. The log never
                // existed, so the replica has not voted or acknowledged anything.
                let write = LogWrite {
                    replica: ReplicaId(state.replica),
                    reset: Some((1, 1)),
                    ..Default::default()
                };
                let hard_state = raft::eraftpb::HardState {
                    term: 1,
                    commit: 1,
                    ..Default::default()
                };
                reactor.writes.push(LogWrite {
                    hard_state: Some(hard_state),
                    ..write
                });
                reactor.sync = true;
                let metadata = read_metadata(store, &state)?;
                reactor.start_metadata_replica(state, metadata, false);
            } else if state.split_index > 0
                && state.split_index == state.applied_index
                && !reactor.replicas.contains_key(&state.group())
                && !reactor
                    .replica_tombstones
                    .contains_key(&ReplicaId(state.replica))
            {
                let kept = rows(store, &kept_ranges(&state))?;
                reactor.recover_split_child(state, dedup_table_of(&kept), intents_of(&kept));
            } else {
                reactor.leftover_states.insert(state.group(), state);
            }
        }
        reactor.publish_own_metadata();
        // A sole voter need not wait for an election timeout.
        let lone: Vec<GroupId> = reactor
            .replicas
            .iter()
            .filter(|(_, r)| r.group.voters() == [r.group.replica.0])
            .map(|(id, _)| *id)
            .collect();
        for id in lone {
            if let Some(replica) = reactor.replicas.get_mut(&id) {
                replica.group.campaign(now);
            }
        }
        Ok(reactor)
    }

    fn owns(&self, group: GroupId) -> bool {
        reactor_of(group, self.config.reactors) == self.config.reactor
    }

    /// Recovers a replica that has both a log and state in the engine.
    fn resume(
        &mut self,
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
        let log =
            if applied.0 > last || applied.0 >= base.0 && term_of(applied.0) != Some(applied.1) {
                // The node crashed after it installed a snapshot and before it reset the log.
                hard_state.commit = applied.0;
                hard_state.term = hard_state.term.max(applied.1);
                self.writes.push(LogWrite {
                    replica,
                    reset: Some(applied),
                    hard_state: Some(hard_state.clone()),
                    ..Default::default()
                });
                self.sync = true;
                GroupLog::new(applied, Vec::new(), hard_state, state.conf_state(), applied)
            } else if applied.0 < base.0 {
                let why = format!(
                    "the log of group {} begins at {}, but the engine has applied only up to {}",
                    state.group,
                    base.0 + 1,
                    applied.0
                );
                self.out
                    .push(super::Output::Fatal(super::Fatal::Inconsistent(why)));
                return Ok(());
            } else {
                hard_state.commit = hard_state.commit.clamp(applied.0, last);
                GroupLog::new(base, entries, hard_state, state.conf_state(), applied)
            };
        let id = state.group();
        let places = state
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        let machine = if id == GroupId::META {
            let metadata = read_metadata(store, &state)?;
            self.metadata_machine(state, metadata)
        } else {
            let kept = rows(store, &kept_ranges(&state))?;
            let mut partition = Partition::new(state);
            partition.requests = dedup_table_of(&kept);
            partition.intents = intents_of(&kept);
            StateMachine::Partition(Box::new(partition))
        };
        self.add_replica(id, replica, log, places, true, machine);
        Ok(())
    }
}

/// The ranges that hold a replica's dedup table and intents.
fn kept_ranges(state: &ReplicaState) -> Vec<KeyRange> {
    replica_ranges(state)
        .into_iter()
        .filter(|range| range.keyspace == Keyspace::State)
        .collect()
}

/// The states of all replicas in the engine.
pub(super) fn read_states(store: &dyn Reader) -> Result<BTreeMap<ReplicaId, ReplicaState>, Error> {
    let range = KeyRange {
        keyspace: Keyspace::State,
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
fn read_metadata(store: &dyn Reader, replica: &ReplicaState) -> Result<MetaState, Error> {
    let mut state = MetaState::default();
    let ranges = replica_ranges(replica).into_iter();
    for range in ranges.filter(|range| range.keyspace == Keyspace::Meta) {
        store.scan(&range, false, &mut |key, value| {
            // A row that cannot be decoded was written by a newer version.
            let _ = state.put_row(key, Some(Bytes::copy_from_slice(value)));
            true
        })?;
    }
    Ok(state)
}

fn rows(store: &dyn Reader, ranges: &[KeyRange]) -> Result<Vec<(Keyspace, Bytes, Bytes)>, Error> {
    let mut out = Vec::new();
    for range in ranges {
        store.scan(range, false, &mut |key, value| {
            out.push((
                range.keyspace,
                Bytes::copy_from_slice(key),
                Bytes::copy_from_slice(value),
            ));
            true
        })?;
    }
    Ok(out)
}
