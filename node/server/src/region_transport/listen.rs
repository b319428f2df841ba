//! Accepts the connections of peers, and passes their requests to a [`Handler`].

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::CONTENT_LENGTH;
use http::{HeaderName, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prometheus_client::metrics::counter::Counter;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::shares::Shares;
use super::{
    CONNECTION_AGE, FROM, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, MESSAGE_BYTES_MAX, Method,
    Network, Rejection, TO, VERSION, WINDOW_BYTES,
};
use crate::transport::{HANDSHAKE_TIMEOUT, accept_each};

const STREAMS_PER_CONNECTION_MAX: u32 = 1024;
const HEADER_BYTES_MAX: u32 = 4 << 10;
/// The memory of a request besides its body, in bytes.
const REQUEST_OVERHEAD_BYTES: usize = 4 << 10;
/// Requests up to this size, in bytes, have their own budget, so that a catch-up cannot keep
/// heartbeats out.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// The time in which a request's body must arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection that is being closed may finish its requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Executes the requests of peers.
#[async_trait::async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Handles a request of the authenticated region `from`. The future is dropped if the peer
    /// cancels the request.
    async fn handle(&self, from: &str, method: Method, body: Bytes) -> Result<Bytes, Rejection>;
}

/// The listener for other regions.
pub struct Server {
    network: Arc<Network>,
    handler: Arc<dyn Handler>,
    connections: Shares,
    /// The bytes that small and large requests may hold.
    memory: [Shares; 2],
    failed_handshakes: Counter,
    stop: CancellationToken,
}

impl Server {
    /// Creates a server for at most `connections` connections, whose requests hold at most
    /// `memory_bytes`. Each peer has an equal share of both, but can always send one request.
    pub fn new(
        network: Arc<Network>,
        handler: Arc<dyn Handler>,
        connections: usize,
        memory_bytes: usize,
        failed_handshakes: Counter,
        stop: CancellationToken,
    ) -> Server {
        let half = memory_bytes / 2;
        Server {
            network,
            handler,
            connections: Shares::new(connections),
            memory: [Shares::new(half), Shares::new(half)],
            failed_handshakes,
            stop,
        }
    }

    /// Accepts connections until the server is stopped. Open connections then finish their
    /// requests in the background.
    pub async fn serve(self, listener: TcpListener) {
        let (stop, limit) = (self.stop.clone(), self.connections.total());
        let server = Arc::new(self);
        let admit = move |tcp, address| server.clone().admit(tcp, address);
        accept_each(listener, stop, limit, admit).await;
    }

    async fn admit(self: Arc<Self>, tcp: TcpStream, address: SocketAddr) {
        let stream = timeout(HANDSHAKE_TIMEOUT, self.handshake(tcp)).await;
        let stream = match stream.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(stream) => stream,
            // Load balancers check the port by connecting and closing.
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return,
            Err(error) => {
                self.failed_handshakes.inc();
                return tracing::debug!(%address, %error, "TLS handshake with a region failed");
            }
        };
        tokio::spawn(self.serve_connection(stream));
    }

    async fn handshake(&self, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let config = self
            .network
            .peers()
            .server_config(&self.network.credentials());
        let config = config.map_err(io::Error::other)?;
        tcp.set_nodelay(true)?;
        TlsAcceptor::from(Arc::new(config)).accept(tcp).await
    }

    /// Serves a connection until it ends, or until its certificate is no longer trusted.
    async fn serve_connection(self: Arc<Self>, stream: TlsStream<TcpStream>) {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let chain = chain.to_vec();
        let mut changes = self.network.peers.subscribe();
        let owner = || Some(self.network.peers().owner_of(&chain)?.config.name.clone());
        let Some(peer) = owner() else { return };
        let peers = self.network.peers().all.len();
        let Some(_slot) = self.connections.take(&peer, peers, 1) else {
            return tracing::warn!(
                region = peer,
                "too many connections from a region; one was dropped"
            );
        };
        let (server, from) = (self.clone(), Arc::<str>::from(peer.as_str()));
        let service = service_fn(move |request| server.clone().respond(from.clone(), request));
        let connection = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .max_header_list_size(HEADER_BYTES_MAX)
            .keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let mut distrusted = pin!(async {
            while changes.changed().await.is_ok() && owner().as_ref() == Some(&peer) {}
        });
        tokio::select! {
            _ = &mut connection => return,
            () = &mut distrusted => return,
            () = self.stop.cancelled() => {}
            // Peers replace their connections sooner. This ends one whose certificate has expired.
            () = sleep(2 * CONNECTION_AGE) => {}
        }
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            _ = connection => {}
            () = distrusted => {}
            () = sleep(DRAIN_TIMEOUT) => {}
        }
    }

    async fn respond(
        self: Arc<Self>,
        from: Arc<str>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let (status, body) = match self.execute(&from, request).await {
            Ok(body) => (StatusCode::OK, body),
            Err(rejection) => (rejection.status(), rejection.to_string().into()),
        };
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        Ok(response)
    }

    async fn execute(&self, from: &str, request: Request<Incoming>) -> Result<Bytes, Rejection> {
        let peers = self.network.peers();
        let (method, length) = check(&request, from, &peers.region)?;
        // A request that waited for memory would hold the flow-control window that others need.
        let budget = &self.memory[usize::from(length > SMALL_BYTES_MAX)];
        let memory = budget.take(from, peers.all.len(), length + REQUEST_OVERHEAD_BYTES);
        let _memory = memory.ok_or(Rejection::Busy)?;
        let body = timeout(BODY_TIMEOUT, read(request.into_body(), length)).await;
        let body = body.ok().flatten();
        let body = body.ok_or_else(|| Rejection::Failed("the request is incomplete".into()))?;
        self.handler.handle(from, method, body).await
    }
}

/// Validates the head of a request of the peer `from`. Returns the method and the body's length.
pub(super) fn check<B>(
    request: &Request<B>,
    from: &str,
    region: &str,
) -> Result<(Method, usize), Rejection> {
    let invalid = |message: String| Err(Rejection::Invalid(message));
    let header = |name: HeaderName| {
        let value = request.headers().get(name);
        value
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    let path = request.uri().path().trim_start_matches('/');
    let name = path
        .strip_prefix(VERSION)
        .and_then(|rest| rest.strip_prefix('/'));
    let Some(method) = Method::ALL
        .into_iter()
        .find(|method| Some(method.name()) == name)
    else {
        return invalid(format!(
            "region {region} supports protocol {VERSION}, which has no request {path}; upgrade the older region"
        ));
    };
    if header(TO) != region {
        return invalid(format!(
            "its region is named {region}, not {}; use that name in spec.regions.peers",
            header(TO)
        ));
    }
    if header(FROM) != from {
        return invalid(format!(
            "region {region} knows this cluster as {from}, not as {}; correct its spec.regions.peers",
            header(FROM)
        ));
    }
    match header(CONTENT_LENGTH).parse() {
        Ok(length) if length <= MESSAGE_BYTES_MAX => Ok((method, length)),
        _ => invalid(format!(
            "a request must declare a length of at most {MESSAGE_BYTES_MAX} bytes"
        )),
    }
}

/// Reads a body into one buffer. HTTP/2 resets a stream that exceeds its declared `length`.
async fn read(mut body: Incoming, length: usize) -> Option<Bytes> {
    let mut bytes = BytesMut::with_capacity(length);
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame.ok()?.data_ref() {
            bytes.extend_from_slice(data);
        }
    }
    Some(bytes.freeze())
}
