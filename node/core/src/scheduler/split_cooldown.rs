//! Cooldowns between the load-based splits of a partition, computed from the leaders' reports.
//!
//! A load sample shows where the load was divided evenly, but not where it goes next. With
//! sequential writes, the newest partition gets all the load after any split. Such a split does not
//! help and cannot be undone, so both partitions inherit a cooldown that doubles with each
//! consecutive ineffective split.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::meta::MetaState;

/// The time from a split until its effect is evaluated, in microseconds.
const EVALUATE_AFTER_US: u64 = 4_000_000;
/// The longest cooldown, in microseconds: one day.
const COOLDOWN_MAX_US: u64 = 86_400_000_000;
/// A split was effective if each partition gets more than one in this many requests.
const PART_MIN: f64 = 8.0;

/// The progress of a split.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Split {
    /// The split was requested at this row, and the child does not exist yet.
    Requested(Bytes),
    /// The split created the child with this ID.
    Done(u64),
    /// The split needs no further evaluation.
    Evaluated,
}

#[derive(Clone, Debug)]
struct Cooldown {
    split: Split,
    until_us: u64,
    /// The length of the cooldown. The entry is kept for the same time after the cooldown ends.
    wait_us: u64,
    /// The number of consecutive splits that left all the load on one side.
    ineffective_splits: u32,
}

impl Cooldown {
    fn new(split: Split, ineffective_splits: u32, now_us: u64) -> Cooldown {
        let wait_us = match split {
            Split::Evaluated => EVALUATE_AFTER_US
                .saturating_mul(1 << ineffective_splits.min(32))
                .min(COOLDOWN_MAX_US),
            Split::Requested(_) | Split::Done(_) => EVALUATE_AFTER_US,
        };
        Cooldown {
            split,
            until_us: now_us + wait_us,
            wait_us,
            ineffective_splits,
        }
    }
}

/// The cooldowns of recently split partitions, by group ID.
#[derive(Debug, Default)]
pub struct SplitCooldowns {
    known: BTreeMap<u64, Cooldown>,
}

impl SplitCooldowns {
    /// Records that a partition is being split at row `at`.
    pub fn begin(&mut self, group: u64, at: Bytes, now_us: u64) {
        let ineffective_splits = self.ineffective_splits(group);
        let cooldown = Cooldown::new(Split::Requested(at), ineffective_splits, now_us);
        self.known.insert(group, cooldown);
    }

    /// Returns whether a partition is in its cooldown.
    pub fn is_cooling_down(&self, group: u64, now_us: u64) -> bool {
        let cooldown = self.known.get(&group);
        cooldown.is_some_and(|cooldown| now_us < cooldown.until_us)
    }

    /// Returns the number of consecutive ineffective splits of a partition.
    pub fn ineffective_splits(&self, group: u64) -> u32 {
        self.known
            .get(&group)
            .map_or(0, |cooldown| cooldown.ineffective_splits)
    }

    /// Evaluates recent splits and expires old cooldowns. `load` returns a partition's load, if it
    /// is known.
    pub fn update(&mut self, state: &MetaState, load: impl Fn(u64) -> Option<f64>, now_us: u64) {
        for cooldown in self.known.values_mut() {
            // The split was rejected, or its effect was never reported. Allow the next split
            // immediately, but keep the count of ineffective ones.
            let is_over = now_us >= cooldown.until_us + cooldown.wait_us;
            if is_over && cooldown.ineffective_splits > 0 && cooldown.split != Split::Evaluated {
                *cooldown = Cooldown::new(Split::Evaluated, cooldown.ineffective_splits, now_us);
                cooldown.until_us = now_us;
            }
        }
        self.known.retain(|id, cooldown| {
            state.groups.contains_key(id) && now_us < cooldown.until_us + cooldown.wait_us
        });
        self.find_children(state, now_us);
        let due = self
            .known
            .iter()
            .filter_map(|(id, cooldown)| match cooldown.split {
                Split::Done(other) if now_us >= cooldown.until_us => {
                    Some((*id, other, cooldown.ineffective_splits))
                }
                _ => None,
            });
        for (parent, child, ineffective_splits) in due.collect::<Vec<_>>() {
            let (Some(left), Some(right)) = (load(parent), load(child)) else {
                continue;
            };
            for part in [parent, child] {
                // If the load has stopped, the effect is unknown, so the next split also waits.
                if left.min(right) * PART_MIN > left + right {
                    self.known.remove(&part);
                } else {
                    let cooldown = Cooldown::new(Split::Evaluated, ineffective_splits + 1, now_us);
                    self.known.insert(part, cooldown);
                }
            }
        }
    }

