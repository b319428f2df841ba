//! The results of the periodic verification of backups and recovery windows.
//!
//! Invariant: a time in a [`Hole`] is neither listed as restorable nor accepted for a restore.

use prost::Message;

use super::{Archive, ArchiveState, CloseArchive, Job, JobKind, JobState, shortened};
use crate::meta::MetaState;
use crate::meta::records::Record;
use crate::meta::scrub::Finding;
use crate::meta::state::{Edit, Result, reject};
use crate::meta::wire::MetaRejection;

/// The maximum number of holes of an archive. Beyond it, the oldest two become one.
const HOLES_MAX: usize = 64;
/// The error codes that mean that a bucket lacks what was stored in it.
const DAMAGE_CODES: [&str; 2] = ["MissingObject", "CorruptObject"];

/// Times that an archive cannot restore, because an object is missing or corrupt.
#[derive(Clone, PartialEq, Message)]
pub struct Hole {
    /// The first and the last time, as HLC timestamps. The last is `u64::MAX` if no later scan
    /// ends the hole.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    #[prost(uint64, tag = "2")]
    pub last: u64,
    #[prost(string, tag = "3")]
    pub error: String,
}

/// Records the verification of the times `first..=last` of an archive.
#[derive(Clone, PartialEq, Message)]
pub struct ArchiveVerified {
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    #[prost(uint64, tag = "2")]
    pub first: u64,
    /// `u64::MAX` for the times of the newest scan.
    #[prost(uint64, tag = "3")]
    pub last: u64,
    /// It replaces the known holes within those times.
    #[prost(message, optional, tag = "4")]
    pub hole: Option<Hole>,
    /// The verification was the next step of the periodic one.
    #[prost(bool, tag = "5")]
    pub is_periodic: bool,
}

/// Asks for the verification of a time of an archive, because a reader has failed there.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SuspectArchive {
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    #[prost(uint64, tag = "2")]
    pub time: u64,
}

/// Returns the parts of the times `first..=last` that are in none of the sorted `holes`.
pub fn without_holes(mut first: u64, last: u64, holes: &[Hole]) -> Vec<(u64, u64)> {
    let mut periods = Vec::new();
    for hole in holes {
        if first < hole.first && first <= last {
            periods.push((first, last.min(hole.first - 1)));
        }
        match hole.last.checked_add(1) {
            Some(next) => first = first.max(next),
            None => return periods,
        }
    }
    periods.extend((first <= last).then_some((first, last)));
    periods
}

impl Hole {
    pub fn contains(&self, time: u64) -> bool {
        (self.first..=self.last).contains(&time)
    }
}

impl Archive {
    /// Returns the holes that have not expired.
    pub fn current_holes(&self) -> impl Iterator<Item = &Hole> {
        let holes = self.holes.iter();
        holes.filter(|hole| (1..=hole.last).contains(&self.begins))
    }
}

impl Job {
    /// Whether the job is a completed backup.
    pub fn is_stored_backup(&self) -> bool {
        (self.kind(), self.state()) == (JobKind::Backup, JobState::Completed)
    }

    pub(super) fn has_found_damage(&self) -> bool {
        DAMAGE_CODES.contains(&self.error_code.as_str())
    }
}

impl MetaState {
    /// Describes each backup and each recovery window that cannot be restored completely.
    pub fn backup_damage(&self) -> impl Iterator<Item = String> {
        let jobs = self.jobs.values();
        let backups = jobs.filter(|job| job.is_stored_backup() && !job.error.is_empty());
        let windows = self.archives.values().filter_map(|archive| {
            let error = &archive.current_holes().next()?.error;
            let live = self.tables.get(&archive.table);
            let name = &archive.definition.as_ref().or(live)?.name;
            Some(format!("the recovery window of table {name}: {error}"))
        });
        let backups = backups.map(|job| format!("backup {}: {}", job.uid, job.error));
        backups.chain(windows)
    }
}

