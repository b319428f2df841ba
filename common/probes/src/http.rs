//! The HTTP/1.1 server behind the probes, the console and the endpoints of a pipeline.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The pause after `accept` has failed, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The limits and timeouts of a server.
#[derive(Clone, Copy)]
pub struct Settings {
    /// The name of the server in the log.
    pub name: &'static str,
    pub connections: Limit,
    /// The maximum wait for a request's headers, including the idle time before them.
    pub header_timeout: Option<Duration>,
    /// How long a connection may stay open without [`Connection::authenticate`].
    pub unauthenticated_timeout: Option<Duration>,
    /// Sets the other options of the protocol.
    pub protocol: fn(&mut http1::Builder) -> &mut http1::Builder,
}

/// The maximum number of open connections, and what happens to a further one.
#[derive(Clone, Copy)]
pub enum Limit {
    /// It replaces the oldest connection.
    CloseOldest(usize),
    /// It waits until another connection has closed.
    Wait(usize),
}

/// Responds to the requests of a connection.
pub trait Handler: Send + Sync + 'static {
    fn respond(
        &self,
        request: Request<Incoming>,
        connection: &Connection,
    ) -> impl Future<Output = Response<Full<Bytes>>> + Send;
}

/// An open connection.
pub struct Connection {
    pub client: SocketAddr,
    /// Closes the connection. It counts against the limit of each [`Newest`] that has this `Arc`.
    close: Mutex<Arc<CancellationToken>>,
    is_authenticated: AtomicBool,
}

impl Connection {
    /// Exempts the connection from [`Settings::unauthenticated_timeout`].
    pub fn authenticate(&self) {
        self.is_authenticated.store(true, Ordering::Relaxed);
    }

    /// Counts the connection only in `newest`, so that other kinds cannot displace it.
    pub fn move_to(&self, newest: &Newest, count_max: usize) {
        let close = CancellationToken::clone(&lock(&self.close));
        *lock(&self.close) = Arc::new(close);
        newest.push(self, count_max);
    }

    async fn serve(self, stream: TcpStream, settings: Settings, handler: &impl Handler) {
        let _ = stream.set_nodelay(true);
        let service = service_fn(|request| async {
            Ok::<_, Infallible>(handler.respond(request, &self).await)
        });
        let served = (settings.protocol)(&mut http1::Builder::new())
            .timer(TokioTimer::new())
            .header_read_timeout(settings.header_timeout)
            .serve_connection(TokioIo::new(stream), service);
        let expired = async {
            sleep(settings.unauthenticated_timeout?).await;
            (!self.is_authenticated.load(Ordering::Relaxed)).then_some(())
        };
        let close = CancellationToken::clone(&lock(&self.close));
        tokio::select! {
            result = served => if let Err(error) = result {
                tracing::debug!(%error, server = settings.name, "a connection failed");
            },
            Some(()) = expired => {}
            () = close.cancelled() => {}
        }
    }
}

/// The newest open connections of one kind.
#[derive(Default)]
pub struct Newest(Mutex<VecDeque<Weak<CancellationToken>>>);

impl Newest {
    /// Adds a connection, and closes the oldest if there are more than `count_max`.
    pub(crate) fn push(&self, connection: &Connection, count_max: usize) {
        let mut open = lock(&self.0);
        open.retain(|close| close.strong_count() > 0);
        open.push_back(Arc::downgrade(&lock(&connection.close)));
        if open.len() > count_max
            && let Some(oldest) = open.pop_front().and_then(|close| close.upgrade())
        {
            oldest.cancel();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Serves connections until the future is dropped, and then closes them. `handler_for` returns the
/// handler that a new connection holds while it is open, or `None` to reject the connection.
pub async fn serve<H: Handler>(
    listener: TcpListener,
    settings: Settings,
    mut handler_for: impl FnMut(SocketAddr) -> Option<Arc<H>>,
) {
    let stop = CancellationToken::new();
    let _stop_on_drop = stop.clone().drop_guard();
    let newest = Newest::default();
    let slots = Arc::new(Semaphore::new(match settings.connections {
        Limit::CloseOldest(_) => Semaphore::MAX_PERMITS,
        Limit::Wait(count_max) => count_max,
    }));
    while let Ok(slot) = slots.clone().acquire_owned().await {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, server = settings.name, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(handler) = handler_for(client) else {
            continue;
        };
        let connection = Connection {
            client,
            close: Mutex::new(Arc::new(stop.child_token())),
            is_authenticated: AtomicBool::new(false),
        };
        if let Limit::CloseOldest(count_max) = settings.connections {
            newest.push(&connection, count_max);
        }
        tokio::spawn(async move {
            connection.serve(stream, settings, &*handler).await;
            drop((handler, slot));
        });
        // A connection should get to send its request before newer ones replace it.
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{Instant, timeout};

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);

    struct Trusting(Newest);

    impl Handler for Trusting {
        async fn respond(&self, _: Request<Incoming>, from: &Connection) -> Response<Full<Bytes>> {
            from.authenticate();
            from.move_to(&self.0, 1);
            Response::new("!".into())
        }
    }

    async fn start(connections: Limit) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let settings = Settings {
            name: "test",
            connections,
            header_timeout: None,
            unauthenticated_timeout: Some(TIMEOUT),
            protocol: |http| http,
        };
        let handler = Arc::new(Trusting(Newest::default()));
        tokio::spawn(serve(listener, settings, move |_| Some(handler.clone())));
        address
    }

    async fn get(stream: &mut TcpStream) {
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let response = async { while stream.read_u8().await.unwrap() != b'!' {} };
        timeout(40 * TIMEOUT, response).await.unwrap();
    }

    #[tokio::test]
    async fn a_further_connection_waits_until_an_idle_one_expires() {
        let (address, began) = (start(Limit::Wait(1)).await, Instant::now());
        let _idle = TcpStream::connect(address).await.unwrap();
        get(&mut TcpStream::connect(address).await.unwrap()).await;
        assert!(began.elapsed() >= TIMEOUT);
    }

    #[tokio::test]
    async fn a_trusted_connection_outlasts_a_newer_one() {
        let address = start(Limit::CloseOldest(1)).await;
        let mut trusted = TcpStream::connect(address).await.unwrap();
        get(&mut trusted).await;
        let mut idle = TcpStream::connect(address).await.unwrap();
        let closed = timeout(40 * TIMEOUT, idle.read_u8()).await.unwrap();
        assert!(closed.is_err());
        get(&mut trusted).await;
    }
}
