//! The periodic checks during a run, and the final checks.

use std::collections::BTreeSet;

use super::RECOVERY_US;
use super::World;
use crate::invariants::change_log::ChangeLogs;
use crate::invariants::coverage;
use crate::invariants::indexes::Indexes;
use crate::invariants::no_leftovers;
use crate::invariants::quorum_kept;
use crate::invariants::tombstones;
use crate::ledger::LEDGER;
use crate::linearizability;
use crate::linearizability::Verdict;
use crate::schedule::FAULTS_END_US;
use crate::workload::ACCOUNT;
use crate::workload::TABLE;
use kv_core::ids::GroupId;
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;

impl World {
    pub(super) fn sample(&mut self) {
        for node in self.nodes.iter().filter(|node| !node.disk.is_corrupt) {
            // Skip reactors with pending outputs, because the engine lacks their writes.
            for slot in node.slots.iter().filter(|c| c.outputs.is_empty()) {
                let (reactor, store) = (&slot.reactor, &node.disk.store);
                if !node.is_running() {
                    // A frozen leader keeps its term, but cannot trim its change logs.
                    self.invariants.short_logs = Default::default();
                }
                let emptied = reactor.inspect().filter(|(_, state)| state.emptied);
                self.counts.seen_emptied += emptied.count() as u64;
                if let Err(why) = self.invariants.sample(reactor, store, self.at_us) {
                    return self.fail(format!("node {}: {why}", node.id));
                }
            }
        }
        let left = self.check_no_leftovers();
        self.check(left);
        let alarms = self.check_no_false_alarms();
        self.check(alarms);
    }

    /// Checks that scrubs report nothing unless a disk is corrupt.
    fn check_no_false_alarms(&self) -> Result<(), String> {
        let is_corrupt = |id: u64| self.nodes[id as usize - 1].disk.is_corrupt;
        for state in self.nodes.iter().map(|node| &node.view.state) {
            if let Some((_, damage)) = state.damaged_nodes().find(|it| !is_corrupt(it.0.id)) {
                return Err(format!("false alarm: {damage:?}"));
            }
            if let Some(finding) = state.findings().next().filter(|_| !self.expects_findings) {
                return Err(format!("false alarm: {finding:?}"));
            }
        }
        Ok(())
    }

    /// Checks that removed replicas have left no data behind, once the faults have ended.
    fn check_no_leftovers(&mut self) -> Result<(), String> {
        let running = self.nodes.iter().filter(|node| node.is_running());
        for node in running.filter(|_| self.at_us > FAULTS_END_US + RECOVERY_US) {
            let reactors = || node.slots.iter().map(|slot| &slot.reactor);
            // A node that has not registered yet may still have obsolete replicas.
            let waits = node.slots.iter().any(|slot| !slot.outputs.is_empty());
            if waits || node.disk.is_corrupt || !reactors().all(|reactor| reactor.is_ready()) {
                continue;
            }
            let owned = reactors().flat_map(no_leftovers::owned).collect();
            let (store, at_us) = (&node.disk.store, self.at_us);
            let result = (self.invariants.leftovers).check(node.id, owned, store, at_us);
            result.map_err(|why| format!("node {}: {why}", node.id))?;
        }
        Ok(())
    }

    /// Returns all reactors, each with its node's storage engine.
    pub(crate) fn reactors(&self) -> Vec<(&Reactor, &MemoryStore)> {
        let reactors = self.nodes.iter().flat_map(|node| {
            let slots = node.slots.iter();
            slots.map(|slot| (&slot.reactor, &node.disk.store))
        });
        reactors.collect()
    }

    /// Compares the indexes of the checked table and the ledger table with their items, as stored
    /// on the leaders.
    pub(super) fn check_indexes(&self) -> Result<(), String> {
        let views = self.nodes.iter().map(|node| &node.view);
        let Some(view) = views.max_by_key(|view| view.revision()) else {
            return Ok(());
        };
        let reactors = self.reactors();
        for name in [TABLE, LEDGER] {
            let Some(table) = view.state.table_named(ACCOUNT, name) else {
                continue;
            };
            let mut indexes = Indexes::default();
            for (reactor, store) in &reactors {
                indexes.add(reactor, store, table)?;
            }
            indexes
                .check()
                .and_then(|()| tombstones::check(&reactors, table))
                .map_err(|why| format!("table {name}: {why}"))?;
        }
        Ok(())
    }

