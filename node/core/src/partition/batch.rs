//! Puts the writes that a leader evaluates in one step into one log entry. The items of a
//! `BatchWriteItem` or a transaction arrive together, and so do the writes of concurrent clients.
//!
//! ```text
//!   on_read ─► records ─► evaluate_writes ─► proposals ─► one entry ─► apply: one dedup row
//! ```
//! Each write remains a command of its own, with its own request ID, timestamp and response.
//! The writes share Raft's work per entry and one row of the dedup table. No write waits for
//! others, because the records are evaluated in the step in which they arrive.
//!
//! Invariant: timestamps increase in log order. A write gets its timestamp when it is evaluated,
//! and [`Partition::evaluate_writes`] proposes everything that it evaluates before it returns, so
//! no other command can get in between.

use bytes::Bytes;

use super::command::{Command, CommandBatch, CommandKind};
use super::{Effects, Partition, ReadResult};
use crate::consensus::RaftGroup;
use crate::mutants::{Mutant, active};
use crate::time::Now;
use crate::wire::{ForwardResponse, RequestId};

/// The limits of an entry with several commands. They are low, because the lag of a replica is
/// measured in entries.
pub(super) const COMMANDS_MAX: usize = 64;
const BYTES_MAX: usize = 128 << 10;

/// A write that is evaluated and admitted, and holds its row's latch.
#[derive(Debug)]
pub(super) struct Proposal {
    pub id: RequestId,
    pub row: Bytes,
    /// The command, encoded as a log entry.
    pub entry: Bytes,
    /// The response if the command is applied.
    pub reply: ForwardResponse,
}

/// The writes of the current step. It is empty between steps.
#[derive(Debug, Default)]
pub(super) struct WriteBatch {
    /// The records that were read, each with its write and the generation of the read.
    pub records: Vec<(RequestId, u64, ReadResult)>,
    proposals: Vec<Proposal>,
    /// The size of the commands in `proposals`.
    bytes: usize,
}

impl WriteBatch {
    /// Returns whether the next entry can take `commands` more commands of `bytes` bytes in total.
    pub fn has_room_for(&self, commands: usize, bytes: usize) -> bool {
        self.proposals.len() + commands <= COMMANDS_MAX && self.bytes + bytes <= BYTES_MAX
    }

    /// Returns the size of the last command, in bytes.
    pub fn last_bytes(&self) -> usize {
        self.proposals.last().map_or(0, |last| last.entry.len())
    }

    pub fn push(&mut self, proposal: Proposal) {
        self.bytes += proposal.entry.len();
        self.proposals.push(proposal);
    }
}

/// Returns the log entry for commands that are each encoded as an entry.
pub(super) fn entry_of(commands: impl Iterator<Item = Bytes>) -> Bytes {
    let entries = Vec::from_iter(commands);
    if let [only] = &entries[..] {
        return only.clone();
    }
    let command = Command {
        kind: Some(CommandKind::Batch(CommandBatch { entries })),
        ..Default::default()
    };
    command.encode_entry()
}

impl Partition {
    /// Returns whether [`Partition::evaluate_writes`] has work to do.
    pub fn has_writes_to_evaluate(&self) -> bool {
        !self.leader.batch.records.is_empty() || self.leader.resolutions.has_unproposed()
    }

    /// Evaluates the writes whose records have arrived, and proposes or rejects them.
    pub fn evaluate_writes(&mut self, group: &mut RaftGroup, now: Now, fx: &mut Effects) {
        self.propose_requested_finishes(group, now, fx);
        for (id, generation, result) in std::mem::take(&mut self.leader.batch.records) {
            // A record that was read before this replica regained leadership may be stale, even if
            // the same request is in flight again.
            if generation == self.generation
                || active(Mutant::CommitsDeposedCommand) && self.leader.writes.contains_key(&id)
            {
                self.on_record(group, id, result, now, fx);
            }
        }
        self.propose_batch(group, fx);
    }

    /// Adds a command to the next entry. Only [`Partition::evaluate_writes`] may cause this call.
    pub(super) fn add_to_batch(
        &mut self,
        group: &mut RaftGroup,
        proposal: Proposal,
        fx: &mut Effects,
    ) {
        // The writes that wait for the row can form a chain only within the same entry.
        let commands = 1 + self.leader.latches.queue_len(&proposal.row);
        let bytes = commands * proposal.entry.len();
        if !self.leader.batch.has_room_for(commands, bytes) {
            self.propose_batch(group, fx);
        }
        self.leader.batch.push(proposal);
    }

    /// Proposes a command in an entry of its own, after the commands with earlier timestamps.
    pub(super) fn propose_alone(
        &mut self,
        group: &mut RaftGroup,
        proposal: Proposal,
        fx: &mut Effects,
    ) {
        self.propose_batch(group, fx);
        let proposed = group.propose(proposal.entry.clone());
        self.on_proposed(group, proposal, proposed, 0, fx);
    }

    fn propose_batch(&mut self, group: &mut RaftGroup, fx: &mut Effects) {
        let proposals = std::mem::take(&mut self.leader.batch.proposals);
        self.leader.batch.bytes = 0;
        if proposals.is_empty() {
            return;
        }
        let proposed = group.propose(entry_of(proposals.iter().map(|it| it.entry.clone())));
        for (ordinal, proposal) in (0..).zip(proposals) {
            self.on_proposed(group, proposal, proposed, ordinal, fx);
        }
    }
}

#[cfg(test)]
mod tests;
