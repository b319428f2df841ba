//! `kv-operator run`: the reconcile core on Kubernetes.
//!
//! ```text
//! lease ──► watches: KvCluster, and by label StatefulSet, Pod, PersistentVolumeClaim, Service, PodDisruptionBudget
//!                │                      │
//!                │ changed              │ changed: its cluster
//!                ▼                      ▼
//!              queue, one round a cluster at a time ──► reconcile::round ──► status, events ──► again in 250 ms (busy) to 5 min (asleep)
//! ```
//!
//! `KvTable`s have a watch and a queue of their own ([`table`]).
//!
//! Clusters share watches, connections to the API server and the queue, nothing else: one that fails backs off by itself.

mod cluster;
pub mod http;
pub mod lease;
mod status;
pub mod table;
pub mod ways;

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Controller;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::admin_client::{AdminClients, DataPlane, TlsSource};
use crate::crd::{KvCluster, KvClusterSpec, KvTable, KvTableSpec};
use crate::exit::Exit;
use crate::metrics::Metrics;
use crate::platform::kubernetes::api::{Kind, connect};
use crate::platform::kubernetes::error::{Class, class};
use crate::platform::kubernetes::wanted::NodeDefaults;
use crate::platform::kubernetes::watches::Listed;
use crate::platform::kubernetes::{Caches, Shown, caches, names, watches};
use http::Readiness;
use lease::Elector;
use ways::Ways;

/// What the command line says.
#[derive(Clone, Debug)]
pub struct Options {
    /// Namespaces to look after; none: all.
    pub namespaces: Vec<String>,
    /// The image of nodes where a spec names none.
    pub node_image: String,
    /// The Secrets that it is pulled with where a spec names none.
    pub node_pull_secrets: Vec<String>,
    /// Where metrics and health are served.
    pub listen: SocketAddr,
    /// The namespace of the lease.
    pub lease_namespace: String,
    /// The name of the lease: operators that look after the same clusters share one.
    pub lease_name: String,
    /// This process, among others.
    pub identity: String,
}

/// Why the operator ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no API server to be found.
    #[error("the API server can't be reached")]
    Client(#[source] Box<kube::Error>),
    /// The port is taken.
    #[error("can't listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system says.
        source: std::io::Error,
    },
    /// Signals can't be caught.
    #[error("signals can't be caught")]
    Signals(#[source] std::io::Error),
    /// Another operator may be at work now.
    #[error("the lease was lost")]
    LeaseLost,
}

impl Error {
    /// The exit status that goes with it.
    #[must_use]
    pub const fn exit(&self) -> Exit {
        match self {
            Self::Client(_) | Self::Listen { .. } => Exit::Unavailable,
            Self::Signals(_) => Exit::System,
            Self::LeaseLost => Exit::TemporaryFailure,
        }
    }
}

/// Runs until told to stop, or until the lease is lost: who starts it again stands by then.
///
/// # Errors
/// See [`Error`].
pub async fn run(options: Options) -> Result<(), Error> {
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signals)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let client = connect()
        .await
        .map_err(|source| Error::Client(Box::new(source)))?;
    let (metrics, readiness) = (Metrics::default(), Readiness::default());
    let address = options.listen;
    http::serve(address, metrics.clone(), readiness.clone())
        .await
        .map_err(|source| Error::Listen { address, source })?;
    let outside = Outside {
        dataplane: Arc::new(|| AdminClients::with(TlsSource::Nothing)),
        now: Timestamp::now,
    };
    let work = lead(&options, &client, &metrics, &readiness, &outside);
    let result = tokio::select! {
        biased;
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        result = work => result,
    };
    if result.is_ok() {
        tracing::info!("stopping");
        let mut elector = elector(&options, client);
        let _ = tokio::time::timeout(Duration::from_secs(5), elector.release()).await;
    }
    result
}

fn elector(options: &Options, client: Client) -> Elector {
    let Options {
        lease_namespace,
        lease_name,
        identity,
        ..
    } = options;
    Elector::new(client, lease_namespace, lease_name, identity)
}

/// What lies outside of the API server: another in a simulation.
pub struct Outside<D> {
    /// Makes what a cluster's nodes are asked through.
    pub dataplane: Arc<dyn Fn() -> D + Send + Sync>,
    /// The time of day.
    pub now: fn() -> Timestamp,
}

