//! A shard: one state machine of many groups. A node runs one a core; all of them look the same to other nodes.
//!
//! ```text
//!   inputs ─► [ gateway │ partitions │ metadata replica │ snapshots ] ─► outputs, in the order in which the rim executes them
//! ```
//! [`Shard::step`] takes what has happened since the last step and the time, and returns what is to be done. It reads no clock, no
//! file and no randomness, so that a run is a function of its inputs: the simulator runs whole clusters of this very code.

mod background;
mod beats;
#[cfg(test)]
mod example;
mod feeder;
mod flush;
mod follow;
mod frames;
mod gateway;
mod groups;
mod heat;
mod install;
pub mod io;
mod learned;
mod lives;
mod loans;
mod members;
mod metadata;
mod piggyback;
mod recover;
mod replay;
mod rounds;
mod shortage;
mod sizes;
mod snapshots;
mod splits;
mod tails;
mod territory;
mod times;
mod transactions;
mod watch;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::feeder::Feeder;
pub use self::flush::{FLUSH_ENGINE_BYTES, LOGS_MAX};
pub use self::gateway::GATEWAY_STEP_US;
use self::gateway::{Act, Gateway};
use self::groups::Replica;
pub use self::io::{Fatal, Input, Lane, MetaError, Output, Request};
use self::metadata::Pace;
pub use self::metadata::{BlockedSplits, Governed, IndexBuild, IndexPhases};
pub use self::recover::Error as RecoverError;
use self::replay::Replays;
use self::shortage::Shortage;
pub use self::snapshots::Allowance;
use self::snapshots::{Receivers, Senders};
pub use self::territory::Territory;
use self::transactions::Coordinator;
use crate::admission::background::Scheduler;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::View;
use crate::meta::wire::{MetaReply, MetaRequest};
use crate::partition::command::ReplicaState;
use crate::partition::{Effect, Effects, Mood};
use crate::store::{LogWrite, RecoveredLog};
use crate::time::{Now, TICK_US};
use crate::version::{self, NEWEST};
use crate::wire::{Kind, RaftFrame, Refusal, RequestId, Target};

/// Ticks between two tries of a node whose disk is nearly full to hand over what it leads.
const FULL_HAND_OVER_TICKS: u64 = 300;
/// A raft frame is sent when it has this many bytes.
const RAFT_FRAME_BYTES: usize = 256 << 10;

/// What a shard is told at its start.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    pub shard: u32,
    /// Shards of this node.
    pub shards: u32,
    /// Of all randomness.
    pub seed: u64,
    /// This start of the node: a counter and a nonce.
    pub incarnation: u64,
    pub nonce: u64,
    /// The version that the disk is marked with.
    pub version: u32,
    /// The limit on this node's partition replicas; 0: none.
    pub replicas_max: u32,
    /// The size of the pages in which watchers get the metadata, in bytes. Must be positive.
    pub meta_page_bytes: usize,
    /// Nodes that may know the metadata, before any are known here.
    pub seeds: Vec<NodeId>,
    /// Bytes of log after which the engine is flushed; 0: the default.
    pub flush_log_bytes: usize,
    /// The engine's write buffers are so many times the smallest, 1 at least: so many times as much may come to it, and to the logs, between two
    /// flushes. What logs keep behind a flush does not grow with it.
    pub buffer_scale: usize,
    /// Pause between two looks for expired items over a partition, µs; 0: the default.
    pub expire_us: u64,
    /// Tombstones of global indexes are kept for so long at least, ms; 0: the default.
    pub tombstone_ms: u64,
    /// Changes are kept for streams so long, ms; 0: the default.
    pub stream_ms: u64,
    /// A new index is filled with so many bytes of items at a time; 0: the default.
    pub fill_bytes: u64,
    /// How long the phases of an index that is added to a table last at least.
    pub index_phases: IndexPhases,
    /// Requests a second from which on a partition may be too much for its node; 0: the default.
    pub hot_requests: u32,
    /// Recent requests that a partition remembers at most; 0: the default.
    pub requests_max: usize,
    /// Nothing has moved for so long before partitions are moved to even out what nodes hold, µs; 0: the default.
    pub calm_us: u64,
    /// After its disk was nearly full a node takes no newcomers for so long the first time, µs; 0: the default.
    pub crowded_us: u64,
    /// Who holds which rows, shared by all shards of the node.
    pub territory: Arc<Territory>,
    /// What the node may send for moves, shared likewise.
    pub allowance: Arc<Allowance>,
}

