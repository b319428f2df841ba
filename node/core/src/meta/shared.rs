//! A map of metadata records that is cheap to clone.
//!
//! Every revision of the metadata is published as an immutable copy. Copies share their records, so
//! a node holds each record once, however many revisions are in use.

use std::collections::BTreeSet;
use std::ops::Index;
use std::sync::Arc;

use super::chunked::ChunkedMap;

/// Records by id. Cloning takes constant time. A change after a clone copies a small fraction of
/// the pointers to the records, and never the other records themselves.
#[derive(Clone, Debug, PartialEq)]
pub struct SharedMap<T>(ChunkedMap<u64, Arc<T>>);

/// A named type, because an opaque one would keep its map borrowed until the end of the scope.
pub(super) type ValuesMut<'a, T> = std::vec::IntoIter<&'a mut T>;

impl<T> Default for SharedMap<T> {
    fn default() -> Self {
        SharedMap(ChunkedMap::default())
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
        self.0.get(id).is_some()
    }

    pub fn get(&self, id: &u64) -> Option<&T> {
        self.0.get(id).map(Arc::as_ref)
    }

    /// Returns a record for a caller that keeps it beyond this revision.
    pub fn get_shared(&self, id: &u64) -> Option<&Arc<T>> {
        self.0.get(id)
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &u64> + Clone {
        self.0.iter().map(|(id, _)| id)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        self.0.iter().map(|(_, record)| record.as_ref())
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&u64, &T)> + Clone {
        self.0.iter().map(|(id, record)| (id, record.as_ref()))
    }

    /// Returns true if neither map has changed since one was cloned from the other.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }

    /// Returns the ids of the records that the two maps do not share. If one map descends from the
    /// other, the cost depends on the changes and hardly on the number of records.
    pub fn changed_ids(&self, other: &Self) -> BTreeSet<u64> {
        self.0.changed_keys(&other.0, Arc::ptr_eq)
    }

    pub fn insert(&mut self, id: u64, record: T) {
        self.insert_shared(id, Arc::new(record));
    }

    pub fn insert_shared(&mut self, id: u64, record: Arc<T>) {
        self.0.insert(id, record);
    }

    pub fn remove(&mut self, id: &u64) -> Option<Arc<T>> {
        self.0.remove(id)
    }

    pub fn get_mut(&mut self, id: &u64) -> Option<&mut T> {
        self.0.get_mut(id).map(Arc::make_mut)
    }

    /// Copies every record that another map shares.
    pub fn values_mut(&mut self) -> ValuesMut<'_, T> {
        let records: Vec<&mut T> = self.0.values_mut().map(Arc::make_mut).collect();
        records.into_iter()
    }
}

impl<T> FromIterator<(u64, T)> for SharedMap<T> {
    fn from_iter<I: IntoIterator<Item = (u64, T)>>(records: I) -> Self {
        let records = records
            .into_iter()
            .map(|(id, record)| (id, Arc::new(record)));
        SharedMap(records.collect())
    }
}

impl<T> Index<&u64> for SharedMap<T> {
    type Output = T;

    fn index(&self, id: &u64) -> &T {
        self.0.get(id).expect("no record has this id")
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
        assert_eq!(map.changed_ids(&before), [2].into());
    }
}
