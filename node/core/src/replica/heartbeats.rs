//! Ticks and coalesced heartbeats.
//!
//! ```text
//!   every fourth tick, for each group that this reactor leads:
//!     quiesced ─► a few numbers, in one frame per node ─► follower has the same state?
//!                                                           yes: responds likewise ─► lease
//!                                                           no:  expands to a Raft message ─► Raft
//!     awake ────► an ordinary Raft heartbeat
//! ```
//!
//! This makes a thousand idle groups cheap. A quiesced group detects the loss of its leader, and
//! accepts a write, as quickly as an awake one. See [`consensus::group::quiesce`](crate::consensus).

use super::Reactor;
use super::io::{Lane, Output};
use crate::consensus::Tick;
use crate::ids::{GroupId, NodeId};
use crate::wire::{Heartbeat, HeartbeatFrame, Heartbeats};

/// This many heartbeats take about 200 KiB.
const HEARTBEATS_PER_FRAME: usize = 5000;

impl Reactor {
    pub(super) fn tick_groups(&mut self) {
        let tick = self.tick();
        let awake = std::mem::take(&mut self.tick_sets.awake);
        let ids: Vec<GroupId> = match tick.is_heartbeat() {
            true => self.replicas.keys().copied().collect(),
            false => awake.into_iter().collect(),
        };
        let mut heartbeats = Vec::new();
        for id in ids {
            let is_active = self.is_active(id);
            let replica = self.replicas.get_mut(&id).filter(|_| is_active);
            let Some(replica) = replica else {
                continue;
            };
            if replica.tick(tick) {
                self.dirty.insert(id);
            }
            if !replica.group.is_quiesced() {
                self.tick_sets.awake.insert(id);
            } else if tick.is_heartbeat() && replica.group.is_leader() {
                heartbeats.extend(replica.group.heartbeats());
            }
        }
        self.send_heartbeats(heartbeats);
    }

    fn tick(&self) -> Tick {
        Tick {
            number: self.ticks,
            now: self.now,
        }
    }

    fn send_heartbeats(&mut self, mut heartbeats: Vec<(NodeId, Heartbeat)>) {
        heartbeats.sort_by_key(|(to, _)| *to);
        for heartbeats in heartbeats.chunk_by(|a, b| a.0 == b.0) {
            for part in heartbeats.chunks(HEARTBEATS_PER_FRAME) {
                let mut frame = HeartbeatFrame::new(self.now.wall_ms, self.now.mono_us, 0);
                part.iter().for_each(|(_, heartbeat)| frame.push(heartbeat));
                self.send_heartbeat_frame(part[0].0, frame);
            }
        }
    }

    /// Handles the heartbeats of quiesced leaders, or the responses to this node's heartbeats.
    pub(super) fn on_heartbeats(&mut self, from: NodeId, frame: Heartbeats) {
        let Heartbeats {
            sent_at,
            echo,
            heartbeats,
        } = frame;
        let (now, tick) = (self.now, self.tick());
        let mut responses = HeartbeatFrame::new(now.wall_ms, 0, sent_at);
        for heartbeat in heartbeats {
            let is_active = self.is_active(heartbeat.group);
            let replica = self
                .replicas
                .get_mut(&heartbeat.group)
                .filter(|_| is_active);
            let taken = replica.and_then(|replica| {
                let is_idle = sent_at > 0 && replica.is_idle();
                let is_taken = match sent_at {
                    0 => replica
                        .group
                        .handle_heartbeat_response(&heartbeat, echo, now),
                    _ => replica
                        .group
                        .handle_heartbeat(&heartbeat, sent_at, is_idle, tick),
                };
                if !replica.group.is_quiesced() {
                    self.tick_sets.awake.insert(heartbeat.group);
                }
                is_taken.then(|| replica.needs_publish(now))
            });
            let Some(needs_publish) = taken else {
                self.on_raft(from, heartbeat.message(sent_at, echo));
                continue;
            };
            self.counts.heartbeats += 1;
            if needs_publish {
                self.publish_read_delegate(heartbeat.group);
            }
            if sent_at > 0 {
                responses.push(&heartbeat.response());
            }
        }
        self.send_heartbeat_frame(from, responses);
    }

    fn send_heartbeat_frame(&mut self, to: NodeId, frame: HeartbeatFrame) {
        if !frame.is_empty() {
            self.out.push(Output::Send {
                to,
                lane: Lane::Small,
                frame: frame.finish(self.version),
            });
        }
    }
}
