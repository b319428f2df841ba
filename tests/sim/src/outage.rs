//! The scenario of restarts during an outage. Two or all three metadata voters of six nodes are
//! down, and the other nodes restart one at a time. Each partition whose own majority runs must
//! serve, and an old copy of a disk must still be rejected.

use kv_core::api::{Consistency, Get, Operation, Write};

use crate::lasting::Requests;
use crate::traffic::{plan, put};
use crate::world::World;
use crate::{Options, Outcome};

const SECOND: u64 = 1_000_000;
const ITEMS_PER_TABLE: u64 = 30;
/// The wait for objections to a disk, and two elections.
const RETURNS_WITHIN_US: u64 = 8 * SECOND;
/// A copy that is this much older than the last write must be detected.
const DETECTION_US: u64 = 7 * SECOND;

pub fn run(options: Options) -> Outcome {
    let mut world = World::with_plan(options, plan(6));
    world.requests = Some(Requests::default());
    let result = world.restart_during_outage(2 + options.seed as usize % 2);
    world.check(result);
    world.outcome()
}

impl World {
    fn restart_during_outage(&mut self, voters_down: usize) -> Result<(), String> {
        let tables = self.create_lasting_tables()?;
        let names = || (0..ITEMS_PER_TABLE).map(|number| number.to_string());
        let all = (tables.iter()).flat_map(|table| names().map(|name| put(*table, name)));
        let all: Vec<Write> = all.collect();
        self.use_items(1, &all)?;
        self.run_until(self.at_us + 2 * SECOND);

        // This node misses the revision in which it is down.
        let voters = self.nodes[0].view.meta_voters();
        let absent = self.ids().find(|id| voters.iter().all(|it| it.0 != *id));
        let absent = absent.expect("six nodes have three voters");
        self.crash(absent);
        self.run_until(self.at_us + DETECTION_US);

        let view = self.node(voters[0].0).view.clone();
        let down: Vec<u64> = (view.meta_voters().iter().map(|it| it.0).take(voters_down)).collect();
        down.iter().for_each(|node| self.crash(*node));
        self.start(absent);
        self.run_until(self.at_us + RETURNS_WITHIN_US);
        if self.node(absent).view.revision() < view.revision() {
            return Err(format!("node {absent} has not received the latest view"));
        }
        let running: Vec<u64> = self.ids().filter(|node| !down.contains(node)).collect();
        let mut items = all.clone();
        items.retain(|item| {
            let members = view.route(&item.row).map(|route| &route.group.members);
            members.is_some_and(|it| it.iter().filter(|it| down.contains(&it.node)).count() < 2)
        });
        if items.is_empty() {
            return Err("no partition has kept its majority".to_owned());
        }
        for node in running.clone() {
            self.crash(node);
            let down_us = self.random.below(2 * SECOND);
            self.run_until(self.at_us + down_us);
            self.start(node);
            self.run_until(self.at_us + RETURNS_WITHIN_US);
            (self.use_items(node, &items))
                .map_err(|why| format!("after a restart of node {node}, {why}"))?;
        }

        let written = view.route(&items[0].row).map(|route| &route.group.members);
        let mut holders = written.into_iter().flatten().map(|member| member.node);
        let node = (holders.find(|it| running.contains(it))).expect("its majority is running");
        let (copy, copied_us) = (self.node(node).disk.copy(), self.at_us);
        while self.at_us < copied_us + DETECTION_US {
            self.use_items(node, &items)?;
        }
        self.crash(node);
        self.start_copy(node, copy);
        self.run_until(self.at_us + 4 * SECOND);
        if self.counts.rollbacks_detected == 0 {
            return Err(format!("an old copy of node {node} was not rejected"));
        }

        self.ids().for_each(|node| self.start(node));
        self.run_until(self.at_us + RETURNS_WITHIN_US);
        if !self.reactors().iter().all(|(it, _)| it.is_ready()) {
            return Err("a node has not registered after the outage".to_owned());
        }
        self.use_items(node, &all)
    }

    /// Writes and reads each item through a node.
    fn use_items(&mut self, node: u64, items: &[Write]) -> Result<(), String> {
        for item in items {
            let get = Get {
                table: item.table,
                row: item.row.clone(),
                consistency: Consistency::Strong as i32,
                ..Get::default()
            };
            self.send_request(node, Operation::Write(item.clone()));
            self.send_request(node, Operation::Get(get));
        }
        self.run_until(self.at_us + 2 * SECOND);
        let failures = self.requests.get_or_insert_default().take_failures();
        failures.into_iter().next().map_or(Ok(()), Err)
    }
}
