//! Deletes the objects that no backup, recovery window or task needs any more.
//!
//! Invariant: the metadata gives up a time or a backup before its objects are deleted, and refuses
//! to do so while a job reads them. Objects stay for a further grace period, because the metadata
//! does not know the readers in other clusters.
//!
//! Ages are measured at `trusted_ms`: a time that the wall clock has shown both now and a while
//! ago. A clock that is far ahead for less than that while deletes nothing.
//!
//! The objects in a location or a timeline that the cluster has left are not deleted, but their
//! records are. Every deletion follows a claim, which proves that the cluster owns the timeline.

use kv_core::meta::MetaState;
use kv_core::meta::backup::{
    Archive, BackupCommand, ContinueArchive, ExpireArchive, Job, JobKind, JobState,
};
use kv_core::mutants::{Mutant, active};
use kv_core::time::{HlcTimestamp, Now};

use crate::format::{self, Names, ScanManifest, delete_until};
use crate::task::Delay;
use crate::timeline::Fence;
use crate::{Host, Result, archives, catalog, verify};

/// Retention runs this often per day.
const PASSES_PER_DAY: u64 = 24;
/// How long objects that no restore can use are kept, in ms. Workers may still be uploading some.
const UNUSED_MS: u64 = 60_000;
/// How long the wall clock must have shown a time before retention relies on it, in ms.
const TRUST_MS: u64 = 3_600_000;

fn trust_period_ms(host: &dyn Host) -> u64 {
    host.settings().grace_ms.min(TRUST_MS)
}

/// The last two readings of the clocks, taken at least one trust period apart.
#[derive(Default)]
pub(crate) struct TrustedClock {
    older_ms: u64,
    newer: Option<Now>,
}

impl TrustedClock {
    /// Returns a time that has certainly passed, in ms since the Unix epoch. It is 0 at first.
    pub fn read(&mut self, host: &dyn Host) -> u64 {
        let now = host.now();
        let newer = self.newer.get_or_insert(now);
        if now.mono_us >= newer.mono_us + trust_period_ms(host) * 1000 {
            self.older_ms = std::mem::replace(newer, now).wall_ms;
        }
        self.older_ms.min(now.wall_ms)
    }
}

/// Deletes an entry of the catalog at once, and the objects in `directory` from `due_ms` on.
/// Returns the time until then, or `None` once they are gone.
async fn delete_all(
    host: &dyn Host,
    fence: &Fence,
    location: &str,
    entry: Option<String>,
    directory: &str,
    due_ms: u64,
) -> Result<Option<Delay>> {
    if host.has_left(location) {
        return Ok(None);
    }
    if !host.view().state.is_inherited(directory) {
        fence.check(host, location, directory).await?;
    } else if !active(Mutant::DeletesInheritedObjects) {
        return Ok(None);
    }
    let bucket = &*host.bucket(location)?;
    if let Some(entry) = entry {
        // An archive that has scans but no entry would count as damaged.
        delete_until(bucket, format!("{directory}/scans/"), "").await?;
        bucket.delete(&entry).await?;
    }
    match due_ms.saturating_sub(host.now().wall_ms) {
        0 => delete_until(bucket, format!("{directory}/"), "")
            .await
            .map(|()| None),
        left_ms => Ok(Some(Delay::from_millis(left_ms.min(trust_period_ms(host))))),
    }
}

async fn give_up(host: &dyn Host, archive: &Archive, begins: u64) -> Result<()> {
    let archive = archive.id;
    let expire = BackupCommand::ExpireArchive(ExpireArchive { archive, begins });
    host.command(expire).await.map(drop)
}

/// Applies the retention period of an archive for point-in-time recovery.
pub(crate) async fn expire(
    host: &dyn Host,
    fence: &Fence,
    state: &MetaState,
    archive: &Archive,
    trusted_ms: u64,
) -> Result<Delay> {
    let settings = host.settings();
    let next_pass = Delay::from_millis((settings.day_ms / PASSES_PER_DAY).max(1000));
    let latest_ms = HlcTimestamp(archive.latest()).wall_ms();
    // An archive that has fallen behind keeps a whole window.
    let now_ms = if archive.is_open() {
        trusted_ms.min(latest_ms)
    } else {
        trusted_ms
    };
    let kept_ms = u64::from(archive.days) * settings.day_ms + settings.grace_ms;
    let oldest = HlcTimestamp::from_wall(now_ms.saturating_sub(kept_ms)).0;
    if !archive.is_open() && (archive.begins == 0 || archive.reach() < oldest) {
        return remove(host, fence, state, archive).await;
    }
    if host.has_left(&archive.location) {
        return Ok(next_pass);
    }
    if state.is_inherited(&archive.directory) {
        find_continuation(host, state, archive).await?;
        return Ok(next_pass);
    }
    fence
        .check(host, &archive.location, &archive.directory)
        .await?;
    // The bucket may have been replaced or emptied, or may delete old objects by itself.
    archives::write_catalog_entry(host, state, archive).await?;
    if archive.is_open() && archive.scans > 0 && verify::check_latest_times(host, archive).await? {
        return Ok(next_pass);
    }
    if archive.scans > 0 && archive.begins < oldest {
        give_up(host, archive, oldest).await?;
        fence
            .check(host, &archive.location, &archive.directory)
            .await?;
        delete_before(host, archive, oldest).await?;
    }
    Ok(next_pass)
}

