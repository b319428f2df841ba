//! The write path of a partition's leader: admission, latching, evaluation and proposal.
//!
//! ```text
//!   on_write ─► latch ─► start: read the record ─► on_record: evaluate ─► propose
//!  (chain.rs, batch.rs) ─► apply (apply.rs) ─► finish: respond, start the row's next write
//! ```

use bytes::Bytes;
use kv_model::encoding::{item, record};
use prost::Message;

use super::batch::Proposal;
use super::chain::{chainable, record_after};
use super::command::{Cause, Command, CommandKind, Outcome, RowChange, RowWrite};
use super::counts::Count;
use super::dedup::Known;
use super::intents::ATTEMPT_TIMEOUT_MS;
use super::intents::{Intent, PrepareRow};
use super::logging::Source;
use super::replicated::tombstone_bytes;
use super::responses::{check_deadline, depends_on_read, rejection, throttled};
use super::{
    AdmissionState, Effects, Partition, PendingRead, PendingWrite, ReadIndexWaiter, ReadResult,
    ReplyTo, Stage, evaluate,
};
use crate::admission::{ProposalLoad, Throttle, WriteLoad};
use crate::api::{
    Action, Error, Get, IndexCapacity, Operation, RequestClass, Response, Write, WriteResponse,
};
use crate::consensus::RaftGroup;
use crate::mutants::{Mutant, active};
use crate::time::{HlcTimestamp, Now};
use crate::wire::{Forward, ForwardResponse, Rejection, RequestId};

/// Returns whether the request deletes an item whose TTL has expired.
pub(super) fn expires(forward: &Forward) -> bool {
    let caller = forward.caller.as_ref();
    caller.is_some_and(|caller| caller.class() == RequestClass::TimeToLive)
}

/// Returns whether a write is a retry that holds back its gateway's floor. The gateway may not know
/// the outcome of an earlier attempt, and then retries until its deadline if it is throttled.
fn is_retry_at_floor(forward: &Forward) -> bool {
    forward.attempt > 0 && forward.floor > 0
}

fn write_action(forward: &Forward) -> Option<&Action> {
    forward.operation.as_ref()?.write()?.action.as_ref()
}

impl Partition {
    /// Admits, deduplicates or throttles a write or a prepare.
    pub(super) fn on_write(
        &mut self,
        forward: Forward,
        to: ReplyTo,
        admission_state: AdmissionState,
        now: Now,
        fx: &mut Effects,
    ) {
        let id = forward.id;
        let time = self.next_timestamp(now);
        if let Some(known) = self.state.requests().get(&id, time) {
            let reply = match known {
                Known::Applied(outcome) => self.original_response(&forward, outcome.clone()),
                Known::BelowFloor => rejection(&forward, Rejection::BelowFloor, ""),
            };
            self.counters.duplicates += 1;
            return fx.reply(to, reply);
        }
        if let Some(writing) = self.leader.writes.get_mut(&id) {
            // This is a retry of an in-flight request. The latest attempt gets the response. A
            // rejection must then be replicated, as for any attempt after the first.
            if to.attempt >= writing.to.attempt {
                (writing.to, writing.forward.attempt) = (to, to.attempt);
            }
            return;
        }
        if let Some(reply) = check_deadline(&forward, time) {
            self.counters.clock_skew_rejections += 1;
            return fx.reply(to, reply);
        }
        // The metadata of this node may be behind that of the client's node.
        if self
            .definition
            .as_ref()
            .is_none_or(|d| d.record.is_loading())
        {
            return fx.reply(to, rejection(&forward, Rejection::NotLeader, ""));
        }
        let write = forward.operation.as_ref().and_then(Operation::write);
        let write = write.expect("`on_request` has matched the operation");
        let row = write.row.clone();
        let prepares = matches!(forward.operation, Some(Operation::Prepare(_)));
        let ids_max = admission_state.dedup_entries_max;
        let is_dedup_table_full = if is_retry_at_floor(&forward) {
            self.state.requests().has_too_many_ids(time, ids_max)
        } else {
            self.state.requests().is_full(time, ids_max)
        };
        let load = WriteLoad {
            bytes: write.encoded_len(),
            frees_space: self.frees_space(&forward),
            row_queue: self.leader.latches.queue_len(&row),
            index_backlog: self.backlog(),
            is_dedup_table_full,
            intents: prepares.then(|| {
                (
                    self.state.intents().len(),
                    self.state.intents().bytes().total(),
                )
            }),
        };
        if matches!(write.action, Some(Action::Replicate(_)))
            && !self
                .admission
                .has_room_for_replication(self.in_flight(), load)
        {
            let message = "the partition keeps its remaining capacity for clients";
            return fx.reply(to, rejection(&forward, Rejection::Throttled, message));
        }
        let memory = match self.admission.admit_write(admission_state, load) {
            Ok(memory) => memory,
            Err(throttle) => {
                self.counters.dedup_table_full += u64::from(throttle == Throttle::DedupTable);
                return fx.reply(to, throttled(&forward, throttle));
            }
        };
        let writing = PendingWrite {
            forward,
            to,
            stage: Stage::Queued,
            since: now.mono_us,
            memory,
        };
        self.leader.writes.insert(id, writing);
        if self.leader.latches.acquire(&row, id) {
            self.start(id, fx);
        }
    }

