//! The latest reports that the metadata leader has received. They are kept only in memory, are lost
//! with the leadership, and are bounded by the number of nodes and groups.

use std::collections::{BTreeMap, BTreeSet};

use super::load::request_load;
use super::reactors::NodeReactors;
use crate::ids::GroupId;
use crate::meta::records::{GroupRecord, Member, Role};
use crate::meta::scrub::ScrubState;
use crate::meta::wire::{GroupReport, Heat, NodeReport, ReplicaReport};
use crate::meta::{MetaState, voters};

/// A node that has not reported for this long is down, in microseconds.
pub const DOWN_US: u64 = 5_000_000;
/// A report older than this is stale, in microseconds.
pub const FRESH_US: u64 = 3_500_000;

/// A leaderless replica is healthy for this long after its report, in microseconds.
const HEALTHY_US: u64 = 2_500_000;

/// The time and contents of a node's latest report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub at_us: u64,
    pub incarnation: u64,
    /// Whether the node is transferring its leaders away and rejects new ones.
    pub evicts_leaders: bool,
    /// Whether the node has been unhealthy for so long that it counts as down.
    pub is_unhealthy: bool,
    /// Whether the node is low on disk space and rejects new replicas, except for repairs.
    pub low_space: bool,
    /// Whether the node has no space even for repairs.
    pub full: bool,
    /// CPU time used per second, in microseconds.
    pub cpu_us: u64,
}

/// The latest report of each node and each group.
#[derive(Debug, Default)]
pub struct Reports {
    nodes: BTreeMap<u64, NodeStatus>,
    reactors: BTreeMap<u64, NodeReactors>,
    /// For each group, the time of its report in microseconds, the leader's node and the report.
    groups: BTreeMap<u64, (u64, u64, GroupReport)>,
    /// The time of the last report that may justify a leader transfer or a split, in microseconds.
    last_activity_us: u64,
    /// For each leaderless partition, the last report of each replica with its time.
    replicas: BTreeMap<u64, BTreeMap<u64, (u64, ReplicaReport)>>,
    /// For each draining node, its number of reactors and those that have reported no hints.
    hintless: BTreeMap<u64, (u32, BTreeSet<u32>)>,
    /// For each node, the peers that it reaches only through a relay.
    broken_links: BTreeMap<u64, Vec<u64>>,
}

impl Reports {
    pub fn clear(&mut self) {
        *self = Reports::default();
    }

    /// Returns the ends of a broken link for which only `nodes` can be the relay.
    pub fn link_that_needs(&self, nodes: &[u64], now_us: u64) -> Option<(u64, u64)> {
        let is_recent = |id: &u64| {
            self.node(*id)
                .is_some_and(|it| now_us < it.at_us + FRESH_US)
        };
        let others = || {
            self.broken_links
                .iter()
                .filter(|(id, _)| !nodes.contains(id) && is_recent(id))
        };
        let links = others().flat_map(|(a, peers)| peers.iter().map(move |b| (*a, *b)));
        links.filter(|(_, b)| !nodes.contains(b)).find(|(a, b)| {
            let mut relays = others().filter(|(id, _)| *id != a && *id != b);
            !relays.any(|(_, broken)| !broken.contains(a) && !broken.contains(b))
        })
    }

