//! The state that all components of a reactor share, and their only way to cause I/O.
//!
//! A component owns its own state and borrows the [`Context`] for each call. Components do not know
//! the reactor. When one needs work from another, it takes that component as a parameter, or
//! returns to the reactor at that point.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`config`], [`counts`] | The configuration and the event counters. |
//! | [`io`] | The inputs and outputs of a reactor. |
//! | `engine_pressure` | Whose engine backlog throttles the writes to a partition. |
//! | `events` | Emits the events that the runtime logs. |
//! | [`log_batch`] | The log writes of a step, and their syncs. |
//! | [`outbox`], [`piggyback`] | The other outputs of a step, and delayed Raft messages. |
//! | [`combine`] | Combines the engine writes of a step. |
//! | [`replicas`], [`tick_sets`] | The local replicas, and those that a tick must visit. |
//! | [`partitions`] | Calls into partitions, their effects and their read delegates. |
//! | [`requests`] | Requests through the gateway. |
//! | [`reservations`] | The key ranges that the node's replicas have reserved. |
//! | [`clocks`] | The wall clocks of other nodes. |

pub mod clocks;
pub mod combine;
pub mod config;
pub mod counts;
mod engine_pressure;
mod events;
pub mod io;
pub mod log_batch;
pub mod outbox;
pub mod partitions;
pub mod piggyback;
pub mod replicas;
pub mod requests;
pub mod reservations;
pub mod tick_sets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::clocks::PeerClock;
use self::config::Config;
use self::counts::Counts;
use self::log_batch::LogBatch;
use self::outbox::Outbox;
use self::replicas::Replica;
use self::tick_sets::TickSets;
use crate::admission::AdmissionState;
use crate::admission::background::Scheduler;
use crate::admission::space_backoff::SpaceBackoff;
use crate::consensus::warnings::RaftWarnings;
use crate::gateway::Gateway;
use crate::health::Assessment;
use crate::ids::{GroupId, NodeId};
use crate::meta::View;
use crate::meta::records::{TRANSACTIONS_ACCOUNT, TRANSACTIONS_TABLE, TableState};
use crate::mutants::{Mutant, active};
use crate::partition::dedup::LatestFloors;
use crate::store::backlog::Pressure;
use crate::time::Now;
use crate::wire::reactor_of;

/// What the components of a reactor share. The fields are public so that borrows can be split.
#[derive(Debug)]
pub struct Context {
    pub config: Config,
    pub counts: Counts,
    /// The time of the current step.
    pub now: Now,
    pub ticks: u64,
    pub steps: u64,
    pub view: Arc<View>,
    /// Whether the metadata has registered this start of the node.
    pub registered: bool,
    /// The peers that know no later state of this node's disk than it had at the start.
    pub confirmed_by: BTreeSet<NodeId>,

    pub replicas: BTreeMap<GroupId, Replica>,
    /// The groups that the reactor drives before the current step ends.
    pub dirty: BTreeSet<GroupId>,
    pub tick_sets: TickSets,
    /// The groups whose local replica may not match the view. Every view checks them again, in
    /// addition to the groups whose records it changes.
    pub unreconciled: BTreeSet<GroupId>,

    pub log: LogBatch,
    pub outbox: Outbox,
    pub raft_warnings: RaftWarnings,
    pub gateway: Gateway,
    next_request: u64,
    pub floors: LatestFloors,

    pub admission: AdmissionState,
    /// The pressure of this node's engine, as of the last tick.
    pub engine_pressure: Pressure,
    pub background: Scheduler,
    /// Back-off for learners after the disk was low on space.
    pub low_space_backoff: SpaceBackoff,
    /// Back-off for repairs, which may use the space that is reserved from client writes.
    pub full_disk_backoff: SpaceBackoff,
    /// The clocks of the nodes that were heard from recently.
    pub clocks: BTreeMap<NodeId, PeerClock>,
    /// How far the median of those clocks and this node's is ahead of the monotonic clock, in ms.
    median_ahead_ms: Option<i64>,
    pub is_shutting_down: bool,
    /// The health of this node and of its links, as of the last tick.
    pub health: Arc<Assessment>,
    /// The latest scrub in which this reactor has read all its leaderless replicas, or 0.
    pub leaderless_scrub_pass: u64,
}

impl Context {
    pub fn new(config: Config, now: Now) -> Context {
        Context {
            counts: Counts::default(),
            leaderless_scrub_pass: 0,
            now,
            ticks: 0,
            steps: 0,
            view: Arc::default(),
            registered: false,
            confirmed_by: BTreeSet::new(),
            replicas: BTreeMap::new(),
            dirty: BTreeSet::new(),
            tick_sets: TickSets::default(),
            unreconciled: BTreeSet::new(),
            log: LogBatch::default(),
            outbox: Outbox::new(config.version),
            raft_warnings: RaftWarnings::default(),
            gateway: Gateway::new(config.node, config.admission.clone(), config.reactors),
            next_request: 0,
            floors: LatestFloors::default(),
            admission: AdmissionState {
                dedup_entries_max: config.tuning.dedup_entries_max,
                ..AdmissionState::default()
            },
            engine_pressure: Pressure::NONE,
            background: Scheduler::new(now.mono_us),
            low_space_backoff: SpaceBackoff::default(),
            full_disk_backoff: SpaceBackoff::default(),
            clocks: BTreeMap::new(),
            median_ahead_ms: None,
            is_shutting_down: false,
            health: Arc::default(),
            config,
        }
    }

    /// Whether a group belongs to this reactor.
    pub fn owns(&self, group: GroupId) -> bool {
        reactor_of(group, self.config.reactors) == self.config.reactor
    }

    /// Whether a group may run. Partitions stay inactive until this start of the node is
    /// registered.
    pub fn is_active(&self, group: GroupId) -> bool {
        group == GroupId::META || self.registered
    }

    /// Whether this node may vote with `peer`, or ask it for the registration.
    pub fn is_confirmed_by(&self, peer: NodeId) -> bool {
        self.registered
            || peer == self.config.node
            || self.confirmed_by.contains(&peer)
            || active(Mutant::SkipsStartCheck)
    }

    /// A prefix that makes transfer and stage ids unique across reactors and restarts.
    pub fn origin(&self) -> u64 {
        u64::from(self.config.reactor) << 24 | self.config.incarnation & 0xff_ffff
    }

    /// The id of the table of transaction records, if that table exists and is active.
    pub fn records_table(&self) -> Option<u64> {
        let table = self
            .view
            .state
            .table_named(TRANSACTIONS_ACCOUNT, TRANSACTIONS_TABLE)?;
        (table.state() == TableState::Active).then_some(table.id)
    }
}
