//! The connections from a proxy to the nodes.
//!
//! Each node has [`DATA_CONNECTIONS`] for the requests of clients, and one more for heartbeats and
//! polls. Heartbeats decide which nodes get requests.
//!
//! **Invariant:** a write is sent again only if it has an idempotency key, or if it is certain that
//! no node has run it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use kv_api::Error;
use kv_core::admission::backlog::{Backlog, Permit};
use kv_core::ids::GroupId;
use kv_proto::admin::ProxyFrame;
use kv_proto::admin::proxy_client::ProxyClient;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::keys::Keys;
use super::now_us;
use super::outages::Outages;
use super::slots::Slots;
use crate::proxy_service::HEARTBEAT_INTERVAL;
use crate::proxy_service::wire::{FRAME_BYTES_MAX, ProxyCall, ProxyReply, ProxyReplyKind};
use crate::runtime::random_u64;
use crate::transport::Dialer;

/// A node accepts 256 concurrent calls on each.
const DATA_CONNECTIONS: usize = 3;
/// The calls to one node share this many slots. A call takes one, and one more for each
/// [`SLOT_BYTES`] that it sends. The node limits the memory of its replies.
const SLOTS: usize = DATA_CONNECTIONS * 256;
const SLOT_BYTES: usize = 64 << 10;
/// After waiting this long for slots, a call tries another node.
const SLOT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a reply may arrive after the deadline. The node itself responds by then.
const REPLY_GRACE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const CERTIFICATE_POLL: Duration = Duration::from_secs(2);

/// What the last heartbeat or call has shown of a node, from best to worst. A node gets requests
/// only if no other is in a better state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Up,
    /// The node finishes the calls that it has.
    Stopping,
    /// The node reports that it is sick. It responds to heartbeats even if its reactors are stuck.
    Impaired,
    /// A heartbeat is overdue.
    Late,
    /// The node gets no requests.
    Down,
}

impl Health {
    /// Returns whether the calls that the node has may never finish.
    fn may_be_stuck(self) -> bool {
        self >= Health::Impaired
    }
}

/// Why a call has no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    NotRun(String),
    /// The node may have run the call.
    #[error("{0}")]
    Lost(String),
}

/// The connections to one node.
pub(super) struct Link {
    /// 0 for a seed, whose id is unknown.
    pub node: u64,
    pub address: String,
    /// The first is the control connection.
    clients: ArcSwap<Vec<ProxyClient<Channel>>>,
    next_client: AtomicUsize,
    slots: Arc<Slots>,
    health: watch::Sender<Health>,
    /// A heartbeat is in flight.
    pub is_beating: AtomicBool,
    outages: Arc<Outages>,
}

fn clients(dialer: &Arc<Dialer>, address: &str) -> Arc<Vec<ProxyClient<Channel>>> {
    let client =
        |_| ProxyClient::new(dialer.channel(address)).max_decoding_message_size(FRAME_BYTES_MAX);
    Arc::new((0..=DATA_CONNECTIONS).map(client).collect())
}

impl Link {
    fn new(dialer: &Arc<Dialer>, outages: &Arc<Outages>, node: u64, address: &str) -> Arc<Link> {
        Arc::new(Link {
            node,
            address: address.to_owned(),
            clients: ArcSwap::new(clients(dialer, address)),
            next_client: AtomicUsize::new(0),
            slots: Slots::new(SLOTS),
            health: watch::Sender::new(Health::Down),
            is_beating: AtomicBool::new(false),
            outages: outages.clone(),
        })
    }

    pub fn health(&self) -> Health {
        *self.health.borrow()
    }

    /// Records the node's health, and returns whether it has changed.
    pub fn set_health(&self, health: Health) -> bool {
        self.health
            .send_if_modified(|known| std::mem::replace(known, health) != health)
    }

    pub fn control(&self) -> ProxyClient<Channel> {
        self.clients.load()[0].clone()
    }

