//! Finds backups and recovery windows in a bucket. Nothing here needs a cluster, so it also works
//! after the cluster that wrote them is lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use kv_core::meta::backup::{
    ArchiveState, Hole, Job, Source, Totals, parse_timeline, timeline_name,
};
use kv_core::meta::records::Table;

use crate::format::{self, CatalogEntry, Checkpoint, LIST_NAMES, Names, ScanMarker};
use crate::{Bucket, Error, Reader, Result, Scratch, Settings, Snapshot, load};

/// The maximum number of timelines, backups, archives or scans that are listed.
const LISTED_MAX: usize = 100_000;
/// The number of archives that are examined at once.
const CONCURRENT_ARCHIVES: usize = 32;

/// The times to which one archive can restore its table.
#[derive(Clone, Debug, Default, PartialEq)]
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
    /// The time up to which a history that was rolled back has continued the window, or 0.
    pub continued: u64,
    pub table_bytes: u64,
    /// The times that are known to be damaged, in order.
    pub holes: Vec<Hole>,
    /// Why the archive cannot be read. If its catalog entry is damaged, its table has no name.
    pub damage: Option<Error>,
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

/// A timeline that has a backup or an archive in a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// What the other functions of this module take as `timeline`.
    pub directory: String,
    /// The name that selects only this timeline. It is the ID of a cluster that never forked.
    pub name: String,
}

impl Listed {
    pub fn cluster_id(&self) -> &str {
        parse_timeline(&self.directory).0
    }

    /// Whether `wanted` is the ID of the timeline's cluster, or the name of the timeline.
    pub fn matches(&self, wanted: &str) -> bool {
        let (cluster_id, id) = parse_timeline(&self.directory);
        wanted == cluster_id || wanted == timeline_name(cluster_id, id)
    }
}

/// Returns the timelines of all clusters in the bucket.
///
/// # Errors
/// [`Error::Bucket`].
pub async fn timelines(bucket: &dyn Bucket) -> Result<Vec<Listed>> {
    let (mut directories, mut after) = (Vec::new(), String::new());
    for _ in 0..LISTED_MAX {
        let Some(name) = bucket.list("", &after, 1).await?.pop() else {
            break;
        };
        let Some((directory, _)) = name.split_once('/') else {
            after = name;
            continue;
        };
        let catalog = format!("{directory}/catalog/");
        if !bucket.list(&catalog, "", 1).await?.is_empty() {
            directories.push(directory.to_owned());
        }
        after = end_of(directory);
    }
    let parsed = directories
        .iter()
        .map(|directory| parse_timeline(directory));
    let later = parsed.clone().filter(|(_, id)| *id > 0);
    let forked: BTreeSet<&str> = later.map(|(cluster_id, _)| cluster_id).collect();
    let listed = directories.iter().zip(parsed);
    let listed = listed.map(|(directory, (cluster_id, id))| Listed {
        directory: directory.clone(),
        name: if forked.contains(cluster_id) {
            timeline_name(cluster_id, id)
        } else {
            directory.clone()
        },
    });
    Ok(listed.collect())
}

/// Returns the IDs of a timeline's completed backups.
///
/// # Errors
/// [`Error::Bucket`].
pub async fn backup_ids(bucket: &dyn Bucket, timeline: &str) -> Result<Vec<String>> {
    let prefix = format::backup_name(timeline, "");
    let names = list(bucket, prefix.clone()).await?;
    let ids = names.iter().filter_map(|name| name.strip_prefix(&prefix));
    Ok(ids.map(str::to_owned).collect())
}

