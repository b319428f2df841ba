//! Scans the partitions of tables with TTL, and deletes the items that have expired.

use super::changes::{READ_BYTES, rows_from};
use super::consumer::{Job, Plan, PlanError};
use super::expiry_times::ExpiryTimes;
use super::index::entries::entries_to;
use super::tasks::{Progress, RequestOutcome, Task, TaskId, Tasks};
use crate::admission::background::Work;
use crate::api::{
    Action, Entry, Error, Operation, RequestClass, Response, Row, Rows, RowsResponse, TtlFilter,
    Write,
};
use crate::context::Context;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::Partition;
use crate::store::key_after;
use crate::stored::{self, Undecodable};
use crate::time::TICK_US;

/// The pause between pages of a TTL scan, in µs. There is no pause while many items have expired.
const EXPIRE_PAGE_US: u64 = 100_000;
/// The number of partitions that a node scans at full pace. More scans slow each other down, so
/// that a node reads at most 25 MB per second for them.
const FULL_PACE_SCANS: usize = 10;
/// A page has found little if less than its size divided by this number has expired.
const SPARSE_DIVISOR: u64 = 16;
/// The pause after a pass is one interval for each this many pages that have found little. By
/// default, that is ten times as long as reading them took.
const SPARSE_PAGES_PER_INTERVAL: u64 = 30;
/// The maximum number of expired items that are deleted per page.
const EXPIRE_ROWS: u32 = 100;
/// As in DynamoDB, an item that expired more than five years ago is not deleted.
pub(crate) const EXPIRE_AGE_S: u64 = 5 * 365 * 24 * 3600;

/// Deletes the versions of expired items that it has read.
pub(super) struct Expire;

/// Selects the items of a partition that have expired by now.
fn filter_of(cx: &Context, partition: &Partition) -> Option<TtlFilter> {
    let ttl = partition.definition()?.record.ttl.as_ref()?;
    let now_s = cx.trusted_ms() / 1000;
    let uptime_s = cx.ticks * TICK_US / 1_000_000;
    Some(TtlFilter {
        attribute: ttl.attribute.clone(),
        before_s: partition.state.expiry_bound_s(now_s, uptime_s),
        after_s: now_s.saturating_sub(EXPIRE_AGE_S),
    })
}

/// Returns whether the task has a page to read now. It begins a pass if an item can have expired.
pub(super) fn is_due(task: &mut Task, cx: &Context, id: GroupId) -> bool {
    let led = cx
        .replicas
        .leading(id)
        .filter(|_| task.is_free(1, cx.now.mono_us));
    let Some((state, filter)) = led.and_then(|(_, it)| Some((&it.state, filter_of(cx, it)?)))
    else {
        return false;
    };
    match &mut task.expiry_times {
        Some(times) if times.is_valid(state, &filter) => times.begin_pass(filter),
        times => {
            *times = Some(Box::new(ExpiryTimes::new(state, filter)));
            task.done = Progress::default();
            true
        }
    }
}

impl Job for Expire {
    fn next_read(&self, cx: &Context, partition: &Partition, task: &Task) -> Option<Rows> {
        let rows = task.expiry_times.as_ref()?.next_rows(&task.done.at)?;
        Some(Rows {
            max_rows: EXPIRE_ROWS,
            expired: Some(filter_of(cx, partition)?),
            end: rows.end,
            ..rows_from(partition, rows.start)
        })
    }

    fn on_read(&self, task: &mut Task, read: &RowsResponse) {
        if let Some(times) = &mut task.expiry_times
            && let Some(rows) = times.next_rows(&task.done.at)
        {
            task.page = rows.start..read.last.as_deref().map_or(rows.end, key_after);
            times.lower(&task.page, read.next_expiry_s.unwrap_or(u64::MAX));
            let is_sparse = read.last.is_some()
                && read.rows.len() < EXPIRE_ROWS as usize
                && expired_bytes(read) < READ_BYTES / SPARSE_DIVISOR;
            times.sparse_pages = times.sparse_pages.map(|it| it + u64::from(is_sparse));
        }
    }