    /// Returns whether a write may use the reserve, because it frees disk space. A copy in the
    /// change log delays that, so a TTL delete of such an item waits.
    fn frees_space(&self, forward: &Forward) -> bool {
        match write_action(forward) {
            _ if expires(forward) => !self.state.is_logged(),
            Some(Action::Replicate(replicate)) => replicate.record.is_none(),
            action => matches!(action, Some(Action::Delete(_))),
        }
    }

    /// Reads the current record for a write that holds its row's latch.
    pub(super) fn start(&mut self, id: RequestId, fx: &mut Effects) {
        let write = self.leader.writes[&id].write();
        let (table, row) = (write.table, write.row.clone());
        let passes = active(Mutant::ReplicatesPastIntent)
            && matches!(write.action, Some(Action::Replicate(_)));
        if !passes && self.block_write(id, &row, fx) {
            return;
        }
        self.leader.write_mut(id).stage = Stage::Evaluating;
        let read = fx.read(Operation::Get(Get {
            table,
            row,
            ..Default::default()
        }));
        self.reading.insert(
            read,
            PendingRead::Evaluate {
                id,
                generation: self.generation,
            },
        );
    }

    /// Evaluates a write after its record was read, and proposes or rejects it.
    pub(super) fn on_record(
        &mut self,
        group: &mut RaftGroup,
        id: RequestId,
        result: ReadResult,
        now: Now,
        fx: &mut Effects,
    ) {
        if self.is_splitting() {
            return self.defer_write(id, fx);
        }
        let timestamp = self.next_timestamp(now);
        let writing = &self.leader.writes[&id];
        let (forward, write) = (&writing.forward, writing.write());
        let decided = match result {
            ReadResult::Record(old) => {
                self.evaluate_write(forward, write, old, group.term(), timestamp)
            }
            ReadResult::Failed(message) | ReadResult::Invalid(message) => {
                Err(rejection(forward, Rejection::Storage, message))
            }
            ReadResult::Response(_) | ReadResult::Records(_) => Err(rejection(
                forward,
                Rejection::Storage,
                "unexpected read result: expected a raw record",
            )),
        };
        let row = write.row.clone();
        let starts_chain = chainable(forward).is_some();
        match decided {
            Ok(decided) => {
                let (command, reply) = self.throttle_retry(forward, decided, now);
                let is_proposed = self.propose(group, id, row.clone(), &command, reply, now, fx);
                if let Some(record) = record_after(&command).filter(|_| is_proposed && starts_chain)
                {
                    self.extend_chain(group, &row, record, now, fx);
                }
            }
            Err(reply) => self.reject_write(group, id, row, reply, now, fx),
        }
    }

