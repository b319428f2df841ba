//! The outbound connection to one peer. It is opened by the first request that needs it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kv_proto::identity::TLS_SERVER_NAME;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{
    CONNECTION_AGE, Error, FROM, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, MESSAGE_BYTES_MAX,
    Method, PeerConfig, Rejection, TO, Trust, VERSION, WINDOW_BYTES,
};
use crate::transport::{Credentials, identity_of};

/// The timeout for one endpoint. Connecting takes three round trips.
const DIAL_TIMEOUT: Duration = Duration::from_secs(4);
/// After all endpoints have failed, requests get the same error for this long.
const DIAL_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Link {
    /// Held while dialing, so that concurrent requests share one attempt.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    connection: Option<Connection>,
    failure: Option<(Instant, Error)>,
    /// Selects the next endpoint, modulo their number.
    turn: Option<usize>,
}

/// A connection to one node. It closes when its last copy is dropped and its requests have ended.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    opened: Instant,
    credentials: Arc<Credentials>,
}

impl Link {
    /// Makes the next request open a new connection, if `failed` is still the open one.
    pub(super) fn abandon(&self, failed: &Connection) {
        // The lock is held for long only while a new connection is being opened.
        if let Ok(mut state) = self.state.try_lock() {
            state.connection.take_if(|it| it.opened == failed.opened);
        }
    }

    /// Returns the open connection, or tries each endpoint once.
    pub(super) async fn connect(
        &self,
        peer: &PeerConfig,
        own: Arc<Credentials>,
    ) -> Result<Connection, Error> {
        let mut state = self.state.lock().await;
        state.connection.take_if(|open| {
            open.sender.is_closed()
                || open.opened.elapsed() > CONNECTION_AGE
                || !Arc::ptr_eq(&open.credentials, &own)
        });
        if let Some(connection) = &state.connection {
            return Ok(connection.clone());
        }
        if let Some((_, error)) =
            (state.failure.as_ref()).filter(|(at, _)| at.elapsed() < DIAL_PAUSE)
        {
            return Err(error.clone());
        }
        let mut failure = Error::UnknownRegion;
        for attempt in 0..peer.endpoints.len() {
            // The nodes of a region start at random endpoints, which spreads their connections.
            let turn = (state.turn).unwrap_or_else(|| uuid::Uuid::new_v4().as_bytes()[0].into());
            state.turn = Some(turn.wrapping_add(1));
            let endpoint = &peer.endpoints[turn % peer.endpoints.len()];
            let dialed = timeout(DIAL_TIMEOUT, dial(endpoint, &peer.trust, &own)).await;
            match dialed.unwrap_or(Err(Error::ConnectTimeout)) {
                Ok(connection) => return Ok(state.connection.insert(connection).clone()),
                // A wrong configuration is more useful to report than a node that is down.
                Err(_) if attempt > 0 && failure.is_misconfiguration() => {}
                Err(error) => failure = error,
            }
        }
        state.failure = Some((Instant::now(), failure.clone()));
        Err(failure)
    }
}

impl Connection {
    /// Sends a request from the region `from` to the region `to`.
    pub(super) async fn send(
        mut self,
        from: &str,
        to: &str,
        method: Method,
        body: Bytes,
    ) -> Result<Bytes, Error> {
        let uri = format!("https://{TLS_SERVER_NAME}/{VERSION}/{}", method.name());
        let request = Request::post(uri)
            .header(FROM, from)
            .header(TO, to)
            .header(CONTENT_LENGTH, body.len())
            .body(Full::new(body));
        let request = request.map_err(broken)?;
        self.sender.ready().await.map_err(broken)?;
        let response = self.sender.send_request(request).await.map_err(broken)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX);
        let body = body.collect().await.map_err(broken)?.to_bytes();
        match status {
            StatusCode::OK => Ok(body),
            _ => Err(Error::Rejected(Rejection::of_response(status, &body))),
        }
    }
}

fn broken(error: impl std::fmt::Display) -> Error {
    Error::Broken(error.to_string())
}

async fn dial(endpoint: &str, trust: &Trust, own: &Arc<Credentials>) -> Result<Connection, Error> {
    let failed = |error: io::Error| Error::of_handshake(endpoint, &error);
    let stream = handshake(endpoint, trust, own).await.map_err(failed)?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let identity = identity_of(chain.first()).map_err(|error| Error::Untrusted {
        endpoint: endpoint.to_owned(),
        cause: error.to_string(),
    })?;
    if !trust.includes(&identity) {
        return Err(Error::OtherCluster {
            endpoint: endpoint.to_owned(),
            found: identity.cluster_id,
            expected: trust.cluster_id().to_owned(),
        });
    }
    // In TLS 1.3, a client learns that its certificate was rejected only when it reads. A server
    // that accepts it sends its HTTP/2 settings at once.
    let mut stream = BufReader::new(stream);
    stream.fill_buf().await.map_err(failed)?;
    let (sender, connection) = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| failed(io::Error::other(error)))?;
    // If the connection fails, its requests report that.
    tokio::spawn(async move { drop(connection.await) });
    Ok(Connection {
        sender,
        opened: Instant::now(),
        credentials: own.clone(),
    })
}

async fn handshake(
    endpoint: &str,
    trust: &Trust,
    own: &Credentials,
) -> io::Result<TlsStream<TcpStream>> {
    let config = trust.client_config(own).map_err(io::Error::other)?;
    let name = ServerName::try_from(TLS_SERVER_NAME).map_err(io::Error::other)?;
    let tcp = TcpStream::connect(endpoint).await?;
    tcp.set_nodelay(true)?;
    TlsConnector::from(Arc::new(config))
        .connect(name, tcp)
        .await
}
