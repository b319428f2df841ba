//! Finds the reason for a replica's leader changes.

use super::{Event, Kind, Reason};
use crate::consensus::RaftGroup;
use crate::ids::{NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::partition::command::ReplicaState;

/// A leader transfer that this replica started as leader.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    term: u64,
    to: ReplicaId,
    reason: Reason,
}

/// What a replica has seen of its group's leaders since the node started.
#[derive(Debug, Default)]
pub struct LeaderHistory {
    /// The replica existed before the node started, so there may have been earlier leaders.
    pub restarted: bool,
    /// The term and the node of the latest leader.
    last: Option<(u64, NodeId)>,
    /// The latest term whose election was caused by a leader transfer.
    transfer_term: u64,
    transfer: Option<Transfer>,
}

impl LeaderHistory {
    /// Starts a leader transfer, unless one is in progress. `reason` is `None` if the metadata
    /// leader reports the transfer.
    pub fn transfer(&mut self, group: &mut RaftGroup, to: ReplicaId, reason: Option<Reason>) {
        if group.may_propose() {
            let term = group.term();
            self.transfer = reason.map(|reason| Transfer { term, to, reason });
        }
        group.transfer_leader(to);
    }

    /// Call this after the group has processed a message of a leader transfer.
    pub fn on_transfer_message(&mut self, group: &RaftGroup) {
        self.transfer_term = group.term();
    }

    /// Returns an event if the replica on `node` was elected or has completed a transfer.
    pub fn on_role_change(
        &mut self,
        group: &RaftGroup,
        replica: &ReplicaState,
        node: NodeId,
        state: &MetaState,
    ) -> Option<Event> {
        let term = group.term();
        let event = |kind, reason, to: NodeId, from: Option<NodeId>| Event {
            term: Some(term),
            ..Event::new(kind, reason)
                .with_partition(state, group.id, replica.table)
                .with_node(state, to.0)
                .with_previous_node(state, from.map(|node| node.0))
        };
        let leader = group.leader();
        let transfer = self.transfer.take_if(|transfer| transfer.term < term);
        if group.is_leader() {
            let reason = self.election_reason(node, replica.range_version);
            let previous = self.last.replace((term, node)).map(|(_, node)| node);
            return Some(event(Kind::LeaderElected, reason, node, previous));
        }
        if let Some((_, leader)) = leader {
            self.last = Some((term, leader));
        }
        // Report the transfer upon voting for the successor. A node that shuts down may never hear
        // from the new leader.
        let successor = leader.map_or(ReplicaId(group.hard_state().vote), |(id, _)| id);
        let transfer = transfer.filter(|t| t.term + 1 == term && t.to == successor)?;
        let (kind, to) = (Kind::LeaderTransferred, *group.members().get(&successor)?);
        Some(event(kind, transfer.reason, to, Some(node)))
    }

    fn election_reason(&self, node: NodeId, range_version: u64) -> Reason {
        match self.last {
            Some((term, _)) if self.transfer_term > term => Reason::Transfer,
            Some((_, previous)) if previous == node => Reason::Reelected,
            Some(_) => Reason::LeaderUnreachable,
            None if self.restarted => Reason::Restart,
            None if range_version > 1 => Reason::Split,
            None => Reason::FirstElection,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_reason_for_an_election() {
        let reason = |restarted, last: Option<u64>, transfer_term, range_version| {
            let history = LeaderHistory {
                restarted,
                last: last.map(|node| (5, NodeId(node))),
                transfer_term,
                transfer: None,
            };
            history.election_reason(NodeId(1), range_version)
        };
        assert_eq!(reason(false, None, 0, 1), Reason::FirstElection);
        assert_eq!(reason(false, None, 0, 2), Reason::Split);
        assert_eq!(reason(true, None, 0, 2), Reason::Restart);
        assert_eq!(reason(true, Some(1), 0, 2), Reason::Reelected);
        assert_eq!(reason(true, Some(2), 6, 2), Reason::Transfer);
        // The previous leader was itself elected after a transfer.
        assert_eq!(reason(true, Some(2), 5, 2), Reason::LeaderUnreachable);
    }
}
