//! Messages to and from other reactors: frame dispatch, forwarded requests, and the clock offsets
//! that frames reveal.

use bytes::Bytes;

use super::io::{Lane, Output};
use super::metadata::Sends;
use super::snapshots::SenderAction;
use super::{PeerClock, Reactor};
use crate::ids::{GroupId, NodeId};
use crate::partition::ReplyTo;
use crate::time::CLOCK_AHEAD_MS;
use crate::version::NEWEST;
use crate::wire::{
    self, Forward, ForwardResponse, Frame, PeerMessage, Rejection, Target, reactor_of,
};

/// How long an estimate of a peer's wall clock is kept, in µs.
const CLOCK_KEPT_US: u64 = 60_000_000;
/// A tighter upper bound replaces an estimate immediately. Any upper bound replaces one that is
/// this old, in µs.
const CLOCK_OLD_US: u64 = 3_000_000;

impl Reactor {
    pub(super) fn on_frame(&mut self, from: NodeId, frame: &Bytes) {
        let version = wire::version(frame);
        // A frame that this build cannot read is rejected below. It is no reason to stop the node.
        if version <= NEWEST {
            self.learn_version(version);
        }
        let (reactor, reactors) = (self.config.reactor, self.config.reactors);
        match wire::decode(frame, |group| reactor_of(group, reactors) == reactor) {
            Ok(Frame::Raft { wall_ms, messages }) => {
                let echo = messages.iter().map(|message| message.echo).max();
                self.note_clock(from, wall_ms, echo.unwrap_or(0));
                for message in messages {
                    self.on_raft(from, message);
                }
            }
            Ok(Frame::Heartbeats {
                wall_ms,
                heartbeats,
            }) => {
                self.note_clock(from, wall_ms, heartbeats.echo);
                self.on_heartbeats(from, heartbeats);
            }
            Ok(Frame::Message { wall_ms, kind }) => {
                self.note_clock(from, wall_ms, 0);
                self.on_peer_message(from, kind);
            }
            Err(_) => self.counts.bad_frames += 1,
        }
    }

    /// Updates the estimate of a peer's wall clock from a frame.
    ///
    /// `echo` is when this node sent the message to which the frame responds, or 0 if it is not a
    /// response. It bounds the time that the frame spent in transit and in queues, which gives an
    /// upper bound for the clock. Leaders receive responses. A node that leads nothing uses the
    /// fastest frame as a lower bound, so it detects skew before it is given leaders.
    fn note_clock(&mut self, from: NodeId, wall_ms: u64, echo: u64) {
        if from == self.config.node || wall_ms == 0 {
            return;
        }
        let at_us = self.now.mono_us;
        let is_upper_bound = echo > 0;
        let passed_ms = if is_upper_bound {
            at_us.saturating_sub(echo) / 1000
        } else {
            0
        };
        let ahead_ms = (wall_ms + passed_ms) as i64 - (at_us / 1000) as i64;
        let is_better = |known: &PeerClock| match (known.is_upper_bound, is_upper_bound) {
            (true, true) => ahead_ms <= known.ahead_ms || at_us > known.at_us + CLOCK_OLD_US,
            (false, false) => ahead_ms > known.ahead_ms,
            (_, is_upper_bound) => is_upper_bound,
        };
        if self.clocks.get(&from).is_none_or(is_better) {
            let clock = PeerClock {
                ahead_ms,
                is_upper_bound,
                at_us,
            };
            self.clocks.insert(from, clock);
            self.compare_clocks();
        }
    }

    /// Checks whether this node's clock is far ahead of the median. Such a leader must not assign
    /// HLC timestamps, because its writes would win every last-writer-wins conflict indefinitely.
    /// Old estimates are dropped, because the peer's clock may have been corrected since.
    pub(super) fn compare_clocks(&mut self) {
        let now_us = self.now.mono_us;
        self.clocks
            .retain(|_, clock| now_us < clock.at_us + CLOCK_KEPT_US);
        let others = self.clocks().map(|(_, ahead_ms)| ahead_ms);
        let mut offsets: Vec<i64> = others.chain([0]).collect();
        offsets.sort_unstable();
        self.admission.clock_ahead = offsets[offsets.len() / 2] < -(CLOCK_AHEAD_MS as i64);
    }

    /// How far the wall clock of each recently heard node is ahead of this node's, in ms.
    pub fn clocks(&self) -> impl Iterator<Item = (NodeId, i64)> {
        let own_ms = self.now.wall_ms as i64 - (self.now.mono_us / 1000) as i64;
        let clocks = self.clocks.iter();
        clocks.map(move |(node, clock)| (*node, clock.ahead_ms - own_ms))
    }

