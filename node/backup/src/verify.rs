//! Verifies stored backups and recovery windows again, and records what cannot be restored.
//!
//! A window consists of *spans*: the times that are restored from one scan. A span is intact if the
//! objects of its last time are, because every earlier time needs a subset of them. The items were
//! read back when they were stored, so the checksums of the objects suffice here.

use std::sync::Arc;

use kv_core::meta::backup::{Archive, ArchiveVerified, BackupCommand, Failure, Hole, Job, Source};

use crate::format::{self, ChunkIndex, Names};
use crate::reader::log_objects;
use crate::task::{Delay, POLL, Pacer};
use crate::{Bucket, Error, Host, Result, Snapshot, catalog};

/// An activity that is not due looks at the clock and the settings again after this long.
const IDLE_MAX: Delay = Delay::from_secs(60);

/// How the objects are checked.
pub enum Depth<'a> {
    /// The listings must contain them. Only the objects that name others are read.
    List,
    /// They are read, and their checksums must be right. A pacer keeps to the background share.
    Read(Option<Pacer<'a>>),
}

impl Depth<'_> {
    async fn read(&mut self, bucket: &dyn Bucket, name: &str) -> Result<()> {
        if let Depth::Read(pacer) = self {
            format::get(bucket, name).await?;
            if let Some(pacer) = pacer {
                pacer.pace().await;
            }
        }
        Ok(())
    }
}

/// Checks every object from which a snapshot is read.
///
/// # Errors
/// [`Error::Missing`], [`Error::Corrupt`] or [`Error::Bucket`].
pub async fn check_snapshot(snapshot: &Snapshot, depth: &mut Depth<'_>) -> Result<()> {
    check_scan(snapshot, depth).await?;
    check_log(snapshot, depth).await
}

async fn check_scan(snapshot: &Snapshot, depth: &mut Depth<'_>) -> Result<()> {
    let bucket = &*snapshot.bucket;
    let prefix = format::scan_prefix(&snapshot.directory, snapshot.source.scan);
    for part in snapshot.manifest().await?.parts {
        let index = format!("{prefix}{}", part.index);
        let index: ChunkIndex = format::get_message(bucket, &index).await?;
        // The names of a part's chunks are in order, and begin with the ID of its task.
        let task = part.index.split('-').next().unwrap_or_default();
        let mut listed = Names::new(bucket, prefix.clone(), format!("{prefix}{task}"));
        for chunk in index.chunks {
            let name = format!("{prefix}{}", chunk.name);
            if matches!(depth, Depth::List) && !listed.skip_to(&name).await? {
                return Err(Error::Missing(name));
            }
            depth.read(bucket, &name).await?;
        }
    }
    Ok(())
}

async fn check_log(snapshot: &Snapshot, depth: &mut Depth<'_>) -> Result<()> {
    for log in log_objects(snapshot).await? {
        for segment in log.segments(&*snapshot.bucket).await? {
            depth
                .read(&*snapshot.bucket, &segment.name(&log.prefix))
                .await?;
        }
    }
    Ok(())
}

/// The times `first..=last` of an archive, which are restored from one scan.
pub struct Span {
    bucket: Arc<dyn Bucket>,
    directory: String,
    pub first: u64,
    /// `u64::MAX` for the newest scan.
    pub last: u64,
    /// The last of these times that the archive has.
    reach: u64,
}

impl Span {
    /// Returns the span that contains `time` in an archive with the times `begins..=reach`.
    ///
    /// # Errors
    /// [`Error::Bucket`].
    pub async fn around(
        bucket: Arc<dyn Bucket>,
        directory: &str,
        (begins, reach): (u64, u64),
        time: u64,
    ) -> Result<Span> {
        let scans = catalog::scans(&*bucket, directory).await?;
        // A scan may be listed before the metadata has it.
        let starts = scans.iter().map(|scan| scan.begins);
        let mut starts = starts.filter(|start| (begins + 1..=reach).contains(start));
        let first = starts.clone().rfind(|start| *start <= time);
        let last = starts
            .find(|start| *start > time)
            .map_or(u64::MAX, |next| next - 1);
        Ok(Span {
            bucket,
            directory: directory.to_owned(),
            first: first.unwrap_or(begins),
            last,
            reach: reach.min(last),
        })
    }

    async fn snapshot(&self, time: u64) -> Result<Snapshot> {
        Ok(Snapshot {
            source: catalog::locate(&*self.bucket, &self.directory, time).await?,
            bucket: self.bucket.clone(),
            directory: self.directory.clone(),
            time,
        })
    }

