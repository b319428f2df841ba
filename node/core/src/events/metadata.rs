//! Derives events from changes to the metadata, by comparing the records before and after a
//! command.
//!
//! Every metadata replica applies every command, and applies it again after a restart. Only the
//! leader that proposed a command reports it, so each change is reported at most once.

use std::collections::BTreeMap;

use super::backup::{archive_events, job_event, timeline_event};
use super::scrub::scrub_events;
use super::{Event, Kind, Reason, TableName};
use crate::ids::GroupId;
use crate::meta::MetaState;
use crate::meta::records::{
    GroupRecord, Index, Key, Node, NodeState, Role, TRANSACTIONS_ACCOUNT, Table, TableState,
};
use crate::meta::regions::MemberState;
use crate::meta::wire::Row;

/// A requested transfer is forgotten if no new leader has reported within this time, in µs.
const TRANSFER_TIMEOUT_US: u64 = 10_000_000;

/// A leader transfer that the scheduler has requested.
#[derive(Debug)]
struct Transfer {
    /// The term of the old leader.
    term: u64,
    from: u64,
    to: u64,
    reason: Reason,
    at_us: u64,
}

/// The events of a metadata replica, and the reasons for changes that are still in progress.
#[derive(Debug, Default)]
pub struct MetadataEvents {
    /// The events that the reactor has not emitted yet.
    pub pending: Vec<Event>,
    /// The reasons for pending splits, by parent. Followers keep them too, in case they become the
    /// leader.
    splits: BTreeMap<u64, Reason>,
    transfers: BTreeMap<u64, Transfer>,
}

impl MetadataEvents {
    /// Records why the split of `group` has begun.
    pub fn on_split_begun(&mut self, state: &MetaState, group: u64, reason: Reason) {
        let is_splitting = |id: &u64| state.groups.get(id).is_some_and(|g| g.split.is_some());
        self.splits.retain(|id, _| is_splitting(id));
        self.splits.insert(group, reason);
    }

    /// Records that the leader of `term`, on node `from`, was asked to transfer to node `to`.
    pub fn on_transfer_requested(
        &mut self,
        group: GroupId,
        term: u64,
        from: u64,
        to: u64,
        reason: Reason,
        at_us: u64,
    ) {
        let transfer = Transfer {
            term,
            from,
            to,
            reason,
            at_us,
        };
        self.transfers.insert(group.0, transfer);
    }

    /// Reports the requested transfers that have completed. `leader_of` returns the node and the
    /// term of a group's leader, according to its last report.
    pub fn confirm_transfers(
        &mut self,
        state: &MetaState,
        leader_of: impl Fn(u64) -> Option<(u64, u64)>,
        now_us: u64,
    ) {
        self.transfers.retain(|id, transfer| {
            let term = transfer.term + 1;
            let is_complete = leader_of(*id) == Some((transfer.to, term));
            if let Some(group) = state.groups.get(id).filter(|_| is_complete) {
                self.pending.push(Event {
                    term: Some(term),
                    ..partition_event(Kind::LeaderTransferred, transfer.reason, state, group)
                        .with_node(state, transfer.to)
                        .with_previous_node(state, Some(transfer.from))
                });
            }
            !is_complete && now_us < transfer.at_us + TRANSFER_TIMEOUT_US
        });
    }

