//! Dispatches frames, peer messages and the gateway's responses to the components.

use bytes::Bytes;

use super::Reactor;
use crate::context::io::Output;
use crate::gateway::{GatewayAction, Requester};
use crate::ids::{GroupId, NodeId};
use crate::partition::ReplyTo;
use crate::regions::{is_behind_gate, on_gate_request, on_gate_response};
use crate::replica::backpressure::on_backpressure;
use crate::replica::follower_leases::{on_lease_grant, on_lease_request};
use crate::replica::heartbeats::on_heartbeats;
use crate::replica::membership::on_transfer_request;
use crate::replica::metadata::{on_meta_request, on_meta_watch, on_node_report};
use crate::reporting::load::meter;
use crate::version::NEWEST;
use crate::wire;
use crate::wire::{Forward, ForwardResponse, Frame, PeerMessage, Rejection, reactor_of};

impl Reactor {
    pub(super) fn on_frame(&mut self, from: NodeId, frame: &Bytes) {
        let version = wire::version(frame);
        // A frame that this build cannot read is rejected below. It is no reason to stop the node.
        if version <= NEWEST {
            self.cx.learn_version(version);
        }
        let (reactor, reactors) = (self.cx.config.reactor, self.cx.config.reactors);
        match wire::decode(frame, |group| reactor_of(group, reactors) == reactor) {
            Ok(
                Frame::Raft(_)
                | Frame::Heartbeats(_)
                | Frame::Message(PeerMessage::SnapshotChunk(_)),
            ) if !self.rollback.admits(&self.cx, from) => {}
            Ok(Frame::Raft(messages)) => {
                for message in messages {
                    self.lifecycle.on_raft(&mut self.cx, from, message);
                }
            }
            Ok(Frame::Heartbeats(heartbeats)) => {
                on_heartbeats(&mut self.cx, &mut self.lifecycle, from, heartbeats);
            }
            Ok(Frame::Message(kind)) => self.on_peer_message(from, kind),
            Ok(Frame::Relay { to, is_bulk, frame }) => self.cx.pass_on(from, to, is_bulk, &frame),
            Ok(Frame::Relayed { from, frame }) if from != self.cx.config.node => {
                self.cx.config.health.on_relayed(from);
                self.on_frame(from, &frame)
            }
            Ok(Frame::Relayed { .. }) | Err(_) => self.cx.counts.bad_frames += 1,
        }
    }

    pub(super) fn on_peer_message(&mut self, from: NodeId, kind: PeerMessage) {
        match kind {
            PeerMessage::Forward(forward) => self.on_forward(from, forward),
            PeerMessage::ForwardResponse(reply) => {
                let mut actions = Vec::new();
                self.cx
                    .gateway
                    .on_reply(from, reply, &self.cx.view, self.cx.now, &mut actions);
                self.execute_gateway_actions(actions);
            }
            PeerMessage::SnapshotChunk(chunk) => {
                if let Some(id) = self.snapshots.on_chunk(&mut self.cx, from, chunk) {
                    self.drive(id);
                    self.snapshots.discard_if_ignored(&mut self.cx, id);
                }
            }
            PeerMessage::SnapshotAck(ack) => self.snapshots.on_ack(&mut self.cx, &ack),
            PeerMessage::MetaRequest(request) => {
                let to = ReplyTo {
                    node: from,
                    reactor: request.reply_reactor,
                    attempt: 0,
                };
                on_meta_request(&mut self.cx, &self.meta_client, request, to);
            }
            PeerMessage::MetaResponse(reply) => self.meta_client.on_response(&mut self.cx, reply),
            PeerMessage::MetaWatch(watch) => on_meta_watch(&mut self.cx, from, &watch),
            PeerMessage::MetaEvents(events) => self.on_watch_page(from, &events),
            PeerMessage::TransferLeader(transfer) => {
                on_transfer_request(&mut self.cx, &self.snapshots, &transfer)
            }
            PeerMessage::FollowerLeaseRequest(request) => {
                on_lease_request(&mut self.cx, from, &request)
            }
            PeerMessage::FollowerLeaseGrant(grant) => on_lease_grant(&mut self.cx, &grant),
            PeerMessage::Backpressure(message) => {
                on_backpressure(&mut self.cx, GroupId(message.group))
            }
            PeerMessage::ChecksumResponse(it) => self.scrubber.on_response(&mut self.cx, it),
            PeerMessage::StartCheck(check) => self.rollback.on_check(&mut self.cx, from, check),
            PeerMessage::StartCheckResponse(response) => {
                self.peer_views.note_revision(from, response.revision);
                self.rollback.on_response(&mut self.cx, from, response)
            }
            PeerMessage::ViewRequest(it) => self.peer_views.on_request(&mut self.cx, from, &it),
            PeerMessage::ViewPage(page) => {
                if let Some(state) = self.peer_views.on_page(&mut self.cx, from, &page) {
                    self.offer_view(state);
                }
            }
            PeerMessage::DiskMark(mark) => self.rollback.on_marks(&self.cx, &[mark]),
            PeerMessage::NodeReport(report) => {
                self.rollback.on_marks(&self.cx, &report.marks);
                on_node_report(&mut self.cx, from, report)
            }
            PeerMessage::RegionReport(report) => self.regions.on_report(&self.cx, report),
            PeerMessage::GateRequest(request) => on_gate_request(&mut self.cx, from, request),
            PeerMessage::GateResponse(response) => on_gate_response(&self.cx, response),
            PeerMessage::CapacityRequest(request) => self.on_capacity_request(from, &request),
            PeerMessage::CapacityResponse(response) => self.on_capacity_response(&response),
            PeerMessage::ReplicaRequest(request) => {
                let (reactor, sequence) = (request.reply_reactor, request.sequence);
                let incarnation = request.call.operation.origin & 0xffff_ffff;
                if sequence == 0 || self.replays.admit(from, reactor, incarnation, sequence) {
                    self.leaderless.on_request(&mut self.cx, from, request)
                } else {
                    self.cx.counts.replays += 1;
                }
            }
            PeerMessage::ReplicaResponse(response) => {
                let (cx, meta_client) = (&mut self.cx, &mut self.meta_client);
                self.leaderless.on_response(cx, meta_client, from, response);
            }
        }
    }

