//! The reactor: a deterministic event loop that hosts many Raft groups. A node runs one reactor per
//! core. Other nodes do not need to know which reactor hosts a group.
//!
//! ```text
//!   inputs ─► [ gateway │ partitions │ metadata replica │ snapshots ] ─► ordered outputs
//! ```
//!
//! [`Reactor::step`] takes the events since the last step and the current time, and returns the
//! actions that the runtime must execute. It uses no clock, file or source of randomness, so a run
//! is a function of its inputs. The simulator runs whole clusters of this same code.
//!
//! # Modules
//!
//! Event loop:
//! - [`io`]: the inputs and outputs.
//! - `recover`: startup from the engine and the Raft logs.
//! - `messages`: peer messages and clock offsets.
//! - `tick_sets`: the sets of groups that a tick must visit.
//!
//! Raft replicas:
//! - `ready`: the Raft ready loop.
//! - `heartbeats`, `piggyback`: coalesced heartbeats and delayed messages.
//! - `lifecycle`, `membership`, `splits`: replica lifecycle, membership changes and splits.
//! - `reservations`: the key ranges that the node's replicas have reserved.
//! - `snapshots`, `install`, `catch_up`: snapshot transfer, installation and catch-up.
//! - `flush`: engine flushes and log truncation.
//! - `follower_leases`: follower leases.
//!
//! Requests:
//! - `gateway`, `route_cache`, `partition_clocks`: routing and retries, with caches of routes and partition
//!   clocks.
//! - `replay`: detection of duplicated frames.
//! - `backpressure`: slows down leaders while this node is short of memory.
//! - `transactions`: the transaction coordinator.
//!
//! Metadata:
//! - `metadata`: the metadata replica and the control loops of its leader.
//! - `metadata_client`, `watch`: the metadata client and its watch.
//! - `heat`, `sizes`: partition load and size, for the scheduler.
//!
//! Background work:
//! - `changefeed`: index propagation, backfill, tombstone GC, stream trimming and TTL.
//! - `background`, `space_backoff`: throttling under contention, and back-off after low disk space.

mod background;
mod backpressure;
mod catch_up;
mod changefeed;
#[cfg(test)]
mod fixtures;
mod flush;
mod follower_leases;
mod gateway;
mod heartbeats;
mod heat;
mod install;
pub mod io;
mod lifecycle;
mod membership;
mod messages;
mod metadata;
mod metadata_client;
mod partition_clocks;
mod piggyback;
mod ready;
mod recover;
mod replay;
mod reservations;
mod route_cache;
mod sizes;
mod snapshots;
mod space_backoff;
mod splits;
mod tick_sets;
mod transactions;
mod watch;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::changefeed::ChangefeedWorker;
pub use self::flush::{FLUSH_ENGINE_BYTES, LOGS_MAX};
pub use self::gateway::GATEWAY_STEP_US;
use self::gateway::{Gateway, GatewayAction};
pub use self::io::{Fatal, Input, Lane, MetaError, Output, Request};
use self::metadata::Timing;
pub use self::metadata::{BlockedSplits, IndexBuild, IndexPhases, SchedulerStatus};
use self::ready::Replica;
pub use self::recover::Error as RecoverError;
use self::replay::ReplayFilter;
pub use self::reservations::RangeReservations;
pub use self::snapshots::SnapshotBandwidth;
use self::snapshots::{Receivers, Senders};
use self::space_backoff::SpaceBackoff;
use self::transactions::Coordinator;
use crate::admission::background::Scheduler;
use crate::admission::{AdmissionState, Controller};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::View;
use crate::meta::wire::{MetaRequest, MetaResponse};
use crate::partition::command::ReplicaState;
use crate::partition::{Effect, Effects};
use crate::store::{LogWrite, RecoveredLog};
use crate::time::{Now, TICK_US};
use crate::version::{self, NEWEST};
use crate::wire::{PeerMessage, RaftFrame, Rejection, RequestId, Target};

