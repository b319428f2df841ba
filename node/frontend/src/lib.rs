//! Connections, memory limits and traces, shared by the DynamoDB API and the gRPC API.
//!
//! - `listener`, `connection`, `client`: accept connections, and track their state and memory.
//! - `tls`: the TLS handshake of a connection.
//! - [`body`]: reads request bodies.
//! - `pool`, [`budget`]: the two kinds of memory limits.
//! - [`trace`]: exports the spans of requests to OpenTelemetry.
//!
//! ```text
//!  listener ─► connection ─► body ─► signature ─► operation ─► response
//!
//!  before the first valid signature:  all of it ────────────► `unauthenticated` pool
//!  afterwards:                        the connection ───────► `connections` budget
//!                                     bodies and responses ─► `transfers` pool
//!                                     the decoded request ──► `requests` budget
//! ```
//!
//! A client decides how long a connection, a partial body or an unread response stays in memory.
//! That memory comes from a `pool`, which evicts its oldest idle holders when it is full, so a slow
//! client cannot starve a fast one. The node decides how long an operation runs. That memory comes
//! from a [`budget`], which throttles new requests when it is full.

pub mod body;
pub mod budget;
mod client;
mod connection;
mod listener;
mod pool;
mod tls;
pub mod trace;

use std::sync::Arc;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use budget::Budget;
pub use budget::{REQUEST_BYTES_MAX, RequestMemory};
pub use client::Client;
pub use connection::Timeouts;
pub use listener::Listener;
use pool::Pool;
pub use pool::{PoolCharge, PoolFull};

const MIB: usize = 1 << 20;

/// The sizes of a node's [`Limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// The most authenticated connections. As many others may be open beside them.
    pub connections: usize,
    /// Memory for unauthenticated connections and everything that they send or receive, in bytes.
    pub unauthenticated_bytes: usize,
    /// Memory for the buffers of authenticated connections, in bytes.
    pub connections_bytes: usize,
    /// Memory for the partial bodies and unsent responses of authenticated connections, in bytes.
    pub transfers_bytes: usize,
    /// Memory for decoded requests and the items that they read, in bytes.
    pub requests_bytes: usize,
}

impl Sizes {
    /// The most connections of each kind, if the process may open enough files.
    pub const CONNECTIONS_MAX: usize = 10_000;

    /// Returns the sizes for a process that may use `memory` bytes and may have `connections`
    /// connections of each kind.
    pub fn new(memory: u64, connections: usize) -> Sizes {
        let part = |thirty_seconds: u64, least_mib: usize, most_mib: usize| {
            let bytes = usize::try_from(memory / 32 * thirty_seconds).unwrap_or(usize::MAX);
            bytes.clamp(least_mib * MIB, most_mib * MIB)
        };
        // The lower bounds leave room for the largest request and the largest response.
        let (unauthenticated_bytes, transfers_bytes, requests_bytes) =
            (part(1, 32, 256), part(3, 64, 1024), part(8, 128, 2048));
        // All four together take half of the memory.
        let others = unauthenticated_bytes + transfers_bytes + requests_bytes;
        let left = part(16, 0, 1 << 20).saturating_sub(others);
        Sizes {
            connections: connections.min(Self::CONNECTIONS_MAX),
            unauthenticated_bytes,
            connections_bytes: left.clamp(16 * MIB, 1024 * MIB),
            transfers_bytes,
            requests_bytes,
        }
    }
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes::new(4 << 30, Sizes::CONNECTIONS_MAX)
    }
}

/// The memory that clients may use. One value is shared by both APIs of a node.
#[derive(Debug)]
pub struct Limits {
    sizes: Sizes,
    unauthenticated: Arc<Pool>,
    transfers: Arc<Pool>,
    connections: Arc<Budget>,
    requests: Arc<Budget>,
}

impl Limits {
    pub fn new(sizes: Sizes) -> Limits {
        Limits {
            sizes,
            unauthenticated: Arc::new(Pool::new(sizes.unauthenticated_bytes)),
            transfers: Arc::new(Pool::new(sizes.transfers_bytes)),
            connections: Arc::new(Budget::new(sizes.connections_bytes)),
            requests: Arc::new(Budget::new(sizes.requests_bytes)),
        }
    }

    /// Returns an empty reservation for one request.
    pub fn reserve(&self) -> Arc<RequestMemory> {
        Arc::new(RequestMemory::new(self.requests.clone()))
    }

    /// Registers the metrics `client_memory_bytes`, `client_memory_limit_bytes` and
    /// `client_evictions_total`, each with the label `budget`.
    pub fn register(&self, registry: &mut Registry) {
        let sizes = self.sizes;
        let (unauthenticated, transfers) = (&self.unauthenticated, &self.transfers);
        let memory = [
            (
                "unauthenticated",
                &unauthenticated.used,
                sizes.unauthenticated_bytes,
            ),
            (
                "connections",
                &self.connections.used,
                sizes.connections_bytes,
            ),
            ("transfers", &transfers.used, sizes.transfers_bytes),
            ("requests", &self.requests.used, sizes.requests_bytes),
        ];
        let used = memory.map(|(name, used, _)| (name, used.clone()));
        let limit = memory.map(|(name, _, bytes)| (name, ConstGauge::new(bytes as i64)));
        let evictions = [
            ("unauthenticated", unauthenticated.evictions.clone()),
            ("transfers", transfers.evictions.clone()),
        ];
        registry.register_with_unit(
            "client_memory",
            "Memory reserved for client connections and requests",
            Unit::Bytes,
            ByBudget(used),
        );
        registry.register_with_unit(
            "client_memory_limit",
            "Limit on the memory for client connections and requests",
            Unit::Bytes,
            ByBudget(limit),
        );
        registry.register(
            "client_evictions",
            "Connections and uploads that were closed to free memory for newer ones",
            ByBudget(evictions),
        );
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::new(Sizes::default())
    }
}

/// A family of existing metrics, labelled by the name of their budget or pool.
#[derive(Debug)]
struct ByBudget<M, const N: usize>([(&'static str, M); N]);

impl<M: EncodeMetric, const N: usize> EncodeMetric for ByBudget<M, N> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let mut metrics = self.0.iter();
        metrics.try_for_each(|(name, metric)| {
            metric.encode(encoder.encode_family(&[("budget", *name)])?)
        })
    }

    fn metric_type(&self) -> MetricType {
        self.0[0].1.metric_type()
    }
}
