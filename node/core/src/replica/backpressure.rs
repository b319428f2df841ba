//! Limits the dedup tables and intents on a node that is short of memory.
//!
//! The node's own leaders throttle large writes by themselves. Its followers ask their leaders to
//! do the same, for as long as the shortage lasts.

use crate::context::Context;
use crate::context::io::Lane;
use crate::context::replicas::{Replica, StateMachine};
use crate::ids::GroupId;
use crate::wire::{Backpressure, PeerMessage, Target};

/// Drops the large outcomes that no gateway needs, before their memory runs out.
fn raise_floors(cx: &mut Context) {
    if !cx.config.admission.has_many_large_outcomes() {
        return;
    }
    for (id, Replica { group, machine, .. }) in cx.replicas.iter_mut() {
        if let StateMachine::Partition(partition) = machine
            && partition.propose_floors(group, &cx.admission.floors)
        {
            cx.due.dirty.insert(*id);
        }
    }
}

/// Evicts expired outcomes and sends backpressure, while the node is short of memory.
pub fn tick_backpressure(cx: &mut Context) {
    raise_floors(cx);
    if !cx.config.admission.needs_dedup_eviction() {
        return;
    }
    let mut leaders = Vec::new();
    for (id, Replica { group, machine, .. }) in cx.replicas.iter_mut() {
        let StateMachine::Partition(partition) = machine else {
            continue;
        };
        if partition.retained_bytes() == 0 {
            continue;
        }
        if !group.is_leader() {
            leaders.extend(group.leader().map(|(_, node)| (*id, node)));
        } else if partition.propose_early_dedup_eviction(group, cx.now) {
            cx.due.dirty.insert(*id);
        }
    }
    // A follower that rejects entries applies nothing, so its memory can neither grow nor shrink.
    if cx.admission.state.reject_entries || cx.admission.engine_pressure.rejects_entries() {
        return;
    }
    for (id, leader) in leaders {
        let message = PeerMessage::Backpressure(Backpressure { group: id.0 });
        cx.send(leader, Target::Group(id), Lane::Small, message);
    }
}

/// Handles a follower's backpressure at the leader.
pub fn on_backpressure(cx: &mut Context, id: GroupId) {
    let floors = std::mem::take(&mut cx.admission.floors);
    cx.propose(id, |partition, group, now| {
        partition.on_backpressure(now);
        partition.propose_floors(group, &floors);
        partition.propose_early_dedup_eviction(group, now);
    });
    cx.admission.floors = floors;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use raft::eraftpb::{ConfState, HardState, Message, MessageType};

    use super::*;
    use crate::admission::MemoryKind;
    use crate::consensus::GroupLog;
    use crate::context::io::Output;
    use crate::ids::{NodeId, ReplicaId};
    use crate::partition::Partition;
    use crate::partition::command::{DedupEntry, ReplicaState};
    use crate::reactor::fixtures;
    use crate::time::{Now, TICK_US};
    use crate::wire::{RaftMessage, kind_name};

    const GROUP: GroupId = GroupId(3);
    const LEADER: NodeId = NodeId(2);

    /// A context with one follower, whose dedup table holds an outcome of `bytes` bytes.
    fn follower(bytes: usize) -> Context {
        let mut cx = Context::new(fixtures::config(), Now::default());
        let mut partition = Partition::new(ReplicaState::default());
        let entry = DedupEntry {
            outcome: vec![0; bytes].into(),
            ..Default::default()
        };
        partition.state.requests_mut().load(1, entry);
        let conf = ConfState {
            voters: vec![1, 2],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let nodes = BTreeMap::from([(ReplicaId(1), NodeId(1)), (ReplicaId(2), LEADER)]);
        let machine = StateMachine::Partition(Box::new(partition));
        assert!(cx.add_replica(GROUP, ReplicaId(1), log, nodes, false, machine));
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgHeartbeat);
        (message.from, message.to, message.term) = (2, 1, 1);
        let heartbeat = RaftMessage {
            group: GROUP,
            sent_at: 0,
            echo: 0,
            message,
        };
        let replica = cx.replicas.get_mut(&GROUP).unwrap();
        replica.group.step(LEADER, heartbeat, Now::default());
        cx
    }

    #[test]
    fn follower_sends_backpressure_only_when_short_of_memory() {
        for (bytes, is_disk_full, expected) in [
            (1 << 20, false, 0),
            (40 << 20, false, 1),
            (40 << 20, true, 0),
        ] {
            let mut cx = follower(bytes);
            cx.admission.state.reject_entries = is_disk_full;
            tick_backpressure(&mut cx);
            let is_backpressure = |output: &&Output| matches!(output, Output::Send { to: LEADER, frame, .. } if kind_name(frame) == "backpressure");
            let outputs = &cx.outbox.outputs;
            assert_eq!(outputs.iter().filter(is_backpressure).count(), expected);
            cx.replicas.clear();
            assert_eq!(cx.config.admission.used_bytes(MemoryKind::Dedup), 0);
        }
    }

    #[test]
    fn backpressure_ends_unless_it_is_repeated() {
        let mut cx = follower(0);
        on_backpressure(&mut cx, GROUP);
        let partition = cx.replicas[&GROUP].partition().unwrap();
        let after = |ticks| Now {
            mono_us: ticks * TICK_US,
            wall_ms: 0,
        };
        assert!(partition.has_backpressure(after(2)) && !partition.has_backpressure(after(3)));
    }
}