/// Makes the times between a snapshot and its rollback restorable. The history that the rollback
/// has discarded wrote their checkpoints, so only the bucket knows them.
async fn find_continuation(host: &dyn Host, state: &MetaState, archive: &Archive) -> Result<()> {
    if archive.reach() >= state.continuation_limit(archive) {
        return Ok(());
    }
    let bucket = &*host.bucket(&archive.location)?;
    let resolved = catalog::last_checkpoint(bucket, &archive.directory, archive.reach()).await?;
    if resolved > archive.reach() {
        let archive = archive.id;
        let continued = ContinueArchive { archive, resolved };
        host.command(BackupCommand::ContinueArchive(continued))
            .await?;
    }
    Ok(())
}

/// Deletes the objects that only times before `oldest` need.
async fn delete_before(host: &dyn Host, archive: &Archive, oldest: u64) -> Result<()> {
    let (bucket, directory) = (&*host.bucket(&archive.location)?, &archive.directory);
    let scans = catalog::scans(bucket, directory).await?;
    // The oldest time is restored from the last scan before it.
    let anchor = if active(Mutant::ExpiresAnchorScan) {
        scans.iter().find(|scan| scan.begins > oldest)
    } else {
        scans.iter().rfind(|scan| scan.begins <= oldest)
    };
    let Some(anchor) = anchor else { return Ok(()) };
    let name = format::manifest_name(directory, anchor.scan);
    let manifest: ScanManifest = format::get_message(bucket, &name).await?;
    delete_until(
        bucket,
        format!("{directory}/scans/"),
        &anchor.name(directory),
    )
    .await?;
    let first_kept = format::scan_prefix(directory, anchor.scan);
    delete_until(bucket, format!("{directory}/data/"), &first_kept).await?;
    for partition in &manifest.partitions {
        let prefix = format::log_prefix(directory, partition.group);
        let first_kept = format::segments_after(&prefix, partition.offset);
        delete_until(bucket, prefix, &first_kept).await?;
    }
    let first_kept = format::checkpoint_name(directory, oldest);
    delete_until(bucket, format!("{directory}/checkpoints/"), &first_kept).await
}

/// Deletes a closed archive.
async fn remove(
    host: &dyn Host,
    fence: &Fence,
    state: &MetaState,
    archive: &Archive,
) -> Result<Delay> {
    if archive.begins > 0 {
        give_up(host, archive, 0).await?;
    }
    let entry = format::catalog_entry_name(&state.timeline_directory(), archive.id);
    let due_ms = archive.closed_ms + UNUSED_MS.min(host.settings().grace_ms);
    if let Some(left) = delete_all(
        host,
        fence,
        &archive.location,
        Some(entry),
        &archive.directory,
        due_ms,
    )
    .await?
    {
        return Ok(left);
    }
    host.command(BackupCommand::RemoveArchive(archive.id))
        .await?;
    Ok(Delay::from_secs(1))
}

/// Deletes the objects of a deleted or failed backup, or of a clone.
pub(crate) async fn purge(
    host: &dyn Host,
    fence: &Fence,
    state: &MetaState,
    job: &Job,
    trusted_ms: u64,
) -> Result<Delay> {
    let is_backup = job.kind() == JobKind::Backup;
    let entry = is_backup.then(|| format::backup_name(&state.timeline_directory(), &job.uid));
    let due_ms = job.obsolete_ms
        + if is_backup && job.state() == JobState::Deleted {
            host.settings().grace_ms + host.now().wall_ms.saturating_sub(trusted_ms)
        } else {
            UNUSED_MS.min(host.settings().grace_ms)
        };
    if let Some(left) =
        delete_all(host, fence, &job.location, entry, &job.directory, due_ms).await?
    {
        return Ok(left);
    }
    host.command(BackupCommand::Purged(job.id)).await?;
    Ok(Delay::from_secs(1))
}

/// Deletes the temporary objects of the tasks for which `is_kept` is false.
pub(crate) async fn clean_scratch(host: &dyn Host, is_kept: impl Fn(u64) -> bool) -> Result<Delay> {
    let scratch = &*host.scratch();
    let mut names = Names::new(scratch, String::new(), String::new());
    while let Some(name) = names.next().await? {
        let task = name.split('/').next().and_then(format::numbers);
        if task.is_some_and(|[task]| !is_kept(task)) {
            scratch.delete(&name).await?;
        }
    }
    Ok(Delay::from_secs(10))
}
