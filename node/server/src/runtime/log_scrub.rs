//! Verifies the log's files, which a running node otherwise hardly reads.

use std::sync::Arc;

use kv_core::health::Monitor;
use kv_core::store::{LogStore, Result, Store};
use parking_lot::Mutex;

pub struct LogScrubber {
    log: Arc<dyn LogStore>,
    store: Arc<dyn Store>,
    health: Arc<Monitor>,
    /// The last pass of the scrub that has verified the log, and whether the log was intact.
    verified: Mutex<(u64, bool)>,
}

impl LogScrubber {
    pub fn new(log: Arc<dyn LogStore>, store: Arc<dyn Store>, health: Arc<Monitor>) -> LogScrubber {
        LogScrubber {
            log,
            store,
            health,
            verified: Mutex::new((0, true)),
        }
    }

    /// Does a [`LogStore::repair`]. Even a repaired log makes the node damaged, because its disk is
    /// likely to fail again.
    pub fn repair(&self) -> Result<bool> {
        let repaired = self.log.repair(&*self.store);
        if let Some(detail) = self.log.damage() {
            self.health.on_damage(&detail);
        }
        repaired
    }

    /// Returns whether the log was intact in a pass. The first call of each pass verifies it.
    pub fn is_intact(&self, pass: u64) -> bool {
        let mut verified = self.verified.lock();
        if verified.0 < pass {
            // The reactors have all entries in memory, so the node can continue after a failure.
            let repaired = self.repair().inspect_err(|error| {
                tracing::error!(%error, "cannot verify or repair the log");
            });
            *verified = (pass, matches!(repaired, Ok(false)));
        }
        verified.1
    }
}
