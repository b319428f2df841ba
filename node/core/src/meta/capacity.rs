//! The limit on partition replicas per node.
//!
//! Every replica takes memory and heartbeats, even when it is idle. A node registers how many it
//! can hold, and the state machine rejects a new table, index or split that would exceed that
//! number. The check runs when the command is applied, so concurrent requests cannot pass it
//! together. Moves are not checked: repairs and drains must succeed on a full cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::records::{GroupRecord, Node, NodeState};
use super::state::{MetaState, Result, reject};
use super::wire::MetaRejection;

/// The memory that a node must have for each replica, in bytes. An idle replica uses a small part
/// of it. The rest of the node's memory is for caches, logs and requests.
const REPLICA_BYTES: u64 = 512 << 10;
/// The limit of a node with any amount of memory. Beyond it, heartbeats take too much CPU time.
const REPLICAS_MAX: u32 = 32_768;
/// Provisioned throughput gives a new table at most this many partitions per node. More would add
/// no throughput, and partitions split later by size and by load.
const INITIAL_PARTITIONS_PER_NODE: u64 = 8;
/// Provisioned throughput takes at most one in this many of the replicas that are still free.
const FREE_REPLICAS_DIVISOR: u64 = 8;

/// Returns the replica limit of a node that may use this many bytes of memory.
pub fn replicas_for_memory(bytes: u64) -> u32 {
    (bytes / REPLICA_BYTES).clamp(1, u64::from(REPLICAS_MAX)) as u32
}

/// Partition replicas by node id, including those that moves and splits are creating.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplicaCounts(BTreeMap<u64, u64>);

/// Returns the node of each replica that a group counts for.
fn counted_nodes(group: &GroupRecord) -> impl Iterator<Item = u64> {
    let is_member = |node| group.members.iter().any(|member| member.node == node);
    let incoming = group.target.iter().filter(move |new| !is_member(new.node));
    let children = group.split.iter().flat_map(|split| &split.members);
    let replicas = group.members.iter().chain(incoming).chain(children);
    replicas.filter(|_| group.table > 0).map(|it| it.node)
}

impl ReplicaCounts {
    /// Returns the counts, which the state updates with each record.
    pub fn of(state: &MetaState) -> ReplicaCounts {
        state.groups.replica_counts()
    }

    pub(super) fn count<'a>(groups: impl Iterator<Item = &'a GroupRecord>) -> ReplicaCounts {
        let mut counts = ReplicaCounts::default();
        groups.for_each(|group| counts.add(group));
        counts
    }

    pub(super) fn add(&mut self, group: &GroupRecord) {
        for node in counted_nodes(group) {
            *self.0.entry(node).or_default() += 1;
        }
    }

    /// Undoes [`Self::add`].
    pub(super) fn subtract(&mut self, group: &GroupRecord) {
        for node in counted_nodes(group) {
            if let Some(count) = self.0.remove(&node).filter(|count| *count > 1) {
                self.0.insert(node, count - 1);
            }
        }
    }

    fn on(&self, node: &Node) -> u64 {
        self.0.get(&node.id).copied().unwrap_or(0)
    }

    /// Whether a partition may split before it reaches the maximum size. The last fifth of a node's
    /// limit is kept for new tables and for splits that cannot wait.
    pub fn allows_early_split(&self, state: &MetaState, group: &GroupRecord) -> bool {
        let nodes = group.members.iter();
        let mut nodes = nodes.filter_map(|member| state.nodes.get(&member.node));
        nodes.all(|node| limit(node).is_none_or(|limit| self.on(node) < limit - limit / 5))
    }

    /// Returns the nodes of a partition that cannot hold one more replica.
    pub fn full_members<'a>(
        &'a self,
        state: &'a MetaState,
        group: &'a GroupRecord,
    ) -> impl Iterator<Item = &'a Node> {
        let nodes = group.members.iter();
        let nodes = nodes.filter_map(|member| state.nodes.get(&member.node));
        nodes.filter(|node| limit(node).is_some_and(|limit| self.on(node) >= limit))
    }
}

