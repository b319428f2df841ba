//! The scenario of corrupt disks. With bad blocks on several nodes, every row must stay readable
//! while one replica has it. A scrub must name exactly the nodes that are wrong.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::api::{Consistency, Get, Operation};
use kv_core::meta::MetaState;
use kv_core::store::{Batch, ColumnFamily, Reader as _, Store as _};

use crate::lasting::Requests;
use crate::schedule::Plan;
use crate::traffic::{plan, put};
use crate::world::World;
use crate::{Options, Outcome};

const SECOND: u64 = 1_000_000;
const ITEMS: u64 = 60;
/// Two scrubs end within this time.
const SCRUBS_US: u64 = 40 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Corruption {
    /// This many nodes have a bad block, each in another row.
    BadBlocks(u64),
    /// One row differs on the node that leads it, or else on another one.
    ChangedRow { on_leader: bool },
    /// One row is different on each node.
    NoMajority,
    /// A node is down, and can therefore not be compared.
    SilentNode,
}

const CORRUPTIONS: [Corruption; 7] = [
    Corruption::BadBlocks(1),
    Corruption::BadBlocks(2),
    Corruption::BadBlocks(3),
    Corruption::ChangedRow { on_leader: true },
    Corruption::ChangedRow { on_leader: false },
    Corruption::NoMajority,
    Corruption::SilentNode,
];

/// Runs one seed. Seven consecutive seeds cover every case.
pub fn run(options: Options) -> Outcome {
    let corruption = CORRUPTIONS[(options.seed % CORRUPTIONS.len() as u64) as usize];
    let plan = Plan {
        scrub_interval_ms: 2_000,
        ..plan(3)
    };
    let mut world = World::with_plan(options, plan).with_clock_steps();
    (world.requests, world.expects_findings) = (Some(Requests::default()), true);
    let result = world.corrupt_and_check(corruption);
    world.check(result.map_err(|why| format!("{corruption:?}: {why}")));
    world.outcome()
}

impl World {
    fn corrupt_and_check(&mut self, corruption: Corruption) -> Result<(), String> {
        let tables = self.create_lasting_tables()?;
        let write = |table: u64, item: u64| put(table, item.to_string());
        for (item, table) in (0..ITEMS).flat_map(|item| [0, 1].map(|at| (item, tables[at]))) {
            self.send_request(1, Operation::Write(write(table, item)));
        }
        self.run_until(self.at_us + 2 * SECOND);
        let first = self.random.below(ITEMS);
        let row = |node: u64| write(tables[0], (first + node) % ITEMS).row;
        let mut expected = BTreeSet::new();
        match corruption {
            Corruption::BadBlocks(count) => {
                expected.extend(1..=count);
                // With one bad block, only the scrub reads the leaderless table.
                let only = (count == 1).then(|| write(tables[1], first).row);
                (1..=count).for_each(|node| self.spoil(node, only.clone().unwrap_or(row(node))));
            }
            Corruption::ChangedRow { on_leader } => {
                let view = self.nodes[0].view.clone();
                let leader = view.route(&row(0)).and_then(|it| it.read_delegate.leader());
                let leader = leader.ok_or("the row has no leader")?.0;
                let node = if on_leader { leader } else { leader % 3 + 1 };
                expected.insert(node);
                self.change_row(node, row(0))?;
            }
            Corruption::NoMajority => (1..=2).try_for_each(|it| self.change_row(it, row(0)))?,
            Corruption::SilentNode => self.crash(3),
        }
        let (began_us, pass) = (self.at_us, self.scrub().pass);
        while self.scrub().pass < pass + 2 || self.scrub().ended_ms == 0 {
            if self.at_us > began_us + SCRUBS_US || self.failure.is_some() {
                return Err(format!("the scrub has not ended: {:?}", self.scrub()));
            }
            // Reads of each row, and writes of others, so that the replicas differ over time.
            let (node, item) = (1 + self.random.below(2), self.random.below(ITEMS));
            self.send_request(node, strong_read(tables[0], write(tables[0], item).row));
            self.send_request(node, Operation::Write(write(tables[0], ITEMS + item)));
        }
        self.check_findings(corruption, &expected)?;
        for (gateway, node) in (1..=2).flat_map(|gateway| (0..=3).map(move |it| (gateway, it))) {
            self.send_request(gateway, strong_read(tables[0], row(node)));
            self.run_until(self.at_us + SECOND);
        }
        self.run_until(self.at_us + 10 * SECOND);
        self.requests
            .take()
            .unwrap_or_default()
            .check_all_succeeded()
    }

    fn metadata(&self) -> &MetaState {
        &self.nodes[0].view.state
    }

    fn scrub(&self) -> kv_core::meta::scrub::Scrub {
        *self.metadata().cluster.scrub.clone().unwrap_or_default()
    }

    fn spoil(&mut self, node: u64, row: Bytes) {
        self.node(node).disk.break_pair(ColumnFamily::Data, row);
    }

    /// Changes a row behind the engine's checksums, as faulty memory does.
    fn change_row(&mut self, node: u64, row: Bytes) -> Result<(), String> {
        let disk = &mut self.node(node).disk;
        disk.is_corrupt = true;
        let record = disk.store.get(ColumnFamily::Data, &row).ok().flatten();
        let mut record = record.ok_or("the row is missing")?.to_vec();
        // This byte is part of the record's clock.
        record[4] ^= node as u8;
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, row, record);
        disk.store.write(&batch).map_err(|error| error.to_string())
    }

    fn check_findings(
        &self,
        corruption: Corruption,
        expected: &BTreeSet<u64>,
    ) -> Result<(), String> {
        let (state, scrub) = (self.metadata(), self.scrub());
        let damaged: BTreeSet<u64> = state.damaged_nodes().map(|(node, _)| node.id).collect();
        let leads = |node: &&u64| {
            let mut slots = self.nodes[**node as usize - 1].slots.iter();
            slots.any(|slot| slot.reactor.inspect().any(|(group, _)| group.is_leader()))
        };
        let may_be_unverified = matches!(corruption, Corruption::BadBlocks(_));
        if damaged != *expected {
            Err(format!("the nodes {damaged:?} count as damaged"))
        } else if scrub.findings.len() != usize::from(corruption == Corruption::NoMajority) {
            Err(format!("the findings are {:?}", scrub.findings))
        } else if !may_be_unverified
            && (scrub.unverified > 0) != (corruption == Corruption::SilentNode)
        {
            Err(format!("{} groups count as unverified", scrub.unverified))
        } else if let Some(node) = damaged.iter().find(leads).filter(|_| damaged.len() < 3) {
            Err(format!("the damaged node {node} still leads"))
        } else {
            Ok(())
        }
    }
}

fn strong_read(table: u64, row: Bytes) -> Operation {
    Operation::Get(Get {
        table,
        row,
        consistency: Consistency::Strong as i32,
        ..Get::default()
    })
}