    /// Finds the children of requested splits. A child starts at the split row.
    fn find_children(&mut self, state: &MetaState, now_us: u64) {
        let requested = self
            .known
            .iter()
            .filter_map(|(id, cooldown)| match &cooldown.split {
                Split::Requested(at) => Some((at.clone(), *id)),
                Split::Done(_) | Split::Evaluated => None,
            });
        let requested: BTreeMap<Bytes, u64> = requested.collect();
        if requested.is_empty() {
            return;
        }
        for child in state.groups.values() {
            let Some(parent) = requested.get(&child.start) else {
                continue;
            };
            let ineffective_splits = self.ineffective_splits(*parent);
            let done = Cooldown::new(Split::Done(child.id), ineffective_splits, now_us);
            self.known.insert(*parent, done);
            // The child shares its parent's cooldown and is evaluated with it.
            let held = Cooldown {
                wait_us: EVALUATE_AFTER_US,
                until_us: now_us + EVALUATE_AFTER_US,
                split: Split::Evaluated,
                ineffective_splits,
            };
            self.known.insert(child.id, held);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::GroupRecord;

    const SECOND: u64 = 1_000_000;

    /// Splits the hottest partition as often as the cooldowns allow, and returns the number of
    /// splits. `keeps` is the fraction of the load that stays with the parent.
    fn splits(seconds: u64, keeps: f64) -> usize {
        let mut state = MetaState::default();
        let group = |id: u64| GroupRecord {
            id,
            start: Bytes::copy_from_slice(&id.to_be_bytes()),
            ..Default::default()
        };
        state.groups.insert(1, group(1));
        let mut loads = BTreeMap::from([(1, 1000.0)]);
        let mut cooldowns = SplitCooldowns::default();
        for now_us in (0..seconds * SECOND).step_by(SECOND as usize / 2) {
            cooldowns.update(&state, |id| loads.get(&id).copied(), now_us);
            let hottest = loads.iter().max_by(|a, b| a.1.total_cmp(b.1));
            let (hot, load) = hottest.map(|(id, load)| (*id, *load)).unwrap();
            if cooldowns.is_cooling_down(hot, now_us) || load < 100.0 {
                continue;
            }
            let child = group(state.groups.len() as u64 + 1);
            cooldowns.begin(hot, child.start.clone(), now_us);
            loads.insert(hot, load * keeps);
            loads.insert(child.id, load * (1.0 - keeps));
            state.groups.insert(child.id, child);
        }
        assert!(cooldowns.known.len() <= state.groups.len());
        state.groups.len() - 1
    }

    #[test]
    fn ineffective_splits_back_off() {
        for keeps in [0.0, 1.0] {
            let (hour, week) = (splits(3600, keeps), splits(7 * 86_400, keeps));
            assert!((3..=10).contains(&hour), "{hour} in an hour");
            assert!(week <= 21, "{week} in a week");
        }
    }

    #[test]
    fn effective_splits_do_not_back_off() {
        let splits = splits(60, 0.5);
        assert!((15..=16).contains(&splits), "{splits}");
    }

    #[test]
    fn backoff_resets_after_idle_period() {
        let (mut cooldowns, mut state) = (SplitCooldowns::default(), MetaState::default());
        for id in [1, 2] {
            let start = Bytes::copy_from_slice(&[id as u8]);
            let group = GroupRecord {
                id,
                start,
                ..Default::default()
            };
            state.groups.insert(id, group);
        }
        cooldowns.begin(1, Bytes::from_static(&[2]), 0);
        let load = |id| Some(if id == 2 { 900.0 } else { 0.0 });
        for second in 0..10 {
            cooldowns.update(&state, load, second * SECOND);
        }
        assert_eq!(
            (
                cooldowns.ineffective_splits(1),
                cooldowns.ineffective_splits(2)
            ),
            (1, 1)
        );
        assert!(cooldowns.is_cooling_down(2, 10 * SECOND));
        cooldowns.update(&state, load, 60 * SECOND);
        assert_eq!(cooldowns.ineffective_splits(2), 0);
    }

    #[test]
    fn rejected_split_keeps_backoff_count() {
        let (mut cooldowns, mut state) = (SplitCooldowns::default(), MetaState::default());
        state.groups.insert(1, GroupRecord::default());
        let before = Cooldown::new(Split::Evaluated, 5, 0);
        let requested_us = before.until_us;
        cooldowns.known.insert(1, before);
        cooldowns.begin(1, Bytes::from_static(b"m"), requested_us);
        for second in 0..20 {
            cooldowns.update(&state, |_| None, requested_us + second * SECOND);
        }
        assert_eq!(cooldowns.ineffective_splits(1), 5);
        assert!(!cooldowns.is_cooling_down(1, requested_us + 20 * SECOND));
    }
}
