//! Sends requests to replicas, and tracks which nodes respond.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::Context;
use crate::context::io::Lane;
use crate::events::{Event, Kind, Reason};
use crate::health::Standing;
use crate::ids::{GroupId, NodeId};
use crate::meta::View;
use crate::meta::records::{GroupRecord, Member, NodeState};
use crate::time::Now;
use crate::wire::quorum::{CallId, ReplicaCall, ReplicaRequest};
use crate::wire::{PeerMessage, Target};

/// Sends a request to a node, which may be this one.
pub fn call(cx: &mut Context, to: NodeId, group: &GroupRecord, id: CallId, kind: ReplicaCall) {
    call_on(cx, Lane::Small, to, group, id, kind);
}

/// Like [`call`], on a given connection.
pub fn call_on(
    cx: &mut Context,
    lane: Lane,
    to: NodeId,
    group: &GroupRecord,
    id: CallId,
    kind: ReplicaCall,
) {
    let is_numbered = matches!(kind, ReplicaCall::Issue(_)) && to != cx.config.node;
    let request = ReplicaRequest {
        call: id,
        group: group.id,
        epoch: group.quorum_epoch(),
        reply_reactor: cx.config.reactor,
        sequence: if is_numbered {
            cx.gateway.next_sequence(to)
        } else {
            0
        },
        kind: Some(kind),
    };
    let target = Target::Group(GroupId(group.root));
    cx.send(to, target, lane, PeerMessage::ReplicaRequest(request));
}

/// Returns an event about a partition and a node.
pub fn event(view: &View, kind: Kind, reason: Reason, group: &GroupRecord, node: NodeId) -> Event {
    let state = &view.state;
    Event::new(kind, reason)
        .with_partition(state, group.group(), group.table)
        .with_node(state, node.0)
}

pub fn nodes_of(members: &[Member]) -> impl Iterator<Item = NodeId> + Clone {
    members.iter().map(|member| NodeId(member.node))
}

/// Which nodes are likely to respond. It only affects whom a node asks first and how long it waits.
#[derive(Debug, Default)]
pub struct Liveness {
    /// The nodes that have missed a request and have sent nothing since. This is known long before
    /// gossip suspects them.
    silent: BTreeSet<NodeId>,
    /// When each node last sent something, in monotonic µs.
    heard_us: BTreeMap<NodeId, u64>,
}

impl Liveness {
    pub fn on_message(&mut self, now: Now, from: NodeId) {
        self.silent.remove(&from);
        self.heard_us.insert(from, now.mono_us);
    }

    pub fn on_silence(&mut self, node: NodeId) {
        self.silent.insert(node);
    }

    /// Gossip forgets a node after some minutes, so the metadata counts too.
    fn is_reported_down(cx: &Context, node: NodeId) -> bool {
        let is_down = cx.view.node(node).is_none_or(|it| it.down_since_ms > 0);
        node != cx.config.node && (is_down || cx.gateway.suspects.contains(&node))
    }

    /// Whether the node is unlikely to respond soon.
    pub fn is_suspect(&self, cx: &Context, node: NodeId) -> bool {
        self.silent.contains(&node)
            || cx.health.standing(node) == Standing::Unfit
            || cx.health.unreachable.contains(&node)
            || Liveness::is_reported_down(cx, node)
    }

    /// Whether background work should not wait for the node.
    pub fn is_down(&self, cx: &Context, node: NodeId) -> bool {
        let interval_us = cx.config.tuning.leaderless.repair_interval_us;
        let is_recent = |at_us: &u64| cx.now.mono_us < at_us + interval_us;
        Liveness::is_reported_down(cx, node) && !self.heard_us.get(&node).is_some_and(is_recent)
    }

    /// Orders nodes by preference: this node, then the others from a position that depends on
    /// `spread`, then those on probation, and the suspects last.
    pub fn order(&self, cx: &Context, mut nodes: Vec<NodeId>, spread: u64) -> Vec<NodeId> {
        let first = spread % nodes.len().max(1) as u64;
        nodes.rotate_left(first as usize);
        nodes.sort_by_key(|node| {
            let is_on_probation = cx.health.standing(*node) == Standing::OnProbation;
            (
                self.is_suspect(cx, *node),
                is_on_probation,
                *node != cx.config.node,
            )
        });
        nodes
    }

    /// The nodes that may store hints for a partition, in order of preference.
    pub fn fallbacks(&self, cx: &Context, group: &GroupRecord) -> Vec<NodeId> {
        let nodes = cx.view.state.nodes.values();
        let up = nodes.filter(|node| matches!(node.state(), NodeState::Up | NodeState::Down));
        let is_outside = |node: &NodeId| {
            group.replica_on(*node).is_none() && group.target_replica_on(*node).is_none()
        };
        let outside = up.map(|node| NodeId(node.id)).filter(is_outside);
        self.order(cx, outside.collect(), group.id)
    }
}
