//! Background work under contention gets its guaranteed share, and little more.
//!
//! A seed selects a kind of work, a cause of contention and a share. The same work then runs twice:
//! once with a guaranteed share of 100%, which gives its full speed under that contention, and once
//! with the selected share. The ratio of the two durations must match the share.
//!
//! Seeds without contention check that the work runs at full speed beside a light load. Index
//! builds also check the progress that the metadata leader reports.
//!
//! `partitions` covers the kinds of work that run for many partitions at once.

mod partitions;

use bytes::Bytes;
use kv_core::api::{Action, Operation};
use kv_core::meta::records::{Index, KeyAttribute, Table, TableState};
use kv_core::meta::wire::{Change, IndexChange, NodeChange, NodeEvent, UpdateTable};
use kv_core::reactor::{IndexBuild, Input, Request};
use kv_core::store::{ColumnFamily, KeyRange, Reader as _};
use kv_model::encoding::item;
use kv_model::value::{AttributeValue, Item};

use super::schedule::{Plan, Scenario};
use super::workload::{ACCOUNT, EXPIRY, caller, number, write_to};
use super::world::World;
use super::{Options, Outcome, bootstrap, growth};

const SECOND: u64 = 1_000_000;
const TABLE: &str = "contended";
/// The time between two client writes to the table.
const WRITE_EVERY_US: u64 = 25_000;
/// The simulated time that any phase of a run may take.
const PHASE_MAX_US: u64 = 200 * SECOND;
/// The measured speed must lie between these multiples of the expected speed. Runs are a few
/// seconds long, so the burst that the scheduler allows at the start raises their speed.
const TOLERANCE: std::ops::Range<f64> = 0.85..1.8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    IndexBuild,
    Expiry,
    Rebalance,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contention {
    /// Reactors wait for a CPU whenever they wake up.
    Cpu,
    /// Syncs of the log are slow.
    Disk,
    None,
}

const CASES: [(Work, Contention); 6] = [
    (Work::IndexBuild, Contention::Cpu),
    (Work::Expiry, Contention::Disk),
    (Work::Rebalance, Contention::Cpu),
    (Work::IndexBuild, Contention::None),
    (Work::IndexBuild, Contention::Disk),
    (Work::Expiry, Contention::Cpu),
];
const SHARES_PERCENT: [u32; 5] = [25, 10, 40, 15, 50];

/// Runs one seed. Nine consecutive seeds cover every case, and seeds 6 to 8 those of `partitions`.
pub fn run(options: Options) -> Outcome {
    let case = options.seed as usize % (CASES.len() + partitions::CASES.len());
    let Some(&(work, contention)) = CASES.get(case) else {
        return partitions::run(options, partitions::CASES[case - CASES.len()]);
    };
    let percent = SHARES_PERCENT[options.seed as usize % SHARES_PERCENT.len()];
    let measure = |percent| {
        let plan = Plan {
            scenario: Scenario::Contention,
            nodes: if work == Work::Rebalance { 5 } else { 3 },
            flush_log_bytes: 200_000,
            backfill_page_bytes: 1_000,
            background_share_percent: percent,
            operator_requests: Vec::new(),
            ..growth::plan()
        };
        let mut world = World::with_plan(options, plan).with_clock_steps();
        (world.measure(work, contention), world)
    };
    let ((full_us, _), (shared_us, mut world)) = (measure(100), measure(percent));
    let expected = match contention {
        Contention::None => 1.0,
        _ => f64::from(percent) / 100.0,
    };
    let result = full_us.and_then(|full_us| {
        let speed = full_us as f64 / shared_us? as f64;
        println!("{work:?}, contention {contention:?}, share {percent}%: speed {speed:.2}");
        if TOLERANCE.contains(&(speed / expected)) {
            Ok(())
        } else {
            Err(format!("it ran at {speed:.2} of its full speed"))
        }
    });
    let context = format!("{work:?} with contention {contention:?} and a share of {percent}%");
    world.check(result.map_err(|why| format!("{context}: {why}")));
    world.outcome()
}