    /// Compares the change logs of all replicas with their data and with the acknowledged writes.
    pub(super) fn check_change_logs(&self) -> Result<(), String> {
        let mut logs = ChangeLogs::default();
        for node in &self.nodes {
            for slot in &node.slots {
                logs.add(node.id, &slot.reactor, &node.disk.store)?;
            }
        }
        let acknowledged = self.workload.acknowledged.values().flatten();
        logs.check(acknowledged.map(|(version, row)| (*version, row)))
    }

    /// Returns whether every group has a leader, including the child of a split that the metadata
    /// does not list yet. Leader transfers for balance and splits for size can occur at any time,
    /// even just before the end of a run.
    pub(super) fn all_groups_have_leaders(&self) -> bool {
        self.check_quorums().is_ok() && self.check_ranges().is_ok()
    }

    fn check_quorums(&self) -> Result<(), String> {
        let views = self.nodes.iter().map(|node| &node.view);
        let Some(view) = views.max_by_key(|view| view.revision()) else {
            return Ok(());
        };
        let slots = self.nodes.iter().flat_map(|node| &node.slots);
        let groups = slots.flat_map(|slot| slot.reactor.inspect().map(|(group, _)| group));
        let led: BTreeSet<GroupId> = groups.filter(|g| g.is_leader()).map(|g| g.id).collect();
        quorum_kept::check(&view.state, &led)
    }

    /// Checks that the metadata leader's own view names it as the leader, because clients ask nodes
    /// who leads.
    fn check_reported_leader(&self) -> Result<(), String> {
        for node in &self.nodes {
            let slots = node.slots.iter().filter(|slot| slot.outputs.is_empty());
            let mut groups = slots.flat_map(|slot| slot.reactor.inspect());
            let leads = groups.any(|(group, _)| group.id == GroupId::META && group.is_leader());
            let reported = node.view.meta_leader.map(|leader| leader.0);
            if leads && reported != Some(node.id) {
                return Err(format!(
                    "node {} is the metadata leader, but reports {reported:?} as the leader",
                    node.id
                ));
            }
        }
        Ok(())
    }

    /// Checks that no group has a replica on a removed node.
    fn check_members(&self) -> Result<(), String> {
        let views = self.nodes.iter().map(|node| &node.view);
        let newest = views.max_by_key(|view| view.revision());
        newest.map_or(Ok(()), |view| self.invariants.on_end(view))
    }

    /// Checks the ranges of the checked table and its global index, both on the leaders and in the
    /// metadata.
    pub(super) fn check_ranges(&self) -> Result<(), String> {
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
            let reactors = self.nodes.iter().flat_map(|node| &node.slots);
            let replicas = reactors.flat_map(|slot| slot.reactor.inspect());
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
        let replicas = || self.invariants.replicas.check(FAULTS_END_US + RECOVERY_US);
        if let Err(why) = moves
            .and_then(|()| replicas())
            .and_then(|()| self.check_quorums())
            .and_then(|()| self.check_change_logs())
            .and_then(|()| self.check_ranges())
            .and_then(|()| self.check_members())
            .and_then(|()| self.check_reported_leader())
        {
            return self.fail(why);
        }
        if let Err(why) = self.check_ledger() {
            return self.fail(why);
        }
        if let Err(why) = self.check_indexes().and_then(|()| self.check_backfills()) {
            return self.fail(why);
        }
        if let Err(why) = self.check_backups() {
            return self.fail(why);
        }
        for (key, calls) in self.workload.histories.iter().enumerate() {
            match linearizability::check(calls) {
                Verdict::Linearizable => {}
                Verdict::Violation { explained, stuck } => {
                    return self.fail(format!("item {key}: not linearizable after {explained} of {} operations, at {stuck:?}", calls.len()));
                }
                Verdict::Undecided => {
                    return self.fail(format!(
                        "item {key}: the search for an order of {} operations reached its step limit",
                        calls.len()
                    ));
                }
            }
        }
        for (key, seen, at) in &self.workload.eventual {
            if !linearizability::is_valid_eventual_read(&self.workload.histories[*key], *seen, *at)
            {
                return self.fail(format!(
                    "item {key}: an eventual read saw {seen:?}, which no client wrote"
                ));
            }
        }
    }
}
