//! Plans the next target replicas of each group, from the metadata, the leaders' reports and the
//! time.
//!
//! A group's target differs from its members by one replica, or by two that are added or removed
//! together. Replicas on lost or draining nodes move first, and rebalancing comes last. The
//! [`planner`](super::planner) decides when each move begins.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use kv_ring::{Ring, Token};

use super::fallback::fallback_nodes;
use super::reports::Reports;
use crate::ids::{GroupId, NodeId};
use crate::meta::MetaState;
use crate::meta::records::{GroupRecord, Member, Node, NodeState, Role};
use crate::meta::voters;
use crate::time::Now;

/// How long a metadata voter may be down before it is replaced, in milliseconds.
const META_VOTER_DOWN_MS: u64 = 30_000;
/// How long a move waits for an added learner whose node is down, in milliseconds, because a
/// replacement would have to copy everything again. The cluster's repair delay applies if it is
/// shorter.
const LEARNER_DOWN_MS: u64 = 300_000;

/// A new target for a group's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub group: u64,
    /// The nodes that keep or get a replica.
    pub nodes: Vec<u64>,
    /// The member version that the target was planned for.
    pub member_version: u64,
}

/// Returns the number of partitions that are moving or are not placed as desired.
pub fn pending_count(state: &MetaState, ring: &Ring) -> u64 {
    pending(state, ring).count() as u64
}

/// Returns the partitions that are moving or are not placed as desired.
pub fn pending<'a>(state: &'a MetaState, ring: &'a Ring) -> impl Iterator<Item = &'a GroupRecord> {
    let off = move |group: &&GroupRecord| {
        !group.target.is_empty() || {
            let rf = state.replication_factor_of(group);
            let desired = desired(ring, group, rf);
            // Moves that wait for disk space count too.
            !partition_swap(state, group, &desired, rf, |node| is_up(state, node)).is_empty()
        }
    };
    state
        .groups
        .values()
        .filter(|g| g.id != GroupId::META.0)
        .filter(off)
}

/// Returns whether a group needs repair: it has too few replicas, or one on a lost node.
pub fn needs_repair(state: &MetaState, group: &GroupRecord) -> bool {
    let nodes: Vec<u64> = group.members.iter().map(|member| member.node).collect();
    change_priority(state, group, &nodes) == 1
}

/// Returns the target replicas that are not voters yet.
pub(super) fn incoming(group: &GroupRecord) -> impl Iterator<Item = &Member> {
    let votes = |m: &Member| {
        group
            .members
            .iter()
            .any(|have| have.replica == m.replica && have.role() == Role::Voter)
    };
    group.target.iter().filter(move |m| !votes(m))
}

/// Returns whether a new replica has caught up, according to its leader.
pub(super) fn is_caught_up(reports: &Reports, group: &GroupRecord, new: &Member, now: Now) -> bool {
    let report = reports.fresh(group.id, now.mono_us);
    report.is_some_and(|(_, report)| report.healthy.contains(&new.replica))
}

pub(super) fn voters_of(group: &GroupRecord) -> Vec<u64> {
    group
        .members
        .iter()
        .filter(|m| m.role() == Role::Voter)
        .map(|m| m.node)
        .collect()
}

/// Returns the nodes on which the ring places a group, with replication factor `rf`.
pub fn desired(ring: &Ring, group: &GroupRecord, rf: usize) -> Vec<u64> {
    let Ok(position) = <[u8; 16]>::try_from(&group.placement_token[..]) else {
        return Vec::new();
    };
    ring.placement(Token(u128::from_be_bytes(position)), rf)
        .into_iter()
        .map(|NodeId(id)| id)
        .collect()
}

fn is_up(state: &MetaState, node: u64) -> bool {
    state
        .nodes
        .get(&node)
        .is_some_and(|n| n.state() == NodeState::Up)
}

/// Returns the priority of moving replicas off a node: 1 if it is lost or removed, 2 if it is
/// draining, and otherwise 3. Lower values go first.
fn node_priority(node: Option<&Node>) -> u32 {
    match node {
        None => 1,
        Some(node) if node.failed || node.state() == NodeState::Removed => 1,
        Some(node) if node.state() == NodeState::Draining => 2,
        Some(_) => 3,
    }
}

/// Returns the priority of a change that removes the voters `out`, on the scale of
/// [`node_priority`]. A group with too few voters has priority 1.
fn change_priority(state: &MetaState, group: &GroupRecord, out: &[u64]) -> u32 {
    if voters_of(group).len() < state.replication_factor_of(group) {
        return 1;
    }
    let priorities = out.iter().map(|node| node_priority(state.nodes.get(node)));
    priorities.min().unwrap_or(3)
}

