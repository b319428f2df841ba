//! Which group is to have which members next: pure, from the metadata, what leaders report, and the time.
//!
//! A group's target differs from its members by one replica, or by two that come or go together. Who is gone or leaves is replaced first, then what
//! only evens loads out. A group without a leader takes no step, and holds up nobody else's.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use kv_ring::{Ring, Token};

use super::heirs::{heirs, roomy};
use super::reports::Reports;
use super::voters;
use crate::ids::{GroupId, NodeId};
use crate::meta::MetaState;
use crate::meta::records::{Group, Member, Node, NodeState, Role};
use crate::time::Now;

/// Moves that a node may be part of, unless set.
const MOVES_PER_NODE: u32 = 2;
/// Targets set in one round.
const AIMS_MAX: usize = 64;
/// A voter on metadata that is down for so long is replaced, ms.
const META_VOTER_DOWN_MS: u64 = 30_000;
/// A newcomer that a group has taken in is waited for while its node is down, since it would copy all again: for so long, and no longer than any node
/// that is down, ms.
const NEWCOMER_DOWN_MS: u64 = 300_000;

/// Other members for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aim {
    pub group: u64,
    /// Nodes that keep or get a replica.
    pub nodes: Vec<u64>,
    /// Member version that this was planned at.
    pub member_version: u64,
}

/// The next aims. Empty in a cluster whose members are as desired. Nodes may hold moves back; what has too few replicas, or some on a node that is gone,
/// is not held back.
pub fn aims(state: &MetaState, ring: &Ring, reports: &Reports, now: Now) -> Vec<Aim> {
    let mut load: BTreeMap<u64, u32> = BTreeMap::new();
    let is_led = |group: &&Group| {
        group.id == GroupId::META.0 || reports.fresh(group.id, now.mono_us).is_some()
    };
    let led = || state.groups.values().filter(is_led);
    for group in led().filter(|g| !g.target.is_empty()) {
        // One that has its copy only waits for another to have it too.
        let copies = newcomers(group).filter(|new| !has_copy(reports, group, new, now));
        for new in copies {
            *load.entry(new.node).or_default() += 1;
        }
    }
    let per_node = match state
        .cluster
        .settings
        .as_ref()
        .map_or(0, |s| s.moves_per_node)
    {
        0 => MOVES_PER_NODE,
        set => set,
    };
    let mut wanted: Vec<(u32, Aim)> = Vec::new();
    wanted.extend(meta_aim(state, now.wall_ms).map(|aim| (0, aim)));
    let roomy = roomy(ring, reports);
    for group in led().filter(|g| g.id != GroupId::META.0) {
        let aim = partition_aim(state, ring, roomy.as_ref(), group, reports, now);
        wanted.extend(aim);
    }
    wanted.sort_by_key(|(urgency, aim)| (*urgency, aim.group));
    let mut aims = Vec::new();
    for (_, aim) in wanted {
        let Some(group) = state.groups.get(&aim.group) else {
            continue;
        };
        let is_member = |node: &&u64| group.members.iter().any(|m| m.node == **node);
        let new: Vec<u64> = { aim.nodes.iter() }
            .filter(|node| !is_member(node))
            .copied()
            .collect();
        let is_busy = |node: &u64| load.get(node).is_some_and(|load| *load >= per_node);
        if new.iter().any(is_busy) {
            continue;
        }
        for node in new {
            *load.entry(node).or_default() += 1;
        }
        aims.push(aim);
        if aims.len() == AIMS_MAX {
            break;
        }
    }
    aims
}

/// How many groups' members are not as desired, or are on their way.
pub fn left(state: &MetaState, ring: &Ring) -> u64 {
    off(state, ring).count() as u64
}

/// Groups whose members are not as desired, or are on their way.
pub fn off<'a>(state: &'a MetaState, ring: &'a Ring) -> impl Iterator<Item = &'a Group> {
    let rf = state.cluster.replication_factor as usize;
    let off = move |group: &&Group| {
        !group.target.is_empty() || {
            let desired = desired(ring, group, rf);
            // What waits for room on a disk is left as well.
            !partition_swap(state, group, &desired, rf, |node| is_up(state, node)).is_empty()
        }
    };
    state
        .groups
        .values()
        .filter(|g| g.id != GroupId::META.0)
        .filter(off)
}

/// Groups whose members are on their way.
pub fn under_way(state: &MetaState) -> impl Iterator<Item = &Group> {
    state
        .groups
        .values()
        .filter(|group| !group.target.is_empty())
}

/// Whether a group has too few replicas, or some on a node that is gone.
pub fn is_repaired(state: &MetaState, group: &Group) -> bool {
    let nodes: Vec<u64> = group.members.iter().map(|member| member.node).collect();
    need(state, &voters_of(group), &nodes) == 1
}

/// Replicas of a target that do not vote yet.
fn newcomers(group: &Group) -> impl Iterator<Item = &Member> {
    let votes = |m: &Member| {
        group
            .members
            .iter()
            .any(|have| have.replica == m.replica && have.role() == Role::Voter)
    };
    group.target.iter().filter(move |m| !votes(m))
}

