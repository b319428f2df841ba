//! The holders of the restart lock are in one zone and within their limit, and the lock is not
//! granted if a group would lose its quorum without all of them
//! (docs/architecture/scheduler.md, "The restart lock").
//!
//! The metadata leader learns of an unavailable replica only after a delay, so a node counts as
//! unavailable only once it has been down for longer than that.

use std::collections::{BTreeMap, BTreeSet};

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

/// A request for the restart lock.
#[derive(Clone, Debug)]
pub struct LockRequest {
    pub restart_lock: RestartLock,
    pub zone: String,
    pub max_holders: u32,
    /// When it was sent. Requests are concurrent only if they were sent at the same time.
    pub at_us: u64,
    /// Whether the lock is held until the node restarts or the lock is released.
    pub lasts: bool,
}

#[derive(Debug, Default)]
pub struct RestartLocks {
    /// The simulated time since which each node has been down.
    down: BTreeMap<u64, u64>,
    /// The latest incarnation of each node.
    started: BTreeMap<u64, u64>,
    held: BTreeMap<RestartLock, LockRequest>,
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
        self.held.retain(|held, _| !is_over(held));
    }

    /// Records that a lock is released, or is requested with a short TTL.
    pub fn on_released(&mut self, restart_lock: RestartLock) {
        self.released.insert(restart_lock);
        self.held.remove(&restart_lock);
    }

    /// Checks a grant, and returns the number of other holders.
    pub fn on_granted(
        &mut self,
        request: &LockRequest,
        groups: &[Quorum],
    ) -> Result<usize, String> {
        let restart_lock = request.restart_lock;
        // The node may have restarted while the response was in flight.
        let is_over =
            (self.started.get(&restart_lock.node)).is_some_and(|at| *at > restart_lock.incarnation);
        let is_held = request.lasts && !is_over && !self.released.contains(&restart_lock);
        // A concurrent request may have been granted after this lock had ended.
        let others: Vec<&LockRequest> = { self.held.values() }
            .filter(|held| held.restart_lock != restart_lock)
            .filter(|held| is_held || held.at_us < request.at_us)
            .collect();
        let count = others.len();
        if count >= request.max_holders as usize || others.iter().any(|it| it.zone != request.zone)
        {
            return Err(format!("{request:?} was granted beside {others:?}"));
        }
        let is_unavailable = |node: &u64| {
            let down_since = self.down.get(node);
            down_since.is_some_and(|since| since + UNAVAILABLE_AFTER_US < request.at_us)
                || others.iter().any(|held| held.restart_lock.node == *node)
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
        if is_held {
            self.held
                .entry(restart_lock)
                .or_insert_with(|| request.clone());
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(node: u64, zone: &str, max_holders: u32) -> LockRequest {
        LockRequest {
            restart_lock: RestartLock {
                node,
                incarnation: 1,
            },
            zone: zone.to_owned(),
            max_holders,
            at_us: 0,
            lasts: true,
        }
    }

    fn group(nodes: [u64; 3]) -> [Quorum; 1] {
        let nodes = nodes.to_vec();
        [Quorum { group: 7, nodes }]
    }

    #[test]
    fn detects_two_concurrent_locks() {
        let mut locks = RestartLocks::default();
        let grant = |locks: &mut RestartLocks, node| locks.on_granted(&request(node, "a", 1), &[]);
        grant(&mut locks, 1).unwrap();
        grant(&mut locks, 1).unwrap();
        assert!(grant(&mut locks, 2).is_err());
        locks.on_up(1, 2);
        grant(&mut locks, 2).unwrap();
        locks.on_released(request(2, "a", 1).restart_lock);
        grant(&mut locks, 3).unwrap();
        locks.on_up(3, 2);
        grant(&mut locks, 3).unwrap();
        grant(&mut locks, 4).unwrap();
    }

    #[test]
    fn detects_holders_that_must_not_share_the_lock() {
        let mut locks = RestartLocks::default();
        let mut grant = |node, zone| locks.on_granted(&request(node, zone, 2), &group([1, 2, 3]));
        assert_eq!(grant(1, "a"), Ok(0));
        assert!(grant(2, "a").is_err(), "the group needs node 1 or 2");
        assert!(grant(4, "b").is_err(), "the zones differ");
        assert_eq!(grant(4, "a"), Ok(1));
        assert!(grant(5, "a").is_err(), "the limit is reached");
    }

    #[test]
    fn detects_grant_that_breaks_quorum() {
        let at = |at_us| LockRequest {
            at_us,
            ..request(1, "a", 1)
        };
        let (early, late) = (at(UNAVAILABLE_AFTER_US), at(UNAVAILABLE_AFTER_US + 2_000));
        let mut locks = RestartLocks::default();
        locks.on_down(3, 1_000);
        locks.on_granted(&early, &group([1, 2, 3])).unwrap();
        assert!(locks.on_granted(&late, &group([1, 2, 3])).is_err());
        locks.on_granted(&late, &group([2, 3, 4])).unwrap();
        locks.on_up(3, 2);
        locks.on_granted(&late, &group([1, 2, 3])).unwrap();
    }
}
