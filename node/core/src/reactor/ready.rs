//! The Raft ready loop: turns each group's ready state into appends, applied entries and messages.

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::io::{Lane, Output};
use super::metadata::{Metadata, Sends};
use super::piggyback::AcknowledgedIndex;
use super::{RAFT_FRAME_BYTES, Reactor};
use crate::consensus::{GroupLog, RaftGroup, Ready, Tick, is_leader_transfer, is_vote};
use crate::ids::{GroupId, NodeId};
use crate::mutants::{Mutant, active};
use crate::partition::command::{DedupEntry, ReplicaState};
use crate::partition::dedup::DedupTable;
use crate::partition::{Effects, Partition};
use crate::store::LogWrite;
use crate::time::{Now, STALENESS_MAX_US};
use crate::version;
use crate::wire::{RaftFrame, RaftMessage};

/// Ticks between checks for expired entries in the partitions' dedup tables.
const DEDUP_EXPIRY_TICKS: u64 = 100;
/// A dedup table is cleaned up once it exceeds the flush limit divided by this number.
const DEDUP_LIMIT_DIVISOR: usize = 2048;

/// How often a replica publishes that it has all committed entries, in µs. Readers rely on that for
/// [`STALENESS_MAX_US`].
const FRESHNESS_INTERVAL_US: u64 = STALENESS_MAX_US / 5;

/// The state machine to which a group's log is applied.
#[derive(Debug)]
pub(super) enum StateMachine {
    Partition(Box<Partition>),
    Metadata(Box<Metadata>),
}

impl StateMachine {
    /// Whether no request is waiting.
    fn is_idle(&self) -> bool {
        match self {
            StateMachine::Partition(partition) => partition.is_idle(),
            StateMachine::Metadata(metadata) => metadata.is_idle(),
        }
    }
}

/// A local replica: a Raft group and its state machine.
#[derive(Debug)]
pub(super) struct Replica {
    pub group: RaftGroup,
    pub machine: StateMachine,
    /// The remaining ticks in which the replica campaigns if it knows no leader.
    pub(super) campaign_ticks: u32,
    /// The log write that must follow once the snapshot in progress is installed.
    pub(super) installing: Option<LogWrite>,
    was_leader: bool,
    had_lease: bool,
    /// When the read delegate was last published, and the lease expiry at that time, in µs.
    published: (u64, u64),
    /// The step in which the replica began to serve, or last applied entries while it had intents.
    /// The read delegate allows no strong reads in that step.
    guarded_at: Option<u64>,
    acknowledged: AcknowledgedIndex,
}

impl Replica {
    pub fn new(group: RaftGroup, machine: StateMachine) -> Replica {
        Replica {
            group,
            machine,
            campaign_ticks: 0,
            installing: None,
            was_leader: false,
            had_lease: false,
            published: (0, 0),
            guarded_at: None,
            acknowledged: AcknowledgedIndex::default(),
        }
    }

    /// Whether the replica has no work until its leader or a request gives it some.
    pub(super) fn is_idle(&self) -> bool {
        self.campaign_ticks == 0
            && self.installing.is_none()
            && self.guarded_at.is_none()
            && self.machine.is_idle()
    }

    /// Ticks the replica. Returns whether the group has work to do.
    pub(super) fn tick(&mut self, tick: Tick) -> bool {
        let now = tick.now;
        // Check for idleness only when it matters, to touch as little as possible of a quiesced
        // group.
        let is_asked = tick.is_heartbeat() && self.group.is_leader();
        let is_idle = !is_asked || self.is_idle();
        if self.group.tick_or_quiesce(tick, is_idle) {
            return false;
        }
        if self.campaign_ticks > 0 {
            self.campaign_ticks -= 1;
            if self.group.leader().is_none() {
                self.group.campaign(now);
            } else {
                self.campaign_ticks = 0;
            }
        }
        // Most groups have nothing to do in most ticks.
        self.group.has_ready()
            || self.partition().is_some_and(|p| p.in_flight() > 0)
            || self.lease_expired(now)
            || self.guarded_at.is_some()
    }

