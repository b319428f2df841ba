//! The operator process: signals, leader election, readiness, and the start of the controllers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use kube::runtime::events::{Recorder, Reporter};
use tokio::signal::unix::{SignalKind, signal};

use super::http::{self, Readiness};
use super::lease::Elector;
use super::scope::Scope;
use crate::admin_client::{AdminClients, DataPlane, TlsSource};
use crate::exit::Exit;
use crate::metrics::Metrics;
use crate::platform::kubernetes::api::connect;
use crate::platform::kubernetes::names;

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
    let environment = Environment {
        dataplane: Arc::new(|| AdminClients::with(TlsSource::Nothing)),
        now: Timestamp::now,
    };
    let work = lead(&options, &client, &metrics, &readiness, &environment);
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
pub struct Environment<D> {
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
    environment: &Environment<D>,
) -> Result<(), Error> {
    let mut elector = elector(options, client.clone());
    // Who stands by is ready too: that is its work, and the lease is all that it takes.
    elector.acquire(|| readiness.set(true)).await;
    tracing::info!(identity = options.identity, "leading");
    metrics.set_leader(true);
    tokio::select! {
        biased;
        () = elector.hold() => Err(Error::LeaseLost),
        () = run_controllers(options, client, metrics, readiness, environment) => Ok(()),
    }
}

/// Looks after all clusters, whoever else does. Ready once the watches have shown what is there.
pub async fn run_controllers<D: DataPlane + 'static>(
    options: &Options,
    client: &Client,
    metrics: &Metrics,
    readiness: &Readiness,
    environment: &Environment<D>,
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
    let synced: Vec<_> = scopes.iter().map(Scope::synced).collect();
    let controllers = { scopes.into_iter() }
        .map(|scope| scope.run(options, client, metrics, recorder.clone(), environment));
    tokio::join!(
        futures::future::join_all(controllers),
        report_readiness(futures::future::join_all(synced), readiness)
    );
}

/// When it is told that the watches have not shown what is there.
const SYNC_TIMEOUT: Duration = Duration::from_secs(15);

/// Ready once the watches have shown what is there; no longer so if that takes too long for who stood by until now.
async fn report_readiness(synced: impl Future, readiness: &Readiness) {
    let mut synced = std::pin::pin!(synced);
    while tokio::time::timeout(SYNC_TIMEOUT, &mut synced)
        .await
        .is_err()
    {
        readiness.set(false);
        tracing::warn!(
            seconds = SYNC_TIMEOUT.as_secs(),
            "what there is was not listed yet, and nothing is done before: does the API server answer, does it know KvClusters and KvTables, and may \
             this operator list them, StatefulSets, Pods, PersistentVolumeClaims, Services and PodDisruptionBudgets?"
        );
    }
    readiness.set(true);
}
