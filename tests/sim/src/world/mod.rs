//! The state of a run (nodes, network and clients) and the event loop that advances simulated time.
//!
//! - `event_queue`: the event queue.
//! - `clients`: requests and responses of the single-item workload.
//! - `frames`: delivery of frames between nodes.
//! - `health`: the nodes' health monitors.
//! - `lifecycle`: starting, crashing and stepping nodes.
//! - `checks`: periodic and final checks.
//! - `outputs`: execution of reactor outputs.
//! - `tables`: creation and deletion of tables.
//! - `describe`: formatting for the trace.

mod checks;
mod clients;
mod describe;
mod direct_reads;
pub(crate) mod engine;
mod event_queue;
mod frames;
mod health;
mod lifecycle;
mod outputs;
mod tables;

use super::Options;
use super::Outcome;
use super::RUN_US;
use super::schedule::Plan;
use super::schedule::plan;
use crate::backfill;
use crate::backup::{BackupEvent, Backups};
use crate::clock::Clock;
use crate::copies::Copies;
use crate::counts::Counts;
use crate::growth;
use crate::invariants::Invariants;
use crate::invariants::restart_locks::RestartLock;
use crate::ledger::Ledger;
use crate::network::Network;
use crate::node::Node;
use crate::node::Process;
use crate::operator::BEGINS_US;
use crate::operator::Operator;
use crate::random::Random;
use crate::restart_locks::Restarts;
use crate::scale_out;
use crate::schedule::Fault;
use crate::schedule::OperatorRequest;
use crate::schedule::Scenario;
use crate::topology::DownNodes;
use crate::trace::Trace;
use crate::workload::PARTITIONS;
use crate::workload::Workload;
use bytes::Bytes;
use event_queue::EventQueue;
use kv_core::api::Operation;
use kv_core::ids::GroupId;
use kv_core::lease_read::ReadGuard;
use kv_core::reactor::Input;
use kv_core::store::ColumnFamily;
use kv_core::store::Reader as _;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The recovery time after the faults end, in µs. Every partition must serve a write and a strong
/// read after it has passed.
const RECOVERY_US: u64 = 8_000_000;
/// The time after which a client stops waiting for a response, in µs.
const CLIENT_TIMEOUT_US: u64 = 12_000_000;
const MILLISECOND: u64 = 1_000;
/// Until the faults end, the reads for writes complete in bursts during every other period. Their
/// writes then share log entries, like the items of a `BatchWriteItem`.
const BURST_PERIOD_US: u64 = 700 * MILLISECOND;
/// The time between two bursts, in µs.
const BURST_US: u64 = 20 * MILLISECOND;
/// The interval at which wrong gossip changes, in µs.
const LIE_EVERY_US: usize = 250_000;
/// The maximum time by which a run is extended until every group has a leader, in µs.
const ELECTION_GRACE_US: u64 = 5_000_000;
/// The period at the end of a run in which clients are idle so that indexes can catch up, in µs.
pub(super) const QUIET_US: u64 = 3_000_000;

/// An event on one node.
#[derive(Debug)]
pub(super) enum LocalEvent {
    /// The direct read with this number checks whether it should go on waiting.
    CheckDirectRead(u64),
    ServeDirectRead(Box<direct_reads::Serving>),
    Frame {
        from: u64,
        frame: Bytes,
    },
    /// A reactor has inputs, or its timer is due.
    Wake {
        reactor: u32,
    },
    /// The current sync of the log completes.
    Synced,
    HealthTick,
    Read {
        reactor: u32,
        id: u64,
        group: GroupId,
        operation: Box<Operation>,
        raw: bool,
    },
    Input {
        reactor: u32,
        input: Box<Input>,
    },
    /// The engine thread runs its flushes and installs.
    EngineRound,
    /// A front end reads through the read delegate. It validates the lease again in a second event.
    LocalRead {
        token: u64,
        group: GroupId,
        row: Bytes,
        guard: ReadGuard,
    },
    ValidateLocalRead {
        token: u64,
        group: GroupId,
        guard: ReadGuard,
        found: Option<Bytes>,
    },
    /// The backup workers continue, after the end of a sleep or of another call.
    BackupWorkers(Option<futures::channel::oneshot::Sender<()>>),
}

