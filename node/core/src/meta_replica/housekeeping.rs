//! The metadata leader's lifecycle management for tables, indexes and streams: it activates them,
//! advances their phases and drops them.

use std::collections::BTreeMap;

use super::Metadata;
use crate::consensus::RaftGroup;
use crate::ids::NodeId;
use crate::meta::records::{GroupRecord, Index, Role, Stream, Table, TableState};
use crate::meta::wire::{Change, ConsumerReport, EndTable, IndexId};
use crate::mutants::{Mutant, active};
use crate::time::Now;

/// The current time, and the durations that lifecycle transitions depend on.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub now: Now,
    /// A time that has certainly passed, in ms since the Unix epoch.
    pub trusted_ms: u64,
    pub phases: IndexPhases,
    /// The retention of stream records, in ms.
    pub stream_ms: u64,
}

impl Timing {
    /// The wall-clock time at which a stream is dropped, in ms: one retention period after its end,
    /// or never if it is active.
    fn drop_time_ms(&self, stream: &Stream) -> u64 {
        match stream.ended_ms {
            0 => u64::MAX,
            ended => ended.saturating_add(self.stream_ms),
        }
    }
}

/// The minimum durations of the phases of an index that is added to a table, in µs. An index other
/// than a vector index skips them once its backfill is complete.
///
/// The work may finish sooner. But programs written for DynamoDB poll `DescribeTable` every one to
/// five seconds for each phase of a vector index, and would wait forever for a phase that they
/// missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexPhases {
    /// The table is `Updating` while partitions are allocated. The default allows for a few
    /// consecutive requests.
    pub allocation_us: u64,
    /// The table is `Active` while the index is backfilled. The default exceeds five seconds plus
    /// one request.
    pub backfill_us: u64,
}

impl Default for IndexPhases {
    fn default() -> Self {
        IndexPhases {
            allocation_us: 3_000_000,
            backfill_us: 7_000_000,
        }
    }
}

impl Metadata {
    /// Records which new indexes and streams are ready in the partitions that a node leads.
    pub fn on_consumers_ready(&mut self, reports: &[ConsumerReport]) {
        for report in reports {
            // A report from after a split covers only part of the recorded range, and the other
            // part is not known here yet.
            let known = self.state.groups.get(&report.group);
            if known.is_some_and(|group| report.range_version <= group.range_version) {
                self.housekept_at = None;
                let ready = report.ready.iter().map(|id| (report.group, *id));
                self.ready_consumers.extend(ready);
                if report.is_emptied {
                    self.emptied.insert(report.group);
                }
            }
        }
    }

    /// Records that a node has stored the deletion of these leaderless tables.
    pub fn on_stored_deletions(&mut self, node: NodeId, tables: &[u64]) {
        let is_known = |id: &&u64| self.state.tables.contains_key(id);
        for table in tables.iter().filter(is_known) {
            self.housekept_at = None;
            let nodes = self.stored_deletions.entry(*table).or_default();
            nodes.insert(node.0);
        }
    }

    /// Forgets what was reported about a partition that has been deleted.
    pub(super) fn forget_readiness(&mut self, group: u64) {
        self.led.remove(&group);
        self.emptied.remove(&group);
        let tables = &self.state.tables;
        self.stored_deletions
            .retain(|id, _| tables.contains_key(id));
        let consumers = (group, 0)..=(group, u64::MAX);
        let ready = self.ready_consumers.extract_if(consumers, |_| true);
        ready.for_each(drop);
    }

    /// Whether a change log consumer is ready in every partition of a table.
    fn is_consumer_ready(&self, table: u64, consumer: u64) -> bool {
        let mut groups = self.state.groups_of(table);
        groups.all(|group| self.ready_consumers.contains(&(group.id, consumer)))
    }