    pub fn state(&self) -> &ReplicaState {
        match &self.machine {
            StateMachine::Partition(partition) => &partition.state,
            StateMachine::Metadata(metadata) => &metadata.replica,
        }
    }

    /// Whether the read delegate must be republished after a heartbeat or heartbeat response that
    /// changed nothing else.
    pub(super) fn needs_publish(&self, now: Now) -> bool {
        let (at_us, until_us) = self.published;
        now.mono_us >= at_us + FRESHNESS_INTERVAL_US || self.group.lease_until() > until_us
    }

    /// Whether the published lease has expired.
    fn lease_expired(&self, now: Now) -> bool {
        self.had_lease && self.group.lease_until() <= now.mono_us
    }

    pub fn partition(&self) -> Option<&Partition> {
        match &self.machine {
            StateMachine::Partition(partition) => Some(partition),
            StateMachine::Metadata(_) => None,
        }
    }

    pub fn partition_mut(&mut self) -> Option<&mut Partition> {
        match &mut self.machine {
            StateMachine::Partition(partition) => Some(partition),
            StateMachine::Metadata(_) => None,
        }
    }

    pub fn metadata(&self) -> Option<&Metadata> {
        match &self.machine {
            StateMachine::Metadata(metadata) => Some(metadata),
            StateMachine::Partition(_) => None,
        }
    }
}

impl Reactor {
    /// Runs `act` on a partition, marks its group dirty and emits the effects. Does nothing if the
    /// partition has no replica here.
    pub(super) fn with_partition(
        &mut self,
        id: GroupId,
        act: impl FnOnce(&mut Partition, &mut RaftGroup, Now, &mut Effects),
    ) {
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let Some(Replica {
            group,
            machine: StateMachine::Partition(partition),
            ..
        }) = self.replicas.get_mut(&id)
        else {
            return;
        };
        act(partition, group, self.now, &mut fx);
        self.dirty.insert(id);
        self.apply_effects(id, fx);
    }

    /// Like [`Self::with_partition`], for the metadata replica.
    pub(super) fn with_metadata(
        &mut self,
        act: impl FnOnce(&mut Metadata, &mut RaftGroup, &mut Sends),
    ) {
        let mut sends = Vec::new();
        let Some(Replica {
            group,
            machine: StateMachine::Metadata(metadata),
            ..
        }) = self.replicas.get_mut(&GroupId::META)
        else {
            return;
        };
        act(metadata, group, &mut sends);
        self.dirty.insert(GroupId::META);
        self.send_all(sends);
    }

    pub(super) fn on_raft(&mut self, from: NodeId, mut message: RaftMessage) {
        let id = message.group;
        if !self.is_active(id) {
            self.counts.votes_held += u64::from(is_vote(message.message.get_msg_type()));
            return;
        }
        if !self.replicas.contains_key(&id) && !self.create_metadata_replica(&message) {
            return self.buffer_early_vote(from, message);
        }
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        if replica.group.replica.0 != message.message.to {
            return;
        }
        if message.message.get_msg_type() == MessageType::MsgSnapshot {
            // Snapshots arrive only as chunks.
            return;
        }
        if self.admission.reject_entries && id != GroupId::META && carries_entries(&message) {
            return;
        }
        if replica.group.has_lost_entries(&message.message) {
            let why = format!(
                "the log of replica {} of group {id} has lost entries that it had acknowledged",
                replica.group.replica
            );
            // Registration rejects an old copy of a disk, but a message from the metadata leader
            // may arrive before that response. Both must lead to the same error.
            let fatal = match self.registered {
                true => super::Fatal::Inconsistent(why),
                false => super::Fatal::DiskRolledBack(format!("{why}: it is an old copy")),
            };
            self.out.push(Output::Fatal(fatal));
            return;
        }
        self.counts.votes_held += u64::from(
            is_vote(message.message.get_msg_type()) && replica.group.withholds_vote(self.now),
        );
        replica.group.wake(self.ticks);
        detach(message.message.mut_entries());
        let is_leader_transfer = is_leader_transfer(&message.message);
        replica.group.step(from, message, self.now);
        // A leader transfer takes only a few syncs. Hold requests meanwhile, because a retry would
        // take longer.
        if is_leader_transfer
            && replica.group.leader().is_none()
            && let Some(partition) = replica.partition_mut()
        {
            partition.start_leader_wait(self.now);
        }
        self.dirty.insert(id);
    }

