//! Direct reads: the first attempt of a get or a page that another node must serve. No reactor
//! takes part at either end. TiKV's local reader likewise serves leased reads outside its Raft
//! threads.
//!
//! ```text
//!   the request's task ─► Attempt ─► the peer's receiving task ─► LocalRead ─► response
//!                                                                   └ refused, or silent ─►
//! gateway
//! ```
//!
//! Invariant: the peer serves the read exactly as it serves one of its own clients, by its own
//! view. The sender's route and leader only choose the peer, so they may be stale.

mod local;

pub use self::local::{LocalRead, has_healthy_engine};
use crate::api::{Consistency, Operation};
pub use crate::gateway::CHECK_US;
use crate::gateway::{ATTEMPT_TIMEOUT_US, healthy_voters, is_same_zone};
use crate::health::{Assessment, Monitor};
use crate::ids::NodeId;
use crate::meta::View;
use crate::meta::view::Route;
use crate::mutants::{Mutant, active};
use crate::time::Now;
use crate::wire::direct::DirectResponse;

/// A direct read that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub peer: NodeId,
    /// Whether the peer is in this node's zone.
    pub is_near: bool,
    /// The presumed leader when the read was sent.
    leader: Option<NodeId>,
    sent_us: u64,
}

impl Attempt {
    /// Chooses the peer: a replica in the zone of `own` for an eventually consistent read, and
    /// otherwise the leader. Successive values of `turn` spread the reads over equal choices.
    /// Returns `None` if the read must go through the gateway.
    pub fn begin(
        own: NodeId,
        route: &Route,
        consistency: Consistency,
        view: &View,
        health: &Assessment,
        turn: u64,
        now: Now,
    ) -> Option<Attempt> {
        let leader = route.read_delegate.leader();
        let peers = healthy_voters(&route.group, view, health).filter(|node| *node != own);
        let is_eventual = consistency != Consistency::Strong;
        // The leader would refuse. If the local replica has intents, it has them too.
        if !is_eventual && (!view.state.trusts_leases() || route.read_delegate.needs_reactor()) {
            return None;
        }
        let nearby = { peers.clone() }.filter(|it| is_eventual && is_same_zone(view, own, *it));
        let peer = in_turn(nearby, turn).or_else(|| match leader {
            Some(leader) => peers.clone().find(|node| *node == leader),
            // Any replica names the leader in its response.
            None => in_turn(peers.clone(), turn),
        });
        let sent_us = now.mono_us;
        peer.filter(|_| !route.group.is_leaderless())
            .map(|peer| Attempt {
                peer,
                is_near: is_same_zone(view, own, peer),
                leader,
                sent_us,
            })
    }

    /// Returns whether to stop waiting, by the rules for an attempt of the gateway. Call it every
    /// [`CHECK_US`] until the response arrives.
    pub fn has_failed(&self, route: &Route, monitor: &Monitor, now: Now) -> bool {
        monitor.on_late_response(self.peer);
        let leader = route.read_delegate.leader();
        let has_failed = now.mono_us >= self.sent_us + ATTEMPT_TIMEOUT_US
            || leader != self.leader && leader.is_some_and(|it| it != self.peer)
            || monitor.assessment().unreachable.contains(&self.peer);
        if has_failed && leader == Some(self.peer) {
            route.read_delegate.set_leader(None);
        }
        has_failed
    }

    /// Remembers the leader that the peer has named.
    pub fn on_response(&self, route: &Route, response: &DirectResponse) {
        let named = Some(NodeId(response.leader)).filter(|node| node.0 > 0);
        // A hint that has changed in the meantime is as recent as this one.
        if named.is_some() && named != self.leader && route.read_delegate.leader() == self.leader {
            route.read_delegate.set_leader(named);
        }
    }
}

fn in_turn(mut nodes: impl Iterator<Item = NodeId> + Clone, turn: u64) -> Option<NodeId> {
    let at = turn.checked_rem(nodes.clone().count() as u64)?;
    nodes.nth(at as usize)
}

/// Returns the partition that holds all rows of a peer's read, if it is one that may be direct.
pub fn route_of<'v>(view: &'v View, operation: &Operation) -> Option<&'v Route> {
    let route = match operation {
        Operation::Get(get) if !get.transactional => view.route(&get.row),
        Operation::Page(page) => view
            .route(&page.start)
            .filter(|it| page.end <= it.group.end),
        _ => None,
    };
    route.filter(|route| !route.group.is_leaderless())
}