/// Stands by for the lease, then looks after all clusters for as long as it is held.
///
/// # Errors
/// [`Error::LeaseLost`].
pub async fn lead<D: DataPlane + 'static>(
    options: &Options,
    client: &Client,
    metrics: &Metrics,
    readiness: &Readiness,
    outside: &Outside<D>,
) -> Result<(), Error> {
    let mut elector = elector(options, client.clone());
    // Who stands by is ready too: that is its work, and the lease is all that it takes.
    elector.acquire(|| readiness.set(true)).await;
    tracing::info!(identity = options.identity, "leading");
    metrics.set_leader(true);
    tokio::select! {
        biased;
        () = elector.hold() => Err(Error::LeaseLost),
        () = tend_all(options, client, metrics, readiness, outside) => Ok(()),
    }
}

/// Looks after all clusters, whoever else does. Ready once the watches have shown what is there.
pub async fn tend_all<D: DataPlane + 'static>(
    options: &Options,
    client: &Client,
    metrics: &Metrics,
    readiness: &Readiness,
    outside: &Outside<D>,
) {
    let namespaces: Vec<Option<&str>> = if options.namespaces.is_empty() {
        vec![None]
    } else {
        options
            .namespaces
            .iter()
            .map(|name| Some(name.as_str()))
            .collect()
    };
    let reporter = Reporter {
        controller: names::OPERATOR.to_owned(),
        instance: Some(options.identity.clone()),
    };
    let recorder = Recorder::new(client.clone(), reporter);
    let scopes =
        { namespaces.into_iter() }.map(|namespace| Scope::watch(client, namespace, metrics));
    let scopes: Vec<Scope> = scopes.collect();
    let shown: Vec<_> = scopes.iter().map(Scope::shown).collect();
    let tended = { scopes.into_iter() }
        .map(|scope| scope.tend(options, client, metrics, recorder.clone(), outside));
    tokio::join!(
        futures::future::join_all(tended),
        tell_when(futures::future::join_all(shown), readiness)
    );
}

/// The watches of a namespace, or of all: what they have shown, and the queues that they wake.
struct Scope {
    clusters: Controller<KvCluster>,
    caches: Caches,
    tables: Controller<KvTable>,
    /// What there is of both was shown.
    listed: [Listed; 2],
}

impl Scope {
    fn watch(client: &Client, namespace: Option<&str>, metrics: &Metrics) -> Self {
        let asked = metrics.queue().clone();
        let (mut clusters, clusters_listed) = written::<KvCluster>(
            api(client, namespace),
            |metadata| KvCluster {
                metadata,
                spec: KvClusterSpec::default(),
                status: None,
            },
            move |cluster| asked.ask(ObjectRef::from_obj(cluster), Instant::now()),
            refused(metrics, "KvCluster"),
        );
        let (stateful_sets, pods, volumes, services, budgets);
        (clusters, stateful_sets) = watched(clusters, api(client, namespace), |_| (), metrics);
        (clusters, pods) = watched(clusters, api(client, namespace), caches::prune_pod, metrics);
        (clusters, volumes) = watched(clusters, api(client, namespace), |_| (), metrics);
        (clusters, services) = watched(clusters, api(client, namespace), |_| (), metrics);
        (clusters, budgets) = watched(clusters, api(client, namespace), |_| (), metrics);
        let (tables, tables_listed) = written::<KvTable>(
            api(client, namespace),
            |metadata| KvTable {
                metadata,
                spec: KvTableSpec::default(),
                status: None,
            },
            |_| (),
            refused(metrics, "KvTable"),
        );
        Self {
            clusters,
            caches: Caches {
                stateful_sets,
                pods,
                volumes,
                services,
                budgets,
            },
            tables,
            listed: [clusters_listed, tables_listed],
        }
    }

    /// Ends once every watch has shown what is there.
    fn shown(&self) -> impl Future<Output = ()> + use<> {
        let (listed, caches) = (self.listed.clone(), self.caches.clone());
        async move {
            for kind in listed {
                kind.wait().await;
            }
            caches.wait_until_shown().await;
        }
    }

