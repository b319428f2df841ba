//! Evens out the number of leaders per node, in proportion to the nodes' weights.
//!
//! Leadership can only go to a node that has a replica. The node with the most leaders may share no
//! partition with the node that has the fewest, so a transfer may pass through nodes in between.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::meta::records::Member;

/// A possible leader transfer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Transfer {
    pub group: u64,
    pub term: u64,
    pub from: u64,
    pub to: Member,
}

/// The leaders and the weight of a node.
#[derive(Clone, Copy, Debug)]
pub struct Count {
    pub leaders: u64,
    pub weight: u64,
}

impl Count {
    /// Compares the leaders per weight.
    fn compare(self, other: Count) -> Ordering {
        (self.leaders * other.weight).cmp(&(other.leaders * self.weight))
    }

    /// Whether `other`, with one more leader, would have fewer leaders per weight than this node
    /// has now. Each such transfer reduces the sum of `leaders * (leaders + 1) / weight`, so the
    /// transfers terminate.
    fn can_give_to(self, other: Count) -> bool {
        (other.leaders + 1) * self.weight < self.leaders * other.weight
    }
}

/// Up to `count_max` transfers, each from a node that keeps at least its share of the leaders to a
/// node that gets at most its share. `may_move` selects among the groups of `possible`.
pub fn direct(
    counts: &BTreeMap<u64, Count>,
    possible: &BTreeMap<u64, Vec<Transfer>>,
    may_move: impl Fn(u64) -> bool,
    count_max: usize,
) -> Vec<Transfer> {
    let leaders: u64 = counts.values().map(|count| count.leaders).sum();
    let weight: u64 = counts.values().map(|count| count.weight).sum();
    // By node: how many leaders it has above its share, and how many it lacks.
    let (mut excess, mut room) = (BTreeMap::new(), BTreeMap::new());
    for (node, count) in counts {
        let share = leaders * count.weight;
        excess.insert(*node, count.leaders.saturating_sub(share.div_ceil(weight)));
        room.insert(*node, (share / weight).saturating_sub(count.leaders));
    }
    let mut chosen: Vec<Transfer> = Vec::new();
    for (from, mut excess) in excess {
        for transfer in possible.get(&from).into_iter().flatten() {
            if excess == 0 || chosen.len() == count_max {
                break;
            }
            if let Some(room) = room.get_mut(&transfer.to.node).filter(|room| **room > 0)
                && may_move(transfer.group)
                && chosen.iter().all(|other| other.group != transfer.group)
            {
                (*room, excess) = (*room - 1, excess - 1);
                chosen.push(*transfer);
            }
        }
    }
    chosen
}

/// The shortest chain of transfers that takes one leader from a node with too many to a node with
/// too few, or `None` if there is no such chain. `possible` lists the transfers by their source.
pub fn chain(
    counts: &BTreeMap<u64, Count>,
    possible: &BTreeMap<u64, Vec<Transfer>>,
) -> Option<Vec<Transfer>> {
    let mut sources: Vec<(u64, Count)> = counts.iter().map(|(id, count)| (*id, *count)).collect();
    sources.sort_by(|a, b| b.1.compare(a.1));
    // A node that could not help a source with more leaders cannot help the following sources
    // either.
    let mut seen = BTreeSet::new();
    for (source, count) in sources {
        if !seen.insert(source) {
            continue;
        }
        let mut reached_by: BTreeMap<u64, Transfer> = BTreeMap::new();
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            let transfers = possible.get(&from).map_or(&[][..], Vec::as_slice);
            let targets = transfers.iter().filter_map(|transfer| {
                let target = *counts.get(&transfer.to.node)?;
                let is_new = !seen.contains(&transfer.to.node);
                (is_new && count.can_give_to(target)).then_some((target, *transfer))
            });
            if let Some((_, last)) = targets.min_by(|a, b| a.0.compare(b.0)) {
                let before = |next: &Transfer| reached_by.get(&next.from).copied();
                return Some(std::iter::successors(Some(last), before).collect());
            }
            for transfer in transfers {
                if seen.insert(transfer.to.node) {
                    reached_by.insert(transfer.to.node, *transfer);
                    queue.push_back(transfer.to.node);
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The groups to transfer, given (leaders, weight) of nodes 0, 1, ... and (from, to) of groups.
    fn groups(nodes: &[(u64, u64)], edges: &[(u64, u64)]) -> Vec<u64> {
        let count = |&(leaders, weight): &(u64, u64)| Count { leaders, weight };
        let counts = (0..).zip(nodes.iter().map(count)).collect();
        let mut possible: BTreeMap<u64, Vec<Transfer>> = BTreeMap::new();
        for (group, &(from, node)) in (0..).zip(edges) {
            let to = Member {
                node,
                ..Default::default()
            };
            let term = 1;
            possible.entry(from).or_default().push(Transfer {
                group,
                term,
                from,
                to,
            });
        }
        let chain = chain(&counts, &possible).unwrap_or_default();
        chain.iter().map(|transfer| transfer.group).collect()
    }

    #[test]
    fn chains_transfers_through_intermediate_node() {
        assert_eq!(groups(&[(3, 1), (2, 1), (1, 1)], &[(0, 1), (1, 2)]), [1, 0]);
        assert!(groups(&[(3, 1), (2, 1), (2, 1)], &[(0, 1), (1, 2)]).is_empty());
    }

    #[test]
    fn respects_node_weights() {
        assert_eq!(groups(&[(3, 1), (3, 2)], &[(1, 0), (0, 1)]), [1]);
        assert!(groups(&[(2, 1), (4, 2)], &[(1, 0), (0, 1)]).is_empty());
    }
}
