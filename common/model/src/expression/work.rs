//! Counts the work of evaluating a condition.
//!
//! A condition can compare the same large attribute thousands of times, which takes seconds. A
//! leader evaluates conditions between its heartbeats, so the work is limited.

use std::cell::Cell;

use crate::value::AttributeValue;

/// Comparing or searching this many bytes counts as much as comparing two elements.
const BYTES_PER_UNIT: usize = 16;
/// The work that any item allows.
const UNITS_LEAST: usize = 256 << 10;
/// The work that each byte of an item allows. This is enough to search the whole item with each of
/// the 300 operators of an expression, unless the item is a list of tiny values.
const UNITS_PER_ITEM_BYTE: usize = 64;

/// The condition compares large attributes too often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The condition compares large attributes too many times. Use fewer comparisons.")]
pub struct TooExpensive;

/// A count of compared elements. Once it exceeds its limit, all comparisons fail at once.
#[derive(Debug)]
pub struct Work {
    units: Cell<usize>,
    units_max: usize,
}

impl Work {
    /// Returns the allowance for an item whose encoding has `item_bytes`.
    pub fn for_item(item_bytes: usize) -> Work {
        Work {
            units: Cell::new(0),
            units_max: UNITS_PER_ITEM_BYTE
                .saturating_mul(item_bytes)
                .saturating_add(UNITS_LEAST),
        }
    }

    /// The work so far. A unit takes a few nanoseconds.
    pub fn units(&self) -> usize {
        self.units.get()
    }

    pub(super) fn check(&self) -> Result<(), TooExpensive> {
        if self.units() > self.units_max {
            Err(TooExpensive)
        } else {
            Ok(())
        }
    }

    /// Counts one step over `bytes`. Returns whether the step is allowed.
    pub(super) fn spend(&self, bytes: usize) -> bool {
        self.units.set(self.units() + 1 + bytes / BYTES_PER_UNIT);
        self.check().is_ok()
    }

    /// Like `==`, but counted.
    pub(super) fn equal(&self, left: &AttributeValue, right: &AttributeValue) -> bool {
        use AttributeValue::{B, Bs, L, M, Ns, S, Ss};
        match (left, right) {
            (L(left), L(right)) => self.all(left.iter(), right.iter(), |l, r| self.equal(l, r)),
            (M(left), M(right)) => self.all(left.iter(), right.iter(), |l, r| {
                self.same_bytes(l.0, r.0) && self.equal(l.1, r.1)
            }),
            (Ss(left), Ss(right)) => {
                self.all(left.iter(), right.iter(), |l, r| self.same_bytes(l, r))
            }
            (Bs(left), Bs(right)) => {
                self.all(left.iter(), right.iter(), |l, r| self.same_bytes(l, r))
            }
            (Ns(left), Ns(right)) => {
                self.all(left.iter(), right.iter(), |l, r| self.spend(0) && l == r)
            }
            (S(left), S(right)) => self.same_bytes(left, right),
            (B(left), B(right)) => self.same_bytes(left, right),
            _ => self.spend(0) && left == right,
        }
    }

    fn same_bytes(&self, left: impl AsRef<[u8]>, right: impl AsRef<[u8]>) -> bool {
        let (left, right) = (left.as_ref(), right.as_ref());
        let compared = if left.len() == right.len() {
            left.len()
        } else {
            0
        };
        self.spend(compared) && left == right
    }

    fn all<I: ExactSizeIterator>(
        &self,
        left: I,
        right: I,
        equal: impl Fn(I::Item, I::Item) -> bool,
    ) -> bool {
        self.spend(0) && left.len() == right.len() && left.zip(right).all(|(l, r)| equal(l, r))
    }
}
