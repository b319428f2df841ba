//! The scenario of lasting faults: one node or link is impaired and never heals. The cluster must
//! serve all requests *during* the fault, and must soon be as fast as before.
//!
//! A seed selects the fault, the size of the cluster, whether the metadata leader is affected, and
//! what precedes the fault.

use std::collections::BTreeMap;

use kv_core::api::leaderless::Replication;
use kv_core::api::{Consistency, Get, Operation, PageResponse, Response};
use kv_core::ids::NodeId;
use kv_core::meta::records::TableState;
use kv_core::meta::wire::{Change, NodeChange, NodeEvent};
use kv_core::reactor::{Input, Output, Request, Tuning};
use kv_core::tables::TableSettingsChange;

use crate::node::REACTORS;
use crate::schedule::Plan;
use crate::traffic::{plan, put};
use crate::workload::{ACCOUNT, caller};
use crate::world::World;
use crate::{Options, Outcome, bootstrap};

const SECOND: u64 = 1_000_000;
const TABLES: [&str; 2] = ["raft", "leaderless"];
const REQUEST_EVERY_US: u64 = 20_000;
const DEADLINE_US: u64 = 10 * SECOND;
const FAULT_US: u64 = 30 * SECOND;
/// No request may take longer than this.
const PAUSE_MAX_US: u64 = 3 * SECOND;
/// From this long after the fault began, no request may take longer than `FAST_US`.
const ADAPTS_WITHIN_US: u64 = 5 * SECOND;
/// It allows for the few frames that the network delays.
const FAST_US: u64 = 150_000;
/// The tokens of this scenario begin here.
const FIRST_TOKEN: u64 = 1 << 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Impairment {
    SlowSyncs,
    StalledSyncs,
    StalledReads,
    Starved,
    BrokenLink,
    OneWayLink,
    PacketLoss,
    Crash,
    AllDisksSlow,
}

const IMPAIRMENTS: [Impairment; 9] = [
    Impairment::SlowSyncs,
    Impairment::StalledSyncs,
    Impairment::StalledReads,
    Impairment::Starved,
    Impairment::BrokenLink,
    Impairment::OneWayLink,
    Impairment::PacketLoss,
    Impairment::Crash,
    Impairment::AllDisksSlow,
];

/// What happens to two other nodes just before the fault, and makes them poor choices as leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prelude {
    Nothing,
    /// Both are slow in turn, and are still on probation when the fault begins.
    Probation,
    /// One is on probation, and the replicas of the other are moving away.
    ProbationAndDrain,
}

/// The requests of a run, with times in simulated µs.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// By token: the start and a description.
    open: BTreeMap<u64, (u64, String)>,
    /// The start, the duration or else the error, and the description.
    ended: Vec<(u64, Result<u64, String>, String)>,
    /// The responses to pages, by token.
    pub pages: BTreeMap<u64, PageResponse>,
    count: u64,
}

impl Requests {
    /// Records an output if it responds to one of these requests, and returns whether it does.
    pub fn take(&mut self, output: &Output, at_us: u64) -> bool {
        let (token, error) = match output {
            Output::Reply { token, result } => {
                (token, result.as_ref().err().map(|e| e.to_string()))
            }
            Output::MetaResponse { token, result } => {
                (token, result.as_ref().err().map(|e| e.to_string()))
            }
            _ => return false,
        };
        let Some((began_us, what)) = self.open.remove(token) else {
            return false;
        };
        if let Output::Reply { result, .. } = output
            && let Ok(Response::Page(page)) = result
        {
            self.pages.insert(*token, page.clone());
        }
        let result = error.map_or(Ok(at_us - began_us), Err);
        self.ended.push((began_us, result, what));
        true
    }

    /// Records the start of a request, and returns its token.
    fn begin(&mut self, at_us: u64, describe: impl FnOnce(u64) -> String) -> u64 {
        self.count += 1;
        let token = FIRST_TOKEN + self.count;
        self.open.insert(token, (at_us, describe(token)));
        token
    }

    /// Forgets all requests, and describes those that failed or got no response.
    pub fn take_failures(&mut self) -> Vec<String> {
        let open = std::mem::take(&mut self.open).into_values();
        let open = open.map(|(_, what)| format!("{what} got no response"));
        let failed = self.ended.drain(..).filter_map(|(_, result, what)| {
            result.err().map(|error| format!("{what} failed: {error}"))
        });
        open.chain(failed).collect()
    }

