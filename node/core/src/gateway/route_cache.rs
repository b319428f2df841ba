//! The gateway's cache of routes that it has learned from partitions before the metadata has them.
//!
//! A partition that was split responds to a stale route with its own record and its child's. The
//! gateway uses them immediately, and drops them once the view has caught up.

use std::collections::BTreeMap;

use crate::ids::{GroupId, NodeId};
use crate::meta::View;
use crate::meta::records::GroupRecord;

/// The maximum number of cached records. Few are needed, because the view catches up within a
/// fraction of a second.
const RECORDS_MAX: usize = 256;

/// The partition that serves a row, and its presumed leader.
#[derive(Debug)]
pub(super) struct CachedRoute {
    pub group: GroupRecord,
    pub leader: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct RouteCache {
    /// The records, each with its presumed leader.
    records: BTreeMap<GroupId, (GroupRecord, Option<NodeId>)>,
}

fn is_newer(record: &GroupRecord, view: &View) -> bool {
    match view.group(record.group()) {
        Some(known) => record.range_version > known.range_version,
        None => is_future_group(record.id, view),
    }
}

/// Whether a group that is missing from the view is newer than the view, rather than deleted.
pub(super) fn is_future_group(group: u64, view: &View) -> bool {
    group >= view.state.cluster.next_group || view.is_pending_child(GroupId(group))
}

impl RouteCache {
    /// The route to a row of a table, or to the last row before it if `back` is set.
    pub fn lookup(&self, view: &View, table: u64, row: &[u8], back: bool) -> Option<CachedRoute> {
        let holds = |group: &GroupRecord| {
            let (start, end) = (&group.start[..], &group.end[..]);
            if back {
                start < row && row <= end
            } else {
                start <= row && row < end
            }
        };
        let route = if back {
            view.route_before(row)
        } else {
            view.route(row)
        };
        let route = route.filter(|route| route.group.table == table);
        let cached = self
            .records
            .values()
            .filter(|(group, _)| group.table == table && holds(group))
            .max_by_key(|(group, _)| group.range_version)
            .filter(|(group, _)| {
                route.is_none_or(|route| route.group.range_version < group.range_version)
            });
        match (cached, route) {
            (Some((group, leader)), _) => Some(CachedRoute {
                group: group.clone(),
                leader: *leader,
            }),
            (None, Some(route)) => Some(CachedRoute {
                group: GroupRecord::clone(&route.group),
                leader: route.read_delegate.leader(),
            }),
            (None, None) => None,
        }
    }

    /// Caches the records that are newer than the view, and returns whether there were any. Their
    /// sender is presumed to be their leader.
    pub fn learn(&mut self, view: &View, records: Vec<GroupRecord>, from: NodeId) -> bool {
        let mut news = false;
        for record in records {
            let id = record.group();
            let known = self.records.get(&id);
            let older = known.is_none_or(|(known, _)| known.range_version < record.range_version);
            if record.table == 0 || !is_newer(&record, view) {
                continue;
            }
            // Even if the record is already cached, it is news to the request that used the stale
            // route.
            news = true;
            if !older {
                continue;
            }
            if self.records.len() >= RECORDS_MAX && known.is_none() {
                self.records.pop_first();
            }
            self.records.insert(id, (record, Some(from)));
        }
        news
    }

    /// The presumed leader of a group.
    pub fn leader(&self, view: &View, group: GroupId) -> Option<NodeId> {
        match self.records.get(&group) {
            Some((_, leader)) => *leader,
            None => view.read_delegate(group)?.leader(),
        }
    }

    pub fn set_leader(&mut self, view: &View, group: GroupId, leader: Option<NodeId>) {
        if let Some((_, known)) = self.records.get_mut(&group) {
            *known = leader;
        }
        if let Some(delegate) = view.read_delegate(group) {
            delegate.set_leader(leader);
        }
    }

    /// Drops the records that the view has caught up with.
    pub fn on_view(&mut self, view: &View) {
        self.records.retain(|_, (record, _)| is_newer(record, view));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::meta::MetaState;

    fn group(id: u64, start: &'static str, end: &'static str, range_version: u64) -> GroupRecord {
        GroupRecord {
            id,
            table: 1,
            start: Bytes::from_static(start.as_bytes()),
            end: Bytes::from_static(end.as_bytes()),
            range_version,
            ..Default::default()
        }
    }

    fn view(groups: Vec<GroupRecord>, next_group: u64) -> View {
        let mut state = MetaState::default();
        state.cluster.next_group = next_group;
        state.groups = groups.into_iter().map(|g| (g.id, g)).collect();
        View::default().next(state, None)
    }

    #[test]
    fn uses_cached_routes_until_view_catches_up() {
        let old = view(vec![group(5, "a", "z", 1)], 6);
        let mut cache = RouteCache::default();
        let lookup = |cache: &RouteCache, view: &View, row: &[u8], back| {
            cache.lookup(view, 1, row, back).map(|route| route.group.id)
        };
        assert_eq!(lookup(&cache, &old, b"p", false), Some(5));
        let records = vec![group(5, "a", "m", 2), group(6, "m", "z", 2)];
        assert!(cache.learn(&old, records.clone(), NodeId(3)));
        assert_eq!(lookup(&cache, &old, b"p", false), Some(6));
        assert_eq!(lookup(&cache, &old, b"m", false), Some(6));
        assert_eq!(lookup(&cache, &old, b"m", true), Some(5));
        assert_eq!(lookup(&cache, &old, b"c", false), Some(5));
        let child = cache
            .lookup(&old, 1, b"p", false)
            .expect("the row has a route");
        assert_eq!(child.leader, Some(NodeId(3)));
        assert!(!cache.learn(&old, vec![group(5, "a", "z", 1)], NodeId(3)));
        let new = view(records, 7);
        cache.on_view(&new);
        assert!(cache.records.is_empty());
        assert_eq!(lookup(&cache, &new, b"p", false), Some(6));
    }
}
