//! Starts everything that runs on top of the runtime: both APIs, the metrics and health endpoints,
//! and the periodic monitor.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_core::ids::NodeId;
use prometheus_client::registry::Unit;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::Node;
use super::bounds::Bounds;
use super::failure::{Failure, chain, die};
use super::hooks::{heed, on_fatal};
use crate::client::Client;
use crate::config::AccessKey;
use crate::control::NodeControl;
use crate::exit::ExitStatus;
use crate::frontend::Limits;
use crate::runtime::Runtime;
use crate::runtime::mailbox::Mailboxes;
use crate::storage::{DataDir, MemoryDir, VolumeSize};
use crate::telemetry::{Metrics, NodeMetrics};
use crate::transport::{self, Hint, Transport};
use crate::{dynamo, kv};

const SPACE_POLL: Duration = Duration::from_secs(1);

pub(super) async fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    TcpListener::bind(address).await.map_err(|error| {
        Failure::new(
            ExitStatus::of_listen(&error),
            format!("can't listen on {address}: {error}"),
        )
    })
}

pub(super) fn keys_of(keys: &[AccessKey]) -> Vec<dynamo::AccessKey> {
    keys.iter()
        .map(|k| dynamo::AccessKey {
            id: k.id.clone(),
            secret: k.secret.clone(),
            account: k.account.clone(),
        })
        .collect()
}

/// The node's listeners. They are bound early, so that a port conflict is reported immediately.
pub(super) struct Listeners {
    pub(super) dynamo: TcpListener,
    pub(super) kv: Option<TcpListener>,
    pub(super) metrics: Option<TcpListener>,
}

/// The components that both cluster nodes and dev nodes have before they start serving.
pub(super) struct Parts {
    pub(super) runtime: Runtime,
    pub(super) control: Arc<NodeControl>,
    pub(super) transport: Option<(Arc<Transport>, transport::Metrics)>,
    pub(super) dir: DataDir,
    pub(super) memory_dir: Option<MemoryDir>,
    pub(super) drain: Duration,
    pub(super) listeners: Listeners,
    pub(super) keys: Vec<dynamo::AccessKey>,
    pub(super) cors_origins: Vec<String>,
    /// Whether each access key and region has its own tables.
    pub(super) apart: bool,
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
            drain,
            listeners,
            keys,
            cors_origins,
            apart,
            deadline,
        } = self;
        let metrics = Metrics::default();
        let dynamo_metrics = Arc::new(metrics.register(dynamo::Metrics::new));
        if let Some((_, transport_metrics)) = &transport {
            metrics.register(|registry| transport_metrics.register(registry));
        }
        let node_metrics = NodeMetrics::default();
        node_metrics.started(control.incarnation);
        metrics.register(|registry| node_metrics.register(registry));
        let log_append = runtime.mailboxes.log_append.clone();
        let dropped_frames = runtime.mailboxes.dropped_frames.clone();
        metrics.register(|registry| {
            registry.register(
                "shard_dropped_frames",
                "Received frames that were dropped because a shard's queue was full",
                dropped_frames,
            );
            registry.register_with_unit(
                "raft_log_append_duration",
                "Time that an append to the log took, fsync included",
                Unit::Seconds,
                log_append,
            )
        });
        let clock: Arc<dynamo::WallClock> = Arc::default();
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
        let front = CancellationToken::new();
        let dynamo_at = listeners
            .dynamo
            .local_addr()
            .map_err(|e| Failure::new(ExitStatus::of_listen(&e), e))?;
        let bounds = Bounds::for_this_machine();
        bounds.warn_if_low();
        let limits = Arc::new(Limits::new(bounds.clients));
        metrics.register(|registry| limits.register(registry));
        let kv_config = kv::Config {
            keys: keys.clone(),
            deadline,
            limits: limits.clone(),
            apart: apart.then(|| dynamo::DEFAULT_REGION.into()),
            clock: clock.clone(),
            ..kv::Config::default()
        };
        let is_stopping: Arc<AtomicBool> = Arc::default();
        let config = dynamo::Config {
            keys,
            cors_origins,
            deadline,
            apart,
            limits,
            is_stopping: is_stopping.clone(),
            clock: clock.clone(),
            ..dynamo::Config::default()
        };
        let mut fronts = Vec::new();
        let serving = dynamo::serve(
            listeners.dynamo,
            client.clone(),
            config,
            dynamo_metrics,
            front.clone(),
        );
        fronts.push(tokio::spawn(serving));
        let kv_at = listeners
            .kv
            .as_ref()
            .and_then(|listener| listener.local_addr().ok());
        if let Some(listener) = listeners.kv {
            let kv_metrics = Arc::new(metrics.register(dynamo::Metrics::native));
            let serving = kv::serve(
                listener,
                client.clone(),
                kv_config,
                kv_metrics,
                front.clone(),
            );
            fronts.push(tokio::spawn(async move {
                if let Err(error) = serving.await {
                    die(&Failure::new(
                        ExitStatus::System,
                        format!("the gRPC API can't go on: {}", chain(&error)),
                    ));
                }
            }));
        }
        let probes = match listeners.metrics {
            Some(listener) => {
                let address = listener
                    .local_addr()
                    .map_err(|e| Failure::new(ExitStatus::of_listen(&e), e))?;
                let ready = control.clone();
                let stopping = is_stopping.clone();
                let health = move || match ready.not_ready() {
                    _ if stopping.load(Ordering::Relaxed) => Err("stopping".to_owned()),
                    Some(why) => Err(why.to_owned()),
                    None => Ok(()),
                };
                let pages = kv_probes::Pages {
                    metrics: Box::new(move || metrics.text()),
                    readiness: Box::new(health),
                };
                let task = tokio::spawn(kv_probes::serve(listener, pages));
                Some((address, task))
            }
            None => None,
        };
        let space_watch = tokio::spawn(watch(
            control.clone(),
            runtime.mailboxes.clone(),
            node_metrics,
            clock,
        ));
        wait_until_known(&control, transport.is_some()).await;
        let transport = transport.map(|(transport, _)| transport);
        Ok(Node {
            runtime,
            control,
            transport,
            metrics: probes.as_ref().map(|(address, _)| *address),
            probes: probes.map(|(_, task)| task),
            front,
            fronts,
            space_watch,
            dynamo: dynamo_at,
            kv: kv_at,
            drain,
            is_stopping,
            _dir: dir,
            _memory_dir: memory_dir,
        })
    }
}

