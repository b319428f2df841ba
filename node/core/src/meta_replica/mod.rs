//! The replica of the metadata group. The commands in its log change the [`MetaState`]. Its leader
//! responds to requests and notifies watchers.
//!
//! # Modules
//! - `schedule`: the leader's scheduling loop, for nodes, replicas and load.
//! - `housekeeping`: the lifecycle of tables, indexes and streams.
//! - `builds`, `blocked_splits`: index build progress and blocked splits, for the cluster's status.
//! - `scrub`: starts and ends scrubs, and records their results.
//! - `throughput`: token buckets, usage and auto scaling.

mod blocked_splits;
mod builds;
mod housekeeping;
mod schedule;
mod scrub;
mod throughput;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft::eraftpb::Entry;

pub use self::blocked_splits::BlockedSplits;
use self::blocked_splits::RejectedSplits;
use self::builds::Builds;
pub use self::builds::IndexBuild;
pub use self::housekeeping::{IndexPhases, Timing};
pub use self::scrub::ScrubProgress;
use self::scrub::ScrubTimes;
use self::throughput::Throughput;
use crate::consensus::RaftGroup;
use crate::events::{MetadataEvents, Reason};
use crate::ids::{GroupId, NodeId};
use crate::meta::MetaState;
use crate::meta::records::Key;
use crate::meta::watch::Source;
use crate::meta::wire::{
    ApplyReports, Change, Heat, MetaEvents, MetaRejection, MetaRequest, MetaResponse, MetaWatch,
    NodeEvent, NodeReport, Outcome, ReleaseRestartLock, Row,
};
use crate::mutants::{Mutant, active};
use crate::partition::ReplyTo;
use crate::partition::command::{Command, CommandKind, ReplicaState};
use crate::partition::committed::{self, Unapplied};
use crate::scheduler::balance::{Balancer, PendingBalance};
use crate::scheduler::load::LoadScheduler;
use crate::scheduler::planner::Planner;
use crate::scheduler::progress::Progress;
use crate::scheduler::reports::{DOWN_US, Health, Reports};
use crate::scheduler::restart_lock;
use crate::store::{Batch, ColumnFamily};
use crate::time::Now;
use crate::wire::{PeerMessage, RequestId};

/// A watcher is dropped if it has not renewed its watch for this long, in µs.
const WATCH_US: u64 = 5_000_000;
/// The maximum number of requests that wait for their outcome.
const REQUESTS_MAX: usize = 4096;
/// The origin in the ids of the leader's own requests.
const OWN_ORIGIN: u64 = u64::MAX;

#[derive(Debug)]
struct Watcher {
    reactor: u32,
    revision: u64,
    until: u64,
}

/// Messages to send.
pub type Sends = Vec<(ReplyTo, PeerMessage)>;

/// The state of the cluster that the metadata leader derives from the reports of all partition
/// leaders.
#[derive(Clone, Debug, Default)]
pub struct SchedulerStatus {
    pub health: Health,
    /// The replication factor for which `health` was computed.
    pub replication_factor: u32,
    /// By node: the number of partitions that it leads.
    pub leaders: BTreeMap<u64, u64>,
    /// The nodes without which a group would lose its quorum, or for which that is unknown.
    pub quorum_critical: BTreeSet<u64>,
    /// The nodes that are too low on disk space for new replicas.
    pub low_space: BTreeSet<u64>,
    /// The replicas that are alive and nearly caught up.
    pub caught_up: BTreeSet<u64>,
    /// The nodes that hold a replica according to its leader, which may be ahead of the records.
    pub with_replicas: BTreeSet<u64>,
    /// By group: the leader's node, the load, and the size in bytes.
    pub heats: BTreeMap<u64, (u64, Heat, u64)>,
    /// By group: the bytes that learners have received in running transfers, and the group's size.
    pub moving: BTreeMap<u64, (u64, u64)>,
    /// The bytes that moves have sent since the last time that no move was pending.
    pub moved_bytes: u64,
    /// The rate of moves, in bytes per second.
    pub moved_rate: f64,
    /// By node: the CPU time per second, in µs.
    pub cpu_us: BTreeMap<u64, u64>,
    /// By group: the hot key, whose load no split can divide.
    pub hot_keys: BTreeMap<u64, Bytes>,
    pub blocked_splits: BlockedSplits,
    pub index_builds: Vec<IndexBuild>,
    /// The balancing that has been planned but not begun.
    pub balance_due: PendingBalance,
    /// Replicas have just moved, and their leaders are still being spread.
    pub leaders_due: bool,
    /// The progress of the scrub, while one is running.
    pub scrub: Option<ScrubProgress>,
}

