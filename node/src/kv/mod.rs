//! The native client API: `ringkv.kv.v1` over gRPC.
//!
//! ```text
//!  connection ─► router: auth, message, memory ─► tonic ─► service: limit, deadline ─► request: the operation's JSON body
//!                                                                                            │
//!               message or status ◄── reply, status ◄── dynamo::operations: checks, Database ◄┘
//! ```
//! A message becomes the body of the DynamoDB operation and goes through that operation whole: so no check exists twice and none
//! can differ. The price is a few microseconds of JSON a kilobyte.
//!
//! Consistency and the causal context are in the messages from the first day; what needs leaderless tables is
//! `UNIMPLEMENTED` until there are some.

mod auth;
mod memory;
mod reply;
mod request;
mod router;
mod service;
mod status;
mod values;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kv_proto::kv::server::kv_server::KvServer;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::database::Database;
use crate::dynamo::{AccessKey, Metrics, WallClock};
use crate::frontend::{Limits, Listener, Timeouts};
use auth::Authority;
pub use auth::{SCHEME, authorization};
use router::Router;

/// Largest message of a client, bytes.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The same of questions about health and services, which anybody may ask.
const QUESTION_BYTES_MAX: usize = 4096;
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// How the API is served.
#[derive(Clone, Debug)]
pub struct Config {
    /// Keys that may ask; with none anyone may.
    pub keys: Vec<AccessKey>,
    /// Account of requests when there are no keys: 12 digits.
    pub default_account: String,
    /// Without keys: the region of all calls, if each access key and region has tables of its own.
    pub apart: Option<String>,
    /// How long a request may take whose client says nothing (`grpc-timeout`), and a page of a scan.
    pub deadline: Duration,
    /// How long a new connection may be silent; later its client has to answer pings.
    pub opening_timeout: Duration,
    /// How long a message may take to arrive.
    pub message_timeout: Duration,
    /// How long a client may read nothing of the answers that wait for it; up to twice as long.
    pub unread_timeout: Duration,
    /// How long open requests may go on after shutdown began.
    pub drain_timeout: Duration,
    /// More than these are answered with `RESOURCE_EXHAUSTED`.
    pub in_flight_max: usize,
    pub limits: Arc<Limits>,
    /// What the dates of signatures are held against.
    pub clock: Arc<WallClock>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            keys: Vec::new(),
            default_account: "000000000000".into(),
            apart: None,
            deadline: Duration::from_secs(10),
            opening_timeout: Duration::from_secs(20),
            message_timeout: Duration::from_secs(60),
            unread_timeout: Duration::from_secs(60),
            drain_timeout: Duration::from_secs(10),
            in_flight_max: 4096,
            limits: Arc::default(),
            clock: Arc::default(),
        }
    }
}

/// Why the API can't be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the reflection service has no descriptors")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// Serves the API, health and reflection on `listener` until `shutdown`; then finishes open requests within
/// [`Config::drain_timeout`].
///
/// # Errors
/// [`Error`].
pub async fn serve<D: Database>(
    listener: TcpListener,
    database: Arc<D>,
    config: Config,
    metrics: Arc<Metrics>,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let listener = Listener {
        socket: listener,
        limits: config.limits.clone(),
        timeouts: Timeouts {
            opening: config.opening_timeout,
            unread: config.unread_timeout,
        },
        ping_interval: PING_INTERVAL,
        drain_timeout: config.drain_timeout,
        open_connections: metrics.connections.clone(),
    };
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_serving::<KvServer<service::Service<D>>>().await;
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(kv_proto::kv::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()?;
    let health_service = health_service.max_decoding_message_size(QUESTION_BYTES_MAX);
    let reflection = reflection.max_decoding_message_size(QUESTION_BYTES_MAX);
    let service = service::Service::new(database, &config, metrics.clone());
    let router = Arc::new(Router {
        kv: KvServer::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX),
        public: Routes::new(health_service)
            .add_service(reflection)
            .prepare(),
        authority: Authority::new(&config, metrics),
        limits: config.limits,
        message_timeout: config.message_timeout,
    });
    // Connections have no maximum age: when one ends, clients written with tonic fail the calls
    // that they have not sent yet.
    let handle = move |client, request| router.clone().handle(client, request).map(Ok);
    listener.serve(shutdown, handle).await;
    Ok(())
}
