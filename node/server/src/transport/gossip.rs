//! Spreads liveness and small per-node hints over the authenticated transport. It uses `chitchat`
//! (Scuttlebutt reconciliation with a phi-accrual failure detector).
//!
//! Gossip is only advisory. It decides which replica is tried first, and marks nodes as suspect in
//! the status. A node that was never seen alive is not suspected, and wrong information costs at
//! most a detour.
//!
//! Two adaptations fit `chitchat` to this transport:
//! - It identifies peers by `SocketAddr`. Each node gets a synthetic address from its id
//!   ([`address_of`]), and incoming messages carry the address of the *authenticated* sender.
//! - Only its own UDP socket can encode its messages ([`Codec`]).
//!
//! A message is at most one datagram (64 KiB), and the lane's queue, the inbox and hint values are
//! bounded. Gossip restarts if `chitchat` knows more than about twice as many nodes as there are
//! peers.

mod codec;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::future::Future;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket};
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatEnvelope, ChitchatHandle, ChitchatId, FailureDetectorConfig,
    ProtocolVersion, spawn_chitchat,
};
use kv_core::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Lane, Transport};
use codec::{CODEC_TIMEOUT, Codec};

/// The capacity of the gossip task's inbox.
const INBOX_MESSAGES: usize = 64;
/// The maximum number of peers that are contacted per round because gossip does not know them yet.
const CONTACTS_PER_ROUND: usize = 16;
/// Longer hint values are truncated.
pub const HINT_BYTES_MAX: usize = 128;
/// Gossip restarts if it knows this many nodes more than twice the number of peers.
const EXTRA_NODES_MAX: usize = 64;
/// A node that is silent for this long is forgotten, and is no longer suspected.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// The upper half of synthetic addresses: a unique local prefix (RFC 4193) that is never routed or
/// bound.
const PREFIX: u64 = 0xfd72_696e_676b_7600;
const PORT: u16 = 7001;

/// The configuration of [`Gossip`].
#[derive(Clone, Debug)]
pub struct GossipConfig {
    pub cluster_id: String,
    pub node_id: NodeId,
    pub incarnation: u64,
    /// The time between rounds. A peer is suspected after about eight rounds of silence.
    pub interval: Duration,
}

/// An error from starting gossip. A node also works without gossip.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    #[error("cannot open loopback UDP sockets for the gossip codec")]
    Codec(#[source] std::io::Error),
    #[error("the gossip library did not start")]
    Start(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// A value that each node publishes about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Hint {
    /// The requests in flight, as a decimal number. Use it only to compare nodes.
    Load,
    /// The version of the node's build.
    Version,
}

impl Hint {
    const ALL: [Hint; 2] = [Hint::Load, Hint::Version];

    fn key(self) -> &'static str {
        match self {
            Hint::Load => "load",
            Hint::Version => "version",
        }
    }
}

/// The hints that a node last published. The values are not validated.
pub type PeerHints = BTreeMap<Hint, String>;

/// The current gossip state. Each round replaces it as a whole.
#[derive(Debug, Default)]
struct View {
    /// The incarnation in which each peer was last seen alive. `chitchat` also reports nodes as
    /// dead that it knows only from others.
    seen_alive: HashMap<NodeId, u64>,
    suspects: HashSet<NodeId>,
    hints: HashMap<NodeId, PeerHints>,
}

/// Gossips with the transport's peers until it is dropped.
#[derive(Debug)]
pub struct Gossip {
    view: Arc<ArcSwap<View>>,
    own: Arc<Mutex<PeerHints>>,
    task: tokio::task::JoinHandle<()>,
}

impl Gossip {
    /// Starts gossip, which becomes the only receiver of [`Lane::Gossip`].
    pub async fn start(
        config: GossipConfig,
        transport: Arc<Transport>,
    ) -> Result<Gossip, GossipError> {
        let view = Arc::new(ArcSwap::<View>::default());
        let own = Arc::new(Mutex::new(PeerHints::new()));
        let chitchat = spawn(&config, &transport).await?;
        let task = tokio::spawn(run(config, transport, chitchat, view.clone(), own.clone()));
        Ok(Gossip { view, own, task })
    }

    /// Returns the peers that were seen alive and have since gone silent.
    pub fn suspects(&self) -> HashSet<NodeId> {
        self.view.load().suspects.clone()
    }

    pub fn is_suspect(&self, node: NodeId) -> bool {
        self.view.load().suspects.contains(&node)
    }