impl SchedulerStatus {
    /// The number of partitions that have yet to move, given that `misplaced` are not where the
    /// ring wants them. It is 0 only if no balancing is due either.
    pub fn moves_left(&self, state: &MetaState, misplaced: u64) -> u64 {
        let due = self.balance_due.partitions(state);
        misplaced.max(due).max(u64::from(self.leaders_due))
    }
}

/// The state machine of a metadata replica, with the in-memory state of its leader.
#[derive(Debug)]
pub struct Metadata {
    pub replica: ReplicaState,
    pub state: MetaState,
    pub(crate) events: MetadataEvents,
    source: Source,
    rejected_splits: RejectedSplits,
    serving: bool,
    /// By log index: the request, where to send the response, and the term of the proposal.
    proposed: BTreeMap<u64, (RequestId, ReplyTo, u64)>,
    waiting: Vec<(MetaRequest, ReplyTo)>,
    watchers: BTreeMap<NodeId, Watcher>,
    /// Partitions reported to have a leader.
    led: BTreeSet<u64>,
    /// The pairs of partition and consumer (an index or a stream) that were reported ready.
    ready_consumers: BTreeSet<(u64, u64)>,
    /// The partitions that have committed the deletion of their table.
    emptied: BTreeSet<u64>,
    /// By leaderless table that is being deleted: the nodes that have stored that fact.
    stored_deletions: BTreeMap<u64, BTreeSet<u64>>,
    /// By new index: whether it is in the allocation phase, and when this leader first saw the
    /// current phase, in monotonic µs.
    phases: BTreeMap<u64, (bool, u64)>,
    /// By table: the log index of the proposed `TableReady`, until it is applied. A second proposal
    /// could be applied after a later update, and wrongly mark that update complete.
    proposed_ready: BTreeMap<u64, u64>,
    own_requests: u64,
    /// The number of applied commands that name their proposer.
    #[cfg(feature = "next")]
    pub next_commands: u64,
    pub reports: Reports,
    load_balancer: LoadScheduler,
    /// The revision and the time of the last load check, in monotonic µs.
    load_checked_at: (u64, u64),
    balance: Balancer,
    progress: Progress,
    builds: Builds,
    throughput: Throughput,
    /// When this replica began to serve as leader, in monotonic µs.
    served_from: u64,
    /// By node: when its last start was registered, in monotonic µs. A node cannot report before it
    /// has registered, so its silence counts only from then.
    registered_at: BTreeMap<u64, u64>,
    /// Since when the metadata has had a leader without a long gap, as far as this replica knows,
    /// in monotonic µs.
    has_leader_from: u64,
    /// When the metadata was last known to have a leader, in monotonic µs.
    has_leader_at: u64,
    /// The revision at which no table needed a lifecycle change, and the wall-clock time at which
    /// the next ended stream is dropped, in ms.
    housekept_at: Option<(u64, u64)>,
    planner: Planner,
    /// The log index that must be applied before this leader plans targets: that of its last
    /// targets, or of a further holder of the restart lock.
    targets_index: u64,
    /// The moving groups whose reports are ahead of their records. The next tick proposes them
    /// together, because every revision costs work on all nodes.
    reported_moves: BTreeSet<u64>,
    scrub_times: ScrubTimes,
}