/// Ticks between attempts to transfer leadership away from a node that is low on disk space.
const LOW_SPACE_TRANSFER_TICKS: u64 = 300;
/// A Raft frame is sent as soon as it reaches this size, in bytes.
const RAFT_FRAME_BYTES: usize = 256 << 10;

/// The startup configuration of a reactor.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    /// The index of this reactor on its node, from 0.
    pub reactor: u32,
    /// The number of reactors on this node.
    pub reactors: u32,
    /// The seed of all randomness.
    pub seed: u64,
    /// The node's start counter. Together with `nonce`, it identifies this start of the node.
    pub incarnation: u64,
    pub nonce: u64,
    /// The cluster version that is recorded on the disk.
    pub version: u32,
    /// The limit on this node's partition replicas, or 0 for no limit.
    pub replicas_max: u32,
    /// The size of the pages in which watchers get the metadata, in bytes. Must be positive.
    pub meta_page_bytes: usize,
    /// Nodes to ask for the metadata while this node has none.
    pub seeds: Vec<NodeId>,
    /// Bytes of Raft log after which the engine is flushed, or 0 for the default of 32 MiB.
    pub flush_log_bytes: usize,
    /// The size of the engine's write buffers as a multiple of the minimum. Must be at least 1. It
    /// scales the bytes that the engine and the logs take between flushes, but not the bytes that
    /// the logs retain after a flush.
    pub buffer_scale: usize,
    /// The interval between TTL scans of a partition, in µs, or 0 for the default of 30 s.
    pub ttl_interval_us: u64,
    /// The minimum retention of global index tombstones, in ms, or 0 for the default of 60 s.
    pub tombstone_ms: u64,
    /// The retention of stream records, in ms, or 0 for the default.
    pub stream_ms: u64,
    /// The page size of an index backfill, in bytes, or 0 for the default of 256 KiB.
    pub backfill_page_bytes: u64,
    /// The minimum durations of the phases of an index that is added to a table.
    pub index_phases: IndexPhases,
    /// Requests per second at which a partition may count as hot, or 0 for the default of 500.
    pub hot_requests: u32,
    /// The maximum number of requests in a partition's dedup table, or 0 for the default.
    pub dedup_entries_max: usize,
    /// How long no replica must have moved before the scheduler balances the nodes' data, in µs, or
    /// 0 for the default.
    pub balance_delay_us: u64,
    /// How long a node initially rejects learners after it was low on disk space, in µs, or 0 for
    /// the default of 5 minutes.
    pub low_space_backoff_us: u64,
    /// The key range reservations, shared by all reactors of the node.
    pub reservations: Arc<RangeReservations>,
    /// The node's bandwidth for replica moves, shared by all its reactors.
    pub snapshot_bandwidth: Arc<SnapshotBandwidth>,
    /// The node's admission controller, shared by all its reactors.
    pub admission: Arc<Controller>,
}

