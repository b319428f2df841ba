//! The outputs of one step, and the messages to other reactors.

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{Message, MessageType};

use super::Context;
use super::io::{Fatal, Lane, Output};
use super::piggyback::Piggyback;
use crate::consensus::warnings::RaftWarnings;
use crate::ids::{GroupId, NodeId};
use crate::meta_replica::Sends;
use crate::partition::ReplyTo;
use crate::time::Now;
use crate::version::{self, NEWEST};
use crate::wire::{self, ForwardResponse, PeerMessage, RaftFrame, Target};

/// A Raft frame is sent as soon as it reaches this size, in bytes.
pub const RAFT_FRAME_BYTES: usize = 256 << 10;

/// Collects the outputs of a step in the order in which the runtime must execute them.
#[derive(Debug, Default)]
pub struct Outbox {
    pub outputs: Vec<Output>,
    /// Messages to this reactor, which it handles in the same step.
    pub local: VecDeque<PeerMessage>,
    /// The Raft frames that are being filled, by receiver.
    frames: BTreeMap<NodeId, RaftFrame>,
    pub piggyback: Piggyback,
    /// The warnings of raft-rs, which become events.
    pub raft_warnings: RaftWarnings,
    /// The cluster version that this reactor writes. It is recorded on the disk before any output
    /// uses it.
    pub version: u32,
    /// The last id of an engine read or a ReadIndex request.
    pub next_read: u64,
    /// The bytes that state machines have written to the engine since the last tick or flush.
    pub unflushed_engine_bytes: usize,
}

impl Outbox {
    pub fn new(version: u32) -> Outbox {
        Outbox {
            version,
            ..Outbox::default()
        }
    }

    pub fn push(&mut self, output: Output) {
        self.outputs.push(output);
    }

    /// Sends the Raft frames of this step. They take along the delayed messages that are due, and
    /// those for nodes to which a frame is sent anyway.
    pub fn send_raft_frames(&mut self, now: Now) {
        if self.piggyback.next_time().is_some() {
            let sends = self.outputs.iter().filter_map(|output| match output {
                Output::Send {
                    to,
                    lane: Lane::Small,
                    ..
                } => Some(*to),
                _ => None,
            });
            let receivers = sends.chain(self.frames.keys().copied()).collect();
            self.piggyback
                .add_to_frames(&mut self.frames, &receivers, now);
        }
        for (to, frame) in std::mem::take(&mut self.frames) {
            self.send_raft_frame(to, frame);
        }
    }

    fn send_raft_frame(&mut self, to: NodeId, frame: RaftFrame) {
        self.push(Output::Send {
            to,
            lane: Lane::Small,
            frame: frame.finish(self.version),
        });
    }
}

impl Context {
    /// Sends a message to a reactor. A message to this reactor is queued and handled in the same
    /// step.
    pub fn send(&mut self, to: NodeId, target: Target, lane: Lane, kind: PeerMessage) {
        if to == self.config.node && target.is_for(self.config.reactor, self.config.reactors) {
            self.outbox.local.push_back(kind);
        } else {
            self.outbox.push(Output::Send {
                to,
                lane,
                frame: wire::encode(self.outbox.version, target, kind),
            });
        }
    }

    /// Redirects the frames of this step that would take a broken link. A frame that this node
    /// passes on for another keeps its way, so that none travels in a circle.
    pub fn use_relays(&mut self) {
        if self.health.relays.is_empty() {
            return;
        }
        for output in &mut self.outbox.outputs {
            if let Output::Send { to, lane, frame } = output
                && let Some(relay) = self.health.relays.get(to)
                && !wire::health::is_relayed(frame)
            {
                *frame = wire::health::relay(*to, *lane == Lane::Bulk, frame);
                *to = *relay;
            }
        }
    }

    /// Passes a frame of the node `from` on to `to`.
    pub fn pass_on(&mut self, from: NodeId, to: NodeId, is_bulk: bool, frame: &[u8]) {
        if to == self.config.node || to == from {
            self.counts.bad_frames += 1;
            return;
        }
        self.counts.relayed_frames += 1;
        self.outbox.push(Output::Send {
            to,
            lane: if is_bulk { Lane::Bulk } else { Lane::Small },
            frame: wire::health::relayed(from, frame),
        });
    }

    pub fn send_reply(&mut self, to: ReplyTo, reply: ForwardResponse) {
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

    pub fn send_all(&mut self, sends: Sends) {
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

    /// Adds a Raft message other than a snapshot to the frame for its node, or delays it.
    pub fn send_raft_message(&mut self, id: GroupId, mut message: Message) {
        let now = self.now;
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let Some(to) = replica.group.node_of(&message) else {
            return;
        };
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            message.index = replica.group.committed();
        }
        replica.group.announce_voters_index(&mut message);
        let (sent_at, echo) = replica.group.lease_timestamps(&message, now);
        // Messages of the metadata group are never delayed, because all nodes act on its
        // commits.
        if !replica.acknowledged.is_urgent(&message) && id != GroupId::META {
            let lease_times = (sent_at, echo);
            self.outbox
                .piggyback
                .delay(to, id, message, lease_times, now);
            return;
        }
        if message.get_msg_type() == MessageType::MsgAppend {
            self.outbox.piggyback.cancel(to, id);
        }
        let frame = self.outbox.frames.entry(to).or_default();
        frame.push(id, sent_at, echo, &message);
        if frame.len() >= RAFT_FRAME_BYTES
            && let Some(full) = self.outbox.frames.remove(&to)
        {
            self.outbox.send_raft_frame(to, full);
        }
    }

    /// Adopts a cluster version learned from a committed command, a metadata view or a peer.
    pub fn learn_version(&mut self, version: u32) {
        if version <= self.outbox.version {
            return;
        }
        if version > NEWEST {
            let why = version::build_too_old_message(version, NEWEST);
            self.outbox.push(Output::Fatal(Fatal::OldBuild(why)));
            return;
        }
        self.outbox.version = version;
        self.outbox.push(Output::RecordVersion(version));
    }
}
