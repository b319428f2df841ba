//! Write transactions, from the first `Prepare` to the response.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    CLEANUP_TIMEOUT_US, Coordinator, OWN_KEY, PREPARE_TIMEOUT_US, Purpose, RETRY_US,
    WriteTransaction, parse_record,
};
use crate::api::{Attempt, Caller, Error, Finish, Operation, Prepare, WriteResponse};
use crate::context::Context;
use crate::context::io::{Output, TransactError, TransactResult, TransactWrite};
use crate::context::outbox::Outbox;
use crate::mutants::{Mutant, active};
use crate::partition::intents::{ATTEMPT_TIMEOUT_MS, AttemptStatus};
use crate::time::HlcTimestamp;
use crate::transactions::record;
use crate::transactions::record::{ItemLocation, Record};

impl WriteTransaction {
    /// Returns the items that may be prepared and have not been told to abort, and marks them as
    /// told.
    fn take_locked(&mut self) -> Vec<usize> {
        let mut locked = Vec::new();
        for (at, result) in self.prepared.iter().enumerate() {
            let may_be = matches!(result, Some(Ok(_) | Err(Error::OutcomeUnknown(_))));
            if may_be && self.aborted.insert(at) {
                locked.push(at);
            }
        }
        locked
    }

    fn finish(&self, at: usize) -> Finish {
        let place = &self.locations[at];
        Finish {
            table: place.table,
            row: place.row.clone(),
            attempt: self.attempt.id.clone(),
            commit: self.commit,
            commit_timestamp: self.commit_timestamp.0,
        }
    }
}

impl Coordinator {
    /// Returns a transaction that the caller has found or added since it last sent a request. A
    /// response may be immediate, and may end the transaction.
    pub(super) fn transaction(&mut self, number: u64) -> &mut WriteTransaction {
        let running = self.running.get_mut(&number);
        running.expect("only a response ends a transaction")
    }

    pub fn on_transact_write(&mut self, cx: &mut Context, transact: TransactWrite) {
        let TransactWrite {
            token,
            caller,
            client_token,
            digest,
            writes,
            deadline_us,
        } = transact.clone();
        let reject = |error| Output::TransactResult {
            token,
            result: Err(TransactError::Failed(error)),
        };
        if let Err(throttle) = cx.config.admission.admit_transaction(self.len()) {
            return cx.outbox.push(reject(throttle.into()));
        }
        let rows = writes.iter().map(|write| &write.row);
        if let Err(error) = cx.gateway.admit_rows(&cx.view, rows, cx.now) {
            return cx.outbox.push(reject(error));
        }
        let Some(table) = cx.records_table() else {
            let message = "the table of transaction records does not exist yet";
            return cx.outbox.push(reject(Error::Unavailable(message.into())));
        };
        let id = self.attempt_id(cx);
        let number = self.next;
        let client = client_token.as_deref();
        let mut attempt = record::attempt(table, &caller.account, client, id);
        // Use the HLC of the record's partition, which alone decides. It may be ahead of the wall
        // clock.
        let row = &attempt.record;
        let time = cx.gateway.time_of(&cx.view, table, row, cx.now);
        attempt.expires = time.plus_ms(ATTEMPT_TIMEOUT_MS).0;
        let locations = writes.iter().map(|write| ItemLocation {
            table: write.table,
            row: write.row.clone(),
        });
        let running = WriteTransaction {
            token: Some(token),
            caller: caller.clone(),
            has_client_token: client_token.is_some(),
            digest,
            attempt: attempt.clone(),
            locations: locations.collect(),
            started: cx.now.mono_us,
            deadline_us,
            commit: false,
            prepared: vec![None; writes.len()],
            left: writes.len(),
            aborted: BTreeSet::new(),
            finishing: 0,
            ending: false,
            unfinished: false,
            committed: HlcTimestamp::default(),
            commit_timestamp: HlcTimestamp::default(),
            version: None,
            earlier_commit: None,
            request: Some(transact),
            sizes: Vec::new(),
            result: None,
        };
        self.running.insert(number, running);
        let deadline_us = deadline_us.min(cx.now.mono_us + PREPARE_TIMEOUT_US);
        for (at, write) in writes.into_iter().enumerate() {
            let prepare = Prepare {
                write,
                attempt: attempt.clone(),
            };
            self.send(
                cx,
                Purpose::Prepare(number, at),
                caller.clone(),
                Operation::Prepare(prepare),
                deadline_us,
                None,
            );
        }
    }

