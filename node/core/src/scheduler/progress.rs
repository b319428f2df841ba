//! Tracks the bytes that replica moves have sent, as reported by the group leaders.

use std::collections::BTreeMap;

use super::reports::Reports;
use crate::meta::MetaState;

/// The time constant of the rate's moving average, in microseconds.
const DECAY_US: u64 = 5_000_000;

/// The progress of replica moves since the last time that none were pending. The metadata leader
/// keeps it in memory.
#[derive(Debug, Default)]
pub struct Progress {
    /// For each group, its leader's term and the bytes that this leader has reported.
    known: BTreeMap<u64, (u64, u64)>,
    at_us: u64,
    /// The total number of bytes sent.
    pub done: u64,
    /// The moving average of the rate, in bytes per second.
    pub rate: f64,
}

impl Progress {
    /// Resets the totals, because no moves are pending.
    pub fn reset(&mut self) {
        (self.done, self.rate) = (0, 0.0);
    }

    /// Adds the bytes that the leaders have reported since the last call.
    pub fn update(&mut self, state: &MetaState, reports: &Reports, now_us: u64) {
        self.known.retain(|id, _| state.groups.contains_key(id));
        let mut gained = 0;
        for id in state.groups.keys() {
            let Some((_, report)) = reports.fresh(*id, now_us) else {
                continue;
            };
            let (term, moved) = (report.term, report.moved_bytes);
            // Most groups have never moved, and need no entry.
            if moved == 0 {
                self.known.remove(id);
                continue;
            }
            match self.known.insert(*id, (term, moved)) {
                Some((known, before)) if known == term => gained += moved.saturating_sub(before),
                // A new leader counts from zero.
                _ => gained += moved,
            }
        }
        self.done += gained;
        let elapsed_us = now_us.saturating_sub(std::mem::replace(&mut self.at_us, now_us));
        if elapsed_us > 0 {
            let weight = elapsed_us as f64 / (elapsed_us + DECAY_US) as f64;
            self.rate += (gained as f64 * 1e6 / elapsed_us as f64 - self.rate) * weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::GroupRecord;
    use crate::meta::wire::{GroupReport, NodeReport};

    #[test]
    fn counts_each_leaders_bytes_once() {
        let mut state = MetaState::default();
        let group = GroupRecord {
            id: 7,
            ..Default::default()
        };
        state.groups.insert(7, group);
        let (mut reports, mut progress) = (Reports::default(), Progress::default());
        for (second, (term, moved_bytes)) in [(1, 0), (1, 500), (1, 500), (2, 300), (2, 900)]
            .into_iter()
            .enumerate()
        {
            let now_us = (second as u64 + 1) * 1_000_000;
            let report = GroupReport {
                group: 7,
                term,
                moved_bytes,
                ..Default::default()
            };
            let report = NodeReport {
                groups: vec![report],
                ..Default::default()
            };
            reports.record(report, &state, now_us);
            progress.update(&state, &reports, now_us);
        }
        assert_eq!(progress.done, 1400);
        assert!(progress.rate > 100.0, "{}", progress.rate);
        progress.reset();
        assert_eq!(progress.done, 0);
    }
}
