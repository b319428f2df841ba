//! Moves jobs from one phase to the next. The metadata leader's node runs this.
//!
//! Each step does the work between two phases, and then records the new phase on condition that
//! the job is still in the old one. The work is idempotent, so a step may be repeated, even by two
//! nodes at once.

use bytes::Bytes;
use kv_core::meta::MetaState;
use kv_core::meta::backup::{
    AdvanceJob, BackupCommand, FORKED, Job, JobKind, JobState, Phase, Source, TASKS_PER_TABLE_MAX,
    Task, Totals,
};
use kv_core::meta::records::TableState;
use prost::Message as _;

use crate::format::{self, ScanManifest, ScanMarker, ScanPart};
use crate::partitions::Survey;
use crate::task::{Delay, POLL, tasks_for};
use crate::timeline::Fence;
use crate::{Error, Host, Result, Snapshot, catalog, indexes, verify};

/// The next phase and its tasks, or `None` if the job has to wait.
type Next = Option<(Phase, Vec<Task>)>;

pub(crate) fn are_tasks_done(state: &MetaState, job: &Job) -> bool {
    state.tasks_of(job).all(|task| task.progress.is_done)
}

/// Advances a running job if its phase is complete.
pub(crate) async fn step(
    host: &dyn Host,
    fence: &Fence,
    state: &MetaState,
    job: &Job,
) -> Result<Delay> {
    if job.scans() && host.has_left(&job.location) {
        return Err(Error::Failed {
            code: "Interrupted",
            message: "the backup location has changed: start the job again".to_owned(),
        });
    }
    if state.is_stranded(job) {
        return Err(Error::Failed {
            code: "Interrupted",
            message: format!("{FORKED}: start the job again"),
        });
    }
    if !are_tasks_done(state, job) {
        // The supervisor starts the next step as soon as they are.
        return Ok(Delay::from_secs(5));
    }
    let tasks: Vec<Task> = state.tasks_of(job).cloned().collect();
    let (from, mut job) = (job.phase, job.clone());
    let job = &mut job;
    let next = match job.phase() {
        Phase::Starting if job.scans() => choose_time(host, job).await?,
        Phase::Starting if job.kind() == JobKind::Import => plan_import(host, job).await?,
        Phase::Starting if job.kind() == JobKind::VerifyIndexes => {
            Some((Phase::Verifying, indexes::plan(host, state, job)))
        }
        Phase::Verifying if job.kind() == JobKind::VerifyIndexes => {
            record_totals(job, &tasks)?;
            Some((Phase::Done, Vec::new()))
        }
        Phase::Starting => {
            let next = find_sources(host, state, job).await?;
            if next.is_some() {
                check_timeline(host, fence, job).await?;
            }
            next
        }
        Phase::Scanning => end_scan(host, job).await?,
        Phase::Archiving => write_manifests(host, fence, state, job, &tasks).await?,
        Phase::Verifying => {
            check_timeline(host, fence, job).await?;
            publish(host, state, job, &tasks).await?
        }
        Phase::Exporting => {
            record_totals(job, &tasks)?;
            check_timeline(host, fence, job).await?;
            host.finish_transfer(job, &tasks).await?;
            Some((Phase::Done, Vec::new()))
        }
        Phase::Loading => end_load(host, job, &tasks).await?,
        Phase::Indexing | Phase::Done => {
            let mut targets = job
                .tables
                .iter()
                .filter_map(|t| state.tables.get(&t.target));
            let is_done = targets.all(|table| table.state() != TableState::Creating);
            is_done.then(|| (Phase::Done, Vec::new()))
        }
    };
    let Some((to, tasks)) = next else {
        return Ok(POLL);
    };
    let advance = AdvanceJob {
        job: job.id,
        from,
        to: to as i32,
        time: job.time,
        scan_end: job.scan_end,
        tables: std::mem::take(&mut job.tables),
        first_invalid: std::mem::take(&mut job.first_invalid),
        replaced_items: job.replaced_items,
        tasks,
    };
    host.command(BackupCommand::Advance(advance)).await?;
    Ok(Delay::ZERO)
}

/// Keeps a copy of the cluster from writing a job's objects whose names the original uses too.
async fn check_timeline(host: &dyn Host, fence: &Fence, job: &Job) -> Result<()> {
    if let Some(directory) = job.written_directory() {
        return fence.check(host, &job.location, directory).await;
    }
    if job.kind() == JobKind::Export {
        fence.claim(host, &job.location).await?;
        // A fork fails the exports that are running.
        let view = host.view();
        if !view.state.jobs.get(&job.id).is_some_and(Job::is_running) {
            return Err(Error::Changed("the job has ended"));
        }
    }
    Ok(())
}

