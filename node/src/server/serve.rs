//! Starts everything that runs on top of the runtime: both APIs, the metrics and health endpoints,
//! and the periodic monitor.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_access::Access;
use kv_access::config::User;
use kv_core::ids::NodeId;
use prometheus_client::registry::Unit;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::Node;
use super::adoption::adopt;
use super::bounds::Bounds;
use super::failure::{Failure, error_chain, terminate};
use super::hooks::{apply_write_mode, on_fatal};
use crate::admin::control::NodeControl;
use crate::backup;
use crate::exit::ExitStatus;
use crate::proxy_service;
use crate::regions::{self, Regions};
use crate::router::{Client, Metered};
use crate::runtime::Runtime;
use crate::runtime::mailbox::Mailboxes;
use crate::storage::{DataDir, MemoryDir, VolumeSize};
use crate::telemetry::{Metrics, NodeMetrics};
use crate::telemetry::{admission, capacity, health};
use crate::transport::{self, Hint, Transport};
use kv_frontend::Limits;

const MONITOR_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    kv_probes::bind(address).await.map_err(|error| {
        Failure::new(
            ExitStatus::for_listen_error(&error),
            format!("cannot listen on {address}: {error}"),
        )
    })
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

/// The node's listeners. They are bound early, so that a port conflict is reported immediately.
pub(super) struct Listeners {
    pub(super) dynamo: TcpListener,
    pub(super) kv: Option<TcpListener>,
    pub(super) metrics: Option<TcpListener>,
    pub(super) regions: Option<TcpListener>,
}

/// The components that both cluster nodes and dev nodes have before they start serving.
pub(super) struct Parts {
    pub(super) runtime: Runtime,
    pub(super) control: Arc<NodeControl>,
    pub(super) transport: Option<(Arc<Transport>, transport::Metrics)>,
    pub(super) dir: DataDir,
    pub(super) memory_dir: Option<MemoryDir>,
    pub(super) backup_source: backup::Source,
    pub(super) drain: Duration,
    pub(super) listeners: Listeners,
    pub(super) cors_origins: Vec<String>,
    /// Whether each access key and region has its own tables.
    pub(super) separate_accounts: bool,
    pub(super) deadline: Duration,
}

