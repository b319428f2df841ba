//! The lifecycle of jobs.
//!
//! ```text
//!   Backup, Scan  Starting ─► Scanning ─► Archiving ─► Verifying ────────────► Done
//!   Clone         Starting ─► Scanning ─► Archiving ─► Loading ─► Indexing ──► Done
//!   Restore, Import           Starting ──────────────► Loading ─► Indexing ──► Done
//!   Export, Verify            Starting ──────────────► Exporting, Verifying ─► Done
//!   VerifyIndexes             Starting ──────────────► Verifying ────────────► Done
//! ```
//! A job may fail or be cancelled in any phase. The tables that it was creating are then dropped in
//! the same command, so a partial table never becomes active.

use prost::Message as _;

use super::{
    AdvanceJob, ArchiveState, CloseArchive, Failure, Job, JobKind, JobState, JobTable, Phase,
    RECOVERY_DAYS_MAX, ReportTask, StartJob, Task, shortened,
};
use crate::api::leaderless::Unsupported;
use crate::meta::records::{Key, Record, TableState};
use crate::meta::state::{Edit, Result, reject};
use crate::meta::wire::{CreateTable, MetaRejection};

/// The maximum number of tasks of all jobs. A job waits until its next phase fits.
pub const TASKS_MAX: usize = 20_000;
/// The maximum number of tasks per table in one phase.
pub const TASKS_PER_TABLE_MAX: usize = 256;
/// The number of running jobs that users have started, from which backups are rejected.
const RUNNING_MAX: usize = 100;
/// The same number for the backups of clients, which are the first to be rejected.
pub const CLIENT_BACKUPS_RUNNING_MAX: usize = RUNNING_MAX / 2;
/// The number of ended jobs that are kept, apart from completed backups.
const ENDED_MAX: usize = 1000;
/// The size of all job records from which backups are rejected, in bytes. Every node holds them.
pub(super) const JOB_BYTES_MAX: usize = 16 << 20;
/// The maximum size of a task's cursor, and of its output, in bytes. A cursor can be the row key of
/// an index entry, whose ten key attributes take up to 30 KiB once they are escaped.
const PROGRESS_BYTES_MAX: usize = 32 << 10;
const UID_BYTES_MAX: usize = 255;

/// Whether an ID is safe as a part of an object's name.
fn is_valid_uid(uid: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    (1..=UID_BYTES_MAX).contains(&uid.len()) && uid.chars().all(is_allowed) && !uid.starts_with('.')
}

