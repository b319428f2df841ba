//! Proposes and applies partition splits. See "A split" in this crate's `DESIGN.md`.
//!
//! ```text
//!   split planned for this epoch ─► suspend lease and writes ─► propose ─► apply in one batch:
//!     parent  [start, at)  range version + 1
//!     child   [at, end)    the same range version, replicas on the same nodes; inherits the HLC
//!                          timestamp, the dedup table and the change log consumers
//! ```
//! Invariants:
//! - Nothing that was evaluated before a split is applied or returned after it, because the range
//!   version has changed.
//! - The leader has no lease between proposing and applying a split, because another replica may
//!   already have applied it and lead the child.
//! - The child's log starts after the parent's split entry. Inherited dedup rows have lower
//!   numbers, so they never collide with the child's own.

use prost::Message;
use raft::eraftpb::Entry;

use super::command::{
    Command, CommandKind, DedupEntry, ReplicaLocation, ReplicaState, intent_key, replica_key,
    request_key,
};
use super::intents::Intents;
use super::{AdmissionState, Effects, Gated, Partition, ReplyTo, Stage, consumers, rejection};
use crate::admission::PARTITION_REQUESTS_MAX;
use crate::api::Operation;
use crate::consensus::RaftGroup;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::records;
use crate::mutants::{Mutant, active};
use crate::scheduler::membership::{highest_replica, members};
use crate::store::{KeyRange, Keyspace};
use crate::time::{HlcTimestamp, Now};
use crate::wire::{Forward, ForwardResponse, Rejection, RequestId};

/// How long requests wait for an expected leader, in microseconds. The parent's leader is expected
/// to lead the child of a split, and the target of a leader transfer to lead its partition.
const LEADER_WAIT_US: u64 = 400_000;

/// The initial state of a replica that a split created.
#[derive(Clone, Debug)]
pub struct SplitInit {
    pub state: ReplicaState,
    /// The rows of the inherited dedup table.
    pub requests: Vec<(u64, DedupEntry)>,
    /// The intents in the child's range. Their engine rows stay in place.
    pub intents: Intents,
    /// Whether the replica campaigns immediately, because this node leads its parent.
    pub campaigns: bool,
}

/// A replica's in-memory state for splits and for waiting for a leader.
#[derive(Debug, Default)]
pub(super) struct Splits {
    /// The log index of the split that this leader has proposed and not yet applied.
    pub proposed: Option<u64>,
    /// The child of the latest split since the process started.
    last: Option<records::GroupRecord>,
    /// The monotonic time in microseconds until which requests wait for this replica, or for the
    /// target of its leader transfer, to become the leader. 0 if they do not wait.
    pub leader_wait_until: u64,
}

/// Converts a replica's state to the partition's metadata record.
fn group_record(state: &ReplicaState) -> records::GroupRecord {
    records::GroupRecord {
        id: state.group,
        table: state.table,
        start: state.start.clone(),
        end: state.end.clone(),
        range_version: state.range_version,
        member_version: state.member_version,
        members: members(state),
        ..Default::default()
    }
}

impl Partition {
    /// Returns whether a split has been proposed and not yet applied.
    pub fn is_splitting(&self) -> bool {
        self.splits.proposed.is_some()
    }

    /// Returns the monotonic time in microseconds until which this replica may serve strong reads
    /// without ReadIndex, or 0 if it has no lease.
    pub fn lease_until(&self, group: &RaftGroup) -> u64 {
        if self.is_splitting() && !active(Mutant::LeaseKeptOverSplit) {
            0
        } else {
            group.lease_until()
        }
    }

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
        let stamp = self.next_timestamp(now);
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            timestamp: stamp.0,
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

    /// Releases a write's latch and requeues the write until the split or leader transfer has
    /// finished.
    pub(super) fn defer_write(&mut self, id: RequestId, fx: &mut Effects) {
        let Some(writing) = self.writes.remove(&id) else {
            return;
        };
        let operation = writing.forward.operation.as_ref();
        let row = operation.and_then(Operation::write);
        let row = row.map(|write| write.row.clone()).unwrap_or_default();
        self.waiting.push((writing.forward, writing.to));
        if let Some(next) = self.latches.release(&row) {
            self.start(next, fx);
        }
    }

