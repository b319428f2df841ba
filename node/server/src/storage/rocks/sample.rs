//! Finds keys that split a range into parts of equal size, using the SST indexes and a few seeks.
//!
//! Each split key is found by bisection: seek to the numeric midpoint of the two bounds, and use
//! the size of the data before it to choose a half. Small ranges are scanned and measured exactly.

use bytes::Bytes;
use kv_core::store::{KeyRange, Reader, Result};

use super::RocksStore;

/// Ranges up to this size are scanned.
const READ_BYTES_MAX: u64 = 4 << 20;
/// Enough steps to bisect a 128-bit number.
const STEPS_MAX: usize = 160;
/// A split key may miss its target by the range's size divided by this.
const TOLERANCE_DIVISOR: u64 = 50;

pub fn split_sample(store: &RocksStore, range: &KeyRange, count: usize) -> Result<Vec<Bytes>> {
    use kv_core::store::Store;
    let total = store.approximate_bytes(range)?;
    if total <= READ_BYTES_MAX {
        return split_by_scanning(store, range, count);
    }
    let mut split_keys: Vec<Bytes> = Vec::new();
    for piece in 1..=count as u64 {
        let target = total / (count as u64 + 1) * piece;
        if let Some(split_key) = bisect(store, range, target, total / TOLERANCE_DIVISOR)?
            && split_keys.last().is_none_or(|last| *last < split_key)
            && split_key > range.start
        {
            split_keys.push(split_key);
        }
    }
    Ok(split_keys)
}

/// Scans twice: once for the total size and once for the split keys.
fn split_by_scanning(store: &RocksStore, range: &KeyRange, count: usize) -> Result<Vec<Bytes>> {
    let snapshot = super::read::OwnedSnapshot::take(&store.reads);
    let mut total = 0;
    snapshot.scan(range, false, &mut |key, value| {
        total += (key.len() + value.len()) as u64;
        true
    })?;
    let mut split_keys: Vec<Bytes> = Vec::new();
    let mut before = 0;
    snapshot.scan(range, false, &mut |key, value| {
        let target = (before * (count as u64 + 1))
            .checked_div(total)
            .unwrap_or(0);
        if target as usize > split_keys.len() {
            split_keys.push(Bytes::copy_from_slice(key));
        }
        before += (key.len() + value.len()) as u64;
        split_keys.len() < count
    })?;
    Ok(split_keys)
}

/// Returns a key that has about `target` bytes of the range before it.
fn bisect(
    store: &RocksStore,
    range: &KeyRange,
    target: u64,
    tolerance: u64,
) -> Result<Option<Bytes>> {
    use kv_core::store::Store;
    let (Some(mut low), Some(mut high)) = (
        boundary_key(store, range, false)?,
        boundary_key(store, range, true)?,
    ) else {
        return Ok(None);
    };
    let mut best = None;
    for _ in 0..STEPS_MAX {
        let Some(middle) = middle(&low, &high) else {
            break;
        };
        let rest = KeyRange {
            start: middle.clone(),
            ..range.clone()
        };
        let Some(key) = boundary_key(store, &rest, false)?.filter(|key| *key < high) else {
            // There is no key between the midpoint and the upper bound.
            high = middle;
            continue;
        };
        let before = store.approximate_bytes(&KeyRange {
            end: key.clone(),
            ..range.clone()
        })?;
        best = Some(key.clone());
        if before.abs_diff(target) <= tolerance {
            break;
        }
        if before < target {
            low = key;
        } else {
            high = middle;
        }
    }
    Ok(best)
}

/// Returns the first key of a range, or the last key if `last` is set.
fn boundary_key(store: &RocksStore, range: &KeyRange, last: bool) -> Result<Option<Bytes>> {
    let mut found = None;
    store.scan(range, last, &mut |key, _| {
        found = Some(Bytes::copy_from_slice(key));
        false
    })?;
    Ok(found)
}

/// Returns the midpoint of two keys, reading the 16 bytes after their common prefix as numbers.
/// Returns `None` if those numbers are adjacent.
pub fn middle(low: &[u8], high: &[u8]) -> Option<Bytes> {
    let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        let mut digits = [0; 16];
        let tail = &key[shared..key.len().min(shared + 16)];
        digits[..tail.len()].copy_from_slice(tail);
        u128::from_be_bytes(digits)
    };
    let (a, b) = (number(low), number(high));
    let half = a + b.checked_sub(a)? / 2;
    let middle = [&low[..shared], &half.to_be_bytes()].concat();
    (middle.as_slice() > low && middle.as_slice() < high).then(|| middle.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn midpoint_is_between_bounds(a: Vec<u8>, b: Vec<u8>) {
            let (low, high) = (a.clone().min(b.clone()), a.max(b));
            if let Some(middle) = middle(&low, &high) {
                prop_assert!(low < middle && middle < high);
            }
        }
    }
}
