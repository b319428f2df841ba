//! The work that an engine has yet to do in the background, and the pressure that it puts on
//! writes.
//!
//! An engine that falls too far behind stalls its writers. That would block the reactors and their
//! heartbeats, so the node sheds writes before that. CockroachDB's admission control uses the same
//! signal, the depth of level 0.

use std::ops::Range;

use crate::time::Now;

/// For each measure: the values at which throttling begins, and at which it is complete.
pub const LEVEL0_DEPTH: Range<u64> = 20..32;
const COMPACTION_BYTES: Range<u64> = 64 << 30..128 << 30;
/// The end is the size of the ballast.
const MEMTABLE_PERCENT: Range<u64> = 150..200;
/// Writes are throttled during the first part of each period of this length, in ms.
const PERIOD_MS: u64 = 100;

/// How far an engine's flushes and compactions are behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineBacklog {
    /// The most files in level 0 that cover one key. Below [`LEVEL0_DEPTH`], this may be an upper
    /// bound.
    pub level0_depth: u64,
    /// The bytes that compactions must rewrite until all levels have their target sizes.
    pub compaction_bytes: u64,
    /// The size of the unflushed memtables, in percent of their budget.
    pub memtable_percent: u64,
}

impl EngineBacklog {
    /// Returns the pressure of the measure that is furthest behind.
    pub fn pressure(self) -> Pressure {
        let percent = |value: u64, range: Range<u64>| {
            value.saturating_sub(range.start).saturating_mul(100) / (range.end - range.start)
        };
        let highest = percent(self.level0_depth, LEVEL0_DEPTH)
            .max(percent(self.compaction_bytes, COMPACTION_BYTES))
            .max(percent(self.memtable_percent, MEMTABLE_PERCENT));
        Pressure(u32::try_from(highest).unwrap_or(u32::MAX))
    }
}

/// The share of writes that an engine's backlog throttles, in percent. It can exceed 100.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pressure(pub u32);

impl Pressure {
    pub const NONE: Pressure = Pressure(0);
    pub const FULL: Pressure = Pressure(100);
    /// Above [`Self::FULL`], so that the writes in flight still commit if all replicas are behind.
    const REJECTS_ENTRIES: Pressure = Pressure(125);

    /// Whether a write that arrives now is throttled.
    ///
    /// This depends on the time and not on chance. Clients therefore gain nothing by retrying
    /// faster, and the writes of one transaction usually get the same response.
    pub fn throttles(self, now: Now) -> bool {
        now.wall_ms % PERIOD_MS * 100 < u64::from(self.0) * PERIOD_MS
    }

    /// Whether the node's replicas take no more data from other nodes.
    pub fn rejects_entries(self) -> bool {
        self >= Pressure::REJECTS_ENTRIES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_follows_the_measure_that_is_furthest_behind() {
        for (level0_depth, gib, memtable_percent, expected) in [
            (20, 64, 150, 0),
            (26, 0, 0, 50),
            (26, 112, 0, 75),
            (26, 112, 200, 100),
            (35, 0, 0, 125),
            (u64::MAX, 0, 0, u32::MAX),
        ] {
            let backlog = EngineBacklog {
                level0_depth,
                compaction_bytes: gib << 30,
                memtable_percent,
            };
            assert_eq!(backlog.pressure(), Pressure(expected), "{backlog:?}");
        }
    }

    #[test]
    fn throttles_its_share_of_the_time_before_it_rejects_entries() {
        let throttled_ms = |percent| {
            let at = |wall_ms| Now {
                mono_us: 0,
                wall_ms,
            };
            let throttled = (0..1000).filter(|ms| Pressure(percent).throttles(at(*ms)));
            throttled.count()
        };
        assert_eq!([0, 25, 100, 200].map(throttled_ms), [0, 250, 1000, 1000]);
        assert!(!Pressure::FULL.rejects_entries() && Pressure(125).rejects_entries());
    }
}
