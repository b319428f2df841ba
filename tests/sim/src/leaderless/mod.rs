//! The scenario of leaderless tables. It has the usual faults, moves and splits, and also divides
//! the network into two sides.
//!
//! - `clients`: the requests, and the checks of their responses.
//! - `history`: the causal history, and its invariants.
//! - `scripts`: fixed sequences of faults, which replace the random ones in some seeds.

mod clients;
mod history;
mod scripts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::api::leaderless::Replication;
use kv_core::leaderless::siblings::SiblingSet;
use kv_core::meta::View;
use kv_core::meta::records::NodeState;
use kv_core::meta::wire::Change;
use kv_core::reactor::Output;
use kv_core::store::{Batch, ColumnFamily, Op, Reader as _};
use kv_core::tables::TableSettingsChange;

use self::clients::{Call, Seen};
use self::history::{Item, members_of};
use crate::invariants::Result;
use crate::node::Process;
use crate::random::Random;
use crate::schedule::{FAULTS_END_US, Fault, Plan, Scenario, plan};
use crate::workload::ACCOUNT;
use crate::world::{Event, World};
use crate::{Options, Outcome, RUN_US, bootstrap};

const SECOND: u64 = 1_000_000;
/// The clients stop at this time, so that the replicas must converge without reads, in µs.
const CLIENTS_END_US: u64 = FAULTS_END_US + 7 * SECOND;
/// One in this many seeds runs each of the scripts.
const SEEDS_PER_SCRIPT: u64 = 20;

const fn quorum(r: u32, w: u32, sloppy_quorum: bool) -> Replication {
    Replication {
        n: 3,
        r,
        w,
        sloppy_quorum,
    }
}

const TABLES: [(&str, Replication); 3] = [
    ("strict", quorum(2, 2, false)),
    ("sloppy", quorum(1, 2, true)),
    ("single", quorum(1, 1, false)),
];
/// The index of the sloppy table.
const SLOPPY: usize = 1;
/// A table that is created and deleted repeatedly.
const TEMPORARY: &str = "temporary";

/// What a run has covered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub reads_with_siblings: u64,
    pub hints: u64,
    pub purges: u64,
    pub moves: u64,
    pub splits: u64,
}

/// The state of the scenario.
#[derive(Debug)]
pub(crate) struct Leaderless {
    random: Random,
    /// By row.
    items: BTreeMap<Bytes, Item>,
    contexts: BTreeMap<Bytes, Vec<Seen>>,
    /// The open calls by token, each with the position of its start in the order of events.
    calls: BTreeMap<u64, (Call, u64)>,
    last_token: u64,
    /// The position of each table's last acknowledged write.
    acknowledged: BTreeMap<u64, u64>,
    /// The latest view of any node.
    view: Arc<View>,
    failed: BTreeSet<u64>,
    /// The entries that each node has applied, by their last value, which names them.
    applied: BTreeSet<(u64, Bytes, Bytes)>,
    next_call_us: u64,
    pub tally: Tally,
}

pub fn run(options: Options) -> Outcome {
    let mut random = Random::new(options.seed ^ 0x7175_6f72_756d);
    let script = match options.seed % SEEDS_PER_SCRIPT {
        3 => Some(World::lose_the_issuer_of_a_hint as fn(&mut World) -> Option<()>),
        4 => Some(World::deliver_an_obsolete_hint as _),
        _ => None,
    };
    let mut plan = Plan {
        scenario: Scenario::Leaderless,
        ..plan(options.seed, &mut random.fork())
    };
    if script.is_some() {
        plan = Plan {
            nodes: 5,
            scenario: Scenario::Scripted,
            repair_after_ms: 0,
            drift_ppm: vec![0; 5],
            faults: vec![(FAULTS_END_US, Fault::Heal)],
            operator_requests: Vec::new(),
            ..plan
        };
    }
    let mut world = World::with_plan(options, plan);
    world.leaderless = Some(Box::new(Leaderless {
        random,
        items: BTreeMap::new(),
        contexts: BTreeMap::new(),
        calls: BTreeMap::new(),
        last_token: 0,
        acknowledged: BTreeMap::new(),
        view: Arc::default(),
        failed: BTreeSet::new(),
        applied: BTreeSet::new(),
        next_call_us: 0,
        tally: Tally::default(),
    }));
    if let Some(script) = script {
        // A script ends early if, for example, its faults cost the metadata quorum or its partition
        // moves. All checks still apply. The mutants show that some seeds reach the end.
        script(&mut world);
        world.inject(Fault::Heal);
    }
    world.run_clients_until(FAULTS_END_US + 4 * SECOND);
    let healed = world.sequence;
    world.run_clients_until(CLIENTS_END_US);
    if world.failure.is_none() {
        world.run_until(RUN_US);
        let result = world.check_leaderless_end(healed);
        world.check(result);
    }
    world.outcome()
}

