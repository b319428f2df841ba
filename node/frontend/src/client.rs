//! The state that the requests of one connection share.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Version;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::pool::{PoolCharge, PoolFull, PoolLease};
use super::{Limits, RequestMemory};

/// The most concurrent streams of an HTTP/2 connection.
pub(super) const STREAMS_MAX: usize = 256;
/// The task and the protocol state of one request, in bytes.
pub(super) const STREAM_BYTES: usize = 8 << 10;
/// The buffers of a connection that holds the largest incomplete header, in bytes.
const UNAUTHENTICATED_BYTES: usize = 64 << 10;
/// The usual buffers of an HTTP/1 connection, in bytes.
const HTTP1_BYTES: usize = 32 << 10;
/// The buffers of an HTTP/2 connection and its tables for [`STREAMS_MAX`] streams, in bytes.
const HTTP2_BYTES: usize = 192 << 10;
/// The session of a TLS connection, and one record in each of its buffers, in bytes.
const TLS_BYTES: usize = 48 << 10;
/// So many bytes of unsent responses count as a part of the connection. Most responses therefore
/// never take the lock of a pool.
const UNSENT_BYTES_FREE: usize = 16 << 10;

#[derive(Debug)]
pub struct Client {
    /// The remote address of the connection.
    pub address: SocketAddr,
    limits: Arc<Limits>,
    /// Closes the connection.
    pub(super) evicted: CancellationToken,
    opened: Instant,
    /// From 1 to 2. Connections that were opened together should not expire together.
    age_factor: f64,
    is_encrypted: AtomicBool,
    is_authenticated: AtomicBool,
    /// Whether the connection's memory is [`Memory::Reserved`].
    is_protected: AtomicBool,
    unsent_bytes: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    memory: Memory,
    /// The lease of the unsent responses of an authenticated connection, while there are any.
    responses: Weak<PoolLease>,
}

/// Where the memory of the connection itself comes from.
#[derive(Debug)]
enum Memory {
    Evictable { charge: PoolCharge, streams: usize },
    Reserved { _reservation: RequestMemory },
}

impl Client {
    /// Admits a new connection, and evicts the oldest unauthenticated ones if necessary.
    pub(super) fn new(limits: Arc<Limits>, address: SocketAddr) -> Result<Client, PoolFull> {
        let evicted = CancellationToken::new();
        let mut charge = PoolCharge::new(limits.unauthenticated.lease(evicted.clone()));
        // If file descriptors are scarce, a higher charge limits the number of connections.
        let share = limits.sizes.unauthenticated_bytes / limits.sizes.connections;
        charge.force_grow(UNAUTHENTICATED_BYTES.max(share))?;
        let random = RandomState::new().hash_one(()) as u32;
        Ok(Client {
            address,
            limits,
            evicted,
            opened: Instant::now(),
            age_factor: 1.0 + f64::from(random) / f64::from(u32::MAX),
            is_encrypted: AtomicBool::new(false),
            is_authenticated: AtomicBool::new(false),
            is_protected: AtomicBool::new(false),
            unsent_bytes: AtomicUsize::new(0),
            state: Mutex::new(State {
                memory: Memory::Evictable { charge, streams: 0 },
                responses: Weak::new(),
            }),
        })
    }

    /// Whether the connection has reached its own random age between `age` and twice that.
    pub fn is_older_than(&self, age: Duration) -> bool {
        self.opened.elapsed() >= age.mul_f64(self.age_factor)
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted.load(Ordering::Relaxed)
    }

    /// Records that the connection begins a TLS handshake, and charges it for the session.
    pub(super) fn begin_tls(&self) -> Result<(), PoolFull> {
        self.is_encrypted.store(true, Ordering::Relaxed);
        match &mut self.state.lock().memory {
            Memory::Evictable { charge, .. } => charge.force_grow(TLS_BYTES),
            Memory::Reserved { .. } => Ok(()),
        }
    }

