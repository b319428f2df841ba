//! Converts the records of jobs and archives to the messages of the admin API.

use kv_api::time::HlcTimestamp;
use kv_core::meta::MetaState;
use kv_core::meta::backup::{
    DAY_MS, Hole, Job, JobKind, JobState, Phase, timeline_name, without_holes,
};
use kv_core::meta::records::Table;
use kv_proto::admin::{
    ArchiveStatus, Backup, BackupState, ListBackupsResponse, ListRestoresResponse,
    ListTransfersResponse, RecoveryGap, RecoveryWindow, Restore, RestoreState, RestoreTable,
    TableName, TimelineFork, Transfer, TransferKind, TransferState, WorkProgress,
};
use prost::Message;

/// The maximum size of one list in a response, in bytes. gRPC clients accept 4 MiB in all.
const LIST_BYTES_MAX: usize = 3 << 19;
const GAPS_MAX: usize = 100;
/// How long the status reports that the cluster has started a new timeline, in ms.
const FORK_SHOWN_MS: u64 = 7 * DAY_MS;

pub fn table_name(table: &Table) -> TableName {
    TableName {
        account: table.account.clone(),
        name: table.name.clone(),
    }
}

fn progress(state: &MetaState, job: &Job, now_ms: u64) -> Option<WorkProgress> {
    let progress = state.job_progress(job, now_ms);
    job.is_running().then_some(WorkProgress {
        percent_done: progress.percent,
        seconds_left: progress.seconds_left,
    })
}

/// Returns the latest job that has read a backup again, unless it was cancelled.
pub fn last_verification<'a>(state: &'a MetaState, backup: &str) -> Option<&'a Job> {
    state.jobs.values().rfind(|job| {
        job.kind() == JobKind::Verify
            && job.state() != JobState::Cancelled
            && job.source_uid == backup
    })
}

/// Describes a backup from its own record alone.
pub fn stored_backup(cluster_id: &str, job: &Job) -> Backup {
    let (state, error) = match job.state() {
        JobState::Running if job.phase() >= Phase::Verifying => {
            (BackupState::Verifying, &*job.error)
        }
        JobState::Running => (BackupState::Creating, &*job.error),
        JobState::Completed if job.error.is_empty() => (BackupState::Available, ""),
        // A completed backup has the error of its last verification.
        JobState::Completed | JobState::Failed => (BackupState::Failed, &*job.error),
        JobState::Cancelled | JobState::Deleted => {
            (BackupState::Failed, "the backup was cancelled")
        }
    };
    Backup {
        id: job.uid.clone(),
        name: job.name.clone(),
        cluster_id: cluster_id.to_owned(),
        state: state.into(),
        tables: job
            .tables
            .iter()
            .map(|table| table_name(&table.definition))
            .collect(),
        time_ms: HlcTimestamp(job.time).wall_ms(),
        verified_ms: if state == BackupState::Available {
            job.ended_ms.max(job.verified_ms)
        } else {
            0
        },
        bytes: job.tables.iter().map(|table| table.totals.bytes).sum(),
        progress: None,
        error: error.to_owned(),
        skipped_tables: job.skipped.clone(),
    }
}

/// Describes a backup of this cluster, with its progress and its last verification.
pub fn backup(state: &MetaState, job: &Job, now_ms: u64) -> Backup {
    let mut backup = stored_backup(&state.cluster.cluster_id, job);
    backup.progress = progress(state, job, now_ms);
    if job.is_running() {
        backup.bytes = state.job_progress(job, now_ms).totals.bytes;
    }
    if let Some(verification) = last_verification(state, &job.uid).filter(|it| it.is_running()) {
        backup.progress = progress(state, verification, now_ms);
        backup.error = verification.error.clone();
        backup.set_state(BackupState::Verifying);
    }
    backup
}

