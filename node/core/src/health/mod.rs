//! Finds nodes that are much slower than their peers, and links that are broken. Raft notices
//! neither, because heartbeats need no disk and only one path. See
//! `docs/architecture/partial-failures.md`.
//!
//! ```text
//!   log thread, engine reads, ticks ─► delays ─┐
//!                                              ├─► Monitor::tick ─► Assessment ─► reactors, status
//!   the probes of peers ─────────────► links ──┘         └────────► probes, events
//! ```
//! The monitor runs outside the reactors, so that it also works while they are blocked.
//!
//! Invariant: an assessment only decides who leads, which path a frame takes, which replica is
//! asked first, and which writes are throttled. An unhealthy node still votes, and leads if no
//! other replica can.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `delays` | Measures this node, and compares it with its peers. |
//! | `links` | Follows the probes, and chooses relays. |
//! | `region_gate` | Tells whether the node may serve global tables. |

mod delays;
mod links;
mod region_gate;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use parking_lot::Mutex;

use self::delays::Delays;
use self::links::Links;
pub use self::region_gate::RegionGate;
use crate::clock::ClusterClock;
use crate::events::{Event, Kind, Reason};
use crate::ids::NodeId;
use crate::meta::View;
use crate::meta::records::NodeState;
use crate::store::backlog::{EngineBacklog, Pressure};
use crate::time::Now;
use crate::wire::health::{Measures, Probe};

/// A symptom counts after this long, in µs. The peers' probes then show whether they have it too.
const ONSET_US: u64 = 600_000;
/// A symptom ends after it has been absent for this long, in µs.
const RECOVERY_US: u64 = 2_000_000;
/// A symptom or a relay appears in the status after this long, in µs.
const REPORTED_AFTER_US: u64 = 5_000_000;
/// A node is marked down after it has been unhealthy for this long, in µs.
const DOWN_AFTER_US: u64 = 15_000_000;
/// An unhealthy node cannot serve once one operation has taken this long, in µs.
const STALLED_US: u64 = 2_000_000;
/// It exits after this long, in µs.
const EXIT_AFTER_US: u64 = 60_000_000;
/// A node gives up its leaders once its engine has lagged for this long, in µs.
const LAGGING_AFTER_US: u64 = 2_000_000;
/// The probation doubles with each relapse, up to this many times.
const DOUBLINGS_MAX: u32 = 4;

/// The way in which a node is slower than its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    SlowSyncs,
    SlowReads,
    /// A reactor is starved of CPU, or blocked.
    SlowReactor,
    /// The links to most peers keep failing, or lose packets.
    UnreliableNetwork,
}

impl Symptom {
    /// All symptoms. One can cause those after it.
    pub const ALL: [Symptom; 4] = [
        Symptom::SlowReads,
        Symptom::SlowSyncs,
        Symptom::SlowReactor,
        Symptom::UnreliableNetwork,
    ];

    pub fn reason(self) -> Reason {
        match self {
            Symptom::SlowSyncs => Reason::SlowSyncs,
            Symptom::SlowReads => Reason::SlowReads,
            Symptom::SlowReactor => Reason::SlowReactor,
            Symptom::UnreliableNetwork => Reason::UnreliableNetwork,
        }
    }
}

/// How fit a node is to lead and to serve requests. A greater value is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// The node is unhealthy or damaged, or its engine lags.
    Unfit,
    /// The node has recovered recently, and may relapse.
    OnProbation,
    Healthy,
}

/// What the monitor has concluded in its latest tick.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assessment {
    pub symptom: Option<Symptom>,
    /// How long the node has been unhealthy, in µs.
    pub unhealthy_us: u64,
    pub measures: Measures,
    /// The nodes that are unhealthy or recently were, including this one.
    pub avoided: BTreeSet<NodeId>,
    /// The avoided nodes that have recovered.
    pub on_probation: BTreeSet<NodeId>,
    /// The peers that respond neither directly nor through a relay.
    pub unreachable: BTreeSet<NodeId>,
    /// By peer: the node that passes frames on to it, because the direct link is broken.
    pub relays: BTreeMap<NodeId, NodeId>,
    /// The peers whose link has been broken for long enough to report it.
    pub broken_links: BTreeSet<NodeId>,
    /// Whether no peer has responded for several seconds, and none is known to be stopped.
    pub is_isolated: bool,
    /// Why the data on this node's disk cannot be trusted. The node keeps its logs and its votes.
    pub damage: Option<Arc<str>>,
    /// The peers whose engines are behind.
    pub peer_pressures: BTreeMap<NodeId, Pressure>,
    /// Whether this node's engine is far behind, unlike those of its peers. Other nodes should lead
    /// then. It is no symptom, because the cause is often load, which a replacement would add to.
    pub has_lagging_engine: bool,
}

