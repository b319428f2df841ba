//! The wall clock for validating signatures and tokens.
//!
//! A signature is valid only for a few minutes around its date, so a healthy node with a wrong
//! clock would reject every request. This clock therefore follows the median of the local clock and
//! the clocks of recently seen peers. A single peer cannot outvote the local clock. Without a
//! majority, the previous offset is kept.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::UNIX_EPOCH;

use http::header::HeaderValue;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use rustix::time::{ClockId, clock_gettime};

/// Smaller offsets are ignored. Signature checks tolerate them, and a busy node cannot measure its
/// peers' clocks more precisely.
const OFFSET_MS_MIN: i64 = 60_000;

/// The local wall clock, corrected by the clocks of peers.
#[derive(Debug)]
pub struct WallClock {
    /// The cluster's time when this machine booted, in milliseconds since 1970. Time is counted
    /// from this point, so a step of the local clock, for example by NTP, has no effect.
    boot_time_ms: AtomicI64,
}

impl Default for WallClock {
    fn default() -> Self {
        WallClock {
            boot_time_ms: AtomicI64::new(local_ms() - uptime_ms()),
        }
    }
}

/// Returns the local time in milliseconds since 1970, or 0 if the clock is set earlier than that.
fn local_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// Returns the milliseconds since boot. Unlike `Instant`, this includes time spent suspended.
fn uptime_ms() -> i64 {
    let uptime = clock_gettime(ClockId::Boottime);
    uptime.tv_sec * 1000 + uptime.tv_nsec / 1_000_000
}

impl WallClock {
    /// Updates the correction. `peers` yields how far each peer's clock is ahead of the local
    /// clock, in milliseconds. Returns the median offset.
    pub fn update_from_peers(&self, peers: impl IntoIterator<Item = i64>) -> i64 {
        let mut offsets: Vec<i64> = peers.into_iter().chain([0]).collect();
        offsets.sort_unstable();
        let (low, high) = (offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2]);
        let current_ms = self.offset_ms(local_ms());
        // With an even number of clocks, any offset between the two middle values is kept.
        let offset_ms = current_ms.clamp(low, high);
        self.boot_time_ms
            .fetch_add(offset_ms - current_ms, Ordering::Relaxed);
        offset_ms
    }

    /// Returns how far the cluster's time is ahead of the local time `local_ms`.
    fn offset_ms(&self, local_ms: i64) -> i64 {
        self.boot_time_ms.load(Ordering::Relaxed) + uptime_ms() - local_ms
    }

    fn correction_ms(&self, local_ms: i64) -> i64 {
        let offset_ms = self.offset_ms(local_ms);
        if offset_ms.abs() < OFFSET_MS_MIN {
            0
        } else {
            offset_ms
        }
    }

    /// Returns the milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        let local_ms = local_ms();
        (local_ms + self.correction_ms(local_ms)).max(0) as u64
    }

    /// Returns the seconds since 1970.
    pub fn now(&self) -> i64 {
        self.now_ms() as i64 / 1000
    }

    /// Returns the `Date` header for a response if the HTTP server's default would be wrong.
    /// Clients use it to correct their clocks after a signature is rejected.
    pub fn date(&self) -> Option<HeaderValue> {
        if self.correction_ms(local_ms()) == 0 {
            return None;
        }
        let now = Timestamp::from_second(self.now()).ok()?;
        let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
        HeaderValue::try_from(date.ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Compares with a tolerance, because the two clocks are not read at the same instant.
    fn is_about(ms: i64, expected_ms: i64) -> bool {
        (ms - expected_ms).abs() < 10_000
    }

    #[test]
    fn follows_the_majority_of_clocks() {
        let clock = WallClock::default();
        for (peers, offset_ms) in [
            (&[][..], 0),
            (&[HOUR], 0),
            (&[-HOUR], 0),
            (&[HOUR, 0], 0),
            (&[HOUR, -HOUR], 0),
            (&[HOUR, HOUR, HOUR / 2], HOUR / 2),
            (&[-HOUR, -HOUR], -HOUR),
            // One peer is down.
            (&[-HOUR], -HOUR),
            // The local clock has been corrected.
            (&[0], 0),
            (&[HOUR, HOUR + 5], HOUR),
            (&[HOUR, HOUR, 0], HOUR),
            (&[HOUR, 0, 0], 0),
            (&[HOUR, HOUR, HOUR], HOUR),
        ] {
            let found_ms = clock.update_from_peers(peers.iter().copied());
            assert!(is_about(found_ms, offset_ms), "{peers:?}: {found_ms}");
        }
        let ahead_ms = clock.now() * 1000 - local_ms();
        assert!(is_about(ahead_ms, HOUR), "{ahead_ms}");
        let date = clock.date().expect("a corrected date");
        let date = date.to_str().expect("ASCII");
        assert!(date.ends_with(" GMT") && date.len() == 29, "{date}");
        // A normal amount of clock skew is ignored.
        clock.update_from_peers([900, 900]);
        assert_eq!(clock.date(), None);
    }

    #[test]
    fn ignores_steps_of_the_local_clock() {
        let clock = WallClock::default();
        for step_ms in [HOUR, -HOUR] {
            let ms = clock.correction_ms(local_ms() + step_ms);
            assert!(is_about(ms, -step_ms), "{ms}");
        }
    }
}
