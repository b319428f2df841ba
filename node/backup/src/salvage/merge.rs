//! Writes the backup from the uploaded volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::api::leaderless::Replication;
use kv_core::leaderless::siblings::SiblingSet;
use kv_core::leaderless::{hint_key, row_of_hint};
use kv_core::meta::backup::{
    Job, JobKind, JobState, JobTable, PartitionOffset, Phase, Source, Totals,
};
use kv_core::meta::records::{Table, TableState};
use kv_core::partition::intents::AttemptStatus;
use kv_core::time::HlcTimestamp;
use kv_core::transactions::record::Record as TransactionRecord;
use kv_model::encoding::key::{ITEM_INDEX, RowKey};
use kv_model::schema::TableSchema;
use prost::Message as _;

use super::plan::{self, Piece, Quality};
use super::report::{Report, TableReport};
use super::tables::{self, Damaged, item_of};
use super::volume::{Cursor, Volume, has_current_metadata, latest_metadata};
use crate::format::{self, Checkpoint, Chunk, ChunkIndex, ScanManifest, ScanPart, Version, after};
use crate::partitions::key_of;
use crate::scan::put_unique;
use crate::{Bucket, Error, MemoryBucket, Result, Settings, catalog, load};

/// The ID of the only scan of each table.
const SCAN: u64 = 1;
/// A restore has one task for this many chunks.
const CHUNKS_PER_PART: usize = 32;

fn failed(message: String) -> Error {
    let code = "SalvageFailed";
    Error::Failed { code, message }
}

/// Whether a row is an entry of a local index, which a restore derives again.
fn is_entry(row: &[u8]) -> bool {
    RowKey::parse(row).is_ok_and(|key| key.index != ITEM_INDEX)
}

fn replication_of(table: &Table) -> Option<Replication> {
    table.leaderless.as_ref().map(|it| it.replication)
}

/// Merges the uploaded volumes of the salvage `id` into a backup of the tables with these names, or
/// of all tables if there is no name. The backup has the same ID and the time `now_ms`.
///
/// Unless `accepts_loss` is set, it writes no backup if items are missing. The report says so.
///
/// # Errors
/// Fails if the volumes are from several clusters, hold no such table, or the bucket fails.
pub async fn merge(
    bucket: Arc<dyn Bucket>,
    id: &str,
    names: &[String],
    accepts_loss: bool,
    now_ms: u64,
) -> Result<Report> {
    let mut volumes = Volume::load_all(&*bucket, id).await?;
    let clusters = volumes.iter().map(|volume| &*volume.header.cluster_id);
    let clusters: BTreeSet<&str> = clusters.filter(|id| !id.is_empty()).collect();
    if clusters.len() > 1 {
        let clusters = Vec::from_iter(clusters).join(", ");
        return Err(failed(format!(
            "the volumes are from several clusters ({clusters}): select those of one"
        )));
    }
    let groups = latest_metadata(&volumes).map(|it| it.facts.groups.clone());
    plan::assume_replicas(&mut volumes, &groups.unwrap_or_default());
    let mut report = Report::new(id, &volumes);
    let tables = find_tables(&*bucket, &volumes, names, &mut report).await?;
    let mut plans = Vec::new();
    for table in &tables {
        let mut pieces = plan::pieces(&volumes, table.id, replication_of(table));
        // A restore may still have been loading such a table.
        for piece in &mut pieces {
            if table.state() == TableState::Creating && piece.quality != Quality::Missing {
                piece.quality = Quality::Stale(0);
            }
        }
        report.tables.push(TableReport::new(table, &pieces));
        plans.push(pieces);
    }
    if report.has_loss() && !accepts_loss {
        return Ok(report);
    }
    let time = HlcTimestamp::from_wall(now_ms).0;
    let mut merger = Merger::new(&*bucket, &volumes);
    let mut backup = Job {
        uid: id.to_owned(),
        name: "salvage".to_owned(),
        kind: JobKind::Backup as i32,
        state: JobState::Completed as i32,
        phase: Phase::Done as i32,
        directory: format!("{id}/backups/{id}"),
        time,
        created_ms: now_ms,
        ended_ms: now_ms,
        ..Job::default()
    };
    for ((table, pieces), described) in tables.iter().zip(plans).zip(&mut report.tables) {
        let mut writer = Writer::new(
            &*bucket,
            format!("{}/{}", backup.directory, table.id),
            table,
        );
        for piece in &pieces {
            match table.leaderless {
                Some(_) => merger.merge_siblings(piece, &mut writer).await?,
                None => described.undecided += merger.copy(piece, &mut writer).await?,
            }
        }
        (described.items, described.invalid) = (Some(writer.totals.items), writer.invalid);
        backup.tables.push(writer.finish(table, time).await?);
    }
    if report.has_loss() && !accepts_loss {
        format::delete_until(&*bucket, format!("{}/", backup.directory), "").await?;
        return Ok(report);
    }
    catalog::verify_backup(bucket.clone(), Arc::new(MemoryBucket::default()), &backup).await?;
    format::put_message(
        &*bucket,
        &format::backup_name(id, id),
        &backup.encode_to_vec(),
    )
    .await?;
    report.is_stored = true;
    let text = report.to_string().into();
    bucket.put(&format!("{id}/report.txt"), text).await?;
    Ok(report)
}

