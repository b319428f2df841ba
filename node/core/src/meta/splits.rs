//! Splits in the metadata: records a pending split, and updates the records once the group's own
//! log has applied it.
//!
//! Invariant: a group has at most one pending split per epoch, and only a split increases its range
//! version. A report of the next range version, from the group or from the planned child, therefore
//! proves that exactly this split was applied.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_model::encoding::key::collection_start;
use kv_ring::{Token, initial_placement_token};

use super::leaderless::{leaf_of, leaf_start};
use super::records::{GroupRecord, Member, Record, Split, TableState};
use super::state::{Edit, MetaState, Result, reject};
use super::topology::is_ahead;
use super::wire::{BeginSplit, ChildReactor, GroupReport, MetaRejection};
use crate::ids::{GroupId, REACTORS_MAX, ReplicaId};

/// The maximum number of partitions of one table or index.
const PARTITIONS_MAX: usize = 100_000;

impl GroupRecord {
    /// Returns the pending split, unless the group's epoch has changed since it was planned.
    pub fn valid_split(&self) -> Option<&Split> {
        self.split.as_ref().filter(|split| {
            (split.range_version, split.member_version) == (self.range_version, self.member_version)
        })
    }
}

impl BeginSplit {
    /// Assigns the child a placement token, unless the requester chose one. The token is derived
    /// from the whole split key. All rows of an item collection have the same token, so using that
    /// would keep the parts of a collection on the same nodes forever.
    pub fn with_default_placement(mut self) -> BeginSplit {
        if self.placement_token.is_empty() {
            let position = Token::of(&self.at);
            self.placement_token = Bytes::copy_from_slice(&position.0.to_be_bytes());
        }
        self
    }
}

impl MetaState {
    /// Returns the group whose pending split creates `child`.
    fn parent_of(&self, child: u64) -> Option<&GroupRecord> {
        let is_parent =
            |g: &&GroupRecord| g.split.as_ref().is_some_and(|split| split.child == child);
        self.groups.values().find(is_parent)
    }

    /// Returns the group that has this replica, or will have it after a pending move or split.
    pub fn group_of_replica(&self, replica: ReplicaId) -> Option<GroupId> {
        let contains_replica = |members: &[Member]| members.iter().any(|m| m.replica == replica.0);
        self.groups.values().find_map(|group| match &group.split {
            _ if contains_replica(&group.members) || contains_replica(&group.target) => {
                Some(group.group())
            }
            Some(split) if contains_replica(&split.members) => Some(GroupId(split.child)),
            _ => None,
        })
    }

    /// Whether a group's report is newer than its record.
    pub fn is_newer_report(&self, report: &GroupReport) -> bool {
        match self.groups.get(&report.group) {
            Some(known) => {
                is_split(known, report.range_version)
                    || report.range_version == known.range_version && is_ahead(known, report)
            }
            None => self
                .parent_of(report.group)
                .is_some_and(|parent| is_split(parent, report.range_version)),
        }
    }

    /// Returns the split key to use for the proposed row, or `None` if one side would be empty.
    pub fn split_point(&self, group: &GroupRecord, picked: &[u8]) -> Option<Bytes> {
        let leaf = group
            .is_leaderless()
            .then(|| leaf_start(group.table, leaf_of(group.table, picked)));
        let at = match self.may_split_collections(group.table) {
            _ if leaf.is_some() => leaf.as_deref()?,
            true => picked,
            false => collection_start(picked),
        };
        (&group.start[..] < at && at < &group.end[..]).then(|| Bytes::copy_from_slice(at))
    }
}

/// Whether a group at this range version has applied the pending split in its record.
fn is_split(group: &GroupRecord, range_version: u64) -> bool {
    group
        .valid_split()
        .is_some_and(|split| range_version == split.range_version + 1)
}

