//! The metadata client: applies views, registers this start of the node, and requests metadata
//! changes.

use std::sync::Arc;

use super::io::{Fatal, Lane, MetaError, Output};
use super::metadata::Metadata;
use super::ready::{Replica, StateMachine};
use super::{PendingMetaRequest, Reactor};
use crate::consensus::GroupLog;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::records::{NodeState, TableState};
use crate::meta::wire::{
    Change, ConsumerReport, MetaRejection, MetaRequest, MetaResponse, NodeReport, Outcome, Register,
};
use crate::meta::{MetaState, View};
use crate::partition::ReplyTo;
use crate::partition::command::{ReplicaLocation, ReplicaState, replica_key, replica_ranges};
use crate::scheduler::balance::BALANCE_DELAY_US;
use crate::store::{Batch, DISMISSED, Keyspace, LogWrite};
use crate::version::NEWEST;
use crate::wire::{PeerMessage, Target, reactor_of};
use prost::Message as _;

/// The maximum number of metadata changes that a reactor may have in flight.
const META_PENDING_MAX: usize = 1024;
/// A metadata replica is considered stale once it has not heard from its leader for this long, in
/// µs.
const META_SILENT_US: u64 = 2_000_000;
const META_RETRY_US: u64 = 200_000;
const META_TIMEOUT_US: u64 = 1_000_000;
/// The largest change of the metadata, in bytes. It must fit into one frame and one log entry.
const CHANGE_BYTES_MAX: usize = 8 << 20;
/// Partitions in one report about tables that are being created or updated.
const PARTITIONS_PER_REPORT: usize = 1024;
/// How long the tombstone of a cancelled learner is kept, in µs.
const REPLICA_TOMBSTONE_US: u64 = 600_000_000;
/// For this long after startup, log replay may still re-create split children, in µs. This is far
/// longer than applying the committed entries takes.
const REPLAY_US: u64 = 5_000_000;
/// Ticks between a reactor's reports to the metadata leader.
const REPORT_TICKS: u64 = 10;

impl Reactor {
    // ---- Views ----

    /// Publishes the state of the local metadata replica if it is newer than the view.
    pub(super) fn publish_own_metadata(&mut self) {
        let Some(metadata) = self
            .replicas
            .get(&GroupId::META)
            .and_then(Replica::metadata)
        else {
            return;
        };
        if metadata.state.revision() > self.view.revision() {
            let state = metadata.state.clone();
            self.publish(state);
        }
    }

    pub(super) fn publish(&mut self, state: MetaState) {
        let view = Arc::new(self.view.next(state, self.meta_leader()));
        self.learn_version(view.state.cluster.cluster_version);
        self.out.push(Output::View(view.clone()));
        self.on_view(view);
    }

    /// The metadata leader according to the local replica, or else the hint. A late response from a
    /// node that knew no leader clears the hint, and that must not make a leader forget itself.
    fn meta_leader(&self) -> Option<NodeId> {
        let here = self.replicas.get(&GroupId::META);
        let known = here.and_then(|replica| replica.group.leader());
        known.map(|(_, node)| node).or(self.meta_hint)
    }

    pub(super) fn publish_meta_leader(&mut self, leader: Option<NodeId>) {
        if self.view.meta_leader != leader
            && self.config.reactor == 0
            && self.view.state.is_loaded()
        {
            let view = Arc::new(self.view.with_meta_leader(leader));
            self.out.push(Output::View(view.clone()));
            self.on_view(view);
        }
    }