/// What has happened in a shard, for metrics and for the simulator's proof that it exercised something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub elections: u64,
    pub snapshots_sent: u64,
    pub snapshots_installed: u64,
    /// Appends of entries that were written while a snapshot was on its way, and had left the log.
    pub pages_sent: u64,
    /// Pages of metadata snapshots, and of single large revisions, that were received and that
    /// another page followed.
    pub meta_snapshot_pages: u64,
    pub meta_history_pages: u64,
    pub truncations: u64,
    pub not_applied: u64,
    pub duplicate_requests: u64,
    /// Writes whose deadline did not fit the partition's time, and those refused since it remembered too many.
    pub misdated: u64,
    pub ids_full: u64,
    pub expired_leases: u64,
    pub read_indexes: u64,
    /// Leases that were lent to followers, or lent again.
    pub loans: u64,
    pub votes_held: u64,
    /// Heartbeats and answers of groups at rest that raft did not have to see.
    pub beats: u64,
    pub applied: u64,
    pub flushes: u64,
    pub stale_routes: u64,
    pub bad_frames: u64,
    /// Requests that the network brought a second time.
    pub replays: u64,
    /// Requests with entries of global indexes that were acknowledged.
    pub index_entries: u64,
    /// Requests to forget tombstones of global indexes.
    pub tombstones_purged: u64,
    /// Items that expired and were deleted.
    pub expired_items: u64,
    /// Age of the oldest change that a global index may lack, as of the last tick, ms.
    pub index_lag_ms: u64,
    /// Transactions that were committed, and those that were aborted, by coordinators here.
    pub transactions_committed: u64,
    pub transactions_aborted: u64,
    /// Intents of attempts whose coordinator is late or gone that were ended.
    pub intents_resolved: u64,
    /// Committed records that their coordinators had not closed.
    pub orphans_found: u64,
    /// Changes of members that were proposed, and replicas that were left behind by one.
    pub member_changes: u64,
    pub replicas_left: u64,
    /// Groups that were handed over for their load.
    pub leads_moved: u64,
    /// Partitions that were to get other positions, since some nodes held much more than others.
    pub repositioned: u64,
    /// Splits that replicas applied.
    pub splits: u64,
    /// Votes asked of replicas that were not here yet, and kept for them.
    pub early_votes: u64,
    /// Replicas that waited here when their parent was split, were found again by replaying it, or had left their group by then.
    pub children_met: u64,
    pub children_replayed: u64,
    pub children_declined: u64,
    /// Snapshots that came while another replica held some of their rows.
    pub snapshots_held_back: u64,
    /// Commands applied, pictures of the metadata seen and reports heard that had what the version after this one adds.
    #[cfg(feature = "next")]
    pub next_commands: u64,
    #[cfg(feature = "next")]
    pub next_records: u64,
    #[cfg(feature = "next")]
    pub next_reports: u64,
}

#[derive(Debug)]
struct MetaPending {
    token: Option<u64>,
    request: MetaRequest,
    deadline_us: u64,
    next_at: u64,
    tries: u32,
}

/// What a peer's wall clock showed.
#[derive(Clone, Copy, Debug)]
struct Clock {
    /// How far it is ahead of this node's monotonic clock: at most if that is proven, else at least.
    ahead_ms: i64,
    is_proven: bool,
    /// When that was found, monotonic µs.
    at_us: u64,
}

