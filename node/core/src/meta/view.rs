//! An immutable snapshot of the metadata at one revision, indexed for routing. All threads of a
//! node share it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::records::{GroupRecord, Index, Node, NodeState, TableState};
use super::state::MetaState;
use crate::ids::{GroupId, NodeId};
use crate::lease_read::ReadDelegate;
use crate::version::Feature;

/// The routing information of a partition.
#[derive(Clone, Debug)]
pub struct Route {
    pub group: Arc<GroupRecord>,
    pub read_delegate: Arc<ReadDelegate>,
}

/// The metadata at one revision.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub state: Arc<MetaState>,
    /// The routes, keyed by the first row of each partition.
    routes: Arc<BTreeMap<Bytes, Route>>,
    read_delegates: Arc<BTreeMap<GroupId, Arc<ReadDelegate>>>,
    /// The node of the last known metadata leader.
    pub meta_leader: Option<NodeId>,
    /// The groups with a pending move.
    pub moving: Vec<GroupId>,
    /// The partitions with a pending split.
    pub splitting: Vec<GroupId>,
    /// The tables that are being created or updated, or that have an index backfill in progress.
    pub pending_tables: Vec<u64>,
    /// The partitions of leaderless tables.
    pub leaderless: Arc<Vec<Arc<GroupRecord>>>,
}

impl View {
    /// Returns the view of a new state. Partitions that exist in this view keep their read
    /// delegates.
    pub fn next(&self, state: MetaState, meta_leader: Option<NodeId>) -> View {
        let pending_tables = state.tables.values().filter(|table| {
            matches!(table.state(), TableState::Creating | TableState::Updating)
                || table.indexes.iter().any(Index::is_in_backfill_phase)
        });
        let pending_tables = pending_tables.filter(|table| !table.is_loading());
        let pending_tables = pending_tables.map(|table| table.id).collect();
        let mut next = View {
            pending_tables,
            state: Arc::new(state),
            meta_leader,
            ..self.clone()
        };
        if !next.state.groups.ptr_eq(&self.state.groups) {
            next.index_groups();
        }
        next
    }

    fn index_groups(&mut self) {
        let groups = || self.state.groups.shared_values();
        let routes = groups().map(|group| Route {
            group: group.clone(),
            read_delegate: self
                .read_delegate(group.group())
                .cloned()
                .unwrap_or_default(),
        });
        let routes: Vec<Route> = routes.collect();
        let read_delegates = routes.iter();
        let read_delegates =
            read_delegates.map(|route| (route.group.group(), route.read_delegate.clone()));
        self.read_delegates = Arc::new(read_delegates.collect());
        let partitions = routes.into_iter().filter(|route| route.group.table > 0);
        let partitions = partitions.map(|route| (route.group.start.clone(), route));
        self.routes = Arc::new(partitions.collect());
        let moving = groups().filter(|group| !group.target.is_empty());
        self.moving = moving.map(|group| group.group()).collect();
        let splitting = groups().filter(|group| group.split.is_some());
        self.splitting = splitting.map(|group| group.group()).collect();
        let leaderless = groups().filter(|group| group.is_leaderless());
        self.leaderless = Arc::new(leaderless.cloned().collect());
    }

    /// Returns the same view with another metadata leader.
    pub fn with_meta_leader(&self, meta_leader: Option<NodeId>) -> View {
        View {
            meta_leader,
            ..self.clone()
        }
    }

    pub fn revision(&self) -> u64 {
        self.state.revision()
    }

    /// See [`MetaState::may_write`].
    pub fn may_write(&self, feature: Feature) -> bool {
        self.state.may_write(feature)
    }

    /// Returns the partition that holds a row.
    pub fn route(&self, row: &[u8]) -> Option<&Route> {
        let (_, route) = self
            .routes
            .range::<[u8], _>((std::ops::Bound::Unbounded, std::ops::Bound::Included(row)))
            .next_back()?;
        (row < &route.group.end[..]).then_some(route)
    }

    /// Returns the partition that holds the last row before `end`.
    pub fn route_before(&self, end: &[u8]) -> Option<&Route> {
        let (_, route) = self
            .routes
            .range::<[u8], _>((std::ops::Bound::Unbounded, std::ops::Bound::Excluded(end)))
            .next_back()?;
        (end <= &route.group.end[..]).then_some(route)
    }

    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.routes.values()
    }

    pub fn read_delegate(&self, group: GroupId) -> Option<&Arc<ReadDelegate>> {
        self.read_delegates.get(&group)
    }

    pub fn group(&self, group: GroupId) -> Option<&GroupRecord> {
        self.state.groups.get(&group.0)
    }

    pub fn node(&self, node: NodeId) -> Option<&Node> {
        self.state.nodes.get(&node.0)
    }

    /// Returns a node's `host:port` on a network (`peer`, `dynamo` or `kv`).
    pub fn address(&self, node: NodeId, network: &str) -> Option<&str> {
        self.node(node)?
            .addresses
            .iter()
            .find(|a| a.network == network)
            .map(|a| a.address.as_str())
    }

    /// Returns the nodes of the metadata group's members.
    pub fn meta_voters(&self) -> Vec<NodeId> {
        self.group(GroupId::META)
            .map(|g| g.members.iter().map(|m| NodeId(m.node)).collect())
            .unwrap_or_default()
    }

    /// Returns the nodes that may lead the metadata group. They include the target replicas,
    /// because the group's membership may be ahead of its record.
    pub fn meta_replicas(&self) -> BTreeSet<NodeId> {
        let group = self.group(GroupId::META);
        let members = group
            .into_iter()
            .flat_map(|g| g.members.iter().chain(&g.target));
        members
            .map(|m| NodeId(m.node))
            .chain(self.meta_leader)
            .collect()
    }

    pub fn is_removed(&self, node: NodeId) -> bool {
        self.node(node)
            .is_some_and(|n| n.state() == NodeState::Removed)
    }
}