/// An entry of the event queue.
#[derive(Debug)]
pub(super) enum Event {
    /// An event on a node. It is dropped if the node's generation has changed.
    At {
        node: u64,
        generation: u64,
        event: LocalEvent,
    },
    Client(usize),
    ClientTimeout(u64),
    /// A proxy sends the write with this token through another node.
    ProxyRetry(u64),
    TransactionClient(usize),
    TransactionTimeout(u64),
    Fault(Fault),
    /// The process that runs on a copy of this node's disk takes a step.
    StepCopy(u64),
    Tables,
    Nodes,
    Splits,
    Growth,
    /// A write to the table of the backfill scenario.
    BackfillWrite,
    /// A change of that table's indexes.
    BackfillIndexes,
    Backup(BackupEvent),
    SplitOf(GroupId),
    Restarts,
    /// The operator's desired state changes.
    OperatorRequest(OperatorRequest),
    /// The operator reconciles.
    Operator,
    /// A node restarts under a granted restart lock.
    Restart(RestartLock),
    /// `World::run_until` returns.
    Pause,
    Sample,
}

/// A simulated cluster with its clients, faults and invariants.
pub struct World {
    pub(super) seed: u64,
    pub(super) random: Random,
    pub(super) at_us: u64,
    pub(super) sequence: u64,
    queue: EventQueue<Event>,
    pub(super) nodes: Vec<Node>,
    pub(super) copies: Copies,
    /// The deferred events of suspended nodes.
    parked: BTreeMap<u64, Vec<LocalEvent>>,
    /// The direct reads that wait for a peer, by their client's token.
    direct_reads: BTreeMap<u64, direct_reads::Waiting>,
    pub(super) network: Network,
    pub(super) workload: Workload,
    pub(super) ledger: Ledger,
    pub(super) invariants: Invariants,
    pub(super) restarts: Restarts,
    pub(super) operator: Operator,
    pub(super) down_nodes: DownNodes,
    pub(super) plan: Plan,
    pub(super) trace: Trace,
    pub(super) counts: Counts,
    pub(super) failure: Option<String>,
    pub(super) bootstrapped: bool,
    pub(super) healed: bool,
    pub(super) entries_built: u64,
    /// The state of the backup scenario.
    pub(super) backups: Option<Box<Backups>>,
    /// The state of the scenario of leaderless tables.
    pub(super) leaderless: Option<Box<crate::leaderless::Leaderless>>,
    /// The highest metadata revision that any response has contained.
    pub(super) acknowledged_revision: u64,
    /// The status has reported a complete scale-out.
    pub(super) was_balanced: bool,
    /// Set if the cluster is one of several regions.
    pub(super) port: Option<crate::regions::Port>,
    /// Set while frames are counted.
    pub(super) traffic: Option<crate::traffic::Traffic>,
    /// Set in the scenario of lasting faults.
    pub(super) requests: Option<crate::lasting::Requests>,
    /// The scenario has made the replicas or an index differ.
    pub(crate) expects_findings: bool,
    next_uuid: u64,
    /// The times of the last successful write and strong read, by partition.
    progress: Vec<(u64, u64)>,
}

impl World {
    pub fn new(options: Options) -> World {
        let mut random = Random::new(options.seed);
        let plan = plan(options.seed, &mut random.fork());
        // The simulated operator adds nodes to three zones.
        let is_zoneless = options.seed % 10 == 7 && plan.operator_requests.is_empty();
        let max_holders = 1 + u32::from(matches!(options.seed % 10, 7 | 8));
        let mut world = World::planned(options, plan, random);
        (world.restarts.is_zoneless, world.restarts.max_holders) = (is_zoneless, max_holders);
        world
    }

    /// Creates a world for the growth scenario.
    pub fn growing(options: Options) -> World {
        World::with_plan(options, growth::plan()).with_clock_steps()
    }

    pub(super) fn with_plan(options: Options, plan: Plan) -> World {
        World::planned(options, plan, Random::new(options.seed))
    }