impl Edit<'_> {
    pub(super) fn archive_verified(&mut self, done: &ArchiveVerified, at_ms: u64) -> Result<u64> {
        let archive = self.state.archives.get(&done.archive);
        // Retention may have deleted the objects of the first times in the meantime.
        let is_current = |archive: &&Archive| {
            archive.begins > 0 && (done.hole.is_none() || archive.begins <= done.first)
        };
        let Some(mut archive) = archive.filter(is_current).cloned() else {
            return reject(MetaRejection::Stale, "the times have expired");
        };
        archive.holes = replace_holes(&archive, done);
        if (done.first..=done.last).contains(&archive.suspect.max(archive.begins)) {
            archive.suspect = 0;
        }
        if done.is_periodic {
            archive.verified_to = done.last.wrapping_add(1);
            if archive.verified_to == 0 {
                archive.verified_ms = at_ms;
            }
        }
        let holes = archive.holes.clone();
        self.set(Record::Archive(archive));
        self.mark_deleted_table_backups(done.archive, &holes);
        // No later time can be restored either, so recovery begins anew.
        if let Some(hole) = done.hole.as_ref().filter(|hole| hole.last == u64::MAX) {
            let close = CloseArchive {
                archive: done.archive,
                state: ArchiveState::Interrupted as i32,
                message: hole.error.clone(),
            };
            self.close_archive(&close, at_ms)?;
            self.mark_deleted_table_backups(done.archive, &holes);
        }
        Ok(done.archive)
    }

    /// The backup of a deleted table is the last time of its archive.
    fn mark_deleted_table_backups(&mut self, archive: u64, holes: &[Hole]) {
        let reads_it = |job: &&Job| {
            job.expires_ms > 0 && job.tables.iter().any(|table| table.archive == archive)
        };
        for job in self.state.jobs.clone().values().filter(reads_it) {
            let hole = holes.iter().find(|hole| hole.contains(job.time));
            let error = hole.map(|hole| hole.error.clone()).unwrap_or_default();
            if error != job.error {
                self.set(Record::Job(Job {
                    error,
                    ..job.clone()
                }));
            }
        }
    }

    pub(super) fn suspect_archive(&mut self, suspect: SuspectArchive) -> u64 {
        self.edit_archive(suspect.archive, |archive| archive.suspect = suspect.time);
        suspect.archive
    }

    /// Records the result of a backup's verification. An empty `error` means that it has passed.
    pub(super) fn backup_verified(&mut self, id: u64, code: &str, error: &str, at_ms: u64) -> u64 {
        if let Some(backup) = self
            .state
            .jobs
            .get(&id)
            .filter(|job| job.is_stored_backup())
        {
            self.set(Record::Job(Job {
                error: shortened(error),
                error_code: shortened(code),
                verified_ms: at_ms,
                ..backup.clone()
            }));
        }
        id
    }

    /// Applies what a job that has just completed or failed has learned about its source.
    pub(super) fn learn_from(&mut self, job: &Job, at_ms: u64) {
        let backup = self.state.job_named(JobKind::Backup, &job.source_uid);
        // The backups of other clusters may have the same IDs, and a mirror has other objects.
        let is_source = |backup: &&Job| backup.time == job.time && backup.location == job.location;
        if let Some(id) = backup.filter(is_source).map(|backup| backup.id)
            && (job.kind() == JobKind::Verify || job.has_found_damage())
        {
            self.backup_verified(id, &job.error_code, &job.error, at_ms);
        }
        for table in &job.tables {
            if job.has_found_damage() {
                // All times are verified, because the job has read objects of several of them.
                self.edit_archive(table.archive, |archive| {
                    (archive.suspect, archive.verified_ms) = (job.time, 1);
                });
            }
            if job.kind() == JobKind::VerifyIndexes && job.error.is_empty() {
                let index = table
                    .definition
                    .indexes
                    .first()
                    .cloned()
                    .unwrap_or_default();
                let finding = Finding {
                    table: table.definition.id,
                    index: index.id,
                    detail: format!(
                        "index {} differs from table {} (wrong entries: {})",
                        index.name, table.definition.name, table.totals.errors
                    ),
                    ..Finding::default()
                };
                self.set_finding(finding, table.totals.errors > 0);
            }
        }
    }
}

/// Returns the holes of an archive after a verification.
fn replace_holes(archive: &Archive, done: &ArchiveVerified) -> Vec<Hole> {
    let verified = [Hole {
        first: done.first,
        last: done.last,
        error: String::new(),
    }];
    let mut holes: Vec<Hole> = Vec::new();
    for hole in archive.current_holes() {
        let first = hole.first.max(archive.begins);
        let rest = without_holes(first, hole.last, &verified).into_iter();
        holes.extend(rest.map(|(first, last)| Hole {
            first,
            last,
            error: hole.error.clone(),
        }));
    }
    holes.extend(done.hole.iter().map(|hole| Hole {
        error: shortened(&hole.error),
        ..*hole
    }));
    holes.sort_by_key(|hole| hole.first);
    while holes.len() > HOLES_MAX {
        holes[0].last = holes.remove(1).last;
    }
    holes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hole(first: u64, last: u64) -> Hole {
        let error = String::new();
        Hole { first, last, error }
    }

    #[test]
    fn periods_exclude_the_holes() {
        let holes = [hole(1, 12), hole(20, 29), hole(50, u64::MAX)];
        assert_eq!(without_holes(10, 60, &holes), [(13, 19), (30, 49)]);
        assert_eq!(without_holes(10, 15, &holes), [(13, 15)]);
        assert_eq!(without_holes(20, 25, &holes), []);
        assert_eq!(without_holes(5, 5, &[]), [(5, 5)]);
    }

    #[test]
    fn a_verification_replaces_only_the_holes_of_its_times() {
        let archive = Archive {
            begins: 10,
            holes: vec![hole(1, 5), hole(15, u64::MAX)],
            ..Archive::default()
        };
        let done = ArchiveVerified {
            first: 20,
            last: 39,
            hole: Some(hole(30, 39)),
            ..ArchiveVerified::default()
        };
        let expected = [hole(15, 19), hole(30, 39), hole(40, u64::MAX)];
        assert_eq!(replace_holes(&archive, &done), expected);
    }
}
