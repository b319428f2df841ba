//! Every version of every row, as replicas have written it to their engines.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::meta::state::{table_end, table_start};
use kv_core::partition::command::ChangeRecord;
use kv_core::store::{Batch, ColumnFamily, Op};
use kv_model::encoding::key::{ITEM_INDEX, RowKey};
use kv_model::encoding::record::Record;
use prost::Message as _;

/// The items of a table, by row key without the table ID.
pub(super) type Items = BTreeMap<Bytes, Bytes>;
/// The versions of a row by timestamp. `None` is a delete.
type Versions = BTreeMap<u64, Option<Bytes>>;

#[derive(Default)]
pub(super) struct History {
    rows: BTreeMap<Bytes, Versions>,
}

fn is_item(row: &[u8]) -> bool {
    RowKey::parse(row).is_ok_and(|row| row.index == ITEM_INDEX)
}

impl History {
    pub fn record(&mut self, batch: &Batch) {
        for op in &batch.ops {
            let Op::Put {
                column_family,
                key,
                value,
            } = op
            else {
                continue;
            };
            if *column_family == ColumnFamily::Data
                && let Ok(record) = Record::parse(value)
            {
                let item = (!record.tombstone).then(|| value.slice_ref(record.payload));
                self.rows
                    .entry(key.clone())
                    .or_default()
                    .insert(record.clock, item);
            } else if *column_family == ColumnFamily::ChangeLog
                && let Ok(change) = ChangeRecord::decode(value.clone())
                && change.new.is_none()
            {
                self.rows
                    .entry(change.row.clone())
                    .or_default()
                    .insert(change.version(), None);
            }
        }
    }

    fn rows_of(&self, table: u64) -> impl Iterator<Item = (&Bytes, &Versions)> {
        self.rows.range(table_start(table)..table_end(table))
    }

    /// Returns the items of a table at the HLC timestamp `time`.
    pub fn items_at(&self, table: u64, time: u64) -> Items {
        let rows = self.rows_of(table).filter(|(row, _)| is_item(row));
        let items = rows.filter_map(|(row, versions)| {
            Some((
                row.slice(8..),
                versions.range(..=time).next_back()?.1.clone()?,
            ))
        });
        items.collect()
    }

    /// Returns the number of local index entries that were ever written to a table.
    pub fn local_entries(&self, table: u64) -> usize {
        self.rows_of(table).filter(|(row, _)| !is_item(row)).count()
    }

    /// Returns the timestamps of all versions in a table, unordered.
    pub fn timestamps(&self, table: u64) -> impl Iterator<Item = u64> {
        self.rows_of(table)
            .flat_map(|(_, versions)| versions.keys().copied())
    }
}