    /// Reports the changes that one command made to `rows`. `is_automatic` means that the metadata
    /// leader itself decided on the command.
    pub fn on_applied(
        &mut self,
        before: &MetaState,
        after: &MetaState,
        rows: &[Row],
        is_automatic: bool,
    ) {
        let mut keys: Vec<Key> = rows.iter().filter_map(|r| Key::decode(&r.key)).collect();
        keys.sort_unstable();
        keys.dedup();
        self.pending.extend(timeline_event(before, after));
        self.pending.extend(scrub_events(before, after));
        for key in keys {
            let id = &key.id;
            if key == Key::table(key.id) {
                self.compare_tables(before.tables.get(id), after.tables.get(id));
                self.compare_replicas(before.tables.get(id), after.tables.get(id));
            } else if key == Key::node(key.id)
                && let (Some(old), Some(new)) = (before.nodes.get(id), after.nodes.get(id))
                && let Some((kind, reason)) = node_change(after, old, new, is_automatic)
            {
                let event = Event::new(kind, reason).with_node(after, key.id);
                self.pending.push(event);
            } else if key == Key::group(key.id)
                && let (Some(old), Some(new)) = (before.groups.get(id), after.groups.get(id))
            {
                self.compare_groups(after, old, new);
            } else if key == Key::job(key.id) {
                self.pending
                    .extend(job_event(before.jobs.get(id), after.jobs.get(id)));
            } else if key == Key::archive(key.id)
                && let (Some(old), Some(new)) = (before.archives.get(id), after.archives.get(id))
            {
                self.pending.extend(archive_events(after, old, new));
            }
        }
    }

    fn compare_tables(&mut self, old: Option<&Table>, new: Option<&Table>) {
        let exists =
            |table: &&Table| is_live(table.state()) && table.account != TRANSACTIONS_ACCOUNT;
        let mut report = |kind, reason, table: &Table, index: Option<&Index>| {
            self.pending.push(Event {
                table: Some(TableName::of(table, index)),
                ..Event::new(kind, reason)
            });
        };
        let (old, new) = match (old.filter(exists), new.filter(exists)) {
            (None, None) => return,
            (None, Some(new)) => return report(Kind::TableCreated, Reason::Requested, new, None),
            (Some(old), None) => return report(Kind::TableDeleted, Reason::Requested, old, None),
            (Some(old), Some(new)) => (old, new),
        };
        for index in new.indexes.iter().filter(|index| index.is_building()) {
            if live_index(old, &index.name).is_none() {
                report(Kind::IndexBuildStarted, Reason::Requested, new, Some(index));
            }
        }
        for index in old.indexes.iter().filter(|index| is_live(index.state())) {
            let now = live_index(new, &index.name);
            if index.is_building() && !now.is_some_and(Index::is_building) {
                let reason = now.map_or(Reason::Cancelled, |_| Reason::Completed);
                report(Kind::IndexBuildFinished, reason, new, Some(index));
            }
            if now.is_none() {
                report(Kind::IndexDeleted, Reason::Requested, new, Some(index));
            }
        }
    }

    fn compare_replicas(&mut self, old: Option<&Table>, new: Option<&Table>) {
        let Some((table, global)) = new.and_then(|t| Some((t, t.live_global()?))) else {
            return;
        };
        let old = old.and_then(Table::live_global);
        for member in &global.members {
            let before = old.and_then(|old| old.find(member.id)).map(|m| m.state());
            let (kind, reason) = match (before, member.state()) {
                (None, MemberState::Joining) => (Kind::TableReplicaAdded, Reason::Requested),
                (Some(MemberState::Joining), MemberState::Active) => {
                    (Kind::TableReplicaAdded, Reason::Completed)
                }
                (
                    Some(MemberState::Disassociating | MemberState::Deleting),
                    MemberState::Removed,
                ) => (Kind::TableReplicaRemoved, Reason::Requested),
                (Some(MemberState::Joining | MemberState::Active), MemberState::Removed) => {
                    (Kind::TableReplicaRemoved, Reason::MembershipChange)
                }
                _ => continue,
            };
            self.pending.push(Event {
                table: Some(TableName::of(table, None)),
                region: Some(member.region.clone()),
                ..Event::new(kind, reason)
            });
        }
    }

