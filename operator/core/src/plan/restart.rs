//! Rolling restarts. A node restarts only while it holds the cluster's restart lock.
//!
//! ```text
//! outdated ─► request the lock ─granted─► stop ─► start with the new revision ─► caught up
//!                ▲   │                                                              │
//!                │   └─ denied: a group would lose its quorum, or the lock is held  │
//!                └─────────────── next node, once the lock is released ◄────────────┘
//! ```
//!
//! The lock is stored in the metadata, so it survives a restart of the operator. The metadata
//! leader releases it once the node's peers see that it has caught up, which is later than the node
//! reports ready. The operator releases only the lock of a node that has left. A node that is
//! already down starts with the current revision, so a corrected spec takes effect at once.
//!
//! While a holder is stopping, other nodes of its zone may join it, up to
//! `spec.disruption.maxConcurrentRestarts`. A node joins only once another node of its group has
//! proven the template, so the first node restarts alone.
//!
//! Outside maintenance windows, the lock is requested only for restarts that an administrator
//! requested or that already hold it.
//!
//! A running node that does not respond may still serve others, or may be starting. It is reported
//! but not restarted. If an administrator requests its restart, it is restarted as soon as the lock
//! is granted, even if other nodes are down. So is a node that has never responded with its
//! revision, once the spec changes. An outdated node that does not implement the admin
//! calls goes first, so that a rollback reaches it.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_ring::NodeId;

use super::lifecycle::PlanContext;
use super::{Activity, Plan, Step};
use crate::model::{NodeObject, Phase};

/// How long a running node must be down before it counts as unresponsive.
const UNRESPONSIVE_AFTER_MS: u64 = 30_000;
/// How long a starting node may replay its log before it must respond.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);

/// Plans the next restarts.
pub(super) fn restart(context: &PlanContext<'_>, plan: &mut Plan) {
    let limit = context.input.cluster.max_concurrent_restarts;
    plan.concurrent_restarts = (limit > 1).then_some(limit);
    for restart_lock in &context.known.restart_locks {
        let id = NodeId(restart_lock.node_id);
        if !context.nodes.contains_key(&id) {
            plan.steps.push(Step::ReleaseRestartLock {
                id,
                incarnation: restart_lock.incarnation,
            });
        }
        if restart_lock.expires_ms > context.input.now_ms {
            plan.activity = Some(Activity::Restarting);
        }
    }
    let outdated = allowed_now(context, outdated(context), plan);
    let Some(&first) = outdated.first() else {
        return;
    };
    plan.activity = Some(Activity::Restarting);
    // No other node restarts while one is unresponsive. Otherwise a holder of the lock goes
    // first, so that its lock does not expire.
    let unresponsive = outdated
        .iter()
        .copied()
        .filter(|&id| is_unresponsive(context, id));
    let unresponsive = unresponsive.min_by_key(|&id| !is_requested(context, id));
    let locks = context.known.restart_locks.iter();
    let restart_lock = { locks.map(|lock| NodeId(lock.node_id)) }.find(|id| outdated.contains(id));
    let incompatible = outdated.iter().copied().find(|id| {
        let object = context.nodes[id].object;
        context.input.view.incompatible.contains_key(id)
            && object.is_some_and(|object| object.phase == Phase::Running)
    });
    let unready = unready_pods(context);
    let failing = outdated.iter().copied().find(|id| unready.contains(id));
    let id = unresponsive.or(incompatible).or(restart_lock).or(failing);
    let id = id.unwrap_or(first);
    // Whether all nodes but `restarting` are up, as far as the restart of `id` requires.
    let are_up_except = |id: NodeId, restarting: &[NodeId]| {
        context.membership.keep.keys().all(|&other| {
            let has_failing_sidecar = unready.contains(&other) && !outdated.contains(&other);
            restarting.contains(&other)
                || (is_ready(context, other) && !has_failing_sidecar)
                || (is_unschedulable(context, other) && may_pass_unschedulable(context, id))
        })
    };
    if limit > 1 && unresponsive.or(incompatible).is_none() {
        let holders = holders(context);
        let mut joining = joining(context, &holders, &outdated, &unready);
        joining.retain(|&id| are_up_except(id, &holders));
        if !joining.is_empty() {
            let steps = joining.into_iter().map(|id| step(context, id, true));
            plan.steps.extend(steps);
            return;
        }
    }
    let is_wanted = is_requested(context, id) || is_corrected(context, id);
    if unresponsive.is_some() {
        let name = context.name(id);
        plan.waiting.push(if is_wanted {
            format!(
                "{name} does not respond and will be restarted once every partition has a quorum \
                 without it, or immediately with spec.disruption.allowUnavailable; if that does \
                 not help, run the `replace` command"
            )
        } else {
            format!(
                "{name} does not respond; run the `restart` command to restart it, or `replace` to \
                 replace it with a new node"
            )
        });
        let table = &context.nodes[&id].member.only_copies_table;
        if !table.is_empty() {
            plan.waiting.push(format!(
                "replacing {name} may discard acknowledged writes to the leaderless table {table}"
            ));
        }
    }
    // A node that was already restarted has until its lock expires to come back.
    let is_forced = incompatible == Some(id)
        || (unresponsive.is_some() && is_wanted && !holds_lock(context, id));
    if !is_forced && !is_registered_process_running(context, id) {
        return;
    }
    // An unresponsive node does not wait for the others, or two such nodes would block each other.
    // The lock alone decides whether it can be spared.
    if is_forced || are_up_except(id, &[id]) {
        plan.steps.push(step(context, id, false));
    } else {
        let name = context.name(id);
        plan.waiting.push(format!(
            "{name} will be restarted once all other nodes are up"
        ));
    }
}

