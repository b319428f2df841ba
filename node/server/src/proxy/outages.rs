//! Notices when the cluster may have returned with an older state.
//!
//! Cursors and revisions are only counters, and a cluster that was restored from snapshots counts
//! through the same values again. Such a restore stops all nodes. A proxy therefore starts afresh
//! when it hears from a process that has started after its last contact with any node. That does
//! not happen in a rolling restart, where other nodes respond in the meantime.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct Outages {
    /// When the latest call that got a reply was sent, in monotonic µs. 0 if there was none.
    last_contact_us: AtomicU64,
    is_pending: AtomicBool,
}

impl Outages {
    /// Records the reply of a process that has run for `uptime_us`. The times are monotonic, in µs.
    pub fn on_reply(&self, sent_us: u64, received_us: u64, uptime_us: u64) {
        let last_contact_us = self.last_contact_us.load(Ordering::Acquire);
        if last_contact_us > 0 && received_us.saturating_sub(uptime_us) > last_contact_us {
            self.is_pending.store(true, Ordering::Release);
        }
        self.last_contact_us.fetch_max(sent_us, Ordering::AcqRel);
    }

    /// Returns whether all nodes may have been down since the last call of this method.
    pub fn take(&self) -> bool {
        self.is_pending.swap(false, Ordering::AcqRel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restart_without_any_other_contact_counts() {
        let outages = Outages::default();
        outages.on_reply(100, 101, 50);
        // One node starts at 150, and another one responds before it does.
        outages.on_reply(160, 161, 110);
        outages.on_reply(170, 171, 21);
        // The proxy is cut off for a long time.
        outages.on_reply(900, 901, 751);
        assert!(!outages.take());
        outages.on_reply(2000, 2001, 500);
        assert!(outages.take());
        outages.on_reply(2010, 2011, 510);
        assert!(!outages.take());
    }
}