/// The state of a shard.
#[derive(Debug)]
pub struct Shard {
    config: Config,
    now: Now,
    last_tick: u64,
    ticks: u64,
    steps: u64,
    replicas: BTreeMap<GroupId, Replica>,
    /// Logs found at the start whose group is not known yet.
    orphans: BTreeMap<ReplicaId, RecoveredLog>,
    /// The last replica of the metadata group that was here and has left it; none up to it is made again. Partitions need no such mark:
    /// their replicas are made only by a view that is as new as this start of the node, while a metadata replica must be able to begin
    /// before there is a view.
    buried: Option<ReplicaId>,
    /// Newcomers to partitions that the metadata called off, and since when, µs: none is made again. Its leader may have taken it in just
    /// then, and counts on what it was sent: the metadata name it once more, until it is out again.
    dismissed: BTreeMap<ReplicaId, u64>,
    /// State found at the start whose log is gone: a removal that was interrupted, or a loss.
    remains: BTreeMap<GroupId, ReplicaState>,
    view: Arc<View>,
    /// The version that is written here: the disk is marked with it before any output that has something of it.
    version: u32,
    registered: bool,
    gateway: Gateway,
    /// Changes of the metadata that this node wants.
    meta_pending: BTreeMap<RequestId, MetaPending>,
    meta_hint: Option<NodeId>,
    registering: bool,
    /// The metadata as watched, where no replica of them is here.
    watch: watch::Watch,
    senders: Senders,
    tails: tails::Tails,
    receivers: Receivers,
    /// Of room on the disk for newcomers, and of that which copies that are missing may use all the same.
    crowded: Shortage,
    full: Shortage,
    next_request: u64,
    next_read: u64,
    append: u64,
    flush: u64,
    /// The running flush: its number, and what was applied when it began.
    flushing: Option<(u64, Vec<(GroupId, u64)>)>,
    flushed_at: u64,
    want_flush: bool,
    /// Entries applied when the last flush began, and bytes that came to the logs and to the engine since then.
    flushed_applied: u64,
    log_came: usize,
    engine_came: usize,
    /// Replicas that are being destroyed: the append that removes the log, and what then goes from the engine.
    leaving: BTreeMap<GroupId, (u64, ReplicaId, crate::store::Batch)>,
    splitting: splits::Splitting,
    sizes: sizes::Sizes,
    heats: heat::Heats,
    borrowers: loans::Borrowers,
    rounds: rounds::Rounds,
    background: Scheduler,
    /// Whether replicas that are missing are made somewhere; that waits for nobody.
    repairs: bool,
    /// Processor time of the node a second, µs.
    cpu_us: u64,
    /// What the start found has been replayed.
    begun: bool,
    /// When it started, µs.
    began_us: u64,
    /// New replicas wait for older ones that may come back.
    settles_late: bool,
    /// Groups that wait for an append.
    awaiting: BTreeMap<u64, BTreeSet<GroupId>>,
    mood: Mood,
    /// Requests sent to each node, and those taken from each.
    forwarded: BTreeMap<NodeId, u64>,
    replays: Replays,
    /// Of each node that was heard lately.
    clocks: BTreeMap<NodeId, Clock>,
    handing_over: bool,
    feeder: Feeder,
    coordinator: Coordinator,
    piggyback: piggyback::Piggyback,
    pub counts: Counts,

    // of the running step
    dirty: BTreeSet<GroupId>,
    local: VecDeque<Kind>,
    writes: Vec<LogWrite>,
    wrote: BTreeSet<GroupId>,
    sync: bool,
    frames: BTreeMap<NodeId, RaftFrame>,
    out: Vec<Output>,
}

