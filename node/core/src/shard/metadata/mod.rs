//! The metadata group's replica: its log's commands change the [`MetaState`]; its leader answers requests and feeds the watchers.

mod govern;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use raft::eraftpb::{Entry, EntryType};

use crate::consensus::Group;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::meta::records::{Index, Stream, Table, TableState};
use crate::meta::watch::History;
use crate::meta::wire::{
    Change, EndTable, FeedReport, Follow, Heat, IndexId, MetaEvents, MetaRefusal, MetaReply,
    MetaRequest, NodeEvent, NodeReport, Outcome, ReturnPermit,
};
use crate::moves::balance::Balance;
use crate::moves::permit;
use crate::moves::progress::Progress;
use crate::moves::relief::Relief;
use crate::moves::reports::{Health, Reports};
use crate::mutants::{Mutant, active};
use crate::partition::ReplyTo;
use crate::partition::command::{Command, Do, ReplicaState, replica_key};
use crate::store::{Batch, Keyspace};
use crate::time::Now;
use crate::wire::{Kind, RequestId};

/// A watcher that has not asked again for this long is forgotten, µs.
const WATCH_US: u64 = 5_000_000;
/// Requests that wait for their outcome.
const REQUESTS_MAX: usize = 4096;
/// Origin of the requests that the leader makes itself.
const OWN_ORIGIN: u64 = u64::MAX;

#[derive(Debug)]
struct Watcher {
    shard: u32,
    revision: u64,
    until: u64,
}

/// Messages to send.
pub type Sends = Vec<(ReplyTo, Kind)>;

/// What the metadata leader knows by the reports of all other leaders.
#[derive(Clone, Debug, Default)]
pub struct Governed {
    pub health: Health,
    /// By node: the partitions that it leads.
    pub leaders: BTreeMap<u64, u64>,
    /// Nodes without which a group would have no quorum, or nobody knows.
    pub needed: BTreeSet<u64>,
    /// Nodes whose disks have no room for partitions that are to come.
    pub crowded: BTreeSet<u64>,
    /// Replicas that live and are close behind.
    pub close: BTreeSet<u64>,
    /// Nodes that have a replica by the word of its leader, which may be ahead of the records.
    pub hold: BTreeSet<u64>,
    /// By group: the node that leads it, its load, and its bytes.
    pub heats: BTreeMap<u64, (u64, Heat, u64)>,
    /// By group: bytes of it that newcomers have in transfers under way, and of all of it.
    pub moving: BTreeMap<u64, (u64, u64)>,
    /// Bytes that moves have sent since the last time that nothing was left to do, and those a second.
    pub moved_bytes: u64,
    pub moved_rate: f64,
    /// By node: processor time a second, µs.
    pub cpu_us: BTreeMap<u64, u64>,
    /// By group: rows that are too much for it and that no split relieves.
    pub hot_keys: BTreeMap<u64, Bytes>,
}

/// The time, and how long it has to take.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub now: Now,
    pub phases: IndexPhases,
    /// Changes are kept for streams so long, ms.
    pub stream_ms: u64,
}

impl Pace {
    /// When a stream goes, wall clock, ms: a while after it has ended; never as long as it runs.
    fn goes_at(&self, stream: &Stream) -> u64 {
        match stream.ended_ms {
            0 => u64::MAX,
            ended => ended.saturating_add(self.stream_ms),
        }
    }
}

/// How long the phases of an index that is added to a table last at least, µs; but one that is no vector index ends them once it is filled.
/// What is done in them is done when it is done; but programs that were written for the service look for each phase of a vector index by
/// `DescribeTable` every second, or every five, and wait for what they would never see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexPhases {
    /// `Updating`: partitions are made ready. Time for a few requests in a row.
    pub allocation_us: u64,
    /// The table is `Active`, the index is filled. More than five seconds and a request.
    pub filling_us: u64,
}

impl Default for IndexPhases {
    fn default() -> Self {
        IndexPhases {
            allocation_us: 3_000_000,
            filling_us: 7_000_000,
        }
    }
}

/// Whether an index was added to a table and is not ready.
fn is_phased(index: &Index) -> bool {
    index.backfilling && index.state() == TableState::Creating
}

