//! Applies the commands that change rows: writes, intents and their resolutions.

use bytes::Bytes;
use kv_model::encoding::record::Record;
use kv_model::encoding::version::Version;
use prost::Message;
use raft::eraftpb::Entry;

use super::{Applied, PartitionState, RequestResult};
use crate::api::Finish;
use crate::mutants::{Mutant, active};
use crate::partition::command::{
    Cause, ChangeRecord, Command, CommandKind, DedupEntry, Floors, RowChange, RowWrite, change_key,
};
use crate::partition::committed::Error;
use crate::partition::counts::{self, Count};
use crate::partition::dedup::Known;
use crate::partition::replicated::{raised, tombstone_bytes};
use crate::store::{Batch, ColumnFamily};
use crate::time::HlcTimestamp;
use crate::wire::RequestId;

/// The approximate size of a change record in bytes, excluding its row key and item records.
const CHANGE_BYTES: usize = 64;

/// The request, the time and the place in the log of a write.
struct WriteOrigin {
    id: RequestId,
    timestamp: u64,
    /// 0 unless a transaction made the write.
    commit_timestamp: u64,
    index: u64,
    /// The write's position within the entry.
    ordinal: u32,
}

impl PartitionState {
    pub(super) fn evict_expired_requests(&mut self, batch: &mut Batch) {
        let (group, time) = (self.replica.group(), HlcTimestamp(self.replica.timestamp));
        self.requests.evict_expired(group, time, batch);
    }

    pub(super) fn raise_floors(&mut self, floors: Floors, index: u64, batch: &mut Batch) {
        self.evict_expired_requests(batch);
        let unfinished = floors.unfinished.into_iter();
        let row = unfinished.filter_map(|first| self.requests.record_floor(index, first));
        let row = row.collect();
        self.requests.store(self.replica.group(), index, row, batch);
    }

    /// Applies the writes, prepares, rejections or resolutions of one entry, and records their
    /// requests in one row of the dedup table.
    pub(super) fn apply_requests(
        &mut self,
        commands: impl Iterator<Item = Result<Command, Error>>,
        entry: &Entry,
        batch: &mut Batch,
        applied: &mut Vec<Applied>,
    ) -> Result<(), Error> {
        self.evict_expired_requests(batch);
        let mut row = Vec::new();
        let mut was_applied = false;
        for (ordinal, command) in (0..).zip(commands) {
            let command = command?;
            if let Some(CommandKind::Finish(finish)) = &command.kind {
                let is_applied = command.term == entry.term
                    && command.range_version == self.replica.range_version
                    && self.replica.holds(&finish.row);
                if is_applied {
                    self.advance_time(command.timestamp);
                    let place = (entry.index, ordinal);
                    self.finish_intent(finish, command.timestamp, place, batch, applied)?;
                }
                let row = finish.row.clone();
                applied.push(Applied::Finish {
                    ordinal,
                    row,
                    is_applied,
                });
                continue;
            }
            let result = if was_applied || !command.is_chained {
                self.apply_request(command, entry, ordinal, &mut row, batch, applied)?
            } else {
                RequestResult::Skipped
            };
            was_applied = matches!(result, RequestResult::Done);
            applied.push(Applied::Request(ordinal, result));
        }
        self.requests
            .store(self.replica.group(), entry.index, row, batch);
        self.evict_expired_requests(batch);
        Ok(())
    }

    /// `row` collects the requests that the entry has applied so far.
    fn apply_request(
        &mut self,
        command: Command,
        entry: &Entry,
        ordinal: u32,
        row: &mut Vec<DedupEntry>,
        batch: &mut Batch,
        applied: &mut Vec<Applied>,
    ) -> Result<RequestResult, Error> {
        let (id, kind) = command.id.zip(command.kind).ok_or(Error::Misplaced)?;
        if command.term != entry.term && !active(Mutant::CommitsDeposedCommand)
            || command.range_version != self.replica.range_version
            || command.timestamp > command.deadline
            || self.is_emptied()
            || !self.admits_origin(&kind)
        {
            return Ok(RequestResult::Skipped);
        }
        match self.requests.get(&id, HlcTimestamp(self.replica.timestamp)) {
            Some(Known::Applied(outcome)) => return Ok(RequestResult::Duplicate(outcome.clone())),
            Some(Known::BelowFloor) => return Ok(RequestResult::Skipped),
            None => {}
        }
        let mut is_idempotent = false;
        let outcome = match kind {
            CommandKind::Write(mut write) if self.replica.holds(&write.row) => {
                is_idempotent = write.is_from_replication();
                let outcome = std::mem::take(&mut write.outcome);
                let origin = WriteOrigin {
                    id,
                    timestamp: command.timestamp,
                    commit_timestamp: 0,
                    index: entry.index,
                    ordinal,
                };
                self.write(write, origin, batch, applied)?;
                outcome
            }
            CommandKind::Prepare(prepared) if self.replica.holds(&prepared.row) => {
                self.intents.put(prepared.row, prepared.intent, batch);
                prepared.outcome
            }
            CommandKind::Write(_) | CommandKind::Prepare(_) => return Ok(RequestResult::Skipped),
            CommandKind::Reject(outcome) => outcome,
            _ => return Err(Error::Misplaced),
        };
        self.advance_time(command.timestamp);
        // A region that catches up must not fill the dedup table that clients need.
        if is_idempotent || active(Mutant::BatchKeepsOneRequestId) && !row.is_empty() {
            return Ok(RequestResult::Done);
        }
        let request = DedupEntry {
            id,
            deadline: command.deadline,
            floor: command.floor.min(id.number),
            outcome,
            more: Vec::new(),
        };
        row.push(self.requests.record(entry.index, request));
        Ok(RequestResult::Done)
    }

