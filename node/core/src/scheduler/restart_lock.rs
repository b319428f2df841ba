//! Checks whether a node can be restarted under the restart lock, or removed permanently, without
//! costing any group its quorum.

use std::collections::BTreeSet;

use super::reports::Reports;
use crate::ids::GroupId;
use crate::meta::MetaState;
use crate::meta::records::{GroupRecord, Member, Role};
use crate::meta::wire::GroupReport;
use crate::mutants::{Mutant, active};

/// The reason why a node cannot be restarted or removed. The messages are shown to users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the leader of {} has not reported recently", describe(*.0))]
    Unknown(u64),
    #[error("{} would have {left} of the {quorum} replicas that a quorum requires", describe(*.group))]
    Quorum {
        group: u64,
        left: usize,
        quorum: usize,
    },
    #[error("the replica of {} on node {node} is down or has not caught up", describe(*.group))]
    Behind { group: u64, node: u64 },
    #[error("it is the only relay between nodes {0} and {1}, whose link is broken")]
    Relay(u64, u64),
    #[error("replicas of {} are being moved", describe(*.0))]
    Changing(u64),
    #[error("node {node} still holds a replica of {}", describe(*.group))]
    Holds { group: u64, node: u64 },
    #[error(
        "the leaderless table {table} would have {left} of the {quorum} replicas that its R and W require"
    )]
    Table {
        table: String,
        left: usize,
        quorum: usize,
    },
}

/// Describes a group in an error message.
fn describe(group: u64) -> String {
    match GroupId(group) {
        GroupId::META => "the cluster metadata".to_owned(),
        GroupId(id) => format!("partition {id}"),
    }
}

/// Checks that every group with a current or target replica on `node` keeps a quorum of healthy
/// voters without it and without the `other_holders` of the restart lock.
///
/// # Errors
/// Returns the reason for the first group that would lose its quorum, is in a joint configuration,
/// or has no recent report. Also fails if other nodes reach each other only through these nodes.
pub fn check_can_stop(
    state: &MetaState,
    reports: &Reports,
    node: u64,
    other_holders: &[u64],
    now_us: u64,
) -> Result<(), Error> {
    let mut stopped = vec![node];
    if !active(Mutant::RestartLockIgnoresHolders) {
        stopped.extend(other_holders);
    }
    if let Some((a, b)) = reports.link_that_needs(&stopped, now_us) {
        return Err(Error::Relay(a, b));
    }
    let has_replica = |group: &&GroupRecord| members_and_target(group).any(|m| m.node == node);
    let mut groups = state.groups.values().filter(has_replica);
    groups.try_for_each(|group| {
        let report = reports.fresh(group.id, now_us);
        let (_, report) = report.ok_or(Error::Unknown(group.id))?;
        check_stop(state, group, report, &stopped)
    })
}

/// Returns the nodes that cannot be stopped safely.
pub fn unstoppable_nodes(state: &MetaState, reports: &Reports, now_us: u64) -> BTreeSet<u64> {
    let is_relay = |node: &u64| reports.link_that_needs(&[*node], now_us).is_some();
    let mut needed: BTreeSet<u64> = state.nodes.keys().copied().filter(is_relay).collect();
    for group in state.groups.values() {
        let report = reports.fresh(group.id, now_us).map(|(_, report)| report);
        for node in members_and_target(group).map(|m| m.node) {
            let can_stop = report.is_some_and(|r| check_stop(state, group, r, &[node]).is_ok());
            if !can_stop {
                needed.insert(node);
            }
        }
    }
    needed
}

fn members_and_target(group: &GroupRecord) -> impl Iterator<Item = &Member> {
    group.members.iter().chain(&group.target)
}

