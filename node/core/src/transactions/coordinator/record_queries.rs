//! Queries transaction records for the intents in the partitions that this reactor leads.

use bytes::Bytes;

use super::super::Reactor;
use super::{Purpose, QUERY_TIMEOUT_US, RecordQuery};
use crate::api::{Attempt, Caller, Error, Operation, Response};
use crate::ids::GroupId;
use crate::transactions::record::{self, AttemptStatus, Record};

impl Reactor {
    /// Reads the record of an intent. If `abort` is set, tries to abort the attempt instead.
    pub(in crate::reactor) fn query_record(
        &mut self,
        group: GroupId,
        row: Bytes,
        number: u64,
        attempt: Attempt,
        abort: bool,
    ) {
        let operation = match abort {
            true => Operation::Write(record::abort(&attempt, self.now.wall_ms)),
            false => Operation::Get(record::get(&attempt)),
        };
        let query = RecordQuery {
            group,
            row,
            number,
            attempt,
            abort,
        };
        let deadline_us = self.now.mono_us + QUERY_TIMEOUT_US;
        let caller = Caller::default();
        self.send_transaction(Purpose::Query(query), caller, operation, deadline_us, None);
    }

    pub(super) fn on_record_queried(
        &mut self,
        query: RecordQuery,
        result: Result<Response, Error>,
    ) {
        let verdict = |item: Option<Bytes>| match item.as_deref().map(Record::parse) {
            None => AttemptStatus::Pending,
            Some(Ok(record)) => record.status(&query.attempt.id),
            Some(Err(_)) => AttemptStatus::Unknown,
        };
        let verdict = match result {
            Ok(Response::Get(got)) => verdict(got.item),
            Ok(Response::Write(_)) => AttemptStatus::Aborted,
            // The condition returns the existing record. Only an administrator can delete the table
            // of records.
            Err(Error::ConditionFailed { item }) => match verdict(item) {
                AttemptStatus::Pending => {
                    let touch = Operation::Write(record::touch(&query.attempt));
                    let deadline_us = self.now.mono_us + QUERY_TIMEOUT_US;
                    let purpose = Purpose::Touch(query);
                    let caller = Caller::default();
                    return self.send_transaction(purpose, caller, touch, deadline_us, None);
                }
                verdict => verdict,
            },
            _ => AttemptStatus::Unknown,
        };
        self.deliver_verdict(query, verdict);
    }

    /// Another attempt owns the record. This attempt can no longer commit once the HLC of the
    /// record's partition has passed its expiry.
    pub(super) fn on_touched(&mut self, query: RecordQuery, result: Result<Response, Error>) {
        let verdict = match result {
            Ok(Response::Write(written)) if written.version > query.attempt.expires => {
                AttemptStatus::Aborted
            }
            Ok(_) => AttemptStatus::Pending,
            Err(_) => AttemptStatus::Unknown,
        };
        self.deliver_verdict(query, verdict);
    }

    pub(super) fn deliver_verdict(&mut self, query: RecordQuery, verdict: AttemptStatus) {
        let RecordQuery {
            group,
            row,
            number,
            abort,
            ..
        } = query;
        if abort && matches!(verdict, AttemptStatus::Committed | AttemptStatus::Aborted) {
            self.counts.intents_resolved += 1;
        }
        self.with_partition(group, |partition, group, now, fx| {
            partition.on_transaction_status(group, &row, number, verdict, now, fx);
        });
    }
}
