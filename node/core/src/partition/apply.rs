//! Applies committed entries to the state machine, in log order.

use bytes::Bytes;
use prost::Message;
use raft::eraftpb::{Entry, EntryType};

use super::command::{
    ChangeRecord, Command, CommandKind, DedupEntry, Floors, RowChange, RowWrite, change_key,
    replica_key,
};
use super::consumers::ConsumerUpdate;
use super::dedup::{Known, LatestFloors};
use super::responses::rejection;
use super::writes::expires;
use super::{Effects, Partition, Stage, counts};
use crate::api::Operation;
use crate::consensus::RaftGroup;
use crate::ids::{GroupId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::store::ColumnFamily;
use crate::time::{HlcTimestamp, Now};
use crate::wire::{Rejection, RequestId};

/// The approximate size of a change record in bytes, excluding its row key and item records.
const CHANGE_BYTES: usize = 64;

/// The result of applying a command.
enum Applied {
    Done,
    /// The request was already applied. Holds its original outcome.
    Duplicate(Bytes),
    Skipped,
}

impl Partition {
    /// Applies committed entries in order. Their writes and the resulting replica state go into one
    /// engine batch.
    pub fn apply(&mut self, group: &mut RaftGroup, entries: &[Entry], fx: &mut Effects) {
        let Some(last) = entries.last() else { return };
        for entry in entries {
            if !super::membership::apply(&mut self.state, group, entry) {
                self.apply_entry(group, entry, fx);
            }
            self.state.applied_index = entry.index;
            self.state.applied_term = entry.term;
        }
        fx.batch.put(
            ColumnFamily::State,
            replica_key(self.state.group(), ReplicaId(self.state.replica)),
            self.state.encode_to_vec(),
        );
        self.charge_retained_memory();
        group.applied(last.index, last.term);
        if group.is_leader() && last.term == group.term() {
            if !self.serving {
                self.deletes.begin(self.state.timestamp);
            }
            self.serving = true;
        }
        self.serve_read_index(fx);
    }

    /// Proposes a no-op command that advances the partition's time, if expired request IDs take
    /// more than `bytes` bytes. Applying it makes all replicas evict them, which otherwise only a
    /// write would do. Returns whether the command was proposed.
    pub fn propose_dedup_eviction(
        &mut self,
        group: &mut RaftGroup,
        bytes: usize,
        now: Now,
    ) -> bool {
        let time = self.next_timestamp(now);
        self.requests.is_stale(time, bytes)
            && self.propose_consumer_update(group, ConsumerUpdate::default(), now)
    }

    /// Like [`Self::propose_dedup_eviction`], but as soon as any request ID has expired. A node
    /// that is short of memory throttles the writes that would otherwise evict them.
    pub fn propose_early_dedup_eviction(&mut self, group: &mut RaftGroup, now: Now) -> bool {
        let time = self.next_timestamp(now);
        self.serving
            && self.requests.has_expired(time)
            && self.propose_consumer_update(group, ConsumerUpdate::default(), now)
    }

    /// Proposes to drop the large outcomes that are below the floors in `latest`. Otherwise an
    /// outcome stays until its origin writes to this partition again. Returns whether there are
    /// such outcomes and the command was proposed.
    pub fn propose_floors(&self, group: &mut RaftGroup, latest: &LatestFloors) -> bool {
        if !self.serving || self.is_splitting() {
            return false;
        }
        let unfinished = self.requests.floors_above_large_outcomes(latest);
        if unfinished.is_empty() {
            return false;
        }
        let command = Command {
            kind: Some(CommandKind::RaiseFloors(Floors { unfinished })),
            ..Default::default()
        };
        group.propose(command.encode_entry()).is_some()
    }

    fn evict_expired_requests(&mut self, fx: &mut Effects) {
        let (group, time) = (self.state.group(), HlcTimestamp(self.state.timestamp));
        self.requests.evict_expired(group, time, &mut fx.batch);
    }

    fn apply_floors(&mut self, floors: Floors, index: u64, fx: &mut Effects) {
        self.evict_expired_requests(fx);
        let unfinished = floors.unfinished.into_iter();
        let row = unfinished.filter_map(|first| self.requests.record_floor(index, first));
        let row = row.collect();
        self.requests
            .store(self.state.group(), index, row, &mut fx.batch);
    }

    pub(super) fn apply_entry(&mut self, group: &RaftGroup, entry: &Entry, fx: &mut Effects) {
        if entry.get_entry_type() != EntryType::EntryNormal || entry.data.is_empty() {
            return;
        }
        let command = Command::decode_entry(&entry.data);
        match command {
            Some(Command {
                kind: Some(CommandKind::Bootstrap(_)),
                ..
            }) => {}
            Some(Command {
                kind: Some(CommandKind::Checksum(scrub)),
                ..
            }) => self.state.scrub = Some(Box::new(scrub)),
            Some(command) if matches!(command.kind, Some(CommandKind::WriteEntries(_))) => {
                self.apply_entries(command, entry, fx);
            }
            Some(command) if matches!(command.kind, Some(CommandKind::UpdateConsumers(_))) => {
                self.apply_consumer_update(command, entry, fx);
                self.evict_expired_requests(fx);
            }
            Some(Command {
                kind: Some(CommandKind::RaiseFloors(floors)),
                ..
            }) => self.apply_floors(floors, entry.index, fx),
            Some(command) if matches!(command.kind, Some(CommandKind::Finish(_))) => {
                self.apply_finish(command, entry, fx);
            }
            Some(command) if matches!(command.kind, Some(CommandKind::Split(_))) => {
                self.apply_split(group, command, entry, fx);
            }
            Some(command) if matches!(command.kind, Some(CommandKind::Archive(_))) => {
                self.apply_archive_request(command, entry, fx);
            }
            Some(Command {
                kind: Some(CommandKind::Batch(batch)),
                ..
            }) => self.apply_requests(batch.commands(), entry, fx),
            command => self.apply_requests(std::iter::once(command), entry, fx),
        }
    }

    /// Applies the writes, prepares or rejections of one entry, and records their requests in one
    /// row of the dedup table. `None` stands for a command that cannot be decoded.
    fn apply_requests(
        &mut self,
        commands: impl Iterator<Item = Option<Command>>,
        entry: &Entry,
        fx: &mut Effects,
    ) {
        self.evict_expired_requests(fx);
        let mut row = Vec::new();
        let mut was_applied = false;
        for (ordinal, command) in (0..).zip(commands) {
            let outcome = match command {
                Some(command) if was_applied || !command.is_chained => {
                    self.apply_command(command, entry, ordinal, &mut row, fx)
                }
                _ => {
                    self.not_applied += 1;
                    Applied::Skipped
                }
            };
            was_applied = matches!(outcome, Applied::Done);
            self.respond(entry, ordinal, outcome, fx);
        }
        self.requests
            .store(self.state.group(), entry.index, row, &mut fx.batch);
        self.evict_expired_requests(fx);
    }

    /// Responds to the request of a command, if this replica has proposed it.
    fn respond(&mut self, entry: &Entry, ordinal: u32, outcome: Applied, fx: &mut Effects) {
        let Some(id) = self.proposed.remove(&(entry.index, ordinal)) else {
            return;
        };
        let Some(writing) = self.writes.get(&id) else {
            return;
        };
        let Stage::Proposed { term, reply } = &writing.stage else {
            return;
        };
        let reply = match outcome {
            _ if *term != entry.term => rejection(&writing.forward, Rejection::NotApplied, ""),
            Applied::Done => {
                if !expires(&writing.forward) {
                    fx.written.push(writing.since);
                }
                reply.clone()
            }
            Applied::Duplicate(outcome) => self.original_response(&writing.forward, outcome),
            Applied::Skipped => rejection(&writing.forward, Rejection::NotApplied, ""),
        };
        let operation = writing.forward.operation.as_ref();
        let row = operation.and_then(Operation::write);
        let row = row.map(|write| write.row.clone()).unwrap_or_default();
        self.finish(id, &row, reply, fx);
    }

    /// `row` collects the requests that the entry has applied so far.
    fn apply_command(
        &mut self,
        command: Command,
        entry: &Entry,
        ordinal: u32,
        row: &mut Vec<DedupEntry>,
        fx: &mut Effects,
    ) -> Applied {
        let stale = command.term != entry.term && !active(Mutant::CommitsDeposedCommand);
        let Some(id) = command.id else {
            return Applied::Skipped;
        };
        if stale
            || command.range_version != self.state.range_version
            || command.timestamp > command.deadline
            || self.is_emptied()
            || !self.admits_origin(command.kind.as_ref())
        {
            self.not_applied += 1;
            return Applied::Skipped;
        }
        match self.requests.get(&id, HlcTimestamp(self.state.timestamp)) {
            Some(Known::Applied(outcome)) => {
                self.duplicates += 1;
                return Applied::Duplicate(outcome.clone());
            }
            Some(Known::BelowFloor) => {
                self.not_applied += 1;
                return Applied::Skipped;
            }
            None => {}
        }
        let group = self.state.group();
        let (write, outcome) = match command.kind {
            Some(CommandKind::Write(write)) if self.state.holds(&write.row) => {
                (Some(write.clone()), write.outcome)
            }
            Some(CommandKind::Reject(outcome)) => (None, outcome),
            Some(CommandKind::Prepare(prepared)) if self.state.holds(&prepared.row) => {
                let outcome = prepared.outcome.clone();
                self.apply_prepare(prepared, &mut fx.batch);
                (None, outcome)
            }
            _ => {
                self.not_applied += 1;
                return Applied::Skipped;
            }
        };
        let is_idempotent = write.as_ref().is_some_and(RowWrite::is_from_replication);
        if let Some(write) = write {
            self.apply_write(
                group,
                id,
                command.timestamp,
                0,
                write,
                (entry.index, ordinal),
                fx,
            );
        }
        self.state.timestamp = self.state.timestamp.max(command.timestamp);
        // A region that catches up must not fill the dedup table that clients need.
        if is_idempotent || active(Mutant::BatchKeepsOneRequestId) && !row.is_empty() {
            return Applied::Done;
        }
        let request = DedupEntry {
            id,
            deadline: command.deadline,
            floor: command.floor.min(id.number),
            outcome,
            more: Vec::new(),
        };
        row.push(self.requests.record(entry.index, request));
        Applied::Done
    }

    /// Applies a write at `timestamp`. `commit_timestamp` is 0 unless a transaction made it.
    /// `ordinal` is the write's position within the log entry `index`.
    pub(super) fn apply_write(
        &mut self,
        group: GroupId,
        id: RequestId,
        timestamp: u64,
        commit_timestamp: u64,
        mut write: RowWrite,
        (index, ordinal): (u64, u32),
        fx: &mut Effects,
    ) {
        let tombstone = self.apply_version(&mut write, timestamp);
        if self.is_logged() && !write.unlogged {
            let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
            let bytes = CHANGE_BYTES + write.row.len() + len(&write.record) + len(&write.old);
            self.state.logged_bytes += bytes as u64;
            let change = ChangeRecord {
                format: 1,
                id: Some(id),
                timestamp,
                origin: 0,
                cause: write.cause,
                row: write.row.clone(),
                new: write.record.clone().filter(|_| tombstone.is_none()),
                old: write.old,
                logged_bytes: self.state.logged_bytes,
                tombstone,
                commit_timestamp,
            };
            let ordinal = if active(Mutant::BatchSharesChangeKey) {
                0
            } else {
                ordinal
            };
            let key = change_key(group, self.state.range_version, index, ordinal);
            fx.batch
                .put(ColumnFamily::ChangeLog, key, change.encode_to_vec());
        }
        counts::add(&mut self.state.counts, &write.counts);
        match write.record {
            Some(record) => fx.batch.put(ColumnFamily::Data, write.row, record),
            None => {
                if self.serving {
                    self.deletes.record_delete(&write.row, timestamp);
                }
                fx.batch.delete(ColumnFamily::Data, write.row);
            }
        }
        for RowChange { row, record } in write.entries {
            match record {
                Some(record) => fx.batch.put(ColumnFamily::Data, row, record),
                None => fx.batch.delete(ColumnFamily::Data, row),
            }
        }
    }
}