    /// Rejects a write that holds its row's latch.
    pub(super) fn reject_write(
        &mut self,
        group: &mut RaftGroup,
        id: RequestId,
        row: Bytes,
        reply: ForwardResponse,
        now: Now,
        fx: &mut Effects,
    ) {
        let timestamp = self.next_timestamp(now);
        let writing = &self.leader.writes[&id];
        if !depends_on_read(&reply) {
            self.finish(id, &row, reply, fx);
        } else if writing.forward.attempt > 0 {
            let command = self.rejection_command(&writing.forward, &reply, group.term(), timestamp);
            let (command, reply) = self.throttle_retry(&writing.forward, (command, reply), now);
            self.propose(group, id, row, &command, reply, now, fx);
        } else if self.lease_until(group) > now.mono_us {
            self.finish(id, &row, reply, fx);
        } else {
            self.leader
                .read_index
                .push(ReadIndexWaiter::Reply(reply, writing.to));
            self.release(id, &row, fx);
        }
    }

    /// Replaces the command and the response of a retry with a final throttle, if there is no
    /// memory for its outcome. After an ordinary throttle, the retry would stay pending, and its
    /// floor would retain the very outcomes that fill the memory.
    pub(super) fn throttle_retry(
        &self,
        forward: &Forward,
        (command, reply): (Command, ForwardResponse),
        now: Now,
    ) -> (Command, ForwardResponse) {
        let timestamp = HlcTimestamp(command.timestamp);
        let lacks_memory = || {
            let is_limited =
                self.has_backpressure(now) || self.state.requests().is_full(timestamp, usize::MAX);
            (self.admission).refuses_large_outcome(command.outcome_len(), is_limited)
        };
        if !is_retry_at_floor(forward) || !lacks_memory() {
            return (command, reply);
        }
        let throttle = self.admission.reject(Throttle::DedupMemory);
        let reply = rejection(forward, Rejection::FinalThrottle, throttle.message());
        let command = self.rejection_command(forward, &reply, command.term, timestamp);
        (command, reply)
    }

