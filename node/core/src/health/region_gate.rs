//! Whether a node may serve the items of global tables. `regions::catch_up` opens the gate.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::meta::MetaState;
use crate::meta::regions::GlobalTable;
use crate::mutants::{Mutant, active};

/// A lease and not a flag, so that it is closed at a start and after a pause of the process, before
/// any thread has noticed either. All threads of a node share it.
#[derive(Debug, Default)]
pub struct RegionGate {
    /// In monotonic µs.
    open_until_us: AtomicU64,
}

impl RegionGate {
    /// Returns for how long the gate stays open unless it is extended, in µs.
    pub fn left_us(&self, now_us: u64) -> u64 {
        let until_us = self.open_until_us.load(Ordering::Relaxed);
        until_us.saturating_sub(now_us)
    }

    pub fn is_open(&self, now_us: u64) -> bool {
        self.left_us(now_us) > 0 || active(Mutant::ServesBeforeCatchUp)
    }

    /// Whether clients must not use the items of a table or a global index.
    pub fn blocks(&self, state: &MetaState, keyspace: u64, now_us: u64) -> bool {
        if state.regions.name.is_empty() || self.is_open(now_us) {
            return false;
        }
        let table = state.table_of_keyspace(keyspace);
        let global = table.and_then(|table| table.live_global());
        global.is_some_and(GlobalTable::has_peers)
    }

    pub(crate) fn open_until(&self, until_us: u64) {
        self.open_until_us.fetch_max(until_us, Ordering::Relaxed);
    }
}