/// Whether a newcomer has nearly all that its group has, as the leader says.
fn has_copy(reports: &Reports, group: &Group, new: &Member, now: Now) -> bool {
    let report = reports.fresh(group.id, now.mono_us);
    report.is_some_and(|(_, report)| report.healthy.contains(&new.replica))
}

pub(super) fn voters_of(group: &Group) -> Vec<u64> {
    group
        .members
        .iter()
        .filter(|m| m.role() == Role::Voter)
        .map(|m| m.node)
        .collect()
}

/// The nodes that the ring wants for a group.
pub fn desired(ring: &Ring, group: &Group, rf: usize) -> Vec<u64> {
    let Ok(position) = <[u8; 16]>::try_from(&group.position[..]) else {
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

/// How badly a node should be left: the less, the sooner.
fn urgency(node: Option<&Node>) -> u32 {
    match node {
        None => 1,
        Some(node) if node.lost || node.state() == NodeState::Removed => 1,
        Some(node) if node.state() == NodeState::Draining => 2,
        Some(_) => 3,
    }
}

/// How badly a change is needed that lets these voters of a group go.
fn need(state: &MetaState, voters: &[u64], out: &[u64]) -> u32 {
    if voters.len() < state.cluster.replication_factor as usize {
        return 1;
    }
    let urgencies = out.iter().map(|node| urgency(state.nodes.get(node)));
    urgencies.min().unwrap_or(3)
}

fn partition_aim(
    state: &MetaState,
    ring: &Ring,
    roomy: Option<&Ring>,
    group: &Group,
    reports: &Reports,
    now: Now,
) -> Option<(u32, Aim)> {
    if group.valid_split().is_some() {
        return None;
    }
    let rf = state.cluster.replication_factor as usize;
    let desired = desired(ring, group, rf);
    let aim = |nodes: Vec<u64>| Aim {
        group: group.id,
        nodes,
        member_version: group.member_version,
    };
    let voters = voters_of(group);
    if !group.target.is_empty() {
        let turns = is_to_turn(state, &desired, roomy, group, reports, now);
        return turns.then(|| (0, aim(voters)));
    }
    if group.members.iter().any(|m| m.role() == Role::Learner) {
        // Left over from a move that was called off while its first step was under way.
        return Some((0, aim(voters)));
    }
    let mut swap = roomy_swap(state, &desired, roomy, group, reports);
    if swap.is_empty() && roomy.is_some() && is_repaired(state, group) {
        // Nobody has room: copies that are missing may use what disks keep in reserve.
        let may_come = |node| is_up(state, node) && !reports.full(node);
        swap = partition_swap(state, group, &desired, rf, may_come);
    }
    if swap.is_empty() {
        return None;
    }
    let Swap { out, new } = swap;
    let urgency = need(state, &voters, &out);
    let paused = state
        .cluster
        .settings
        .as_ref()
        .is_some_and(|s| s.rebalance_paused);
    if paused && urgency == 3 && voters.len() == rf {
        return None;
    }
    let mut nodes = voters;
    nodes.retain(|node| !out.contains(node));
    nodes.extend(new);
    Some((urgency, aim(nodes)))
}

/// What changes next where only nodes come that have room. Who is missing or has to go waits for no disk, if others have room.
fn roomy_swap(
    state: &MetaState,
    desired: &[u64],
    roomy: Option<&Ring>,
    group: &Group,
    reports: &Reports,
) -> Swap {
    let rf = state.cluster.replication_factor as usize;
    let has_room = |node| is_up(state, node) && !reports.crowded(node);
    let swap = partition_swap(state, group, desired, rf, has_room);
    let Some(roomy) = roomy.filter(|_| swap.is_empty()) else {
        return swap;
    };
    let voters = voters_of(group);
    if need(state, &voters, &voters) > 2 {
        return swap;
    }
    let heirs = heirs(state, roomy, group, desired, reports);
    partition_swap(state, group, &heirs, rf, has_room)
}

/// Whether a move that is under way turns round.
fn is_to_turn(
    state: &MetaState,
    desired: &[u64],
    roomy: Option<&Ring>,
    group: &Group,
    reports: &Reports,
    now: Now,
) -> bool {
    let voters = voters_of(group);
    let mut out = voters.clone();
    out.retain(|node| !group.target.iter().any(|m| m.node == *node));
    let need = need(state, &voters, &out);
    let patience_ms = state.cluster.repair_after_ms().min(NEWCOMER_DOWN_MS);
    let is_taken_in = |new: &Member| group.members.iter().any(|m| m.replica == new.replica);
    let is_heir = |node: &u64| {
        roomy.is_some_and(|roomy| heirs(state, roomy, group, desired, reports).contains(node))
    };
    // A copy that is needed ends where it was begun: a disk that has room now and then would have it begin anew each time.
    let is_wanted = |new: &Member| {
        desired.contains(&new.node) || need < 3 && (is_taken_in(new) || is_heir(&new.node))
    };
    let nobody_has_room = || roomy_swap(state, desired, roomy, group, reports).is_empty();
    let can_come = |node: &Node, new: &Member| match node.state() {
        NodeState::Up if !reports.crowded(node.id) || has_copy(reports, group, new, now) => true,
        NodeState::Up => need == 1 && !reports.full(node.id) && nobody_has_room(),
        NodeState::Down => is_taken_in(new) && now.wall_ms < node.down_since_ms + patience_ms,
        _ => false,
    };
    let may_come = |new: &Member| {
        let node = state.nodes.get(&new.node);
        is_wanted(new) && node.is_some_and(|node| can_come(node, new))
    };
    is_pointless(state, group, may_come)
}

/// Whether to turn round: a newcomer is not wanted any more or can't come, or somebody who lives is to go and somebody who is gone to stay.
fn is_pointless(state: &MetaState, group: &Group, may_come: impl Fn(&Member) -> bool) -> bool {
    let mut new = newcomers(group).peekable();
    let target: BTreeSet<u64> = group.target.iter().map(|m| m.node).collect();
    let now: BTreeSet<u64> = voters_of(group).into_iter().collect();
    let is_gone = |node: &u64| urgency(state.nodes.get(node)) == 1;
    let keeps_wrong = || target.iter().any(is_gone) && !now.difference(&target).all(is_gone);
    let is_off = match new.peek() {
        None => keeps_wrong(),
        Some(_) => !new.all(may_come),
    };
    is_off && target != now
}

/// Nodes whose replicas go, and nodes that get one.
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

/// How many voters come or go together on the way from one number to another. An even number spares no more than the odd one below it, and two
/// spare none: whoever died there would take the group with it.
fn stride(have: usize, wanted: usize) -> usize {
    match have.abs_diff(wanted) {
        0 => 0,
        1 => 1,
        _ => 1 + have % 2,
    }
}

/// Who comes now, of those who may. To a lone voter only as many come as it is to have, or nobody yet.
fn coming(have: usize, wanted: usize, mut new: Vec<u64>) -> Vec<u64> {
    let stride = stride(have, wanted);
    new.truncate(stride);
    if have == 1 && new.len() < stride {
        new.clear();
    }
    new
}

/// One replica out and one in, or only some of either where the number is not as wanted. `may_come` says which nodes can get one.
fn partition_swap(
    state: &MetaState,
    group: &Group,
    desired: &[u64],
    rf: usize,
    may_come: impl Fn(u64) -> bool,
) -> Swap {
    let have = voters_of(group);
    let new: Vec<u64> = desired
        .iter()
        .copied()
        .filter(|n| !have.contains(n) && may_come(*n))
        .collect();
    let mut out: Vec<u64> = have
        .iter()
        .copied()
        .filter(|n| !desired.contains(n))
        .collect();
    if have.len() < rf {
        return Swap {
            new: coming(have.len(), desired.len(), new),
            ..Default::default()
        };
    }
    if have.len() > rf {
        out.sort_by_key(|n| (urgency(state.nodes.get(n)), is_up(state, *n), *n));
        out.truncate(stride(have.len(), rf));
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
                urgency(state.nodes.get(&out)),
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

/// The next change of those who vote on the metadata.
fn meta_aim(state: &MetaState, now_ms: u64) -> Option<Aim> {
    let group = state.groups.get(&GroupId::META.0)?;
    let votes = voters_of(group);
    let fit = |node: &Node| match node.state() {
        NodeState::Up => true,
        // It may only be restarting.
        NodeState::Down => {
            votes.contains(&node.id) && now_ms < node.down_since_ms + META_VOTER_DOWN_MS
        }
        _ => false,
    };
    let aim = |nodes: Vec<u64>| {
        Some(Aim {
            group: group.id,
            nodes,
            member_version: group.member_version,
        })
    };
    if !group.target.is_empty() {
        return is_pointless(state, group, |new| is_up(state, new.node))
            .then(|| aim(votes))
            .flatten();
    }
    if group.members.iter().any(|m| m.role() == Role::Learner) {
        // Left over from a move that was called off while its first step was under way.
        return aim(votes);
    }
    let desired = voters::voters(state.nodes.values(), &votes, fit);
    // Fewer voters only for fewer nodes, not because some are away.
    let wanted = voters::wanted(state.nodes.values().filter(|n| voters::stays(n)).count());
    let mut new = desired.clone();
    new.retain(|n| !votes.contains(n) && is_up(state, *n));
    let mut out = votes.clone();
    out.retain(|n| !desired.contains(n));
    out.sort_by_key(|n| (urgency(state.nodes.get(n)), is_up(state, *n), *n));
    match votes.len().cmp(&wanted) {
        Ordering::Less => {
            out.clear();
            new = coming(votes.len(), wanted, new);
        }
        Ordering::Equal => {
            let swapped = out.len().min(new.len()).min(1);
            out.truncate(swapped);
            new.truncate(swapped);
        }
        Ordering::Greater => {
            out.truncate(stride(votes.len(), wanted));
            new.clear();
        }
    }
    if out.is_empty() && new.is_empty() {
        return None;
    }
    let mut nodes = votes;
    nodes.retain(|n| !out.contains(n));
    nodes.extend(new);
    aim(nodes)
}

#[cfg(test)]
mod tests;
