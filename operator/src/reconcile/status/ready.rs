//! The `Ready` condition.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kv_proto::admin::Node;
use kv_ring::NodeId;

use super::inputs::{Facts, Inputs, names_of};
use crate::crd::condition::{self, ConditionType, ConditionUpdate, Reason};
use crate::crd::{NodeState, NodeStatus};
use crate::plural::plural;
use crate::reconcile::apply::DryRun;

pub fn ready(inputs: &Inputs<'_>, facts: &Facts<'_>) -> ConditionUpdate {
    use ConditionType::Ready;
    let view = inputs.observed.view();
    let identity = inputs.observed.inventory().identity.as_ref();
    let all_down = facts.nodes.iter().all(|node| node.state == NodeState::Down);
    let leaderless: u64 = view
        .nodes
        .values()
        .filter_map(|node| node.status.as_ref())
        .map(|status| status.leaderless)
        .max()
        .unwrap_or(0);
    let joined = view.nodes.values().any(|node| node.identity.joined);
    if inputs.plan.get().blocked.is_some() {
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
    if facts.up < needed || facts.up == 0 || (!has_metadata && facts.up < facts.desired) {
        let of = if has_metadata { needed } else { facts.desired };
        return ConditionUpdate::no(
            Ready,
            Reason::NodesNotUp,
            format!("{} of {} up", facts.up, plural(of, "node is", "nodes are")),
        );
    }
    let missed = &inputs.plan.get().missed;
    if !missed.is_empty() {
        let message = format!(
            "partitions have no quorum without {}, which was marked failed; see the Degraded \
             condition",
            names_of(&inputs.observed.inventory().nodes, missed)
        );
        return ConditionUpdate::no(Ready, Reason::Leaderless, message);
    }
    if leaderless > 0
        || view
            .cluster
            .as_ref()
            .is_none_or(|cluster| cluster.meta_leader == 0)
    {
        let message = if leaderless > 0 {
            plural(leaderless, "partition has", "partitions have") + " no leader"
        } else {
            "the cluster metadata has no leader".to_owned()
        };
        return ConditionUpdate::no(Ready, Reason::Leaderless, message);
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

/// Keeps `Ready` from becoming true until the Service routes to every node that is up, because a
/// client that waits for the condition uses the Service next. Once the cluster is ready, the
/// readiness probes no longer affect the condition.
pub fn with_pod_readiness(
    inputs: &Inputs<'_>,
    ready: ConditionUpdate,
    before: &[Condition],
) -> ConditionUpdate {
    let Some(resources) = &inputs.observed.inventory().resources else {
        return ready;
    };
    if !ready.holds || condition::holds(before, ConditionType::Ready) {
        return ready;
    }
    // Other members do not count: their pods may be on a Kubernetes node that no longer exists.
    let known = inputs.observed.view().cluster.iter();
    let members = known.flat_map(|known| &known.nodes);
    let up = members.filter(|member| member.state == "Up");
    let is_ready = |member: &&Node| resources.ready_pods.contains(&NodeId(member.id));
    let (ready_pods, pods) = (up.clone().filter(is_ready).count(), up.count());
    if ready_pods == pods {
        return ready;
    }
    let pods = plural(pods, "pod is", "pods are");
    let message = format!("{ready_pods} of {pods} ready");
    ConditionUpdate::no(ConditionType::Ready, Reason::NodesNotUp, message)
}
