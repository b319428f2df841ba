//! Limits the requests that wait for partitions that do not respond.
//!
//! Such a request holds its memory and its place among the requests in flight until its deadline.
//! Without a limit, the clients of one partition without a quorum would use up what all others
//! need. Below the limit, requests keep waiting, so that an election fails none.

use std::collections::BTreeMap;

use crate::api::Error;
use crate::ids::GroupId;

/// A partition is stuck if requests have waited for it this long and none has succeeded, in µs.
const STUCK_US: u64 = 2_000_000;
/// The most requests that wait for stuck partitions in a process, a quarter of what it accepts.
const REQUESTS_MAX: usize = 1024;
/// A request counts once more for each this many bytes.
const REQUEST_BYTES: usize = 16 << 10;
/// The least that one of several backlogs admits.
const SHARE_MIN: usize = 32;

/// The place of one request. It must be returned with [`Backlog::leave`].
#[derive(Debug)]
#[must_use]
pub struct Permit {
    group: GroupId,
    weight: usize,
}

#[derive(Debug)]
struct Waiting {
    weight: usize,
    /// When a request last succeeded, or else when the first began to wait, in monotonic µs.
    progress_us: u64,
}

/// The requests that wait for each partition.
#[derive(Debug)]
pub struct Backlog {
    waiting: BTreeMap<GroupId, Waiting>,
    limit: usize,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog::new(1)
    }
}

impl Backlog {
    /// Creates one of `shares` backlogs that divide the limit of a process.
    pub fn new(shares: u32) -> Backlog {
        Backlog {
            waiting: BTreeMap::new(),
            limit: (REQUESTS_MAX / shares.max(1) as usize).max(SHARE_MIN),
        }
    }

    /// Checks whether a request may wait for a partition, or go on waiting.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the partition is stuck and the limit is exceeded.
    pub fn admit(&self, group: GroupId, now_us: u64) -> Result<(), Error> {
        let is_stuck = |waiting: &&Waiting| now_us > waiting.progress_us + STUCK_US;
        let stuck = self.waiting.values().filter(is_stuck);
        if self.waiting.get(&group).filter(is_stuck).is_none()
            || stuck.map(|waiting| waiting.weight).sum::<usize>() <= self.limit
        {
            return Ok(());
        }
        let why = "the partition does not respond, and too many requests are waiting for it";
        Err(Error::Unavailable(why.into()))
    }

    /// Adds a request of `bytes` bytes.
    pub fn enter(&mut self, group: GroupId, bytes: usize, now_us: u64) -> Permit {
        let weight = 1 + bytes / REQUEST_BYTES;
        let first = Waiting {
            weight: 0,
            progress_us: now_us,
        };
        self.waiting.entry(group).or_insert(first).weight += weight;
        Permit { group, weight }
    }

    /// Removes a request. `is_served` says whether the partition has responded to it.
    pub fn leave(&mut self, permit: Permit, is_served: bool, now_us: u64) {
        let waiting = self.waiting.get_mut(&permit.group);
        let waiting = waiting.expect("a partition is listed until all its permits are returned");
        waiting.weight -= permit.weight;
        if waiting.weight == 0 {
            self.waiting.remove(&permit.group);
        } else if is_served {
            waiting.progress_us = now_us;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_only_the_excess_requests_of_stuck_partitions() {
        let (stuck, busy, late_us) = (GroupId(2), GroupId(3), STUCK_US + 1);
        let mut backlog = Backlog::new(1);
        let mut fill = |group| -> Vec<Permit> {
            let permits = (0..=REQUESTS_MAX + 1).map(|_| backlog.enter(group, 100, 0));
            permits.collect()
        };
        let (mut of_stuck, mut of_busy) = (fill(stuck), fill(busy));
        assert!(backlog.admit(stuck, STUCK_US).is_ok(), "an election");
        backlog.leave(of_busy.pop().unwrap(), true, STUCK_US);
        for _ in 0..2 {
            assert!(backlog.admit(stuck, late_us).is_err());
            assert!(backlog.admit(busy, late_us).is_ok());
            backlog.leave(of_stuck.pop().unwrap(), false, late_us);
        }
        assert!(backlog.admit(stuck, late_us).is_ok());
    }
}
