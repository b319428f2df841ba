//! A removed replica's data is deleted (docs/architecture/scheduler.md, "Moving a replica", step
//! 5). In a steady cluster, a row that belongs to no local replica stays in the storage engine only
//! for as long as its deletion takes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::partition::command::{replica_key, replica_ranges};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader};

use super::Result;

/// The time allowed for the deletion, in µs. It is far longer than the deletion of the Raft log,
/// which comes first.
const WITHIN_US: u64 = 5_000_000;
/// A key that sorts after all others.
static END: Bytes = Bytes::from_static(&[0xff; 32]);

type Row = (ColumnFamily, Bytes);
type Rows = BTreeSet<Row>;

#[derive(Debug, Default)]
pub struct NoLeftovers {
    /// The orphaned rows of each node, with the simulated time in µs since which every check has
    /// found them.
    left: BTreeMap<u64, BTreeMap<Row, u64>>,
}

impl NoLeftovers {
    /// Checks the storage engine of a node whose replicas own the ranges `owned`.
    pub fn check(
        &mut self,
        node: u64,
        owned: Vec<KeyRange>,
        store: &MemoryStore,
        at_us: u64,
    ) -> Result {
        let orphans = orphans(&owned, store)?;
        let left = self.left.entry(node).or_default();
        left.retain(|row, _| orphans.contains(row));
        for row in orphans {
            left.entry(row).or_insert(at_us);
        }
        match left.iter().find(|(_, since)| at_us >= **since + WITHIN_US) {
            Some(((column_family, row), _)) => Err(format!(
                "{} rows belong to no local replica, the first is {row:?} in {column_family:?}",
                left.len()
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the key ranges that the replicas of a reactor own.
pub fn owned(reactor: &Reactor) -> Vec<KeyRange> {
    let mut owned = Vec::new();
    let mut own = |start: Bytes, end: Bytes| {
        let column_family = ColumnFamily::State;
        owned.push(KeyRange {
            column_family,
            start,
            end,
        });
    };
    for (group, _) in reactor.inspect() {
        let key = replica_key(group.id, group.replica);
        let next = [&key[..], &[0]].concat();
        own(key, next.into());
        if group.log().catch_up_base.is_some() {
            let tail = |id: u64| Bytes::from([&b"t"[..], &id.to_be_bytes()].concat());
            own(tail(group.id.0), tail(group.id.0 + 1));
        }
    }
    // An uninitialized replica has no range.
    let initialized = reactor
        .inspect()
        .filter(|(_, state)| state.applied_index > 0);
    owned.extend(initialized.flat_map(|(_, state)| replica_ranges(state)));
    owned.extend(reactor.leaderless_ranges());
    owned
}

/// Returns the rows that lie outside all `owned` ranges.
fn orphans(owned: &[KeyRange], store: &MemoryStore) -> std::result::Result<Rows, String> {
    let mut orphans = Rows::new();
    for column_family in ColumnFamily::ALL {
        let here = owned
            .iter()
            .filter(|range| range.column_family == column_family);
        let mut ranges: Vec<(&Bytes, &Bytes)> = here
            .map(|range| {
                if range.end.is_empty() {
                    (&range.start, &END)
                } else {
                    (&range.start, &range.end)
                }
            })
            .chain([(&END, &END)])
            .collect();
        ranges.sort_unstable();
        let mut at = Bytes::new();
        for (start, end) in ranges {
            if at < *start {
                let between = KeyRange {
                    column_family,
                    start: at.clone(),
                    end: start.clone(),
                };
                let read = store.scan(&between, false, &mut |key, _| {
                    orphans.insert((column_family, Bytes::copy_from_slice(key)));
                    true
                });
                read.map_err(|error| error.to_string())?;
            }
            at = at.max(end.clone());
        }
    }
    Ok(orphans)
}

#[cfg(test)]
mod tests {
    use kv_core::store::{Batch, Store as _};

    use super::*;

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange {
            column_family: ColumnFamily::Data,
            start: Bytes::from_static(start.as_bytes()),
            end: Bytes::from_static(end.as_bytes()),
        }
    }

    #[test]
    fn detects_lasting_orphaned_rows() {
        let store = MemoryStore::default();
        let mut batch = Batch::default();
        for key in ["b", "d", "m", "x"] {
            batch.put(ColumnFamily::Data, key, "");
        }
        store.write(&batch).unwrap();
        let mut leftovers = NoLeftovers::default();
        let mut check = |owned, at_us| leftovers.check(1, owned, &store, at_us);
        let all = || vec![range("m", ""), range("a", "c"), range("b", "n")];
        check(vec![range("a", "n")], 0).unwrap();
        check(vec![range("a", "n")], WITHIN_US - 1).unwrap();
        assert!(check(vec![range("a", "n")], WITHIN_US).is_err());
        check(all(), WITHIN_US).unwrap();
        // The row had an owner in between, so its time starts again.
        check(vec![range("a", "n")], 2 * WITHIN_US).unwrap();
        assert!(check(vec![range("a", "n")], 3 * WITHIN_US).is_err());
    }
}