/// Chooses the time of a backup: the latest clock of any partition, once all of them retain their
/// changes. It follows every acknowledged write. Then all clocks pass it, so that it also precedes
/// every write that begins after this phase.
async fn choose_time(host: &dyn Host, job: &mut Job) -> Result<Next> {
    let (mut tasks, count) = (Vec::new(), job.tables.len());
    for (at, table) in job.tables.iter_mut().enumerate() {
        let survey = Survey::heartbeat(host, table.definition.id, 0).await?;
        table.partitions = survey.offsets(table.archive)?;
        job.time = job.time.max(survey.timestamp());
        let ranges = table
            .partitions
            .iter()
            .map(|p| (p.start.clone(), p.end.clone()));
        tasks.extend(tasks_for(host, at, count, &ranges.collect::<Vec<_>>()));
    }
    for table in &job.tables {
        Survey::heartbeat(host, table.definition.id, job.time).await?;
    }
    if job.tables.is_empty() {
        job.time = kv_core::time::HlcTimestamp::from_wall(job.created_ms).0;
    }
    Ok(Some((Phase::Scanning, tasks)))
}

/// Finds a time that follows every change that the scan may have seen.
async fn end_scan(host: &dyn Host, job: &mut Job) -> Result<Next> {
    job.scan_end = job.time;
    for table in &job.tables {
        let survey = Survey::read(host, table.definition.id).await?;
        job.scan_end = job.scan_end.max(survey.timestamp());
    }
    Ok(Some((Phase::Archiving, Vec::new())))
}

/// Stores the manifests of the scans, once the log is archived up to their end.
async fn write_manifests(
    host: &dyn Host,
    fence: &Fence,
    state: &MetaState,
    job: &mut Job,
    scanned: &[Task],
) -> Result<Next> {
    let mut archives = Vec::new();
    for table in &job.tables {
        match state.archives.get(&table.archive) {
            Some(archive) if archive.resolved >= job.scan_end => archives.push(archive),
            _ => return Ok(None),
        }
    }
    check_timeline(host, fence, job).await?;
    let (bucket, count) = (host.bucket(&job.location)?, job.tables.len());
    let mut tasks = Vec::new();
    for (at, (table, archive)) in job.tables.iter_mut().zip(archives).enumerate() {
        // Only the log of the first scan has old images, which lead back to the scan's start.
        if archive.scans > 0 {
            job.time = job.scan_end;
        }
        let own = scanned.iter().filter(|task| task.table as usize == at);
        let parts = own.map(|task| ScanPart {
            start: task.start.clone(),
            end: task.end.clone(),
            index: String::from_utf8_lossy(&task.progress.output).into_owned(),
        });
        let manifest = ScanManifest {
            begins: job.time,
            ends: job.scan_end,
            partitions: std::mem::take(&mut table.partitions),
            parts: parts.collect(),
        };
        let name = format::manifest_name(&table.directory, job.id);
        format::put(&*bucket, &name, &manifest.encode_to_vec()).await?;
        table.source = Some(Source {
            scan: job.id,
            checkpoint: archive.resolved,
        });
        tasks.extend(tasks_for(host, at, count, &ranges_of(manifest)));
    }
    Ok(Some(match job.kind() {
        JobKind::Clone => (Phase::Loading, tasks),
        _ => (Phase::Verifying, tasks),
    }))
}

fn ranges_of(manifest: ScanManifest) -> Vec<(Bytes, Bytes)> {
    let parts = manifest.parts.into_iter();
    parts.map(|part| (part.start, part.end)).collect()
}

/// Makes a verified backup or scan visible in the bucket.
async fn publish(
    host: &dyn Host,
    state: &MetaState,
    job: &mut Job,
    tasks: &[Task],
) -> Result<Next> {
    record_totals(job, tasks)?;
    let bucket = host.bucket(&job.location)?;
    if job.kind() == JobKind::Backup {
        let manifest = Job {
            state: JobState::Completed as i32,
            phase: Phase::Done as i32,
            ended_ms: host.now().wall_ms,
            location: String::new(),
            error: String::new(),
            first_task: 0,
            tasks: 0,
            ..job.clone()
        };
        let name = format::backup_name(&state.timeline_directory(), &job.uid);
        format::put_message(&*bucket, &name, &manifest.encode_to_vec()).await?;
    } else if job.kind() == JobKind::Scan {
        let marker = ScanMarker {
            begins: job.time,
            ends: job.scan_end,
            scan: job.id,
        };
        format::put(&*bucket, &marker.name(&job.tables[0].directory), &[]).await?;
    } else if let Some(backup) = state.job_named(JobKind::Backup, &job.source_uid) {
        verify::check_manifest(&*bucket, backup).await?;
    }
    Ok(Some((Phase::Done, Vec::new())))
}

