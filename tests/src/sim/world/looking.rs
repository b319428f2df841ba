//! What is looked at along the way and at the end.

use std::collections::BTreeSet;

use super::RECOVERY_US;
use super::World;
use crate::sim::checker;
use crate::sim::checker::Verdict;
use crate::sim::invariants::change_log::ChangeLogs;
use crate::sim::invariants::coverage;
use crate::sim::invariants::indexes::Indexes;
use crate::sim::invariants::no_leftovers;
use crate::sim::invariants::quorum_kept;
use crate::sim::invariants::tombstones;
use crate::sim::ledger::LEDGER;
use crate::sim::schedule::FAULTS_END_US;
use crate::sim::workload::ACCOUNT;
use crate::sim::workload::TABLE;
use kv_core::ids::GroupId;
use kv_core::shard::Shard;
use kv_core::store::memory::MemoryStore;

impl World {
    pub(super) fn sample(&mut self) {
        for node in self.nodes.iter().filter(|node| !node.disk.is_spoilt) {
            // The engine lacks what a shard waits to write.
            for cell in node.cells.iter().filter(|c| c.outputs.is_empty()) {
                let (shard, store) = (&cell.shard, &node.disk.store);
                let emptied = shard.inspect().filter(|(_, state)| state.emptied);
                self.counts.seen_emptied += emptied.count() as u64;
                if let Err(why) = self.invariants.sample(shard, store, self.at_us) {
                    return self.fail(format!("node {}: {why}", node.id));
                }
            }
        }
        let left = self.nothing_is_left();
        self.check(left);
    }

    /// What replicas held that are gone, once faults have ended.
    fn nothing_is_left(&mut self) -> Result<(), String> {
        let running = self.nodes.iter().filter(|node| node.is_running());
        for node in running.filter(|_| self.at_us > FAULTS_END_US + RECOVERY_US) {
            let shards = || node.cells.iter().map(|cell| &cell.shard);
            // Who has not registered yet may have replicas of the past.
            let waits = node.cells.iter().any(|cell| !cell.outputs.is_empty());
            if waits || node.disk.is_spoilt || !shards().all(|shard| shard.is_ready()) {
                continue;
            }
            let owned = shards().flat_map(no_leftovers::owned).collect();
            let (store, at_us) = (&node.disk.store, self.at_us);
            let result = (self.invariants.leftovers).check(node.id, owned, store, at_us);
            result.map_err(|why| format!("node {}: {why}", node.id))?;
        }
        Ok(())
    }

    /// All of them, each with its node's engine.
    pub(in crate::sim) fn shards(&self) -> Vec<(&Shard, &MemoryStore)> {
        let shards = self.nodes.iter().flat_map(|node| {
            let cells = node.cells.iter();
            cells.map(|cell| (&cell.shard, &node.disk.store))
        });
        shards.collect()
    }

    /// What leaders hold of the checked table's indexes against what they hold of the table.
    pub(super) fn indexes_match(&self) -> Result<(), String> {
        let views = self.nodes.iter().map(|node| &node.view);
        let Some(view) = views.max_by_key(|view| view.revision()) else {
            return Ok(());
        };
        let shards = self.shards();
        for name in [TABLE, LEDGER] {
            let Some(table) = view.state.table_named(ACCOUNT, name) else {
                continue;
            };
            let mut indexes = Indexes::default();
            for (shard, store) in &shards {
                indexes.add(shard, store, table)?;
            }
            indexes
                .check()
                .and_then(|()| tombstones::check(&shards, table))
                .map_err(|why| format!("table {name}: {why}"))?;
        }
        Ok(())
    }

    /// The change logs of all replicas against their data and what was acknowledged.
    pub(super) fn logs_match(&self) -> Result<(), String> {
        let mut logs = ChangeLogs::default();
        for node in &self.nodes {
            for cell in &node.cells {
                logs.add(node.id, &cell.shard, &node.disk.store)?;
            }
        }
        let acknowledged = self.workload.acknowledged.values().flatten();
        logs.check(acknowledged.map(|(version, row)| (*version, row)))
    }

    /// Whether all groups are led. Leaders are moved for balance at any time, also just before the end.
    pub(super) fn is_led(&self) -> bool {
        self.quorums_are_kept().is_ok()
    }