    /// Returns the times that cannot be restored, if there are any.
    ///
    /// # Errors
    /// [`Error::Bucket`].
    pub async fn find_hole(&self, depth: &mut Depth<'_>) -> Result<Option<Hole>> {
        let hole = |first, error: Error| Hole {
            first,
            last: self.last,
            error: error.to_string(),
        };
        let scan = async { check_scan(&self.snapshot(self.first).await?, depth).await };
        if let Some(error) = damage(scan.await)? {
            return Ok(Some(hole(self.first, error)));
        }
        // Bisect between the last time that is known to be good and the first known to be bad.
        let (mut good, mut bad, mut time) = (self.first - 1, None, self.reach);
        let mut bad_source: Option<Source> = None;
        loop {
            let found = match self.snapshot(time).await {
                Ok(it) if Some(it.source) == bad_source => bad.take().map(|(_, error)| error),
                Ok(it) => {
                    let found = damage(check_log(&it, depth).await)?;
                    match found {
                        Some(_) => bad_source = Some(it.source),
                        None => good = it.source.checkpoint.max(time),
                    }
                    found
                }
                Err(error) => damage(Err(error))?,
            };
            bad = found.map(|error| (time, error)).or(bad);
            match &bad {
                Some((first, _)) if good + 1 < *first => time = good.midpoint(*first),
                _ => return Ok(bad.map(|(first, error)| hole(first, error))),
            }
        }
    }
}

/// Returns the error of a check if it means damage. Other errors are passed on.
fn damage(checked: Result<()>) -> Result<Option<Error>> {
    match checked {
        Err(error) if !error.is_permanent() => Err(error),
        checked => Ok(checked.err()),
    }
}

/// Returns the time until a verification is due, or `None` if it is.
fn time_until_due(host: &dyn Host, location: &str, verified_ms: u64) -> Option<Delay> {
    let settings = host.settings();
    let due_ms = if verified_ms < settings.key_removed_ms {
        settings.key_removed_ms
    } else {
        verified_ms.saturating_add(settings.verify_interval_ms)
    };
    let left = Delay::from_millis(due_ms.saturating_sub(host.now().wall_ms));
    if host.location().as_deref() == Some(location) {
        (!left.is_zero()).then(|| left.min(IDLE_MAX))
    } else {
        Some(IDLE_MAX)
    }
}

async fn span_of(host: &dyn Host, archive: &Archive, time: u64) -> Result<Span> {
    let (bucket, times) = (
        host.bucket(&archive.location)?,
        (archive.begins, archive.reach()),
    );
    Span::around(bucket, &archive.directory, times, time).await
}

async fn record(
    host: &dyn Host,
    archive: &Archive,
    span: &Span,
    hole: Option<Hole>,
    is_periodic: bool,
) -> Result<()> {
    let done = ArchiveVerified {
        archive: archive.id,
        first: span.first,
        last: span.last,
        hole,
        is_periodic,
    };
    host.command(BackupCommand::ArchiveVerified(done))
        .await
        .map(drop)
}

/// Verifies the next span of an archive if that is due, and first one in which a reader has failed.
pub(crate) async fn window_step(host: &dyn Host, archive: &Archive) -> Result<Delay> {
    let verified_ms = match archive.verified_ms {
        _ if archive.suspect > 0 || archive.verified_to > 0 => 0,
        0 => archive.opened_ms,
        verified_ms => verified_ms,
    };
    if let Some(delay) = time_until_due(host, &archive.location, verified_ms) {
        return Ok(delay);
    }
    let is_periodic = archive.suspect == 0;
    let time = [archive.suspect, archive.verified_to][usize::from(is_periodic)];
    let span = span_of(host, archive, time).await?;
    let mut depth = Depth::Read(Some(Pacer::new(host)));
    let hole = span.find_hole(&mut depth).await?;
    record(host, archive, &span, hole, is_periodic).await?;
    Ok(POLL)
}

/// Looks for missing objects of the latest times, which cost only some listings. Returns whether
/// it has found any.
pub(crate) async fn check_latest_times(host: &dyn Host, archive: &Archive) -> Result<bool> {
    let span = span_of(host, archive, u64::MAX).await?;
    let Some(hole) = span.find_hole(&mut Depth::List).await? else {
        return Ok(false);
    };
    record(host, archive, &span, Some(hole), false).await?;
    Ok(true)
}

/// Checks that another cluster would find a backup, which it does by its manifest.
pub(crate) async fn check_manifest(bucket: &dyn Bucket, backup: &Job) -> Result<()> {
    match backup.directory.split_once('/') {
        Some((timeline, _)) => {
            let name = format::backup_name(timeline, &backup.uid);
            format::get_message::<Job>(bucket, &name).await.map(drop)
        }
        None => Ok(()),
    }
}

/// Verifies a completed backup if that is due.
pub(crate) async fn backup_step(host: &dyn Host, backup: &Job) -> Result<Delay> {
    let verified_ms = backup.verified_ms.max(backup.ended_ms);
    if let Some(delay) = time_until_due(host, &backup.location, verified_ms) {
        return Ok(delay);
    }
    let bucket = host.bucket(&backup.location)?;
    let check = async {
        let mut depth = Depth::Read(Some(Pacer::new(host)));
        for table in &backup.tables {
            let snapshot = Snapshot::of(bucket.clone(), backup, table, false);
            check_snapshot(&snapshot, &mut depth).await?;
        }
        check_manifest(&*bucket, backup).await
    };
    let error = damage(check.await)?;
    let result = Failure {
        id: backup.id,
        code: error.as_ref().map_or("", Error::code).to_owned(),
        message: error.map(|error| error.to_string()).unwrap_or_default(),
    };
    host.command(BackupCommand::BackupVerified(result)).await?;
    Ok(POLL)
}

#[cfg(test)]
mod tests;