impl World {
    /// Fills a table, starts the contention and returns how long the work takes, in microseconds.
    fn measure(&mut self, work: Work, contention: Contention) -> Result<u64, String> {
        self.run_until(3 * SECOND);
        let mut create = bootstrap::create_table(TABLE, u64::MAX, 1);
        if let Change::CreateTable(table) = &mut create {
            (table.stream, table.indexes) = (None, Vec::new());
        }
        self.send_meta_request(1, 0, create);
        let is_active = |table: Table| table.state() == TableState::Active;
        self.serve_until("the table", |world| world.table().is_some_and(is_active))?;
        let (items, bytes) = match work {
            // Without contention, steps are short, so the build needs more pages.
            Work::IndexBuild if contention == Contention::None => (1_000, 1_000),
            Work::IndexBuild => (600, 0),
            Work::Expiry => (6_000, 0),
            Work::Rebalance => (300, 2_000),
        };
        for id in 1..=items {
            self.put(id, bytes);
            self.run_until(self.at_us + 200);
        }
        for node in &mut self.nodes {
            match contention {
                Contention::Cpu => node.cpu_wait_us = 30_000,
                Contention::Disk => node.disk.speed.sync_us = 100_000,
                Contention::None => {}
            }
        }
        let settled_us = self.at_us + 3 * SECOND;
        self.serve_until("the contention", |world| world.at_us >= settled_us)?;
        match work {
            Work::IndexBuild => self.build_index(),
            Work::Expiry => self.expire_items(),
            Work::Rebalance => self.move_replica(),
        }
    }

    fn build_index(&mut self) -> Result<u64, String> {
        let index = Index {
            name: "by-expiry".to_owned(),
            hash: vec![KeyAttribute {
                name: EXPIRY.to_owned(),
                kind: "N".to_owned(),
            }],
            ..Default::default()
        };
        let update = UpdateTable {
            table: bootstrap::table_name(TABLE),
            index: Some(IndexChange {
                create: Some(index),
                ..Default::default()
            }),
            ..Default::default()
        };
        self.send_meta_request(1, 0, Change::UpdateTable(update));
        self.serve_until("the first page", |world| {
            world.is_backfilled() == Some(false)
        })?;
        let mut reported = Vec::new();
        let took_us = self.serve_until("the build", |world| {
            reported.push(world.reported_build());
            world.is_backfilled() == Some(true)
        })?;
        // Reports and samples are each up to a second old, which only a long build can absorb.
        if took_us > 15 * SECOND {
            let halfway = reported.swap_remove(reported.len() / 2);
            let left = took_us / 2 / SECOND;
            let is_close = |build: &IndexBuild| {
                let is_timely = |seconds| (left * 2 / 3..=left * 2).contains(&seconds);
                (0.3..0.65).contains(&build.done) && build.seconds_left.is_some_and(is_timely)
            };
            if !halfway.as_ref().is_some_and(is_close) {
                return Err(format!("halfway, with {left} s left: {halfway:?}"));
            }
        }
        self.serve_until("the end", |world| world.reported_build().is_none())?;
        Ok(took_us)
    }

    fn expire_items(&mut self) -> Result<u64, String> {
        let all = self.stored_items_on(1);
        self.send_meta_request(1, 0, bootstrap::expire(TABLE));
        self.serve_until("the first delete", |world| world.stored_items_on(1) < all)?;
        self.serve_until("the expiry", |world| world.stored_items_on(1) <= 1)
    }

