//! What must hold at every moment of a run, one invariant a file, each with the paper or section that it is from.
//!
//! The world tells of every append, sync, step, view and acknowledgement; each invariant keeps what it needs of them and answers with
//! words for whoever reads the failure.

mod applied_within_commit;
mod bounded_memory;
pub mod built_indexes;
pub mod change_log;
mod copies_restored;
pub mod coverage;
mod durable_majority;
mod emptied;
mod epochs_grow;
mod expiry;
mod fresh_ids;
pub mod indexes;
mod loans;
mod log_matching;
mod metadata_by_revision;
pub mod moves_end;
pub mod no_leftovers;
mod one_epoch;
mod one_leader;
mod one_lease;
pub mod permits;
pub mod quorum_kept;
mod removed_are_silent;
mod removed_nodes;
mod safe_number;
mod same_state;
mod short_logs;
mod steady;
mod stream_shards;
pub mod tombstones;
mod votes;

use std::collections::BTreeMap;

use kv_core::consensus::Group;
use kv_core::ids::{GroupId, ReplicaId};
use kv_core::meta::View;
use kv_core::partition::command::ReplicaState;
use kv_core::shard::Shard;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{LogWrite, RecoveredLog};

use steady::{Signature, Steady};

use super::clock::Clock;

/// A broken invariant, in words.
pub type Broken = String;
pub type Result = std::result::Result<(), Broken>;

/// One replica as a step left it.
#[derive(Clone, Copy)]
pub struct Seen<'a> {
    /// Number of the node, from 1.
    pub node: u64,
    /// Start of the node that this was.
    pub life: u64,
    pub group: &'a Group,
    pub state: &'a ReplicaState,
}

/// A shard of a node in one of its lives, and the clock that it reads.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// Number of the node, from 1.
    pub node: u64,
    pub life: u64,
    /// Number of the shard, from 0.
    pub shard: u32,
    pub clock: &'a Clock,
}

/// All of them.
#[derive(Debug, Default)]
pub struct Invariants {
    steady: steady::Shards,
    groups: BTreeMap<ReplicaId, GroupId>,
    log_matching: log_matching::LogMatching,
    durable: durable_majority::DurableMajority,
    applied: applied_within_commit::AppliedWithinCommit,
    leaders: one_leader::OneLeader,
    leases: one_lease::OneLease,
    loans: loans::Loans,
    epochs: one_epoch::OneEpoch,
    safe_number: safe_number::SafeNumber,
    votes: votes::Votes,
    /// By group that was split off: its parent.
    parents: BTreeMap<GroupId, GroupId>,
    metadata: metadata_by_revision::MetadataByRevision,
    ids: fresh_ids::FreshIds,
    same_state: same_state::SameState,
    short_logs: short_logs::ShortLogs,
    memory: bounded_memory::BoundedMemory,
    versions: epochs_grow::EpochsGrow,
    removed: removed_are_silent::RemovedAreSilent,
    removed_nodes: removed_nodes::RemovedNodes,
    pub moves: moves_end::MovesEnd,
    pub copies: copies_restored::CopiesRestored,
    pub leftovers: no_leftovers::NoLeftovers,
    pub permits: permits::Permits,
}

impl Invariants {
    /// A shard of a node was stepped at this true moment.
    pub fn on_step(&mut self, place: Place<'_>, shard: &Shard, at_us: u64) -> Result {
        let mut steady = self.steady.take(place, shard, self.removed.count());
        let result = self.check_groups(&mut steady, place, shard);
        let result = result.and_then(|()| self.check_leases(&mut steady, place, shard, at_us));
        self.steady.put(place, steady);
        result.and_then(|()| self.memory.check(shard))
    }

