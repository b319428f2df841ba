//! While a row has an intent, nothing else changes it (`docs/architecture/transactions.md`).
//! Otherwise the commit could overwrite a greater version from another region.

use std::collections::BTreeMap;

use kv_core::partition::command::intent_key;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{Batch, ColumnFamily, Op, Reader as _};

use crate::invariants::Result;

/// Checks a batch before it is written to `store`.
pub fn check(store: &MemoryStore, batch: &Batch) -> Result {
    // Whether each key of the state column family exists, if the batch has changed it so far.
    let mut changed = BTreeMap::new();
    for op in &batch.ops {
        match op {
            Op::Put {
                column_family: ColumnFamily::Data,
                key,
                ..
            } => {
                let intent = intent_key(key);
                let is_stored = || matches!(store.get(ColumnFamily::State, &intent), Ok(Some(_)));
                if changed.get(&intent).copied().unwrap_or_else(is_stored) {
                    return Err(format!("the row {key:?} is written while it has an intent"));
                }
            }
            Op::Put {
                column_family: ColumnFamily::State,
                key,
                ..
            } => {
                changed.insert(key, true);
            }
            Op::Delete {
                column_family: ColumnFamily::State,
                key,
            } => {
                changed.insert(key, false);
            }
            _ => {}
        }
    }
    Ok(())
}