/// Returns the selected tables in the order of their IDs.
async fn find_tables(
    bucket: &dyn Bucket,
    volumes: &[Volume],
    names: &[String],
    report: &mut Report,
) -> Result<Vec<Table>> {
    let known = latest_metadata(volumes).map_or(&[][..], |volume| &volume.facts.tables);
    let selected = known
        .iter()
        .filter(|table| tables::is_selected(table, names));
    // Stale metadata may not know that the creation of a table has finished.
    let is_current = has_current_metadata(volumes);
    let selected = selected.filter(|table| !is_current || table.state() != TableState::Creating);
    let mut found: Vec<Table> = selected.cloned().collect();
    for id in tables::unknown_keyspaces(volumes) {
        let inferred = tables::infer(bucket, volumes, id).await?;
        let inferred = inferred.filter(|table| tables::is_selected(table, names));
        report.inferred.extend(inferred.iter().cloned());
        found.extend(inferred);
    }
    let is_absent = |name: &&String| !found.iter().any(|table| table.name == **name);
    match names.iter().find(is_absent) {
        Some(name) => Err(Error::TableNotFound(name.clone())),
        None if found.is_empty() => Err(failed(format!("the volumes hold no table:\n{report}"))),
        None => Ok(found),
    }
}

/// Reads the volumes. The tables and their pieces must be in key order.
struct Merger<'a> {
    bucket: &'a dyn Bucket,
    volumes: &'a [Volume],
    /// For each volume, a cursor in its rows and one in its hints.
    cursors: Vec<[Cursor<'a>; 2]>,
}

