//! Schedules the backfill of new global indexes, and reports its progress.

use super::entries::{entries_of_items, group_entries};
use crate::admission::background::Work;
use crate::api::{Error, RequestClass, Response, Rows, RowsResponse};
use crate::changefeed::changes::rows_from;
use crate::changefeed::consumer::{Job, Plan, PlanError};
use crate::changefeed::tasks::{JobKind, Progress, RequestOutcome, Task, TaskId, Tasks};
use crate::context::Context;
use crate::meta::wire::BackfillReport;
use crate::mutants::{Mutant, active};
use crate::partition::Partition;
use crate::store::key_after;

/// An index whose page has failed yields to others for this multiple of the time that the page
/// took.
const FAILING_PAUSE_FACTOR: u64 = 7;
/// A row key starts with the table's id, which is followed by the token of the partition key.
const TABLE_BYTES: usize = 8;
const TOKEN_BYTES: usize = 16;

/// Sends the index entries of the items that predate an index, at the items' versions.
pub struct Backfill;

impl Job for Backfill {
    fn next_read(&self, cx: &Context, partition: &Partition, task: &Task) -> Option<Rows> {
        Some(Rows {
            max_bytes: cx.config.tuning.backfill_page_bytes,
            ..rows_from(partition, task.ahead().at.clone())
        })
    }

