//! The time of a worker, which follows the cluster.
//!
//! The time decides when items expire, which window an event belongs to, and whether records were
//! lost, so the wall clock of one machine must not decide it. Each successful response of the
//! cluster has a `Date`, from the median of the nodes' clocks. The worker takes its own wall clock
//! at that moment if the two agree, and otherwise the `Date`. Until the next response, it counts
//! with its monotonic clock.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use jiff::fmt::rfc2822::DateTimeParser;
use rustix::time::{ClockId, clock_gettime};

/// The error of a `Date`, in ms. It has whole seconds, and a node corrects its clock only if that
/// is wrong by a minute.
const DATE_ERROR_MS: i64 = 62_000;
const UNKNOWN: i64 = i64::MIN;

static CLOCK: Clock = Clock::new();

struct Clock {
    /// The time at which this machine booted, in milliseconds since 1970.
    boot_ms: AtomicI64,
}

/// The clocks of this machine, in ms.
#[derive(Clone, Copy)]
struct Local {
    wall_ms: i64,
    uptime_ms: i64,
}

impl Local {
    fn now() -> Local {
        let uptime = clock_gettime(ClockId::Boottime);
        Local {
            wall_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64,
            uptime_ms: uptime.tv_sec * 1000 + uptime.tv_nsec / 1_000_000,
        }
    }
}

impl Clock {
    const fn new() -> Clock {
        Clock {
            boot_ms: AtomicI64::new(UNKNOWN),
        }
    }

    fn now_ms(&self, local: Local) -> u64 {
        match self.boot_ms.load(Ordering::Relaxed) {
            UNKNOWN => local.wall_ms as u64,
            boot_ms => (boot_ms + local.uptime_ms).max(0) as u64,
        }
    }

    fn observe(&self, date: &[u8], round_trip: Duration, local: Local) {
        let Ok(date) = DateTimeParser::new().parse_timestamp(date) else {
            return;
        };
        let date_ms = date.as_millisecond();
        let latest_ms = date_ms + round_trip.as_millis() as i64;
        let agrees = (date_ms - DATE_ERROR_MS..=latest_ms + DATE_ERROR_MS).contains(&local.wall_ms);
        let now_ms = if agrees { local.wall_ms } else { date_ms };
        self.boot_ms
            .store(now_ms - local.uptime_ms, Ordering::Relaxed);
    }
}

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    CLOCK.now_ms(Local::now())
}

/// Returns this machine's wall clock, for another process on it.
pub fn local_ms() -> u64 {
    Local::now().wall_ms as u64
}

/// Follows the `Date` header of a response that has just arrived from the cluster.
pub fn observe(date: &[u8], round_trip: Duration) {
    CLOCK.observe(date, round_trip, Local::now());
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATE: &[u8] = b"Sun, 03 Jan 2027 12:00:00 GMT";
    const DATE_MS: i64 = 1_798_977_600_000;
    const DAY_MS: i64 = 86_400_000;

    fn local(ahead_ms: i64, uptime_ms: i64) -> Local {
        Local {
            wall_ms: DATE_MS + ahead_ms,
            uptime_ms,
        }
    }

    #[test]
    fn uses_its_wall_clock_only_if_the_cluster_agrees() {
        for (ahead_ms, round_trip_s, expected_ms) in [
            (700, 0, 700),
            (-30_000, 0, -30_000),
            (600_000, 0, 0),
            (-DAY_MS, 0, 0),
            // The process was paused before it read the response.
            (600_000, 600, 600_000),
        ] {
            let (clock, local) = (Clock::new(), local(ahead_ms, 5_000));
            clock.observe(DATE, Duration::from_secs(round_trip_s), local);
            assert_eq!(clock.now_ms(local) as i64 - DATE_MS, expected_ms);
        }
    }

    #[test]
    fn ignores_steps_between_responses() {
        let clock = Clock::new();
        clock.observe(DATE, Duration::ZERO, local(0, 5_000));
        clock.observe(b"tomorrow", Duration::ZERO, local(DAY_MS, 6_000));
        for step_ms in [DAY_MS, -DAY_MS] {
            assert_eq!(clock.now_ms(local(step_ms, 7_000)) as i64, DATE_MS + 2_000);
        }
    }
}