    /// Sends a call that changes nothing on the control connection.
    pub async fn query(
        &self,
        mut call: ProxyCall,
        deadline: Instant,
    ) -> Result<ProxyReply, Failure> {
        let exchange = self.exchange(self.control(), encode(&mut call, deadline), deadline);
        unless(self.turns_worse(), exchange).await
    }

    /// Sends the request of a client. The call counts as lost once `give_up` completes.
    async fn send(
        self: &Arc<Self>,
        partition: GroupId,
        call: &mut ProxyCall,
        give_up: impl Future<Output = ()>,
        deadline: Instant,
    ) -> Result<ProxyReply, Failure> {
        let slots = (1 + call.encoded_len() / SLOT_BYTES).min(SLOTS);
        let slots = self.slots.acquire(partition.0, slots);
        let limit = deadline.min(Instant::now() + SLOT_TIMEOUT);
        let Ok(slots) = timeout_at(limit.into(), slots).await else {
            return Err(Failure::NotRun(
                "too many requests are waiting for it".into(),
            ));
        };
        let next = self.next_client.fetch_add(1, Ordering::Relaxed);
        let client = self.clients.load()[1 + next % DATA_CONNECTIONS].clone();
        let (link, frame) = (self.clone(), encode(call, deadline));
        // The call continues if its client leaves. A node closes a connection on which many calls
        // are cancelled, and that would fail the calls of other clients.
        let task = tokio::spawn(async move {
            let _slots = slots;
            link.exchange(client, frame, deadline).await
        });
        let reply = async { task.await.map_err(|e| Failure::Lost(e.to_string()))? };
        unless(give_up, reply).await
    }

    /// Waits until the node's health declines to a state in which it may be stuck.
    async fn turns_worse(&self) {
        let mut health = self.health.subscribe();
        let before = *health.borrow();
        let is_worse = |now: &Health| *now == Health::Down || now.may_be_stuck() && *now > before;
        let _ = health.wait_for(is_worse).await;
    }

    async fn exchange(
        &self,
        mut client: ProxyClient<Channel>,
        frame: ProxyFrame,
        deadline: Instant,
    ) -> Result<ProxyReply, Failure> {
        let sent_us = now_us();
        match timeout_at((deadline + REPLY_GRACE).into(), client.call(frame)).await {
            Ok(Ok(frame)) => ProxyReply::decode(frame.into_inner().payload)
                .inspect(|reply| self.outages.on_reply(sent_us, now_us(), reply.uptime_us))
                .map_err(|error| Failure::Lost(error.to_string())),
            Ok(Err(status)) => Err(self.on_failure(&status)),
            Err(_) => Err(Failure::Lost("it did not respond in time".into())),
        }
    }

    fn on_failure(&self, status: &Status) -> Failure {
        let message = status.message().to_owned();
        // The transport never produces this code, so it comes from the node.
        if status.code() == Code::FailedPrecondition {
            return Failure::NotRun(message);
        }
        self.set_health(Health::Down);
        if Dialer::was_not_sent(status) {
            Failure::NotRun(message)
        } else {
            Failure::Lost(message)
        }
    }
}

async fn unless(
    give_up: impl Future<Output = ()>,
    reply: impl Future<Output = Result<ProxyReply, Failure>>,
) -> Result<ProxyReply, Failure> {
    tokio::select! {
        biased;
        reply = reply => reply,
        () = give_up => Err(Failure::Lost("it has stopped responding".into())),
    }
}

fn encode(call: &mut ProxyCall, deadline: Instant) -> ProxyFrame {
    let left = deadline.saturating_duration_since(Instant::now());
    call.timeout_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    ProxyFrame {
        payload: call.encode_to_vec().into(),
    }
}

impl ProxyReply {
    fn error(&self) -> Option<Error> {
        match &self.kind {
            Some(ProxyReplyKind::Error(error)) => Some(error.clone().into()),
            _ => None,
        }
    }

    /// Returns the content of the reply.
    ///
    /// # Errors
    /// The node's error.
    pub(super) fn into_kind(self) -> Result<ProxyReplyKind, Error> {
        match self.kind {
            Some(ProxyReplyKind::Error(error)) => Err(error.into()),
            kind => kind.ok_or_else(unexpected_reply),
        }
    }
}