    pub fn check_all_succeeded(&self) -> Result<(), String> {
        if let Some((_, what)) = self.open.values().next() {
            return Err(format!("{what} got no response"));
        }
        self.ended.iter().try_for_each(|(_, result, what)| {
            let result = result.as_ref().map(drop);
            result.map_err(|error| format!("{what} failed: {error}"))
        })
    }
}

/// Runs one seed. 72 consecutive seeds cover every case.
pub fn run(options: Options) -> Outcome {
    let (seed, kinds) = (options.seed, IMPAIRMENTS.len() as u64);
    let impairment = IMPAIRMENTS[(seed % kinds) as usize];
    let nodes = [3, 5][(seed / kinds / 2 % 2) as usize];
    let prelude = match nodes {
        _ if (seed / kinds / 4).is_multiple_of(2) => Prelude::Nothing,
        3 => Prelude::Probation,
        _ => Prelude::ProbationAndDrain,
    };
    let plan = match prelude {
        Prelude::Nothing => plan(nodes),
        _ => Plan {
            probation_us: Tuning::default().probation_us,
            ..plan(nodes)
        },
    };
    let mut world = World::with_plan(options, plan).with_clock_steps();
    world.requests = Some(Requests::default());
    let result = world.endure(impairment, prelude, (seed / kinds).is_multiple_of(2));
    world.check(
        result.map_err(|why| format!("{impairment:?} after {prelude:?} on {nodes} nodes: {why}")),
    );
    world.outcome()
}

/// Breaks the link between a gateway and a leader in a cluster of up to 63 nodes. Returns the
/// longest time in which no write through that link succeeds, in µs.
///
/// # Errors
/// Fails if an invariant is violated, or if a write fails.
pub fn pause_after_broken_link(seed: u64, nodes: u64) -> Result<u64, String> {
    let options = Options {
        seed,
        with_text: false,
    };
    let mut world = World::with_plan(options, plan(nodes));
    let table = world.create_traffic_table(4)?;
    let view = world.nodes[0].view.clone();
    let route = view.route(&put(table, String::new()).row);
    let group = &route.ok_or("the table has no partition")?.group;
    let is_stranger = |node: &u64| group.replica_on(NodeId(*node)).is_none();
    let gateway = world.ids().rfind(is_stranger).ok_or("too few nodes")?;
    let writes = (0..).map(|number: u64| put(table, number.to_string()));
    let mut writes = writes.filter(|it| group.start <= it.row && it.row < group.end);
    let mut write_for = |world: &mut World, for_us| {
        let until_us = world.at_us + for_us;
        for write in writes.by_ref() {
            world.send_request(gateway, Operation::Write(write));
            if world.at_us >= until_us {
                break;
            }
        }
    };
    write_for(&mut world, SECOND + seed * 130_000);
    let delegate = world.node(gateway).view.read_delegate(group.group());
    let leader = delegate.and_then(|it| it.leader()).ok_or("no leader")?;
    world.impair(Impairment::BrokenLink, gateway, leader.0);
    write_for(&mut world, 4 * SECOND);
    world.run_until(world.at_us + 2 * SECOND);
    let requests = world.requests.take().unwrap_or_default();
    requests.check_all_succeeded()?;
    let ended = requests.ended.iter();
    let ends = Vec::from_iter(ended.filter_map(|(at, took, _)| Some(at + took.as_ref().ok()?)));
    let longest = ends.windows(2).map(|pair| pair[1] - pair[0]).max();
    world.failure.map_or(Ok(longest.unwrap_or(0)), Err)
}