    pub(super) fn on_prepared(
        &mut self,
        cx: &mut Context,
        number: u64,
        at: usize,
        result: Result<WriteResponse, Error>,
    ) {
        let Some(running) = self.running.get_mut(&number) else {
            return;
        };
        running.prepared[at] = Some(result);
        running.left -= 1;
        let is_last = running.left == 0;
        if !running.prepared.iter().flatten().any(Result::is_err) {
            if is_last {
                self.commit_transaction(cx, number);
            }
            return;
        }
        let locked = running.take_locked();
        self.send_finishes(cx, number, locked);
        let Some(running) = self.running.get(&number).filter(|_| is_last) else {
            return;
        };
        if running.has_client_token {
            // The transaction may have committed before. Its conditions then need not hold any
            // more.
            let (caller, deadline_us) = (running.caller.clone(), running.deadline_us);
            let get = Operation::Get(record::get(&running.attempt));
            self.send(
                cx,
                Purpose::ReadRecord(number),
                caller,
                get,
                deadline_us,
                None,
            );
        } else {
            self.cancel_transaction(cx, number);
        }
    }

    fn commit_transaction(&mut self, cx: &mut Context, number: u64) {
        let now_ms = cx.now.wall_ms;
        let running = self.transaction(number);
        let expires = HlcTimestamp(running.attempt.expires);
        let locations = running.locations.clone();
        if running.has_client_token {
            let written = running.prepared.iter().flatten().flatten();
            running.sizes = written.map(WriteResponse::billed_size).collect();
        }
        let prepared = running.prepared.iter().flatten().flatten();
        let latest = prepared.map(|written| written.version).max();
        running.commit_timestamp = HlcTimestamp(latest.unwrap_or(0));
        let write = record::commit(
            &running.attempt,
            &running.digest,
            locations,
            &running.sizes,
            running.commit_timestamp,
            now_ms,
        )
        .expect(OWN_KEY);
        let deadline_us = running
            .deadline_us
            .min(running.started + ATTEMPT_TIMEOUT_MS * 1000);
        let caller = running.caller.clone();
        if active(Mutant::CommitsWithoutRecord) {
            return self.finish_all(cx, number, true);
        }
        let purpose = Purpose::Commit(number);
        self.send(
            cx,
            purpose,
            caller,
            Operation::Write(write),
            deadline_us,
            Some(expires),
        );
    }

    pub(super) fn on_committed(
        &mut self,
        cx: &mut Context,
        number: u64,
        result: Result<WriteResponse, Error>,
    ) {
        let Some(running) = self.running.get_mut(&number) else {
            return;
        };
        match result {
            Ok(written) => {
                running.committed = HlcTimestamp(written.version);
                running.version = Some(written.version);
                self.finish_all(cx, number, true);
            }
            Err(Error::ConditionFailed { item }) => self.on_other_record(cx, number, item),
            // The commit was not proposed, and never will be.
            Err(error @ (Error::Throttled(_) | Error::ThrottledBy(_) | Error::Unavailable(_))) => {
                running.result = Some(Err(TransactError::Failed(error)));
                self.finish_all(cx, number, false);
            }
            // The outcome is unknown, so the record decides.
            Err(_) => self.abort_in_record(cx, number),
        }
    }

    fn abort_in_record(&mut self, cx: &mut Context, number: u64) {
        let now_ms = cx.now.wall_ms;
        let running = self.transaction(number);
        let write = Operation::Write(record::abort(&running.attempt, now_ms).expect(OWN_KEY));
        let (caller, deadline_us) = (running.caller.clone(), running.deadline_us);
        self.send(cx, Purpose::Abort(number), caller, write, deadline_us, None);
    }

    pub(super) fn on_abort_response(
        &mut self,
        cx: &mut Context,
        number: u64,
        result: Result<WriteResponse, Error>,
    ) {
        let Some(running) = self.running.get_mut(&number) else {
            return;
        };
        match result {
            Ok(_) => {
                let message = "the transaction could not be committed in time";
                let error = TransactError::Failed(Error::Unavailable(message.into()));
                running.result = Some(Err(error));
                self.finish_all(cx, number, false);
            }
            Err(Error::ConditionFailed { item }) => self.on_other_record(cx, number, item),
            Err(_) => {
                // The intents are resolved from the record, whatever it says.
                let message = "the deadline passed while the transaction was being committed";
                let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
                self.end_transaction(&mut cx.outbox, number, Some(Err(error)));
            }
        }
    }