impl Assessment {
    /// The standing of this node or of a peer. A peer without a recent probe counts as healthy.
    pub fn standing(&self, node: NodeId) -> Standing {
        if !self.avoided.contains(&node) {
            Standing::Healthy
        } else if self.on_probation.contains(&node) {
            Standing::OnProbation
        } else {
            Standing::Unfit
        }
    }

    /// Whether other nodes should lead and serve reads in this node's place.
    pub fn is_impaired(&self) -> bool {
        self.symptom.is_some() || self.damage.is_some()
    }

    /// The symptom, if it has lasted for long enough to report it.
    pub fn reported_symptom(&self) -> Option<Symptom> {
        self.symptom
            .filter(|_| self.unhealthy_us >= REPORTED_AFTER_US)
    }

    /// Whether the node should be treated as down, so that it is replaced unless it recovers.
    pub fn counts_as_down(&self) -> bool {
        self.unhealthy_us >= DOWN_AFTER_US
    }

    /// Whether the node is unhealthy, and one of its operations does not end.
    pub fn is_stalled(&self) -> bool {
        self.symptom.is_some() && self.measures.longest_stall_us() >= STALLED_US
    }

    /// Describes the symptom for an administrator, as the end of a sentence about the node.
    pub fn describe(&self, symptom: Symptom) -> String {
        let Measures {
            syncs,
            reads,
            reactors,
            ..
        } = self.measures;
        let (what, measure) = match symptom {
            Symptom::SlowSyncs => ("has a slow disk: a sync takes", syncs),
            Symptom::SlowReads => ("has a slow disk: a read takes", reads),
            Symptom::SlowReactor => ("is starved of CPU or blocked: its timers lag by", reactors),
            Symptom::UnreliableNetwork => {
                return "loses packets on its links to most other nodes".to_owned();
            }
        };
        format!("{what} {} ms", measure.delay_us() / 1000)
    }
}

/// What the caller of [`Monitor::tick`] must do.
#[derive(Debug)]
pub enum MonitorAction {
    /// Sends a probe directly to a peer.
    Send(NodeId, Bytes),
    Event(Box<Event>),
    /// Stops the process, for this reason.
    Exit(String),
}

/// The health monitor of a node. All its threads share it.
#[derive(Debug)]
pub struct Monitor {
    /// The probes carry its readings.
    pub clock: ClusterClock,
    pub region_gate: RegionGate,
    node: NodeId,
    seeds: Vec<NodeId>,
    delays: Mutex<Delays>,
    links: Mutex<Links>,
    history: Mutex<History>,
    engine_backlog: Mutex<EngineBacklog>,
    assessment: ArcSwap<Assessment>,
    /// The first corrupt data that was found.
    damage: OnceLock<Arc<str>>,
}

impl Monitor {
    /// Creates the monitor for one start of a node. It probes `seeds` until it has a view. A node
    /// that has recovered is still avoided for `probation_us`.
    pub fn new(node: NodeId, incarnation: u64, seeds: Vec<NodeId>, probation_us: u64) -> Monitor {
        Monitor {
            clock: ClusterClock::default(),
            region_gate: RegionGate::default(),
            node,
            seeds,
            delays: Mutex::default(),
            links: Mutex::new(Links::new(node, incarnation)),
            history: Mutex::new(History {
                probation_us,
                ..History::default()
            }),
            engine_backlog: Mutex::default(),
            assessment: ArcSwap::default(),
            damage: OnceLock::new(),
        }
    }

    /// Returns the latest assessment. Hold it only briefly.
    pub fn assessment(&self) -> Guard<Arc<Assessment>> {
        self.assessment.load()
    }

    /// Records that an append to the log begins at this monotonic time, in µs.
    pub fn begin_append(&self, now_us: u64) {
        self.delays.lock().begin_append(now_us);
    }

