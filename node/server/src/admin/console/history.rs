//! The history of the load on key ranges, which the metadata leader keeps in memory.
//!
//! Partitions never merge, and a split leaves the first key with the parent. The ID of a partition
//! therefore names the key at which it starts for as long as its table exists. A range is stored as
//! two such IDs, so its size does not depend on the length of the keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use kv_core::ids::GroupId;
use kv_core::meta::View;
use kv_core::meta::records::GroupRecord;
use kv_core::meta::wire::Heat;

use super::short_key;

/// The length of a step in ms, and the number of steps: an hour, and a day.
const FINE: (u64, usize) = (10_000, 360);
const COARSE: (u64, usize) = (300_000, 288);
const CELLS_MAX: usize = 256;
const KEYS_MAX: usize = 10;
const SPLITS_MAX: usize = 64;
/// As the end of a range, the end of its table or index. No partition has this ID.
pub(super) const KEYSPACE_END: u64 = 0;

/// Reads, writes and bytes per second.
pub(super) type Load = [f32; 3];

fn add(sum: &mut Load, load: Load, weight: f32) {
    for (sum, value) in sum.iter_mut().zip(load) {
        *sum += value * weight;
    }
}

fn requests(load: &Load) -> f32 {
    load[0] + load[1]
}

/// The mean load of a key range during one step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Cell {
    /// The partition at whose first key the range starts.
    pub(super) start: u64,
    /// The partition at whose first key the range ends, or [`KEYSPACE_END`].
    pub(super) end: u64,
    pub(super) load: Load,
}

/// The mean request rate of one key during one step.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct HotKey {
    pub(super) keyspace: u64,
    pub(super) key: String,
    pub(super) rate: f32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Step {
    /// The start of the step, as Unix time.
    pub(super) time_ms: u64,
    /// Ranges without requests are omitted.
    pub(super) cells: Box<[Cell]>,
    pub(super) keys: Box<[HotKey]>,
    /// The partitions that splits have created during the step.
    pub(super) splits: Box<[u64]>,
}

/// The sums of the samples of a step that has not ended.
#[derive(Debug, Default)]
struct OpenStep {
    time_ms: u64,
    samples: u32,
    /// By the start and the end of a range.
    loads: BTreeMap<(u64, u64), Load>,
    /// By keyspace and key.
    keys: BTreeMap<(u64, String), f32>,
    splits: Vec<u64>,
}

/// The steps of one length, oldest first.
#[derive(Debug)]
pub(super) struct Series {
    pub(super) step_ms: u64,
    steps_max: usize,
    steps: VecDeque<Step>,
    open: OpenStep,
}

#[derive(Debug)]
pub(super) struct History {
    /// The time of the first sample, as Unix time.
    pub(super) since_ms: Option<u64>,
    fine: Series,
    coarse: Series,
    /// The revision of the metadata, and the partitions and keyspaces that it had.
    known: (u64, BTreeSet<u64>, BTreeSet<u64>),
}

impl Default for History {
    fn default() -> History {
        let series = |(step_ms, steps_max)| Series {
            step_ms,
            steps_max,
            steps: VecDeque::new(),
            open: OpenStep::default(),
        };
        History {
            since_ms: None,
            fine: series(FINE),
            coarse: series(COARSE),
            known: Default::default(),
        }
    }
}

impl History {
    /// Adds a sample: the load of each partition that has any.
    pub(super) fn record(&mut self, view: &View, now_ms: u64, heats: &[(GroupId, Heat)]) {
        self.since_ms = Some(self.since_ms.map_or(now_ms, |since| since.min(now_ms)));
        let splits = self.find_splits(view);
        let heats = heats.iter();
        let heats: Vec<_> = (heats.filter_map(|(id, it)| Some((view.group(*id)?, it)))).collect();
        let keys = hottest_keys(view, &heats);
        for series in [&mut self.fine, &mut self.coarse] {
            series.advance(view, now_ms);
            let open = &mut series.open;
            open.samples += 1;
            let space = SPLITS_MAX - open.splits.len();
            open.splits.extend(splits.iter().take(space));
            for HotKey {
                keyspace,
                key,
                rate,
            } in &keys
            {
                *open.keys.entry((*keyspace, key.clone())).or_default() += rate;
            }
        }
        for (group, heat) in heats {
            let next = view.route(&group.end).map(|route| &route.group);
            let next = next.filter(|next| next.table == group.table);
            let range = (group.id, next.map_or(KEYSPACE_END, |next| next.id));
            let load = [
                heat.reads_per_second,
                heat.writes_per_second,
                heat.bytes_per_second,
            ];
            for series in [&mut self.fine, &mut self.coarse] {
                let sum = series.open.loads.entry(range).or_default();
                add(sum, load.map(|rate| rate as f32), 1.0);
            }
        }
    }

