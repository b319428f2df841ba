//! Reads one volume into the bucket.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kv_core::leaderless::hint_key;
use kv_core::meta::records::{TRANSACTIONS_ACCOUNT, Table};
use kv_core::meta::state::table_end;
use kv_core::partition::command::intent_key;
use kv_core::partition::intents::Intent;
use kv_core::salvage::{self, Overlay};
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader, RecoveredLog};
use prost::Message as _;

use super::tables::is_selected;
use super::volume::{Header, Prepared, Span, Volume, latest_metadata};
use crate::format::{self, Version, after};
use crate::partitions::row_of;
use crate::{Bucket, Result, Settings};

/// The number of objects that are uploaded at a time.
const CONCURRENT_UPLOADS: usize = 4;
/// A key above every row and every hint.
const END: &[u8] = &[0xff; 9];

/// The content of a data directory.
pub struct Disk<'a> {
    /// A name for the report. It must differ from those of the other volumes.
    pub name: String,
    /// The IDs of the cluster and the node, if the directory's identity can be read.
    pub identity: Option<(String, u64)>,
    /// The disk may have lost writes that it has acknowledged.
    pub is_distrusted: bool,
    /// `None` if it cannot be opened.
    pub engine: Option<&'a (dyn Reader + Sync)>,
    pub logs: &'a [RecoveredLog],
    /// The rows that are in no consistent state, because the installation of a snapshot was
    /// interrupted.
    pub unfinished: Vec<KeyRange>,
    /// Sentences for the report.
    pub notes: Vec<String>,
}

/// The rows to upload.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    /// None. The definitions of the tables are uploaded in any case.
    Metadata,
    /// Those of the tables with these names, or of all tables if there is no name. The names are
    /// looked up in the metadata of the volumes that were uploaded before, including this one.
    Tables(&'a [String]),
}

/// Uploads a volume, and replaces an earlier upload of the same name.
///
/// # Errors
/// [`Error::Bucket`](crate::Error::Bucket). What the disk cannot read is recorded instead.
pub async fn upload(bucket: &dyn Bucket, id: &str, disk: Disk<'_>, scope: Scope<'_>) -> Result<()> {
    // The log of a young partition still has all its rows. It counts as a volume of its own, so
    // that its rows are never mixed with later ones from the engine.
    let logs = disk.engine.map(|_| Disk {
        name: format!("{}, rebuilt from its logs", disk.name),
        identity: disk.identity.clone(),
        engine: None,
        unfinished: Vec::new(),
        notes: Vec::new(),
        ..disk
    });
    let volume = read(bucket, id, disk, scope).await?;
    let is_damaged = !volume.facts.gaps.is_empty() || !volume.header.notes.is_empty();
    volume.finish(bucket, id).await?;
    if let Some(logs) = logs.filter(|_| is_damaged) {
        let volume = read(bucket, id, logs, scope).await?;
        if !volume.facts.replicas.is_empty() || volume.header.metadata.is_some() {
            volume.finish(bucket, id).await?;
        }
    }
    Ok(())
}

/// Uploads the rows of a disk, and returns the volume that describes them.
async fn read(bucket: &dyn Bucket, id: &str, disk: Disk<'_>, scope: Scope<'_>) -> Result<Volume> {
    let empty = MemoryStore::default();
    let mut replayed = salvage::replay(disk.engine.unwrap_or(&empty), disk.logs);
    // Leaderless replicas, which have no term, also get rows that are not in their journals.
    for replica in &mut replayed.replicas {
        replica.has_log &= replica.term > 0 || disk.engine.is_some();
    }
    let (cluster_id, node) = disk.identity.unwrap_or_default();
    let header = Header {
        name: disk.name,
        is_distrusted: disk.is_distrusted || cluster_id.is_empty(),
        cluster_id,
        node,
        notes: [disk.notes, replayed.problems].concat(),
        ..Header::default()
    };
    let mut volume = Volume::new(id, header);
    volume.facts.replicas = replayed.replicas;
    let is_unfinished = |start: &Bytes, end: &Bytes| {
        let mut data = disk.unfinished.iter();
        data.any(|it| it.column_family == ColumnFamily::Data && it.start < *end && *start < it.end)
    };
    (volume.facts.replicas).retain(|replica| !is_unfinished(&replica.start, &replica.end));
    if let Some((replica, state)) = replayed.metadata {
        (volume.header.metadata, volume.header.next_table) =
            (Some(replica), state.cluster.next_table);
        volume.facts.tables = state.tables.values().cloned().collect();
        volume.facts.groups = state.groups.values().cloned().collect();
    }
    if let Scope::Tables(names) = scope {
        let mut known = Volume::load_all(bucket, id).await?;
        known.push(Volume {
            directory: String::new(),
            header: volume.header.clone(),
            facts: volume.facts.clone(),
        });
        let tables = latest_metadata(&known).map_or(&[][..], |it| &it.facts.tables);
        upload_rows(
            bucket,
            &replayed.rows,
            &ranges_of(tables, names),
            &mut volume,
        )
        .await?;
        read_intents(&replayed.rows, &mut volume);
    }
    Ok(volume)
}

