//! The metadata of backups, restores, exports and imports. See `docs/architecture/backup.md`.
//!
//! The crate `kv-backup` does the work, and records each step here. Any node can therefore
//! continue it after a crash.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `records` | Archives, jobs and tasks. |
//! | `commands` | The commands that change them. |
//! | `jobs`, `archives` | The effects of those commands. |
//! | `timeline` | The claims by which a cluster finds that it was rolled back or copied. |
//! | `verification` | What the verification of backups and recovery windows has found. |
//! | `status` | Progress, recovery windows and the values of metrics. |

mod archives;
mod commands;
mod jobs;
mod records;
mod status;
#[cfg(test)]
mod tests;
mod timeline;
mod verification;

pub use self::commands::*;
pub use self::jobs::{CLIENT_BACKUPS_RUNNING_MAX, TASKS_MAX, TASKS_PER_TABLE_MAX};
pub use self::records::*;
pub use self::status::{JobProgress, RecoveryWindow};
pub use self::timeline::*;
pub use self::verification::{ArchiveVerified, Hole, SuspectArchive, without_holes};
use super::records::{Key, Record};
use super::state::{Edit, Result, reject};
use super::wire::MetaRejection;

/// The number of characters of an error message that a record keeps.
const MESSAGE_CHARS_MAX: usize = 1000;

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

impl Edit<'_> {
    pub(super) fn change_backup(&mut self, change: &BackupChange) -> Result<u64> {
        let at_ms = change.at_ms.max(1);
        match &change.command {
            Some(BackupCommand::Start(start)) => self.start_job(start, at_ms),
            Some(BackupCommand::Cancel(id)) => self.cancel_job(*id, at_ms),
            Some(BackupCommand::Delete(id)) => self.delete_job(*id, at_ms),
            Some(BackupCommand::SetRecovery(set)) => self.set_recovery(set, at_ms),
            Some(BackupCommand::Advance(advance)) => self.advance_job(advance, at_ms),
            Some(BackupCommand::Report(report)) => self.report_task(report),
            Some(BackupCommand::Fail(failure)) => self.fail_job(failure, at_ms),
            Some(BackupCommand::Note(failure)) => Ok(self.note_error(failure)),
            Some(BackupCommand::Purged(id)) => Ok(self.job_purged(*id)),
            Some(BackupCommand::OpenArchive(open)) => self.resume_recovery(open, at_ms),
            Some(BackupCommand::Checkpointed(done)) => self.checkpointed(done),
            Some(BackupCommand::EndArchive(end)) => self.end_archive(end),
            Some(BackupCommand::CloseArchive(close)) => self.close_archive(close, at_ms),
            Some(BackupCommand::ExpireArchive(expire)) => self.expire_archive(expire),
            Some(BackupCommand::RemoveArchive(id)) => Ok(self.remove_archive(*id)),
            Some(BackupCommand::ContinueArchive(continued)) => Ok(self.continue_archive(continued)),
            Some(BackupCommand::NextClaim(next)) => self.next_claim(next),
            Some(BackupCommand::Resume(started_ms)) => Ok(self.resume_timeline(*started_ms)),
            Some(BackupCommand::Fork(fork)) => self.fork_timeline(fork, at_ms),
            Some(BackupCommand::ArchiveVerified(done)) => self.archive_verified(done, at_ms),
            Some(BackupCommand::SuspectArchive(suspect)) => Ok(self.suspect_archive(*suspect)),
            Some(BackupCommand::BackupVerified(it)) => {
                Ok(self.backup_verified(it.id, &it.code, &it.message, at_ms))
            }
            None => reject(
                MetaRejection::Invalid,
                "this build does not support the backup command: upgrade all nodes first",
            ),
        }
    }

    /// Removes all jobs and archives, so that nothing writes or deletes their objects. Tables keep
    /// their recovery settings, and get new archives once the cluster has a location.
    pub(super) fn forget_backups(&mut self) -> Result<()> {
        for job in self.state.jobs.clone().values() {
            // Ending one job may have ended another.
            if self.state.jobs.get(&job.id).is_some_and(Job::is_running) {
                self.cancel_job(job.id, job.created_ms)?;
            }
        }
        for archive in self.state.archives.clone().values() {
            self.discard_archive(archive.id);
        }
        for job in self.state.jobs.clone().values() {
            self.unset(Key::job(job.id));
        }
        Ok(())
    }

    /// Allocates `count` consecutive IDs, and returns the first.
    fn allocate_ids(&mut self, count: u64) -> u64 {
        let mut cluster = self.state.cluster.clone();
        let first = cluster.next_table;
        cluster.next_table += count;
        self.set(Record::Cluster(cluster));
        first
    }

    /// Changes the backup settings of a table, if the table exists.
    fn edit_table_backup(&mut self, id: u64, edit: impl FnOnce(&mut TableBackup)) {
        if let Some(mut table) = self.state.tables.get(&id).cloned() {
            let mut backup = table.backup.take().unwrap_or_default();
            edit(&mut backup);
            table.backup = (backup != TableBackup::default()).then_some(backup);
            self.set(Record::Table(table));
        }
    }

    fn note_error(&mut self, failure: &Failure) -> u64 {
        let error = shortened(&failure.message);
        if let Some(job) = self.state.jobs.get(&failure.id).filter(|j| j.is_running()) {
            self.set(Record::Job(Job {
                error,
                ..job.clone()
            }));
        } else if let Some(archive) = self.state.archives.get(&failure.id).filter(|a| a.is_open()) {
            self.set(Record::Archive(Archive {
                error,
                ..archive.clone()
            }));
        }
        failure.id
    }
}