    /// Returns the partitions that are new in a keyspace that is not.
    fn find_splits(&mut self, view: &View) -> Vec<u64> {
        let (revision, partitions, keyspaces) = &self.known;
        if *revision == view.revision() && !partitions.is_empty() {
            return Vec::new();
        }
        let groups = || view.routes().map(|route| &route.group);
        let new =
            groups().filter(|it| keyspaces.contains(&it.table) && !partitions.contains(&it.id));
        let splits = new.map(|group| group.id).collect();
        self.known = (
            view.revision(),
            groups().map(|group| group.id).collect(),
            groups().map(|group| group.table).collect(),
        );
        splits
    }

    /// Returns the series with the shortest steps that covers a period.
    pub(super) fn series(&self, period_ms: u64) -> &Series {
        if period_ms <= FINE.0 * FINE.1 as u64 {
            &self.fine
        } else {
            &self.coarse
        }
    }
}

fn hottest_keys(view: &View, heats: &[(&GroupRecord, &Heat)]) -> Vec<HotKey> {
    let rate = |heat: &Heat| (heat.reads_per_second + heat.writes_per_second) * heat.top_share;
    let mut sampled: Vec<_> = heats.iter().filter(|it| !it.1.top.is_empty()).collect();
    sampled.sort_by(|a, b| rate(b.1).total_cmp(&rate(a.1)));
    let key = |(group, heat): &(&GroupRecord, &Heat)| HotKey {
        keyspace: group.table,
        key: short_key(view, group.table, &heat.top),
        rate: rate(heat) as f32,
    };
    sampled.into_iter().take(KEYS_MAX).map(key).collect()
}

impl Series {
    /// Ends the open step unless `now_ms` is in it.
    fn advance(&mut self, view: &View, now_ms: u64) {
        let time_ms = now_ms / self.step_ms * self.step_ms;
        if self.open.time_ms == time_ms {
            return;
        }
        if self.open.samples > 0 {
            if self.steps.len() == self.steps_max {
                self.steps.pop_front();
            }
            self.steps.push_back(self.open.summary(view));
        }
        // The wall clock may have been set back.
        self.steps.retain(|step| step.time_ms < time_ms);
        self.open = OpenStep {
            time_ms,
            ..OpenStep::default()
        };
    }

    /// Returns the steps that start at `from_ms` or later, including the open one.
    pub(super) fn since(&self, view: &View, from_ms: u64) -> Vec<Step> {
        let open = (self.open.samples > 0).then(|| self.open.summary(view));
        let ended = self.steps.iter().filter(|step| step.time_ms >= from_ms);
        let open = open.filter(|step| step.time_ms >= from_ms);
        ended.cloned().chain(open).collect()
    }
}

impl OpenStep {
    fn summary(&self, view: &View) -> Step {
        let weight = 1.0 / self.samples as f32;
        let key = |((keyspace, key), sum): (&(u64, String), &f32)| HotKey {
            keyspace: *keyspace,
            key: key.clone(),
            rate: sum * weight,
        };
        let mut keys: Vec<HotKey> = self.keys.iter().map(key).collect();
        keys.sort_by(|a, b| b.rate.total_cmp(&a.rate));
        keys.truncate(KEYS_MAX);
        Step {
            time_ms: self.time_ms,
            cells: self.cells(view, weight),
            keys: keys.into(),
            splits: self.splits.as_slice().into(),
        }
    }

