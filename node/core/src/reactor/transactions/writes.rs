//! Write transactions, from the first `Prepare` to the response.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::super::Reactor;
use super::super::io::{Output, TransactError, TransactResult, TransactWrite};
use super::{
    ATTEMPT_TIMEOUT_MS, CLEANUP_TIMEOUT_US, PREPARE_TIMEOUT_US, Purpose, RETRY_US, WriteTransaction,
};
use crate::api::{Attempt, Caller, Error, Finish, Operation, Prepare, WriteResponse};
use crate::mutants::{Mutant, active};
use crate::time::HlcTimestamp;
use crate::transactions::record::{self, AttemptStatus, ItemLocation, Record};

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
        let place = &self.places[at];
        Finish {
            table: place.table,
            row: place.row.clone(),
            attempt: self.attempt.id.clone(),
            commit: self.commit,
        }
    }
}

impl Reactor {
    pub(in crate::reactor) fn on_transact(&mut self, transact: TransactWrite) {
        let TransactWrite {
            token,
            caller,
            client_token,
            digest,
            writes,
            deadline_us,
        } = transact;
        let reject = |error| Output::TransactResult {
            token,
            result: Err(TransactError::Failed(error)),
        };
        if let Err(throttle) = self
            .config
            .admission
            .admit_transaction(self.coordinator.len())
        {
            return self.out.push(reject(throttle.into()));
        }
        let Some(table) = self.records_table() else {
            let message = "the table of transaction records does not exist yet";
            return self.out.push(reject(Error::Unavailable(message.into())));
        };
        let id = self.attempt_id();
        let number = self.coordinator.next;
        let client = client_token.as_deref();
        let mut attempt = record::attempt(table, &caller.account, client, id);
        // Use the HLC of the record's partition, which alone decides. It may be ahead of the wall
        // clock.
        let row = &attempt.record;
        let time = self.gateway.time_of(&self.view, table, row, self.now);
        attempt.expires = time.0 + (ATTEMPT_TIMEOUT_MS << 16);
        let places = writes.iter().map(|write| ItemLocation {
            table: write.table,
            row: write.row.clone(),
        });
        let running = WriteTransaction {
            token: Some(token),
            caller: caller.clone(),
            has_client_token: client_token.is_some(),
            digest,
            attempt: attempt.clone(),
            places: places.collect(),
            started: self.now.mono_us,
            deadline_us,
            commit: false,
            prepared: vec![None; writes.len()],
            left: writes.len(),
            aborted: BTreeSet::new(),
            finishing: 0,
            ending: false,
            unfinished: false,
            committed: HlcTimestamp::default(),
            version: None,
            earlier_commit: None,
            sizes: Vec::new(),
            result: None,
        };
        self.coordinator.running.insert(number, running);
        let deadline_us = deadline_us.min(self.now.mono_us + PREPARE_TIMEOUT_US);
        for (at, write) in writes.into_iter().enumerate() {
            let prepare = Prepare {
                write,
                attempt: attempt.clone(),
            };
            self.send_transaction(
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
        number: u64,
        at: usize,
        result: Result<WriteResponse, Error>,
    ) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        running.prepared[at] = Some(result);
        running.left -= 1;
        let is_last = running.left == 0;
        if !running.prepared.iter().flatten().any(Result::is_err) {
            if is_last {
                self.commit_transaction(number);
            }
            return;
        }
        let locked = running.take_locked();
        self.send_finishes(number, locked);
        let Some(running) = self.coordinator.running.get(&number).filter(|_| is_last) else {
            return;
        };
        if running.has_client_token {
            // The transaction may have committed before. Its conditions then need not hold any
            // more.
            let (caller, deadline_us) = (running.caller.clone(), running.deadline_us);
            let get = Operation::Get(record::get(&running.attempt));
            self.send_transaction(Purpose::ReadRecord(number), caller, get, deadline_us, None);
        } else {
            self.cancel_transaction(number);
        }
    }

    pub(super) fn commit_transaction(&mut self, number: u64) {
        let now_ms = self.now.wall_ms;
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        let expires = HlcTimestamp(running.attempt.expires);
        let places = running.places.clone();
        if running.has_client_token {
            let written = running.prepared.iter().flatten().flatten();
            running.sizes = written.map(WriteResponse::billed_size).collect();
        }
        let write = record::commit(
            &running.attempt,
            &running.digest,
            places,
            &running.sizes,
            now_ms,
        );
        let deadline_us = running
            .deadline_us
            .min(running.started + ATTEMPT_TIMEOUT_MS * 1000);
        let caller = running.caller.clone();
        if active(Mutant::CommitsWithoutRecord) {
            return self.finish_all(number, true);
        }
        let purpose = Purpose::Commit(number);
        self.send_transaction(
            purpose,
            caller,
            Operation::Write(write),
            deadline_us,
            Some(expires),
        );
    }

    pub(super) fn on_committed(&mut self, number: u64, result: Result<WriteResponse, Error>) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        match result {
            Ok(written) => {
                running.committed = HlcTimestamp(written.version);
                running.version = Some(written.version);
                self.finish_all(number, true);
            }
            Err(Error::ConditionFailed { item }) => self.on_other_record(number, item),
            // The commit was not proposed, and never will be.
            Err(error @ (Error::Throttled(_) | Error::ThrottledBy(_) | Error::Unavailable(_))) => {
                running.result = Some(Err(TransactError::Failed(error)));
                self.finish_all(number, false);
            }
            // The outcome is unknown, so the record decides.
            Err(_) => self.abort_in_record(number),
        }
    }