/// Returns the ranges to upload, in order. Global indexes are built again, so they are left out.
fn ranges_of(tables: &[Table], names: &[String]) -> Vec<(Bytes, Bytes)> {
    let is_skipped =
        |table: &&Table| table.account != TRANSACTIONS_ACCOUNT && !is_selected(table, names);
    let indexes = tables.iter().flat_map(|table| &table.indexes);
    let indexes = indexes.filter(|index| !index.local).map(|index| index.id);
    let mut skipped: Vec<u64> = tables.iter().filter(is_skipped).map(|it| it.id).collect();
    skipped.extend(indexes);
    skipped.sort_unstable();
    let starts = [Bytes::new()]
        .into_iter()
        .chain(skipped.iter().map(|id| table_end(*id)));
    let ends = skipped
        .iter()
        .map(|id| row_of(*id, &[]))
        .chain([hint_key(&[])]);
    let hints = (hint_key(&[]), Bytes::from_static(END));
    starts.zip(ends).chain([hints]).collect()
}

async fn upload_rows(
    bucket: &dyn Bucket,
    engine: &Overlay<'_>,
    ranges: &[(Bytes, Bytes)],
    volume: &mut Volume,
) -> Result<()> {
    let object_bytes = Settings::default().object_bytes;
    let (mut rows, mut uploads) = (Vec::new(), FuturesUnordered::new());
    for (at, (start, end)) in ranges.iter().enumerate() {
        let mut rest = KeyRange {
            column_family: ColumnFamily::Data,
            start: start.clone(),
            end: end.clone(),
        };
        while rest.start < rest.end {
            rest.start = read_rows(
                engine,
                &rest,
                object_bytes,
                &mut rows,
                &mut volume.facts.gaps,
            );
            let is_last = at + 1 == ranges.len() && rest.start >= rest.end;
            if rows.len() >= object_bytes || is_last && !rows.is_empty() {
                let name = volume.rows_name(volume.facts.chunk_ends.len());
                let rows = std::mem::take(&mut rows);
                volume.facts.chunk_ends.push(rest.start.clone());
                uploads.push(async move { format::put(bucket, &name, &rows).await });
            }
            if uploads.len() >= CONCURRENT_UPLOADS {
                uploads.next().await.transpose()?;
            }
        }
    }
    while uploads.next().await.transpose()?.is_some() {}
    Ok(())
}

/// Appends rows until there are `bytes_max` bytes or a gap. Returns the key at which to continue.
fn read_rows(
    engine: &Overlay<'_>,
    range: &KeyRange,
    bytes_max: usize,
    rows: &mut Vec<u8>,
    gaps: &mut Vec<Span>,
) -> Bytes {
    let mut last = None;
    let mut append = |key: &[u8], record: &[u8]| {
        let row = Version {
            key: Bytes::copy_from_slice(key),
            timestamp: 0,
            item: Some(Bytes::copy_from_slice(record)),
        };
        row.append_to(rows);
        last = Some(row.key);
        rows.len() < bytes_max
    };
    let scanned = engine.scan(range, false, &mut append);
    match (scanned, last) {
        (Ok(()), _) if rows.len() < bytes_max => range.end.clone(),
        (_, Some(last)) => after(&last),
        (_, None) => {
            let gap = KeyRange {
                end: salvage::skip_unreadable(engine, range),
                ..range.clone()
            };
            // The rows that the log has written since are still known.
            for (key, record) in engine.written(&gap).filter_map(|it| Some((it.0, it.1?))) {
                let (key, item) = (key.clone(), Some(record.clone()));
                if rows.len() < 2 * bytes_max {
                    Version {
                        key,
                        timestamp: 0,
                        item,
                    }
                    .append_to(rows);
                }
            }
            let (start, end) = (gap.start, gap.end);
            gaps.push(Span {
                start,
                end: end.clone(),
            });
            end
        }
    }
}

fn read_intents(engine: &Overlay<'_>, volume: &mut Volume) {
    for replica in &mut volume.facts.replicas {
        let range = KeyRange {
            column_family: ColumnFamily::State,
            start: intent_key(&replica.start),
            end: intent_key(&replica.end),
        };
        let mut is_intact = true;
        let scanned = engine.scan(&range, false, &mut |_, value| {
            let intent = Intent::decode(value).inspect_err(|_| is_intact = false);
            let prepared = intent.ok().and_then(|intent| {
                let write = intent.write?;
                Some(Prepared {
                    row: write.row,
                    record: write.record,
                    attempt: intent.attempt.id,
                    decided_in: intent.attempt.record,
                })
            });
            volume.facts.prepared.extend(prepared);
            true
        });
        // Without its intents, the replica may lack a committed write.
        if scanned.is_err() || !is_intact {
            (replica.has_log, replica.index) = (false, replica.index.saturating_sub(1));
        }
    }
}
