//! Missing replicas are restored (docs/architecture/scheduler.md, "Moving a replica").
//!
//! A partition is under-replicated if it has too few replicas on nodes that are not marked failed.
//! It must not stay so while no move is in progress and all nodes that the ring selects for it are
//! up.

use kv_core::meta::records::{GroupRecord, Member, NodeState, Role};
use kv_core::meta::{MetaState, View};
use kv_core::scheduler::plan::desired;

use super::Result;

#[derive(Debug, Default)]
pub struct ReplicasRestored {
    revision: u64,
    /// A partition that needs a repair, and the simulated time in µs since which there has always
    /// been one.
    unrepaired: Option<(u64, u64)>,
}

impl ReplicasRestored {
    pub fn on_view(&mut self, view: &View, at_us: u64) {
        if view.revision() <= self.revision {
            return;
        }
        self.revision = view.revision();
        let since = self.unrepaired.map_or(at_us, |(_, since)| since);
        self.unrepaired = unrepaired(&view.state).map(|group| (group, since));
    }

    /// Checks at the end of a run that no repair has been outstanding since before `since_us`.
    pub fn check(&self, since_us: u64) -> Result {
        match self.unrepaired {
            Some((group, at_us)) if at_us < since_us => Err(format!(
                "group {group} is under-replicated, and no move has run since {at_us} µs"
            )),
            _ => Ok(()),
        }
    }
}

fn unrepaired(state: &MetaState) -> Option<u64> {
    let groups = || state.groups.values().filter(|group| group.table > 0);
    if groups().any(|group| !group.target.is_empty()) {
        return None;
    }
    let wanted = |group: &GroupRecord| state.replication_factor_of(group);
    let is_kept = |member: &&Member| {
        let node = state.nodes.get(&member.node);
        let is_available = node.is_some_and(|n| !n.failed && n.state() != NodeState::Removed);
        is_available && member.role() == Role::Voter
    };
    // A partition with a pending split moves only after the split.
    let is_under_replicated = |group: &&GroupRecord| {
        group.split.is_none() && group.members.iter().filter(is_kept).count() < wanted(group)
    };
    let mut under_replicated = groups().filter(is_under_replicated).peekable();
    under_replicated.peek()?;
    // Building the ring is the most expensive step, so it comes last.
    let ring = state.ring().ok()?;
    let is_up = |node: &u64| {
        let node = state.nodes.get(node);
        node.is_some_and(|node| node.state() == NodeState::Up)
    };
    let may_grow = |group: &&GroupRecord| {
        let nodes = desired(&ring, group, wanted(group));
        nodes.len() == wanted(group) && nodes.iter().all(is_up)
    };
    under_replicated.find(may_grow).map(|group| group.id)
}

#[cfg(test)]
mod tests {
    use kv_core::meta::records::Node;

    use super::*;

    fn member(node: u64) -> Member {
        Member {
            node,
            replica: node,
            role: Role::Voter as i32,
        }
    }

    /// Returns metadata with four nodes, replication factor 3, and one partition with replicas on
    /// the nodes `on`.
    fn state(revision: u64, on: &[u64]) -> MetaState {
        let mut state = MetaState::default();
        (state.cluster.revision, state.cluster.replication_factor) = (revision, 3);
        for id in 1..=4 {
            let node = Node {
                id,
                zone: format!("zone-{id}"),
                host: format!("host-{id}"),
                weight: 1,
                state: NodeState::Up as i32,
                tokens: vec![u128::from(id).to_be_bytes().to_vec().into()],
                ..Default::default()
            };
            state.nodes.insert(id, node);
        }
        let group = GroupRecord {
            id: 7,
            table: 1,
            placement_token: 0_u128.to_be_bytes().to_vec().into(),
            members: on.iter().map(|node| member(*node)).collect(),
            ..Default::default()
        };
        state.groups.insert(7, group);
        state
    }

    fn observe(replicas: &mut ReplicasRestored, state: MetaState, at_us: u64) {
        replicas.on_view(&View::default().next(state, None), at_us);
    }

    #[test]
    fn detects_unrepaired_partition() {
        let mut replicas = ReplicasRestored::default();
        observe(&mut replicas, state(1, &[1, 2, 3]), 100);
        replicas.check(900).unwrap();
        observe(&mut replicas, state(2, &[1, 2]), 200);
        observe(&mut replicas, state(3, &[1, 2]), 300);
        replicas.check(200).unwrap();
        assert!(replicas.check(201).is_err());
        let mut moving = state(4, &[1, 2]);
        moving.groups.get_mut(&7).unwrap().target = [1, 2, 3].map(member).to_vec();
        observe(&mut replicas, moving, 400);
        replicas.check(900).unwrap();
    }

    #[test]
    fn replicas_on_failed_nodes_do_not_count() {
        for (lost, is_caught) in [(false, false), (true, true)] {
            let (mut replicas, mut state) = (ReplicasRestored::default(), state(1, &[1, 2, 3]));
            let node = state.nodes.get_mut(&3).unwrap();
            node.set_state(NodeState::Draining);
            node.failed = lost;
            observe(&mut replicas, state, 100);
            assert_eq!(replicas.check(900).is_err(), is_caught);
        }
    }

    #[test]
    fn allows_repair_to_wait_for_a_down_node() {
        let (mut replicas, mut state) = (ReplicasRestored::default(), state(1, &[1, 2]));
        for node in state.nodes.values_mut().filter(|node| node.id > 2) {
            node.set_state(NodeState::Down);
        }
        observe(&mut replicas, state, 100);
        replicas.check(900).unwrap();
    }
}
