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
//! accepts a write, as quickly as an awake one. See `consensus::group::quiesce`.

use std::collections::BTreeMap;

use super::lifecycle::Lifecycle;
use crate::consensus::Tick;
use crate::context::Context;
use crate::context::io::{Lane, Output};
use crate::context::outbox::Outbox;
use crate::context::replicas::Replica;
use crate::ids::{GroupId, NodeId};
use crate::wire::{Heartbeat, HeartbeatFrame, Heartbeats};

/// This many heartbeats take about 200 KiB.
const HEARTBEATS_PER_FRAME: usize = 5000;

pub fn tick_groups(cx: &mut Context) {
    let (tick, is_serving) = (current_tick(cx), cx.serves_partitions());
    let awake = std::mem::take(&mut cx.due.tick_sets.awake);
    let mut heartbeats: BTreeMap<NodeId, Vec<Heartbeat>> = BTreeMap::new();
    let mut visit = |id: GroupId, replica: &mut Replica| {
        if (is_serving || id == GroupId::META) && replica.tick(tick) {
            cx.due.dirty.insert(id);
        }
        if !replica.group.is_quiesced() {
            cx.due.tick_sets.awake.insert(id);
        } else if tick.is_heartbeat() && replica.group.is_leader() {
            for (to, heartbeat) in replica.group.heartbeats() {
                heartbeats.entry(to).or_default().push(heartbeat);
            }
        }
    };
    if tick.is_heartbeat() {
        for (id, replica) in cx.replicas.iter_mut() {
            visit(*id, replica);
        }
    } else {
        for id in awake {
            if let Some(replica) = cx.replicas.get_mut(&id) {
                visit(id, replica);
            }
        }
    }
    send_heartbeats(cx, heartbeats);
}

fn current_tick(cx: &Context) -> Tick {
    Tick {
        number: cx.ticks,
        now: cx.now,
    }
}

fn send_heartbeats(cx: &mut Context, heartbeats: BTreeMap<NodeId, Vec<Heartbeat>>) {
    for (to, heartbeats) in heartbeats {
        for part in heartbeats.chunks(HEARTBEATS_PER_FRAME) {
            let mut frame = HeartbeatFrame::new(cx.now.mono_us, 0);
            part.iter().for_each(|heartbeat| frame.push(heartbeat));
            send_heartbeat_frame(&mut cx.outbox, to, frame);
        }
    }
}

/// Handles the heartbeats of quiesced leaders, or the responses to this node's heartbeats.
pub fn on_heartbeats(cx: &mut Context, lifecycle: &mut Lifecycle, from: NodeId, frame: Heartbeats) {
    let Heartbeats {
        sent_at,
        echo,
        heartbeats,
    } = frame;
    let (now, tick) = (cx.now, current_tick(cx));
    let mut responses = HeartbeatFrame::new(0, sent_at);
    for heartbeat in heartbeats {
        let is_active = cx.accepts(heartbeat.group, from);
        let replica = cx.replicas.get_mut(&heartbeat.group).filter(|_| is_active);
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
                cx.due.tick_sets.awake.insert(heartbeat.group);
            }
            is_taken.then(|| replica.needs_publish(now))
        });
        let Some(needs_publish) = taken else {
            lifecycle.on_raft(cx, from, heartbeat.message(sent_at, echo));
            continue;
        };
        cx.counts.heartbeats += 1;
        if needs_publish {
            cx.publish_read_delegate(heartbeat.group);
        }
        if sent_at > 0 {
            responses.push(&heartbeat.response());
        }
    }
    send_heartbeat_frame(&mut cx.outbox, from, responses);
}

fn send_heartbeat_frame(outbox: &mut Outbox, to: NodeId, frame: HeartbeatFrame) {
    if !frame.is_empty() {
        outbox.push(Output::Send {
            to,
            lane: Lane::Small,
            frame: frame.finish(outbox.version),
        });
    }
}