    /// Handles a commit or an abort that found an existing record.
    fn on_other_record(&mut self, cx: &mut Context, number: u64, item: Option<Bytes>) {
        let running = self.transaction(number);
        let record = item.and_then(|item| parse_record(cx, running.attempt.table, &item));
        let Some(record) = record else {
            let message = "cannot read the transaction's record";
            let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
            return self.end_transaction(&mut cx.outbox, number, Some(Err(error)));
        };
        match record.status(&running.attempt.id) {
            AttemptStatus::Committed(_) => {
                running.committed = HlcTimestamp(running.attempt.expires);
                self.finish_all(cx, number, true);
            }
            AttemptStatus::Aborted => {
                // A partition found the intents too old and aborted the attempt.
                let message = "the transaction took too long";
                running.result = Some(Err(TransactError::Failed(Error::Unavailable(
                    message.into(),
                ))));
                self.finish_all(cx, number, false);
            }
            AttemptStatus::Pending | AttemptStatus::Unknown => {
                self.on_earlier_commit(cx, number, record)
            }
        }
    }

    /// Another attempt with the same client token has committed. Aborts this attempt, and completes
    /// the other one if necessary.
    fn on_earlier_commit(&mut self, cx: &mut Context, number: u64, record: Record) {
        let running = self.transaction(number);
        if record.digest != running.digest {
            running.result = Some(Err(TransactError::Mismatch));
            return self.finish_all(cx, number, false);
        }
        if record.items.is_empty() {
            running.result = Some(Ok(TransactResult::AlreadyCommitted(record.sizes)));
            return self.finish_all(cx, number, false);
        }
        // Abort this attempt first. If the client got its response while these intents exist, they
        // would cancel its next transaction.
        running.earlier_commit = Some(record);
        self.finish_all(cx, number, false);
    }

    /// Completes a committed attempt.
    pub(super) fn complete_committed(
        &mut self,
        cx: &mut Context,
        table: u64,
        record: Record,
        token: Option<u64>,
        deadline_us: u64,
    ) {
        self.next += 1;
        let number = self.next;
        let attempt = Attempt {
            id: record.attempt.clone(),
            table,
            record: record.row(table),
            key: record.key.clone(),
            expires: 0,
        };
        let running = WriteTransaction {
            token,
            caller: Caller::default(),
            has_client_token: false,
            digest: record.digest,
            attempt,
            prepared: Vec::new(),
            locations: record.items,
            started: cx.now.mono_us,
            deadline_us,
            commit: true,
            left: 0,
            aborted: BTreeSet::new(),
            finishing: 0,
            ending: false,
            unfinished: false,
            committed: HlcTimestamp::from_wall(cx.now.wall_ms),
            commit_timestamp: record.commit_timestamp,
            version: None,
            earlier_commit: None,
            request: None,
            sizes: Vec::new(),
            result: Some(Ok(TransactResult::AlreadyCommitted(record.sizes))),
        };
        self.running.insert(number, running);
        self.finish_all(cx, number, true);
    }

    pub(super) fn on_record_read(
        &mut self,
        cx: &mut Context,
        number: u64,
        result: Result<Option<Bytes>, Error>,
    ) {
        let Some(running) = self.running.get_mut(&number) else {
            return;
        };
        let record = match result {
            Ok(Some(item)) => parse_record(cx, running.attempt.table, &item),
            Ok(None) => return self.cancel_transaction(cx, number),
            Err(_) => None,
        };
        match record {
            Some(record) if record.committed => self.on_earlier_commit(cx, number, record),
            Some(_) => self.cancel_transaction(cx, number),
            None => {
                // A condition may have failed because an earlier attempt committed.
                let message = "cannot determine whether this client token was already used";
                let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
                running.result = Some(Err(error));
                self.finish_all(cx, number, false);
            }
        }
    }

    /// Aborts a transaction because an item was rejected.
    fn cancel_transaction(&mut self, cx: &mut Context, number: u64) {
        let running = self.transaction(number);
        let errors = running.prepared.iter().map(|result| match result {
            Some(Err(error)) => Some(error.clone()),
            _ => None,
        });
        let errors: Vec<Option<Error>> = errors.collect();
        let in_progress = errors
            .iter()
            .any(|error| *error == Some(Error::Conflict { same_token: true }));
        let failed = errors.iter().flatten().find(|error| {
            matches!(
                error,
                Error::Unavailable(_) | Error::OutcomeUnknown(_) | Error::TableNotFound(_)
            )
        });
        let reasons = errors.iter().flatten().any(|error| {
            matches!(
                error,
                Error::ConditionFailed { .. } | Error::Validation(_) | Error::Conflict { .. }
            )
        });
        running.result = Some(Err(match failed {
            _ if in_progress => TransactError::InProgress,
            // Nothing was committed, so the outcome is known.
            Some(Error::OutcomeUnknown(message)) if !reasons => {
                TransactError::Failed(Error::Unavailable(message.clone()))
            }
            Some(error) if !reasons => TransactError::Failed(error.clone()),
            _ => TransactError::Cancelled(errors),
        }));
        self.finish_all(cx, number, false);
    }

