//! A model of one table: linearizable partitions, and replicas that apply their logs with a delay.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::GetResponse;

use crate::feed::Invalidation;
use crate::{Barrier, Rings};

pub const ROWS: usize = 8;
pub const ROWS_PER_KEY: usize = 2;
pub const NODES: usize = 3;
/// Small enough for a slow proxy to lose its place.
const RING_BYTES: usize = 2000;

/// Returns a row key. Row [`ROWS`] is the end of the table.
pub fn row(number: usize) -> Bytes {
    let mut row = vec![0; 25];
    (row[7], row[23], row[24]) = (
        1,
        (number / ROWS_PER_KEY) as u8,
        (number % ROWS_PER_KEY) as u8,
    );
    row.into()
}

/// One state of a row.
#[derive(Clone, Debug)]
pub struct RowState {
    pub applied_us: u64,
    /// The first byte is the number of the row.
    pub item: Option<Bytes>,
    pub version: u64,
}

/// The range of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    pub group: u64,
    pub version: u64,
    pub rows: std::ops::Range<usize>,
}

pub struct Node {
    pub rings: Rings,
    applied: BTreeMap<u64, usize>,
    /// The node reaches no other node until then, but still responds to the proxy.
    pub isolated_until_us: u64,
}

pub struct Cluster {
    /// All states of each row, oldest first.
    pub history: Vec<Vec<RowState>>,
    pub ranges: Vec<Range>,
    /// The committed entries of each group. The first has index 1.
    logs: BTreeMap<u64, Vec<Option<Invalidation>>>,
    pub nodes: Vec<Node>,
    versions: u64,
}

impl Cluster {
    pub fn new() -> Cluster {
        let absent = RowState {
            applied_us: 0,
            item: None,
            version: 0,
        };
        let node = |_| Node {
            rings: Rings::new(RING_BYTES),
            applied: BTreeMap::new(),
            isolated_until_us: 0,
        };
        Cluster {
            history: vec![vec![absent]; ROWS],
            ranges: vec![Range {
                group: 1,
                version: 1,
                rows: 0..ROWS,
            }],
            logs: BTreeMap::from([(1, vec![None])]),
            nodes: (0..NODES).map(node).collect(),
            versions: 0,
        }
    }

    /// Puts or deletes a row, and returns the position of its new state in the history. The change
    /// of another region is announced without a version, and may repeat the previous one.
    pub fn write(&mut self, number: usize, is_put: bool, is_remote: bool, now_us: u64) -> usize {
        self.versions += 1;
        let item = [&[number as u8][..], &self.versions.to_be_bytes()].concat();
        let version = match (is_put, is_remote) {
            (false, _) => 0,
            (true, true) => self.read(number).version,
            (true, false) => self.versions,
        };
        self.history[number].push(RowState {
            applied_us: now_us,
            item: is_put.then(|| item.into()),
            version,
        });
        let range = self
            .ranges
            .iter()
            .find(|range| range.rows.contains(&number));
        let log = self.logs.get_mut(&range.unwrap().group).unwrap();
        log.push(Some(Invalidation {
            row: row(number),
            version: if is_remote { 0 } else { version },
        }));
        self.history[number].len() - 1
    }

    /// Reads a row with strong consistency.
    pub fn read(&self, number: usize) -> GetResponse {
        let state = self.history[number].last().unwrap();
        GetResponse {
            item: state.item.clone(),
            version: state.version,
            causality: None,
        }
    }

    /// Splits the partition that holds `number` before that row, if it can.
    pub fn split(&mut self, number: usize) -> bool {
        let is_inside = |range: &Range| range.rows.start < number && number < range.rows.end;
        let Some(at) = self.ranges.iter().position(is_inside) else {
            return false;
        };
        let parent = &mut self.ranges[at];
        parent.version += 1;
        let child = Range {
            group: self.logs.len() as u64 + 1,
            version: parent.version,
            rows: number..parent.rows.end,
        };
        parent.rows.end = number;
        self.logs.get_mut(&parent.group).unwrap().push(None);
        self.logs.insert(child.group, vec![None]);
        self.ranges.insert(at + 1, child);
        true
    }

    /// Lets a node apply up to `count` entries of each group. A snapshot records no changes.
    pub fn apply(&mut self, node: usize, count: usize, is_snapshot: bool, now_us: u64) {
        let node = &mut self.nodes[node];
        if now_us < node.isolated_until_us {
            return;
        }
        for (group, log) in &self.logs {
            let applied = node.applied.entry(*group).or_default();
            let (after, through) = (*applied, log.len().min(*applied + count));
            *applied = through;
            if through > after && !is_snapshot {
                let changes = log[after..through].iter().flatten().cloned().collect();
                node.rings
                    .record(*group, after as u64, through as u64, Some(changes));
            }
        }
    }

    pub fn restart(&mut self, node: usize) {
        self.nodes[node].rings = Rings::new(RING_BYTES);
    }

    /// Performs a strongly consistent read through a node.
    pub fn barrier(&self, node: usize, group: u64, now_us: u64) -> Option<Barrier> {
        let range = self.ranges.iter().find(|range| range.group == group)?;
        (now_us >= self.nodes[node].isolated_until_us).then(|| Barrier {
            range_version: range.version,
            index: self.logs[&group].len() as u64,
        })
    }
}
