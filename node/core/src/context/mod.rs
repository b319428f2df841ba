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
//! | [`admission`] | The reactor's part of admission control. |
//! | `events` | Emits the events that the runtime logs. |
//! | [`log_batch`] | The log writes of a step, and their syncs. |
//! | [`outbox`], [`piggyback`] | The other outputs of a step, and delayed Raft messages. |
//! | [`combine`] | Combines the engine writes of a step. |
//! | [`replicas`], [`tick_sets`] | The local replicas, and those that a tick must visit. |
//! | [`partitions`] | Calls into partitions, their effects and their read delegates. |
//! | [`requests`] | Requests through the gateway. |
//! | [`reservations`] | The key ranges that the node's replicas have reserved. |

pub mod admission;
pub mod combine;
pub mod config;
pub mod counts;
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

use std::collections::BTreeSet;
use std::sync::Arc;

use self::admission::Admission;
use self::config::Config;
use self::counts::Counts;
use self::log_batch::LogBatch;
use self::outbox::Outbox;
use self::replicas::Replicas;
use self::tick_sets::TickSets;
use crate::gateway::Gateway;
use crate::health::Assessment;
use crate::ids::{GroupId, NodeId};
use crate::meta::records::{TRANSACTIONS_ACCOUNT, TRANSACTIONS_TABLE, TableState};
use crate::meta::{MetaState, View};
use crate::mutants::{Mutant, active};
use crate::time::Now;
use crate::wire::reactor_of;

/// What the components of a reactor share. The fields are public so that borrows can be split. A
/// function that needs only one of them takes that field instead of the whole context.
#[derive(Debug)]
pub struct Context {
    // What components only read.
    pub config: Config,
    /// The time of the current step, by the cluster's clock.
    pub now: Now,
    pub ticks: u64,
    pub steps: u64,
    pub view: Arc<View>,

    // The condition of the node.
    pub registration: Registration,
    pub admission: Admission,
    /// The health of this node and of its links, as of the last tick.
    pub health: Arc<Assessment>,
    pub is_shutting_down: bool,

    // The replicas, and the way to those of other nodes.
    pub replicas: Replicas,
    pub due: DueGroups,
    /// The latest scrub in which this reactor has read all its leaderless replicas, or 0.
    pub leaderless_scrub_pass: u64,
    pub gateway: Gateway,
    next_request: u64,

    // What a step produces.
    pub log: LogBatch,
    pub outbox: Outbox,
    pub counts: Counts,
}

/// Whether the cluster has accepted this start of the node.
#[derive(Debug, Default)]
pub struct Registration {
    /// Whether the metadata has registered the start.
    pub is_complete: bool,
    /// The peers that know no later state of this node's disk than it had at the start.
    pub confirmed_by: BTreeSet<NodeId>,
}

/// The groups that the reactor must visit, by occasion.
#[derive(Debug, Default)]
pub struct DueGroups {
    /// The groups that the reactor drives before the current step ends.
    pub dirty: BTreeSet<GroupId>,
    pub tick_sets: TickSets,
    /// The groups whose local replica may not match the view. Every view checks them again, in
    /// addition to the groups whose records it changes.
    pub unreconciled: BTreeSet<GroupId>,
}

impl Context {
    pub fn new(config: Config, now: Now) -> Context {
        Context {
            now,
            ticks: 0,
            steps: 0,
            view: Arc::default(),
            registration: Registration::default(),
            admission: Admission::new(&config, now),
            health: Arc::default(),
            is_shutting_down: false,
            replicas: Replicas::default(),
            due: DueGroups::default(),
            leaderless_scrub_pass: 0,
            gateway: Gateway::new(config.node, config.admission.clone(), config.reactors),
            next_request: 0,
            log: LogBatch::default(),
            outbox: Outbox::new(config.version),
            counts: Counts::default(),
            config,
        }
    }

    /// A time that has certainly passed, in ms since the Unix epoch. Anything that deletes data by
    /// its age must use this time instead of `now`.
    pub fn trusted_ms(&self) -> u64 {
        self.config.health.clock.trusted_ms(self.now)
    }

    /// Whether a group belongs to this reactor.
    pub fn owns(&self, group: GroupId) -> bool {
        reactor_of(group, self.config.reactors) == self.config.reactor
    }

    /// Whether this node may vote with `peer`, or ask it for the registration.
    pub fn is_confirmed_by(&self, peer: NodeId) -> bool {
        self.registration.is_complete
            || peer == self.config.node
            || self.registration.confirmed_by.contains(&peer)
            || active(Mutant::SkipsStartCheck)
    }

    /// Whether `state` has registered this start of the node.
    pub fn is_registered_in(&self, state: &MetaState) -> bool {
        let (config, own) = (&self.config, state.nodes.get(&self.config.node.0));
        own.is_some_and(|it| (it.incarnation, it.nonce) == (config.incarnation, config.nonce))
    }

    /// Whether the local replicas of partitions run. See [`crate::rollback`].
    pub fn serves_partitions(&self) -> bool {
        self.serves_partitions_with(self.config.node)
    }

    /// Whether the local replicas of partitions accept messages from `peer`.
    pub fn serves_partitions_with(&self, peer: NodeId) -> bool {
        self.registration.is_complete || self.view.admitted_nodes.contains(&peer)
    }

    /// Whether the local replica of a group accepts messages from `peer`.
    pub fn accepts(&self, group: GroupId, peer: NodeId) -> bool {
        group == GroupId::META || self.serves_partitions_with(peer)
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
