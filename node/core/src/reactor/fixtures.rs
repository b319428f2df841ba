//! A test configuration for the only reactor of a node, and a reactor with leaders.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use raft::eraftpb::{ConfState, HardState};

use super::{Config, Reactor, Tuning};
use crate::consensus::GroupLog;
use crate::context::replicas::StateMachine;
use crate::health::Monitor;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::partition::Partition;
use crate::partition::command::ReplicaState;
use crate::store::memory::MemoryStore;
use crate::time::Now;
use crate::version;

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

/// Returns a registered reactor that is the sole voter and the leader of these partitions.
pub fn sole_leader_of(groups: Range<u64>) -> Reactor {
    let now = Now::default();
    let mut reactor = Reactor::start(config(), &MemoryStore::default(), &[], now).unwrap();
    let cx = &mut reactor.cx;
    cx.registered = true;
    for group in groups {
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let state = ReplicaState {
            group,
            replica: 1,
            ..Default::default()
        };
        let machine = StateMachine::Partition(Box::new(Partition::new(state)));
        let (id, nodes) = (GroupId(group), BTreeMap::new());
        assert!(cx.add_replica(id, ReplicaId(1), log, nodes, false, machine));
    }
    cx.elect_sole_voters();
    reactor.step([], now);
    reactor
}