    /// Records the end of that append, which has written `bytes`.
    pub fn end_append(&self, bytes: usize, is_synced: bool, now_us: u64) {
        self.delays.lock().end_append(bytes, is_synced, now_us);
    }

    /// Records a reactor's tick, and the CPU time that the node uses per second, in µs.
    pub fn on_reactor_tick(&self, reactor: u32, cpu_us: u64, now_us: u64) {
        self.delays.lock().on_reactor_tick(reactor, cpu_us, now_us);
    }

    /// Records a measurement of the engine.
    pub fn on_engine_backlog(&self, backlog: EngineBacklog) {
        *self.engine_backlog.lock() = backlog;
    }

    /// Returns the latest measurement of the engine.
    pub fn engine_backlog(&self) -> EngineBacklog {
        *self.engine_backlog.lock()
    }

    /// Records that the engine holds corrupt data.
    pub fn on_damage(&self, detail: &str) {
        self.damage.get_or_init(|| detail.into());
    }

    /// Returns the damage at once. The [assessment](Self::assessment) has it after the next tick.
    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(|detail| &**detail)
    }

    pub fn on_probe(&self, from: NodeId, probe: Probe, now_us: u64) {
        self.links.lock().on_probe(from, probe, &self.clock, now_us);
    }

    /// Records that a request to a peer is late, so that its link is probed at once.
    pub fn on_late_response(&self, peer: NodeId) {
        self.links.lock().doubt(peer);
    }

    /// Records that a peer's frame has arrived through a relay.
    pub fn on_relayed(&self, peer: NodeId) {
        self.links.lock().on_relayed(peer);
    }

    /// Records that a peer's host has refused a connection. The network works then, and the peer's
    /// process is not running.
    pub fn on_refused(&self, peer: NodeId) {
        self.links.lock().on_refused(peer);
    }

    /// Updates the assessment. Call it once per [tick](crate::time::TICK_US). `read_us` is the age
    /// of the oldest engine read in progress, or 0. `now` has the wall clock, not the cluster time.
    pub fn tick(&self, view: &View, read_us: u64, now: Now) -> Vec<MonitorAction> {
        let now_us = now.mono_us;
        let mut measures = self.delays.lock().sample(read_us, now_us);
        let (mut links, mut history) = (self.links.lock(), self.history.lock());
        let is_due = links.advance(|| self.peers(view), now_us);
        let members = view.state.is_loaded().then(|| self.peers(view).len() + 1);
        self.clock.update(members, now);
        measures.link_failures = links.typical_failures();
        measures.engine_pressure = self.engine_backlog().pressure().0;
        let peers: Vec<Measures> = links.measures().collect();
        let found = delays::diagnose(&measures, &peers);
        history.update(found, now_us);
        let lags = history.update_lag(delays::has_lagging_engine(&measures, &peers), now_us);

        if let Some(damage) = view.node(self.node).and_then(|node| node.damage.as_ref()) {
            self.on_damage(&damage.detail);
        }
        let mut new = links.assess(now_us);
        new.damage = self.damage.get().cloned();
        let is_avoided = history.is_avoided(now_us) || new.damage.is_some();
        new.avoided.extend(is_avoided.then_some(self.node));
        (new.measures, new.has_lagging_engine) = (measures, lags);
        if let Some((symptom, since_us)) = history.unhealthy {
            (new.symptom, new.unhealthy_us) = (Some(symptom), now_us - since_us);
        }
        let is_on_probation = is_avoided && !new.is_impaired() && !lags;
        new.on_probation
            .extend(is_on_probation.then_some(self.node));
        let events = self.events(view, &self.assessment(), &new).into_iter();
        let mut actions: Vec<_> = events.map(Box::new).map(MonitorAction::Event).collect();
        if is_due {
            let clock = self.clock.reading(now_us);
            let probes = links.probes(measures, is_avoided, is_on_probation, clock, now_us);
            actions.extend(probes.map(|(to, probe)| MonitorAction::Send(to, probe.frame())));
        }
        let disk_stall_us = measures.syncs.stall_us.max(measures.reads.stall_us);
        if let Some(symptom) = found.filter(|_| disk_stall_us >= EXIT_AFTER_US) {
            let why = format!("this node {}, unlike its peers", new.describe(symptom));
            actions.push(MonitorAction::Exit(why));
        }
        self.assessment.store(Arc::new(new));
        actions
    }

    fn peers(&self, view: &View) -> BTreeSet<NodeId> {
        let nodes = view.state.nodes.values();
        let started = nodes.filter(|it| it.state() != NodeState::Removed && it.incarnation > 0);
        let mut peers: BTreeSet<NodeId> = started.map(|node| NodeId(node.id)).collect();
        if !view.state.is_loaded() {
            peers.extend(&self.seeds);
        }
        peers.remove(&self.node);
        peers
    }

    fn events(&self, view: &View, old: &Assessment, new: &Assessment) -> Vec<Event> {
        let event =
            |kind, reason, node: NodeId| Event::new(kind, reason).with_node(&view.state, node.0);
        let own = match (old.symptom, new.symptom) {
            (None, Some(symptom)) => Some(Event {
                detail: Some(format!("the node {}", new.describe(symptom))),
                ..event(Kind::NodeUnhealthy, symptom.reason(), self.node)
            }),
            (Some(symptom), None) => Some(event(Kind::NodeRecovered, symptom.reason(), self.node)),
            _ => None,
        };
        let broken = new.broken_links.difference(&old.broken_links);
        let broken = broken.map(|peer| event(Kind::LinkBroken, Reason::Unreachable, *peer));
        let restored = old.broken_links.difference(&new.broken_links);
        let restored = restored.filter(|peer| !new.unreachable.contains(peer));
        let restored = restored.map(|peer| event(Kind::LinkRestored, Reason::Reachable, *peer));
        let damage = new.damage.as_deref().filter(|_| old.damage.is_none());
        let damaged = damage.map(|detail| Event {
            detail: Some(detail.to_owned()),
            ..event(Kind::NodeDamaged, Reason::Error, self.node)
        });
        let own = own.into_iter().chain(damaged);
        own.chain(broken).chain(restored).collect()
    }
}

