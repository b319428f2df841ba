//! The contents of a store: one ordered map per column family, copied on the first write after a
//! snapshot.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::store::{Batch, ColumnFamily, KeyRange, Op, Visitor};

type Map = BTreeMap<Bytes, Bytes>;

/// Cloning only increments four reference counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Content {
    maps: [Arc<Map>; ColumnFamily::ALL.len()],
}

impl Content {
    pub(super) fn map(&self, column_family: ColumnFamily) -> &Arc<Map> {
        &self.maps[column_family as usize]
    }

    fn map_mut(&mut self, column_family: ColumnFamily) -> &mut Map {
        Arc::make_mut(&mut self.maps[column_family as usize])
    }

    pub(super) fn apply(&mut self, batch: &Batch) {
        for op in &batch.ops {
            match op {
                Op::Put {
                    column_family,
                    key,
                    value,
                } => self.put(*column_family, key.clone(), value.clone()),
                Op::Delete { column_family, key } => {
                    self.map_mut(*column_family).remove(key);
                }
                Op::DeleteRange(range) => self.clear(range),
            }
        }
    }

    pub(super) fn put(&mut self, column_family: ColumnFamily, key: Bytes, value: Bytes) {
        self.map_mut(column_family).insert(key, value);
    }

    pub(super) fn clear(&mut self, range: &KeyRange) {
        let Some(bounds) = bounds(range) else { return };
        let keys: Vec<Bytes> = self
            .map(range.column_family)
            .range::<[u8], _>(bounds)
            .map(|(key, _)| key.clone())
            .collect();
        if keys.is_empty() {
            return; // Avoid copying the map.
        }
        let map = self.map_mut(range.column_family);
        for key in keys {
            map.remove(&key);
        }
    }

    pub(super) fn pairs<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl DoubleEndedIterator<Item = (&'a Bytes, &'a Bytes)> {
        bounds(range)
            .into_iter()
            .flat_map(|bounds| self.map(range.column_family).range::<[u8], _>(bounds))
    }

    pub(super) fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) {
        let visit = |(key, value): (&Bytes, &Bytes)| visit(key, value);
        // `all` stops when the visitor first returns false.
        let mut pairs = self.pairs(range);
        let _ = if reverse {
            pairs.rev().all(visit)
        } else {
            pairs.all(visit)
        };
    }
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Returns bounds on which `BTreeMap::range` does not panic, or `None` for an empty range.
fn bounds(range: &KeyRange) -> Option<Bounds<'_>> {
    if range.end.is_empty() {
        return Some((Bound::Included(&range.start), Bound::Unbounded));
    }
    (range.start < range.end).then(|| {
        (
            Bound::Included(&range.start[..]),
            Bound::Excluded(&range.end[..]),
        )
    })
}