impl<'a> Merger<'a> {
    fn new(bucket: &'a dyn Bucket, volumes: &'a [Volume]) -> Merger<'a> {
        let cursors = volumes
            .iter()
            .map(|it| [(); 2].map(|()| Cursor::new(bucket, it)));
        Merger {
            bucket,
            volumes,
            cursors: cursors.collect(),
        }
    }

    /// Returns whether a transaction has committed, or `None` if no current, intact record says so.
    async fn has_committed(&self, row: &Bytes, attempt: &[u8]) -> Result<Option<bool>> {
        let (sources, quality) = plan::choose(self.volumes, row, None);
        let Some(volume) = sources.first().map(|at| &self.volumes[*at]) else {
            return Ok(None);
        };
        let found = Cursor::new(self.bucket, volume)
            .first_in(row, &after(row))
            .await?;
        let parse = |item: Bytes| TransactionRecord::parse(&item).map_err(|_| Damaged);
        let item = found.map_or(Ok(None), |(_, record)| item_of(&record));
        let Ok(record) = item.and_then(|item| item.map(parse).transpose()) else {
            return Ok(None);
        };
        Ok(match record.map(|record| record.status(attempt)) {
            Some(AttemptStatus::Committed(_)) => Some(true),
            Some(AttemptStatus::Aborted) => Some(false),
            _ => (quality == Quality::Complete).then_some(false),
        })
    }

    /// Copies a piece with its committed intents. Returns the number of intents that were dropped
    /// although their transactions may have committed.
    async fn copy(&mut self, piece: &Piece, writer: &mut Writer<'_>) -> Result<u64> {
        let Some(&source) = piece.sources.first() else {
            return Ok(0);
        };
        let (mut committed, mut undecided) = (BTreeMap::new(), 0);
        let prepared = self.volumes[source].facts.prepared.iter();
        for intent in prepared.filter(|it| (&piece.start..&piece.end).contains(&&it.row)) {
            match self
                .has_committed(&intent.decided_in, &intent.attempt)
                .await?
            {
                Some(true) => drop(committed.insert(intent.row.clone(), intent.record.clone())),
                Some(false) => {}
                None => undecided += 1,
            }
        }
        let mut start = piece.start.clone();
        loop {
            let stored = self.cursors[source][0].first_in(&start, &piece.end).await?;
            let stored = stored.map(|(row, record)| (row, Some(record)));
            let is_first = |row: &Bytes| stored.as_ref().is_none_or(|(other, _)| row <= other);
            let intent = committed
                .first_entry()
                .filter(|entry| is_first(entry.key()));
            let Some((row, record)) = intent.map(|entry| entry.remove_entry()).or(stored) else {
                return Ok(undecided);
            };
            match record.as_ref().map_or(Ok(None), item_of) {
                Ok(item) => writer.add(&row, item).await?,
                Err(Damaged) => writer.invalid += u64::from(!is_entry(&row)),
            }
            start = after(&row);
        }
    }

    /// Merges the rows of a leaderless table from its replicas and from all hints.
    async fn merge_siblings(&mut self, piece: &Piece, writer: &mut Writer<'_>) -> Result<()> {
        let mut start = piece.start.clone();
        loop {
            let mut found = Vec::new();
            for (at, [rows, hints]) in self.cursors.iter_mut().enumerate() {
                if piece.sources.contains(&at) {
                    found.extend(rows.first_in(&start, &piece.end).await?);
                }
                let hint = hints
                    .first_in(&hint_key(&start), &hint_key(&piece.end))
                    .await?;
                found.extend(hint.map(|(key, record)| (row_of_hint(&key), record)));
            }
            let Some(row) = found.iter().map(|(row, _)| row).min() else {
                return Ok(());
            };
            let (mut merged, mut is_damaged) = (SiblingSet::default(), false);
            for (_, record) in found.iter().filter(|(other, _)| other == row) {
                match SiblingSet::from_record(record) {
                    Some(set) => merged.merge(&set),
                    None => is_damaged = true,
                }
            }
            // The damaged copy may have held the only record of a write.
            writer.invalid += u64::from(is_damaged);
            writer.add(row, merged.item().cloned()).await?;
            start = after(row);
        }
    }
}

/// Writes one table of the backup, as a scan without a log.
struct Writer<'a> {
    bucket: &'a dyn Bucket,
    directory: String,
    schema: TableSchema,
    rows: Vec<u8>,
    index: ChunkIndex,
    parts: Vec<ScanPart>,
    totals: Totals,
    /// The number of items that cannot be decoded, or that no restore would accept.
    invalid: u64,
}

