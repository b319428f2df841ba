//! Messages between nodes, sent over gRPC streams with mutual TLS.
//! `docs/architecture/transport.md` describes the design.
//!
//! ```text
//! send(to, lane, bytes) ─► Outbox ─► Link ════════════════► Incoming ─► Inbound::deliver
//!      never blocks        bounded   handshake, backoff,    admits or
//!                                    keep-alive             rejects
//! ```
//!
//! - A node dials every peer that it sends to. It uses one connection for small messages (lanes
//!   `Small` and `Gossip`) and another for `Bulk`, so that a snapshot never delays a heartbeat.
//! - Delivery is at most once, and in order within a lane. Messages in flight are lost when a
//!   connection breaks, and messages for an unreachable peer are dropped.
//! - A peer may act only as the cluster and node id in its certificate. A removed id, a copy of
//!   a node, an older incarnation or a newer wire version is rejected with a [`Reason`].
//! - Every queue is bounded ([`Limits`]). When one is full, `send` returns [`SendError::Full`].
//!
//! Modules:
//! - Sending: `outbox` (queues), `link` (the connection's lifecycle) and `connect` (dialing).
//! - Receiving: `listen` (TLS handshakes), `connections` (open connections), `serve` (the gRPC
//!   service), `identify` (copies of nodes), `sessions` (open streams) and `rejection` (rejection
//!   reasons).
//! - `tls`: loads and reloads certificates.
//! - `dialer`: the connections of a proxy to the nodes.
//! - `gossip`: failure detection and hints.
//! - `metrics`: the transport's metrics.

mod connect;
mod connections;
mod dialer;
mod gossip;
mod identify;
mod link;
mod listen;
mod metrics;
mod outbox;
mod rejection;
mod serve;
mod sessions;
mod tls;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Waker;
use std::time::Duration;
use std::{fmt, io};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use kv_core::ids::NodeId;
use kv_proto::identity::Identity;
use kv_proto::peer::Messages;
use kv_proto::peer::peer_server::PeerServer;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;

pub use dialer::Dialer;
pub use gossip::{Gossip, GossipConfig, GossipError, Hint, PeerHints};
pub use listen::RemoteEnd;
pub(crate) use listen::{HANDSHAKE_TIMEOUT, accept_each};
pub use metrics::{DropReason, Metrics};
pub use rejection::{Reason, Rejection};
pub use tls::{Credentials, Fingerprint, IdentityError, TlsError, TlsFiles, identity_of};

use crate::telemetry::DropLog;
use connections::Connections;
use identify::Processes;
use link::Link;
use metrics::LaneMetrics;
use serve::PeerService;
use sessions::Sessions;
use tls::Tls;

/// The maximum size of a message.
pub const PAYLOAD_BYTES_MAX: usize = 16 << 20;
/// The maximum size of a frame: the largest message and its envelope.
const FRAME_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + 1024;
/// The HTTP/2 flow-control window of a stream and of a connection. It exceeds the bandwidth-delay
/// product between zones.
const WINDOW_BYTES: u32 = 8 << 20;
/// An HTTP/2 frame of this size holds a whole batch of the small lane.
const HTTP2_FRAME_BYTES: u32 = 256 << 10;
/// The dialing side pings every second. The server pings only to clean up half-open connections.
const SERVER_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const SERVER_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);
const STREAMS_PER_CONNECTION_MAX: u32 = 256;
/// How often the certificate files are checked for changes.
const CERTIFICATE_POLL: Duration = Duration::from_secs(5);
/// How long [`Transport::shutdown`] waits for requests in flight.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// A class of messages with its own queue. Messages are ordered only within a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Raft messages and forwarded requests.
    Small,
    /// Snapshots, which use a separate connection.
    Bulk,
    /// The messages of [`Gossip`].
    Gossip,
}

impl Lane {
    pub fn as_str(self) -> &'static str {
        match self {
            Lane::Small => "small",
            Lane::Bulk => "bulk",
            Lane::Gossip => "gossip",
        }
    }

    /// Returns the connection that carries the lane.
    pub fn link(self) -> LinkKind {
        match self {
            Lane::Small | Lane::Gossip => LinkKind::Small,
            Lane::Bulk => LinkKind::Bulk,
        }
    }
}