    /// Adds the changes that advance a table's indexes and streams to `changes`.
    fn advance_consumers(
        &self,
        table: &Table,
        drop_tables: bool,
        timing: &Timing,
        changes: &mut Vec<Change>,
    ) {
        let id = |index| IndexId {
            table: table.id,
            index,
        };
        // A table becomes ready together with its last index, because a client that sees the index
        // active or gone may proceed immediately.
        let (mut steps, mut settled) = (Vec::new(), true);
        for index in table.indexes.iter().filter(|index| !index.local) {
            let is_backfilled = || self.is_consumer_ready(table.id, index.id);
            let step = match index.state() {
                // The index of a small table becomes active before any client sees the backfill.
                TableState::Creating if index.vector.is_none() && is_backfilled() => {
                    Some(Change::IndexReady(id(index.id)))
                }
                TableState::Creating if !self.phase_has_elapsed(index, timing) => None,
                TableState::Creating if index.allocating => {
                    Some(Change::IndexAllocated(id(index.id)))
                }
                TableState::Creating if is_backfilled() => Some(Change::IndexReady(id(index.id))),
                TableState::Deleting if drop_tables => Some(Change::DropIndex(id(index.id))),
                _ => None,
            };
            settled &= step.is_some()
                || index.state() == TableState::Active
                || index.is_in_backfill_phase();
            steps.extend(step);
        }
        let mut streams = table.streams.iter();
        let ready = table.state() == TableState::Updating
            && settled
            && streams
                .all(|stream| stream.ended_ms > 0 || self.is_consumer_ready(table.id, stream.id));
        // The order matters. A client that sees an index active may change the table immediately,
        // and a deleted index must be gone once the table is ready.
        let (backfilled, others): (Vec<Change>, Vec<Change>) = steps
            .into_iter()
            .partition(|step| matches!(step, Change::IndexReady(_)));
        changes.extend(others);
        if ready {
            changes.push(Change::TableReady(table.id));
        }
        changes.extend(backfilled);
        changes.extend(drop_streams(table, timing));
    }

    /// Whether no partition of a table that is being deleted can acknowledge another write, even if
    /// it never hears from the metadata again.
    ///
    /// If `blocks_space`, the partitions may be unable to store anything until they are dropped.
    /// The nodes that are up then count as informed, because they learn of the drop at once.
    fn has_stopped_writes(&self, table: &Table, blocks_space: bool) -> bool {
        let informed = self.stored_deletions.get(&table.id);
        let may_write = |id: &u64| {
            let node = self.state.nodes.get(id).filter(|it| !it.is_lost());
            node.is_some_and(|it| it.incarnation > 0 && (!blocks_space || it.down_since_ms > 0))
                && informed.is_none_or(|nodes| !nodes.contains(id))
        };
        let has_stopped = |group: &GroupRecord| {
            let Some(leaderless) = &table.leaderless else {
                let voters = group.members.iter().filter(|it| it.role() == Role::Voter);
                let writers = voters.clone().filter(|it| may_write(&it.node)).count();
                return self.emptied.contains(&group.id) || 2 * writers <= voters.count();
            };
            // A request can choose W = 1. With a sloppy quorum, any node can take its write.
            let holds = |id: &&u64| {
                let mut members = group.members.iter().chain(&group.target);
                leaderless.may_have_hints || members.any(|it| it.node == **id)
            };
            !{ self.state.nodes.keys().filter(holds) }.any(may_write)
        };
        self.state.groups_of(table.id).all(has_stopped) || active(Mutant::DeletesWithoutPartitions)
    }

    /// Adds the changes that advance a table's deletion to `changes`. Its streams are retained for
    /// their usual time, unless a disk that holds them is low on space. Users delete tables to free
    /// space, and on such a disk a partition could not even commit the deletion of its items.
    fn advance_deletion(&self, table: &Table, timing: &Timing, changes: &mut Vec<Change>) {
        let mut members = self.state.groups_of(table.id).flat_map(|g| &g.members);
        let blocks_space = self.reports.any_low_space()
            && members.any(|member| self.reports.low_space(member.node));
        if !table.is_deleted() && !self.has_stopped_writes(table, blocks_space) {
            return;
        }
        if table.streams.is_empty() && table.archives().is_empty() || blocks_space {
            changes.push(Change::DropTable(table.id));
        } else if table.is_deleted() {
            changes.extend(drop_streams(table, timing));
        } else {
            let (table, at_ms) = (table.id, timing.now.wall_ms);
            changes.push(Change::EndTable(EndTable { table, at_ms }));
        }
    }