impl World {
    fn endure(
        &mut self,
        impairment: Impairment,
        prelude: Prelude,
        hits_metadata: bool,
    ) -> Result<(), String> {
        let tables = self.create_lasting_tables()?;
        let mut gateways: Vec<u64> = self.ids().collect();
        self.send_requests(&tables, &gateways, 10 * SECOND);
        let leader = self.nodes[0].view.meta_leader.map_or(1, |node| node.0);
        let next = |node: u64| node % self.plan.nodes + 1;
        let victim = if hits_metadata { leader } else { next(leader) };
        let (other, third) = (next(victim), next(next(victim)));
        if prelude != Prelude::Nothing {
            self.put_on_probation(other, &tables, &gateways);
        }
        match prelude {
            Prelude::Nothing => {}
            Prelude::Probation => self.put_on_probation(third, &tables, &gateways),
            Prelude::ProbationAndDrain => {
                gateways.retain(|node| *node != third);
                self.begin_drain(third, &tables, &gateways);
            }
        }
        let (began_us, elections) = (self.at_us, self.elections());
        self.impair(impairment, victim, other);
        let has_victim = !matches!(
            impairment,
            Impairment::BrokenLink | Impairment::OneWayLink | Impairment::AllDisksSlow
        );
        gateways.retain(|node| *node != victim || !has_victim);
        self.send_requests(&tables, &gateways, FAULT_US);
        let (view, health) = (
            &self.nodes[other as usize - 1].view,
            &self.nodes[other as usize - 1].health,
        );
        let down = view.state.nodes.values().filter(|it| it.down_since_ms > 0);
        let down: Vec<u64> = down.map(|node| node.id).collect();
        let names_link = health.assessment().broken_links.contains(&NodeId(victim));
        match impairment {
            // Random loss can spare a node for long enough that it counts as healthy again.
            Impairment::PacketLoss => {}
            // After a prelude, leaders return to the nodes whose probation ends.
            Impairment::AllDisksSlow
                if prelude == Prelude::Nothing && self.elections() > elections =>
            {
                return Err("a leader moved".to_owned());
            }
            Impairment::BrokenLink | Impairment::OneWayLink if !names_link => {
                return Err("the link is not reported".to_owned());
            }
            _ if down != Vec::from_iter(has_victim.then_some(victim)) => {
                return Err(format!("the nodes {down:?} are down"));
            }
            _ => {}
        }
        self.run_until(self.at_us + DEADLINE_US);
        self.check_requests(impairment, began_us)
    }

    /// Makes a node's syncs slow for a while, and lets it recover.
    fn put_on_probation(&mut self, node: u64, tables: &[u64], gateways: &[u64]) {
        let usual_us = std::mem::replace(&mut self.node(node).disk.speed.sync_us, 300_000);
        self.send_requests(tables, gateways, 4 * SECOND);
        self.node(node).disk.speed.sync_us = usual_us;
        self.send_requests(tables, gateways, 6 * SECOND);
    }

    /// Drains a node, and returns at a random step of the first moves.
    fn begin_drain(&mut self, node: u64, tables: &[u64], gateways: &[u64]) {
        let drain = NodeChange {
            node,
            event: NodeEvent::Drain as i32,
            ..NodeChange::default()
        };
        self.send_meta_request(gateways[0], 0, Change::NodeChange(drain));
        let for_us = self.random.below(SECOND / 2);
        self.send_requests(tables, gateways, for_us);
    }

    fn impair(&mut self, impairment: Impairment, victim: u64, other: u64) {
        const NEVER_US: u64 = 1_000_000 * SECOND;
        match impairment {
            Impairment::SlowSyncs => self.node(victim).disk.speed.sync_us = 600_000,
            Impairment::StalledSyncs => self.node(victim).disk.speed.sync_us = NEVER_US,
            Impairment::StalledReads => self.node(victim).disk.speed.read_us = NEVER_US,
            Impairment::Starved => self.node(victim).cpu_wait_us = 250_000,
            Impairment::BrokenLink => {
                let links = [(victim, other), (other, victim)];
                self.network.broken.extend(links);
            }
            Impairment::OneWayLink => drop(self.network.broken.insert((victim, other))),
            Impairment::PacketLoss => {
                let links = self.ids().flat_map(|peer| [(victim, peer), (peer, victim)]);
                self.network.lossy.extend(links.map(|link| (link, 200)));
            }
            Impairment::Crash => self.crash(victim),
            Impairment::AllDisksSlow => {
                for node in &mut self.nodes {
                    node.disk.speed.sync_us = 200_000;
                }
            }
        }
    }

    pub(crate) fn elections(&self) -> u64 {
        let slots = self.nodes.iter().flat_map(|node| &node.slots);
        slots.map(|slot| slot.reactor.counts().elections).sum()
    }