    fn compare_groups(&mut self, state: &MetaState, old: &GroupRecord, new: &GroupRecord) {
        if new.range_version > old.range_version
            && let Some(child) = split_child(state, old, new)
        {
            let reason = self.splits.remove(&old.id).unwrap_or(Reason::Unknown);
            self.pending.push(Event {
                new_partition: Some(GroupId(child)),
                ..partition_event(Kind::PartitionSplit, reason, state, new)
            });
        }
        let (had, has) = (voters(old), voters(new));
        // A new replica votes for a moment before the replica that it replaces stops voting.
        let stays = |node: u64| {
            if old.target.is_empty() {
                has.contains(&node)
            } else {
                old.target.iter().any(|member| member.node == node)
            }
        };
        let replaced = had.iter().copied().find(|node| !stays(*node));
        for &node in has.iter().filter(|node| !had.contains(node)) {
            let reason = replaced.map_or(Reason::UnderReplicated, |node| {
                removal_reason(state, new, node)
            });
            let event = partition_event(Kind::ReplicaAdded, reason, state, new);
            let event = event.with_node(state, node);
            self.pending.push(event.with_previous_node(state, replaced));
        }
        for &node in had.iter().filter(|node| !has.contains(node)) {
            let reason = removal_reason(state, new, node);
            let event = partition_event(Kind::ReplicaRemoved, reason, state, new);
            self.pending.push(event.with_node(state, node));
        }
    }
}

/// Returns the partition that a split of `old` has created. A leaderless split is never pending.
fn split_child(state: &MetaState, old: &GroupRecord, new: &GroupRecord) -> Option<u64> {
    if !new.is_leaderless() {
        return old.split.as_ref().map(|split| split.child);
    }
    let child = state.groups_of(new.table).find(|it| it.start == new.end)?;
    Some(child.id)
}

fn partition_event(kind: Kind, reason: Reason, state: &MetaState, group: &GroupRecord) -> Event {
    Event::new(kind, reason).with_partition(state, group.group(), group.table)
}

fn is_live(state: TableState) -> bool {
    !matches!(state, TableState::Deleting | TableState::Deleted)
}

fn live_index<'a>(table: &'a Table, name: &str) -> Option<&'a Index> {
    let mut indexes = table.indexes.iter();
    indexes.find(|index| index.name == name && is_live(index.state()))
}

/// Returns the nodes of a group's voters.
fn voters(group: &GroupRecord) -> Vec<u64> {
    let voters = group.members.iter().filter(|m| m.role() == Role::Voter);
    voters.map(|member| member.node).collect()
}

/// Returns why a group's replica leaves `node`.
fn removal_reason(state: &MetaState, group: &GroupRecord, node: u64) -> Reason {
    let Some(node) = state.nodes.get(&node) else {
        return Reason::NodeFailed;
    };
    match node.state() {
        _ if node.failed => Reason::NodeFailed,
        NodeState::Draining | NodeState::Removed => Reason::NodeDraining,
        // Partitions wait for a node that is down until it is marked failed.
        NodeState::Down if group.group() == GroupId::META => Reason::NodeDown,
        NodeState::Joining | NodeState::Up | NodeState::Down => Reason::Rebalance,
    }
}

