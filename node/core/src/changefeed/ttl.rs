//! Determines what a job reads next, and derives its writes from the rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::encoding::record::Record;
use prost::Message as _;

use super::entries::{ByRow, entries_of_changes, entries_of_items, entries_to};
use super::tasks::{Job, Progress, TaskId};
use super::{GC_PAUSE_US, Reactor};
use crate::api::{Action, Entry, Operation, Row, RowSource, Rows, RowsResponse, TtlFilter, Write};
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::command::ChangeRecord;
use crate::partition::consumers::{ConsumerKind, key_after, log_end};
use crate::partition::{Partition, encode_record, encode_tombstone};
use crate::time::HlcTimestamp;

/// The size of one read, in bytes.
const READ_BYTES: u64 = 256 << 10;
/// The maximum number of index entries in one request.
const ENTRIES_MAX: usize = 256;
const ENTRIES_BYTES: usize = 512 << 10;
/// The default pause between TTL scans of a partition, in µs.
const EXPIRE_US: u64 = 30_000_000;
/// The pause between pages of a TTL scan, in µs. There is no pause while many items have expired.
pub(super) const EXPIRE_PAGE_US: u64 = 100_000;
/// The number of partitions that a reactor scans at full pace. More scans slow each other down, so
/// that a reactor reads at most 25 MB per second for them.
const FULL_PACE_SCANS: usize = 10;
/// The maximum number of expired items that are deleted per page.
const EXPIRE_ROWS: u32 = 100;
/// As in DynamoDB, an item that expired more than five years ago is not deleted.
const EXPIRE_AGE_S: u64 = 5 * 365 * 24 * 3600;
/// The pause after a read that found nothing, in µs.
const EMPTY_PAUSE_US: u64 = 50_000;
/// The longest wait for a change to become old enough to trim, in µs. It is bounded because the
/// clock may have been wrong.
const TRIM_MAX_US: u64 = 600_000_000;
/// The offset of the log position in a change's key, after the group id.
const POSITION_AT: usize = 8;

impl Reactor {
    pub(super) fn next_read_of(&self, id: TaskId, at: &Bytes) -> Option<Rows> {
        let (_, partition) = self.leading(id.group)?;
        let log = |start| Rows {
            group: id.group.0,
            source: RowSource::ChangeLog as i32,
            start,
            end: log_end(id.group),
            max_bytes: READ_BYTES,
            ..Default::default()
        };
        let data = || Rows {
            group: id.group.0,
            source: RowSource::Data as i32,
            start: at.clone(),
            end: partition.state.end.clone(),
            max_bytes: READ_BYTES,
            ..Default::default()
        };
        Some(match id.job {
            Job::Propagate | Job::TombstoneGc | Job::Trim => log(key_after(id.group, at)),
            Job::AwaitParent => return None,
            Job::Backfill => Rows {
                max_bytes: match self.config.backfill_page_bytes {
                    0 => READ_BYTES,
                    set => set,
                },
                ..data()
            },
            Job::Expire => {
                let expiry = partition.definition()?.record.ttl.as_ref()?;
                let now_s = self.now.wall_ms / 1000;
                Rows {
                    start: at.clone().max(partition.state.start.clone()),
                    max_rows: EXPIRE_ROWS,
                    expired: Some(TtlFilter {
                        attribute: expiry.attribute.clone(),
                        before_s: now_s,
                        after_s: now_s.saturating_sub(EXPIRE_AGE_S),
                    }),
                    ..data()
                }
            }
        })
    }

