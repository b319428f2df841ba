//! The DynamoDB HTTP API.
//!
//! ```text
//!  connection ─► http: body, headers ─► auth: SigV4 ─► input: shape, constraints ─► operations/*: the service's checks,
//!                                                                                       │  the table's policy, then the Database
//!                         response ◄── output: JSON straight into its buffer ◄──────────┘
//! ```
//! Words, types and the order of checks are the service's, so that clients and their tests can't tell the difference.
//! Where some were seen stands beside them; `ack-api-quirks` is a catalogue of answers that were tried out on the service in October 2026
//! (`docs/api-quirks` in aws-controllers-k8s/dynamodb-controller).
//! [`crate::frontend`] limits the connections and the memory that clients may use.

mod auth;
mod capacity;
mod clock;
mod cors;
mod describe;
mod error;
mod expressions;
mod gzip;
mod http;
mod input;
mod keys;
mod legacy;
mod memory;
mod metrics;
mod operations;
pub(crate) mod output;
mod partiql;
mod policy;
mod request_id;
mod throttle;
mod values;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use kv_core::api::Caller;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::database::Database;
use crate::frontend::{Limits, Listener, Reservation, Timeouts};
pub use auth::{AccessKey, Principal, Verifier, account_of};
pub use clock::WallClock;
pub(crate) use error::{Error, Reason, shortened};
pub use metrics::Metrics;
pub use operations::{Operation, check_update_item};
pub(crate) use request_id::{Ids, RequestId};

/// The region in ARNs if a request names none.
pub const DEFAULT_REGION: &str = "us-east-1";

/// How the API is served.
#[derive(Clone, Debug)]
pub struct Config {
    /// Keys that may sign; with none any signature passes.
    pub keys: Vec<AccessKey>,
    /// Web origins that may send requests, such as `http://localhost:3000`, or `*` for all. If the
    /// list is empty, all origins are allowed with access keys, and none without.
    pub cors_origins: Vec<String>,
    /// Account of requests when there are no keys: 12 digits.
    pub default_account: String,
    /// Region in ARNs where a request's signature names none.
    pub region: String,
    /// Without keys: whether each access key and region has tables of its own.
    pub apart: bool,
    /// How long a request may take in the cluster.
    pub deadline: Duration,
    /// How long a connection may be silent before and between requests, headers included.
    pub idle_timeout: Duration,
    /// How long a body may take to arrive.
    pub body_timeout: Duration,
    /// How long a client may read nothing of the answers that wait for it; up to twice as long.
    pub unread_timeout: Duration,
    /// After so long, at most twice that, a connection over HTTP/1 ends behind an answer. Clients keep theirs for as long as they may, and what spreads
    /// load over nodes, as a Service of Kubernetes does, looks at new connections alone: without an end to them nodes that are new, or have restarted,
    /// would get nothing to do.
    pub connection_age: Duration,
    /// How long open requests may go on after shutdown began.
    pub drain_timeout: Duration,
    /// More than these are answered with `ThrottlingException`.
    pub in_flight_max: usize,
    pub limits: Arc<Limits>,
    /// Set once the node is about to stop: answers then ask clients to connect anew, elsewhere.
    pub is_stopping: Arc<AtomicBool>,
    /// What the dates of signatures are held against.
    pub clock: Arc<WallClock>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            keys: Vec::new(),
            cors_origins: Vec::new(),
            default_account: "000000000000".into(),
            region: DEFAULT_REGION.into(),
            apart: false,
            deadline: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            body_timeout: Duration::from_secs(60),
            unread_timeout: Duration::from_secs(60),
            connection_age: Duration::from_secs(300),
            drain_timeout: Duration::from_secs(10),
            in_flight_max: 4096,
            limits: Arc::default(),
            is_stopping: Arc::default(),
            clock: Arc::default(),
        }
    }
}

/// Runs an operation for another front end: the same checks on the same body, without HTTP. It
/// resizes `memory` to what it needs.
///
/// # Errors
/// What the client is answered instead.
pub(crate) async fn run<D: Database>(
    database: &Arc<D>,
    operation: Operation,
    caller: Caller,
    deadline: Instant,
    memory: &Arc<Reservation>,
    body: &[u8],
) -> Result<Vec<u8>, Error> {
    let context = operations::Context {
        database,
        operation,
        caller,
        is_root: false,
        // Only descriptions of tables show it.
        region: "",
        endpoint: None,
        deadline,
        memory,
    };
    let mut out = Vec::with_capacity(512);
    context.admit(body).await?;
    operation.run(&context, body, &mut out).await?;
    Ok(out)
}

/// Runs an operation as the root of the caller's account, and returns the status and the body that
/// HTTP would. It resizes `memory` to what it needs.
pub async fn answer<D: Database>(
    database: &Arc<D>,
    operation: Operation,
    caller: Caller,
    deadline: Instant,
    memory: &Arc<Reservation>,
    body: &[u8],
) -> (u16, Vec<u8>) {
    let context = operations::Context {
        database,
        operation,
        caller,
        is_root: true,
        region: DEFAULT_REGION,
        endpoint: None,
        deadline,
        memory,
    };
    let mut out = Vec::with_capacity(512);
    let running = async {
        context.admit(body).await?;
        operation.run(&context, body, &mut out).await
    };
    match running.await {
        Ok(()) => (200, out),
        Err(error) => {
            out.clear();
            error.write(&mut out);
            (error.status().as_u16(), out)
        }
    }
}

/// What all connections share.
#[derive(Debug)]
struct Server<D> {
    database: Arc<D>,
    config: Config,
    authority: Verifier,
    metrics: Arc<Metrics>,
    in_flight: Semaphore,
    ids: request_id::Ids,
}

/// Serves the API on `listener` until `shutdown`; then finishes open requests within [`Config::drain_timeout`].
pub async fn serve<D: Database>(
    listener: TcpListener,
    database: Arc<D>,
    config: Config,
    metrics: Arc<Metrics>,
    shutdown: CancellationToken,
) {
    let listener = Listener {
        socket: listener,
        limits: config.limits.clone(),
        timeouts: Timeouts {
            opening: config.idle_timeout,
            unread: config.unread_timeout,
        },
        ping_interval: config.idle_timeout / 2,
        drain_timeout: config.drain_timeout,
        open_connections: metrics.connections.clone(),
    };
    let server = Arc::new(Server {
        authority: Verifier::new(
            config.keys.clone(),
            config.default_account.clone(),
            config.region.clone(),
            config.apart,
        ),
        in_flight: Semaphore::new(config.in_flight_max),
        ids: request_id::Ids::new(),
        database,
        metrics,
        config,
    });
    let handle = move |client, request| http::handle(server.clone(), client, request).map(Ok);
    listener.serve(shutdown, handle).await;
}