    // ---- The ready loop ----

    /// Processes a group's ready state until none is left.
    pub(super) fn drive(&mut self, id: GroupId) {
        // Do not wake the metadata group. Its leader is driven in every tick, usually without
        // writing to the log.
        if let Some(replica) = self.replicas.get_mut(&id)
            && id != GroupId::META
        {
            replica.group.wake(self.ticks);
            self.tick_sets.is_stale = true;
        }
        self.tick_sets.awake.insert(id);
        while let Some(replica) = self.replicas.get_mut(&id) {
            let Some(work) = replica.group.ready(self.append + 1) else {
                break;
            };
            self.handle_ready(id, work);
        }
        self.advance_catch_up(id);
        self.process_queued_requests(id);
        self.start_changefeed_jobs(id);
        self.publish_read_delegate(id);
    }

    /// Lets a partition start a ReadIndex and retry its queued requests. This may make the group
    /// dirty again.
    fn process_queued_requests(&mut self, id: GroupId) {
        let Some(Replica {
            group,
            machine: StateMachine::Partition(partition),
            ..
        }) = self.replicas.get_mut(&id)
        else {
            return;
        };
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let before = fx.next_read;
        partition.send_read_index(group, self.now, &mut fx);
        partition.update_leader_wait(group, self.now, &mut fx);
        self.counts.read_indexes += fx.next_read - before;
        let started_read_index = fx.next_read != before;
        let waiting = partition.take_waiting(group);
        let admission = self.admission;
        let again = started_read_index || !waiting.is_empty();
        for (forward, to) in waiting {
            partition.on_request(group, forward, to, admission, self.now, &mut fx);
        }
        self.apply_effects(id, fx);
        if again {
            self.dirty.insert(id);
        }
    }

    fn handle_ready(&mut self, id: GroupId, work: Ready) {
        let Ready {
            messages,
            entries,
            hard_state,
            sync,
            committed,
            snapshot,
            reads,
            role_changed: turned,
        } = work;
        if turned {
            self.on_role_change(id);
        }
        self.send_raft(id, messages);
        let Some(replica) = self.replicas.get(&id) else {
            return;
        };
        let replica_id = replica.group.replica;
        if snapshot.is_some() {
            self.install(id, hard_state);
        } else if !entries.is_empty() || hard_state.is_some() {
            self.unflushed_log_bytes += entries.iter().map(GroupLog::size).sum::<usize>();
            self.writes.push(LogWrite {
                replica: replica_id,
                entries,
                hard_state,
                ..Default::default()
            });
            self.groups_written.insert(id);
            self.sync |= sync;
        }
        self.apply(id, &committed);
        for (context, index) in reads {
            self.with_partition(id, |partition, _, _, fx| {
                partition.on_read_index(context, index, fx)
            });
        }
    }

    fn on_role_change(&mut self, id: GroupId) {
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let mut sends = Vec::new();
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let leads = replica.group.is_leader();
        if leads && !replica.was_leader {
            self.counts.elections += 1;
        }
        replica.was_leader = leads;
        match &mut replica.machine {
            StateMachine::Partition(partition) => partition.on_role_change(&replica.group, &mut fx),
            StateMachine::Metadata(metadata) => metadata.on_role_change(&replica.group, &mut sends),
        }
        let leader = replica.group.leader().map(|(_, node)| node);
        if let Some(delegate) = self.view.read_delegate(id) {
            delegate.invalidate();
            delegate.set_leader(leader);
        }
        if id == GroupId::META && leader.is_some() {
            self.meta_hint = leader;
            self.publish_meta_leader(leader);
        }
        self.apply_effects(id, fx);
        self.send_all(sends);
    }