/// Stores the sums of the tasks in the job's tables. A job that reads a backup must have found as
/// many items as that backup's verification.
fn record_totals(job: &mut Job, tasks: &[Task]) -> Result<()> {
    let mut sums = vec![Totals::default(); job.tables.len()];
    for task in tasks {
        let sum = &mut sums[task.table as usize];
        *sum = [*sum, task.progress.totals].into_iter().sum();
    }
    for (table, sum) in job.tables.iter_mut().zip(sums) {
        if !job.source_uid.is_empty() && table.archive == 0 {
            catalog::check_items(&table.directory, table.totals.items, sum.items)?;
        }
        table.totals = sum;
    }
    Ok(())
}

async fn plan_import(host: &dyn Host, job: &Job) -> Result<Next> {
    let planned = host.plan_import(job).await?;
    if planned.len() > TASKS_PER_TABLE_MAX {
        return Err(Error::Failed {
            code: "TooManyTasks",
            message: format!("an import has at most {TASKS_PER_TABLE_MAX} tasks"),
        });
    }
    let tasks = planned.into_iter().map(|task| Task {
        start: task.start,
        end: task.end,
        ..Default::default()
    });
    Ok(Some((Phase::Loading, tasks.collect())))
}

/// Finds the scan and the checkpoint of each table that a job reads. It waits for a first scan that
/// is still running.
async fn find_sources(host: &dyn Host, state: &MetaState, job: &mut Job) -> Result<Next> {
    for table in job.tables.iter().filter(|table| table.archive > 0) {
        match state
            .archives
            .get(&table.archive)
            .filter(|archive| archive.begins > 0)
        {
            Some(archive)
                if archive.scans > 0 && archive.resolved.max(archive.continued) >= job.time => {}
            Some(archive) if archive.resolved < job.time && !archive.is_open() => {
                return Err(Error::InvalidTime(format!(
                    "point-in-time recovery of table {} ended before that time was archived: choose an earlier time",
                    table.definition.name
                )));
            }
            Some(_) => return Ok(None),
            None => {
                return Err(Error::InvalidTime(format!(
                    "point-in-time recovery of table {} ended before its first scan was complete: use a backup",
                    table.definition.name
                )));
            }
        }
    }
    let (bucket, count) = (host.bucket(&job.location)?, job.tables.len());
    let mut tasks = Vec::new();
    for at in 0..count {
        let table = &mut job.tables[at];
        if table.source.is_none() {
            table.source = Some(catalog::locate(&*bucket, &table.directory, job.time).await?);
        }
        if job.earlier_time > 0 {
            let source = catalog::locate(&*bucket, &table.directory, job.earlier_time).await?;
            table.earlier_source = Some(source);
        }
        let snapshot = Snapshot::of(bucket.clone(), job, &job.tables[at], false);
        tasks.extend(tasks_for(
            host,
            at,
            count,
            &ranges_of(snapshot.manifest().await?),
        ));
    }
    let phase = match job.kind() {
        JobKind::Export => Phase::Exporting,
        JobKind::Verify => Phase::Verifying,
        _ => Phase::Loading,
    };
    Ok(Some((phase, tasks)))
}

/// Fences off late loaders, and checks that the new tables have every item that was read.
async fn end_load(host: &dyn Host, job: &mut Job, tasks: &[Task]) -> Result<Next> {
    record_totals(job, tasks)?;
    let is_import = job.kind() == JobKind::Import;
    if is_import {
        host.finish_transfer(job, tasks).await?;
        let mut errors = tasks.iter().map(|task| &task.progress.output);
        let first = errors.find(|error| !error.is_empty());
        job.first_invalid = first.map_or_else(String::new, |it| String::from_utf8_lossy(it).into());
    }
    for table in &job.tables {
        let (items, _) = Survey::end_load(host, table.target).await?.size();
        // The files of an import may have a key more than once.
        if is_import {
            job.replaced_items = table.totals.items.saturating_sub(items);
        } else if items != table.totals.items {
            return Err(Error::Failed {
                code: "ItemCountMismatch",
                message: format!(
                    "table {} has {items} items, but {} were loaded: start the restore again",
                    table.target_name, table.totals.items
                ),
            });
        }
    }
    Ok(Some((Phase::Indexing, Vec::new())))
}
