//! Memory that waits for a client. When it is full, the oldest holders are evicted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Larger leases leave a quarter of the pool to those up to this size.
const SMALL_BYTES: usize = 160 << 10;
/// A holder is stalled if it has not transferred [`PROGRESS_BYTES`] for this long.
const STALL_TIME: Duration = Duration::from_secs(1);
/// A request protects its connection for at most this long.
const BUSY_TIME: Duration = Duration::from_secs(10);
/// A holder calls [`PoolLease::note_progress`] each time it has transferred this much.
pub(super) const PROGRESS_BYTES: usize = 64 << 10;

/// The pool is full of holders that make progress, or the lease has been evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolFull;

#[derive(Debug)]
pub(super) struct Pool {
    /// The sum of all leases, in bytes. It changes only under the lock of `holders`.
    pub used: Gauge,
    pub evictions: Counter,
    bytes_max: usize,
    holders: Mutex<Holders>,
}

#[derive(Debug, Default)]
struct Holders {
    /// Oldest first.
    by_id: BTreeMap<u64, Holder>,
    last_id: u64,
    /// The bytes of evicted leases that have not been dropped yet, by id, and their sum.
    evicted: BTreeMap<u64, usize>,
    evicted_bytes: usize,
}

#[derive(Debug)]
struct Holder {
    bytes: usize,
    last_progress: Instant,
    /// Until then, the holder is evicted only if no other can be.
    busy_until: Option<Instant>,
    evicted: CancellationToken,
}

impl Pool {
    pub fn new(bytes_max: usize) -> Pool {
        Pool {
            used: Gauge::default(),
            evictions: Counter::default(),
            bytes_max,
            holders: Mutex::default(),
        }
    }

    /// Returns an empty lease. The pool cancels `evicted` to make the holder free its memory.
    pub fn lease(self: &Arc<Self>, evicted: CancellationToken) -> Arc<PoolLease> {
        let mut holders = self.holders.lock();
        holders.last_id += 1;
        let id = holders.last_id;
        let holder = Holder {
            bytes: 0,
            last_progress: Instant::now(),
            busy_until: None,
            evicted,
        };
        holders.by_id.insert(id, holder);
        let pool = self.clone();
        Arc::new(PoolLease { pool, id })
    }

    /// Whether evicted holders are slow to free their memory. On a busy node their tasks may wait
    /// for a long time, and evicting more holders would only add to them.
    pub fn is_backlogged(&self) -> bool {
        self.has_backlog(&self.holders.lock())
    }

    fn has_backlog(&self, holders: &Holders) -> bool {
        holders.evicted_bytes > self.bytes_max / 2
    }

    fn evict(&self, holders: &mut Holders, id: u64) {
        if let Some(holder) = holders.by_id.remove(&id) {
            self.used.dec_by(holder.bytes as i64);
            self.evictions.inc();
            holders.evicted.insert(id, holder.bytes);
            holders.evicted_bytes += holder.bytes;
            holder.evicted.cancel();
        }
    }
}

/// The memory of one connection or one upload. It is evicted as a whole.
#[derive(Debug)]
pub(super) struct PoolLease {
    pool: Arc<Pool>,
    id: u64,
}

impl PoolLease {
    /// Adds `bytes`. A small or `urgent` lease may evict any other; a large one only stalled ones.
    fn grow(&self, bytes: usize, urgent: bool) -> Result<(), PoolFull> {
        let pool = &self.pool;
        let mut holders = pool.holders.lock();
        let grown = holders.by_id.get(&self.id).ok_or(PoolFull)?.bytes + bytes;
        let may_evict_any = urgent || grown <= SMALL_BYTES;
        let limit = if may_evict_any {
            pool.bytes_max
        } else {
            pool.bytes_max - pool.bytes_max / 4
        };
        if grown > limit || !may_evict_any && pool.has_backlog(&holders) {
            return Err(PoolFull);
        }
        while pool.used.get() as usize + bytes > limit {
            let now = Instant::now();
            let mut victims = holders.by_id.iter().filter(|(id, holder)| {
                **id != self.id && (may_evict_any || now >= holder.last_progress + STALL_TIME)
            });
            let idle = { victims.clone() }.find(|(_, it)| it.busy_until.is_none_or(|at| at <= now));
            let victim = *idle.or_else(|| victims.next()).ok_or(PoolFull)?.0;
            pool.evict(&mut holders, victim);
        }
        holders.by_id.get_mut(&self.id).ok_or(PoolFull)?.bytes = grown;
        pool.used.inc_by(bytes as i64);
        Ok(())
    }

