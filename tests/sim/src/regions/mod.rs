//! The regions scenario: three clusters with skewed clocks share a global table.
//!
//! ```text
//!   admin, clients ─► World ◄──┐
//!   admin, clients ─► World ◄──┼── links: delay, loss, cuts and late duplicates
//!   admin, clients ─► World ◄──┘
//! ```
//! Each region is a [`World`] with its own faults and invariants, but without its usual clients.
//! The worlds advance in steps that are shorter than the delay between them.
//!
//! - `script`: what happens in a run, derived from its seed.
//! - `links`: the network between the regions.
//! - `admin`: adds and removes replicas, and changes the table's settings.
//! - `clients`: puts, deletes and transactions.
//! - `versions`: checks each version as a replica applies it.
//! - `intents`: checks that replicated writes wait for transactions.
//! - `convergence`: the checks at the end of a run.
//! - `rollback`: then starts one region from older disks.
//! - `outage`: or then lets one region fail and return.
//! - `neighbor`: a second region for other scenarios.

mod admin;
mod clients;
mod convergence;
mod intents;
mod links;
mod neighbor;
mod outage;
mod rollback;
mod script;
mod versions;

use std::sync::Arc;

use bytes::Bytes;
use kv_core::api::{Error, ThrottleReason};
use kv_core::meta::View;
use kv_core::meta::records::Table;
use kv_core::meta::regions::GlobalTable;
use kv_core::reactor::{Input, Output};
use kv_core::store::{ColumnFamily, Op};

use self::admin::Admin;
use self::links::Links;
pub(crate) use self::neighbor::Neighbor;
use self::script::Script;
use self::versions::Versions;
use crate::random::Random;
use crate::schedule::{Fault, Scenario, plan};
use crate::workload::ACCOUNT;
use crate::{Options, Outcome, World};

const SECOND: u64 = 1_000_000;
const NAMES: [&str; 3] = ["east", "west", "south"];
const TABLE: &str = "shared";
/// The time by which all worlds advance before they exchange messages, in µs.
const STEP_US: u64 = 10_000;
/// The time at which the links heal, and after which no replica is added or removed, in µs.
const LINKS_HEAL_US: u64 = 52 * SECOND;
const WRITES_END_US: u64 = 60 * SECOND;
/// The time by which the regions must have converged, in µs.
const END_US: u64 = 120 * SECOND;
/// The greatest error of a whole cluster's wall clocks that the fault schedule may add, in ms.
const AHEAD_MAX_MS: i64 = 5_000;

/// What a world has done that concerns the other regions or the checks.
#[derive(Debug, Default)]
pub(crate) struct Port {
    /// The outputs for the scenario, each with the reactor that it came from.
    outputs: Vec<(Place, Output)>,
    /// The rows that any replica has written or deleted.
    rows: Vec<(Bytes, Option<Bytes>)>,
}

/// A reactor in one generation of its node.
#[derive(Clone, Copy, Debug)]
struct Place {
    node: u64,
    generation: u64,
    reactor: u32,
}

impl World {
    /// Keeps an output for the regions scenario, or returns it if the world must execute it.
    pub(crate) fn divert(&mut self, node: u64, reactor: u32, output: Output) -> Option<Output> {
        if let (Some(_), Output::Write(batch)) = (&self.port, &output) {
            let result = intents::check(&self.nodes[node as usize - 1].disk.store, batch);
            self.check(result);
        }
        let Some(port) = &mut self.port else {
            return Some(output);
        };
        match &output {
            Output::RegionRequest { .. }
            | Output::RegionResponse { .. }
            | Output::Reply { .. }
            | Output::TransactResult { .. } => {
                let place = Place {
                    node,
                    generation: self.nodes[node as usize - 1].generation,
                    reactor,
                };
                port.outputs.push((place, output));
                return None;
            }
            Output::Write(batch) => port.rows.extend(batch.ops.iter().filter_map(|op| match op {
                Op::Put {
                    column_family: ColumnFamily::Data,
                    key,
                    value,
                } => Some((key.clone(), Some(value.clone()))),
                Op::Delete {
                    column_family: ColumnFamily::Data,
                    key,
                } => Some((key.clone(), None)),
                _ => None,
            })),
            _ => {}
        }
        Some(output)
    }
}

