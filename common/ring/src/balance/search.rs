//! The local search behind [`super::plan`].
//!
//! A partition can only have a set of nodes that some arc of the ring lists, so a step assigns
//! partitions to other arcs. For the worst node, the search tries to move one partition. If that
//! does not help, it passes a replica along a chain of nodes (for replica counts), or exchanges
//! two partitions (for bytes).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{FEW_REPLICAS, SLACK};
use crate::plan::layout::{Layout, NO_NODE};

/// A node that exceeds [`SLACK`] gives up bytes until it holds this multiple of its share.
const SLACK_TARGET: f64 = 1.05;
/// A step must remove this many excess bytes for each byte that it copies.
const PRICE: f64 = 0.1;
/// A step for bytes must also gain this fraction of the mean partition size.
const GAIN_MIN: f64 = 0.02;
/// Shares are computed by bisection, so a whole number may be off by this much.
const ROUNDING: f64 = 1e-6;

/// The number of partner nodes that a step considers in a node's zone, and again in the whole
/// cluster.
const PARTNERS_MAX: usize = 8;
/// The number of arcs that are rated for each receiving node.
const ARCS_RATED: usize = 48;
/// The number of best-rated arcs that are tried.
const ARCS_TRIED: usize = 24;
/// The number of partitions that are tried for a move.
const MOVES_TRIED: usize = 128;
/// The number of partitions that are tried on each side of an exchange.
const SWAPS_TRIED: usize = 48;
/// The maximum number of nodes from which a chain is extended.
const CHAIN_NODES_MAX: usize = 256;

/// A partition during the search.
pub(super) struct Placed {
    arc: usize,
    bytes: f64,
    /// The nodes that have its data.
    holders: Vec<usize>,
}

impl Placed {
    /// Without `holders`, the nodes of the arc have the data.
    pub(super) fn new(layout: &Layout, arc: usize, bytes: u64, mut holders: Vec<usize>) -> Self {
        if holders.is_empty() {
            holders.extend(members(layout, arc));
        }
        let bytes = to_f64(bytes);
        Self {
            arc,
            bytes,
            holders,
        }
    }
}

/// Outweighs what a step can cost the other nodes: one replica above the range of each.
const OVER_LIMIT_WEIGHT: f64 = 8.0;

/// What a node holds and what it should hold.
#[derive(Clone, Copy, Default)]
struct Node {
    replicas: f64,
    replicas_min: f64,
    replicas_max: f64,
    replicas_share: f64,
    replicas_limit: Option<f64>,
    bytes: f64,
    bytes_max: f64,
    bytes_target: f64,
}

impl Node {
    /// The number of replicas by which the node misses its range. Those above its limit weigh more.
    fn misplaced(&self) -> f64 {
        let above = |bound: f64| (self.replicas - bound).max(0.0);
        let below = (self.replicas_min - self.replicas).max(0.0);
        above(self.replicas_max)
            + below
            + OVER_LIMIT_WEIGHT * self.replicas_limit.map_or(0.0, above)
    }

    /// The bytes above its target, as a fraction of the target.
    fn excess(&self) -> f64 {
        (self.bytes / self.bytes_target - 1.0).max(0.0)
    }

    fn fill(&self, goal: Goal) -> f64 {
        match goal {
            Goal::Replicas => self.replicas - self.replicas_share,
            Goal::Bytes => self.bytes / self.bytes_target,
        }
    }

