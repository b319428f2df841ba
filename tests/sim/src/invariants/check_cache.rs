//! A cache of each reactor's state at its last check. A step usually changes only one of many
//! groups, and only a changed group can violate an invariant that held before.

use std::collections::BTreeMap;

use kv_core::ids::{GroupId, ReplicaId};
use kv_core::reactor::Reactor;

use super::follower_leases::ReplicaStatus;
use super::{Observation, ReactorContext};

/// A summary of a replica that changes whenever any input of the per-group invariants changes.
#[derive(Debug, PartialEq, Eq)]
pub struct Signature {
    replica: ReplicaId,
    term: u64,
    is_leader: bool,
    commit: u64,
    applied: u64,
    member_version: u64,
}

impl Signature {
    pub fn of(seen: Observation<'_>) -> Signature {
        Signature {
            replica: seen.group.replica,
            term: seen.group.term(),
            is_leader: seen.group.is_leader(),
            commit: seen.group.committed(),
            applied: seen.state.applied_index,
            member_version: seen.state.member_version,
        }
    }
}

/// The last value observed at each index of a list.
#[derive(Debug)]
pub struct LastSeen<T>(Vec<T>);

impl<T> Default for LastSeen<T> {
    fn default() -> Self {
        LastSeen(Vec::new())
    }
}

impl<T: PartialEq> LastSeen<T> {
    /// Stores `now` at index `at`, and returns whether it differs from the previous value.
    pub fn is_new(&mut self, at: usize, now: T) -> bool {
        match self.0.get_mut(at) {
            Some(known) if *known == now => false,
            Some(known) => {
                *known = now;
                true
            }
            None => {
                self.0.push(now);
                true
            }
        }
    }
}

/// The cached state of one reactor in one generation of its node.
#[derive(Debug, Default)]
pub struct CheckCache {
    /// The node generation, whether the reactor is ready, the number of removed replicas in the
    /// cluster, and the number of local groups. A change in any of them invalidates the cache.
    validity: (u64, bool, usize, usize),
    pub groups: LastSeen<Signature>,
    /// Each group and the simulated time at which its leader lease expires, or 0 if it has none.
    pub leases: LastSeen<(GroupId, u64)>,
    pub follower_leases: LastSeen<ReplicaStatus>,
    /// Each group that serves reads, with its range version and the simulated time at which its
    /// lease expires.
    pub services: LastSeen<(GroupId, u64, u64)>,
}

/// The cached states, by node and reactor.
#[derive(Debug, Default)]
pub struct CheckCaches(BTreeMap<(u64, u32), Option<Box<CheckCache>>>);

impl CheckCaches {
    /// Takes the cached state of a reactor, or returns an empty one if the cache is invalid.
    pub fn take(
        &mut self,
        context: ReactorContext<'_>,
        reactor: &Reactor,
        removed: usize,
    ) -> Box<CheckCache> {
        let groups = reactor.inspect().count();
        let validity = (context.generation, reactor.is_ready(), removed, groups);
        let known = self
            .0
            .entry((context.node, context.reactor))
            .or_default()
            .take();
        known
            .filter(|known| known.validity == validity)
            .unwrap_or_else(|| {
                Box::new(CheckCache {
                    validity,
                    ..CheckCache::default()
                })
            })
    }

    pub fn put(&mut self, context: ReactorContext<'_>, cache: Box<CheckCache>) {
        self.0.insert((context.node, context.reactor), Some(cache));
    }
}