    pub(super) fn apply_split(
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
        let requests = match active(Mutant::RequestIdsLostAtSplit) {
            true => Vec::new(),
            false => self.requests.inherited(HlcTimestamp(self.state.timestamp)),
        };
        let child_intents = self.intents.split_off(&split.at);
        let intents = match active(Mutant::IntentsLostAtSplit) {
            true => Intents::default(),
            false => child_intents,
        };
        self.splits.last = Some(group_record(&child));
        if child.replica == 0 {
            // This replica is no longer a member, so this node does not keep the child's rows.
            fx.batch.delete_range(KeyRange {
                keyspace: Keyspace::State,
                start: intent_key(&child.start),
                end: intent_key(&child.end),
            });
            fx.batch.delete_range(KeyRange {
                keyspace: Keyspace::Data,
                start: child.start,
                end: child.end,
            });
        } else {
            for (number, remembered) in &requests {
                fx.batch.put(
                    Keyspace::State,
                    request_key(child.group(), *number),
                    remembered.encode_to_vec(),
                );
            }
            fx.batch.put(
                Keyspace::State,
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
            match proposed {
                true => fx.reply(
                    writing.to,
                    rejection(&writing.forward, Rejection::Uncertain, ""),
                ),
                false => stale.push((writing.forward, writing.to)),
            }
        }
        let read_index_sent = std::mem::take(&mut self.read_index_sent).into_values();
        let gated = std::mem::take(&mut self.read_index_queue)
            .into_iter()
            .chain(read_index_sent.flat_map(|c| c.gated))
            .chain(
                std::mem::take(&mut self.confirmed)
                    .into_iter()
                    .flat_map(|(_, gated)| gated),
            );
        for gated in gated {
            match gated {
                Gated::Read(forward, to) => stale.push((forward, to)),
                Gated::Reply(reply, to) => fx.reply(
                    to,
                    ForwardResponse {
                        rejection: Some(Rejection::StaleRoute as i32),
                        item: None,
                        records: self.records(Rejection::StaleRoute),
                        ..reply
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

    /// Rejects a read because the role or the range changed while it was in flight.
    pub(super) fn reject_outdated_read(
        &self,
        group: &RaftGroup,
        forward: &Forward,
        to: ReplyTo,
        fx: &mut Effects,
    ) {
        let why = match self.holds(forward) {
            true => Rejection::NotLeader,
            false => Rejection::StaleRoute,
        };
        self.reject_misrouted(group, forward, to, why, fx);
    }

    /// Returns the partition records that let the sender of a stale route update it.
    pub(super) fn records(&self, why: Rejection) -> Vec<records::GroupRecord> {
        if why != Rejection::StaleRoute || self.state.applied_index == 0 {
            return Vec::new();
        }
        let own = group_record(&self.state);
        std::iter::once(own)
            .chain(self.splits.last.clone())
            .collect()
    }

    /// Starts holding requests until an expected leader is elected, for example when this replica
    /// is the only known candidate.
    pub fn start_leader_wait(&mut self, now: Now) {
        self.splits.leader_wait_until = now.mono_us + LEADER_WAIT_US;
    }

    /// Returns whether a request should wait for a leader transfer to finish, so that the response
    /// can name the new leader.
    pub(super) fn waits_for_successor(
        &self,
        group: &RaftGroup,
        admission_state: AdmissionState,
        now: Now,
    ) -> bool {
        now.mono_us < self.splits.leader_wait_until
            && group.is_transferring_leader()
            && !admission_state.clock_ahead
            && self.in_flight() < PARTITION_REQUESTS_MAX
    }

    /// Returns whether a request should wait because this replica expects to win the election.
    pub(super) fn waits_to_lead(
        &self,
        group: &RaftGroup,
        admission_state: AdmissionState,
        now: Now,
    ) -> bool {
        now.mono_us < self.splits.leader_wait_until
            && !group.is_leader()
            && group.leader().is_none()
            && !admission_state.clock_ahead
            && self.in_flight() < PARTITION_REQUESTS_MAX
    }

    /// Starts the wait for a leader once per leader transfer, and ends a wait that has succeeded or
    /// timed out. The wait may end without a leader.
    pub fn update_leader_wait(&mut self, group: &RaftGroup, now: Now, fx: &mut Effects) {
        if group.is_transferring_leader() && self.splits.leader_wait_until == 0 {
            self.start_leader_wait(now);
        }
        let until = self.splits.leader_wait_until;
        let awaits_leader = !group.is_leader() || group.is_transferring_leader();
        if until == 0 || now.mono_us < until && awaits_leader {
            return;
        }
        if group.is_transferring_leader() {
            // Keep the expired deadline, so that the wait does not restart during this transfer.
            self.reject_waiting(group, fx);
            return;
        }
        self.splits.leader_wait_until = 0;
        if !group.is_leader() {
            self.reject_waiting(group, fx);
        }
    }

    /// Rejects the waiting requests with `NotLeader`, naming the leader if it is another replica.
    fn reject_waiting(&mut self, group: &RaftGroup, fx: &mut Effects) {
        let leader = group.leader().filter(|_| !group.is_leader());
        for (forward, to) in std::mem::take(&mut self.waiting) {
            let reply = ForwardResponse {
                leader: leader.map_or(0, |(_, node)| node.0),
                range_version: self.state.range_version,
                ..rejection(&forward, Rejection::NotLeader, "")
            };
            fx.reply(to, reply);
        }
    }
}

/// Returns the range version of both partitions after a split.
pub fn child_version(split: &records::Split) -> u64 {
    split.range_version + 1
}

/// Returns the group of the partition that a split creates.
pub fn child_group(split: &records::Split) -> GroupId {
    GroupId(split.child)
}