fn step(context: &PlanContext<'_>, id: NodeId, is_concurrent: bool) -> Step {
    // Use the node's future group. Its object may still name the previous one.
    let group = context.membership.keep.get(&id);
    let group = group.and_then(|group| context.input.cluster.group(group));
    Step::Restart {
        id,
        incarnation: context.nodes[&id].member.incarnation,
        revision: group
            .map(|group| group.revision.clone())
            .unwrap_or_default(),
        is_concurrent,
    }
}

/// Returns the nodes whose restart locks have not expired.
fn holders(context: &PlanContext<'_>) -> Vec<NodeId> {
    let locks = context.known.restart_locks.iter();
    let held = locks.filter(|lock| lock.expires_ms > context.input.now_ms);
    held.map(|lock| NodeId(lock.node_id)).collect()
}

/// Returns the outdated nodes that may join a holder of the lock whose process has been told to
/// stop. That holder has used up the disruption budget, so nothing else can evict a pod meanwhile.
fn joining(
    context: &PlanContext<'_>,
    holders: &[NodeId],
    outdated: &[NodeId],
    unready: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let zone = holders.iter().find_map(|id| {
        let entry = context.nodes.get(id)?;
        let is_stopping = entry.object?.phase != Phase::Running && holds_lock(context, *id);
        is_stopping.then_some(&entry.member.zone)
    });
    let keep = &context.membership.keep;
    let is_proof = |id: NodeId| !unready.contains(&id) && has_proven_template(context, id);
    let proofs = keep.iter().filter(|(id, _)| is_proof(**id));
    let proven_groups: BTreeSet<_> = proofs.map(|(_, group)| group).collect();
    let may_join = |id: &NodeId| {
        zone == Some(&context.nodes[id].member.zone)
            && proven_groups.contains(&keep[id])
            && is_registered_process_running(context, *id)
    };
    // A holder still runs if the operator has failed to stop it.
    let (mut joining, new): (Vec<NodeId>, Vec<NodeId>) = { outdated.iter().copied() }
        .filter(may_join)
        .partition(|id| holders.contains(id));
    let limit = usize::try_from(context.input.cluster.max_concurrent_restarts).unwrap_or(1);
    joining.extend(new.into_iter().take(limit.saturating_sub(holders.len())));
    joining
}

/// Whether a node runs what the nodes of its group would start with now, and has caught up.
fn has_proven_template(context: &PlanContext<'_>, id: NodeId) -> bool {
    let resources = context.input.inventory.resources.as_ref();
    is_ready(context, id)
        && !is_outdated(context, id)
        && resources.is_none_or(|resources| !resources.stale_pods.contains_key(&id))
        // Metadata from before the node's restart may not show its lock.
        && is_registered_process_running(context, id)
        && { context.known.restart_locks.iter() }.all(|lock| lock.node_id != id.0)
}

/// Returns the nodes whose pods are not ready, if the spec has sidecars. A failing sidecar takes a
/// pod out of the Service although its node is ready, so it must not reach a second pod.
fn unready_pods(context: &PlanContext<'_>) -> BTreeSet<NodeId> {
    let has_sidecars = context.input.cluster.workload.pod.sidecars.is_some();
    let resources = context.input.inventory.resources.as_ref();
    let Some(resources) = resources.filter(|_| has_sidecars) else {
        return BTreeSet::new();
    };
    let all = context.membership.keep.keys().copied();
    all.filter(|id| !resources.ready_pods.contains(id))
        .collect()
}

