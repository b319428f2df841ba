//! The world of a run: nodes, network, clients, and the events that move true time on.

mod agenda;
mod clients;
mod frames;
mod lives;
mod looking;
mod outputs;
mod tables;
mod words;

use super::Options;
use super::Outcome;
use super::RUN_US;
use super::schedule::Plan;
use super::schedule::plan;
use crate::sim::backfill;
use crate::sim::clock::Clock;
use crate::sim::counts::Counts;
use crate::sim::disk::RETRY_US;
use crate::sim::growth;
use crate::sim::invariants::Invariants;
use crate::sim::invariants::permits::Permit;
use crate::sim::ledger::Ledger;
use crate::sim::network::Network;
use crate::sim::node::Node;
use crate::sim::node::Process;
use crate::sim::operator::BEGINS_US;
use crate::sim::operator::Operator;
use crate::sim::permits::Restarts;
use crate::sim::random::Random;
use crate::sim::scale_out;
use crate::sim::schedule::Fault;
use crate::sim::schedule::Order;
use crate::sim::schedule::Scenario;
use crate::sim::topology::Missing;
use crate::sim::trace::Trace;
use crate::sim::workload::PARTITIONS;
use crate::sim::workload::Workload;
use agenda::Agenda;
use bytes::Bytes;
use kv_core::api::Operation;
use kv_core::ids::GroupId;
use kv_core::shard::Input;
use kv_core::store::Batch;
use kv_core::store::Error;
use kv_core::store::KeyRange;
use kv_core::store::Keyspace;
use kv_core::store::Reader as _;
use kv_core::store::Store as _;
use kv_core::ticket::Pass;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// After the faults have ended, every partition must have served a write and a strong read that began this much later, µs.
const RECOVERY_US: u64 = 8_000_000;
/// A client stops waiting for an answer after this long, µs.
const CLIENT_PATIENCE_US: u64 = 12_000_000;
const MILLISECOND: u64 = 1_000;
/// How often a lie changes, µs.
const LIE_EVERY_US: usize = 250_000;
/// How long a run may go on beyond its end until every group is led, µs.
const LED_WITHIN_US: u64 = 5_000_000;
/// Clients are quiet at the end, so that indexes can catch up, µs.
pub(super) const QUIET_US: u64 = 3_000_000;

/// Something that happens at a moment of true time.
#[derive(Debug)]
pub(super) enum Event {
    Frame {
        from: u64,
        frame: Bytes,
    },
    /// A shard has something to do, or its time has come.
    Wake {
        shard: u32,
    },
    /// The running sync of the log ends.
    Synced,
    Read {
        shard: u32,
        id: u64,
        group: GroupId,
        operation: Box<Operation>,
        raw: bool,
    },
    Input {
        shard: u32,
        input: Box<Input>,
    },
    Install {
        shard: u32,
        group: GroupId,
        stage: u64,
        clear: Vec<KeyRange>,
        batch: Batch,
    },
    /// A flush that a full disk refused is tried again.
    Flush {
        shard: u32,
        number: u64,
    },
    /// A front end reads under a ticket, and shows it again.
    TicketRead {
        token: u64,
        group: GroupId,
        row: Bytes,
        pass: Pass,
    },
    TicketCheck {
        token: u64,
        group: GroupId,
        pass: Pass,
        found: Option<Bytes>,
    },
}

#[derive(Debug)]
pub(super) enum What {
    /// In one life of a node.
    At {
        node: u64,
        life: u64,
        event: Event,
    },
    Client(usize),
    Patience(u64),
    Transactor(usize),
    TransactorPatience(u64),
    Fault(Fault),
    Tables,
    Nodes,
    Splits,
    Growth,
    /// To the table whose indexes come and go; a change of those.
    BackfillWrite,
    BackfillIndexes,
    SplitOf(GroupId),
    Restarts,
    /// The operator is told something, or looks at the cluster.
    Order(Order),
    Operator,
    /// By a permit that was given.
    Restart(Permit),
    /// [`World::run_until`] returns.
    Pause,
    Sample,
}

