//! A partition: a range of rows that one Raft group replicates. A [`Partition`] has two halves.
//! `state` is what all replicas share, and only committed entries change it. `leader` holds the
//! requests in flight, which the other modules process.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `apply` | Passes committed entries to `state`, and responds to their requests. |
//! | `archive` | Resolves timestamps and advances the checkpoints of backups. |
//! | `batch` | Puts the writes of one step into one log entry. |
//! | `chain` | Evaluates the writes that wait for one row together. |
//! | [`collections`] | Enforces the size limit of item collections. |
//! | [`command`] | Defines log commands, the replica state and their keys. |
//! | [`committed`] | Decodes committed entries, also for the metadata group. |
//! | [`counts`] | Counts items and index entries. |
//! | `definition` | Holds the table definition and computes index entries. |
//! | `deletes` | Gives absent items a version, for transactional reads. |
//! | `effects` | Defines the I/O that a partition requests. |
//! | `entries` | Writes the entries of global indexes. |
//! | [`evaluate`] | Evaluates conditions and updates. |
//! | [`consumers`] | Tracks the consumers of the change log and their checkpoints. |
//! | [`intents`] | Stores and resolves the write intents of transactions. |
//! | [`latch`] | Serializes writes to one row. |
//! | `loading` | Loads the items of restores and imports. |
//! | `logging` | Decides how much of a write goes into the change log. |
//! | [`membership`] | Applies membership changes to a replica's state. |
//! | `memory` | Charges the dedup table and the intents to the node's budgets. |
//! | `reads` | Serves eventual reads, lease reads and ReadIndex reads. |
//! | [`regions`], [`replicated`] | Hold the state and the versions of a global table. |
//! | `responses` | Builds error responses. |
//! | [`dedup`] | Deduplicates retried requests. |
//! | [`split`] | Proposes splits, and waits for an expected leader. |
//! | `stream_size` | Chooses where a partition with a large stream splits. |
//! | `writes` | Admits, evaluates and proposes writes. |
//!
//! ```text
//!   write ─► duplicate? ─► row latch ─► read old record ─► evaluate ─► propose
//!               │                                                         │ committed
//!               └► original response          response ◄─ apply (row, change, request ID, state)
//!
//!   read  ─► lease? ─► read ─► lease still valid? ─► response
//!               └ no ─► ReadIndex ─► wait until applied ─► read ─► response
//! ```
//! Invariants:
//! - A leader evaluates writes only after it has applied an entry of its own term. By then it has
//!   applied every acknowledged write.
//! - Between the evaluation of a write and its application, no other write to the row is evaluated,
//!   except those of its chain.
//! - A command is not applied (`NotApplied`) if it was evaluated in another term, under another
//!   range version, or after its deadline.
//! - A rejection that depends on stored data, such as a failed condition, is treated as a strong
//!   read: the leader returns it only after verifying that it still leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
pub use kv_api::counts;
use kv_model::encoding::record;

use self::collections::Collections;
use self::leader::{Leader, PendingWrite, ReadIndexWaiter, Stage};
use self::memory::RetainedMemory;
use self::responses::{check_deadline, rejection, throttled};
use crate::admission::{AdmissionState, Controller};
use crate::api::{Consistency, Operation};
use crate::consensus::RaftGroup;
use crate::ids::GroupId;
use crate::meta::records::GroupRecord;
use crate::mutants::{Mutant, active};
use crate::time::{HlcTimestamp, Now, STALENESS_MAX_US};
use crate::wire::{Forward, ForwardResponse, Rejection, RequestId};

mod apply;
mod archive;
mod batch;
mod chain;
pub mod collections;
pub mod command;
pub mod committed;
pub mod consumers;
pub mod dedup;
mod definition;
mod deletes;
mod effects;
mod entries;
pub mod evaluate;
pub mod intents;
pub mod latch;
mod leader;
mod loading;
mod logging;
pub mod membership;
mod memory;
mod reads;
pub mod regions;
pub mod replicated;
mod responses;
pub mod split;
mod state;
mod stream_size;
mod writes;

pub use self::definition::TableDefinition;
pub use self::effects::{Effect, Effects, ReadResult, ReplyTo};
pub use self::entries::StoredEntry;
pub use self::state::PartitionState;

/// An engine read in flight, by what the leader does with its result.
#[derive(Debug)]
enum PendingRead {
    Evaluate {
        id: RequestId,
        generation: u64,
    },
    Leased {
        forward: Forward,
        to: ReplyTo,
        generation: u64,
    },
    Confirmed {
        forward: Forward,
        to: ReplyTo,
        generation: u64,
    },
}