/// The error for a reply of another kind than its call.
pub(super) fn unexpected_reply() -> Error {
    Error::OutcomeUnknown("the node returned an unexpected response".into())
}

/// The links to all nodes.
pub(super) struct ConnectionPool {
    pub dialer: Arc<Dialer>,
    pub outages: Arc<Outages>,
    seeds: Vec<Arc<Link>>,
    nodes: ArcSwap<BTreeMap<u64, Arc<Link>>>,
    next_link: AtomicUsize,
    backlog: Mutex<Backlog>,
    pub keys: Keys,
}

/// Where a call should go.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination {
    pub partition: GroupId,
    /// The node that presumably leads the partition, or 0.
    pub leader: u64,
}

impl Destination {
    /// For calls that concern the metadata, or a partition that is not known.
    pub const ANY: Destination = Destination {
        partition: GroupId::META,
        leader: 0,
    };
}

/// The place of a call in the backlog, which it leaves also if its client disconnects.
struct Waiting<'a> {
    backlog: &'a Mutex<Backlog>,
    permit: Option<Permit>,
    is_served: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.backlog.lock().leave(permit, self.is_served, now_us());
        }
    }
}

impl ConnectionPool {
    pub fn new(dialer: Dialer, seeds: &[String]) -> ConnectionPool {
        let dialer = Arc::new(dialer);
        let outages = Arc::default();
        ConnectionPool {
            seeds: seeds
                .iter()
                .map(|seed| Link::new(&dialer, &outages, 0, seed))
                .collect(),
            nodes: ArcSwap::default(),
            next_link: AtomicUsize::new(0),
            backlog: Mutex::default(),
            keys: Keys::new(random_u64()),
            dialer,
            outages,
        }
    }

    /// Replaces the peer addresses of the nodes. Calls in flight keep their connections.
    pub fn set_nodes(&self, addresses: &BTreeMap<u64, String>) {
        let known = self.nodes.load();
        let links = addresses.iter().map(|(&node, address)| {
            let link = known
                .get(&node)
                .filter(|link| link.address == *address)
                .cloned();
            (
                node,
                link.unwrap_or_else(|| Link::new(&self.dialer, &self.outages, node, address)),
            )
        });
        self.nodes.store(Arc::new(links.collect()));
    }

    /// Returns the links that are in use. The seeds are among them only while no node responds.
    pub fn links(&self) -> Vec<Arc<Link>> {
        let mut links: Vec<Arc<Link>> = self.nodes.load().values().cloned().collect();
        if links.iter().all(|link| link.health() == Health::Down) {
            links.extend(self.seeds.iter().cloned());
        }
        links
    }

    pub fn reachable(&self) -> usize {
        let links = self.links();
        links
            .iter()
            .filter(|link| link.health() != Health::Down)
            .count()
    }

    /// Returns the link to a node if that node is up.
    pub fn link(&self, node: u64) -> Option<Arc<Link>> {
        let nodes = self.nodes.load();
        nodes
            .get(&node)
            .filter(|link| link.health() == Health::Up)
            .cloned()
    }

    /// Returns the link to any node that responds. Each node can route any request.
    pub fn any_link(&self) -> Option<Arc<Link>> {
        let links = self.links();
        let next = self.next_link.fetch_add(1, Ordering::Relaxed);
        [Health::Up, Health::Stopping, Health::Impaired, Health::Late]
            .into_iter()
            .find_map(|health| {
                let usable: Vec<_> = links
                    .iter()
                    .filter(|link| link.health() == health)
                    .collect();
                Some(usable[next.checked_rem(usable.len())?].clone())
            })
    }