    fn add(&mut self, replicas: f64, bytes_each: f64) {
        self.replicas += replicas;
        self.bytes += replicas * bytes_each;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    Replicas,
    Bytes,
}

/// A partition and the arc that it moves to.
type Move = (usize, usize);

/// The effect of a step.
#[derive(Clone, Copy, Default)]
struct Gain {
    /// The decrease in misplaced replicas.
    replicas: f64,
    /// The decrease in excess bytes, less the price of the copies.
    bytes: f64,
    /// The increase in replicas that must be copied.
    copies: f64,
}

pub(super) struct Search<'a> {
    layout: &'a Layout,
    partitions: Vec<Placed>,
    nodes: Vec<Node>,
    /// The partitions on each node, ascending.
    on_node: Vec<Vec<usize>>,
    /// The arcs that list each node.
    arcs_of: Vec<Vec<usize>>,
    /// The fewest bytes for which a step is taken.
    gain_min: f64,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        layout: &'a Layout,
        partitions: Vec<Placed>,
        fixed: &[usize],
        bytes_min: u64,
    ) -> Self {
        let count = to_f64(partitions.len() as u64);
        let bytes: f64 = partitions.iter().map(|partition| partition.bytes).sum();
        // A fixed replica raises the shares of all nodes in its zone.
        let mut zones = vec![(0.0, 0.0); layout.topology.zones()];
        for (node, target) in layout.targets.iter().enumerate() {
            zones[zone(layout, node)].0 += target.load;
        }
        for &node in fixed {
            zones[zone(layout, node)].1 += 1.0;
        }
        let bounds = layout.targets.iter().enumerate().map(|(node, target)| {
            let (zone_load, zone_fixed) = zones[zone(layout, node)];
            let own = to_f64(fixed.iter().filter(|&&other| other == node).count() as u64);
            let placed_share = target.load * count;
            let share = placed_share + target.load * zone_fixed / zone_load.max(ROUNDING);
            // The nodes should be even both with and without the fixed replicas.
            let (min, max) = replica_range(share);
            let (placed_min, placed_max) = replica_range(placed_share);
            let bytes = target.load * bytes;
            Node {
                replicas: own,
                replicas_min: (placed_min + own).clamp(min, max),
                replicas_max: (placed_max + own).clamp(min, max),
                replicas_share: share,
                bytes_max: (bytes * SLACK).max(bytes + to_f64(bytes_min)).max(1.0),
                bytes_target: (bytes * SLACK_TARGET).max(1.0),
                ..Node::default()
            }
        });
        let mut nodes: Vec<Node> = bounds.collect();
        let mut on_node = vec![Vec::new(); nodes.len()];
        for (index, partition) in partitions.iter().enumerate() {
            for node in members(layout, partition.arc) {
                nodes[node].add(1.0, partition.bytes);
                on_node[node].push(index);
            }
        }
        let mut arcs_of = vec![Vec::new(); nodes.len()];
        for arc in 0..layout.tokens.len() {
            members(layout, arc).for_each(|node| arcs_of[node].push(arc));
        }
        Self {
            layout,
            partitions,
            nodes,
            on_node,
            arcs_of,
            gain_min: (GAIN_MIN * bytes / count).max(1.0),
        }
    }

    /// Keeps a node at or below this number of replicas, even if its share is larger.
    pub(super) fn limit(&mut self, node: usize, replicas: u64) {
        let (node, limit) = (&mut self.nodes[node], to_f64(replicas));
        node.replicas_limit = Some(limit);
        for bound in [
            &mut node.replicas_min,
            &mut node.replicas_max,
            &mut node.replicas_share,
        ] {
            *bound = bound.min(limit);
        }
    }

    /// The arc of each partition.
    pub(super) fn arcs(&self) -> impl Iterator<Item = usize> + '_ {
        self.partitions.iter().map(|partition| partition.arc)
    }

    /// Takes steps until none helps. Returns whether the replica counts improved.
    pub(super) fn run(&mut self, steps_max: usize) -> bool {
        let mut is_over = vec![false; self.nodes.len()];
        let mut stuck = BTreeSet::new();
        let (mut has_moved, mut evens_replicas) = (false, false);
        for _ in 0..steps_max {
            for (is_over, node) in is_over.iter_mut().zip(&self.nodes) {
                *is_over |= node.bytes > node.bytes_max;
            }
            let Some((goal, node)) = self.worst(&is_over, &stuck) else {
                // The last steps may have created options for the nodes that were stuck.
                if !std::mem::take(&mut has_moved) {
                    break;
                }
                stuck.clear();
                continue;
            };
            let step = self.best_move(goal, node).or_else(|| match goal {
                Goal::Replicas => self.chain(node),
                Goal::Bytes => self.best_swap(node),
            });
            let Some(step) = step else {
                stuck.insert((goal, node));
                continue;
            };
            has_moved = true;
            evens_replicas |= goal == Goal::Replicas;
            step.into_iter().for_each(|step| self.relocate(step));
        }
        evens_replicas
    }

    /// The node to improve next.
    fn worst(&self, is_over: &[bool], stuck: &BTreeSet<(Goal, usize)>) -> Option<(Goal, usize)> {
        [Goal::Replicas, Goal::Bytes].into_iter().find_map(|goal| {
            let badness = |node: usize| match goal {
                Goal::Replicas => self.nodes[node].misplaced(),
                Goal::Bytes if is_over[node] => self.nodes[node].excess(),
                Goal::Bytes => 0.0,
            };
            (0..self.nodes.len())
                .filter(|&node| badness(node) > 0.0 && !stuck.contains(&(goal, node)))
                .max_by(|&a, &b| badness(a).total_cmp(&badness(b)).then(b.cmp(&a)))
                .map(|node| (goal, node))
        })
    }

    fn relocate(&mut self, (partition, to): Move) {
        let Placed { arc, bytes, .. } = self.partitions[partition];
        for node in members(self.layout, arc) {
            self.nodes[node].add(-1.0, bytes);
            self.on_node[node].retain(|&other| other != partition);
        }
        for node in members(self.layout, to) {
            self.nodes[node].add(1.0, bytes);
            let on_node = &mut self.on_node[node];
            let at = on_node.partition_point(|&other| other < partition);
            on_node.insert(at, partition);
        }
        self.partitions[partition].arc = to;
    }

    fn lacks_replicas(&self, node: usize) -> bool {
        self.nodes[node].replicas < self.nodes[node].replicas_min
    }

    /// The best move of one partition off `node`, or onto it if it lacks replicas.
    fn best_move(&self, goal: Goal, node: usize) -> Option<Vec<Move>> {
        let fill = |other: usize| self.nodes[other].fill(goal);
        let (sources, receivers) = if goal == Goal::Replicas && self.lacks_replicas(node) {
            (self.partners(node, |other| -fill(other)), vec![node])
        } else {
            (vec![node], self.partners(node, fill))
        };
        let arcs = self.emptiest_arcs(goal, &receivers);
        let mut moves = Vec::new();
        for &source in &sources {
            let tried = MOVES_TRIED / sources.len().min(4);
            for &receiver in &receivers {
                moves.extend(self.replica_moves(source, receiver, tried));
            }
            for partition in sample(&self.on_node[source], tried) {
                moves.extend(arcs.iter().map(|&arc| (partition, arc)));
            }
        }
        self.best(goal, node, moves.into_iter().map(|only| [only]))
    }

    /// The best exchange of a partition on `node` for one elsewhere. It keeps all replica counts.
    fn best_swap(&self, node: usize) -> Option<Vec<Move>> {
        let arc = |partition: usize| self.partitions[partition].arc;
        let mut swaps = Vec::new();
        for other in self.partners(node, |other| self.nodes[other].fill(Goal::Bytes)) {
            let back = self.replica_moves(other, node, SWAPS_TRIED);
            for out in self.replica_moves(node, other, SWAPS_TRIED) {
                swaps.extend(back.iter().map(|&back| [out, back]));
            }
            // The ring may have no arcs that differ in these two nodes alone.
            for there in sample(&self.on_node[other], SWAPS_TRIED) {
                if !lists(self.layout, arc(there), node) {
                    let here = sample(&self.on_node[node], SWAPS_TRIED);
                    swaps.extend(here.map(|here| [(here, arc(there)), (there, arc(here))]));
                }
            }
        }
        self.best(Goal::Bytes, node, swaps.into_iter())
    }

    /// The shortest chain of single-replica moves that takes a replica off `node`, or brings one
    /// to it, and leaves the counts of the nodes in between unchanged (an augmenting path).
    fn chain(&self, node: usize) -> Option<Vec<Move>> {
        let is_short = self.lacks_replicas(node);
        let is_end = |other: usize| {
            if is_short {
                other == node
            } else {
                self.nodes[other].replicas < self.nodes[other].replicas_max
            }
        };
        let mut starts = vec![node];
        if is_short {
            let can_give = |n: &usize| self.nodes[*n].replicas > self.nodes[*n].replicas_min;
            starts = (0..self.nodes.len()).filter(can_give).collect();
            starts.sort_by_key(|&other| zone(self.layout, other) != zone(self.layout, node));
        }
        let mut seen: BTreeSet<usize> = starts.iter().copied().collect();
        let mut queue: VecDeque<(usize, Vec<Move>)> =
            starts.into_iter().map(|from| (from, Vec::new())).collect();
        for _ in 0..CHAIN_NODES_MAX {
            let (from, path) = queue.pop_front()?;
            for partition in sample(&self.on_node[from], SWAPS_TRIED) {
                if path.iter().any(|&(used, _)| used == partition) {
                    continue;
                }
                for (to, arc) in self.neighbours(partition, from) {
                    if !seen.insert(to) {
                        continue;
                    }
                    let path = [&path[..], &[(partition, arc)]].concat();
                    if is_end(to) {
                        return Some(path);
                    }
                    queue.push_back((to, path));
                }
            }
        }
        None
    }

    /// The nodes that can take the partition's replica on `from` while its other replicas stay,
    /// each with the arc for that.
    fn neighbours(&self, partition: usize, from: usize) -> impl Iterator<Item = (usize, usize)> {
        let old = self.partitions[partition].arc;
        let stays = members(self.layout, old).find(|&node| node != from);
        let arcs = stays.into_iter().flat_map(|node| &self.arcs_of[node]);
        arcs.filter_map(move |&arc| Some((replacement(self.layout, old, arc, from)?, arc)))
    }

    /// Moves of one replica from `from` to `to`, for up to `count` partitions.
    fn replica_moves(&self, from: usize, to: usize, count: usize) -> Vec<Move> {
        let moves = sample(&self.on_node[from], count).filter_map(|partition| {
            let old = self.partitions[partition].arc;
            let fits = |arc: &&usize| replacement(self.layout, old, **arc, from) == Some(to);
            Some((partition, *self.arcs_of[to].iter().find(fits)?))
        });
        moves.collect()
    }

    /// Returns the best of the steps that help `node`. Ties go to the smallest step.
    fn best<const N: usize>(
        &self,
        goal: Goal,
        node: usize,
        steps: impl Iterator<Item = [Move; N]>,
    ) -> Option<Vec<Move>> {
        let bytes_min = self.gain_min / self.nodes[node].bytes_target;
        let mut changed = Vec::new();
        let scored = steps.filter_map(|step| {
            let gain = self.gain(&step, &mut changed);
            let score = match goal {
                Goal::Replicas if gain.replicas > 0.0 => (gain.replicas - gain.copies, gain.bytes),
                Goal::Bytes if gain.replicas >= 0.0 && gain.bytes > bytes_min => {
                    (gain.bytes, -gain.copies)
                }
                _ => return None,
            };
            Some((score, step))
        });
        let best = scored.max_by(|(a, a_step), (b, b_step)| {
            let by_score = a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1));
            by_score.then(b_step.cmp(a_step))
        });
        best.map(|(_, step)| step.to_vec())
    }

    /// Rates moves of distinct partitions. `changed` is scratch space.
    fn gain(&self, step: &[Move], changed: &mut Vec<(usize, Node)>) -> Gain {
        changed.clear();
        let mut gain = Gain::default();
        for &(partition, to) in step {
            let partition = &self.partitions[partition];
            for (arc, other, sign) in [(partition.arc, to, -1.0), (to, partition.arc, 1.0)] {
                for node in members(self.layout, arc).filter(|&n| !lists(self.layout, other, n)) {
                    let known = changed.iter().position(|(known, _)| *known == node);
                    let at = known.unwrap_or_else(|| {
                        changed.push((node, self.nodes[node]));
                        changed.len() - 1
                    });
                    changed[at].1.add(sign, partition.bytes);
                    if !partition.holders.contains(&node) {
                        gain.copies += sign;
                        gain.bytes -=
                            sign * PRICE * partition.bytes / self.nodes[node].bytes_target;
                    }
                }
            }
        }
        for (node, after) in changed {
            gain.replicas += self.nodes[*node].misplaced() - after.misplaced();
            gain.bytes += self.nodes[*node].excess() - after.excess();
        }
        gain
    }

    /// The other nodes with the lowest `key` in the zone of `node`, and in the whole cluster.
    fn partners(&self, node: usize, key: impl Fn(usize) -> f64) -> Vec<usize> {
        let lowest = |mut nodes: Vec<usize>| {
            if nodes.len() > PARTNERS_MAX {
                let order = |a: &usize, b: &usize| key(*a).total_cmp(&key(*b)).then(a.cmp(b));
                nodes.select_nth_unstable_by(PARTNERS_MAX, order);
                nodes.truncate(PARTNERS_MAX);
            }
            nodes
        };
        let others = (0..self.nodes.len()).filter(|&other| other != node);
        let is_same_zone = |other: &usize| zone(self.layout, *other) == zone(self.layout, node);
        let mut partners = lowest(others.clone().filter(is_same_zone).collect());
        partners.extend(lowest(others.collect()));
        partners.sort_unstable();
        partners.dedup();
        partners
    }

    /// The arcs that list one of `receivers` and whose nodes are emptiest.
    fn emptiest_arcs(&self, goal: Goal, receivers: &[usize]) -> Vec<usize> {
        // One arc is enough for each set of nodes.
        let mut arcs: BTreeMap<Vec<usize>, usize> = BTreeMap::new();
        for &receiver in receivers {
            for arc in sample(&self.arcs_of[receiver], ARCS_RATED) {
                let mut nodes: Vec<usize> = members(self.layout, arc).collect();
                nodes.sort_unstable();
                arcs.entry(nodes).or_insert(arc);
            }
        }
        let fill = |nodes: &[usize]| nodes.iter().map(|&n| self.nodes[n].fill(goal)).sum::<f64>();
        let mut arcs: Vec<(f64, usize)> = arcs.iter().map(|(n, &arc)| (fill(n), arc)).collect();
        arcs.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
        arcs.truncate(ARCS_TRIED);
        arcs.into_iter().map(|(_, arc)| arc).collect()
    }
}