    /// Stores a node's report. A group's report is ignored if one from a later term is known.
    pub fn record(&mut self, report: NodeReport, state: &MetaState, now_us: u64) {
        let node = report.node;
        if state.nodes.contains_key(&node) {
            let reactors = self.reactors.entry(node).or_default();
            reactors.record(&report, now_us);
            self.broken_links.insert(node, report.broken_links);
            self.nodes.insert(
                node,
                NodeStatus {
                    at_us: now_us,
                    incarnation: report.incarnation,
                    evicts_leaders: reactors.evict_leaders(now_us),
                    is_unhealthy: report.is_unhealthy,
                    low_space: report.low_space,
                    full: report.full,
                    cpu_us: report.cpu_us,
                },
            );
        }
        // An older view may be from an earlier drain, after which the node took hints again.
        if state.nodes.contains_key(&report.hintless_node)
            && report.hintless_revision == state.revision()
        {
            let known = self.hintless.entry(report.hintless_node).or_default();
            if known.0 != report.reactors {
                *known = (report.reactors, BTreeSet::new());
            }
            known.1.insert(report.reactor);
        }
        for replica in &report.replicas {
            self.record_replica(replica, state, now_us);
        }
        for mut group in report.groups {
            let known = self.groups.get(&group.group).map(|(_, _, known)| known);
            let later = known.is_none_or(|known| known.term <= group.term);
            // Keep the previous size until a new leader has measured it. An older build reports a
            // size without setting `measured`.
            let is_unknown = !group.measured && group.bytes == 0;
            if let Some(known) = known.filter(|known| known.range_version == group.range_version)
                && is_unknown
            {
                (group.bytes, group.measured) = (known.bytes, known.measured);
            }
            if later && state.groups.contains_key(&group.group) {
                let before = self.groups.get(&group.group);
                let before = before.map(|(_, node, known)| (*node, known.moved_bytes));
                if request_load(&group).1 >= 1.0 || before != Some((node, group.moved_bytes)) {
                    self.last_activity_us = now_us;
                }
                self.groups.insert(group.group, (now_us, node, group));
            }
        }
    }

    /// Combines the reports of a leaderless partition's replicas into the report that a leader
    /// would send.
    fn record_replica(&mut self, report: &ReplicaReport, state: &MetaState, now_us: u64) {
        let Some(group) = state.groups.get(&report.group) else {
            return;
        };
        let known = self.replicas.entry(group.id).or_default();
        known.retain(|_, (at_us, _)| now_us < *at_us + HEALTHY_US);
        known.insert(report.replica, (now_us, *report));
        let bytes = |member: &Member| known.get(&member.replica).map(|(_, it)| it.bytes);
        let healthy = || group.members.iter().filter(|it| bytes(it).is_some());
        let Some(first) = healthy().next() else {
            return;
        };
        let new = group.target.iter().filter(|it| !group.members.contains(it));
        let moving_bytes = new.filter_map(bytes).sum();
        let scrub = state.running_scrub().map(|scrub| {
            let is_done = known.values().all(|(_, it)| it.scrub_pass == scrub.pass);
            Box::new(ScrubState {
                pass: scrub.pass,
                cursor: (!is_done).then(Default::default),
                is_unverified: healthy().count() < group.members.len(),
                ..ScrubState::default()
            })
        });
        let combined = GroupReport {
            scrub,
            group: group.id,
            range_version: group.range_version,
            member_version: group.member_version,
            members: group.members.clone(),
            healthy: healthy().map(|member| member.replica).collect(),
            bytes: healthy().filter_map(bytes).max().unwrap_or(0),
            measured: true,
            // The status shows the sizes of the partitions whose load is known.
            heat: Some(Heat::default()),
            moved_bytes: moving_bytes,
            moving_bytes,
            ..GroupReport::default()
        };
        self.groups.insert(group.id, (now_us, first.node, combined));
    }

    /// Whether every reactor of a draining node has reported that it holds no hints.
    pub fn is_hintless(&self, node: u64) -> bool {
        let known = self.hintless.get(&node);
        known.is_some_and(|(reactors, reported)| reported.len() == *reactors as usize)
    }

    /// Forgets what a node has reported about its hints, because its state has changed.
    pub fn forget_hints(&mut self, node: u64) {
        self.hintless.remove(&node);
    }

    /// Drops the reports of groups and nodes that no longer exist.
    pub fn retain(&mut self, state: &MetaState) {
        self.nodes.retain(|id, _| state.nodes.contains_key(id));
        self.reactors.retain(|id, _| state.nodes.contains_key(id));
        self.broken_links
            .retain(|id, _| state.nodes.contains_key(id));
        self.groups.retain(|id, _| state.groups.contains_key(id));
        self.replicas.retain(|id, _| state.groups.contains_key(id));
    }

