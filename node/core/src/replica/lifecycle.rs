//! The lifecycle of a replica. It is created by a message from its leader, by a split or by the
//! metadata, and destroyed once it is removed from its group.

use std::collections::BTreeMap;

use raft::eraftpb::{Entry, HardState};

use super::snapshot::Snapshots;
use super::split::SplitState;
use crate::consensus::GroupLog;
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::Output;
use crate::context::outbox::Outbox;
use crate::context::replicas::StateMachine;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::meta::records::GroupRecord;
use crate::meta_replica::Metadata;
use crate::partition::Partition;
use crate::partition::command::{
    Command, CommandKind, ReplicaLocation, ReplicaState, replica_key, replica_ranges,
};
use crate::store::{Batch, ColumnFamily, LogWrite, PARTITION_TOMBSTONE, RecoveredLog};
use crate::time::Now;
use crate::wire::RaftMessage;

/// For this many ticks, the first replica of a new group campaigns until the others exist and a
/// leader is elected.
pub(super) const CAMPAIGN_TICKS: u32 = 10;
/// How long the tombstone of a partition's replica is kept, in µs. It spans several flushes.
const REPLICA_TOMBSTONE_US: u64 = 600_000_000;

/// What a reactor knows about replicas that do not exist yet, or no longer exist.
#[derive(Debug, Default)]
pub struct Lifecycle {
    /// Logs found at startup whose group is not known yet.
    pub(super) unclaimed_logs: BTreeMap<ReplicaId, RecoveredLog>,
    /// The last metadata replica that was removed from this node. No replica with this or a lower
    /// id is created again. This tombstone never expires, because a metadata replica must be able
    /// to start before there is a view.
    pub(super) metadata_tombstone: Option<ReplicaId>,
    /// The replicas of partitions that were destroyed, with the time in µs. They have forgotten
    /// their votes and entries, so they are never created again. Two things would do that:
    ///
    /// - The leader may have added a learner just before the metadata cancelled it. The metadata
    ///   then lists the learner again until the leader has removed it.
    /// - Until the next flush, a crash can take the engine back to the split that created the
    ///   replica. The node may then serve before it learns of the removal.
    pub(super) replica_tombstones: BTreeMap<ReplicaId, u64>,
    /// Replica state found at startup without a log: either an interrupted removal or a lost log.
    pub(super) leftover_states: BTreeMap<GroupId, ReplicaState>,
    /// Replicas that are being destroyed, with the number of the append that removes the log and
    /// the batch that then deletes the data.
    pub(super) destroying: BTreeMap<GroupId, (u64, ReplicaId, Batch)>,
    pub(super) splitting: SplitState,
    /// When the reactor started, in monotonic µs.
    pub(super) started_us: u64,
    /// Whether the creation of new replicas is waiting for the replay of splits.
    pub(super) has_deferred_replicas: bool,
}

impl Lifecycle {
    pub fn new(now: Now) -> Lifecycle {
        Lifecycle {
            started_us: now.mono_us,
            ..Lifecycle::default()
        }
    }

    /// Creates an uninitialized metadata replica for a message to one that does not exist yet.
    /// Returns whether it was created.
    pub(super) fn create_metadata_replica(
        &mut self,
        cx: &mut Context,
        message: &RaftMessage,
    ) -> bool {
        if message.group != GroupId::META || cx.config.reactor != 0 || message.message.to == 0 {
            return false;
        }
        // A registered node's view is recent enough to tell whether the replica id is obsolete.
        let replica = ReplicaId(message.message.to);
        let past = cx.view.group(GroupId::META).is_some_and(|group| {
            let me = cx.config.node;
            cx.registration.is_complete
                && group.replica_on(me).or_else(|| group.target_replica_on(me)) != Some(replica)
        });
        !past
            && self.metadata_tombstone < Some(replica)
            && !self.destroying.contains_key(&GroupId::META)
            && self.create_uninitialized_replica(cx, GroupId::META, replica)
    }

    /// Creates a replica that knows nothing except possibly its vote. Its leader initializes it.
    pub(super) fn create_uninitialized_replica(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        replica: ReplicaId,
    ) -> bool {
        let state = ReplicaState {
            group: group.0,
            replica: replica.0,
            ..Default::default()
        };
        // Delete the data of an earlier replica before this one receives any.
        self.delete_leftover_state(&mut cx.outbox, group);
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
        let added = cx.add_replica(group, replica, log, BTreeMap::new(), restarted, machine);
        self.deliver_early_votes(cx, group);
        added
    }

    /// Destroys a replica whose group was deleted or has removed it. The log is removed before the
    /// data. Otherwise a crash could bring back a replica that serves reads from deleted data.
    pub(super) fn destroy_replica(
        &mut self,
        cx: &mut Context,
        snapshots: &mut Snapshots,
        id: GroupId,
    ) {
        let Some(replica) = cx.replicas.remove(&id) else {
            return;
        };
        cx.due.tick_sets.remove(id);
        let mut batch = Batch::default();
        // An uninitialized replica has no range.
        if replica.state().applied_index > 0 {
            for range in replica_ranges(replica.state()) {
                batch.delete_range(range);
            }
        }
        batch.delete(ColumnFamily::State, replica_key(id, replica.group.replica));
        let replica_id = replica.group.replica;
        let is_metadata = id == GroupId::META;
        // Replica ids only grow, so one tombstone covers all earlier ones.
        if is_metadata && let Some(replica) = self.metadata_tombstone.replace(replica_id) {
            cx.log.push(LogWrite {
                replica,
                remove: true,
                ..Default::default()
            });
        }
        let write = if is_metadata {
            LogWrite {
                replica: replica_id,
                reset: Some(crate::store::METADATA_TOMBSTONE),
                ..Default::default()
            }
        } else {
            self.tombstone_replica(cx.now, replica_id)
        };
        cx.log.push_synced(write);
        self.destroying
            .insert(id, (cx.log.next_number(), replica_id, batch));
        if let Some(delegate) = cx.view.read_delegate(id) {
            delegate.close();
        }
        snapshots.receivers.forget(id, &mut cx.outbox.outputs);
        snapshots.senders.forget_moved_bytes(id);
        cx.due.dirty.remove(&id);
    }