/// Waits until a dev node is ready. A cluster node does not wait, and reports readiness once it has
/// joined.
async fn wait_until_known(control: &NodeControl, clustered: bool) {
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
/// metrics, and exchanges hints with gossip.
async fn watch(
    control: Arc<NodeControl>,
    mailboxes: Arc<Mailboxes>,
    metrics: NodeMetrics,
    clock: Arc<dynamo::WallClock>,
) {
    let mut counts = Vec::new();
    let mut size = VolumeSize::default();
    loop {
        let space = control.space.space();
        if space.is_ok_and(|space| size.has_grown(space.total)) {
            mailboxes.disk_grew();
        }
        match control.space.check() {
            Ok(mode) => heed(&mailboxes, mode),
            Err(error) => tracing::warn!(%error, "free space can't be measured"),
        }
        let found = mailboxes.inspect(|shard| {
            let clocks: Vec<(NodeId, i64)> = shard.clocks().collect();
            ((shard.counts, shard.census(), shard.memory()), clocks)
        });
        let (found, clocks): (Vec<_>, Vec<_>) = found.await.into_iter().unzip();
        // If a stalled reactor did not respond, keep the previous values. Otherwise counters would
        // decrease and clocks would be missing.
        if found.len() == mailboxes.shards() as usize {
            counts = found;
            // Several reactors may report the same peer.
            let clocks: BTreeMap<NodeId, i64> = clocks.into_iter().flatten().collect();
            metrics.clock_offset(clock.compare(clocks.into_values()));
        }
        metrics.update(&counts, control.space.space().ok());
        let shards = mailboxes.inspect(|s| (s.background_share_percent(), s.index_builds()));
        metrics.background.update(shards.await);
        metrics.waiting(mailboxes.waiting());
        if let Some(gossip) = control.gossip.get() {
            let in_hand: usize = counts.iter().map(|(_, _, memory)| memory.2).sum();
            gossip.publish(Hint::Load, &in_hand.to_string());
            let suspects: BTreeSet<NodeId> = gossip.suspects().into_iter().collect();
            metrics.suspects(suspects.len());
            mailboxes.suspect(suspects);
        }
        tokio::time::sleep(SPACE_POLL).await;
    }
}
