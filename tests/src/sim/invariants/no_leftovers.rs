//! What a replica held goes with it (node/core/DESIGN.md, "A move", 5): once things are quiet, a node's engine has rows of the replicas that are there,
//! and no others for longer than it takes to delete them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::partition::command::{content, replica_key};
use kv_core::shard::Shard;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{KeyRange, Keyspace, Reader};

use super::Result;

/// Far longer than the log takes to go, which does first, µs.
const WITHIN_US: u64 = 5_000_000;
/// Behind all keys.
static END: Bytes = Bytes::from_static(&[0xff; 32]);

type Row = (Keyspace, Bytes);
type Rows = BTreeSet<Row>;

#[derive(Debug, Default)]
pub struct NoLeftovers {
    /// By node: the rows that are nobody's, each with since when it was so at every look, true µs.
    left: BTreeMap<u64, BTreeMap<Row, u64>>,
}

impl NoLeftovers {
    /// Looks at the engine of a node, of which its replicas own these ranges.
    pub fn check(
        &mut self,
        node: u64,
        owned: Vec<KeyRange>,
        store: &MemoryStore,
        at_us: u64,
    ) -> Result {
        let strays = strays(&owned, store)?;
        let left = self.left.entry(node).or_default();
        left.retain(|row, _| strays.contains(row));
        for row in strays {
            left.entry(row).or_insert(at_us);
        }
        match left.iter().find(|(_, since)| at_us >= **since + WITHIN_US) {
            Some(((keyspace, row), _)) => Err(format!(
                "{} rows are of no replica that is here, the first of them {row:?} in {keyspace:?}",
                left.len()
            )),
            _ => Ok(()),
        }
    }
}

/// What the replicas of a shard own of their node's engine.
pub fn owned(shard: &Shard) -> Vec<KeyRange> {
    let mut owned = Vec::new();
    let mut own = |start: Bytes, end: Bytes| {
        let keyspace = Keyspace::State;
        owned.push(KeyRange {
            keyspace,
            start,
            end,
        });
    };
    for (group, _) in shard.inspect() {
        let key = replica_key(group.id, group.replica);
        let next = [&key[..], &[0]].concat();
        own(key, next.into());
        // What its leader keeps for a copy that is on its way (`tails.rs` of the core's shards).
        if group.is_leader() {
            let tail = |id: u64| Bytes::from([&b"t"[..], &id.to_be_bytes()].concat());
            own(tail(group.id.0), tail(group.id.0 + 1));
        }
    }
    // One that was told nothing yet has no range.
    let told = shard.inspect().filter(|(_, state)| state.applied_index > 0);
    owned.extend(told.flat_map(|(_, state)| content(state)));
    owned
}

/// The rows between all ranges.
fn strays(owned: &[KeyRange], store: &MemoryStore) -> std::result::Result<Rows, String> {
    let mut strays = Rows::new();
    for keyspace in Keyspace::ALL {
        let here = owned.iter().filter(|range| range.keyspace == keyspace);
        let mut ranges: Vec<(&Bytes, &Bytes)> = here
            .map(|range| match range.end.is_empty() {
                true => (&range.start, &END),
                false => (&range.start, &range.end),
            })
            .chain([(&END, &END)])
            .collect();
        ranges.sort_unstable();
        let mut at = Bytes::new();
        for (start, end) in ranges {
            if at < *start {
                let between = KeyRange {
                    keyspace,
                    start: at.clone(),
                    end: start.clone(),
                };
                let read = store.scan(&between, false, &mut |key, _| {
                    strays.insert((keyspace, Bytes::copy_from_slice(key)));
                    true
                });
                read.map_err(|error| error.to_string())?;
            }
            at = at.max(end.clone());
        }
    }
    Ok(strays)
}

#[cfg(test)]
mod tests {
    use kv_core::store::{Batch, Store as _};

    use super::*;

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange {
            keyspace: Keyspace::Data,
            start: Bytes::from_static(start.as_bytes()),
            end: Bytes::from_static(end.as_bytes()),
        }
    }

    #[test]
    fn rows_of_nobody_that_stay_are_caught() {
        let store = MemoryStore::default();
        let mut batch = Batch::default();
        for key in ["b", "d", "m", "x"] {
            batch.put(Keyspace::Data, key, "");
        }
        store.write(&batch).unwrap();
        let mut leftovers = NoLeftovers::default();
        let mut look = |owned, at_us| leftovers.check(1, owned, &store, at_us);
        let all = || vec![range("m", ""), range("a", "c"), range("b", "n")];
        look(vec![range("a", "n")], 0).unwrap();
        look(vec![range("a", "n")], WITHIN_US - 1).unwrap();
        assert!(look(vec![range("a", "n")], WITHIN_US).is_err());
        look(all(), WITHIN_US).unwrap();
        // It was somebody's meanwhile, who has just gone.
        look(vec![range("a", "n")], 2 * WITHIN_US).unwrap();
        assert!(look(vec![range("a", "n")], 3 * WITHIN_US).is_err());
    }
}