pub fn restore(state: &MetaState, job: &Job, now_ms: u64) -> Restore {
    let tables = job.tables.iter().map(|table| RestoreTable {
        source: Some(table_name(&table.definition)),
        target: table.target_name.clone(),
    });
    let outcome = match job.state() {
        JobState::Running => RestoreState::Running,
        JobState::Completed => RestoreState::Completed,
        JobState::Failed => RestoreState::Failed,
        JobState::Cancelled | JobState::Deleted => RestoreState::Cancelled,
    };
    // Before that, the totals are those of the source.
    let has_loaded =
        job.phase() > Phase::Loading || job.phase() == Phase::Loading && job.is_running();
    Restore {
        id: job.uid.clone(),
        state: outcome.into(),
        tables: tables.collect(),
        time_ms: HlcTimestamp(job.time).wall_ms(),
        started_ms: job.created_ms,
        finished_ms: job.ended_ms,
        items: if has_loaded {
            state.job_progress(job, now_ms).totals.items
        } else {
            0
        },
        progress: progress(state, job, now_ms),
        error: job.error.clone(),
        skipped_tables: job.skipped.clone(),
    }
}

/// Removes the first entries of a list until it is small enough. Returns whether it removed any.
fn keep_last<T: Message>(list: &mut Vec<T>) -> bool {
    let mut bytes = 0;
    let is_too_much = |entry: &T| {
        bytes += entry.encoded_len();
        bytes > LIST_BYTES_MAX
    };
    let last_removed = list.iter().rposition(is_too_much);
    list.drain(..last_removed.map_or(0, |at| at + 1));
    last_removed.is_some()
}

pub fn restores(state: &MetaState, now_ms: u64) -> ListRestoresResponse {
    let jobs = state.jobs.values();
    let jobs = jobs.filter(|job| matches!(job.kind(), JobKind::Restore | JobKind::Clone));
    let mut restores = jobs.map(|job| restore(state, job, now_ms)).collect();
    keep_last(&mut restores);
    ListRestoresResponse { restores }
}

/// Describes an export or an import.
pub fn transfer(state: &MetaState, job: &Job, now_ms: u64) -> Transfer {
    let kind = match job.kind() {
        JobKind::Import => TransferKind::Import,
        _ => TransferKind::Export,
    };
    let outcome = match job.state() {
        JobState::Running => TransferState::Running,
        JobState::Completed => TransferState::Completed,
        JobState::Failed => TransferState::Failed,
        JobState::Cancelled | JobState::Deleted => TransferState::Cancelled,
    };
    let totals = state.job_progress(job, now_ms).totals;
    // Otherwise the totals are those of the source.
    let is_counted = job.tasks > 0 || job.phase() > Phase::Loading;
    let error = match outcome {
        TransferState::Completed if totals.errors > 0 => {
            let (errors, first) = (totals.errors, &job.first_invalid);
            format!("invalid records were skipped ({errors}), the first in {first}")
        }
        TransferState::Completed if job.replaced_items > 0 => format!(
            "items were replaced by others with the same key ({})",
            job.replaced_items
        ),
        _ => job.error.clone(),
    };
    Transfer {
        id: job.uid.clone(),
        kind: kind.into(),
        state: outcome.into(),
        table: job.tables.first().map(|one| table_name(&one.definition)),
        started_ms: job.created_ms,
        finished_ms: job.ended_ms,
        items: if is_counted { totals.items } else { 0 },
        progress: progress(state, job, now_ms),
        error,
    }
}

pub fn transfers(state: &MetaState, now_ms: u64) -> ListTransfersResponse {
    let jobs = state.jobs.values().filter(|job| job.is_transfer());
    let mut transfers: Vec<Transfer> = jobs.map(|job| transfer(state, job, now_ms)).collect();
    keep_last(&mut transfers);
    ListTransfersResponse { transfers }
}

/// Sorts the lists by time, and bounds their size.
pub fn truncated(mut listed: ListBackupsResponse) -> ListBackupsResponse {
    // A backup without a time has just been started.
    listed
        .backups
        .sort_by_key(|backup| backup.time_ms.wrapping_sub(1));
    listed.windows.sort_by_key(|window| window.latest_ms);
    listed.truncated |= keep_last(&mut listed.backups) | keep_last(&mut listed.windows);
    listed
}

