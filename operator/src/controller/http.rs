//! The operator's own port: `/metrics`, `/healthz`, `/readyz` over HTTP/1.1, nothing secret among it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::TcpListener;

use crate::metrics::Metrics;

/// Whether the process can do its work: its watches have shown what is there, or it stands by.
#[derive(Clone, Debug, Default)]
pub struct Readiness(Arc<AtomicBool>);

impl Readiness {
    /// From now on.
    pub fn set(&self, is_ready: bool) {
        self.0.store(is_ready, Ordering::Relaxed);
    }

    /// Now.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Serves until the process ends.
///
/// # Errors
/// The address can't be listened on.
pub async fn serve(
    address: SocketAddr,
    metrics: Metrics,
    readiness: Readiness,
) -> std::io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    let pages = kv_probes::Pages {
        metrics: Box::new(move || Ok(metrics.text())),
        readiness: Box::new(move || match readiness.is_set() {
            true => Ok(()),
            false => Err("The operator has not yet listed its resources.".into()),
        }),
    };
    tokio::spawn(kv_probes::serve(listener, pages));
    Ok(())
}
