//! The gateway's estimates of partitions' HLCs, for those that differ from the local wall clock.
//!
//! A request's deadline is a timestamp of the partition's HLC. If the local clock is wrong, or a
//! clock was set back after a write to the partition, deadlines would already have passed, or would
//! keep ids in the dedup table for hours. The leader rejects such requests and reports its time.

use std::collections::BTreeMap;

use crate::ids::GroupId;
use crate::time::{HlcTimestamp, Now};

/// The maximum number of cached partitions. Evicting one costs one more rejected request.
const GROUPS_MAX: usize = 4096;
/// A partition that is behind the wall clock by less than this counts as in sync, in ms.
const BEHIND_MS: u64 = 1000;

#[derive(Debug)]
struct ReportedTime {
    time: HlcTimestamp,
    /// When the time was reported, in monotonic µs.
    at_us: u64,
    /// Whether the partition was far behind the local wall clock, which must then be ignored.
    is_behind: bool,
}

#[derive(Debug, Default)]
pub(super) struct PartitionClocks {
    by_group: BTreeMap<GroupId, ReportedTime>,
}

impl PartitionClocks {
    /// Estimates a partition's HLC. The actual value may be later.
    pub fn of(&self, group: GroupId, now: Now) -> HlcTimestamp {
        let wall = HlcTimestamp::from_wall(now.wall_ms);
        let Some(reported) = self.by_group.get(&group) else {
            return wall;
        };
        let time = reported
            .time
            .advanced_by(now.mono_us.saturating_sub(reported.at_us));
        if reported.is_behind {
            time
        } else {
            time.max(wall)
        }
    }

    /// Records the time that a partition's leader has reported.
    pub fn learn(&mut self, group: GroupId, time: HlcTimestamp, now: Now) {
        self.by_group.remove(&group);
        let is_behind = time.wall_ms() + BEHIND_MS < now.wall_ms;
        let is_right = !is_behind && time <= HlcTimestamp::from_wall(now.wall_ms);
        if is_right {
            return;
        }
        if self.by_group.len() >= GROUPS_MAX {
            self.by_group.pop_first();
        }
        let reported = ReportedTime {
            time,
            at_us: now.mono_us,
            is_behind,
        };
        self.by_group.insert(group, reported);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(4);

    fn at(mono_us: u64, wall_ms: u64) -> Now {
        Now { mono_us, wall_ms }
    }

    #[test]
    fn tracks_partition_ahead_until_wall_clock_catches_up() {
        let mut times = PartitionClocks::default();
        assert_eq!(times.of(GROUP, at(0, 7)), HlcTimestamp::from_wall(7));
        times.learn(GROUP, HlcTimestamp::from_wall(90_000), at(0, 7));
        assert_eq!(times.of(GROUP, at(0, 8)), HlcTimestamp::from_wall(90_000));
        assert_eq!(times.of(GroupId(5), at(0, 8)), HlcTimestamp::from_wall(8));
        let later = times.of(GROUP, at(4_000_000, 4_007)).wall_ms();
        assert!((92_000..94_000).contains(&later), "{later}");
        let caught_up = times.of(GROUP, at(1_000_000_000, 1_000_007));
        assert_eq!(caught_up, HlcTimestamp::from_wall(1_000_007));
    }

    #[test]
    fn tracks_partition_behind_until_next_report() {
        let mut times = PartitionClocks::default();
        times.learn(GROUP, HlcTimestamp::from_wall(90_000), at(0, 4_000_000));
        assert_eq!(
            times.of(GROUP, at(0, 4_000_000)),
            HlcTimestamp::from_wall(90_000)
        );
        times.learn(
            GROUP,
            HlcTimestamp::from_wall(91_000),
            at(1_000_000, 91_010),
        );
        assert_eq!(
            times.of(GROUP, at(0, 91_020)),
            HlcTimestamp::from_wall(91_020)
        );
    }

    #[test]
    fn the_number_of_partitions_is_bounded() {
        let mut times = PartitionClocks::default();
        for group in 0..2 * GROUPS_MAX as u64 {
            times.learn(
                GroupId(group),
                HlcTimestamp::from_wall(90_000),
                Now::default(),
            );
        }
        assert_eq!(times.by_group.len(), GROUPS_MAX);
    }
}
