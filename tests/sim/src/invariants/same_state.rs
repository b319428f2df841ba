//! Replicas at the same applied index hold byte-identical data, change logs and dedup tables (state
//! machine replication; Schneider, 1990).

use std::collections::BTreeMap;

use kv_core::ids::GroupId;
use kv_core::partition::command::{ReplicaState, replica_key, replica_ranges};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, Reader};
use prost::Message as _;

use super::Result;

#[derive(Debug, Default)]
pub struct SameState {
    /// The checksum of the state, by group and applied index.
    sums: BTreeMap<(GroupId, u64), u32>,
}

impl SameState {
    pub fn check(&mut self, reactor: &Reactor, store: &MemoryStore) -> Result {
        for (group, state) in reactor.inspect() {
            if group.is_installing() || !group.is_initialized() || state.applied_index <= 1 {
                continue;
            }
            // The engine must hold the state that the reactor considers applied.
            let row = store
                .get(ColumnFamily::State, &replica_key(group.id, group.replica))
                .map_err(|e| e.to_string())?;
            let stored = row.and_then(|row| ReplicaState::decode(row).ok());
            if stored.as_ref() != Some(state) {
                let stored = stored.map(|s| s.applied_index);
                return Err(format!(
                    "replica {} of group {} has applied {}, but its engine has {stored:?}",
                    group.replica, group.id, state.applied_index
                ));
            }
            let sum = checksum(state, store)?;
            let known = *self
                .sums
                .entry((group.id, state.applied_index))
                .or_insert(sum);
            if known != sum {
                return Err(format!(
                    "two replicas of group {} that have applied {} hold different state (replica {})",
                    group.id, state.applied_index, group.replica
                ));
            }
        }
        Ok(())
    }
}

fn checksum(state: &ReplicaState, store: &MemoryStore) -> std::result::Result<u32, String> {
    let mut sum = crc32fast::Hasher::new();
    let common = ReplicaState {
        replica: 0,
        ..state.clone()
    };
    sum.update(&common.encode_to_vec());
    for range in replica_ranges(state) {
        let read = store.scan(&range, false, &mut |key, value| {
            sum.update(&(key.len() as u32).to_be_bytes());
            sum.update(key);
            sum.update(value);
            true
        });
        read.map_err(|error| error.to_string())?;
    }
    Ok(sum.finalize())
}
