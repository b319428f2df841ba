//! The lifecycle of a replica. It is created by a message from its leader, by a split or by the
//! metadata, and destroyed once it is removed from its group.

use std::collections::BTreeMap;

use raft::eraftpb::Entry;

use super::Reactor;
use super::io::Output;
use super::metadata::Metadata;
use super::ready::{Replica, StateMachine};
use crate::consensus::{GroupLog, RaftGroup};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::partition::Partition;
use crate::partition::command::{
    Command, CommandKind, ReplicaLocation, ReplicaState, replica_key, replica_ranges,
};
use crate::store::{Batch, Keyspace, LogWrite};
use crate::wire::RaftMessage;

/// For this many ticks, the first replica of a new group campaigns until the others exist and a
/// leader is elected.
pub(super) const CAMPAIGN_TICKS: u32 = 10;

impl Reactor {
    /// Whether a group may run. Partitions stay inactive until this start of the node is
    /// registered.
    pub(super) fn is_active(&self, group: GroupId) -> bool {
        group == GroupId::META || self.registered
    }

    /// Creates an uninitialized metadata replica for a message to one that does not exist yet.
    /// Returns whether it was created.
    pub(super) fn create_metadata_replica(&mut self, message: &RaftMessage) -> bool {
        if message.group != GroupId::META || self.config.reactor != 0 || message.message.to == 0 {
            return false;
        }
        // A registered node's view is recent enough to tell whether the replica id is obsolete.
        let replica = ReplicaId(message.message.to);
        let past = self.view.group(GroupId::META).is_some_and(|group| {
            let me = self.config.node;
            self.registered
                && group.replica_on(me).or_else(|| group.target_replica_on(me)) != Some(replica)
        });
        !past
            && self.metadata_tombstone < Some(replica)
            && !self.destroying.contains_key(&GroupId::META)
            && self.create_uninitialized_replica(GroupId::META, replica)
    }

    /// Creates a replica that knows nothing except possibly its vote. Its leader initializes it.
    pub(super) fn create_uninitialized_replica(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
    ) -> bool {
        let state = ReplicaState {
            group: group.0,
            replica: replica.0,
            ..Default::default()
        };
        // Delete the data of an earlier replica before this one receives any.
        self.delete_leftover_state(group);
        let unclaimed = self.unclaimed_logs.remove(&replica);
        let restarted = unclaimed.is_some();
        let log = match unclaimed {
            Some(log) => GroupLog::new(
                log.base,
                log.entries,
                log.hard_state,
                state.conf_state(),
                (0, 0),
            ),
            None => GroupLog::default(),
        };
        let machine = if group == GroupId::META {
            StateMachine::Metadata(Box::new(Metadata::new(state, MetaState::default())))
        } else {
            StateMachine::Partition(Box::new(Partition::new(state)))
        };
        let added = self.add_replica(group, replica, log, BTreeMap::new(), restarted, machine);
        self.deliver_early_votes(group);
        added
    }

    pub(super) fn add_replica(
        &mut self,
        id: GroupId,
        replica: ReplicaId,
        log: GroupLog,
        places: BTreeMap<ReplicaId, NodeId>,
        restarted: bool,
        mut machine: StateMachine,
    ) -> bool {
        if let StateMachine::Partition(partition) = &mut machine {
            partition.set_admission(self.config.admission.clone());
        }
        match RaftGroup::new(
            id,
            replica,
            log,
            places,
            self.config.seed ^ id.0.rotate_left(17),
            restarted,
            self.now,
        ) {
            Ok(group) => {
                self.replicas.insert(id, Replica::new(group, machine));
                self.dirty.insert(id);
                true
            }
            Err(error) => {
                let why =
                    format!("the log of replica {replica} of group {id} is unusable: {error}");
                self.out
                    .push(Output::Fatal(super::Fatal::Inconsistent(why)));
                false
            }
        }
    }

