//! What shards were like when they were last looked at. A step changes one group of many as a rule, and only what has changed can break
//! what held before.

use std::collections::BTreeMap;

use kv_core::ids::{GroupId, ReplicaId};
use kv_core::shard::Shard;

use super::loans::Stands;
use super::{Place, Seen};

/// All that the invariants of a group look at changes with one of these.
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
    pub fn of(seen: Seen<'_>) -> Signature {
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

/// What was seen at each place of a list.
#[derive(Debug)]
pub struct Known<T>(Vec<T>);

impl<T> Default for Known<T> {
    fn default() -> Self {
        Known(Vec::new())
    }
}

impl<T: PartialEq> Known<T> {
    /// Whether anything else was there before; it is known from now on.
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

/// One shard in one life of its node.
#[derive(Debug, Default)]
pub struct Steady {
    /// (life, whether the shard takes part, replicas that were removed anywhere, groups here): with any other of these all is looked at anew.
    scene: (u64, bool, usize, usize),
    pub groups: Known<Signature>,
    /// With the true moment at which each ends, 0 for none.
    pub leases: Known<(GroupId, u64)>,
    pub loans: Known<Stands>,
    /// With the range's version and the true moment at which each ends.
    pub services: Known<(GroupId, u64, u64)>,
}

/// By node and shard.
#[derive(Debug, Default)]
pub struct Shards(BTreeMap<(u64, u32), Option<Box<Steady>>>);

impl Shards {
    /// What was known of a shard, if it still counts.
    pub fn take(&mut self, place: Place<'_>, shard: &Shard, removed: usize) -> Box<Steady> {
        let groups = shard.inspect().count();
        let scene = (place.life, shard.is_ready(), removed, groups);
        let known = self.0.entry((place.node, place.shard)).or_default().take();
        known
            .filter(|known| known.scene == scene)
            .unwrap_or_else(|| {
                Box::new(Steady {
                    scene,
                    ..Steady::default()
                })
            })
    }

    pub fn put(&mut self, place: Place<'_>, steady: Box<Steady>) {
        self.0.insert((place.node, place.shard), Some(steady));
    }
}