    fn plan(
        &self,
        _: &Tasks,
        cx: &Context,
        id: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Result<Plan, PlanError> {
        let definition = partition.definition().ok_or(PlanError::NotReady)?;
        let entries = entries_of_items(
            definition,
            definition.index(id.consumer).ok_or(PlanError::NotReady)?,
            &read.rows,
        )?;
        let at = match &read.last {
            Some(last) if !active(Mutant::BackfillsOnePage) => key_after(last),
            _ => partition.state.end.clone(),
        };
        Ok(Plan {
            operations: group_entries(cx, id.consumer, entries, false)
                .ok_or(PlanError::NotReady)?,
            next: Progress {
                at,
                ..Default::default()
            },
        })
    }

    fn on_response(
        &self,
        _: &mut Tasks,
        cx: &mut Context,
        _: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        cx.counts.index_entries += u64::from(result.is_ok());
        RequestOutcome::retry_on_error(&result)
    }

    /// A rejected page delays the other backfills too. The disk of the index's leader may be nearly
    /// full, and they would all read their pages in vain.
    fn after_batch(&self, tasks: &mut Tasks, cx: &Context, id: TaskId, took_us: u64) {
        if let Some(task) = tasks.by_id.get(&id) {
            tasks.backfill_not_before = task.not_before;
            if task.failures > 0 {
                let until_us = cx.now.mono_us + FAILING_PAUSE_FACTOR * took_us;
                tasks.failing_until.insert(id.consumer, until_us);
            }
        }
    }

    fn class(&self) -> RequestClass {
        RequestClass::Backfill
    }

    fn work(&self) -> Option<Work> {
        Some(Work::IndexBuild)
    }
}

/// Whether a page of a backfill may start. A reactor has one page in flight, which bounds its
/// memory.
pub(in crate::changefeed) fn may_start_page(tasks: &Tasks, cx: &Context) -> bool {
    cx.admission.background.admits(Work::IndexBuild)
        && !tasks.is_running(Work::IndexBuild)
        && cx.now.mono_us >= tasks.backfill_not_before
}

/// The backfills in the order of their turns. Partitions and indexes take turns, so that a large
/// build does not hold up a small one.
pub(in crate::changefeed) fn turns(tasks: &mut Tasks, now_us: u64) -> Vec<TaskId> {
    let all = tasks.by_id.keys().copied();
    let mut waiting: Vec<TaskId> = all.filter(|id| id.job == JobKind::Backfill).collect();
    let served = waiting.partition_point(|id| Some(*id) <= tasks.last_backfill);
    waiting.rotate_left(served);
    let failing = &mut tasks.failing_until;
    failing.retain(|_, until_us| now_us < *until_us);
    waiting.sort_by_key(|id| failing.contains_key(&id.consumer));
    waiting
}

/// The progress of the indexes that are being built from a partition.
pub fn backfill_reports(partition: &Partition) -> Vec<BackfillReport> {
    let state = &partition.state;
    let indexes = partition.definition().into_iter();
    let indexes = indexes.flat_map(|definition| &definition.record.indexes);
    let reports = indexes.filter(|i| i.backfilling).filter_map(|index| {
        let consumer = state
            .consumers
            .iter()
            .find(|consumer| consumer.id == index.id)?;
        let done = fraction(&state.start, &consumer.backfill_watermark, &state.end);
        Some(BackfillReport {
            index: index.id,
            done_ppm: (done * 1e6) as u32,
        })
    });
    reports.collect()
}

/// Estimates the fraction of the rows in `start..end` that precede `at`. Tokens are hashes, so rows
/// are spread evenly over them. A range within one token counts as 0 until it is complete.
fn fraction(start: &[u8], at: &[u8], end: &[u8]) -> f64 {
    if at >= end {
        return 1.0;
    }
    let table = start.get(..TABLE_BYTES).unwrap_or_default();
    let [start, at, end] = [start, at, end].map(|key| token(table, key));
    at.saturating_sub(start) as f64 / end.saturating_sub(start).max(1) as f64
}

/// The token of a row key or range boundary. The boundary after the table has the highest token.
fn token(table: &[u8], key: &[u8]) -> u128 {
    let Some(rest) = key.strip_prefix(table) else {
        return if key < table { 0 } else { u128::MAX };
    };
    let mut token = [0; TOKEN_BYTES];
    let known = rest.len().min(TOKEN_BYTES);
    token[..known].copy_from_slice(&rest[..known]);
    u128::from_be_bytes(token)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::changefeed::fixtures::{GROUP, consumer, leader};
    use crate::partition::consumers::ConsumerKind;

    #[test]
    fn progress_is_fraction_of_token_range() {
        let table = |id: u64| id.to_be_bytes().to_vec();
        let key = |token: u128, rest: &[u8]| [&table(1), &token.to_be_bytes()[..], rest].concat();
        for (start, at, end, expected) in [
            (table(1), Vec::new(), table(2), 0.0),
            (table(1), key(1 << 126, b"row"), table(2), 0.25),
            (key(100, b""), key(175, b"row"), key(200, b""), 0.75),
            (key(100, b""), key(900, b""), key(200, b""), 1.0),
            (key(7, b"a"), key(7, b"b"), key(7, b"c"), 0.0),
            (key(7, b"a"), key(7, b"c"), key(7, b"c"), 1.0),
        ] {
            assert_eq!(fraction(&start, &at, &end), expected);
        }
    }

    #[test]
    fn builds_take_turns_with_one_page_in_flight() {
        let mut reactor = leader([7, 8, 9].map(|id| consumer(id, ConsumerKind::Index)).into());
        let replica = reactor
            .cx
            .replicas
            .get_mut(&GROUP)
            .expect("the replica exists");
        replica
            .partition_mut()
            .expect("the replica is a partition")
            .state
            .replica_mut()
            .end = "z".into();
        reactor.changefeed.start_jobs(&mut reactor.cx, GROUP);
        let turns = [(); 5].map(|()| {
            reactor.changefeed.continue_backfill(&mut reactor.cx);
            reactor.changefeed.continue_backfill(&mut reactor.cx);
            let (id, _) = reactor
                .changefeed
                .tasks
                .running
                .pop_first()
                .expect("a page is in flight");
            assert!(reactor.changefeed.tasks.running.is_empty());
            reactor
                .changefeed
                .tasks
                .by_id
                .get_mut(&id)
                .expect("the task exists")
                .reads = false;
            id.consumer
        });
        assert_eq!(turns, [7, 8, 9, 7, 8]);

        // An index whose pages time out loses its turn.
        reactor.changefeed.tasks.failing_until.insert(9, u64::MAX);
        reactor.changefeed.continue_backfill(&mut reactor.cx);
        assert_eq!(
            reactor
                .changefeed
                .tasks
                .running
                .keys()
                .next()
                .map(|id| id.consumer),
            Some(7)
        );
    }
}