impl Parts {
    pub(super) async fn serve(self) -> Result<Node, Failure> {
        let Parts {
            runtime,
            control,
            transport,
            dir,
            memory_dir,
            backup_source,
            drain,
            listeners,
            cors_origins,
            separate_accounts,
            deadline,
        } = self;
        let metrics = Metrics::default();
        let dynamo_metrics = Arc::new(metrics.register(kv_dynamo::Metrics::new));
        if let Some((_, transport_metrics)) = &transport {
            metrics.register(|registry| transport_metrics.register(registry));
        }
        let node_metrics = NodeMetrics::default();
        node_metrics.set_starts(control.incarnation);
        metrics.register(|registry| node_metrics.register(registry));
        metrics.register(|registry| admission::register(&runtime.mailboxes.admission, registry));
        metrics.register(|registry| capacity::register(&runtime.mailboxes.admission, registry));
        metrics.register(|registry| health::register(&runtime.mailboxes.health, registry));
        metrics.register(|registry| runtime.mailboxes.events.register(registry));
        let log_append = runtime.mailboxes.log_append.clone();
        let dropped_frames = runtime.mailboxes.dropped_frames.clone();
        metrics.register(|registry| {
            registry.register(
                "reactor_dropped_frames",
                "Received frames that were dropped because a reactor's mailbox was full",
                dropped_frames,
            );
            registry.register_with_unit(
                "raft_log_append_duration",
                "Duration of appends to the Raft log, including fsync",
                Unit::Seconds,
                log_append,
            )
        });
        let clock: Arc<kv_dynamo::WallClock> = Arc::default();
        let client = Arc::new(Client::new(
            runtime.mailboxes.clone(),
            runtime.store.clone(),
            clock.clone(),
            on_fatal(dir.path()),
            // A dev node stands in for DynamoDB Local, whose users expect an index to reflect
            // earlier writes. In a cluster, that would take a round trip to each leader.
            transport.is_none(),
        ));
        // This cannot fail, because nothing else sets the cell.
        let _ = control.database.set(client.clone());
        let started = metrics.register(|registry| {
            let (mailboxes, space) = (runtime.mailboxes.clone(), control.space.clone());
            backup::Service::start(
                client.clone(),
                mailboxes,
                space,
                backup_source,
                dir.path(),
                registry,
            )
        });
        let (backups, backup_workers) = started
            .map_err(|e| Failure::new(ExitStatus::System, format!("cannot start threads: {e}")))?;
        let _ = control.backups.set(backups);
        let frontend_shutdown = CancellationToken::new();
        let dynamo_address = listeners
            .dynamo
            .local_addr()
            .map_err(|e| Failure::new(ExitStatus::for_listen_error(&e), e))?;
        let bounds = Bounds::for_this_machine();
        bounds.warn_if_low();
        let limits = Arc::new(Limits::new(bounds.clients));
        metrics.register(|registry| limits.register(registry));
        let mut frontend_tasks = Vec::new();
        if let Some(command) = runtime.mailboxes.adoption.get() {
            let adopting = adopt(client.clone(), runtime.mailboxes.clone(), command.clone());
            let adopting = frontend_shutdown
                .clone()
                .run_until_cancelled_owned(adopting);
            frontend_tasks.push(tokio::spawn(async move {
                adopting.await;
            }));
        }
        let access = control.access.clone();
        metrics.register(|registry| access.register(registry));
        let reloading = access.clone().run();
        let reloading = frontend_shutdown
            .clone()
            .run_until_cancelled_owned(reloading);
        frontend_tasks.push(tokio::spawn(async move {
            reloading.await;
        }));
        if let Some(network) = runtime.mailboxes.region_network.get() {
            let regions = Regions {
                network: network.clone(),
                mailboxes: runtime.mailboxes.clone(),
                client: client.clone(),
                limits: limits.clone(),
                trust_reports: control.trust_reports.clone(),
                metrics: regions::Metrics::default(),
            };
            metrics.register(|registry| regions.metrics.register(registry));
            let running = regions.run(listeners.regions, bounds.peers, frontend_shutdown.clone());
            frontend_tasks.push(tokio::spawn(running));
        }
        let kv_config = kv_grpc::Config {
            access: access.clone(),
            deadline,
            limits: limits.clone(),
            isolated_region: separate_accounts.then(|| kv_dynamo::DEFAULT_REGION.into()),
            clock: clock.clone(),
            ..kv_grpc::Config::default()
        };
        let is_stopping: Arc<AtomicBool> = Arc::default();
        let _ = control.proxies.backend.set(proxy_service::Backend {
            client: client.clone(),
            mailboxes: runtime.mailboxes.clone(),
            limits: limits.clone(),
            is_stopping: is_stopping.clone(),
            started_us: runtime.mailboxes.clock.mono_us(),
        });
        let config = kv_dynamo::Config {
            access,
            cors_origins,
            deadline,
            isolate_by_key: separate_accounts,
            limits,
            is_stopping: is_stopping.clone(),
            cannot_serve: runtime.mailboxes.cannot_serve.clone(),
            clock: clock.clone(),
            ..kv_dynamo::Config::default()
        };
        let serving = kv_dynamo::serve(
            listeners.dynamo,
            Arc::new(Metered(client.clone())),
            config,
            dynamo_metrics,
            frontend_shutdown.clone(),
        );
        frontend_tasks.push(tokio::spawn(serving));
        let kv_address = listeners
            .kv
            .as_ref()
            .and_then(|listener| listener.local_addr().ok());
        if let Some(listener) = listeners.kv {
            let kv_metrics = Arc::new(metrics.register(kv_dynamo::Metrics::grpc));
            let serving = kv_grpc::serve(
                listener,
                Arc::new(Metered(client.clone())),
                kv_config,
                kv_metrics,
                frontend_shutdown.clone(),
            );
            frontend_tasks.push(tokio::spawn(async move {
                if let Err(error) = serving.await {
                    terminate(&Failure::new(
                        ExitStatus::System,
                        format!("the gRPC server failed: {}", error_chain(&error)),
                    ));
                }
            }));
        }
        // A dev node has no admin service through which the history could be read.
        if transport.is_some() {
            let recording = client.clone().record_usage();
            let recording = frontend_shutdown
                .clone()
                .run_until_cancelled_owned(recording);
            frontend_tasks.push(tokio::spawn(async move {
                recording.await;
            }));
        }
        let probes = match listeners.metrics {
            Some(listener) => {
                let address = listener
                    .local_addr()
                    .map_err(|e| Failure::new(ExitStatus::for_listen_error(&e), e))?;
                let ready = control.clone();
                let stopping = is_stopping.clone();
                let readiness = move || match ready.not_ready() {
                    _ if stopping.load(Ordering::Relaxed) => Err("stopping".to_owned()),
                    Some(why) => Err(why.to_owned()),
                    None => ready.mailboxes.why_not_serving().map_or(Ok(()), Err),
                };
                let pages = kv_probes::Pages {
                    metrics: Box::new(move || metrics.text()),
                    readiness: Box::new(readiness),
                };
                let task = tokio::spawn(kv_probes::serve(listener, pages));
                Some((address, task))
            }
            None => None,
        };
        let transport = transport.map(|(transport, _)| transport);
        let monitor_task = tokio::spawn(monitor(
            control.clone(),
            transport.clone(),
            runtime.mailboxes.clone(),
            node_metrics,
            clock,
        ));
        wait_until_ready(&control, transport.is_some()).await;
        Ok(Node {
            runtime,
            control,
            transport,
            metrics: probes.as_ref().map(|(address, _)| *address),
            probes: probes.map(|(_, task)| task),
            frontend_shutdown,
            frontend_tasks,
            monitor_task,
            backup_workers,
            dynamo: dynamo_address,
            kv: kv_address,
            drain,
            is_stopping,
            _dir: dir,
            _memory_dir: memory_dir,
        })
    }
}