    fn plan(
        &self,
        tasks: &Tasks,
        cx: &Context,
        id: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Result<Plan, PlanError> {
        let task = tasks.get(&id).ok_or(PlanError::NotReady)?;
        let times = task.expiry_times.as_ref().ok_or(PlanError::NotReady)?;
        let scans = tasks.active_ttl_scans().max(1) * cx.config.reactors as usize;
        let next = match times.next_rows(&task.page.end) {
            Some(rows) => Progress {
                at: rows.start,
                pause_after_us: read
                    .last
                    .as_ref()
                    .map_or(0, |_| expire_pause_us(&read, scans)),
                ..Default::default()
            },
            None => Progress {
                pause_after_us: pass_pause_us(cx, times.sparse_pages.unwrap_or(0)),
                ..Default::default()
            },
        };
        let table = partition.state.table;
        let operations = if cx.records_table() == Some(table) {
            Vec::from_iter(delete_records(table, &read.rows)?)
        } else {
            let deletes = read.rows.iter().map(|row| delete_of(table, row));
            deletes.collect::<Result<_, _>>()?
        };
        Ok(Plan { operations, next })
    }

    fn on_planned(&self, task: &mut Task, plan: &Plan) {
        if let Some(times) = task
            .expiry_times
            .as_mut()
            .filter(|_| plan.next.at.is_empty())
        {
            times.end_pass();
        }
    }

    fn on_response(
        &self,
        tasks: &mut Tasks,
        cx: &mut Context,
        id: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        if result.is_err() {
            // The next pass must find the item again. Pause, because the leader may be overloaded.
            if let Some(Task {
                expiry_times: Some(times),
                page,
                ..
            }) = tasks.get_mut(&id)
            {
                times.lower(page, 0);
            }
            return RequestOutcome::Pause(EXPIRE_PAGE_US);
        }
        // Transaction records do not count as expired items.
        let table = cx
            .replicas
            .leading(id.group)
            .map(|(_, partition)| partition.state.table);
        cx.counts.expired_items += u64::from(table != cx.records_table());
        RequestOutcome::Done
    }

    fn class(&self) -> RequestClass {
        RequestClass::TimeToLive
    }

    fn work(&self) -> Option<Work> {
        Some(Work::Expiry)
    }
}

fn expired_bytes(read: &RowsResponse) -> u64 {
    read.rows
        .iter()
        .map(|row| (row.key.len() + row.value.len()) as u64)
        .sum()
}

/// The pause after a pass in which `sparse_pages` pages have found little, in µs.
pub(crate) fn pass_pause_us(cx: &Context, sparse_pages: u64) -> u64 {
    cx.config.tuning.ttl_interval_us * (sparse_pages / SPARSE_PAGES_PER_INTERVAL).max(1)
}

/// The pause after a page of a TTL scan, given the number of active scans. There is none while
/// pages hold many expired items, or items could expire faster than they are deleted.
fn expire_pause_us(read: &RowsResponse, scans: usize) -> u64 {
    let has_many_expired =
        read.rows.len() >= EXPIRE_ROWS as usize || expired_bytes(read) >= READ_BYTES / 2;
    if has_many_expired {
        0
    } else {
        EXPIRE_PAGE_US * scans.div_ceil(FULL_PACE_SCANS).max(1) as u64
    }
}

/// Deletes an expired item, on condition that it still has the version that was read.
fn delete_of(table: u64, row: &Row) -> Result<Operation, Undecodable> {
    let version = stored::record(&row.value)?.clock;
    Ok(Operation::Write(Write {
        table,
        row: row.key.clone(),
        action: Some(Action::Delete(true)),
        expected_version: if active(Mutant::ExpiresNewerItems) {
            0
        } else {
            version
        },
        ..Default::default()
    }))
}

/// Deletes expired transaction records with one command. Every transaction leaves a record, and
/// their table has no index or stream.
fn delete_records(table: u64, rows: &[Row]) -> Result<Option<Operation>, Undecodable> {
    let forget = |row: &Row| {
        Ok(Entry {
            row: row.key.clone(),
            expected_version: stored::record(&row.value)?.clock,
            ..Default::default()
        })
    };
    let entries: Vec<Entry> = rows
        .iter()
        .map(forget)
        .collect::<Result<_, Undecodable>>()?;
    Ok((!entries.is_empty()).then(|| entries_to(table, entries)))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::admission::Charge;
    use crate::api;
    use crate::changefeed::fixtures::{GROUP, consumer, leader, read};
    use crate::changefeed::tasks::{Batch, JobKind};
    use crate::partition::consumers::ConsumerKind;
    use crate::partition::encode_record;
    use crate::time::HlcTimestamp;

    #[test]
    fn ttl_scan_pauses_only_when_few_items_expired() {
        let few = || read(EXPIRE_ROWS as usize - 1, vec![0; 100]);
        for (read, scans, pause_after_us) in [
            (few(), 0, EXPIRE_PAGE_US),
            (few(), 10, EXPIRE_PAGE_US),
            (few(), 40, 4 * EXPIRE_PAGE_US),
            (read(EXPIRE_ROWS as usize, vec![0; 100]), 40, 0),
            (read(2, vec![0; 100 << 10]), 40, 0),
        ] {
            assert_eq!(expire_pause_us(&read, scans), pause_after_us, "{scans}");
        }
    }

    #[test]
    fn deletes_expired_records_in_one_versioned_batch() {
        assert_eq!(delete_records(7, &[]).unwrap(), None);
        let rows = read(2, encode_record(HlcTimestamp(5), b"").into()).rows;
        let entry = Entry {
            expected_version: 5,
            ..Default::default()
        };
        assert_eq!(
            delete_records(7, &rows).unwrap(),
            Some(entries_to(7, vec![entry; 2]))
        );
        assert!(delete_records(7, &read(1, vec![0xff]).rows).is_err());
    }

    #[test]
    fn ttl_scan_pauses_after_rejected_delete() {
        let mut reactor = leader(Vec::new());
        let id = TaskId {
            group: GROUP,
            consumer: 0,
            job: JobKind::Expire,
        };
        let task = reactor.changefeed.tasks.task(id, 1, Progress::default);
        task.batches.push_back(Batch {
            read: 7,
            left: 1,
            failed: false,
            next: Progress::default(),
            _memory: Charge::default(),
        });
        reactor.changefeed.tasks.sends.insert(1, (id, 7));
        let rejected = api::Error::Throttled("the disk is nearly full".into());
        reactor
            .changefeed
            .on_response(&mut reactor.cx, 1, Err(rejected));
        let pause_after_us =
            reactor.changefeed.tasks.by_id[&id].not_before - reactor.cx.now.mono_us;
        assert_eq!(pause_after_us, EXPIRE_PAGE_US);
    }

    #[test]
    fn disabling_ttl_ends_scan() {
        let mut reactor = leader(vec![consumer(9, ConsumerKind::Stream)]);
        let id = TaskId {
            group: GROUP,
            consumer: 0,
            job: JobKind::Expire,
        };
        reactor
            .changefeed
            .tasks
            .task(id, 1, Progress::default)
            .done
            .at = Bytes::from_static(b"half-way");
        assert_eq!(reactor.changefeed.tasks.active_ttl_scans(), 1);
        reactor.changefeed.start_jobs(&mut reactor.cx, GROUP);
        assert_eq!(reactor.changefeed.tasks.active_ttl_scans(), 0);
    }
}