    pub(super) fn on_view(&mut self, view: Arc<View>) {
        self.learn_version(view.state.cluster.cluster_version);
        #[cfg(feature = "next")]
        {
            self.counts.next_records += u64::from(view.state.cluster.changed_by > 0);
        }
        self.view = view.clone();
        self.tick_sets.is_stale = true;
        let me = self.config.node;
        if let Some(node) = view.node(me) {
            let now_registered =
                (node.incarnation, node.nonce) == (self.config.incarnation, self.config.nonce);
            if now_registered && !self.registered {
                self.registered = true;
                self.dirty.extend(self.replicas.keys().copied());
            }
            if node.state() == NodeState::Removed {
                self.out.push(Output::Fatal(Fatal::Removed(format!(
                    "node {me} was removed from the cluster; its disk cannot be used again"
                ))));
            }
        }
        self.destroy_removed_replicas();
        if self.registered {
            self.drop_unclaimed_logs();
        }
        for group in view.state.groups.values() {
            let id = group.group();
            if id == GroupId::META
                || reactor_of(id, self.config.reactors) != self.config.reactor
                || self.replicas.contains_key(&id)
                || self.destroying.contains_key(&id)
            {
                continue;
            }
            let Some(replica) = group.replica_on(me).or_else(|| group.target_replica_on(me)) else {
                continue;
            };
            if self.replica_tombstones.contains_key(&replica) {
                continue;
            }
            // Until this start is registered, the view may be older than one that an earlier start
            // has seen. A replica that was destroyed with its group would then be created again,
            // under an id that has already voted.
            if self.registered {
                self.create_assigned_replica(group, replica);
            }
        }
        let gone: Vec<GroupId> = self
            .replicas
            .keys()
            .chain(self.leftover_states.keys())
            .copied()
            .filter(|id| {
                *id != GroupId::META
                    && id.0 < view.state.cluster.next_group
                    && !view.state.groups.contains_key(&id.0)
                    && !self.is_pending_child(*id)
                    // A snapshot in progress would write its rows after they were deleted.
                    // `on_installed` checks again.
                    && { self.replicas.get(id) }.is_none_or(|r| !r.group.is_installing())
            })
            .collect();
        for id in gone {
            self.delete_leftover_state(id);
            if !self.is_needed_for_split_replay(id) {
                self.destroy_replica(id);
            }
        }
        self.gateway.on_view(&view);
        self.drive_splits();
    }

    /// Drops the logs without state that this reactor does not need. Every reactor starts with all
    /// such logs. A log whose replica is in no group is left over from an interrupted removal. A
    /// log whose group maps to another reactor belongs to that reactor alone.
    fn drop_unclaimed_logs(&mut self) {
        let (state, config) = (&self.view.state, &self.config);
        let foreign = self.unclaimed_logs.iter().filter_map(|(replica, log)| {
            let group = state.group_of_replica(*replica);
            let is_own = group.is_some_and(|id| reactor_of(id, config.reactors) == config.reactor);
            // If a split child is in no group, replaying its parent still re-creates it, in this
            // reactor or another. Only the child's log can re-create its own children. It is
            // therefore left to `destroy_removed_replicas`, which waits until those splits are
            // durable in the engine.
            let was_split_off = log.base.0 > 0;
            let comes_back = group.is_none() && was_split_off && self.is_replaying();
            (!is_own && !comes_back).then_some((*replica, group.is_none() && !was_split_off))
        });
        for (replica, is_left) in foreign.collect::<Vec<_>>() {
            self.unclaimed_logs.remove(&replica);
            if is_left {
                // Every reactor does this, which is harmless.
                self.tombstone_replica(replica);
            }
        }
    }

    /// Whether the replay of parents' logs may still re-create split children.
    fn is_replaying(&self) -> bool {
        self.now.mono_us < self.started_us + REPLAY_US
    }

    fn awaits_split_replay(&self) -> bool {
        self.is_replaying() && self.unclaimed_logs.values().any(|log| log.base.0 > 0)
    }

    /// Creates the replicas that had to wait for the replay of splits.
    pub(super) fn create_deferred_replicas(&mut self) {
        if self.has_deferred_replicas && !self.awaits_split_replay() {
            self.has_deferred_replicas = false;
            self.on_view(self.view.clone());
        }
    }

