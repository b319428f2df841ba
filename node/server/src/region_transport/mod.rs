//! Requests between regions, sent over HTTP/2 with mutual TLS.
//!
//! ```text
//! call(region, method, bytes) ─► Link ═══════════► listener of any node ─► Handler::handle
//!                                one connection    verifies the peer, limits memory
//! ```
//!
//! A request is a `POST` to `/v1/<method>` with a `content-length`. Its headers name the sending
//! and the receiving region. A response with status 200 has the result as its body, and any other
//! response has a message for people. A request is delivered at most once.
//!
//! Invariants:
//! - A connection belongs to a peer only if that peer's own CAs verify its certificate, and the
//!   certificate names a node of that peer's cluster.
//! - The CAs of peers are used only here, so a peer has no access to the cluster's own port.
//!
//! Modules:
//! - `trust`: the peers' CAs, and the TLS configurations.
//! - `link`: the outbound connection to one peer.
//! - `listen`: inbound connections and requests.
//! - `shares`: each peer's part of the listener's limits.
//! - `error`: the reasons why a request fails.

mod error;
mod link;
mod listen;
mod shares;
mod trust;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderName;
use tokio::sync::watch;
use tokio::time::timeout;

pub use self::error::{Error, Rejection};
use self::link::Link;
pub use self::listen::{Handler, Server};
pub use self::trust::{InvalidBundle, Trust, fingerprint, parse_bundle};
use crate::transport::Credentials;

/// The maximum size of a request or a response, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The version of the protocol between regions. Regions are upgraded separately, so it is
/// independent of the cluster version.
const VERSION: &str = "v1";
const FROM: HeaderName = HeaderName::from_static("ringkv-from");
const TO: HeaderName = HeaderName::from_static("ringkv-to");
/// The HTTP/2 flow-control window. It allows 40 MiB per second at a round trip of 200 ms.
const WINDOW_BYTES: u32 = 8 << 20;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(8);
/// A connection is replaced at this age, so that a load balancer can spread the load over new
/// nodes.
const CONNECTION_AGE: Duration = Duration::from_secs(300);

/// The kind of a request, which determines the type of its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Checks the connection, and announces CAs.
    Greet,
    /// Carries a message of the core's replication protocol.
    Replicate,
    /// Carries a table management call of the DynamoDB API.
    Forward,
}

impl Method {
    const ALL: [Method; 3] = [Method::Greet, Method::Replicate, Method::Forward];

    fn name(self) -> &'static str {
        match self {
            Method::Greet => "greet",
            Method::Replicate => "replicate",
            Method::Forward => "forward",
        }
    }
}

/// How to reach and authenticate another region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerConfig {
    pub name: String,
    /// Addresses of the form `host:port`. Any of them can be used.
    pub endpoints: Vec<String>,
    pub trust: Trust,
}

#[derive(Debug)]
struct Peer {
    config: PeerConfig,
    link: Link,
}

/// The name of this region, and its peers.
#[derive(Debug, Default)]
struct Peers {
    region: String,
    all: Vec<Arc<Peer>>,
}

impl Peers {
    fn named(&self, name: &str) -> Option<&Arc<Peer>> {
        self.all.iter().find(|peer| peer.config.name == name)
    }
}

/// Returns the node's current certificate.
pub type CredentialsSource = Box<dyn Fn() -> Arc<Credentials> + Send + Sync>;

/// The connections of one node to the other regions.
pub struct Network {
    peers: watch::Sender<Arc<Peers>>,
    credentials: CredentialsSource,
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Network").finish_non_exhaustive()
    }
}

impl Network {
    /// Creates a network without peers.
    pub fn new(credentials: CredentialsSource) -> Network {
        Network {
            peers: watch::Sender::default(),
            credentials,
        }
    }

    /// Replaces the peers. Changed peers are dialed again, and inbound connections that are no
    /// longer trusted are closed.
    pub fn configure(&self, region: &str, peers: Vec<PeerConfig>) {
        self.peers.send_modify(|current| {
            let keep_or_create = |config: PeerConfig| match current.named(&config.name) {
                Some(peer) if peer.config == config => peer.clone(),
                _ => Arc::new(Peer {
                    config,
                    link: Link::default(),
                }),
            };
            *current = Arc::new(Peers {
                region: region.to_owned(),
                all: peers.into_iter().map(keep_or_create).collect(),
            });
        });
    }

    /// Sends a request to any node of the region `to`, and returns the body of the response.
    ///
    /// # Errors
    /// The request may have been executed, unless [`Error::had_no_effect`] is true.
    pub async fn call(
        &self,
        to: &str,
        method: Method,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, Error> {
        if body.len() > MESSAGE_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        let peers = self.peers();
        let peer = peers.named(to).ok_or(Error::UnknownRegion)?;
        let began = tokio::time::Instant::now();
        let connecting = peer.link.connect(&peer.config, self.credentials());
        let connection = timeout(limit, connecting).await;
        let connection = connection.map_err(|_| Error::ConnectTimeout)??;
        let sending = connection.clone().send(&peers.region, to, method, body);
        let response = tokio::time::timeout_at(began + limit, sending).await;
        let response = response.unwrap_or(Err(Error::Timeout));
        // The node may be stalled or cut off from its cluster. A new connection reaches another.
        if let Err(Error::Timeout | Error::Rejected(Rejection::Failed(_))) = response {
            peer.link.abandon(&connection);
        }
        response
    }

    /// Returns the node's current certificate, and the CAs of its cluster.
    pub fn credentials(&self) -> Arc<Credentials> {
        (self.credentials)()
    }

    fn peers(&self) -> Arc<Peers> {
        self.peers.borrow().clone()
    }
}
