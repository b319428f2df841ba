//! Observes a cluster from outside Kubernetes: reads its objects from the API server, and queries
//! its nodes through port-forwards.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::ListParams;
use kv_crd::KvCluster;
use kv_operator_core::admin_client::dial::Transport;
use kv_operator_core::admin_client::{AdminClients, ObserveNodes, Targets};
use kv_operator_core::error_chain::chain;
use kv_operator_core::metrics::Metrics;
use kv_operator_core::model::validate::validate;
use kv_operator_core::model::{Inventory, NodeObject, Phase};
use kv_operator_core::platform::kubernetes::api::{ApiObject, Reader};
use kv_operator_core::platform::kubernetes::desired::{Desired, NodeDefaults};
use kv_operator_core::platform::kubernetes::identity::IdentitySecret;
use kv_operator_core::platform::kubernetes::{Cache, Caches, DEFAULTS, Observer, names, pod_state};
use kv_ring::NodeId;

use super::Error;
use super::forward::Forward;
use super::server::Server;
use crate::commands::ObservedCluster;

/// The number of nodes to query, besides the metadata leader, when only the cluster metadata is
/// needed. Every node has it.
pub const ANY: usize = 3;
/// Query all nodes, for commands that need each node's disk usage. The clients limit concurrency.
pub const ALL: usize = usize::MAX;

/// Observes a cluster by querying up to `nodes_max` nodes, plus the metadata leader.
pub async fn observe(
    server: &Server,
    object: &KvCluster,
    nodes_max: usize,
) -> Result<ObservedCluster, Error> {
    let name = object.name_any();
    let stored = identity(server, object).await?;
    let certificates = stored.operator();
    let (stateful_sets, pods, volumes) = tokio::try_join!(
        list_owned(server, "statefulsets.apps", &name),
        list_owned::<Pod>(server, "pods", &name),
        list_owned(server, "persistentvolumeclaims", &name),
    )?;
    let ready: BTreeSet<String> = { pods.iter() }
        .filter(|pod| pod_state::is_ready(pod))
        .map(ResourceExt::name_any)
        .collect();
    let caches = Caches {
        stateful_sets: Cache::of(stateful_sets),
        pods: Cache::of(pods),
        volumes: Cache::of(volumes),
        // No command uses Services or disruption budgets.
        services: Cache::of([]),
        budgets: Cache::of([]),
    };
    let reader = Reader::new(server.client.clone(), &server.namespace, Metrics::default());
    let cluster = validate(object, DEFAULTS).map_err(crate::commands::Error::from)?;
    let desired = Desired::new(&cluster, &NodeDefaults::default());
    let inventory = Observer::with_identity(caches, reader, desired, stored).inventory();
    let forward = Forward::new(server.api());
    let mut clients =
        AdminClients::forwarded(certificates, Transport::Over(Arc::new(forward.clone())));
    let mut targets = targets(&inventory, &ready, nodes_max);
    let mut view = clients.observe(&targets).await;
    // Only the metadata leader knows the health of the partitions.
    let leader = view.cluster.as_ref().map(|known| NodeId(known.meta_leader));
    let leader = leader.and_then(|id| inventory.nodes.get(&id));
    if let Some(leader) = leader.filter(|node| is_running(node))
        && !targets.addresses.contains_key(&leader.id)
    {
        let address = leader.addresses.peer.clone();
        targets.addresses.insert(leader.id, address);
        view = clients.observe(&targets).await;
    }
    let mut advice = "run `kubectl ringkv status` and check that the pods are Ready".to_owned();
    if let Some(failure) = forward.failure().filter(|_| view.nodes.is_empty()) {
        // Older API servers require one of these verbs, and newer ones require both.
        match server.api_error("get and create", "pods/portforward", failure) {
            error @ Error::Forbidden { .. } => return Err(error),
            error => advice = format!("{advice}; {}", chain(&error)),
        }
    }
    Ok(ObservedCluster {
        location: format!("{name} in namespace {}", server.namespace),
        advice,
        inventory,
        view,
        clients,
    })
}

