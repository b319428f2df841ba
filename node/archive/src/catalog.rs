//! Finds backups and recovery windows in a bucket. Nothing here needs a cluster, so it also works
//! after the cluster that wrote them is lost.

use std::sync::Arc;

use bytes::Bytes;
use kv_core::meta::backup::{ArchiveState, Job, Source, Totals};
use kv_core::meta::records::Table;

use crate::format::{self, CatalogEntry, Checkpoint, Names, ScanMarker};
use crate::{Bucket, Error, Reader, Result, Scratch, Settings, Snapshot, load};

/// The maximum number of clusters, backups, archives or scans that are listed.
const LISTED_MAX: usize = 100_000;

/// The times to which one archive can restore its table.
#[derive(Clone, Debug, PartialEq)]
pub struct Window {
    /// The table's latest definition.
    pub definition: Table,
    pub directory: String,
    /// The archive's ID in the cluster that wrote it. Later archives have greater IDs.
    pub archive: u64,
    /// `Open` and `Interrupted` mean that the table was still meant to be protected.
    pub state: ArchiveState,
    /// With `latest`, an HLC timestamp. Both are 0 if no time can be restored.
    pub earliest: u64,
    pub latest: u64,
    pub table_bytes: u64,
}

async fn list(bucket: &dyn Bucket, prefix: String) -> Result<Vec<String>> {
    let mut names = Names::new(bucket, prefix.clone(), String::new());
    let mut all = Vec::new();
    while let Some(name) = names.next().await? {
        if all.len() >= LISTED_MAX {
            return Err(Error::corrupt(
                &prefix,
                "the directory has too many objects",
            ));
        }
        all.push(name);
    }
    Ok(all)
}

/// Returns the IDs of the clusters that have a backup or an archive in the bucket.
///
/// # Errors
/// [`Error::Bucket`].
pub async fn clusters(bucket: &dyn Bucket) -> Result<Vec<String>> {
    let (mut clusters, mut after) = (Vec::new(), String::new());
    for _ in 0..LISTED_MAX {
        let Some(name) = bucket.list("", &after, 1).await?.pop() else {
            break;
        };
        let Some((cluster, _)) = name.split_once('/') else {
            after = name;
            continue;
        };
        if !bucket
            .list(&format!("{cluster}/catalog/"), "", 1)
            .await?
            .is_empty()
        {
            clusters.push(cluster.to_owned());
        }
        // No name in the directory is greater than this one.
        after = format!("{cluster}/{}", char::MAX);
    }
    Ok(clusters)
}

/// Returns the IDs of a cluster's completed backups.
///
/// # Errors
/// [`Error::Bucket`].
pub async fn backup_ids(bucket: &dyn Bucket, cluster_id: &str) -> Result<Vec<String>> {
    let prefix = format::backup_name(cluster_id, "");
    let names = list(bucket, prefix.clone()).await?;
    let ids = names.iter().filter_map(|name| name.strip_prefix(&prefix));
    Ok(ids.map(str::to_owned).collect())
}

/// Returns the manifest of a backup, which is the record of its completed job.
///
/// # Errors
/// [`Error::BackupNotFound`], [`Error::Corrupt`] or [`Error::Bucket`].
pub async fn backup(bucket: &dyn Bucket, cluster_id: &str, uid: &str) -> Result<Job> {
    match format::get_message(bucket, &format::backup_name(cluster_id, uid)).await {
        Err(Error::Missing(_)) => Err(Error::BackupNotFound(uid.to_owned())),
        result => result,
    }
}

/// Returns the verified scans of an archive, from the oldest to the newest.
pub(crate) async fn scans(bucket: &dyn Bucket, directory: &str) -> Result<Vec<ScanMarker>> {
    let names = list(bucket, format!("{directory}/scans/")).await?;
    let numbers = names.iter().filter_map(|name| format::numbers(name));
    Ok(numbers
        .map(|[begins, ends, scan]| ScanMarker { begins, ends, scan })
        .collect())
}

/// Lists the checkpoints of an archive from the resolved timestamp `first` on.
fn checkpoints<'a>(bucket: &'a dyn Bucket, directory: &str, first: u64) -> Names<'a> {
    let after = format::checkpoint_name(directory, first.saturating_sub(1));
    Names::new(bucket, format!("{directory}/checkpoints/"), after)
}

