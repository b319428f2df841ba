//! The list of partitions, and the health of each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_console::Reply;
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::meta::records::{GroupRecord, Member, Role};
use kv_core::meta::wire::Heat;
use kv_core::reactor::SchedulerStatus;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{ConsoleState, KeyspaceName, reply, short_key};
use crate::admin::ControlError;
use crate::admin::control::NodeControl;

const PAGE_ROWS: usize = 50;

/// The state of a partition, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Health {
    /// No leader reports, or too many voters are down for reads or for writes.
    Unavailable,
    /// A voter is missing, down or far behind.
    UnderReplicated,
    /// No voter is known to be down, but there are no reports.
    Unknown,
    /// It is healthy, and a move or a split is in progress.
    Changing,
    Healthy,
}

/// Judges partitions by their leaders' reports. Only the metadata leader has those. Any other node
/// goes by the nodes that are marked down or that gossip suspects.
pub(super) struct Assessor<'a> {
    view: &'a View,
    status: Option<Arc<SchedulerStatus>>,
    down: BTreeSet<u64>,
}

impl<'a> Assessor<'a> {
    pub(super) async fn new(control: &NodeControl, view: &'a View) -> Assessor<'a> {
        let is_suspect = |id| (control.gossip.get()).is_some_and(|it| it.is_suspect(NodeId(id)));
        let nodes = view.state.nodes.values();
        let down = nodes.filter(|it| it.down_since_ms > 0 || it.failed || is_suspect(it.id));
        Assessor {
            view,
            down: down.map(|node| node.id).collect(),
            status: control.scheduler_status().await,
        }
    }

    /// Describes where the data comes from, and how old it is.
    pub(super) fn source(&self, control: &NodeControl, state: &ConsoleState) -> Value {
        let own = self.view.node(control.node);
        json!({
            "node": own.map(|node| &node.name),
            "hasReports": self.status.is_some(),
            "ageMs": state.confirmed_at.lock().map(|at| at.elapsed().as_millis() as u64),
        })
    }

    /// Counts the partitions in each state.
    pub(super) fn counts(&self) -> BTreeMap<Health, u64> {
        let mut counts = BTreeMap::new();
        for route in self.view.routes() {
            *counts.entry(self.health(&route.group)).or_default() += 1;
        }
        counts
    }

    /// Returns the status, if it has a recent report of the group.
    fn reported(&self, group: &GroupRecord) -> Option<&SchedulerStatus> {
        let status = self.status.as_deref();
        status.filter(|status| status.moving.contains_key(&group.id))
    }

    /// Returns the node that has reported a group, its load, and its size in bytes.
    fn report(&self, group: &GroupRecord) -> Option<&(u64, Heat, u64)> {
        self.status.as_ref()?.heats.get(&group.id)
    }

    fn is_up(&self, group: &GroupRecord, member: &Member) -> bool {
        match self.reported(group) {
            Some(status) => status.caught_up.contains(&member.replica),
            None => !self.down.contains(&member.node),
        }
    }

    fn health(&self, group: &GroupRecord) -> Health {
        let voters = || group.members.iter().filter(|it| it.role() == Role::Voter);
        let up = voters().filter(|it| self.is_up(group, it)).count();
        let required = self.view.state.replication_factor_of(group);
        let is_reported = self.reported(group).is_some();
        // The reports and the records differ for a moment after each split and each move, so a
        // difference counts only if the scheduler has also found a problem.
        let found = self.status.as_ref().map(|status| status.health);
        let expects_report = found.is_some_and(|it| it.has_all_reports && it.without_quorum > 0);
        let may_lack_voters = !is_reported || found.is_some_and(|it| it.under_replicated > 0);
        let quorum = match self.view.state.leaderless(group.table) {
            // Other nodes can stand in for replicas in a sloppy quorum.
            Some(table) if table.replication.sloppy_quorum => 1,
            Some(table) => table.replication.r.max(table.replication.w) as usize,
            None if is_reported => 0,
            None => voters().count() / 2 + 1,
        };
        if up < quorum || expects_report && !is_reported {
            Health::Unavailable
        } else if may_lack_voters && up < voters().count().max(required) {
            Health::UnderReplicated
        } else if !is_reported {
            Health::Unknown
        } else if !group.target.is_empty() || group.split.is_some() {
            Health::Changing
        } else {
            Health::Healthy
        }
    }

    fn describe(&self, group: &GroupRecord) -> Value {
        let (view, report) = (self.view, self.report(group));
        let name = |node: u64| view.node(NodeId(node)).map(|node| &node.name);
        let leader = report.filter(|_| !group.is_leaderless());
        let is_target = |member: &Member| group.target.iter().any(|it| it.node == member.node);
        let is_member = |target: &&Member| group.members.iter().any(|it| it.node == target.node);
        let members = group.members.iter().map(|member| {
            let state = match member.role() {
                Role::Learner => "joining",
                Role::Voter if leader.is_some_and(|it| it.0 == member.node) => "leader",
                Role::Voter if !self.is_up(group, member) => "down",
                Role::Voter if !group.target.is_empty() && !is_target(member) => "leaving",
                Role::Voter => "voter",
            };
            (member.node, state)
        });
        let planned = group.target.iter().filter(|target| !is_member(target));
        let replicas = members.chain(planned.map(|target| (target.node, "joining")));
        let replica = |(node, state)| json!({ "node": node, "name": name(node), "state": state });
        json!({
            "id": group.id,
            "keyspace": KeyspaceName::of(view, group.table),
            "start": short_key(view, group.table, &group.start),
            "end": short_key(view, group.table, &group.end),
            "health": self.health(group),
            "isSplitting": group.split.is_some(),
            "isLeaderless": group.is_leaderless(),
            "replicas": replicas.map(replica).collect::<Vec<_>>(),
            "bytes": report.map(|it| it.2),
            "reads": leader.map(|it| it.1.reads_per_second),
            "writes": leader.map(|it| it.1.writes_per_second),
        })
    }
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Order {
    #[default]
    Key,
    Health,
    Size,
    Load,
}

/// An absent filter selects all partitions.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    account: Option<String>,
    /// With `account`, the name of a table. Without, any part of a name.
    table: Option<String>,
    node: Option<u64>,
    health: Option<Health>,
    order: Order,
    offset: usize,
}

impl Request {
    fn selects(&self, view: &View, group: &GroupRecord) -> bool {
        let has_table = |wanted: &String| {
            let table = view.state.table_of_keyspace(group.table);
            table.is_some_and(|table| match &self.account {
                Some(account) => table.account == *account && table.name == *wanted,
                None => table.name.contains(wanted),
            })
        };
        let mut members = group.members.iter().chain(&group.target);
        self.table.as_ref().is_none_or(has_table)
            && (self.node).is_none_or(|node| members.any(|member| member.node == node))
    }
}

pub(super) async fn list(
    control: &NodeControl,
    state: &ConsoleState,
    view: &View,
    request: Request,
) -> Result<Reply, ControlError> {
    let assessor = Assessor::new(control, view).await;
    let groups = view.routes().map(|route| &*route.group);
    let groups = groups.filter(|group| request.selects(view, group));
    let mut rows: Vec<_> = groups.map(|it| (assessor.health(it), it)).collect();
    let mut counts = BTreeMap::<Health, u64>::new();
    for (health, _) in &rows {
        *counts.entry(*health).or_default() += 1;
    }
    rows.retain(|(health, _)| request.health.is_none_or(|wanted| wanted == *health));
    // The sort is stable, so equal rows stay in the order of their keys.
    rows.sort_by_cached_key(|(health, group)| {
        let report = || assessor.report(group);
        let rate = |heat: &Heat| (heat.reads_per_second + heat.writes_per_second) * 10.0;
        match request.order {
            Order::Key => 0,
            Order::Health => *health as u64,
            Order::Size => u64::MAX - report().map_or(0, |it| it.2),
            Order::Load => u64::MAX - report().map_or(0, |it| rate(&it.1) as u64),
        }
    });
    let page = rows.iter().skip(request.offset).take(PAGE_ROWS);
    reply(&json!({
        "partitions": page.map(|(_, group)| assessor.describe(group)).collect::<Vec<_>>(),
        "total": rows.len(),
        "pageRows": PAGE_ROWS,
        "health": counts,
        "source": assessor.source(control, state),
    }))
}

#[cfg(test)]
mod tests {
    use kv_core::meta::MetaState;

