//! A global index that was added to a live table matches its definition once faults and client
//! writes have stopped. This covers items written before, during and after the backfill (Rae et
//! al., "Online, Asynchronous Schema Change in F1").

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::meta::records::{Index, Table};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader};
use kv_model::encoding::key::RowKey;
use kv_model::encoding::record::Record;

type Rows = BTreeMap<Bytes, Bytes>;

/// Compares the index with its table, as stored on the leaders. Returns the number of index
/// entries.
pub fn check(
    reactors: &[(&Reactor, &MemoryStore)],
    table: &Table,
    index: &Index,
) -> Result<u64, String> {
    let message = |error: kv_model::encoding::Error| error.to_string();
    let (table_schema, index_schema) = (table.schema(), index.schema());
    let mut expected = Rows::new();
    for (row, item) in leader_rows(reactors, table.id)? {
        let base = RowKey::parse(&row).map_err(message)?;
        let entry = index_schema
            .entry(&table_schema, &base, &item)
            .map_err(message)?;
        expected.extend(entry.map(|entry| (entry.row.into(), entry.item)));
    }
    let found = leader_rows(reactors, index.id)?;
    let mut rows = expected.keys().chain(found.keys());
    match rows.find(|row| expected.get(*row) != found.get(*row)) {
        Some(row) => Err(format!(
            "index {} has {:?} at {row:?}, but its table implies {:?}",
            index.name,
            found.get(row),
            expected.get(row)
        )),
        None => Ok(found.len() as u64),
    }
}

/// Returns the items of a table or the entries of an index that the leaders store, by row key.
fn leader_rows(reactors: &[(&Reactor, &MemoryStore)], keyspace: u64) -> Result<Rows, String> {
    let mut records = Rows::new();
    for (reactor, store) in reactors {
        let replicas = reactor.inspect();
        for (_, state) in replicas.filter(|(g, state)| g.is_leader() && state.table == keyspace) {
            let range = KeyRange {
                column_family: ColumnFamily::Data,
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
