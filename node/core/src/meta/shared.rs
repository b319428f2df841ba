//! A map of metadata records that is cheap to clone.
//!
//! Every revision of the metadata is published as an immutable copy. Copies share their records, so
//! a node holds each record once, however many revisions are in use.

use std::collections::{BTreeMap, btree_map};
use std::iter::Map;
use std::ops::Index;
use std::sync::Arc;

/// Records by id. Cloning takes constant time. The first change after a clone copies one pointer
/// per record, and never the records themselves.
#[derive(Clone, Debug, PartialEq)]
pub struct SharedMap<T>(Arc<BTreeMap<u64, Arc<T>>>);

/// A named type, because an opaque one would keep its map borrowed until the end of the scope.
type ValuesMut<'a, T> = Map<btree_map::ValuesMut<'a, u64, Arc<T>>, fn(&mut Arc<T>) -> &mut T>;

impl<T> Default for SharedMap<T> {
    fn default() -> Self {
        SharedMap(Arc::default())
    }
}

impl<T: Clone> SharedMap<T> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains_key(&self, id: &u64) -> bool {
        self.0.contains_key(id)
    }

    pub fn get(&self, id: &u64) -> Option<&T> {
        self.0.get(id).map(Arc::as_ref)
    }

    /// Returns a record for a caller that keeps it beyond this revision.
    pub fn get_shared(&self, id: &u64) -> Option<&Arc<T>> {
        self.0.get(id)
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &u64> + Clone {
        self.0.keys()
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        self.0.values().map(Arc::as_ref)
    }

    pub fn shared_values(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.values()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&u64, &T)> + Clone {
        self.0.iter().map(|(id, record)| (id, record.as_ref()))
    }

    /// Returns true if neither map has changed since one was cloned from the other.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub fn insert(&mut self, id: u64, record: T) {
        self.insert_shared(id, Arc::new(record));
    }

    pub fn insert_shared(&mut self, id: u64, record: Arc<T>) {
        Arc::make_mut(&mut self.0).insert(id, record);
    }

    pub fn remove(&mut self, id: &u64) -> Option<Arc<T>> {
        Arc::make_mut(&mut self.0).remove(id)
    }

    pub fn get_mut(&mut self, id: &u64) -> Option<&mut T> {
        Arc::make_mut(&mut self.0).get_mut(id).map(Arc::make_mut)
    }

    /// Copies every record that is visited and that another map shares.
    pub fn values_mut(&mut self) -> ValuesMut<'_, T> {
        Arc::make_mut(&mut self.0).values_mut().map(Arc::make_mut)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&u64, &T) -> bool) {
        Arc::make_mut(&mut self.0).retain(|id, record| keep(id, record));
    }
}

impl<T> FromIterator<(u64, T)> for SharedMap<T> {
    fn from_iter<I: IntoIterator<Item = (u64, T)>>(records: I) -> Self {
        let records = records
            .into_iter()
            .map(|(id, record)| (id, Arc::new(record)));
        SharedMap(Arc::new(records.collect()))
    }
}

impl<T> Index<&u64> for SharedMap<T> {
    type Output = T;

    fn index(&self, id: &u64) -> &T {
        &self.0[id]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_copies_only_the_changed_record() {
        let mut map = SharedMap::default();
        map.insert(1, "one".to_owned());
        map.insert(2, "two".to_owned());
        let before = map.clone();
        assert!(map.ptr_eq(&before));

        map.get_mut(&2).unwrap().push('!');
        assert!(!map.ptr_eq(&before));
        assert_eq!((before[&2].as_str(), map[&2].as_str()), ("two", "two!"));
        assert!(std::ptr::eq(&before[&1], &map[&1]));
    }
}
