//! The invariants that a run must satisfy. Each file holds one invariant and cites its source.
//!
//! The simulator reports every append, sync, step, metadata view and acknowledgement. Each
//! invariant keeps the state that it needs, and returns an error message if it is violated.
//!
//! - Raft: `applied_within_commit`, `durable_majority`, `log_matching`, `one_leader`, `same_state`
//!   and `votes`.
//! - Leases: `one_lease`, `one_epoch` and `follower_leases`.
//! - Membership: `replicas_restored`, [`moves_end`], [`restart_locks`], [`quorum_kept`],
//!   `removed_are_silent`, `removed_nodes` and `voter_count`.
//! - Metadata: [`coverage`], `epochs_grow`, `fresh_ids`, `incremental_state` and
//!   `metadata_by_revision`.
//! - Change log, indexes and TTL: [`built_indexes`], [`change_log`], `deleted_tables`, `expiry`,
//!   [`indexes`], `stream_shards` and [`tombstones`].
//! - Resources: `bounded_memory`, [`no_leftovers`] and `change_log_truncation`.
//!
//! `check_cache` is a cache that skips the checks for replicas that have not changed.

mod applied_requests;
mod applied_within_commit;
mod bounded_memory;
pub mod built_indexes;
pub mod change_log;
mod change_log_truncation;
mod check_cache;
pub mod coverage;
mod deleted_tables;
mod durable_majority;
mod epochs_grow;
mod expiry;
mod follower_leases;
mod fresh_ids;
mod incremental_state;
pub mod indexes;
mod log_matching;
mod metadata_by_revision;
pub mod moves_end;
pub mod no_leftovers;
mod one_epoch;
mod one_leader;
mod one_lease;
pub mod quorum_kept;
mod removed_are_silent;
mod removed_nodes;
mod replicas_restored;
pub mod restart_locks;
mod same_state;
pub mod stored_epochs;
mod stream_shards;
mod timestamps;
pub mod tombstones;
mod voter_count;
mod votes;

use std::collections::BTreeMap;

use kv_core::consensus::RaftGroup;
use kv_core::ids::{GroupId, ReplicaId};
use kv_core::meta::View;
use kv_core::partition::command::ReplicaState;
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{LogWrite, RecoveredLog};

use check_cache::{CheckCache, Signature};

use super::clock::Clock;

/// The description of a violated invariant.
pub type Violation = String;
pub type Result = std::result::Result<(), Violation>;

/// The state of one replica after a step.
#[derive(Clone, Copy)]
pub struct Observation<'a> {
    /// The node ID, starting at 1.
    pub node: u64,
    /// The generation of the node's process.
    pub generation: u64,
    pub group: &'a RaftGroup,
    pub state: &'a ReplicaState,
}

/// Identifies a reactor in one generation of its node, and holds the node's clock.
#[derive(Clone, Copy, Debug)]
pub struct ReactorContext<'a> {
    /// The node ID, starting at 1.
    pub node: u64,
    pub generation: u64,
    /// The index of the reactor, starting at 0.
    pub reactor: u32,
    pub clock: &'a Clock,
}

/// The state of all invariants.
#[derive(Debug, Default)]
pub struct Invariants {
    /// Whether several wall clocks were far ahead at once. Nodes that start then may follow them.
    pub were_clocks_ahead: bool,
    cache: check_cache::CheckCaches,
    groups: BTreeMap<ReplicaId, GroupId>,
    log_matching: log_matching::LogMatching,
    durable: durable_majority::DurableMajority,
    applied: applied_within_commit::AppliedWithinCommit,
    leaders: one_leader::OneLeader,
    leases: one_lease::OneLease,
    follower_leases: follower_leases::FollowerLeases,
    epochs: one_epoch::OneEpoch,
    voter_count: voter_count::VoterCount,
    votes: votes::Votes,
    /// The parent of each group that a split created.
    parents: BTreeMap<GroupId, GroupId>,
    metadata: metadata_by_revision::MetadataByRevision,
    ids: fresh_ids::FreshIds,
    incremental: incremental_state::IncrementalState,
    same_state: same_state::SameState,
    requests: applied_requests::AppliedRequests,
    pub(crate) short_logs: change_log_truncation::ShortLogs,
    memory: bounded_memory::BoundedMemory,
    versions: epochs_grow::EpochsGrow,
    removed: removed_are_silent::RemovedAreSilent,
    removed_nodes: removed_nodes::RemovedNodes,
    pub moves: moves_end::MovesEnd,
    pub replicas: replicas_restored::ReplicasRestored,
    pub leftovers: no_leftovers::NoLeftovers,
    pub restart_locks: restart_locks::RestartLocks,
}

impl Invariants {
    /// Checks a reactor after a step at the simulated time `at_us`.
    pub fn on_step(
        &mut self,
        context: ReactorContext<'_>,
        reactor: &Reactor,
        at_us: u64,
    ) -> Result {
        let mut cache = self.cache.take(context, reactor, self.removed.count());
        let result = self.check_groups(&mut cache, context, reactor);
        let result = result.and_then(|()| self.check_leases(&mut cache, context, reactor, at_us));
        self.cache.put(context, cache);
        let result = result.and_then(|()| self.incremental.on_step(context, reactor));
        result.and_then(|()| self.memory.check(reactor))
    }

