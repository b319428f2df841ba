//! The web console's HTTP server. It serves the embedded files in `web/`, checks each data request,
//! and passes it to a [`Backend`]. See `docs/architecture/console.md`.
//!
//! ```text
//!  GET  /, /app.js, …   ─► Host and Origin ─► files
//!  POST /api/<Method>   ─► Host and Origin ─► token ─► Backend::call
//! ```
//!
//! - `files`: the embedded files, and their Content-Security-Policy.
//! - `guard`: the checks of `Host`, `Origin` and the token.

mod files;
mod guard;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use kv_probes::http::{self, Connection, Handler, Limit, Newest, Settings};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use self::guard::Token;

/// The port that the console tries first.
pub const DEFAULT_PORT: u16 = 8099;
/// The largest body of a call, in bytes. An edit holds the old and the new version of an item of
/// 400 KB, and JSON needs up to six bytes for a character.
pub const BODY_BYTES_MAX: usize = 6 << 20;

/// The limit on connections that have sent the token, and the limit on the others.
const CONNECTIONS_MAX: usize = 256;
/// The number of calls whose bodies are in memory at the same time. Further calls wait.
const CALLS_MAX: usize = 16;
/// The read buffer of a connection, and therefore the largest header, in bytes. A browser sends the
/// cookies of all other programs on `localhost`.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// The maximum wait for the headers of the next request, and for a body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// One request of the front end. Its token has been verified.
#[derive(Clone, Debug)]
pub struct Call {
    /// The last part of the path `/api/<method>`.
    pub method: String,
    /// JSON of at most [`BODY_BYTES_MAX`] bytes. It has not been validated.
    pub body: Bytes,
    /// Whether the call may change items.
    pub allow_writes: bool,
    /// The remote address of the connection.
    pub client: SocketAddr,
}

/// The response to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// JSON. An error is an object with the member `message`.
    pub body: Bytes,
}

impl Reply {
    /// Returns a successful response.
    pub fn json(value: &serde_json::Value) -> Reply {
        Reply {
            status: 200,
            body: value.to_string().into(),
        }
    }

    /// Returns an error whose message the console shows to the user.
    pub fn error(status: u16, message: &str) -> Reply {
        Reply {
            status,
            ..Reply::json(&serde_json::json!({ "message": message }))
        }
    }
}

/// The source of the console's data.
pub trait Backend: Send + Sync + 'static {
    /// Runs a call. It must end within a bounded time.
    fn call(&self, call: Call) -> impl Future<Output = Reply> + Send;
}

/// A console that has its port and its token.
pub struct Console {
    listener: TcpListener,
    address: SocketAddr,
    token: Token,
    allow_writes: bool,
}

impl Console {
    /// Creates a console with a new token.
    ///
    /// # Errors
    /// Fails if the listener's address cannot be read.
    pub fn new(listener: TcpListener, allow_writes: bool) -> io::Result<Console> {
        Ok(Console {
            address: listener.local_addr()?,
            listener,
            token: Token::generate(),
            allow_writes,
        })
    }

    /// Returns the link that opens the console. It contains the token, so it must not be logged.
    pub fn link(&self) -> String {
        // Any other address is meant to be reached through a port mapping.
        let own = Some(self.address.ip()).filter(IpAddr::is_loopback);
        let host = own.unwrap_or(Ipv4Addr::LOCALHOST.into());
        let address = SocketAddr::new(host, self.address.port());
        format!("http://{address}/#token={}", self.token.reveal())
    }

    /// Serves the console until the future is dropped.
    pub async fn serve<B: Backend>(self, backend: B) {
        let server = Arc::new(Server {
            backend,
            token: self.token,
            allow_writes: self.allow_writes,
            policy: files::content_security_policy(),
            calls: Semaphore::new(CALLS_MAX),
            authorized: Newest::default(),
        });
        let settings = Settings {
            name: "console",
            connections: Limit::CloseOldest(CONNECTIONS_MAX),
            header_timeout: Some(READ_TIMEOUT),
            unauthenticated_timeout: None,
            protocol: |http| http.max_buf_size(READ_BUFFER_BYTES),
        };
        http::serve(self.listener, settings, |_| Some(server.clone())).await;
    }
}

struct Server<B> {
    backend: B,
    token: Token,
    allow_writes: bool,
    policy: String,
    calls: Semaphore,
    authorized: Newest,
}

impl<B: Backend> Handler for Server<B> {
    async fn respond(&self, request: Request<Incoming>, connection: &Connection) -> Page {
        let mut response = self.route(request, connection).await;
        self.add_security_headers(&mut response);
        response
    }
}

impl<B: Backend> Server<B> {
    async fn route(&self, request: Request<Incoming>, connection: &Connection) -> Page {
        if let Err(message) = guard::check_origin(request.headers()) {
            return json(Reply::error(403, message));
        }
        let path = request.uri().path();
        match (request.method(), path.strip_prefix("/api/")) {
            (&Method::POST, Some(method)) => {
                let method = method.to_owned();
                json(self.call(method, request, connection).await)
            }
            (&Method::GET | &Method::HEAD, None) => match files::find(path) {
                Some(file) => page(StatusCode::OK, file.media_type(), file.content.into()),
                None => json(Reply::error(404, "The console has no such file.")),
            },
            _ => json(Reply::error(405, "Use POST for calls, and GET for files.")),
        }
    }

    async fn call(
        &self,
        method: String,
        request: Request<Incoming>,
        connection: &Connection,
    ) -> Reply {
        if !self.token.authorizes(request.headers()) {
            let message = "The token is missing or outdated. Open the link that was printed when \
                the console started.";
            return Reply::error(401, message);
        }
        connection.move_to(&self.authorized, CONNECTIONS_MAX);
        if method == "Session" {
            return Reply::json(&serde_json::json!({
                "allowWrites": self.allow_writes,
                "buildWarning": kv_probes::profile::WARNING,
            }));
        }
        let _permit = self.calls.acquire().await;
        let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect();
        let body = match timeout(READ_TIMEOUT, body).await {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                return Reply::error(413, "The request is larger than 6 MiB.");
            }
            Ok(Err(_)) | Err(_) => return Reply::error(408, "The request is incomplete."),
        };
        let call = Call {
            method,
            body,
            allow_writes: self.allow_writes,
            client: connection.client,
        };
        self.backend.call(call).await
    }

    fn add_security_headers(&self, response: &mut Page) {
        const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
        const OPENER_POLICY: HeaderName = HeaderName::from_static("cross-origin-opener-policy");
        let headers = [
            (header::CONTENT_SECURITY_POLICY, self.policy.as_str()),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            (header::CACHE_CONTROL, "no-store"),
            (RESOURCE_POLICY, "same-origin"),
            (OPENER_POLICY, "same-origin"),
        ];
        for (name, value) in headers {
            let value = HeaderValue::from_str(value).expect("the values are printable ASCII");
            response.headers_mut().insert(name, value);
        }
    }
}

type Page = Response<Full<Bytes>>;

fn page(status: StatusCode, media_type: &'static str, body: Bytes) -> Page {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let media_type = HeaderValue::from_static(media_type);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, media_type);
    response
}

fn json(reply: Reply) -> Page {
    let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::BAD_GATEWAY);
    page(status, "application/json", reply.body)
}
