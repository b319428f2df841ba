//! Time types and timing constants. The core never reads a clock: each step receives the time.

pub use kv_api::time::HlcTimestamp;

/// The time of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// A monotonic clock in µs that keeps running while the machine is suspended. Leases depend on
    /// it.
    pub mono_us: u64,
    /// The time in ms since the Unix epoch. It may jump. The runtime supplies the wall clock, and a
    /// reactor replaces that with the [cluster time](crate::clock) before any component sees it.
    pub wall_ms: u64,
}

/// The interval between ticks, in monotonic µs. Missed ticks are skipped.
pub const TICK_US: u64 = 100_000;
/// The minimum election timeout, in ticks. For this long after a message from its leader, a
/// follower neither campaigns nor grants votes.
pub const ELECTION_TICKS: usize = 10;
/// Election timeouts are drawn from `ELECTION_TICKS..ELECTION_TICKS_MAX`.
pub const ELECTION_TICKS_MAX: usize = 16;
/// Ticks between a leader's heartbeats.
pub const HEARTBEAT_TICKS: usize = 4;
/// The maximum drift between two clocks over an election timeout, in µs. At 10%, it is far above
/// the drift of real clocks.
pub const DRIFT_US: u64 = TICK_US * ELECTION_TICKS as u64 / 10;
/// The duration of a leader lease, in µs, counted from when a heartbeat was sent. It is the minimum
/// election timeout less the drift and one tick, because the follower's first tick may come
/// immediately after the heartbeat.
pub const LEASE_US: u64 = TICK_US * (ELECTION_TICKS as u64 - 1) - DRIFT_US;
/// A replica may serve eventually consistent reads for this long after it last had all committed
/// entries, in µs.
pub const STALENESS_MAX_US: u64 = 5_000_000;

/// The hybrid logical clock from which a partition's leader takes timestamps.
///
/// Deadlines are HLC timestamps, so this clock must never stop. If it did, no deadline would expire
/// after the wall clock was set back, until the wall clock caught up. In that period it follows the
/// monotonic clock at a reduced rate.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hlc {
    last: HlcTimestamp,
    /// The time at which `last` was set, in monotonic µs.
    at_us: u64,
}

impl Hlc {
    /// Advances the clock to `applied` if that is later, which happens if another leader issued it.
    pub fn observe(&mut self, applied: HlcTimestamp, now: Now) {
        if applied > self.last {
            (self.last, self.at_us) = (applied, now.mono_us);
        }
    }

    /// Returns a timestamp that is greater than `applied` and all earlier results, and not behind
    /// the wall clock.
    pub fn tick(&mut self, applied: HlcTimestamp, now: Now) -> HlcTimestamp {
        self.observe(applied, now);
        let passed = now.mono_us.saturating_sub(self.at_us);
        self.last = self.last.advanced_by(passed).successor(now.wall_ms);
        self.at_us = now.mono_us;
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_advances_slowly_while_ahead_of_the_wall_clock() {
        const HOUR_MS: u64 = 3_600_000;
        let mut clock = Hlc::default();
        let mut at = |mono_ms: u64, wall_ms: u64| {
            let mono_us = mono_ms * 1000;
            clock.tick(HlcTimestamp::from_wall(HOUR_MS), Now { mono_us, wall_ms })
        };
        let first = at(0, 0);
        // The clock advances even if very little time passes between calls.
        let mut last = first;
        for mono_ms in 1..=10_000 {
            let next = at(mono_ms, mono_ms);
            assert!(next > last);
            last = next;
        }
        let passed = last.wall_ms() - first.wall_ms();
        assert!((7_000..8_000).contains(&passed), "{passed} ms of 10 000");
        assert_eq!(at(5 * HOUR_MS, 5 * HOUR_MS).wall_ms(), 5 * HOUR_MS);
    }

    #[test]
    fn lease_ends_before_the_election_timeout() {
        const { assert!(LEASE_US + DRIFT_US < TICK_US * ELECTION_TICKS as u64) };
    }
}
