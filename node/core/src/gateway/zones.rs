//! Chooses a replica in the gateway's own zone for the first attempt of an eventually consistent
//! read. Traffic between zones is slower, and most clouds charge for it.

use std::collections::BTreeSet;

use crate::api::Operation;
use crate::health::Assessment;
use crate::ids::NodeId;
use crate::meta::View;
use crate::meta::records::{GroupRecord, NodeState, Role};

/// Whether the view has both nodes in one zone.
pub fn is_same_zone(view: &View, a: NodeId, b: NodeId) -> bool {
    let zone = |node| view.node(node).map(|node| &node.zone);
    zone(a).is_some_and(|own| zone(b) == Some(own))
}

/// Returns the voters that are healthy and have a direct link. A learner is still catching up.
pub fn healthy_voters(
    group: &GroupRecord,
    view: &View,
    health: &Assessment,
) -> impl Iterator<Item = NodeId> + Clone {
    let voters = group.members.iter().filter(|it| it.role() == Role::Voter);
    voters.map(|it| NodeId(it.node)).filter(|node| {
        let state = view.node(*node).map(|node| node.state());
        matches!(state, Some(NodeState::Up | NodeState::Draining))
            && !health.avoided.contains(node)
            && !health.unreachable.contains(node)
            && !health.relays.contains_key(node)
    })
}

/// The state of one gateway's choices.
#[derive(Debug, Default)]
pub(super) struct ZoneReads {
    /// The gateway's node.
    node: Option<NodeId>,
    /// The number of choices so far. Several replicas in the zone take turns.
    turn: usize,
}

impl ZoneReads {
    pub fn new(node: NodeId) -> ZoneReads {
        ZoneReads {
            node: Some(node),
            turn: 0,
        }
    }

