//! Retries writes that fail on a full disk until there is space. Waiting loses nothing, and a node
//! that exited would find the same full disk after its restart.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_core::store::{Error, Result};

/// Called from any thread before each retry on a full disk. It releases the ballast and starts
/// rejecting writes.
pub type OnFull = Arc<dyn Fn() + Send + Sync>;

/// The interval between retries.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Lets threads wait for disk space until the node shuts down.
#[derive(Clone)]
pub struct SpaceWaiter {
    on_full: OnFull,
    stopping: Arc<AtomicBool>,
}

impl SpaceWaiter {
    pub fn new(on_full: OnFull) -> SpaceWaiter {
        SpaceWaiter {
            on_full,
            stopping: Arc::default(),
        }
    }

    /// Stops all waiting, so that the node can shut down even with a full disk.
    pub fn stop_waiting(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Reports that the disk is full. Returns `false` if the caller must stop retrying.
    pub fn report_full(&self) -> bool {
        (self.on_full)();
        !self.stopping.load(Ordering::Acquire)
    }

    /// Calls `attempt` until it no longer fails for lack of space.
    ///
    /// # Errors
    /// Returns the errors of `attempt`, but [`Error::Full`] only once the node is shutting down.
    pub fn retry_until_space<T>(
        &self,
        what: &str,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let mut is_logged = false;
        loop {
            match attempt() {
                Err(Error::Full(why)) => {
                    // Release space before logging, because the log output may go to the same disk.
                    let should_continue = self.report_full();
                    if !is_logged {
                        tracing::error!(%why, "the disk is full: {what} waits for space");
                        is_logged = true;
                    }
                    if !should_continue {
                        return Err(Error::Full(why));
                    }
                }
                other => {
                    if is_logged {
                        tracing::warn!("disk space is available again: resuming {what}");
                    }
                    return other;
                }
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use super::*;

    fn full() -> Error {
        Error::Full("no".into())
    }

    #[test]
    fn retries_until_there_is_space() {
        let calls = Arc::new(AtomicU32::new(0));
        let count = calls.clone();
        let space_waiter = SpaceWaiter::new(Arc::new(move || {
            count.fetch_add(1, Ordering::Relaxed);
        }));
        // The second call of the callback frees space.
        let done = space_waiter.retry_until_space("a test", || {
            if calls.load(Ordering::Relaxed) < 2 {
                Err(full())
            } else {
                Ok(7)
            }
        });
        assert_eq!(done.unwrap(), 7);
        assert_eq!(calls.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn does_not_retry_other_errors_or_after_shutdown() {
        let space_waiter = SpaceWaiter::new(Arc::new(|| {}));
        let failed =
            space_waiter.retry_until_space::<()>("a test", || Err(Error::Failed("broken".into())));
        assert!(matches!(failed, Err(Error::Failed(_))));
        space_waiter.stop_waiting();
        let full = space_waiter.retry_until_space::<()>("a test", || Err(full()));
        assert!(matches!(full, Err(Error::Full(_))));
    }
}
