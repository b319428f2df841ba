//! Set constructors. Sets are sorted, non-empty and free of duplicates.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{AttributeValue, Error};
use crate::number::Number;

impl AttributeValue {
    /// Creates a string set from members in any order.
    ///
    /// # Errors
    /// [`Error::EmptyStringSet`], [`Error::DuplicateStrings`].
    pub fn string_set(members: Vec<String>) -> Result<Self, Error> {
        if members.is_empty() {
            return Err(Error::EmptyStringSet);
        }
        sorted(members)
            .map(Self::Ss)
            .map_err(|sent| Error::DuplicateStrings { sent })
    }

    /// Creates a number set from members in any order. `1` and `1.0` are duplicates.
    ///
    /// # Errors
    /// [`Error::EmptyNumberSet`], [`Error::DuplicateNumbers`].
    pub fn number_set(members: Vec<Number>) -> Result<Self, Error> {
        if members.is_empty() {
            return Err(Error::EmptyNumberSet);
        }
        sorted(members)
            .map(Self::Ns)
            .map_err(|_| Error::DuplicateNumbers)
    }

    /// Creates a binary set from members in any order.
    ///
    /// # Errors
    /// [`Error::EmptyBinarySet`], [`Error::DuplicateBinaries`].
    pub fn binary_set(members: Vec<Bytes>) -> Result<Self, Error> {
        if members.is_empty() {
            return Err(Error::EmptyBinarySet);
        }
        sorted(members)
            .map(Self::Bs)
            .map_err(|sent| Error::DuplicateBinaries { sent })
    }
}

/// Sorts `members`. If there are duplicates, returns them in their original order as the error.
fn sorted<T: Ord>(mut members: Vec<T>) -> Result<Vec<T>, Vec<T>> {
    if members.is_sorted_by(|a, b| a < b) {
        return Ok(members);
    }
    // The error message lists the members in request order, so check for duplicates before sorting.
    let mut order: Vec<&T> = members.iter().collect();
    order.sort_unstable();
    if order.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(members);
    }
    members.sort_unstable();
    Ok(members)
}

/// Returns the members in the order in which DynamoDB's newer validation layer lists them: those
/// before the first duplicate in sorted order, then the rest in request order.
pub(super) fn duplicate_message_order<T: Ord>(sent: &[T]) -> impl Iterator<Item = &T> {
    let mut seen = BTreeSet::new();
    let first_repeat = sent.iter().position(|member| !seen.insert(member));
    let rest = &sent[first_repeat.unwrap_or(sent.len())..];
    seen.into_iter().chain(rest)
}
