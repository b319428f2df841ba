//! The connections of a proxy to the nodes of its cluster.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use kv_proto::identity::{Identity, Role};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};

use super::WINDOW_BYTES;
use super::connect::{DialError, dial_any};
use super::tls::{Fingerprint, Tls, TlsError, TlsFiles};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection was not established, so no request was sent.
#[derive(Debug, thiserror::Error)]
enum NotConnected {
    #[error("cannot reach a node")]
    Dial(#[from] DialError),
    #[error("connecting to {0} timed out")]
    Timeout(String),
    #[error("{address} is {found}, which is not a node of this cluster")]
    Stranger { address: String, found: Identity },
}

/// Holds a proxy's certificate, and opens channels with it.
#[derive(Debug)]
pub struct Dialer {
    tls: Tls,
    cluster_id: String,
}

impl Dialer {
    /// # Errors
    /// The files are invalid, or do not identify a proxy of the cluster.
    pub fn load(files: TlsFiles, cluster_id: &str) -> Result<Dialer, TlsError> {
        Ok(Dialer {
            tls: Tls::load(files, Identity::proxy(cluster_id))?,
            cluster_id: cluster_id.to_owned(),
        })
    }

    /// Reads the files again, and returns whether the certificates have changed. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// The files are invalid. The previous certificates stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.tls.reload()
    }

    pub fn fingerprint(&self) -> Fingerprint {
        self.tls.current().fingerprint.clone()
    }

    /// Returns a channel to `address` (`host:port`). It connects when a request needs it.
    pub fn channel(self: &Arc<Self>, address: &str) -> Channel {
        let (dialer, address) = (self.clone(), address.to_owned());
        let connector = tower::service_fn(move |_| {
            let (dialer, address) = (dialer.clone(), address.clone());
            async move { dialer.connect(address).await.map(TokioIo::new) }
        });
        // The connector does the TLS handshake, and ignores this address.
        Endpoint::from_static("http://ringkv-node")
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(connector)
    }

    async fn connect(&self, address: String) -> Result<TlsStream<TcpStream>, NotConnected> {
        let config = self.tls.current().client.clone();
        let dialed = timeout(CONNECT_TIMEOUT, dial_any(&address, config)).await;
        let (stream, found) = dialed.map_err(|_| NotConnected::Timeout(address.clone()))??;
        match found.role {
            Role::Node(_) if found.cluster_id == self.cluster_id => Ok(stream),
            _ => Err(NotConnected::Stranger { address, found }),
        }
    }

    /// Returns whether an error of a channel proves that its request was not sent.
    pub fn was_not_sent(error: &(dyn Error + 'static)) -> bool {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        causes.any(|cause| cause.is::<NotConnected>() || cause.is::<tonic::ConnectError>())
    }
}