/// Reads the cluster's identity Secret, which contains the operator's certificate.
pub async fn identity(server: &Server, object: &KvCluster) -> Result<IdentitySecret, Error> {
    let name = object.name_any();
    let stored = identity_of_any_owner(server, &name).await?;
    if Some(&stored.owner_uid) != object.metadata.uid.as_ref() {
        return Err(Error::Orphaned {
            secret: names::identity(&name),
            name,
            found: stored.file.cluster_id,
        });
    }
    Ok(stored)
}

/// Like [`identity`], but also accepts the Secret of an earlier cluster with this name.
pub async fn identity_of_any_owner(server: &Server, name: &str) -> Result<IdentitySecret, Error> {
    let secret = names::identity(name);
    let api = server.api::<Secret>();
    let resource = format!("secrets/{secret}");
    let found = server.call("get", resource, api.get_opt(&secret)).await?;
    let Some(found) = found else {
        let name = name.to_owned();
        return Err(Error::NotCreated { name, secret });
    };
    Ok(IdentitySecret::read(found)?)
}

/// Lists the objects of one kind that belong to the cluster.
pub async fn list_owned<K: ApiObject>(
    server: &Server,
    resource: &str,
    cluster: &str,
) -> Result<Vec<K>, Error> {
    let api = server.api::<K>();
    let ours = ListParams::default().labels(&format!("{}={cluster}", names::CLUSTER));
    let list = server.call("list", resource, api.list(&ours)).await?;
    Ok(list.items)
}

/// Selects up to `nodes_max` running nodes to query, preferring those whose pods are ready.
fn targets(inventory: &Inventory, ready: &BTreeSet<String>, nodes_max: usize) -> Targets {
    let running = inventory.nodes.values().filter(|node| is_running(node));
    let mut nodes: Vec<&NodeObject> = running.collect();
    nodes.sort_by_key(|node| (!ready.contains(&names::pod(&node.name)), node.id));
    let identity = inventory.identity.as_ref();
    Targets {
        cluster_id: identity
            .map(|identity| identity.cluster_id.clone())
            .unwrap_or_default(),
        addresses: nodes
            .into_iter()
            .take(nodes_max)
            .map(|node| (node.id, node.addresses.peer.clone()))
            .collect(),
        has_regions: false,
    }
}

fn is_running(node: &NodeObject) -> bool {
    node.phase == Phase::Running
}

#[cfg(test)]
mod tests {
    use kv_operator_core::model::{Addresses, Disk};

    use super::*;

    fn node(id: u64, phase: Phase) -> (NodeId, NodeObject) {
        let name = format!("rides-{id}");
        let object = NodeObject {
            id: NodeId(id),
            addresses: names::addresses("there", "rides", &name),
            name,
            zone: "a".into(),
            group: "default".into(),
            started_revision: None,
            host: String::new(),
            phase,
            disk: Disk::Used,
            pid: None,
            runs_for: None,
            not_running_reason: None,
            is_retired: false,
        };
        (NodeId(id), object)
    }

    #[test]
    fn limits_targets_and_prefers_ready_pods() {
        let nodes = (1..=7).map(|id| node(id, Phase::Running));
        let mut inventory = Inventory {
            nodes: nodes.collect(),
            ..Inventory::default()
        };
        inventory.nodes.extend([node(6, Phase::Absent)]);
        let ready = ["rides-5-0", "rides-6-0", "rides-7-0"].map(String::from);
        let ready = ready.into();
        let all = targets(&inventory, &ready, ALL).addresses;
        assert_eq!(all.len(), 6, "all running nodes");
        let queried = targets(&inventory, &ready, ANY).addresses;
        let ids: Vec<u64> = queried.keys().map(|id| id.0).collect();
        assert_eq!(ids, [1, 5, 7]);
        assert_eq!(
            queried[&NodeId(5)],
            Addresses::clone(&inventory.nodes[&NodeId(5)].addresses).peer
        );
    }
}
