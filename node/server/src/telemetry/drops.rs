//! Logs dropped frames without flooding the log.

use std::time::{Duration, Instant};

use kv_core::ids::NodeId;
use kv_core::wire;
use parking_lot::Mutex;

/// The minimum time between two lines of one [`DropLog`].
const INTERVAL: Duration = Duration::from_secs(10);

/// Logs the frames that are dropped for one reason, at most one line per `INTERVAL`.
#[derive(Debug, Default)]
pub struct DropLog {
    /// When the last line was written, and how many frames were dropped since.
    last: Mutex<Option<(Instant, u64)>>,
}

impl DropLog {
    /// Reports a dropped frame that was for `peer` or from it. `kind` is `None` for frames of the
    /// core, which name their own kind.
    pub fn dropped(&self, reason: &str, peer: NodeId, kind: Option<&str>, frame: &[u8]) {
        if let Some(suppressed) = self.admit(Instant::now()) {
            tracing::warn!(
                reason,
                peer = peer.0,
                kind = kind.unwrap_or_else(|| wire::kind_name(frame)),
                bytes = frame.len(),
                suppressed,
                "dropped a frame"
            );
        }
    }

    /// If a line is due, returns the number of drops that were not logged since the last one.
    fn admit(&self, now: Instant) -> Option<u64> {
        let mut last = self.last.lock();
        match &mut *last {
            Some((at, suppressed)) if now < *at + INTERVAL => {
                *suppressed += 1;
                None
            }
            _ => Some(last.replace((now, 0)).map_or(0, |(_, count)| count)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_interval_counts_the_other_drops() {
        let (log, start) = (DropLog::default(), Instant::now());
        let times = [0, 1, 9, 10, 25].map(|seconds| start + Duration::from_secs(seconds));
        let lines = times.map(|now| log.admit(now));
        assert_eq!(lines, [Some(0), None, None, Some(2), Some(0)]);
    }
}