    /// Returns a healthy voter in the gateway's zone, or `None` if there is none or the operation
    /// needs the leader.
    pub fn choose(
        &mut self,
        operation: &Operation,
        group: &GroupRecord,
        view: &View,
        health: &Assessment,
        suspects: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        let own = self.node.filter(|_| operation.is_eventual_read())?;
        // The router has already tried the local replica, except for the page of a vector search.
        let is_search = matches!(operation, Operation::Page(page) if page.nearest.is_some());
        let mut replicas = healthy_voters(group, view, health).filter(|node| {
            (*node != own || is_search)
                && is_same_zone(view, own, *node)
                && !suspects.contains(node)
        });
        let at = self.turn.checked_rem(replicas.clone().count())?;
        self.turn = self.turn.wrapping_add(1);
        replicas.nth(at)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::{Gateway, GatewayAction, Request, Requester};
    use super::*;
    use crate::api::{Consistency, Get, Page};
    use crate::ids::{GroupId, RequestId};
    use crate::meta::MetaState;
    use crate::meta::records::{Member, Node};
    use crate::time::Now;
    use crate::wire::{ForwardResponse, Rejection};

    const LEADER: u64 = 1;
    /// The replica in the zone of `GATEWAY`, which has none itself.
    const NEAR: u64 = 2;
    const GATEWAY: u64 = 4;

    struct Cluster {
        gateway: Gateway,
        view: View,
        id: RequestId,
    }

    impl Cluster {
        /// Returns the gateway of `node` in a cluster with one partition on the nodes 1 to 3.
        fn new(node: u64, change: impl FnOnce(&mut [Node], &mut GroupRecord)) -> Cluster {
            let nodes = (1..).zip(["a", "b", "c", "b"]).map(|(id, zone)| Node {
                id,
                zone: zone.into(),
                state: NodeState::Up as i32,
                ..Default::default()
            });
            let members = (1..=3).map(|node| Member {
                node,
                ..Default::default()
            });
            let mut group = GroupRecord {
                id: 5,
                table: 1,
                end: "z".into(),
                members: members.collect(),
                ..Default::default()
            };
            let mut nodes: Vec<Node> = nodes.collect();
            change(&mut nodes, &mut group);
            let mut state = MetaState::default();
            for node in nodes {
                state.nodes.insert(node.id, node);
            }
            state.groups.insert(group.id, group);
            Cluster {
                gateway: Gateway::new(NodeId(node), Arc::default(), 1),
                view: View::default().next(state, None),
                id: RequestId::default(),
            }
        }

        fn healthy() -> Cluster {
            Cluster::new(GATEWAY, |_, _| {})
        }

        /// Starts a request, and returns the node of its first attempt.
        fn start(&mut self, operation: Operation) -> u64 {
            self.id.number += 1;
            let request = Request {
                token: 9,
                caller: Default::default(),
                operation,
                deadline_us: 10_000_000,
            };
            let (id, now, mut actions) = (self.id, Now::default(), Vec::new());
            let (gateway, view) = (&mut self.gateway, &self.view);
            gateway.start(
                id,
                Requester::Client,
                request,
                None,
                0,
                view,
                now,
                &mut actions,
            );
            target(&actions)
        }
    }

    fn target(actions: &[GatewayAction]) -> u64 {
        match actions {
            [GatewayAction::Forward(node, _)] => node.0,
            other => panic!("{other:?}"),
        }
    }

    fn get(consistency: Consistency) -> Operation {
        Operation::Get(Get {
            table: 1,
            consistency: consistency.into(),
            ..Default::default()
        })
    }

    fn page(is_search: bool) -> Operation {
        Operation::Page(Page {
            table: 1,
            nearest: is_search.then(Box::default),
            ..Default::default()
        })
    }

    #[test]
    fn only_eventual_reads_prefer_the_zone_to_the_leader() {
        let mut cluster = Cluster::healthy();
        let delegate = cluster.view.read_delegate(GroupId(5)).unwrap();
        delegate.set_leader(Some(NodeId(3)));
        assert_eq!(cluster.start(get(Consistency::Eventual)), NEAR);
        assert_eq!(cluster.start(page(false)), NEAR);
        assert_eq!(cluster.start(get(Consistency::Strong)), 3);
    }

    #[test]
    fn replicas_in_the_zone_take_turns() {
        let mut cluster = Cluster::new(GATEWAY, |nodes, _| nodes[2].zone = "b".into());
        let targets = [(); 4].map(|()| cluster.start(page(false)));
        assert_eq!(targets, [2, 3, 2, 3]);
    }

    #[test]
    fn only_searches_go_to_the_local_replica() {
        let mut cluster = Cluster::new(NEAR, |_, _| {});
        assert_eq!(cluster.start(page(true)), NEAR);
        assert_eq!(cluster.start(page(false)), LEADER);
    }

    #[test]
    fn avoids_an_impaired_replica() {
        let with_health = |change: fn(&mut Assessment)| {
            let mut cluster = Cluster::healthy();
            change(Arc::make_mut(&mut cluster.gateway.health));
            cluster
        };
        let mut suspected = Cluster::healthy();
        suspected.gateway.suspects.insert(NodeId(NEAR));
        let clusters = [
            suspected,
            with_health(|it| it.avoided = [NodeId(NEAR)].into()),
            with_health(|it| it.unreachable = [NodeId(NEAR)].into()),
            with_health(|it| it.relays = [(NodeId(NEAR), NodeId(3))].into()),
            Cluster::new(GATEWAY, |nodes, _| nodes[1].set_state(NodeState::Down)),
            Cluster::new(GATEWAY, |_, group| group.members[1].set_role(Role::Learner)),
        ];
        for (case, mut cluster) in clusters.into_iter().enumerate() {
            assert_eq!(cluster.start(page(false)), LEADER, "case {case}");
        }
    }

    #[test]
    fn falls_back_to_the_leader_after_a_rejection() {
        let mut cluster = Cluster::healthy();
        assert_eq!(cluster.start(page(false)), NEAR);
        let reply = ForwardResponse {
            id: cluster.id,
            group: 5,
            rejection: Some(Rejection::NotLeader as i32),
            leader: LEADER,
            ..Default::default()
        };
        let (Cluster { gateway, view, .. }, mut actions) = (&mut cluster, Vec::new());
        gateway.on_reply(NodeId(NEAR), reply, view, Now::default(), &mut actions);
        assert_eq!(target(&actions), LEADER);
    }

    /// No leader is known, and the second attempt would be the turn of the same member.
    #[test]
    fn falls_back_to_another_replica_after_a_timeout() {
        let mut cluster = Cluster::healthy();
        assert_eq!(cluster.start(page(false)), NEAR);
        let now = Now {
            mono_us: 1_000_000,
            wall_ms: 0,
        };
        let mut actions = Vec::new();
        cluster.gateway.on_time(&cluster.view, now, &mut actions);
        assert_ne!(target(&actions), NEAR);
    }
}