    /// Returns when a group last reported load, move progress or a new leader, in microseconds.
    pub fn last_activity_us(&self) -> u64 {
        self.last_activity_us
    }

    pub fn node(&self, node: u64) -> Option<NodeStatus> {
        self.nodes.get(&node).copied()
    }

    /// Returns what the reactors of a node have reported.
    pub fn reactors(&self, node: u64) -> Option<&NodeReactors> {
        self.reactors.get(&node)
    }

    /// Returns whether a node rejects leaders. A node that has not reported does.
    pub fn evicts_leaders(&self, node: u64) -> bool {
        self.node(node).is_none_or(|report| report.evicts_leaders)
    }

    /// Returns whether a node is low on space and accepts new replicas only for repairs.
    pub fn low_space(&self, node: u64) -> bool {
        self.node(node).is_some_and(|report| report.low_space)
    }

    pub fn any_low_space(&self) -> bool {
        self.nodes.values().any(|report| report.low_space)
    }

    /// Returns whether a node accepts no new replicas at all.
    pub fn full(&self, node: u64) -> bool {
        self.node(node).is_some_and(|report| report.full)
    }

    /// Returns the node that leads a group and its report, regardless of the report's age.
    pub fn group(&self, group: u64) -> Option<(u64, &GroupReport)> {
        self.groups
            .get(&group)
            .map(|(_, node, report)| (*node, report))
    }

    /// Returns the node that leads a group and its report, if the report is recent.
    pub fn fresh(&self, group: u64, now_us: u64) -> Option<(u64, &GroupReport)> {
        self.groups
            .get(&group)
            .filter(|(at, _, _)| now_us < at + FRESH_US)
            .map(|(_, node, report)| (*node, report))
    }

    /// Returns the recent reports of all groups.
    pub fn all_fresh(&self, now_us: u64) -> impl Iterator<Item = &GroupReport> {
        let reports = self.groups.values();
        let fresh = reports.filter(move |(at, _, _)| now_us < at + FRESH_US);
        fresh.map(|(_, _, report)| report)
    }

    /// Returns each node's CPU time per second, in microseconds.
    pub fn cpu_us(&self) -> BTreeMap<u64, u64> {
        let nodes = self.nodes.iter();
        nodes.map(|(node, report)| (*node, report.cpu_us)).collect()
    }

    /// Returns the number of partition leaders on each node.
    pub fn leaders(&self) -> BTreeMap<u64, u64> {
        let mut leaders = BTreeMap::new();
        for (_, node, report) in self.groups.values() {
            if report.group != GroupId::META.0 && !self.replicas.contains_key(&report.group) {
                *leaders.entry(*node).or_default() += 1;
            }
        }
        leaders
    }
}

/// A summary of the groups' health, according to their leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The number of under-replicated groups, in which a voter is missing, down or far behind.
    pub under_replicated: u64,
    /// The number of groups whose leader has not reported recently.
    pub without_quorum: u64,
    /// Whether every group has reported at least once.
    pub has_all_reports: bool,
}

/// Summarizes the health of all groups.
pub fn health(state: &MetaState, reports: &Reports, now_us: u64) -> Health {
    let mut health = Health {
        has_all_reports: true,
        ..Health::default()
    };
    for group in state.groups.values() {
        health.has_all_reports &= reports.group(group.id).is_some();
        let Some((_, report)) = reports.fresh(group.id, now_us) else {
            health.without_quorum += 1;
            continue;
        };
        let voters = || report.members.iter().filter(|m| m.role() == Role::Voter);
        let is_under_replicated = voters().count() < required_voters(state, group)
            || voters().any(|m| !report.healthy.contains(&m.replica));
        health.under_replicated += u64::from(is_under_replicated);
    }
    health
}