impl Metadata {
    /// Whether no request is waiting.
    pub fn is_idle(&self) -> bool {
        self.proposed.is_empty() && self.waiting.is_empty()
    }

    pub fn new(replica: ReplicaState, state: MetaState) -> Metadata {
        Metadata {
            replica,
            state,
            events: MetadataEvents::default(),
            source: Source::default(),
            rejected_splits: RejectedSplits::default(),
            serving: false,
            proposed: BTreeMap::new(),
            waiting: Vec::new(),
            watchers: BTreeMap::new(),
            led: BTreeSet::new(),
            ready_consumers: BTreeSet::new(),
            emptied: BTreeSet::new(),
            stored_deletions: BTreeMap::new(),
            phases: BTreeMap::new(),
            proposed_ready: BTreeMap::new(),
            own_requests: 0,
            #[cfg(feature = "next")]
            next_commands: 0,
            reports: Reports::default(),
            load_balancer: LoadScheduler::default(),
            load_checked_at: (0, 0),
            balance: Balancer::default(),
            progress: Progress::default(),
            builds: Builds::default(),
            throughput: Throughput::default(),
            scrub_times: ScrubTimes::default(),
            served_from: 0,
            registered_at: BTreeMap::new(),
            has_leader_from: 0,
            has_leader_at: 0,
            housekept_at: None,
            planner: Planner::default(),
            targets_index: 0,
            reported_moves: BTreeSet::new(),
        }
    }

    /// Sets the size of the pages that watchers get, in bytes.
    pub fn with_page_bytes(mut self, page_bytes: usize) -> Metadata {
        self.source = Source::new(page_bytes);
        self
    }

    /// Drops what has timed out. Called at each tick on every replica.
    pub fn expire(&mut self, now: Now) {
        self.source.release_idle(now.mono_us);
        self.rejected_splits.expire(now.mono_us);
        self.registered_at
            .retain(|_, at_us| now.mono_us < *at_us + DOWN_US);
    }

    pub fn on_request(
        &mut self,
        group: &mut RaftGroup,
        mut request: MetaRequest,
        to: ReplyTo,
        now: Now,
        sends: &mut Sends,
    ) {
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        if !group.may_propose() {
            return sends.push((to, rejection(request.id, MetaRejection::NotLeader, leader)));
        }
        if self.proposed.len() + self.waiting.len() >= REQUESTS_MAX {
            return sends.push((to, rejection(request.id, MetaRejection::Limit, leader)));
        }
        if !self.serving {
            self.waiting.push((request, to));
            return;
        }
        let id = request.id;
        // A serving leader has applied every change that was acknowledged, and its lease rules out
        // another leader. Without a lease, the barrier goes through the log.
        let has_lease = self.state.trusts_leases() && now.mono_us < group.lease_until();
        if matches!(request.change, Some(Change::Barrier(_))) && has_lease {
            let outcome = Outcome {
                revision: self.state.revision(),
                ..Default::default()
            };
            let reply = MetaResponse {
                id,
                outcome,
                leader: 0,
            };
            return sends.push((to, PeerMessage::MetaResponse(reply)));
        }
        if let Some(Change::Register(start)) = &mut request.change
            && !start.damage.is_empty()
        {
            self.on_damage(group, start.node, &std::mem::take(&mut start.damage), now);
        }
        if let Some(Change::AcquireRestartLock(acquire)) = &mut request.change {
            if let Err(why) = self.check_restart_lock(acquire, now) {
                return sends.push((
                    to,
                    rejection_with_message(id, MetaRejection::FailedPrecondition, why),
                ));
            }
        }
        if let Some(Change::NodeChange(change)) = request.change
            && change.event() == NodeEvent::Remove
            && let Err(why) = restart_lock::check_no_replicas(
                &self.state,
                &self.reports,
                change.node,
                now.mono_us,
            )
        {
            return sends.push((
                to,
                rejection_with_message(id, MetaRejection::FailedPrecondition, why.to_string()),
            ));
        }
        if let Some(Change::BeginSplit(split)) = request.change {
            request.change = Some(Change::BeginSplit(split.with_default_placement()));
        }
        #[cfg(feature = "next")]
        self.sign(group, &mut request);
        let adds_holder = matches!(&request.change,
            Some(Change::AcquireRestartLock(acquire)) if !acquire.other_holders.is_empty());
        match propose(group, request) {
            Some((index, term)) => {
                if adds_holder {
                    self.targets_index = index;
                }
                self.proposed.insert(index, (id, to, term));
            }
            None => sends.push((to, rejection(id, MetaRejection::NotLeader, leader))),
        }
    }

