//! The Merkle tree of a replica: a root, blocks of 128 leaves, and the leaves.
//!
//! A leaf covers a fixed range of tokens. The hash of a node is the XOR of its rows' hashes, so a
//! write updates it without reading other rows, as in Riak's Tictac trees. A partition splits only
//! between leaves, so its tree is never rebuilt. The nodes also count their rows.

use std::collections::BTreeMap;

use crate::leaderless::siblings::SiblingSet;
use crate::meta::leaderless::LEAVES;

/// The number of children of the root and of each block.
pub const FANOUT: u32 = 128;
const _: () = assert!(FANOUT * FANOUT == LEAVES);
/// The estimated size of a row apart from its item, in bytes.
const ROW_BYTES: u64 = 96;

/// The hash and the counts of some rows.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TreeLeaf {
    #[prost(fixed64, tag = "1")]
    pub hash: u64,
    /// The number of items that the DynamoDB API shows.
    #[prost(uint64, tag = "2")]
    pub items: u64,
    /// Their size in bytes, by DynamoDB's rules.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// The number of rows that have only tombstones.
    #[prost(uint32, tag = "4")]
    pub deleted: u32,
    /// The number of rows with the siblings of more than one write.
    #[prost(uint32, tag = "5")]
    pub conflicts: u32,
}

impl TreeLeaf {
    /// Summarizes one row, which is absent if `set` is `None`.
    pub fn of(row: &[u8], set: Option<&SiblingSet>) -> TreeLeaf {
        let Some(set) = set else {
            return TreeLeaf::default();
        };
        let shown = set.latest().filter(|latest| latest.item.is_some());
        let mut neighbours = set.siblings.windows(2);
        TreeLeaf {
            hash: set.hash(row),
            items: u64::from(shown.is_some()),
            bytes: shown.map_or(0, |shown| shown.size),
            deleted: u32::from(set.has_only_tombstones()),
            conflicts: u32::from(neighbours.any(|pair| pair[0].request != pair[1].request)),
        }
    }

    fn replace(&mut self, old: TreeLeaf, new: TreeLeaf) {
        self.hash ^= old.hash ^ new.hash;
        self.items = self.items.wrapping_add(new.items).wrapping_sub(old.items);
        self.bytes = self.bytes.wrapping_add(new.bytes).wrapping_sub(old.bytes);
        self.deleted = { self.deleted.wrapping_add(new.deleted) }.wrapping_sub(old.deleted);
        self.conflicts = { self.conflicts.wrapping_add(new.conflicts) }.wrapping_sub(old.conflicts);
    }

    /// The estimated size of the rows on disk, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.bytes + (self.items + u64::from(self.deleted)) * ROW_BYTES
    }
}

/// The tree of one replica. Empty leaves take no memory.
#[derive(Debug, Default)]
pub struct Tree {
    leaves: BTreeMap<u32, TreeLeaf>,
    root: TreeLeaf,
}

impl Tree {
    pub fn root(&self) -> TreeLeaf {
        self.root
    }

    /// Replaces one row's part of a leaf. Returns the leaf, or `None` if it is now empty.
    pub fn replace(&mut self, number: u32, old: TreeLeaf, new: TreeLeaf) -> Option<TreeLeaf> {
        self.root.replace(old, new);
        let leaf = self.leaves.entry(number).or_default();
        leaf.replace(old, new);
        if *leaf == TreeLeaf::default() {
            self.leaves.remove(&number);
            return None;
        }
        Some(*leaf)
    }

    /// Removes and returns the leaves from `number` on.
    pub fn split_off(&mut self, number: u32) -> Tree {
        let mut right = Tree {
            leaves: self.leaves.split_off(&number),
            root: TreeLeaf::default(),
        };
        for leaf in right.leaves.values() {
            right.root.replace(TreeLeaf::default(), *leaf);
        }
        self.root.replace(right.root, TreeLeaf::default());
        right
    }

    /// Returns the hashes of a block's leaves, or of all blocks if `block` is `None`.
    pub fn children(&self, block: Option<u32>) -> Vec<u64> {
        let (first, width) = block.map_or((0, FANOUT), |block| (block.min(FANOUT) * FANOUT, 1));
        let mut hashes = vec![0; FANOUT as usize];
        for (number, leaf) in self.leaves.range(first..first + width * FANOUT) {
            hashes[((number - first) / width) as usize] ^= leaf.hash;
        }
        hashes
    }

    /// The estimated size of the rows in some leaves, in bytes.
    pub fn stored_bytes(&self, leaves: std::ops::Range<u32>) -> u64 {
        let leaves = self.leaves.range(leaves);
        leaves.map(|(_, leaf)| leaf.stored_bytes()).sum()
    }

    /// Returns the first run of adjacent leaves with deleted rows, from the leaf `from` on.
    pub fn next_with_deleted(&self, from: u32) -> Option<std::ops::Range<u32>> {
        let leaves = self.leaves.range(from..);
        let mut run = leaves.skip_while(|(_, leaf)| leaf.deleted == 0);
        let first = *run.next()?.0;
        let last = run.take_while(|(_, leaf)| leaf.deleted > 0).last();
        Some(first..last.map_or(first, |(number, _)| *number) + 1)
    }

    /// Returns the leaf at which the rows are divided most evenly, if two leaves have rows.
    pub fn middle(&self) -> Option<u32> {
        let mut left = 0;
        let cuts = self.leaves.iter().map(|(number, leaf)| {
            let imbalance = self.root.stored_bytes().abs_diff(2 * left);
            left += leaf.stored_bytes();
            (imbalance, *number)
        });
        cuts.skip(1).min().map(|(_, number)| number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(hash: u64, deleted: u32) -> TreeLeaf {
        TreeLeaf {
            hash,
            items: 1,
            bytes: 100,
            deleted,
            conflicts: 0,
        }
    }

    #[test]
    fn a_split_divides_the_root_without_rehashing() {
        let mut tree = Tree::default();
        for (number, hash) in [(3, 1), (130, 2), (131, 4), (9000, 8)] {
            tree.replace(number, TreeLeaf::default(), row(hash, 0));
        }
        assert_eq!(tree.children(None)[..2], [1, 6]);
        assert_eq!(tree.children(Some(1))[2..4], [2, 4]);
        assert_eq!(tree.middle(), Some(131));
        let right = tree.split_off(131);
        assert_eq!((tree.root().hash, tree.root().items), (3, 2));
        assert_eq!((right.root().hash, right.root().items), (12, 2));
    }

    #[test]
    fn only_leaves_with_deleted_rows_are_swept() {
        let mut tree = Tree::default();
        for (number, deleted) in [(1, 0), (5, 1), (9, 1), (10, 0), (20, 1)] {
            tree.replace(number, TreeLeaf::default(), row(7, deleted));
        }
        assert_eq!(tree.next_with_deleted(0), Some(5..10));
        assert_eq!(tree.next_with_deleted(10), Some(20..21));
        assert_eq!(tree.replace(20, row(7, 1), TreeLeaf::default()), None);
        assert_eq!(tree.next_with_deleted(10), None);
    }
}
