//! Proposes the splits that the metadata requests, and initializes their children.
//!
//! ```text
//!   parent's reactor: apply (one engine batch) ─► commit index is durable ─► Birth
//!   child's reactor:  Birth ─► initialize the child, keeping its vote and log
//! ```
//!
//! A child neither votes nor acknowledges an append before the parent's log durably records that
//! the split is committed. A restart therefore always re-creates the child by replaying the parent,
//! before anything else can happen to either.
//!
//! The ordering also relies on the engine losing only a suffix of its writes, across all reactors.
//! If a split is lost, all writes of its child are lost too, and are replayed from the two logs.
//! The parent's log is retained until a flush has made its splits durable.

use std::collections::{BTreeMap, VecDeque};

use super::Reactor;
use super::io::{Lane, Output};
use super::lifecycle::CAMPAIGN_TICKS;
use super::ready::{StateMachine, dedup_table_from_rows};
use super::reservations::holds_rows;
use crate::consensus::{GroupLog, is_vote};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::partition::Partition;
use crate::partition::command::{ReplicaState, replica_key, replica_ranges};
use crate::partition::split::SplitInit;
use crate::store::{Batch, Keyspace, LogWrite};
use crate::wire::{PeerMessage, RaftMessage, SnapshotAck, Target, reactor_of};

/// The maximum number of buffered vote requests for replicas that do not exist yet.
const EARLY_VOTES_MAX: usize = 256;
/// How long such a vote request is buffered, in µs.
const EARLY_VOTE_US: u64 = 2_000_000;

/// A reactor's state for splits.
#[derive(Debug, Default)]
pub(super) struct SplitState {
    /// By append number: the children that wait for that append to make their parent's commit index
    /// durable.
    split_inits: BTreeMap<u64, Vec<SplitInit>>,
    /// Buffered vote requests, each with its expiry time in µs and its sender.
    early_votes: VecDeque<(u64, NodeId, RaftMessage)>,
    /// The replicas whose ranges are released once the outputs of the last step have been executed.
    releases: Vec<ReplicaId>,
    /// By group: the log index of its last split, until that split is durable in the engine.
    unflushed: BTreeMap<GroupId, u64>,
    /// Whether a replica cannot be destroyed until the next flush.
    pub(super) waits_for_flush: bool,
}

impl Reactor {
    // ---- Proposing ----

    /// Proposes the pending splits of the groups that this reactor leads.
    pub(super) fn drive_splits(&mut self) {
        let view = self.view.clone();
        for id in view.splitting.iter().copied() {
            let split = view.group(id).and_then(|group| group.split.as_ref());
            let Some(split) = split.filter(|_| self.leads(id)) else {
                continue;
            };
            self.with_partition(id, |partition, group, now, _| {
                partition.propose_split(group, split, now);
            });
        }
    }

    // ---- The parent ----

    /// Called after a replica has applied splits and their engine batch has been emitted.
    pub(super) fn on_splits_applied(&mut self, parent: GroupId, split_inits: Vec<SplitInit>) {
        let Some(replica) = self.replicas.get_mut(&parent) else {
            return;
        };
        let replica_id = replica.group.replica;
        self.sizes.forget(parent);
        for split_init in &split_inits {
            self.counts.splits += 1;
            self.config
                .reservations
                .split(replica_id, replica.state(), Some(&split_init.state));
            self.splitting
                .unflushed
                .insert(parent, split_init.state.split_index);
        }
        self.writes.push(LogWrite {
            replica: replica_id,
            hard_state: Some(replica.group.commit_state()),
            ..Default::default()
        });
        self.groups_written.insert(parent);
        self.sync = true;
        let waiting = self
            .splitting
            .split_inits
            .entry(self.append + 1)
            .or_default();
        waiting.extend(split_inits);
        if self
            .replicas
            .get(&parent)
            .is_some_and(|r| r.group.is_leader())
        {
            self.report_group(parent);
        }
    }

    /// Initializes the children that waited for the appends up to this number, which are now
    /// durable.
    pub(super) fn release_split_children(&mut self, append: u64) {
        let later = self.splitting.split_inits.split_off(&(append + 1));
        let due = std::mem::replace(&mut self.splitting.split_inits, later);
        for split_init in due.into_values().flatten() {
            let child = split_init.state.group();
            if reactor_of(child, self.config.reactors) == self.config.reactor {
                self.init_split_child(split_init);
            } else {
                self.out.push(Output::SplitInit(Box::new(split_init)));
            }
        }
    }

    /// Whether a replica's log is still needed to replay its splits. If so, requests a flush.
    pub(super) fn is_needed_for_split_replay(&mut self, id: GroupId) -> bool {
        let needed = self.splitting.unflushed.contains_key(&id);
        if needed {
            self.splitting.waits_for_flush = true;
        }
        needed
    }

