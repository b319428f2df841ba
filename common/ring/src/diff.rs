//! Compares two rings: which replicas move between which nodes, and what fraction of the data that
//! is.

use crate::{NodeId, Ring, Token};

/// The move of one replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Move<K> {
    /// The partition.
    pub key: K,
    /// The node that loses the replica, or `None` if the partition gains a replica.
    pub from: Option<NodeId>,
    /// The node that receives the replica, or `None` if the partition loses a replica.
    pub to: Option<NodeId>,
}

/// Returns the moves that take `partitions` from their placement on `old` to that on `new`, in the
/// order of the partitions. `n` is the replication factor.
///
/// A removed replica is paired with an added one in the same zone where possible. Applying the
/// moves one at a time therefore never puts two replicas into one zone, as long as there are enough
/// zones.
pub fn moves<K: Clone>(
    old: &Ring,
    new: &Ring,
    partitions: impl IntoIterator<Item = (K, Token)>,
    n: usize,
) -> Vec<Move<K>> {
    let mut moves = Vec::new();
    for (key, position) in partitions {
        let (before, after) = (old.placement(position, n), new.placement(position, n));
        for (from, to) in pairs(old, new, &before, &after) {
            moves.push(Move {
                key: key.clone(),
                from,
                to,
            });
        }
    }
    moves
}

/// Returns how much data the new ring places on nodes that do not hold it yet, as a fraction of one
/// replica of all data. Assumes that data is spread evenly over the ring.
#[must_use]
pub fn moved_fraction(old: &Ring, new: &Ring, n: usize) -> f64 {
    let mut edges: Vec<Token> = old
        .tokens()
        .chain(new.tokens())
        .map(|(token, _)| token)
        .collect();
    edges.sort_unstable();
    edges.dedup();
    let previous = edges.last().into_iter().chain(&edges);
    let moved = previous.zip(&edges).map(|(from, to)| {
        let (before, after) = (old.placement(*to, n), new.placement(*to, n));
        let gained = after.iter().filter(|id| !before.contains(id));
        gained.fold(0.0, |sum, _| sum + to.fraction_since(*from))
    });
    moved.sum()
}

/// Pairs the nodes that lose a replica with the nodes that gain one.
fn pairs(
    old: &Ring,
    new: &Ring,
    before: &[NodeId],
    after: &[NodeId],
) -> Vec<(Option<NodeId>, Option<NodeId>)> {
    let mut added: Vec<NodeId> = after
        .iter()
        .copied()
        .filter(|id| !before.contains(id))
        .collect();
    let removed: Vec<NodeId> = before
        .iter()
        .copied()
        .filter(|id| !after.contains(id))
        .collect();
    let zone = |ring: &Ring, id: NodeId| ring.member(id).map(|member| member.zone.clone());
    let (mut pairs, mut rest) = (Vec::new(), Vec::new());
    for from in removed {
        match added
            .iter()
            .position(|&to| zone(new, to) == zone(old, from))
        {
            Some(index) => pairs.push((Some(from), Some(added.remove(index)))),
            None => rest.push(from),
        }
    }
    let mut added = added.into_iter();
    pairs.extend(rest.into_iter().map(|from| (Some(from), added.next())));
    pairs.extend(added.map(|to| (None, Some(to))));
    pairs
}