/// A node has no limit before its first start. A lost node is being replaced and blocks nothing.
fn limit(node: &Node) -> Option<u64> {
    (node.replicas_max > 0 && !node.failed).then_some(u64::from(node.replicas_max))
}

fn limit_exceeded<T>(node: &Node, replicas: u64) -> Result<T> {
    reject(
        MetaRejection::Limit,
        format!(
            "Node {} would hold {replicas} partition replicas, but its limit is {}. Add nodes, \
             give the nodes more memory, or delete unused tables and indexes.",
            node.name, node.replicas_max
        ),
    )
}

impl MetaState {
    /// Rejects the partitions with ids from `first_group` on, which the running command has added,
    /// if they put a node over its limit.
    pub(super) fn check_new_partitions(&self, first_group: u64) -> Result<()> {
        let new = self.groups.values().rev();
        let new = new.take_while(|group| group.id >= first_group);
        let nodes: BTreeSet<u64> = new
            .flat_map(|group| &group.members)
            .map(|member| member.node)
            .collect();
        let counts = ReplicaCounts::of(self);
        let mut nodes = nodes.iter().filter_map(|id| self.nodes.get(id));
        match nodes.find(|node| limit(node).is_some_and(|limit| counts.on(node) > limit)) {
            Some(node) => limit_exceeded(node, counts.on(node)),
            None => Ok(()),
        }
    }

    /// Rejects a split if one of the partition's nodes cannot hold the new replica.
    pub(super) fn check_split(&self, group: &GroupRecord) -> Result<()> {
        let counts = ReplicaCounts::of(self);
        match counts.full_members(self, group).next() {
            Some(node) => limit_exceeded(node, counts.on(node) + 1),
            None => Ok(()),
        }
    }

    /// Returns the most partitions that provisioned throughput may give a new table.
    pub(super) fn initial_partitions_max(&self) -> u64 {
        let counts = ReplicaCounts::of(self);
        let takes_data = |node: &&Node| {
            !node.tokens.is_empty()
                && !matches!(node.state(), NodeState::Draining | NodeState::Removed)
        };
        let nodes = self.nodes.values().filter(takes_data);
        let free = |node: &Node| {
            let limit = limit(node).unwrap_or(u64::from(REPLICAS_MAX));
            limit.saturating_sub(counts.on(node))
        };
        // The ring does not know the limits, so the fullest node decides.
        let least_free = nodes.clone().map(free).min().unwrap_or(0);
        let nodes = nodes.count() as u64;
        let replication_factor = u64::from(self.cluster.replication_factor.max(1));
        let by_memory = least_free * nodes / replication_factor / FREE_REPLICAS_DIVISOR;
        by_memory.min(nodes * INITIAL_PARTITIONS_PER_NODE)
    }