#[derive(Debug)]
pub struct Metadata {
    pub replica: ReplicaState,
    pub state: MetaState,
    history: History,
    serving: bool,
    /// By log index: (request, whom to answer, term).
    proposed: BTreeMap<u64, (RequestId, ReplyTo, u64)>,
    waiting: Vec<(MetaRequest, ReplyTo)>,
    watchers: BTreeMap<NodeId, Watcher>,
    /// Partitions reported to have a leader.
    led: BTreeSet<u64>,
    /// (partition, index or stream) that are reported to be set up.
    fed: BTreeSet<(u64, u64)>,
    /// By index that is added to a table: its phase, whether of allocation, and since when this leader knows it in it, monotonic µs.
    phases: BTreeMap<u64, (bool, u64)>,
    /// By table: log index of the word that it is ready, until that is applied. Said twice it might come behind a change that it knows
    /// nothing of.
    readied: BTreeMap<u64, u64>,
    own_requests: u64,
    /// Commands applied that name who proposed them.
    #[cfg(feature = "next")]
    pub next_commands: u64,
    pub reports: Reports,
    relief: Relief,
    /// Revision at which load was last looked over, and when, monotonic µs.
    relieved_at: (u64, u64),
    balance: Balance,
    progress: Progress,
    /// When this leadership began to serve, monotonic µs.
    served_from: u64,
    /// Since when the metadata have had leaders, whoever they were, and when they last had one, as far as known here, monotonic µs.
    governed_from: u64,
    governed_at: u64,
    /// Revision at which nothing was left to do for tables, and when the next ended stream goes, wall clock, ms.
    kept_at: Option<(u64, u64)>,
    /// Revision at which nothing was left to aim at, and when that was looked at, monotonic µs.
    settled_at: (u64, u64),
}

impl Metadata {
    /// Whether no request waits.
    pub fn is_idle(&self) -> bool {
        self.proposed.is_empty() && self.waiting.is_empty()
    }

    pub fn new(replica: ReplicaState, state: MetaState) -> Metadata {
        Metadata {
            replica,
            state,
            history: History::default(),
            serving: false,
            proposed: BTreeMap::new(),
            waiting: Vec::new(),
            watchers: BTreeMap::new(),
            led: BTreeSet::new(),
            fed: BTreeSet::new(),
            phases: BTreeMap::new(),
            readied: BTreeMap::new(),
            own_requests: 0,
            #[cfg(feature = "next")]
            next_commands: 0,
            reports: Reports::default(),
            relief: Relief::default(),
            relieved_at: (0, 0),
            balance: Balance::default(),
            progress: Progress::default(),
            served_from: 0,
            governed_from: 0,
            governed_at: 0,
            kept_at: None,
            settled_at: (0, 0),
        }
    }

    pub fn on_request(
        &mut self,
        group: &mut Group,
        mut request: MetaRequest,
        to: ReplyTo,
        now: Now,
        sends: &mut Sends,
    ) {
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        if !group.may_propose() {
            return sends.push((to, refused(request.id, MetaRefusal::NotLeader, leader)));
        }
        if self.proposed.len() + self.waiting.len() >= REQUESTS_MAX {
            return sends.push((to, refused(request.id, MetaRefusal::Limit, leader)));
        }
        if !self.serving {
            self.waiting.push((request, to));
            return;
        }
        let id = request.id;
        if let Some(Change::TakePermit(ask)) = &mut request.change {
            ask.now_ms = now.wall_ms;
            if let Err(why) = self.may_spare(ask, now) {
                return sends.push((to, told(id, MetaRefusal::Refused, why)));
            }
        }
        if let Some(Change::NodeChange(change)) = request.change
            && change.event() == NodeEvent::Remove
            && let Err(why) =
                permit::holds_nothing(&self.state, &self.reports, change.node, now.mono_us)
        {
            return sends.push((to, told(id, MetaRefusal::Refused, why.to_string())));
        }
        if let Some(Change::BeginSplit(split)) = request.change {
            request.change = Some(Change::BeginSplit(split.placed()));
        }
        #[cfg(feature = "next")]
        self.sign(group, &mut request);
        match propose(group, request) {
            Some((index, term)) => drop(self.proposed.insert(index, (id, to, term))),
            None => sends.push((to, refused(id, MetaRefusal::NotLeader, leader))),
        }
    }