    pub(super) fn on_peer_message(&mut self, from: NodeId, kind: PeerMessage) {
        match kind {
            PeerMessage::Forward(forward) => self.on_forward(from, forward),
            PeerMessage::ForwardResponse(reply) => {
                let mut actions = Vec::new();
                self.gateway
                    .on_reply(from, reply, &self.view, self.now, &mut actions);
                self.execute_gateway_actions(actions);
            }
            PeerMessage::SnapshotChunk(chunk) => self.on_chunk(from, chunk),
            PeerMessage::SnapshotAck(ack) => {
                let sent = self.senders.on_ack(&ack, self.now, &mut self.out);
                self.execute_sender_actions(sent);
            }
            PeerMessage::MetaRequest(request) => {
                let to = ReplyTo {
                    node: from,
                    reactor: request.reply_reactor,
                    attempt: 0,
                };
                self.on_meta_request(request, to);
            }
            PeerMessage::MetaResponse(reply) => self.on_meta_reply(reply),
            PeerMessage::MetaWatch(watch) => {
                let now = self.now;
                self.with_metadata(|metadata, group, sends| {
                    metadata.on_watch(group, from, 0, &watch, now, sends)
                });
            }
            PeerMessage::MetaEvents(events) => self.on_meta_events(from, events),
            PeerMessage::TransferLeader(lead) => self.on_transfer_request(&lead),
            PeerMessage::FollowerLeaseRequest(borrow) => self.on_lease_request(from, &borrow),
            PeerMessage::FollowerLeaseGrant(loan) => self.on_lease_grant(&loan),
            PeerMessage::Backpressure(message) => self.on_backpressure(GroupId(message.group)),
            PeerMessage::NodeReport(report) => {
                let now = self.now;
                let timing = self.timing();
                #[cfg(feature = "next")]
                {
                    self.counts.next_reports += u64::from(report.version > 0);
                }
                self.with_metadata(|metadata, group, _| {
                    let making = !report.leads.is_empty() || !report.consumers.is_empty();
                    metadata.on_consumers_ready(&report.consumers);
                    metadata.on_report(group, report, now);
                    if making {
                        metadata.housekeeping(group, false, &timing);
                    }
                });
            }
        }
    }

    pub(super) fn on_forward(&mut self, from: NodeId, forward: Forward) {
        let incarnation = forward.id.origin & 0xffff_ffff;
        let twice = from != self.config.node
            && !self
                .replays
                .admit(from, forward.reply_reactor, incarnation, forward.sequence);
        if twice {
            self.counts.replays += 1;
            return;
        }
        let to = ReplyTo {
            node: from,
            reactor: forward.reply_reactor,
            attempt: forward.attempt,
        };
        let group = GroupId(forward.group);
        let known = self
            .replicas
            .get(&group)
            .is_some_and(|r| r.partition().is_some());
        if !known || !self.registered {
            let reply = ForwardResponse {
                id: forward.id,
                group: group.0,
                rejection: Some(Rejection::NotLeader as i32),
                ..Default::default()
            };
            return self.send_reply(to, reply);
        }
        let admission = self.admission;
        self.meter(group, &forward);
        self.refresh_definition(group);
        self.with_partition(group, |partition, group, now, fx| {
            partition.on_request(group, forward, to, admission, now, fx)
        });
    }

    pub(super) fn send_reply(&mut self, to: ReplyTo, reply: ForwardResponse) {
        let reply = ForwardResponse {
            attempt: to.attempt,
            ..reply
        };
        let target = Target::Reactor(to.reactor);
        self.send(
            to.node,
            target,
            Lane::Small,
            PeerMessage::ForwardResponse(reply),
        );
    }

    /// Sends a message to a reactor. A message to this reactor is queued and handled in the same
    /// step.
    pub(super) fn send(&mut self, to: NodeId, target: Target, lane: Lane, kind: PeerMessage) {
        if to == self.config.node && target.is_for(self.config.reactor, self.config.reactors) {
            self.local.push_back(kind);
        } else {
            self.out.push(Output::Send {
                to,
                lane,
                frame: wire::encode(self.version, target, self.now.wall_ms, kind),
            });
        }
    }

    pub(super) fn send_all(&mut self, sends: Sends) {
        for (to, kind) in sends {
            // Full pages must not delay heartbeats.
            let lane = match &kind {
                PeerMessage::MetaEvents(page) if page.partial || page.revision < page.latest => {
                    Lane::Bulk
                }
                _ => Lane::Small,
            };
            self.send(to.node, Target::Reactor(to.reactor), lane, kind);
        }
    }

    /// Executes the actions of the snapshot senders.
    pub(super) fn execute_sender_actions(&mut self, sent: impl IntoIterator<Item = SenderAction>) {
        for sent in sent {
            match sent {
                SenderAction::Chunk(to, chunk) => self.send(
                    to,
                    Target::Group(GroupId(chunk.group)),
                    Lane::Bulk,
                    PeerMessage::SnapshotChunk(chunk),
                ),
                SenderAction::Failed(group, to) => {
                    if let Some(replica) = self.replicas.get_mut(&group) {
                        replica.group.snapshot_failed(to);
                        self.dirty.insert(group);
                    }
                }
                SenderAction::Done(group, to) => {
                    if let Some(replica) = self.replicas.get_mut(&group) {
                        replica.group.snapshot_done(to);
                        self.dirty.insert(group);
                    }
                }
            }
        }
    }
}