    /// Whether the current phase of a new index has lasted for its minimum duration.
    fn phase_has_elapsed(&self, index: &Index, timing: &Timing) -> bool {
        let least = if index.allocating {
            timing.phases.allocation_us
        } else {
            timing.phases.backfill_us
        };
        match self.phases.get(&index.id) {
            Some((_, since)) => timing.now.mono_us >= since.saturating_add(least),
            None => !index.is_building(),
        }
    }

    /// Records when each phase began. A new leader restarts the count, which can only lengthen a
    /// phase.
    fn note_phases(&mut self, now: Now) {
        let tables = self.state.tables.values();
        let indexes = tables.flat_map(|table| &table.indexes);
        let phased: BTreeMap<u64, bool> = indexes
            .filter(|index| index.is_building())
            .map(|index| (index.id, index.allocating))
            .collect();
        self.phases
            .retain(|id, (allocating, _)| phased.get(id) == Some(allocating));
        for (id, allocating) in phased {
            self.phases.entry(id).or_insert((allocating, now.mono_us));
        }
    }

    /// Whether all partitions of a new table and its indexes have leaders, and all its change log
    /// consumers are ready.
    fn is_created(&self, table: &Table) -> bool {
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
        !table.is_loading()
            && keyspaces.chain([table.id]).all(led)
            && table
                .change_log_consumers()
                .all(|(consumer, _)| self.is_consumer_ready(table.id, consumer))
    }

    /// Proposes the lifecycle changes that are due, such as activating new tables and dropping
    /// deleted ones.
    pub fn housekeeping(&mut self, group: &mut RaftGroup, drop_tables: bool, timing: &Timing) {
        let revision = self.state.revision();
        let is_current =
            |(at, until_ms): (u64, u64)| at == revision && timing.trusted_ms < until_ms;
        if !self.serving || !group.may_propose() || self.housekept_at.is_some_and(is_current) {
            return;
        }
        self.note_phases(timing.now);
        let applied = self.replica.applied_index;
        self.proposed_ready.retain(|_, index| *index > applied);
        let mut changes = Vec::new();
        for table in self.state.tables.values() {
            match table.state() {
                TableState::Creating if self.is_created(table) => {
                    changes.push(Change::TableReady(table.id));
                }
                TableState::Active | TableState::Updating => {
                    self.advance_consumers(table, drop_tables, timing, &mut changes);
                }
                TableState::Deleting | TableState::Deleted if drop_tables => {
                    self.advance_deletion(table, timing, &mut changes);
                }
                _ => {}
            }
        }
        // A phase ends without a new revision, so keep checking while any is running.
        if changes.is_empty() && drop_tables && self.phases.is_empty() {
            let streams = self.state.tables.values().flat_map(|table| &table.streams);
            let until_ms = streams
                .map(|s| timing.drop_time_ms(s))
                .min()
                .unwrap_or(u64::MAX);
            self.housekept_at = Some((revision, until_ms));
        }
        for change in changes {
            let ready = match change {
                Change::TableReady(table) => Some(table),
                _ => None,
            };
            if ready.is_some_and(|table| self.proposed_ready.contains_key(&table)) {
                continue;
            }
            self.propose_own(group, change);
            let index = group.last_index();
            self.proposed_ready
                .extend(ready.map(|table| (table, index)));
        }
    }
}