    pub fn on_role_change(&mut self, group: &RaftGroup, sends: &mut Sends) {
        if group.is_leader() {
            return;
        }
        self.serving = false;
        self.watchers.clear();
        self.housekept_at = None;
        self.led.clear();
        self.ready_consumers.clear();
        self.emptied.clear();
        self.stored_deletions.clear();
        self.phases.clear();
        self.proposed_ready.clear();
        self.reports.clear();
        self.load_balancer.clear();
        self.balance.clear();
        (self.planner, self.targets_index) = (Planner::default(), 0);
        self.reported_moves.clear();
        self.progress = Progress::default();
        self.builds = Builds::default();
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        let proposed = std::mem::take(&mut self.proposed)
            .into_values()
            .map(|(id, to, _)| (id, to));
        let waiting = std::mem::take(&mut self.waiting)
            .into_iter()
            .map(|(request, to)| (request.id, to));
        for (id, to) in proposed.chain(waiting) {
            sends.push((to, rejection(id, MetaRejection::NotLeader, leader)));
        }
    }

    /// Applies committed entries. Returns whether the state has changed.
    ///
    /// # Errors
    /// Fails if this build cannot apply an entry. The caller must then discard `batch` and `sends`,
    /// and stop.
    pub fn apply(
        &mut self,
        group: &mut RaftGroup,
        entries: &[Entry],
        batch: &mut Batch,
        now: Now,
        sends: &mut Sends,
    ) -> Result<bool, Unapplied> {
        let Some(last) = entries.last() else {
            return Ok(false);
        };
        let before = self.state.revision();
        for entry in entries {
            let is_own = group.is_leader() && entry.term == group.term();
            let applied = match self.replica.begin_entry(entry, group) {
                Ok(Some(command)) => self.apply_command(command, entry, is_own, batch, now, sends),
                other => other.map(drop),
            };
            applied.map_err(|error| error.at(GroupId::META, entry))?;
            self.replica.end_entry(entry);
        }
        self.replica.store(batch);
        group.applied(last.index, last.term);
        if group.is_leader() && last.term == group.term() && !self.serving {
            self.serving = true;
            self.served_from = now.mono_us;
            if active(Mutant::RestartLockForgotten) {
                for lock in self.state.cluster.restart_locks.clone() {
                    let (node, incarnation) = (lock.node, lock.incarnation);
                    self.propose_own(
                        group,
                        Change::ReleaseRestartLock(ReleaseRestartLock { node, incarnation }),
                    );
                }
            }
            for (request, to) in std::mem::take(&mut self.waiting) {
                self.on_request(group, request, to, now, sends);
            }
        }
        let changed = self.state.revision() != before;
        if changed && self.serving {
            self.notify_watchers(group, now, sends);
        }
        Ok(changed)
    }

