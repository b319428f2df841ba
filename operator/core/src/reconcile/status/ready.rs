//! The `Ready` condition. It is true while every partition has a quorum and a leader. To become
//! true, it also waits for nodes that have just started.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kv_crd::condition::{self, ConditionType, ConditionUpdate, Reason};
use kv_crd::{NodeState, NodeStatus};
use kv_proto::admin::{MembershipState, Node};
use kv_ring::NodeId;

use super::inputs::{Facts, Inputs, keep, names_of};
use crate::model::ServiceProblem;
use crate::plural::plural;
use crate::reconcile::apply::DryRun;

/// How long a new process may take to learn the leaders of its partitions.
const STARTUP: Duration = Duration::from_secs(15);

pub fn ready(inputs: &Inputs<'_>, facts: &Facts<'_>, before: &[Condition]) -> ConditionUpdate {
    use ConditionType::Ready;
    let view = inputs.observed.view();
    let identity = inputs.observed.inventory().identity.as_ref();
    let all_down = facts.nodes.iter().all(|node| node.state == NodeState::Down);
    let was_ready = condition::holds(before, Ready);
    let leaderless = leaderless(inputs, facts, was_ready);
    let joined = view.nodes.values().any(|node| node.identity.joined);
    if inputs.plan.nodes().blocked.is_some() {
        return ConditionUpdate::no(
            Ready,
            Reason::Blocked,
            "no nodes are started; see the Degraded and DataLost conditions",
        );
    }
    if inputs.applied.dry_run() == Some(DryRun::WithoutOperator)
        && all_down
        && !facts.nodes.is_empty()
    {
        return ConditionUpdate::no(Ready, Reason::Stopped, "no nodes are running");
    }
    if !joined && !identity.is_some_and(|identity| identity.is_formed) {
        return ConditionUpdate::no(
            Ready,
            Reason::NotBootstrapped,
            "the cluster has not been bootstrapped yet",
        );
    }
    // Readiness does not depend on nodes that are joining, draining or removed.
    let is_needed = |node: &&NodeStatus| match node.state {
        NodeState::Joining | NodeState::Draining | NodeState::Removed => false,
        _ => inputs.holds_data(node.id),
    };
    let needed = facts.nodes.iter().filter(is_needed).count();
    let has_metadata = view
        .cluster
        .as_ref()
        .is_some_and(|known| !known.nodes.is_empty());
    let lacks_nodes =
        facts.up < needed || facts.up == 0 || (!has_metadata && facts.up < facts.desired);
    let of = if has_metadata { needed } else { facts.desired };
    let up = format!("{} of {} up", facts.up, plural(of, "node is", "nodes are"));
    // The election after a node's failure may have made the condition false for a moment.
    let may_lack_nodes = was_ready || has_no_new_process(inputs);
    if lacks_nodes && !(may_lack_nodes && keeps_quorum(inputs, facts)) {
        return ConditionUpdate::no(Ready, Reason::NodesNotUp, up);
    }
    let missed = &inputs.plan.nodes().missed;
    if !missed.is_empty() {
        let message = format!(
            "partitions have no quorum without {}, which was marked failed; see the Degraded \
             condition",
            names_of(&inputs.observed.inventory().nodes, missed)
        );
        return ConditionUpdate::no(Ready, Reason::Leaderless, message);
    }
    // A node that restarts transfers the leadership of the metadata, which delays no request.
    let is_transfer = was_ready && !inputs.restarting().is_empty();
    let lacks_metadata_leader = view
        .cluster
        .as_ref()
        .is_none_or(|known| known.meta_leader == 0);
    if leaderless > 0 || (lacks_metadata_leader && !is_transfer) {
        let message = if leaderless > 0 {
            plural(leaderless, "partition has", "partitions have") + " no leader"
        } else {
            "the cluster metadata has no leader".to_owned()
        };
        return ConditionUpdate::no(Ready, Reason::Leaderless, message);
    }
    if lacks_nodes {
        let message = format!("{up}, and every partition has a quorum");
        return ConditionUpdate::yes(Ready, Reason::QuorumAvailable, message);
    }
    ConditionUpdate::yes(
        Ready,
        Reason::Serving,
        format!(
            "{} up and every partition has a leader",
            plural(facts.serving, "node is", "nodes are")
        ),
    )
}

/// Whether processes run, and all of them have had the time to start.
fn has_no_new_process(inputs: &Inputs<'_>) -> bool {
    let nodes = inputs.observed.inventory().nodes.values();
    let shortest = nodes.filter_map(|node| node.runs_for).min();
    shortest.is_some_and(|uptime| uptime >= STARTUP)
}

