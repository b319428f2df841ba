//! Tracks the automatic splits that the replica limit has rejected, for the cluster's status.
//!
//! Every metadata replica applies the rejected commands, so a new leader knows them too.

use std::collections::{BTreeMap, BTreeSet};

use crate::meta::MetaState;
use crate::meta::capacity::ReplicaCounts;
use crate::meta::wire::{Change, MetaRejection, Outcome};

/// A split that has not been requested again for this long is no longer needed, in µs.
const NEEDED_US: u64 = 300_000_000;

/// The splits that are blocked now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockedSplits {
    pub partitions: u64,
    /// The ids of the nodes whose limits block them.
    pub nodes: BTreeSet<u64>,
}

/// By partition: when its split was last rejected, in monotonic µs.
#[derive(Debug, Default)]
pub(super) struct RejectedSplits(BTreeMap<u64, u64>);

impl RejectedSplits {
    pub fn record(&mut self, change: Option<&Change>, outcome: &Outcome, now_us: u64) {
        let Some(Change::BeginSplit(split)) = change else {
            return;
        };
        match outcome.rejection() {
            MetaRejection::Limit if !split.manual => drop(self.0.insert(split.group, now_us)),
            MetaRejection::None => drop(self.0.remove(&split.group)),
            _ => {}
        }
    }

    pub fn expire(&mut self, now_us: u64) {
        self.0.retain(|_, at_us| now_us < *at_us + NEEDED_US);
    }

    /// Returns the rejected splits that would be rejected again.
    pub fn blocked(&self, state: &MetaState) -> BlockedSplits {
        let mut blocked = BlockedSplits::default();
        if self.0.is_empty() {
            return blocked;
        }
        let counts = ReplicaCounts::of(state);
        for group in self.0.keys().filter_map(|id| state.groups.get(id)) {
            let mut full = counts.full_members(state, group).peekable();
            blocked.partitions += u64::from(full.peek().is_some());
            blocked.nodes.extend(full.map(|node| node.id));
        }
        blocked
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::wire::BeginSplit;
    use crate::scheduler::fixtures::{cluster, with_partitions};

    #[test]
    fn a_split_is_blocked_while_it_is_needed_and_a_node_is_full() {
        let mut state = with_partitions(cluster(3), 1);
        state.nodes.get_mut(&2).unwrap().replicas_max = 1;
        let rejected = |manual| {
            let split = Change::BeginSplit(BeginSplit {
                group: *state.groups.keys().next_back().unwrap(),
                manual,
                ..Default::default()
            });
            let outcome = Outcome {
                rejection: MetaRejection::Limit as i32,
                ..Default::default()
            };
            let mut splits = RejectedSplits::default();
            splits.record(Some(&split), &outcome, 0);
            splits
        };
        assert_eq!(rejected(true).blocked(&state), BlockedSplits::default());

        let mut splits = rejected(false);
        let blocked = splits.blocked(&state);
        assert_eq!((blocked.partitions, blocked.nodes), (1, [2].into()));

        let mut larger = state.clone();
        larger.nodes.get_mut(&2).unwrap().replicas_max = 2;
        assert_eq!(splits.blocked(&larger), BlockedSplits::default());

        splits.expire(NEEDED_US);
        assert_eq!(splits.blocked(&state), BlockedSplits::default());
    }
}
