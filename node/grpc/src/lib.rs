//! The native client API: `ringkv.kv.v1` over gRPC.
//!
//! ```text
//!  connection ─► gate ─► tonic ─► service ─► request ─► OperationContext::call ─► Database
//!                                                                  │
//!           message or status ◄─────── reply, status ◄─────────────┘
//! ```
//!
//! - `gate`, `auth`, `memory`: authenticate a call and reserve its memory before it is decoded.
//! - `service`: the gRPC methods, with their concurrency limit and deadlines.
//! - `request`, `reply`, `values`: convert between protobuf messages and typed operations.
//! - `status`: converts errors to gRPC statuses.
//!
//! Each message is converted to the [typed request](kv_dynamo::requests) of a DynamoDB operation,
//! so both APIs share all validation and cannot diverge.

mod auth;
mod gate;
mod memory;
mod reply;
mod request;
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

use auth::Authority;
pub use auth::{SCHEME, authorization};
use gate::Gate;
use kv_access::{Access, Protocol};
use kv_api::Database;
use kv_dynamo::{DEFAULT_ACCOUNT, Metrics, WallClock};
use kv_frontend::{Limits, Listener, Timeouts};
pub use values::{parse_item, serialize as serialize_item};

/// The largest request message, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The largest request to the unauthenticated health and reflection services, in bytes.
const PUBLIC_MESSAGE_BYTES_MAX: usize = 4096;
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// The configuration of the gRPC API server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The access keys, the certificate and the audit log. By default, all calls are accepted.
    pub access: Arc<Access>,
    /// The 12-digit account ID of calls when no keys are configured.
    pub default_account: String,
    /// If set, each pair of access key and region has its own tables, and all calls use this
    /// region. Applies only without keys.
    pub isolated_region: Option<String>,
    /// The timeout of a call without `grpc-timeout`. For a scan, it applies to each page.
    pub deadline: Duration,
    /// How long a new connection may stay idle. Afterwards, the client must respond to pings.
    pub opening_timeout: Duration,
    /// The maximum time to receive a request message.
    pub message_timeout: Duration,
    /// How long a client may leave pending responses unread. Detection can take twice as long.
    pub unread_timeout: Duration,
    /// How long in-flight calls may continue after shutdown has started.
    pub drain_timeout: Duration,
    /// The maximum number of concurrent calls. Further ones get `RESOURCE_EXHAUSTED`.
    pub in_flight_max: usize,
    pub limits: Arc<Limits>,
    /// The clock against which signature dates are checked.
    pub clock: Arc<WallClock>,
    /// Set in a proxy. Each call then uses a session of it instead of the server's database.
    pub proxy: Option<Arc<dyn kv_api::proxy::Proxy>>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            access: Arc::default(),
            default_account: DEFAULT_ACCOUNT.into(),
            isolated_region: None,
            deadline: Duration::from_secs(10),
            opening_timeout: Duration::from_secs(20),
            message_timeout: Duration::from_secs(60),
            unread_timeout: Duration::from_secs(60),
            drain_timeout: Duration::from_secs(10),
            in_flight_max: 4096,
            limits: Arc::default(),
            clock: Arc::default(),
            proxy: None,
        }
    }
}

/// An error that prevents the server from starting.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the reflection service has no descriptors")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// Serves the API and the health and reflection services on `listener` until `shutdown` is
/// cancelled. Then waits up to [`Config::drain_timeout`] for in-flight calls.
///
/// # Errors
/// [`Error::Reflection`] if the descriptors cannot be loaded.
pub async fn serve(
    listener: TcpListener,
    database: Arc<dyn Database>,
    config: Config,
    metrics: Arc<Metrics>,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let listener = Listener {
        socket: listener,
        limits: config.limits.clone(),
        access: config.access.clone(),
        preferred: Protocol::Http2,
        timeouts: Timeouts {
            opening: config.opening_timeout,
            unread: config.unread_timeout,
        },
        ping_interval: PING_INTERVAL,
        drain_timeout: config.drain_timeout,
        open_connections: metrics.connections.clone(),
    };
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_serving::<KvServer<service::Service>>().await;
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(kv_proto::kv::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()?;
    let health_service = health_service.max_decoding_message_size(PUBLIC_MESSAGE_BYTES_MAX);
    let reflection = reflection.max_decoding_message_size(PUBLIC_MESSAGE_BYTES_MAX);
    let service = service::Service::new(database, &config, metrics.clone());
    let gate = Arc::new(Gate {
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
    let handle = move |client, request| gate.clone().handle(client, request).map(Ok);
    listener.serve(shutdown, handle).await;
    Ok(())
}
