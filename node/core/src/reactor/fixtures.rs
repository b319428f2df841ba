//! A test configuration for the only reactor of a node, and a reactor with leaders.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use raft::eraftpb::{ConfState, HardState, Message, MessageType};

use super::{Config, Reactor, Tuning};
use crate::consensus::GroupLog;
use crate::context::Context;
use crate::context::io::Output;
use crate::context::replicas::StateMachine;
use crate::events::Kind;
use crate::health::Monitor;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::meta_replica::Metadata;
use crate::partition::Partition;
use crate::partition::command::ReplicaState;
use crate::store::memory::MemoryStore;
use crate::time::Now;
use crate::version;
use crate::wire::RaftMessage;

pub const FLUSH_LOG_BYTES: usize = 1 << 20;

pub fn config() -> Config {
    Config {
        node: NodeId(1),
        reactor: 0,
        reactors: 1,
        seed: 1,
        incarnation: 1,
        nonce: 1,
        version: version::FIRST,
        replicas_max: 0,
        seeds: Vec::new(),
        buffer_scale: 1,
        tuning: Tuning {
            flush_log_bytes: FLUSH_LOG_BYTES,
            ..Tuning::default()
        },
        reservations: Arc::default(),
        snapshot_bandwidth: Arc::default(),
        flushes: Arc::default(),
        has_synced_writes: Arc::default(),
        admission: Arc::default(),
        health: Arc::new(Monitor::new(NodeId(1), 1, Vec::new(), 1)),
    }
}

fn registered(now: Now) -> Reactor {
    let mut reactor = Reactor::start(config(), &MemoryStore::default(), &[], now).unwrap();
    reactor.cx.registration.is_complete = true;
    reactor
}

/// Adds replica 1 of a new group. Each of the other voters is on the node with its number.
fn add_voter(reactor: &mut Reactor, id: GroupId, others: &[u64]) {
    let conf = ConfState {
        voters: [&[1], others].concat(),
        ..Default::default()
    };
    let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
    let state = ReplicaState {
        group: id.0,
        replica: 1,
        ..Default::default()
    };
    let machine = if id == GroupId::META {
        StateMachine::Metadata(Box::new(Metadata::new(state, MetaState::default())))
    } else {
        StateMachine::Partition(Box::new(Partition::new(state)))
    };
    let nodes = BTreeMap::from_iter(others.iter().map(|it| (ReplicaId(*it), NodeId(*it))));
    let cx = &mut reactor.cx;
    assert!(cx.add_replica(id, ReplicaId(1), log, nodes, false, machine));
}

/// Returns a registered reactor that is the sole voter and the leader of these partitions.
pub fn sole_leader_of(groups: Range<u64>) -> Reactor {
    let now = Now::default();
    let mut reactor = registered(now);
    groups.for_each(|group| add_voter(&mut reactor, GroupId(group), &[]));
    reactor.cx.elect_sole_voters();
    reactor.step([], now);
    reactor
}

/// Returns a registered reactor that leads a group in term 1. The voters 2 and 3 are caught up.
pub fn leader_of_three(id: GroupId) -> Reactor {
    let now = Now {
        mono_us: 1,
        wall_ms: 0,
    };
    let mut reactor = registered(now);
    add_voter(&mut reactor, id, &[2, 3]);
    let group = &mut reactor.cx.replicas.get_mut(&id).unwrap().group;
    group.campaign(now);
    for (from, kind) in [
        (2, MessageType::MsgRequestPreVoteResponse),
        (2, MessageType::MsgRequestVoteResponse),
        (2, MessageType::MsgAppendResponse),
        (3, MessageType::MsgAppendResponse),
    ] {
        let mut message = Message {
            from,
            to: 1,
            term: 1,
            index: 1,
            ..Default::default()
        };
        message.set_msg_type(kind);
        let incoming = RaftMessage {
            group: id,
            sent_at: 0,
            echo: 0,
            message,
        };
        group.step(NodeId(from), incoming, now);
    }
    assert!(group.is_caught_up(ReplicaId(3), now));
    reactor
}

/// Whether the node has been marked as damaged.
pub fn is_damaged(cx: &Context) -> bool {
    cx.config.health.tick(&cx.view, 0, cx.now);
    cx.config.health.assessment().damage.is_some()
}

/// Whether a record was reported as undecodable without blaming this node's disk.
pub fn has_reported_undecodable(cx: &Context) -> bool {
    let is_report =
        |it: &Output| matches!(it, Output::Event(event) if event.kind == Kind::DataInconsistent);
    cx.outbox.outputs.iter().any(is_report) && !is_damaged(cx)
}
