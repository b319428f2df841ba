//! Chooses new placement tokens for partitions where the nodes' tokens alone leave the nodes
//! uneven. The private `search` module implements the local search.
//!
//! Tokens divide the ring evenly, but a cluster may have few partitions, and their sizes differ.
//! The planner has two goals, and the first takes precedence:
//!
//! 1. **Replicas.** A node holds its share of the replicas, rounded up or down. If the share is
//!    more than [`FEW_REPLICAS`], the node may differ from it by a tenth.
//! 2. **Bytes.** A node with more than [`SLACK`] times its share of the bytes gives up bytes until
//!    it is well below that bound, so that fluctuating sizes do not move partitions back and forth.
//!
//! Each step reduces the number of misplaced replicas, or keeps it and reduces the excess bytes by
//! more than the price of copying. The search therefore ends, and never undoes its own result.

mod search;

use self::search::{Placed, Search};
use crate::plan::layout::Layout;
use crate::{Error, MAX_REPLICAS, NodeId, NodeSpec, Ring, Token};

/// A node may hold this multiple of its share.
pub const SLACK: f64 = 1.10;
/// Up to this share of replicas, a node must hold exactly its share, rounded up or down.
pub const FEW_REPLICAS: f64 = 50.0;

/// A partition and its current placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition<K> {
    /// Identifies the partition.
    pub key: K,
    /// Its current placement token.
    pub placement_token: Token,
    /// The size of one replica, in bytes.
    pub bytes: u64,
    /// The nodes that have its data, if it has yet to move to its desired placement. Otherwise
    /// empty. Keeping a replica on one of these nodes costs nothing.
    pub holders: Vec<NodeId>,
}

/// The parameters of [`plan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The replication factor.
    pub replicas: usize,
    /// The nodes of replicas that the ring does not place, but that count for their nodes.
    pub fixed: Vec<NodeId>,
    /// The most replicas of these partitions that some nodes can hold. Other nodes exceed their
    /// shares to keep them within it.
    pub limits: Vec<(NodeId, u64)>,
    /// An excess of fewer bytes than this on a node is ignored.
    pub bytes_min: u64,
    /// The maximum number of steps, each of which takes up to a few milliseconds. The next call
    /// continues from the result.
    pub steps_max: usize,
}

impl Options {
    /// No fixed replicas, no minimum excess and no limits.
    #[must_use]
    pub fn new(replicas: usize) -> Self {
        Self {
            replicas,
            fixed: Vec::new(),
            limits: Vec::new(),
            bytes_min: 0,
            steps_max: usize::MAX,
        }
    }
}

/// The result of [`plan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan<K> {
    /// New placement tokens, in the order of the keys. Empty if the nodes are balanced or no step
    /// helps.
    pub placement_tokens: Vec<(K, Token)>,
    /// Whether the plan improves the replica counts. Otherwise it depends on the sizes alone.
    pub evens_replicas: bool,
}

/// Plans new placement tokens that balance the nodes and copy little data.
///
/// # Errors
/// Returns [`Error::BadReplicas`] if the replication factor is out of range.
pub fn plan<K: Clone + Ord>(
    ring: &Ring,
    partitions: &[Partition<K>],
    options: &Options,
) -> Result<Plan<K>, Error> {
    let replicas = options.replicas;
    if !(1..=MAX_REPLICAS).contains(&replicas) {
        return Err(Error::BadReplicas { replicas });
    }
    let nodes: Vec<NodeSpec> = ring
        .members()
        .iter()
        .filter(|member| member.is_placeable())
        .map(NodeSpec::from)
        .collect();
    if nodes.len() <= replicas || partitions.is_empty() {
        return Ok(Plan {
            placement_tokens: Vec::new(),
            evens_replicas: false,
        });
    }
    let index = |id: &NodeId| nodes.binary_search_by_key(id, |node| node.id).ok();
    let tokens = ring
        .tokens()
        .filter_map(|(token, id)| Some((token, u32::try_from(index(&id)?).ok()?)))
        .collect();
    let layout = Layout::new(&nodes, replicas, tokens);
    let mut order: Vec<&Partition<K>> = partitions.iter().collect();
    order.sort_by(|a, b| a.key.cmp(&b.key));
    let placed = order.iter().map(|partition| {
        let holders = partition.holders.iter().filter_map(index).collect();
        let arc = layout.arc(partition.placement_token);
        Placed::new(&layout, arc, partition.bytes, holders)
    });
    let fixed: Vec<usize> = options.fixed.iter().filter_map(index).collect();
    let mut search = Search::new(&layout, placed.collect(), &fixed, options.bytes_min);
    for (node, limit) in &options.limits {
        if let Some(node) = index(node) {
            let own = fixed.iter().filter(|other| **other == node).count();
            search.limit(node, limit + own as u64);
        }
    }
    let evens_replicas = search.run(options.steps_max);
    let positions = (order.iter().zip(search.arcs()).zip(0..))
        .filter(|((old, arc), _)| layout.arc(old.placement_token) != *arc)
        .map(|((old, arc), number)| (old.key.clone(), token_in_arc(&layout, arc, number)))
        .collect();
    Ok(Plan {
        placement_tokens: positions,
        evens_replicas,
    })
}

/// Returns a token in the middle half of an arc, so that it stays in the arc when the ends shift
/// slightly. Each partition gets a different token, because partitions with the same token would
/// always share their nodes.
fn token_in_arc(layout: &Layout, arc: usize, number: u32) -> Token {
    // The fractional parts of multiples of the golden ratio are well spread.
    let fraction = (f64::from(number) * 0.618_033_988_749_895).fract();
    layout.tokens[layout.before(arc)].advanced_by(layout.length(arc) * (0.25 + fraction / 2.0))
}