/// Returns the next target of a partition with its priority, or `None` if it needs no new target. A
/// move waits while its destination is low on space, unless it repairs a group that has too few
/// replicas or one on a lost node.
pub(super) fn partition_target(
    state: &MetaState,
    ring: &Ring,
    fallback_ring: Option<&Ring>,
    group: &GroupRecord,
    reports: &Reports,
    now: Now,
) -> Option<(u32, Target)> {
    if group.valid_split().is_some() {
        return None;
    }
    let rf = state.replication_factor_of(group);
    let desired = desired(ring, group, rf);
    let target = |nodes: Vec<u64>| Target {
        group: group.id,
        nodes,
        member_version: group.member_version,
    };
    let voters = voters_of(group);
    if !group.target.is_empty() {
        let cancels = should_cancel(state, &desired, fallback_ring, group, reports, now);
        return cancels.then(|| (0, target(voters)));
    }
    if group.members.iter().any(|m| m.role() == Role::Learner) {
        // The learner is left over from a move that was cancelled during its first step.
        return Some((0, target(voters)));
    }
    let mut swap = swap_with_space(state, &desired, fallback_ring, group, reports);
    if swap.is_empty() && fallback_ring.is_some() && needs_repair(state, group) {
        // No node has space, so missing replicas may use the disks' reserve.
        let is_eligible = |node| is_up(state, node) && !reports.full(node);
        swap = partition_swap(state, group, &desired, rf, is_eligible);
    }
    if swap.is_empty() {
        return None;
    }
    let Swap { out, new } = swap;
    let priority = change_priority(state, group, &out);
    let paused = state
        .cluster
        .settings
        .as_ref()
        .is_some_and(|s| s.rebalance_paused);
    if paused && priority == 3 && voters.len() == rf {
        return None;
    }
    let mut nodes = voters;
    nodes.retain(|node| !out.contains(node));
    nodes.extend(new);
    Some((priority, target(nodes)))
}

/// Returns the next change that adds replicas only on nodes with space. Repairs and drains use
/// fallback nodes if the desired ones are low on space.
fn swap_with_space(
    state: &MetaState,
    desired: &[u64],
    fallback_ring: Option<&Ring>,
    group: &GroupRecord,
    reports: &Reports,
) -> Swap {
    let rf = state.replication_factor_of(group);
    let has_space = |node| is_up(state, node) && !reports.low_space(node);
    let swap = partition_swap(state, group, desired, rf, has_space);
    let Some(fallback_ring) = fallback_ring.filter(|_| swap.is_empty()) else {
        return swap;
    };
    let voters = voters_of(group);
    if change_priority(state, group, &voters) > 2 {
        return swap;
    }
    let fallbacks = fallback_nodes(state, fallback_ring, group, desired, reports);
    partition_swap(state, group, &fallbacks, rf, has_space)
}

/// Returns whether a move in progress should be cancelled.
fn should_cancel(
    state: &MetaState,
    desired: &[u64],
    fallback_ring: Option<&Ring>,
    group: &GroupRecord,
    reports: &Reports,
    now: Now,
) -> bool {
    let voters = voters_of(group);
    let mut out = voters.clone();
    out.retain(|node| !group.target.iter().any(|m| m.node == *node));
    let priority = change_priority(state, group, &out);
    let timeout_ms = state.cluster.repair_after_ms().min(LEARNER_DOWN_MS);
    let is_added = |new: &Member| group.members.iter().any(|m| m.replica == new.replica);
    let is_fallback = |node: &u64| {
        fallback_ring.is_some_and(|fallback_ring| {
            fallback_nodes(state, fallback_ring, group, desired, reports).contains(node)
        })
    };
    // A repair or drain finishes on the node where it started. Otherwise, a disk that has space
    // only intermittently would restart the copy each time.
    let is_wanted = |new: &Member| {
        desired.contains(&new.node) || priority < 3 && (is_added(new) || is_fallback(&new.node))
    };
    let no_node_has_space =
        || swap_with_space(state, desired, fallback_ring, group, reports).is_empty();
    let can_accept = |node: &Node, new: &Member| match node.state() {
        NodeState::Up if !reports.low_space(node.id) || is_caught_up(reports, group, new, now) => {
            true
        }
        NodeState::Up => priority == 1 && !reports.full(node.id) && no_node_has_space(),
        NodeState::Down => is_added(new) && now.wall_ms < node.down_since_ms + timeout_ms,
        _ => false,
    };
    let is_eligible = |new: &Member| {
        let node = state.nodes.get(&new.node);
        is_wanted(new) && node.is_some_and(|node| can_accept(node, new))
    };
    is_obsolete(state, group, is_eligible)
}

/// Returns whether a group's target is obsolete: a new replica is no longer wanted or cannot be
/// added, or the target removes a live replica while it keeps a lost one.
fn is_obsolete(
    state: &MetaState,
    group: &GroupRecord,
    is_eligible: impl Fn(&Member) -> bool,
) -> bool {
    let mut new = incoming(group).peekable();
    let target: BTreeSet<u64> = group.target.iter().map(|m| m.node).collect();
    let now: BTreeSet<u64> = voters_of(group).into_iter().collect();
    let is_lost = |node: &u64| node_priority(state.nodes.get(node)) == 1;
    let keeps_lost_node = || target.iter().any(is_lost) && !now.difference(&target).all(is_lost);
    let is_invalid = match new.peek() {
        None => keeps_lost_node(),
        Some(_) => !new.all(is_eligible),
    };
    is_invalid && target != now
}