    fn check_groups(&mut self, steady: &mut Steady, place: Place<'_>, shard: &Shard) -> Result {
        let is_ready = shard.is_ready();
        for (at, (group, state)) in shard.inspect().enumerate() {
            let seen = Seen {
                node: place.node,
                life: place.life,
                group,
                state,
            };
            if !steady.groups.is_new(at, Signature::of(seen)) && !self.durable.is_wanting(group) {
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
            self.safe_number.check(seen)?;
            if !self.durable.is_checked(seen) {
                let root = self.root(group.id);
                self.durable.on_commit(seen, root)?;
            }
        }
        Ok(())
    }

    /// Until which true moments replicas hold leases and answer strong reads by themselves: what their tickets say, rather than what it should be.
    fn check_leases(
        &mut self,
        steady: &mut Steady,
        place: Place<'_>,
        shard: &Shard,
        at_us: u64,
    ) -> Result {
        let mono_us = place.clock.mono_us(at_us);
        let ends = |until: u64| match until > mono_us {
            true => place.clock.when(until.min(mono_us + 10_000_000), at_us),
            false => 0,
        };
        let groups = shard.inspect().map(|(group, _)| group);
        for (at, group) in groups.filter(|group| group.id != GroupId::META).enumerate() {
            let until = ends(group.lease_until());
            if steady.leases.is_new(at, (group.id, until)) {
                self.leases.check(place.node, group.id, at_us, until)?;
            }
            let stands = loans::Stands {
                group: group.id,
                committed: group.committed(),
                last_index: group.last_index(),
                until_us: ends(group.borrowed_until()),
            };
            if steady.loans.is_new(at, stands) {
                self.loans.check(place.node, stands, at_us)?;
            }
        }
        for (at, (state, until)) in shard.leases().enumerate() {
            let until = ends(until);
            let service = (state.group(), state.range_version, until);
            if steady.services.is_new(at, service) {
                self.epochs.check(place.node, state, at_us, until)?;
            }
        }
        Ok(())
    }

    /// Learns which replica is of which group before its entries are on their way.
    pub fn note_replicas(&mut self, shard: &Shard) {
        self.groups
            .extend(shard.inspect().map(|(group, _)| (group.replica, group.id)));
    }

    /// The group that was there before all splits.
    fn root(&self, group: GroupId) -> GroupId {
        let mut root = group;
        while let Some(parent) = self.parents.get(&root) {
            root = *parent;
        }
        root
    }

    /// A node's leases are gone with it.
    pub fn on_crash(&mut self, node: u64) {
        self.epochs.forget(node);
        self.leases.forget(node);
        self.loans.forget(node);
    }

    /// Entries are on their way to a log.
    pub fn on_append(&mut self, writes: &[LogWrite]) -> Result {
        for write in writes {
            if let Some(group) = self.groups.get(&write.replica) {
                self.log_matching.check(*group, &write.entries)?;
                self.durable.on_entries(*group, &write.entries);
            }
        }
        Ok(())
    }

    /// They are on stable storage.
    pub fn on_synced(&mut self, node: u64, writes: &[LogWrite]) -> Result {
        for write in writes {
            self.votes.on_synced(write)?;
            self.removed.on_synced(write)?;
            if let Some(group) = self.groups.get(&write.replica) {
                self.durable.on_synced(node, *group, write);
            }
        }
        Ok(())
    }

    /// A node starts on these logs; of what was not synced when it crashed a part may have survived, and is durable now.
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

    /// A node has another picture of the metadata.
    pub fn on_view(&mut self, view: &View, at_us: u64) -> Result {
        self.metadata.check(view)?;
        self.versions.check(view)?;
        self.removed_nodes.check(view)?;
        self.safe_number.on_view(view);
        self.moves.on_view(view, at_us);
        self.copies.on_view(view, at_us);
        self.ids.check(view)
    }

    /// The newest metadata at the end of a run.
    pub fn on_end(&self, view: &View) -> Result {
        self.removed_nodes.check_groups(view)
    }

    /// A client was told that a write of this version is done.
    pub fn on_acknowledged(&mut self, group: GroupId, version: u64) -> Result {
        let root = self.root(group);
        self.durable.on_acknowledged(root, version)
    }

    /// The engine of a node as its shards' outputs left it, at a true moment.
    pub fn sample(&mut self, shard: &Shard, store: &MemoryStore, at_us: u64) -> Result {
        emptied::check(shard, store)?;
        expiry::check(shard, store)?;
        stream_shards::check(shard, store)?;
        self.short_logs.check(shard, store, at_us)?;
        self.same_state.check(shard, store)
    }
}
