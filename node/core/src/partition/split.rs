//! Partition splits. See "Splits" in `docs/architecture/partitions.md`.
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
//!
//! This module has the leader's part. `state::split` runs on every replica, and `replica::split`
//! then creates the replica of the child.

use super::command::{Command, CommandKind, DedupEntry, ReplicaState};
use super::intents::Intents;
use super::leader::{ReadIndexWaiter, Stage};
use super::membership::members;
use super::{Effects, Partition, ReplyTo, rejection};
use crate::admission::PARTITION_REQUESTS_MAX;
use crate::consensus::RaftGroup;
use crate::meta::records;
use crate::mutants::{Mutant, active};
use crate::time::Now;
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
    /// Proposes a split that was planned for the current range and members. Returns `false` if the
    /// split is obsolete or cannot be proposed now.
    pub fn propose_split(
        &mut self,
        group: &mut RaftGroup,
        split: &records::Split,
        now: Now,
    ) -> bool {
        if !self.leader.serving
            || self.is_splitting()
            || !group.may_propose()
            || group.is_changing_membership()
            || !self.state.can_split(split)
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
        self.leader.proposed_split = Some(index);
        true
    }

    /// Continues after the split in log entry `index` was applied, or skipped.
    pub(super) fn on_split_applied(
        &mut self,
        group: &RaftGroup,
        index: u64,
        child: Option<Box<SplitInit>>,
        fx: &mut Effects,
    ) {
        if self.leader.proposed_split == Some(index) {
            self.leader.proposed_split = None;
        }
        let Some(child) = child else { return };
        self.last_child = Some(group_record(&child.state));
        if child.state.replica != 0 {
            let campaigns = group.is_leader();
            fx.split_children.push(SplitInit {
                campaigns,
                ..*child
            });
        }
        self.fail_in_flight(group, fx);
    }

    /// Fails all in-flight requests after a split, because they addressed the old range.
    fn fail_in_flight(&mut self, group: &RaftGroup, fx: &mut Effects) {
        self.generation += 1;
        let writes = self.leader.take_writes();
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
        for waiter in self.leader.read_index.take_all() {
            match waiter {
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

    /// Returns whether a split has been proposed and not yet applied.
    pub fn is_splitting(&self) -> bool {
        self.leader.proposed_split.is_some()
    }

    /// Returns the monotonic time in microseconds until which this replica may serve strong reads
    /// without ReadIndex, or 0 if it has no lease.
    pub fn lease_until(&self, group: &RaftGroup) -> u64 {
        if !self.trusts_leases || self.is_splitting() && !active(Mutant::LeaseKeptOverSplit) {
            0
        } else {
            group.lease_until()
        }
    }

    /// Releases a write's latch and requeues the write until the split or leader transfer has
    /// finished.
    pub(super) fn defer_write(&mut self, id: RequestId, fx: &mut Effects) {
        let writing = self
            .leader
            .writes
            .remove(&id)
            .expect("a write that is evaluated is pending");
        let row = writing.write().row.clone();
        self.leader.waiting.push((writing.forward, writing.to));
        if let Some(next) = self.leader.latches.release(&row) {
            self.start(next, fx);
        }
    }

    /// Rejects a read because the role or the range changed while it was in flight.
    pub(super) fn reject_outdated_read(
        &self,
        group: &RaftGroup,
        forward: &Forward,
        to: ReplyTo,
        fx: &mut Effects,
    ) {
        let why = if self.holds(forward) {
            Rejection::NotLeader
        } else {
            Rejection::StaleRoute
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
            .chain(self.last_child.clone())
            .collect()
    }

    /// Starts holding requests until an expected leader is elected, for example when this replica
    /// is the only known candidate.
    pub fn start_leader_wait(&mut self, now: Now) {
        self.leader.wait_until = now.mono_us + LEADER_WAIT_US;
    }

    /// Returns whether a request should wait for a leader transfer to finish, so that the response
    /// can name the new leader.
    pub(super) fn waits_for_successor(&self, group: &RaftGroup, now: Now) -> bool {
        now.mono_us < self.leader.wait_until
            && group.is_transferring_leader()
            && self.in_flight() < PARTITION_REQUESTS_MAX
    }

    /// Returns whether a request should wait because this replica expects to win the election.
    pub(super) fn waits_to_lead(&self, group: &RaftGroup, now: Now) -> bool {
        now.mono_us < self.leader.wait_until
            && !group.is_leader()
            && group.leader().is_none()
            && self.in_flight() < PARTITION_REQUESTS_MAX
    }

    /// Starts the wait for a leader once per leader transfer, and ends a wait that has succeeded or
    /// timed out. The wait may end without a leader.
    pub fn update_leader_wait(&mut self, group: &RaftGroup, now: Now, fx: &mut Effects) {
        if group.is_transferring_leader() && self.leader.wait_until == 0 {
            self.start_leader_wait(now);
        }
        let until = self.leader.wait_until;
        let awaits_leader = !group.is_leader() || group.is_transferring_leader();
        if until == 0 || now.mono_us < until && awaits_leader {
            return;
        }
        if group.is_transferring_leader() {
            // Keep the expired deadline, so that the wait does not restart during this transfer.
            self.reject_waiting(group, fx);
            return;
        }
        self.leader.wait_until = 0;
        if !group.is_leader() {
            self.reject_waiting(group, fx);
        }
    }

    /// Rejects the waiting requests with `NotLeader`, naming the leader if it is another replica.
    fn reject_waiting(&mut self, group: &RaftGroup, fx: &mut Effects) {
        let leader = group.leader().filter(|_| !group.is_leader());
        for (forward, to) in std::mem::take(&mut self.leader.waiting) {
            let reply = ForwardResponse {
                leader: leader.map_or(0, |(_, node)| node.0),
                range_version: self.state.range_version,
                ..rejection(&forward, Rejection::NotLeader, "")
            };
            fx.reply(to, reply);
        }
    }
}