    async fn tend<D: DataPlane + 'static>(
        self,
        options: &Options,
        client: &Client,
        metrics: &Metrics,
        recorder: Recorder,
        outside: &Outside<D>,
    ) {
        let Self {
            clusters,
            caches,
            tables,
            listed: [clusters_listed, _],
        } = self;
        let ways = Ways::default();
        let tables = table::tend(
            tables,
            table::Means {
                client: client.clone(),
                metrics: metrics.clone(),
                recorder: recorder.clone(),
                ways: ways.clone(),
                clusters: clusters.store(),
                clusters_listed,
            },
        );
        let context = cluster::Context {
            client: client.clone(),
            caches,
            metrics: metrics.clone(),
            recorder,
            node_defaults: NodeDefaults {
                image: options.node_image.clone(),
                pull_secrets: options.node_pull_secrets.clone(),
            },
            now: outside.now,
            dataplane: Arc::clone(&outside.dataplane),
            ways,
            reconcilers: std::sync::Mutex::default(),
        };
        let clusters = cluster::run(clusters, context);
        tokio::join!(clusters, tables);
    }
}

fn api<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// A queue of what people write. One that is gone comes by too, and is forgotten.
fn written<K>(
    api: Api<DeserializeGuard<K>>,
    blank: fn(ObjectMeta) -> K,
    told: impl FnMut(&K) + Send + 'static,
    failed: impl FnMut(&watcher::Error) + Send + 'static,
) -> (Controller<K>, Listed)
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (store, writer) = reflector::store::<K>();
    let listed = Listed::default();
    let shown = listed.clone();
    let events = watches::readable(api, blank)
        .modify(|object: &mut K| object.managed_fields_mut().clear())
        .reflect(writer)
        .inspect_ok(move |event| {
            if matches!(event, watcher::Event::InitDone) {
                shown.tell();
            }
        });
    let changes = watches::changes(events, store.clone())
        .inspect_ok(told)
        .inspect_err(failed);
    let queue = Controller::for_stream(changes, store).trigger_backoff(watches::NoPause);
    (queue, listed)
}

/// Keeps what there is of a kind, and wakes the cluster that something belongs to.
fn watched<K: Kind>(
    clusters: Controller<KvCluster>,
    api: Api<K>,
    prune: fn(&mut K),
    metrics: &Metrics,
) -> (Controller<KvCluster>, Shown<K>) {
    let (shown, changes) = Shown::watch(api, prune);
    let changes = changes.inspect_err(refused(metrics, <K as k8s_openapi::Resource>::KIND));
    let queue = metrics.queue().clone();
    let clusters = clusters.watches_stream(changes, move |object: K| {
        let cluster = names::label(object.meta(), names::CLUSTER)?;
        let cluster = ObjectRef::new(cluster).within(object.meta().namespace.as_deref()?);
        queue.ask(cluster.clone(), Instant::now());
        Some(cluster)
    });
    (clusters, shown)
}

/// Counts each time that a kind may not be listed or watched, or has no definition. No round tells of it: none begins before all was listed.
fn refused(
    metrics: &Metrics,
    kind: &'static str,
) -> impl FnMut(&watcher::Error) + Send + use<> + 'static {
    let metrics = metrics.clone();
    move |error| {
        let (verb, source) = match error {
            watcher::Error::InitialListFailed(source) => ("list", source),
            watcher::Error::WatchStartFailed(source) => ("watch", source),
            _ => return,
        };
        if matches!(class(source), Class::Refused | Class::NotFound) {
            metrics.api_call(verb, kind, Class::Refused.label());
        }
    }
}

/// When it is told that the watches have not shown what is there.
const SHOWN_WITHIN: Duration = Duration::from_secs(15);

/// Ready once the watches have shown what is there; no longer so if that takes too long for who stood by until now.
async fn tell_when(shown: impl Future, readiness: &Readiness) {
    let mut shown = std::pin::pin!(shown);
    while tokio::time::timeout(SHOWN_WITHIN, &mut shown)
        .await
        .is_err()
    {
        readiness.set(false);
        tracing::warn!(
            seconds = SHOWN_WITHIN.as_secs(),
            "what there is was not listed yet, and nothing is done before: does the API server answer, does it know KvClusters and KvTables, and may \
             this operator list them, StatefulSets, Pods, PersistentVolumeClaims, Services and PodDisruptionBudgets?"
        );
    }
    readiness.set(true);
}