    /// Evaluates a write against the current record. Returns the command and the response, or an
    /// error response.
    pub(super) fn evaluate_write(
        &self,
        forward: &Forward,
        write: &Write,
        old: Option<Bytes>,
        term: u64,
        timestamp: HlcTimestamp,
    ) -> Result<(Command, ForwardResponse), ForwardResponse> {
        if let Some(Action::Replicate(replicate)) = &write.action {
            return self.evaluate_replicate(forward, &write.row, replicate, old, term, timestamp);
        }
        self.check_writable(forward)?;
        let parsed = match old.as_deref().map(record::Record::parse).transpose() {
            Ok(parsed) => parsed,
            Err(error) => return Err(rejection(forward, Rejection::Storage, error.to_string())),
        };
        let version = parsed.as_ref().map_or(0, |record| record.clock);
        if write.expected_version > 0 && version != write.expected_version {
            return Err(rejection(forward, Rejection::ConditionFailed, ""));
        }
        let payload = parsed.as_ref().filter(|record| !record.tombstone);
        let evaluated = evaluate::Parsed::of(write).and_then(|expressions| {
            evaluate::evaluate(payload.map(|r| r.payload), write, &expressions)
        });
        let mutation = evaluated.map_err(|error| match error {
            Error::ConditionFailed { item } => ForwardResponse {
                item,
                ..rejection(forward, Rejection::ConditionFailed, "")
            },
            other if payload.is_some_and(|old| item::decode(old.payload).is_err()) => {
                rejection(forward, Rejection::Storage, other.to_string())
            }
            other => rejection(forward, Rejection::Validation, other.to_string()),
        })?;
        let grows = mutation.new_size > mutation.old_size;
        if grows && self.collections.is_full(&write.row) {
            return Err(rejection(forward, Rejection::CollectionFull, ""));
        }
        let old_item = old
            .as_ref()
            .zip(payload)
            .map(|(old, record)| old.slice_ref(record.payload));
        let change = Count::of_change(
            0,
            old_item.as_ref().map(|_| mutation.old_size),
            mutation.new.as_ref().map(|_| mutation.new_size),
        );
        let mut counts = Vec::from_iter(change);
        let (entries, indexes) = self
            .index_changes(
                write,
                old_item.as_ref(),
                mutation.new.as_ref(),
                timestamp,
                &mut counts,
            )
            .map_err(|message| rejection(forward, Rejection::Validation, message))?;
        if let Some(reply) = check_deadline(forward, timestamp) {
            return Err(reply);
        }
        let billed = |item: Option<&Bytes>, size| match &self.definition {
            Some(definition) => definition.billed_size(item, size),
            None => Ok(size),
        };
        let old_size = billed(old_item.as_ref(), mutation.old_size);
        let new_size = billed(mutation.new.as_ref(), mutation.new_size);
        let unreadable = |error: kv_model::encoding::Error| {
            rejection(forward, Rejection::Storage, error.to_string())
        };
        let written = WriteResponse {
            attributes: mutation.attributes,
            old_size: old_size.map_err(unreadable)?,
            new_size: new_size.map_err(unreadable)?,
            version: timestamp.0,
            indexes,
            collection_bytes: self.collections.bytes_of(&write.row),
            causality: None,
        };
        let attempt = match &forward.operation {
            Some(Operation::Prepare(prepare)) => Some(&prepare.attempt),
            _ => None,
        };
        let is_read =
            self.state.is_logged() || self.definition.as_ref().is_some_and(|d| d.has_consumers());
        let (new, is_expiry) = (mutation.new.as_ref(), expires(forward));
        let record = self.local_record(parsed.as_ref(), new, is_expiry, timestamp);
        let old_tombstone_bytes = tombstone_bytes(&write.row, parsed.as_ref());
        let mut what = RowWrite {
            row: write.row.clone(),
            record,
            old: old.filter(|_| old_item.is_some() && is_read),
            outcome: Outcome {
                written: Some(written.clone()),
                ..Default::default()
            }
            .encode_to_vec()
            .into(),
            entries,
            cause: if is_expiry {
                Cause::Expiry
            } else {
                Cause::Client
            }
            .into(),
            counts,
            old_tombstone_bytes,
            ..Default::default()
        };
        let mut is_partial = old_item.is_some();
        if is_read {
            let source = attempt.map_or(Source::Local, |_| Source::Transaction);
            self.reduce_logging(&mut what, old_item.as_ref(), new, source);
            is_partial = what.is_partly_logged();
        }
        let what = match attempt {
            None => CommandKind::Write(what),
            Some(attempt) => {
                let (row, outcome) = (what.row.clone(), what.outcome.clone());
                let write = RowWrite {
                    outcome: Bytes::new(),
                    ..what
                };
                let checks = matches!(write_action(forward), Some(Action::Check(_)));
                CommandKind::Prepare(PrepareRow {
                    row,
                    outcome,
                    intent: Intent {
                        attempt: attempt.clone(),
                        write: (!checks).then_some(write),
                        id: Some(forward.id),
                        expires_at: timestamp.plus_ms(ATTEMPT_TIMEOUT_MS).0,
                        is_partial: is_partial && !checks,
                        prepared_at: timestamp.0,
                    },
                })
            }
        };
        let command = Command {
            term,
            range_version: self.state.range_version,
            timestamp: timestamp.0,
            id: Some(forward.id),
            deadline: forward.deadline,
            floor: forward.floor,
            is_chained: false,
            kind: Some(what),
        };
        Ok((command, self.response(forward, Response::Write(written))))
    }

    /// Returns the local index rows that a write changes, and the capacity that it consumes per
    /// index.
    fn index_changes(
        &self,
        write: &Write,
        old: Option<&Bytes>,
        new: Option<&Bytes>,
        timestamp: HlcTimestamp,
        counts: &mut Vec<Count>,
    ) -> Result<(Vec<RowChange>, Vec<IndexCapacity>), String> {
        let Some(definition) = &self.definition else {
            return Ok(Default::default());
        };
        definition
            .check(new, write.action.as_ref())
            .map_err(|error| error.to_string())?;
        let entries = definition.local_entries(&write.row, old, new, timestamp, counts);
        let counted = if write.return_index_capacity {
            definition.index_capacity(old, new)
        } else {
            Ok(Vec::new())
        };
        let unreadable = |error| format!("cannot decode item: {error}");
        Ok((entries.map_err(unreadable)?, counted.map_err(unreadable)?))
    }

