//! Connects a node to the other regions of its global tables. The replication protocol is in
//! [`kv_core::regions`], and the connections are in [`crate::region_transport`].
//!
//! - `peers`: keeps the transport's peers equal to those in the metadata.
//! - `greeting`: checks connections, and tells peers about a CA rotation.
//! - `inbound`: executes the requests of peers.
//! - `metrics`: the metrics of replication.

mod greeting;
mod inbound;
mod metrics;
mod peers;

use std::sync::Arc;

use kv_frontend::Limits;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

pub use self::greeting::TrustReports;
pub use self::metrics::{Metrics, status};
use crate::machine::Memory;
use crate::region_transport::{Network, Server};
use crate::router::Router;
use crate::runtime::mailbox::Mailboxes;

/// The requests of peers may use the process's memory divided by this.
const MEMORY_DIVISOR: u64 = 32;
/// The maximum number of inbound connections. Each node of a peer has one to this region.
const CONNECTIONS_MAX: usize = 1024;

/// The parts of a node that work with other regions.
pub struct Regions {
    pub network: Arc<Network>,
    pub mailboxes: Arc<Mailboxes>,
    pub router: Arc<Router>,
    /// Forwarded calls share the memory of this node's own clients.
    pub limits: Arc<Limits>,
    pub trust_reports: Arc<TrustReports>,
    pub metrics: Metrics,
}

impl Regions {
    /// Runs until `stop` is cancelled. Accepts at most `connections` connections on `listener`.
    pub async fn run(
        self,
        listener: Option<TcpListener>,
        connections: usize,
        stop: CancellationToken,
    ) {
        let regions = Arc::new(self);
        if let Some(listener) = listener {
            let memory = Memory::detect().usable() / MEMORY_DIVISOR;
            let server = Server::new(
                regions.network.clone(),
                regions.clone(),
                connections.min(CONNECTIONS_MAX),
                memory.min(u64::from(u32::MAX)) as usize,
                regions.metrics.failed_handshakes.clone(),
                stop.clone(),
            );
            tokio::spawn(server.serve(listener));
        }
        tokio::select! {
            () = stop.cancelled() => {}
            () = regions.follow_metadata() => {}
            () = regions.metrics.follow(&regions.mailboxes) => {}
        }
    }
}
