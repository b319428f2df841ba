//! An ordered map whose copies share the parts that they have not changed.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// A chunk with more entries is divided.
const CHUNK_MAX: usize = 128;

/// Consecutive entries in the order of their keys. It is never empty.
type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// An ordered map that is cloned in constant time. A change after a clone copies one chunk of
/// entries, and one pointer for each other chunk.
#[derive(Clone)]
pub struct ChunkedMap<K, V> {
    /// Each chunk with a copy of its first key, so that a search touches only one chunk.
    chunks: Arc<Vec<(K, Chunk<K, V>)>>,
    len: usize,
}

impl<K, V> ChunkedMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone {
        let entries = self.chunks.iter().flat_map(|(_, chunk)| chunk.iter());
        entries.map(|(key, value)| (key, value))
    }

    /// Returns true if neither map has changed since one was cloned from the other.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks)
    }

    /// Returns the chunk and the position in it of the first key that is not `is_before`. The
    /// position may be the end of the chunk.
    fn seek(&self, is_before: impl Fn(&K) -> bool) -> (usize, usize) {
        let after = self.chunks.partition_point(|(first, _)| is_before(first));
        let Some(chunk) = after.checked_sub(1) else {
            return (0, 0);
        };
        let entries = &self.chunks[chunk].1;
        (chunk, entries.partition_point(|(key, _)| is_before(key)))
    }

    /// Returns the last entry whose key `is_before`, which must hold for a prefix of the keys.
    pub fn last_where(&self, is_before: impl Fn(&K) -> bool) -> Option<(&K, &V)> {
        let (chunk, end) = self.seek(is_before);
        let (key, value) = &self.chunks.get(chunk)?.1[end.checked_sub(1)?];
        Some((key, value))
    }
}

impl<K: Ord + Clone, V: Clone> ChunkedMap<K, V> {
    /// Returns the chunk of a key and its position there, or the position at which it belongs.
    fn find(&self, key: &K) -> (usize, Result<usize, usize>) {
        let (chunk, end) = self.seek(|other| other <= key);
        match end.checked_sub(1) {
            Some(at) if self.chunks[chunk].1[at].0 == *key => (chunk, Ok(at)),
            _ => (chunk, Err(end)),
        }
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        let (chunk, at) = self.find(key);
        at.ok().map(|at| &self.chunks[chunk].1[at].1)
    }