    /// Derives a task's operations and its next progress from the rows that it has read. Returns
    /// `None` if that is not possible now.
    pub(super) fn plan(
        &self,
        id: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Option<(Vec<Operation>, Progress)> {
        let definition = partition.definition()?;
        let task = self.changefeed.tasks.get(&id)?;
        let done = task.ahead();
        match id.job {
            Job::Propagate => {
                let index = definition.index(id.feed)?;
                let (changes, next) = changes_until(&read, u64::MAX, done);
                let entries = entries_of_changes(definition, index, &changes)?;
                Some((self.group_entries(id.feed, entries, false)?, next))
            }
            Job::TombstoneGc => {
                let safe_point = match active(Mutant::PurgesTombstonesEarly) {
                    true => u64::MAX,
                    false => task.safe_point.logged,
                };
                let slowest = partition
                    .state
                    .consumers
                    .iter()
                    .filter(|f| f.kind() == ConsumerKind::Index);
                let slowest = slowest.map(|feed| feed.checkpoint.clone()).min()?;
                let is_fresh = |row: &Row| {
                    ChangeRecord::decode(row.value.clone())
                        .is_ok_and(|change| change.logged_bytes > safe_point)
                };
                let within = |row: &Row| row.key[POSITION_AT..] <= slowest[..] && !is_fresh(row);
                let rows = read.rows.into_iter().take_while(within).collect();
                let read = RowsResponse { rows, ..read };
                let (changes, next) = changes_until(&read, u64::MAX, done);
                let mut operations = Vec::new();
                for index in &definition.global {
                    let kv_model::index::Place::Global(keyspace) = index.place else {
                        continue;
                    };
                    let entries = entries_of_changes(definition, index, &changes)?;
                    operations.extend(self.group_entries(keyspace, entries, true)?);
                }
                Some((operations, next.with_idle_pause(GC_PAUSE_US)))
            }
            Job::AwaitParent => None,
            Job::Trim => {
                let until = self.now.wall_ms.saturating_sub(self.stream_ms());
                let (_, next) = changes_until(&read, until, done);
                Some((Vec::new(), next.with_idle_pause(until_due_us(&read, until))))
            }
            Job::Backfill => {
                let index = definition.index(id.feed)?;
                let entries = entries_of_items(definition, index, &read.rows)?;
                let at = match &read.last {
                    Some(_) if active(Mutant::BackfillsOnePage) => partition.state.end.clone(),
                    Some(last) => successor(last),
                    None => partition.state.end.clone(),
                };
                let next = Progress {
                    at,
                    ..Default::default()
                };
                Some((self.group_entries(id.feed, entries, false)?, next))
            }
            Job::Expire => {
                let next = match &read.last {
                    Some(last) => Progress {
                        at: successor(last),
                        pause_after_us: expire_pause_us(&read, self.changefeed.active_ttl_scans()),
                        ..Default::default()
                    },
                    None => Progress {
                        pause_after_us: match self.config.ttl_interval_us {
                            0 => EXPIRE_US,
                            set => set,
                        },
                        ..Default::default()
                    },
                };
                let table = partition.state.table;
                let deletes = match self.records_table() == Some(table) {
                    true => Vec::from_iter(delete_records(table, &read.rows)),
                    false => {
                        Vec::from_iter(read.rows.iter().filter_map(|row| delete_of(table, row)))
                    }
                };
                Some((deletes, next))
            }
        }
    }

    /// Groups index entries into requests by index partition. Returns `None` if one of the
    /// partitions is not known here yet.
    pub(super) fn group_entries(
        &self,
        keyspace: u64,
        entries: ByRow,
        purge: bool,
    ) -> Option<Vec<Operation>> {
        let mut by_group: BTreeMap<GroupId, Vec<Entry>> = BTreeMap::new();
        for (row, (version, item)) in entries {
            if purge && item.is_some() {
                continue;
            }
            let group = self.gateway.group_of(&self.view, keyspace, &row)?;
            let record = match item {
                Some(item) => encode_record(HlcTimestamp(version), &item),
                None => encode_tombstone(HlcTimestamp(version)),
            };
            let entry = Entry {
                row,
                record,
                purge,
                expected_version: 0,
            };
            by_group.entry(group).or_default().push(entry);
        }
        let mut operations = Vec::new();
        for entries in by_group.into_values() {
            let mut part = Vec::new();
            let mut bytes = 0;
            for entry in entries {
                bytes += entry.row.len() + entry.record.len();
                part.push(entry);
                if part.len() >= ENTRIES_MAX || bytes >= ENTRIES_BYTES {
                    operations.push(entries_to(keyspace, std::mem::take(&mut part)));
                    bytes = 0;
                }
            }
            if !part.is_empty() {
                operations.push(entries_to(keyspace, part));
            }
        }
        Some(operations)
    }
}

/// The smallest key after `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// The changes that were made by `until_ms`, and the progress after the last of them.
fn changes_until(
    read: &RowsResponse,
    until_ms: u64,
    done: &Progress,
) -> (Vec<ChangeRecord>, Progress) {
    let mut changes = Vec::new();
    let mut next = Progress {
        pause_after_us: EMPTY_PAUSE_US,
        ..done.clone()
    };
    for row in &read.rows {
        // A change that cannot be decoded was written by a newer version, for its own consumers.
        let Ok(change) = ChangeRecord::decode(row.value.clone()) else {
            continue;
        };
        let made_ms = HlcTimestamp(change.timestamp).wall_ms();
        if made_ms > until_ms {
            break;
        }
        next.pause_after_us = 0;
        next.newest_ms = made_ms;
        next.at = row.key.slice(POSITION_AT..);
        next.logged = change.logged_bytes;
        changes.push(change);
    }
    (changes, next)
}

/// The time until the oldest change that was read can be trimmed, in µs. `until_ms` is the current
/// trim horizon.
fn until_due_us(read: &RowsResponse, until_ms: u64) -> u64 {
    let oldest = read.rows.first();
    let oldest = oldest.and_then(|row| ChangeRecord::decode(row.value.clone()).ok());
    let made_ms = oldest.map_or(0, |change| HlcTimestamp(change.timestamp).wall_ms());
    let left_us = made_ms.saturating_sub(until_ms) * 1000;
    left_us.clamp(GC_PAUSE_US, TRIM_MAX_US)
}

/// The pause after a page of a TTL scan, given the number of active scans. There is none while
/// pages hold many expired items, or items could expire faster than they are deleted.
fn expire_pause_us(read: &RowsResponse, scans: usize) -> u64 {
    let found = read.rows.iter().map(|row| row.key.len() + row.value.len());
    let has_many_expired =
        read.rows.len() >= EXPIRE_ROWS as usize || found.sum::<usize>() as u64 >= READ_BYTES / 2;
    match has_many_expired {
        true => 0,
        false => EXPIRE_PAGE_US * scans.div_ceil(FULL_PACE_SCANS).max(1) as u64,
    }
}

/// Deletes an expired item, on condition that it still has the version that was read.
fn delete_of(table: u64, row: &Row) -> Option<Operation> {
    let version = Record::parse(&row.value).ok()?.clock;
    Some(Operation::Write(Write {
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
fn delete_records(table: u64, rows: &[Row]) -> Option<Operation> {
    let forget = |row: &Row| {
        Some(Entry {
            row: row.key.clone(),
            expected_version: Record::parse(&row.value).ok()?.clock,
            ..Default::default()
        })
    };
    let entries: Vec<Entry> = rows.iter().filter_map(forget).collect();
    (!entries.is_empty()).then(|| entries_to(table, entries))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(rows: usize, value: Vec<u8>) -> RowsResponse {
        let row = Row {
            key: Bytes::new(),
            value: value.into(),
        };
        RowsResponse {
            rows: vec![row; rows],
            ..Default::default()
        }
    }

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
        assert_eq!(delete_records(7, &[]), None);
        let rows = read(2, encode_record(HlcTimestamp(5), b"").into()).rows;
        let entry = Entry {
            expected_version: 5,
            ..Default::default()
        };
        assert_eq!(
            delete_records(7, &rows),
            Some(entries_to(7, vec![entry; 2]))
        );
    }

    #[test]
    fn trim_waits_until_oldest_change_is_due() {
        let change = ChangeRecord {
            timestamp: HlcTimestamp::from_wall(100_000).0,
            ..Default::default()
        };
        let oldest = read(2, change.encode_to_vec());
        assert_eq!(until_due_us(&oldest, 40_000), 60_000_000);
        assert_eq!(until_due_us(&oldest, 99_000), GC_PAUSE_US);
        assert_eq!(until_due_us(&oldest, 0), 100_000_000);
        let later = ChangeRecord {
            timestamp: HlcTimestamp::from_wall(1_000_000_000).0,
            ..Default::default()
        };
        let later = read(1, later.encode_to_vec());
        assert_eq!(until_due_us(&later, 0), TRIM_MAX_US);
        assert_eq!(until_due_us(&RowsResponse::default(), 0), GC_PAUSE_US);
    }
}