    /// Waits until a node responds.
    pub async fn wait_for_node(&self) -> Arc<Link> {
        loop {
            match self.any_link() {
                Some(link) => return link,
                None => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Sends a call to the presumed leader, or else to any other node, until one replies.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if a call that is not a read may have run, and otherwise
    /// [`Error::Unavailable`] at the deadline.
    pub async fn call(
        &self,
        to: Destination,
        mut call: ProxyCall,
        is_read: bool,
        deadline: Instant,
    ) -> Result<ProxyReply, Error> {
        let bytes = call.encoded_len();
        let mut waiting = Waiting {
            backlog: &self.backlog,
            permit: Some(self.backlog.lock().enter(to.partition, bytes, now_us())),
            is_served: false,
        };
        let mut reply = self.try_nodes(to, &mut call, is_read, deadline).await;
        if let Some(key) = call.caller.idempotency_key.take() {
            let error = match &reply {
                Ok(reply) => reply.error(),
                Err(error) => Some(error.clone()),
            };
            match error.map(|error| key.error_for_client(error)) {
                // The proxy's clock may be wrong. Without a key, the node chooses the deadline.
                Some(Error::Unavailable(_)) if reply.is_ok() && Instant::now() < deadline => {
                    reply = self.try_nodes(to, &mut call, is_read, deadline).await;
                }
                Some(error @ Error::OutcomeUnknown(_)) => return Err(error),
                _ => {}
            }
        }
        waiting.is_served = reply.as_ref().is_ok_and(|reply| reply.error().is_none());
        reply
    }

    async fn try_nodes(
        &self,
        to: Destination,
        call: &mut ProxyCall,
        is_read: bool,
        deadline: Instant,
    ) -> Result<ProxyReply, Error> {
        let (partition, mut preferred, mut problem) = (to.partition, to.leader, None);
        while Instant::now() < deadline {
            self.backlog.lock().admit(partition, now_us())?;
            if let Some(link) = self.link(preferred).or_else(|| self.any_link()) {
                let (node, has_key) = (link.node, call.caller.idempotency_key.is_some());
                let give_up = async {
                    match (is_read, has_key) {
                        (true, _) => link.turns_worse().await,
                        (false, true) => self.finds_better_node(&link).await,
                        (false, false) => std::future::pending().await,
                    }
                };
                let why = match link.send(partition, call, give_up, deadline).await {
                    Ok(reply) => return Ok(reply),
                    Err(why) => why,
                };
                match (&why, &mut call.caller.idempotency_key) {
                    (Failure::Lost(_), Some(key)) => key.is_retry = true,
                    (Failure::Lost(_), None) if !is_read => {
                        return Err(Error::OutcomeUnknown(format!(
                            "the proxy has sent the request to node {node}, but got no response: {why}"
                        )));
                    }
                    _ => {}
                }
                (preferred, problem) = (0, Some(format!("node {node} failed the request: {why}")));
            }
            sleep(RETRY_PAUSE).await;
        }
        let unreachable = || "no node has responded to the proxy in time".to_owned();
        Err(Error::Unavailable(problem.unwrap_or_else(unreachable)))
    }

    /// Waits until `link` may be stuck while another node is up. If all nodes are late, a retry
    /// would only add to their load.
    async fn finds_better_node(&self, link: &Link) {
        let is_up = |link: &Arc<Link>| link.health() == Health::Up;
        let is_stuck = |health: &Health| health.may_be_stuck();
        let mut health = link.health.subscribe();
        while health.wait_for(is_stuck).await.is_ok() && !self.links().iter().any(is_up) {
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Reloads the certificates, and reconnects when they change. The nodes would otherwise close
    /// the connections under running calls when the old CA is dropped.
    pub async fn follow_certificates(self: Arc<Self>) {
        let mut last_error = String::new();
        loop {
            sleep(CERTIFICATE_POLL).await;
            let dialer = self.dialer.clone();
            match spawn_blocking(move || dialer.reload()).await {
                Ok(Ok(true)) => {
                    tracing::info!("loaded new certificates");
                    for link in self.nodes.load().values().chain(&self.seeds) {
                        link.clients.store(clients(&self.dialer, &link.address));
                    }
                }
                Ok(Err(error)) if error.to_string() != last_error => {
                    last_error = error.to_string();
                    tracing::warn!(%error, "cannot load the new certificates; keeping the old ones");
                }
                _ => {}
            }
        }
    }
}
