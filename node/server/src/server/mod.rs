//! Assembles a node from its storage, runtime and front ends, and shuts it down gracefully.
//!
//! - `cluster` and `dev`: start a cluster node and a single-node cluster.
//! - `cache`: starts and stops a proxy of the cache tier, which has no storage.
//! - `disk`: opens the data directory, the log and the engine.
//! - `adoption`: makes the metadata of an adopted copy its own.
//! - `peers`: connects the runtime to the transport and to gossip.
//! - `serve`: starts a node's services and its periodic monitor.
//! - `frontends`: starts the APIs and the probes of a node or a proxy.
//! - `bounds`: divides open files and memory among clients and peers.
//! - `hooks`: the runtime's callbacks for node-wide events.
//! - `failure`: maps fatal errors to exit statuses.

mod adoption;
mod bounds;
mod cache;
mod cluster;
mod dev;
mod disk;
mod failure;
mod frontends;
mod hooks;
mod peers;
mod serve;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_core::reactor::Input;

pub use self::cache::CacheServer;
pub use self::dev::DevConfig;
pub use self::failure::Failure;
use self::frontends::Frontends;
pub use self::frontends::open_console;
use crate::admin::console::DevBackend;
use crate::admin::control::NodeControl;
use crate::config::NodeConfig;
use crate::runtime::Runtime;
use crate::runtime::mailbox::Event;
use crate::storage::{DataDir, MemoryDir};
use crate::transport::Transport;

/// How long a shutdown waits for leader transfers.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// A running node.
///
/// If it is dropped without [`Node::stop`], its threads close the engine later. A process that
/// returns from `main` in the meantime may abort. See
/// [`ExitStatus::end_process`](crate::exit::ExitStatus::end_process).
pub struct Node {
    runtime: Runtime,
    pub control: Arc<NodeControl>,
    transport: Option<Arc<Transport>>,
    probes: Option<tokio::task::JoinHandle<()>>,
    frontends: Frontends,
    monitor_task: tokio::task::JoinHandle<()>,
    backup_workers: crate::backup::Workers,
    /// The address of the DynamoDB API.
    pub dynamo: SocketAddr,
    /// The address of the gRPC API.
    pub kv: Option<SocketAddr>,
    /// The address of the metrics and health endpoints.
    pub metrics: Option<SocketAddr>,
    drain: Duration,
    _dir: DataDir,
    _memory_dir: Option<MemoryDir>,
}

/// The futures are boxed so that they are compiled once, in this crate, instead of in every binary
/// and test that awaits them.
impl Node {
    /// Starts a single-node cluster.
    pub fn dev(config: DevConfig) -> BoxFuture<'static, Result<Node, Failure>> {
        Self::start_dev(config).boxed()
    }

    /// Starts a cluster node that uses `threads` CPU cores.
    pub fn cluster(
        config: NodeConfig,
        threads: usize,
        replicas_max: u32,
        deadline: Duration,
        cors_origins: Vec<String>,
    ) -> BoxFuture<'static, Result<Node, Failure>> {
        Self::start_cluster(config, threads, replicas_max, deadline, cors_origins).boxed()
    }

    /// Shuts down gracefully: transfers leadership, finishes open requests, stops the threads and
    /// flushes the engine.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        self.shutdown().boxed()
    }

    /// Serves the web console until the node stops.
    pub fn serve_console(&mut self, console: kv_console::Console) {
        let backend = DevBackend(self.control.clone());
        self.frontends.spawn_until_shutdown(console.serve(backend));
    }

    /// Makes [`Node::stop`] skip the drain period, in which clients move to other nodes.
    pub fn skip_drain(&mut self) {
        self.drain = Duration::ZERO;
    }

    async fn shutdown(self) {
        let Node {
            runtime,
            control,
            transport,
            probes,
            mut frontends,
            monitor_task,
            backup_workers,
            drain,
            ..
        } = self;
        // From now on the node reports that it is not ready, and every response tells its client to
        // reconnect. Requests that still arrive are served.
        frontends.is_stopping.store(true, Ordering::Relaxed);
        let until = Instant::now() + LEADER_TRANSFER_TIMEOUT;
        for reactor in 0..runtime.mailboxes.reactors() {
            let _ = runtime
                .mailboxes
                .to_reactor(reactor, Event::Input(Input::TransferAllLeaders));
        }
        if transport.is_some() {
            loop {
                let dependent_groups: u64 = runtime
                    .mailboxes
                    .inspect(|reactor| reactor.dependent_groups())
                    .await
                    .iter()
                    .sum();
                if dependent_groups == 0 || Instant::now() >= until {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            tokio::time::sleep(drain).await;
        }
        frontends.shutdown.cancel();
        control.proxies.drain().await;
        frontends.join().await;
        control.access.audit.flush();
        drop(control);
        monitor_task.abort();
        backup_workers.stop().await;
        if let Some(transport) = transport {
            transport.shutdown().await;
        }
        if let Some(probes) = probes {
            probes.abort();
        }
        runtime.stop().await;
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;
    use crate::exit::ExitStatus;
    use crate::storage::OpenError;

    fn config(dir: &Path) -> DevConfig {
        let any = || SocketAddr::from(([127, 0, 0, 1], 0));
        DevConfig {
            cors_origins: Vec::new(),
            listen: any(),
            grpc: None,
            metrics: None,
            data_dir: Some(dir.to_owned()),
            buckets_dir: None,
            keys: Vec::new(),
            access_config: None,
            deadline: Duration::from_secs(10),
            ttl_interval: Duration::ZERO,
            shared: true,
            enforce_capacity: false,
        }
    }

    async fn failure(dir: &Path) -> Failure {
        match Node::dev(config(dir)).await {
            Ok(_) => panic!("a corrupt disk was opened"),
            Err(failure) => failure,
        }
    }

    #[test]
    fn read_only_disk_is_a_retryable_io_error() {
        let failure = Failure::from(OpenError::ReadOnly("/data".into()));
        assert_eq!(failure.status, ExitStatus::Io);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn corruption_at_startup_retires_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::dev(config(dir.path())).await.unwrap();
        node.stop().await;
        // A crash leaves no checkpoint.
        std::fs::remove_dir_all(dir.path().join("log/checkpoint")).unwrap();
        let logs = std::fs::read_dir(dir.path().join("log")).unwrap();
        let mut logs: Vec<PathBuf> = logs.map(|file| file.unwrap().path()).collect();
        logs.retain(|file| file.extension().is_some_and(|end| end == "raftlog"));
        logs.sort();
        let mut bytes = std::fs::read(&logs[0]).unwrap();
        // Corrupt the header of the first batch, which was synced.
        bytes[75] ^= 0x10;
        std::fs::write(&logs[0], bytes).unwrap();
        let found = failure(dir.path()).await;
        assert_eq!(found.status, ExitStatus::Corrupt, "{found}");
        let kept = std::fs::read_to_string(dir.path().join("retired")).unwrap();
        assert_eq!(kept, found.message);
        let again = failure(dir.path()).await;
        assert_eq!(again.status, ExitStatus::Corrupt);
        let retired = format!("is retired: {}", found.message);
        assert!(again.message.ends_with(&retired), "{again}");
        let kept = std::fs::read_to_string(dir.path().join("retired")).unwrap();
        assert_eq!(kept, found.message, "the first reason must be kept");
    }
}