/// Returns the manifest of a backup, which is the record of its completed job.
///
/// # Errors
/// [`Error::BackupNotFound`], [`Error::Corrupt`] or [`Error::Bucket`].
pub async fn backup(bucket: &dyn Bucket, timeline: &str, uid: &str) -> Result<Job> {
    match format::get_message(bucket, &format::backup_name(timeline, uid)).await {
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
/// `time`: the last scan that is not later, and the first intact checkpoint that is not
/// earlier.
///
/// # Errors
/// [`Error::Missing`], [`Error::Corrupt`] or [`Error::Bucket`].
pub async fn locate(bucket: &dyn Bucket, directory: &str, time: u64) -> Result<Source> {
    let scans = scans(bucket, directory).await?;
    let Some(scan) = scans.iter().rfind(|scan| scan.begins <= time) else {
        return Err(Error::Missing(format!("{directory}/scans/*")));
    };
    let first = time.max(scan.ends);
    let mut names = checkpoints(bucket, directory, first);
    let mut damage = None;
    while let Some(name) = names.next().await? {
        let Some([checkpoint]) = format::numbers(&name) else {
            continue;
        };
        let scan = scan.scan;
        match format::get(bucket, &name).await {
            Ok(_) => return Ok(Source { scan, checkpoint }),
            Err(error) if error.is_permanent() => damage = damage.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    Err(damage.unwrap_or_else(|| Error::Missing(format::checkpoint_name(directory, first))))
}

/// Returns the recovery windows of a timeline's tables, in the order of their archives.
///
/// # Errors
/// [`Error::Bucket`]. A damaged object affects only its own window.
pub async fn windows(bucket: &dyn Bucket, timeline: &str) -> Result<Vec<Window>> {
    let mut windows = windows_of(bucket, timeline, &|_| true).await?;
    let unlisted = unlisted_archives(bucket, timeline, &windows).await?;
    windows.extend(unlisted.into_iter().map(|archive| Window {
        archive,
        damage: Some(Error::Missing(format::catalog_entry_name(
            timeline, archive,
        ))),
        ..Window::default()
    }));
    Ok(windows)
}

/// Returns the archives that have a scan but no catalog entry. A restore of all tables would leave
/// their tables out.
async fn unlisted_archives(
    bucket: &dyn Bucket,
    timeline: &str,
    listed: &[Window],
) -> Result<Vec<u64>> {
    let prefix = &format!("{timeline}/pitr/");
    let known: &BTreeSet<u64> = &listed.iter().map(|window| window.archive).collect();
    // Each search goes from the end of one known directory to the next known one.
    let search = |mut after: String| async move {
        let mut found = Vec::new();
        while let Some(name) = bucket.list(prefix, &after, 1).await?.pop()
            && found.len() < LISTED_MAX
        {
            let parts: Vec<&str> = name[prefix.len()..].splitn(3, '/').collect();
            let (uuid, archive) = match parts[..] {
                [uuid, archive, _] if let Ok(archive) = archive.parse::<u64>() => (uuid, archive),
                _ => {
                    after = name;
                    continue;
                }
            };
            let directory = format!("{prefix}{uuid}/{archive}");
            if listed.iter().any(|window| window.directory == directory) {
                break;
            }
            if !known.contains(&archive) && !scans(bucket, &directory).await?.is_empty() {
                found.push(archive);
            }
            after = end_of(&directory);
        }
        Ok::<_, Error>(found)
    };
    let own = listed.iter().filter(|it| it.directory.starts_with(prefix));
    let starts = own.map(|it| end_of(&it.directory)).chain([String::new()]);
    let searches: Vec<_> = starts.map(|after| search(after).boxed()).collect();
    let found = stream::iter(searches).buffered(CONCURRENT_ARCHIVES);
    found.boxed().try_concat().await
}

/// Returns a name that is greater than every name in a directory.
fn end_of(directory: &str) -> String {
    format!("{directory}/{}", char::MAX)
}

/// Like [`windows`], but only for the tables that `is_wanted` accepts.
pub(crate) async fn windows_of(
    bucket: &dyn Bucket,
    timeline: &str,
    is_wanted: &(dyn Fn(&Table) -> bool + Sync),
) -> Result<Vec<Window>> {
    let names = list(bucket, format!("{timeline}/catalog/pitr/")).await?;
    let windows: Vec<_> = names
        .into_iter()
        .map(|name| window(bucket, name, is_wanted).boxed())
        .collect();
    let windows: Vec<_> = stream::iter(windows)
        .buffered(CONCURRENT_ARCHIVES)
        .boxed()
        .try_collect()
        .await?;
    Ok(windows.into_iter().flatten().collect())
}

async fn window(
    bucket: &dyn Bucket,
    name: String,
    is_wanted: &(dyn Fn(&Table) -> bool + Sync),
) -> Result<Option<Window>> {
    let Some([archive]) = format::numbers(&name) else {
        return Ok(None);
    };
    let mut window = Window {
        archive,
        ..Default::default()
    };
    let read = match format::get_message::<CatalogEntry>(bucket, &name).await {
        Ok(entry) if is_wanted(&entry.table) => {
            let is_known = ArchiveState::is_valid(entry.state);
            (window.state, window.definition, window.directory) =
                (entry.state(), entry.table, entry.directory);
            window.holes = entry.holes;
            if is_known {
                find_times(bucket, &mut window).await
            } else {
                Err(Error::corrupt(&name, "its state is unknown"))
            }
        }
        // The archive has expired since it was listed.
        Ok(_) | Err(Error::Missing(_)) => return Ok(None),
        Err(error) => Err(error),
    };
    match read {
        Err(error) if !error.is_permanent() => Err(error),
        read => Ok(Some(Window {
            damage: read.err(),
            ..window
        })),
    }
}

async fn find_times(bucket: &dyn Bucket, window: &mut Window) -> Result<()> {
    let scans = scans(bucket, &window.directory).await?;
    let (Some(first), Some(last)) = (scans.first(), scans.last()) else {
        return Ok(());
    };
    let directory = &window.directory;
    let latest = last_checkpoint(bucket, directory, last.ends).await?;
    (window.earliest, window.latest) = (first.begins, latest);
    let checkpoint: Checkpoint =
        match format::get_message(bucket, &format::checkpoint_name(directory, latest)).await {
            // The earlier times do not need the last checkpoint.
            Err(Error::Corrupt { .. }) => {
                let earlier = locate(bucket, directory, last.begins).await?.checkpoint;
                format::get_message(bucket, &format::checkpoint_name(directory, earlier)).await?
            }
            checkpoint => checkpoint?,
        };
    (window.definition, window.table_bytes) = (checkpoint.definition, checkpoint.table_bytes);
    Ok(())
}

/// Returns the greatest resolved timestamp from `first` on. An idle table gets 100,000 checkpoints
/// without a new scan, so the search skips ahead in growing steps, and then bisects.
pub(crate) async fn last_checkpoint(
    bucket: &dyn Bucket,
    directory: &str,
    first: u64,
) -> Result<u64> {
    let prefix = format!("{directory}/checkpoints/");
    // The result is in `low..=high`.
    let (mut low, mut high, mut probe) = (first, u64::MAX, first);
    while low < high {
        let names = bucket
            .list(
                &prefix,
                &format::checkpoint_name(directory, probe),
                LIST_NAMES,
            )
            .await?;
        let found = names
            .iter()
            .filter_map(|name| format::numbers(name))
            .map(|[at]| at);
        match found.max().filter(|last| *last > probe) {
            Some(last) if names.len() < LIST_NAMES => return Ok(last),
            Some(last) => {
                low = last;
                probe = low + (low - first).min(high.saturating_sub(low) / 2);
            }
            // `low` may be the result, which bisection would take dozens of listings to show.
            None => (high, probe) = (probe, low),
        }
    }
    Ok(low)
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
    if expected == found {
        Ok(())
    } else {
        Err(Error::corrupt(
            directory,
            format!("it has {found} items instead of {expected}"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use prost::Message as _;

    use super::*;
    use crate::MemoryBucket;

    /// A bucket that counts its listings.
    #[derive(Default)]
    struct Counting(MemoryBucket, AtomicUsize);

    #[async_trait::async_trait]
    impl Bucket for Counting {
        async fn put(&self, name: &str, content: Bytes) -> Result<()> {
            self.0.put(name, content).await
        }

        async fn get(&self, name: &str) -> Result<Bytes> {
            self.0.get(name).await
        }

        async fn list(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.list(prefix, after, limit).await
        }

        async fn delete(&self, name: &str) -> Result<()> {
            self.0.delete(name).await
        }
    }

    #[test]
    fn last_checkpoint_takes_few_listings() {
        for count in [1, 1000, 1001, 2000, 100_800] {
            let bucket = Counting::default();
            let time = |n: u64| (1_700_000_000_000 + n * 30_000) << 16;
            let names = (0..count).map(|n| (format::checkpoint_name("d", time(n)), Bytes::new()));
            bucket.0.objects.lock().extend(names);
            let last = last_checkpoint(&bucket, "d", time(0))
                .now_or_never()
                .unwrap();
            assert_eq!(last, Ok(time(count - 1)));
            assert!(bucket.1.into_inner() <= 25, "{count} checkpoints");
        }
    }

    #[test]
    fn id_of_a_cluster_that_has_forked_names_none_of_its_timelines() {
        let bucket = MemoryBucket::default();
        for directory in ["a", "a-t0000002a", "b"] {
            let name = format::catalog_entry_name(directory, 1);
            bucket.objects.lock().insert(name, Bytes::new());
        }
        let all = timelines(&bucket).now_or_never().unwrap().unwrap();
        let names = Vec::from_iter(all.iter().map(|one| one.name.as_str()));
        assert_eq!(names, ["a-t0000002a", "a-t00000000", "b"]);
        let selected = |wanted| {
            let matching = all.iter().filter(|one| one.matches(wanted));
            Vec::from_iter(matching.map(|one| one.directory.as_str()))
        };
        assert_eq!(selected("a"), ["a-t0000002a", "a"]);
        assert_eq!(selected("a-t00000000"), ["a"]);
        assert_eq!(selected("a-t0000002a"), ["a-t0000002a"]);
        assert_eq!(selected("b"), ["b"]);
    }

    #[test]
    fn an_archive_without_its_catalog_entry_is_reported() {
        let bucket = MemoryBucket::default();
        let (begins, ends, scan) = (5, 6, 1);
        for (directory, archive) in [("a", 7), ("b", 8), ("b", 9), ("c", 10)] {
            let directory = format!("t/pitr/{directory}/{archive}");
            let name = match archive {
                9 => format::checkpoint_name(&directory, 7),
                _ => ScanMarker { begins, ends, scan }.name(&directory),
            };
            bucket.objects.lock().insert(name, Bytes::new());
        }
        let listed = [Window {
            archive: 8,
            directory: "t/pitr/b/8".to_owned(),
            ..Window::default()
        }];
        let found = unlisted_archives(&bucket, "t", &listed).now_or_never();
        assert_eq!(found, Some(Ok(vec![10, 7])));
    }

    #[test]
    fn damage_affects_only_its_own_window() {
        let bucket = MemoryBucket::default();
        let put = |name: String, content: Vec<u8>| {
            format::put(&bucket, &name, &content)
                .now_or_never()
                .unwrap()
                .unwrap()
        };
        for archive in 1..=3 {
            let directory = archive.to_string();
            put(
                ScanMarker {
                    begins: 5,
                    ends: 6,
                    scan: 1,
                }
                .name(&directory),
                Vec::new(),
            );
            put(format::checkpoint_name(&directory, 7), Vec::new());
            put(format::checkpoint_name(&directory, 9), Vec::new());
            put(
                format::catalog_entry_name("c", archive),
                CatalogEntry {
                    directory,
                    ..Default::default()
                }
                .encode_to_vec(),
            );
        }
        for name in [
            format::catalog_entry_name("c", 1),
            format::checkpoint_name("2", 9),
        ] {
            bucket.objects.lock().insert(name, Bytes::new());
        }
        let windows = windows(&bucket, "c").now_or_never().unwrap().unwrap();
        let found = windows
            .iter()
            .map(|w| (w.earliest, w.latest, w.damage.is_some()));
        assert_eq!(
            Vec::from_iter(found),
            [(0, 0, true), (5, 9, false), (5, 9, false)]
        );
    }

    #[test]
    fn a_catalog_entry_with_an_unknown_state_is_damage() {
        let (bucket, name) = (MemoryBucket::default(), format::catalog_entry_name("t", 1));
        let entry = CatalogEntry {
            state: 99,
            ..Default::default()
        };
        let read = async {
            format::put_message(&bucket, &name, &entry.encode_to_vec()).await?;
            windows(&bucket, "t").await
        };
        let found = read.now_or_never().unwrap().unwrap();
        assert!(matches!(found[0].damage, Some(Error::Corrupt { .. })));
    }
}