impl Edit<'_> {
    pub(super) fn begin_split(&mut self, request: &BeginSplit) -> Result<u64> {
        let Some(group) = self
            .state
            .groups
            .get(&request.group)
            .filter(|g| g.table > 0)
        else {
            return reject(
                MetaRejection::NotFound,
                format!("partition {} does not exist", request.group),
            );
        };
        if request.range_version > 0
            && (request.range_version, request.member_version)
                != (group.range_version, group.member_version)
        {
            return reject(
                MetaRejection::Stale,
                format!(
                    "partition {} has changed since the split was planned: retry the split",
                    group.id
                ),
            );
        }
        if let Some(split) = &group.split {
            if split.at == request.at {
                return Ok(split.child);
            }
            return reject(
                MetaRejection::InUse,
                format!(
                    "partition {} is being split: retry when that split has finished",
                    group.id
                ),
            );
        }
        let Some(at) = self.state.split_point(group, &request.at) else {
            return reject(
                MetaRejection::Invalid,
                format!(
                    "partition {} cannot be split at this key because one side would have no rows: choose another key (a table with local indexes is split only between partition keys)",
                    group.id
                ),
            );
        };
        let table = self.state.table_of_keyspace(group.table);
        let is_live = |state| matches!(state, TableState::Active | TableState::Updating);
        if !table.is_some_and(|table| is_live(table.state()) || table.is_being_restored()) {
            return reject(
                MetaRejection::InUse,
                format!(
                    "the table of partition {} is being created or deleted: only an active table can be split",
                    group.id
                ),
            );
        }
        if self.state.groups.ids_of(group.table).count() >= PARTITIONS_MAX {
            return reject(
                MetaRejection::Limit,
                format!("a table has at most {PARTITIONS_MAX} partitions"),
            );
        }
        let nodes: BTreeSet<u64> = group.members.iter().map(|m| m.node).collect();
        let is_moving = group.is_leaderless() && !group.target.is_empty();
        if nodes.len() != group.members.len() || is_moving {
            return reject(
                MetaRejection::InUse,
                format!(
                    "the replicas of partition {} are being changed: retry when the change has finished",
                    group.id
                ),
            );
        }
        self.state.check_split(group)?;
        let mut group = group.clone();
        let mut cluster = self.state.cluster.clone();
        let child = child_id(cluster.next_group, request.child_reactor);
        cluster.next_group = child + 1;
        let members = group.members.iter().map(|member| {
            cluster.next_replica += 1;
            Member {
                replica: cluster.next_replica - 1,
                ..*member
            }
        });
        let members = members.collect();
        let position = match request.placement_token.len() {
            16 => request.placement_token.clone(),
            // A leader on an older build sets no token. All builds derive the same one here.
            _ => default_placement_token(group.table, &at),
        };
        group.split = Some(Split {
            at,
            child,
            members,
            placement_token: position,
            range_version: group.range_version,
            member_version: group.member_version,
        });
        self.set(Record::Cluster(cluster));
        if group.is_leaderless() {
            // There is no log that would have to apply the split first.
            self.divide(group)
        } else {
            self.set(Record::Group(group))
        }
        Ok(child)
    }

    /// Splits a group's record if a report from the group or its child shows that the split was
    /// applied.
    pub(super) fn complete_split(&mut self, report: &GroupReport) {
        let parent = match self.state.groups.get(&report.group) {
            Some(group) => Some(group),
            None => self.state.parent_of(report.group),
        };
        if let Some(parent) = parent.filter(|parent| is_split(parent, report.range_version)) {
            self.divide(parent.clone());
        }
    }

    /// Replaces a group's record with the two that its pending split describes.
    fn divide(&mut self, mut parent: GroupRecord) {
        let Some(split) = parent.split.take() else {
            return;
        };
        let child = GroupRecord {
            id: split.child,
            table: parent.table,
            start: split.at.clone(),
            end: std::mem::replace(&mut parent.end, split.at),
            range_version: split.range_version + 1,
            member_version: split.member_version,
            members: split.members,
            placement_token: split.placement_token,
            root: parent.root,
            ..Default::default()
        };
        parent.range_version = child.range_version;
        self.set(Record::Group(parent));
        self.set(Record::Group(child));
    }
}

