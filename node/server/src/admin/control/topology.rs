//! Converts admin requests about nodes, the ring and moves to metadata commands, and builds the
//! responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::ids::GroupId;
use kv_core::meta::View;
use kv_core::meta::records::{Address, GroupRecord, Node, RestartLock, Role, Settings};
use kv_core::meta::wire::{
    AcquireRestartLock, Change, ChangeRing, Configure, NodeChange, NodeEvent, NodeTokens,
};
use kv_core::reactor::{IndexBuild, SchedulerStatus};
use kv_core::scheduler::plan;
use kv_proto::admin::{self, GetClusterResponse, GetProgressResponse, MoveStep};

use crate::admin::ControlError;

/// The maximum number of moves listed in a response.
const MOVES_LISTED_MAX: usize = 100;
/// The number of index builds in a response. The list is copied into the status of a `KvCluster`.
const INDEX_BUILDS_MAX: usize = 100;
/// The maximum duration of a restart lock.
const RESTART_LOCK_MS_MAX: u64 = 3_600_000;

pub fn describe(node: admin::Node) -> Change {
    let address = |network: &str, address: String| Address {
        network: network.to_owned(),
        address,
    };
    Change::DescribeNode(Node {
        id: node.id,
        zone: node.zone,
        host: node.host,
        weight: node.weight,
        addresses: vec![
            address("peer", node.peer_address),
            address("dynamo", node.dynamo_address),
            address("kv", node.kv_address),
        ],
        ..Default::default()
    })
}

fn token(text: &str, field: &'static str) -> Result<Bytes, ControlError> {
    let token: kv_ring::Token = text.parse().map_err(|_| ControlError::Invalid {
        field,
        problem: "a token is 32 hex digits",
    })?;
    Ok(Bytes::copy_from_slice(&token.0.to_be_bytes()))
}

pub fn change_ring(request: admin::ChangeRingRequest) -> Result<Change, ControlError> {
    let nodes = request.nodes.into_iter().map(|node| {
        let tokens = node.tokens.iter().map(|t| token(t, "nodes.tokens"));
        Ok(NodeTokens {
            node: node.node_id,
            tokens: tokens.collect::<Result<_, _>>()?,
            weight: node.weight,
        })
    });
    Ok(Change::ChangeRing(ChangeRing {
        expected_epoch: request.expected_epoch,
        nodes: nodes.collect::<Result<_, ControlError>>()?,
        placements: Vec::new(),
    }))
}

fn node_event(node: u64, event: NodeEvent, at_ms: u64) -> NodeChange {
    NodeChange {
        node,
        event: event as i32,
        at_ms,
        leaves_zone: false,
    }
}

pub fn drain(request: &admin::DrainNodeRequest, now_ms: u64) -> Change {
    let event = match (request.undo, request.failed) {
        (true, _) => NodeEvent::UndoDrain,
        (false, true) => NodeEvent::MarkFailed,
        (false, false) => NodeEvent::Drain,
    };
    Change::NodeChange(NodeChange {
        leaves_zone: request.leaves_zone,
        ..node_event(request.node_id, event, now_ms)
    })
}

pub fn remove(request: &admin::RemoveNodeRequest, now_ms: u64) -> Change {
    Change::NodeChange(node_event(request.node_id, NodeEvent::Remove, now_ms))
}

pub fn configure(request: admin::ConfigureRequest) -> Change {
    let admin::Settings {
        replication_factor,
        repair_after_ms,
        move_bytes_per_second,
        moves_per_node,
        partition_bytes_max,
        leader_zones,
        rebalance_paused,
        split_paused,
        background_share_percent,
        enforcement,
        table_read_units_max,
        table_write_units_max,
        scrub_interval_ms,
        quorum_reads,
    } = request.settings.unwrap_or_default();
    Change::Configure(Configure {
        replication_factor,
        settings: Some(Settings {
            repair_after_ms,
            move_bytes_per_second,
            moves_per_node,
            partition_bytes_max,
            leader_zones,
            rebalance_paused,
            split_paused,
            background_share_percent,
            enforcement,
            table_read_units_max,
            table_write_units_max,
            scrub_interval_ms,
            quorum_reads,
        }),
    })
}

pub fn settings_of(replication_factor: u32, settings: Settings) -> admin::Settings {
    let Settings {
        repair_after_ms,
        move_bytes_per_second,
        moves_per_node,
        partition_bytes_max,
        leader_zones,
        rebalance_paused,
        split_paused,
        background_share_percent,
        enforcement,
        table_read_units_max,
        table_write_units_max,
        scrub_interval_ms,
        quorum_reads,
    } = settings;
    admin::Settings {
        replication_factor,
        repair_after_ms,
        move_bytes_per_second,
        moves_per_node,
        partition_bytes_max,
        leader_zones,
        rebalance_paused,
        split_paused,
        background_share_percent,
        enforcement,
        table_read_units_max,
        table_write_units_max,
        scrub_interval_ms,
        quorum_reads,
    }
}