/// The nodes that lose a replica and the nodes that get one.
#[derive(Debug, Default)]
struct Swap {
    out: Vec<u64>,
    new: Vec<u64>,
}

impl Swap {
    fn is_empty(&self) -> bool {
        self.out.is_empty() && self.new.is_empty()
    }
}

/// Returns how many voters are added or removed in one step from `have` toward `wanted`. Even sizes
/// are skipped: they tolerate no more failures than the odd size below, and a group of two loses
/// its quorum with either node.
fn step_size(have: usize, wanted: usize) -> usize {
    match have.abs_diff(wanted) {
        0 => 0,
        1 => 1,
        _ => 1 + have % 2,
    }
}

/// Selects the nodes that get a replica now from the candidates `new`. A group with a single voter
/// grows by a full step or not at all.
fn nodes_to_add(have: usize, wanted: usize, mut new: Vec<u64>) -> Vec<u64> {
    let step_size = step_size(have, wanted);
    new.truncate(step_size);
    if have == 1 && new.len() < step_size {
        new.clear();
    }
    new
}

/// Returns a change that replaces one replica, or that only adds or only removes replicas if their
/// number is wrong. `is_eligible` says which nodes can get a replica.
fn partition_swap(
    state: &MetaState,
    group: &GroupRecord,
    desired: &[u64],
    rf: usize,
    is_eligible: impl Fn(u64) -> bool,
) -> Swap {
    let have = voters_of(group);
    let new: Vec<u64> = desired
        .iter()
        .copied()
        .filter(|n| !have.contains(n) && is_eligible(*n))
        .collect();
    let mut out: Vec<u64> = have
        .iter()
        .copied()
        .filter(|n| !desired.contains(n))
        .collect();
    if have.len() < rf {
        return Swap {
            new: nodes_to_add(have.len(), desired.len(), new),
            ..Default::default()
        };
    }
    if have.len() > rf {
        out.sort_by_key(|n| (node_priority(state.nodes.get(n)), is_up(state, *n), *n));
        out.truncate(step_size(have.len(), rf));
        return Swap {
            out,
            ..Default::default()
        };
    }
    let zone = |id: u64| state.nodes.get(&id).map(|n| n.zone.as_str());
    let zones = |out: u64, new: u64| {
        let after = have.iter().filter(|n| **n != out).chain([&new]);
        after
            .filter_map(|n| zone(*n))
            .collect::<BTreeSet<_>>()
            .len()
    };
    let pairs = out
        .iter()
        .flat_map(|out| new.iter().map(move |new| (*out, *new)));
    pairs
        .min_by_key(|&(out, new)| {
            (
                node_priority(state.nodes.get(&out)),
                is_up(state, out),
                std::cmp::Reverse(zones(out, new)),
                out,
                new,
            )
        })
        .map_or_else(Swap::default, |(out, new)| Swap {
            out: vec![out],
            new: vec![new],
        })
}

/// Returns the next target of the metadata group.
pub(super) fn meta_target(state: &MetaState, now_ms: u64) -> Option<Target> {
    let group = state.groups.get(&GroupId::META.0)?;
    let votes = voters_of(group);
    let fit = |node: &Node| match node.state() {
        NodeState::Up => true,
        // The node may only be restarting.
        NodeState::Down => {
            votes.contains(&node.id) && now_ms < node.down_since_ms + META_VOTER_DOWN_MS
        }
        _ => false,
    };
    let target = |nodes: Vec<u64>| {
        Some(Target {
            group: group.id,
            nodes,
            member_version: group.member_version,
        })
    };
    if !group.target.is_empty() {
        return is_obsolete(state, group, |new| is_up(state, new.node))
            .then(|| target(votes))
            .flatten();
    }
    if group.members.iter().any(|m| m.role() == Role::Learner) {
        // The learner is left over from a move that was cancelled during its first step.
        return target(votes);
    }
    let factor = state.cluster.replication_factor;
    let desired = voters::voters(state.nodes.values(), factor, &votes, fit);
    // Nodes that are down still count, so that a failure does not shrink the group.
    let staying = state.nodes.values().filter(|n| voters::is_staying(n));
    let wanted = voters::voter_count(staying.count(), factor);
    let mut new = desired.clone();
    new.retain(|n| !votes.contains(n) && is_up(state, *n));
    let mut out = votes.clone();
    out.retain(|n| !desired.contains(n));
    out.sort_by_key(|n| (node_priority(state.nodes.get(n)), is_up(state, *n), *n));
    match votes.len().cmp(&wanted) {
        Ordering::Less => {
            out.clear();
            new = nodes_to_add(votes.len(), wanted, new);
        }
        Ordering::Equal => {
            let swapped = out.len().min(new.len()).min(1);
            out.truncate(swapped);
            new.truncate(swapped);
        }
        Ordering::Greater => {
            out.truncate(step_size(votes.len(), wanted));
            new.clear();
        }
    }
    if out.is_empty() && new.is_empty() {
        return None;
    }
    let mut nodes = votes;
    nodes.retain(|n| !out.contains(n));
    nodes.extend(new);
    target(nodes)
}

#[cfg(test)]
mod tests;
