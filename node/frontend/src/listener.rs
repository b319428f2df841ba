//! Accepts connections and serves HTTP on them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Version};
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulShutdown;
use kv_access::{Access, Protocol};
use prometheus_client::metrics::gauge::Gauge;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::client::STREAMS_MAX;
use super::connection::Connection;
use super::{Client, Limits, Timeouts, tls};

/// The pause after `accept` has failed, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// The pause while evicted connections have yet to free their memory.
const BACKLOG_PAUSE: Duration = Duration::from_millis(1);
/// The read buffer of an HTTP/1 connection, and therefore the largest header, in bytes.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// Evicted connections close a moment later. This many may be open beyond the limit.
const CLOSING_MAX: usize = 16;

/// The socket of an API, and how its connections are treated.
#[derive(Debug)]
pub struct Listener {
    pub socket: TcpListener,
    pub limits: Arc<Limits>,
    /// Supplies the certificate for each new connection.
    pub access: Arc<Access>,
    /// The protocol to select if a TLS client offers both.
    pub preferred: Protocol,
    pub timeouts: Timeouts,
    /// The interval of HTTP/2 pings, and how long their acknowledgement may take.
    pub ping_interval: Duration,
    /// How long open requests may continue after shutdown has begun.
    pub drain_timeout: Duration,
    pub open_connections: Gauge,
}

impl Listener {
    /// Passes each request to `handle` until `shutdown`, and then finishes open requests. The
    /// future of a request is dropped when its client leaves.
    pub async fn serve<H, F, B>(self, shutdown: CancellationToken, handle: H)
    where
        H: Fn(Arc<Client>, Request<Incoming>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::error::Error + Send + Sync,
    {
        let graceful = GracefulShutdown::new();
        let slots = Arc::new(Semaphore::new(
            2 * self.limits.sizes.connections + CLOSING_MAX,
        ));
        loop {
            let accepting = async {
                while self.limits.unauthenticated.is_backlogged() {
                    tokio::time::sleep(BACKLOG_PAUSE).await;
                }
                let slot = slots.clone().acquire_owned().await;
                (slot, self.socket.accept().await)
            };
            let Some((slot, accepted)) = shutdown.run_until_cancelled(accepting).await else {
                break;
            };
            let (stream, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            // Responses are small and written at once.
            let client = Client::new(self.limits.clone(), address);
            let (Ok(()), Ok(client)) = (stream.set_nodelay(true), client) else {
                continue;
            };
            let (client, handle) = (Arc::new(client), handle.clone());
            let evicted = client.evicted.clone();
            let builder = self.builder(Spawner(evicted.clone()));
            let (access, preferred, timeouts) =
                (self.access.clone(), self.preferred, self.timeouts);
            let (watcher, shutdown) = (graceful.watcher(), shutdown.clone());
            let connection = async move {
                let opening = tls::negotiate(stream, &client, &access, preferred);
                let opening = tokio::time::timeout(timeouts.opening, opening);
                let stream = match shutdown.run_until_cancelled(opening).await {
                    Some(Ok(Ok(stream))) => stream,
                    Some(Ok(Err(error))) => return Err(error.into()),
                    Some(Err(_)) | None => return Ok(()),
                };
                let stream = TokioIo::new(Connection::new(stream, timeouts, client.clone()));
                let service = service_fn(move |request: Request<Incoming>| {
                    if request.version() == Version::HTTP_2 {
                        client.open_stream();
                    }
                    handle(client.clone(), request)
                });
                let connection = builder.serve_connection(stream, service).into_owned();
                watcher.watch(connection).await
            };
            let open = self.open_connections.clone();
            open.inc();
            tokio::spawn(async move {
                match evicted.run_until_cancelled(connection).await {
                    Some(Ok(())) => {}
                    Some(Err(error)) => tracing::debug!(%error, "connection failed"),
                    None => tracing::debug!("connection closed to free memory"),
                }
                open.dec();
                drop(slot);
            });
            // A connection should get to send its first request before newer ones evict it.
            tokio::task::yield_now().await;
        }
        drop(self.socket);
        let drained = tokio::time::timeout(self.drain_timeout, graceful.shutdown());
        if drained.await.is_err() {
            tracing::warn!("requests were still open at the end of the drain timeout");
        }
    }

    fn builder(&self, spawner: Spawner) -> auto::Builder<Spawner> {
        let mut builder = auto::Builder::new(spawner);
        builder
            .http1()
            .timer(TokioTimer::new())
            .max_buf_size(READ_BUFFER_BYTES)
            .header_read_timeout(self.timeouts.opening);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX as u32)
            .keep_alive_interval(self.ping_interval)
            .keep_alive_timeout(self.ping_interval);
        builder
    }
}

/// Spawns the tasks of a connection's HTTP/2 streams until the connection is evicted. Hyper accepts
/// all streams that have arrived before it returns, and later ones would not be charged.
#[derive(Clone)]
struct Spawner(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, stream: F) {
        if !self.0.is_cancelled() {
            tokio::spawn(stream);
        }
    }
}
