//! Creates and drops the partitions of a table or a global index.

use bytes::Bytes;
use kv_ring::{Token, initial_placement_token};

use super::records::{Cluster, GroupRecord, Key, Member, Node, NodeState, Record, Role};
use super::state::{Edit, MetaState, Result, reject, table_end, table_start, token_row};
use super::wire::MetaRejection;
use crate::api::leaderless::N_TAG;

impl MetaState {
    /// Adds nodes to a new partition while the ring has too few. This happens when a node is
    /// draining and its replacement has no tokens yet. Prefers nodes that are up, then nodes in
    /// unused zones.
    fn add_fallback_nodes(&self, nodes: &mut Vec<u64>, replicas: usize) {
        while nodes.len() < replicas {
            let zone = |id: &u64| self.nodes.get(id).map(|node| &node.zone);
            let is_candidate = |node: &&Node| {
                matches!(node.state(), NodeState::Up | NodeState::Down)
                    && !node.zone.is_empty()
                    && !nodes.contains(&node.id)
            };
            let shares_zone = |node: &Node| nodes.iter().any(|id| zone(id) == Some(&node.zone));
            let Some(next) = { self.nodes.values().filter(is_candidate) }
                .min_by_key(|node| (node.state() != NodeState::Up, shares_zone(node), node.id))
            else {
                return;
            };
            let id = next.id;
            nodes.push(id);
        }
    }
}

impl Edit<'_> {
    /// Creates the partitions of a keyspace, spread evenly over the ring. `leaderless` is the
    /// number of replicas of a leaderless table.
    pub(super) fn create_keyspace(
        &mut self,
        cluster: &mut Cluster,
        id: u64,
        partitions: u32,
        leaderless: Option<u32>,
    ) -> Result<()> {
        let ring = match self.state.ring() {
            Ok(ring) => ring,
            Err(error) => {
                return reject(
                    MetaRejection::Invalid,
                    format!("cannot place partitions on the ring: {error}"),
                );
            }
        };
        let replicas = leaderless.unwrap_or(cluster.replication_factor) as usize;
        let starts = Token::evenly_spaced(partitions);
        for (i, &start) in starts.iter().enumerate() {
            let position = initial_placement_token(start, id);
            let mut nodes: Vec<u64> = { ring.placement(position, replicas).into_iter() }
                .map(|node| node.0)
                .collect();
            if nodes.is_empty() {
                return reject(
                    MetaRejection::Invalid,
                    "no node can hold replicas: add a node, or cancel a drain",
                );
            }
            self.state.add_fallback_nodes(&mut nodes, replicas);
            if leaderless.is_some() && nodes.len() < replicas {
                let message = format!(
                    "A leaderless table with N = {replicas} needs {replicas} nodes, but the cluster has {}. Add nodes, or lower the tag {N_TAG}.",
                    nodes.len()
                );
                return reject(MetaRejection::Invalid, message);
            }
            let mut members = Vec::with_capacity(nodes.len());
            for node in nodes {
                members.push(Member {
                    node,
                    replica: cluster.next_replica,
                    role: Role::Voter as i32,
                });
                cluster.next_replica += 1;
            }
            let end = starts
                .get(i + 1)
                .map_or_else(|| table_end(id), |&next| token_row(id, next));
            self.set(Record::Group(GroupRecord {
                id: cluster.next_group,
                table: id,
                start: if i == 0 {
                    table_start(id)
                } else {
                    token_row(id, start)
                },
                end,
                range_version: 1,
                member_version: 1,
                members,
                placement_token: Bytes::copy_from_slice(&position.0.to_be_bytes()),
                root: leaderless.map_or(0, |_| cluster.next_group),
                ..Default::default()
            }));
            cluster.next_group += 1;
        }
        Ok(())
    }

    pub(super) fn drop_keyspace(&mut self, keyspace: u64) {
        let groups: Vec<u64> = self.state.groups_of(keyspace).map(|g| g.id).collect();
        for group in groups {
            self.unset(Key::group(group));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, state: NodeState, zone: &str, has_tokens: bool) -> Node {
        let tokens = has_tokens.then(|| Bytes::copy_from_slice(&u128::from(id).to_be_bytes()));
        Node {
            id,
            state: state as i32,
            zone: zone.into(),
            tokens: tokens.into_iter().collect(),
            ..Default::default()
        }
    }

    #[test]
    fn new_table_gets_all_replicas_during_node_replacement() {
        let state = |new_nodes: &[Node]| {
            let mut state = MetaState::default();
            let old = [
                node(1, NodeState::Up, "a", true),
                node(2, NodeState::Up, "b", true),
                node(3, NodeState::Draining, "c", true),
            ];
            for node in old.iter().chain(new_nodes) {
                state.nodes.insert(node.id, node.clone());
            }
            state
        };
        let placed = |new_nodes: &[Node]| {
            let mut nodes = vec![2, 1];
            state(new_nodes).add_fallback_nodes(&mut nodes, 3);
            nodes
        };
        assert_eq!(placed(&[]), [2, 1], "there is no other node");
        let near = node(4, NodeState::Up, "a", false);
        let down = node(5, NodeState::Down, "c", false);
        let joining = node(6, NodeState::Joining, "c", false);
        assert_eq!(placed(&[down.clone(), joining.clone()]), [2, 1, 5]);
        assert_eq!(placed(&[near.clone(), down.clone(), joining]), [2, 1, 4]);
        let far = node(7, NodeState::Up, "c", false);
        assert_eq!(placed(&[near, down, far]), [2, 1, 7]);
    }
}
