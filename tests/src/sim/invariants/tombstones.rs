//! No tombstone of a global index stays for ever: the change that made it is still in a log of the table
//! (DESIGN §6, "GSI": versioned tombstones stay until the lineage's cursors have passed). A change that the sweep has passed wrongly shows once it is cut.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::meta::records::Table;
use kv_core::partition::command::{Change, content};
use kv_core::shard::Shard;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{Keyspace, Reader};
use kv_model::encoding::record::Record;
use prost::Message as _;

use super::Result;

/// Of what leaders hold, once faults have ended and the clients are quiet.
pub fn check(shards: &[(&Shard, &MemoryStore)], table: &Table) -> Result {
    let mut logged = BTreeSet::new();
    for change in led(shards, table.id, Keyspace::ChangeLog)? {
        logged.insert(Change::decode(change).map_err(|e| e.to_string())?.stamp);
    }
    for index in table.indexes.iter().filter(|index| !index.local) {
        for record in led(shards, index.id, Keyspace::Data)? {
            let record = Record::parse(&record).map_err(|e| e.to_string())?;
            if record.tombstone && !logged.contains(&record.clock) {
                return Err(format!(
                    "index {} has a tombstone of version {} that nobody will purge",
                    index.name, record.clock
                ));
            }
        }
    }
    Ok(())
}

/// The values that the partitions of a table or an index have in one keyspace of the engine.
fn led(
    shards: &[(&Shard, &MemoryStore)],
    table: u64,
    keyspace: Keyspace,
) -> std::result::Result<Vec<Bytes>, String> {
    let mut values = Vec::new();
    for (shard, store) in shards {
        let replicas = shard.inspect();
        let led = replicas.filter(|(group, state)| group.is_leader() && state.table == table);
        let ranges = led.flat_map(|(_, state)| content(state));
        for range in ranges.filter(|range| range.keyspace == keyspace) {
            let read = store.scan(&range, false, &mut |_, value| {
                values.push(Bytes::copy_from_slice(value));
                true
            });
            read.map_err(|error| error.to_string())?;
        }
    }
    Ok(values)
}
