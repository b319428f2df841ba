//! The scenario of restarts during an outage. Two or all three metadata voters of six nodes are
//! down, and the other nodes restart one at a time. Each partition whose own majority runs must
//! serve, and an old copy of a disk must still be rejected.
//!
//! Before that, a table must keep its name while a partition's majority cannot hear of its
//! deletion. Afterwards, two nodes that have both been down must not vouch for each other's disks.

use kv_core::api::{Consistency, Get, Operation, Write};
use kv_core::meta::wire::Change;

use crate::lasting::Requests;
use crate::traffic::{plan, put};
use crate::world::World;
use crate::{Options, Outcome, bootstrap};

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

        // No node serves again before the next one restarts, and the first stays down for longest.
        self.crash(running[0]);
        for node in running[1..].iter().cycle().take(2 * running.len()) {
            self.crash(*node);
            self.start(*node);
            self.run_until(self.at_us + SECOND);
        }
        self.start(running[0]);
        self.run_until(self.at_us + RETURNS_WITHIN_US);
        (self.use_items(running[0], &items))
            .map_err(|why| format!("after quick restarts, {why}"))?;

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
        self.use_items(node, &all)?;
        self.restart_without_witnesses()?;
        (tables.into_iter()).try_for_each(|table| self.delete_without_majority(table))
    }

    /// Starts only two nodes, after one of them has missed writes. Neither can tell whether the
    /// other has those writes.
    fn restart_without_witnesses(&mut self) -> Result<(), String> {
        let pair = self.nodes_without_metadata();
        self.crash(pair[0]);
        self.run_until(self.at_us + SECOND);
        self.ids().for_each(|node| self.crash(node));
        pair[..2].iter().for_each(|node| self.start(*node));
        self.run_until(self.at_us + RETURNS_WITHIN_US);
        let serves = |node: &&u64| !self.node(**node).view.admitted_nodes.is_empty();
        if let Some(node) = pair[..2].iter().find(serves) {
            return Err(format!(
                "node {node} serves although no peer can vouch for its disk"
            ));
        }
        self.ids().for_each(|node| self.start(node));
        self.run_until(self.at_us + RETURNS_WITHIN_US);
        Ok(())
    }

    /// Deletes a table while two replicas of one of its partitions are down.
    fn delete_without_majority(&mut self, table: u64) -> Result<(), String> {
        let view = self.nodes[0].view.clone();
        let others = self.nodes_without_metadata();
        let pairs = view.state.groups_of(table).filter_map(|group| {
            let mut nodes = Vec::from_iter(group.members.iter().map(|member| member.node));
            nodes.sort_by_key(|node| !others.contains(node));
            others.contains(&nodes[0]).then(|| [nodes[0], nodes[1]])
        });
        let down = pairs.last().ok_or("all replicas are on the voters")?;
        let gateway = self.ids().find(|node| !down.contains(node));
        let gateway = gateway.expect("four nodes remain");
        down.iter().for_each(|node| self.crash(*node));
        self.run_until(self.at_us + 3 * SECOND);
        let name = bootstrap::table_name(&view.state.tables[&table].name);
        self.send_meta_request(gateway, 0, Change::DeleteTable(name));
        // One replica of a leaderless table can acknowledge a write.
        let is_leaderless = view.state.leaderless(table).is_some();
        for (node, is_kept) in [(down[0], true), (down[1], is_leaderless)] {
            self.run_until(self.at_us + RETURNS_WITHIN_US);
            if self.node(gateway).view.state.tables.contains_key(&table) != is_kept {
                let verb = if is_kept { "is gone" } else { "remains" };
                return Err(format!("table {table} {verb} while node {node} is down"));
            }
            self.start(node);
        }
        self.run_until(self.at_us + RETURNS_WITHIN_US);
        let remains = self.node(gateway).view.state.tables.contains_key(&table);
        (!remains)
            .then_some(())
            .ok_or(format!("table {table} remains"))
    }

    fn nodes_without_metadata(&self) -> Vec<u64> {
        let replicas = self.nodes[0].view.meta_replicas();
        let has_none = |id: &u64| replicas.iter().all(|it| it.0 != *id);
        self.ids().filter(has_none).collect()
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
