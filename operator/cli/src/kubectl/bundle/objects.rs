//! Lists the Kubernetes objects of a cluster and of its operator. They are read as plain JSON, so
//! that an invalid spec or an unknown field hides nothing.

use std::cell::RefCell;
use std::collections::BTreeSet;

use kube::api::ListParams;
use kube::core::Request;
use kv_operator_core::error_chain::chain;
use kv_operator_core::platform::kubernetes::names;
use serde_json::{Value, json};

use super::archive::{Archive, Entry};
use super::pods::Pod;
use super::{Error, Server, redact, run_steps};

/// The number of objects per response.
const PAGE_OBJECTS: u32 = 200;
/// The maximum size of the objects of one kind.
const FILE_BYTES_MAX: usize = 32 << 20;
/// Selects the objects of the Helm chart.
const OPERATOR_SELECTOR: &str = "app.kubernetes.io/name=ringkv-operator";
/// The namespace in which the documentation installs the operator.
const OPERATOR_NAMESPACE: &str = "ringkv-system";

/// A kind of object: its API version, its name, and its name in URLs.
#[derive(Clone, Copy)]
struct Kind(&'static str, &'static str, &'static str);

const RINGKV: &str = "ringkv.dev/v1alpha1";
const CLUSTER: Kind = Kind(RINGKV, "KvCluster", "kvclusters");
const DEPLOYMENT: Kind = Kind("apps/v1", "Deployment", "deployments");
const POD: Kind = Kind("v1", "Pod", "pods");
const SECRET: Kind = Kind("v1", "Secret", "secrets");
const EVENT: Kind = Kind("v1", "Event", "events");
const LEASE: Kind = Kind("coordination.k8s.io/v1", "Lease", "leases");
const NODE: Kind = Kind("v1", "Node", "nodes");
const VOLUME: Kind = Kind("v1", "PersistentVolume", "persistentvolumes");
const STORAGE_CLASS: Kind = Kind("storage.k8s.io/v1", "StorageClass", "storageclasses");

/// The kinds that refer to a cluster with `spec.clusterName`.
const REFERRING: [Kind; 7] = [
    Kind(RINGKV, "KvAccessKey", "kvaccesskeys"),
    Kind(RINGKV, "KvBackup", "kvbackups"),
    Kind(RINGKV, "KvBackupSchedule", "kvbackupschedules"),
    Kind(RINGKV, "KvCache", "kvcaches"),
    Kind(RINGKV, "KvPipeline", "kvpipelines"),
    Kind(RINGKV, "KvRestore", "kvrestores"),
    Kind(RINGKV, "KvTable", "kvtables"),
];
/// The kinds that both a cluster and the operator have, and that labels select.
const WORKLOAD: [Kind; 6] = [
    DEPLOYMENT,
    Kind("apps/v1", "ReplicaSet", "replicasets"),
    POD,
    Kind("v1", "Service", "services"),
    Kind("discovery.k8s.io/v1", "EndpointSlice", "endpointslices"),
    Kind("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets"),
];
/// The kinds that only a cluster has, and that labels select.
const STATEFUL: [Kind; 3] = [
    Kind("apps/v1", "StatefulSet", "statefulsets"),
    Kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims"),
    SECRET,
];
/// The kinds that restrict all pods of a namespace.
const POLICIES: [Kind; 3] = [
    Kind("v1", "LimitRange", "limitranges"),
    Kind("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies"),
    Kind("v1", "ResourceQuota", "resourcequotas"),
];

/// The label selectors that select all objects.
const ALL: &[String] = &[String::new()];

/// The objects of one namespace, or those without a namespace.
pub struct Scope {
    server: Server,
    is_namespaced: bool,
    /// The directory in the archive.
    directory: String,
    /// The kind and the name of each object that has been collected.
    collected: RefCell<BTreeSet<(String, String)>>,
    pods: RefCell<Vec<Pod>>,
}

impl Scope {
    fn new(server: &Server, namespace: Option<&str>, directory: String) -> Self {
        let mut server = server.clone();
        if let Some(namespace) = namespace {
            namespace.clone_into(&mut server.namespace);
        }
        Self {
            server,
            is_namespaced: namespace.is_some(),
            directory,
            collected: RefCell::default(),
            pods: RefCell::default(),
        }
    }

    /// Returns the pods that have been collected.
    pub fn pods(&self) -> Vec<Pod> {
        self.pods.borrow().clone()
    }

    fn has(&self, kind: &str, name: &Value) -> bool {
        let key = (kind.to_owned(), text(name).to_owned());
        self.collected.borrow().contains(&key)
    }

    fn names(&self, kind: &str) -> Vec<String> {
        let collected = self.collected.borrow();
        let of_kind = collected.iter().filter(|(other, _)| other == kind);
        of_kind.map(|(_, name)| name.clone()).collect()
    }

    /// Passes each object that matches the label selector to `visit`, until that fails.
    async fn list(
        &self,
        Kind(version, kind, plural): Kind,
        selector: &str,
        mut visit: impl FnMut(Value) -> Result<(), String>,
    ) -> Result<(), String> {
        let (mut url, resource) = match version.split_once('/') {
            Some((group, _)) => (format!("/apis/{version}"), format!("{plural}.{group}")),
            None => (format!("/api/{version}"), plural.to_owned()),
        };
        if self.is_namespaced {
            url = format!("{url}/namespaces/{}", self.server.namespace);
        }
        let requests = Request::new(format!("{url}/{plural}"));
        let mut params = ListParams::default().limit(PAGE_OBJECTS);
        params.label_selector = (!selector.is_empty()).then(|| selector.to_owned());
        loop {
            // The API server need not even send the contents of a Secret.
            let request = if kind == SECRET.1 {
                requests.list_metadata(&params)
            } else {
                requests.list(&params)
            };
            let request = request.map_err(|error| chain(&error))?;
            let response = self.server.client.request::<Value>(request);
            let mut page = match self.server.call("list", &resource, response).await {
                Ok(page) => page,
                Err(Error::Forbidden { .. }) if !self.is_namespaced => {
                    return Err(format!("no permission to list {resource} cluster-wide"));
                }
                Err(error) => return Err(chain(&error)),
            };
            let items = page.get_mut("items").and_then(Value::as_array_mut);
            for mut object in items.map(std::mem::take).unwrap_or_default() {
                if kind == SECRET.1 {
                    object = json!({"metadata": object["metadata"]});
                }
                // The items of a list lack these fields.
                if let Some(fields) = object.as_object_mut() {
                    fields.insert("apiVersion".to_owned(), version.into());
                    fields.insert("kind".to_owned(), kind.into());
                }
                visit(object)?;
            }
            match text(&page["metadata"]["continue"]) {
                "" => return Ok(()),
                token => params.continue_token = Some(token.to_owned()),
            }
        }
    }

    /// Collects the objects that match one of the label selectors and that `is_wanted` accepts.
    async fn collect(
        &self,
        kind: Kind,
        selectors: &[String],
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Vec<Entry> {
        let mut yaml = String::new();
        let mut add = |mut object: Value| {
            let name = text(&object["metadata"]["name"]).to_owned();
            let key = (kind.1.to_owned(), name);
            // Several selectors can match one object.
            if !is_wanted(&object) || !self.collected.borrow_mut().insert(key) {
                return Ok(());
            }
            if kind.1 == POD.1 {
                let pod = Pod::new(&self.server, &self.directory, &object);
                self.pods.borrow_mut().push(pod);
            }
            if yaml.len() > FILE_BYTES_MAX {
                return Err(format!("cut off after {} MiB", FILE_BYTES_MAX >> 20));
            }
            redact::object(&mut object);
            yaml.push_str("---\n");
            yaml.push_str(&serde_yaml::to_string(&object).map_err(|error| chain(&error))?);
            Ok(())
        };
        let path = format!("{}/{}.yaml", self.directory, kind.2);
        let mut entries = Vec::new();
        for selector in selectors {
            if let Err(cause) = self.list(kind, selector, &mut add).await {
                entries.push(Entry::failure(&path, cause));
                break;
            }
        }
        if !yaml.is_empty() {
            entries.push(Entry::file(path, yaml));
        }
        entries
    }

    /// Collects the events about the objects that have been collected.
    async fn events(&self) -> Vec<Entry> {
        let is_ours = |event: &Value| {
            let about = &event["involvedObject"];
            self.has(text(&about["kind"]), &about["name"])
        };
        self.collect(EVENT, ALL, is_ours).await
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn any(_: &Value) -> bool {
    true
}

/// Collects the objects of a cluster, its caches and its pipelines, and the Kubernetes nodes and
/// the storage that they use.
pub async fn of_cluster(
    server: &Server,
    name: &str,
    archive: &mut Archive,
) -> Result<Scope, Error> {
    let scope = Scope::new(server, Some(&server.namespace), "cluster".to_owned());
    let is_named = |object: &Value| object["metadata"]["name"] == name;
    archive.add(scope.collect(CLUSTER, ALL, is_named).await)?;
    let refers = |object: &Value| object["spec"]["clusterName"] == name;
    let steps = REFERRING.map(|kind| scope.collect(kind, ALL, refers));
    run_steps(archive, steps).await?;

    let labels = [names::CLUSTER, names::CACHED_CLUSTER];
    let mut selectors = Vec::from(labels.map(|label| format!("{label}={name}")));
    let pipelines = scope.names("KvPipeline");
    if !pipelines.is_empty() {
        selectors.push(format!("{} in ({})", names::PIPELINE, pipelines.join(",")));
    }
    let labelled = WORKLOAD.into_iter().chain(STATEFUL);
    let labelled = labelled.map(|kind| (kind, selectors.as_slice()));
    let kinds = labelled.chain(POLICIES.map(|kind| (kind, ALL)));
    let steps = kinds.map(|(kind, selectors)| scope.collect(kind, selectors, any));
    run_steps(archive, steps).await?;
    archive.add(scope.events().await)?;

    let global = Scope::new(server, None, "kubernetes".to_owned());
    // A pending pod may have been rejected by any Kubernetes node, so all of them matter.
    let steps = [NODE, STORAGE_CLASS].map(|kind| global.collect(kind, ALL, any));
    run_steps(archive, steps).await?;
    let is_claimed = |volume: &Value| {
        let claim = &volume["spec"]["claimRef"];
        claim["namespace"] == server.namespace && scope.has("PersistentVolumeClaim", &claim["name"])
    };
    archive.add(global.collect(VOLUME, ALL, is_claimed).await)?;
    Ok(scope)
}

/// Collects the objects of the operator in `namespace`, or else of each operator that watches the
/// cluster's namespace.
pub async fn of_operators(
    server: &Server,
    namespace: Option<&str>,
    archive: &mut Archive,
) -> Result<Vec<Scope>, Error> {
    let namespaces = match namespace {
        Some(namespace) => BTreeSet::from([namespace.to_owned()]),
        None => operator_namespaces(server).await,
    };
    let selectors = [OPERATOR_SELECTOR.to_owned()];
    let mut scopes = Vec::new();
    for namespace in namespaces {
        let scope = Scope::new(server, Some(&namespace), format!("operator/{namespace}"));
        let steps = WORKLOAD.map(|kind| scope.collect(kind, &selectors, any));
        run_steps(archive, steps).await?;
        if scope.pods.borrow().is_empty() {
            let cause = "found no pod of the operator; if it runs in another namespace, pass \
                         --operator-namespace";
            archive.add([Entry::failure(&scope.directory, cause)])?;
        }
        // The chart gives the Lease the name of the Deployment.
        let is_ours = |lease: &Value| scope.has(DEPLOYMENT.1, &lease["metadata"]["name"]);
        archive.add(scope.collect(LEASE, ALL, is_ours).await)?;
        archive.add(scope.events().await)?;
        scopes.push(scope);
    }
    Ok(scopes)
}

/// Returns the namespaces of the operators that watch the cluster's namespace, or else the usual
/// one.
async fn operator_namespaces(server: &Server) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let visit = |deployment: Value| {
        if watches(&deployment, &server.namespace) {
            found.insert(text(&deployment["metadata"]["namespace"]).to_owned());
        }
        Ok(())
    };
    let everywhere = Scope::new(server, None, String::new());
    // Many users may not search all namespaces. That matters only if the usual namespace has no
    // operator either, which the caller reports.
    let _ = everywhere.list(DEPLOYMENT, OPERATOR_SELECTOR, visit).await;
    if found.is_empty() {
        found.insert(OPERATOR_NAMESPACE.to_owned());
    }
    found
}

/// Whether an operator's Deployment manages the clusters in `namespace`.
fn watches(deployment: &Value, namespace: &str) -> bool {
    let containers = deployment["spec"]["template"]["spec"]["containers"].as_array();
    let variables = containers.into_iter().flatten();
    let mut variables = variables.filter_map(|it| it["env"].as_array()).flatten();
    let watched = variables.find(|variable| variable["name"] == "WATCH_NAMESPACES");
    watched.is_none_or(|it| text(&it["value"]).split(',').any(|one| one == namespace))
}