impl Shard {
    /// Processes what has happened by `now`.
    pub fn step(&mut self, inputs: impl IntoIterator<Item = Input>, now: Now) -> Vec<Output> {
        self.now = now;
        self.steps += 1;
        self.charge_background();
        self.release_rows();
        if !std::mem::replace(&mut self.begun, true) {
            // What is known to be committed is applied before anything else happens.
            while let Some(group) = self.dirty.pop_first() {
                self.drive(group);
            }
        }
        for input in inputs {
            self.on_input(input);
        }
        let mut acts = Vec::new();
        self.gateway.on_time(&self.view, now, &mut acts);
        self.perform(acts);
        loop {
            if let Some(kind) = self.local.pop_front() {
                self.on_kind(self.config.node, kind);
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
            self.awaiting
                .insert(self.append, std::mem::take(&mut self.wrote));
            let writes = std::mem::take(&mut self.writes);
            self.out.push(Output::Append {
                number: self.append,
                writes,
                sync: std::mem::take(&mut self.sync),
            });
        }
        std::mem::take(&mut self.out)
    }

    /// Monotonic µs by which a step is wanted even if nothing happens.
    pub fn next_time(&self) -> u64 {
        let tick = self.last_tick + TICK_US;
        let gateway = self.gateway.next_time();
        let gateway = gateway.map(|at| at.max(self.now.mono_us + GATEWAY_STEP_US / 10));
        let others = gateway.into_iter().chain(self.piggyback.next_time());
        others.fold(tick, u64::min)
    }

    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Whether the node takes part: the cluster knows this start of it, and its partitions are here.
    pub fn is_ready(&self) -> bool {
        self.registered
    }

    /// Partitions here: (replicas, those that this node leads, those that miss a leader).
    pub fn census(&self) -> (u64, u64, u64) {
        let partitions = || {
            self.replicas
                .values()
                .filter(|r| r.group.id != GroupId::META)
        };
        let led = partitions().filter(|r| r.group.is_leader()).count();
        let leaderless = partitions()
            .filter(|r| r.group.misses_leader(self.now))
            .count();
        (partitions().count() as u64, led as u64, leaderless as u64)
    }

    /// What the leader of the metadata knows of all groups; `None` elsewhere.
    pub fn governed(&self) -> Option<Governed> {
        let metadata = self.replicas.get(&GroupId::META)?.metadata()?;
        metadata.governed(self.now)
    }

    /// The progress of all index builds. The list is empty unless this shard leads the metadata.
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

    /// Groups that would wait for this node if it ended now: it leads them and others could, or has borrowed their lease.
    pub fn relied_on(&self) -> u64 {
        let groups = self.replicas.values().map(|replica| &replica.group);
        groups
            .filter(|g| g.is_leader() && g.voters().len() > 1 || g.may_owe(self.now))
            .count() as u64
    }

    /// The consensus state and what is applied, for invariants.
    pub fn inspect(&self) -> impl Iterator<Item = (&crate::consensus::Group, &ReplicaState)> {
        self.replicas.values().map(|r| (&r.group, r.state()))
    }

    /// Until when each partition here answers strong reads by itself, monotonic µs; 0: it does not.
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

    /// Bytes and counts that are bounded: (log bytes, requests remembered, requests under way).
    pub fn memory(&self) -> (usize, usize, usize) {
        let (mut log, mut remembered) = (0, 0);
        let mut load = self.gateway.len() + self.coordinator.len();
        for replica in self.replicas.values() {
            log += replica.group.log().bytes();
            if let Some(partition) = replica.partition() {
                remembered += partition.requests.len();
                load += partition.load();
            }
        }
        (log, remembered, load)
    }

    /// Hands one group's leadership to another replica (tests and balance).
    pub fn transfer(&mut self, group: GroupId, to: NodeId) {
        if let Some(replica) = self.replicas.get_mut(&group) {
            let target = replica
                .group
                .members()
                .iter()
                .find(|(_, node)| **node == to)
                .map(|(id, _)| *id);
            if let Some(target) = target {
                replica.group.transfer(target);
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
                let mut acts = Vec::new();
                self.gateway.start(
                    id,
                    request,
                    None,
                    self.config.shard,
                    &self.view,
                    self.now,
                    &mut acts,
                );
                self.perform(acts);
            }
            Input::Transact(transact) => self.on_transact(transact),
            Input::TransactRead(read) => self.on_transact_read(read),
            Input::Meta {
                token,
                change,
                deadline_us,
            } => self.ask_meta(Some(token), change, deadline_us),
            Input::Appended(number) => self.on_appended(number),
            Input::Read { id, group, result } if self.feeder.is_read(id) => {
                self.on_feed_read(id, group, result);
            }
            Input::Read { id, group, result } => {
                self.meter_found(group, &result);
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
            } => self.on_piece(transfer, pairs, done),
            Input::Installed(group) => self.on_installed(group),
            Input::View(view) => self.on_view(view),
            Input::Cancel(tokens) => self.gateway.cancel(&tokens),
            Input::Suspects(suspects) => self.gateway.suspects = suspects,
            Input::RefuseWrites(refuse) => {
                self.mood.refuse_writes = refuse;
                let (first_us, now_us) = (self.config.crowded_us, self.now.mono_us);
                self.crowded.note(refuse, first_us, now_us);
                if refuse {
                    self.refuse_newcomers();
                    self.hand_over();
                }
            }
            Input::DiskGrew => {
                self.crowded.forget();
                self.full.forget();
            }
            Input::RefuseEntries(refuse) => {
                self.mood.refuse_entries = refuse;
                let (first_us, now_us) = (self.config.crowded_us, self.now.mono_us);
                self.full.note(refuse, first_us, now_us);
                if refuse {
                    self.refuse_newcomers();
                }
            }
            Input::HandOver => {
                self.handing_over = true;
                self.hand_over();
            }
            Input::Processor(us) => self.cpu_us = us,
            Input::Bootstrap(state) => self.bootstrap(*state),
            Input::Birth(birth) => self.adopt(*birth),
            Input::Measured {
                group,
                bytes,
                log_bytes,
                cuts,
            } => self.on_measured(group, bytes, log_bytes, &cuts),
        }
    }

    fn on_tick(&mut self) {
        // A tick that comes early would shorten the promises that leases rest on.
        if self.now.mono_us < self.last_tick + TICK_US && self.ticks > 0 {
            return;
        }
        self.tick_background(self.now.mono_us.saturating_sub(self.last_tick + TICK_US));
        self.last_tick = self.now.mono_us;
        self.ticks += 1;
        self.tick_groups();
        // With a full disk only now and then: where all disks are full, leaders would go round and round.
        let is_full = self.mood.refuse_writes && self.ticks.is_multiple_of(FULL_HAND_OVER_TICKS);
        self.compare_clocks();
        if self.mood.clock_ahead || self.handing_over || is_full {
            self.hand_over();
        }
        self.settle_late();
        self.tick_meta();
        self.look_over();
        self.tick_feeds();
        self.tick_transactions();
        self.forget_requests();
        self.drive_members();
        self.drive_splits();
        self.tick_sizes();
        self.tick_heat();
        self.tick_loans();
        let replicas = &self.replicas;
        let leads = |group: GroupId| replicas.get(&group).is_some_and(|r| r.group.is_leader());
        let sent = self.senders.tick(leads, self.now, &mut self.out);
        self.on_sent(sent);
        self.tick_tails();
        self.throttle_moves();
        self.receivers.tick(self.now, &mut self.out);
        self.maybe_flush();
    }

    /// The cluster has a version, as a committed command, a picture of it, or a peer that knows of it says.
    fn learn_version(&mut self, version: u32) {
        if version <= self.version {
            return;
        }
        if version > NEWEST {
            let why = version::too_old(version, NEWEST);
            self.out.push(Output::Fatal(Fatal::OldBuild(why)));
            return;
        }
        self.version = version;
        self.out.push(Output::Mark(version));
    }

    // ---- requests ----

    fn pace(&self) -> Pace {
        Pace {
            now: self.now,
            phases: self.config.index_phases,
            stream_ms: self.stream_ms(),
        }
    }

    fn request_id(&mut self) -> RequestId {
        self.next_request += 1;
        let Config {
            node,
            shard,
            incarnation,
            ..
        } = self.config;
        RequestId {
            origin: node.0 << 40 | u64::from(shard & 0xff) << 32 | incarnation & 0xffff_ffff,
            number: self.next_request,
        }
    }

    fn perform(&mut self, acts: Vec<Act>) {
        for act in acts {
            match act {
                Act::Forward(to, mut forward) => {
                    if to != self.config.node {
                        let sent = self.forwarded.entry(to).or_default();
                        *sent += 1;
                        forward.sequence = *sent;
                    }
                    let target = Target::Group(GroupId(forward.group));
                    self.send(to, target, Lane::Small, Kind::Forward(forward));
                }
                Act::Reply { token, result } if Feeder::is_token(token) => {
                    self.on_feed_reply(token, result);
                }
                Act::Reply { token, result } if Coordinator::is_token(token) => {
                    self.on_transaction_reply(token, result);
                }
                Act::Reply { token, result } => self.out.push(Output::Reply { token, result }),
            }
        }
    }

    fn realise(&mut self, group: GroupId, fx: Effects) {
        for since in &fx.written {
            self.background
                .record_write(self.now.mono_us.saturating_sub(*since));
        }
        self.next_read = fx.next_read;
        if !fx.batch.is_empty() {
            self.engine_came += fx.batch.bytes();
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
                    if reply.refusal == Some(Refusal::StaleRoute as i32) {
                        self.counts.stale_routes += 1;
                    }
                    self.send_reply(to, reply);
                }
                Effect::Ask {
                    row,
                    number,
                    attempt,
                    abort,
                } => self.ask_record(group, row, number, attempt, abort),
            }
        }
    }

    fn on_meta_reply(&mut self, reply: MetaReply) {
        self.follow_meta_reply(reply);
    }
}