    fn quorums_are_kept(&self) -> Result<(), String> {
        let views = self.nodes.iter().map(|node| &node.view);
        let Some(view) = views.max_by_key(|view| view.revision()) else {
            return Ok(());
        };
        let cells = self.nodes.iter().flat_map(|node| &node.cells);
        let groups = cells.flat_map(|cell| cell.shard.inspect().map(|(group, _)| group));
        let led: BTreeSet<GroupId> = groups.filter(|g| g.is_leader()).map(|g| g.id).collect();
        quorum_kept::check(&view.state, &led)
    }

    /// Who leads the metadata says so: others ask nodes who does.
    fn leader_is_told(&self) -> Result<(), String> {
        for node in &self.nodes {
            let cells = node.cells.iter().filter(|cell| cell.outputs.is_empty());
            let mut groups = cells.flat_map(|cell| cell.shard.inspect());
            let leads = groups.any(|(group, _)| group.id == GroupId::META && group.is_leader());
            let told = node.view.meta_leader.map(|leader| leader.0);
            if leads && told != Some(node.id) {
                return Err(format!(
                    "node {} leads the metadata, and says that {told:?} does",
                    node.id
                ));
            }
        }
        Ok(())
    }

    /// Nobody counts on nodes that are no more.
    fn members_match(&self) -> Result<(), String> {
        let views = self.nodes.iter().map(|node| &node.view);
        let newest = views.max_by_key(|view| view.revision());
        newest.map_or(Ok(()), |view| self.invariants.on_end(view))
    }

    /// The partitions of the checked table and its index, as led and as recorded.
    pub(super) fn ranges_match(&self) -> Result<(), String> {
        let views = self.nodes.iter().map(|node| &node.view);
        let Some(view) = views.max_by_key(|view| view.revision()) else {
            return Ok(());
        };
        let Some(table) = view.state.table_named(ACCOUNT, TABLE) else {
            return Ok(());
        };
        let indexes = table.indexes.iter().filter(|index| !index.local);
        for keyspace in indexes.map(|index| index.id).chain([table.id]) {
            let recorded = view.state.groups_of(keyspace);
            let recorded = recorded.map(|g| (g.start.clone(), g.end.clone()));
            coverage::check(keyspace, recorded.collect(), "the metadata")?;
            let shards = self.nodes.iter().flat_map(|node| &node.cells);
            let replicas = shards.flat_map(|cell| cell.shard.inspect());
            let led = replicas.filter(|(g, state)| g.is_leader() && state.table == keyspace);
            let led = led.map(|(_, state)| (state.start.clone(), state.end.clone()));
            coverage::check(keyspace, led.collect(), "their leaders")?;
        }
        Ok(())
    }

    pub(super) fn finish(&mut self) {
        self.sample();
        for (partition, (write, read)) in self.progress.clone().into_iter().enumerate() {
            if write.min(read) < FAULTS_END_US + RECOVERY_US {
                self.fail(format!("no progress: partition {partition} served its last write at {write} µs, its last strong read at {read} µs"));
            }
        }
        let tokens: Vec<u64> = self.workload.open.keys().copied().collect();
        for token in tokens {
            self.workload.abandon(token);
        }
        let moves = self.invariants.moves.check(FAULTS_END_US + RECOVERY_US);
        let copies = || self.invariants.copies.check(FAULTS_END_US + RECOVERY_US);
        if let Err(why) = moves
            .and_then(|()| copies())
            .and_then(|()| self.quorums_are_kept())
            .and_then(|()| self.logs_match())
            .and_then(|()| self.ranges_match())
            .and_then(|()| self.members_match())
            .and_then(|()| self.leader_is_told())
        {
            return self.fail(why);
        }
        if let Err(why) = self.check_ledger() {
            return self.fail(why);
        }
        if let Err(why) = self.indexes_match().and_then(|()| self.backfills_match()) {
            return self.fail(why);
        }
        for (key, calls) in self.workload.histories.iter().enumerate() {
            match checker::check(calls) {
                Verdict::Linearizable => {}
                Verdict::Violation { explained, stuck } => {
                    return self.fail(format!("item {key}: not linearizable after {explained} of {} operations, at {stuck:?}", calls.len()));
                }
                Verdict::Undecided => {
                    return self.fail(format!(
                        "item {key}: the search for an order of {} operations was given up",
                        calls.len()
                    ));
                }
            }
        }
        for (key, seen, at) in &self.workload.eventual {
            if !checker::eventual_read_is_founded(&self.workload.histories[*key], *seen, *at) {
                return self.fail(format!(
                    "item {key}: an eventual read saw {seen:?}, which nobody wrote"
                ));
            }
        }
    }
}
