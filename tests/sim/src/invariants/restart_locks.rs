//! At most one restart lock is held, and none is granted if a group would lose its quorum
//! (docs/architecture/scheduler.md, "The restart lock").
//!
//! The metadata leader learns of an unavailable replica only after a delay, so a node counts as
//! unavailable only once it has been down for longer than that.

use std::collections::{BTreeMap, BTreeSet};

use super::Result;

/// The downtime after which a node counts as unavailable. A leader considers a replica alive for 2
/// s, the metadata leader trusts the leader's report for 3.5 s, and clocks run up to 5% slow.
const UNAVAILABLE_AFTER_US: u64 = 7_000_000;

/// The voters of a group, according to its leader.
#[derive(Clone, Debug)]
pub struct Quorum {
    pub group: u64,
    /// The nodes of the voters.
    pub nodes: Vec<u64>,
}

/// A restart lock whose grant has reached the requester.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestartLock {
    pub node: u64,
    /// The incarnation of the node that may stop.
    pub incarnation: u64,
}

#[derive(Debug, Default)]
pub struct RestartLocks {
    /// The simulated time since which each node has been down.
    down: BTreeMap<u64, u64>,
    /// The latest incarnation of each node.
    started: BTreeMap<u64, u64>,
    held: Option<RestartLock>,
    /// Locks that have been released before. The release may arrive late and end a new grant of the
    /// same lock.
    released: BTreeSet<RestartLock>,
}

impl RestartLocks {
    pub fn on_down(&mut self, node: u64, at_us: u64) {
        self.down.entry(node).or_insert(at_us);
    }

    /// Records that a node is running. A restart releases the lock of an earlier incarnation.
    pub fn on_up(&mut self, node: u64, incarnation: u64) {
        self.down.remove(&node);
        self.started.insert(node, incarnation);
        let is_over = |held: &RestartLock| held.node == node && held.incarnation < incarnation;
        self.held = self.held.filter(|held| !is_over(held));
    }

    /// Records that a lock is released, or is requested with a short TTL.
    pub fn on_released(&mut self, restart_lock: RestartLock) {
        self.released.insert(restart_lock);
        self.held = self.held.filter(|held| *held != restart_lock);
    }

    /// Checks the grant of a lock that was requested at `requested_us`. If `lasts` is true, the
    /// lock is held until the node restarts or the lock is released.
    pub fn on_granted(
        &mut self,
        restart_lock: RestartLock,
        requested_us: u64,
        lasts: bool,
        groups: &[Quorum],
    ) -> Result {
        if let Some(held) = self.held.filter(|held| *held != restart_lock) {
            return Err(format!(
                "{restart_lock:?} was granted while {held:?} is held"
            ));
        }
        let is_unavailable = |node: &u64| {
            self.down
                .get(node)
                .is_some_and(|since| since + UNAVAILABLE_AFTER_US < requested_us)
        };
        for Quorum { group, nodes } in groups {
            let (quorum, stays) = (nodes.len() / 2 + 1, |node: &&u64| {
                **node != restart_lock.node
            });
            let left = nodes
                .iter()
                .filter(stays)
                .filter(|node| !is_unavailable(node));
            let left = left.count();
            if nodes.contains(&restart_lock.node) && left < quorum {
                return Err(format!(
                    "{restart_lock:?} was granted although it leaves group {group} with {left} of {nodes:?}"
                ));
            }
        }
        // The node may have restarted while the response was in flight.
        let is_over =
            (self.started.get(&restart_lock.node)).is_some_and(|at| *at > restart_lock.incarnation);
        if lasts && !is_over && !self.released.contains(&restart_lock) {
            self.held = Some(restart_lock);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restart_lock(node: u64) -> RestartLock {
        RestartLock {
            node,
            incarnation: 1,
        }
    }

    fn group() -> [Quorum; 1] {
        [Quorum {
            group: 7,
            nodes: vec![1, 2, 3],
        }]
    }

    #[test]
    fn detects_two_concurrent_locks() {
        let mut restart_locks = RestartLocks::default();
        restart_locks
            .on_granted(restart_lock(1), 0, true, &group())
            .unwrap();
        restart_locks
            .on_granted(restart_lock(1), 0, true, &group())
            .unwrap();
        assert!(
            restart_locks
                .on_granted(restart_lock(2), 5, true, &group())
                .is_err()
        );
        restart_locks.on_up(1, 2);
        restart_locks
            .on_granted(restart_lock(2), 9, true, &group())
            .unwrap();
        restart_locks.on_released(restart_lock(2));
        restart_locks
            .on_granted(restart_lock(3), 9, true, &group())
            .unwrap();
        restart_locks.on_up(3, 2);
        restart_locks
            .on_granted(restart_lock(3), 9, true, &group())
            .unwrap();
        restart_locks
            .on_granted(restart_lock(4), 9, true, &group())
            .unwrap();
    }

    #[test]
    fn detects_grant_that_breaks_quorum() {
        let mut restart_locks = RestartLocks::default();
        restart_locks.on_down(3, 1_000);
        let early =
            restart_locks.on_granted(restart_lock(1), UNAVAILABLE_AFTER_US, false, &group());
        early.unwrap();
        let late = restart_locks.on_granted(
            restart_lock(1),
            UNAVAILABLE_AFTER_US + 2_000,
            false,
            &group(),
        );
        assert!(late.is_err());
        let elsewhere = Quorum {
            group: 8,
            nodes: vec![2, 3, 4],
        };
        let other = restart_locks.on_granted(
            restart_lock(1),
            UNAVAILABLE_AFTER_US + 2_000,
            false,
            &[elsewhere],
        );
        other.unwrap();
        restart_locks.on_up(3, 2);
        let again = restart_locks.on_granted(
            restart_lock(1),
            UNAVAILABLE_AFTER_US + 2_000,
            false,
            &group(),
        );
        again.unwrap();
    }
}