/// Returns the outdated nodes that may restart now, and reports those that wait for a window.
fn allowed_now(context: &PlanContext<'_>, outdated: Vec<NodeId>, plan: &mut Plan) -> Vec<NodeId> {
    let Some(window) = context.input.window() else {
        return outdated;
    };
    let (held, now): (Vec<NodeId>, Vec<NodeId>) = outdated
        .into_iter()
        .partition(|&id| waits_for_window(context, id));
    if !held.is_empty() {
        let held: BTreeSet<NodeId> = held.into_iter().collect();
        plan.is_outside_window = true;
        plan.waiting.push(format!(
            "restart of {} is waiting for {window} (spec.maintenance)",
            context.names(&held)
        ));
    }
    now
}

/// Whether a restart needs a maintenance window: it was not requested and is not in progress.
pub(super) fn waits_for_window(context: &PlanContext<'_>, id: NodeId) -> bool {
    !is_requested(context, id) && !holds_lock(context, id)
}

/// Whether the node's current incarnation holds the restart lock.
fn holds_lock(context: &PlanContext<'_>, id: NodeId) -> bool {
    context.known.restart_locks.iter().any(|restart_lock| {
        restart_lock.node_id == id.0
            && restart_lock.expires_ms > context.input.now_ms
            && restart_lock.incarnation == context.nodes[&id].member.incarnation
    })
}

/// Returns the nodes that need a restart, ordered by ID.
pub(super) fn outdated(context: &PlanContext<'_>) -> Vec<NodeId> {
    context
        .membership
        .keep
        .keys()
        .copied()
        .filter(|&id| is_outdated(context, id))
        .collect()
}

/// Whether the incarnation in the metadata is the one that is running. A process that has just
/// started has not registered yet, and must not be mistaken for it. A node that another group has
/// adopted restarts only once its object names that group, because the object determines its
/// revision.
fn is_registered_process_running(context: &PlanContext<'_>, id: NodeId) -> bool {
    let entry = &context.nodes[&id];
    let group = context.membership.keep.get(&id);
    let is_running = entry.object.is_some_and(|object| {
        object.phase == Phase::Running && group.is_none_or(|group| *group == object.group)
    });
    let response = context
        .input
        .view
        .nodes
        .get(&id)
        .filter(|node| !node.is_late);
    is_running && response.is_some_and(|node| node.identity.incarnation == entry.member.incarnation)
}

/// Whether a process is running but has not responded to the operator or its peers for a while.
fn is_unresponsive(context: &PlanContext<'_>, id: NodeId) -> bool {
    let entry = &context.nodes[&id];
    let since = entry.member.down_since_ms;
    // A process that was running before it went down has finished starting.
    let down_for = Duration::from_millis(context.input.now_ms.saturating_sub(since));
    let has_started = |object: &NodeObject| {
        object.phase == Phase::Running && { object.runs_for }
            .is_none_or(|time| time >= STARTUP_TIMEOUT || time > down_for)
    };
    entry.object.is_some_and(has_started)
        && !context.input.view.nodes.contains_key(&id)
        && since > 0
        && down_for >= Duration::from_millis(UNRESPONSIVE_AFTER_MS)
}

/// Whether a node may restart although a new one cannot be scheduled. The new node may lack the
/// resources that the restart frees. But its template may also be what keeps it from being
/// scheduled, and each restart would then lose another node.
fn may_pass_unschedulable(context: &PlanContext<'_>, id: NodeId) -> bool {
    let resources = context.input.inventory.resources.as_ref();
    let proves_template = |other: &NodeId| is_ready(context, *other) && !differs(context, *other);
    is_requested(context, id)
        || resources.is_none_or(|resources| resources.shrinking_pods.contains(&id))
        || context.membership.keep.keys().any(proves_template)
}

/// Whether a new node cannot be scheduled.
fn is_unschedulable(context: &PlanContext<'_>, id: NodeId) -> bool {
    context.nodes[&id].member.incarnation == 0 && context.input.inventory.unstartable.contains(&id)
}

fn is_ready(context: &PlanContext<'_>, id: NodeId) -> bool {
    let node = context
        .input
        .view
        .nodes
        .get(&id)
        .filter(|node| !node.is_late);
    node.is_some_and(|node| node.status.as_ref().is_some_and(|status| status.ready))
}