    /// Writes a tombstone for a replica that is no longer wanted, so that it is never created
    /// again.
    pub(super) fn tombstone_replica(&mut self, replica: ReplicaId) {
        self.replica_tombstones.insert(replica, self.now.mono_us);
        self.writes.push(LogWrite {
            replica,
            reset: Some(DISMISSED),
            ..Default::default()
        });
    }

    /// Removes the tombstones that are old enough for every leader to know of the cancellation.
    fn expire_replica_tombstones(&mut self) {
        let now = self.now.mono_us;
        let is_old = |since: &u64| now > since.saturating_add(REPLICA_TOMBSTONE_US);
        let old = self
            .replica_tombstones
            .extract_if(.., |_, since| is_old(since));
        self.writes.extend(old.map(|(replica, _)| LogWrite {
            replica,
            remove: true,
            ..Default::default()
        }));
    }

    /// Creates a replica that the metadata places on this node and that does not exist yet.
    fn create_assigned_replica(
        &mut self,
        group: &crate::meta::records::GroupRecord,
        replica: ReplicaId,
    ) {
        if self.leftover_states.contains_key(&group.group()) {
            let why = format!(
                "the log of replica {replica} of partition {} is missing, but its data exists",
                group.id
            );
            self.out.push(Output::Fatal(Fatal::Inconsistent(why)));
            return;
        }
        if self
            .unclaimed_logs
            .get(&replica)
            .is_some_and(|log| log.base.0 > 0)
        {
            // This is a split child. Replaying its parent initializes it.
            return;
        }
        // Replay may re-create an older replica of the group. That replica must replay its own
        // splits before it is replaced.
        if self.awaits_split_replay() {
            self.has_deferred_replicas = true;
            return;
        }
        // An initial member bootstraps itself, but only if the range has not changed since.
        let is_initial_member = group.member_version == 1
            && group.range_version == 1
            && group.replica_on(self.config.node).is_some();
        if !is_initial_member || self.unclaimed_logs.contains_key(&replica) {
            self.create_uninitialized_replica(group.group(), replica);
        } else {
            let consumers = self
                .view
                .state
                .tables
                .get(&group.table)
                .map(|t| t.consumers.clone())
                .unwrap_or_default();
            self.create_replica(group, replica, consumers);
        }
    }

    // ---- Bootstrap ----

    /// Bootstraps a cluster. The local metadata replica makes the whole state durable before it
    /// sends any message.
    pub(super) fn bootstrap(&mut self, state: MetaState) {
        if self.replicas.contains_key(&GroupId::META) || self.config.reactor != 0 {
            return;
        }
        let Some(group) = state.groups.get(&GroupId::META.0) else {
            return;
        };
        let Some(replica_id) = group.replica_on(self.config.node) else {
            return;
        };
        let replica = ReplicaState {
            group: GroupId::META.0,
            replica: replica_id.0,
            range_version: 1,
            member_version: 1,
            locations: group.members.iter().map(ReplicaLocation::from).collect(),
            voters: group.members.iter().map(|m| m.replica).collect(),
            applied_index: 1,
            applied_term: 1,
            ..Default::default()
        };
        let mut batch = Batch::default();
        for row in state.rows() {
            if let Some(value) = row.value {
                batch.put(Keyspace::Meta, row.key, value);
            }
        }
        batch.put(
            Keyspace::State,
            replica_key(GroupId::META, replica_id),
            replica.encode_to_vec(),
        );
        self.out.push(Output::Install {
            group: GroupId::META,
            stage: 0,
            clear: replica_ranges(&replica),
            batch,
        });
        self.start_metadata_replica(replica, state, false);
        let hard_state = raft::eraftpb::HardState {
            term: 1,
            commit: 1,
            ..Default::default()
        };
        if let Some(replica) = self.replicas.get_mut(&GroupId::META) {
            // Create the log only after the state is durable. A log without its state would mean
            // that the metadata group is lost.
            replica.installing = Some(LogWrite {
                replica: replica_id,
                reset: Some((1, 1)),
                hard_state: Some(hard_state),
                ..Default::default()
            });
            // A replica does not campaign during an installation. A sole voter would lose an
            // election timeout that way, and it has no peer to wait for.
            if replica.group.voters().len() == 1 {
                replica.group.campaign(self.now);
            }
            replica.group.await_installation();
        }
    }

