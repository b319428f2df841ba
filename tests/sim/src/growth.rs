//! The growth scenario: the replication factor of a fault-free cluster is raised while one
//! partition receives constant writes.
//!
//! The snapshot of that partition takes so long that the Raft log is truncated in the meantime.
//! When it completes, the learner lags far more than a promotion allows.

use kv_core::api::{Action, Operation};
use kv_core::meta::MetaState;
use kv_core::meta::wire::Change;
use kv_core::reactor::{Input, Request};
use kv_model::AttributeValue;
use kv_model::encoding::item;

use super::bootstrap;
use super::schedule::{Fault, OperatorRequest, Plan, Scenario};
use super::workload::{ACCOUNT, caller, write_to};
use super::world::{Event, World};

const SECOND: u64 = 1_000_000;
const NODES: u64 = 5;
/// The table that receives the writes.
const TABLE: &str = "growth";
/// The time at which the writes begin, in µs.
pub const BEGINS_US: u64 = 3 * SECOND;
/// From this time until the replication factor is raised, the table also receives about 40 large
/// items, which make its snapshot take several seconds. In µs.
const FILLS_US: u64 = 8 * SECOND;
const ITEM_BYTES: usize = 4_000;
/// The time at which the replication factor is raised, in µs. The table has its initial replicas by
/// then.
const GROWS_US: u64 = 10 * SECOND;
/// The rebalancing bandwidth per node. It is so low that the Raft log cannot retain all writes that
/// arrive during the snapshot.
const MOVE_BYTES_PER_SECOND: u64 = 32_000;
/// The pause between two writes or pairs of writes, in µs.
const PAUSE_US: u64 = 2_000;

pub fn plan() -> Plan {
    Plan {
        nodes: NODES,
        scenario: Scenario::Growth,
        flush_log_bytes: 20_000,
        dedup_entries_max: 0,
        backfill_page_bytes: 0,
        background_share_percent: 0,
        repair_after_ms: 0,
        ahead_ms: 0,
        has_proxies: false,
        scrub_interval_ms: 0,
        probation_us: SECOND,
        drift_ppm: vec![0; NODES as usize],
        faults: vec![(0, Fault::Heal)],
        operator_requests: vec![(GROWS_US, OperatorRequest::Replicas(NODES as u32))],
    }
}

impl World {
    pub(super) fn is_growth(&self) -> bool {
        self.plan.scenario == Scenario::Growth
    }

    /// Returns the initial metadata for the scenario. The growth scenario pauses splits, because
    /// smaller partitions would be copied too quickly.
    pub(super) fn first_metadata(&self) -> MetaState {
        let mut state = bootstrap::metadata(self.plan.nodes);
        if self.restarts.is_zoneless {
            for id in 1..=self.plan.nodes {
                let node = state.nodes.get_mut(&id).expect("an initial node");
                node.zone = bootstrap::ZONES[0].to_owned();
            }
        }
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
            if self.plan.scenario == Scenario::Traffic {
                (settings.split_paused, settings.rebalance_paused) = (true, true);
                settings.partition_bytes_max = 0;
            }
            if self.is_growth() {
                settings.split_paused = true;
                settings.move_bytes_per_second = MOVE_BYTES_PER_SECOND;
            }
        }
        state
    }

    /// Writes to the table, and schedules the next write.
    pub(super) fn write_growth_table(&mut self) {
        self.push(self.at_us + PAUSE_US, Event::Growth);
        let node = 1 + self.random.below(self.plan.nodes);
        let view = self.node(node).view.clone();
        if let Some(table) = view.state.table_named(ACCOUNT, TABLE) {
            self.churn_write(node, &view, TABLE);
            if (FILLS_US..GROWS_US).contains(&self.at_us) && self.random.chance(40) {
                self.put_large_item(node, table.id);
            }
        } else if self.random.chance(10) {
            let mut change = bootstrap::create_table(TABLE, u64::MAX, 1);
            if let Change::CreateTable(table) = &mut change {
                // A change log would grow faster than it is copied.
                (table.stream, table.indexes) = (None, Vec::new());
            }
            self.send_meta_request(node, 0, change);
        }
    }

    fn put_large_item(&mut self, node: u64, table: u64) {
        let write = write_to(table, self.at_us.to_string(), |mut key| {
            key.insert("v".to_owned(), AttributeValue::S("v".repeat(ITEM_BYTES)));
            Action::Put(item::encode(&key))
        });
        let request = Request {
            token: 0,
            caller: caller(),
            operation: Operation::Write(write),
            deadline_us: self.nodes[node as usize - 1].clock.mono_us(self.at_us) + 2 * SECOND,
        };
        self.deliver(node, 0, Input::Request(request));
    }
}