/// Whether every partition has a quorum without the nodes that are not serving, wherever its
/// replicas are: too few of those nodes are down, or too few of their zones, to hold a majority.
/// Nodes that share the restart lock have passed the quorum check together.
fn keeps_quorum(inputs: &Inputs<'_>, facts: &Facts<'_>) -> bool {
    let Some(known) = &inputs.observed.view().cluster else {
        return false;
    };
    let replicas = usize::try_from(known.replication_factor).unwrap_or(0);
    let tolerated = replicas.saturating_sub(1) / 2;
    let serves = |member: &&Node| {
        let node = facts.nodes.iter().find(|node| node.id == member.id);
        node.is_some_and(|node| is_serving(node.state))
    };
    let holders = known.nodes.iter().filter(|member| {
        member.state() != MembershipState::Removed
            && (member.replicas > 0 || inputs.holds_data(member.id))
    });
    let down: Vec<&Node> = holders.clone().filter(|member| !serves(member)).collect();
    let zones: BTreeSet<&String> = holders.map(|member| &member.zone).collect();
    let zones_down: BTreeSet<&String> = down.iter().map(|member| &member.zone).collect();
    let spans_zones = zones.len() >= replicas && zones_down.len() <= tolerated;
    let restarting = inputs.restarting();
    let share_lock = tolerated > 0 && down.iter().all(|member| restarting.contains(&member.id));
    !zones.is_empty() && (down.len() <= tolerated || spans_zones || share_lock)
}

const fn is_serving(state: NodeState) -> bool {
    matches!(
        state,
        NodeState::Up | NodeState::Joining | NodeState::Draining
    )
}

/// Returns the highest number of partitions without a leader that a node reports. In a cluster that
/// was ready, a node that is starting or stopping does not count: it may not know leaders that
/// exist, and the other replicas report a partition that really has none.
fn leaderless(inputs: &Inputs<'_>, facts: &Facts<'_>, was_ready: bool) -> u64 {
    let observed = inputs.observed;
    let is_settled = |node: &NodeStatus| {
        let object = observed.inventory().nodes.get(&NodeId(node.id));
        let uptime = object.and_then(|object| object.runs_for);
        is_serving(node.state)
            && !inputs.restarting().contains(&node.id)
            && uptime.is_none_or(|uptime| uptime >= STARTUP)
    };
    let nodes = facts
        .nodes
        .iter()
        .filter(|node| !was_ready || is_settled(node));
    let reports =
        nodes.filter_map(|node| observed.view().nodes.get(&NodeId(node.id))?.status.as_ref());
    reports.map(|status| status.leaderless).max().unwrap_or(0)
}

/// Keeps `Ready` from becoming true until the Service routes to every node that is up, because a
/// client that waits for the condition uses the Service next. After a restart, the same holds
/// for the reason `Serving`. From then on, the readiness probes no longer affect the condition.
pub fn with_pod_readiness(
    inputs: &Inputs<'_>,
    ready: ConditionUpdate,
    before: &[Condition],
) -> ConditionUpdate {
    let Some(resources) = &inputs.observed.inventory().resources else {
        return ready;
    };
    let was_serving = keep(before, ConditionType::Ready, &[Reason::Serving]).is_some();
    let was_ready = condition::holds(before, ConditionType::Ready);
    if !ready.holds || was_serving || (was_ready && ready.reason != Reason::Serving) {
        return ready;
    }
    // Other members do not count: their pods may be on a Kubernetes node that no longer exists.
    let known = inputs.observed.view().cluster.iter();
    let members = known.flat_map(|known| &known.nodes);
    let up = members.filter(|member| member.state() == MembershipState::Up);
    let is_ready = |member: &&Node| resources.ready_pods.contains(&NodeId(member.id));
    let (ready_pods, pods) = (up.clone().filter(is_ready).count(), up.count());
    if ready_pods == pods {
        return ready;
    }
    let pods = plural(pods, "pod is", "pods are");
    let message = format!("{ready_pods} of {pods} ready");
    if was_ready {
        return ConditionUpdate::yes(ConditionType::Ready, Reason::QuorumAvailable, message);
    }
    ConditionUpdate::no(ConditionType::Ready, Reason::NodesNotUp, message)
}

/// Makes the condition false while clients cannot reach the serving nodes through the Service.
pub fn with_service(inputs: &Inputs<'_>, ready: ConditionUpdate) -> ConditionUpdate {
    let resources = inputs.observed.inventory().resources.as_ref();
    let Some(resources) = resources.filter(|_| ready.holds) else {
        return ready;
    };
    let name = &inputs.cluster.name;
    let message = if resources.service_problem == Some(ServiceProblem::Missing) {
        let cause = match inputs.applied.rejected_write() {
            Some(rejection) => rejection,
            None if inputs.cluster.is_paused => "remove spec.paused to recreate it",
            None => "the operator is creating it",
        };
        format!("clients cannot connect, because the cluster has no Service {name}; {cause}")
    } else if resources.ready_pods.is_empty() {
        format!(
            "clients cannot connect, because no pod behind the Service {name} is ready; check the \
             readiness probes with `kubectl describe pod`"
        )
    } else {
        return ready;
    };
    ConditionUpdate::no(ConditionType::Ready, Reason::ServiceUnavailable, message)
}
