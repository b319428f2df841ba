//! Starts the two APIs and the probes, as both a node and a proxy do.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_access::Access;
use kv_access::config::User;
use kv_api::Database;
use kv_probes::causes::describe;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::failure::{Failure, terminate};
use crate::exit::ExitStatus;
use crate::telemetry::Metrics;

pub(super) async fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    kv_probes::bind(address).await.map_err(|error| {
        Failure::new(
            ExitStatus::for_listen_error(&error),
            format!("cannot listen on {address}: {error}"),
        )
    })
}

/// Opens the web console of a dev node, which may write items.
///
/// # Errors
/// Fails if the address is not available.
pub async fn open_console(address: SocketAddr) -> Result<kv_console::Console, Failure> {
    let console = kv_console::Console::new(listen(address).await?, true);
    console.map_err(|error| Failure::new(ExitStatus::for_listen_error(&error), error))
}

/// Loads the access configuration from its file. Without a file, only `users` are accepted, or any
/// signature if there are none.
pub(super) fn load_access(file: Option<&Path>, users: &[User]) -> Result<Arc<Access>, Failure> {
    let loaded = match file {
        Some(path) => Access::open(path).map_err(|error| format!("{} {error}", path.display())),
        None => Access::new(&kv_access::Config::with_users(users.to_vec()))
            .map_err(|error| format!("the access configuration {error}")),
    };
    let access = loaded.map_err(|message| Failure::new(ExitStatus::Config, message))?;
    Ok(Arc::new(access))
}

/// Returns the address of a listener, with the port that the system has chosen.
pub(super) fn address_of(listener: &TcpListener) -> Result<SocketAddr, Failure> {
    let address = listener.local_addr();
    address.map_err(|error| Failure::new(ExitStatus::for_listen_error(&error), error))
}

/// The tasks that serve clients, and those that must end with them.
#[derive(Default)]
pub(super) struct Frontends {
    /// Tells the tasks to end.
    pub(super) shutdown: CancellationToken,
    /// While this is set, the process is not ready, and responses tell clients to reconnect.
    pub(super) is_stopping: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Frontends {
    /// Runs a task that ends by itself after the shutdown has begun.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Runs a task, and drops it when the shutdown begins.
    pub(super) fn spawn_until_shutdown(&mut self, task: impl Future + Send + 'static) {
        let task = self.shutdown.clone().run_until_cancelled_owned(task);
        self.spawn(async move {
            task.await;
        });
    }

    /// Starts the DynamoDB API, and the gRPC API with the same settings if it has a listener.
    /// Returns the metrics of each.
    pub(super) fn serve_apis(
        &mut self,
        dynamo: TcpListener,
        kv: Option<TcpListener>,
        database: Arc<dyn Database>,
        mut config: kv_dynamo::Config,
        metrics: &Metrics,
    ) -> Vec<Arc<kv_dynamo::Metrics>> {
        config.is_stopping = self.is_stopping.clone();
        let kv_config = kv_grpc::Config {
            access: config.access.clone(),
            deadline: config.deadline,
            limits: config.limits.clone(),
            isolated_region: config.isolate_by_key.then(|| config.region.clone()),
            clock: config.clock.clone(),
            proxy: config.proxy.clone(),
            ..kv_grpc::Config::default()
        };
        let counts = Arc::new(metrics.register(kv_dynamo::Metrics::new));
        let mut all_counts = vec![counts.clone()];
        let shutdown = self.shutdown.clone();
        self.spawn(kv_dynamo::serve(
            dynamo,
            database.clone(),
            config,
            counts,
            shutdown,
        ));
        let Some(kv) = kv else { return all_counts };
        let counts = Arc::new(metrics.register(kv_dynamo::Metrics::grpc));
        all_counts.push(counts.clone());
        let serving = kv_grpc::serve(kv, database, kv_config, counts, self.shutdown.clone());
        self.spawn(async move {
            if let Err(error) = serving.await {
                let message = format!("the gRPC server failed: {}", describe(&error));
                terminate(&Failure::new(ExitStatus::System, message));
            }
        });
        all_counts
    }

    /// Returns the pages of the probes. `why_not_ready` is asked only until the process stops.
    pub(super) fn probe_pages(
        &self,
        metrics: impl Fn() -> Result<String, fmt::Error> + Send + Sync + 'static,
        why_not_ready: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> kv_probes::Pages {
        let is_stopping = self.is_stopping.clone();
        let readiness = move || {
            if is_stopping.load(Ordering::Relaxed) {
                return Err("stopping".to_owned());
            }
            why_not_ready().map_or(Ok(()), Err)
        };
        kv_probes::Pages {
            metrics: Box::new(metrics),
            readiness: Box::new(readiness),
        }
    }

    /// Waits until all tasks have ended.
    pub(super) async fn join(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}
