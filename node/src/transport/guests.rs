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
pub(super) struct Guests {
    inside: Mutex<HashMap<u64, Arc<Guest>>>,
    next: AtomicU64,
}

#[derive(Debug)]
struct Guest {
    chain: Vec<CertificateDer<'static>>,
    is_out: AtomicBool,
    reader: Mutex<Option<Waker>>,
}

/// The registration of one connection. Dropping it unregisters the connection.
#[derive(Debug)]
pub(super) struct Pass {
    number: u64,
    guest: Arc<Guest>,
    guests: Arc<Guests>,
}

impl Guests {
    /// Registers a connection with its certificate chain, leaf first.
    pub(super) fn admit(self: &Arc<Self>, chain: Vec<CertificateDer<'static>>) -> Pass {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let guest = Arc::new(Guest {
            chain,
            is_out: AtomicBool::new(false),
            reader: Mutex::new(None),
        });
        self.inside.lock().insert(number, guest.clone());
        Pass {
            number,
            guest,
            guests: self.clone(),
        }
    }

    /// Closes the connections whose certificates are no longer accepted, and returns their number.
    pub(super) fn recheck(&self, accepts: impl Fn(&[CertificateDer<'static>]) -> bool) -> usize {
        let inside: Vec<_> = self.inside.lock().values().cloned().collect();
        let refused = inside.iter().filter(|guest| !accepts(&guest.chain));
        refused.map(|guest| guest.show_out()).count()
    }
}

impl Guest {
    fn show_out(&self) {
        self.is_out.store(true, Ordering::Release);
        if let Some(reader) = self.reader.lock().take() {
            reader.wake();
        }
    }
}

impl Pass {
    pub(super) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.guest.chain
    }

    /// Returns whether the connection must close. If not, the reading task is woken once it must.
    pub(super) fn is_over(&self, context: &Context<'_>) -> bool {
        if self.guest.is_out.load(Ordering::Acquire) {
            return true;
        }
        let mut reader = self.guest.reader.lock();
        match &mut *reader {
            Some(reader) => reader.clone_from(context.waker()),
            reader => *reader = Some(context.waker().clone()),
        }
        // `revoke` sets the flag before it takes this lock, so either it sees the waker or this
        // load sees the flag.
        self.guest.is_out.load(Ordering::Acquire)
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.guests.inside.lock().remove(&self.number);
    }
}