pub fn acquire_restart_lock(request: admin::AcquireRestartLockRequest, now_ms: u64) -> Change {
    Change::AcquireRestartLock(AcquireRestartLock {
        restart_lock: RestartLock {
            node: request.node_id,
            incarnation: request.incarnation,
            expires_ms: now_ms + request.ttl_ms.min(RESTART_LOCK_MS_MAX),
            reason: request.reason,
        },
        allow_unavailable: request.allow_unavailable,
        max_holders: request.max_holders,
        ..Default::default()
    })
}

fn restart_lock_of(restart_lock: RestartLock) -> admin::RestartLock {
    admin::RestartLock {
        node_id: restart_lock.node,
        incarnation: restart_lock.incarnation,
        expires_ms: restart_lock.expires_ms,
        reason: restart_lock.reason,
    }
}

/// Adds the replica counts from the metadata and, on the metadata leader, the scheduler's status.
pub fn add_group_status(
    reply: &mut GetClusterResponse,
    view: &View,
    scheduler_status: Option<&SchedulerStatus>,
) {
    let state = &view.state;
    let mut replicas: BTreeMap<u64, u64> = BTreeMap::new();
    let mut bytes: BTreeMap<u64, u64> = BTreeMap::new();
    let size = |group: u64| {
        scheduler_status.and_then(|scheduler_status| scheduler_status.heats.get(&group))
    };
    for group in state.groups.values() {
        for member in group.members.iter().chain(&group.target) {
            *replicas.entry(member.node).or_default() += 1;
        }
        for member in &group.members {
            *bytes.entry(member.node).or_default() += size(group.id).map_or(0, |report| report.2);
        }
    }
    let of = |counts: &BTreeMap<u64, u64>, node: u64| counts.get(&node).copied().unwrap_or(0);
    let is_down = |node: &kv_core::meta::records::Node| node.down_since_ms > 0 || node.failed;
    let mut blocking = std::collections::BTreeSet::new();
    if state.nodes.values().any(is_down) {
        let members = state.partitions_without(is_down).flat_map(|it| &it.members);
        blocking.extend(members.map(|member| member.node));
        reply.unavailable = state.describe_keyspaces_without(is_down);
        reply.unavailable.truncate(100);
    }
    for node in &mut reply.nodes {
        node.blocks_quorum = blocking.contains(&node.id) && (node.down_since_ms > 0 || node.failed);
        node.failed_but_needed = node.failed && state.is_needed_for_quorum(node.id);
        if node.down_since_ms > 0
            && !node.failed
            && let Some(table) = state.table_with_only_copies(node.id)
        {
            node.only_copies_table.clone_from(&table.name);
        }
        // The operator keeps a node running while it has replicas, so its hints count as one.
        let record = state.nodes.get(&node.id);
        let has_hints = record.is_some_and(|record| state.awaits_hints_of(record));
        node.replicas = of(&replicas, node.id).max(u64::from(has_hints));
        node.bytes = of(&bytes, node.id);
        if let Some(scheduler_status) = scheduler_status {
            node.leaders = scheduler_status.leaders.get(&node.id).copied().unwrap_or(0);
            node.needed_for_quorum = scheduler_status.quorum_critical.contains(&node.id);
            node.blocks_splits = scheduler_status.blocked_splits.nodes.contains(&node.id);
            node.low_space = scheduler_status.low_space.contains(&node.id);
            node.replicas = node
                .replicas
                .max(u64::from(scheduler_status.with_replicas.contains(&node.id)));
        }
    }
    reply.moves_left = state
        .ring()
        .map_or(0, |ring| plan::pending_count(state, &ring));
    let leaderless = view.leaderless.iter();
    let mut tables = leaderless.filter_map(|group| state.leaderless(group.table));
    reply.needs_all_replicas = tables.any(|table| table.replication.needs_all_replicas());
    reply.splits_left = state.groups.values().filter(|g| g.split.is_some()).count() as u64;
    reply.settings = Some(settings_of(
        state.cluster.replication_factor,
        state.cluster.settings.clone().unwrap_or_default(),
    ));
    let locks = state.cluster.restart_locks.iter().cloned();
    reply.restart_locks = locks.map(restart_lock_of).collect();
    if let Some(scheduler_status) = scheduler_status {
        reply.moves_left = scheduler_status.moves_left(state, reply.moves_left);
        reply.under_replicated = scheduler_status.health.under_replicated;
        reply.without_quorum = scheduler_status.health.without_quorum;
        // The status is cached, so its counts may predate a change of the replication factor.
        reply.has_all_reports = scheduler_status.health.has_all_reports
            && scheduler_status.replication_factor == state.cluster.replication_factor;
        reply.blocked_splits = scheduler_status.blocked_splits.partitions;
    }
    let has_key = |table: &&kv_core::meta::records::Table| {
        let settings = table.settings.as_ref();
        !table.is_deleted() && settings.is_some_and(|settings| settings.encryption.is_some())
    };
    let with_keys = state.tables.values().filter(has_key);
    let examples = with_keys.clone().take(5).map(|table| table.name.clone());
    reply.unused_key_examples = examples.collect();
    reply.tables_with_unused_keys = with_keys.count() as u64;
}

