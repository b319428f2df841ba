//! Estimates the progress of index builds from the reports of partition leaders.
//!
//! The estimates are kept in memory. A new metadata leader computes them again within seconds.

use std::collections::{BTreeMap, VecDeque};

use crate::meta::MetaState;
use crate::scheduler::reports::Reports;

const SAMPLE_EVERY_US: u64 = 1_000_000;
/// The rate of a build is the average over this many samples.
const SAMPLES_MAX: usize = 60;

/// The progress of a global index that is being built.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexBuild {
    pub account: String,
    pub table: String,
    pub index: String,
    /// The estimated fraction of the table that has been indexed, from 0 to 1.
    pub done: f64,
    /// The time left at the recent rate, or `None` if the build has made no recent progress.
    pub seconds_left: Option<u64>,
}

/// Recent samples of every index build.
#[derive(Debug, Default)]
pub struct Builds {
    /// Pairs of monotonic microseconds and fraction done, oldest first, by index id.
    samples: BTreeMap<u64, VecDeque<(u64, f64)>>,
    sampled_at_us: u64,
}

impl Builds {
    /// Takes a sample of every build if one is due, and forgets the builds that have ended.
    pub fn update(&mut self, state: &MetaState, reports: &Reports, now_us: u64) {
        if now_us < self.sampled_at_us + SAMPLE_EVERY_US {
            return;
        }
        self.sampled_at_us = now_us;
        let mut previous = std::mem::take(&mut self.samples);
        for table in state.tables.values() {
            for index in table.indexes.iter().filter(|index| index.is_building()) {
                let mut samples = previous.remove(&index.id).unwrap_or_default();
                // While a partition has no leader, the build appears to stand still.
                let done = fraction_done(state, reports, table.id, index.id, now_us);
                let done = done.or(samples.back().map(|(_, done)| *done));
                if samples.len() == SAMPLES_MAX {
                    samples.pop_front();
                }
                samples.extend(done.map(|done| (now_us, done)));
                self.samples.insert(index.id, samples);
            }
        }
    }

    /// The builds for which every partition has reported at least once.
    pub fn list(&self, state: &MetaState) -> Vec<IndexBuild> {
        if self.samples.is_empty() {
            return Vec::new();
        }
        let tables = state.tables.values();
        let indexes = tables.flat_map(|table| table.indexes.iter().map(move |i| (table, i)));
        let building = indexes.filter(|(_, index)| index.is_building());
        let builds = building.filter_map(|(table, index)| {
            let samples = self.samples.get(&index.id)?;
            let (&(first_us, first), &(last_us, done)) = (samples.front()?, samples.back()?);
            let seconds = (last_us - first_us) as f64 / 1e6;
            let seconds_left = (done > first).then(|| (1.0 - done) * seconds / (done - first));
            Some(IndexBuild {
                account: table.account.clone(),
                table: table.name.clone(),
                index: index.name.clone(),
                done,
                seconds_left: seconds_left.map(|seconds| seconds.ceil() as u64),
            })
        });
        builds.collect()
    }
}

/// The mean progress of a table's partitions, weighted by their sizes once all are measured.
/// Returns `None` if a partition has no recent report for its current range.
fn fraction_done(
    state: &MetaState,
    reports: &Reports,
    table: u64,
    index: u64,
    now_us: u64,
) -> Option<f64> {
    let current = state.groups_of(table).map(|group| {
        let (_, report) = reports.fresh(group.id, now_us)?;
        (report.range_version == group.range_version).then_some(report)
    });
    let current: Vec<_> = current.collect::<Option<_>>()?;
    let is_measured = current.iter().all(|report| report.measured);
    let (mut done, mut total) = (0.0, 0.0);
    for report in current {
        let weight = if is_measured { report.bytes.max(1) } else { 1 } as f64;
        let backfill = report.backfills.iter().find(|b| b.index == index);
        done += weight * backfill.map_or(0.0, |b| (f64::from(b.done_ppm) / 1e6).min(1.0));
        total += weight;
    }
    (total > 0.0).then(|| done / total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::{GroupRecord, Index, Table, TableState};
    use crate::meta::wire::{BackfillReport, GroupReport, NodeReport};

    #[test]
    fn progress_is_weighted_by_size_and_a_stalled_build_has_no_estimate() {
        let mut state = MetaState::default();
        let index = Index {
            id: 9,
            backfilling: true,
            state: TableState::Creating as i32,
            ..Default::default()
        };
        let table = Table {
            id: 1,
            indexes: vec![index],
            ..Default::default()
        };
        state.tables.insert(1, table);
        for id in [2, 3] {
            let group = GroupRecord {
                id,
                table: 1,
                ..Default::default()
            };
            state.groups.insert(id, group);
        }
        let (mut builds, mut reports) = (Builds::default(), Reports::default());
        let mut at = |second: u64, progress: &[(u64, u64, u32)]| {
            let groups = progress
                .iter()
                .map(|&(group, bytes, done_ppm)| GroupReport {
                    group,
                    bytes,
                    measured: true,
                    backfills: vec![BackfillReport { index: 9, done_ppm }],
                    ..Default::default()
                });
            let report = NodeReport {
                groups: groups.collect(),
                ..Default::default()
            };
            reports.record(report, &state, second * 1_000_000);
            builds.update(&state, &reports, second * 1_000_000);
            let build = builds.list(&state).pop();
            build.map(|build| (build.done, build.seconds_left))
        };
        assert_eq!(at(1, &[(2, 100, 0)]), None);
        assert_eq!(at(2, &[(3, 300, 0)]), Some((0.0, None)));
        let small_one_done = [(2, 100, u32::MAX), (3, 300, 0)];
        assert_eq!(at(12, &small_one_done), Some((0.25, Some(30))));
        assert_eq!(at(22, &[]), Some((0.25, Some(60))));
        let stalled = (23..100).map(|second| at(second, &[])).collect::<Vec<_>>();
        assert_eq!(stalled.last(), Some(&Some((0.25, None))));
    }
}