/// The fewest and the most replicas for a node with this share.
fn replica_range(share: f64) -> (f64, f64) {
    let slack = if share > FEW_REPLICAS + ROUNDING {
        share * (SLACK - 1.0) - 1.0
    } else {
        0.0
    };
    (
        (share - slack + ROUNDING).floor(),
        (share + slack - ROUNDING).ceil(),
    )
}

/// The node that arc `new` lists in place of `out`, if it otherwise has the nodes of arc `old`.
fn replacement(layout: &Layout, old: usize, new: usize, out: usize) -> Option<usize> {
    let mut added = members(layout, new).filter(|&node| !lists(layout, old, node));
    let first = added.next()?;
    (added.next().is_none() && !lists(layout, new, out)).then_some(first)
}

/// Up to `count` evenly spaced elements.
fn sample(of: &[usize], count: usize) -> impl Iterator<Item = usize> + '_ {
    of.iter().copied().step_by(of.len().div_ceil(count).max(1))
}

/// The nodes that an arc lists.
fn members(layout: &Layout, arc: usize) -> impl Iterator<Item = usize> + '_ {
    let listed = layout.list(arc).iter().filter(|&&node| node != NO_NODE);
    listed.map(|&node| node as usize)
}

fn lists(layout: &Layout, arc: usize, node: usize) -> bool {
    layout.list(arc).iter().any(|&other| other as usize == node)
}

#[expect(clippy::cast_possible_truncation, reason = "at most MAX_MEMBERS")]
fn zone(layout: &Layout, node: usize) -> usize {
    layout.topology.zone_of(node as u32) as usize
}

#[expect(clippy::cast_precision_loss, reason = "sizes need not be exact")]
fn to_f64(number: u64) -> f64 {
    number as f64
}