/// One of the two connections to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LinkKind {
    Small,
    Bulk,
}

impl LinkKind {
    pub fn as_str(self) -> &'static str {
        match self {
            LinkKind::Small => "small",
            LinkKind::Bulk => "bulk",
        }
    }
}

/// The limits of the queue for one peer and lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneLimits {
    pub messages: usize,
    pub bytes: usize,
    /// Queued messages are batched into frames of up to this many bytes.
    pub frame_bytes: usize,
}

/// The limits of the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub small: LaneLimits,
    pub bulk: LaneLimits,
    pub gossip: LaneLimits,
    /// The maximum number of inbound connections, from peers and operators combined.
    pub connections: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            small: LaneLimits {
                messages: 16 << 10,
                bytes: 32 << 20,
                frame_bytes: 256 << 10,
            },
            bulk: LaneLimits {
                messages: 256,
                bytes: 32 << 20,
                frame_bytes: 1 << 20,
            },
            gossip: LaneLimits {
                messages: 32,
                bytes: 2 << 20,
                frame_bytes: 256 << 10,
            },
            connections: 16 << 10,
        }
    }
}

/// The node's identity and the transport's settings.
#[derive(Clone, Debug)]
pub struct Config {
    pub cluster_id: String,
    pub node_id: NodeId,
    /// Increases with every start of the node.
    pub incarnation: u64,
    /// A random number that identifies this process.
    pub nonce: u64,
    /// The newest wire version that this build can read. It is also the version that is written
    /// until [`Transport::set_wire_version`] is called.
    pub wire_version: u32,
    pub listen: SocketAddr,
    pub tls: TlsFiles,
    pub limits: Limits,
    pub metrics: Metrics,
}

/// Whether the metadata allows a peer to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The peer is a member, or is not in the metadata yet and is trusted for its certificate.
    Ok,
    Removed,
    /// A newer incarnation of the node has registered.
    LowerIncarnation {
        known: u64,
    },
}

/// A state change of an outbound connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    Up,
    Down,
    /// The peer's host refused the connection.
    Refused,
    /// The peer rejected this node.
    Rejected(Reason),
}

/// Receives messages and events from the transport. The methods run on network threads, so they
/// must return quickly, and must bound or drop what they cannot process.
pub trait Inbound: Send + Sync + 'static {
    /// Delivers messages of one lane in the order in which `from` sent them. Never called for
    /// [`Lane::Gossip`]. The payloads share the memory of their frame, so copy any that you keep
    /// for long.
    fn deliver(&self, from: NodeId, lane: Lane, payloads: Vec<Bytes>);

    /// Decides whether to admit a peer. Called when it connects, and by
    /// [`Transport::recheck_peers`].
    fn peer_state(&self, from: NodeId, incarnation: u64) -> Admission;

    /// Reports that a connection opened, closed or was rejected. This is a hint for callers that
    /// wait for a response.
    fn link_event(&self, peer: NodeId, kind: LinkKind, event: LinkEvent) {
        let _ = (peer, kind, event);
    }
}

/// The reason why a message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    #[error("the queue for that peer is full")]
    Full,
    #[error("the address of that peer is unknown")]
    NoAddress,
    #[error("the message is larger than {PAYLOAD_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the transport is shut down")]
    Closed,
}

/// An error from starting the transport.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot listen for peers on {address}")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
}

/// The state that all links and sessions share.
pub(crate) struct Shared {
    cluster_id: String,
    node_id: NodeId,
    incarnation: u64,
    nonce: u64,
    /// The newest wire version that this node can read.
    wire_version: u32,
    written_wire_version: AtomicU32,
    limits: Limits,
    tls: Tls,
    inbound: Arc<dyn Inbound>,
    metrics: Metrics,
    lanes: [LaneMetrics; 3],
    /// One log per [`DropReason`], so that frequent drops do not hide rare ones.
    drop_logs: [DropLog; 4],
    sessions: Sessions,
    processes: Processes,
    connections: Arc<Connections>,
    gossip: ArcSwapOption<mpsc::Sender<(NodeId, Bytes)>>,
    stop: CancellationToken,
    runtime: Handle,
}