/// Checks that a group keeps a quorum of healthy voters without the `stopped` nodes, both with its
/// current members and with its target, because a move may complete at any moment.
fn check_stop(
    state: &MetaState,
    group: &GroupRecord,
    report: &GroupReport,
    stopped: &[u64],
) -> Result<(), Error> {
    if report.joint {
        return Err(Error::Changing(group.id));
    }
    let votes = |replica| {
        let mut members = report.members.iter();
        members.any(|m| m.replica == replica && m.role() == Role::Voter)
    };
    let is_healthy = |m: &Member| report.healthy.contains(&m.replica);
    // A learner is promoted only once it has caught up.
    let will_be = |m: &Member| is_healthy(m) || !votes(m.replica);
    if let Some(table) = state.tables.get(&group.table)
        && let Some(leaderless) = &table.leaderless
    {
        let quorum = leaderless.replication.r.max(leaderless.replication.w) as usize;
        let sets = [&group.members, &group.target].into_iter();
        let stays = |m: &&Member| !stopped.contains(&m.node) && will_be(m);
        let left = sets.filter(|set| !set.is_empty());
        let left = left.map(|set| set.iter().filter(stays).count()).min();
        return match left.filter(|left| *left < quorum) {
            Some(left) => Err(Error::Table {
                table: table.name.clone(),
                left,
                quorum,
            }),
            None => Ok(()),
        };
    }
    keeps_quorum(group.id, &report.members, stopped, is_healthy)?;
    keeps_quorum(group.id, &group.target, stopped, will_be)
}

fn keeps_quorum(
    group: u64,
    members: &[Member],
    stopped: &[u64],
    is_healthy: impl Fn(&Member) -> bool,
) -> Result<(), Error> {
    let voters = || members.iter().filter(|m| m.role() == Role::Voter);
    let quorum = voters().count() / 2 + 1;
    let left = voters()
        .filter(|m| !stopped.contains(&m.node) && is_healthy(m))
        .count();
    if members.is_empty() || left >= quorum || active(Mutant::RestartLockBelowQuorum) {
        Ok(())
    } else {
        Err(Error::Quorum {
            group,
            left,
            quorum,
        })
    }
}

/// Checks that all replicas on `node` are alive and caught up, according to their leaders.
///
/// # Errors
/// Returns the reason for the first group whose replica lags or that has no recent report.
pub fn check_caught_up(
    state: &MetaState,
    reports: &Reports,
    node: u64,
    now_us: u64,
) -> Result<(), Error> {
    for group in state.groups.values() {
        for member in group.members.iter().filter(|m| m.node == node) {
            let (_, report) = reports
                .fresh(group.id, now_us)
                .ok_or(Error::Unknown(group.id))?;
            if !report.healthy.contains(&member.replica) {
                let group = group.id;
                return Err(Error::Behind { group, node });
            }
        }
    }
    Ok(())
}

