//! The planner's working copy of a ring: the sorted tokens, the nodes of each arc, and each node's
//! actual and target amounts.
//!
//! Arc `i` is `(token i − 1, token i]`. All its positions have the preference list that the walk
//! from token `i` finds. A node's load is therefore the total length of the arcs that list it, and
//! its share is the total length of the arcs that list it first. All lengths are fractions of the
//! circle.

use crate::circle::Owners;
use crate::ideal;
use crate::placement::{Circle, Topology};
use crate::{NodeSpec, Token};

/// Pads the lists of arcs that have fewer nodes than the replication factor.
pub(crate) const NO_NODE: u32 = u32::MAX;

/// A node's load and share, either actual or as a target.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Amount {
    pub load: f64,
    pub share: f64,
}

pub(crate) struct Layout {
    pub topology: Topology,
    pub replicas: usize,
    pub targets: Vec<Amount>,
    pub amounts: Vec<Amount>,
    /// The tokens in ascending order.
    pub tokens: Vec<Token>,
    pub owners: Owners,
    /// The preference lists, with `replicas` entries per arc.
    lists: Vec<u32>,
}

impl Layout {
    /// Builds a layout from nodes and their tokens. Tokens may be in any order and name their owner
    /// by index. The targets follow from the zones, hosts and weights.
    pub fn new(nodes: &[NodeSpec], replicas: usize, tokens: Vec<(Token, u32)>) -> Self {
        let topology = Topology::new(nodes.iter().map(|node| (&node.zone, &node.host)));
        let weights: Vec<f64> = nodes.iter().map(|node| f64::from(node.weight)).collect();
        let total: f64 = weights.iter().sum();
        let loads = ideal::fill(&topology, &weights, replicas);
        let targets = loads
            .iter()
            .zip(&weights)
            .map(|(&load, weight)| Amount {
                load,
                share: weight / total,
            })
            .collect();
        let mut layout = Self {
            topology,
            replicas,
            targets,
            amounts: Vec::new(),
            tokens: Vec::new(),
            owners: Owners::default(),
            lists: Vec::new(),
        };
        layout.set_tokens(tokens);
        layout
    }

    /// Replaces all tokens and recomputes the lists and amounts.
    pub fn set_tokens(&mut self, mut tokens: Vec<(Token, u32)>) {
        // The stable sort is fast here, because the input consists of a few sorted runs.
        tokens.sort();
        let owners;
        (self.tokens, owners) = tokens.into_iter().unzip();
        self.owners = Owners::new(owners, &self.topology);
        self.lists.clear();
        self.amounts = vec![Amount::default(); self.topology.nodes()];
        for arc in 0..self.tokens.len() {
            let length = self.length(arc);
            let list = self.topology.place(&self.owners, arc, self.replicas);
            for &node in list.as_slice() {
                self.amounts[node as usize].load += length;
            }
            self.amounts[self.owners.owner(arc, 0) as usize].share += length;
            self.lists.extend(list.as_slice());
            self.lists.resize((arc + 1) * self.replicas, NO_NODE);
        }
    }

    /// Returns the tokens with their owners, in ascending order.
    pub fn owned_tokens(&self) -> impl Iterator<Item = (Token, u32)> + '_ {
        self.tokens
            .iter()
            .copied()
            .zip(self.owners.as_slice().iter().copied())
    }

    pub fn list(&self, arc: usize) -> &[u32] {
        &self.lists[arc * self.replicas..(arc + 1) * self.replicas]
    }

    pub fn length(&self, arc: usize) -> f64 {
        self.tokens[arc].fraction_since(self.tokens[self.before(arc)])
    }

    /// Returns the number of tokens of a node.
    pub fn tokens_of(&self, node: usize) -> usize {
        self.owners
            .as_slice()
            .iter()
            .filter(|&&owner| owner as usize == node)
            .count()
    }

    /// Returns the arc that contains `position`.
    pub fn arc(&self, position: Token) -> usize {
        let arc = self.tokens.partition_point(|&token| token < position);
        if arc < self.tokens.len() { arc } else { 0 }
    }

    pub fn before(&self, arc: usize) -> usize {
        if arc == 0 {
            self.tokens.len() - 1
        } else {
            arc - 1
        }
    }

    pub fn after(&self, arc: usize) -> usize {
        if arc + 1 == self.tokens.len() {
            0
        } else {
            arc + 1
        }
    }

    /// Returns the length of the shortest arc that the planner creates.
    #[expect(clippy::cast_precision_loss, reason = "at most MAX_TOKENS")]
    pub fn length_min(&self) -> f64 {
        1.0 / (self.tokens.len() as f64 * 64.0)
    }
}
