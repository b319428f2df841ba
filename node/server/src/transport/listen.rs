//! Accepts TCP connections and performs the TLS handshake with the current certificates.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use kv_proto::identity::Identity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::Shared;
use super::connections::Registration;
use super::tls::{IdentityError, identity_of};

/// A client that has not finished its handshake by this time is disconnected.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of concurrent handshakes. Anyone can begin one and make it buffer 64 KiB, so
/// a new one replaces the oldest.
const HANDSHAKES_MAX: usize = 128;
/// The delay after a failed `accept`, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of established connections that wait for the server to pick them up.
const READY_MAX: usize = 16;

/// The remote end of a connection, identified by its verified certificate. It is stored in the
/// extensions of each request.
#[derive(Clone, Debug)]
pub struct RemoteEnd {
    pub identity: Result<Arc<Identity>, IdentityError>,
    pub address: SocketAddr,
}

/// A connection whose certificate was verified.
pub(super) struct Accepted {
    stream: TlsStream<TcpStream>,
    caller: RemoteEnd,
    registration: Registration,
    _slot: OwnedSemaphorePermit,
}

/// Accepts connections until the transport stops. At most `limit` are open at a time.
pub(super) fn accept(
    listener: TcpListener,
    shared: Arc<Shared>,
    limit: usize,
) -> ReceiverStream<io::Result<Accepted>> {
    let (ready, connections) = mpsc::channel(READY_MAX);
    let (slots, stop) = (Arc::new(Semaphore::new(limit)), shared.stop.clone());
    tokio::spawn(accept_each(listener, stop, limit, move |tcp, address| {
        handshake(tcp, address, slots.clone(), shared.clone(), ready.clone())
    }));
    ReceiverStream::new(connections)
}

/// Runs `handshake` as a task for each new connection until `stop` is cancelled. At most `limit`
/// of these tasks run at a time, and a new one aborts the oldest.
pub(crate) async fn accept_each<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    stop: CancellationToken,
    limit: usize,
    handshake: impl Fn(TcpStream, SocketAddr) -> F,
) {
    let mut handshakes = VecDeque::<AbortHandle>::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let (tcp, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer's connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        handshakes.retain(|task| !task.is_finished());
        if handshakes.len() >= HANDSHAKES_MAX.min(limit)
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
        }
        handshakes.push_back(tokio::spawn(handshake(tcp, address)).abort_handle());
        // A peer should get to finish its handshake before newer connections replace it.
        tokio::task::yield_now().await;
    }
}

async fn handshake(
    tcp: TcpStream,
    address: SocketAddr,
    slots: Arc<Semaphore>,
    shared: Arc<Shared>,
    ready: mpsc::Sender<io::Result<Accepted>>,
) {
    let config = shared.tls.current().server.clone();
    let tls_handshake = async {
        tcp.set_nodelay(true)?;
        TlsAcceptor::from(config).accept(tcp).await
    };
    match timeout(HANDSHAKE_TIMEOUT, tls_handshake).await {
        Ok(Ok(stream)) => {
            let Ok(slot) = slots.try_acquire_owned() else {
                return tracing::warn!(%address, "too many inbound peer connections; one was dropped");
            };
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let caller = RemoteEnd {
                identity: identity_of(chain.first()).map(Arc::new),
                address,
            };
            let chain = chain.iter().map(|one| one.clone().into_owned());
            let registration = shared.connections.admit(chain.collect());
            // A CA may have been removed during the handshake. `recheck` covers any later removal.
            if !shared.tls.current().accepts(registration.chain()) {
                return;
            }
            // This fails only if the server has stopped.
            let _ = ready
                .send(Ok(Accepted {
                    stream,
                    caller,
                    registration,
                    _slot: slot,
                }))
                .await;
        }
        Ok(Err(error)) => tracing::debug!(%address, %error, "TLS handshake failed"),
        Err(_) => tracing::debug!(%address, "TLS handshake took too long"),
    }
}

impl Connected for Accepted {
    type ConnectInfo = RemoteEnd;

    fn connect_info(&self) -> RemoteEnd {
        self.caller.clone()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.registration.must_close(context) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buffer)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