    /// Returns whether a peer was ever seen alive. Only then can it be suspected.
    #[cfg(test)]
    pub(super) fn was_seen_alive(&self, node: NodeId) -> bool {
        self.view.load().seen_alive.contains_key(&node)
    }

    /// Returns the value that a peer last published for `hint`.
    pub fn hint(&self, node: NodeId, hint: Hint) -> Option<String> {
        self.view.load().hints.get(&node)?.get(&hint).cloned()
    }

    /// Publishes a hint to the peers in the next round.
    pub fn publish(&self, hint: Hint, value: &str) {
        self.own.lock().insert(hint, truncate_hint(value));
    }
}

impl Drop for Gossip {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn truncate_hint(value: &str) -> String {
    value[..value.floor_char_boundary(HINT_BYTES_MAX)].to_owned()
}

/// The `chitchat` task. Dropping this value aborts it.
struct ChitchatTask {
    handle: ChitchatHandle,
    /// Completes if the task exits on its own, which is not expected.
    exited: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Drop for ChitchatTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

async fn spawn(
    config: &GossipConfig,
    transport: &Arc<Transport>,
) -> Result<ChitchatTask, GossipError> {
    let own = address_of(config.node_id);
    let adapter = ChitchatTransport {
        transport: transport.clone(),
        own,
    };
    let chitchat = ChitchatConfig {
        chitchat_id: ChitchatId::new(config.node_id.0.to_string(), config.incarnation, own),
        cluster_id: config.cluster_id.clone(),
        gossip_interval: config.interval,
        listen_addr: own,
        seed_nodes: transport
            .peers()
            .into_iter()
            .map(|id| address_of(id).to_string())
            .collect(),
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: 8.0,
            sampling_window_size: 100,
            max_interval: config.interval * 10,
            initial_interval: config.interval,
            dead_node_grace_period: FORGET_AFTER,
        },
        marked_for_deletion_grace_period: FORGET_AFTER,
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V0,
    };
    let handle = spawn_chitchat(chitchat, Vec::new(), &adapter)
        .await
        .map_err(|error| match error.downcast::<std::io::Error>() {
            Ok(error) => GossipError::Codec(error),
            Err(error) => GossipError::Start(error.into()),
        })?;
    let ended = handle.termination_watcher();
    let exited = Box::pin(async move {
        if let Err(error) = ended.await {
            tracing::warn!(%error, "gossip failed");
        }
    });
    Ok(ChitchatTask { handle, exited })
}

/// In each round, passes this node's hints to `chitchat`, publishes its state as a `View`, and
/// contacts the peers that it does not know yet.
async fn run(
    config: GossipConfig,
    transport: Arc<Transport>,
    mut chitchat_task: ChitchatTask,
    view: Arc<ArcSwap<View>>,
    own: Arc<Mutex<PeerHints>>,
) {
    let mut rounds = interval(config.interval);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut exited = false;
    loop {
        tokio::select! {
            () = transport.shared.stop.cancelled() => return,
            () = &mut chitchat_task.exited, if !exited => exited = true,
            _ = rounds.tick() => {}
        }
        let peers: HashSet<NodeId> = transport.peers().into_iter().collect();
        let chitchat = chitchat_task.handle.chitchat();
        let mut chitchat = chitchat.lock().await;
        let known = known_nodes(&chitchat);
        let too_many_nodes = chitchat.node_states().len() > 2 * peers.len() + EXTRA_NODES_MAX;
        for (hint, value) in own.lock().iter() {
            chitchat.self_node_state().set(hint.key(), value);
        }
        view.store(Arc::new(view_of(&chitchat, &peers, &view.load())));
        drop(chitchat);

        for unknown in peers.difference(&known).take(CONTACTS_PER_ROUND) {
            // This fails only if the `chitchat` task has exited, and then the task is replaced.
            let _ = chitchat_task.handle.gossip(address_of(*unknown));
        }
        if too_many_nodes || exited {
            tracing::warn!(too_many_nodes, "restarting gossip");
            match spawn(&config, &transport).await {
                Ok(fresh) => (chitchat_task, exited) = (fresh, false),
                Err(error) => tracing::warn!(%error, "cannot start gossip"),
            }
        }
    }
}

fn known_nodes(chitchat: &Chitchat) -> HashSet<NodeId> {
    chitchat
        .node_states()
        .keys()
        .filter_map(|id| node_of(id.gossip_advertise_addr))
        .collect()
}

/// Builds the view that follows `before`. Only the newest incarnation of each peer counts.
fn view_of(chitchat: &Chitchat, peers: &HashSet<NodeId>, before: &View) -> View {
    let mut newest: HashMap<NodeId, &ChitchatId> = HashMap::new();
    for id in chitchat.node_states().keys() {
        let Some(node) = node_of(id.gossip_advertise_addr).filter(|node| peers.contains(node))
        else {
            continue;
        };
        let current = newest.entry(node).or_insert(id);
        if current.generation_id < id.generation_id {
            *current = id;
        }
    }
    let live: HashSet<&ChitchatId> = chitchat.live_nodes().collect();
    let mut view = View {
        seen_alive: before.seen_alive.clone(),
        ..View::default()
    };
    view.seen_alive.retain(|node, _| peers.contains(node));
    for (node, id) in newest {
        if live.contains(id) {
            view.seen_alive.insert(node, id.generation_id);
        } else if view.seen_alive.get(&node) == Some(&id.generation_id) {
            view.suspects.insert(node);
        }
        if let Some(state) = chitchat.node_state(id) {
            let published = Hint::ALL
                .into_iter()
                .filter_map(|hint| Some((hint, truncate_hint(state.get(hint.key())?))));
            view.hints.insert(node, published.collect());
        }
    }
    view
}

/// Returns the synthetic address by which `chitchat` identifies a node.
fn address_of(node: NodeId) -> SocketAddr {
    let ip = Ipv6Addr::from((u128::from(PREFIX) << 64) | u128::from(node.0));
    SocketAddrV6::new(ip, PORT, 0, 0).into()
}

fn node_of(address: SocketAddr) -> Option<NodeId> {
    let IpAddr::V6(ip) = address.ip() else {
        return None;
    };
    let bits = ip.to_bits();
    ((bits >> 64) as u64 == PREFIX).then_some(NodeId(bits as u64))
}

/// Adapts the peer transport to the transport trait of `chitchat`.
struct ChitchatTransport {
    transport: Arc<Transport>,
    own: SocketAddr,
}

#[tonic::async_trait]
impl chitchat::transport::Transport for ChitchatTransport {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let codec = Codec::open().await?;
        let inbox = self.transport.subscribe_gossip(INBOX_MESSAGES);
        Ok(Box::new(ChitchatSocket {
            transport: self.transport.clone(),
            own: self.own,
            codec,
            inbox,
            decoding: None,
        }))
    }
}