    fn cells(&self, view: &View, weight: f32) -> Box<[Cell]> {
        if self.loads.is_empty() {
            return Box::default();
        }
        let axis = Axis::new(view);
        // The load from before a split is divided evenly among the parts.
        let mut loads = vec![Load::default(); axis.groups.len()];
        for (&(start, end), sum) in &self.loads {
            let rows = axis.rows(start, end).unwrap_or_default();
            let share = weight / rows.len() as f32;
            loads[rows].iter_mut().for_each(|it| add(it, *sum, share));
        }
        let total: f32 = loads.iter().map(requests).sum();
        let (mut ranges, mut limit) = (merge(&axis, &loads, 0.0), total / CELLS_MAX as f32);
        while ranges.len() > CELLS_MAX && limit > 0.0 && limit < total {
            ranges = merge(&axis, &loads, limit);
            limit *= 2.0;
        }
        // Only if more tables than that have load are the coldest ones left out.
        ranges.sort_by(|a, b| requests(&b.1).total_cmp(&requests(&a.1)));
        let cell = |(rows, load): (Range<usize>, Load)| {
            let first = axis.groups[rows.start];
            let next = axis.groups.get(rows.end);
            let next = next.filter(|next| next.table == first.table);
            Cell {
                start: first.id,
                end: next.map_or(KEYSPACE_END, |next| next.id),
                load,
            }
        };
        ranges.into_iter().take(CELLS_MAX).map(cell).collect()
    }
}

/// Returns the ranges with load. Neighbors in a keyspace are merged while their requests per second
/// add up to at most `limit`.
fn merge(axis: &Axis<'_>, loads: &[Load], limit: f32) -> Vec<(Range<usize>, Load)> {
    let mut ranges: Vec<(Range<usize>, Load)> = Vec::new();
    let busy = loads.iter().enumerate().filter(|it| requests(it.1) > 0.0);
    for (row, load) in busy {
        match ranges.last_mut() {
            Some((rows, sum))
                if axis.groups[rows.start].table == axis.groups[row].table
                    && requests(sum) + requests(load) <= limit =>
            {
                rows.end = row + 1;
                add(sum, *load, 1.0);
            }
            _ => ranges.push((row..row + 1, *load)),
        }
    }
    ranges
}

/// The current partitions in the order of their keys.
pub(super) struct Axis<'a> {
    pub(super) groups: Vec<&'a GroupRecord>,
    /// By partition: its position in `groups`.
    positions: BTreeMap<u64, usize>,
}

