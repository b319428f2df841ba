//! The records of all groups, with the indexes that spare their users a pass over all of them.

use std::ops::Deref;
use std::sync::Arc;

use super::capacity::ReplicaCounts;
use super::chunked::ChunkedMap;
use super::records::GroupRecord;
use super::shared::{SharedMap, ValuesMut};

/// The group records by id. It is read like a [`SharedMap`], and is as cheap to clone.
#[derive(Clone, Debug)]
pub struct Groups {
    records: SharedMap<GroupRecord>,
    /// The keyspace and the id of each group.
    by_table: ChunkedMap<(u64, u64), ()>,
    /// `None` once a record has been changed in place.
    counts: Option<Arc<ReplicaCounts>>,
}

impl Groups {
    /// Returns the ids of the partitions of a table or global index, in ascending order.
    pub fn ids_of(&self, keyspace: u64) -> impl Iterator<Item = u64> {
        let keys = self.by_table.iter_from(&(keyspace, 0));
        keys.map_while(move |(&(table, id), _)| (table == keyspace).then_some(id))
    }

    pub(super) fn replica_counts(&self) -> ReplicaCounts {
        let counts = self.counts.as_deref().cloned();
        counts.unwrap_or_else(|| ReplicaCounts::count(self.values()))
    }

    pub fn insert(&mut self, id: u64, record: GroupRecord) {
        let table = record.table;
        if let Some(counts) = self.counts.as_mut().map(Arc::make_mut) {
            counts.add(&record);
            if let Some(old) = self.records.get(&id) {
                counts.subtract(old);
            }
        }
        let old_table = self.records.get(&id).map(|old| old.table);
        if old_table != Some(table) {
            if let Some(old_table) = old_table {
                self.by_table.remove(&(old_table, id));
            }
            self.by_table.insert((table, id), ());
        }
        self.records.insert(id, record);
    }

    pub fn remove(&mut self, id: &u64) -> Option<Arc<GroupRecord>> {
        let old = self.records.remove(id)?;
        self.by_table.remove(&(old.table, *id));
        if let Some(counts) = &mut self.counts {
            Arc::make_mut(counts).subtract(&old);
        }
        Some(old)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&u64, &GroupRecord) -> bool) {
        for (id, record) in self.records.clone().iter() {
            if !keep(id, record) {
                self.remove(id);
            }
        }
    }

    /// Returns a record for any change except that of its table. This is meant for tests and
    /// scratch copies, because counting the replicas takes a pass over all records afterwards.
    pub fn get_mut(&mut self, id: &u64) -> Option<&mut GroupRecord> {
        self.counts = None;
        self.records.get_mut(id)
    }

    /// Like [`Self::get_mut`], for all records.
    pub fn values_mut(&mut self) -> ValuesMut<'_, GroupRecord> {
        self.counts = None;
        self.records.values_mut()
    }

    /// Whether the indexes equal those that a pass over all records builds.
    pub(super) fn has_current_indexes(&self) -> bool {
        let by_table = self.iter().map(|(id, group)| ((group.table, *id), ()));
        self.by_table == by_table.collect()
            && self.replica_counts() == ReplicaCounts::count(self.values())
    }
}

impl Default for Groups {
    fn default() -> Groups {
        Groups {
            records: SharedMap::default(),
            by_table: ChunkedMap::default(),
            counts: Some(Arc::default()),
        }
    }
}

impl Deref for Groups {
    type Target = SharedMap<GroupRecord>;

    fn deref(&self) -> &SharedMap<GroupRecord> {
        &self.records
    }
}

impl PartialEq for Groups {
    fn eq(&self, other: &Groups) -> bool {
        self.records == other.records
    }
}

impl FromIterator<(u64, GroupRecord)> for Groups {
    fn from_iter<I: IntoIterator<Item = (u64, GroupRecord)>>(records: I) -> Groups {
        let mut groups = Groups::default();
        for (id, record) in records {
            groups.insert(id, record);
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::records::Member;

    #[test]
    fn indexes_follow_the_records() {
        let record = |table, node| GroupRecord {
            table,
            members: vec![Member {
                node,
                ..Default::default()
            }],
            ..Default::default()
        };
        let records = [(9, record(1, 1)), (3, record(2, 1)), (4, record(1, 2))];
        let mut groups: Groups = records.into_iter().collect();
        assert_eq!(groups.ids_of(1).collect::<Vec<_>>(), [4, 9]);
        groups.insert(4, record(2, 3));
        groups.remove(&9);
        assert_eq!(groups.ids_of(1).count(), 0);
        assert_eq!(groups.ids_of(2).collect::<Vec<_>>(), [3, 4]);
        assert!(groups.has_current_indexes());
        groups.get_mut(&3).unwrap().members.clear();
        assert!(groups.has_current_indexes());
    }
}