/// Turns the diagnosis of each tick into states that do not flap. Times are in monotonic µs.
#[derive(Debug, Default)]
struct History {
    /// The length of the first probation.
    probation_us: u64,
    /// Since when every tick has found a symptom.
    found_since_us: Option<u64>,
    last_found_us: u64,
    /// The symptom, and when the node became unhealthy.
    unhealthy: Option<(Symptom, u64)>,
    probation_until_us: u64,
    relapses: u32,
    /// Since when every tick has found the engine lagging.
    lagging_since_us: Option<u64>,
    /// The end of the probation after the engine has lagged.
    lagged_until_us: u64,
}

impl History {
    fn update(&mut self, found: Option<Symptom>, now_us: u64) {
        let Some(symptom) = found else {
            self.found_since_us = None;
            if now_us >= self.last_found_us + RECOVERY_US && self.unhealthy.take().is_some() {
                self.probation_until_us = now_us + (self.probation_us << self.relapses);
            }
            return;
        };
        self.last_found_us = now_us;
        let since_us = *self.found_since_us.get_or_insert(now_us);
        match &mut self.unhealthy {
            Some((known, _)) => *known = symptom,
            None if now_us < since_us + ONSET_US => {}
            None => {
                let remembered_us = self.probation_until_us + (self.probation_us << DOUBLINGS_MAX);
                self.relapses = if self.probation_until_us > 0 && now_us < remembered_us {
                    DOUBLINGS_MAX.min(self.relapses + 1)
                } else {
                    0
                };
                self.unhealthy = Some((symptom, now_us));
            }
        }
    }

    /// Records whether the engine lags. Returns whether it has done so for long enough to count.
    fn update_lag(&mut self, lags: bool, now_us: u64) -> bool {
        self.lagging_since_us = lags.then_some(self.lagging_since_us.unwrap_or(now_us));
        let counts = self
            .lagging_since_us
            .is_some_and(|since_us| now_us >= since_us + LAGGING_AFTER_US);
        if counts {
            self.lagged_until_us = now_us + self.probation_us;
        }
        counts
    }

    fn is_avoided(&self, now_us: u64) -> bool {
        self.unhealthy.is_some() || now_us < self.probation_until_us.max(self.lagged_until_us)
    }
}

#[cfg(test)]
mod tests;
