//! Manages open archives: their checkpoints, their scans, and their ends.

use kv_core::meta::MetaState;
use kv_core::meta::backup::{
    Archive, ArchiveState, BackupCommand, Checkpointed, CloseArchive, EndArchive, FORKED, Job,
    JobKind, JobTable, OpenArchive, StartJob,
};
use kv_core::meta::records::Table;
use kv_core::time::HlcTimestamp;
use prost::Message as _;

use crate::format::{self, CatalogEntry, Checkpoint};
use crate::partitions::Survey;
use crate::task::{Delay, POLL};
use crate::timeline::Fence;
use crate::{Error, Host, Result};

/// The partitions are asked this often per interval. A checkpoint is that much older than its log.
const SURVEYS_PER_INTERVAL: u32 = 6;
/// A partition's clock may be this far ahead of a node's in normal operation, in ms.
const AHEAD_MS: u64 = 1_000;

pub(crate) async fn close(
    host: &dyn Host,
    archive: u64,
    state: ArchiveState,
    message: String,
) -> Result<Delay> {
    let close = CloseArchive {
        archive,
        state: state as i32,
        message,
    };
    host.command(BackupCommand::CloseArchive(close)).await?;
    Ok(POLL)
}

/// Advances an open archive. The metadata leader's node runs this.
pub(crate) async fn step(
    host: &dyn Host,
    fence: &Fence,
    state: &MetaState,
    archive: &Archive,
) -> Result<Delay> {
    let interrupt = |message: &str| {
        close(
            host,
            archive.id,
            ArchiveState::Interrupted,
            message.to_owned(),
        )
    };
    let Some(table) = state.tables.get(&archive.table) else {
        let message = "the deleted table was dropped before its last changes were uploaded";
        return interrupt(message).await;
    };
    if host.has_left(&archive.location) {
        let message = "the backup location has changed";
        return interrupt(message).await;
    }
    if state.is_inherited(&archive.directory) {
        return interrupt(FORKED).await;
    }
    if archive.ends > 0 && archive.resolved >= archive.ends {
        return close(host, archive.id, ArchiveState::TableDeleted, String::new()).await;
    }
    if is_scan_due(host, archive) && state.scan_of(archive.id).is_none() {
        start_scan(host, archive, table).await?;
    }
    let interval = Delay::from_millis(host.settings().interval_ms);
    let is_urgent = archive.wanted > archive.resolved;
    if !archive.is_continuous() && !is_urgent {
        return Ok(interval);
    }
    let survey = Survey::read(host, archive.table).await?;
    if archive.ends == 0 && survey.is_emptied() {
        let end = EndArchive {
            archive: archive.id,
            ends: survey.timestamp(),
        };
        host.command(BackupCommand::EndArchive(end)).await?;
    }
    // Only the present time makes the clocks of partitions agree. While one is ahead of it, the
    // others must follow that one, or its writes would lie beyond the latest restorable time.
    if HlcTimestamp(survey.timestamp()).wall_ms() > host.now().wall_ms + AHEAD_MS {
        Survey::heartbeat(host, archive.table, survey.timestamp()).await?;
    }
    let resolved = survey.resolved(archive.id)?;
    let advanced_ms = HlcTimestamp(resolved.saturating_sub(archive.resolved)).wall_ms();
    if is_urgent && resolved >= archive.wanted || Delay::from_millis(advanced_ms) >= interval / 2 {
        // The claim must follow the survey, so that it vouches for what the survey has found.
        fence
            .check(host, &archive.location, &archive.directory)
            .await?;
        write_checkpoint(host, state, archive, table, &survey).await?;
    }
    Ok(if is_urgent || table.is_closed() {
        2 * POLL
    } else {
        interval / SURVEYS_PER_INTERVAL
    })
}

async fn write_checkpoint(
    host: &dyn Host,
    state: &MetaState,
    archive: &Archive,
    table: &Table,
    survey: &Survey,
) -> Result<()> {
    if archive.is_continuous() && archive.resolved == 0 {
        write_catalog_entry(host, state, archive).await?;
    }
    let checkpoint = Checkpoint {
        resolved: survey.resolved(archive.id)?,
        partitions: survey.offsets(archive.id)?,
        definition: archive
            .definition
            .as_ref()
            .unwrap_or(table)
            .saved_definition(),
        // The partitions of a deleted table no longer count its items.
        table_bytes: if table.is_closed() {
            archive.table_bytes
        } else {
            survey.size().1
        },
    };
    let name = format::checkpoint_name(&archive.directory, checkpoint.resolved);
    format::put_message(
        &*host.bucket(&archive.location)?,
        &name,
        &checkpoint.encode_to_vec(),
    )
    .await?;
    let done = Checkpointed {
        archive: archive.id,
        resolved: checkpoint.resolved,
        log_bytes: checkpoint.partitions.iter().map(|p| p.offset).sum(),
        table_bytes: checkpoint.table_bytes,
    };
    host.command(BackupCommand::Checkpointed(done))
        .await
        .map(drop)
}