    pub(super) fn abort_in_record(&mut self, number: u64) {
        let now_ms = self.now.wall_ms;
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        let write = Operation::Write(record::abort(&running.attempt, now_ms));
        let (caller, deadline_us) = (running.caller.clone(), running.deadline_us);
        self.send_transaction(Purpose::Abort(number), caller, write, deadline_us, None);
    }

    pub(super) fn on_abort_response(&mut self, number: u64, result: Result<WriteResponse, Error>) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        match result {
            Ok(_) => {
                let message = "the transaction could not be committed in time";
                let error = TransactError::Failed(Error::Unavailable(message.into()));
                running.result = Some(Err(error));
                self.finish_all(number, false);
            }
            Err(Error::ConditionFailed { item }) => self.on_other_record(number, item),
            Err(_) => {
                // The intents are resolved from the record, whatever it says.
                let message = "the deadline passed while the transaction was being committed";
                let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
                self.end_transaction(number, Some(Err(error)));
            }
        }
    }

    /// Handles a commit or an abort that found an existing record.
    pub(super) fn on_other_record(&mut self, number: u64, item: Option<Bytes>) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        let record = item.as_deref().map(Record::parse);
        let Some(Ok(record)) = record else {
            let message = "cannot read the transaction's record";
            let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
            return self.end_transaction(number, Some(Err(error)));
        };
        match record.status(&running.attempt.id) {
            AttemptStatus::Committed => {
                running.committed = HlcTimestamp(running.attempt.expires);
                self.finish_all(number, true);
            }
            AttemptStatus::Aborted => {
                // A partition found the intents too old and aborted the attempt.
                let message = "the transaction took too long";
                running.result = Some(Err(TransactError::Failed(Error::Unavailable(
                    message.into(),
                ))));
                self.finish_all(number, false);
            }
            AttemptStatus::Pending | AttemptStatus::Unknown => {
                self.on_earlier_commit(number, record)
            }
        }
    }

    /// Another attempt with the same client token has committed. Aborts this attempt, and completes
    /// the other one if necessary.
    pub(super) fn on_earlier_commit(&mut self, number: u64, record: Record) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        if record.digest != running.digest {
            running.result = Some(Err(TransactError::Mismatch));
            return self.finish_all(number, false);
        }
        if record.items.is_empty() {
            running.result = Some(Ok(TransactResult::AlreadyCommitted(record.sizes)));
            return self.finish_all(number, false);
        }
        // Abort this attempt first. If the client got its response while these intents exist, they
        // would cancel its next transaction.
        running.earlier_commit = Some(record);
        self.finish_all(number, false);
    }

    /// Completes a committed attempt.
    pub(super) fn complete_committed(
        &mut self,
        table: u64,
        record: Record,
        token: Option<u64>,
        deadline_us: u64,
    ) {
        self.coordinator.next += 1;
        let number = self.coordinator.next;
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
            places: record.items,
            started: self.now.mono_us,
            deadline_us,
            commit: true,
            left: 0,
            aborted: BTreeSet::new(),
            finishing: 0,
            ending: false,
            unfinished: false,
            committed: HlcTimestamp::from_wall(self.now.wall_ms),
            version: None,
            earlier_commit: None,
            sizes: Vec::new(),
            result: Some(Ok(TransactResult::AlreadyCommitted(record.sizes))),
        };
        self.coordinator.running.insert(number, running);
        self.finish_all(number, true);
    }

    pub(super) fn on_record_read(&mut self, number: u64, result: Result<Option<Bytes>, Error>) {
        let record = match result {
            Ok(Some(item)) => Record::parse(&item).ok(),
            Ok(None) => return self.cancel_transaction(number),
            Err(_) => None,
        };
        match record {
            Some(record) if record.committed => self.on_earlier_commit(number, record),
            Some(_) => self.cancel_transaction(number),
            None => {
                let Some(running) = self.coordinator.running.get_mut(&number) else {
                    return;
                };
                // A condition may have failed because an earlier attempt committed.
                let message = "cannot determine whether this client token was already used";
                let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
                running.result = Some(Err(error));
                self.finish_all(number, false);
            }
        }
    }

    /// Aborts a transaction because an item was rejected.
    pub(super) fn cancel_transaction(&mut self, number: u64) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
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
        self.finish_all(number, false);
    }

    /// Sends the decision to the items' partitions.
    pub(super) fn finish_all(&mut self, number: u64, commit: bool) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        (running.commit, running.ending) = (commit, true);
        let items = match commit {
            true => (0..running.places.len()).collect(),
            false => running.take_locked(),
        };
        if items.is_empty() && running.finishing == 0 {
            return self.finished(number);
        }
        self.send_finishes(number, items);
    }

    fn send_finishes(&mut self, number: u64, items: Vec<usize>) {
        let now = self.now.mono_us;
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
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
            self.send_transaction(purpose, caller.clone(), operation, deadline_us, None);
        }
    }

    pub(super) fn on_finished(
        &mut self,
        number: u64,
        at: usize,
        result: Result<WriteResponse, Error>,
    ) {
        let now = self.now.mono_us;
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        match result {
            // The intents of a deleted table are deleted with it.
            Ok(_) | Err(Error::TableNotFound(_)) => {}
            Err(Error::Throttled(_) | Error::ThrottledBy(_))
                if now + RETRY_US < running.deadline_us =>
            {
                let (finish, deadline_us) = (running.finish(at), running.deadline_us);
                self.coordinator.next_token += 1;
                let key = (now + RETRY_US, self.coordinator.next_token);
                let retry = (
                    Purpose::Finish(number, at),
                    Operation::Finish(finish),
                    deadline_us,
                );
                self.coordinator.retries.insert(key, retry);
                return;
            }
            Err(_) => running.unfinished = true,
        }
        running.finishing -= 1;
        if running.finishing == 0 && running.ending {
            self.finished(number);
        }
    }

    pub(super) fn finished(&mut self, number: u64) {
        let Some(running) = self.coordinator.running.get_mut(&number) else {
            return;
        };
        if !running.commit {
            self.counts.transactions_aborted += 1;
            if let Some(record) = running.earlier_commit.take() {
                let (table, deadline_us) = (running.attempt.table, running.deadline_us);
                let token = running.token.take();
                self.complete_committed(table, record, token, deadline_us);
            }
            return self.end_transaction(number, None);
        }
        self.counts.transactions_committed += 1;
        if running.unfinished {
            let message = "the transaction committed, but not all of its writes are visible yet";
            let error = TransactError::Failed(Error::OutcomeUnknown(message.into()));
            return self.end_transaction(number, Some(Err(error)));
        }
        if running.result.is_none() {
            let written = running.prepared.drain(..);
            let written = written.map(|result| match result {
                Some(Ok(written)) => written,
                _ => WriteResponse::default(),
            });
            running.result = Some(Ok(TransactResult::Written(written.collect())));
        }
        self.close_record(number);
        self.end_transaction(number, None);
    }

    pub(super) fn end_transaction(
        &mut self,
        number: u64,
        result: Option<Result<TransactResult, TransactError>>,
    ) {
        let Some(running) = self.coordinator.running.remove(&number) else {
            return;
        };
        let result = result.or(running.result);
        if let (Some(token), Some(result)) = (running.token, result) {
            self.out.push(Output::TransactResult { token, result });
        }
    }
}