pub struct World {
    pub(super) seed: u64,
    pub(super) random: Random,
    pub(super) at_us: u64,
    pub(super) sequence: u64,
    agenda: Agenda<What>,
    pub(super) nodes: Vec<Node>,
    /// Events of suspended nodes.
    parked: BTreeMap<u64, Vec<Event>>,
    pub(super) network: Network,
    pub(super) workload: Workload,
    pub(super) ledger: Ledger,
    pub(super) invariants: Invariants,
    pub(super) restarts: Restarts,
    pub(super) operator: Operator,
    pub(super) missing: Missing,
    pub(super) plan: Plan,
    pub(super) trace: Trace,
    pub(super) counts: Counts,
    pub(super) failure: Option<String>,
    pub(super) bootstrapped: bool,
    pub(super) healed: bool,
    pub(super) entries_built: u64,
    /// The highest metadata revision that any request has been told.
    pub(super) acknowledged_revision: u64,
    /// The status has reported a complete scale-out.
    pub(super) was_balanced: bool,
    next_uuid: u64,
    /// By partition: when a write and a strong read last succeeded.
    progress: Vec<(u64, u64)>,
}

impl World {
    pub fn new(options: Options) -> World {
        let mut random = Random::new(options.seed);
        let plan = plan(options.seed, &mut random.fork());
        World::planned(options, plan, random)
    }

    /// One that grows, and nothing else.
    pub fn growing(options: Options) -> World {
        World::with_plan(options, growth::plan())
    }

    pub(super) fn with_plan(options: Options, plan: Plan) -> World {
        World::planned(options, plan, Random::new(options.seed))
    }

    /// One in which three nodes become six.
    pub fn scaling_out(options: Options) -> World {
        World::planned(options, scale_out::plan(), Random::new(options.seed))
    }

    /// One with the faults of [`World::new`], in which indexes are built too.
    pub fn backfilling(options: Options) -> World {
        let mut random = Random::new(options.seed);
        let plan = Plan {
            fill_bytes: backfill::PAGE_BYTES,
            ..plan(options.seed, &mut random.fork())
        };
        let mut world = World::planned(options, plan, random);
        world.push(backfill::BEGINS_US, What::BackfillWrite);
        world.push(backfill::BEGINS_US, What::BackfillIndexes);
        world
    }