/// A reactor's event counters. They feed the metrics, and let the simulator prove that a run
/// exercised a code path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub elections: u64,
    pub snapshots_sent: u64,
    pub snapshots_installed: u64,
    /// Appends that were sent from a snapshot catch-up log, because their entries had been
    /// truncated from the Raft log.
    pub catch_up_pages_sent: u64,
    /// Pages of metadata snapshots, and of single large revisions, that were received and that
    /// another page followed.
    pub meta_snapshot_pages: u64,
    pub meta_history_pages: u64,
    pub truncations: u64,
    pub not_applied: u64,
    pub duplicate_requests: u64,
    /// Writes rejected for clock skew: their deadline did not fit the partition's HLC.
    pub clock_skew_rejections: u64,
    /// Writes rejected because the partition's dedup table was full.
    pub dedup_table_full: u64,
    pub expired_leases: u64,
    pub read_indexes: u64,
    /// Follower leases that were granted or renewed.
    pub follower_leases: u64,
    pub votes_held: u64,
    /// Heartbeats and heartbeat responses of quiesced groups that bypassed Raft.
    pub heartbeats: u64,
    pub applied: u64,
    pub flushes: u64,
    pub stale_routes: u64,
    pub bad_frames: u64,
    /// Forwarded requests that the network delivered a second time.
    pub replays: u64,
    /// Acknowledged requests that carried global index entries.
    pub index_entries: u64,
    /// Acknowledged requests to purge global index tombstones.
    pub tombstones_purged: u64,
    /// Items that expired and were deleted.
    pub expired_items: u64,
    /// The age of the oldest change that a global index may lack, as of the last tick, in ms.
    pub index_lag_ms: u64,
    /// Transactions that this reactor's coordinator committed.
    pub transactions_committed: u64,
    /// Transactions that this reactor's coordinator aborted.
    pub transactions_aborted: u64,
    /// Intents that were resolved because their coordinator was late or had failed.
    pub intents_resolved: u64,
    /// Committed transaction records that their coordinators had not closed.
    pub orphans_found: u64,
    /// Membership changes that were proposed.
    pub member_changes: u64,
    /// Replicas that were destroyed because a membership change removed them.
    pub replicas_removed: u64,
    /// Leader transfers that the scheduler requested to balance load.
    pub load_leader_transfers: u64,
    /// Partitions for which a new placement token was proposed, because the nodes' data was uneven.
    pub repositioned: u64,
    /// Splits that replicas applied.
    pub splits: u64,
    /// Vote requests that were buffered because their replica did not exist yet.
    pub early_votes: u64,
    /// Split children that already existed as uninitialized replicas when the parent split.
    pub children_existing: u64,
    /// Split children whose log was found on the disk when the parent's log was replayed.
    pub children_replayed: u64,
    /// Split children that were discarded because they had already left their group.
    pub children_discarded: u64,
    /// Snapshots that were rejected because another replica held some of their rows.
    pub snapshots_overlapping: u64,
    /// Applied commands that used a field of the next cluster version. The following two counters
    /// do the same for metadata views and node reports.
    #[cfg(feature = "next")]
    pub next_commands: u64,
    #[cfg(feature = "next")]
    pub next_records: u64,
    #[cfg(feature = "next")]
    pub next_reports: u64,
}

/// A metadata change that this reactor has requested and that has no outcome yet.
#[derive(Debug)]
struct PendingMetaRequest {
    token: Option<u64>,
    request: MetaRequest,
    deadline_us: u64,
    next_at: u64,
    tries: u32,
}

/// An estimate of a peer's wall clock.
#[derive(Clone, Copy, Debug)]
struct PeerClock {
    /// How far the peer's wall clock is ahead of this node's monotonic clock. This is an upper
    /// bound if `is_upper_bound` is set, and a lower bound otherwise.
    ahead_ms: i64,
    is_upper_bound: bool,
    /// When the estimate was made, in monotonic µs.
    at_us: u64,
}