impl World {
    fn quorum(&mut self) -> &mut Leaderless {
        self.leaderless.as_mut().expect("the scenario is running")
    }

    /// The number of nodes whose data is lost, or was declared lost.
    fn lost_nodes(&self) -> u32 {
        let Some(state) = &self.leaderless else {
            return 0;
        };
        let is_lost = |node: &&crate::node::Node| {
            let is_gone = node.process == Process::Gone || node.disk.is_corrupt || node.flipped;
            state.failed.contains(&node.id)
                || is_gone && !self.operator.has_requested_removal(node.id)
        };
        self.nodes.iter().filter(is_lost).count() as u32
    }

    fn run_clients_until(&mut self, until_us: u64) {
        while self.failure.is_none() && self.at_us < until_us {
            let next_us = self.quorum().next_call_us;
            self.run_until(next_us.clamp(self.at_us, until_us));
            if self.at_us < next_us {
                continue;
            }
            let random = &mut self.quorum().random;
            let (pause_us, dice) = (random.below(16_000), random.below(1000));
            self.quorum().next_call_us = self.at_us + pause_us;
            match dice {
                0..15 => self.change_quorum_tables(),
                15..17 if self.plan.scenario == Scenario::Leaderless => self.divide_at_random(),
                _ => self.begin_quorum_operation(),
            }
        }
    }

    /// Creates a missing table, or else creates or deletes the temporary one.
    fn change_quorum_tables(&mut self) {
        let (nodes, at_us) = (self.plan.nodes, self.at_us);
        let state = self.quorum();
        let (contact, view) = (1 + state.random.below(nodes), state.view.clone());
        let is_missing = |name| view.state.table_named(ACCOUNT, name).is_none();
        let mut tables = TABLES.into_iter().chain([(TEMPORARY, TABLES[0].1)]);
        let change = match tables.find(|(name, _)| is_missing(name)) {
            _ if at_us > FAULTS_END_US + 2 * SECOND => return,
            Some((name, replication)) => {
                let mut change = bootstrap::create_table(name, at_us, 3);
                if let Change::CreateTable(new) = &mut change {
                    (new.stream, new.indexes) = (None, Vec::new());
                    new.settings = Some(TableSettingsChange {
                        tag: replication.tags(),
                        ..TableSettingsChange::default()
                    });
                }
                change
            }
            None if state.random.chance(100) => {
                Change::DeleteTable(bootstrap::table_name(TEMPORARY))
            }
            None if self.node(contact).is_running() => {
                return self.churn_write(contact, &view, TEMPORARY);
            }
            None => return,
        };
        if self.node(contact).is_running() {
            self.send_meta_request(contact, 0, change);
        }
    }

    fn divide_at_random(&mut self) {
        let nodes = self.plan.nodes;
        let random = &mut self.quorum().random;
        let first = random.below(nodes);
        let side: Vec<u64> = (first..first + nodes / 2)
            .map(|id| 1 + id % nodes)
            .collect();
        let for_us = random.between(SECOND / 2, 4 * SECOND);
        self.divide_network(&side, Some(for_us));
    }

    /// Cuts the links between `side` and the other nodes, until the faults end or for `for_us`.
    fn divide_network(&mut self, side: &[u64], for_us: Option<u64>) {
        for other in self.ids().filter(|node| !side.contains(node)) {
            for (from, to) in side.iter().flat_map(|it| [(*it, other), (other, *it)]) {
                self.inject(Fault::Cut { from, to });
                if let Some(for_us) = for_us {
                    self.push(
                        self.at_us + for_us,
                        Event::Fault(Fault::Restore { from, to }),
                    );
                }
            }
        }
    }

    /// Checks an output before it is executed.
    pub(crate) fn observe_leaderless(&mut self, node: u64, output: &Output) {
        if self.leaderless.is_none() {
            return;
        }
        let (sequence, lost) = (self.sequence, self.lost_nodes());
        if let Output::Reply { token, result } = output {
            self.trace.note(self.at_us, &[92, node, *token], || {
                format!("node {node} responds to {token}: {result:?}")
            });
        }
        let state = self.quorum();
        let result = match output {
            Output::Reply { token, result } => {
                state.on_reply(*token, result.clone(), (sequence, lost))
            }
            Output::Write(batch) => state.on_batch(node, batch, lost),
            Output::View(view) if view.revision() > state.view.revision() => {
                state.on_view(view, lost)
            }
            _ => Ok(()),
        };
        self.check(result.map_err(|why| format!("node {node}: {why}")));
    }

