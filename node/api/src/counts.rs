//! Counts the items and local index entries of a partition, and their bytes. The counts are part of
//! the replicated state.
//!
//! The leader knows what a write replaces and puts the difference into the command, so replicas add
//! it without reading. Only the sum over a table's partitions is meaningful: in a split, the parent
//! keeps the counts of both halves, so deletes can make the child's counts negative.

use prost::Message;

/// The number and size of the items (index 0) or of a local index's entries, or a change to them.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Count {
    /// The number of a local index within its table. 0 stands for the items, or for the entries in
    /// a partition of a global index.
    #[prost(uint32, tag = "1")]
    pub index: u32,
    #[prost(sint64, tag = "2")]
    pub items: i64,
    /// The size in bytes, by DynamoDB's item size rules.
    #[prost(sint64, tag = "3")]
    pub bytes: i64,
}

impl Count {
    /// Returns the change in counts when an item or entry of `old` bytes is replaced by one of
    /// `new` bytes. A size of `None` means absent. Returns `None` if nothing changes.
    pub fn of_change(index: u32, old: Option<u64>, new: Option<u64>) -> Option<Count> {
        let count = |size: Option<u64>| i64::from(size.is_some());
        let bytes = |size: Option<u64>| size.unwrap_or(0) as i64;
        let change = Count {
            index,
            items: count(new) - count(old),
            bytes: bytes(new) - bytes(old),
        };
        (change.items != 0 || change.bytes != 0).then_some(change)
    }
}

/// Adds `changes` to `counts`, which has one element per index.
pub fn add(counts: &mut Vec<Count>, changes: &[Count]) {
    for change in changes {
        match counts.iter_mut().find(|count| count.index == change.index) {
            Some(count) => {
                count.items = count.items.saturating_add(change.items);
                count.bytes = count.bytes.saturating_add(change.bytes);
            }
            None => counts.push(*change),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn puts_replacements_and_deletes_add_up() {
        let mut counts = Vec::new();
        let steps = [
            (0, None, Some(10)),
            (1, None, Some(4)),
            (0, None, Some(20)),
            (0, Some(10), Some(15)),
            (1, Some(4), Some(4)),
            (0, Some(20), None),
            (1, Some(4), None),
        ];
        for (index, old, new) in steps {
            add(
                &mut counts,
                &Vec::from_iter(Count::of_change(index, old, new)),
            );
        }
        let count = |index, items, bytes| Count {
            index,
            items,
            bytes,
        };
        assert_eq!(counts, [count(0, 1, 15), count(1, 0, 0)]);
        assert_eq!(Count::of_change(0, None, None), None);
    }
}
