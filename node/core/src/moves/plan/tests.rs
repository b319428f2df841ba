//! Which targets are set, and in which order, as nodes come, go and fail.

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