struct ChitchatSocket {
    transport: Arc<Transport>,
    own: SocketAddr,
    codec: Codec,
    inbox: mpsc::Receiver<(NodeId, Bytes)>,
    /// The sender and deadline of the message that is being decoded. It is kept here because each
    /// round cancels a `recv`.
    decoding: Option<(NodeId, Instant)>,
}

#[tonic::async_trait]
impl Socket for ChitchatSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.own)
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        envelope: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        let payload = self.codec.encode(envelope).await?;
        let num_bytes_sent = payload.len();
        if let Some(node) = node_of(to).filter(|_| to != self.own) {
            // If the message is dropped, the next round makes up for it.
            let _ = self.transport.send(node, Lane::Gossip, payload);
        }
        Ok(SendOutcome { num_bytes_sent })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            let (from, deadline) = match self.decoding {
                Some(decoding) => decoding,
                None => {
                    let Some((from, payload)) = self.inbox.recv().await else {
                        // Another instance has taken over the lane, or the transport has stopped.
                        // Wait forever instead of spinning.
                        return std::future::pending().await;
                    };
                    self.codec.begin_decode(&payload)?;
                    *self.decoding.insert((from, Instant::now() + CODEC_TIMEOUT))
                }
            };
            let decoded = self.codec.finish_decode(deadline).await?;
            self.decoding = None;
            if let Some((envelope, num_bytes_received)) = decoded {
                return Ok(RecvOutcome {
                    from_addr: address_of(from),
                    envelope,
                    num_bytes_received,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synthetic_addresses_round_trip() {
        for id in [1, 7, u64::MAX] {
            assert_eq!(node_of(address_of(NodeId(id))), Some(NodeId(id)));
        }
        assert_eq!(node_of(([127, 0, 0, 1], 7001).into()), None);
        assert_eq!(node_of("[::1]:7001".parse().expect("an address")), None);
    }

    #[test]
    fn truncates_hints_at_character_boundaries() {
        assert_eq!(
            truncate_hint(&"é".repeat(HINT_BYTES_MAX)).len(),
            HINT_BYTES_MAX
        );
        assert_eq!(
            truncate_hint(&format!("x{}", "é".repeat(HINT_BYTES_MAX))).len(),
            HINT_BYTES_MAX - 1
        );
    }
}
