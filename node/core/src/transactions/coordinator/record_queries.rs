//! Queries transaction records for the intents in the partitions that this reactor leads.

use bytes::Bytes;

use super::{Coordinator, Purpose, QUERY_TIMEOUT_US, parse_record};
use crate::api::{Attempt, Caller, Error, Operation, Response};
use crate::context::Context;
use crate::context::partitions::RecordQuery;
use crate::partition::intents::AttemptStatus;
use crate::transactions::record;

impl Coordinator {
    /// Reads the record of an intent. If `abort` is set, tries to abort the attempt instead.
    pub fn query_record(&mut self, cx: &mut Context, query: RecordQuery) {
        let operation = if query.abort {
            match record::abort(&query.attempt, cx.now.wall_ms) {
                Ok(abort) => Operation::Write(abort),
                // The key came with a request, so the intent may be the same on all replicas.
                Err(error) => {
                    cx.report_undecodable(query.attempt.table, &error);
                    return self.deliver_status(cx, query, AttemptStatus::Unknown);
                }
            }
        } else {
            Operation::Get(record::get(&query.attempt))
        };
        let deadline_us = cx.now.mono_us + QUERY_TIMEOUT_US;
        let caller = Caller::default();
        self.send(
            cx,
            Purpose::Query(query),
            caller,
            operation,
            deadline_us,
            None,
        );
    }

    pub(super) fn on_record_queried(
        &mut self,
        cx: &mut Context,
        query: RecordQuery,
        result: Result<Response, Error>,
    ) {
        let status = match result {
            Ok(Response::Get(got)) => status_in(cx, got.item, &query.attempt),
            Ok(Response::Write(_)) => AttemptStatus::Aborted,
            // The condition returns the existing record. Only an administrator can delete the table
            // of records.
            Err(Error::ConditionFailed { item }) => match status_in(cx, item, &query.attempt) {
                AttemptStatus::Pending => {
                    let touch = Operation::Write(record::touch(&query.attempt));
                    let deadline_us = cx.now.mono_us + QUERY_TIMEOUT_US;
                    let purpose = Purpose::Touch(query);
                    let caller = Caller::default();
                    return self.send(cx, purpose, caller, touch, deadline_us, None);
                }
                status => status,
            },
            _ => AttemptStatus::Unknown,
        };
        self.deliver_status(cx, query, status);
    }

    /// Another attempt owns the record. This attempt can no longer commit once the HLC of the
    /// record's partition has passed its expiry.
    pub(super) fn on_touched(
        &mut self,
        cx: &mut Context,
        query: RecordQuery,
        result: Result<Response, Error>,
    ) {
        let status = match result {
            Ok(Response::Write(written)) if written.version > query.attempt.expires => {
                AttemptStatus::Aborted
            }
            Ok(_) => AttemptStatus::Pending,
            Err(_) => AttemptStatus::Unknown,
        };
        self.deliver_status(cx, query, status);
    }

    fn deliver_status(&mut self, cx: &mut Context, query: RecordQuery, status: AttemptStatus) {
        let RecordQuery {
            group,
            row,
            number,
            abort,
            ..
        } = query;
        if abort && matches!(status, AttemptStatus::Committed(_) | AttemptStatus::Aborted) {
            cx.counts.intents_resolved += 1;
        }
        self.call_partition(cx, group, |partition, group, now, fx| {
            partition.on_transaction_status(group, &row, number, status, now, fx);
        });
    }
}

/// The status of an attempt whose record is `item`.
pub(super) fn status_in(cx: &mut Context, item: Option<Bytes>, attempt: &Attempt) -> AttemptStatus {
    match item.map(|item| parse_record(cx, attempt.table, &item)) {
        None => AttemptStatus::Pending,
        Some(Some(record)) => record.status(&attempt.id),
        Some(None) => AttemptStatus::Unknown,
    }
}