    pub fn on_turn(&mut self, group: &Group, sends: &mut Sends) {
        if group.is_leader() {
            return;
        }
        self.serving = false;
        self.watchers.clear();
        self.kept_at = None;
        self.led.clear();
        self.fed.clear();
        self.phases.clear();
        self.readied.clear();
        self.reports.clear();
        self.relief.clear();
        self.balance.clear();
        self.progress = Progress::default();
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        let proposed = std::mem::take(&mut self.proposed)
            .into_values()
            .map(|(id, to, _)| (id, to));
        let waiting = std::mem::take(&mut self.waiting)
            .into_iter()
            .map(|(request, to)| (request.id, to));
        for (id, to) in proposed.chain(waiting) {
            sends.push((to, refused(id, MetaRefusal::NotLeader, leader)));
        }
    }

    /// Applies committed entries; returns whether the state changed.
    pub fn apply(
        &mut self,
        group: &mut Group,
        entries: &[Entry],
        batch: &mut Batch,
        now: Now,
        sends: &mut Sends,
    ) -> bool {
        let Some(last) = entries.last() else {
            return false;
        };
        let before = self.state.revision();
        for entry in entries {
            if !crate::moves::members::apply(&mut self.replica, group, entry) {
                self.apply_entry(entry, batch, sends);
            }
            self.replica.applied_index = entry.index;
            self.replica.applied_term = entry.term;
        }
        batch.put(
            Keyspace::State,
            replica_key(GroupId::META, ReplicaId(self.replica.replica)),
            self.replica.encode_to_vec(),
        );
        group.applied(last.index, last.term);
        if group.is_leader() && last.term == group.term() && !self.serving {
            self.serving = true;
            self.served_from = now.mono_us;
            self.settled_at = (0, 0);
            if active(Mutant::PermitForgotten)
                && let Some(out) = self.state.cluster.permit.clone()
            {
                let (node, incarnation) = (out.node, out.incarnation);
                self.want(
                    group,
                    Change::ReturnPermit(ReturnPermit { node, incarnation }),
                );
            }
            for (request, to) in std::mem::take(&mut self.waiting) {
                self.on_request(group, request, to, now, sends);
            }
        }
        let changed = self.state.revision() != before;
        if changed && self.serving {
            self.feed(group, now, sends);
        }
        changed
    }

    fn apply_entry(&mut self, entry: &Entry, batch: &mut Batch, sends: &mut Sends) {
        if entry.get_entry_type() != EntryType::EntryNormal || entry.data.is_empty() {
            return;
        }
        let proposed = self.proposed.remove(&entry.index);
        let Some(Command {
            what: Some(Do::Meta(request)),
            term,
            ..
        }) = Command::decode_entry(&entry.data)
        else {
            return;
        };
        let outcome = if term == entry.term {
            #[cfg(feature = "next")]
            {
                self.next_commands += u64::from(request.proposed_by > 0);
            }
            let (outcome, rows) = self.state.apply(&request);
            for row in &rows {
                match &row.value {
                    Some(value) => batch.put(Keyspace::Meta, row.key.clone(), value.clone()),
                    None => batch.delete(Keyspace::Meta, row.key.clone()),
                }
            }
            if !rows.is_empty() {
                self.history.push(self.state.revision(), rows);
            }
            Some(outcome)
        } else {
            None
        };
        if let Some((id, to, proposed_term)) = proposed {
            let reply = match outcome {
                Some(outcome) if proposed_term == entry.term && id == request.id => {
                    Kind::MetaReply(MetaReply {
                        id,
                        outcome,
                        leader: 0,
                    })
                }
                _ => refused(id, MetaRefusal::NotLeader, 0),
            };
            sends.push((to, reply));
        }
    }