    /// `is_own` means that this replica proposed the entry in its current term as leader.
    fn apply_command(
        &mut self,
        command: Command,
        entry: &Entry,
        is_own: bool,
        batch: &mut Batch,
        now: Now,
        sends: &mut Sends,
    ) -> Result<(), committed::Error> {
        let proposed = self.proposed.remove(&entry.index);
        let (term, request) = match command.kind.ok_or(committed::Error::Unknown)? {
            CommandKind::Meta(request) => (command.term, request),
            CommandKind::Checksum(scrub) => {
                self.replica.scrub = Some(Box::new(scrub));
                return Ok(());
            }
            _ => return Err(committed::Error::Misplaced),
        };
        let outcome = if term == entry.term {
            #[cfg(feature = "next")]
            {
                self.next_commands += u64::from(request.proposed_by > 0);
            }
            let before = is_own.then(|| self.state.clone());
            let (outcome, rows) = self.state.apply(&request);
            self.record_events(&request, before, &rows);
            self.rejected_splits
                .record(request.change.as_ref(), &outcome, now.mono_us);
            if let Some(Change::Register(start)) = &request.change
                && !rows.is_empty()
            {
                self.registered_at.insert(start.node, now.mono_us);
            }
            if let Some(Change::NodeChange(change)) = &request.change
                && !rows.is_empty()
            {
                self.reports.forget_hints(change.node);
            }
            for row in &rows {
                match &row.value {
                    Some(value) => batch.put(ColumnFamily::Meta, row.key.clone(), value.clone()),
                    None => batch.delete(ColumnFamily::Meta, row.key.clone()),
                }
                if let Some(key) = Key::decode(&row.key).filter(|_| row.value.is_none())
                    && key == Key::group(key.id)
                {
                    self.forget_readiness(key.id);
                }
            }
            if !rows.is_empty() {
                self.source.push(self.state.revision(), rows);
            }
            Some(outcome)
        } else {
            None
        };
        if let Some((id, to, proposed_term)) = proposed {
            let reply = match outcome {
                Some(outcome) if proposed_term == entry.term && id == request.id => {
                    PeerMessage::MetaResponse(MetaResponse {
                        id,
                        outcome,
                        leader: 0,
                    })
                }
                _ => rejection(id, MetaRejection::NotLeader, 0),
            };
            sends.push((to, reply));
        }
        Ok(())
    }

    /// Records the events of an applied request that changed `rows`. Only the replica that reports
    /// the request passes the state `before` it.
    fn record_events(&mut self, request: &MetaRequest, before: Option<MetaState>, rows: &[Row]) {
        let is_automatic = request.id.origin == OWN_ORIGIN;
        if let Some(Change::BeginSplit(split)) = &request.change
            && rows
                .iter()
                .any(|row| row.key == Key::group(split.group).encode())
        {
            // The metadata leader splits for load, and a partition's own leader for size.
            let reason = match (split.manual, is_automatic) {
                (true, _) => Reason::Requested,
                (false, true) => Reason::Load,
                (false, false) => Reason::Size,
            };
            self.events.on_split_begun(&self.state, split.group, reason);
        }
        if let Some(before) = before {
            if let Some(Change::ScaleUnits(scale)) = &request.change {
                self.record_scaling(scale);
            }
            self.events
                .on_applied(&before, &self.state, rows, is_automatic);
        }
    }

    /// Handles a watch request. Any replica that has the state responds. The leader also pushes
    /// later changes.
    pub fn on_watch(
        &mut self,
        group: &RaftGroup,
        from: NodeId,
        reactor: u32,
        watch: &MetaWatch,
        now: Now,
        sends: &mut Sends,
    ) {
        if !self.state.is_loaded() {
            return;
        }
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        let events = MetaEvents {
            leader,
            ..self.source.page(watch, &self.state, now.mono_us)
        };
        // A watcher that is still behind after this page asks for the next one itself.
        if self.serving && is_caught_up(&events) {
            let watcher = Watcher {
                reactor,
                revision: events.revision,
                until: now.mono_us + WATCH_US,
            };
            self.watchers.insert(from, watcher);
        } else {
            self.watchers.remove(&from);
        }
        sends.push((
            ReplyTo {
                node: from,
                reactor,
                attempt: 0,
            },
            PeerMessage::MetaEvents(events),
        ));
    }