/// One replica of a partition.
#[derive(Debug)]
pub struct Partition {
    pub state: PartitionState,
    leader: Leader,
    /// The engine reads in flight. Followers serve reads too.
    reading: BTreeMap<u64, PendingRead>,
    /// Increases with each change of role or range, which invalidates the reads in flight.
    generation: u64,
    /// The table's definition at metadata revision `defined_at`. `None` in a partition of a global
    /// index.
    definition: Option<Arc<TableDefinition>>,
    defined_at: u64,
    /// Whether the cluster's settings allow reads under a lease.
    pub trusts_leases: bool,
    /// The child of the latest split since the process started.
    last_child: Option<GroupRecord>,
    admission: Arc<Controller>,
    memory: RetainedMemory,
    /// The large item collections, if the table has local indexes.
    pub collections: Collections,
    /// The reactor collects and resets these.
    pub counters: Counters,
}

/// The numbers of notable requests and commands.
#[derive(Debug, Default)]
pub struct Counters {
    /// Commands that were skipped at apply time.
    pub not_applied: u64,
    /// Retries that the dedup table detected.
    pub duplicates: u64,
    /// Writes that were rejected because their deadline was in the past or too far ahead.
    pub clock_skew_rejections: u64,
    /// Writes that were throttled because the dedup table was full.
    pub dedup_table_full: u64,
    /// Writes that were proposed behind another write to the same row.
    pub chained_writes: u64,
}

/// Encodes a row's record: a header with the HLC timestamp, followed by the item.
pub(crate) fn encode_record(timestamp: HlcTimestamp, item: &[u8]) -> Bytes {
    let record = record::Record::new(timestamp.0, item);
    let mut out = Vec::new();
    record.encode_into(&mut out);
    out.into()
}

/// Encodes a tombstone, the record of a deleted row.
pub(crate) fn encode_tombstone(timestamp: HlcTimestamp) -> Bytes {
    let record = record::Record {
        tombstone: true,
        ..record::Record::new(timestamp.0, &[])
    };
    let mut out = Vec::new();
    record.encode_into(&mut out);
    out.into()
}

impl Partition {
    pub fn new(state: impl Into<PartitionState>) -> Partition {
        Partition {
            state: state.into(),
            leader: Leader::default(),
            reading: BTreeMap::new(),
            generation: 0,
            definition: None,
            defined_at: 0,
            trusts_leases: true,
            last_child: None,
            admission: Arc::default(),
            memory: RetainedMemory::default(),
            collections: Collections::default(),
            counters: Counters::default(),
        }
    }

    /// Returns whether this replica leads and has applied an entry of its own term.
    pub fn is_serving(&self) -> bool {
        self.leader.serving
    }

    /// Returns the number of in-flight requests.
    pub fn in_flight(&self) -> usize {
        self.leader.in_flight() + self.reading.len()
    }

    /// Returns whether no request is in flight and no timer is running.
    pub fn is_idle(&self) -> bool {
        self.reading.is_empty() && self.leader.is_idle()
    }

    /// Updates the table definition to that of metadata revision `revision`.
    pub fn update_definition(
        &mut self,
        table: Option<&Arc<crate::meta::records::Table>>,
        revision: u64,
    ) {
        // An uninitialized replica does not know its table yet.
        if self.defined_at == revision || self.state.table == 0 {
            return;
        }
        self.defined_at = revision;
        let known = self
            .definition
            .as_ref()
            .map(|definition| &definition.record);
        if known.map(Arc::as_ptr) != table.map(Arc::as_ptr) {
            self.definition = table.map(|table| Arc::new(TableDefinition::of(table.clone())));
        }
    }

    pub fn definition(&self) -> Option<&Arc<TableDefinition>> {
        self.definition.as_ref()
    }

    // ---- requests ----

