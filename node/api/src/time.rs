//! Timestamps of item versions and changes.

/// A hybrid logical clock (HLC) timestamp: wall clock milliseconds in the upper 48 bits and a
/// counter in the lower 16 (Kulkarni et al., 2014).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HlcTimestamp(pub u64);

impl HlcTimestamp {
    pub fn from_wall(wall_ms: u64) -> HlcTimestamp {
        HlcTimestamp(wall_ms << 16)
    }

    pub fn wall_ms(self) -> u64 {
        self.0 >> 16
    }

    /// Returns the timestamp that is `ms` milliseconds later, or the greatest one.
    pub fn plus_ms(self, ms: u64) -> HlcTimestamp {
        HlcTimestamp(self.0.saturating_add(ms.saturating_mul(1 << 16)))
    }

    /// Returns the smallest timestamp that is greater than `self` and not behind the wall clock.
    pub fn successor(self, wall_ms: u64) -> HlcTimestamp {
        HlcTimestamp((self.0 + 1).max(wall_ms << 16))
    }

    /// Advances the timestamp for `us` elapsed microseconds, more slowly than real time so that a
    /// wall clock that is behind can catch up.
    pub fn advanced_by(self, us: u64) -> HlcTimestamp {
        HlcTimestamp(
            self.0
                .saturating_add(us.saturating_mul(CATCH_UP_UNITS_PER_US)),
        )
    }
}

/// HLC units per microsecond while the HLC is ahead of the wall clock. This is about three quarters
/// of the real-time rate of 65.536.
const CATCH_UP_UNITS_PER_US: u64 = 49;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_increase_when_the_wall_clock_does_not() {
        let first = HlcTimestamp::default().successor(1000);
        assert_eq!(first, HlcTimestamp::from_wall(1000));
        let second = first.successor(1000);
        assert!(second > first && second.wall_ms() == 1000);
        assert!(second.successor(10) > second);
        assert_eq!(second.successor(2000).wall_ms(), 2000);
    }
}
