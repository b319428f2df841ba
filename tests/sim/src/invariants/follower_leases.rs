//! A follower lease never hides a commit: no follower serves strong reads locally while any replica
//! knows of a committed entry that the follower lacks (docs/architecture/replication.md, "Follower
//! leases"; Moraru et al., "Paxos Quorum Leases", 2014).

use std::collections::BTreeMap;

use kv_core::ids::GroupId;

use super::Result;

#[derive(Debug, Default)]
pub struct FollowerLeases {
    groups: BTreeMap<GroupId, GroupLeases>,
}

#[derive(Debug, Default)]
struct GroupLeases {
    committed: u64,
    /// The last log index and the expiry of the follower lease in simulated time, by node.
    leases: BTreeMap<u64, (u64, u64)>,
}

/// The state of one replica at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub group: GroupId,
    pub committed: u64,
    pub last_index: u64,
    /// The simulated time at which its follower lease expires, or 0 if it has none.
    pub until_us: u64,
}

impl FollowerLeases {
    pub fn check(&mut self, node: u64, status: ReplicaStatus, at_us: u64) -> Result {
        let known = self.groups.entry(status.group).or_default();
        known.committed = known.committed.max(status.committed);
        let lease = (status.last_index, status.until_us);
        known.leases.insert(node, lease);
        known.leases.retain(|_, (_, until_us)| at_us < *until_us);
        let mut leases = known.leases.iter();
        match leases.find(|(_, (index, _))| *index < known.committed) {
            Some((node, (index, until_us))) => Err(format!(
                "node {node} reads group {} under a follower lease at index {index} for {} µs more, and {} is committed",
                status.group,
                until_us - at_us,
                known.committed
            )),
            None => Ok(()),
        }
    }

    pub fn remove_node(&mut self, node: u64) {
        for known in self.groups.values_mut() {
            known.leases.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_commit_during_follower_lease() {
        let status = |index, until_us| ReplicaStatus {
            group: GroupId(2),
            committed: index,
            last_index: index,
            until_us,
        };
        let mut leases = FollowerLeases::default();
        leases.check(2, status(7, 100), 0).unwrap();
        leases.check(1, status(8, 0), 100).unwrap();
        leases.check(2, status(8, 200), 100).unwrap();
        assert!(leases.check(1, status(9, 0), 199).is_err());
        leases.remove_node(2);
        assert!(leases.check(3, status(8, 300), 199).is_err());
    }
}