impl Edit<'_> {
    pub(super) fn start_job(&mut self, start: &StartJob, at_ms: u64) -> Result<u64> {
        if let Some(existing) = self.state.job_named(start.job.kind(), &start.job.uid) {
            return self.repeat_start(existing.clone(), &start.job);
        }
        self.check_new_job(start)?;
        let mut job = Job {
            id: self.allocate_ids(1),
            state: JobState::Running as i32,
            phase: Phase::Starting as i32,
            created_ms: at_ms,
            phase_began_ms: at_ms,
            ..start.job.clone()
        };
        if matches!(job.kind(), JobKind::Backup | JobKind::Clone) {
            let timeline = self.state.timeline_directory();
            job.directory = format!("{timeline}/backups/{}-{}", job.uid, job.id);
            for at in 0..job.tables.len() {
                let archive = self.open_backup_archive(&job, &job.tables[at].definition, at_ms)?;
                (job.tables[at].archive, job.tables[at].directory) =
                    (archive.id, archive.directory);
            }
        } else {
            self.check_source(&job)?;
            for table in job.tables.iter().filter(|_| job.kind() == JobKind::Export) {
                self.edit_archive(table.archive, |archive| {
                    archive.wanted = archive.wanted.max(job.time);
                });
            }
        }
        for (table, target) in job.tables.iter_mut().zip(&start.targets) {
            self.create_target(job.id, table, target)?;
        }
        let id = job.id;
        self.set(Record::Job(job));
        Ok(id)
    }

    /// A repeated request may bring new credentials for the location of a running job's source.
    fn repeat_start(&mut self, mut existing: Job, again: &Job) -> Result<u64> {
        if existing.state() == JobState::Deleted {
            let message = format!("{} is being deleted: use another ID", existing.uid);
            return reject(MetaRejection::InUse, message);
        }
        let id = existing.id;
        let is_new = !again.location.is_empty() && existing.location != again.location;
        if existing.is_running() && !existing.scans() && is_new {
            existing.location = again.location.clone();
            self.set(Record::Job(existing));
        }
        Ok(id)
    }

    fn check_new_job(&mut self, StartJob { job, targets }: &StartJob) -> Result<()> {
        if !is_valid_uid(&job.uid) {
            let message = format!(
                "the ID must have 1 to {UID_BYTES_MAX} letters, digits, dots, underscores or hyphens, and must not begin with a dot"
            );
            return reject(MetaRejection::Invalid, message);
        }
        let loads = matches!(
            job.kind(),
            JobKind::Restore | JobKind::Clone | JobKind::Import
        );
        if targets.len() != if loads { job.tables.len() } else { 0 } {
            return reject(
                MetaRejection::Invalid,
                "a job needs one new table for each table that it loads",
            );
        }
        if job.kind() == JobKind::Scan {
            return Ok(());
        }
        // Clients cannot crowd out the administrator, and backups cannot crowd out restores.
        let quarters = match (job.from_client, job.kind() == JobKind::Backup) {
            (true, true) => 2,
            (true, false) => 3,
            (false, true) => 4,
            (false, false) => 6,
        };
        let requested = |job: &&Job| job.is_running() && job.kind() != JobKind::Scan;
        let running = self.state.jobs.values().filter(requested).count();
        if running >= RUNNING_MAX * quarters / 4 {
            let message = format!(
                "{running} backups, restores, exports or imports are running: retry when one has finished"
            );
            return reject(MetaRejection::Limit, message);
        }
        if self.make_room(job.encoded_len(), JOB_BYTES_MAX * quarters / 4) {
            Ok(())
        } else {
            reject(
                MetaRejection::Limit,
                "the cluster has reached the limit on the records of its backups: delete old backups",
            )
        }
    }

    /// Removes the oldest records that are only history. Returns whether `bytes` more bytes fit.
    fn make_room(&mut self, bytes: usize, bytes_max: usize) -> bool {
        let is_history = |job: &&Job| {
            let is_backup = job.kind() == JobKind::Backup && job.state() == JobState::Completed;
            !job.is_running() && !is_backup && job.obsolete_ms == 0
        };
        let jobs = self.state.jobs.clone();
        let mut total = bytes + jobs.values().map(Job::encoded_len).sum::<usize>();
        let mut ended = jobs.values().filter(is_history).count();
        for job in jobs.values().filter(is_history) {
            if ended < ENDED_MAX && total <= bytes_max {
                break;
            }
            (ended, total) = (ended - 1, total - job.encoded_len());
            self.unset(Key::job(job.id));
        }
        total <= bytes_max
    }

    /// Checks that the source of a job has not expired since the job was planned. From now on, the
    /// job's record prevents that.
    fn check_source(&self, job: &Job) -> Result<()> {
        let backup = self.state.job_named(JobKind::Backup, &job.source_uid);
        if backup.is_some_and(|backup| backup.state() == JobState::Deleted) {
            return reject(MetaRejection::NotFound, job.source_uid.clone());
        }
        for table in job.tables.iter().filter(|table| table.archive > 0) {
            let archive = self.state.archives.get(&table.archive);
            let is_usable = archive.is_some_and(|archive| match job.kind() {
                JobKind::Scan => archive.is_open() && archive.definition.is_none(),
                _ if job.earlier_time > 0 => (1..=job.earlier_time).contains(&archive.begins),
                _ => (1..=job.time).contains(&archive.begins),
            });
            if !is_usable {
                let name = &table.definition.name;
                let message = format!(
                    "the time has left the recovery window of table {name}: choose a later time"
                );
                return reject(MetaRejection::FailedPrecondition, message);
            }
        }
        Ok(())
    }

    fn create_target(&mut self, job: u64, table: &mut JobTable, new: &CreateTable) -> Result<()> {
        table.target = self.create_table(new)?;
        if table.recovery_days > 0 && self.state.leaderless(table.target).is_some() {
            let message = Unsupported::PointInTimeRecovery.message(&new.table.name);
            return reject(MetaRejection::Invalid, message);
        }
        table.target_name = new.table.name.clone();
        self.edit_table_backup(table.target, |backup| {
            (backup.loading, backup.created_by) = (true, job);
        });
        Ok(())
    }

    fn running_job(&self, id: u64) -> Result<Job> {
        match self.state.jobs.get(&id).filter(|job| job.is_running()) {
            Some(job) => Ok(job.clone()),
            None => reject(MetaRejection::Stale, "the job has ended"),
        }
    }

    pub(super) fn advance_job(&mut self, advance: &AdvanceJob, at_ms: u64) -> Result<u64> {
        let mut job = self.running_job(advance.job)?;
        if job.phase() != advance.from() || advance.to() <= advance.from() {
            return reject(MetaRejection::Stale, "the job is in another phase");
        }
        if advance.to() != Phase::Archiving {
            self.replace_tasks(&mut job, &advance.tasks)?;
        }
        (job.phase, job.phase_began_ms) = (advance.to, at_ms);
        (job.time, job.scan_end) = (advance.time, advance.scan_end);
        job.tables = advance.tables.clone();
        job.first_invalid = shortened(&advance.first_invalid);
        job.replaced_items = advance.replaced_items;
        job.error.clear();
        for table in &job.tables {
            if job.scans() {
                self.follow_scan(&job, table, advance.from(), at_ms);
            }
            if job.phase() == Phase::Indexing {
                self.edit_table_backup(table.target, |backup| {
                    backup.loading = false;
                    backup.recovery_days = table.recovery_days.min(RECOVERY_DAYS_MAX);
                    backup.recovery_enabled_ms = at_ms;
                });
            }
        }
        match job.phase() {
            Phase::Done => self.end_job(job, JobState::Completed, at_ms)?,
            _ => self.set(Record::Job(job)),
        }
        Ok(advance.job)
    }

    fn replace_tasks(&mut self, job: &mut Job, tasks: &[Task]) -> Result<()> {
        for id in job.first_task..job.first_task + job.tasks {
            self.unset(Key::task(id));
        }
        if self.state.tasks.len() + tasks.len() > TASKS_MAX {
            return reject(
                MetaRejection::Limit,
                "the job is waiting for other jobs to finish",
            );
        }
        job.tasks = tasks.len() as u64;
        job.first_task = self.allocate_ids(job.tasks);
        for (id, task) in (job.first_task..).zip(tasks) {
            self.set(Record::Task(Task {
                id,
                job: job.id,
                ..task.clone()
            }));
        }
        Ok(())
    }

    pub(super) fn report_task(&mut self, report: &ReportTask) -> Result<u64> {
        let task = self.state.tasks.get(&report.task);
        let is_current = |task: &&Task| task.reports == report.reports && !task.progress.is_done;
        let Some(task) = task.filter(is_current).cloned() else {
            return reject(MetaRejection::Stale, "another node has continued the task");
        };
        let progress = report.progress.clone();
        if progress.cursor.len().max(progress.output.len()) > PROGRESS_BYTES_MAX {
            return reject(
                MetaRejection::Invalid,
                "the progress report of a task is too large",
            );
        }
        let mut job = self.running_job(task.job)?;
        if !std::mem::take(&mut job.error).is_empty() {
            self.set(Record::Job(job));
        }
        self.set(Record::Task(Task {
            reports: task.reports + 1,
            progress,
            ..task
        }));
        Ok(report.task)
    }

    pub(super) fn cancel_job(&mut self, id: u64, at_ms: u64) -> Result<u64> {
        match self.state.jobs.get(&id).cloned() {
            Some(mut job) if job.is_running() => {
                job.error.clear();
                self.end_job(job, JobState::Cancelled, at_ms)?;
                Ok(id)
            }
            Some(_) => Ok(id),
            None => reject(MetaRejection::NotFound, format!("job {id}")),
        }
    }

    pub(super) fn fail_job(&mut self, failure: &Failure, at_ms: u64) -> Result<u64> {
        let mut job = self.running_job(failure.id)?;
        (job.error, job.error_code) = (shortened(&failure.message), shortened(&failure.code));
        self.end_job(job.clone(), JobState::Failed, at_ms)?;
        // The log itself may be damaged, so recovery begins anew.
        for table in job.tables.iter().filter(|_| job.kind() == JobKind::Scan) {
            self.edit_archive(table.archive, |archive| {
                if archive.scans == 0 {
                    archive.begins = 0;
                }
            });
            let close = CloseArchive {
                archive: table.archive,
                state: ArchiveState::Interrupted as i32,
                message: job.error.clone(),
            };
            self.close_archive(&close, at_ms)?;
        }
        Ok(failure.id)
    }

    fn end_job(&mut self, mut job: Job, state: JobState, at_ms: u64) -> Result<()> {
        self.replace_tasks(&mut job, &[])?;
        if state != JobState::Cancelled {
            self.learn_from(&job, at_ms);
        }
        if job.kind() == JobKind::Scan {
            self.unset(Key::job(job.id));
            return Ok(());
        }
        let owns_archives = job.scans();
        for table in &mut job.tables {
            table.partitions.clear();
            if owns_archives {
                self.discard_archive(std::mem::take(&mut table.archive));
            }
            self.drop_unfinished_table(table.target)?;
        }
        let is_backup = job.kind() == JobKind::Backup && state == JobState::Completed;
        if !job.scans() {
            // It may hold the credentials of another cluster's bucket.
            job.location.clear();
        } else if !is_backup {
            job.obsolete_ms = at_ms;
        }
        (job.state, job.ended_ms) = (state as i32, at_ms);
        self.set(Record::Job(job));
        Ok(())
    }

    /// An active table stays, because it is complete and clients may have written to it.
    fn drop_unfinished_table(&mut self, id: u64) -> Result<()> {
        let table = self.state.tables.get(&id);
        if let Some(mut table) = table.filter(|t| t.state() == TableState::Creating).cloned() {
            table.set_state(TableState::Deleting);
            self.set(Record::Table(table));
            self.drop_table(id)?;
        }
        Ok(())
    }

    pub(super) fn delete_job(&mut self, id: u64, at_ms: u64) -> Result<u64> {
        self.cancel_job(id, at_ms)?;
        let job = self.state.jobs.get(&id);
        let Some(mut job) = job.filter(|job| job.state() != JobState::Deleted).cloned() else {
            return Ok(id);
        };
        let reads_it = |other: &&Job| other.is_running() && other.source_uid == job.uid;
        if job.kind() == JobKind::Backup
            && let Some(reader) = self.state.jobs.values().find(reads_it)
        {
            let message = format!(
                "backup {} is being read by {}: retry when that has finished, or cancel it",
                job.uid, reader.uid
            );
            return reject(MetaRejection::InUse, message);
        }
        if job.directory.is_empty() {
            self.unset(Key::job(id));
        } else {
            (job.state, job.obsolete_ms) = (JobState::Deleted as i32, at_ms);
            (job.tables, job.parameters) = Default::default();
            self.set(Record::Job(job));
        }
        Ok(id)
    }

    pub(super) fn job_purged(&mut self, id: u64) -> u64 {
        match self.state.jobs.get(&id).cloned() {
            Some(job) if job.state() == JobState::Deleted => self.unset(Key::job(id)),
            Some(job) if job.obsolete_ms > 0 => self.set(Record::Job(Job {
                obsolete_ms: 0,
                ..job
            })),
            _ => {}
        }
        id
    }
}
