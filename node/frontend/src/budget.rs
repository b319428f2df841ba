//! Memory that is reserved before it is allocated. A request is rejected when none is left.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// The most that one request may reserve, in bytes. Together with the memory that a leader needs
/// to evaluate it, a request stays below 256 MiB.
pub const REQUEST_BYTES_MAX: usize = 160 << 20;
/// Larger reservations leave an eighth of the budget to those up to this size.
const SMALL_BYTES: usize = 256 << 10;
/// How long a large reservation waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(1);
const WAITERS_MAX: usize = 256;
/// Waiters poll, so that releasing memory costs a request only one atomic operation. They do not
/// queue, because one that never fits would hold up all others.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Why memory cannot be reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Other requests use the memory. A retry may succeed.
    #[error("the memory for requests is in use")]
    Exhausted,
    /// The reservation would fail on an idle node too.
    #[error(
        "The request needs about {} MiB of memory, but this node allows {} MiB per request. \
         Send or read fewer items or attribute values per request.",
        .needed.div_ceil(1 << 20), .allowed >> 20
    )]
    TooLarge { needed: usize, allowed: usize },
}

#[derive(Debug)]
pub(super) struct Budget {
    /// The sum of all reservations, in bytes.
    pub used: Gauge,
    bytes_max: usize,
    waiters: Semaphore,
}

impl Budget {
    pub fn new(bytes_max: usize) -> Budget {
        Budget {
            used: Gauge::default(),
            bytes_max,
            waiters: Semaphore::new(WAITERS_MAX),
        }
    }

    /// How much may be in use after a reservation has grown to `bytes`.
    fn limit_for(&self, bytes: usize) -> usize {
        if bytes > SMALL_BYTES {
            self.bytes_max - self.bytes_max / 8
        } else {
            self.bytes_max
        }
    }
}

/// The memory of one request. It is released when this value is dropped.
#[derive(Debug)]
pub struct RequestMemory {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
}

impl RequestMemory {
    pub(super) fn new(budget: Arc<Budget>) -> RequestMemory {
        RequestMemory {
            budget,
            bytes: AtomicUsize::new(0),
        }
    }

    /// The reserved memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// [`Error`]. The reservation stays as it was.
    pub fn try_grow(&self, bytes: usize) -> Result<(), Error> {
        if bytes == 0 {
            return Ok(());
        }
        let needed = self.bytes().saturating_add(bytes);
        let limit = self.budget.limit_for(needed);
        let allowed = limit.min(REQUEST_BYTES_MAX);
        if needed > allowed {
            return Err(Error::TooLarge { needed, allowed });
        }
        let grown = |used: i64| Some(used + bytes as i64).filter(|used| *used <= limit as i64);
        let used = self.budget.used.inner();
        used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grown)
            .map_err(|_| Error::Exhausted)?;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Reserves `bytes` more for work that only makes the request faster, and returns whether it
    /// did. It leaves about half of the budget free, so that it does not throttle other requests.
    pub fn try_grow_optional(&self, bytes: usize) -> bool {
        let used = self.budget.used.get() as usize;
        used.saturating_add(bytes) <= self.budget.bytes_max / 2 && self.try_grow(bytes).is_ok()
    }

    /// Reserves `bytes` more. A large reservation waits for up to a second.
    ///
    /// # Errors
    /// [`Error`]. The reservation stays as it was.
    pub async fn grow(&self, bytes: usize) -> Result<(), Error> {
        let mut result = self.try_grow(bytes);
        if result == Err(Error::Exhausted)
            && bytes > SMALL_BYTES
            && let Ok(_waiter) = self.budget.waiters.try_acquire()
        {
            let deadline = Instant::now() + WAIT_MAX;
            while result == Err(Error::Exhausted) && Instant::now() < deadline {
                // Boxed, because every request's future would otherwise have room for the timer.
                Box::pin(sleep(POLL_INTERVAL)).await;
                result = self.try_grow(bytes);
            }
        }
        result
    }

    /// Grows or shrinks the reservation to `bytes`. It keeps what it has while it waits for more.
    ///
    /// # Errors
    /// As [`RequestMemory::grow`].
    pub async fn resize(&self, bytes: usize) -> Result<(), Error> {
        match bytes.checked_sub(self.bytes()) {
            Some(more) => self.grow(more).await,
            None => {
                self.shrink_to(bytes);
                Ok(())
            }
        }
    }

    /// Releases all but `bytes`.
    pub fn shrink_to(&self, bytes: usize) {
        let before = self.bytes.fetch_min(bytes, Ordering::Relaxed);
        self.budget.used.dec_by(before.saturating_sub(bytes) as i64);
    }
}

impl Drop for RequestMemory {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    fn reservations<const N: usize>(bytes_max: usize) -> [RequestMemory; N] {
        let budget = Arc::new(Budget::new(bytes_max));
        std::array::from_fn(|_| RequestMemory::new(budget.clone()))
    }

    #[test]
    fn large_reservations_leave_memory_to_small_ones() {
        let [large, other, small] = reservations(2 * MIB);
        let allowed = 2 * MIB - SMALL_BYTES;
        let needed = allowed + 1;
        assert_eq!(
            large.try_grow(needed),
            Err(Error::TooLarge { needed, allowed })
        );
        assert_eq!(large.try_grow(allowed), Ok(()));
        assert_eq!(other.try_grow(SMALL_BYTES + 1), Err(Error::Exhausted));
        assert_eq!(small.try_grow(SMALL_BYTES), Ok(()));
        assert_eq!(other.try_grow(1), Err(Error::Exhausted));
        drop((large, small));
        assert_eq!(other.budget.used.get(), 0);
    }

    #[test]
    fn optional_memory_leaves_half_of_the_budget() {
        let [required, optional] = reservations(8 * MIB);
        required.try_grow(3 * MIB).unwrap();
        assert!(optional.try_grow_optional(MIB));
        assert!(!optional.try_grow_optional(1));
        assert_eq!(optional.bytes(), MIB);
    }

    #[tokio::test(start_paused = true)]
    async fn large_reservations_wait_for_a_limited_time_and_delay_no_others() {
        let [running, never, later, now] = reservations(8 * MIB);
        running.try_grow(6 * MIB).unwrap();
        let finish = async {
            assert_eq!(now.grow(MIB).now_or_never(), Some(Ok(())));
            sleep(WAIT_MAX / 2).await;
            running.shrink_to(0);
        };
        let (never, later, ()) = tokio::join!(never.grow(7 * MIB), later.grow(6 * MIB), finish);
        assert_eq!((never, later), (Err(Error::Exhausted), Ok(())));
    }
}
