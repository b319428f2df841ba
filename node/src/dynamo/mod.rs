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
//! Everything is bounded: connections, requests in flight, bytes of a body and of all of them, bytes of answers that wait for their clients, time for
//! headers, body and reading.

mod answers;
mod auth;
mod bodies;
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
mod metrics;
mod operations;
pub(crate) mod output;
mod partiql;
mod policy;
mod request_id;
mod throttle;
mod values;

use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulShutdown;
use kv_core::api::Caller;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::connection::{Connection, Patience};
use crate::database::Database;
pub(crate) use answers::Backlog;
pub use auth::{AccessKey, Authority, Principal, account_of};
pub(crate) use bodies::{Place, Room};
pub use clock::WallClock;
pub(crate) use error::{Error, Reason};
pub use metrics::Metrics;
pub(crate) use operations::Operation;
pub use operations::check_update_item;
pub(crate) use request_id::{Ids, RequestId};

/// After an `accept` that failed, as for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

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
    pub connections_max: usize,
    /// More than these are answered with `ThrottlingException`.
    pub in_flight_max: usize,
    /// Memory for the bodies of all requests. More than that is answered with `ThrottlingException` as well.
    pub bodies_bytes_max: usize,
    /// Memory for the answers that wait for their clients; the same holds beyond it.
    pub answers_bytes_max: usize,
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
            region: "us-east-1".into(),
            apart: false,
            deadline: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            body_timeout: Duration::from_secs(60),
            unread_timeout: Duration::from_secs(60),
            connection_age: Duration::from_secs(300),
            drain_timeout: Duration::from_secs(10),
            connections_max: 10_000,
            in_flight_max: 4096,
            bodies_bytes_max: 256 << 20,
            answers_bytes_max: 256 << 20,
            is_stopping: Arc::default(),
            clock: Arc::default(),
        }
    }
}

/// Runs an operation for another front end: the same checks on the same body, without HTTP. `room` is that for
/// answers which wait for its clients.
///
/// # Errors
/// What the client is answered instead.
pub(crate) async fn run<D: Database>(
    database: &Arc<D>,
    operation: Operation,
    caller: Caller,
    deadline: Instant,
    room: &Room,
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
    };
    let mut out = Vec::with_capacity(512);
    answers::run(room, &context, body, &mut out).await?;
    Ok(out)
}

/// As [`run`], answered as HTTP would be: status and body, errors as the service writes them.
pub(crate) async fn answer<D: Database>(
    database: &Arc<D>,
    operation: Operation,
    caller: Caller,
    deadline: Instant,
    body: &[u8],
) -> (u16, Vec<u8>) {
    let config = Config::default();
    let context = operations::Context {
        database,
        operation,
        caller,
        is_root: true,
        region: &config.region,
        endpoint: None,
        deadline,
    };
    let mut out = Vec::with_capacity(512);
    match operation.run(&context, body, &mut out).await {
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
    authority: Authority,
    metrics: Arc<Metrics>,
    in_flight: Semaphore,
    bodies: Room,
    answers: Arc<Room>,
    ids: request_id::Ids,
}

/// What the requests of one connection share.
#[derive(Debug)]
struct Client {
    backlog: Arc<Backlog>,
    /// From then on an answer is the connection's last.
    old_at: Instant,
}

/// Serves the API on `listener` until `shutdown`; then finishes open requests within [`Config::drain_timeout`].
pub async fn serve<D: Database>(
    listener: TcpListener,
    database: Arc<D>,
    config: Config,
    metrics: Arc<Metrics>,
    shutdown: CancellationToken,
) {
    let connections = Arc::new(Semaphore::new(config.connections_max));
    let server = Arc::new(Server {
        authority: Authority::new(
            config.keys.clone(),
            config.default_account.clone(),
            config.region.clone(),
            config.apart,
        ),
        in_flight: Semaphore::new(config.in_flight_max),
        bodies: Room::new(config.bodies_bytes_max),
        answers: Arc::new(Room::new(config.answers_bytes_max)),
        ids: request_id::Ids::new(),
        database,
        metrics,
        config,
    });
    let builder = Arc::new(builder(&server.config));
    let graceful = GracefulShutdown::new();
    loop {
        // At the bound connections wait in the kernel's queue.
        let permit = tokio::select! {
            // Never closed, so one always comes.
            Ok(permit) = Arc::clone(&connections).acquire_owned() => permit,
            () = shutdown.cancelled() => break,
        };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shutdown.cancelled() => break,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            // Of one connection or of the moment, whatever its number; closing connections give descriptors back.
            Err(error) => {
                tracing::warn!(%error, "can't accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let watcher = graceful.watcher();
        let (server, builder) = (Arc::clone(&server), Arc::clone(&builder));
        tokio::spawn(async move {
            connection(server, &builder, stream, watcher).await;
            drop(permit);
        });
    }
    drop(listener);
    if tokio::time::timeout(server.config.drain_timeout, graceful.shutdown())
        .await
        .is_err()
    {
        tracing::warn!("requests were still open when the time to finish them was over");
    }
}

async fn connection<D: Database>(
    server: Arc<Server<D>>,
    builder: &auto::Builder<TokioExecutor>,
    stream: TcpStream,
    watcher: hyper_util::server::graceful::Watcher,
) {
    // Answers are small and written at once.
    if stream.set_nodelay(true).is_err() {
        return;
    }
    server.metrics.connections.inc();
    let backlog = Arc::new(Backlog::new(Arc::clone(&server.answers)));
    let client = Arc::new(Client {
        backlog: Arc::clone(&backlog),
        old_at: Instant::now() + spread(server.config.connection_age),
    });
    let service = service_fn(|request| {
        let (server, client) = (Arc::clone(&server), Arc::clone(&client));
        async move { Ok::<_, Infallible>(http::handle(server, client, request).await) }
    });
    let patience = Patience {
        opening: server.config.idle_timeout,
        unread: server.config.unread_timeout,
    };
    let stream = Connection::new(stream, patience, backlog);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    if let Err(error) = watcher.watch(connection.into_owned()).await {
        tracing::debug!(%error, "connection ended");
    }
    server.metrics.connections.dec();
}

/// A time from `least` to twice that: what began together is not to end together.
fn spread(least: Duration) -> Duration {
    let random = RandomState::new().hash_one(()) as u32;
    least + least.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

fn builder(config: &Config) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(config.idle_timeout);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(256)
        .keep_alive_interval(config.idle_timeout / 2)
        .keep_alive_timeout(config.idle_timeout / 2);
    builder
}
