//! Queries transaction records for the intents in the partitions that this reactor leads.

use bytes::Bytes;

use super::super::Shard;
use super::{Purpose, QUERY_TIMEOUT_US, RecordQuery};
use crate::api::{Answer, Attempt, Caller, Error, Operation};
use crate::ids::GroupId;
use crate::transactions::record::{self, Record, Verdict};

impl Shard {
    /// Reads the record of an intent. If `abort` is set, tries to abort the attempt instead.
    pub(in crate::shard) fn query_record(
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

    pub(super) fn on_record_queried(&mut self, query: RecordQuery, result: Result<Answer, Error>) {
        let verdict = |item: Option<Bytes>| match item.as_deref().map(Record::parse) {
            None => Verdict::Open,
            Some(Ok(record)) => record.verdict(&query.attempt.id),
            Some(Err(_)) => Verdict::Unknown,
        };
        let verdict = match result {
            Ok(Answer::Got(got)) => verdict(got.item),
            Ok(Answer::Written(_)) => Verdict::Aborted,
            // The condition returns the existing record. Only an administrator can delete the table
            // of records.
            Err(Error::ConditionFailed { item }) => match verdict(item) {
                Verdict::Open => {
                    let touch = Operation::Write(record::touch(&query.attempt));
                    let deadline_us = self.now.mono_us + QUERY_TIMEOUT_US;
                    let purpose = Purpose::Touch(query);
                    let caller = Caller::default();
                    return self.send_transaction(purpose, caller, touch, deadline_us, None);
                }
                verdict => verdict,
            },
            _ => Verdict::Unknown,
        };
        self.deliver_verdict(query, verdict);
    }

    /// Another attempt owns the record. This attempt can no longer commit once the HLC of the
    /// record's partition has passed its expiry.
    pub(super) fn on_touched(&mut self, query: RecordQuery, result: Result<Answer, Error>) {
        let verdict = match result {
            Ok(Answer::Written(written)) if written.version > query.attempt.expires => {
                Verdict::Aborted
            }
            Ok(_) => Verdict::Open,
            Err(_) => Verdict::Unknown,
        };
        self.deliver_verdict(query, verdict);
    }

    pub(super) fn deliver_verdict(&mut self, query: RecordQuery, verdict: Verdict) {
        let RecordQuery {
            group,
            row,
            number,
            abort,
            ..
        } = query;
        if abort && matches!(verdict, Verdict::Committed | Verdict::Aborted) {
            self.counts.intents_resolved += 1;
        }
        self.with_partition(group, |partition, group, now, fx| {
            partition.on_verdict(group, &row, number, verdict, now, fx);
        });
    }
}