/// Returns the first group ID from `next` on that maps to the `wanted` reactor, or `next` if there
/// is no such reactor. The IDs in between are never used.
fn child_id(next: u64, wanted: Option<ChildReactor>) -> u64 {
    let ChildReactor { reactor, reactors } = wanted.unwrap_or_default();
    let mut ids = next..next + u64::from(reactors.min(REACTORS_MAX));
    ids.find(|id| id % u64::from(reactors) == u64::from(reactor))
        .unwrap_or(next)
}

/// Returns the default placement token of a partition that starts at row `at`.
fn default_placement_token(table: u64, at: &[u8]) -> Bytes {
    let mut token = [0; 16];
    for (digit, byte) in token.iter_mut().zip(at.iter().skip(8)) {
        *digit = *byte;
    }
    let position = initial_placement_token(Token(u128::from_be_bytes(token)), table);
    Bytes::copy_from_slice(&position.0.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key};

    use super::*;
    use crate::ids::RequestId;
    use crate::meta::records::{Role, Table};
    use crate::meta::wire::{ApplyReports, Change, MetaRequest};

    fn state() -> MetaState {
        let mut state = MetaState::default();
        state.cluster.revision = 1;
        state.cluster.next_group = 8;
        state.cluster.next_replica = 20;
        let table = Table {
            id: 1,
            state: TableState::Active as i32,
            ..Default::default()
        };
        state.tables.insert(1, table);
        let members = (1..=3)
            .map(|node| Member {
                node,
                replica: 10 + node,
                role: Role::Voter as i32,
            })
            .collect();
        let group = GroupRecord {
            id: 7,
            table: 1,
            start: super::super::state::table_start(1),
            end: super::super::state::table_end(1),
            range_version: 1,
            member_version: 4,
            members,
            ..Default::default()
        };
        state.groups.insert(7, group);
        state
    }

    fn apply(state: &mut MetaState, change: Change) -> super::super::wire::Outcome {
        let id = RequestId {
            origin: 1,
            number: state.revision() + 100,
        };
        let request = MetaRequest {
            id,
            change: Some(change),
            ..Default::default()
        };
        state.apply(&request).0
    }

    fn row(name: &str) -> Bytes {
        let key = partition_key(&[Part::S(name)]);
        row_key(1, 1 << 127, &key, ITEM_INDEX, b"sort").into()
    }

    fn begin(at: Bytes) -> Change {
        Change::BeginSplit(BeginSplit {
            group: 7,
            at,
            ..Default::default()
        })
    }

    #[test]
    fn child_gets_an_id_of_the_requested_reactor() {
        let child = |reactor, reactors| {
            let mut state = state();
            let split = BeginSplit {
                group: 7,
                at: row("m"),
                child_reactor: Some(ChildReactor { reactor, reactors }),
                ..Default::default()
            };
            let id = apply(&mut state, Change::BeginSplit(split)).value;
            assert_eq!(state.cluster.next_group, id + 1);
            id
        };
        for reactor in 0..5 {
            let id = child(reactor, 5);
            assert!((8..13).contains(&id), "{id}");
            assert_eq!(crate::wire::reactor_of(GroupId(id), 5), reactor);
        }
        let invalid = [child(0, 0), child(5, 5), child(1 << 30, u32::MAX)];
        assert_eq!(invalid, [8; 3]);
    }

    fn report(group: u64, range_version: u64, member_version: u64) -> GroupReport {
        GroupReport {
            group,
            range_version,
            member_version,
            members: vec![Member {
                node: 9,
                replica: 99,
                role: Role::Voter as i32,
            }],
            ..Default::default()
        }
    }

    fn apply_report(state: &mut MetaState, report: GroupReport) {
        let groups = vec![report];
        apply(state, Change::ApplyReports(ApplyReports { groups }));
    }

    #[test]
    fn begin_split_allocates_replicas_and_is_idempotent() {
        let mut state = state();
        let outcome = apply(&mut state, begin(row("m")));
        assert_eq!(outcome.value, 8);
        let split = state.groups[&7].split.clone().unwrap();
        let nodes: Vec<u64> = split.members.iter().map(|m| m.node).collect();
        assert_eq!(nodes, [1, 2, 3]);
        assert_eq!((split.range_version, split.member_version), (1, 4));
        assert_eq!(
            apply(&mut state, begin(row("m"))).value,
            8,
            "the command is idempotent"
        );
        assert_eq!(
            apply(&mut state, begin(row("n"))).rejection(),
            MetaRejection::InUse
        );
        assert!(!state.groups.contains_key(&8), "the split is only pending");
    }

    #[test]
    fn finds_the_group_of_a_pending_replica() {
        let mut state = state();
        let outcome = apply(&mut state, begin(row("m")));
        let group = state.groups.get_mut(&7).unwrap();
        group.target = vec![Member {
            node: 4,
            replica: 14,
            role: Role::Voter as i32,
        }];
        let child_replica = group.split.as_ref().unwrap().members[0].replica;
        let found =
            [13, 14, child_replica, 99].map(|replica| state.group_of_replica(ReplicaId(replica)));
        let child = Some(GroupId(outcome.value));
        assert_eq!(found, [Some(GroupId(7)), Some(GroupId(7)), child, None]);
    }

    #[test]
    fn splits_within_a_collection_get_distinct_tokens() {
        let key = partition_key(&[Part::S("m")]);
        let position = |sort: &[u8]| {
            let at = row_key(1, 1 << 127, &key, ITEM_INDEX, sort).into();
            let Change::BeginSplit(split) = begin(at) else {
                panic!("expected a split");
            };
            let mut state = state();
            apply(
                &mut state,
                Change::BeginSplit(split.with_default_placement()),
            );
            state.groups[&7].split.clone().unwrap().placement_token
        };
        assert_ne!(position(b"1"), position(b"2"));
        let chosen = BeginSplit {
            placement_token: Bytes::from_static(&[7; 16]),
            ..Default::default()
        };
        assert_eq!(chosen.clone().with_default_placement(), chosen);
    }

    #[test]
    fn report_from_parent_or_child_completes_a_split() {
        for reporter in [7, 8] {
            let mut state = state();
            apply(&mut state, begin(row("m")));
            assert!(state.is_newer_report(&report(reporter, 2, 4)));
            apply_report(&mut state, report(reporter, 2, 4));
            let (parent, child) = (&state.groups[&7], &state.groups[&8]);
            assert_eq!(
                (parent.end.clone(), child.start.clone()),
                (row("m"), row("m"))
            );
            assert_eq!((parent.range_version, child.range_version), (2, 2));
            assert!(parent.split.is_none());
            assert_eq!(
                child.members.len(),
                3,
                "the members of an older report are ignored"
            );
        }
    }

    #[test]
    fn epoch_change_invalidates_a_pending_split() {
        let mut state = state();
        apply(&mut state, begin(row("m")));
        apply_report(&mut state, report(7, 1, 5));
        assert!(state.groups[&7].split.is_none());
        apply_report(&mut state, report(8, 2, 4));
        assert!(!state.groups.contains_key(&8));
        let stale = Change::BeginSplit(BeginSplit {
            group: 7,
            at: row("m"),
            range_version: 1,
            member_version: 4,
            ..Default::default()
        });
        assert_eq!(apply(&mut state, stale).rejection(), MetaRejection::Stale);
    }

    #[test]
    fn local_indexes_keep_collections_whole() {
        let mut state = state();
        let group = state.groups[&7].clone();
        assert_eq!(state.split_point(&group, &row("m")), Some(row("m")));
        let local = super::super::records::Index {
            local: true,
            ..Default::default()
        };
        state.tables.get_mut(&1).unwrap().indexes.push(local);
        let cut = state.split_point(&group, &row("m")).unwrap();
        assert!(cut < row("m") && row("m").starts_with(&cut));
        assert_eq!(state.split_point(&group, &group.start), None);
        assert_eq!(state.split_point(&group, b"zzz"), None);
    }
}
