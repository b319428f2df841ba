//! Connects outgoing transfers to their replicas, and throttles those that move replicas.

use bytes::Bytes;
use raft::eraftpb::Message;

use super::Snapshots;
use super::send::SenderAction;
use crate::admission::background::Work;
use crate::context::Context;
use crate::context::io::Lane;
use crate::ids::{GroupId, ReplicaId};
use crate::scheduler::plan;
use crate::store::ColumnFamily;
use crate::wire::{PeerMessage, SnapshotAck, Target};

impl Snapshots {
    /// Starts the transfer that a `MsgSnapshot` from Raft asks for.
    pub fn send_snapshot(&mut self, cx: &mut Context, id: GroupId, message: Message) {
        let Some(replica) = cx.replicas.get(&id) else {
            return;
        };
        let Some(to) = replica.group.node_of(&message) else {
            return;
        };
        let target = ReplicaId(message.to);
        let state = replica.state().clone();
        if self.catch_up_instead_of_snapshot(cx, id, target) {
            return;
        }
        cx.counts.snapshots_sent += 1;
        let origin = cx.origin();
        if self
            .senders
            .begin(message, to, &state, origin, cx.now, &mut cx.outbox.outputs)
        {
            self.start_catch_up(cx, id, target);
        } else if let Some(replica) = cx.replicas.get_mut(&id) {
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
    }

    /// Handles timeouts and resumes waiting transfers. Transfers end first, because the catch-up
    /// logs and the throttle depend on which are running.
    pub fn tick(&mut self, cx: &mut Context) {
        let replicas = &cx.replicas;
        let leads = |group: GroupId| replicas.get(&group).is_some_and(|r| r.group.is_leader());
        let actions = self.senders.tick(leads, cx.now, &mut cx.outbox.outputs);
        execute_sender_actions(cx, actions);
        self.tick_catch_up(cx);
        self.throttle_moves(cx);
        self.receivers.tick(cx.now, &mut cx.outbox.outputs);
    }

    /// Resumes the snapshots that wait for the scheduler or for the node's bandwidth limit.
    fn throttle_moves(&mut self, cx: &mut Context) {
        let state = &cx.view.state;
        let sends = self.senders.is_limited();
        self.repairs =
            sends && plan::in_progress(state).any(|group| plan::needs_repair(state, group));
        let settings = state.cluster.settings.as_ref();
        let limit = settings.map_or(0, |settings| settings.move_bytes_per_second);
        let (reactor, reactors) = (cx.config.reactor, cx.config.reactors);
        let part = cx
            .config
            .snapshot_bandwidth
            .part(limit, reactor, reactors, sends);
        self.pause_moves(cx);
        self.senders.throttle(part, cx.now, &mut cx.outbox.outputs);
    }

    /// Moves never pause while a partition is under-replicated, because its data is at risk.
    pub fn pause_moves(&mut self, cx: &Context) {
        let is_admitted = self.repairs || cx.background.admits(Work::Rebalance);
        self.senders.set_paused(!is_admitted);
    }
}

/// Executes the actions of the snapshot senders.
fn execute_sender_actions(cx: &mut Context, sent: impl IntoIterator<Item = SenderAction>) {
    for sent in sent {
        match sent {
            SenderAction::Chunk(to, chunk) => cx.send(
                to,
                Target::Group(GroupId(chunk.group)),
                Lane::Bulk,
                PeerMessage::SnapshotChunk(chunk),
            ),
            SenderAction::Failed(group, to) => {
                if let Some(replica) = cx.replicas.get_mut(&group) {
                    replica.group.snapshot_failed(to);
                    cx.dirty.insert(group);
                }
            }
            SenderAction::Done(group, to) => {
                if let Some(replica) = cx.replicas.get_mut(&group) {
                    replica.group.snapshot_done(to);
                    cx.dirty.insert(group);
                }
            }
        }
    }
}