    pub(super) fn start_metadata_replica(
        &mut self,
        replica: ReplicaState,
        state: MetaState,
        restarted: bool,
    ) {
        let places = replica
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        let hard_state = raft::eraftpb::HardState {
            term: replica.applied_term,
            commit: replica.applied_index,
            ..Default::default()
        };
        let at = (replica.applied_index, replica.applied_term);
        let log = GroupLog::new(at, Vec::new(), hard_state, replica.conf_state(), at);
        let replica_id = ReplicaId(replica.replica);
        self.add_replica(
            GroupId::META,
            replica_id,
            log,
            places,
            restarted,
            self.metadata_machine(replica, state),
        );
    }

    pub(super) fn metadata_machine(&self, replica: ReplicaState, state: MetaState) -> StateMachine {
        let metadata = Metadata::new(replica, state).with_page_bytes(self.config.meta_page_bytes);
        StateMachine::Metadata(Box::new(metadata))
    }

    // ---- Requests ----

    /// Requests a metadata change. If `token` is set, an [`Output::MetaResponse`] reports the outcome.
    pub(super) fn request_meta_change(
        &mut self,
        token: Option<u64>,
        change: Change,
        deadline_us: u64,
    ) {
        if self.meta_pending.len() >= META_PENDING_MAX {
            if let Some(token) = token {
                self.out.push(Output::MetaResponse {
                    token,
                    result: Err(MetaError::Unavailable),
                });
            }
            return;
        }
        let bytes = change.encoded_len();
        if bytes > CHANGE_BYTES_MAX {
            let outcome = Outcome {
                rejection: MetaRejection::Invalid as i32,
                message: format!(
                    "the metadata change has {bytes} bytes, but the limit is {CHANGE_BYTES_MAX}; \
                     make it in several steps"
                ),
                ..Default::default()
            };
            let result = Ok(outcome);
            self.out
                .extend(token.map(|token| Output::MetaResponse { token, result }));
            return;
        }
        let id = self.request_id();
        let request = MetaRequest {
            id,
            reply_reactor: self.config.reactor,
            change: Some(change),
            ..Default::default()
        };
        self.meta_pending.insert(
            id,
            PendingMetaRequest {
                token,
                request,
                deadline_us,
                next_at: 0,
                tries: 0,
            },
        );
        self.send_meta_request(id);
    }

    fn send_meta_request(&mut self, id: crate::wire::RequestId) {
        let target = self.meta_target(self.meta_pending.get(&id).map_or(0, |p| p.tries));
        let now = self.now.mono_us;
        let Some(pending) = self.meta_pending.get_mut(&id) else {
            return;
        };
        pending.tries += 1;
        pending.next_at = now + META_TIMEOUT_US;
        let request = pending.request.clone();
        if let Some(to) = target {
            self.send(
                to,
                Target::Group(GroupId::META),
                Lane::Small,
                PeerMessage::MetaRequest(request),
            );
        }
    }

    /// The node to which a metadata request is sent: the presumed leader, but on every third
    /// attempt one of the other candidates in turn.
    pub(super) fn meta_target(&self, tries: u32) -> Option<NodeId> {
        let me = self.config.node;
        // Reactor 0 hosts the node's metadata replica, if there is one. While that replica is
        // stale, asking this node is pointless, even if it was the leader once.
        let is_stale = self.config.reactor == 0 && !self.has_live_metadata_replica();
        let hint = self.meta_hint.filter(|leader| *leader != me || !is_stale);
        let turn = match hint {
            Some(leader) if tries % 3 != 2 => return Some(leader),
            Some(_) => tries / 3,
            None => tries,
        };
        let mut known: Vec<NodeId> = self.view.meta_replicas().into_iter().collect();
        if known.is_empty() {
            known = self.config.seeds.clone();
        }
        if is_stale && known.iter().any(|node| *node != me) {
            known.retain(|node| *node != me);
        }
        // Different nodes start with different candidates.
        let turn = turn as usize + me.0 as usize;
        (!known.is_empty()).then(|| known[turn % known.len()])
    }

