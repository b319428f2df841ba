//! The replicated state of a partition, and the only code that changes it.
//!
//! ```text
//!   committed command ─► PartitionState::apply ─┬─► engine batch
//!                                               └─► Applied ─► the leader responds
//! ```
//! Invariant: replicas that have applied the same entries have the same state. The compiler helps
//! in both directions. [`PartitionState::apply`] receives no clock, no metadata and no request in
//! flight, and the fields are private to this module, so that request processing can only read
//! them.

mod consumers;
mod requests;
mod split;
#[cfg(test)]
mod tests;

use std::ops::Deref;

use bytes::Bytes;
use raft::eraftpb::Entry;

use super::command::{Command, CommandKind, ReplicaState};
use super::committed::Error;
use super::consumers::log_position;
use super::dedup::DedupTable;
use super::intents::Intents;
use super::membership::Membership;
use super::split::SplitInit;
use crate::api::ChangeLogState;
use crate::mutants::{Mutant, active};
use crate::store::Batch;

/// The state that all replicas of a partition share, besides the rows in the engine. It
/// dereferences to the row that describes the replica.
#[derive(Debug)]
pub struct PartitionState {
    replica: ReplicaState,
    requests: DedupTable,
    intents: Intents,
}

/// What applying a command has done, for the leader that proposed it.
#[derive(Debug)]
pub(super) enum Applied {
    /// The result of the write, prepare or rejection at this position within the entry.
    Request(u32, RequestResult),
    /// A row was removed at this HLC timestamp.
    Delete(Bytes, u64),
    Entries {
        is_applied: bool,
    },
    Finish {
        /// The position within the entry.
        ordinal: u32,
        row: Bytes,
        is_applied: bool,
    },
    Archive {
        is_applied: bool,
    },
    ConsumerUpdate {
        is_applied: bool,
    },
    /// The child, or `None` if the split was skipped. The child's replica ID is 0 if this node has
    /// no replica of it.
    Split(Option<Box<SplitInit>>),
}

impl Applied {
    /// Returns whether the command had no effect, because the state had changed since its proposal.
    pub fn is_skipped(&self) -> bool {
        match self {
            Applied::Request(_, result) => matches!(result, RequestResult::Skipped),
            Applied::Delete(..) => false,
            Applied::Entries { is_applied }
            | Applied::Finish { is_applied, .. }
            | Applied::Archive { is_applied }
            | Applied::ConsumerUpdate { is_applied } => !is_applied,
            Applied::Split(child) => child.is_none(),
        }
    }
}

/// The result of a command that has a request ID.
#[derive(Debug)]
pub(super) enum RequestResult {
    Done,
    /// The request was already applied. Holds its original outcome.
    Duplicate(Bytes),
    Skipped,
}

impl Deref for PartitionState {
    type Target = ReplicaState;

    fn deref(&self) -> &ReplicaState {
        &self.replica
    }
}

impl From<ReplicaState> for PartitionState {
    fn from(replica: ReplicaState) -> PartitionState {
        PartitionState::new(replica, DedupTable::default(), Intents::default())
    }
}

impl PartitionState {
    pub fn new(replica: ReplicaState, requests: DedupTable, intents: Intents) -> PartitionState {
        PartitionState {
            replica,
            requests,
            intents,
        }
    }

    pub fn requests(&self) -> &DedupTable {
        &self.requests
    }

    pub fn intents(&self) -> &Intents {
        &self.intents
    }

    /// Applies a committed entry. Adds its engine writes to `batch`, and its results to `applied`.
    ///
    /// # Errors
    /// Fails if this build cannot apply the entry. The state and `batch` may then hold a part of
    /// it, so the caller must discard both.
    pub(super) fn apply(
        &mut self,
        entry: &Entry,
        raft: &mut impl Membership,
        batch: &mut Batch,
        applied: &mut Vec<Applied>,
    ) -> Result<(), Error> {
        match self.replica.begin_entry(entry, raft)? {
            Some(command) => self.apply_command(command, entry, batch, applied),
            None => Ok(()),
        }
    }