    /// Proposes the command of a write that holds its row's latch. Returns `false` if the write was
    /// throttled instead.
    fn propose(
        &mut self,
        group: &mut RaftGroup,
        id: RequestId,
        row: Bytes,
        command: &Command,
        reply: ForwardResponse,
        now: Now,
        fx: &mut Effects,
    ) -> bool {
        let Some(proposal) = self.admit_command(id, row, command, reply, now, fx) else {
            return false;
        };
        match command.kind {
            // A conflict is found outside `evaluate_writes`, which alone proposes the batch.
            Some(CommandKind::Reject(_)) => self.propose_alone(group, proposal, fx),
            _ => self.add_to_batch(group, proposal, fx),
        }
        true
    }

    /// Reserves the memory for the command of a write that holds its row's latch. If there is none,
    /// throttles the write and returns `None`.
    pub(super) fn admit_command(
        &mut self,
        id: RequestId,
        row: Bytes,
        command: &Command,
        reply: ForwardResponse,
        now: Now,
        fx: &mut Effects,
    ) -> Option<Proposal> {
        let has_backpressure = self.has_backpressure(now);
        let writing = self.leader.write_mut(id);
        let entry = command.encode_entry();
        let outcome_bytes = command.outcome_len();
        let intent_bytes = match command.kind {
            Some(CommandKind::Prepare(_)) => entry.len(),
            _ => 0,
        };
        let load = ProposalLoad {
            // The response holds a second copy of the outcome.
            bytes: writing.forward.encoded_len() + entry.len() + outcome_bytes,
            outcome_bytes,
            intent_bytes,
            has_backpressure,
        };
        if let Err(throttle) = self.admission.admit_proposal(load, &mut writing.memory) {
            let reply = throttled(&writing.forward, throttle);
            self.finish(id, &row, reply, fx);
            return None;
        }
        Some(Proposal {
            id,
            row,
            entry,
            reply,
        })
    }

    /// Continues a write after Raft has appended its entry with an index and a term, or has refused
    /// it. `ordinal` is the write's position within the entry.
    pub(super) fn on_proposed(
        &mut self,
        group: &RaftGroup,
        proposal: Proposal,
        proposed: Option<(u64, u64)>,
        ordinal: u32,
        fx: &mut Effects,
    ) {
        let Proposal { id, row, reply, .. } = proposal;
        let is_waiting = self.leader.wait_until > 0;
        let writing = self.leader.write_mut(id);
        match proposed {
            Some((index, term)) => {
                if active(Mutant::AcknowledgesBeforeMajority) {
                    fx.reply(writing.to, reply.clone());
                }
                writing.stage = Stage::Proposed { term, reply };
                self.leader.proposed.insert((index, ordinal), id);
            }
            None if group.may_propose() => {
                let throttle = self.admission.reject(Throttle::ReplicationBacklog);
                let reply = throttled(&writing.forward, throttle);
                self.finish(id, &row, reply, fx);
            }
            // A leader proposes nothing during a leader transfer. Hold the write until the next
            // leader is known.
            None if group.is_transferring_leader() && is_waiting => self.defer_write(id, fx),
            None => {
                let leader = group.leader().filter(|_| !group.is_leader());
                let reply = ForwardResponse {
                    leader: leader.map_or(0, |(_, n)| n.0),
                    ..rejection(&writing.forward, Rejection::NotLeader, "")
                };
                self.finish(id, &row, reply, fx);
            }
        }
    }