impl Shared {
    fn written_wire_version(&self) -> u32 {
        self.written_wire_version.load(Ordering::Relaxed)
    }

    fn lane(&self, lane: Lane) -> &LaneMetrics {
        &self.lanes[lane as usize]
    }

    /// Counts and logs a message that will not be sent.
    fn dropped(&self, to: NodeId, lane: Lane, reason: DropReason, payload: &[u8]) {
        self.metrics.count_dropped(lane, reason);
        if !reason.is_logged(lane) {
            return;
        }
        let kind = (lane == Lane::Gossip).then_some("gossip");
        self.drop_logs[reason as usize].dropped(reason.as_str(), to, kind, payload);
    }

    /// Passes messages to the gossip task. Gossip is advisory, so they are dropped if its inbox is
    /// full.
    fn deliver_gossip(&self, from: NodeId, messages: Messages) {
        if let Some(gossip) = &*self.gossip.load() {
            for payload in messages.payload {
                let _ = gossip.try_send((from, payload));
            }
        }
    }
}

/// Both connections to one peer.
struct Peer {
    small: Arc<Link>,
    bulk: Arc<Link>,
}

impl Peer {
    fn links(&self) -> [&Arc<Link>; 2] {
        [&self.small, &self.bulk]
    }
}

/// Sends messages to peers and receives theirs. Dropping it shuts it down without waiting.
pub struct Transport {
    shared: Arc<Shared>,
    peers: ArcSwap<HashMap<NodeId, Arc<Peer>>>,
    /// Held while `peers` is replaced.
    changing: Mutex<()>,
    local_addr: SocketAddr,
    server: Mutex<Option<JoinHandle<()>>>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport")
            .field("node_id", &self.shared.node_id)
            .field("local_addr", &self.local_addr)
            .finish_non_exhaustive()
    }
}

impl Transport {
    /// Loads the certificates, and serves peers and `services` (such as [`crate::admin::service`])
    /// on one port. Must be called within a tokio runtime, which runs all of the transport's tasks.
    pub async fn start(
        config: Config,
        inbound: Arc<dyn Inbound>,
        services: Routes,
    ) -> Result<Transport, StartError> {
        let identity = Identity::node(config.cluster_id.clone(), config.node_id.0);
        let tls = Tls::load(config.tls, identity)?;
        config.metrics.set_certificate(&tls.current().fingerprint);
        let listen_error = |source| StartError::Listen {
            address: config.listen,
            source,
        };
        let listener = kv_probes::bind(config.listen).await.map_err(listen_error)?;
        let local_addr = listener.local_addr().map_err(listen_error)?;

        let shared = Arc::new(Shared {
            cluster_id: config.cluster_id,
            node_id: config.node_id,
            incarnation: config.incarnation,
            nonce: config.nonce,
            wire_version: config.wire_version,
            written_wire_version: AtomicU32::new(config.wire_version),
            limits: config.limits,
            tls,
            inbound,
            lanes: [Lane::Small, Lane::Bulk, Lane::Gossip].map(|lane| config.metrics.lane(lane)),
            metrics: config.metrics,
            drop_logs: Default::default(),
            sessions: Sessions::default(),
            processes: Processes::default(),
            connections: Arc::default(),
            gossip: ArcSwapOption::empty(),
            stop: CancellationToken::new(),
            runtime: Handle::current(),
        });
        let server = tokio::spawn(serve(shared.clone(), listener, services));
        tokio::spawn(watch_certificates(shared.clone()));
        Ok(Transport {
            shared,
            peers: ArcSwap::default(),
            changing: Mutex::new(()),
            local_addr,
            server: Mutex::new(Some(server)),
        })
    }