/// Returns the recovery windows of the tables that exist.
fn live_windows(state: &MetaState, now_ms: u64) -> impl Iterator<Item = RecoveryWindow> {
    let tables = state.tables.values().filter(|table| !table.is_deleted());
    tables.filter_map(move |table| {
        let window = state.recovery_window(table.id, now_ms)?;
        let gaps = window.gaps.iter().map(|&(start_ms, end_ms)| RecoveryGap {
            table: Some(table_name(table)),
            start_ms,
            end_ms,
        });
        Some(RecoveryWindow {
            cluster_id: state.cluster.cluster_id.clone(),
            table: Some(table_name(table)),
            earliest_ms: window.earliest_ms,
            latest_ms: window.latest_ms,
            gaps: gaps.collect(),
            table_deleted: false,
        })
    })
}

/// Extends a window by the HLC timestamps `first..=last`, apart from their holes.
pub fn add_periods(window: &mut RecoveryWindow, first: u64, last: u64, holes: &[Hole]) {
    for (first, last) in without_holes(first, last, holes) {
        let first_ms = HlcTimestamp(first).wall_ms();
        match window.latest_ms {
            0 => window.earliest_ms = first_ms,
            start_ms => window.gaps.push(RecoveryGap {
                table: window.table.clone(),
                start_ms,
                end_ms: first_ms,
            }),
        }
        window.latest_ms = HlcTimestamp(last).wall_ms();
    }
}

/// Lists the backups and the recovery windows in the metadata.
pub fn own_list(state: &MetaState, now_ms: u64) -> ListBackupsResponse {
    let jobs = state.jobs.values();
    let jobs = jobs.filter(|job| job.kind() == JobKind::Backup && job.state() != JobState::Deleted);
    let archives = state.archives.values().filter(|archive| archive.begins > 0);
    let deleted = archives.filter_map(|archive| {
        let oldest = HlcTimestamp::from_wall(now_ms.saturating_sub(archive.retention_ms()));
        let earliest = archive.begins.max(oldest.0).min(archive.latest());
        let mut window = RecoveryWindow {
            cluster_id: state.cluster.cluster_id.clone(),
            table: Some(table_name(archive.definition.as_ref()?)),
            table_deleted: true,
            ..RecoveryWindow::default()
        };
        add_periods(&mut window, earliest, archive.latest(), &archive.holes);
        Some(window)
    });
    ListBackupsResponse {
        backups: jobs.map(|job| backup(state, job, now_ms)).collect(),
        windows: live_windows(state, now_ms).chain(deleted).collect(),
        truncated: false,
        unreadable: Vec::new(),
    }
}

fn recent_fork(state: &MetaState, now_ms: u64) -> Option<TimelineFork> {
    let (cluster_id, timeline) = (&state.cluster.cluster_id, state.timeline());
    (timeline.id > 0 && now_ms < timeline.forked_ms + FORK_SHOWN_MS).then(|| TimelineFork {
        time_ms: timeline.forked_ms,
        timeline: timeline_name(cluster_id, timeline.id),
        parent: timeline_name(cluster_id, timeline.parent),
    })
}

/// Summarizes point-in-time recovery, damage and a recent fork, or returns `None` without any.
pub fn archive_status(state: &MetaState, now_ms: u64) -> Option<ArchiveStatus> {
    let mut status = ArchiveStatus::default();
    for window in live_windows(state, now_ms) {
        status.tables += 1;
        status.gaps.extend(window.gaps);
    }
    status
        .gaps
        .sort_by_key(|gap| std::cmp::Reverse((gap.end_ms == 0, gap.start_ms)));
    status.gaps.truncate(GAPS_MAX);
    status.lag_ms = state.backup_lag_ms(now_ms);
    status.fork = recent_fork(state, now_ms);
    status.damage = state.backup_damage().take(GAPS_MAX).collect();
    (status.tables > 0 || status.fork.is_some() || !status.damage.is_empty()).then_some(status)
}