    /// Creates a world in which three nodes become six.
    pub fn scaling_out(options: Options) -> World {
        World::planned(options, scale_out::plan(), Random::new(options.seed)).with_clock_steps()
    }

    /// Creates a world with the faults of [`World::new`] that also builds indexes.
    pub fn backfilling(options: Options) -> World {
        let mut random = Random::new(options.seed);
        let plan = Plan {
            backfill_page_bytes: backfill::PAGE_BYTES,
            ..plan(options.seed, &mut random.fork())
        };
        let mut world = World::planned(options, plan, random);
        world.push(backfill::BEGINS_US, Event::BackfillWrite);
        world.push(backfill::BEGINS_US, Event::BackfillIndexes);
        world
    }

    /// Creates a world with the faults of [`World::new`] that also takes and restores backups.
    pub fn backing_up(options: Options) -> World {
        let mut random = Random::new(options.seed);
        // A small dedup table would block transactions from finishing.
        let plan = Plan {
            dedup_entries_max: 0,
            ..plan(options.seed, &mut random.fork())
        };
        let mut world = World::planned(options, plan, random);
        world.begin_backups();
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
            queue: EventQueue::default(),
            nodes,
            parked: BTreeMap::new(),
            copies: Copies::default(),
            network: Network::default(),
            workload,
            ledger,
            invariants: Invariants::default(),
            // Separate generators leave the other draws unchanged.
            restarts: Restarts::new(Random::new(seed ^ 0x7065_726d)),
            operator: Operator::new(Random::new(seed ^ 0x6f70_6572), &plan),
            down_nodes: DownNodes::default(),
            plan,
            trace: Trace::new(with_text),
            counts: Counts::default(),
            failure: None,
            bootstrapped: false,
            healed: false,
            entries_built: 0,
            backups: None,
            leaderless: None,
            acknowledged_revision: 0,
            was_balanced: false,
            port: None,
            traffic: None,
            direct_reads: BTreeMap::new(),
            requests: None,
            expects_findings: false,
            next_uuid: 0,
            progress: vec![(0, 0); PARTITIONS as usize],
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        for (at, fault) in std::mem::take(&mut self.plan.faults) {
            self.push(at, Event::Fault(fault));
        }
        if self.plan.scenario == Scenario::Traffic {
            return self.ids().for_each(|node| self.start(node));
        }
        let has_clients = !matches!(
            self.plan.scenario,
            Scenario::Regions | Scenario::Leaderless | Scenario::Scripted
        );
        for client in (0..self.workload.clients).filter(|_| has_clients) {
            let at = self.random.below(100 * MILLISECOND);
            self.push(at, Event::Client(client));
        }
        // Transactions stay in the dedup table for a long time. A small table would admit few of
        // them, and would block them from finishing.
        if self.plan.dedup_entries_max == 0 && has_clients {
            self.begin_ledger();
        }
        if has_clients {
            self.push(50 * MILLISECOND, Event::Tables);
        }
        let is_disturbed = !matches!(
            self.plan.scenario,
            Scenario::Contention | Scenario::Scripted
        );
        if is_disturbed {
            self.push(3_000 * MILLISECOND, Event::Nodes);
        }
        if self.is_growth() {
            self.push(growth::BEGINS_US, Event::Growth);
        } else if is_disturbed && self.plan.scenario != Scenario::ScaleOut {
            self.push(2_000 * MILLISECOND, Event::Splits);
            self.push(4_000 * MILLISECOND, Event::Restarts);
        }
        self.push(700 * MILLISECOND, Event::Sample);
        for (at, request) in std::mem::take(&mut self.plan.operator_requests) {
            self.push(at, Event::OperatorRequest(request));
        }
        if self.operator.is_enabled {
            self.push(BEGINS_US, Event::Operator);
        }
        for node in 1..=self.plan.nodes {
            self.start(node);
        }
    }