    /// Whether a command may be applied. The epoch may have changed since it was evaluated.
    fn admits_origin(&self, kind: &CommandKind) -> bool {
        let Some(regions) = &self.replica.regions else {
            return true;
        };
        match kind {
            CommandKind::Write(write) if write.cause() == Cause::Purge => true,
            CommandKind::Write(write) if write.cause() == Cause::Replication => {
                regions.peer(write.sender).is_some()
            }
            CommandKind::Write(_) | CommandKind::Prepare(_) => !regions.read_only,
            _ => true,
        }
    }

    /// Commits or discards the intent that `finish` names, if the row still has it.
    fn finish_intent(
        &mut self,
        finish: &Finish,
        timestamp: u64,
        (index, ordinal): (u64, u32),
        batch: &mut Batch,
        applied: &mut Vec<Applied>,
    ) -> Result<(), Error> {
        let intent = self.intents.get(&finish.row);
        if intent.is_some_and(|intent| intent.attempt.id == finish.attempt)
            && let Some(intent) = self.intents.take(&finish.row, batch)
            && let Some(mut write) = intent.write.filter(|_| finish.commit)
        {
            let origin = WriteOrigin {
                id: intent.id.unwrap_or_default(),
                timestamp,
                commit_timestamp: finish.commit_timestamp.max(intent.prepared_at),
                index,
                ordinal: if active(Mutant::FinishesShareChangeKey) {
                    0
                } else {
                    ordinal
                },
            };
            let entries = write.entries.iter_mut().map(|change| &mut change.record);
            for record in entries.chain([&mut write.record]).flatten() {
                *record = with_timestamp(record, origin.commit_timestamp)?;
            }
            self.write(write, origin, batch, applied)?;
        }
        Ok(())
    }

    fn write(
        &mut self,
        mut write: RowWrite,
        origin: WriteOrigin,
        batch: &mut Batch,
        applied: &mut Vec<Applied>,
    ) -> Result<(), Error> {
        let cause = Cause::try_from(write.cause).map_err(|_| Error::Unknown)?;
        let tombstone = self.apply_version(&mut write, origin.timestamp)?;
        if self.is_logged() && !write.unlogged {
            let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
            let new = write.record.clone().filter(|_| !write.omits_new);
            let bytes = CHANGE_BYTES + write.row.len() + len(&new) + len(&write.old);
            self.replica.logged_bytes += bytes as u64;
            let change = ChangeRecord {
                format: 1,
                id: Some(origin.id),
                timestamp: origin.timestamp,
                origin: 0,
                cause: cause.into(),
                row: write.row.clone(),
                new: new.filter(|_| tombstone.is_none()),
                summary: write.summary,
                old: write.old,
                logged_bytes: self.replica.logged_bytes,
                tombstone,
                commit_timestamp: origin.commit_timestamp,
            };
            let ordinal = if active(Mutant::BatchSharesChangeKey) {
                0
            } else {
                origin.ordinal
            };
            let (group, version) = (self.replica.group(), self.replica.range_version);
            let key = change_key(group, version, origin.index, ordinal);
            batch.put(ColumnFamily::ChangeLog, key, change.encode_to_vec());
        }
        if write.record.is_none() {
            applied.push(Applied::Delete(write.row.clone(), origin.timestamp));
        }
        let item = RowChange {
            row: write.row,
            record: write.record,
        };
        self.change_rows(
            &write.counts,
            [item].into_iter().chain(write.entries),
            batch,
        );
        Ok(())
    }

    pub(super) fn change_rows(
        &mut self,
        counts: &[Count],
        rows: impl IntoIterator<Item = RowChange>,
        batch: &mut Batch,
    ) {
        counts::add(&mut self.replica.counts, counts);
        for RowChange { row, record } in rows {
            match record {
                Some(record) => batch.put(ColumnFamily::Data, row, record),
                None => batch.delete(ColumnFamily::Data, row),
            }
        }
    }

    /// Completes a write to a global table as it is applied at `timestamp`. Returns the record if
    /// it is a tombstone.
    ///
    /// A local write gets a version of at least `timestamp`, so that it is above every resolved
    /// timestamp. That changes only a transaction's write, which was evaluated earlier, and a write
    /// that was evaluated before the table became global.
    pub(super) fn apply_version(
        &mut self,
        write: &mut RowWrite,
        timestamp: u64,
    ) -> Result<Option<Bytes>, Error> {
        let Some(regions) = self.replica.regions.as_mut() else {
            return Ok(None);
        };
        match write.cause() {
            Cause::Purge => regions.last_purged = regions.last_purged.max(write.purged_clock),
            Cause::Replication => {}
            Cause::Client | Cause::Expiry => {
                let (clock, member) = (timestamp, regions.member);
                write.record = Some(raised(write.record.take(), Version { clock, member })?);
            }
        }
        let Some(encoded) = &write.record else {
            return Ok(None);
        };
        let record = Record::parse(encoded)?;
        let bytes = regions.tombstone_bytes + tombstone_bytes(&write.row, Some(&record));
        regions.tombstone_bytes = bytes.saturating_sub(write.old_tombstone_bytes);
        if !record.tombstone {
            return Ok(None);
        }
        // A repair can write a tombstone below the horizon, which needs another purge.
        let clock = record.version().clock.max(regions.horizon + 1);
        regions.last_tombstone = regions.last_tombstone.max(clock);
        Ok(write.record.clone())
    }
}

/// Rewrites a record of an intent with the commit timestamp.
fn with_timestamp(record: &[u8], clock: u64) -> Result<Bytes, Error> {
    let mut out = Vec::with_capacity(record.len());
    let parsed = Record::parse(record)?;
    Record { clock, ..parsed }.encode_into(&mut out);
    Ok(out.into())
}
