//! The scenario of an absent node. It misses more than the Raft logs hold in memory, while the
//! other two split partitions, transfer leaders and restart. It must then catch up without a
//! snapshot. Half of the items expire, and TTL must delete exactly those.

use kv_core::api::{Action, Operation};
use kv_core::meta::wire::{BeginSplit, Change};
use kv_core::reactor::Input;
use kv_core::store::Store;
use kv_model::AttributeValue;
use kv_model::encoding::item;

use crate::lasting::Requests;
use crate::node::REACTORS;
use crate::schedule::Plan;
use crate::traffic::{TABLE, plan};
use crate::workload::{EXPIRY, number, write_to};
use crate::world::World;
use crate::{Options, Outcome, bootstrap};

const SECOND: u64 = 1_000_000;
const ITEMS_PER_ROUND: u64 = 200;

pub fn run(options: Options) -> Outcome {
    let plan = Plan {
        flush_log_bytes: 40_000,
        ..plan(3)
    };
    let mut world = World::with_plan(options, plan);
    world.requests = Some(Requests::default());
    let result = world.absence([0, 1, 2].map(|it| 1 + (options.seed + it) % 3));
    world.check(result);
    world.outcome()
}

impl World {
    fn absence(&mut self, [absent, restarted, stable]: [u64; 3]) -> Result<(), String> {
        let table = self.create_traffic_table(2)?;
        self.send_meta_request(stable, 0, bootstrap::expire(TABLE));
        self.write_round(stable, table)?;
        self.crash(absent);
        self.write_round(stable, table)?;

        let at = crate::traffic::put(table, self.random.below(1000).to_string()).row;
        let group = self
            .node(stable)
            .view
            .route(&at)
            .map_or(0, |it| it.group.id);
        let split = BeginSplit {
            group,
            at,
            ..BeginSplit::default()
        };
        self.send_meta_request(stable, 0, Change::BeginSplit(split));
        self.write_round(stable, table)?;
        (0..REACTORS).for_each(|it| self.deliver(restarted, it, Input::TransferAllLeaders));
        self.write_round(stable, table)?;
        // A crash before its first complete flush loses a catch-up log, by design.
        let flushed = self.node(restarted).disk.store.flush();
        flushed.map_err(|error| error.to_string())?;
        self.crash(restarted);
        self.start(restarted);
        self.run_until(self.at_us + 5 * SECOND);
        self.write_round(stable, table)?;

        self.start(absent);
        self.write_round(stable, table)?;
        self.run_until(self.at_us + 20 * SECOND);
        let sum = |of: fn(&kv_core::reactor::Reactor) -> u64| -> u64 {
            self.reactors().iter().map(|(it, _)| of(it)).sum()
        };
        let slots = self.nodes[absent as usize - 1].slots.iter();
        let snapshots: u64 = slots
            .map(|it| it.reactor.counts().snapshots_installed)
            .sum();
        let pages = sum(|it| it.counts().catch_up_pages_sent);
        let retained = sum(|it| it.counts().catch_up_log_bytes);
        let items = self.stored_rows(absent, table) as u64;
        let partitions = self.node(stable).view.state.groups_of(table).count();
        if pages == 0
            || (snapshots, retained, items, partitions) != (0, 0, 6 * ITEMS_PER_ROUND / 2, 3)
        {
            return Err(format!(
                "node {absent} has {items} items in {partitions} partitions after {snapshots} \
                 snapshots and {pages} pages, and {retained} bytes are still retained"
            ));
        }
        Ok(())
    }

    /// Puts new items through a node. Every second one expires within a few seconds.
    fn write_round(&mut self, node: u64, table: u64) -> Result<(), String> {
        for round in 0..ITEMS_PER_ROUND {
            let expiry_s = self.nodes[0].clock.now(self.at_us).wall_ms / 1000 + round % 7;
            let write = write_to(table, self.at_us.to_string(), |mut item| {
                item.extend([match round % 2 {
                    0 => (EXPIRY.to_owned(), number(expiry_s)),
                    _ => ("v".to_owned(), AttributeValue::S("v".repeat(1000))),
                }]);
                Action::Put(item::encode(&item))
            });
            self.send_request(node, Operation::Write(write));
        }
        self.run_until(self.at_us + 2 * SECOND);
        let failures = self.requests.get_or_insert_default().take_failures();
        failures.into_iter().next().map_or(Ok(()), Err)
    }
}
