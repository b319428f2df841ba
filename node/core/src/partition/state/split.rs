//! Applies a split on every replica, in one engine batch.

use prost::Message;
use raft::eraftpb::Entry;

use super::PartitionState;
use crate::ids::ReplicaId;
use crate::meta::records;
use crate::mutants::{Mutant, active};
use crate::partition::command::{
    ReplicaLocation, ReplicaState, intent_key, replica_key, request_key,
};
use crate::partition::consumers;
use crate::partition::intents::Intents;
use crate::partition::membership::highest_replica;
use crate::partition::split::SplitInit;
use crate::store::{Batch, ColumnFamily, KeyRange};
use crate::time::HlcTimestamp;

impl PartitionState {
    /// Returns whether `split` matches the current epoch and gives each member's node a replica of
    /// the child.
    pub fn can_split(&self, split: &records::Split) -> bool {
        let state = &self.replica;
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

    /// Gives the rows from the split key onward to a child, and returns it.
    pub(super) fn split(
        &mut self,
        split: &records::Split,
        entry: &Entry,
        batch: &mut Batch,
    ) -> SplitInit {
        let mut child = self.child_of(split, entry);
        consumers::split(
            &mut self.replica,
            &mut child,
            entry.index,
            child_version(split),
        );
        self.replica.end = split.at.clone();
        self.replica.range_version = child_version(split);
        let requests = if active(Mutant::RequestIdsLostAtSplit) {
            Vec::new()
        } else {
            self.requests
                .inherited(HlcTimestamp(self.replica.timestamp))
        };
        let child_intents = self.intents.split_off(&split.at);
        let intents = if active(Mutant::IntentsLostAtSplit) {
            Intents::default()
        } else {
            child_intents
        };
        if child.replica == 0 {
            // This replica is no longer a member, so this node does not keep the child's rows.
            batch.delete_range(KeyRange {
                column_family: ColumnFamily::State,
                start: intent_key(&child.start),
                end: intent_key(&child.end),
            });
            batch.delete_range(KeyRange {
                column_family: ColumnFamily::Data,
                start: child.start.clone(),
                end: child.end.clone(),
            });
        } else {
            for (number, dedup_entry) in &requests {
                batch.put(
                    ColumnFamily::State,
                    request_key(child.group(), *number),
                    dedup_entry.encode_to_vec(),
                );
            }
            batch.put(
                ColumnFamily::State,
                replica_key(child.group(), ReplicaId(child.replica)),
                child.encode_to_vec(),
            );
        }
        SplitInit {
            state: child,
            requests,
            intents,
            campaigns: false,
        }
    }

    /// Returns the initial state of the child's replica on this node. Its replica ID is 0 if there
    /// is none.
    fn child_of(&self, split: &records::Split, entry: &Entry) -> ReplicaState {
        let parent = &self.replica;
        let node_of = |replica: u64| {
            let place = parent.locations.iter().find(|p| p.replica == replica);
            place.map(|p| p.node)
        };
        let child_on = |node: u64| {
            let member = split.members.iter().find(|m| m.node == node);
            member.map(|m| m.replica)
        };
        let children = |replicas: &[u64]| {
            let mut children: Vec<u64> = replicas
                .iter()
                .filter_map(|replica| child_on(node_of(*replica)?))
                .collect();
            children.sort_unstable();
            children
        };
        let mut places: Vec<ReplicaLocation> = parent
            .locations
            .iter()
            .filter_map(|place| {
                Some(ReplicaLocation {
                    replica: child_on(place.node)?,
                    node: place.node,
                })
            })
            .collect();
        places.sort_unstable_by_key(|place| place.replica);
        let mut child = ReplicaState {
            group: split.child,
            replica: node_of(parent.replica).and_then(child_on).unwrap_or(0),
            table: parent.table,
            start: split.at.clone(),
            end: parent.end.clone(),
            range_version: child_version(split),
            member_version: parent.member_version,
            locations: places,
            voters: children(&parent.voters),
            learners: children(&parent.learners),
            applied_index: entry.index,
            applied_term: entry.term,
            timestamp: parent.timestamp,
            named_consumers: parent.named_consumers.clone(),
            emptied: parent.emptied,
            load_ended: parent.load_ended,
            split_index: entry.index,
            parent: parent.group,
            ..Default::default()
        };
        child.highest_replica = highest_replica(&child);
        child
    }
}

/// Returns the range version of both partitions after a split.
fn child_version(split: &records::Split) -> u64 {
    split.range_version + 1
}