    /// Deletes the data of the replicas whose logs were durably removed by the appends up to this
    /// number. Returns whether the view must be applied again, because it may have placed a new
    /// replica of such a group on this node in the meantime.
    #[must_use]
    pub fn finish_destroying(&mut self, outbox: &mut Outbox, append: u64) -> bool {
        let done: Vec<GroupId> = self
            .destroying
            .iter()
            .filter(|(_, (number, ..))| *number <= append)
            .map(|(id, _)| *id)
            .collect();
        for id in &done {
            if let Some((_, replica, batch)) = self.destroying.remove(id) {
                outbox.push(Output::Write(batch));
                self.queue_range_release(replica);
            }
        }
        !done.is_empty()
    }

    /// Deletes what an interrupted removal left in the engine.
    pub(super) fn delete_leftover_state(&mut self, outbox: &mut Outbox, id: GroupId) {
        let Some(state) = self.leftover_states.remove(&id) else {
            return;
        };
        let mut batch = Batch::default();
        if state.applied_index > 0 {
            replica_ranges(&state)
                .into_iter()
                .for_each(|range| batch.delete_range(range));
        }
        batch.delete(
            ColumnFamily::State,
            replica_key(id, ReplicaId(state.replica)),
        );
        outbox.push(Output::Write(batch));
        self.queue_range_release(ReplicaId(state.replica));
    }

    /// Marks a replica as no longer wanted, so that it is never created again. Returns the log
    /// write that makes the tombstone durable.
    #[must_use]
    pub(super) fn tombstone_replica(&mut self, now: Now, replica: ReplicaId) -> LogWrite {
        self.replica_tombstones.insert(replica, now.mono_us);
        LogWrite {
            replica,
            reset: Some(PARTITION_TOMBSTONE),
            ..Default::default()
        }
    }

    /// Removes the tombstones that are old enough for every leader to know of the removal.
    pub fn expire_replica_tombstones(&mut self, cx: &mut Context) {
        let now = cx.now.mono_us;
        let is_old = |since: &u64| now > since.saturating_add(REPLICA_TOMBSTONE_US);
        let old = self
            .replica_tombstones
            .extract_if(.., |_, since| is_old(since));
        for (replica, _) in old {
            cx.log.push(LogWrite {
                replica,
                remove: true,
                ..Default::default()
            });
        }
    }

    /// Releases a replica's range once the outputs of this step have been executed.
    pub(super) fn queue_range_release(&mut self, replica: ReplicaId) {
        self.splitting.releases.push(replica);
    }

    /// Releases the ranges queued by the previous step, whose outputs have now been executed.
    pub fn release_queued_ranges(&mut self, config: &Config) {
        for replica in std::mem::take(&mut self.splitting.releases) {
            config.reservations.release(replica);
        }
    }

    /// Creates an initial member of a new partition. The first log entry holds the initial state,
    /// and is the same on all replicas.
    pub(super) fn create_replica(
        &mut self,
        cx: &mut Context,
        record: &GroupRecord,
        replica: ReplicaId,
        consumers: Vec<String>,
    ) {
        // If a split child already holds part of the range, this replica must start from a snapshot
        // of the smaller range.
        let reservations = &cx.config.reservations;
        if !reservations.reserve(replica, &record.start, &record.end) {
            self.create_uninitialized_replica(cx, record.group(), replica);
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
            kind: Some(CommandKind::Bootstrap(initial.clone())),
            ..Default::default()
        };
        let entry = Entry {
            index: 1,
            term: 1,
            data: command.encode_entry(),
            ..Default::default()
        };
        let hard_state = HardState {
            term: 1,
            commit: 1,
            ..Default::default()
        };
        cx.log.push_synced(LogWrite {
            replica,
            entries: vec![entry.clone()],
            hard_state: Some(hard_state.clone()),
            ..Default::default()
        });
        if start_from_bootstrap_entry(cx, replica, initial, vec![entry], hard_state, false) {
            // A different member campaigns first in each partition of a table, which spreads the
            // leaders.
            let member_index = (record.id % record.members.len().max(1) as u64) as usize;
            let first = record
                .members
                .get(member_index)
                .is_some_and(|m| m.replica == replica.0);
            if let Some(created) = cx.replicas.get_mut(&record.group()).filter(|_| first) {
                created.campaign_ticks = CAMPAIGN_TICKS;
                created.group.campaign(cx.now);
            }
        }
    }
}

/// Starts a replica from a log whose first entry holds its initial `state`.
pub(super) fn start_from_bootstrap_entry(
    cx: &mut Context,
    replica: ReplicaId,
    mut state: ReplicaState,
    entries: Vec<Entry>,
    hard_state: HardState,
    restarted: bool,
) -> bool {
    state.replica = replica.0;
    (state.applied_index, state.applied_term) = (1, 1);
    let locations = state
        .locations
        .iter()
        .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
        .collect();
    let log = GroupLog::new((0, 0), entries, hard_state, state.conf_state(), (1, 1));
    let id = state.group();
    cx.add_replica(
        id,
        replica,
        log,
        locations,
        restarted,
        StateMachine::Partition(Box::new(Partition::new(state))),
    )
}