/// Whether an administrator has requested the restart of the node's current incarnation.
fn is_requested(context: &PlanContext<'_>, id: NodeId) -> bool {
    let until = context.input.operations.restart.get(&id.0);
    let entry = context.nodes.get(&id);
    let resources = context.input.inventory.resources.as_ref();
    { entry.zip(until) }.is_some_and(|(entry, &until)| entry.member.incarnation <= until)
        || resources.is_some_and(|resources| resources.restart_requested.contains(&id))
}

/// Whether a node's process has never responded, and the spec has changed since it started. The
/// change may be the correction.
fn is_corrected(context: &PlanContext<'_>, id: NodeId) -> bool {
    let entry = &context.nodes[&id];
    let down_ms = { context.input.now_ms }.saturating_sub(entry.member.down_since_ms);
    let runs_for = entry.object.and_then(|object| object.runs_for);
    differs(context, id) && runs_for.is_some_and(|time| time <= Duration::from_millis(down_ms))
}

/// Whether a node's revision differs from its group's, or its restart was requested.
fn is_outdated(context: &PlanContext<'_>, id: NodeId) -> bool {
    let has_run = { context.nodes.get(&id) }.is_some_and(|entry| entry.member.incarnation > 0);
    has_run && (is_requested(context, id) || differs(context, id))
}

/// Whether a node was started with another revision than its group has.
fn differs(context: &PlanContext<'_>, id: NodeId) -> bool {
    let Some(entry) = context.nodes.get(&id) else {
        return false;
    };
    let group = context
        .membership
        .keep
        .get(&id)
        .and_then(|group| context.input.cluster.group(group));
    let started = entry
        .object
        .and_then(|object| object.started_revision.as_ref());
    group
        .zip(started)
        .is_some_and(|(group, started)| group.revision != *started)
}

#[cfg(test)]
mod tests {
    use kv_crd::{KvCluster, KvClusterSpec};
    use kv_proto::admin::{
        GetClusterResponse, GetIdentityResponse, GetNodeStatusResponse, MembershipState, Node,
        RestartLock,
    };

    use super::*;
    use crate::model::Defaults;
    use crate::model::operations::OperationRequests;
    use crate::model::validate::validate;
    use crate::model::{Addresses, ClusterIdentity, ClusterView, Disk, Inventory, NodeView};
    use crate::plan::{PlanInput, plan};

    const NOW_MS: u64 = 1_000_000;

    /// A node whose process is running but that the cluster considers down.
    #[derive(Clone, Copy)]
    struct DownNode {
        id: u64,
        since_ms: u64,
        runs_for: Duration,
    }

    impl DownNode {
        /// Returns a node that has been down long enough to count as unresponsive.
        fn of(id: u64) -> Self {
            Self {
                id,
                since_ms: NOW_MS - UNRESPONSIVE_AFTER_MS,
                runs_for: STARTUP_TIMEOUT,
            }
        }
    }

    /// Plans for three outdated nodes. Returns the restarted nodes and the waiting messages.
    fn planned(
        down: &[DownNode],
        operations: OperationRequests,
        restart_lock: Option<RestartLock>,
    ) -> (Vec<u64>, String) {
        let down = |id| down.iter().find(|down| down.id == id);
        let spec = KvClusterSpec {
            nodes: 3,
            restarted_at: Some("now".into()),
            ..KvClusterSpec::default()
        };
        let cluster = validate(&KvCluster::new("rides", spec), Defaults::LOCAL).expect("valid");
        let nodes = || (1..).zip(["a", "b", "c"]);
        let member = |(id, zone): (u64, &str)| Node {
            id,
            name: format!("rides-{id}"),
            zone: zone.into(),
            weight: 1,
            state: down(id)
                .map_or(MembershipState::Up, |_| MembershipState::Down)
                .into(),
            down_since_ms: down(id).map_or(0, |down| down.since_ms),
            incarnation: 1,
            ..Node::default()
        };
        let object = |(id, zone): (u64, &str)| NodeObject {
            id: NodeId(id),
            name: format!("rides-{id}"),
            zone: zone.into(),
            group: "default".into(),
            started_revision: Some("before".into()),
            host: String::new(),
            addresses: Addresses::default(),
            phase: Phase::Running,
            disk: Disk::Used,
            pid: None,
            runs_for: down(id).map(|down| down.runs_for),
            not_running_reason: None,
            is_retired: false,
        };
        let inventory = Inventory {
            identity: Some(ClusterIdentity {
                cluster_id: "c".into(),
                is_formed: true,
                initial_members: BTreeSet::new(),
            }),
            nodes: nodes().map(|node| (NodeId(node.0), object(node))).collect(),
            ..Inventory::default()
        };
        let response = NodeView {
            identity: GetIdentityResponse {
                joined: true,
                incarnation: 1,
                ..GetIdentityResponse::default()
            },
            status: Some(GetNodeStatusResponse {
                ready: true,
                ..GetNodeStatusResponse::default()
            }),
            is_late: false,
        };
        let responding = (1..=3).filter(|&id| down(id).is_none());
        let view = ClusterView {
            nodes: responding
                .map(|id| (NodeId(id), response.clone()))
                .collect(),
            cluster: Some(GetClusterResponse {
                nodes: nodes().map(member).collect(),
                replication_factor: 3,
                restart_locks: Vec::from_iter(restart_lock),
                ..GetClusterResponse::default()
            }),
            ..ClusterView::default()
        };
        let plan = plan(&PlanInput {
            cluster: &cluster,
            inventory: &inventory,
            view: &view,
            operations: &operations,
            now_ms: NOW_MS,
            fresh_id: "",
            soaking: None,
        });
        let restarted = plan.steps.iter().filter_map(|step| match step {
            Step::Restart { id, .. } => Some(id.0),
            _ => None,
        });
        (restarted.collect(), plan.waiting.join("; "))
    }