fn node_change(
    state: &MetaState,
    old: &Node,
    new: &Node,
    is_automatic: bool,
) -> Option<(Kind, Reason)> {
    let became = |state| old.state() != state && new.state() == state;
    let lock = state.cluster.restart_lock(new.id);
    let is_restarting = lock.is_some_and(|lock| lock.incarnation == new.incarnation);
    let has_failed = new.failed && !old.failed;
    let has_started = new.incarnation > old.incarnation;
    Some(match (old.down_since_ms > 0, new.down_since_ms > 0) {
        _ if became(NodeState::Removed) => (Kind::NodeRemoved, Reason::Requested),
        _ if has_failed && is_automatic => (Kind::NodeFailed, Reason::RepairDelayExpired),
        _ if has_failed => (Kind::NodeFailed, Reason::Requested),
        _ if became(NodeState::Draining) => (Kind::NodeDraining, Reason::Requested),
        _ if has_started && old.incarnation == 0 => (Kind::NodeUp, Reason::Joined),
        _ if has_started => (Kind::NodeUp, Reason::Restart),
        (true, false) => (Kind::NodeUp, Reason::Reachable),
        (false, true) if is_restarting => (Kind::NodeDown, Reason::Restart),
        (false, true) => (Kind::NodeDown, Reason::Unreachable),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::Member;
    use crate::scheduler::fixtures::{cluster, with_partitions};

    /// Takes the pending events, as their kind, reason and node.
    fn take(events: &mut MetadataEvents) -> Vec<(Kind, Reason, Option<u64>)> {
        let events = events.pending.drain(..);
        events
            .map(|event| (event.kind, event.reason, event.node.map(|node| node.id)))
            .collect()
    }

    #[test]
    fn both_halves_of_a_move_have_the_reason_of_the_old_node() {
        let mut state = cluster(4);
        state.nodes.get_mut(&3).unwrap().failed = true;
        let members = |nodes: &[u64]| {
            let member = |&node: &u64| Member {
                node,
                ..Default::default()
            };
            nodes.iter().map(member).collect()
        };
        let group = |voters: &[u64]| GroupRecord {
            id: 2,
            members: members(voters),
            target: members(&[1, 2, 4]),
            ..Default::default()
        };
        let mut events = MetadataEvents::default();
        events.compare_groups(&state, &group(&[1, 2, 3]), &group(&[1, 2, 3, 4]));
        events.compare_groups(&state, &group(&[1, 2, 3, 4]), &group(&[1, 2, 4]));
        let expected = [
            (Kind::ReplicaAdded, Reason::NodeFailed, Some(4)),
            (Kind::ReplicaRemoved, Reason::NodeFailed, Some(3)),
        ];
        assert_eq!(take(&mut events), expected);
    }

    #[test]
    fn reports_the_start_and_end_of_an_index_build() {
        let table = |states: &[TableState]| {
            let index = |state: &TableState| Index {
                state: *state as i32,
                backfilling: *state == TableState::Creating,
                ..Default::default()
            };
            Table {
                indexes: states.iter().map(index).collect(),
                ..Default::default()
            }
        };
        let changes = |old: &[TableState], new: &[TableState]| {
            let mut events = MetadataEvents::default();
            events.compare_tables(Some(&table(old)), Some(&table(new)));
            take(&mut events)
        };
        let building = [TableState::Creating];
        let started = (Kind::IndexBuildStarted, Reason::Requested, None);
        let finished = |reason| (Kind::IndexBuildFinished, reason, None);
        let deleted = (Kind::IndexDeleted, Reason::Requested, None);
        assert_eq!(changes(&[], &building), [started]);
        assert_eq!(changes(&building, &building), []);
        let completed = changes(&building, &[TableState::Active]);
        assert_eq!(completed, [finished(Reason::Completed)]);
        let cancelled = changes(&building, &[TableState::Deleting]);
        assert_eq!(cancelled, [finished(Reason::Cancelled), deleted]);
        assert_eq!(changes(&[TableState::Deleting], &[]), []);
    }

    #[test]
    fn reports_a_requested_transfer_once_it_has_happened() {
        let state = with_partitions(cluster(3), 1);
        let group = state.groups.values().next_back().unwrap().group();
        let mut events = MetadataEvents::default();
        events.on_transfer_requested(group, 5, 1, 2, Reason::Load, 0);
        let mut confirm = |leader: (u64, u64)| {
            events.confirm_transfers(&state, |_| Some(leader), 1);
            take(&mut events)
        };
        assert_eq!(confirm((1, 5)), []);
        assert_eq!(confirm((3, 6)), [], "another replica was elected");
        let transferred = (Kind::LeaderTransferred, Reason::Load, Some(2));
        assert_eq!(confirm((2, 6)), [transferred]);
        assert_eq!(confirm((2, 6)), []);
    }
}
