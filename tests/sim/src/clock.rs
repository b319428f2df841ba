//! The clocks of a node: a monotonic clock that drifts, and a wall clock that may jump.
//!
//! *Simulated time* is the simulator's global time in µs, which no node can read. Parameters named
//! `at_us` are in simulated time. The monotonic clock keeps running while a process is suspended.

use kv_core::time::Now;

/// The wall clock at simulated time 0, in ms since the Unix epoch.
const WALL_START_MS: i64 = 1_700_000_000_000;
/// A time that no run reaches, but that a clock passes if it steps by a day, in Unix seconds.
pub const FAR_FUTURE_S: u64 = WALL_START_MS as u64 / 1000 + 6 * 3600;
const MILLION: u64 = 1_000_000;

/// The clocks of one machine.
#[derive(Clone, Debug)]
pub struct Clock {
    base_mono_us: u64,
    since_us: u64,
    /// The monotonic µs that pass per simulated second.
    rate: u64,
    wall_offset_ms: i64,
    /// A further error of the wall clock that the whole cluster shares, and that no fault changes.
    pub region_offset_ms: i64,
}

impl Clock {
    /// Creates a clock that shows `mono_us` at `at_us` and runs fast by `drift_ppm` parts per
    /// million.
    pub fn new(at_us: u64, mono_us: u64, drift_ppm: i64) -> Clock {
        let mut clock = Clock {
            base_mono_us: mono_us,
            since_us: at_us,
            rate: MILLION,
            wall_offset_ms: 0,
            region_offset_ms: 0,
        };
        clock.drift(at_us, drift_ppm);
        clock
    }

    /// Changes the drift from `at_us` on.
    pub fn drift(&mut self, at_us: u64, drift_ppm: i64) {
        self.base_mono_us = self.mono_us(at_us);
        self.since_us = at_us;
        self.rate = MILLION.saturating_add_signed(drift_ppm);
    }

    /// Simulates a reboot, after which the monotonic clock restarts at `mono_us`.
    pub fn reboot(&mut self, at_us: u64, mono_us: u64) {
        self.base_mono_us = mono_us;
        self.since_us = at_us;
    }

    /// Sets the error of the wall clock.
    pub fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    /// Returns whether the wall clock is beyond [`FAR_FUTURE_S`].
    pub fn is_far_ahead(&self, at_us: u64) -> bool {
        self.now(at_us).wall_ms / 1000 > FAR_FUTURE_S
    }

    pub fn mono_us(&self, at_us: u64) -> u64 {
        self.base_mono_us + (at_us - self.since_us) * self.rate / MILLION
    }

    pub fn now(&self, at_us: u64) -> Now {
        let wall_ms =
            WALL_START_MS + (at_us / 1000) as i64 + self.wall_offset_ms + self.region_offset_ms;
        Now {
            mono_us: self.mono_us(at_us),
            wall_ms: wall_ms.unsigned_abs(),
        }
    }

    /// Returns the earliest simulated time, not before `at_us`, at which the monotonic clock shows
    /// at least `mono_us`.
    pub fn when(&self, mono_us: u64, at_us: u64) -> u64 {
        let ahead = mono_us.saturating_sub(self.base_mono_us);
        (self.since_us + (ahead * MILLION).div_ceil(self.rate)).max(at_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_drifting_time_to_simulated_time() {
        for drift in [-50_000, -3, 0, 7, 50_000] {
            let mut clock = Clock::new(10, 5_000, drift);
            clock.drift(777, -drift);
            for mono in [6_000, 123_456, 99_999_999] {
                let at = clock.when(mono, 777);
                assert!(
                    clock.mono_us(at) >= mono && clock.mono_us(at - 1) < mono,
                    "drift {drift}, {mono}"
                );
            }
        }
    }

    #[test]
    fn wall_clock_jump_does_not_affect_monotonic_time() {
        let mut clock = Clock::new(0, 0, 0);
        let before = clock.now(5_000);
        clock.set_wall_offset(-2_000);
        let after = clock.now(5_000);
        assert_eq!(after.mono_us, before.mono_us);
        assert_eq!(after.wall_ms + 2_000, before.wall_ms);
    }
}