/// One region.
struct Region {
    world: World,
    /// The newest view that any node has had.
    view: Arc<View>,
    /// When a client's write was last acknowledged, in simulated µs.
    written_at_us: u64,
    /// The greatest resolved timestamp that the table has had. All new writes are above it.
    resolved: u64,
}

impl Region {
    fn new(seed: u64, with_text: bool, script: &Script, index: usize) -> Region {
        let mut random = Random::new(seed);
        let mut plan = plan(seed, &mut random.fork());
        plan.scenario = Scenario::Regions;
        // A small table of request ids would keep transactions from finishing.
        plan.dedup_entries_max = 0;
        // The horizon waits for the slowest clock, and tombstones wait for the horizon.
        plan.ahead_ms = plan.ahead_ms.min(AHEAD_MAX_MS);
        if script.is_faultless[index] {
            plan.faults.retain(|(_, f)| matches!(f, Fault::Heal));
            (plan.operator_requests, plan.ahead_ms) = (Vec::new(), 0);
        }
        let mut world = World::with_plan(Options { seed, with_text }, plan);
        world.port = Some(Port::default());
        Region {
            world,
            view: Arc::default(),
            written_at_us: 0,
            resolved: 0,
        }
    }

    fn table(&self) -> Option<&Table> {
        self.view.state.table_named(ACCOUNT, TABLE)
    }

    fn global(&self) -> Option<&GlobalTable> {
        self.table()?.live_global()
    }

    /// Adds the table's members to the trace if they differ from those in `before`.
    fn trace_members(&mut self, before: &View) {
        let table = before.state.table_named(ACCOUNT, TABLE);
        let earlier = table.and_then(Table::live_global).map(|g| &g.members);
        let members = self.global().map(|global| &global.members);
        if members != earlier {
            let text = format!("the members are {members:?}");
            self.world.trace.note(self.world.at_us, &[], || text);
        }
    }

    /// Picks a node, and returns it if it is running.
    fn pick_node(&mut self, random: &mut Random) -> Option<u64> {
        let node = 1 + random.below(self.world.nodes.len() as u64);
        self.world.node(node).is_running().then_some(node)
    }

    /// Returns a deadline on a node's monotonic clock.
    fn deadline_us(&mut self, node: u64, timeout_us: u64) -> u64 {
        let at_us = self.world.at_us;
        self.world.node(node).clock.mono_us(at_us) + timeout_us
    }

    /// Delivers an input, unless the node has stopped since `place` was noted.
    fn deliver(&mut self, place: Place, input: Input) {
        if self.world.node(place.node).generation == place.generation {
            self.world.deliver_later(place.node, place.reactor, input);
        }
    }
}

/// The state of a run.
struct Globe {
    script: Script,
    random: Random,
    at_us: u64,
    regions: [Region; 3],
    links: Links,
    admin: Admin,
    versions: Versions,
    /// The number of items that comparisons have repaired, as far as samples have seen.
    repairs: u64,
    /// Whether a region has started from older disks, so that `versions` no longer describes it.
    is_rolled_back: bool,
}