    /// Handles a request that a gateway routed to this replica.
    pub fn on_request(
        &mut self,
        group: &mut RaftGroup,
        forward: Forward,
        to: ReplyTo,
        admission_state: AdmissionState,
        now: Now,
        fx: &mut Effects,
    ) {
        let strong = match &forward.operation {
            Some(Operation::Get(get)) => get.consistency() == Consistency::Strong,
            Some(Operation::Page(page)) => page.consistency() == Consistency::Strong,
            Some(Operation::Rows(rows)) => rows.consistency() == Consistency::Strong,
            Some(
                Operation::Write(_)
                | Operation::Entries(_)
                | Operation::Prepare(_)
                | Operation::Finish(_)
                | Operation::Archive(_),
            ) => true,
            None => {
                return fx.reply(
                    to,
                    rejection(
                        &forward,
                        Rejection::Validation,
                        "the build of the partition's leader does not support the operation: upgrade all nodes first",
                    ),
                );
            }
        };
        if !self.holds(&forward) {
            return self.reject_misrouted(group, &forward, to, Rejection::StaleRoute, fx);
        }
        let caught_up_at = group.caught_up_at(now);
        if !strong
            && caught_up_at > 0
            && now.mono_us < caught_up_at.saturating_add(STALENESS_MAX_US)
        {
            return self.read(forward, to, false, fx);
        }
        if self.waits_to_lead(group, now) || self.waits_for_successor(group, now) {
            self.leader.waiting.push((forward, to));
            return;
        }
        if !group.may_propose() {
            return self.reject_misrouted(group, &forward, to, Rejection::NotLeader, fx);
        }
        if let Err(throttle) = self.admission.admit_to_partition(self.in_flight()) {
            return fx.reply(to, throttled(&forward, throttle));
        }
        if !self.leader.serving && !active(Mutant::EvaluatesBeforeOwnTerm) {
            self.leader.waiting.push((forward, to));
            return;
        }
        match forward.operation {
            Some(
                Operation::Write(_)
                | Operation::Entries(_)
                | Operation::Prepare(_)
                | Operation::Finish(_)
                | Operation::Archive(_),
            ) if self.is_splitting() => {
                self.leader.waiting.push((forward, to));
            }
            Some(Operation::Write(_) | Operation::Prepare(_)) => {
                self.on_write(forward, to, admission_state, now, fx)
            }
            Some(Operation::Finish(_)) => self.on_finish(group, forward, to, now, fx),
            Some(Operation::Archive(_)) => self.on_archive_request(group, forward, to, now, fx),
            Some(Operation::Entries(_)) => self.on_entries(forward, to, admission_state, now, fx),
            _ if self.lease_until(group) > now.mono_us => self.read(forward, to, true, fx),
            _ => self
                .leader
                .read_index
                .push(ReadIndexWaiter::Read(forward, to)),
        }
    }

    fn holds(&self, forward: &Forward) -> bool {
        let range = match &forward.operation {
            Some(Operation::Write(write)) => self.state.holds(&write.row),
            Some(Operation::Prepare(prepare)) => self.state.holds(&prepare.write.row),
            Some(Operation::Finish(finish)) => self.state.holds(&finish.row),
            Some(Operation::Get(get)) => self.state.holds(&get.row),
            Some(Operation::Page(page)) => self.state.holds_range(&page.start, &page.end),
            Some(Operation::Entries(entries)) => {
                let first = entries.entries.first();
                first.is_some_and(|first| self.state.holds(&first.row))
            }
            // Change log reads address a group, regardless of its current range.
            Some(Operation::Rows(rows)) => return rows.group == self.state.group,
            Some(Operation::Archive(request)) => return request.group == self.state.group,
            None => false,
        };
        range && forward.range_version == self.state.range_version && !self.state.is_emptied()
    }

    fn reject_misrouted(
        &self,
        group: &RaftGroup,
        forward: &Forward,
        to: ReplyTo,
        why: Rejection,
        fx: &mut Effects,
    ) {
        let leader = group.leader().map_or(0, |(_, node)| node.0);
        fx.reply(
            to,
            ForwardResponse {
                leader,
                range_version: self.state.range_version,
                records: self.records(why),
                ..rejection(forward, why, "")
            },
        );
    }

    /// Returns whether the engine read `read` must return raw records, because it evaluates a
    /// write.
    pub fn wants_record(&self, read: u64) -> bool {
        self.leader.entries.is_read(read)
            || matches!(self.reading.get(&read), Some(PendingRead::Evaluate { .. }))
    }

