//! The placement before a plan, against which the planner counts moved data exactly.

use super::layout::{Layout, NO_NODE};
use crate::Token;

/// The arcs of the original ring and their nodes, as indices into the planned layout.
pub(crate) struct Reference {
    /// The tokens in ascending order.
    tokens: Vec<Token>,
    /// The preference lists, with `stride` entries per arc. Nodes that are not in the planned
    /// layout appear as [`NO_NODE`].
    lists: Vec<u32>,
    stride: usize,
}

impl Reference {
    /// Records the arcs of `before`. `index` maps its nodes to those of the planned layout.
    pub fn new(before: &Layout, index: impl Fn(u32) -> Option<u32>) -> Self {
        let map = |&node: &u32| {
            if node == NO_NODE {
                NO_NODE
            } else {
                index(node).unwrap_or(NO_NODE)
            }
        };
        let lists = (0..before.tokens.len())
            .flat_map(|arc| before.list(arc).iter().map(map))
            .collect();
        Self {
            tokens: before.tokens.clone(),
            lists,
            stride: before.replicas,
        }
    }

    /// Returns the arc that contains `position`.
    fn arc(&self, position: Token) -> usize {
        let arc = self.tokens.partition_point(|&token| token < position);
        if arc < self.tokens.len() { arc } else { 0 }
    }

    fn list(&self, arc: usize) -> &[u32] {
        &self.lists[arc * self.stride..(arc + 1) * self.stride]
    }

    /// Returns the nodes of the positions just after `position`, and the length for which they stay
    /// the same.
    pub fn ahead(&self, position: Token) -> (&[u32], f64) {
        let next = Token(position.0.wrapping_add(1));
        let arc = self.arc(next);
        (self.list(arc), self.tokens[arc].fraction_since(position))
    }

    /// Returns the nodes of the positions up to and including `position`, and the length for which
    /// they stay the same going backward.
    pub fn behind(&self, position: Token) -> (&[u32], f64) {
        let arc = self.arc(position);
        let before = if arc == 0 {
            self.tokens.len() - 1
        } else {
            arc - 1
        };
        (self.list(arc), position.fraction_since(self.tokens[before]))
    }

    /// Returns how much data a layout places on nodes that do not hold it yet, as a fraction of one
    /// replica of all data.
    pub fn moved(&self, layout: &Layout) -> f64 {
        let arcs = 0..layout.tokens.len();
        arcs.map(|arc| {
            self.moves(
                layout.tokens[arc],
                layout.length(arc),
                &[],
                layout.list(arc),
            )
        })
        .sum()
    }

    /// Returns how much more data must be copied if the arc of `length` that ends at `end` is on
    /// the nodes `to` instead of the nodes `from`.
    pub fn moves(&self, end: Token, length: f64, from: &[u32], to: &[u32]) -> f64 {
        let (mut position, mut left, mut moved) = (end, length, 0.0);
        loop {
            let (holders, reach) = self.behind(position);
            moved += (missing(to, holders) - missing(from, holders)) * reach.min(left);
            if reach >= left {
                return moved;
            }
            left -= reach;
            position = self.tokens[self
                .arc(position)
                .checked_sub(1)
                .unwrap_or(self.tokens.len() - 1)];
        }
    }
}

/// Returns the number of nodes in `list` that do not hold the data yet.
pub(crate) fn missing(list: &[u32], holders: &[u32]) -> f64 {
    list.iter()
        .filter(|&&node| node != NO_NODE && !holders.contains(&node))
        .fold(0.0, |count, _| count + 1.0)
}