    /// Returns the entries from `key` on.
    pub fn iter_from<'a>(
        &'a self,
        key: &K,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + Clone + use<'a, K, V> {
        let (chunk, skipped) = self.seek(|other| other < key);
        let chunks = self.chunks[chunk..].iter();
        let entries = chunks.flat_map(|(_, chunk)| chunk.iter()).skip(skipped);
        entries.map(|(key, value)| (key, value))
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (chunk, at) = self.find(key);
        let at = at.ok()?;
        let entries = Arc::make_mut(&mut Arc::make_mut(&mut self.chunks)[chunk].1);
        Some(&mut entries[at].1)
    }

    /// Copies every chunk that another map shares.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        let chunks = Arc::make_mut(&mut self.chunks).iter_mut();
        let entries = chunks.flat_map(|(_, chunk)| Arc::make_mut(chunk).iter_mut());
        entries.map(|(_, value)| value)
    }

    /// Stores an entry, and returns the value that it replaces.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (chunk, at) = self.find(&key);
        let chunks = Arc::make_mut(&mut self.chunks);
        if chunks.is_empty() {
            chunks.push((key.clone(), Arc::default()));
        }
        let (first, entries) = &mut chunks[chunk];
        let entries = Arc::make_mut(entries);
        match at {
            Ok(at) => return Some(std::mem::replace(&mut entries[at].1, value)),
            Err(at) => entries.insert(at, (key, value)),
        }
        self.len += 1;
        first.clone_from(&entries[0].0);
        if entries.len() > CHUNK_MAX {
            let upper = entries.split_off(CHUNK_MAX / 2);
            entries.shrink_to_fit();
            chunks.insert(chunk + 1, (upper[0].0.clone(), Arc::new(upper)));
        }
        None
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (chunk, at) = self.find(key);
        let at = at.ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let (first, entries) = &mut chunks[chunk];
        let (_, value) = Arc::make_mut(entries).remove(at);
        self.len -= 1;
        match entries.first() {
            Some((key, _)) => first.clone_from(key),
            None => drop(chunks.remove(chunk)),
        }
        // Without merges, removals could leave as many chunks as entries.
        for lower in [chunk, chunk.saturating_sub(1)] {
            if let Some([(_, a), (_, b)]) = chunks.get(lower..lower + 2)
                && a.len() + b.len() <= CHUNK_MAX / 2
            {
                let (_, upper) = chunks.remove(lower + 1);
                Arc::make_mut(&mut chunks[lower].1).extend_from_slice(&upper);
            }
        }
        Some(value)
    }

    /// Returns the keys that only one map has, or whose values are not `is_same`. It skips the
    /// chunks that the maps share.
    pub fn changed_keys(&self, other: &Self, is_same: impl Fn(&V, &V) -> bool) -> BTreeSet<K> {
        let mut changed = BTreeSet::new();
        if self.ptr_eq(other) {
            return changed;
        }
        for (a, b) in [(self, other), (other, self)] {
            for (first, chunk) in a.chunks.iter() {
                let at = b.chunks.binary_search_by(|(key, _)| key.cmp(first));
                if at.is_ok_and(|at| Arc::ptr_eq(chunk, &b.chunks[at].1)) {
                    continue;
                }
                for (key, value) in chunk.iter() {
                    if !b.get(key).is_some_and(|known| is_same(known, value)) {
                        changed.insert(key.clone());
                    }
                }
            }
        }
        changed
    }
}

impl<K, V> Default for ChunkedMap<K, V> {
    fn default() -> Self {
        ChunkedMap {
            chunks: Arc::default(),
            len: 0,
        }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for ChunkedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.ptr_eq(other) || self.iter().eq(other.iter())
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for ChunkedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for ChunkedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = ChunkedMap::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;

    use super::*;
    use crate::scheduler::fixtures::next_random;

    #[test]
    fn behaves_like_an_ordered_map() {
        let (mut map, mut model) = (ChunkedMap::default(), BTreeMap::new());
        let mut random = 1;
        // The map grows to many chunks, and then shrinks to a few entries.
        for round in 0..100 {
            let (before, model_before) = (map.clone(), model.clone());
            for _ in 0..200 {
                let (key, value) = (next_random(&mut random) % 2000, next_random(&mut random));
                if value % 50 >= round {
                    assert_eq!(map.insert(key, value), model.insert(key, value));
                } else {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                let key = next_random(&mut random) % 2000;
                assert_eq!(map.get(&key), model.get(&key));
                assert_eq!(map.last_where(|it| *it < key), model.range(..key).last());
                assert!(map.iter_from(&key).take(3).eq(model.range(key..).take(3)));
            }
            assert!(map.iter().eq(&model) && map.len() == model.len());
            assert!(before.iter().eq(&model_before), "a copy has changed");
            let changed = (0..2000).filter(|key| model.get(key) != model_before.get(key));
            assert_eq!(map.changed_keys(&before, u64::eq), changed.collect());
            assert!(map.chunks.len() <= 1 + map.len() / (CHUNK_MAX / 4));
        }
    }

    #[test]
    fn comparison_visits_only_the_changed_chunk() {
        let before: ChunkedMap<u64, u64> = (0..10_000).map(|key| (key, 0)).collect();
        let mut after = before.clone();
        after.insert(5000, 1);
        let visits = Cell::new(0);
        let changed = after.changed_keys(&before, |a, b| {
            visits.set(visits.get() + 1);
            a == b
        });
        assert_eq!(changed, [5000].into());
        assert!(visits.get() <= 2 * CHUNK_MAX, "{visits:?}");
    }
}