impl<'a> Writer<'a> {
    fn new(bucket: &'a dyn Bucket, directory: String, table: &Table) -> Writer<'a> {
        Writer {
            bucket,
            directory,
            schema: table.schema(),
            rows: Vec::new(),
            index: ChunkIndex::default(),
            parts: Vec::new(),
            totals: Totals::default(),
            invalid: 0,
        }
    }

    async fn add(&mut self, row: &Bytes, item: Option<Bytes>) -> Result<()> {
        let Some(item) = item.filter(|_| !is_entry(row)) else {
            return Ok(());
        };
        let key = key_of(row);
        if load::check_item(&self.schema, &self.directory, &key, &item).is_err() {
            self.invalid += 1;
            return Ok(());
        }
        if self.rows.len() >= Settings::default().object_bytes {
            self.end_chunk(key.clone()).await?;
        }
        load::count(&mut self.totals, &self.directory, &item)?;
        let (timestamp, item) = (1, Some(item));
        Version {
            key,
            timestamp,
            item,
        }
        .append_to(&mut self.rows);
        Ok(())
    }

    /// Stores the rows before the key `end`, which is empty for the end of the table.
    async fn end_chunk(&mut self, end: Bytes) -> Result<()> {
        let (prefix, part) = (format::scan_prefix(&self.directory, SCAN), self.parts.len());
        let stem = format!("{part:016x}-{:08x}", self.index.chunks.len());
        let name = put_unique(self.bucket, &prefix, &stem, &std::mem::take(&mut self.rows)).await?;
        self.index.chunks.push(Chunk {
            name,
            end: end.clone(),
        });
        if end.is_empty() || self.index.chunks.len() >= CHUNKS_PER_PART {
            let (stem, index) = (
                format!("{part:016x}-index"),
                std::mem::take(&mut self.index),
            );
            self.parts.push(ScanPart {
                start: self
                    .parts
                    .last()
                    .map(|it| it.end.clone())
                    .unwrap_or_default(),
                end,
                index: put_unique(self.bucket, &prefix, &stem, &index.encode_to_vec()).await?,
            });
        }
        Ok(())
    }

    async fn finish(mut self, table: &Table, time: u64) -> Result<JobTable> {
        self.end_chunk(Bytes::new()).await?;
        let (partitions, definition) = (vec![PartitionOffset::default()], table.saved_definition());
        let manifest = ScanManifest {
            begins: time,
            ends: time,
            partitions: partitions.clone(),
            parts: self.parts,
        };
        let name = format::manifest_name(&self.directory, SCAN);
        format::put_message(self.bucket, &name, &manifest.encode_to_vec()).await?;
        let checkpoint = Checkpoint {
            resolved: time,
            partitions,
            definition: definition.clone(),
            table_bytes: self.totals.bytes,
        };
        let name = format::checkpoint_name(&self.directory, time);
        format::put_message(self.bucket, &name, &checkpoint.encode_to_vec()).await?;
        Ok(JobTable {
            definition,
            directory: self.directory,
            source: Some(Source {
                scan: SCAN,
                checkpoint: time,
            }),
            totals: self.totals,
            ..JobTable::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::super::tests::{TABLE, row, volume};
    use super::*;

    #[test]
    fn an_undecodable_record_is_reported() {
        let (bucket, key) = (MemoryBucket::default(), row("a"));
        let mut volumes = [1, 2].map(|node| volume(node, &[("^", "", 2, 9)]));
        let mut rows = Vec::new();
        let planted = Version {
            key: key.clone(),
            timestamp: 0,
            item: Some("?".into()),
        };
        planted.append_to(&mut rows);
        let test = async {
            for volume in &mut volumes {
                volume.facts.chunk_ends.push(row(""));
                format::put(&bucket, &volume.rows_name(0), &rows).await?;
            }
            let piece = &plan::pieces(&volumes, TABLE, None)[0];
            let merger = || Merger::new(&bucket, &volumes);
            let mut writer = Writer::new(&bucket, String::new(), &Table::default());
            merger().copy(piece, &mut writer).await?;
            assert_eq!(writer.invalid, 1);
            merger().merge_siblings(piece, &mut writer).await?;
            assert_eq!(writer.invalid, 2);
            merger().has_committed(&key, b"attempt").await
        };
        assert_eq!(test.now_or_never(), Some(Ok(None)));
    }
}