    /// Returns the listen address, with the actual port if the configured one was 0.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Queues a message for a peer without blocking. `Ok` does not guarantee delivery.
    pub fn send(&self, to: NodeId, lane: Lane, payload: Bytes) -> Result<(), SendError> {
        let mut readers = Vec::new();
        let sent = self.queue(to, lane, payload, &mut readers);
        readers.into_iter().for_each(Waker::wake);
        sent
    }

    /// Queues several messages, and drops those that cannot be queued. Links are woken after the
    /// last one, so that the messages for a peer are sent together.
    pub fn send_all(&self, messages: impl IntoIterator<Item = (NodeId, Lane, Bytes)>) {
        let mut readers = Vec::new();
        for (to, lane, payload) in messages {
            let _ = self.queue(to, lane, payload, &mut readers);
        }
        readers.into_iter().for_each(Waker::wake);
    }

    fn queue(
        &self,
        to: NodeId,
        lane: Lane,
        payload: Bytes,
        readers: &mut Vec<Waker>,
    ) -> Result<(), SendError> {
        let sent = self.try_send(to, lane, payload.clone(), readers);
        let reason = match sent {
            Err(SendError::Full) => DropReason::Full,
            Err(SendError::NoAddress) => DropReason::NoAddress,
            Err(SendError::TooLarge) => DropReason::TooLarge,
            Ok(()) | Err(SendError::Closed) => return sent,
        };
        self.shared.dropped(to, lane, reason, &payload);
        sent
    }

    fn try_send(
        &self,
        to: NodeId,
        lane: Lane,
        payload: Bytes,
        readers: &mut Vec<Waker>,
    ) -> Result<(), SendError> {
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(SendError::TooLarge);
        }
        if self.shared.stop.is_cancelled() {
            return Err(SendError::Closed);
        }
        let peers = self.peers.load();
        let peer = peers.get(&to).ok_or(SendError::NoAddress)?;
        match lane.link() {
            LinkKind::Small => peer.small.send(lane, payload, readers),
            LinkKind::Bulk => peer.bulk.send(lane, payload, readers),
        }
    }

    /// Replaces the peers' addresses (`host:port`). Names are resolved on each connection attempt.
    /// Links to removed peers close. Links to peers with a new address reconnect and keep their
    /// queues. This node's own entry is ignored.
    pub fn set_peers(&self, addresses: HashMap<NodeId, String>) {
        let _changing = self.changing.lock();
        self.shared.processes.set_addresses(&addresses);
        let previous = self.peers.load_full();
        let mut peers = HashMap::with_capacity(addresses.len());
        for (id, address) in addresses {
            if id == self.shared.node_id || self.shared.stop.is_cancelled() {
                continue;
            }
            let peer = match previous.get(&id) {
                Some(peer) => {
                    for link in peer.links() {
                        link.set_address(&address);
                    }
                    peer.clone()
                }
                None => {
                    let link =
                        |kind| Arc::new(Link::new(self.shared.clone(), id, kind, address.clone()));
                    Arc::new(Peer {
                        small: link(LinkKind::Small),
                        bulk: link(LinkKind::Bulk),
                    })
                }
            };
            peers.insert(id, peer);
        }
        let peers = Arc::new(peers);
        self.peers.store(peers.clone());
        for (_, gone) in previous.iter().filter(|(id, _)| !peers.contains_key(id)) {
            for link in gone.links() {
                link.close();
            }
        }
    }

    /// Returns the peers whose address is known.
    pub fn peers(&self) -> Vec<NodeId> {
        self.peers.load().keys().copied().collect()
    }

    /// Calls [`Inbound::peer_state`] again for all connected peers, and ends the streams of those
    /// that are now rejected. Call it after a node is removed or a newer incarnation registers.
    pub fn recheck_peers(&self) {
        let shared = &self.shared;
        shared.sessions.recheck(|from, incarnation| {
            serve::rejection_for(
                from,
                incarnation,
                shared.inbound.peer_state(from, incarnation),
            )
        });
    }

    /// Sets the wire version in which messages are written, which follows `cluster_version`. New
    /// connections announce it.
    pub fn set_wire_version(&self, version: u32) {
        self.shared
            .written_wire_version
            .store(version.min(self.shared.wire_version), Ordering::Relaxed);
    }

    /// Returns the fingerprint of the certificates in use.
    pub fn fingerprint(&self) -> Fingerprint {
        self.shared.tls.current().fingerprint.clone()
    }

    /// Returns the certificate in use. The pointer changes with each reload.
    pub fn credentials(&self) -> Arc<Credentials> {
        self.shared.tls.current().credentials.clone()
    }

    /// Reloads the certificate files now, instead of at the next poll. Returns whether they
    /// changed.
    pub async fn reload(&self) -> Result<bool, TlsError> {
        reload(self.shared.clone()).await
    }

    /// Returns the receiver for incoming gossip, which replaces any previous one. Messages are
    /// dropped while it is full.
    fn subscribe_gossip(&self, capacity: usize) -> mpsc::Receiver<(NodeId, Bytes)> {
        let (sender, receiver) = mpsc::channel(capacity);
        self.shared.gossip.store(Some(Arc::new(sender)));
        receiver
    }

    /// Stops listening, ends all streams, and waits briefly for calls in flight.
    pub async fn shutdown(&self) {
        self.stop();
        let server = self.server.lock().take();
        if let Some(mut server) = server
            && timeout(SHUTDOWN_TIMEOUT, &mut server).await.is_err()
        {
            server.abort();
        }
    }

    fn stop(&self) {
        self.shared.stop.cancel();
        self.set_peers(HashMap::new());
        self.shared.sessions.end_all();
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.stop();
    }
}

