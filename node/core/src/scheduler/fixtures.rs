//! Test clusters for the planners, in which every planned move completes immediately.

use bytes::Bytes;
use kv_ring::{NodeSpec, Token};

use super::plan::Target;
use super::planner::Planner;
use super::reports::Reports;
use crate::ids::NodeId;
use crate::meta::MetaState;
use crate::meta::records::{GroupRecord, Member, Node, NodeState, Role};
use crate::meta::wire::{GroupReport, NodeReport};
use crate::time::Now;

/// SplitMix64 (Steele et al., 2014).
pub fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns a cluster whose nodes are spread over three zones and have planned tokens.
pub fn cluster(nodes: u64) -> MetaState {
    let specs: Vec<NodeSpec> = (1..=nodes)
        .map(|id| NodeSpec {
            id: NodeId(id),
            zone: zone(id).into(),
            host: format!("h{id}").as_str().into(),
            weight: 1,
        })
        .collect();
    let tokens = kv_ring::plan::initial(&specs, 3).unwrap();
    let nodes = (1..=nodes)
        .map(|id| Node {
            id,
            name: format!("n{id}"),
            zone: zone(id).into(),
            host: format!("h{id}"),
            weight: 1,
            state: NodeState::Up as i32,
            tokens: tokens[&NodeId(id)]
                .iter()
                .map(|t| Bytes::copy_from_slice(&t.0.to_be_bytes()))
                .collect(),
            ..Default::default()
        })
        .collect();
    MetaState::bootstrap("c".into(), nodes, 3, 4)
}

pub fn zone(id: u64) -> &'static str {
    ["a", "b", "c"][(id as usize - 1) % 3]
}

/// Adds `count` partitions, evenly spaced on the ring and at their desired placement.
pub fn with_partitions(mut state: MetaState, count: u64) -> MetaState {
    let ring = state.ring().unwrap();
    for i in 0..count {
        let position = Token(u128::MAX / u128::from(count) * u128::from(i));
        let members = ring
            .placement(position, 3)
            .into_iter()
            .enumerate()
            .map(|(r, node)| Member {
                node: node.0,
                replica: 100 + i * 3 + r as u64,
                role: Role::Voter as i32,
            })
            .collect();
        state.groups.insert(
            10 + i,
            GroupRecord {
                id: 10 + i,
                table: 1,
                range_version: 1,
                member_version: 1,
                members,
                placement_token: Bytes::copy_from_slice(&position.0.to_be_bytes()),
                ..Default::default()
            },
        );
    }
    state
}

/// Returns reports in which every group has a leader and all other fields are defaults.
pub fn reports_with_leaders(state: &MetaState) -> Reports {
    let report = |group: &u64| GroupReport {
        group: *group,
        ..Default::default()
    };
    let report = NodeReport {
        groups: state.groups.keys().map(report).collect(),
        ..Default::default()
    };
    let mut reports = Reports::default();
    reports.record(report, state, 0);
    reports
}

/// Returns the targets that a new metadata leader would set.
pub fn next_targets(state: &MetaState, reports: &Reports, now: Now) -> Vec<Target> {
    Planner::default().next_targets(state, reports, |_| false, now)
}

/// Makes a group's members equal to the target, as if the move had completed.
pub fn carry_out(state: &mut MetaState, target: &Target) {
    let mut next = state.cluster.next_replica;
    let group = state.groups.get_mut(&target.group).unwrap();
    let members = target
        .nodes
        .iter()
        .map(|&node| {
            let known = group.members.iter().find(|m| m.node == node);
            known.copied().unwrap_or_else(|| {
                next += 1;
                Member {
                    node,
                    replica: next,
                    role: Role::Voter as i32,
                }
            })
        })
        .collect();
    group.members = members;
    group.member_version += 1;
    state.cluster.next_replica = next;
}

/// Plans and completes moves until none is left. Returns the number of moves.
pub fn settle(state: &mut MetaState) -> usize {
    let mut moves = 0;
    for _ in 0..1000 {
        let now = Now {
            mono_us: 0,
            wall_ms: 1_000_000,
        };
        let targets = next_targets(state, &reports_with_leaders(state), now);
        if targets.is_empty() {
            return moves;
        }
        for target in targets {
            assert!(target.nodes.len() >= 3 || target.group == 1);
            moves += 1;
            carry_out(state, &target);
        }
    }
    panic!("the planner did not converge");
}