    /// Sends the decision to the items' partitions.
    fn finish_all(&mut self, cx: &mut Context, number: u64, commit: bool) {
        let running = self.transaction(number);
        (running.commit, running.ending) = (commit, true);
        let items = if commit {
            (0..running.locations.len()).collect()
        } else {
            running.take_locked()
        };
        if items.is_empty() && running.finishing == 0 {
            return self.finished(cx, number);
        }
        self.send_finishes(cx, number, items);
    }

    fn send_finishes(&mut self, cx: &mut Context, number: u64, items: Vec<usize>) {
        let now = cx.now.mono_us;
        let running = self.transaction(number);
        running.finishing += items.len();
        let finishes = items.into_iter().map(|at| (at, running.finish(at)));
        let finishes: Vec<(usize, Finish)> = finishes.collect();
        let caller = running.caller.clone();
        let deadline_us = match running.token {
            Some(_) => running.deadline_us,
            None => now + CLEANUP_TIMEOUT_US,
        };
        for (at, finish) in finishes {
            let purpose = Purpose::Finish(number, at);
            let operation = Operation::Finish(finish);
            self.send(cx, purpose, caller.clone(), operation, deadline_us, None);
        }
    }

    pub(super) fn on_finished(
        &mut self,
        cx: &mut Context,
        number: u64,
        at: usize,
        result: Result<WriteResponse, Error>,
    ) {
        let now = cx.now.mono_us;
        let Some(running) = self.running.get_mut(&number) else {
            return;
        };
        match result {
            // The intents of a deleted table are deleted with it.
            Ok(_) | Err(Error::TableNotFound(_)) => {}
            Err(Error::Throttled(_) | Error::ThrottledBy(_))
                if now + RETRY_US < running.deadline_us =>
            {
                let (finish, deadline_us) = (running.finish(at), running.deadline_us);
                self.next_token += 1;
                let key = (now + RETRY_US, self.next_token);
                let retry = (
                    Purpose::Finish(number, at),
                    Operation::Finish(finish),
                    deadline_us,
                );
                self.retries.insert(key, retry);
                return;
            }
            Err(_) => running.unfinished = true,
        }
        running.finishing -= 1;
        if running.finishing == 0 && running.ending {
            self.finished(cx, number);
        }
    }

    fn finished(&mut self, cx: &mut Context, number: u64) {
        let running = self.transaction(number);
        if !running.commit {
            cx.counts.transactions_aborted += 1;
            if let Some(record) = running.earlier_commit.take() {
                let (table, deadline_us) = (running.attempt.table, running.deadline_us);
                let token = running.token.take();
                self.complete_committed(cx, table, record, token, deadline_us);
            }
            if let Some(request) = self.take_retry(cx, number) {
                self.running.remove(&number);
                return self.on_transact_write(cx, request);
            }
            return self.end_transaction(&mut cx.outbox, number, None);
        }
        cx.counts.transactions_committed += 1;
        if running.unfinished {
            let message = "the transaction committed, but not all of its writes are visible yet";
            let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
            return self.end_transaction(&mut cx.outbox, number, Some(Err(error)));
        }
        if running.result.is_none() {
            let version = running.commit_timestamp.0;
            let written = running.prepared.drain(..);
            let written = written.map(|result| match result {
                Some(Ok(written)) => WriteResponse { version, ..written },
                _ => WriteResponse::default(),
            });
            running.result = Some(Ok(TransactResult::Written(written.collect())));
        }
        self.close_record(cx, number);
        self.end_transaction(&mut cx.outbox, number, None);
    }

    /// Returns the request of an aborted attempt that has expired early, because the clock of its
    /// record's partition is ahead. The gateway now knows that clock, so another attempt succeeds.
    fn take_retry(&mut self, cx: &Context, number: u64) -> Option<TransactWrite> {
        let running = self.running.get_mut(&number)?;
        let attempt = &running.attempt;
        let time = cx
            .gateway
            .time_of(&cx.view, attempt.table, &attempt.record, cx.now);
        let until_us = running
            .deadline_us
            .min(running.started + ATTEMPT_TIMEOUT_MS * 1000);
        let is_due = matches!(
            running.result,
            Some(Err(TransactError::Failed(Error::Unavailable(_))))
        ) && !running.unfinished
            && time.0 > attempt.expires
            && cx.now.mono_us < until_us;
        running.request.take_if(|_| is_due)
    }

    fn end_transaction(
        &mut self,
        outbox: &mut Outbox,
        number: u64,
        result: Option<Result<TransactResult, TransactError>>,
    ) {
        let Some(running) = self.running.remove(&number) else {
            return;
        };
        let result = result.or(running.result);
        if let (Some(token), Some(result)) = (running.token, result) {
            outbox.push(Output::TransactResult { token, result });
        }
    }
}