    fn apply(&mut self, id: GroupId, committed: &[Entry]) {
        if committed.is_empty() {
            return;
        }
        self.counts.applied += committed.len() as u64;
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let mut sends = Vec::new();
        let mut changed = false;
        let mut began_serving = false;
        let mut raised = version::FIRST;
        let steps = self.steps;
        let Some(Replica {
            group,
            machine,
            guarded_at,
            ..
        }) = self.replicas.get_mut(&id)
        else {
            return;
        };
        match machine {
            StateMachine::Partition(partition) => {
                let served = partition.is_serving();
                let had_intents = partition.has_intents();
                partition.apply(group, committed, &mut fx);
                partition.observe_applied_time(self.now);
                // Applied entries reach the engine only when the outputs of this step are executed,
                // but the read delegate takes effect immediately.
                if had_intents || partition.has_intents() || partition.is_serving() != served {
                    *guarded_at = Some(steps);
                }
                // These include the duplicates that were answered without the log since the last
                // apply.
                self.counts.not_applied += std::mem::take(&mut partition.not_applied);
                self.counts.duplicate_requests += std::mem::take(&mut partition.duplicates);
                self.counts.clock_skew_rejections +=
                    std::mem::take(&mut partition.clock_skew_rejections);
                self.counts.dedup_table_full += std::mem::take(&mut partition.dedup_table_full);
                began_serving = partition.is_serving() && !served;
            }
            StateMachine::Metadata(metadata) => {
                changed = metadata.apply(group, committed, &mut fx.batch, self.now, &mut sends);
                raised = metadata.state.cluster.cluster_version;
                #[cfg(feature = "next")]
                {
                    self.counts.next_commands += std::mem::take(&mut metadata.next_commands);
                }
            }
        }
        self.catch_up_logs.keep(id, committed, &mut fx.batch);
        // This must precede the batch, which may already use the new version.
        self.learn_version(raised);
        let split_children = std::mem::take(&mut fx.split_children);
        self.apply_effects(id, fx);
        self.send_all(sends);
        if !split_children.is_empty() {
            self.on_splits_applied(id, split_children);
        }
        if changed {
            self.publish_own_metadata();
        }
        if began_serving {
            self.report_new_leader(id);
        }
        if active(Mutant::TruncatesAboveFlushed) {
            let index = committed.last().map_or(0, |e| e.index);
            self.truncate(id, index);
        }
    }

    pub(super) fn on_appended(&mut self, number: u64) {
        let later = self.awaiting_append.split_off(&(number + 1));
        let done = std::mem::replace(&mut self.awaiting_append, later);
        for id in done
            .into_values()
            .flatten()
            .collect::<std::collections::BTreeSet<_>>()
        {
            let Some(replica) = self.replicas.get_mut(&id) else {
                continue;
            };
            let messages = replica.group.persisted(number);
            self.send_raft(id, messages);
            self.dirty.insert(id);
        }
        self.release_split_children(number);
        self.finish_destroying(number);
    }