    /// Someone asks for changes. Any replica that knows the state answers; the leader goes on telling.
    pub fn on_watch(
        &mut self,
        group: &Group,
        from: NodeId,
        shard: u32,
        revision: u64,
        now: Now,
        sends: &mut Sends,
    ) {
        if !self.state.is_known() {
            return;
        }
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        let events = self.history.since(revision, &self.state, leader);
        if self.serving {
            self.watchers.insert(
                from,
                Watcher {
                    shard,
                    revision: events.revision,
                    until: now.mono_us + WATCH_US,
                },
            );
        }
        sends.push((
            ReplyTo {
                node: from,
                shard,
                attempt: 0,
            },
            Kind::MetaEvents(events),
        ));
    }

    fn feed(&mut self, group: &Group, now: Now, sends: &mut Sends) {
        self.watchers.retain(|_, w| w.until > now.mono_us);
        let leader = group.leader().map_or(0, |(_, n)| n.0);
        for (node, watcher) in &mut self.watchers {
            let events: MetaEvents = self.history.since(watcher.revision, &self.state, leader);
            watcher.revision = events.revision;
            sends.push((
                ReplyTo {
                    node: *node,
                    shard: watcher.shard,
                    attempt: 0,
                },
                Kind::MetaEvents(events),
            ));
        }
    }

    /// A node says that it lives, what it leads, and how that does.
    pub fn on_report(&mut self, group: &mut Group, report: NodeReport, now: Now) {
        if !self.serving {
            return;
        }
        if report.crowded && !self.reports.crowded(report.node) {
            self.kept_at = None;
        }
        for group in &report.leads {
            if self.state.groups.contains_key(group) {
                self.kept_at = None;
                self.led.insert(*group);
            }
        }
        let groups = report
            .groups
            .iter()
            .filter(|report| self.state.is_news(report))
            .cloned()
            .collect::<Vec<_>>();
        self.reports.take(report, &self.state, now.mono_us);
        if !groups.is_empty() {
            self.want(group, Change::Follow(Follow { groups }));
        }
    }

    /// Names the proposer of a command, where that may be written.
    #[cfg(feature = "next")]
    fn sign(&self, group: &Group, request: &mut MetaRequest) {
        if self.state.may_write(crate::version::Feature::ProposedBy) {
            request.proposed_by = group.leader().map_or(0, |(_, node)| node.0);
        }
    }

    /// A node says how far the indexes and streams in the making are in the partitions that it leads.
    pub fn on_feeds(&mut self, feeds: &[FeedReport]) {
        for report in feeds {
            // One that was split since speaks of a part of its range alone, and the other part is not known here yet.
            let known = self.state.groups.get(&report.group);
            if known.is_some_and(|group| report.range_version <= group.range_version) {
                self.kept_at = None;
                let ready = report.ready.iter().map(|feed| (report.group, *feed));
                self.fed.extend(ready);
            }
        }
    }

    /// Whether every partition of a table has set up a reader of its change log.
    fn is_fed(&self, table: u64, reader: u64) -> bool {
        let mut groups = self.state.groups_of(table);
        groups.all(|group| self.fed.contains(&(group.id, reader)))
    }

    /// What becomes of the indexes and streams of a table.
    fn keep_readers(
        &self,
        table: &Table,
        drop_tables: bool,
        pace: &Pace,
        changes: &mut Vec<Change>,
    ) {
        let id = |index| IndexId {
            table: table.id,
            index,
        };
        // A table is ready with the last of its indexes, not a moment later: whoever sees the index active or gone may go on.
        let (mut steps, mut settled) = (Vec::new(), true);
        for index in table.indexes.iter().filter(|index| !index.local) {
            let is_filled = || self.is_fed(table.id, index.id);
            let step = match index.state() {
                // A small table has its index before anybody sees it being filled.
                TableState::Creating if index.vector.is_none() && is_filled() => {
                    Some(Change::IndexReady(id(index.id)))
                }
                TableState::Creating if !self.has_lasted(index, pace) => None,
                TableState::Creating if index.allocating => {
                    Some(Change::IndexAllocated(id(index.id)))
                }
                TableState::Creating if is_filled() => Some(Change::IndexReady(id(index.id))),
                TableState::Deleting if drop_tables => Some(Change::DropIndex(id(index.id))),
                _ => None,
            };
            settled &= step.is_some() || index.state() == TableState::Active || index.fills_aside();
            steps.extend(step);
        }
        let mut streams = table.streams.iter();
        let ready = table.state() == TableState::Updating
            && settled
            && streams.all(|stream| stream.ended_ms > 0 || self.is_fed(table.id, stream.id));
        // Whoever sees an index active may change the table at once; one that goes is gone as soon as the table is ready.
        let (filled, others): (Vec<Change>, Vec<Change>) = steps
            .into_iter()
            .partition(|step| matches!(step, Change::IndexReady(_)));
        changes.extend(others);
        if ready {
            changes.push(Change::TableReady(table.id));
        }
        changes.extend(filled);
        changes.extend(drop_streams(table, pace));
    }