    /// The most partitions that a new global index takes over from its table: two per node.
    pub(super) fn index_partitions_max(&self) -> u64 {
        self.initial_partitions_max() * 2 / INITIAL_PARTITIONS_PER_NODE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::fixtures::{apply, attribute, named, single_node_cluster};
    use crate::meta::records::Index;
    use crate::meta::state::token_row;
    use crate::meta::wire::{
        BeginSplit, Change, CreateTable, GroupTarget, IndexChange, Register, SetTargets, TableName,
        UpdateTable,
    };

    fn cluster(replicas_max: u32) -> MetaState {
        let mut state = single_node_cluster();
        let register = Register {
            node: 1,
            incarnation: 1,
            replicas_max,
            ..Default::default()
        };
        apply(&mut state, Change::Register(register));
        state
    }

    fn table(name: &str) -> CreateTable {
        CreateTable {
            table: TableName {
                name: name.into(),
                ..named()
            },
            hash: attribute("pk"),
            ..Default::default()
        }
    }

    fn index() -> Index {
        Index {
            name: "i".into(),
            hash: vec![attribute("a")],
            ..Default::default()
        }
    }

    /// Creates an active table and returns its id.
    fn create(state: &mut MetaState, table: CreateTable) -> u64 {
        let outcome = apply(state, Change::CreateTable(table));
        assert_eq!(
            outcome.rejection(),
            MetaRejection::None,
            "{}",
            outcome.message
        );
        apply(state, Change::TableReady(outcome.value));
        outcome.value
    }

    fn split(state: &MetaState, table: u64) -> Change {
        Change::BeginSplit(BeginSplit {
            group: state.groups_of(table).next().unwrap().id,
            at: token_row(table, kv_ring::Token(7)),
            ..Default::default()
        })
    }

    fn assert_rejected(state: &mut MetaState, change: Change) {
        let before = state.clone();
        let outcome = apply(state, change);
        assert_eq!(outcome.rejection(), MetaRejection::Limit);
        assert!(outcome.message.contains("Add nodes"), "{}", outcome.message);
        assert_eq!(*state, before);
    }

    #[test]
    fn limit_scales_with_memory() {
        let limits = [0, 512 << 20, 4 << 30, u64::MAX].map(replicas_for_memory);
        assert_eq!(limits, [1, 1024, 8192, REPLICAS_MAX]);
    }

    #[test]
    fn tables_indexes_and_splits_stop_at_the_limit() {
        let mut state = cluster(2);
        let id = create(&mut state, table("t"));
        let indexed = CreateTable {
            indexes: vec![index()],
            ..table("u")
        };
        assert_rejected(&mut state, Change::CreateTable(indexed));
        let other = create(&mut state, table("u"));
        assert_rejected(&mut state, Change::CreateTable(table("v")));
        let add_index = UpdateTable {
            table: named(),
            index: Some(IndexChange {
                create: Some(index()),
                ..Default::default()
            }),
            ..Default::default()
        };
        assert_rejected(&mut state, Change::UpdateTable(add_index));
        let split = split(&state, id);
        assert_rejected(&mut state, split.clone());

        apply(&mut state, Change::DeleteTable(table("u").table));
        apply(&mut state, Change::DropTable(other));
        assert_eq!(apply(&mut state, split).rejection(), MetaRejection::None);
        // The split has not finished, but its replica counts already.
        assert_rejected(&mut state, Change::CreateTable(table("v")));
    }

    #[test]
    fn moves_and_the_transaction_table_ignore_the_limit() {
        let mut state = cluster(1);
        create(&mut state, table("t"));
        create(&mut state, crate::transactions::create_table("u".into(), 1));

        let elsewhere = GroupRecord {
            id: 99,
            table: 9,
            ..Default::default()
        };
        state.groups.insert(99, elsewhere);
        let target = GroupTarget {
            group: 99,
            nodes: vec![1],
            member_version: 0,
        };
        apply(
            &mut state,
            Change::SetTargets(SetTargets {
                targets: vec![target],
            }),
        );
        assert_eq!(state.groups[&99].target.len(), 1);
    }

    #[test]
    fn high_throughput_uses_a_fraction_of_the_limit() {
        for (replicas_max, partitions) in [(10_000, 8), (32, 4), (1, 1)] {
            let mut state = cluster(replicas_max);
            let huge = CreateTable {
                write_units: 5_000_000,
                ..table("t")
            };
            let id = create(&mut state, huge);
            assert_eq!(state.groups_of(id).count(), partitions);
        }
    }

    #[test]
    fn early_splits_leave_a_fifth_of_the_limit_free() {
        let allows = |replicas_max| {
            let mut state = cluster(replicas_max);
            let id = create(&mut state, table("t"));
            let group = state.groups_of(id).next().expect("a partition");
            let counts = ReplicaCounts::of(&state);
            (
                counts.allows_early_split(&state, group),
                state.groups_of(id).count() as u32,
            )
        };
        let (is_allowed, partitions) = allows(1000);
        assert!(is_allowed && !allows(partitions + partitions / 4).0);
    }
}