    fn notify_watchers(&mut self, group: &RaftGroup, now: Now, sends: &mut Sends) {
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        self.watchers.retain(|node, watcher| {
            if watcher.until <= now.mono_us {
                return false;
            }
            let watch = MetaWatch {
                revision: watcher.revision,
                cursor: None,
            };
            let events = MetaEvents {
                leader,
                ..self.source.page(&watch, &self.state, now.mono_us)
            };
            watcher.revision = events.revision;
            let keep = is_caught_up(&events);
            let to = ReplyTo {
                node: *node,
                reactor: watcher.reactor,
                attempt: 0,
            };
            sends.push((to, PeerMessage::MetaEvents(events)));
            keep
        });
    }

    /// Handles a node's report, which shows that it is alive and describes the groups that it
    /// leads.
    pub fn on_report(&mut self, group: &mut RaftGroup, report: NodeReport, now: Now) {
        if !self.serving {
            return;
        }
        if !report.damage.is_empty() {
            self.on_damage(group, report.node, &report.damage, now);
        }
        if report.low_space && !self.reports.low_space(report.node) {
            self.housekept_at = None;
        }
        for group in &report.leads {
            if self.state.groups.contains_key(group) {
                self.housekept_at = None;
                self.led.insert(*group);
            }
        }
        let mut groups = Vec::new();
        for newer in report
            .groups
            .iter()
            .filter(|it| self.state.is_newer_report(it))
        {
            // Routes depend on the report of a split, so it does not wait.
            let is_move = self.state.groups.get(&newer.group).is_some_and(|known| {
                !known.target.is_empty() && known.range_version == newer.range_version
            });
            if is_move {
                self.reported_moves.insert(newer.group);
            } else {
                groups.push(newer.clone());
            }
        }
        self.reports.record(report, &self.state, now.mono_us);
        if !groups.is_empty() {
            self.propose_own(group, Change::ApplyReports(ApplyReports { groups }));
        }
    }

    /// Records the proposer in a command, if the cluster version allows that.
    #[cfg(feature = "next")]
    fn sign(&self, group: &RaftGroup, request: &mut MetaRequest) {
        if self.state.may_write(crate::version::Feature::ProposedBy) {
            request.proposed_by = group.leader().map_or(0, |(_, node)| node.0);
        }
    }

    pub fn restored(&mut self, replica: ReplicaState, state: MetaState) {
        self.replica = replica;
        self.state = state;
        self.source.clear();
        self.ready_consumers.clear();
        self.emptied.clear();
        self.stored_deletions.clear();
        self.serving = false;
    }
}

/// Whether a watcher has the sender's current revision once it has received this page.
fn is_caught_up(page: &MetaEvents) -> bool {
    !page.partial && page.revision >= page.latest
}

fn rejection_with_message(id: RequestId, reason: MetaRejection, message: String) -> PeerMessage {
    PeerMessage::MetaResponse(MetaResponse {
        id,
        outcome: Outcome {
            rejection: reason as i32,
            message,
            ..Default::default()
        },
        leader: 0,
    })
}

fn rejection(id: RequestId, reason: MetaRejection, leader: u64) -> PeerMessage {
    PeerMessage::MetaResponse(MetaResponse {
        id,
        outcome: Outcome {
            rejection: reason as i32,
            ..Default::default()
        },
        leader,
    })
}

fn propose(group: &mut RaftGroup, request: MetaRequest) -> Option<(u64, u64)> {
    let command = Command {
        term: group.term(),
        kind: Some(CommandKind::Meta(request)),
        ..Default::default()
    };
    group.propose(command.encode_entry())
}
