//! The entries of `status.nodes` and their endpoints.

use kv_crd::{Endpoint, KvClusterStatus, NodeState, NodeStatus};
use kv_proto::admin::{MembershipState, Node};
use kv_ring::NodeId;

use crate::model::access::scheme;
use crate::model::{NodeObject, NodeView, Phase};
use crate::plan::space;
use crate::reconcile::observe::Observed;

pub fn node_status(node: &NodeObject, observed: &Observed, before: &KvClusterStatus) -> NodeStatus {
    let response = observed.view().nodes.get(&node.id);
    let before = before.nodes.iter().find(|before| before.id == node.id.0);
    let load = response.and_then(|response| response.status.as_ref());
    let members = observed
        .view()
        .cluster
        .iter()
        .flat_map(|cluster| &cluster.nodes);
    let member = { members }.find(|member| member.id == node.id.0);
    let share = member.map(|member| round(member.share));
    NodeStatus {
        name: node.name.clone(),
        id: node.id.0,
        zone: node.zone.clone(),
        state: in_the_cluster(state(node, response, before), member),
        version: response
            .map(|response| response.identity.version.clone())
            .filter(|version| !version.is_empty())
            .or_else(|| before.and_then(|before| before.version.clone())),
        endpoint: (!node.addresses.dynamo.is_empty())
            .then(|| url(observed, &node.addresses.dynamo)),
        share: share.or(before.map(|before| before.share)).unwrap_or(0.0),
        leaders: load.map_or(0, |load| load.leaders),
        partitions: load
            .map(|load| load.partitions)
            .or(before.map(|before| before.partitions))
            .unwrap_or(0),
        replica_limit: member
            .map(|member| member.replicas_max)
            .filter(|&limit| limit > 0)
            .or(before.and_then(|before| before.replica_limit)),
        disk_used_percent: {
            let previous = before.and_then(|before| before.disk_used_percent);
            load.map_or(previous, |load| space::used_percent(load, previous))
        },
        pid: node.pid,
    }
}

fn state(node: &NodeObject, response: Option<&NodeView>, before: Option<&NodeStatus>) -> NodeState {
    match node.phase {
        Phase::Absent => NodeState::Down,
        Phase::Terminating => match before.map(|before| before.state) {
            // A pod on an unreachable Kubernetes node may not be stopping at all.
            Some(was @ (NodeState::Unresponsive | NodeState::Unknown)) if response.is_none() => was,
            _ => NodeState::Stopping,
        },
        Phase::Unknown => NodeState::Unknown,
        Phase::Starting => NodeState::Starting,
        Phase::Running => {
            let was_up = before.is_some_and(|before| {
                before.pid == node.pid
                    && matches!(
                        before.state,
                        NodeState::Up
                            | NodeState::Joining
                            | NodeState::Draining
                            | NodeState::Unresponsive
                            | NodeState::Unhealthy
                    )
            });
            let is_ready = response
                .map(|response| response.status.as_ref().is_some_and(|status| status.ready));
            let status = response.and_then(|response| response.status.as_ref());
            let is_unhealthy = status.is_some_and(|status| !status.symptom.is_empty());
            match (response.map(|response| response.identity.joined), is_ready) {
                (Some(true), _) if is_unhealthy => NodeState::Unhealthy,
                (Some(true), Some(true)) => NodeState::Up,
                (None, _) if was_up => NodeState::Unresponsive,
                _ => NodeState::Starting,
            }
        }
    }
}

/// Refines a node's state with its membership state in the metadata.
fn in_the_cluster(state: NodeState, member: Option<&Node>) -> NodeState {
    match member {
        Some(member) if member.state() == MembershipState::Removed => NodeState::Removed,
        Some(member) if member.state() == MembershipState::Unspecified => NodeState::Unknown,
        Some(member) if state == NodeState::Up && member.state() == MembershipState::Draining => {
            NodeState::Draining
        }
        Some(member) if state == NodeState::Up && member.tokens.is_empty() => NodeState::Joining,
        _ => state,
    }
}

pub fn endpoints(node: &NodeStatus, observed: &Observed) -> Vec<Endpoint> {
    let Some(object) = observed.inventory().nodes.get(&NodeId(node.id)) else {
        return Vec::new();
    };
    let services = [
        ("dynamodb", &object.addresses.dynamo),
        ("grpc", &object.addresses.kv),
    ];
    services
        .into_iter()
        .filter(|(_, address)| !address.is_empty())
        .map(|(name, address)| Endpoint {
            name: name.into(),
            node: node.name.clone(),
            url: url(observed, address),
        })
        .collect()
}

fn url(observed: &Observed, address: &str) -> String {
    let scheme = scheme(observed.inventory().access.has_tls);
    format!("{scheme}://{address}")
}

/// Rounds to four decimals. Further digits change constantly and would cause status writes.
fn round(share: f64) -> f64 {
    (share * 1e4).round() / 1e4
}