    /// Returns restart requests for the current incarnations of these nodes.
    fn requested<const N: usize>(ids: [u64; N]) -> OperationRequests {
        OperationRequests {
            restart: ids.map(|id| (id, 1)).into(),
            ..OperationRequests::default()
        }
    }

    #[test]
    fn restarts_an_unresponsive_node_only_on_request() {
        let hangs = [DownNode::of(2)];
        let (restarted, waits) = planned(&hangs, OperationRequests::default(), None);
        assert_eq!(restarted, [0; 0]);
        assert!(
            waits.contains("rides-2 does not respond; run the `restart` command"),
            "{waits}"
        );

        let (restarted, waits) = planned(&hangs, requested([2]), None);
        assert_eq!(
            restarted,
            [2],
            "rides-1 would wait for it, so it goes first"
        );
        assert!(
            waits.contains("rides-2 does not respond and will be restarted"),
            "{waits}"
        );

        // The node has just been told to stop.
        let restart_lock = |expires_ms| RestartLock {
            node_id: 2,
            incarnation: 1,
            expires_ms,
            ..RestartLock::default()
        };
        let restarted = |restart_lock| planned(&hangs, requested([2]), Some(restart_lock)).0;
        assert_eq!(restarted(restart_lock(NOW_MS + 1)), [0; 0]);
        assert_eq!(restarted(restart_lock(NOW_MS)), [2]);
    }

    #[test]
    fn does_not_restart_a_node_that_is_still_starting() {
        let hangs = DownNode::of(2);
        let begins = DownNode {
            since_ms: 1,
            runs_for: STARTUP_TIMEOUT - Duration::from_secs(1),
            ..hangs
        };
        let just_down = DownNode {
            since_ms: hangs.since_ms + 1,
            ..hangs
        };
        for down in [begins, just_down] {
            let (restarted, waits) = planned(&[down], requested([2]), None);
            assert_eq!(restarted, [0; 0]);
            assert!(
                waits.contains("rides-1 will be restarted once all other nodes are up"),
                "{waits}"
            );
        }
        let was_up = DownNode {
            runs_for: Duration::from_millis(UNRESPONSIVE_AFTER_MS + 1),
            ..hangs
        };
        assert_eq!(planned(&[was_up], requested([2]), None).0, [2]);
    }

    #[test]
    fn a_changed_spec_reaches_a_process_that_never_responded() {
        let silent = DownNode {
            since_ms: 1,
            ..DownNode::of(2)
        };
        assert_eq!(
            planned(&[silent], OperationRequests::default(), None).0,
            [2]
        );
    }

    #[test]
    fn prefers_the_requested_of_two_unresponsive_nodes() {
        let hang = [2, 3].map(DownNode::of);
        let restarted = |operations| planned(&hang, operations, None).0;
        assert_eq!(restarted(requested([3])), [3]);
        assert_eq!(
            restarted(requested([2, 3])),
            [2],
            "the lock is for one node"
        );
        assert_eq!(restarted(OperationRequests::default()), [0; 0]);
    }
}
