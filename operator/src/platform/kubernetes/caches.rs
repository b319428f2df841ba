//! What watches have shown: our own objects alone, found by their name or by their cluster, without what nobody reads.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, PoisonError, RwLock};

use futures::{Stream, TryStreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, Pod, PodSpec, PodStatus, Service,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};

use super::api::Kind;
use super::watches::Listed;
use super::{names, watches};

/// What watches have shown, for all clusters.
#[derive(Clone, Debug)]
pub struct Caches {
    /// Of nodes.
    pub stateful_sets: Cache<StatefulSet>,
    /// Of nodes; of their specs only what [`prune_pod`] leaves.
    pub pods: Cache<Pod>,
    /// Of nodes.
    pub volumes: Cache<PersistentVolumeClaim>,
    /// Of clusters.
    pub services: Cache<Service>,
    /// Of clusters.
    pub budgets: Cache<PodDisruptionBudget>,
}

impl Caches {
    /// Returns once every watch has shown what is there: before that, what is missing may be there.
    pub async fn wait_until_synced(&self) {
        let Self {
            stateful_sets,
            pods,
            volumes,
            services,
            budgets,
        } = self;
        tokio::join!(
            stateful_sets.wait_until_synced(),
            pods.wait_until_synced(),
            volumes.wait_until_synced(),
            services.wait_until_synced(),
            budgets.wait_until_synced(),
        );
    }
}

/// Names of objects by namespace and cluster. It may have one that is not there, never lack one that is.
type Names = HashMap<(String, String), BTreeSet<String>>;

/// Objects of a kind. Its clones are the same.
#[derive(Clone, Debug)]
pub struct Cache<K: Kind> {
    store: Store<K>,
    names: Arc<RwLock<Names>>,
    listed: Listed,
}

impl<K: Kind> Cache<K> {
    fn new(store: Store<K>) -> Self {
        Self {
            store,
            names: Arc::default(),
            listed: Listed::default(),
        }
    }

    /// Just these, as if a watch had shown them.
    #[must_use]
    pub fn of(objects: impl IntoIterator<Item = K>) -> Self {
        let (store, mut writer) = reflector::store();
        let shown = Self::new(store);
        writer.apply_watcher_event(&Event::Init);
        for object in objects {
            shown.note(&object);
            writer.apply_watcher_event(&Event::InitApply(object));
        }
        writer.apply_watcher_event(&Event::InitDone);
        shown.listed.notify();
        shown
    }

    /// Keeps what there is of a kind that bears our label, for as long as the stream is read: it tells what has changed. `prune` takes away what
    /// nobody reads.
    pub fn watch(
        api: Api<K>,
        prune: fn(&mut K),
    ) -> (
        Self,
        impl Stream<Item = Result<K, watcher::Error>> + Send + 'static,
    ) {
        let (store, writer) = reflector::store();
        let shown = Self::new(store);
        let (before, after) = (shown.clone(), shown.clone());
        let ours = format!("{}={}", names::MANAGED_BY, names::OPERATOR);
        let events = watcher(api, watcher::Config::default().labels(&ours))
            .default_backoff()
            .modify(move |object: &mut K| {
                // More than half of an object.
                object.managed_fields_mut().clear();
                prune(object);
            })
            // A name comes before its object and goes after it.
            .inspect_ok(move |event| {
                if let Event::Apply(object) | Event::InitApply(object) = event {
                    before.note(object);
                }
            })
            .reflect(writer)
            .inspect_ok(move |event| match event {
                Event::Delete(object) => after.forget(object),
                Event::InitDone => {
                    after.forget_missing();
                    after.listed.notify();
                }
                Event::Init | Event::InitApply(_) | Event::Apply(_) => {}
            });
        let changes = watches::changes(events, shown.store.clone());
        (shown, changes)
    }