    fn shrink(&self, bytes: usize) {
        if let Some(holder) = self.pool.holders.lock().by_id.get_mut(&self.id) {
            holder.bytes -= bytes;
            self.pool.used.dec_by(bytes as i64);
        }
    }

    pub fn note_progress(&self) {
        if let Some(holder) = self.pool.holders.lock().by_id.get_mut(&self.id) {
            holder.last_progress = Instant::now();
        }
    }

    /// Records whether a request is in progress, whose outcome an eviction would hide.
    pub fn set_busy(&self, is_busy: bool) {
        if let Some(holder) = self.pool.holders.lock().by_id.get_mut(&self.id) {
            holder.busy_until = is_busy.then(|| Instant::now() + BUSY_TIME);
        }
    }

    /// Evicts this lease, because its holder cannot go on without more memory.
    pub fn evict(&self) {
        self.pool.evict(&mut self.pool.holders.lock(), self.id);
    }
}

impl Drop for PoolLease {
    fn drop(&mut self) {
        // Each charge keeps its lease alive, so the lease is empty.
        let mut holders = self.pool.holders.lock();
        holders.by_id.remove(&self.id);
        holders.evicted_bytes -= holders.evicted.remove(&self.id).unwrap_or(0);
    }
}

/// A part of a lease. It is released when this value is dropped.
#[derive(Debug)]
pub struct PoolCharge {
    pub(super) lease: Arc<PoolLease>,
    bytes: usize,
}

impl PoolCharge {
    pub(super) fn new(lease: Arc<PoolLease>) -> PoolCharge {
        PoolCharge { lease, bytes: 0 }
    }

    /// Adds memory for work that can be rejected.
    pub fn try_grow(&mut self, bytes: usize) -> Result<(), PoolFull> {
        self.lease.grow(bytes, false)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Adds memory for work that can no longer be rejected, even at the cost of active holders.
    pub fn force_grow(&mut self, bytes: usize) -> Result<(), PoolFull> {
        self.lease.grow(bytes, true)?;
        self.bytes += bytes;
        Ok(())
    }

    pub fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.lease.shrink(bytes);
    }
}

impl Drop for PoolCharge {
    fn drop(&mut self) {
        self.lease.shrink(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: usize = SMALL_BYTES;

    fn holder(pool: &Arc<Pool>, bytes: usize) -> Result<(PoolCharge, CancellationToken), PoolFull> {
        let evicted = CancellationToken::new();
        let mut charge = PoolCharge::new(pool.lease(evicted.clone()));
        charge.try_grow(bytes).map(|()| (charge, evicted))
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_lease_evicts_the_oldest_holder() {
        let pool = Arc::new(Pool::new(3 * UNIT));
        let mut all: Vec<_> = (0..5).map(|_| holder(&pool, UNIT).unwrap()).collect();
        let evicted: Vec<bool> = all.iter().map(|(_, token)| token.is_cancelled()).collect();
        assert_eq!(evicted, [true, true, false, false, false]);
        assert_eq!(all[0].0.try_grow(1), Err(PoolFull));
        assert!(pool.is_backlogged());
        drop(all);
        assert!(!pool.is_backlogged());
        assert_eq!((pool.used.get(), pool.evictions.get()), (0, 2));
        assert!(pool.holders.lock().by_id.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_lease_evicts_only_stalled_holders() {
        let pool = Arc::new(Pool::new(8 * UNIT));
        let (active, active_token) = holder(&pool, 3 * UNIT).unwrap();
        let (_stalled, stalled_token) = holder(&pool, 3 * UNIT).unwrap();
        assert!(holder(&pool, 2 * UNIT).is_err());
        tokio::time::advance(STALL_TIME).await;
        active.lease.note_progress();
        let (mut newest, _) = holder(&pool, 2 * UNIT).unwrap();
        assert!(stalled_token.is_cancelled() && !active_token.is_cancelled());
        newest.force_grow(4 * UNIT).unwrap();
        assert!(active_token.is_cancelled());
    }
}