/// The state of a reactor.
#[derive(Debug)]
pub struct Reactor {
    config: Config,
    now: Now,
    last_tick: u64,
    ticks: u64,
    steps: u64,
    replicas: BTreeMap<GroupId, Replica>,
    /// Logs found at startup whose group is not known yet.
    unclaimed_logs: BTreeMap<ReplicaId, RecoveredLog>,
    /// The last metadata replica that was removed from this node. No replica with this or a lower
    /// id is created again. Partitions need no such tombstone, because their replicas are created
    /// only from a view that is at least as new as this start of the node. A metadata replica must
    /// be able to start before there is a view.
    metadata_tombstone: Option<ReplicaId>,
    /// Partition learners that the metadata has cancelled, with the time of cancellation in µs.
    /// They are never created again. The leader may have added one just before the cancellation,
    /// and relies on the entries that it sent. The metadata then lists the learner again until the
    /// leader has removed it.
    replica_tombstones: BTreeMap<ReplicaId, u64>,
    /// Replica state found at startup without a log: either an interrupted removal or a lost log.
    leftover_states: BTreeMap<GroupId, ReplicaState>,
    view: Arc<View>,
    /// The cluster version that this reactor writes. It is recorded on the disk before any output
    /// uses it.
    version: u32,
    registered: bool,
    gateway: Gateway,
    /// The metadata changes that this reactor has requested.
    meta_pending: BTreeMap<RequestId, PendingMetaRequest>,
    meta_hint: Option<NodeId>,
    registering: bool,
    /// The metadata watch. It is used if the node has no up-to-date metadata replica.
    watch: watch::Watch,
    senders: Senders,
    catch_up_logs: catch_up::CatchUpLogs,
    receivers: Receivers,
    /// Back-off for learners after the disk was low on space.
    low_space_backoff: SpaceBackoff,
    /// Back-off for repairs, which may use the space that is reserved from client writes.
    full_disk_backoff: SpaceBackoff,
    next_request: u64,
    next_read: u64,
    append: u64,
    flush: u64,
    /// The running flush: its number, and each group's applied index when it began.
    flushing: Option<(u64, Vec<(GroupId, u64)>)>,
    flushed_at: u64,
    want_flush: bool,
    /// The number of applied entries when the last flush began.
    flushed_applied: u64,
    /// Bytes appended to the logs since the last flush began.
    unflushed_log_bytes: usize,
    /// Bytes written to the engine since the last flush began.
    unflushed_engine_bytes: usize,
    /// Replicas that are being destroyed, with the number of the append that removes the log and
    /// the batch that then deletes the data.
    destroying: BTreeMap<GroupId, (u64, ReplicaId, crate::store::Batch)>,
    splitting: splits::SplitState,
    sizes: sizes::Sizes,
    heats: heat::HeatTracker,
    lease_candidates: follower_leases::LeaseCandidates,
    tick_sets: tick_sets::TickSets,
    background: Scheduler,
    /// Whether this reactor sends snapshots for moves while a partition is being repaired. Moves
    /// are not paused then.
    repairs: bool,
    /// The node's CPU time per second, in µs.
    cpu_us: u64,
    /// Whether the committed entries found at startup have been replayed.
    has_replayed: bool,
    /// When the reactor started, in monotonic µs.
    started_us: u64,
    /// Whether the creation of new replicas is waiting for the replay of splits.
    has_deferred_replicas: bool,
    /// By append number: the groups that wait for that append to become durable.
    awaiting_append: BTreeMap<u64, BTreeSet<GroupId>>,
    admission: AdmissionState,
    /// The last sequence number of the requests forwarded to each node.
    forwarded: BTreeMap<NodeId, u64>,
    replays: ReplayFilter,
    /// The clocks of the nodes that were heard from recently.
    clocks: BTreeMap<NodeId, PeerClock>,
    is_shutting_down: bool,
    changefeed: ChangefeedWorker,
    coordinator: Coordinator,
    piggyback: piggyback::Piggyback,
    pub counts: Counts,

    // State of the current step.
    dirty: BTreeSet<GroupId>,
    local: VecDeque<PeerMessage>,
    writes: Vec<LogWrite>,
    groups_written: BTreeSet<GroupId>,
    sync: bool,
    frames: BTreeMap<NodeId, RaftFrame>,
    out: Vec<Output>,
}

impl Reactor {
    /// Processes the inputs that have arrived by `now`. Returns the outputs, which the caller must
    /// execute in order before the next step.
    pub fn step(&mut self, inputs: impl IntoIterator<Item = Input>, now: Now) -> Vec<Output> {
        self.now = now;
        self.steps += 1;
        self.charge_background();
        self.release_queued_ranges();
        if !std::mem::replace(&mut self.has_replayed, true) {
            // Apply the entries that are known to be committed before handling any input.
            while let Some(group) = self.dirty.pop_first() {
                self.drive(group);
            }
        }
        for input in inputs {
            self.on_input(input);
        }
        let mut actions = Vec::new();
        self.gateway.on_time(&self.view, now, &mut actions);
        self.execute_gateway_actions(actions);
        loop {
            if let Some(kind) = self.local.pop_front() {
                self.on_peer_message(self.config.node, kind);
            } else if let Some(group) = self.dirty.pop_first() {
                self.drive(group);
            } else {
                break;
            }
        }
        self.add_piggyback();
        for (to, frame) in std::mem::take(&mut self.frames) {
            self.out.push(Output::Send {
                to,
                lane: Lane::Small,
                frame: frame.finish(self.version),
            });
        }
        if !self.writes.is_empty() {
            self.append += 1;
            self.awaiting_append
                .insert(self.append, std::mem::take(&mut self.groups_written));
            let writes = std::mem::take(&mut self.writes);
            self.out.push(Output::Append {
                number: self.append,
                writes,
                sync: std::mem::take(&mut self.sync),
            });
        }
        std::mem::take(&mut self.out)
    }