    pub(super) fn on_meta_request(&mut self, request: MetaRequest, to: ReplyTo) {
        if self
            .replicas
            .get(&GroupId::META)
            .and_then(Replica::metadata)
            .is_none()
        {
            let outcome = Outcome {
                rejection: MetaRejection::NotLeader as i32,
                ..Default::default()
            };
            let leader = self.meta_hint.map_or(0, |n| n.0);
            let reply = MetaResponse {
                id: request.id,
                outcome,
                leader,
            };
            return self.send(
                to.node,
                Target::Reactor(to.reactor),
                Lane::Small,
                PeerMessage::MetaResponse(reply),
            );
        }
        let now = self.now;
        self.with_metadata(|metadata, group, sends| {
            metadata.on_request(group, request, to, now, sends)
        });
    }

    pub(super) fn handle_meta_reply(&mut self, reply: MetaResponse) {
        let Some(pending) = self.meta_pending.get_mut(&reply.id) else {
            return;
        };
        let refusal = reply.outcome.rejection();
        if refusal == MetaRejection::NotLeader {
            let leader = Some(NodeId(reply.leader)).filter(|n| n.0 > 0);
            let is_new_leader = leader.is_some() && leader != self.meta_hint;
            pending.next_at = if is_new_leader {
                0
            } else {
                self.now.mono_us + META_RETRY_US
            };
            self.meta_hint = leader;
            if is_new_leader {
                self.send_meta_request(reply.id);
            }
            return;
        }
        let Some(done) = self.meta_pending.remove(&reply.id) else {
            return;
        };
        if let Some(Change::Register(_)) = done.request.change {
            self.registering = false;
            match refusal {
                MetaRejection::RolledBack => self.out.push(Output::Fatal(Fatal::DiskRolledBack(
                    reply.outcome.message.clone(),
                ))),
                MetaRejection::UnknownNode => self
                    .out
                    .push(Output::Fatal(Fatal::Removed(reply.outcome.message.clone()))),
                MetaRejection::OldBuild => self.out.push(Output::Fatal(Fatal::OldBuild(
                    reply.outcome.message.clone(),
                ))),
                _ => {}
            }
        }
        if let Some(token) = done.token {
            self.out.push(Output::MetaResponse {
                token,
                result: Ok(reply.outcome),
            });
        }
    }

    // ---- Ticks ----