    fn check_groups(
        &mut self,
        cache: &mut CheckCache,
        context: ReactorContext<'_>,
        reactor: &Reactor,
    ) -> Result {
        let is_ready = reactor.is_ready();
        for (at, (group, state)) in reactor.inspect().enumerate() {
            let seen = Observation {
                node: context.node,
                generation: context.generation,
                group,
                state,
            };
            if !cache.groups.is_new(at, Signature::of(seen))
                && !self.durable.has_unproven_writes(group)
            {
                continue;
            }
            self.groups.insert(group.replica, group.id);
            if state.parent > 0 {
                self.parents.insert(group.id, GroupId(state.parent));
            }
            self.applied.check(seen)?;
            self.leaders.check(seen)?;
            if group.id == GroupId::META || is_ready {
                self.removed.check(group.replica)?;
            }
            self.voter_count.check(seen)?;
            if !self.durable.is_checked(seen) {
                let root = self.root(group.id);
                self.durable.on_commit(seen, root)?;
            }
        }
        Ok(())
    }

    /// Checks until when, in simulated time, each replica holds a lease and serves strong reads
    /// locally. It uses the expiry that the read delegate publishes instead of computing the
    /// correct one.
    fn check_leases(
        &mut self,
        cache: &mut CheckCache,
        context: ReactorContext<'_>,
        reactor: &Reactor,
        at_us: u64,
    ) -> Result {
        let mono_us = context.clock.mono_us(at_us);
        let ends = |until: u64| {
            if until > mono_us {
                context.clock.when(until.min(mono_us + 10_000_000), at_us)
            } else {
                0
            }
        };
        let groups = reactor.inspect().map(|(group, _)| group);
        for (at, group) in groups.filter(|group| group.id != GroupId::META).enumerate() {
            let until = ends(group.lease_until());
            if cache.leases.is_new(at, (group.id, until)) {
                self.leases.check(context.node, group.id, at_us, until)?;
            }
            let status = follower_leases::ReplicaStatus {
                group: group.id,
                committed: group.committed(),
                last_index: group.last_index(),
                until_us: ends(group.follower_lease_until()),
            };
            if cache.follower_leases.is_new(at, status) {
                self.follower_leases.check(context.node, status, at_us)?;
            }
        }
        for (at, (state, until)) in reactor.leases().enumerate() {
            let until = ends(until);
            let service = (state.group(), state.range_version, until);
            if cache.services.is_new(at, service) {
                self.epochs.check(context.node, state, at_us, until)?;
            }
        }
        Ok(())
    }

    /// Records the group of each replica. Call this before reporting the replica's appends.
    pub fn note_replicas(&mut self, reactor: &Reactor) {
        self.groups.extend(
            reactor
                .inspect()
                .map(|(group, _)| (group.replica, group.id)),
        );
    }

    /// Returns the oldest ancestor of `group`, which no split created.
    fn root(&self, group: GroupId) -> GroupId {
        let mut root = group;
        while let Some(parent) = self.parents.get(&root) {
            root = *parent;
        }
        root
    }

    /// Drops the leases of a crashed node.
    pub fn on_crash(&mut self, node: u64) {
        self.epochs.remove_node(node);
        self.leases.remove_node(node);
        self.follower_leases.remove_node(node);
    }

    /// Checks entries that are being appended to a log.
    pub fn on_append(&mut self, writes: &[LogWrite]) -> Result {
        for write in writes {
            if let Some(group) = self.groups.get(&write.replica) {
                self.log_matching.check(*group, &write.entries)?;
                self.durable.on_entries(*group, &write.entries);
            }
        }
        Ok(())
    }

    /// Returns the number of writes that have shared a log entry with others.
    pub fn batched_writes(&self) -> u64 {
        self.durable.batched_writes
    }

    /// Checks log writes that have reached stable storage.
    pub fn on_synced(&mut self, node: u64, writes: &[LogWrite]) -> Result {
        for write in writes {
            self.votes.on_synced(write)?;
            // Journals have the same ID on all nodes, and return if a partition moves back.
            if kv_core::store::root_of_log(write.replica).is_none() {
                self.removed.on_synced(write)?;
            }
            if let Some(group) = self.groups.get(&write.replica) {
                self.durable.on_synced(node, *group, write);
            }
        }
        Ok(())
    }

    /// Checks the logs that a node recovered at its start. Some writes that were unsynced at the
    /// crash may have survived, and are now durable.
    pub fn on_recovered(&mut self, node: u64, logs: &[RecoveredLog]) -> Result {
        for log in logs {
            let whole = LogWrite {
                replica: log.replica,
                reset: Some(log.base),
                entries: log.entries.clone(),
                hard_state: Some(log.hard_state.clone()),
                ..Default::default()
            };
            self.on_synced(node, &[whole])?;
        }
        Ok(())
    }

    /// Checks a node's new view of the metadata.
    pub fn on_view(&mut self, view: &View, at_us: u64) -> Result {
        self.metadata.check(view)?;
        self.versions.check(view)?;
        self.removed_nodes.check(view)?;
        self.voter_count.on_view(view);
        self.moves.on_view(view, at_us);
        self.replicas.on_view(view, at_us);
        self.ids.check(view)
    }

    /// Checks the latest metadata at the end of a run.
    pub fn on_end(&self, view: &View) -> Result {
        self.removed_nodes.check_groups(view)
    }

    /// Records that a client received the acknowledgement of the write with `version`.
    pub fn on_acknowledged(&mut self, group: GroupId, version: u64) -> Result {
        let root = self.root(group);
        self.durable.on_acknowledged(root, version)
    }

    /// Checks the storage engine of a node. All outputs of the reactor must have been executed.
    pub fn sample(&mut self, reactor: &Reactor, store: &MemoryStore, at_us: u64) -> Result {
        reactor.check_incremental_state()?;
        deleted_tables::check(reactor, store)?;
        expiry::check(reactor, store)?;
        if !self.were_clocks_ahead {
            timestamps::check(reactor)?;
        }
        stream_shards::check(reactor, store)?;
        self.short_logs.check(reactor, store, at_us)?;
        self.requests.check(reactor)?;
        self.same_state.check(reactor, store)
    }
}
