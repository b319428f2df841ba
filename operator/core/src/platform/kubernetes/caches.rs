//! Watch-based caches of the objects that the operator manages, indexed by name and by cluster.
//! Unused fields are removed to save memory.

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

use super::api::ApiObject;
use super::watches::Synced;
use super::{names, watches};

/// The cached objects of all clusters.
#[derive(Clone, Debug)]
pub struct Caches {
    /// The `StatefulSet`s of nodes.
    pub stateful_sets: Cache<StatefulSet>,
    /// The pods of nodes, reduced by [`prune_pod`].
    pub pods: Cache<Pod>,
    /// The volumes of nodes.
    pub volumes: Cache<PersistentVolumeClaim>,
    /// The Services of clusters.
    pub services: Cache<Service>,
    /// The disruption budgets of clusters.
    pub budgets: Cache<PodDisruptionBudget>,
}

impl Caches {
    /// Waits until every watch has completed its initial list. Until then, an object that is
    /// missing from a cache may exist.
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

/// Object names by namespace and cluster. The index may name an object that is not in the store,
/// but never omits one that is.
type Names = HashMap<(String, String), BTreeSet<String>>;

/// The cached objects of one kind. Clones share the same cache.
#[derive(Clone, Debug)]
pub struct Cache<K: ApiObject> {
    store: Store<K>,
    names: Arc<RwLock<Names>>,
    synced: Synced,
}

impl<K: ApiObject> Cache<K> {
    fn new(store: Store<K>) -> Self {
        Self {
            store,
            names: Arc::default(),
            synced: Synced::default(),
        }
    }

    /// Creates a synced cache that holds exactly these objects.
    #[must_use]
    pub fn of(objects: impl IntoIterator<Item = K>) -> Self {
        let (store, mut writer) = reflector::store();
        let cache = Self::new(store);
        writer.apply_watcher_event(&Event::Init);
        for object in objects {
            cache.index(&object);
            writer.apply_watcher_event(&Event::InitApply(object));
        }
        writer.apply_watcher_event(&Event::InitDone);
        cache.synced.notify();
        cache
    }

    /// Watches the objects that have the operator's label. Returns the cache and a stream of
    /// changed objects. The cache is updated only while the stream is polled. `prune` removes
    /// unused fields.
    pub fn watch(
        api: Api<K>,
        prune: fn(&mut K),
    ) -> (
        Self,
        impl Stream<Item = Result<K, watcher::Error>> + Send + 'static,
    ) {
        let (store, writer) = reflector::store();
        let cache = Self::new(store);
        let (before, after) = (cache.clone(), cache.clone());
        let selector = format!("{}={}", names::MANAGED_BY, names::OPERATOR);
        let events = watcher(api, watches::config().labels(&selector))
            .default_backoff()
            .modify(move |object: &mut K| {
                // Managed fields make up more than half of an object.
                object.managed_fields_mut().clear();
                prune(object);
                // A parsed list has room for at least four elements, and a container or a volume
                // takes kilobytes. The lists of a copy have no spare room.
                *object = object.clone();
            })
            // A name is indexed before its object is stored, and removed after it is deleted.
            .inspect_ok(move |event| {
                if let Event::Apply(object) | Event::InitApply(object) = event {
                    before.index(object);
                }
            })
            .reflect(writer)
            .inspect_ok(move |event| match event {
                Event::Delete(object) => after.unindex(object),
                Event::InitDone => {
                    after.unindex_missing();
                    after.synced.notify();
                }
                Event::Init | Event::InitApply(_) | Event::Apply(_) => {}
            });
        let changes = watches::changes(events, cache.store.clone());
        (cache, changes)
    }

    /// Returns an object by name.
    #[must_use]
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.store.get(&ObjectRef::new(name).within(namespace))
    }