    /// Drains a node that holds a replica of the table, and measures that replica's snapshot.
    fn move_replica(&mut self) -> Result<u64, String> {
        let table = self.table().ok_or("the table is gone")?.id;
        let view = self.nodes[0].view.clone();
        let members = view.state.groups_of(table).flat_map(|g| &g.members);
        // Nodes 4 and 5 share their zones with nodes 1 and 2, so these four can be drained.
        let node = members.map(|member| member.node).find(|node| *node != 3);
        let drain = NodeChange {
            node: node.ok_or("the table has no replicas")?,
            event: NodeEvent::Drain as i32,
            ..Default::default()
        };
        self.send_meta_request(1, 0, Change::NodeChange(drain));
        let is_sent = |world: &World| world.nodes.iter().any(|node| node.sends_snapshot_of(table));
        self.serve_until("the first chunk", is_sent)?;
        self.serve_until("the snapshot", |world| !is_sent(world))
    }

    /// Writes to the table until `is_done`, and returns the time that this took.
    fn serve_until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&World) -> bool,
    ) -> Result<u64, String> {
        let began_us = self.at_us;
        while !is_done(self) {
            if let Some(failure) = &self.failure {
                return Err(failure.clone());
            }
            if self.at_us > began_us + PHASE_MAX_US {
                return Err(format!("timed out waiting for {what}"));
            }
            // Writes to one item would queue behind each other, so these delete absent items.
            self.write(u64::MAX - self.at_us, |_| Action::Delete(true));
            self.run_until(self.at_us + WRITE_EVERY_US);
        }
        Ok(self.at_us - began_us)
    }

    /// Puts an item that has already expired, with a value of `bytes`.
    fn put(&mut self, id: u64, bytes: usize) {
        let now_s = self.nodes[0].clock.now(self.at_us).wall_ms / 1000;
        self.write(id, |mut item| {
            item.insert(EXPIRY.to_owned(), number(now_s - 10_000));
            item.insert("v".to_owned(), AttributeValue::S("v".repeat(bytes)));
            Action::Put(item::encode(&item))
        });
    }

    fn write(&mut self, id: u64, action: impl FnOnce(Item) -> Action) {
        let Some(table) = self.table() else {
            return;
        };
        let write = write_to(table.id, id.to_string(), action);
        let request = Request {
            token: 0,
            caller: caller(),
            operation: Operation::Write(write),
            deadline_us: self.nodes[0].clock.mono_us(self.at_us) + 5 * SECOND,
        };
        self.deliver(1, 0, Input::Request(request));
    }

    fn table(&self) -> Option<Table> {
        let state = &self.nodes[0].view.state;
        state.table_named(ACCOUNT, TABLE).cloned()
    }

    /// The number of the table's items on a node.
    fn stored_items_on(&self, node: u64) -> usize {
        self.stored_rows(node, self.table().map_or(0, |table| table.id))
    }

    /// The number of rows that a node has of the table `id`.
    pub(crate) fn stored_rows(&self, node: u64, id: u64) -> usize {
        let [start, end] = [id, id + 1].map(|id| Bytes::copy_from_slice(&id.to_be_bytes()));
        let range = KeyRange {
            column_family: ColumnFamily::Data,
            start,
            end,
        };
        let mut count = 0;
        let store = &self.nodes[node as usize - 1].disk.store;
        let scanned = store.scan(&range, false, &mut |_, _| {
            count += 1;
            true
        });
        scanned.map_or(usize::MAX, |()| count)
    }

    /// Whether the backfill is complete on the first node, or `None` before its first page.
    fn is_backfilled(&self) -> Option<bool> {
        let index = self.table()?.indexes.first()?.id;
        let slots = self.nodes[0].slots.iter();
        slots
            .flat_map(|slot| slot.reactor.inspect())
            .find_map(|(_, state)| {
                let consumer = state
                    .consumers
                    .iter()
                    .find(|consumer| consumer.id == index)?;
                (consumer.backfill_watermark > state.start)
                    .then(|| consumer.is_backfilled(&state.end))
            })
    }

    fn reported_build(&self) -> Option<IndexBuild> {
        let slots = self.nodes.iter().flat_map(|node| &node.slots);
        slots.flat_map(|slot| slot.reactor.index_builds()).next()
    }
}
