//! Queries transaction records for the intents in the partitions that this reactor leads.

use bytes::Bytes;

use super::super::Shard;
use super::{ASK_US, Question, Sent};
use crate::api::{Answer, Attempt, Caller, Error, Operation};
use crate::ids::GroupId;
use crate::transactions::record::{self, Record, Verdict};

impl Shard {
    /// Reads the record of an intent. If `abort` is set, tries to abort the attempt instead.
    pub(in crate::shard) fn ask_record(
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
        let question = Question {
            group,
            row,
            number,
            attempt,
            abort,
        };
        let deadline_us = self.now.mono_us + ASK_US;
        let caller = Caller::default();
        self.send_transaction(Sent::Ask(question), caller, operation, deadline_us, None);
    }

    pub(super) fn on_asked(&mut self, question: Question, result: Result<Answer, Error>) {
        let verdict = |item: Option<Bytes>| match item.as_deref().map(Record::parse) {
            None => Verdict::Open,
            Some(Ok(record)) => record.verdict(&question.attempt.id),
            Some(Err(_)) => Verdict::Unknown,
        };
        let verdict = match result {
            Ok(Answer::Got(got)) => verdict(got.item),
            Ok(Answer::Written(_)) => Verdict::Aborted,
            // The condition returns the existing record. Only an administrator can delete the table
            // of records.
            Err(Error::ConditionFailed { item }) => match verdict(item) {
                Verdict::Open => {
                    let touch = Operation::Write(record::touch(&question.attempt));
                    let deadline_us = self.now.mono_us + ASK_US;
                    let sent = Sent::Touch(question);
                    let caller = Caller::default();
                    return self.send_transaction(sent, caller, touch, deadline_us, None);
                }
                verdict => verdict,
            },
            _ => Verdict::Unknown,
        };
        self.tell(question, verdict);
    }

    /// Another attempt owns the record. This attempt can no longer commit once the HLC of the
    /// record's partition has passed its expiry.
    pub(super) fn on_touched(&mut self, question: Question, result: Result<Answer, Error>) {
        let verdict = match result {
            Ok(Answer::Written(written)) if written.version > question.attempt.expires => {
                Verdict::Aborted
            }
            Ok(_) => Verdict::Open,
            Err(_) => Verdict::Unknown,
        };
        self.tell(question, verdict);
    }

    pub(super) fn tell(&mut self, question: Question, verdict: Verdict) {
        let Question {
            group,
            row,
            number,
            abort,
            ..
        } = question;
        if abort && matches!(verdict, Verdict::Committed | Verdict::Aborted) {
            self.counts.intents_resolved += 1;
        }
        self.with_partition(group, |partition, group, now, fx| {
            partition.on_verdict(group, &row, number, verdict, now, fx);
        });
    }
}
