//! The reactor: a deterministic event loop that hosts many Raft groups. A node runs one reactor per
//! core. Other nodes do not need to know which reactor hosts a group.
//!
//! ```text
//!   inputs ─► step ─► components ─► context ─► ordered outputs
//! ```
//!
//! [`Reactor::step`] takes the events since the last step and the current time, and returns the
//! actions that the runtime must execute. It uses no clock, file or source of randomness, so a run
//! is a function of its inputs. The simulator runs whole clusters of this same code.
//!
//! This module only decides which component runs when. Each component has a top-level module of its
//! own, owns its state, and borrows the shared state in `context`. Calls are synchronous: putting
//! one into a queue would reorder the outputs.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `step` | The order of a step, and the dispatch of inputs. |
//! | `tick` | The order of the periodic work. |
//! | `messages` | The dispatch of frames, peer messages and the gateway's responses. |
//! | `ready` | The Raft ready loop. |
//! | `views` | Stores, publishes and applies metadata views. |
//! | `capacity` | The messages and the periodic work of global admission control. |
//! | [`jobs`] | The queue in which the runtime runs the reactors' flushes and installs. |
//! | `status` | What metrics and invariant checks read. |

mod capacity;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod jobs;
mod messages;
mod ready;
mod status;
mod step;
mod tick;
mod views;

use std::collections::BTreeMap;

pub use crate::admission::snapshot_bandwidth::SnapshotBandwidth;
pub use crate::context::config::{Config, LeaderlessTuning, RegionTuning, SharedFlushes, Tuning};
pub use crate::context::counts::Counts;
pub use crate::context::io::{self, Fatal, Input, Lane, MetaError, Output, Request};
pub use crate::context::log_batch::APPENDS_MAX;
pub use crate::context::reservations::RangeReservations;
pub use crate::gateway::{BELOW_FLOOR, GATEWAY_STEP_US};
pub use crate::meta_replica::{
    BlockedSplits, IndexBuild, IndexPhases, SchedulerStatus, ScrubProgress,
};
pub use crate::replica::flush::{FLUSH_ENGINE_BYTES, LOGS_MAX};
pub use crate::replica::recover::Error as RecoverError;

use crate::changefeed::ChangefeedWorker;
use crate::context::Context;
use crate::gateway::ReplayFilter;
use crate::ids::ReplicaId;
use crate::leaderless::Leaderless;
use crate::meta_client::MetadataClient;
use crate::peer_views::PeerViews;
use crate::regions::Replicator;
use crate::replica::flush::FlushPolicy;
use crate::replica::follower_leases::FollowerLeases;
use crate::replica::lifecycle::Lifecycle;
use crate::replica::recover::read_states;
use crate::replica::snapshot::Snapshots;
use crate::reporting::Reporter;
use crate::rollback::{self, RollbackCheck};
use crate::scrub::Scrubber;
use crate::store::{Reader, RecoveredLog};
use crate::time::Now;
use crate::transactions::coordinator::Coordinator;
use crate::view_log::ViewLog;

/// The event loop of one core, with its components.
#[derive(Debug)]
pub struct Reactor {
    pub(crate) cx: Context,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) snapshots: Snapshots,
    pub(crate) flush: FlushPolicy,
    pub(crate) follower_leases: FollowerLeases,
    pub(crate) coordinator: Coordinator,
    pub(crate) changefeed: ChangefeedWorker,
    pub(crate) regions: Replicator,
    pub(crate) leaderless: Leaderless,
    pub(crate) meta_client: MetadataClient,
    pub(crate) reporter: Reporter,
    rollback: RollbackCheck,
    views: ViewLog,
    peer_views: PeerViews,
    scrubber: Scrubber,
    replays: ReplayFilter,
    /// When the last tick ran, in monotonic µs.
    last_tick: u64,
    /// Whether the replicas had served reads at the last poll, and the tick of the next poll.
    served_reads: (bool, u64),
    /// Whether the committed entries found at startup have been replayed.
    has_replayed: bool,
}

impl Reactor {
    /// Starts a reactor from the data on the disk. Every reactor of a node is given all logs, and
    /// picks its own.
    ///
    /// # Errors
    /// Fails if the engine cannot be read or a stored record cannot be decoded.
    pub fn start(
        config: Config,
        store: &dyn Reader,
        logs: &[RecoveredLog],
        now: Now,
    ) -> Result<Reactor, RecoverError> {
        if config.reactor == 0 {
            let (recorded_ms, wait_us) = (
                rollback::recorded_time_ms(logs)?,
                config.tuning.clock_wait_us,
            );
            config.health.clock.start(recorded_ms, wait_us, now);
        }
        let mut reactor = Reactor {
            rollback: match config.reactor {
                0 => RollbackCheck::recover(config.node, logs)?,
                _ => RollbackCheck::default(),
            },
            views: ViewLog::default(),
            peer_views: PeerViews::default(),
            cx: Context::new(config, now),
            lifecycle: Lifecycle::new(now),
            snapshots: Snapshots::default(),
            flush: FlushPolicy::new(now),
            follower_leases: FollowerLeases::default(),
            coordinator: Coordinator::default(),
            changefeed: ChangefeedWorker::default(),
            regions: Replicator::default(),
            leaderless: Leaderless::default(),
            meta_client: MetadataClient::default(),
            reporter: Reporter::default(),
            scrubber: Scrubber::default(),
            replays: ReplayFilter::default(),
            last_tick: now.mono_us,
            served_reads: (false, 0),
            has_replayed: false,
        };
        reactor.lifecycle.recover(&mut reactor.cx, store, logs)?;
        reactor
            .snapshots
            .catch_up_logs
            .recover(&mut reactor.cx, store)?;
        reactor
            .leaderless
            .replicas
            .recover(&mut reactor.cx, store, logs)?;
        if reactor.cx.config.reactor == 0 {
            reactor.recover_view(logs)?;
        }
        reactor.cx.elect_sole_voters();
        Ok(reactor)
    }
}

/// Returns the index and the term of the last entry that the engine has applied from each log.
///
/// # Errors
/// Fails if the engine cannot be read, or holds state that this version cannot decode.
pub fn applied_entries(
    store: &dyn Reader,
) -> Result<BTreeMap<ReplicaId, (u64, u64)>, RecoverError> {
    let mut applied = crate::leaderless::applied_entries(store)?;
    let states = read_states(store)?.into_iter();
    applied.extend(states.map(|(id, state)| (id, (state.applied_index, state.applied_term))));
    Ok(applied)
}
