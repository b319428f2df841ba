//! Lays out the history as the rows and columns of the heat map.
//!
//! A row is a run of partitions that no cell or split divides, so thousands of idle partitions take
//! one row. Tables without load are left out, unless the request names one.

use std::collections::{BTreeMap, BTreeSet};

use kv_console::Reply;
use kv_core::meta::View;
use serde::{Deserialize, Serialize};

use super::history::{Axis, Cell, Step};
use super::{ConsoleState, KeyspaceName, reply, short_key};
use crate::admin::ControlError;
use crate::admin::control::NodeControl;

/// The number of leaderless tables that a response names.
const LEADERLESS_MAX: usize = 10;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Request {
    period_ms: u64,
    /// With `table`, selects one table and its global indexes.
    account: Option<String>,
    table: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HeatMap<'a> {
    now_ms: u64,
    since_ms: u64,
    step_ms: u64,
    keyspaces: Vec<KeyspaceName<'a>>,
    /// The position in `keyspaces`, the first key, and the number of partitions.
    rows: Vec<(usize, String, usize)>,
    columns: Vec<Column<'a>>,
    /// Tables that report no load.
    leaderless: Vec<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Column<'a> {
    time_ms: u64,
    /// The first row, the row after the last, and the reads, writes and bytes per second.
    cells: Vec<(usize, usize, f32, f32, f32)>,
    /// The position in `keyspaces`, the key, and its requests per second.
    keys: Vec<(usize, &'a str, f32)>,
    /// The row at whose first key a partition was split, and the new partition.
    splits: Vec<(usize, u64)>,
}

pub(super) fn map(
    control: &NodeControl,
    state: &ConsoleState,
    view: &View,
    request: Request,
) -> Result<Reply, ControlError> {
    let now_ms = control.mailboxes.now().wall_ms;
    let (since_ms, step_ms, steps) = {
        let history = state.history.lock();
        let series = history.series(request.period_ms);
        let steps = series.since(view, now_ms.saturating_sub(request.period_ms));
        (history.since_ms, series.step_ms, steps)
    };
    let leader = control.confirmed_leader();
    if leader != Some(control.node) {
        return Err(ControlError::NotLeader { leader });
    }
    let is_selected = |keyspace: u64| {
        KeyspaceName::of(view, keyspace).is_some_and(|name| {
            (request.account.as_ref()).is_none_or(|it| it == name.account)
                && (request.table.as_ref()).is_none_or(|it| it == name.table)
        })
    };
    let axis = Axis::new(view);
    let mut keyspaces: BTreeSet<u64> = axis.groups.iter().map(|group| group.table).collect();
    keyspaces.retain(|keyspace| is_selected(*keyspace));
    let is_leaderless = |keyspace: &u64| view.state.leaderless(*keyspace).is_some();
    let leaderless = keyspaces.extract_if(.., is_leaderless).collect::<Vec<_>>();
    let leaderless = leaderless.into_iter().take(LEADERLESS_MAX);
    let leaderless = leaderless.filter_map(|it| Some(KeyspaceName::of(view, it)?.table));
    let layout = Layout::new(&axis, &steps, keyspaces, request.table.is_some());
    reply(&HeatMap {
        now_ms,
        since_ms: since_ms.unwrap_or(now_ms),
        step_ms,
        keyspaces: (layout.keyspaces.keys())
            .map(|keyspace| KeyspaceName::of(view, *keyspace).unwrap_or_default())
            .collect(),
        rows: layout.rows(view),
        columns: steps.iter().map(|step| layout.column(step)).collect(),
        leaderless: leaderless.collect(),
    })
}

struct Layout<'a> {
    axis: &'a Axis<'a>,
    /// By keyspace that is shown: its position among them.
    keyspaces: BTreeMap<u64, usize>,
    /// The position on the axis at which each row starts.
    starts: Vec<usize>,
}

impl<'a> Layout<'a> {
    fn new(axis: &'a Axis, steps: &[Step], mut shown: BTreeSet<u64>, shows_idle: bool) -> Self {
        let mut is_start = vec![false; axis.groups.len() + 1];
        let mut busy = BTreeSet::new();
        for step in steps {
            let cells = step.cells.iter();
            let splits = step.splits.iter().filter_map(|it| axis.position(*it));
            let cells = cells.filter_map(|cell| axis.rows(cell.start, cell.end));
            for rows in cells.chain(splits.map(|at| at..at)) {
                (is_start[rows.start], is_start[rows.end]) = (true, true);
                busy.insert(axis.groups[rows.start].table);
            }
        }
        shown.retain(|keyspace| shows_idle || busy.contains(keyspace));
        let is_first = |at: usize| at == 0 || axis.groups[at - 1].table != axis.groups[at].table;
        let starts = (0..axis.groups.len()).filter(|&at| is_start[at] || is_first(at));
        let starts = starts.filter(|&at| shown.contains(&axis.groups[at].table));
        Layout {
            axis,
            starts: starts.collect(),
            keyspaces: shown.into_iter().zip(0..).collect(),
        }
    }

    fn rows(&self, view: &View) -> Vec<(usize, String, usize)> {
        let groups = &self.axis.groups;
        let row = |(row, &at): (usize, &usize)| {
            let first = groups[at];
            let keyspace_end = groups.partition_point(|it| it.table <= first.table);
            let next = self.starts.get(row + 1).copied().unwrap_or(keyspace_end);
            let key = short_key(view, first.table, &first.start);
            let keyspace = self.keyspaces[&first.table];
            (keyspace, key, next.min(keyspace_end) - at)
        };
        self.starts.iter().enumerate().map(row).collect()
    }

    fn column<'s>(&self, step: &'s Step) -> Column<'s> {
        let row_at = |at: usize| self.starts.binary_search(&at);
        let cell = |cell: &Cell| {
            let rows = self.axis.rows(cell.start, cell.end)?;
            let (Ok(end) | Err(end)) = row_at(rows.end);
            let [reads, writes, bytes] = cell.load.map(rounded);
            Some((row_at(rows.start).ok()?, end, reads, writes, bytes))
        };
        let keys = step.keys.iter().filter_map(|it| {
            let keyspace = self.keyspaces.get(&it.keyspace)?;
            Some((*keyspace, it.key.as_str(), rounded(it.rate)))
        });
        let split = |&id: &u64| Some((row_at(self.axis.position(id)?).ok()?, id));
        Column {
            time_ms: step.time_ms,
            cells: step.cells.iter().filter_map(cell).collect(),
            keys: keys.collect(),
            splits: step.splits.iter().filter_map(split).collect(),
        }
    }
}

/// Rounds a rate to two decimals, which shortens its JSON.
fn rounded(rate: f32) -> f32 {
    (rate * 100.0).round() / 100.0
}
