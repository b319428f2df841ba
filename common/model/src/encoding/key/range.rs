//! Row key ranges for a table, a token range, a partition key or a sort key condition.
//!
//! End bounds are always exclusive or unbounded. No part is a prefix of another, so "up to and
//! including `v`" is expressed as "before the prefix successor of `v`". This also covers tuples
//! that have more parts after `v`.

use std::ops::Bound;

use super::Part;
use super::row::row_key;

/// The keys from `start` to `end`. The range is empty if `start` is greater than `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    pub start: Bound<Vec<u8>>,
    pub end: Bound<Vec<u8>>,
}

impl Range {
    /// Returns the range of all keys that begin with `prefix`.
    fn with_prefix(prefix: Vec<u8>) -> Self {
        let end = successor(prefix.clone());
        Self {
            start: Bound::Included(prefix),
            end,
        }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        let after_start = match &self.start {
            Bound::Included(start) => key >= start.as_slice(),
            Bound::Excluded(start) => key > start.as_slice(),
            Bound::Unbounded => true,
        };
        let before_end = match &self.end {
            Bound::Included(end) => key <= end.as_slice(),
            Bound::Excluded(end) => key < end.as_slice(),
            Bound::Unbounded => true,
        };
        after_start && before_end
    }
}

/// A condition on the first part of a sort key that is not fixed by an equality.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortCondition<'a> {
    Equal(Part<'a>),
    Less(Part<'a>),
    LessOrEqual(Part<'a>),
    Greater(Part<'a>),
    GreaterOrEqual(Part<'a>),
    /// Both bounds are inclusive.
    Between(Part<'a>, Part<'a>),
    /// Equivalent to `Equal` for a number, which has no prefixes.
    BeginsWith(Part<'a>),
}

/// Returns the range of all rows of a table.
pub fn table_rows(table: u64) -> Range {
    Range::with_prefix(table.to_be_bytes().to_vec())
}

/// Returns the range of a table's rows with tokens in `start..end`, or in `start..` if `end` is
/// `None`.
pub fn token_rows(table: u64, start: u128, end: Option<u128>) -> Range {
    let at = |token: u128| {
        let mut key = table.to_be_bytes().to_vec();
        key.extend_from_slice(&token.to_be_bytes());
        key
    };
    Range {
        start: Bound::Included(at(start)),
        end: match end {
            Some(end) => Bound::Excluded(at(end)),
            None => table_rows(table).end,
        },
    }
}

/// Returns the range of all rows of one partition key in one index.
pub fn partition_rows(table: u64, token: u128, partition_key: &[u8], index: u8) -> Range {
    Range::with_prefix(row_key(table, token, partition_key, index, &[]))
}

/// Returns the range of the rows of one partition key whose sort keys begin with the parts in
/// `equal` and whose next part satisfies `condition`.
pub fn sort_rows(
    table: u64,
    token: u128,
    partition_key: &[u8],
    index: u8,
    equal: &[Part<'_>],
    condition: SortCondition<'_>,
) -> Range {
    let prefix = row_key(table, token, partition_key, index, &super::tuple(equal));
    let at = |part: Part<'_>| {
        let mut key = prefix.clone();
        part.encode_into(&mut key);
        key
    };
    let all = Range::with_prefix(prefix.clone());
    match condition {
        SortCondition::Equal(part) => Range::with_prefix(at(part)),
        SortCondition::Less(part) => Range {
            end: Bound::Excluded(at(part)),
            ..all
        },
        SortCondition::LessOrEqual(part) => Range {
            end: successor(at(part)),
            ..all
        },
        SortCondition::Greater(part) => Range {
            start: as_start(successor(at(part))),
            ..all
        },
        SortCondition::GreaterOrEqual(part) => Range {
            start: Bound::Included(at(part)),
            ..all
        },
        SortCondition::Between(low, high) => Range {
            start: Bound::Included(at(low)),
            end: successor(at(high)),
        },
        SortCondition::BeginsWith(part) => {
            let mut key = prefix.clone();
            part.encode_unterminated(&mut key);
            Range::with_prefix(key)
        }
    }
}

/// Returns the end bound for keys that begin with `prefix`: the smallest key greater than all of
/// them, or `Unbounded` if there is none.
fn successor(mut prefix: Vec<u8>) -> Bound<Vec<u8>> {
    while let Some(last) = prefix.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return Bound::Excluded(prefix);
        }
        prefix.pop();
    }
    Bound::Unbounded
}

/// Converts the end bound of a range to the start bound of the adjacent range.
fn as_start(end: Bound<Vec<u8>>) -> Bound<Vec<u8>> {
    match end {
        Bound::Excluded(key) => Bound::Included(key),
        other => other,
    }
}
