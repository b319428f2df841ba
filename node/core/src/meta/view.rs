//! An immutable snapshot of the metadata at one revision, indexed for routing. All threads of a
//! node share it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::chunked::ChunkedMap;
use super::records::{GroupRecord, Index, Node, NodeState, Table, TableState};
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
    routes: ChunkedMap<Bytes, Route>,
    read_delegates: ChunkedMap<GroupId, Arc<ReadDelegate>>,
    /// The node of the last known metadata leader.
    pub meta_leader: Option<NodeId>,
    /// Whether `meta_leader` has not been confirmed lately, so that another node may lead.
    pub is_meta_leader_silent: bool,
    /// The nodes with which this node serves its partitions while its start is not registered. It
    /// is empty until the node has given up waiting for the registration.
    pub admitted_nodes: Arc<BTreeSet<NodeId>>,
    /// The groups with a pending move.
    pub moving: Vec<GroupId>,
    /// The partitions with a pending split.
    pub splitting: Vec<GroupId>,
    /// The tables that are being created, updated or deleted, or that are backfilling an index.
    pub pending_tables: Vec<u64>,
    /// The partitions of leaderless tables.
    pub leaderless: Arc<Vec<Arc<GroupRecord>>>,
}

/// The ids of the records that differ between two views.
#[derive(Debug)]
pub struct ViewChanges {
    pub groups: BTreeSet<u64>,
    pub tables: BTreeSet<u64>,
    /// Whether any of `groups` is or was a partition of a leaderless table.
    pub has_leaderless: bool,
}

fn is_pending(table: &Table) -> bool {
    let is_changing = matches!(table.state(), TableState::Creating | TableState::Updating)
        || table.indexes.iter().any(Index::is_in_backfill_phase);
    is_changing && !table.is_loading() || table.state() == TableState::Deleting
}

/// Adds an id to a sorted list, or removes it.
fn set_listed<T: Ord>(list: &mut Vec<T>, id: T, is_listed: bool) {
    match list.binary_search(&id) {
        Ok(at) if !is_listed => drop(list.remove(at)),
        Err(at) if is_listed => list.insert(at, id),
        _ => {}
    }
}

impl View {
    /// Returns the view of a new state. It visits only the records that have changed. Partitions
    /// that exist in this view keep their read delegates.
    pub fn next(&self, state: MetaState, meta_leader: Option<NodeId>) -> View {
        let state = Arc::new(state);
        let mut next = View {
            state: state.clone(),
            meta_leader,
            ..self.clone()
        };
        let changes = next.changes_since(self);
        for id in changes.tables {
            let is_pending = state.tables.get(&id).is_some_and(is_pending);
            set_listed(&mut next.pending_tables, id, is_pending);
        }
        // All old routes go first, because a new partition may start at the same row.
        let old = changes.groups.iter();
        for old in old.filter_map(|id| self.state.groups.get(id)) {
            if old.table > 0 {
                next.routes.remove(&old.start);
            }
        }
        for id in changes.groups {
            next.index_group(GroupId(id), state.groups.get_shared(&id));
        }
        next
    }

    /// Updates the indexes for a group whose record has changed, or is gone.
    fn index_group(&mut self, id: GroupId, group: Option<&Arc<GroupRecord>>) {
        let is_moving = group.is_some_and(|group| !group.target.is_empty());
        set_listed(&mut self.moving, id, is_moving);
        let is_splitting = group.is_some_and(|group| group.split.is_some());
        set_listed(&mut self.splitting, id, is_splitting);
        let at = self.leaderless.binary_search_by_key(&id.0, |it| it.id);
        match (at, group.filter(|group| group.is_leaderless()).cloned()) {
            (Ok(at), Some(group)) => Arc::make_mut(&mut self.leaderless)[at] = group,
            (Ok(at), None) => drop(Arc::make_mut(&mut self.leaderless).remove(at)),
            (Err(at), Some(group)) => Arc::make_mut(&mut self.leaderless).insert(at, group),
            (Err(_), None) => {}
        }
        let Some(group) = group else {
            self.read_delegates.remove(&id);
            return;
        };
        let read_delegate = self.read_delegate(id).cloned().unwrap_or_else(|| {
            let new = Arc::<ReadDelegate>::default();
            self.read_delegates.insert(id, new.clone());
            new
        });
        if group.table > 0 {
            let route = Route {
                group: group.clone(),
                read_delegate,
            };
            self.routes.insert(group.start.clone(), route);
        }
    }