    /// Makes gossip report wrong suspects, even after all other faults are healed.
    pub fn with_lying_gossip(mut self) -> World {
        let mut random = Random::new(!self.seed);
        // Wrong gossip is a fault, so it stops when the clients do and does not slow down the final
        // catch-up. Until then, each wrong report can cost a one-second detour to a dead node.
        let quiet_at = RUN_US - QUIET_US;
        for at in (0..=quiet_at).step_by(LIE_EVERY_US) {
            let is_truth = at + LIE_EVERY_US as u64 > quiet_at;
            for node in 1..=self.plan.nodes {
                let suspects = if is_truth { 0 } else { random.next_u64() };
                self.push(at, Event::Fault(Fault::Gossip { node, suspects }));
            }
        }
        self
    }

    /// Runs to the end or to the first failure.
    pub fn run(mut self) -> Outcome {
        self.run_to_end();
        self.outcome()
    }

    pub(super) fn run_to_end(&mut self) {
        while self.failure.is_none() {
            let Some((at, event)) = self.queue.pop() else {
                break;
            };
            if at > RUN_US && (at > RUN_US + ELECTION_GRACE_US || self.all_groups_have_leaders()) {
                // Some checks continue the run, and this may be the only timer of a worker.
                self.push(at, event);
                break;
            }
            self.at_us = at;
            self.sequence += 1;
            self.counts.events += 1;
            self.dispatch(event);
        }
        if self.failure.is_none() {
            self.finish();
            if self.plan.scenario == Scenario::ScaleOut && !self.was_balanced {
                self.fail("the scale-out never finished");
            }
        }
    }

    /// Runs until the given time. The invariants of each step are checked, but not the final ones.
    pub(super) fn run_until(&mut self, until_us: u64) {
        self.push(until_us, Event::Pause);
        while let Some((at, event)) = self.queue.pop() {
            self.at_us = at;
            self.sequence += 1;
            if matches!(event, Event::Pause) {
                return;
            }
            self.dispatch(event);
        }
    }