/// Begins to serve a peer's read of the partition that [`route_of`] has returned.
pub fn begin_serving(
    route: &Route,
    operation: &Operation,
    health: &Assessment,
    now: Now,
) -> Option<LocalRead> {
    let consistency = if operation.is_eventual_read() || active(Mutant::DirectReadNeedsNoLease) {
        Consistency::Eventual
    } else {
        Consistency::Strong
    };
    LocalRead::begin(route, consistency, health, now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Get, Page};
    use crate::meta::MetaState;
    use crate::meta::records::{GroupRecord, Member, Node, NodeState};

    /// One partition from `b` to `m` on the nodes 1 to 3. Node 4 shares the zone of node 2.
    fn view() -> View {
        let mut state = MetaState::default();
        for (id, zone) in (1..).zip(["a", "b", "c", "b", "d"]) {
            let node = Node {
                id,
                zone: zone.into(),
                state: NodeState::Up as i32,
                ..Default::default()
            };
            state.nodes.insert(id, node);
        }
        let members = (1..=3).map(|node| Member {
            node,
            ..Default::default()
        });
        let group = GroupRecord {
            id: 5,
            table: 1,
            start: "b".into(),
            end: "m".into(),
            members: members.collect(),
            ..Default::default()
        };
        state.groups.insert(group.id, group);
        View::default().next(state, None)
    }

    fn begin(view: &View, own: u64, level: Consistency, health: &Assessment) -> Option<Attempt> {
        let route = view.route(b"c").unwrap();
        Attempt::begin(NodeId(own), route, level, view, health, 0, Now::default())
    }

    #[test]
    fn chooses_the_leader_or_a_replica_in_the_zone() {
        let (view, mut health) = (view(), Assessment::default());
        let route = view.route(b"c").unwrap();
        let first = begin(&view, 4, Consistency::Strong, &health).unwrap();
        let response = DirectResponse {
            leader: 3,
            ..Default::default()
        };
        first.on_response(route, &response);
        let peer = |own, level, health: &_| begin(&view, own, level, health).map(|it| it.peer.0);
        assert_eq!(peer(4, Consistency::Strong, &health), Some(3));
        assert_eq!(peer(4, Consistency::Eventual, &health), Some(2));
        assert_eq!(peer(5, Consistency::Eventual, &health), Some(3));
        assert_eq!(peer(3, Consistency::Strong, &health), None);
        route.read_delegate.set_needs_reactor(true);
        assert_eq!(peer(1, Consistency::Strong, &health), None);
        route.read_delegate.set_needs_reactor(false);
        // Only the reactors' frames take a relay.
        health.relays.insert(NodeId(3), NodeId(1));
        assert_eq!(peer(4, Consistency::Strong, &health), None);
    }

    #[test]
    fn waits_as_long_as_the_gateway_does() {
        let (view, monitor) = (view(), Monitor::new(NodeId(4), 1, Vec::new(), 0));
        let route = view.route(b"c").unwrap();
        let at = |mono_us| Now {
            mono_us,
            ..Now::default()
        };
        for (leader, now_us, has_failed) in [
            (3, ATTEMPT_TIMEOUT_US - 1, false),
            (3, ATTEMPT_TIMEOUT_US, true),
            (1, 0, true),
        ] {
            route.read_delegate.set_leader(Some(NodeId(3)));
            let attempt = begin(&view, 4, Consistency::Strong, &Assessment::default()).unwrap();
            route.read_delegate.set_leader(Some(NodeId(leader)));
            assert_eq!(attempt.has_failed(route, &monitor, at(now_us)), has_failed);
            let is_kept = route.read_delegate.leader() == Some(attempt.peer);
            assert_eq!(is_kept, !has_failed);
        }
    }

    #[test]
    fn serves_only_plain_reads_within_one_partition() {
        let page = |end: &'static str| {
            Operation::Page(Page {
                start: "c".into(),
                end: end.into(),
                ..Default::default()
            })
        };
        let get = |row: &'static str, transactional| {
            Operation::Get(Get {
                row: row.into(),
                transactional,
                ..Default::default()
            })
        };
        let view = view();
        let is_served = |operation| route_of(&view, &operation).is_some();
        assert!(is_served(page("m")) && is_served(get("c", false)));
        assert!(!is_served(page("n")) && !is_served(get("m", false)));
        assert!(!is_served(get("c", true)) && !is_served(Operation::Write(Default::default())));
    }
}