    /// Called when the engine has made these applied indexes durable.
    pub(super) fn splits_flushed(&mut self, applied: &[(GroupId, u64)]) {
        for (group, index) in applied {
            let flushed = self.splitting.unflushed.get(group);
            if flushed.is_some_and(|split| split <= index) {
                self.splitting.unflushed.remove(group);
            }
        }
        if std::mem::take(&mut self.splitting.waits_for_flush) {
            self.on_view(self.view.clone());
        }
    }

    // ---- The child ----

    /// Whether the current view allows this replica of a split child to exist.
    fn may_exist(&self, state: &ReplicaState) -> bool {
        let (id, replica) = (state.group(), ReplicaId(state.replica));
        // Before registration, the view may be older than one that an earlier start has seen.
        if !self.registered {
            return true;
        }
        match self.view.group(id) {
            Some(record) => {
                let mut named = record.members.iter().chain(&record.target);
                record.member_version < state.member_version
                    || named.any(|m| m.replica == replica.0)
            }
            None => id.0 >= self.view.state.cluster.next_group || self.is_pending_child(id),
        }
    }

    /// Whether a pending split will create this group.
    pub(super) fn is_pending_child(&self, child: GroupId) -> bool {
        let splits = self
            .view
            .state
            .groups
            .values()
            .filter_map(|g| g.split.as_ref());
        splits.into_iter().any(|split| split.child == child.0)
    }

    /// Initializes the replica of a child that was split off on this node.
    pub(super) fn init_split_child(&mut self, split_init: SplitInit) {
        let SplitInit {
            state,
            requests,
            intents,
            campaigns,
        } = split_init;
        let (id, replica_id) = (state.group(), ReplicaId(state.replica));
        // A cancelled replica may have voted and forgotten its vote. Replaying the parent must not
        // re-create it.
        let may_exist = self.may_exist(&state);
        // A child that had started may have split too. It must replay those splits before it is
        // destroyed.
        let had_begun = self
            .unclaimed_logs
            .get(&replica_id)
            .is_some_and(|log| log.base.0 > 0);
        if !may_exist && !had_begun || self.replica_tombstones.contains_key(&replica_id) {
            return self.discard_split_child(state);
        }
        let mut restarted = false;
        let mut known = None;
        if let Some(existing) = self.replicas.get(&id) {
            if existing.group.replica != replica_id {
                return self.discard_split_child(state);
            }
            if existing.state().applied_index > 0 || existing.group.is_installing() {
                // The replica already has newer state than the split provides.
                return;
            }
            self.counts.children_existing += 1;
            if !active(Mutant::ChildForgetsVote) {
                restarted = existing.group.has_promised(self.now);
                known = Some((existing.group.hard_state(), (0, 0), Vec::new()));
            }
        } else if self.destroying.contains_key(&id) {
            return self.discard_split_child(state);
        } else if let Some(log) = self.unclaimed_logs.remove(&replica_id) {
            self.counts.children_replayed += 1;
            if !active(Mutant::SplitReplayedOverChild) {
                restarted = true;
                known = Some((log.hard_state, log.base, log.entries));
            }
        }
        self.leftover_states.remove(&id);
        self.receivers.forget(id, &mut self.out);
        let at = (state.applied_index, state.applied_term);
        let log = self.log_of_child(replica_id, at, known, &state);
        let places = state
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        let mut partition = Partition::new(state);
        partition.requests = dedup_table_from_rows(requests);
        partition.intents = intents;
        let campaigns = campaigns && self.registered && !restarted;
        if campaigns {
            partition.start_leader_wait(self.now);
        }
        let machine = StateMachine::Partition(Box::new(partition));
        if !self.add_replica(id, replica_id, log, places, restarted, machine) {
            return;
        }
        if let Some(replica) = self.replicas.get_mut(&id).filter(|_| campaigns) {
            replica.campaign_ticks = CAMPAIGN_TICKS;
            replica.group.campaign(self.now);
        }
        self.drive(id);
        self.deliver_early_votes(id);
        if !may_exist {
            self.on_view(self.view.clone());
        }
    }

    /// The log with which a child continues: its own if that was initialized, and otherwise a new
    /// one that starts at the split and keeps the child's term and vote.
    fn log_of_child(
        &mut self,
        replica: ReplicaId,
        at: (u64, u64),
        known: Option<(
            raft::eraftpb::HardState,
            (u64, u64),
            Vec<raft::eraftpb::Entry>,
        )>,
        state: &ReplicaState,
    ) -> GroupLog {
        let (mut hard_state, base, entries) = known.unwrap_or_default();
        let conf = state.conf_state();
        if base.0 >= at.0 {
            let last = base.0 + entries.len() as u64;
            hard_state.commit = hard_state.commit.clamp(at.0, last);
            return GroupLog::new(base, entries, hard_state, conf, at);
        }
        if hard_state.term < at.1 {
            (hard_state.term, hard_state.vote) = (at.1, 0);
        }
        hard_state.commit = at.0;
        self.writes.push(LogWrite {
            replica,
            reset: Some(at),
            hard_state: Some(hard_state.clone()),
            ..Default::default()
        });
        self.groups_written.insert(state.group());
        self.sync = true;
        GroupLog::new(at, Vec::new(), hard_state, conf, at)
    }