/// Returns the state of an archive for a reader that wants to know if its table is still protected.
pub(crate) fn listed_state(state: &MetaState, archive: &Archive) -> ArchiveState {
    let table = state.tables.get(&archive.table);
    match archive.state() {
        ArchiveState::Interrupted if archive.definition.is_some() => ArchiveState::TableDeleted,
        ArchiveState::Interrupted if table.is_none_or(|t| t.recovery_days() == 0) => {
            ArchiveState::Disabled
        }
        other => other,
    }
}

/// The caller must have passed the [`Fence`] since it read `state`.
pub(crate) async fn write_catalog_entry(
    host: &dyn Host,
    state: &MetaState,
    archive: &Archive,
) -> Result<()> {
    let table = archive
        .definition
        .as_ref()
        .or(state.tables.get(&archive.table));
    let table = table.map(|table| Table {
        account: table.account.clone(),
        name: table.name.clone(),
        uuid: table.uuid.clone(),
        created_ms: table.created_ms,
        ..Default::default()
    });
    let entry = CatalogEntry {
        directory: archive.directory.clone(),
        state: listed_state(state, archive) as i32,
        table: table.unwrap_or_default(),
        holes: archive.current_holes().cloned().collect(),
    };
    let name = format::catalog_entry_name(&state.timeline_directory(), archive.id);
    format::put(
        &*host.bucket(&archive.location)?,
        &name,
        &entry.encode_to_vec(),
    )
    .await
}

/// A new scan bounds the log that a restore replays, and lets older objects expire.
fn is_scan_due(host: &dyn Host, archive: &Archive) -> bool {
    let settings = host.settings();
    let log_bytes = archive.log_bytes.saturating_sub(archive.log_bytes_at_scan);
    let is_old = host.now().wall_ms >= archive.scanned_ms + settings.scan_interval_ms;
    // A scan that ended soon after a rotation may have begun before it.
    let has_old_key = settings.key_rotated_ms > 0
        && archive.scanned_ms
            < settings
                .key_rotated_ms
                .saturating_add(settings.scan_interval_ms);
    let is_due = archive.scans == 0
        || is_old && (log_bytes > 0 || has_old_key)
        || log_bytes > archive.table_bytes.max(settings.scan_log_bytes);
    is_due && archive.is_continuous() && archive.definition.is_none()
}

async fn start_scan(host: &dyn Host, archive: &Archive, table: &Table) -> Result<()> {
    let definition = Table {
        id: table.id,
        name: table.name.clone(),
        account: table.account.clone(),
        ..Default::default()
    };
    let job = Job {
        // An archive has one scan at a time, because a job's ID cannot be used twice.
        uid: format!("scan-{}", archive.id),
        kind: JobKind::Scan as i32,
        location: archive.location.clone(),
        tables: vec![JobTable {
            definition,
            archive: archive.id,
            directory: archive.directory.clone(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let targets = Vec::new();
    host.command(BackupCommand::Start(StartJob { job, targets }))
        .await
        .map(drop)
}

/// Opens an archive for a table that lacks one, as soon as the bucket accepts an object.
pub(crate) async fn open(host: &dyn Host, state: &MetaState, table: u64) -> Result<Delay> {
    let location = host.location().ok_or(Error::NoLocation)?;
    let probe = format!("{}/probe", state.cluster.cluster_id);
    format::put(&*host.bucket(&location)?, &probe, &[]).await?;
    host.command(BackupCommand::OpenArchive(OpenArchive { table, location }))
        .await?;
    Ok(POLL)
}

/// Abandons the archive with the largest backlog if this node retains too many changes. Every node
/// runs this. A bucket that fails must neither block writes nor fill a disk.
pub(crate) async fn limit_backlog(host: &dyn Host, state: &MetaState) -> Result<Delay> {
    let mut conditions = host.conditions();
    let is_open = |id: &u64| state.archives.get(id).is_some_and(Archive::is_open);
    conditions.backlogs.retain(|id, _| is_open(id));
    let limit = conditions.backlog_bytes_max;
    let total: u64 = conditions.backlogs.values().sum();
    let largest = conditions.backlogs.iter().max_by_key(|(_, bytes)| **bytes);
    let Some(id) = largest.map(|(id, _)| *id).filter(|_| total > limit) else {
        return Ok(Delay::from_secs(1));
    };
    let cause = match state.archives[&id].error.as_str() {
        "" => "check the backup location, or raise spec.backup.maxBacklog",
        error => error,
    };
    let message = format!(
        "node {} held {total} bytes of changes that were not uploaded, and its limit is {limit}: {cause}",
        host.node().0
    );
    close(host, id, ArchiveState::Interrupted, message).await
}