    fn on_forward(&mut self, from: NodeId, forward: Forward) {
        let (incarnation, sequence) = (forward.incarnation, forward.sequence);
        let twice = from != self.cx.config.node
            && !self
                .replays
                .admit(from, forward.reply_reactor, incarnation, sequence);
        if twice {
            self.cx.counts.replays += 1;
            return;
        }
        if forward.floor > 0 {
            self.cx.admission.floors.note(forward.id, forward.floor);
        }
        let to = ReplyTo {
            node: from,
            reactor: forward.reply_reactor,
            attempt: forward.attempt,
        };
        let group = GroupId(forward.group);
        let known = self
            .cx
            .replicas
            .get(&group)
            .is_some_and(|r| r.partition().is_some());
        // A damaged follower may hold wrong rows. A damaged leader has no better successor.
        let is_distrusted = self.cx.health.damage.is_some() && !self.cx.replicas.leads(group);
        if !known || !self.cx.serves_partitions_with(from) || is_distrusted {
            let reply = ForwardResponse {
                id: forward.id,
                group: group.0,
                rejection: Some(Rejection::NotLeader as i32),
                ..Default::default()
            };
            return self.cx.send_reply(to, reply);
        }
        if is_behind_gate(&self.cx, group, &forward) {
            let reply = ForwardResponse {
                id: forward.id,
                group: group.0,
                rejection: Some(Rejection::NotApplied as i32),
                ..Default::default()
            };
            return self.cx.send_reply(to, reply);
        }
        let admission = self.cx.admission_of(group);
        meter(&self.cx, group, &forward);
        self.cx.refresh_definition(group);
        self.with_partition(group, |partition, group, now, fx| {
            partition.on_request(group, forward, to, admission, now, fx)
        });
    }

    /// Executes the gateway's actions.
    pub(super) fn execute_gateway_actions(&mut self, actions: Vec<GatewayAction>) {
        for action in actions {
            match action {
                GatewayAction::Forward(to, forward) => self.cx.send_forward(to, forward),
                GatewayAction::Reply {
                    requester,
                    token,
                    result,
                } => match requester {
                    Requester::Client => self.cx.outbox.push(Output::Reply { token, result }),
                    Requester::Changefeed => {
                        self.changefeed.on_response(&mut self.cx, token, result)
                    }
                    Requester::Regions => self.regions.on_response(&mut self.cx, token, result),
                    Requester::Coordinator => {
                        self.coordinator.on_response(&mut self.cx, token, result)
                    }
                },
            }
        }
    }
}
