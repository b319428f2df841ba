//! Tracks the open inbound connections and their client certificates.
//!
//! Invariant: after a CA is removed, no connection stays open that was trusted only through that
//! CA. TLS verifies a certificate only during the handshake, so open connections are verified again
//! when the trusted CAs change.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Waker};

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

/// The open inbound connections. The connection limit bounds their number.
#[derive(Debug, Default)]
pub(super) struct Connections {
    open: Mutex<HashMap<u64, Arc<Connection>>>,
    next: AtomicU64,
}

#[derive(Debug)]
struct Connection {
    chain: Vec<CertificateDer<'static>>,
    is_revoked: AtomicBool,
    reader: Mutex<Option<Waker>>,
}

/// The registration of one connection. Dropping it unregisters the connection.
#[derive(Debug)]
pub(super) struct Registration {
    number: u64,
    connection: Arc<Connection>,
    connections: Arc<Connections>,
}

impl Connections {
    /// Registers a connection with its certificate chain, leaf first.
    pub(super) fn admit(self: &Arc<Self>, chain: Vec<CertificateDer<'static>>) -> Registration {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(Connection {
            chain,
            is_revoked: AtomicBool::new(false),
            reader: Mutex::new(None),
        });
        self.open.lock().insert(number, connection.clone());
        Registration {
            number,
            connection,
            connections: self.clone(),
        }
    }

    /// Closes the connections whose certificates are no longer accepted, and returns their number.
    pub(super) fn recheck(&self, accepts: impl Fn(&[CertificateDer<'static>]) -> bool) -> usize {
        let open: Vec<_> = self.open.lock().values().cloned().collect();
        let rejected = open.iter().filter(|connection| !accepts(&connection.chain));
        rejected.map(|connection| connection.revoke()).count()
    }
}

impl Connection {
    fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Release);
        if let Some(reader) = self.reader.lock().take() {
            reader.wake();
        }
    }
}

impl Registration {
    pub(super) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.connection.chain
    }

    /// Returns whether the connection must close. If not, the reading task is woken once it must.
    pub(super) fn must_close(&self, context: &Context<'_>) -> bool {
        if self.connection.is_revoked.load(Ordering::Acquire) {
            return true;
        }
        let mut reader = self.connection.reader.lock();
        match &mut *reader {
            Some(reader) => reader.clone_from(context.waker()),
            reader => *reader = Some(context.waker().clone()),
        }
        // `revoke` sets the flag before it takes this lock, so either it sees the waker or this
        // load sees the flag.
        self.connection.is_revoked.load(Ordering::Acquire)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.connections.open.lock().remove(&self.number);
    }
}
