//! A calm cluster that is to have more copies of everything while one partition is written to without a pause.
//!
//! To copy that one takes longer than any log keeps what is written meanwhile, and by then there is far more of it than a newcomer may lack.

use kv_core::meta::MetaState;
use kv_core::meta::wire::Change;

use super::bootstrap;
use super::schedule::{Fault, Order, Plan, Scenario};
use super::workload::ACCOUNT;
use super::world::{What, World};

const SECOND: u64 = 1_000_000;
const NODES: u64 = 5;
/// The table that is written to.
const TABLE: &str = "growth";
/// From when on it is, and when the copies are wanted, µs: the table has its first ones by then.
pub const BEGINS_US: u64 = 3 * SECOND;
const GROWS_US: u64 = 10 * SECOND;
/// What a node may send for moves, bytes a second: so little that no log keeps what is written while the partition is on its way.
const MOVE_BYTES_PER_SECOND: u64 = 32_000;
/// Pause between two writes or pairs of them, µs.
const PAUSE_US: u64 = 2_000;

pub fn plan() -> Plan {
    Plan {
        nodes: NODES,
        scenario: Scenario::Growth,
        flush_log_bytes: 20_000,
        requests_max: 0,
        fill_bytes: 0,
        background_share_percent: 0,
        repair_after_ms: 0,
        ahead_ms: 0,
        drift_ppm: vec![0; NODES as usize],
        faults: vec![(0, Fault::Heal)],
        orders: vec![(GROWS_US, Order::Copies(NODES as u32))],
    }
}

impl World {
    pub(super) fn is_growth(&self) -> bool {
        self.plan.scenario == Scenario::Growth
    }

    /// What the cluster begins with. Parts of a partition that grows would be quicker on their way than it is.
    pub(super) fn first_metadata(&self) -> MetaState {
        let mut state = bootstrap::metadata(self.plan.nodes);
        if let Some(settings) = &mut state.cluster.settings {
            settings.repair_after_ms = self.plan.repair_after_ms;
            settings.background_share_percent = self.plan.background_share_percent;
            if self.plan.scenario == Scenario::Contention {
                (settings.split_paused, settings.move_bytes_per_second) = (true, 0);
            }
            if self.plan.scenario == Scenario::ScaleOut {
                // The default maximum keeps the partitions few.
                settings.partition_bytes_max = 0;
            }
            if self.is_growth() {
                settings.split_paused = true;
                settings.move_bytes_per_second = MOVE_BYTES_PER_SECOND;
            }
        }
        state
    }

    /// Writes to the table, and comes again.
    pub(super) fn tend_growth(&mut self) {
        self.push(self.at_us + PAUSE_US, What::Growth);
        let node = 1 + self.random.below(self.plan.nodes);
        let view = self.node(node).view.clone();
        if view.state.table_named(ACCOUNT, TABLE).is_some() {
            self.churn_write(node, &view, TABLE);
        } else if self.random.chance(10) {
            let mut change = bootstrap::create_table(TABLE, u64::MAX, 1);
            if let Change::CreateTable(table) = &mut change {
                // A change log would grow faster than it is copied.
                (table.stream, table.indexes) = (None, Vec::new());
            }
            self.ask_meta(node, 0, change);
        }
    }
}