    /// Creates an initial member of a new partition. The first log entry holds the initial state,
    /// and is the same on all replicas.
    pub(super) fn create_replica(
        &mut self,
        record: &crate::meta::records::GroupRecord,
        replica: ReplicaId,
        consumers: Vec<String>,
    ) {
        // If a split child already holds part of the range, this replica must start from a snapshot
        // of the smaller range.
        let reservations = &self.config.reservations;
        if !reservations.reserve(replica, &record.start, &record.end) {
            self.create_uninitialized_replica(record.group(), replica);
            return;
        }
        let initial = ReplicaState {
            group: record.id,
            table: record.table,
            start: record.start.clone(),
            end: record.end.clone(),
            range_version: record.range_version,
            member_version: record.member_version,
            locations: record.members.iter().map(ReplicaLocation::from).collect(),
            voters: record.members.iter().map(|m| m.replica).collect(),
            named_consumers: consumers,
            ..Default::default()
        };
        let command = Command {
            term: 1,
            range_version: record.range_version,
            kind: Some(CommandKind::Bootstrap(initial)),
            ..Default::default()
        };
        let entry = Entry {
            index: 1,
            term: 1,
            data: command.encode_entry(),
            ..Default::default()
        };
        let hard_state = raft::eraftpb::HardState {
            term: 1,
            commit: 1,
            ..Default::default()
        };
        self.writes.push(LogWrite {
            replica,
            entries: vec![entry.clone()],
            hard_state: Some(hard_state.clone()),
            ..Default::default()
        });
        self.sync = true;
        if self.start_from_bootstrap_entry(replica, vec![entry], hard_state, false) {
            // A different member campaigns first in each partition of a table, which spreads the
            // leaders.
            let turn = (record.id % record.members.len().max(1) as u64) as usize;
            let first = record
                .members
                .get(turn)
                .is_some_and(|m| m.replica == replica.0);
            if let Some(created) = self.replicas.get_mut(&record.group()).filter(|_| first) {
                created.campaign_ticks = CAMPAIGN_TICKS;
                created.group.campaign(self.now);
            }
        }
    }

    /// Starts a replica from a log whose first entry holds its initial state.
    pub(super) fn start_from_bootstrap_entry(
        &mut self,
        replica: ReplicaId,
        entries: Vec<Entry>,
        hard_state: raft::eraftpb::HardState,
        restarted: bool,
    ) -> bool {
        let first = entries.first().and_then(|e| Command::decode_entry(&e.data));
        let Some(Command {
            kind: Some(CommandKind::Bootstrap(mut state)),
            ..
        }) = first
        else {
            return false;
        };
        state.replica = replica.0;
        (state.applied_index, state.applied_term) = (1, 1);
        let places = state
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        let log = GroupLog::new((0, 0), entries, hard_state, state.conf_state(), (1, 1));
        let id = state.group();
        self.add_replica(
            id,
            replica,
            log,
            places,
            restarted,
            StateMachine::Partition(Box::new(Partition::new(state))),
        )
    }

    /// Destroys a replica whose group was deleted or has removed it. The log is removed before the
    /// data. Otherwise a crash could bring back a replica that serves reads from deleted data.
    pub(super) fn destroy_replica(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.remove(&id) else {
            return;
        };
        self.tick_sets.is_stale = true;
        let mut batch = Batch::default();
        // An uninitialized replica has no range.
        if replica.state().applied_index > 0 {
            for range in replica_ranges(replica.state()) {
                batch.delete_range(range);
            }
        }
        batch.delete(Keyspace::State, replica_key(id, replica.group.replica));
        let replica_id = replica.group.replica;
        let is_metadata = id == GroupId::META;
        // Replica ids only grow, so one tombstone covers all earlier ones.
        if is_metadata && let Some(replica) = self.metadata_tombstone.replace(replica_id) {
            self.writes.push(LogWrite {
                replica,
                remove: true,
                ..Default::default()
            });
        }
        if !is_metadata && replica.state().member_version == 0 {
            self.tombstone_replica(replica_id);
        } else {
            self.writes.push(LogWrite {
                replica: replica_id,
                reset: is_metadata.then_some(crate::store::LEFT),
                remove: !is_metadata,
                ..Default::default()
            });
        }
        self.sync = true;
        self.destroying
            .insert(id, (self.append + 1, replica_id, batch));
        if let Some(delegate) = self.view.read_delegate(id) {
            delegate.close();
        }
        self.receivers.forget(id, &mut self.out);
        self.dirty.remove(&id);
    }

    /// Deletes the data of the replicas whose logs were durably removed by the appends up to this
    /// number.
    pub(super) fn finish_destroying(&mut self, append: u64) {
        let done: Vec<GroupId> = self
            .destroying
            .iter()
            .filter(|(_, (number, ..))| *number <= append)
            .map(|(id, _)| *id)
            .collect();
        for id in &done {
            if let Some((_, replica, batch)) = self.destroying.remove(id) {
                self.out.push(Output::Write(batch));
                self.queue_range_release(replica);
            }
        }
        if !done.is_empty() {
            // The view may have placed a new replica of the group on this node in the meantime.
            self.on_view(self.view.clone());
        }
    }
}