    /// Returns all objects of a cluster, sorted by name.
    #[must_use]
    pub fn of_cluster(&self, namespace: &str, cluster: &str) -> Vec<Arc<K>> {
        let key = (namespace.to_owned(), cluster.to_owned());
        let names = self.names.read().unwrap_or_else(PoisonError::into_inner);
        let objects = { names.get(&key).into_iter().flatten() }
            .filter_map(|name| self.get(namespace, name))
            // The label may have been changed to another cluster.
            .filter(|object| names::label(object.meta(), names::CLUSTER) == Some(cluster));
        objects.collect()
    }

    /// Returns the objects of a namespace whose label has this value, in any order.
    #[must_use]
    pub fn labelled(&self, namespace: &str, label: &str, value: &str) -> Vec<Arc<K>> {
        self.store.state_filter(|object| {
            let meta = object.meta();
            meta.namespace.as_deref() == Some(namespace) && names::label(meta, label) == Some(value)
        })
    }

    async fn wait_until_synced(&self) {
        self.synced.wait().await;
    }

    fn index(&self, object: &K) {
        if let Some(key) = key_of(object) {
            let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
            names.entry(key).or_default().insert(object.name_any());
        }
    }

    fn unindex(&self, object: &K) {
        let Some(key) = key_of(object) else {
            return;
        };
        let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(cluster_names) = names.get_mut(&key) {
            cluster_names.remove(&object.name_any());
            if cluster_names.is_empty() {
                names.remove(&key);
            }
        }
    }

    /// Removes the names of objects that were deleted while the watch was disconnected.
    fn unindex_missing(&self) {
        let mut names = self.names.write().unwrap_or_else(PoisonError::into_inner);
        names.retain(|(namespace, _), cluster_names| {
            cluster_names.retain(|name| self.get(namespace, name).is_some());
            !cluster_names.is_empty()
        });
    }
}

fn key_of<K: ApiObject>(object: &K) -> Option<(String, String)> {
    let cluster = names::label(object.meta(), names::CLUSTER)?;
    Some((object.namespace()?, cluster.to_owned()))
}

/// Removes the parts of a pod's spec and status that the operator does not read. The operator
/// compares `StatefulSet`s with the desired state, not pods.
pub fn prune_pod(pod: &mut Pod) {
    if let Some(spec) = pod.spec.take() {
        let prune = |container: Container| Container {
            name: container.name,
            image: container.image,
            resources: container.resources,
            ..Container::default()
        };
        pod.spec = Some(PodSpec {
            node_name: spec.node_name,
            containers: spec.containers.into_iter().map(prune).collect(),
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
            init_container_statuses: status.init_container_statuses,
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

    fn names_of(cache: &Cache<Service>, cluster: &str) -> Vec<String> {
        let found = cache.of_cluster("there", cluster);
        found.iter().map(|object| object.name_any()).collect()
    }

    #[test]
    fn indexes_objects_by_cluster() {
        let cache = Cache::of([
            service("a", "one"),
            service("b", "two"),
            service("c", "one"),
        ]);
        assert_eq!(names_of(&cache, "one"), ["a", "c"]);
        assert_eq!(names_of(&cache, "three"), Vec::<String>::new());
        assert_eq!(cache.of_cluster("elsewhere", "one").len(), 0);
        cache.unindex(&service("a", "one"));
        assert_eq!(names_of(&cache, "one"), ["c"]);
        // The name is indexed, but the object never reached the store.
        cache.index(&service("d", "one"));
        assert_eq!(names_of(&cache, "one"), ["c"]);
        cache.unindex_missing();
        cache.unindex(&service("c", "one"));
        let left = cache.names.read().expect("not poisoned").len();
        assert_eq!(left, 1, "a cluster without objects has no index entry");
    }

    #[test]
    fn pruning_keeps_the_fields_in_use() {
        let full = json!({
            "metadata": {"name": "rides-1-0", "labels": {"a": "b"}},
            "spec": {
                "nodeName": "worker-1", "tolerations": [{"key": "a"}],
                "containers": [{"name": "node", "image": "nodes:1", "args": ["run"]}],
            },
            "status": {"phase": "Running", "podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        let mut pod: Pod = serde_json::from_value(full).expect("a pod");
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
