//! The idempotency keys of a proxy's writes.

use std::collections::BTreeSet;
use std::time::Instant;

use kv_api::IdempotencyKey;
use kv_api::time::HlcTimestamp;
use parking_lot::Mutex;

use crate::runtime::clock::Clock;

#[derive(Debug, Default)]
struct Numbers {
    last: u64,
    unfinished: BTreeSet<u64>,
}

/// Numbers the writes of a proxy, and tracks which of them are unfinished.
#[derive(Debug)]
pub struct Keys {
    origin: u64,
    numbers: Mutex<Numbers>,
}

/// The key of a write that the proxy may still send, or whose response it waits for. The floors of
/// later keys stay at or below its number until it is dropped.
#[derive(Debug)]
pub struct UnfinishedWrite<'a> {
    pub key: IdempotencyKey,
    keys: &'a Keys,
}

impl Keys {
    /// `origin` must be random for each process.
    pub fn new(origin: u64) -> Keys {
        Keys {
            origin,
            numbers: Mutex::default(),
        }
    }

    /// Creates the key for a write that must not be applied after `deadline`.
    pub fn begin(&self, deadline: Instant) -> UnfinishedWrite<'_> {
        let left = deadline.saturating_duration_since(Instant::now());
        let deadline = HlcTimestamp::from_wall(Clock.now().wall_ms + left.as_millis() as u64);
        let mut numbers = self.numbers.lock();
        numbers.last += 1;
        let number = numbers.last;
        let floor = numbers.unfinished.first().copied().unwrap_or(number);
        numbers.unfinished.insert(number);
        UnfinishedWrite {
            key: IdempotencyKey::new(self.origin, number, floor, deadline),
            keys: self,
        }
    }
}

impl Drop for UnfinishedWrite<'_> {
    fn drop(&mut self) {
        let mut numbers = self.keys.numbers.lock();
        numbers.unfinished.remove(&self.key.id.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_is_the_lowest_unfinished_write() {
        let (keys, now) = (Keys::new(7), Instant::now());
        let (first, second) = (keys.begin(now), keys.begin(now));
        assert_eq!((first.key.floor, second.key.floor), (1, 1));
        drop(second);
        assert_eq!(keys.begin(now).key.floor, 1);
        drop(first);
        assert_eq!(keys.begin(now).key.floor, 4);
    }
}
