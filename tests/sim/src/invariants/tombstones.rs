//! Every tombstone of a global index is eventually collected: the change that created it is still
//! in one of the table's change logs. Tombstones stay until the checkpoints of the partition and
//! its ancestors have passed them. If tombstone GC wrongly skips a change, the check fails once
//! that change is truncated.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::meta::records::Table;
use kv_core::partition::command::{ChangeRecord, replica_ranges};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, Reader};
use kv_model::encoding::record::Record;
use prost::Message as _;

use super::Result;

/// Checks the data on the leaders. Call this after faults and client writes have stopped.
pub fn check(reactors: &[(&Reactor, &MemoryStore)], table: &Table) -> Result {
    let mut logged = BTreeSet::new();
    for change in leader_values(reactors, table.id, ColumnFamily::ChangeLog)? {
        logged.insert(
            ChangeRecord::decode(change)
                .map_err(|e| e.to_string())?
                .version(),
        );
    }
    for index in table.indexes.iter().filter(|index| !index.local) {
        for record in leader_values(reactors, index.id, ColumnFamily::Data)? {
            let record = Record::parse(&record).map_err(|e| e.to_string())?;
            if record.tombstone && !logged.contains(&record.clock) {
                return Err(format!(
                    "index {} has a tombstone of version {} that GC will never remove",
                    index.name, record.clock
                ));
            }
        }
    }
    Ok(())
}

/// Returns the values that the leaders of a table or index store in one column family.
fn leader_values(
    reactors: &[(&Reactor, &MemoryStore)],
    table: u64,
    keyspace: ColumnFamily,
) -> std::result::Result<Vec<Bytes>, String> {
    let mut values = Vec::new();
    for (reactor, store) in reactors {
        let replicas = reactor.inspect();
        let led = replicas.filter(|(group, state)| group.is_leader() && state.table == table);
        let ranges = led.flat_map(|(_, state)| replica_ranges(state));
        for range in ranges.filter(|range| range.column_family == keyspace) {
            let read = store.scan(&range, false, &mut |_, value| {
                values.push(Bytes::copy_from_slice(value));
                true
            });
            read.map_err(|error| error.to_string())?;
        }
    }
    Ok(values)
}
