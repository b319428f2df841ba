//! Connects outgoing transfers to their replicas, and throttles them.

use bytes::Bytes;
use raft::ProgressState;
use raft::eraftpb::Message;

use super::Snapshots;
use super::send::{SenderAction, is_move};
use crate::admission::background::Work;
use crate::context::Context;
use crate::context::admission::Admission;
use crate::context::io::Lane;
use crate::ids::{GroupId, ReplicaId};
use crate::scheduler::plan;
use crate::store::ColumnFamily;
use crate::wire::{PeerMessage, SnapshotAck, Target};

impl Snapshots {
    /// Starts or queues the transfer that a `MsgSnapshot` from Raft asks for.
    pub fn send_snapshot(&mut self, cx: &mut Context, id: GroupId, message: Message) {
        let target = ReplicaId(message.to);
        self.senders.cancel_queued(id, target);
        if self.catch_up_instead_of_snapshot(cx, id, target) {
            return;
        }
        let replica = cx.replicas.get(&id);
        if replica.is_some_and(|replica| is_move(replica.state(), target))
            && !self.senders.is_sending(id, target)
        {
            self.senders.enqueue(id, message);
            self.begin_queued(cx);
        } else {
            self.begin_transfer(cx, id, message);
        }
    }

    /// Starts as many queued transfers as the limits allow, and drops those that Raft no longer
    /// waits for.
    fn begin_queued(&mut self, cx: &mut Context) {
        while let Some((id, message)) = self.senders.dequeue() {
            let is_awaited = cx.replicas.get(&id).is_some_and(|replica| {
                let group = &replica.group;
                let progress = group.progress(ReplicaId(message.to));
                group.is_leader()
                    && group.term() == message.term
                    && progress.is_some_and(|it| it.state == ProgressState::Snapshot)
            });
            if is_awaited {
                self.begin_transfer(cx, id, message);
            }
        }
    }

    fn begin_transfer(&mut self, cx: &mut Context, id: GroupId, message: Message) {
        let origin = cx.origin();
        let Some(replica) = cx.replicas.get_mut(&id) else {
            return;
        };
        let Some(to) = replica.group.node_of(&message) else {
            return;
        };
        let (target, out) = (ReplicaId(message.to), &mut cx.outbox.outputs);
        if self
            .senders
            .begin(message, to, replica.state(), origin, cx.now, out)
        {
            cx.counts.snapshots_sent += 1;
            self.start_catch_up(cx, id, target);
        } else {
            replica.group.snapshot_failed(target);
        }
    }

    pub fn on_snapshot_piece(
        &mut self,
        cx: &mut Context,
        transfer: u64,
        pairs: Vec<(ColumnFamily, Bytes, Bytes)>,
        done: bool,
    ) {
        if self.send_catch_up_page(cx, transfer, &pairs) {
            return;
        }
        let current = self
            .senders
            .group_of(transfer)
            .and_then(|g| cx.replicas.get(&g))
            .map(|r| r.state().clone())
            .unwrap_or_default();
        let (reactor, now) = (cx.config.reactor, cx.now);
        let out = &mut cx.outbox.outputs;
        let sent = self
            .senders
            .on_piece(transfer, pairs, done, &current, reactor, now, out);
        execute_sender_actions(cx, sent);
    }

    pub fn on_ack(&mut self, cx: &mut Context, ack: &SnapshotAck) {
        let actions = self.senders.on_ack(ack, cx.now, &mut cx.outbox.outputs);
        execute_sender_actions(cx, actions);
        // The receiver would probably reject the next transfers too, so they wait for the tick.
        if !ack.rejected {
            self.begin_queued(cx);
        }
    }

    /// Handles timeouts and resumes waiting transfers. Transfers end first, because the catch-up
    /// logs and the throttle depend on which are running.
    pub fn tick(&mut self, cx: &mut Context) {
        let replicas = &cx.replicas;
        let leads = |group: GroupId| replicas.get(&group).is_some_and(|r| r.group.is_leader());
        let is_stopped = |id| {
            replicas
                .get(&id)
                .is_some_and(|it| !it.group.can_commit(cx.now))
        };
        self.senders.exempt_needed_voters(is_stopped);
        let actions = self.senders.tick(leads, cx.now, &mut cx.outbox.outputs);
        execute_sender_actions(cx, actions);
        self.tick_catch_up(cx);
        self.throttle_moves(cx);
        self.begin_queued(cx);
        self.receivers.tick(cx.now, &mut cx.outbox.outputs);
    }

    /// Resumes the snapshots that wait for the scheduler or for the node's bandwidth limit.
    fn throttle_moves(&mut self, cx: &mut Context) {
        let state = &cx.view.state;
        let sends = self.senders.is_limited();
        let mut moving = cx.view.moving.iter().filter_map(|id| cx.view.group(*id));
        self.repairs = sends && moving.any(|group| plan::needs_repair(state, group));
        let settings = state.cluster.settings.as_ref();
        let limit = settings.map_or(0, |settings| settings.move_bytes_per_second);
        let (reactor, reactors) = (cx.config.reactor, cx.config.reactors);
        let part = cx
            .config
            .snapshot_bandwidth
            .part(limit, reactor, reactors, sends);
        self.pause_moves(&cx.admission);
        self.senders.throttle(part, cx.now, &mut cx.outbox.outputs);
    }

    /// Moves never pause while a partition is under-replicated, because its data is at risk.
    pub fn pause_moves(&mut self, admission: &Admission) {
        let is_admitted = self.repairs || admission.background.admits(Work::Rebalance);
        self.senders.set_paused(!is_admitted);
    }
}

/// Executes the actions of the snapshot senders.
fn execute_sender_actions(cx: &mut Context, sent: impl IntoIterator<Item = SenderAction>) {
    for sent in sent {
        match sent {
            SenderAction::Chunk(to, mut chunk) => {
                let id = GroupId(chunk.group);
                let measured = cx.replicas.get(&id).and_then(|it| it.measured_bytes);
                chunk.total_bytes = measured.unwrap_or(0);
                cx.send(
                    to,
                    Target::Group(id),
                    Lane::Bulk,
                    PeerMessage::SnapshotChunk(chunk),
                );
            }
            SenderAction::Failed(group, to) => {
                if let Some(replica) = cx.replicas.get_mut(&group) {
                    replica.group.snapshot_failed(to);
                    cx.due.dirty.insert(group);
                }
            }
            SenderAction::Done(group, to) => {
                if let Some(replica) = cx.replicas.get_mut(&group) {
                    replica.group.snapshot_done(to);
                    cx.due.dirty.insert(group);
                }
            }
        }
    }
}
