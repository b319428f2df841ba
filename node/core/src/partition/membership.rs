//! Membership changes in a group's Raft log: their payload, and their effect on a replica's state.

use std::collections::BTreeMap;

use prost::Message;
use raft::eraftpb::{ConfChangeV2, ConfState, Entry};

use crate::consensus::RaftGroup;
use crate::ids::{NodeId, ReplicaId};
use crate::meta::records::{Member, Role};
use crate::partition::command::{ReplicaLocation, ReplicaState};
use crate::partition::committed::Error;
use crate::wire::codec;

/// The context of a membership change: the node of each replica.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeContext {
    #[prost(message, repeated, tag = "1")]
    pub places: Vec<ReplicaLocation>,
}

/// Encodes the context for a change that may add these members.
pub fn context(target: &[Member]) -> Vec<u8> {
    let places = target.iter().map(ReplicaLocation::from).collect();
    ChangeContext { places }.encode_to_vec()
}

/// The only part of a Raft group that applying an entry may use.
pub trait Membership {
    /// Applies a change, and returns the new configuration. `nodes` has the node of every replica
    /// before and after it. Returns `None` if the change is invalid for the current configuration.
    fn change(&mut self, change: &ConfChangeV2, nodes: Nodes) -> Option<ConfState>;

    fn set_nodes(&mut self, nodes: Nodes);
}

/// The node of each replica.
pub type Nodes = BTreeMap<ReplicaId, NodeId>;

impl Membership for RaftGroup {
    fn change(&mut self, change: &ConfChangeV2, nodes: Nodes) -> Option<ConfState> {
        self.apply_conf_change(change, nodes).ok()
    }

    fn set_nodes(&mut self, nodes: Nodes) {
        self.set_members(nodes);
    }
}

/// Applies an entry that holds a membership change.
pub(super) fn apply(
    state: &mut ReplicaState,
    raft: &mut impl Membership,
    entry: &Entry,
) -> Result<(), Error> {
    let change = codec::conf_change(&entry.data).map_err(|_| Error::Membership)?;
    let added = ChangeContext::decode(entry.context.clone()).map_err(|_| Error::Membership)?;
    let mut places: BTreeMap<u64, u64> = state
        .locations
        .iter()
        .map(|p| (p.replica, p.node))
        .collect();
    places.extend(added.places.iter().map(|p| (p.replica, p.node)));
    let node_of = places
        .iter()
        .map(|(replica, node)| (ReplicaId(*replica), NodeId(*node)))
        .collect();
    // All replicas have the same configuration at this entry, so they reject a change alike.
    let Some(conf) = raft.change(&change, node_of) else {
        return Ok(());
    };
    places.retain(|replica, _| {
        [
            &conf.voters,
            &conf.voters_outgoing,
            &conf.learners,
            &conf.learners_next,
        ]
        .iter()
        .any(|ids| ids.contains(replica))
    });
    state.locations = places
        .iter()
        .map(|(&replica, &node)| ReplicaLocation { replica, node })
        .collect();
    state.set_conf_state(&conf);
    state.highest_replica = highest_replica(state);
    state.member_version += 1;
    raft.set_nodes(
        places
            .into_iter()
            .map(|(replica, node)| (ReplicaId(replica), NodeId(node)))
            .collect(),
    );
    Ok(())
}

/// Returns the greatest replica ID that the group ever had.
pub fn highest_replica(state: &ReplicaState) -> u64 {
    let now = state.locations.iter().map(|p| p.replica).max();
    now.unwrap_or(0).max(state.highest_replica)
}

/// Returns whether the group can add `learner`. It cannot if the replica ID was used before, or if
/// the node already has a replica of the group. The metadata leader then planned from an outdated
/// membership, and plans again once it is up to date.
pub fn can_add_learner(state: &ReplicaState, learner: &Member) -> bool {
    learner.replica > highest_replica(state)
        && state.locations.iter().all(|p| p.node != learner.node)
}

/// Returns the members in the form of the metadata record. In a joint configuration, a voter of
/// either half counts as a voter.
pub fn members(state: &ReplicaState) -> Vec<Member> {
    state
        .locations
        .iter()
        .map(|place| {
            let votes = state.voters.contains(&place.replica)
                || state.voters_outgoing.contains(&place.replica);
            let role = if votes { Role::Voter } else { Role::Learner };
            Member {
                node: place.node,
                replica: place.replica,
                role: role as i32,
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learner_needs_new_id_and_free_node() {
        let place = |replica, node| ReplicaLocation { replica, node };
        let state = ReplicaState {
            locations: vec![place(11, 1), place(12, 2)],
            highest_replica: 14,
            ..Default::default()
        };
        let can_add = |replica, node| {
            let learner = Member {
                node,
                replica,
                role: Role::Voter as i32,
            };
            can_add_learner(&state, &learner)
        };
        assert!(can_add(15, 3));
        assert!(!can_add(13, 3), "replica 13 was already removed");
        assert!(!can_add(15, 2), "node 2 already has a replica");
    }
}
