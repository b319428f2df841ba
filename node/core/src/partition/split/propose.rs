//! Proposes a split on the leader.

use crate::consensus::RaftGroup;
use crate::meta::records;
use crate::partition::Partition;
use crate::partition::command::{Command, CommandKind, ReplicaLocation};
use crate::time::Now;

impl Partition {
    /// Proposes a split that was planned for the current range and members. Returns `false` if the
    /// split is obsolete or cannot be proposed now.
    pub fn propose_split(
        &mut self,
        group: &mut RaftGroup,
        split: &records::Split,
        now: Now,
    ) -> bool {
        if !self.serving
            || self.is_splitting()
            || !group.may_propose()
            || group.is_changing_membership()
            || !self.can_split(split)
        {
            return false;
        }
        let timestamp = self.next_timestamp(now);
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            timestamp: timestamp.0,
            kind: Some(CommandKind::Split(split.clone())),
            ..Default::default()
        };
        let Some((index, _)) = group.propose(command.encode_entry()) else {
            return false;
        };
        self.splits.proposed = Some(index);
        true
    }

    /// Returns whether `split` matches the current epoch and gives each member's node a replica of
    /// the child.
    pub fn can_split(&self, split: &records::Split) -> bool {
        let state = &self.state;
        // During a reversed move, a node may have two replicas. The child's single replica there
        // would be both a voter and a learner.
        let nodes: std::collections::BTreeSet<u64> =
            state.locations.iter().map(|p| p.node).collect();
        let has_child =
            |place: &ReplicaLocation| split.members.iter().any(|m| m.node == place.node);
        (split.range_version, split.member_version) == (state.range_version, state.member_version)
            && state.start < split.at
            && split.at < state.end
            && state.voters_outgoing.is_empty()
            && state.learners_next.is_empty()
            && nodes.len() == state.locations.len()
            && state.locations.iter().all(has_child)
    }
}
