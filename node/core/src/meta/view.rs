//! An immutable picture of the metadata at one revision, indexed for routing. Shared by all threads of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::records::{Group, Index, Node, NodeState, TableState};
use super::state::MetaState;
use crate::ids::{GroupId, NodeId};
use crate::ticket::Ticket;
use crate::version::Feature;

/// A partition as routing sees it.
#[derive(Clone, Debug)]
pub struct Route {
    pub group: Arc<Group>,
    pub ticket: Arc<Ticket>,
}

/// Metadata at one revision.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub state: Arc<MetaState>,
    /// By first row.
    routes: Arc<BTreeMap<Bytes, Route>>,
    tickets: Arc<BTreeMap<GroupId, Arc<Ticket>>>,
    /// Node that leads the metadata group as far as known.
    pub meta_leader: Option<NodeId>,
    /// Groups whose replicas are to live elsewhere, and partitions that are to be split.
    pub moving: Vec<GroupId>,
    pub splitting: Vec<GroupId>,
    /// Tables that are being made, or something of them.
    pub making: Vec<u64>,
}

impl View {
    /// The view of a state; tickets of partitions that the last view had stay the same.
    pub fn next(&self, state: MetaState, meta_leader: Option<NodeId>) -> View {
        let making = state.tables.values().filter(|table| {
            matches!(table.state(), TableState::Creating | TableState::Updating)
                || table.indexes.iter().any(Index::fills_aside)
        });
        let making = making.map(|table| table.id).collect();
        let mut next = View {
            making,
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
            ticket: self.ticket(group.group()).cloned().unwrap_or_default(),
        });
        let routes: Vec<Route> = routes.collect();
        let tickets = routes.iter();
        let tickets = tickets.map(|route| (route.group.group(), route.ticket.clone()));
        self.tickets = Arc::new(tickets.collect());
        let partitions = routes.into_iter().filter(|route| route.group.table > 0);
        let partitions = partitions.map(|route| (route.group.start.clone(), route));
        self.routes = Arc::new(partitions.collect());
        let moving = groups().filter(|group| !group.target.is_empty());
        self.moving = moving.map(|group| group.group()).collect();
        let splitting = groups().filter(|group| group.split.is_some());
        self.splitting = splitting.map(|group| group.group()).collect();
    }

    /// The same under another leader of the metadata group.
    pub fn led_by(&self, meta_leader: Option<NodeId>) -> View {
        View {
            meta_leader,
            ..self.clone()
        }
    }

    pub fn revision(&self) -> u64 {
        self.state.revision()
    }

    /// As [`MetaState::may_write`].
    pub fn may_write(&self, feature: Feature) -> bool {
        self.state.may_write(feature)
    }

    /// The partition that holds a row.
    pub fn route(&self, row: &[u8]) -> Option<&Route> {
        let (_, route) = self
            .routes
            .range::<[u8], _>((std::ops::Bound::Unbounded, std::ops::Bound::Included(row)))
            .next_back()?;
        (row < &route.group.end[..]).then_some(route)
    }

    /// The partition that holds the last row before `end`.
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

    pub fn ticket(&self, group: GroupId) -> Option<&Arc<Ticket>> {
        self.tickets.get(&group)
    }

    pub fn group(&self, group: GroupId) -> Option<&Group> {
        self.state.groups.get(&group.0)
    }

    pub fn node(&self, node: NodeId) -> Option<&Node> {
        self.state.nodes.get(&node.0)
    }

    /// host:port of a node on a network (`peer`, `dynamo`, `kv`).
    pub fn address(&self, node: NodeId, network: &str) -> Option<&str> {
        self.node(node)?
            .addresses
            .iter()
            .find(|a| a.network == network)
            .map(|a| a.address.as_str())
    }

    /// Nodes that vote on metadata.
    pub fn meta_voters(&self) -> Vec<NodeId> {
        self.group(GroupId::META)
            .map(|g| g.members.iter().map(|m| NodeId(m.node)).collect())
            .unwrap_or_default()
    }

    /// Nodes on which the metadata group may be led: it may have moved on from its record to the members that are aimed at.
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
