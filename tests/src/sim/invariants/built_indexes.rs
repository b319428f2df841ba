//! A global index that was added to a live table equals its definition over the table, once faults have ended and the clients are quiet: whatever
//! was written before, while or after it was filled (DESIGN §6, "GSI"; Rae et al., "Online, Asynchronous Schema Change in F1").

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::meta::records::{Index, Table};
use kv_core::shard::Shard;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{KeyRange, Keyspace, Reader};
use kv_model::encoding::key::RowKey;
use kv_model::encoding::record::Record;

type Rows = BTreeMap<Bytes, Bytes>;

/// Compares what leaders hold of both; answers how many entries there are.
pub fn check(
    shards: &[(&Shard, &MemoryStore)],
    table: &Table,
    index: &Index,
) -> Result<u64, String> {
    let words = |error: kv_model::encoding::Error| error.to_string();
    let (of_table, of_index) = (table.schema(), index.schema());
    let mut due = Rows::new();
    for (row, item) in led(shards, table.id)? {
        let base = RowKey::parse(&row).map_err(words)?;
        let entry = of_index.entry(&of_table, &base, &item).map_err(words)?;
        due.extend(entry.map(|entry| (entry.row.into(), entry.item)));
    }
    let found = led(shards, index.id)?;
    let mut rows = due.keys().chain(found.keys());
    match rows.find(|row| due.get(*row) != found.get(*row)) {
        Some(row) => Err(format!(
            "index {} has {:?} at {row:?}, its table makes that {:?}",
            index.name,
            found.get(row),
            due.get(row)
        )),
        None => Ok(found.len() as u64),
    }
}

/// The items or entries of a keyspace, by row.
fn led(shards: &[(&Shard, &MemoryStore)], keyspace: u64) -> Result<Rows, String> {
    let mut records = Rows::new();
    for (shard, store) in shards {
        let replicas = shard.inspect();
        for (_, state) in replicas.filter(|(g, state)| g.is_leader() && state.table == keyspace) {
            let range = KeyRange {
                keyspace: Keyspace::Data,
                start: state.start.clone(),
                end: state.end.clone(),
            };
            let read = store.scan(&range, false, &mut |row, record| {
                records.insert(Bytes::copy_from_slice(row), Bytes::copy_from_slice(record));
                true
            });
            read.map_err(|error| error.to_string())?;
        }
    }
    let mut rows = Rows::new();
    for (row, bytes) in records {
        let record = Record::parse(&bytes).map_err(|error| error.to_string())?;
        if !record.tombstone {
            rows.insert(row, bytes.slice_ref(record.payload));
        }
    }
    Ok(rows)
}
