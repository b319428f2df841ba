//! Loads the items of a restore or an import into a new table, as batches of entries.
//!
//! The first item that arrives for a row stays, so a batch may be repeated. Loads are not logged,
//! because a table has no change log consumers until it is loaded.
//!
//! Invariant: no load is applied after a client's write. The table accepts writes only after every
//! partition has applied a command that ends its load, so a delayed batch cannot bring back an item
//! that a client has deleted.

use std::collections::BTreeSet;

use kv_model::encoding::item;
use kv_model::encoding::record::Record;

use super::command::{RowChange, RowChanges};
use super::counts::{self, Count};
use super::{Partition, StoredEntry};
use crate::api::{Entry, RequestClass};
use crate::mutants::{Mutant, active};
use crate::time::HlcTimestamp;
use crate::wire::{Forward, Rejection};

pub(super) fn is_load(forward: &Forward) -> bool {
    let caller = forward.caller.as_ref();
    caller.is_some_and(|caller| caller.class() == RequestClass::Load)
}

impl Partition {
    /// Returns the rows that a batch adds, with their local index entries. `found` holds the
    /// stored record of each entry's row.
    pub(super) fn loaded_rows(
        &self,
        entries: &[Entry],
        found: &[Option<StoredEntry>],
    ) -> Result<RowChanges, (Rejection, String)> {
        let Some(definition) = &self.definition else {
            return Err((Rejection::NotLeader, String::new()));
        };
        let is_loading = definition.record.is_loading() || active(Mutant::AcceptsLateLoads);
        if self.state.has_ended_load() || !is_loading {
            let message = "the table is not being loaded any more";
            return Err((Rejection::Validation, message.to_owned()));
        }
        let invalid = |error| (Rejection::Validation, format!("cannot load item: {error}"));
        let mut changes = RowChanges {
            is_load: true,
            ..Default::default()
        };
        let mut seen = BTreeSet::new();
        for (entry, found) in entries.iter().zip(found) {
            if found.is_some() || !seen.insert(&entry.row) {
                continue;
            }
            let record = Record::parse(&entry.record).map_err(invalid)?;
            let size = item::size(record.payload).map_err(invalid)? as u64;
            let added = Count::of_change(0, None, Some(size));
            counts::add(&mut changes.counts, added.as_slice());
            let item = entry.record.slice_ref(record.payload);
            let version = HlcTimestamp(record.clock);
            let local = definition
                .local_entries(&entry.row, None, Some(&item), version, &mut changes.counts)
                .map_err(invalid)?;
            changes.rows.extend(local);
            changes.rows.push(RowChange {
                row: entry.row.clone(),
                record: Some(entry.record.clone()),
            });
        }
        Ok(changes)
    }
}