    pub(super) fn send_raft(&mut self, id: GroupId, messages: Vec<Message>) {
        let now = self.now;
        for mut message in messages {
            let Some(replica) = self.replicas.get_mut(&id) else {
                return;
            };
            let Some(to) = replica.group.node_of(&message) else {
                continue;
            };
            if message.get_msg_type() == MessageType::MsgHeartbeat {
                message.index = replica.group.committed();
            }
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.send_snapshot(id, message, to);
                continue;
            }
            let (sent_at, echo) = replica.group.lease_timestamps(&message, now);
            // Messages of the metadata group are never delayed, because all nodes act on its
            // commits.
            if !replica.acknowledged.is_urgent(&message) && id != GroupId::META {
                let lease_times = (sent_at, echo);
                self.piggyback.delay(to, id, message, lease_times, now);
                continue;
            }
            if message.get_msg_type() == MessageType::MsgAppend {
                self.piggyback.cancel(to, id);
            }
            let frame = self
                .frames
                .entry(to)
                .or_insert_with(|| RaftFrame::new(now.wall_ms));
            frame.push(id, sent_at, echo, &message);
            if frame.len() >= RAFT_FRAME_BYTES {
                if let Some(full) = self.frames.remove(&to) {
                    self.out.push(Output::Send {
                        to,
                        lane: Lane::Small,
                        frame: full.finish(self.version),
                    });
                }
            }
        }
    }

    /// Publishes the read delegate: the state that readers outside the reactor may rely on.
    pub(super) fn publish_read_delegate(&mut self, id: GroupId) {
        let has_index_lag = self.has_index_lag(id);
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let Some(partition) = replica.partition() else {
            return;
        };
        let Some(delegate) = self.view.read_delegate(id) else {
            return;
        };
        let until = if partition.is_serving() || active(Mutant::EvaluatesBeforeOwnTerm) {
            partition.lease_until(&replica.group)
        } else {
            0
        };
        let guarded = partition.has_intents() || replica.guarded_at == Some(self.steps);
        delegate.set_needs_reactor(guarded);
        delegate.set_indexes_behind(has_index_lag);
        // A reader that does not know yet that the table was deleted must not find it empty,
        // because another table of the same name may exist.
        delegate.set_range(match partition.is_emptied() {
            true => 0,
            false => partition.state.range_version,
        });
        delegate.set_lease(until.max(replica.group.follower_lease_until()));
        delegate.set_caught_up_at(replica.group.caught_up_at(self.now));
        if !guarded {
            replica.guarded_at = None;
        }
        let held = until > self.now.mono_us;
        if replica.had_lease && !held {
            self.counts.expired_leases += 1;
        }
        replica.had_lease = held;
        replica.published = (self.now.mono_us, until);
    }

    /// Cleans up the dedup tables of partitions that no longer receive writes.
    pub(super) fn expire_dedup_entries(&mut self) {
        if !self.ticks.is_multiple_of(DEDUP_EXPIRY_TICKS) {
            return;
        }
        let bytes = self.flush_limit() / DEDUP_LIMIT_DIVISOR;
        for (id, replica) in &mut self.replicas {
            let Replica { group, machine, .. } = replica;
            if let StateMachine::Partition(partition) = machine
                && partition.is_serving()
                && partition.propose_dedup_eviction(group, bytes, self.now)
            {
                self.dirty.insert(*id);
            }
        }
    }

    // ---- Leader transfer ----

    /// Transfers the leadership of every group to another replica.
    pub(super) fn transfer_all_leaders(&mut self) {
        let ids: Vec<GroupId> = self.replicas.keys().copied().collect();
        for id in ids {
            let Some(replica) = self.replicas.get_mut(&id) else {
                continue;
            };
            if let Some(to) = replica.group.best_successor() {
                replica.group.transfer_leader(to);
                self.dirty.insert(id);
            }
        }
    }
}

/// Builds a dedup table from its numbered rows.
pub(super) fn dedup_table_from_rows(rows: Vec<(u64, DedupEntry)>) -> DedupTable {
    let mut table = DedupTable::default();
    for (number, remembered) in rows {
        table.load(number, remembered);
    }
    table
}

/// Copies entries out of the frame in which they arrived. They stay in memory for a long time, and
/// would pin the whole frame, including the messages for other groups. An entry as large as a frame
/// is not copied, because it had the frame to itself.
fn detach(entries: &mut [Entry]) {
    for entry in entries {
        if entry.data.len() < RAFT_FRAME_BYTES {
            entry.data = Bytes::copy_from_slice(&entry.data);
        }
    }
}

/// Whether the message is an append that carries entries.
fn carries_entries(message: &RaftMessage) -> bool {
    message.message.get_msg_type() == MessageType::MsgAppend
        && !message.message.get_entries().is_empty()
}
