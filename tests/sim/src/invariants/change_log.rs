//! The change log holds each acknowledged change exactly once, in apply order, and replaying it
//! from the start reproduces the data.
//!
//! The log of a partition that a split created continues its parent's log. A table that was split
//! therefore holds the same data as one that received the same changes without a split.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::ids::GroupId;
use kv_core::partition::command::{ChangeRecord, ReplicaState, replica_ranges};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, Reader};
use kv_model::encoding::key::{ITEM_INDEX, RowKey};
use prost::Message as _;

use super::Result;

type Pairs = Vec<(Bytes, Bytes)>;

/// A replica and the contents of its storage engine.
#[derive(Debug)]
struct Replica {
    node: u64,
    state: ReplicaState,
    is_leader: bool,
    data: Pairs,
    changes: Vec<ChangeRecord>,
}

/// The data and change logs of all replicas of tables that have a change log consumer.
#[derive(Debug, Default)]
pub struct ChangeLogs {
    found: Vec<Replica>,
}

impl ChangeLogs {
    /// Collects the replicas of a reactor.
    pub fn add(&mut self, node: u64, reactor: &Reactor, store: &MemoryStore) -> Result {
        for (group, state) in reactor.inspect() {
            if group.is_installing() || state.named_consumers.is_empty() {
                continue;
            }
            let (mut data, mut changes) = (Pairs::new(), Vec::new());
            for range in replica_ranges(state) {
                if !matches!(
                    range.column_family,
                    ColumnFamily::Data | ColumnFamily::ChangeLog
                ) {
                    continue;
                }
                let read = store.scan(&range, false, &mut |key, value| {
                    let value = Bytes::copy_from_slice(value);
                    match range.column_family {
                        ColumnFamily::ChangeLog => changes.push(ChangeRecord::decode(value)),
                        // Entries of local indexes have no changes of their own.
                        _ if is_item(key) => data.push((Bytes::copy_from_slice(key), value)),
                        _ => {}
                    }
                    true
                });
                read.map_err(|error| error.to_string())?;
            }
            let changes = changes.into_iter().collect::<std::result::Result<_, _>>();
            self.found.push(Replica {
                node,
                state: state.clone(),
                is_leader: group.is_leader(),
                data,
                changes: changes.map_err(|error| error.to_string())?,
            });
        }
        Ok(())
    }

    /// Replays each log, starting with the logs of the partition's ancestors. Every `acknowledged`
    /// pair of version and row must be among the changes.
    pub fn check<'a>(&self, acknowledged: impl Iterator<Item = (u64, &'a Bytes)>) -> Result {
        let acknowledged: Vec<(u64, &Bytes)> = acknowledged.collect();
        // Find the most complete log of each group.
        let mut logs: BTreeMap<GroupId, &Replica> = BTreeMap::new();
        for found in &self.found {
            let known = logs.entry(found.state.group()).or_insert(found);
            if known.state.applied_index < found.state.applied_index {
                *known = found;
            }
        }
        for found in &self.found {
            let state = &found.state;
            let mut lineage = vec![found];
            while let Some(parent) = lineage.last().filter(|ancestor| ancestor.state.parent > 0) {
                let parent = GroupId(parent.state.parent);
                lineage.push(logs.get(&parent).ok_or_else(|| {
                    format!("parent {parent} of group {} was not found", state.group)
                })?);
            }
            let changes = lineage.iter().rev().flat_map(|ancestor| &ancestor.changes);
            let changes = changes.filter(|change| state.holds(&change.row));
            let wanted = acknowledged
                .iter()
                .filter(|(_, row)| found.is_leader && state.holds(row));
            replay(changes, &found.data, wanted).map_err(|why| {
                format!(
                    "change log of group {} on node {}: {why}",
                    state.group, found.node
                )
            })?;
        }
        Ok(())
    }
}

fn is_item(row: &[u8]) -> bool {
    RowKey::parse(row).is_ok_and(|row| row.index == ITEM_INDEX)
}

/// Replays `changes` and compares the result with `data`. Every write in `acknowledged` must be
/// among the changes.
fn replay<'a>(
    changes: impl Iterator<Item = &'a ChangeRecord>,
    data: &Pairs,
    mut acknowledged: impl Iterator<Item = &'a (u64, &'a Bytes)>,
) -> Result {
    let mut rows: BTreeMap<&Bytes, &Bytes> = BTreeMap::new();
    let mut ids = BTreeSet::new();
    let mut rows_by_timestamp: BTreeMap<u64, &Bytes> = BTreeMap::new();
    let mut last = 0;
    for change in changes {
        if change.timestamp <= last {
            return Err(format!(
                "the change at {} follows one at {last}",
                change.timestamp
            ));
        }
        last = change.timestamp;
        if !ids.insert(change.id) {
            return Err(format!("request {:?} was applied twice", change.id));
        }
        if rows.get(&change.row).copied() != change.old.as_ref() {
            return Err(format!(
                "the change at {} has an old image that differs from the stored item",
                change.timestamp
            ));
        }
        rows_by_timestamp.insert(change.timestamp, &change.row);
        match &change.new {
            Some(new) => drop(rows.insert(&change.row, new)),
            None => drop(rows.remove(&change.row)),
        }
    }
    if !rows
        .iter()
        .map(|(key, value)| (*key, *value))
        .eq(data.iter().map(|(key, value)| (key, value)))
    {
        return Err("replaying the log does not reproduce the data".to_owned());
    }
    match acknowledged.find(|(version, row)| rows_by_timestamp.get(version) != Some(row)) {
        Some((version, _)) => Err(format!(
            "the acknowledged write of version {version} is missing"
        )),
        None => Ok(()),
    }
}