    /// What becomes of a table that is being deleted, or was: its streams stay for their time, unless a disk that holds them is nearly full.
    /// To delete a table is how people make room, and there a partition could not even commit that it drops its items.
    fn keep_deleted(&self, table: &Table, pace: &Pace, changes: &mut Vec<Change>) {
        let mut members = self.state.groups_of(table.id).flat_map(|g| &g.members);
        let is_in_the_way =
            self.reports.any_crowded() && members.any(|member| self.reports.crowded(member.node));
        if table.streams.is_empty() || is_in_the_way {
            changes.push(Change::DropTable(table.id));
        } else if table.is_deleted() {
            changes.extend(drop_streams(table, pace));
        } else {
            let (table, at_ms) = (table.id, pace.now.wall_ms);
            changes.push(Change::EndTable(EndTable { table, at_ms }));
        }
    }

    /// Whether the phase of an index that was added to a table has lasted as long as it has to.
    fn has_lasted(&self, index: &Index, pace: &Pace) -> bool {
        let least = match index.allocating {
            true => pace.phases.allocation_us,
            false => pace.phases.filling_us,
        };
        match self.phases.get(&index.id) {
            Some((_, since)) => pace.now.mono_us >= since.saturating_add(least),
            None => !is_phased(index),
        }
    }

    /// Notes which phases have begun. A new leader counts from its own beginning: a phase lasts longer then, never shorter.
    fn note_phases(&mut self, now: Now) {
        let tables = self.state.tables.values();
        let indexes = tables.flat_map(|table| &table.indexes);
        let phased: BTreeMap<u64, bool> = indexes
            .filter(|index| is_phased(index))
            .map(|index| (index.id, index.allocating))
            .collect();
        self.phases
            .retain(|id, (allocating, _)| phased.get(id) == Some(allocating));
        for (id, allocating) in phased {
            self.phases.entry(id).or_insert((allocating, now.mono_us));
        }
    }

    /// Whether all partitions of a new table and of its indexes have leaders, and its change logs readers.
    fn is_made(&self, table: &Table) -> bool {
        let keyspaces = table
            .indexes
            .iter()
            .filter(|index| !index.local)
            .map(|i| i.id);
        let led = |keyspace| {
            self.state
                .groups_of(keyspace)
                .all(|g| self.led.contains(&g.id))
        };
        keyspaces.chain([table.id]).all(led)
            && table
                .readers()
                .all(|(reader, _)| self.is_fed(table.id, reader))
    }

    /// What the leader does by itself: tables become active, deleted ones go.
    pub fn housekeeping(&mut self, group: &mut Group, drop_tables: bool, pace: &Pace) {
        let revision = self.state.revision();
        let is_kept = |(at, until_ms): (u64, u64)| at == revision && pace.now.wall_ms < until_ms;
        if !self.serving || !group.may_propose() || self.kept_at.is_some_and(is_kept) {
            return;
        }
        self.note_phases(pace.now);
        let applied = self.replica.applied_index;
        self.readied.retain(|_, index| *index > applied);
        let mut changes = Vec::new();
        for table in self.state.tables.values() {
            match table.state() {
                TableState::Creating if self.is_made(table) => {
                    changes.push(Change::TableReady(table.id));
                }
                TableState::Active | TableState::Updating => {
                    self.keep_readers(table, drop_tables, pace, &mut changes);
                }
                TableState::Deleting | TableState::Deleted if drop_tables => {
                    self.keep_deleted(table, pace, &mut changes);
                }
                _ => {}
            }
        }
        let groups = &self.state.groups;
        self.led.retain(|g| groups.contains_key(g));
        self.fed.retain(|(g, _)| groups.contains_key(g));
        // A phase ends by time alone.
        if changes.is_empty() && drop_tables && self.phases.is_empty() {
            let streams = self.state.tables.values().flat_map(|table| &table.streams);
            let until_ms = streams.map(|s| pace.goes_at(s)).min().unwrap_or(u64::MAX);
            self.kept_at = Some((revision, until_ms));
        }
        for change in changes {
            let ready = match change {
                Change::TableReady(table) => Some(table),
                _ => None,
            };
            if ready.is_some_and(|table| self.readied.contains_key(&table)) {
                continue;
            }
            self.want(group, change);
            let index = group.last_index();
            self.readied.extend(ready.map(|table| (table, index)));
        }
    }