    /// The time by which the reactor needs a step even without input, in monotonic µs.
    pub fn next_time(&self) -> u64 {
        let tick = self.last_tick + TICK_US;
        let gateway = self.gateway.next_time();
        let gateway = gateway.map(|at| at.max(self.now.mono_us + GATEWAY_STEP_US / 10));
        let others = gateway.into_iter().chain(self.piggyback.next_time());
        others.fold(tick, u64::min)
    }

    /// The current metadata view.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Whether this start of the node is registered in the metadata. Its partition replicas are
    /// active only then.
    pub fn is_ready(&self) -> bool {
        self.registered
    }

    /// Counts the local partition replicas: (all, leaders, replicas without a leader).
    pub fn replica_counts(&self) -> (u64, u64, u64) {
        let partitions = || {
            self.replicas
                .values()
                .filter(|r| r.group.id != GroupId::META)
        };
        let led = partitions().filter(|r| r.group.is_leader()).count();
        let leaderless = partitions()
            .filter(|r| r.group.is_leaderless(self.now))
            .count();
        (partitions().count() as u64, led as u64, leaderless as u64)
    }

    /// The scheduler's status of all groups, or `None` unless this reactor leads the metadata.
    pub fn scheduler_status(&self) -> Option<SchedulerStatus> {
        let metadata = self.replicas.get(&GroupId::META)?.metadata()?;
        metadata.scheduler_status(self.now)
    }

    /// The progress of all index builds. The list is empty unless this reactor leads the metadata.
    pub fn index_builds(&self) -> Vec<IndexBuild> {
        let metadata = self
            .replicas
            .get(&GroupId::META)
            .and_then(Replica::metadata);
        metadata.map_or_else(Vec::new, |metadata| metadata.index_builds())
    }

    fn leads(&self, group: GroupId) -> bool {
        let replica = self.replicas.get(&group);
        replica.is_some_and(|replica| replica.group.is_leader())
    }

    /// The number of groups that would stall if this node stopped now: those that it leads and that
    /// have other voters, and those for which it may hold a follower lease.
    pub fn dependent_groups(&self) -> u64 {
        let groups = self.replicas.values().map(|replica| &replica.group);
        groups
            .filter(|g| {
                g.is_leader() && g.voters().len() > 1 || g.may_hold_follower_lease(self.now)
            })
            .count() as u64
    }

    /// The Raft state and the applied state of each replica, for invariant checks.
    pub fn inspect(&self) -> impl Iterator<Item = (&crate::consensus::RaftGroup, &ReplicaState)> {
        self.replicas.values().map(|r| (&r.group, r.state()))
    }

    /// Until when each local partition may serve strong reads under its lease, in monotonic µs, or
    /// 0 if it has no lease.
    pub fn leases(&self) -> impl Iterator<Item = (&ReplicaState, u64)> {
        self.replicas.values().filter_map(|r| {
            let partition = r.partition()?;
            let until = match partition.is_serving() {
                true => partition.lease_until(&r.group),
                false => 0,
            };
            Some((&partition.state, until))
        })
    }

    /// The quantities that must stay bounded: (log bytes, dedup table entries, requests in flight).
    pub fn memory(&self) -> (usize, usize, usize) {
        let (mut log, mut remembered) = (0, 0);
        let mut load = self.gateway.len() + self.coordinator.len();
        for replica in self.replicas.values() {
            log += replica.group.log().bytes();
            if let Some(partition) = replica.partition() {
                remembered += partition.requests.len();
                load += partition.in_flight();
            }
        }
        (log, remembered, load)
    }