async fn serve(shared: Arc<Shared>, listener: TcpListener, services: Routes) {
    let incoming = listen::accept(listener, shared.clone(), shared.limits.connections);
    let peers = PeerServer::new(PeerService {
        shared: shared.clone(),
    })
    .max_decoding_message_size(FRAME_BYTES_MAX);
    let served = Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .http2_keepalive_interval(Some(SERVER_KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(SERVER_KEEP_ALIVE_TIMEOUT))
        .add_routes(services.add_service(peers))
        .serve_with_incoming_shutdown(incoming, shared.stop.cancelled())
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the peer server failed");
    }
}

/// Polls the certificate files for changes. After a change, links reconnect on their own. If a CA
/// was removed, the inbound connections that depended on it are closed.
async fn watch_certificates(shared: Arc<Shared>) {
    // Skip the first tick, because the files were just loaded.
    let first = tokio::time::Instant::now() + CERTIFICATE_POLL;
    let mut poll = tokio::time::interval_at(first, CERTIFICATE_POLL);
    poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            () = shared.stop.cancelled() => return,
            _ = poll.tick() => {}
        }
        if let Err(error) = reload(shared.clone()).await {
            let cause = std::error::Error::source(&error).map(tracing::field::display);
            tracing::warn!(%error, cause, "the changed certificates can't be used; keeping the previous ones");
        }
    }
}

async fn reload(shared: Arc<Shared>) -> Result<bool, TlsError> {
    let before = shared.tls.current().fingerprint.clone();
    let work = shared.clone();
    // The closure neither panics nor is aborted. Joining fails only at runtime shutdown, when the
    // result is unused.
    let changed = tokio::task::spawn_blocking(move || work.tls.reload())
        .await
        .unwrap_or(Ok(false));
    match &changed {
        Ok(true) => {
            let now = shared.tls.current().fingerprint.clone();
            tracing::info!(
                certificate = now.certificate,
                ca = now.ca,
                "loaded changed certificates"
            );
            shared.metrics.set_certificate(&now);
            // Adding a CA does not affect open connections.
            if before.cas.iter().any(|ca| !now.cas.contains(ca)) {
                let current = shared.tls.current();
                let ended = shared.connections.recheck(|chain| current.accepts(chain));
                tracing::info!(
                    ended,
                    "a CA was removed; closed the connections that depended on it"
                );
            }
        }
        Ok(false) => {}
        Err(_) => {
            shared.metrics.certificate_reload_failures.inc();
        }
    }
    changed
}