    pub fn restored(&mut self, replica: ReplicaState, state: MetaState) {
        self.replica = replica;
        self.state = state;
        self.history.clear();
        self.serving = false;
    }
}

/// Drops the streams of a table of which nothing is shown any more.
fn drop_streams(table: &Table, pace: &Pace) -> impl Iterator<Item = Change> {
    let is_over = |stream: &&Stream| pace.goes_at(stream) <= pace.now.wall_ms;
    let over = table.streams.iter().filter(is_over);
    over.map(|stream| {
        let (table, index) = (table.id, stream.id);
        Change::DropStream(IndexId { table, index })
    })
}

fn told(id: RequestId, refusal: MetaRefusal, message: String) -> Kind {
    Kind::MetaReply(MetaReply {
        id,
        outcome: Outcome {
            refusal: refusal as i32,
            message,
            ..Default::default()
        },
        leader: 0,
    })
}

fn refused(id: RequestId, refusal: MetaRefusal, leader: u64) -> Kind {
    Kind::MetaReply(MetaReply {
        id,
        outcome: Outcome {
            refusal: refusal as i32,
            ..Default::default()
        },
        leader,
    })
}

fn propose(group: &mut Group, request: MetaRequest) -> Option<(u64, u64)> {
    let command = Command {
        term: group.term(),
        what: Some(Do::Meta(request)),
        ..Default::default()
    };
    group.propose(command.encode_entry())
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::meta::records::{self, Vector};
    use crate::partition::feeds::STREAM_KEPT_MS;

    fn pace(mono_us: u64) -> Pace {
        Pace {
            now: Now {
                mono_us,
                ..Default::default()
            },
            phases: IndexPhases {
                allocation_us: 10,
                filling_us: 100,
            },
            stream_ms: STREAM_KEPT_MS,
        }
    }

    #[test]
    fn each_phase_lasts_its_least_time() {
        let mut index = Index {
            id: 9,
            backfilling: true,
            allocating: true,
            vector: Some(Vector::default()),
            ..Default::default()
        };
        let mut metadata = Metadata::new(ReplicaState::default(), MetaState::default());
        let set = |metadata: &mut Metadata, index: &Index| {
            let table = Table {
                id: 1,
                indexes: vec![index.clone()],
                ..Default::default()
            };
            metadata.state.tables.insert(1, table);
        };
        set(&mut metadata, &index);
        assert!(
            !metadata.has_lasted(&index, &pace(50)),
            "it is not known yet"
        );
        metadata.note_phases(pace(50).now);
        metadata.note_phases(pace(59).now);
        assert!(!metadata.has_lasted(&index, &pace(59)));
        assert!(metadata.has_lasted(&index, &pace(60)));
        // Filled for a time of its own, from the moment in which that is seen.
        index.allocating = false;
        set(&mut metadata, &index);
        metadata.note_phases(pace(70).now);
        assert!(!metadata.has_lasted(&index, &pace(169)));
        assert!(metadata.has_lasted(&index, &pace(170)));
        // One that is made with its table has no phases, and none stay of what is gone.
        index.backfilling = false;
        assert!(metadata.has_lasted(
            &Index {
                id: 8,
                ..index.clone()
            },
            &pace(0)
        ));
        set(&mut metadata, &index);
        metadata.note_phases(pace(200).now);
        assert!(metadata.phases.is_empty());
    }

    /// The metadata of one table, and their group with this replica alone, which leads it.
    fn leading(table: Table) -> (Metadata, Group) {
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let (id, replica, now) = (GroupId::META, ReplicaId(1), Now::default());
        let group = Group::new(id, replica, log, BTreeMap::new(), 7, false, now);
        let mut group = group.expect("a group");
        group.campaign(now);
        let mut metadata = Metadata::new(ReplicaState::default(), MetaState::default());
        metadata.state.tables.insert(table.id, table);
        metadata.serving = true;
        (metadata, group)
    }

    #[test]
    fn an_ended_stream_goes_when_nothing_of_it_is_shown_any_more() {
        let ended_ms = 1_000;
        let stream = |id, ended_ms| Stream {
            id,
            ended_ms,
            ..Default::default()
        };
        let (mut metadata, mut group) = leading(Table {
            id: 1,
            state: TableState::Active as i32,
            streams: vec![stream(5, ended_ms), stream(6, 0)],
            ..Default::default()
        });
        let at = |wall_ms| Pace {
            now: Now {
                wall_ms,
                ..Default::default()
            },
            ..pace(0)
        };
        let mut wants = |wall_ms| {
            let before = group.last_index();
            metadata.housekeeping(&mut group, true, &at(wall_ms));
            group.last_index() - before
        };
        let end = ended_ms + STREAM_KEPT_MS;
        assert_eq!([wants(ended_ms), wants(end - 1), wants(end)], [0, 0, 1]);
        let mut changes = Vec::new();
        metadata.keep_readers(&metadata.state.tables[&1], true, &at(end), &mut changes);
        let gone = IndexId { table: 1, index: 5 };
        assert_eq!(changes, [Change::DropStream(gone)]);
    }

    #[test]
    fn streams_of_a_deleted_table_stay_unless_their_disk_is_nearly_full() {
        let (mut metadata, mut group) = leading(Table {
            id: 1,
            state: TableState::Deleted as i32,
            streams: vec![Stream {
                ended_ms: 1,
                ..Default::default()
            }],
            ..Default::default()
        });
        let member = records::Member {
            node: 2,
            ..Default::default()
        };
        let partition = records::Group {
            table: 1,
            members: vec![member],
            ..Default::default()
        };
        metadata.state.groups.insert(7, partition);
        let mut wants = |node, crowded| {
            metadata.state.nodes.insert(node, records::Node::default());
            let report = NodeReport {
                node,
                crowded,
                ..Default::default()
            };
            metadata.on_report(&mut group, report, Now::default());
            let before = group.last_index();
            metadata.housekeeping(&mut group, true, &pace(0));
            group.last_index() - before
        };
        assert_eq!([wants(2, false), wants(3, true), wants(2, true)], [0, 0, 1]);
    }

    #[test]
    fn that_a_table_is_ready_is_said_once() {
        let (mut metadata, mut group) = leading(Table {
            id: 1,
            state: TableState::Updating as i32,
            ..Default::default()
        });
        let mut wants = |metadata: &mut Metadata| {
            let before = group.last_index();
            metadata.housekeeping(&mut group, true, &pace(0));
            group.last_index() - before
        };
        assert_eq!([wants(&mut metadata), wants(&mut metadata)], [1, 0]);
        // It was applied, and the table has changed again since.
        metadata.replica.applied_index = 2;
        assert_eq!(wants(&mut metadata), 1);
    }

    #[test]
    fn a_part_of_a_table_speaks_for_no_other() {
        let (mut metadata, _) = leading(Table {
            id: 1,
            ..Default::default()
        });
        let record = |id, range_version| records::Group {
            id,
            table: 1,
            range_version,
            ..Default::default()
        };
        let says = |group, range_version| FeedReport {
            group,
            ready: vec![9],
            range_version,
        };
        metadata.state.groups.insert(7, record(7, 1));
        // It has been split, and no record names the other part yet.
        metadata.on_feeds(&[says(7, 2)]);
        assert!(!metadata.is_fed(1, 9));
        for group in [7, 8] {
            metadata.state.groups.insert(group, record(group, 2));
        }
        metadata.on_feeds(&[says(7, 2)]);
        assert!(!metadata.is_fed(1, 9));
        metadata.on_feeds(&[says(8, 2)]);
        assert!(metadata.is_fed(1, 9));
    }
}
