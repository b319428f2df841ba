//! Scans the partitions of tables with TTL, and deletes the items that have expired.

use bytes::Bytes;

use super::changes::{READ_BYTES, rows_from, successor};
use super::consumer::{Job, Plan, PlanError};
use super::index::entries::entries_to;
use super::tasks::{Progress, RequestOutcome, TaskId, Tasks};
use crate::admission::background::Work;
use crate::api::{
    Action, Entry, Error, Operation, RequestClass, Response, Row, Rows, RowsResponse, TtlFilter,
    Write,
};
use crate::context::Context;
use crate::mutants::{Mutant, active};
use crate::partition::Partition;
use crate::stored::{self, Undecodable};
use crate::time::TICK_US;

/// The pause between pages of a TTL scan, in µs. There is no pause while many items have expired.
const EXPIRE_PAGE_US: u64 = 100_000;
/// The number of partitions that a reactor scans at full pace. More scans slow each other down, so
/// that a reactor reads at most 25 MB per second for them.
const FULL_PACE_SCANS: usize = 10;
/// The maximum number of expired items that are deleted per page.
const EXPIRE_ROWS: u32 = 100;
/// As in DynamoDB, an item that expired more than five years ago is not deleted.
pub(crate) const EXPIRE_AGE_S: u64 = 5 * 365 * 24 * 3600;

/// Deletes the versions of expired items that it has read.
pub(super) struct Expire;

impl Job for Expire {
    fn next_read(&self, cx: &Context, partition: &Partition, at: &Bytes) -> Option<Rows> {
        let ttl = partition.definition()?.record.ttl.as_ref()?;
        let now_s = cx.trusted_ms() / 1000;
        let uptime_s = cx.ticks * TICK_US / 1_000_000;
        Some(Rows {
            max_rows: EXPIRE_ROWS,
            expired: Some(TtlFilter {
                attribute: ttl.attribute.clone(),
                before_s: partition.state.expiry_bound_s(now_s, uptime_s),
                after_s: now_s.saturating_sub(EXPIRE_AGE_S),
            }),
            ..rows_from(partition, at.max(&partition.state.start).clone())
        })
    }

    fn plan(
        &self,
        tasks: &Tasks,
        cx: &Context,
        _: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Result<Plan, PlanError> {
        let next = match &read.last {
            Some(last) => Progress {
                at: successor(last),
                pause_after_us: expire_pause_us(&read, tasks.active_ttl_scans()),
                ..Default::default()
            },
            None => Progress {
                pause_after_us: cx.config.tuning.ttl_interval_us,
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

    fn on_response(
        &self,
        _: &mut Tasks,
        cx: &mut Context,
        id: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        if result.is_err() {
            // Either the item has changed, or the next scan finds it again. Pause, because the
            // leader may be overloaded.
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

/// The pause after a page of a TTL scan, given the number of active scans. There is none while
/// pages hold many expired items, or items could expire faster than they are deleted.
fn expire_pause_us(read: &RowsResponse, scans: usize) -> u64 {
    let found = read.rows.iter().map(|row| row.key.len() + row.value.len());
    let has_many_expired =
        read.rows.len() >= EXPIRE_ROWS as usize || found.sum::<usize>() as u64 >= READ_BYTES / 2;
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
