//! Tests which targets are set, and in which order, as nodes join, drain and fail.

use std::collections::BTreeMap;

use super::*;
use crate::meta::records::Settings;
use crate::meta::wire::{GroupReport, NodeReport};
use crate::scheduler::fixtures::{
    cluster, next_targets, reports_with_leaders, settle, with_partitions, zone,
};
use crate::scheduler::planner::MOVES_PER_NODE;

fn planned(state: &MetaState) -> Vec<Target> {
    next_targets(state, &reports_with_leaders(state), Now::default())
}

#[test]
fn balanced_cluster_moves_nothing() {
    assert_eq!(settle(&mut with_partitions(cluster(5), 50)), 0);
}

#[test]
fn drain_preserves_zone_diversity() {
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
fn keeps_replicas_without_replacement_node() {
    let mut state = with_partitions(cluster(3), 10);
    let node = state.nodes.get_mut(&3).unwrap();
    node.set_state(NodeState::Draining);
    node.failed = true;
    let before = state.groups.clone();
    settle(&mut state);
    for (id, group) in before.iter().filter(|(id, _)| **id != 1) {
        assert_eq!(state.groups[id].members, group.members);
    }
}

#[test]
fn limits_moves_per_node_and_drains_while_paused() {
    let mut state = with_partitions(cluster(6), 50);
    state
        .nodes
        .get_mut(&2)
        .unwrap()
        .set_state(NodeState::Draining);
    let mut per_node: BTreeMap<u64, u32> = BTreeMap::new();
    for target in planned(&state).iter().filter(|a| a.group != 1) {
        let members = &state.groups[&target.group].members;
        for node in target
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
        "a drain continues while rebalancing is paused"
    );
}

#[test]
fn cancels_move_to_undesired_node() {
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

/// Starts a move of a partition's first replica to its desired node. The learner is already added.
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

/// Returns the planned target nodes of a partition.
fn planned_nodes(
    state: &MetaState,
    group: u64,
    reports: &Reports,
    wall_ms: u64,
) -> Option<Vec<u64>> {
    let now = Now {
        mono_us: 0,
        wall_ms,
    };
    let targets = next_targets(state, reports, now);
    let target = targets.into_iter().find(|target| target.group == group);
    target.map(|target| target.nodes)
}

/// Returns reports in which all groups have leaders, one node is low on space, and the `healthy`
/// replicas have caught up.
fn reported(state: &MetaState, low_space: u64, healthy: &[u64]) -> Reports {
    let mut reports = reports_with_leaders(state);
    let group = GroupReport {
        group: 10,
        healthy: healthy.to_vec(),
        ..Default::default()
    };
    let report = NodeReport {
        node: low_space,
        low_space: true,
        groups: vec![group],
        ..Default::default()
    };
    reports.record(report, state, 0);
    reports
}

#[test]
fn waits_for_learner_on_down_node() {
    let mut state = with_partitions(cluster(6), 1);
    let new = move_first(&mut state);
    let node = state.nodes.get_mut(&new.node).unwrap();
    node.set_state(NodeState::Down);
    node.down_since_ms = 1;
    let members = voters_of(&state.groups[&10]);
    let cancelled = |state: &MetaState, wall_ms| {
        let planned_nodes = planned_nodes(state, 10, &reports_with_leaders(state), wall_ms);
        assert!(planned_nodes.is_none() || planned_nodes.as_ref() == Some(&members));
        planned_nodes.is_some()
    };
    assert!(!cancelled(&state, LEARNER_DOWN_MS));
    assert!(cancelled(&state, LEARNER_DOWN_MS + 1));
    state.cluster.settings = Some(Settings {
        repair_after_ms: 1000,
        ..Default::default()
    });
    assert!(!cancelled(&state, 1000) && cancelled(&state, 1001));
    state.groups.get_mut(&10).unwrap().members.pop();
    assert!(cancelled(&state, 1), "the learner was not added yet");
}

#[test]
fn defers_move_to_low_space_node() {
    let mut state = with_partitions(cluster(6), 1);
    let new = move_first(&mut state);
    let members = voters_of(&state.groups[&10]);
    let full = |state: &MetaState, healthy: &[u64]| {
        planned_nodes(state, 10, &reported(state, new.node, healthy), 0)
    };
    assert_eq!(
        full(&state, &[new.replica]),
        None,
        "the learner has caught up"
    );
    assert_eq!(full(&state, &[]), Some(members));
    let group = state.groups.get_mut(&10).unwrap();
    group.target.clear();
    group.members.pop();
    assert_eq!(full(&state, &[]), None);
    assert!(planned_nodes(&state, 10, &reports_with_leaders(&state), 0).is_some());
    assert_eq!(pending_count(&state, &state.ring().unwrap()), 1);
}

/// Returns reports in which all groups have leaders and some nodes are low on space. The `full`
/// ones have no space for repairs either.
fn low_space_reports(state: &MetaState, low_space: &[u64], full: &[u64]) -> Reports {
    let mut reports = reports_with_leaders(state);
    for node in low_space {
        let report = NodeReport {
            node: *node,
            low_space: true,
            full: full.contains(node),
            ..Default::default()
        };
        reports.record(report, state, 0);
    }
    reports
}

#[test]
fn repairs_and_drains_use_fallback_nodes() {
    let mut state = with_partitions(cluster(9), 1);
    let members = voters_of(&state.groups[&10]);
    let others: Vec<u64> = (1..=9).filter(|node| !members.contains(node)).collect();
    let leave = |state: &mut MetaState, lost| {
        let node = state.nodes.get_mut(&members[0]).unwrap();
        node.set_state(NodeState::Draining);
        node.failed = lost;
    };
    let destination = |state: &MetaState, low_space: &[u64], full: &[u64]| {
        let reports = low_space_reports(state, low_space, full);
        let nodes = planned_nodes(state, 10, &reports, 0)?;
        assert!(!nodes.contains(&members[0]) && nodes.len() == 3);
        nodes.into_iter().find(|node| others.contains(node))
    };
    leave(&mut state, false);
    let first = destination(&state, &[], &[]).unwrap();
    let second = destination(&state, &[first], &[]).unwrap();
    assert!(first != second && zone(first) == zone(second));
    // A current member that is low on space does not change the choice.
    assert_eq!(destination(&state, &[first, members[1]], &[]), Some(second));
    assert_eq!(destination(&state, &others, &[]), None);
    leave(&mut state, true);
    assert_eq!(destination(&state, &[first], &[]), Some(second));
    assert_eq!(
        destination(&state, &others, &[]),
        Some(first),
        "a repair may use the reserve"
    );
    assert_eq!(destination(&state, &others, &others), None);
}

#[test]
fn cancels_repair_only_with_alternative() {
    let mut state = with_partitions(cluster(9), 1);
    let members = state.groups[&10].members.clone();
    let others: Vec<u64> = (1..=9)
        .filter(|node| !members.iter().any(|m| m.node == *node))
        .collect();
    let gone = state.nodes.get_mut(&members[0].node).unwrap();
    gone.set_state(NodeState::Draining);
    gone.failed = true;
    let destination = |state: &MetaState, low_space: &[u64]| {
        let nodes = planned_nodes(state, 10, &low_space_reports(state, low_space, &[]), 0).unwrap();
        nodes.into_iter().find(|node| others.contains(node))
    };
    let first = destination(&state, &[]).unwrap();
    let second = destination(&state, &[first]).unwrap();
    let cancels = |node, is_added: bool, low_space: &[u64], full: &[u64]| {
        let mut state = state.clone();
        let new = Member {
            node,
            replica: 999,
            role: Role::Voter as i32,
        };
        let group = state.groups.get_mut(&10).unwrap();
        group.target = vec![members[1], members[2], new];
        if is_added {
            group.members.push(Member {
                role: Role::Learner as i32,
                ..new
            });
        }
        planned_nodes(&state, 10, &low_space_reports(&state, low_space, full), 0).is_some()
    };
    assert!(!cancels(first, true, &[], &[]));
    assert!(cancels(first, true, &[first], &[]));
    assert!(
        !cancels(first, true, &others, &[]),
        "a repair may use the reserve"
    );
    assert!(cancels(first, true, &others, &others));
    assert!(!cancels(second, false, &[first], &[]));
    assert!(cancels(second, false, &[], &[]));
    assert!(
        !cancels(second, true, &[], &[]),
        "cancelling would restart the copy"
    );
}

#[test]
fn caught_up_learner_frees_move_slot() {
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
    let no_node = 0;
    let target_with =
        |healthy| planned_nodes(&state, other, &reported(&state, no_node, healthy), 0);
    assert_eq!(target_with(&[]), None);
    assert!(target_with(&[new.replica]).is_some_and(|nodes| nodes.contains(&new.node)));
}

#[test]
fn leaderless_groups_use_no_move_slots() {
    let mut state = with_partitions(cluster(6), 50);
    let lost = state.nodes.get_mut(&2).unwrap();
    lost.set_state(NodeState::Draining);
    lost.failed = true;
    let on = |group: &GroupRecord, node| group.members.iter().any(|m| m.node == node);
    // The groups that also had a replica on node 3 have lost their quorum. Their targets would use
    // up the move limit of every node.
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
    let planned_nodes = next_targets(&stuck, &reports_with_leaders(&alive), Now::default());
    assert!(!planned_nodes.is_empty());
    assert!(
        planned_nodes
            .iter()
            .all(|target| !dead.contains(&target.group))
    );
}

#[test]
fn skips_two_replicas_between_one_and_three() {
    let mut state = with_partitions(cluster(3), 1);
    let three = state.groups[&10].members.clone();
    let mut to = |replication_factor: u32, members: &[Member]| {
        state.cluster.replication_factor = replication_factor;
        state.groups.get_mut(&10).unwrap().members = members.to_vec();
        let targets = planned(&state);
        targets
            .iter()
            .find(|target| target.group == 10)
            .unwrap()
            .nodes
            .len()
    };
    assert_eq!(to(3, &three[..1]), 3);
    assert_eq!(to(3, &three[..2]), 3);
    assert_eq!(to(2, &three[..1]), 2);
    assert_eq!(to(1, &three), 1);
}

#[test]
fn single_replica_waits_for_two_nodes() {
    let mut state = with_partitions(cluster(3), 1);
    state.groups.get_mut(&10).unwrap().members.truncate(1);
    let away = state.groups[&10].members[0].node % 3 + 1;
    let node = state.nodes.get_mut(&away).unwrap();
    node.set_state(NodeState::Down);
    let targets = planned(&state);
    assert!(
        targets.iter().all(|target| target.group != 10),
        "{targets:?}"
    );
}

#[test]
fn removes_lost_replica_before_live_one() {
    let mut state = with_partitions(cluster(3), 1);
    state.cluster.replication_factor = 2;
    let members = state.groups[&10].members.clone();
    let group = state.groups.get_mut(&10).unwrap();
    group.target = members[1..].to_vec();
    let cancelled = |state: &MetaState| {
        let mut targets = planned(state).into_iter();
        targets.find(|target| target.group == 10)
    };
    assert_eq!(cancelled(&state), None);
    let gone = state.nodes.get_mut(&members[2].node).unwrap();
    gone.set_state(NodeState::Draining);
    gone.failed = true;
    assert_eq!(cancelled(&state).unwrap().nodes.len(), 3);
    state.groups.get_mut(&10).unwrap().target.clear();
    let left = cancelled(&state).unwrap().nodes;
    assert!(!left.contains(&members[2].node) && left.len() == 2);
}

#[test]
fn metadata_group_shrinks_when_nodes_drain() {
    for leaving in [vec![3], vec![2, 3]] {
        let mut state = cluster(3);
        for id in &leaving {
            let node = state.nodes.get_mut(id).unwrap();
            node.set_state(NodeState::Draining);
        }
        // An ID that was reserved and never used does not count as a node.
        state.nodes.insert(9, Node::default());
        settle(&mut state);
        assert_eq!(voters_of(&state.groups[&1]).len(), 1, "{leaving:?}");
        assert!(!leaving.contains(&voters_of(&state.groups[&1])[0]));
    }
}

#[test]
fn metadata_group_removes_leftover_learner() {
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
fn metadata_group_grows_with_cluster() {
    let mut state = cluster(2);
    assert_eq!(voters_of(&state.groups[&1]), [1]);
    let more = cluster(3);
    state.nodes = more.nodes;
    settle(&mut state);
    assert_eq!(voters_of(&state.groups[&1]).len(), 3);
}

#[test]
fn metadata_group_follows_the_replication_factor() {
    let mut state = cluster(7);
    for (factor, voters) in [(7, 7), (6, 5), (1, 3), (5, 5)] {
        state.cluster.replication_factor = factor;
        settle(&mut state);
        assert_eq!(voters_of(&state.groups[&1]).len(), voters, "{factor}");
    }
    let nodes = state.nodes.values().cloned().collect();
    let new = MetaState::bootstrap("c".into(), nodes, 7, 4);
    assert_eq!(voters_of(&new.groups[&1]).len(), 7);
}
