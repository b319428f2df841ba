//! No row is served by two epochs: two replicas never serve strong reads of the same row locally at
//! the same time, regardless of their groups and of their ranges before a split
//! (docs/architecture/partitions.md, "Invariants").

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::ids::GroupId;
use kv_core::partition::command::ReplicaState;

use super::Result;

#[derive(Debug, Clone)]
struct LeasedRange {
    start: Bytes,
    end: Bytes,
    range_version: u64,
    /// The expiry of the lease, in simulated µs.
    until: u64,
}

#[derive(Debug, Default)]
pub struct OneEpoch {
    /// The ranges that are served under a lease, by keyspace and then by node and group.
    held: BTreeMap<u64, BTreeMap<(u64, GroupId), LeasedRange>>,
}

impl OneEpoch {
    pub fn check(&mut self, node: u64, state: &ReplicaState, at_us: u64, until_us: u64) -> Result {
        let id = (node, state.group());
        let keyspace = self.held.entry(state.table).or_default();
        if until_us <= at_us {
            keyspace.remove(&id);
            return Ok(());
        }
        if let Some(known) = keyspace.get_mut(&id)
            && known.range_version == state.range_version
        {
            // The range is unchanged. An overlapping lease is detected when it is acquired.
            known.until = until_us;
            return Ok(());
        }
        let new = LeasedRange {
            start: state.start.clone(),
            end: state.end.clone(),
            range_version: state.range_version,
            until: until_us,
        };
        let overlap = keyspace.iter().find(|(other, held)| {
            **other != id && held.until > at_us && held.start < new.end && new.start < held.end
        });
        if let Some(((other, group), held)) = overlap {
            return Err(format!(
                "rows are served twice: by node {other} in group {group} at range version {}, and by node {node} in group {} at range version {}",
                held.range_version, state.group, state.range_version
            ));
        }
        keyspace.insert(id, new);
        Ok(())
    }

    pub fn remove_node(&mut self, node: u64) {
        for keyspace in self.held.values_mut() {
            keyspace.retain(|(of, _), _| *of != node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(group: u64, start: &'static str, end: &'static str) -> ReplicaState {
        ReplicaState {
            group,
            start: start.into(),
            end: end.into(),
            ..Default::default()
        }
    }

    #[test]
    fn detects_parent_serving_after_split() {
        let mut epochs = OneEpoch::default();
        epochs.check(1, &state(5, "a", "m"), 0, 100).unwrap();
        epochs.check(2, &state(6, "m", "z"), 0, 100).unwrap();
        assert!(epochs.check(3, &state(7, "l", "n"), 50, 100).is_err());
        epochs.check(3, &state(7, "l", "n"), 100, 200).unwrap();
        epochs.remove_node(3);
        epochs.check(1, &state(5, "a", "z"), 150, 200).unwrap();
    }
}