    /// Transfers the leadership of a group to its replica on node `to`, for tests and balancing.
    pub fn transfer(&mut self, group: GroupId, to: NodeId) {
        if let Some(replica) = self.replicas.get_mut(&group) {
            let target = replica
                .group
                .members()
                .iter()
                .find(|(_, node)| **node == to)
                .map(|(id, _)| *id);
            if let Some(target) = target {
                replica.group.transfer_leader(target);
                self.dirty.insert(group);
            }
        }
    }

    fn on_input(&mut self, input: Input) {
        match input {
            Input::Tick => self.on_tick(),
            Input::Frame(from, frame) => self.on_frame(from, &frame),
            Input::Request(request) => {
                let id = self.request_id();
                let mut actions = Vec::new();
                self.gateway.start(
                    id,
                    request,
                    None,
                    self.config.reactor,
                    &self.view,
                    self.now,
                    &mut actions,
                );
                self.execute_gateway_actions(actions);
            }
            Input::TransactWrite(transact) => self.on_transact(transact),
            Input::TransactRead(read) => self.on_transact_read(read),
            Input::Meta {
                token,
                change,
                deadline_us,
            } => self.request_meta_change(Some(token), change, deadline_us),
            Input::Appended(number) => self.on_appended(number),
            Input::Read { id, group, result } if self.changefeed.is_read(id) => {
                self.on_changefeed_read(id, group, result);
            }
            Input::Read { id, group, result } => {
                self.meter_read_result(group, &result);
                self.with_partition(group, |partition, group, now, fx| {
                    partition.on_read(group, id, result, now, fx)
                });
            }
            Input::Flushed(number) => self.on_flushed(number),
            Input::WantFlush => self.want_flush = true,
            Input::SnapshotPiece {
                transfer,
                pairs,
                done,
            } => self.on_snapshot_piece(transfer, pairs, done),
            Input::Installed(group) => self.on_installed(group),
            Input::View(view) => self.on_view(view),
            Input::Cancel(tokens) => self.gateway.cancel(&tokens),
            Input::Suspects(suspects) => self.gateway.suspects = suspects,
            Input::RejectWrites(reject) => {
                self.admission.reject_writes = reject;
                let (first_us, now_us) = (self.config.low_space_backoff_us, self.now.mono_us);
                self.low_space_backoff.note(reject, first_us, now_us);
                if reject {
                    self.reject_learners();
                    self.transfer_all_leaders();
                }
            }
            Input::DiskGrew => {
                self.low_space_backoff.forget();
                self.full_disk_backoff.forget();
            }
            Input::RejectEntries(reject) => {
                self.admission.reject_entries = reject;
                let (first_us, now_us) = (self.config.low_space_backoff_us, self.now.mono_us);
                self.full_disk_backoff.note(reject, first_us, now_us);
                if reject {
                    self.reject_learners();
                }
            }
            Input::TransferAllLeaders => {
                self.is_shutting_down = true;
                self.transfer_all_leaders();
            }
            Input::CpuUsage(us) => self.cpu_us = us,
            Input::Bootstrap(state) => self.bootstrap(*state),
            Input::SplitInit(split_init) => self.init_split_child(*split_init),
            Input::Measured {
                group,
                bytes,
                log_bytes,
                cuts,
            } => self.on_measured(group, bytes, log_bytes, &cuts),
        }
    }

