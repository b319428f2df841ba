//! Membership changes in a group's Raft log: their payload, and their effect on a replica's state.

use std::collections::BTreeMap;

use prost::Message;
use raft::eraftpb::{Entry, EntryType};

use crate::consensus::RaftGroup;
use crate::ids::{NodeId, ReplicaId};
use crate::meta::records::{Member, Role};
use crate::partition::command::{ReplicaLocation, ReplicaState};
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

/// Applies `entry` if it is a membership change. Returns `false` for any other entry.
pub fn apply(state: &mut ReplicaState, group: &mut RaftGroup, entry: &Entry) -> bool {
    if entry.get_entry_type() != EntryType::EntryConfChangeV2 {
        return false;
    }
    // The group's own leaders wrote the entry. If it cannot be decoded, all replicas skip it alike.
    let Ok(change) = codec::conf_change(&entry.data) else {
        return true;
    };
    let added = ChangeContext::decode(entry.context.clone()).unwrap_or_default();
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
    let Ok(conf) = group.apply_conf_change(&change, node_of) else {
        return true;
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
    group.set_members(
        places
            .into_iter()
            .map(|(replica, node)| (ReplicaId(replica), NodeId(node)))
            .collect(),
    );
    true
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