    use super::*;

    /// Judges a partition on the nodes 1 to 3, whose replicas have the IDs of their nodes.
    fn health(caught_up: Option<&[u64]>, has_all_reports: Option<bool>, down: &[u64]) -> Health {
        let member = |node| Member {
            node,
            replica: node,
            ..Default::default()
        };
        let group = GroupRecord {
            id: 7,
            table: 3,
            members: (1..=3).map(member).collect(),
            ..Default::default()
        };
        let mut state = MetaState::default();
        state.cluster.replication_factor = 3;
        let status = has_all_reports.map(|has_all_reports| {
            let mut status = SchedulerStatus::default();
            status.health.has_all_reports = has_all_reports;
            (status.health.without_quorum, status.health.under_replicated) = (1, 1);
            status.moving.extend(caught_up.map(|_| (7, (0, 0))));
            status.caught_up.extend(caught_up.unwrap_or_default());
            Arc::new(status)
        });
        let assessor = Assessor {
            view: &View::default().next(state, None),
            status,
            down: down.iter().copied().collect(),
        };
        assessor.health(&group)
    }

    #[test]
    fn a_report_outweighs_gossip() {
        assert_eq!(health(Some(&[1, 2, 3]), Some(true), &[2]), Health::Healthy);
        let behind = health(Some(&[1, 2]), Some(true), &[]);
        assert_eq!(behind, Health::UnderReplicated);
    }

    #[test]
    fn a_missing_report_counts_only_once_all_have_arrived() {
        assert_eq!(health(None, Some(true), &[]), Health::Unavailable);
        assert_eq!(health(None, Some(false), &[]), Health::Unknown);
    }

    #[test]
    fn without_reports_no_partition_is_called_healthy() {
        assert_eq!(health(None, None, &[]), Health::Unknown);
        assert_eq!(health(None, None, &[2]), Health::UnderReplicated);
        assert_eq!(health(None, None, &[2, 3]), Health::Unavailable);
    }
}