    pub(super) fn outcome(mut self) -> Outcome {
        for node in &mut self.nodes {
            for slot in &node.slots {
                self.counts.add_core(slot.reactor.counts());
            }
            self.counts.torn_tails += kv_core::store::memory::MemoryLog::torn_tails(&node.disk.log);
        }
        self.counts.add_tally(&self.workload.tally);
        self.counts.add_ledger(&self.ledger.tally);
        self.counts.batched_writes += self.invariants.batched_writes();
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
            backups: self
                .backups
                .map(|backups| backups.tally)
                .unwrap_or_default(),
            leaderless: self.leaderless.map(|it| it.tally).unwrap_or_default(),
            digest,
            text: self.trace.into_text(),
            failure: self.failure,
        }
    }

    pub(super) fn push(&mut self, at: u64, event: Event) {
        self.queue.push(at, event);
    }

    /// Schedules an event for the current generation of a node.
    pub(super) fn push_at(&mut self, after_us: u64, node: u64, event: LocalEvent) {
        let generation = self.nodes[node as usize - 1].generation;
        self.push(
            self.at_us + after_us,
            Event::At {
                node,
                generation,
                event,
            },
        );
    }

    /// Returns the IDs of all nodes, including lost and removed ones.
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

    pub(crate) fn check(&mut self, result: super::invariants::Result) {
        if let Err(why) = result {
            self.fail(why);
        }
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::At {
                node,
                generation,
                event,
            } => {
                let target = self.node(node);
                if target.generation != generation {
                    return;
                }
                if target.process == Process::Suspended {
                    self.parked.entry(node).or_default().push(event);
                } else {
                    self.dispatch_local(node, event);
                }
            }
            Event::Client(client) => self.begin_operation(client),
            Event::ClientTimeout(token) => {
                if let Some(client) = self.workload.abandon(token) {
                    self.schedule_client(client);
                }
            }
            Event::ProxyRetry(token) => self.retry_through_proxy(token),
            Event::TransactionClient(client) => self.begin_transaction(client),
            Event::TransactionTimeout(token) => self.abandon_transaction(token),
            Event::Fault(fault) => self.inject(fault),
            Event::StepCopy(node) => self.step_copy(node),
            Event::Tables => self.change_tables(),
            Event::Nodes => self.change_drains(),
            Event::Splits => self.request_random_split(),
            Event::Growth => self.write_growth_table(),
            Event::BackfillWrite => self.write_backfill_table(),
            Event::BackfillIndexes => self.change_backfill_indexes(),
            Event::Backup(event) => self.dispatch_backup(event),
            Event::SplitOf(group) => self.split_of(group),
            Event::Restarts => self.request_restart(),
            Event::OperatorRequest(request) => self.operator.set_desired(request),
            Event::Operator => self.reconcile(),
            Event::Restart(restart_lock) => self.restart_under_lock(restart_lock),
            Event::Pause => {}
            Event::Sample => {
                self.sample();
                self.request_barriers();
                self.check_scale_out();
                let next = self.at_us + 300 * MILLISECOND + self.random.below(400 * MILLISECOND);
                self.push(next, Event::Sample);
            }
        }
    }

    fn dispatch_local(&mut self, node: u64, event: LocalEvent) {
        match event {
            LocalEvent::Frame { from, frame } => self.arrive(node, from, frame),
            LocalEvent::Wake { reactor } => {
                let at = self.at_us;
                let slot = &mut self.node(node).slots[reactor as usize];
                if slot.wake_at.is_some_and(|wake| wake <= at) {
                    slot.wake_at = None;
                    self.step(node, reactor);
                }
            }
            LocalEvent::CheckDirectRead(number) => self.check_direct_read(node, number),
            LocalEvent::ServeDirectRead(serving) => self.serve_direct_read(node, serving),
            LocalEvent::Synced => self.synced(node),
            LocalEvent::HealthTick => self.tick_health(node),
            LocalEvent::BackupWorkers(sleep) => self.poll_backup_workers(node, sleep),
            LocalEvent::Read {
                reactor,
                id,
                group,
                operation,
                raw,
            } => {
                let result =
                    match kv_core::read::execute(&self.node(node).disk.store, &operation, raw) {
                        Ok(result) => result,
                        Err(error) if self.survives(node, &error) => {
                            self.deliver(node, reactor, Input::Corrupt(group));
                            kv_core::partition::ReadResult::Failed(error.to_string())
                        }
                        Err(error) => return self.stop_on_error(node, &error),
                    };
                let most = if self.random.chance(100) {
                    self.nodes[node as usize - 1].disk.speed.read_us
                } else {
                    20
                };
                let mut after = self.random.below(most);
                if raw && !self.healed && (self.at_us / BURST_PERIOD_US).is_multiple_of(2) {
                    after = BURST_US - self.at_us % BURST_US;
                }
                let input = Box::new(Input::Read { id, group, result });
                self.push_at(after, node, LocalEvent::Input { reactor, input });
            }
            LocalEvent::Input { reactor, input } => self.deliver(node, reactor, *input),
            LocalEvent::EngineRound => self.run_engine_round(node),
            LocalEvent::LocalRead {
                token,
                group,
                row,
                guard,
            } => {
                if let Some(read_delegate) = self.node(node).view.read_delegate(group) {
                    read_delegate.meter.record_read(&row, 0);
                }
                let found = match self.node(node).disk.store.get(ColumnFamily::Data, &row) {
                    Ok(found) => found,
                    Err(error) if self.survives(node, &error) => {
                        return self.read_through_reactor(node, token);
                    }
                    Err(error) => return self.stop_on_error(node, &error),
                };
                let after = self.pause();
                self.push_at(
                    after,
                    node,
                    LocalEvent::ValidateLocalRead {
                        token,
                        group,
                        guard,
                        found,
                    },
                );
            }
            LocalEvent::ValidateLocalRead {
                token,
                group,
                guard,
                found,
            } => self.validate_local_read(node, token, group, guard, found),
        }
    }

    /// Returns a random delay of a front end's thread, in µs.
    fn pause(&mut self) -> u64 {
        match self.random.below(100) {
            0 => self.random.below(2_000 * MILLISECOND),
            1..10 => self.random.below(50 * MILLISECOND),
            _ => self.random.below(200),
        }
    }

    /// Resumes a suspended node and delivers its deferred events.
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
