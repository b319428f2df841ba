//! Which group is to have which members next: pure, from the metadata, what leaders report, and the time.
//!
//! A group's target differs from its members by one replica, or by two that come or go together. Who is gone or leaves is replaced first, then what
//! only evens loads out. A group without a leader takes no step, and holds up nobody else's.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use kv_ring::{Ring, Token};

use super::heirs::{heirs, roomy};
use super::reports::Reports;
use super::{voters, yields};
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
    for (urgency, aim) in wanted {
        let Some(group) = state.groups.get(&aim.group) else {
            continue;
        };
        let is_member = |node: &&u64| group.members.iter().any(|m| m.node == **node);
        let new: Vec<u64> = { aim.nodes.iter() }
            .filter(|node| !is_member(node))
            .copied()
            .collect();
        let nodes = group.members.iter().map(|m| m.node).chain(new.clone());
        let most = nodes.map(|node| reports.held_back(node)).max().unwrap_or(0);
        let per_node = match urgency {
            0 | 1 => per_node,
            _ => yields::moves(per_node, most),
        };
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
mod tests {
    use super::*;
    use crate::meta::records::Settings;
    use crate::meta::wire::{GroupReport, NodeReport};
    use crate::moves::example::{cluster, led, settle, with_partitions, zone};

    fn planned(state: &MetaState) -> Vec<Aim> {
        let ring = state.ring().unwrap();
        aims(state, &ring, &led(state), Now::default())
    }

    #[test]
    fn a_balanced_cluster_moves_nothing() {
        assert_eq!(settle(&mut with_partitions(cluster(5), 50)), 0);
    }

    #[test]
    fn a_draining_node_is_emptied_and_zones_are_kept() {
        let mut state = with_partitions(cluster(6), 50);
        state
            .nodes
            .get_mut(&2)
            .unwrap()
            .set_state(NodeState::Draining);
        assert!(settle(&mut state) > 0);
        for group in state.groups.values() {
            assert!(group.members.iter().all(|m| m.node != 2));
            if group.id != 1 {
                let zones: BTreeSet<_> = group.members.iter().map(|m| zone(m.node)).collect();
                assert_eq!(zones.len(), 3);
            }
        }
    }

    #[test]
    fn nothing_leaves_a_node_that_nobody_can_replace() {
        let mut state = with_partitions(cluster(3), 10);
        let node = state.nodes.get_mut(&3).unwrap();
        node.set_state(NodeState::Draining);
        node.lost = true;
        let before = state.groups.clone();
        settle(&mut state);
        for (id, group) in before.iter().filter(|(id, _)| **id != 1) {
            assert_eq!(state.groups[id].members, group.members);
        }
    }

    #[test]
    fn moves_of_a_node_are_bounded_and_can_be_paused() {
        let mut state = with_partitions(cluster(6), 50);
        state
            .nodes
            .get_mut(&2)
            .unwrap()
            .set_state(NodeState::Draining);
        let mut per_node: BTreeMap<u64, u32> = BTreeMap::new();
        for aim in planned(&state).iter().filter(|a| a.group != 1) {
            let members = &state.groups[&aim.group].members;
            for node in aim
                .nodes
                .iter()
                .filter(|n| !members.iter().any(|m| m.node == **n))
            {
                *per_node.entry(*node).or_default() += 1;
            }
        }
        assert!(!per_node.is_empty() && per_node.values().all(|n| *n <= MOVES_PER_NODE));
        state.cluster.settings = Some(Settings {
            rebalance_paused: true,
            ..Default::default()
        });
        assert!(
            !planned(&state).is_empty(),
            "who drains is left all the same"
        );
    }

    #[test]
    fn where_writes_suffer_fewer_moves_begin_unless_a_replica_is_missing() {
        let mut state = with_partitions(cluster(6), 50);
        state.cluster.settings = Some(Settings {
            moves_per_node: 8,
            ..Default::default()
        });
        let leave = |state: &mut MetaState, lost| {
            let node = state.nodes.get_mut(&2).unwrap();
            node.set_state(NodeState::Draining);
            node.lost = lost;
        };
        let begun = |state: &MetaState, held_back| {
            let (ring, mut reports) = (state.ring().unwrap(), led(state));
            for node in 1..=6 {
                let report = NodeReport {
                    node,
                    held_back,
                    ..Default::default()
                };
                reports.take(report, state, 0);
            }
            aims(state, &ring, &reports, Now::default()).len()
        };
        leave(&mut state, false);
        let (all, least) = (begun(&state, 0), begun(&state, yields::WHOLE - 1));
        assert!(0 < least && least < all, "{least} of {all}");
        leave(&mut state, true);
        assert_eq!(begun(&state, yields::WHOLE - 1), begun(&state, 0));
    }

    #[test]
    fn a_move_to_a_node_that_died_is_turned_round() {
        let mut state = with_partitions(cluster(4), 1);
        let group = state.groups.get_mut(&10).unwrap();
        let new = (1..=4)
            .find(|n| !group.members.iter().any(|m| m.node == *n))
            .unwrap();
        let mut target = group.members.clone();
        target[0] = Member {
            node: new,
            replica: 999,
            role: Role::Voter as i32,
        };
        group.target = target;
        let members = voters_of(group);
        assert_eq!(planned(&state)[0].nodes, members);
    }

    /// Has the first replica of a partition moved to where the ring wants it; the newcomer is taken in already.
    fn move_first(state: &mut MetaState) -> Member {
        let group = state.groups.get_mut(&10).unwrap();
        let is_free = |node: &u64| !group.members.iter().any(|m| m.node == *node);
        let old = (1..=6).find(is_free).unwrap();
        let new = Member {
            replica: 999,
            ..group.members[0]
        };
        group.target = group.members.clone();
        group.target[0] = new;
        group.members[0].node = old;
        group.members.push(Member {
            role: Role::Learner as i32,
            ..new
        });
        new
    }

    /// What is aimed at for a partition.
    fn aimed(state: &MetaState, group: u64, reports: &Reports, wall_ms: u64) -> Option<Vec<u64>> {
        let now = Now {
            mono_us: 0,
            wall_ms,
        };
        let aims = aims(state, &state.ring().unwrap(), reports, now);
        let aim = aims.into_iter().find(|aim| aim.group == group);
        aim.map(|aim| aim.nodes)
    }

    /// Reports of led groups, of a crowded node, and of who has its copy.
    fn reported(state: &MetaState, crowded: u64, healthy: &[u64]) -> Reports {
        let mut reports = led(state);
        let group = GroupReport {
            group: 10,
            healthy: healthy.to_vec(),
            ..Default::default()
        };
        let report = NodeReport {
            node: crowded,
            crowded: true,
            groups: vec![group],
            ..Default::default()
        };
        reports.take(report, state, 0);
        reports
    }

    #[test]
    fn a_newcomer_that_was_taken_in_is_waited_for_while_its_node_is_down() {
        let mut state = with_partitions(cluster(6), 1);
        let new = move_first(&mut state);
        let node = state.nodes.get_mut(&new.node).unwrap();
        node.set_state(NodeState::Down);
        node.down_since_ms = 1;
        let members = voters_of(&state.groups[&10]);
        let turned = |state: &MetaState, wall_ms| {
            let aimed = aimed(state, 10, &led(state), wall_ms);
            assert!(aimed.is_none() || aimed.as_ref() == Some(&members));
            aimed.is_some()
        };
        assert!(!turned(&state, NEWCOMER_DOWN_MS));
        assert!(turned(&state, NEWCOMER_DOWN_MS + 1));
        state.cluster.settings = Some(Settings {
            repair_after_ms: 1000,
            ..Default::default()
        });
        assert!(!turned(&state, 1000) && turned(&state, 1001));
        state.groups.get_mut(&10).unwrap().members.pop();
        assert!(turned(&state, 1), "it has copied nothing");
    }

    #[test]
    fn nothing_comes_to_a_node_without_room_and_its_moves_are_left() {
        let mut state = with_partitions(cluster(6), 1);
        let new = move_first(&mut state);
        let members = voters_of(&state.groups[&10]);
        let full = |state: &MetaState, healthy: &[u64]| {
            aimed(state, 10, &reported(state, new.node, healthy), 0)
        };
        assert_eq!(full(&state, &[new.replica]), None, "it has its copy");
        assert_eq!(full(&state, &[]), Some(members));
        let group = state.groups.get_mut(&10).unwrap();
        group.target.clear();
        group.members.pop();
        assert_eq!(full(&state, &[]), None);
        assert!(aimed(&state, 10, &led(&state), 0).is_some());
        assert_eq!(left(&state, &state.ring().unwrap()), 1);
    }

    /// Reports of led groups, and of nodes without room: the latter have none for copies that are missing either.
    fn short_of_room(state: &MetaState, crowded: &[u64], full: &[u64]) -> Reports {
        let mut reports = led(state);
        for node in crowded {
            let report = NodeReport {
                node: *node,
                crowded: true,
                full: full.contains(node),
                ..Default::default()
            };
            reports.take(report, state, 0);
        }
        reports
    }

    #[test]
    fn who_has_to_go_or_is_missing_waits_for_no_disk_while_others_have_room() {
        let mut state = with_partitions(cluster(9), 1);
        let members = voters_of(&state.groups[&10]);
        let others: Vec<u64> = (1..=9).filter(|node| !members.contains(node)).collect();
        let leave = |state: &mut MetaState, lost| {
            let node = state.nodes.get_mut(&members[0]).unwrap();
            node.set_state(NodeState::Draining);
            node.lost = lost;
        };
        let heir = |state: &MetaState, crowded: &[u64], full: &[u64]| {
            let reports = short_of_room(state, crowded, full);
            let nodes = aimed(state, 10, &reports, 0)?;
            assert!(!nodes.contains(&members[0]) && nodes.len() == 3);
            nodes.into_iter().find(|node| others.contains(node))
        };
        leave(&mut state, false);
        let first = heir(&state, &[], &[]).unwrap();
        let second = heir(&state, &[first], &[]).unwrap();
        assert!(first != second && zone(first) == zone(second));
        // Nor does a member without room make others leave.
        assert_eq!(heir(&state, &[first, members[1]], &[]), Some(second));
        assert_eq!(heir(&state, &others, &[]), None);
        leave(&mut state, true);
        assert_eq!(heir(&state, &[first], &[]), Some(second));
        assert_eq!(heir(&state, &others, &[]), Some(first), "by the reserve");
        assert_eq!(heir(&state, &others, &others), None);
    }

    #[test]
    fn a_copy_that_is_missing_turns_round_only_where_it_can_be_made_elsewhere() {
        let mut state = with_partitions(cluster(9), 1);
        let members = state.groups[&10].members.clone();
        let others: Vec<u64> = (1..=9)
            .filter(|node| !members.iter().any(|m| m.node == *node))
            .collect();
        let gone = state.nodes.get_mut(&members[0].node).unwrap();
        gone.set_state(NodeState::Draining);
        gone.lost = true;
        let heir = |state: &MetaState, crowded: &[u64]| {
            let nodes = aimed(state, 10, &short_of_room(state, crowded, &[]), 0).unwrap();
            nodes.into_iter().find(|node| others.contains(node))
        };
        let first = heir(&state, &[]).unwrap();
        let second = heir(&state, &[first]).unwrap();
        let turns = |node, is_taken_in: bool, crowded: &[u64], full: &[u64]| {
            let mut state = state.clone();
            let new = Member {
                node,
                replica: 999,
                role: Role::Voter as i32,
            };
            let group = state.groups.get_mut(&10).unwrap();
            group.target = vec![members[1], members[2], new];
            if is_taken_in {
                group.members.push(Member {
                    role: Role::Learner as i32,
                    ..new
                });
            }
            aimed(&state, 10, &short_of_room(&state, crowded, full), 0).is_some()
        };
        assert!(!turns(first, true, &[], &[]));
        assert!(turns(first, true, &[first], &[]));
        assert!(!turns(first, true, &others, &[]), "by the reserve");
        assert!(turns(first, true, &others, &others));
        assert!(!turns(second, false, &[first], &[]));
        assert!(turns(second, false, &[], &[]));
        assert!(!turns(second, true, &[], &[]), "it would begin anew");
    }

    #[test]
    fn a_newcomer_that_has_its_copy_takes_up_no_move() {
        let mut state = with_partitions(cluster(6), 50);
        state.cluster.settings = Some(Settings {
            moves_per_node: 1,
            ..Default::default()
        });
        let new = move_first(&mut state);
        let mut others = state.groups.values_mut().filter(|group| group.id > 10);
        let other = others.find(|group| group.members.iter().any(|m| m.node == new.node));
        let other = other.unwrap();
        let is_free = |node: &u64| !other.members.iter().any(|m| m.node == *node);
        let elsewhere = (1..=6).find(is_free).unwrap();
        let mut members = other.members.iter_mut();
        members.find(|m| m.node == new.node).unwrap().node = elsewhere;
        let other = other.id;
        let nobody = 0;
        let comes = |healthy| aimed(&state, other, &reported(&state, nobody, healthy), 0);
        assert_eq!(comes(&[]), None);
        assert!(comes(&[new.replica]).is_some_and(|nodes| nodes.contains(&new.node)));
    }

    #[test]
    fn groups_without_a_leader_hold_up_nobody() {
        let mut state = with_partitions(cluster(6), 50);
        let lost = state.nodes.get_mut(&2).unwrap();
        lost.set_state(NodeState::Draining);
        lost.lost = true;
        let on = |group: &Group, node| group.members.iter().any(|m| m.node == node);
        // Those that had a replica on node 3 too have lost their quorum; their targets would take up all moves that a node may be part of.
        let dead = |id: &u64| on(&state.groups[id], 2) && on(&state.groups[id], 3);
        let dead: BTreeSet<u64> = { state.groups.keys() }.copied().filter(dead).collect();
        assert!(!dead.is_empty());
        let mut stuck = state.clone();
        for id in &dead {
            let group = stuck.groups.get_mut(id).unwrap();
            let spare = (1..=6)
                .filter(|n| !on(&state.groups[id], *n))
                .map(|node| Member {
                    node,
                    replica: 900 + node,
                    role: Role::Voter as i32,
                });
            group.target = spare.take(3).collect();
        }
        let mut alive = stuck.clone();
        alive.groups.retain(|id, _| !dead.contains(id));
        let ring = stuck.ring().unwrap();
        let aimed = aims(&stuck, &ring, &led(&alive), Now::default());
        assert!(!aimed.is_empty());
        assert!(aimed.iter().all(|aim| !dead.contains(&aim.group)));
    }

    #[test]
    fn one_copy_becomes_three_and_three_one_without_a_pair_in_between() {
        let mut state = with_partitions(cluster(3), 1);
        let three = state.groups[&10].members.clone();
        let mut to = |copies: u32, members: &[Member]| {
            state.cluster.replication_factor = copies;
            state.groups.get_mut(&10).unwrap().members = members.to_vec();
            let aims = planned(&state);
            aims.iter().find(|aim| aim.group == 10).unwrap().nodes.len()
        };
        assert_eq!(to(3, &three[..1]), 3);
        assert_eq!(to(3, &three[..2]), 3);
        assert_eq!(to(2, &three[..1]), 2);
        assert_eq!(to(1, &three), 1);
    }

    #[test]
    fn a_lone_copy_waits_for_two_others() {
        let mut state = with_partitions(cluster(3), 1);
        state.groups.get_mut(&10).unwrap().members.truncate(1);
        let away = state.groups[&10].members[0].node % 3 + 1;
        let node = state.nodes.get_mut(&away).unwrap();
        node.set_state(NodeState::Down);
        let aims = planned(&state);
        assert!(aims.iter().all(|aim| aim.group != 10), "{aims:?}");
    }

    #[test]
    fn who_lives_is_not_let_go_for_who_is_gone() {
        let mut state = with_partitions(cluster(3), 1);
        state.cluster.replication_factor = 2;
        let members = state.groups[&10].members.clone();
        let group = state.groups.get_mut(&10).unwrap();
        group.target = members[1..].to_vec();
        let turned = |state: &MetaState| {
            let mut aims = planned(state).into_iter();
            aims.find(|aim| aim.group == 10)
        };
        assert_eq!(turned(&state), None);
        let gone = state.nodes.get_mut(&members[2].node).unwrap();
        gone.set_state(NodeState::Draining);
        gone.lost = true;
        assert_eq!(turned(&state).unwrap().nodes.len(), 3);
        state.groups.get_mut(&10).unwrap().target.clear();
        let left = turned(&state).unwrap().nodes;
        assert!(!left.contains(&members[2].node) && left.len() == 2);
    }

    #[test]
    fn metadata_leave_who_drains_though_nobody_can_take_over() {
        for leaving in [vec![3], vec![2, 3]] {
            let mut state = cluster(3);
            for id in &leaving {
                let node = state.nodes.get_mut(id).unwrap();
                node.set_state(NodeState::Draining);
            }
            // An id that was reserved and never used is no node.
            state.nodes.insert(9, Node::default());
            settle(&mut state);
            assert_eq!(voters_of(&state.groups[&1]).len(), 1, "{leaving:?}");
            assert!(!leaving.contains(&voters_of(&state.groups[&1])[0]));
        }
    }

    #[test]
    fn metadata_let_go_of_a_learner_that_was_left_over() {
        let mut state = cluster(4);
        let group = state.groups.get_mut(&1).unwrap();
        let votes = voters_of(group);
        group.members.push(Member {
            node: 4,
            replica: 99,
            role: Role::Learner as i32,
        });
        assert_eq!(planned(&state)[0].nodes, votes);
    }

    #[test]
    fn metadata_get_more_voters_with_more_nodes() {
        let mut state = cluster(2);
        assert_eq!(voters_of(&state.groups[&1]), [1]);
        let more = cluster(3);
        state.nodes = more.nodes;
        settle(&mut state);
        assert_eq!(voters_of(&state.groups[&1]).len(), 3);
    }
}
