//! Counts the frames between the nodes of a cluster without faults, first while it is idle and then
//! under writes. The benchmarks use this for clusters that are too large for one machine.
//!
//! The partitions and the writes grow with the number of nodes. In a cluster that scales perfectly,
//! each node's traffic would therefore stay the same.

use std::collections::BTreeMap;

use kv_core::api::{Action, Operation, Write};
use kv_core::meta::records::TableState;
use kv_core::meta::wire::Change;
use kv_core::reactor::{Input, Request, Tuning};
use kv_core::wire;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::value::{AttributeValue, Item};

use super::node::REACTORS;
use super::schedule::{Plan, Scenario};
use super::workload::{ACCOUNT, caller};
use super::world::World;
use super::{Options, bootstrap, growth};

const SECOND: u64 = 1_000_000;
pub(crate) const TABLE: &str = "traffic";
const PARTITIONS_PER_NODE: u64 = 20;
const WRITES_PER_NODE_AND_SECOND: u64 = 100;
const VALUE_BYTES: usize = 1000;
const CREATE_TIMEOUT_US: u64 = 60 * SECOND;
/// The time for nodes to join, for groups to become quiescent, and for gateways to find leaders.
const SETTLE_US: u64 = 5 * SECOND;
const PHASE_US: u64 = 5 * SECOND;

/// The frames that a node has sent and received, and their bytes, per second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rate {
    pub frames: f64,
    pub bytes: f64,
}

/// The traffic of one phase, by node and by [kind of frame](wire::kind_name).
#[derive(Debug, Default)]
pub struct Traffic {
    pub rates: BTreeMap<(u64, &'static str), Rate>,
    /// The writes that have succeeded.
    pub(super) writes: u64,
}

impl Traffic {
    pub(super) fn count(&mut self, from: u64, to: u64, frame: &[u8]) {
        let seconds = PHASE_US as f64 / SECOND as f64;
        for node in [from, to] {
            let rate = self.rates.entry((node, wire::kind_name(frame)));
            let rate = rate.or_default();
            rate.frames += 1.0 / seconds;
            rate.bytes += frame.len() as f64 / seconds;
        }
    }
}

/// Returns the plan of a cluster without clock drift or operator requests.
pub(crate) fn plan(nodes: u64) -> Plan {
    Plan {
        scenario: Scenario::Traffic,
        nodes,
        flush_log_bytes: Tuning::default().flush_log_bytes,
        drift_ppm: vec![0; nodes as usize],
        operator_requests: Vec::new(),
        ..growth::plan()
    }
}

/// Returns the traffic of an idle cluster of 3 to 63 nodes, and its traffic under writes.
///
/// # Errors
/// Fails if an invariant is violated, or if the cluster does not serve the writes.
pub fn measure(seed: u64, nodes: u64) -> Result<[Traffic; 2], String> {
    let plan = plan(nodes);
    let options = Options {
        seed,
        with_text: false,
    };
    let mut world = World::with_plan(options, plan);
    let table = world.create_traffic_table(nodes * PARTITIONS_PER_NODE)?;
    world.run_until(world.at_us + SETTLE_US);
    world.traffic = Some(Traffic::default());
    world.run_until(world.at_us + PHASE_US);
    let idle = world.traffic.take().unwrap_or_default();
    world.write_steadily(table, SETTLE_US);
    world.traffic = Some(Traffic::default());
    let sent = world.write_steadily(table, PHASE_US);
    let writing = world.traffic.take().unwrap_or_default();
    match world.failure {
        Some(failure) => Err(failure),
        // The last writes are still in flight.
        None if writing.writes < sent * 95 / 100 => Err(format!(
            "only {} of {sent} writes succeeded",
            writing.writes
        )),
        None => Ok([idle, writing]),
    }
}

impl World {
    /// Returns the table's ID once it is active.
    pub(super) fn create_traffic_table(&mut self, partitions: u64) -> Result<u64, String> {
        self.run_until(SETTLE_US);
        let mut create = bootstrap::create_table(TABLE, u64::MAX, partitions as u32);
        if let Change::CreateTable(table) = &mut create {
            (table.stream, table.indexes) = (None, Vec::new());
        }
        self.send_meta_request(1, 0, create);
        while self.at_us < CREATE_TIMEOUT_US {
            self.run_until(self.at_us + SECOND);
            let table = self.nodes[0].view.state.table_named(ACCOUNT, TABLE);
            if let Some(table) = table.filter(|table| table.state() == TableState::Active) {
                return Ok(table.id);
            }
        }
        Err("the table did not become active".to_owned())
    }

    /// Puts new items through random nodes, and returns their number.
    pub(super) fn write_steadily(&mut self, table: u64, for_us: u64) -> u64 {
        let count = self.plan.nodes * WRITES_PER_NODE_AND_SECOND * for_us / SECOND;
        let began_us = self.at_us;
        for number in 1..=count {
            let node = 1 + self.random.below(self.plan.nodes);
            let reactor = self.random.below(u64::from(REACTORS)) as u32;
            let request = Request {
                token: 0,
                caller: caller(),
                operation: Operation::Write(put(table, self.at_us.to_string())),
                deadline_us: self.nodes[node as usize - 1].clock.mono_us(self.at_us) + 5 * SECOND,
            };
            self.deliver(node, reactor, Input::Request(request));
            self.run_until(began_us + for_us * number / count);
        }
        count
    }
}

pub(super) fn put(table: u64, name: String) -> Write {
    let hash = partition_key(&[Part::S(&name)]);
    let mut item: Item = [("pk".to_owned(), AttributeValue::S(name))].into();
    let key = item::encode(&item);
    item.insert("v".to_owned(), AttributeValue::S("v".repeat(VALUE_BYTES)));
    Write {
        table,
        row: row_key(table, token(&hash), &hash, ITEM_INDEX, &[]).into(),
        key,
        action: Some(Action::Put(item::encode(&item))),
        ..Default::default()
    }
}