    /// Compares the records with those of another view, however many revisions lie between them.
    pub fn changes_since(&self, old: &View) -> ViewChanges {
        ViewChanges {
            groups: self.state.groups.changed_ids(&old.state.groups),
            tables: self.state.tables.changed_ids(&old.state.tables),
            has_leaderless: !Arc::ptr_eq(&self.leaderless, &old.leaderless),
        }
    }

    /// Whether all indexes equal those that a pass over all records builds.
    pub fn has_current_indexes(&self) -> bool {
        let groups = || self.state.groups.values();
        let lists = |list: &[GroupId], is_listed: fn(&&GroupRecord) -> bool| {
            let listed = groups().filter(is_listed).map(GroupRecord::group);
            listed.eq(list.iter().copied())
        };
        let mut partitions: Vec<&GroupRecord> = groups().filter(|it| it.table > 0).collect();
        partitions.sort_by_key(|it| &it.start);
        let has_own_delegate = |route: &Route| {
            let delegate = self.read_delegate(route.group.group());
            delegate.is_some_and(|it| Arc::ptr_eq(it, &route.read_delegate))
        };
        let with_delegates = self.read_delegates.iter().map(|(id, _)| id.0);
        let leaderless = self.leaderless.iter().map(Arc::as_ref);
        let pending = self.state.tables.values().filter(|it| is_pending(it));
        self.state.groups.has_current_indexes()
            && self.routes().map(|route| &*route.group).eq(partitions)
            && self.routes().all(has_own_delegate)
            && with_delegates.eq(groups().map(|it| it.id))
            && lists(&self.moving, |it| !it.target.is_empty())
            && lists(&self.splitting, |it| it.split.is_some())
            && leaderless.eq(groups().filter(|it| it.is_leaderless()))
            && pending.map(|it| &it.id).eq(&self.pending_tables)
    }

    /// Returns the same view with other knowledge of the metadata leader.
    pub fn with_meta_leader(&self, meta_leader: Option<NodeId>, is_silent: bool) -> View {
        View {
            meta_leader,
            is_meta_leader_silent: is_silent,
            ..self.clone()
        }
    }

    /// Whether a pending split will create this group.
    pub fn is_pending_child(&self, child: GroupId) -> bool {
        let parents = self.splitting.iter().filter_map(|id| self.group(*id));
        let mut splits = parents.filter_map(|parent| parent.split.as_ref());
        splits.any(|split| split.child == child.0)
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
        let (_, route) = self.routes.last_where(|start| start[..] <= *row)?;
        (row < &route.group.end[..]).then_some(route)
    }

    /// Returns the partition that holds the last row before `end`.
    pub fn route_before(&self, end: &[u8]) -> Option<&Route> {
        let (_, route) = self.routes.last_where(|start| start[..] < *end)?;
        (end <= &route.group.end[..]).then_some(route)
    }

    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.routes.iter().map(|(_, route)| route)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::{Member, Split};

    fn partition(id: u64, start: u8, end: u8) -> GroupRecord {
        GroupRecord {
            id,
            table: 1,
            start: vec![start].into(),
            end: vec![end].into(),
            ..Default::default()
        }
    }

    #[test]
    fn indexes_follow_moves_splits_and_replacements() {
        let mut state = MetaState::default();
        state.groups.insert(5, partition(5, 0, 10));
        state.groups.insert(6, partition(6, 10, 20));
        let first = View::default().next(state.clone(), None);

        state.groups.get_mut(&5).unwrap().target = vec![Member::default()];
        state.groups.get_mut(&6).unwrap().split = Some(Split {
            child: 7,
            ..Default::default()
        });
        let second = first.next(state.clone(), None);
        assert_eq!(second.moving, [GroupId(5)]);
        assert!(second.has_current_indexes() && second.is_pending_child(GroupId(7)));

        state.groups.insert(6, partition(6, 10, 15));
        state.groups.insert(7, partition(7, 15, 20));
        state.groups.remove(&5);
        state.groups.insert(4, partition(4, 0, 10));
        let third = second.next(state, None);
        assert!(third.has_current_indexes() && !third.is_pending_child(GroupId(7)));
        let routed = [0, 14, 15, 20].map(|row| third.route(&[row]).map(|it| it.group.id));
        assert_eq!(routed, [Some(4), Some(6), Some(7), None]);
        assert_eq!(third.changes_since(&first).groups, [4, 5, 6, 7].into());
        let [old, new] = [&first, &third].map(|view| view.read_delegate(GroupId(6)).unwrap());
        assert!(Arc::ptr_eq(old, new));

        let stale = View {
            state: third.state,
            ..second
        };
        assert!(!stale.has_current_indexes());
    }
}
