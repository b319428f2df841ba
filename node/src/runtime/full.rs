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
pub const RETRY: Duration = Duration::from_millis(100);

/// Lets threads wait for disk space until the node shuts down.
#[derive(Clone)]
pub struct Patience {
    on_full: OnFull,
    stopping: Arc<AtomicBool>,
}

impl Patience {
    pub fn new(on_full: OnFull) -> Patience {
        Patience {
            on_full,
            stopping: Arc::default(),
        }
    }

    /// Stops all waiting, so that the node can shut down even with a full disk.
    pub fn end(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Reports that the disk is full. Returns `false` if the caller must stop retrying.
    pub fn relieve(&self) -> bool {
        (self.on_full)();
        !self.stopping.load(Ordering::Acquire)
    }

    /// Calls `attempt` until it no longer fails for lack of space.
    ///
    /// # Errors
    /// Returns the errors of `attempt`, but [`Error::Full`] only once the node is shutting down.
    pub fn until_there_is_space<T>(
        &self,
        what: &str,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let mut is_told = false;
        loop {
            match attempt() {
                Err(Error::Full(why)) => {
                    // Release space before logging, because the log output may go to the same disk.
                    let goes_on = self.relieve();
                    if !is_told {
                        tracing::error!(%why, "the disk is full: {what} waits for space");
                        is_told = true;
                    }
                    if !goes_on {
                        return Err(Error::Full(why));
                    }
                }
                other => {
                    if is_told {
                        tracing::warn!("there is space again: {what} goes on");
                    }
                    return other;
                }
            }
            std::thread::sleep(RETRY);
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
    fn what_a_full_disk_refused_is_tried_until_there_is_space() {
        let told = Arc::new(AtomicU32::new(0));
        let count = told.clone();
        let patience = Patience::new(Arc::new(move || {
            count.fetch_add(1, Ordering::Relaxed);
        }));
        // The second call of the callback frees space.
        let done = patience.until_there_is_space("a test", || {
            if told.load(Ordering::Relaxed) < 2 {
                Err(full())
            } else {
                Ok(7)
            }
        });
        assert_eq!(done.unwrap(), 7);
        assert_eq!(told.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn other_errors_and_the_end_are_not_waited_for() {
        let patience = Patience::new(Arc::new(|| {}));
        let failed =
            patience.until_there_is_space::<()>("a test", || Err(Error::Failed("broken".into())));
        assert!(matches!(failed, Err(Error::Failed(_))));
        patience.end();
        let full = patience.until_there_is_space::<()>("a test", || Err(full()));
        assert!(matches!(full, Err(Error::Full(_))));
    }
}
