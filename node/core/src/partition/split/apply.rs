//! Applies a split on every replica, in one engine batch.

use prost::Message;
use raft::eraftpb::Entry;

use super::{SplitInit, group_record};
use crate::consensus::RaftGroup;
use crate::ids::ReplicaId;
use crate::meta::records;
use crate::mutants::{Mutant, active};
use crate::partition::command::{
    Command, CommandKind, ReplicaLocation, ReplicaState, intent_key, replica_key, request_key,
};
use crate::partition::intents::Intents;
use crate::partition::membership::highest_replica;
use crate::partition::{Effects, Partition, ReadIndexWaiter, ReplyTo, Stage, consumers, rejection};
use crate::store::{ColumnFamily, KeyRange};
use crate::time::HlcTimestamp;
use crate::wire::{Forward, ForwardResponse, Rejection};

impl Partition {
    pub(in crate::partition) fn apply_split(
        &mut self,
        group: &RaftGroup,
        command: Command,
        entry: &Entry,
        fx: &mut Effects,
    ) {
        if self.splits.proposed == Some(entry.index) {
            self.splits.proposed = None;
        }
        let Some(CommandKind::Split(split)) = command.kind else {
            return;
        };
        if command.term != entry.term
            || command.range_version != self.state.range_version
            || !self.can_split(&split)
        {
            self.not_applied += 1;
            return;
        }
        self.state.timestamp = self.state.timestamp.max(command.timestamp);
        let mut child = self.child_of(&split, entry);
        consumers::split(
            &mut self.state,
            &mut child,
            entry.index,
            child_version(&split),
        );
        self.state.end = split.at.clone();
        self.state.range_version = child_version(&split);
        let requests = if active(Mutant::RequestIdsLostAtSplit) {
            Vec::new()
        } else {
            self.requests.inherited(HlcTimestamp(self.state.timestamp))
        };
        let child_intents = self.intents.split_off(&split.at);
        let intents = if active(Mutant::IntentsLostAtSplit) {
            Intents::default()
        } else {
            child_intents
        };
        self.splits.last = Some(group_record(&child));
        if child.replica == 0 {
            // This replica is no longer a member, so this node does not keep the child's rows.
            fx.batch.delete_range(KeyRange {
                column_family: ColumnFamily::State,
                start: intent_key(&child.start),
                end: intent_key(&child.end),
            });
            fx.batch.delete_range(KeyRange {
                column_family: ColumnFamily::Data,
                start: child.start,
                end: child.end,
            });
        } else {
            for (number, dedup_entry) in &requests {
                fx.batch.put(
                    ColumnFamily::State,
                    request_key(child.group(), *number),
                    dedup_entry.encode_to_vec(),
                );
            }
            fx.batch.put(
                ColumnFamily::State,
                replica_key(child.group(), ReplicaId(child.replica)),
                child.encode_to_vec(),
            );
            fx.split_children.push(SplitInit {
                state: child,
                requests,
                intents,
                campaigns: group.is_leader(),
            });
        }
        self.fail_in_flight(group, fx);
    }

    /// Returns the initial state of the child's replica on this node. Its replica ID is 0 if there
    /// is none.
    fn child_of(&self, split: &records::Split, entry: &Entry) -> ReplicaState {
        let parent = &self.state;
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

    /// Fails all in-flight requests after a split, because they addressed the old range.
    fn fail_in_flight(&mut self, group: &RaftGroup, fx: &mut Effects) {
        self.generation += 1;
        self.latches.clear();
        self.proposed.clear();
        let writes = std::mem::take(&mut self.writes).into_values();
        let mut stale: Vec<(Forward, ReplyTo)> = self.take_blocked_reads();
        for writing in writes {
            // A proposed write follows the split in the log and will not be applied. However, a
            // retry can be sure of that only after the entry has been processed.
            let proposed = matches!(writing.stage, Stage::Proposed { .. });
            if proposed {
                fx.reply(
                    writing.to,
                    rejection(&writing.forward, Rejection::Uncertain, ""),
                )
            } else {
                stale.push((writing.forward, writing.to))
            }
        }
        let read_index_sent = std::mem::take(&mut self.read_index_sent).into_values();
        let waiters = std::mem::take(&mut self.read_index_queue)
            .into_iter()
            .chain(read_index_sent.flat_map(|c| c.waiters))
            .chain(
                std::mem::take(&mut self.confirmed)
                    .into_iter()
                    .flat_map(|(_, waiters)| waiters),
            );
        for waiters in waiters {
            match waiters {
                ReadIndexWaiter::Read(forward, to) => stale.push((forward, to)),
                ReadIndexWaiter::Reply(reply, to) => fx.reply(
                    to,
                    ForwardResponse {
                        records: self.records(Rejection::StaleRoute),
                        ..reply.withdraw(Rejection::StaleRoute)
                    },
                ),
            }
        }
        for (forward, to) in stale {
            self.reject_misrouted(group, &forward, to, Rejection::StaleRoute, fx);
        }
        let leader = group.leader().map_or(0, |(_, node)| node.0);
        self.fail_entries(leader, fx);
    }
}

/// Returns the range version of both partitions after a split.
fn child_version(split: &records::Split) -> u64 {
    split.range_version + 1
}