    fn apply_command(
        &mut self,
        command: Command,
        entry: &Entry,
        batch: &mut Batch,
        applied: &mut Vec<Applied>,
    ) -> Result<(), Error> {
        let is_current =
            command.term == entry.term && command.range_version == self.replica.range_version;
        let timestamp = command.timestamp;
        match command.kind.ok_or(Error::Unknown)? {
            // The replica was created from this command.
            CommandKind::Bootstrap(_) => {}
            CommandKind::Checksum(scrub) => self.replica.scrub = Some(Box::new(scrub)),
            CommandKind::RaiseFloors(floors) => self.raise_floors(floors, entry.index, batch),
            CommandKind::Batch(commands) => {
                let commands = commands.entries.iter().map(Command::decode_committed);
                self.apply_requests(commands, entry, batch, applied)?;
            }
            kind @ (CommandKind::Write(_)
            | CommandKind::Prepare(_)
            | CommandKind::Reject(_)
            | CommandKind::Finish(_)) => {
                let kind = Some(kind);
                let commands = std::iter::once(Ok(Command { kind, ..command }));
                self.apply_requests(commands, entry, batch, applied)?;
            }
            CommandKind::WriteEntries(changes) => {
                let is_applied = is_current
                    && timestamp <= command.deadline
                    && !(changes.is_load && self.has_ended_load());
                if is_applied {
                    self.advance_time(timestamp);
                    self.change_rows(&changes.counts, changes.rows, batch);
                }
                applied.push(Applied::Entries { is_applied });
            }
            CommandKind::UpdateConsumers(change) => {
                let is_applied = is_current && (!change.empty || self.intents.is_empty());
                if is_applied {
                    self.advance_time(timestamp);
                    self.update_consumers(change, entry.index, batch)?;
                }
                self.evict_expired_requests(batch);
                applied.push(Applied::ConsumerUpdate { is_applied });
            }
            CommandKind::Archive(request) => {
                if is_current {
                    self.advance_time(timestamp);
                    self.replica.load_ended |= request.end_load;
                    self.advance_archives(request);
                }
                applied.push(Applied::Archive {
                    is_applied: is_current,
                });
            }
            CommandKind::Split(split) => {
                let child = (is_current && self.can_split(&split)).then(|| {
                    self.advance_time(timestamp);
                    Box::new(self.split(&split, entry, batch))
                });
                applied.push(Applied::Split(child));
            }
            CommandKind::Meta(_) => return Err(Error::Misplaced),
        }
        Ok(())
    }

    /// Records that `entry` is applied.
    pub(super) fn end_entry(&mut self, entry: &Entry) {
        self.replica.end_entry(entry);
    }

    fn advance_time(&mut self, timestamp: u64) {
        self.replica.timestamp = self.replica.timestamp.max(timestamp);
    }

    /// Returns whether the change log is being written.
    pub(in crate::partition) fn is_logged(&self) -> bool {
        let mut consumers = self.replica.consumers.iter();
        !self.replica.named_consumers.is_empty()
            || consumers.any(|consumer| consumer.end_position.is_empty())
    }

    /// Returns whether the items were deleted together with the table.
    pub fn is_emptied(&self) -> bool {
        self.replica.emptied && !active(Mutant::WritesAfterStreamEnd)
    }

    pub(in crate::partition) fn has_ended_load(&self) -> bool {
        self.replica.load_ended && !active(Mutant::AcceptsLateLoads)
    }

    /// Returns the resolved timestamp: no later change has a version at or below it. Later commands
    /// have later timestamps, but an intent may still commit at its prepare timestamp.
    fn resolved_timestamp(&self) -> u64 {
        match self.intents.oldest() {
            Some(prepared_at) if !active(Mutant::ResolvesPastIntents) => {
                self.replica.timestamp.min(prepared_at.saturating_sub(1))
            }
            _ => self.replica.timestamp,
        }
    }

    /// Describes the applied state to the readers of the change log.
    pub(in crate::partition) fn change_log_state(&self) -> ChangeLogState {
        let state = &self.replica;
        ChangeLogState {
            range_version: state.range_version,
            consumers: state.consumers.clone(),
            applied: log_position(state.range_version, state.applied_index, u32::MAX),
            counts: state.counts.clone(),
            start: state.start.clone(),
            end: state.end.clone(),
            timestamp: state.timestamp,
            resolved: self.resolved_timestamp(),
            logged_bytes: state.logged_bytes,
            emptied: state.emptied,
        }
    }
}

#[cfg(test)]
impl PartitionState {
    pub fn replica_mut(&mut self) -> &mut ReplicaState {
        &mut self.replica
    }

    pub fn requests_mut(&mut self) -> &mut DedupTable {
        &mut self.requests
    }

    pub fn intents_mut(&mut self) -> &mut Intents {
        &mut self.intents
    }
}
