//! A removed node stays removed, because its ID is never reused. It does not return in later
//! metadata, owns no tokens, and holds no replica once all moves have finished.

use std::collections::BTreeMap;

use kv_core::meta::View;
use kv_core::meta::records::NodeState;

use super::Result;

#[derive(Debug, Default)]
pub struct RemovedNodes {
    /// The first revision at which each node was seen as removed.
    removed: BTreeMap<u64, u64>,
}

impl RemovedNodes {
    pub fn check(&mut self, view: &View) -> Result {
        let revision = view.revision();
        for node in view.state.nodes.values() {
            if node.state() == NodeState::Removed {
                let first = self.removed.entry(node.id).or_insert(revision);
                *first = revision.min(*first);
                if !node.tokens.is_empty() {
                    return Err(format!("node {} was removed and has tokens", node.id));
                }
            } else if self.removed.get(&node.id).is_some_and(|at| *at < revision) {
                return Err(format!(
                    "node {} was removed, and is {:?} at revision {revision}",
                    node.id,
                    node.state()
                ));
            }
        }
        Ok(())
    }

    /// Checks at the end of a run that no group has a member or target on a removed node.
    pub fn check_groups(&self, view: &View) -> Result {
        for group in view.state.groups.values() {
            let mut replicas = group.members.iter().chain(&group.target);
            if let Some(left) = replicas.find(|m| self.removed.contains_key(&m.node)) {
                return Err(format!(
                    "group {} has replica {} on node {}, which was removed",
                    group.id, left.replica, left.node
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kv_core::meta::MetaState;
    use kv_core::meta::records::{GroupRecord, Member, Node};

    use super::*;

    fn view(revision: u64, state: NodeState, replica_on: u64) -> View {
        let mut metadata = MetaState::default();
        metadata.cluster.revision = revision;
        let node = Node {
            id: 2,
            state: state as i32,
            ..Default::default()
        };
        metadata.nodes.insert(2, node);
        let member = Member {
            node: replica_on,
            ..Default::default()
        };
        let group = GroupRecord {
            id: 4,
            members: vec![member],
            ..Default::default()
        };
        metadata.groups.insert(4, group);
        View::default().next(metadata, None)
    }

    #[test]
    fn detects_removed_node_that_returns_or_has_replicas() {
        let mut removed = RemovedNodes::default();
        removed.check(&view(5, NodeState::Draining, 2)).unwrap();
        removed.check(&view(7, NodeState::Removed, 1)).unwrap();
        // A stale view from before the removal.
        removed.check(&view(6, NodeState::Draining, 1)).unwrap();
        assert!(removed.check(&view(8, NodeState::Up, 1)).is_err());
        removed
            .check_groups(&view(8, NodeState::Removed, 1))
            .unwrap();
        let with_replica = view(8, NodeState::Removed, 2);
        assert!(removed.check_groups(&with_replica).is_err());
    }
}