    pub(super) fn tick_meta(&mut self) {
        let now = self.now.mono_us;
        let expired: Vec<_> = self
            .meta_pending
            .iter()
            .filter(|(_, p)| p.deadline_us <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in expired {
            let Some(pending) = self.meta_pending.remove(&id) else {
                continue;
            };
            if matches!(pending.request.change, Some(Change::Register(_))) {
                self.registering = false;
            }
            if let Some(token) = pending.token {
                self.out.push(Output::MetaResponse {
                    token,
                    result: Err(MetaError::Unavailable),
                });
            }
        }
        let due: Vec<_> = self
            .meta_pending
            .iter()
            .filter(|(_, p)| p.next_at <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.send_meta_request(id);
        }
        if self.config.reactor == 0 {
            self.tick_first_reactor();
        }
        self.report_pending_tables();
        if self.ticks % REPORT_TICKS == 1 {
            self.expire_replica_tombstones();
            self.report();
        }
    }

    /// Whether views come from a local metadata replica. A replica that hears from no leader may
    /// have been removed from the group, and would never be notified.
    pub(super) fn has_live_metadata_replica(&self) -> bool {
        self.replicas.get(&GroupId::META).is_some_and(|r| {
            self.now.mono_us
                < r.group
                    .last_leader_contact(self.now)
                    .saturating_add(META_SILENT_US)
                && r.group.leader().is_some()
                && r.metadata().is_some_and(|m| m.state.is_loaded())
        })
    }

    fn tick_first_reactor(&mut self) {
        if let Some(Replica {
            machine: StateMachine::Metadata(metadata),
            ..
        }) = self.replicas.get_mut(&GroupId::META)
        {
            metadata.expire(self.now);
        }
        if self.has_live_metadata_replica() {
            self.watch = Default::default();
            let now = self.now;
            let (hot, timing) = (self.hot_requests(), self.timing());
            let balance_delay_us = match self.config.balance_delay_us {
                0 => BALANCE_DELAY_US,
                set => set,
            };
            let (mut leads, mut repositioned) = (Vec::new(), 0);
            self.with_metadata(|metadata, group, _| {
                metadata.housekeeping(group, true, &timing);
                repositioned = metadata.rebalance_tokens(group, balance_delay_us, now);
                metadata.schedule(group, now);
                leads = metadata.balance_load(group, hot, now);
            });
            self.counts.repositioned += repositioned;
            for (to, lead) in leads {
                let target = Target::Group(GroupId(lead.group));
                self.send(to, target, Lane::Small, PeerMessage::TransferLeader(lead));
            }
        } else {
            self.tick_watch();
        }
        if !self.registered
            && !self.registering
            && (self.view.state.is_loaded() || !self.config.seeds.is_empty())
        {
            self.registering = true;
            let (node, incarnation, nonce) = (
                self.config.node.0,
                self.config.incarnation,
                self.config.nonce,
            );
            let deadline = self.now.mono_us + 5 * META_TIMEOUT_US;
            self.request_meta_change(
                None,
                Change::Register(Register {
                    node,
                    incarnation,
                    nonce,
                    version_max: NEWEST,
                    replicas_max: self.config.replicas_max,
                }),
                deadline,
            );
        }
    }

    /// Reports to the metadata leader which partitions of new tables are led here, and which new
    /// change log consumers are ready.
    fn report_pending_tables(&mut self) {
        let making = self.view.pending_tables.iter();
        let leads: Vec<u64> = making
            .filter_map(|table| self.view.state.tables.get(table))
            .filter(|t| matches!(t.state(), TableState::Creating))
            .flat_map(|t| {
                let indexes = t.indexes.iter().filter(|index| !index.local);
                indexes.map(|index| index.id).chain([t.id])
            })
            .flat_map(|keyspace| self.view.state.groups_of(keyspace))
            .map(|g| g.id)
            .filter(|id| {
                self.replicas
                    .get(&GroupId(*id))
                    .and_then(Replica::partition)
                    .is_some_and(|p| p.is_serving())
            })
            .collect();
        let feeds = self.ready_consumers();
        self.send_readiness(leads, feeds);
    }

    pub(super) fn report_new_leader(&mut self, id: GroupId) {
        let making = self
            .view
            .group(id)
            .and_then(|g| self.view.state.table_of_keyspace(g.table))
            .is_some_and(|t| t.state() == TableState::Creating);
        if making {
            self.send_readiness(vec![id.0], Vec::new());
        }
    }

    /// Sends to every node that may lead the metadata, so the report arrives even if the leader is
    /// not known here.
    fn send_readiness(&mut self, leads: Vec<u64>, feeds: Vec<ConsumerReport>) {
        let leads = leads.chunks(PARTITIONS_PER_REPORT).map(|leads| NodeReport {
            leads: leads.to_vec(),
            ..Default::default()
        });
        let feeds = feeds.chunks(PARTITIONS_PER_REPORT).map(|feeds| NodeReport {
            consumers: feeds.to_vec(),
            ..Default::default()
        });
        for report in leads.chain(feeds) {
            for to in self.meta_leader_candidates() {
                let report = PeerMessage::NodeReport(report.clone());
                self.send(to, Target::Group(GroupId::META), Lane::Small, report);
            }
        }
    }
}