/// Returns the number of voters that a group needs for the configured fault tolerance. There are
/// always enough nodes for them, because the metadata rejects any change that would leave too few.
fn required_voters(state: &MetaState, group: &GroupRecord) -> usize {
    if group.id != GroupId::META.0 {
        return state.replication_factor_of(group);
    }
    let staying = state.nodes.values().filter(|node| voters::is_staying(node));
    voters::voter_count_min(staying.count(), state.cluster.replication_factor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::leaderless::Replication;
    use crate::meta::leaderless::LeaderlessTable;
    use crate::meta::records::Table;
    use crate::scheduler::fixtures::{cluster, with_partitions};
    use crate::scheduler::restart_lock::check_can_stop;

    /// Returns reports in which all members of all groups are healthy.
    fn all_healthy(state: &MetaState) -> Reports {
        let report = |group: &GroupRecord| GroupReport {
            group: group.id,
            members: group.members.clone(),
            healthy: group.members.iter().map(|m| m.replica).collect(),
            ..Default::default()
        };
        let report = NodeReport {
            groups: state.groups.values().map(report).collect(),
            ..Default::default()
        };
        let mut reports = Reports::default();
        reports.record(report, state, 0);
        reports
    }

    fn under_replicated(state: &MetaState) -> u64 {
        health(state, &all_healthy(state), 0).under_replicated
    }

    #[test]
    fn groups_are_under_replicated_until_they_reach_a_raised_factor() {
        let mut state = with_partitions(cluster(9), 2);
        // The metadata needs five voters only for a factor of five.
        state.groups.get_mut(&1).unwrap().members.truncate(3);
        for (factor, expected) in [(1, 0), (3, 0), (4, 2), (5, 3)] {
            state.cluster.replication_factor = factor;
            assert_eq!(under_replicated(&state), expected, "{factor}");
        }
        state.cluster.replication_factor = 3;
        let members = &mut state.groups.get_mut(&10).unwrap().members;
        for member in &mut members[1..] {
            member.role = Role::Learner as i32;
        }
        let only_voter = members[0].node;
        assert_eq!(under_replicated(&state), 1);
        assert!(check_can_stop(&state, &all_healthy(&state), only_voter, &[], 0).is_err());
    }

    #[test]
    fn a_leaderless_partition_needs_only_the_replicas_of_its_table() {
        let mut state = with_partitions(cluster(3), 1);
        let group = state.groups.get_mut(&10).unwrap();
        group.root = 10;
        group.members.truncate(2);
        for (n, expected) in [(2, 0), (3, 1)] {
            let leaderless = LeaderlessTable {
                replication: Replication {
                    n,
                    ..Default::default()
                },
                ..Default::default()
            };
            let table = Table {
                id: 1,
                leaderless: Some(Box::new(leaderless)),
                ..Default::default()
            };
            state.tables.insert(1, table);
            assert_eq!(under_replicated(&state), expected, "{n}");
        }
    }

    #[test]
    fn keeps_size_until_new_leader_measures() {
        let mut state = MetaState::default();
        state.groups.insert(7, GroupRecord::default());
        let mut reports = Reports::default();
        let mut size_after = |term, range_version, bytes, measured| {
            let group = GroupReport {
                group: 7,
                term,
                range_version,
                bytes,
                measured,
                ..Default::default()
            };
            let report = NodeReport {
                groups: vec![group],
                ..Default::default()
            };
            reports.record(report, &state, 1);
            let known = reports
                .group(7)
                .map(|(_, known)| (known.bytes, known.measured));
            known.unwrap_or_default()
        };
        assert_eq!(size_after(1, 1, 0, false), (0, false));
        assert_eq!(size_after(1, 1, 50, true), (50, true));
        assert_eq!(size_after(2, 1, 0, false), (50, true));
        assert_eq!(size_after(2, 1, 60, true), (60, true));
        assert_eq!(
            size_after(2, 2, 0, false),
            (0, false),
            "a split invalidates the size"
        );
        for bytes in [70, 80] {
            let of_older_build = size_after(2, 2, bytes, false);
            assert_eq!(of_older_build, (bytes, false));
        }
    }
}