impl Axis<'_> {
    pub(super) fn new(view: &View) -> Axis<'_> {
        let groups: Vec<&GroupRecord> = view.routes().map(|route| &*route.group).collect();
        let positions = groups.iter().map(|group| group.id).zip(0..).collect();
        Axis { groups, positions }
    }

    pub(super) fn position(&self, partition: u64) -> Option<usize> {
        self.positions.get(&partition).copied()
    }

    /// Returns the positions of the partitions in a range, unless its table has been deleted.
    pub(super) fn rows(&self, start: u64, end: u64) -> Option<Range<usize>> {
        let start = self.position(start)?;
        let keyspace = self.groups[start].table;
        let end = match end {
            KEYSPACE_END => self.groups.partition_point(|it| it.table <= keyspace),
            partition => self.position(partition)?,
        };
        (start < end).then_some(start..end)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kv_core::meta::MetaState;

    use super::*;
    use crate::admin::console::KEY_BYTES_MAX;

    /// Returns a view in which each keyspace has the given partitions, in the order of their keys.
    fn view(revision: u64, keyspaces: &[(u64, Vec<u64>)]) -> View {
        let mut state = MetaState::default();
        state.cluster.revision = revision;
        for (table, ids) in keyspaces {
            let row = |table: u64, at: usize| {
                Bytes::from([&table.to_be_bytes()[..], &(at as u128).to_be_bytes()].concat())
            };
            for (at, &id) in ids.iter().enumerate() {
                let is_last = at + 1 == ids.len();
                let group = GroupRecord {
                    id,
                    table: *table,
                    start: row(*table, at),
                    end: if is_last {
                        row(table + 1, 0)
                    } else {
                        row(*table, at + 1)
                    },
                    ..Default::default()
                };
                state.groups.insert(id, group);
            }
        }
        View::default().next(state, None)
    }

    fn reads(id: u64, reads_per_second: f64) -> (GroupId, Heat) {
        let heat = Heat {
            reads_per_second,
            ..Default::default()
        };
        (GroupId(id), heat)
    }

    fn cells(step: &Step) -> Vec<(u64, u64, f32)> {
        let cells = step.cells.iter();
        cells.map(|it| (it.start, it.end, it.load[0])).collect()
    }

    #[test]
    fn a_step_averages_its_samples() {
        let (view, mut history) = (view(1, &[(3, vec![7, 8])]), History::default());
        history.record(&view, 10_000, &[reads(7, 30.0)]);
        history.record(&view, 11_000, &[reads(8, 10.0)]);
        let steps = history.series(1).since(&view, 0);
        assert_eq!(cells(&steps[0]), [(7, 8, 15.0), (8, KEYSPACE_END, 5.0)]);
    }

    #[test]
    fn an_old_range_covers_both_parts_of_a_split() {
        let mut history = History::default();
        let before = view(1, &[(3, vec![7, 8])]);
        history.record(&before, 10_000, &[reads(7, 30.0)]);
        history.record(&before, 20_000, &[]);
        let after = view(2, &[(3, vec![7, 9, 8]), (4, vec![10, 11])]);
        history.record(&after, 21_000, &[reads(9, 4.0)]);
        let steps = history.series(1).since(&after, 0);
        assert_eq!(cells(&steps[0]), [(7, 8, 30.0)]);
        assert_eq!(Axis::new(&after).rows(7, 8), Some(0..2));
        assert_eq!(cells(&steps[1]), [(9, 8, 2.0)]);
        assert_eq!(*steps[1].splits, [9], "a new table is not a split");
    }

    #[test]
    fn cold_neighbors_are_merged_and_a_hot_partition_is_not() {
        let view = view(1, &[(3, (10..5010).collect())]);
        let rate = |id| if id == 77 { 900.0 } else { 1.0 };
        let heats: Vec<_> = (10..5010).map(|id| reads(id, rate(id))).collect();
        let mut history = History::default();
        history.record(&view, 10_000, &heats);
        let cells = cells(&history.series(1).since(&view, 0)[0]);
        assert!((64..=CELLS_MAX).contains(&cells.len()), "{}", cells.len());
        assert_eq!(cells[0], (77, 78, 900.0));
        assert_eq!(cells.iter().map(|it| it.2).sum::<f32>(), 5899.0);
    }

    #[test]
    fn the_history_is_bounded_with_many_tables() {
        let tables: Vec<_> = (10..310).map(|id| (id, vec![id])).collect();
        let (view, mut history) = (view(1, &tables), History::default());
        let heats: Vec<_> = (10..310).map(|id| reads(id, 1.0)).collect();
        for step in 1..400 {
            history.record(&view, step * COARSE.0, &heats);
        }
        for series in [&history.fine, &history.coarse] {
            assert_eq!(series.steps.len(), series.steps_max);
            assert!(series.steps.iter().all(|it| it.cells.len() == CELLS_MAX));
        }
        let key_bytes = size_of::<HotKey>() + 2 * KEY_BYTES_MAX;
        let step_bytes = CELLS_MAX * size_of::<Cell>() + KEYS_MAX * key_bytes + SPLITS_MAX * 8;
        assert!((FINE.1 + COARSE.1) * step_bytes < 10 << 20);
    }

    #[test]
    fn steps_stay_in_order_if_the_clock_is_set_back() {
        let (view, mut history) = (view(1, &[(3, vec![7])]), History::default());
        for now_ms in [10_000, 20_000, 30_000, 20_000, 30_000] {
            history.record(&view, now_ms, &[]);
        }
        let steps = history.series(1).since(&view, 0);
        let times: Vec<u64> = steps.iter().map(|step| step.time_ms).collect();
        assert_eq!(times, [10_000, 20_000, 30_000]);
    }
}