/// Drops the streams of a table whose records have all expired.
fn drop_streams(table: &Table, timing: &Timing) -> impl Iterator<Item = Change> {
    let is_over = |stream: &&Stream| timing.drop_time_ms(stream) <= timing.trusted_ms;
    let over = table.streams.iter().filter(is_over);
    over.map(|stream| {
        let (table, index) = (table.id, stream.id);
        Change::DropStream(IndexId { table, index })
    })
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::ids::{GroupId, ReplicaId};
    use crate::meta::MetaState;
    use crate::meta::records::{self, Vector};
    use crate::meta::wire::NodeReport;
    use crate::partition::command::ReplicaState;
    use crate::partition::consumers::STREAM_RETENTION_MS;

    fn timing(mono_us: u64) -> Timing {
        Timing {
            now: Now {
                mono_us,
                ..Default::default()
            },
            trusted_ms: 0,
            phases: IndexPhases {
                allocation_us: 10,
                backfill_us: 100,
            },
            stream_ms: STREAM_RETENTION_MS,
        }
    }

    #[test]
    fn phases_last_their_minimum_duration() {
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
            !metadata.phase_has_elapsed(&index, &timing(50)),
            "the phase has not been observed yet"
        );
        metadata.note_phases(timing(50).now);
        metadata.note_phases(timing(59).now);
        assert!(!metadata.phase_has_elapsed(&index, &timing(59)));
        assert!(metadata.phase_has_elapsed(&index, &timing(60)));
        // The backfill phase has its own duration, counted from when the leader observes it.
        index.allocating = false;
        set(&mut metadata, &index);
        metadata.note_phases(timing(70).now);
        assert!(!metadata.phase_has_elapsed(&index, &timing(169)));
        assert!(metadata.phase_has_elapsed(&index, &timing(170)));
        // An index that is created with its table has no phases. Finished phases are forgotten.
        index.backfilling = false;
        assert!(metadata.phase_has_elapsed(
            &Index {
                id: 8,
                ..index.clone()
            },
            &timing(0)
        ));
        set(&mut metadata, &index);
        metadata.note_phases(timing(200).now);
        assert!(metadata.phases.is_empty());
    }

    /// Metadata with one table, and a group whose only replica is the leader.
    fn leading(table: Table) -> (Metadata, RaftGroup) {
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let (id, replica, now) = (GroupId::META, ReplicaId(1), Now::default());
        let group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, now);
        let mut group = group.expect("the group starts");
        group.campaign(now);
        let mut metadata = Metadata::new(ReplicaState::default(), MetaState::default());
        metadata.state.tables.insert(table.id, table);
        metadata.serving = true;
        (metadata, group)
    }

    #[test]
    fn drops_ended_stream_after_retention() {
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
        let at = |trusted_ms| Timing {
            trusted_ms,
            ..timing(0)
        };
        let mut proposals = |wall_ms| {
            let before = group.last_index();
            metadata.housekeeping(&mut group, true, &at(wall_ms));
            group.last_index() - before
        };
        let end = ended_ms + STREAM_RETENTION_MS;
        assert_eq!(
            [proposals(ended_ms), proposals(end - 1), proposals(end)],
            [0, 0, 1]
        );
        let mut changes = Vec::new();
        metadata.advance_consumers(&metadata.state.tables[&1], true, &at(end), &mut changes);
        let gone = IndexId { table: 1, index: 5 };
        assert_eq!(changes, [Change::DropStream(gone)]);
    }

    #[test]
    fn retains_streams_of_deleted_table_unless_low_on_space() {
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
        let partition = records::GroupRecord {
            table: 1,
            members: vec![member],
            ..Default::default()
        };
        metadata.state.groups.insert(7, partition);
        let mut proposals = |node, low_space| {
            metadata.state.nodes.insert(node, records::Node::default());
            let report = NodeReport {
                node,
                low_space,
                ..Default::default()
            };
            metadata.on_report(&mut group, report, Now::default());
            let before = group.last_index();
            metadata.housekeeping(&mut group, true, &timing(0));
            group.last_index() - before
        };
        assert_eq!(
            [proposals(2, false), proposals(3, true), proposals(2, true)],
            [0, 0, 1]
        );
    }

    #[test]
    fn proposes_table_ready_once() {
        let (mut metadata, mut group) = leading(Table {
            id: 1,
            state: TableState::Updating as i32,
            ..Default::default()
        });
        let mut proposals = |metadata: &mut Metadata| {
            let before = group.last_index();
            metadata.housekeeping(&mut group, true, &timing(0));
            group.last_index() - before
        };
        assert_eq!([proposals(&mut metadata), proposals(&mut metadata)], [1, 0]);
        // The change was applied, and the table has been updated again since.
        metadata.replica.applied_index = 2;
        assert_eq!(proposals(&mut metadata), 1);
    }

    #[test]
    fn consumer_readiness_waits_for_split_children() {
        let (mut metadata, _) = leading(Table {
            id: 1,
            ..Default::default()
        });
        let record = |id, range_version| records::GroupRecord {
            id,
            table: 1,
            range_version,
            ..Default::default()
        };
        let report = |group, range_version| ConsumerReport {
            is_emptied: false,
            group,
            ready: vec![9],
            range_version,
        };
        metadata.state.groups.insert(7, record(7, 1));
        // The partition has split, and the child has no record yet.
        metadata.on_consumers_ready(&[report(7, 2)]);
        assert!(!metadata.is_consumer_ready(1, 9));
        for group in [7, 8] {
            metadata.state.groups.insert(group, record(group, 2));
        }
        metadata.on_consumers_ready(&[report(7, 2)]);
        assert!(!metadata.is_consumer_ready(1, 9));
        metadata.on_consumers_ready(&[report(8, 2)]);
        assert!(metadata.is_consumer_ready(1, 9));
    }

    #[test]
    fn forgets_the_readiness_of_one_partition() {
        let (mut metadata, _) = leading(Table::default());
        metadata.led = [6, 7].into();
        metadata.ready_consumers = [(6, 9), (7, 0), (7, 9), (8, 0)].into();
        metadata.forget_readiness(7);
        assert_eq!(metadata.led, [6].into());
        assert_eq!(metadata.ready_consumers, [(6, 9), (8, 0)].into());
    }

    #[test]
    fn a_deletion_waits_for_every_set_of_nodes_that_could_still_write() {
        use crate::meta::leaderless::LeaderlessTable;

        // The partition is on the nodes 1 to 3. Nodes 2 and 3 are down.
        let mut state = MetaState::default();
        for id in 1..=5 {
            let node = records::Node {
                id,
                incarnation: 1,
                down_since_ms: u64::from(id == 2 || id == 3),
                ..Default::default()
            };
            state.nodes.insert(id, node);
        }
        let members = (1..=3).map(|node| records::Member {
            node,
            ..Default::default()
        });
        let group = GroupRecord {
            id: 7,
            table: 1,
            members: members.collect(),
            ..Default::default()
        };
        state.groups.insert(7, group);
        state.tables.insert(1, Table::default());
        // A leaderless table has `Some`, with whether it may have hints.
        let table = |quorum: Option<bool>| Table {
            id: 1,
            leaderless: quorum.map(|may_have_hints| {
                Box::new(LeaderlessTable {
                    may_have_hints,
                    ..Default::default()
                })
            }),
            ..Default::default()
        };
        for (quorum, informed, failed, has_stopped) in [
            (None, &[][..], &[][..], false),
            (None, &[], &[2], false),
            (None, &[], &[2, 3], true),
            (Some(false), &[1, 2], &[], false),
            (Some(false), &[1, 2], &[3], true),
            (Some(true), &[1, 2, 3, 4], &[], false),
            (Some(true), &[1, 2, 3, 4, 5], &[], true),
        ] {
            let mut metadata = Metadata::new(ReplicaState::default(), state.clone());
            for node in informed {
                metadata.on_stored_deletions(NodeId(*node), &[1]);
            }
            for node in failed {
                metadata.state.nodes.get_mut(node).unwrap().failed = true;
            }
            let found = metadata.has_stopped_writes(&table(quorum), false);
            assert_eq!(found, has_stopped, "{quorum:?} {informed:?} {failed:?}");
        }

        let mut metadata = Metadata::new(ReplicaState::default(), state);
        assert!(!metadata.has_stopped_writes(&table(None), true));
        metadata.state.nodes.get_mut(&2).unwrap().down_since_ms = 0;
        assert!(metadata.has_stopped_writes(&table(None), true));
        assert!(!metadata.has_stopped_writes(&table(None), false));
        metadata.on_consumers_ready(&[ConsumerReport {
            group: 7,
            is_emptied: true,
            ..Default::default()
        }]);
        assert!(metadata.has_stopped_writes(&table(None), false));
    }
}
