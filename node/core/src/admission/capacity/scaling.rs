//! Auto scaling of provisioned units by target tracking, with the delays of DynamoDB's auto scaling
//! (DynamoDB Developer Guide, "Managing throughput capacity automatically").
//!
//! The demand includes throttled requests, so a throttled table does not hide how much it needs.
//! Retries inflate that demand, which is why one step at most doubles the units.

use std::collections::{BTreeMap, VecDeque};

use super::ledger::{ClosedMinute, MeterId};
use super::limits::BURST_SECONDS;
use crate::api::capacity::Direction;
use crate::meta::MetaState;
use crate::meta::records::{ScalingPolicy, TableState};
use crate::meta::wire::UnitsChange;

/// The minutes for which the demand must be too high before the units are raised.
const RAISE_MINUTES: usize = 2;
/// The minutes for which the demand must be too low before the units are lowered.
const LOWER_MINUTES: usize = 15;
/// The units are lowered only if they fall to this fraction or less, so that noise changes nothing.
const LOWER_TO_AT_MOST: f64 = 0.8;
/// A minute that a leader has seen for less than this many seconds is ignored.
const SECONDS_MIN: f64 = 30.0;

/// The demand of the last minutes in units per second, oldest first.
#[derive(Debug, Default)]
struct Tracker(VecDeque<f64>);

impl Tracker {
    /// Adds a minute's demand, and returns the units for the next minute.
    fn next_units(&mut self, policy: &ScalingPolicy, units: u64, demand: f64) -> u64 {
        if self.0.len() == LOWER_MINUTES {
            self.0.pop_front();
        }
        self.0.push_back(demand);
        let needed = || self.0.iter().rev().map(|d| units_for(policy, *d));
        let raised = needed().take(RAISE_MINUTES).min().unwrap_or(0);
        let lowered = needed().max().unwrap_or(0);
        let next = if self.0.len() >= RAISE_MINUTES && raised > units {
            units_for(policy, demand).min(units.saturating_mul(2))
        } else if self.0.len() == LOWER_MINUTES
            && (lowered as f64 <= units as f64 * LOWER_TO_AT_MOST || lowered == policy.min)
        {
            lowered
        } else {
            units
        };
        policy.bound(next)
    }
}

/// The units at which `demand` is the target utilization.
fn units_for(policy: &ScalingPolicy, demand: f64) -> u64 {
    let units = demand * 100.0 / f64::from(policy.target_percent.max(1));
    policy.bound(units.ceil() as u64)
}

/// The auto scaler of one metadata leader. A new leader starts without history, which only delays
/// its first change.
#[derive(Debug, Default)]
pub struct AutoScaler(BTreeMap<MeterId, Tracker>);

impl AutoScaler {
    /// Returns the changes that are due after `minute`. A table's policy also covers its global
    /// indexes.
    pub fn on_minute(&mut self, state: &MetaState, minute: &ClosedMinute) -> Vec<UnitsChange> {
        if minute.seconds < SECONDS_MIN {
            return Vec::new();
        }
        let (mut old, mut changes) = (std::mem::take(&mut self.0), Vec::new());
        for table in state.tables.values() {
            let Some(scaling) = table.auto_scaling.filter(|_| table.is_provisioned()) else {
                continue;
            };
            let indexes = table.indexes.iter().filter(|index| {
                !index.local && index.vector.is_none() && index.state() == TableState::Active
            });
            let indexes = indexes.map(|index| (index.id, [index.read_units, index.write_units]));
            let own = (table.id, [table.read_units, table.write_units]);
            for (keyspace, units) in std::iter::once(own).chain(indexes) {
                for (direction, from) in Direction::ALL.into_iter().zip(units) {
                    let Some(policy) = scaling.policy(direction) else {
                        continue;
                    };
                    let id = (keyspace, direction);
                    let demand = minute.usage.get(&id).map_or(0.0, |usage| usage.demand());
                    let mut tracker = old.remove(&id).unwrap_or_default();
                    let to = tracker.next_units(&policy, from, demand / minute.seconds);
                    self.0.insert(id, tracker);
                    changes.extend((to != from).then_some(UnitsChange {
                        keyspace,
                        direction: direction as i32,
                        from,
                        to,
                    }));
                }
            }
        }
        changes
    }
}

/// What a history of demand would have needed with provisioned capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Replay {
    /// The provisioned units, summed over time in hours.
    pub unit_hours: f64,
    /// The units that would have been throttled. Peaks within a minute are not visible.
    pub throttled_units: f64,
}

/// Replays `demand`, the units of consecutive minutes, against a token bucket whose rate follows
/// `policy`. A policy whose minimum is its maximum stands for fixed units.
pub fn replay(policy: &ScalingPolicy, demand: &[f64]) -> Replay {
    let (mut tracker, mut replay) = (Tracker::default(), Replay::default());
    let mut units = units_for(policy, demand.first().map_or(0.0, |first| first / 60.0));
    let mut level = units as f64 * BURST_SECONDS;
    for &demand in demand {
        let rate = units as f64;
        level += rate * 60.0 - demand;
        replay.throttled_units += (-level).max(0.0);
        replay.unit_hours += rate / 60.0;
        level = level.clamp(0.0, rate * BURST_SECONDS);
        units = tracker.next_units(policy, units, demand / 60.0);
    }
    replay
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: ScalingPolicy = ScalingPolicy {
        min: 5,
        max: 1000,
        target_percent: 50,
    };

    /// Returns the units after each minute of `demand`.
    fn track(mut units: u64, demand: &[f64]) -> Vec<u64> {
        let mut tracker = Tracker::default();
        let next = |demand: &f64| {
            units = tracker.next_units(&POLICY, units, *demand);
            units
        };
        demand.iter().map(next).collect()
    }

    #[test]
    fn raises_after_two_minutes_and_at_most_doubles() {
        assert_eq!(track(10, &[30.0; 5]), [10, 20, 40, 60, 60]);
        assert_eq!(track(10, &[30.0, 1.0, 30.0, 1.0]), [10; 4]);
        assert_eq!(track(800, &[9000.0; 3]), [800, 1000, 1000]);
    }

    #[test]
    fn lowers_after_fifteen_minutes_to_what_all_of_them_needed() {
        let mut demand = [10.0; 16];
        demand[3] = 20.0;
        assert_eq!(track(100, &demand)[13..], [100, 40, 40]);
        assert_eq!(track(100, &[45.0; 30]), [100; 30]);
        assert_eq!(track(6, &[0.0; 15])[13..], [6, 5]);
    }

    #[test]
    fn moves_into_its_bounds_at_once() {
        assert_eq!(track(1, &[0.0]), [5]);
        assert_eq!(track(5000, &[0.0]), [1000]);
    }

    #[test]
    fn a_replay_throttles_what_exceeds_the_rate_and_the_burst() {
        let fixed = ScalingPolicy {
            min: 10,
            max: 10,
            ..POLICY
        };
        let replayed = replay(&fixed, &[600.0, 5000.0, 700.0, 0.0, 0.0, 1800.0]);
        assert_eq!(replayed.throttled_units, 1400.0 + 100.0);
        assert!((replayed.unit_hours - 1.0).abs() < 1e-9);

        let day: Vec<f64> = (0..1440).map(|at| [600.0, 6000.0][at / 720]).collect();
        let scaled = replay(&POLICY, &day);
        assert!((2500.0..2640.0).contains(&scaled.unit_hours), "{scaled:?}");
        assert!(scaled.throttled_units < 10_000.0, "{scaled:?}");
    }
}
