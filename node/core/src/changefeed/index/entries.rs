//! Derives global index entries from changes and items, and builds the requests that carry them.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::encoding::key::ITEM_INDEX;
use kv_model::index::IndexSchema;

use crate::api::{Entries, Entry, Operation, Row};
use crate::context::Context;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::command::ChangeRecord;
use crate::partition::{TableDefinition, encode_record, encode_tombstone};
use crate::stored::{self, Undecodable};
use crate::time::HlcTimestamp;

/// The maximum number of index entries in one request.
pub(super) const ENTRIES_MAX: usize = 256;
pub(super) const ENTRIES_BYTES: usize = 512 << 10;

/// By index row: the version and the projected item, or `None` if the entry is deleted.
pub type ByRow = BTreeMap<Bytes, (u64, Option<Bytes>)>;

pub fn entries_to(keyspace: u64, entries: Vec<Entry>) -> Operation {
    Operation::Entries(Entries {
        table: keyspace,
        entries,
    })
}

/// The item in a record. Returns `None` if the record is missing, a tombstone or an intent.
fn item_in(record: Option<&Bytes>) -> Result<Option<Bytes>, Undecodable> {
    let Some(record) = record else {
        return Ok(None);
    };
    let parsed = stored::record(record)?;
    Ok((!parsed.tombstone && !parsed.intent).then(|| record.slice_ref(parsed.payload)))
}

pub fn entries_of_changes(
    definition: &TableDefinition,
    index: &IndexSchema,
    changes: &[ChangeRecord],
) -> Result<ByRow, Undecodable> {
    let mut rows = ByRow::new();
    for change in changes {
        if change.summary.is_some_and(|it| !it.changes_indexes)
            && !active(Mutant::IndexReadsPartialChange)
        {
            continue;
        }
        let (old, new) = (item_in(change.old.as_ref())?, item_in(change.new.as_ref())?);
        let entries = definition.entries(index, &change.row, old.as_ref(), new.as_ref());
        let (before, after) = entries.map_err(Undecodable::item)?;
        if before == after {
            continue;
        }
        if let Some(before) = before
            && after.as_ref().is_none_or(|after| after.row != before.row)
        {
            rows.insert(before.row.into(), (change.version(), None));
        }
        if let Some(after) = after {
            rows.insert(after.row.into(), (change.version(), Some(after.item)));
        }
    }
    Ok(rows)
}

pub fn entries_of_items(
    definition: &TableDefinition,
    index: &IndexSchema,
    items: &[Row],
) -> Result<ByRow, Undecodable> {
    let mut rows = ByRow::new();
    for Row { key, value } in items {
        let base = stored::row_key(key)?;
        let version = stored::record(value)?.clock;
        if base.index != ITEM_INDEX {
            continue;
        }
        let Some(item) = item_in(Some(value))? else {
            continue;
        };
        let entry = index.entry(&definition.schema, &base, &item);
        if let Some(entry) = entry.map_err(Undecodable::item)? {
            rows.insert(entry.row.into(), (version, Some(entry.item)));
        }
    }
    Ok(rows)
}

/// Groups index entries into requests by index partition. Returns `None` if one of the
/// partitions is not known here yet.
pub(super) fn group_entries(
    cx: &Context,
    keyspace: u64,
    entries: ByRow,
    purge: bool,
) -> Option<Vec<Operation>> {
    let mut by_group: BTreeMap<GroupId, Vec<Entry>> = BTreeMap::new();
    for (row, (version, item)) in entries {
        if purge && item.is_some() {
            continue;
        }
        let group = cx.gateway.group_of(&cx.view, keyspace, &row)?;
        let record = match item {
            Some(item) => encode_record(HlcTimestamp(version), &item),
            None => encode_tombstone(HlcTimestamp(version)),
        };
        let entry = Entry {
            row,
            record,
            purge,
            expected_version: 0,
        };
        by_group.entry(group).or_default().push(entry);
    }
    let mut operations = Vec::new();
    for entries in by_group.into_values() {
        let mut part = Vec::new();
        let mut bytes = 0;
        for entry in entries {
            bytes += entry.row.len() + entry.record.len();
            part.push(entry);
            if part.len() >= ENTRIES_MAX || bytes >= ENTRIES_BYTES {
                operations.push(entries_to(keyspace, std::mem::take(&mut part)));
                bytes = 0;
            }
        }
        if !part.is_empty() {
            operations.push(entries_to(keyspace, part));
        }
    }
    Some(operations)
}