pub fn progress(view: &View, scheduler_status: &SchedulerStatus) -> GetProgressResponse {
    let state = &view.state;
    let moving = state.groups.values().filter(|g| !g.target.is_empty());
    let moves = moving
        .take(MOVES_LISTED_MAX)
        .map(|group| admin::Move {
            group: group.id,
            table: state
                .tables
                .get(&group.table)
                .map_or_else(|| "metadata".to_owned(), |t| t.name.clone()),
            from: source_node(group),
            to: target_node(group),
            step: step(group, scheduler_status).into(),
            bytes_done: scheduler_status
                .moving
                .get(&group.id)
                .map_or(0, |bytes| bytes.0),
            bytes: scheduler_status
                .moving
                .get(&group.id)
                .map_or(0, |bytes| bytes.1),
        })
        .collect();
    let ring = state.ring().ok();
    let misplaced: Vec<u64> = ring.as_ref().map_or_else(Vec::new, |ring| {
        plan::pending(state, ring).map(|group| group.id).collect()
    });
    let left = misplaced
        .iter()
        .filter_map(|group| scheduler_status.moving.get(group));
    let builds = scheduler_status.index_builds.iter().take(INDEX_BUILDS_MAX);
    GetProgressResponse {
        moves,
        moves_left: scheduler_status.moves_left(state, misplaced.len() as u64),
        bytes_done: scheduler_status.moved_bytes,
        bytes_left: left.map(|(moving, all)| all.saturating_sub(*moving)).sum(),
        bytes_per_second: scheduler_status.moved_rate,
        index_builds: builds.map(index_build).collect(),
        ..Default::default()
    }
}

fn index_build(build: &IndexBuild) -> admin::IndexBuild {
    admin::IndexBuild {
        account: build.account.clone(),
        table: build.table.clone(),
        index: build.index.clone(),
        percent_done: (build.done * 100.0) as u32,
        seconds_left: build.seconds_left,
    }
}

fn source_node(group: &GroupRecord) -> u64 {
    let stays = |replica: u64| group.target.iter().any(|m| m.replica == replica);
    let out = group.members.iter().find(|m| !stays(m.replica));
    out.map_or(0, |m| m.node)
}

fn target_node(group: &GroupRecord) -> u64 {
    let votes = |replica: u64| {
        let mut members = group.members.iter();
        members.any(|m| m.replica == replica && m.role() == Role::Voter)
    };
    let new = group.target.iter().find(|m| !votes(m.replica));
    new.map_or(0, |m| m.node)
}

fn step(group: &GroupRecord, scheduler_status: &SchedulerStatus) -> MoveStep {
    let new = target_node(group);
    let learner = group
        .members
        .iter()
        .find(|m| m.node == new && m.role() == Role::Learner);
    match learner {
        _ if new == 0 && group.id != GroupId::META.0 => MoveStep::Removing,
        None => MoveStep::Waiting,
        Some(m) if scheduler_status.caught_up.contains(&m.replica) => MoveStep::Switching,
        Some(_) => MoveStep::Copying,
    }
}

#[cfg(test)]
mod tests {
    use kv_api::leaderless::Replication;
    use kv_core::meta::MetaState;
    use kv_core::meta::leaderless::LeaderlessTable;
    use kv_core::meta::records::{Member, Table};

    use super::*;

    #[test]
    fn counts_for_another_replication_factor_are_not_meaningful() {
        let mut state = MetaState::default();
        state.cluster.replication_factor = 3;
        let view = View::default().next(state, None);
        let has_all_reports = |replication_factor| {
            let mut status = SchedulerStatus {
                replication_factor,
                ..Default::default()
            };
            status.health.has_all_reports = true;
            let mut reply = GetClusterResponse::default();
            add_group_status(&mut reply, &view, Some(&status));
            reply.has_all_reports
        };
        assert_eq!([1, 3].map(has_all_reports), [false, true]);
    }

    #[test]
    fn names_a_table_with_only_copies_as_soon_as_a_node_is_down() {
        let leaderless = LeaderlessTable {
            replication: Replication {
                n: 3,
                r: 1,
                w: 1,
                ..Default::default()
            },
            ..Default::default()
        };
        let table = Table {
            id: 3,
            name: "carts".into(),
            leaderless: Some(Box::new(leaderless)),
            ..Default::default()
        };
        let group = GroupRecord {
            id: 7,
            root: 7,
            table: 3,
            members: vec![Member::default()],
            ..Default::default()
        };
        let mut state = MetaState::default();
        state.nodes.insert(0, Node::default());
        state.tables.insert(3, table);
        state.groups.insert(7, group);
        let view = View::default().next(state, None);
        let named = |down_since_ms| {
            let mut reply = GetClusterResponse::default();
            reply.nodes.push(admin::Node {
                down_since_ms,
                ..Default::default()
            });
            add_group_status(&mut reply, &view, None);
            reply.nodes.remove(0).only_copies_table
        };
        assert_eq!([0, 1].map(named), ["", "carts"]);
    }
}