/// Finds the objects from which an archive of point-in-time recovery is read at the HLC timestamp
/// `time`: the last scan that is not later, and the first checkpoint that is not earlier.
///
/// # Errors
/// [`Error::Missing`] or [`Error::Bucket`].
pub async fn locate(bucket: &dyn Bucket, directory: &str, time: u64) -> Result<Source> {
    let scans = scans(bucket, directory).await?;
    let Some(scan) = scans.iter().rfind(|scan| scan.begins <= time) else {
        return Err(Error::Missing(format!("{directory}/scans/*")));
    };
    let first = time.max(scan.ends);
    let mut names = checkpoints(bucket, directory, first);
    while let Some(name) = names.next().await? {
        if let Some([checkpoint]) = format::numbers(&name) {
            let scan = scan.scan;
            return Ok(Source { scan, checkpoint });
        }
    }
    Err(Error::Missing(format::checkpoint_name(directory, first)))
}

/// Returns the recovery windows of a cluster's tables, in the order of their archives.
///
/// # Errors
/// [`Error::Missing`], [`Error::Corrupt`] or [`Error::Bucket`].
pub async fn windows(bucket: &dyn Bucket, cluster_id: &str) -> Result<Vec<Window>> {
    let mut windows = Vec::new();
    for name in list(bucket, format!("{cluster_id}/catalog/pitr/")).await? {
        let Some([archive]) = format::numbers(&name) else {
            continue;
        };
        let entry: CatalogEntry = format::get_message(bucket, &name).await?;
        let mut window = Window {
            state: entry.state(),
            definition: entry.table,
            directory: entry.directory,
            archive,
            earliest: 0,
            latest: 0,
            table_bytes: 0,
        };
        let scans = scans(bucket, &window.directory).await?;
        if let (Some(first), Some(last)) = (scans.first(), scans.last()) {
            let checkpoint = last_checkpoint(bucket, &window.directory, last.ends).await?;
            (window.earliest, window.latest) = (first.begins, checkpoint.resolved);
            (window.definition, window.table_bytes) =
                (checkpoint.definition, checkpoint.table_bytes);
        }
        windows.push(window);
    }
    Ok(windows)
}

async fn last_checkpoint(bucket: &dyn Bucket, directory: &str, first: u64) -> Result<Checkpoint> {
    let (mut names, mut last) = (checkpoints(bucket, directory, first), first);
    while let Some(name) = names.next().await? {
        last = format::numbers(&name).map_or(last, |[resolved]| resolved);
    }
    format::get_message(bucket, &format::checkpoint_name(directory, last)).await
}

/// Reads every object of a backup, as a restore would. Returns the items that it holds.
///
/// # Errors
/// [`Error::Missing`], [`Error::Corrupt`] or [`Error::Bucket`].
pub async fn verify_backup(
    bucket: Arc<dyn Bucket>,
    scratch: Arc<dyn Bucket>,
    backup: &Job,
) -> Result<Totals> {
    let mut all = Vec::new();
    for table in &backup.tables {
        let snapshot = Snapshot::of(bucket.clone(), backup, table, false);
        let scratch = Scratch {
            bucket: scratch.clone(),
            prefix: "verify/".to_owned(),
            memory_bytes: Settings::default().sort_bytes,
        };
        let mut reader = Reader::open(&snapshot, Bytes::new(), Bytes::new(), scratch).await?;
        let mut totals = Totals::default();
        while let Some(version) = reader.next().await? {
            if let Some(item) = &version.item {
                load::count(&mut totals, &table.directory, item)?;
            }
        }
        check_items(&table.directory, table.totals.items, totals.items)?;
        all.push(totals);
    }
    Ok(all.into_iter().sum())
}

/// Compares the number of items that were read with the number in a backup's manifest.
pub(crate) fn check_items(directory: &str, expected: u64, found: u64) -> Result<()> {
    match expected == found {
        true => Ok(()),
        false => Err(Error::corrupt(
            directory,
            format!("it has {found} items instead of {expected}"),
        )),
    }
}