    /// Builds the command that records a rejection in the dedup table. An earlier attempt of the
    /// request may still arrive and must get the same rejection.
    pub(super) fn rejection_command(
        &self,
        forward: &Forward,
        reply: &ForwardResponse,
        term: u64,
        timestamp: HlcTimestamp,
    ) -> Command {
        let outcome = Outcome {
            written: None,
            rejection: reply.rejection,
            message: reply.message.clone(),
            item: reply.item.clone(),
        };
        Command {
            term,
            range_version: self.state.range_version,
            timestamp: timestamp.0,
            id: Some(forward.id),
            deadline: forward.deadline,
            floor: forward.floor,
            is_chained: false,
            kind: Some(CommandKind::Reject(outcome.encode_to_vec().into())),
        }
    }

    /// Rebuilds the original response of a request from its stored outcome.
    pub(super) fn original_response(&self, forward: &Forward, outcome: Bytes) -> ForwardResponse {
        match Outcome::decode(outcome) {
            Ok(Outcome {
                written: Some(written),
                ..
            }) => self.response(forward, Response::Write(written)),
            Ok(Outcome {
                rejection: why @ Some(_),
                message,
                item,
                ..
            }) => ForwardResponse {
                rejection: why,
                item,
                ..rejection(forward, Rejection::Validation, message)
            },
            // The request may have changed the item, so no definite error would be true.
            _ => rejection(
                forward,
                Rejection::Uncertain,
                "cannot decode the stored outcome of the request",
            ),
        }
    }

    pub(super) fn finish(
        &mut self,
        id: RequestId,
        row: &Bytes,
        reply: ForwardResponse,
        fx: &mut Effects,
    ) {
        fx.reply(self.leader.writes[&id].to, reply);
        self.release(id, row, fx);
    }

    pub(super) fn release(&mut self, id: RequestId, row: &Bytes, fx: &mut Effects) {
        self.leader.writes.remove(&id);
        if let Some(next) = self.leader.latches.release(row) {
            self.start(next, fx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Caller;
    use crate::ids::NodeId;
    use crate::meta::records::Table;
    use crate::partition::Effect;
    use crate::partition::command::ReplicaState;
    use crate::partition::consumers::{Consumer, ConsumerKind};

    /// Returns whether a leader with this change log consumer admits a write of this class.
    fn is_admitted(
        class: RequestClass,
        reader: Option<ConsumerKind>,
        admission_state: AdmissionState,
    ) -> bool {
        let consumer = |kind| Consumer {
            id: 9,
            kind: kind as i32,
            ..Default::default()
        };
        let mut partition = Partition::new(ReplicaState {
            table: 1,
            consumers: reader.map(consumer).into_iter().collect(),
            ..Default::default()
        });
        partition.update_definition(Some(&Table::default().into()), 1);
        let forward = Forward {
            caller: Some(Caller {
                class: class as i32,
                ..Default::default()
            }),
            operation: Some(Operation::Write(Write::default())),
            deadline: HlcTimestamp::from_wall(1_000).0,
            ..Default::default()
        };
        let to = ReplyTo {
            node: NodeId(1),
            reactor: 0,
            attempt: 0,
        };
        let mut fx = Effects::default();
        partition.on_write(forward, to, admission_state, Now::default(), &mut fx);
        matches!(fx.list[..], [Effect::Read { .. }])
    }

    #[test]
    fn admits_ttl_deletes_on_low_space() {
        let low_space = AdmissionState {
            reject_writes: true,
            ..Default::default()
        };
        let full = AdmissionState {
            reject_entries: true,
            ..low_space
        };
        use RequestClass::{Foreground, TimeToLive};
        assert!(is_admitted(Foreground, None, AdmissionState::default()));
        assert!(!is_admitted(Foreground, None, low_space));
        assert!(is_admitted(TimeToLive, None, low_space));
        assert!(!is_admitted(
            TimeToLive,
            Some(ConsumerKind::Index),
            low_space
        ));
        assert!(!is_admitted(
            TimeToLive,
            Some(ConsumerKind::Stream),
            low_space
        ));
        assert!(!is_admitted(TimeToLive, None, full));
    }
}
