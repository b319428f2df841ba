//! Chooses the voters of the metadata group: one, three or five nodes, spread over zones and then
//! over hosts. Current voters are kept where possible.

use crate::meta::records::{Node, NodeState};

/// Returns the number of voters for a cluster of `nodes` nodes.
pub fn voter_count(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=8 => 3,
        _ => 5,
    }
}

/// Returns the IDs of the nodes that should vote, in ascending order. `votes` lists the current
/// voters, and `is_eligible` says which nodes may vote. The result is short if too few nodes are
/// eligible.
pub fn voters<'a>(
    nodes: impl Iterator<Item = &'a Node>,
    votes: &[u64],
    is_eligible: impl Fn(&Node) -> bool,
) -> Vec<u64> {
    let all: Vec<&Node> = nodes.filter(|n| is_staying(n)).collect();
    let wanted = voter_count(all.len());
    let mut candidates: Vec<&Node> = all.into_iter().filter(|n| is_eligible(n)).collect();
    candidates.sort_by_key(|n| n.id);
    let mut chosen: Vec<&Node> = Vec::new();
    while chosen.len() < wanted && !candidates.is_empty() {
        let count =
            |n: &Node, same: fn(&Node, &Node) -> bool| chosen.iter().filter(|c| same(c, n)).count();
        let best = (0..candidates.len()).min_by_key(|&i| {
            (
                count(candidates[i], |a, b| a.zone == b.zone),
                count(candidates[i], |a, b| a.host == b.host),
                !votes.contains(&candidates[i].id),
                candidates[i].id,
            )
        });
        chosen.push(candidates.remove(best.unwrap_or(0)));
    }
    let mut ids: Vec<u64> = chosen.iter().map(|n| n.id).collect();
    ids.sort_unstable();
    ids
}

/// Returns whether a node counts toward the cluster's size. It must not be leaving, but it may be
/// down, or be an initial node that has not started yet. An ID that is only reserved has no tokens
/// and does not count.
pub fn is_staying(node: &Node) -> bool {
    match node.state() {
        NodeState::Up | NodeState::Down => true,
        NodeState::Joining => !node.tokens.is_empty(),
        NodeState::Draining | NodeState::Removed => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, zone: &str, state: NodeState) -> Node {
        Node {
            id,
            zone: zone.into(),
            host: format!("h{id}"),
            state: state as i32,
            ..Default::default()
        }
    }

    fn is_up(node: &Node) -> bool {
        node.state() == NodeState::Up
    }

    #[test]
    fn spreads_over_zones_and_keeps_current_voters() {
        let up = |id, zone| node(id, zone, NodeState::Up);
        let nodes = [up(1, "a"), up(2, "a"), up(3, "b"), up(4, "c"), up(5, "c")];
        assert_eq!(voters(nodes.iter(), &[], is_up), [1, 3, 4]);
        assert_eq!(voters(nodes.iter(), &[2, 3, 5], is_up), [2, 3, 5]);
        assert_eq!(voters(nodes[..2].iter(), &[2], is_up), [2]);
    }

    #[test]
    fn excludes_draining_and_down_nodes() {
        let nodes = [
            node(1, "a", NodeState::Draining),
            node(2, "b", NodeState::Up),
            node(3, "c", NodeState::Down),
            node(4, "a", NodeState::Up),
            node(5, "c", NodeState::Up),
        ];
        assert_eq!(voters(nodes.iter(), &[1, 2, 3], is_up), [2, 4, 5]);
    }
}