    fn planned(options: Options, plan: Plan, mut random: Random) -> World {
        let Options { seed, with_text } = options;
        let nodes = (1..=plan.nodes)
            .map(|id| {
                let mut clock = Clock::new(
                    0,
                    1_000_000 * random.between(1, 1_000_000),
                    plan.drift_ppm[id as usize - 1],
                );
                clock.set_wall_offset(plan.ahead_ms);
                Node::new(id, clock, &plan)
            })
            .collect();
        let workload = Workload::new(plan.nodes, random.fork());
        let ledger = Ledger::new(random.fork());
        let mut world = World {
            seed,
            random,
            at_us: 0,
            sequence: 0,
            agenda: Agenda::default(),
            nodes,
            parked: BTreeMap::new(),
            network: Network::default(),
            workload,
            ledger,
            invariants: Invariants::default(),
            // A stream of its own: other draws stay as they were.
            restarts: Restarts::new(Random::new(seed ^ 0x7065_726d)),
            operator: Operator::new(Random::new(seed ^ 0x6f70_6572), &plan),
            missing: Missing::default(),
            plan,
            trace: Trace::new(with_text),
            counts: Counts::default(),
            failure: None,
            bootstrapped: false,
            healed: false,
            entries_built: 0,
            acknowledged_revision: 0,
            was_balanced: false,
            next_uuid: 0,
            progress: vec![(0, 0); PARTITIONS as usize],
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        for (at, fault) in std::mem::take(&mut self.plan.faults) {
            self.push(at, What::Fault(fault));
        }
        for client in 0..self.workload.clients {
            let at = self.random.below(100 * MILLISECOND);
            self.push(at, What::Client(client));
        }
        // Transactions are remembered for long: with so few places there would be hardly any, and their ends would wait.
        if self.plan.requests_max == 0 {
            self.begin_ledger();
        }
        self.push(50 * MILLISECOND, What::Tables);
        let is_disturbed = self.plan.scenario != Scenario::Contention;
        if is_disturbed {
            self.push(3_000 * MILLISECOND, What::Nodes);
        }
        if self.is_growth() {
            self.push(growth::BEGINS_US, What::Growth);
        } else if is_disturbed && self.plan.scenario != Scenario::ScaleOut {
            self.push(2_000 * MILLISECOND, What::Splits);
            self.push(4_000 * MILLISECOND, What::Restarts);
        }
        self.push(700 * MILLISECOND, What::Sample);
        for (at, order) in std::mem::take(&mut self.plan.orders) {
            self.push(at, What::Order(order));
        }
        if self.operator.is_there {
            self.push(BEGINS_US, What::Operator);
        }
        for node in 1..=self.plan.nodes {
            self.start(node);
        }
    }

    /// Gossip lies from now on, also after everything else has healed.
    pub fn with_lying_gossip(mut self) -> World {
        let mut random = Random::new(!self.seed);
        // A lie is a fault: what must have caught up once clients are quiet is not slowed down by more of them. Until then a lie may cost a
        // detour to a node that is dead, a second each.
        let quiet_at = RUN_US - QUIET_US;
        for at in (0..=quiet_at).step_by(LIE_EVERY_US) {
            let is_truth = at + LIE_EVERY_US as u64 > quiet_at;
            for node in 1..=self.plan.nodes {
                let suspects = if is_truth { 0 } else { random.next_u64() };
                self.push(at, What::Fault(Fault::Gossip { node, suspects }));
            }
        }
        self
    }

    /// Runs to the end, or to the first thing that is broken.
    pub fn run(mut self) -> Outcome {
        while self.failure.is_none() {
            let Some((at, what)) = self.agenda.pop() else {
                break;
            };
            if at > RUN_US && (at > RUN_US + LED_WITHIN_US || self.is_led()) {
                break;
            }
            self.at_us = at;
            self.sequence += 1;
            self.counts.events += 1;
            self.happen(what);
        }
        if self.failure.is_none() {
            self.finish();
            if self.plan.scenario == Scenario::ScaleOut && !self.was_balanced {
                self.fail("the scale-out never ended");
            }
        }
        self.outcome()
    }

    /// Runs until the given time. The invariants of each step are checked, but not the final ones.
    pub(super) fn run_until(&mut self, until_us: u64) {
        self.push(until_us, What::Pause);
        while let Some((at, what)) = self.agenda.pop() {
            self.at_us = at;
            self.sequence += 1;
            if matches!(what, What::Pause) {
                return;
            }
            self.happen(what);
        }
    }

    pub(super) fn outcome(mut self) -> Outcome {
        for node in &mut self.nodes {
            for cell in &node.cells {
                self.counts.add_core(&cell.shard.counts);
            }
            self.counts.torn_tails += kv_core::store::memory::MemoryLog::torn_tails(&node.disk.log);
        }
        self.counts.add_tally(&self.workload.tally);
        self.counts.add_ledger(&self.ledger.tally);
        self.counts.frames_lost += self.network.lost;
        self.counts.frames_duplicated += self.network.duplicated;
        if let Some(why) = &self.failure {
            self.trace
                .note(self.at_us, &[1], || format!("FAILED: {why}"));
        }
        let digest = self.trace.digest();
        Outcome {
            seed: self.seed,
            counts: self.counts,
            entries_built: self.entries_built,
            digest,
            text: self.trace.into_text(),
            failure: self.failure,
        }
    }

    pub(super) fn push(&mut self, at: u64, what: What) {
        self.agenda.push(at, what);
    }

    /// In the present life of a node.
    fn push_at(&mut self, after_us: u64, node: u64, event: Event) {
        let life = self.nodes[node as usize - 1].life;
        self.push(self.at_us + after_us, What::At { node, life, event });
    }

    /// Of all nodes that there ever were, whatever became of them.
    pub(super) fn ids(&self) -> RangeInclusive<u64> {
        1..=self.nodes.len() as u64
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    pub(super) fn fail(&mut self, why: impl Into<String>) {
        if self.failure.is_none() {
            self.failure = Some(why.into());
        }
    }

    pub(in crate::sim) fn check(&mut self, result: super::invariants::Result) {
        if let Err(why) = result {
            self.fail(why);
        }
    }

    fn happen(&mut self, what: What) {
        match what {
            What::At { node, life, event } => {
                let target = self.node(node);
                if target.life != life {
                    return;
                }
                if target.process == Process::Suspended {
                    self.parked.entry(node).or_default().push(event);
                } else {
                    self.happen_at(node, event);
                }
            }
            What::Client(client) => self.begin_operation(client),
            What::Patience(token) => {
                if let Some(client) = self.workload.abandon(token) {
                    self.think(client);
                }
            }
            What::Transactor(client) => self.begin_transaction(client),
            What::TransactorPatience(token) => self.abandon_transaction(token),
            What::Fault(fault) => self.strike(fault),
            What::Tables => self.tend_tables(),
            What::Nodes => self.tend_nodes(),
            What::Splits => self.tend_splits(),
            What::Growth => self.tend_growth(),
            What::BackfillWrite => self.write_beside_backfill(),
            What::BackfillIndexes => self.tend_backfill(),
            What::SplitOf(group) => self.split_of(group),
            What::Restarts => self.tend_restarts(),
            What::Order(order) => self.operator.obey(order),
            What::Operator => self.tend_cluster(),
            What::Restart(permit) => self.restart_by_permit(permit),
            What::Pause => {}
            What::Sample => {
                self.sample();
                self.ask_barriers();
                self.check_scale_out();
                let next = self.at_us + 300 * MILLISECOND + self.random.below(400 * MILLISECOND);
                self.push(next, What::Sample);
            }
        }
    }

    fn happen_at(&mut self, node: u64, event: Event) {
        match event {
            Event::Frame { from, frame } => self.arrive(node, from, frame),
            Event::Wake { shard } => {
                let at = self.at_us;
                let cell = &mut self.node(node).cells[shard as usize];
                if cell.wake_at.is_some_and(|wake| wake <= at) {
                    cell.wake_at = None;
                    self.step(node, shard);
                }
            }
            Event::Synced => self.synced(node),
            Event::Read {
                shard,
                id,
                group,
                operation,
                raw,
            } => {
                let result = match self.read(node, &operation, raw) {
                    Ok(result) => result,
                    Err(error) => return self.end_by(node, &error),
                };
                let most = if self.random.chance(100) {
                    self.nodes[node as usize - 1].disk.speed.read_us
                } else {
                    20
                };
                let after = self.random.below(most);
                let input = Box::new(Input::Read { id, group, result });
                self.push_at(after, node, Event::Input { shard, input });
            }
            Event::Input { shard, input } => self.feed(node, shard, *input),
            Event::Install {
                shard,
                group,
                stage,
                clear,
                batch,
            } => match self.node(node).disk.store.install(stage, &clear, &batch) {
                Ok(()) => self.feed(node, shard, Input::Installed(group)),
                Err(Error::Full(_)) => {
                    let again = Event::Install {
                        shard,
                        group,
                        stage,
                        clear,
                        batch,
                    };
                    self.push_at(RETRY_US, node, again);
                }
                Err(error) => self.end_by(node, &error),
            },
            Event::Flush { shard, number } => self.flush(node, shard, number),
            Event::TicketRead {
                token,
                group,
                row,
                pass,
            } => {
                if let Some(ticket) = self.node(node).view.ticket(group) {
                    ticket.meter.read(&row, 0);
                }
                let found = match self.node(node).disk.store.get(Keyspace::Data, &row) {
                    Ok(found) => found,
                    Err(error) => return self.end_by(node, &error),
                };
                let after = self.pause();
                self.push_at(
                    after,
                    node,
                    Event::TicketCheck {
                        token,
                        group,
                        pass,
                        found,
                    },
                );
            }
            Event::TicketCheck {
                token,
                group,
                pass,
                found,
            } => self.ticket_check(node, token, group, pass, found),
        }
    }

    /// How long a front end's thread may be held up.
    fn pause(&mut self) -> u64 {
        match self.random.below(100) {
            0 => self.random.below(2_000 * MILLISECOND),
            1..10 => self.random.below(50 * MILLISECOND),
            _ => self.random.below(200),
        }
    }

    /// Resumes a suspended node: everything that came meanwhile happens now.
    pub(super) fn resume(&mut self, node: u64) {
        if self.node(node).process != Process::Suspended {
            return;
        }
        self.node(node).process = Process::Running;
        for event in self.parked.remove(&node).unwrap_or_default() {
            let after = self.random.below(300);
            self.push_at(after, node, event);
        }
    }
}
