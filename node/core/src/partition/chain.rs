//! Lets the writes that wait for one row share a log entry.
//!
//! ```text
//!   stored row ─► write 1 ─► write 2 ─► failed condition ─► write 4      one entry, one latch
//! ```
//! When the holder of a latch has been evaluated, the leader also evaluates the writes in the
//! latch's queue, each against the result of the one before. All writes of this *chain* hold the
//! latch together. The row still has only one entry in flight, so no uncommitted row outlives the
//! step.
//!
//! Invariants:
//! - A chain lies within one entry, because Raft may refuse one entry and accept the next.
//! - A rejection that has seen an uncommitted row is a command of the chain, and is returned only
//!   when it is applied.
//! - A command of a chain is applied only if its predecessor was ([`Command::is_chained`]).

use bytes::Bytes;

use super::command::{Command, CommandKind};
use super::responses::depends_on_read;
use super::{Effects, Partition};
use crate::api::{Action, Operation, Write};
use crate::consensus::RaftGroup;
use crate::mutants::{Mutant, active};
use crate::time::Now;
use crate::wire::Forward;

/// Returns the write of a request that may be part of a chain. An intent leaves the row unchanged,
/// and a write from another region may succeed without a command.
pub(super) fn chainable(forward: &Forward) -> Option<&Write> {
    match &forward.operation {
        Some(Operation::Write(write)) if !matches!(write.action, Some(Action::Replicate(_))) => {
            Some(write)
        }
        _ => None,
    }
}

/// Returns the record that a command leaves in its row, if the command writes the row.
pub(super) fn record_after(command: &Command) -> Option<Option<Bytes>> {
    match &command.kind {
        Some(CommandKind::Write(write)) => Some(write.record.clone()),
        _ => None,
    }
}

impl Partition {
    /// Evaluates the writes that wait for `row`, and adds them to the next entry. That entry must
    /// end with a write that leaves `record` in the row.
    pub(super) fn extend_chain(
        &mut self,
        group: &RaftGroup,
        row: &Bytes,
        mut record: Option<Bytes>,
        now: Now,
        fx: &mut Effects,
    ) {
        // The next command is probably as large as the last one. If that does not fit, its
        // evaluation would be wasted.
        while self
            .leader
            .batch
            .has_room_for(1, self.leader.batch.last_bytes())
            && let Some(id) = self.leader.latches.next_in_queue(row)
        {
            let timestamp = self.next_timestamp(now);
            let forward = &self.leader.writes[&id].forward;
            let Some(write) = chainable(forward) else {
                return;
            };
            let term = group.term();
            let evaluated = self.evaluate_write(forward, write, record.clone(), term, timestamp);
            let decided = match evaluated {
                Ok(evaluated) => evaluated,
                Err(reply) if depends_on_read(&reply) && !active(Mutant::ChainRejectsEarly) => {
                    let command = self.rejection_command(forward, &reply, term, timestamp);
                    (command, reply)
                }
                Err(reply) => {
                    self.leader.latches.share_with_next(row);
                    self.finish(id, row, reply, fx);
                    continue;
                }
            };
            let (mut command, reply) = self.throttle_retry(forward, decided, now);
            command.is_chained = true;
            if !self.leader.batch.has_room_for(1, command.entry_len()) {
                return;
            }
            self.leader.latches.share_with_next(row);
            if let Some(proposal) = self.admit_command(id, row.clone(), &command, reply, now, fx) {
                self.leader.batch.push(proposal);
                self.counters.chained_writes += 1;
                if !active(Mutant::ChainIgnoresPredecessor) {
                    record = record_after(&command).unwrap_or(record);
                }
            }
        }
    }
}
