//! Once faults and client writes have stopped, every index matches its definition. Each item that
//! has the index key has exactly one up-to-date entry, and there are no other entries (Bronson et
//! al., "TAO", on what asynchronous indexes must not lose).

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::meta::records::Table;
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader};
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, RowKey, decode_tuple};
use kv_model::encoding::record::Record;
use kv_model::value::AttributeValue;

use super::Result;

/// The name of an item and the tag that it is indexed by.
type Key = (String, String);

/// The contents of a table and its indexes, as stored on the partition leaders.
#[derive(Debug, Default)]
pub struct Indexes {
    /// The items that have a tag, by their expected index key.
    items: BTreeMap<Key, Bytes>,
    global: BTreeMap<Key, Bytes>,
    local: BTreeMap<Key, Bytes>,
}

fn text(value: Option<&AttributeValue>) -> std::result::Result<String, String> {
    match value {
        Some(AttributeValue::S(text)) => Ok(text.clone()),
        Some(AttributeValue::N(number)) => Ok(number.to_string()),
        other => Err(format!("expected a key, found {other:?}")),
    }
}

impl Indexes {
    /// Collects the rows of the partitions that a reactor leads.
    pub fn add(&mut self, reactor: &Reactor, store: &MemoryStore, table: &Table) -> Result {
        let global = table.indexes.iter().find(|index| !index.local);
        for (group, state) in reactor.inspect() {
            let is_index = global.is_some_and(|index| index.id == state.table);
            if !group.is_leader() || state.table != table.id && !is_index {
                continue;
            }
            let range = KeyRange {
                column_family: ColumnFamily::Data,
                start: state.start.clone(),
                end: state.end.clone(),
            };
            let mut rows = Vec::new();
            let read = store.scan(&range, false, &mut |key, value| {
                rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                true
            });
            read.map_err(|error| error.to_string())?;
            for (key, value) in rows {
                self.add_row(&key, &value, is_index)?;
            }
        }
        Ok(())
    }

    fn add_row(&mut self, key: &[u8], value: &Bytes, is_index: bool) -> Result {
        let message = |error: kv_model::encoding::Error| error.to_string();
        let row = RowKey::parse(key).map_err(message)?;
        let record = Record::parse(value).map_err(message)?;
        if record.tombstone {
            return Ok(());
        }
        let payload = value.slice_ref(record.payload);
        let hash = decode_tuple(row.partition_key).map_err(message)?;
        let sort = decode_tuple(row.sort_key).map_err(message)?;
        if is_index {
            let key = (text(sort.first())?, text(hash.first())?);
            self.global.insert(key, payload);
        } else if row.index == ITEM_INDEX {
            let whole = item::decode(&payload).map_err(message)?;
            if let Some(tag) = whole.get("tag1") {
                let key = (text(hash.first())?, text(Some(tag))?);
                self.items.insert(key, payload);
            }
        } else {
            let key = (text(hash.first())?, text(sort.first())?);
            self.local.insert(key, payload);
        }
        Ok(())
    }

    /// Compares the collected index entries with the items.
    pub fn check(&self) -> Result {
        let keys = |of: &BTreeMap<Key, Bytes>| of.keys().cloned().collect::<Vec<_>>();
        if keys(&self.local) != keys(&self.items) {
            return Err(format!(
                "a local index has entries {:?}, its items are {:?}",
                keys(&self.local),
                keys(&self.items)
            ));
        }
        if keys(&self.global) != keys(&self.items) {
            return Err(format!(
                "a global index has entries {:?}, its items are {:?}",
                keys(&self.global),
                keys(&self.items)
            ));
        }
        let old = self
            .global
            .iter()
            .find(|(key, entry)| self.items.get(key) != Some(entry));
        match old {
            Some((key, _)) => Err(format!(
                "the entry {key:?} of a global index differs from its item"
            )),
            None => Ok(()),
        }
    }
}