    /// Continues the request that issued the engine read `read`. A write continues in
    /// [`Partition::evaluate_writes`], which must be called in the same step.
    pub fn on_read(
        &mut self,
        group: &mut RaftGroup,
        read: u64,
        result: ReadResult,
        now: Now,
        fx: &mut Effects,
    ) {
        if self.leader.entries.is_read(read) {
            let found = match result {
                ReadResult::Records(records) => Ok(records),
                ReadResult::Failed(message) | ReadResult::Invalid(message) => Err(message),
                ReadResult::Record(_) | ReadResult::Response(_) => {
                    Err("unexpected read result: expected raw records".into())
                }
            };
            return self.on_entries_read(group, read, found, now, fx);
        }
        match self.reading.remove(&read) {
            Some(PendingRead::Evaluate { id, generation }) => {
                self.leader.batch.records.push((id, generation, result));
            }
            Some(PendingRead::Leased {
                forward,
                to,
                generation,
            }) => {
                let until = self.lease_until(group);
                let held = until > now.mono_us || active(Mutant::ServesAfterLease) && until > 0;
                if generation == self.generation && held {
                    fx.reply(to, self.read_reply(&forward, result));
                } else if generation == self.generation {
                    self.leader
                        .read_index
                        .push(ReadIndexWaiter::Read(forward, to));
                } else {
                    self.reject_outdated_read(group, &forward, to, fx);
                }
            }
            Some(PendingRead::Confirmed {
                forward,
                to,
                generation,
            }) => {
                if generation == self.generation {
                    fx.reply(to, self.read_reply(&forward, result));
                } else {
                    self.reject_outdated_read(group, &forward, to, fx);
                }
            }
            None => {}
        }
    }

    /// Advances the HLC to the latest applied timestamp, so that time continues from there if this
    /// replica becomes the leader.
    pub fn observe_applied_time(&mut self, now: Now) {
        self.leader
            .clock
            .observe(HlcTimestamp(self.state.timestamp), now);
    }

    /// Returns a new HLC timestamp, greater than all earlier ones of this partition.
    fn next_timestamp(&mut self, now: Now) -> HlcTimestamp {
        self.leader
            .clock
            .tick(HlcTimestamp(self.state.timestamp), now)
    }

    // ---- role ----

    /// Handles a change of the group's role or leader. Unless this replica leads, fails the
    /// in-flight requests.
    pub fn on_role_change(&mut self, group: &RaftGroup, fx: &mut Effects) {
        if group.is_leader() {
            return;
        }
        self.generation += 1;
        self.leader.serving = false;
        let leader = group.leader().map_or(0, |(_, node)| node.0);
        let error_reply = |forward: &Forward, why| ForwardResponse {
            leader,
            ..rejection(forward, why, "")
        };
        for writing in self.leader.take_writes() {
            let uncertain = matches!(writing.stage, Stage::Proposed { .. });
            if active(Mutant::CommitsDeposedCommand) && matches!(writing.stage, Stage::Evaluating) {
                self.leader.writes.insert(writing.forward.id, writing);
                continue;
            }
            let why = if uncertain {
                Rejection::Uncertain
            } else {
                Rejection::NotLeader
            };
            fx.reply(writing.to, error_reply(&writing.forward, why));
        }
        self.leader.proposed_split = None;
        self.fail_entries(leader, fx);
        self.fail_resolutions(leader, fx);
        self.fail_archive_requests(leader, fx);
        if leader > 0 {
            self.leader.wait_until = 0;
        }
        let waiting = match self.leader.wait_until {
            0 => std::mem::take(&mut self.leader.waiting),
            _ => Vec::new(),
        };
        for (forward, to) in waiting {
            fx.reply(to, error_reply(&forward, Rejection::NotLeader));
        }
        for waiter in self.leader.read_index.take_all() {
            match waiter {
                ReadIndexWaiter::Read(forward, to) => {
                    fx.reply(to, error_reply(&forward, Rejection::NotLeader))
                }
                ReadIndexWaiter::Reply(reply, to) => {
                    let reply = ForwardResponse {
                        leader,
                        ..reply.withdraw(Rejection::NotLeader)
                    };
                    fx.reply(to, reply);
                }
            }
        }
    }

    /// Takes the waiting requests once the leader can serve them. During a leader transfer, they
    /// keep waiting for the next leader.
    pub fn take_waiting(&mut self, group: &RaftGroup) -> Vec<(Forward, ReplyTo)> {
        if self.leader.serving && !self.is_splitting() && !group.is_transferring_leader() {
            std::mem::take(&mut self.leader.waiting)
        } else {
            Vec::new()
        }
    }

    /// Replaces the state after a snapshot was installed.
    pub fn restore(&mut self, state: PartitionState) {
        self.generation += 1;
        self.state = state;
        self.last_child = None;
        (self.leader.proposed_split, self.leader.wait_until) = (None, 0);
        self.leader.serving = false;
        self.charge_retained_memory();
    }

    /// Returns the ID of the partition's Raft group.
    pub fn group(&self) -> GroupId {
        self.state.group()
    }
}