    /// Creates a Raft table and a leaderless one, and returns their IDs.
    pub(crate) fn create_lasting_tables(&mut self) -> Result<Vec<u64>, String> {
        self.run_until(3 * SECOND);
        let quorum = Replication {
            n: 3,
            r: 2,
            w: 2,
            sloppy_quorum: false,
        };
        for (name, tag) in TABLES.into_iter().zip([Vec::new(), quorum.tags()]) {
            let mut change = bootstrap::create_table(name, self.at_us + tag.len() as u64, 10);
            if let Change::CreateTable(new) = &mut change {
                (new.stream, new.indexes) = (None, Vec::new());
                new.settings = Some(TableSettingsChange {
                    tag,
                    ..TableSettingsChange::default()
                });
            }
            self.send_meta_request(1, 0, change);
        }
        self.run_until(8 * SECOND);
        let state = &self.nodes[0].view.state;
        let active = |name| {
            let table = state.table_named(ACCOUNT, name);
            let table = table.filter(|table| table.state() == TableState::Active);
            table
                .map(|it| it.id)
                .ok_or(format!("table {name} is not active"))
        };
        TABLES.into_iter().map(active).collect()
    }

    /// Sends one request through a node, and lets the time until the next one pass.
    pub(crate) fn send_request(&mut self, node: u64, operation: Operation) {
        let (at, describe) = (self.at_us, |token| {
            format!("request {token} through node {node}")
        });
        let request = Request {
            token: self.requests.get_or_insert_default().begin(at, describe),
            caller: caller(),
            operation,
            deadline_us: self.node(node).clock.mono_us(at) + DEADLINE_US,
        };
        self.deliver(node, 0, Input::Request(request));
        self.run_until(at + REQUEST_EVERY_US);
    }

    /// Sends puts, strong reads and metadata commands through random gateways.
    fn send_requests(&mut self, tables: &[u64], gateways: &[u64], for_us: u64) {
        let until_us = self.at_us + for_us;
        while self.at_us < until_us && self.failure.is_none() {
            let node = gateways[self.random.below(gateways.len() as u64) as usize];
            let (at, kind) = (self.at_us, self.random.below(10));
            let which = usize::from(self.random.chance(300));
            let write = put(tables[which], self.random.below(10_000).to_string());
            let deadline_us = self.node(node).clock.mono_us(at) + DEADLINE_US;
            let what = match kind {
                0 => "a metadata command",
                1..4 => "a read",
                _ => "a write",
            };
            let describe =
                |token| format!("{what} ({token}, {}) through node {node}", TABLES[which]);
            let token = self.requests.get_or_insert_default().begin(at, describe);
            let request = |operation| {
                Input::Request(Request {
                    token,
                    caller: caller(),
                    operation,
                    deadline_us,
                })
            };
            let input = match kind {
                // The command is rejected, but only after it has been committed.
                0 => {
                    let change = Change::NodeChange(NodeChange::default());
                    Input::Meta {
                        token,
                        change,
                        deadline_us,
                    }
                }
                1..4 => {
                    let get = Get {
                        table: write.table,
                        row: write.row,
                        consistency: Consistency::Strong as i32,
                        ..Get::default()
                    };
                    request(Operation::Get(get))
                }
                _ => request(Operation::Write(write)),
            };
            let reactor = if kind == 0 {
                0
            } else {
                self.random.below(REACTORS.into())
            };
            self.deliver(node, reactor as u32, input);
            self.run_until(at + REQUEST_EVERY_US);
        }
    }

    fn check_requests(&mut self, impairment: Impairment, fault_us: u64) -> Result<(), String> {
        let requests = self.requests.take().unwrap_or_default();
        requests.check_all_succeeded()?;
        for (began_us, result, what) in requests.ended {
            let limit_us = match impairment {
                Impairment::PacketLoss => DEADLINE_US,
                Impairment::AllDisksSlow => PAUSE_MAX_US,
                // An election can split its votes more than once.
                Impairment::Crash | Impairment::Starved
                    if began_us < fault_us + ADAPTS_WITHIN_US =>
                {
                    2 * PAUSE_MAX_US
                }
                // The node is also slow to transfer its leaders.
                Impairment::Starved if began_us < fault_us + 2 * ADAPTS_WITHIN_US => PAUSE_MAX_US,
                _ if began_us < fault_us + ADAPTS_WITHIN_US => PAUSE_MAX_US,
                _ => FAST_US,
            };
            if let Some(took_us) = result.ok().filter(|took_us| *took_us > limit_us) {
                let (since_ms, took_ms) =
                    ((began_us as i64 - fault_us as i64) / 1000, took_us / 1000);
                return Err(format!(
                    "{since_ms} ms after the fault began, {what} took {took_ms} ms"
                ));
            }
        }
        Ok(())
    }
}
