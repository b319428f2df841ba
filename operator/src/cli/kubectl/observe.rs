//! A look at a running cluster from outside: its objects by the API server, its nodes through it.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::ListParams;
use kv_ring::NodeId;

use super::Error;
use super::forward::Forward;
use super::reach::Server;
use crate::admin_client::dial::Transport;
use crate::admin_client::{AdminClients, ObserveNodes, Targets};
use crate::cli::commands::Seen;
use crate::crd::KvCluster;
use crate::error_chain::chain;
use crate::metrics::Metrics;
use crate::model::validate::validate;
use crate::model::{Inventory, NodeObject, Phase};
use crate::platform::kubernetes::api::{Kind, Reader};
use crate::platform::kubernetes::desired::{Desired, NodeDefaults};
use crate::platform::kubernetes::identity::IdentitySecret;
use crate::platform::kubernetes::{Cache, Caches, DEFAULTS, Observer, names, pod_state};

/// How many nodes are asked, besides the leader of the metadata, where any of them will do: all know the cluster.
pub const ANY: usize = 3;
/// Where it counts what each says of its disk, all are. The clients ask some at a time.
pub const ALL: usize = usize::MAX;

/// Looks at a cluster, and asks so many of its nodes.
pub async fn observe(server: &Server, object: &KvCluster, asked_max: usize) -> Result<Seen, Error> {
    let name = object.name_any();
    let kept = identity(server, object).await?;
    let certificates = kept.operator();
    let (stateful_sets, pods, volumes) = tokio::try_join!(
        stored(server, "statefulsets.apps", &name),
        stored::<Pod>(server, "pods", &name),
        stored(server, "persistentvolumeclaims", &name),
    )?;
    let ready: BTreeSet<String> = { pods.iter() }
        .filter(|pod| pod_state::is_ready(pod))
        .map(ResourceExt::name_any)
        .collect();
    let caches = Caches {
        stateful_sets: Cache::of(stateful_sets),
        pods: Cache::of(pods),
        volumes: Cache::of(volumes),
        // Nobody asks for those who only looks.
        services: Cache::of([]),
        budgets: Cache::of([]),
    };
    let reader = Reader::new(server.client.clone(), &server.namespace, Metrics::default());
    let cluster = validate(object, DEFAULTS).map_err(crate::cli::commands::Error::from)?;
    let desired = Desired::new(&cluster, &NodeDefaults::default());
    let inventory = Observer::with_identity(caches, reader, desired, kept).inventory();
    let forward = Forward::new(server.api());
    let mut clients =
        AdminClients::forwarded(certificates, Transport::Over(Arc::new(forward.clone())));
    let mut targets = targets(&inventory, &ready, asked_max);
    let mut view = clients.observe(&targets).await;
    // It alone knows how the groups are.
    let leader = view.cluster.as_ref().map(|known| NodeId(known.meta_leader));
    let leader = leader.and_then(|id| inventory.nodes.get(&id));
    if let Some(leader) = leader.filter(|node| is_running(node))
        && !targets.addresses.contains_key(&leader.id)
    {
        let address = leader.addresses.peer.clone();
        targets.addresses.insert(leader.id, address);
        view = clients.observe(&targets).await;
    }
    let mut advice = "see `kubectl ringkv status`, and whether its pods are Ready".to_owned();
    if let Some(failure) = forward.failure().filter(|_| view.nodes.is_empty()) {
        // Older API servers ask for the one, newer ones for both.
        match server.refused("get and create", "pods/portforward", failure) {
            error @ Error::Forbidden { .. } => return Err(error),
            error => advice = format!("{advice}; {}", chain(&error)),
        }
    }
    Ok(Seen {
        place: format!("{name} in namespace {}", server.namespace),
        advice,
        inventory,
        view,
        clients,
    })
}

/// The identity of the cluster, with the operator's certificate.
async fn identity(server: &Server, object: &KvCluster) -> Result<IdentitySecret, Error> {
    let (name, secret) = (object.name_any(), names::identity(&object.name_any()));
    let api = server.api::<Secret>();
    let resource = format!("secrets/{secret}");
    let found = server.call("get", resource, api.get_opt(&secret)).await?;
    let Some(found) = found else {
        return Err(Error::NotMade { name, secret });
    };
    let kept = IdentitySecret::read(found)?;
    if Some(&kept.owner_uid) != object.metadata.uid.as_ref() {
        return Err(Error::Orphaned {
            name,
            secret,
            found: kept.file.cluster_id,
        });
    }
    Ok(kept)
}

/// All objects of a kind that belong to the cluster.
pub async fn stored<K: Kind>(
    server: &Server,
    resource: &str,
    cluster: &str,
) -> Result<Vec<K>, Error> {
    let api = server.api::<K>();
    let ours = ListParams::default().labels(&format!("{}={cluster}", names::CLUSTER));
    let list = server.call("list", resource, api.list(&ours)).await?;
    Ok(list.items)
}

/// Whom to ask: nodes that run, at most so many, those whose pods are ready first.
fn targets(inventory: &Inventory, ready: &BTreeSet<String>, asked_max: usize) -> Targets {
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
            .take(asked_max)
            .map(|node| (node.id, node.addresses.peer.clone()))
            .collect(),
    }
}

fn is_running(node: &NodeObject) -> bool {
    node.phase == Phase::Running
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Addresses, Disk};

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
            trouble: None,
            is_retired: false,
        };
        (NodeId(id), object)
    }

    #[test]
    fn few_are_asked_and_who_is_ready_first_unless_all_count() {
        let nodes = (1..=7).map(|id| node(id, Phase::Running));
        let mut inventory = Inventory {
            nodes: nodes.collect(),
            ..Inventory::default()
        };
        inventory.nodes.extend([node(6, Phase::Absent)]);
        let ready = ["rides-5-0", "rides-6-0", "rides-7-0"].map(String::from);
        let ready = ready.into();
        let all = targets(&inventory, &ready, ALL).addresses;
        assert_eq!(all.len(), 6, "all that run");
        let asked = targets(&inventory, &ready, ANY).addresses;
        let ids: Vec<u64> = asked.keys().map(|id| id.0).collect();
        assert_eq!(ids, [1, 5, 7]);
        assert_eq!(
            asked[&NodeId(5)],
            Addresses::clone(&inventory.nodes[&NodeId(5)].addresses).peer
        );
    }
}