    /// Whether the connection has carried a request with a valid signature.
    pub fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Ordering::Relaxed)
    }

    /// Records a valid signature, which protects the connection from unauthenticated traffic. If
    /// there is no memory for another protected connection, it stays evictable, though after idle
    /// ones until it has responded. It tries again with its next request.
    pub fn authenticate(&self, version: Version) {
        if self.is_protected.load(Ordering::Relaxed) {
            return;
        }
        self.is_authenticated.store(true, Ordering::Relaxed);
        let bytes = match version {
            Version::HTTP_2 => HTTP2_BYTES,
            _ => HTTP1_BYTES,
        };
        let bytes = bytes + if self.is_encrypted() { TLS_BYTES } else { 0 };
        let share = self.limits.sizes.connections_bytes / self.limits.sizes.connections;
        let reservation = RequestMemory::new(self.limits.connections.clone());
        if reservation.try_grow(bytes.max(share)).is_ok() {
            self.is_protected.store(true, Ordering::Relaxed);
            self.state.lock().memory = Memory::Reserved {
                _reservation: reservation,
            };
        } else {
            self.set_busy(true);
        }
    }

    fn set_busy(&self, is_busy: bool) {
        if let Memory::Evictable { charge, .. } = &self.state.lock().memory {
            charge.lease.set_busy(is_busy);
        }
    }

    /// Charges an unauthenticated connection for a new HTTP/2 stream. The charge is not released,
    /// because the connection's tables do not shrink.
    pub(super) fn open_stream(&self) {
        if self.is_authenticated() {
            return;
        }
        if let Memory::Evictable { charge, streams } = &mut self.state.lock().memory
            && *streams < STREAMS_MAX
        {
            *streams += 1;
            if charge.try_grow(STREAM_BYTES).is_err() {
                charge.lease.evict();
            }
        }
    }

    /// Returns an empty charge for a request body, and the token that ends the upload.
    pub(super) fn upload(&self) -> (PoolCharge, CancellationToken) {
        if let Some(lease) = self.unauthenticated_lease() {
            return (PoolCharge::new(lease), self.evicted.clone());
        }
        let evicted = CancellationToken::new();
        let lease = self.limits.transfers.lease(evicted.clone());
        (PoolCharge::new(lease), evicted)
    }

    fn unauthenticated_lease(&self) -> Option<Arc<PoolLease>> {
        match &self.state.lock().memory {
            Memory::Evictable { charge, .. } if !self.is_authenticated() => {
                Some(charge.lease.clone())
            }
            _ => None,
        }
    }

    /// Returns an empty charge for a response. Its eviction closes the connection.
    pub fn response_charge(&self) -> PoolCharge {
        PoolCharge::new(self.unauthenticated_lease().unwrap_or_else(|| {
            let mut state = self.state.lock();
            state.responses.upgrade().unwrap_or_else(|| {
                let lease = self.limits.transfers.lease(self.evicted.clone());
                state.responses = Arc::downgrade(&lease);
                lease
            })
        }))
    }

    /// Returns `response` as bytes that are charged until they have been sent.
    ///
    /// # Errors
    /// [`PoolFull`] if there is no memory. The caller should send a throttling error instead.
    pub fn try_hold(self: &Arc<Self>, response: Bytes) -> Result<Bytes, PoolFull> {
        self.charge(response, PoolCharge::try_grow)
    }

    /// Like [`Client::try_hold`], for a response that cannot be withdrawn, such as that of a write.
    /// If even evictions cannot free enough memory, the connection is closed.
    pub fn hold(self: &Arc<Self>, response: Bytes) -> Bytes {
        let grow = if self.is_authenticated() {
            PoolCharge::force_grow
        } else {
            PoolCharge::try_grow
        };
        self.charge(response, grow).unwrap_or_else(|PoolFull| {
            self.evicted.cancel();
            Bytes::new()
        })
    }

    fn charge(
        self: &Arc<Self>,
        response: Bytes,
        grow: fn(&mut PoolCharge, usize) -> Result<(), PoolFull>,
    ) -> Result<Bytes, PoolFull> {
        let bytes = response.len();
        let before = self.unsent_bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut unsent = Unsent {
            response,
            client: self.clone(),
            charge: None,
        };
        if before + bytes > UNSENT_BYTES_FREE {
            grow(unsent.charge.insert(self.response_charge()), bytes)?;
        }
        Ok(Bytes::from_owner(unsent))
    }

    pub(super) fn has_unsent_responses(&self) -> bool {
        self.unsent_bytes.load(Ordering::Relaxed) > 0
    }

    /// Records that the client is reading its responses.
    pub(super) fn note_progress(&self) {
        let lease = self.state.lock().responses.upgrade();
        if let Some(lease) = lease {
            lease.note_progress();
        }
    }
}

struct Unsent {
    response: Bytes,
    client: Arc<Client>,
    charge: Option<PoolCharge>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.response
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let bytes = self.response.len();
        let before = self.client.unsent_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before == bytes && !self.client.is_protected.load(Ordering::Relaxed) {
            self.client.set_busy(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sizes;

    fn connect(limits: &Arc<Limits>) -> Arc<Client> {
        let client = Client::new(limits.clone(), ([127, 0, 0, 1], 1).into()).unwrap();
        client.authenticate(Version::HTTP_11);
        Arc::new(client)
    }

    #[test]
    fn a_node_with_one_gibibyte_keeps_4000_connections() {
        let limits = Arc::new(Limits::new(Sizes::new(1 << 30, Sizes::CONNECTIONS_MAX)));
        let clients = Vec::from_iter((0..4000).map(|_| connect(&limits)));
        assert!(clients.iter().all(|client| !client.evicted.is_cancelled()));
    }

    #[test]
    fn a_new_connection_closes_an_idle_one_before_an_older_busy_one() {
        let limits = Arc::new(Limits::new(Sizes {
            unauthenticated_bytes: 2 * UNAUTHENTICATED_BYTES,
            connections_bytes: 0,
            ..Sizes::default()
        }));
        let (busy, idle) = (connect(&limits), connect(&limits));
        drop(idle.hold(Bytes::from_static(b"response")));
        let third = connect(&limits);
        assert!(idle.evicted.is_cancelled() && !busy.evicted.is_cancelled());
        let _fourth = connect(&limits);
        assert!(busy.evicted.is_cancelled() && !third.evicted.is_cancelled());
    }
}