/// Checks that the leaders of all groups have recently reported no replica on `node`. The metadata
/// may lag behind the groups' logs, because a cancelled move to the node may have started anyway. A
/// node that has never started holds no replicas.
///
/// # Errors
/// Returns the reason for the first group that has a replica there or has no recent report.
pub fn check_no_replicas(
    state: &MetaState,
    reports: &Reports,
    node: u64,
    now_us: u64,
) -> Result<(), Error> {
    if state.nodes.get(&node).is_none_or(|n| n.incarnation == 0) {
        return Ok(());
    }
    for group in state.groups.values().map(|group| group.id) {
        let (_, report) = reports.fresh(group, now_us).ok_or(Error::Unknown(group))?;
        if report.members.iter().any(|m| m.node == node) {
            return Err(Error::Holds { group, node });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::leaderless::LeaderlessTable;
    use crate::meta::records::Table;
    use crate::meta::wire::NodeReport;
    use crate::scheduler::fixtures::{cluster, with_partitions};

    #[test]
    fn checks_quorum_of_move_target() {
        let state = with_partitions(cluster(5), 1);
        let member = |node: u64, replica| Member {
            node,
            replica,
            ..Default::default()
        };
        let report = |group: &GroupRecord, healthy: &[u64]| GroupReport {
            group: group.id,
            members: group.members.clone(),
            healthy: healthy.to_vec(),
            ..Default::default()
        };
        let group = &mut state.groups.values().last().unwrap().clone();
        group.members = vec![member(1, 11), member(3, 13), member(5, 15)];
        group.target = vec![member(1, 11), member(3, 13), member(2, 12)];
        let can_stop = |healthy: &[u64], node| {
            check_stop(&state, group, &report(group, healthy), &[node]).is_ok()
        };
        let all = [11, 13, 15];
        assert!([1, 2, 3, 5].iter().all(|node| can_stop(&all, *node)));
        // Node 1 is down. Two of three voters remain, both now and after node 2 replaces node 5.
        let rest = [13, 15];
        assert!(!can_stop(&rest, 2), "node 2 may be a voter by then");
        assert!(!can_stop(&rest, 3) && !can_stop(&rest, 5));
        assert!(can_stop(&rest, 1));
    }

    #[test]
    fn a_leaderless_table_needs_its_quorum_without_all_holders() {
        let mut state = with_partitions(cluster(3), 1);
        let mut leaderless = Box::<LeaderlessTable>::default();
        (leaderless.replication.r, leaderless.replication.w) = (2, 2);
        let table = Table {
            id: 1,
            leaderless: Some(leaderless),
            ..Default::default()
        };
        state.tables.insert(1, table);
        let group = &state.groups[&10];
        let report = GroupReport {
            members: group.members.clone(),
            healthy: group.members.iter().map(|m| m.replica).collect(),
            ..Default::default()
        };
        assert_eq!(check_stop(&state, group, &report, &[1]), Ok(()));
        let both = check_stop(&state, group, &report, &[1, 2]);
        assert!(
            matches!(both, Err(Error::Table { left: 1, .. })),
            "{both:?}"
        );
    }

    #[test]
    fn the_only_relay_of_a_broken_link_is_needed() {
        let needed = |nodes: u64, holders: &[u64]| -> Vec<u64> {
            let (state, mut reports) = (cluster(nodes), Reports::default());
            for node in 1..=nodes {
                let report = NodeReport {
                    node,
                    broken_links: Vec::from_iter([2, 3].contains(&node).then_some(5 - node)),
                    ..Default::default()
                };
                reports.record(report, &state, 0);
            }
            let is_relay = |node: &u64| {
                check_can_stop(&state, &reports, *node, holders, 0) == Err(Error::Relay(2, 3))
            };
            (1..=nodes).filter(is_relay).collect()
        };
        assert_eq!(needed(3, &[]), [1]);
        assert_eq!(needed(4, &[]), [0; 0]);
        assert_eq!(needed(4, &[4]), [1], "the other relay is restarting");
    }

    #[test]
    fn error_messages_name_the_group() {
        let few = |group| Error::Quorum {
            group,
            left: 1,
            quorum: 2,
        };
        assert_eq!(
            few(1).to_string(),
            "the cluster metadata would have 1 of the 2 replicas that a quorum requires"
        );
        assert_eq!(
            few(7).to_string(),
            "partition 7 would have 1 of the 2 replicas that a quorum requires"
        );
    }

    #[test]
    fn removal_requires_reports_without_replicas() {
        let mut state = cluster(4);
        let check = |state: &MetaState, on: &[u64]| {
            let members = on.iter().map(|&node| Member {
                node,
                replica: node,
                ..Default::default()
            });
            // The metadata group is the only group.
            let report = GroupReport {
                group: 1,
                members: members.collect(),
                ..Default::default()
            };
            let mut reports = Reports::default();
            let report = NodeReport {
                node: 1,
                groups: vec![report],
                ..Default::default()
            };
            reports.record(report, state, 1);
            check_no_replicas(state, &reports, 4, 1)
        };
        assert_eq!(
            check(&state, &[1, 2, 4]),
            Ok(()),
            "the node has never started"
        );
        state.nodes.get_mut(&4).unwrap().incarnation = 1;
        let holds = Error::Holds { group: 1, node: 4 };
        assert_eq!(check(&state, &[1, 2, 4]), Err(holds));
        assert_eq!(check(&state, &[1, 2, 3]), Ok(()));
        let unreported = check_no_replicas(&state, &Reports::default(), 4, 1);
        assert_eq!(unreported, Err(Error::Unknown(1)));
    }
}