    /// An object by its name.
    #[must_use]
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.store.get(&ObjectRef::new(name).within(namespace))
    }

    /// All objects of a cluster, by name.
    #[must_use]
    pub fn of_cluster(&self, namespace: &str, cluster: &str) -> Vec<Arc<K>> {
        let key = (namespace.to_owned(), cluster.to_owned());
        let names = self.names.read().unwrap_or_else(PoisonError::into_inner);
        let objects = { names.get(&key).into_iter().flatten() }
            .filter_map(|name| self.get(namespace, name))
            // Somebody may have given it to another.
            .filter(|object| names::label(object.meta(), names::CLUSTER) == Some(cluster));
        objects.collect()
    }

    async fn wait_until_synced(&self) {
        self.listed.wait().await;
    }

    fn note(&self, object: &K) {
        if let Some(key) = key_of(object) {
            let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
            names.entry(key).or_default().insert(object.name_any());
        }
    }

    fn forget(&self, object: &K) {
        let Some(key) = key_of(object) else {
            return;
        };
        let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(of_it) = names.get_mut(&key) {
            of_it.remove(&object.name_any());
            if of_it.is_empty() {
                names.remove(&key);
            }
        }
    }

    /// Forgets what went while nobody watched.
    fn forget_missing(&self) {
        let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
        names.retain(|(namespace, _), of_it| {
            of_it.retain(|name| self.get(namespace, name).is_some());
            !of_it.is_empty()
        });
    }
}

fn key_of<K: Kind>(object: &K) -> Option<(String, String)> {
    let cluster = names::label(object.meta(), names::CLUSTER)?;
    Some((object.namespace()?, cluster.to_owned()))
}

/// Leaves of a pod where it runs, as what, and how it is. Pods are never compared with what is wanted: their `StatefulSet`s are.
pub fn prune_pod(pod: &mut Pod) {
    if let Some(spec) = pod.spec.take() {
        let image = |container: Container| Container {
            name: container.name,
            image: container.image,
            ..Container::default()
        };
        pod.spec = Some(PodSpec {
            node_name: spec.node_name,
            containers: spec.containers.into_iter().map(image).collect(),
            ..PodSpec::default()
        });
    }
    if let Some(status) = pod.status.take() {
        pod.status = Some(PodStatus {
            phase: status.phase,
            reason: status.reason,
            message: status.message,
            conditions: status.conditions,
            container_statuses: status.container_statuses,
            ..PodStatus::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(name: &str, cluster: &str) -> Service {
        let labels = json!({names::CLUSTER: cluster});
        let meta = json!({"name": name, "namespace": "there", "labels": labels});
        serde_json::from_value(json!({"metadata": meta})).expect("a Service")
    }

    fn names_of(shown: &Cache<Service>, cluster: &str) -> Vec<String> {
        let found = shown.of_cluster("there", cluster);
        found.iter().map(|object| object.name_any()).collect()
    }

    #[test]
    fn objects_are_found_by_their_cluster() {
        let shown = Cache::of([
            service("a", "one"),
            service("b", "two"),
            service("c", "one"),
        ]);
        assert_eq!(names_of(&shown, "one"), ["a", "c"]);
        assert_eq!(names_of(&shown, "three"), Vec::<String>::new());
        assert_eq!(shown.of_cluster("elsewhere", "one").len(), 0);
        shown.forget(&service("a", "one"));
        assert_eq!(names_of(&shown, "one"), ["c"]);
        // Told of, and gone before it was shown.
        shown.note(&service("d", "one"));
        assert_eq!(names_of(&shown, "one"), ["c"]);
        shown.forget_missing();
        shown.forget(&service("c", "one"));
        let left = shown.names.read().expect("no panic before").len();
        assert_eq!(left, 1, "nothing is kept of a cluster without objects");
    }

    #[test]
    fn what_is_read_of_a_pod_stays() {
        let whole = json!({
            "metadata": {"name": "rides-1-0", "labels": {"a": "b"}},
            "spec": {
                "nodeName": "worker-1", "tolerations": [{"key": "a"}],
                "containers": [{"name": "node", "image": "nodes:1", "args": ["run"]}],
            },
            "status": {"phase": "Running", "podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        let mut pod: Pod = serde_json::from_value(whole).expect("a pod");
        prune_pod(&mut pod);
        let left = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "rides-1-0", "labels": {"a": "b"}},
            "spec": {"nodeName": "worker-1", "containers": [{"name": "node", "image": "nodes:1"}]},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        assert_eq!(serde_json::to_value(pod).expect("JSON"), left);
    }
}