/// Runs one seed.
pub(crate) fn run(options: Options) -> Outcome {
    let mut globe = Globe::new(options);
    let mut result = globe.run();
    if result.is_ok() && options.seed % 4 == 1 {
        result = globe.roll_back(options);
    } else if result.is_ok() && options.seed % 4 == 3 {
        result = globe.run_outage(options.seed / 4);
    }
    let failure = result.err();
    let failure = failure.map(|why| format!("at {} ms: {why}", globe.at_us / 1000));
    let outcomes = globe.regions.map(|region| region.world.outcome());
    let mut total = Outcome {
        seed: options.seed,
        counts: Default::default(),
        entries_built: 0,
        backups: Default::default(),
        leaderless: Default::default(),
        digest: (0, 0),
        text: options.with_text.then(|| format!("{:#?}\n", globe.script)),
        failure,
    };
    for (name, outcome) in NAMES.iter().zip(outcomes) {
        total.counts.add(&outcome.counts);
        total.digest.0 = total.digest.0.rotate_left(21) ^ outcome.digest.0;
        total.digest.1 += outcome.digest.1;
        if let (Some(all), Some(text)) = (&mut total.text, outcome.text) {
            all.extend(text.lines().map(|line| format!("{name:5} {line}\n")));
        }
    }
    total
}

impl Globe {
    fn new(options: Options) -> Globe {
        let mut random = Random::new(options.seed ^ 0x7265_6769_6f6e);
        let script = Script::new(options.seed, &mut random);
        let region = |index| Region::new(random.next_u64(), options.with_text, &script, index);
        let regions = [0, 1, 2].map(region);
        Globe {
            links: Links::new(&script),
            script,
            random,
            at_us: 0,
            regions,
            admin: Admin::default(),
            versions: Versions::default(),
            repairs: 0,
            is_rolled_back: false,
        }
    }

    fn run(&mut self) -> Result<(), String> {
        loop {
            self.step()?;
            if self.at_us.is_multiple_of(SECOND)
                && self.at_us > WRITES_END_US
                && self.links.is_free_of_duplicates()
            {
                match self.check_converged() {
                    Err(_) if self.at_us < END_US => {}
                    result => return result,
                }
            }
        }
    }

    fn step(&mut self) -> Result<(), String> {
        self.at_us += STEP_US;
        (0..NAMES.len()).try_for_each(|index| self.advance(index))?;
        self.deliver_messages();
        self.write();
        if self.at_us.is_multiple_of(SECOND / 4) {
            self.administer();
        }
        if self.at_us.is_multiple_of(SECOND) {
            self.sample()?;
        }
        Ok(())
    }

    /// Advances one region to the current time, and handles what it has done.
    fn advance(&mut self, index: usize) -> Result<(), String> {
        let (name, region) = (NAMES[index], &mut self.regions[index]);
        for node in &mut region.world.nodes {
            node.clock.region_offset_ms = self.script.skew_ms[index];
        }
        region.world.run_until(self.at_us);
        if let Some(why) = &region.world.failure {
            return Err(format!("region {name}: {why}"));
        }
        let before = region.view.clone();
        for node in &region.world.nodes {
            if node.view.revision() > region.view.revision() {
                region.view = node.view.clone();
                region.resolved = region
                    .resolved
                    .max(region.global().map_or(0, |g| g.resolved));
            }
        }
        region.trace_members(&before);
        let port = region
            .world
            .port
            .replace(Port::default())
            .unwrap_or_default();
        if !self.is_rolled_back {
            (self.versions.observe(&self.regions, index, port.rows))
                .map_err(|why| format!("region {name}: {why}"))?;
        }
        for (place, output) in port.outputs {
            match output {
                Output::RegionRequest {
                    token,
                    region,
                    payload,
                } => self.send_request(index, place, token, &region, payload)?,
                Output::RegionResponse { token, payload } => {
                    self.send_response(index, token, payload)?
                }
                Output::Reply { result: Ok(_), .. } => {
                    self.regions[index].written_at_us = self.at_us;
                }
                Output::Reply {
                    result: Err(Error::ThrottledBy(ThrottleReason::Index)),
                    ..
                } => return Err(format!("region {name} rejected a write for its backlog")),
                _ => {}
            }
        }
        Ok(())
    }
}