/// Waits until a dev node is ready. A cluster node does not wait, and reports readiness once it has
/// joined.
async fn wait_until_ready(control: &NodeControl, clustered: bool) {
    if clustered {
        return;
    }
    let mut revision = control.mailboxes.revision.subscribe();
    while control.not_ready().is_some() {
        if revision.changed().await.is_err() {
            return;
        }
    }
}

/// Periodically checks free space and the clock offset, copies the core's counters into the
/// metrics, exchanges hints with gossip, and disconnects peers that have been removed.
async fn monitor(
    control: Arc<NodeControl>,
    transport: Option<Arc<Transport>>,
    mailboxes: Arc<Mailboxes>,
    metrics: NodeMetrics,
    clock: Arc<kv_dynamo::WallClock>,
) {
    let mut counts = Vec::new();
    let mut size = VolumeSize::default();
    let mut volume_bytes = 0;
    loop {
        let space = control.space.space();
        if let Some(space) = space
            .as_ref()
            .ok()
            .filter(|space| space.total != volume_bytes)
        {
            volume_bytes = space.total;
            mailboxes.set_volume_bytes(volume_bytes);
        }
        if space.is_ok_and(|space| size.has_grown(space.total)) {
            mailboxes.disk_grew();
        }
        match control.space.check() {
            Ok(mode) => apply_write_mode(&mailboxes, mode),
            Err(error) => tracing::warn!(%error, "cannot measure free disk space"),
        }
        let found = mailboxes.inspect(|reactor| {
            let clocks: Vec<(NodeId, i64)> = reactor.clocks().collect();
            (
                (
                    *reactor.counts(),
                    reactor.replica_counts(),
                    reactor.memory(),
                ),
                clocks,
            )
        });
        let (found, clocks): (Vec<_>, Vec<_>) = found.await.into_iter().unzip();
        // If a stalled reactor did not respond, keep the previous values. Otherwise counters would
        // decrease and clocks would be missing.
        if found.len() == mailboxes.reactors() as usize {
            counts = found;
            // Several reactors may report the same peer.
            let clocks: BTreeMap<NodeId, i64> = clocks.into_iter().flatten().collect();
            metrics.set_clock_offset(clock.update_from_peers(clocks.into_values()));
        }
        metrics.update(&counts, control.space.space().ok());
        let reactors = mailboxes.inspect(|s| (s.background_share_percent(), s.index_builds()));
        metrics.background.update(reactors.await);
        let reactors = mailboxes.inspect(|reactor| reactor.leaderless_status());
        metrics.quorum.update(&reactors.await);
        metrics.set_queued_events(mailboxes.queued_events());
        mailboxes.events.tick(&mailboxes.admission);
        proxy_service::expire_rings(&mailboxes);
        if let Some(gossip) = control.gossip.get() {
            let in_flight: usize = counts.iter().map(|(_, _, memory)| memory.2).sum();
            gossip.publish(Hint::Load, &in_flight.to_string());
            let suspects: BTreeSet<NodeId> = gossip.suspects().into_iter().collect();
            metrics.set_suspects(suspects.len());
            mailboxes.set_suspects(suspects);
        }
        if let Some(transport) = &transport {
            transport.recheck_peers();
        }
        tokio::time::sleep(MONITOR_INTERVAL).await;
    }
}