    fn on_tick(&mut self) {
        // An early tick would shorten the election timeouts that leases depend on.
        if self.now.mono_us < self.last_tick + TICK_US && self.ticks > 0 {
            return;
        }
        self.tick_background(self.now.mono_us.saturating_sub(self.last_tick + TICK_US));
        self.last_tick = self.now.mono_us;
        self.ticks += 1;
        self.tick_groups();
        // Transfer leadership only occasionally for low disk space. If all disks are full, it would
        // otherwise circulate forever.
        let is_full =
            self.admission.reject_writes && self.ticks.is_multiple_of(LOW_SPACE_TRANSFER_TICKS);
        self.compare_clocks();
        if self.admission.clock_ahead || self.is_shutting_down || is_full {
            self.transfer_all_leaders();
        }
        self.create_deferred_replicas();
        self.tick_meta();
        self.refresh_tick_sets();
        self.tick_changefeeds();
        self.tick_transactions();
        self.expire_dedup_entries();
        self.tick_backpressure();
        self.drive_members();
        self.drive_splits();
        self.tick_sizes();
        self.tick_heat();
        self.tick_follower_leases();
        let replicas = &self.replicas;
        let leads = |group: GroupId| replicas.get(&group).is_some_and(|r| r.group.is_leader());
        let sent = self.senders.tick(leads, self.now, &mut self.out);
        self.execute_sender_actions(sent);
        self.tick_catch_up();
        self.throttle_moves();
        self.receivers.tick(self.now, &mut self.out);
        self.maybe_flush();
    }

    /// Adopts a cluster version learned from a committed command, a metadata view or a peer.
    fn learn_version(&mut self, version: u32) {
        if version <= self.version {
            return;
        }
        if version > NEWEST {
            let why = version::build_too_old_message(version, NEWEST);
            self.out.push(Output::Fatal(Fatal::OldBuild(why)));
            return;
        }
        self.version = version;
        self.out.push(Output::RecordVersion(version));
    }

    // ---- Requests ----

    fn timing(&self) -> Timing {
        Timing {
            now: self.now,
            phases: self.config.index_phases,
            stream_ms: self.stream_ms(),
        }
    }

    fn request_id(&mut self) -> RequestId {
        self.next_request += 1;
        let Config {
            node,
            reactor,
            incarnation,
            ..
        } = self.config;
        RequestId {
            origin: node.0 << 40 | u64::from(reactor & 0xff) << 32 | incarnation & 0xffff_ffff,
            number: self.next_request,
        }
    }

    /// Executes the gateway's actions.
    fn execute_gateway_actions(&mut self, actions: Vec<GatewayAction>) {
        for action in actions {
            match action {
                GatewayAction::Forward(to, mut forward) => {
                    if to != self.config.node {
                        let sent = self.forwarded.entry(to).or_default();
                        *sent += 1;
                        forward.sequence = *sent;
                    }
                    let target = Target::Group(GroupId(forward.group));
                    self.send(to, target, Lane::Small, PeerMessage::Forward(forward));
                }
                GatewayAction::Reply { token, result } if ChangefeedWorker::is_token(token) => {
                    self.on_changefeed_response(token, result);
                }
                GatewayAction::Reply { token, result } if Coordinator::is_token(token) => {
                    self.on_transaction_response(token, result);
                }
                GatewayAction::Reply { token, result } => {
                    self.out.push(Output::Reply { token, result })
                }
            }
        }
    }

    /// Turns a partition's effects into outputs.
    fn apply_effects(&mut self, group: GroupId, fx: Effects) {
        for since in &fx.written {
            self.background
                .record_write(self.now.mono_us.saturating_sub(*since));
        }
        self.next_read = fx.next_read;
        if !fx.batch.is_empty() {
            self.unflushed_engine_bytes += fx.batch.bytes();
            self.out.push(Output::Write(fx.batch));
        }
        for effect in fx.list {
            match effect {
                Effect::Read { id, operation } => {
                    let raw = self
                        .replicas
                        .get(&group)
                        .and_then(Replica::partition)
                        .is_some_and(|p| p.wants_record(id));
                    self.out.push(Output::Read {
                        id,
                        group,
                        operation,
                        raw,
                    });
                }
                Effect::Reply(to, reply) => {
                    if reply.rejection == Some(Rejection::StaleRoute as i32) {
                        self.counts.stale_routes += 1;
                    }
                    self.send_reply(to, reply);
                }
                Effect::QueryStatus {
                    row,
                    number,
                    attempt,
                    abort,
                } => self.query_record(group, row, number, attempt, abort),
            }
        }
    }

    fn on_meta_reply(&mut self, reply: MetaResponse) {
        self.handle_meta_reply(reply);
    }
}