    /// Deletes the rows of a child whose local replica has already left its group.
    fn discard_split_child(&mut self, state: ReplicaState) {
        self.counts.children_discarded += 1;
        let (id, replica_id) = (state.group(), ReplicaId(state.replica));
        let mut batch = Batch::default();
        for range in replica_ranges(&state) {
            batch.delete_range(range);
        }
        batch.delete(Keyspace::State, replica_key(id, replica_id));
        self.out.push(Output::Write(batch));
        self.queue_range_release(replica_id);
        if self.unclaimed_logs.remove(&replica_id).is_some() {
            self.tombstone_replica(replica_id);
        }
    }

    /// Recovers a child that has state in the engine but no log. It has not voted or acknowledged
    /// anything.
    pub(super) fn recover_split_child(
        &mut self,
        state: ReplicaState,
        requests: crate::partition::dedup::DedupTable,
        intents: crate::partition::intents::Intents,
    ) {
        let (id, replica_id) = (state.group(), ReplicaId(state.replica));
        let at = (state.applied_index, state.applied_term);
        let log = self.log_of_child(replica_id, at, None, &state);
        let places = state
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        let mut partition = Partition::new(state);
        partition.requests = requests;
        partition.intents = intents;
        let machine = StateMachine::Partition(Box::new(partition));
        self.add_replica(id, replica_id, log, places, false, machine);
    }

    // ---- Range reservations ----

    /// Releases a replica's range once the outputs of this step have been executed.
    pub(super) fn queue_range_release(&mut self, replica: ReplicaId) {
        self.splitting.releases.push(replica);
    }

    /// Releases the ranges queued by the previous step, whose outputs have now been executed.
    pub(super) fn release_queued_ranges(&mut self) {
        for replica in std::mem::take(&mut self.splitting.releases) {
            self.config.reservations.release(replica);
        }
    }

    /// Rejects a snapshot because another local replica holds some of its rows. The leader retries
    /// later.
    pub(super) fn reject_snapshot(&mut self, from: NodeId, reactor: u32, ack: SnapshotAck) {
        self.counts.snapshots_overlapping += 1;
        self.receivers.forget(GroupId(ack.group), &mut self.out);
        let ack = SnapshotAck {
            rejected: true,
            ..ack
        };
        let kind = PeerMessage::SnapshotAck(ack);
        self.send(from, Target::Reactor(reactor), Lane::Small, kind);
    }

    /// Reserves the range of a fully received snapshot. Returns false if another replica holds some
    /// of it.
    pub(super) fn reserve_snapshot_range(&mut self, id: GroupId, replica: ReplicaId) -> bool {
        let Some(state) = self.receivers.state_of(id) else {
            return false;
        };
        id == GroupId::META || {
            let reservations = &self.config.reservations;
            reservations.reserve(replica, &state.start, &state.end)
        }
    }

    /// Restores a replica's reservation after Raft has ignored a snapshot.
    pub(super) fn restore_reservation(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.get(&id).filter(|_| id != GroupId::META) else {
            return;
        };
        let (replica_id, state) = (replica.group.replica, replica.state());
        match holds_rows(state) {
            true => self
                .config
                .reservations
                .shrink(replica_id, &state.start, &state.end),
            false => self.config.reservations.release(replica_id),
        }
    }

    // ---- Early votes ----

    /// Buffers a vote request for a replica that does not exist yet, because it may be created
    /// soon.
    pub(super) fn buffer_early_vote(&mut self, from: NodeId, message: RaftMessage) {
        if !is_vote(message.message.get_msg_type()) || message.message.to == 0 {
            return;
        }
        let known = self.view.group(message.group);
        let is_mine = known.is_none_or(|group| {
            let mut named = group.members.iter().chain(&group.target);
            named.any(|m| m.replica == message.message.to)
        });
        if !is_mine {
            return;
        }
        self.counts.early_votes += 1;
        if self.splitting.early_votes.len() >= EARLY_VOTES_MAX {
            self.splitting.early_votes.pop_front();
        }
        let until = self.now.mono_us + EARLY_VOTE_US;
        self.splitting.early_votes.push_back((until, from, message));
    }

    /// Delivers the buffered vote requests to a replica that now exists.
    pub(super) fn deliver_early_votes(&mut self, id: GroupId) {
        let now = self.now.mono_us;
        let (mine, rest): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.splitting.early_votes)
                .into_iter()
                .filter(|(until, ..)| *until > now)
                .partition(|(_, _, message)| message.group == id);
        self.splitting.early_votes = rest;
        for (_, from, message) in mine {
            self.on_raft(from, message);
        }
    }
}