    fn check_leaderless_end(&mut self, healed: u64) -> Result {
        let lost = self.lost_nodes();
        self.invariants.moves.check(CLIENTS_END_US)?;
        self.invariants.replicas.check(CLIENTS_END_US)?;
        let state = self
            .leaderless
            .as_ref()
            .ok_or("the scenario has no state")?;
        // Without two of its nodes, a table may lack a quorum or a hint's receiver for good.
        let served = state.acknowledged.values().filter(|at| **at > healed);
        if lost < 2 && served.count() < TABLES.len() {
            return Err("a table accepted no write after the faults had ended".to_owned());
        }
        let is_running = |id: &u64| self.nodes[*id as usize - 1].is_running();
        let is_stable = |id: &u64| is_running(id) || state.view.state.nodes[id].is_lost();
        // The scripts move replicas but keep the clocks right. A wrong clock delays purges. So does
        // a node that is down but not marked failed, because it may hold replicas or hints.
        let must_purge = self.plan.scenario == Scenario::Scripted
            && state.view.state.nodes.keys().all(is_stable);
        for (row, item) in &state.items {
            let members = members_of(&state.view, row);
            let mut rows = Vec::new();
            for node in members.iter().filter(|id| is_running(id)) {
                let store = &self.nodes[*node as usize - 1].disk.store;
                let record = store.get(ColumnFamily::Data, row);
                let record = record.map_err(|error| error.to_string())?;
                let set = record.as_ref().and_then(SiblingSet::from_record);
                rows.push(set.unwrap_or_default());
            }
            item.check_converged(&rows, lost)?;
            let is_deleted = |it: &SiblingSet| !it.siblings.is_empty() && it.has_only_tombstones();
            if must_purge && rows.iter().any(is_deleted) {
                return Err(format!("a deleted row was not purged: {rows:?}"));
            }
        }
        let is_settled = state.view.moving.is_empty()
            && state
                .view
                .state
                .nodes
                .keys()
                .all(|id| !self.ids().contains(id) || is_stable(id))
            && {
                state
                    .view
                    .leaderless
                    .iter()
                    .flat_map(|group| &group.members)
            }
            .all(|member| is_running(&member.node));
        for node in self.nodes.iter().filter(|it| is_settled && it.is_running()) {
            let hints = node.slots.iter().map(|it| it.reactor.leaderless_status());
            let is_member = state.view.state.nodes[&node.id].state() != NodeState::Removed;
            if is_member && hints.map(|status| status.hint_bytes).sum::<u64>() > 0 {
                return Err(format!("node {} has not delivered its hints", node.id));
            }
        }
        Ok(())
    }
}

impl Leaderless {
    fn on_view(&mut self, view: &Arc<View>, lost: u32) -> Result {
        let old = std::mem::replace(&mut self.view, view.clone());
        let failed = view.state.nodes.values().filter(|node| node.failed);
        self.failed.extend(failed.map(|node| node.id));
        for group in view.leaderless.iter() {
            let before = old.group(group.group());
            self.tally.splits += u64::from(before.is_some_and(|it| it.end != group.end));
            if before.is_some_and(|it| it.members != group.members) {
                self.tally.moves += 1;
                for (row, item) in self.items.range(group.start.clone()..group.end.clone()) {
                    item.check_quorums(&members_of(view, row), lost)?;
                }
            }
        }
        Ok(())
    }

    fn on_batch(&mut self, node: u64, batch: &Batch, lost: u32) -> Result {
        // A batch may hold several entries. Each ends with the state of its journal.
        let ends_entry = |op: &Op| match op {
            Op::Put {
                column_family: ColumnFamily::State,
                key,
                ..
            } => matches!(key[..], [b'l', _, _, _, _, _, _, _, _, 0]),
            _ => false,
        };
        let mut entries = batch.ops.split_inclusive(ends_entry);
        entries.try_for_each(|ops| self.on_entry(node, ops, lost))
    }

    fn on_entry(&mut self, node: u64, ops: &[Op], lost: u32) -> Result {
        // After a restart, a node applies the entries of its journals again.
        if let Some(Op::Put { key, value, .. }) = ops.last()
            && !self.applied.insert((node, key.clone(), value.clone()))
        {
            return Ok(());
        }
        for op in ops {
            match op {
                Op::Put { key, value, .. } => {
                    let row: Bytes = [&[0], &key[1..]].concat().into();
                    let both = self.items.get_mut(&row).zip(SiblingSet::from_record(value));
                    let Some((item, set)) = both else { continue };
                    if row != key {
                        self.tally.hints += 1;
                        item.on_hint(node, &set);
                        continue;
                    }
                    let group = self.view.route(&row).map(|route| &route.group);
                    let mut named =
                        { group.iter() }.flat_map(|it| it.members.iter().chain(&it.target));
                    item.on_stored(node, set, named.any(|it| it.node == node), lost)?;
                }
                Op::Delete { key, .. } => {
                    if let Some(item) = self.items.get_mut(key) {
                        self.tally.purges += 1;
                        item.on_purged(node, &members_of(&self.view, key))?;
                    }
                }
                Op::DeleteRange(range) if range.column_family == ColumnFamily::Data => {
                    let items = self.items.range_mut(range.start.clone()..range.end.clone());
                    items.for_each(|(_, item)| item.on_replica_deleted(node));
                }
                Op::DeleteRange(_) => {}
            }
        }
        Ok(())
    }
}
