//! The metadata commands of backups. The records that they change are described in
//! [`records`](super::records).

use prost::Message;

use super::records::{ArchiveState, Job, JobTable, Phase, Task, TaskProgress};
use super::timeline::Claim;
use super::verification::{ArchiveVerified, SuspectArchive};
use crate::meta::wire::{Change, CreateTable, TableName};

/// A command with the time of its request.
#[derive(Clone, PartialEq, Message)]
pub struct BackupChange {
    /// The requester's cluster time, in ms since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    #[prost(
        oneof = "BackupCommand",
        tags = "10, 11, 12, 13, 20, 21, 22, 23, 24, 30, 31, 32, 33, 34, 35, 36, 40, 41, 42, 50, 51, 52"
    )]
    pub command: Option<BackupCommand>,
}

/// A command. Users request the first four, and the cluster's own workers all others.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum BackupCommand {
    /// Starts a job. The outcome's value is its ID.
    #[prost(message, tag = "10")]
    Start(StartJob),
    /// Cancels the job with this ID if it is running, and deletes the tables that it has created.
    #[prost(uint64, tag = "11")]
    Cancel(u64),
    /// Cancels a job, and deletes its record and its backup. Rejected with `InUse` while another
    /// job reads that backup.
    #[prost(uint64, tag = "12")]
    Delete(u64),
    #[prost(message, tag = "13")]
    SetRecovery(SetRecovery),
    #[prost(message, tag = "20")]
    Advance(AdvanceJob),
    #[prost(message, tag = "21")]
    Report(ReportTask),
    /// Fails a job permanently, and deletes the tables that it has created.
    #[prost(message, tag = "22")]
    Fail(Failure),
    /// Records the error that a job or an archive is retrying.
    #[prost(message, tag = "23")]
    Note(Failure),
    /// The obsolete objects of the job with this ID are gone.
    #[prost(uint64, tag = "24")]
    Purged(u64),
    /// Opens an archive for a table that has point-in-time recovery, but no open archive.
    #[prost(message, tag = "30")]
    OpenArchive(OpenArchive),
    #[prost(message, tag = "31")]
    Checkpointed(Checkpointed),
    #[prost(message, tag = "32")]
    EndArchive(EndArchive),
    #[prost(message, tag = "33")]
    CloseArchive(CloseArchive),
    /// The objects of the closed archive with this ID are gone.
    #[prost(uint64, tag = "34")]
    RemoveArchive(u64),
    #[prost(message, tag = "35")]
    ExpireArchive(ExpireArchive),
    #[prost(message, tag = "36")]
    ContinueArchive(ContinueArchive),
    #[prost(message, tag = "40")]
    NextClaim(NextClaim),
    /// A process that started at this time, in ms, takes over the latest claim.
    #[prost(uint64, tag = "41")]
    Resume(u64),
    #[prost(message, tag = "42")]
    Fork(ForkTimeline),
    #[prost(message, tag = "50")]
    ArchiveVerified(ArchiveVerified),
    #[prost(message, tag = "51")]
    SuspectArchive(SuspectArchive),
    /// Records the verification of a backup. The message is empty if it has passed.
    #[prost(message, tag = "52")]
    BackupVerified(Failure),
}

impl BackupCommand {
    /// Returns the metadata change that executes the command at `at_ms`.
    pub fn at(self, at_ms: u64) -> Change {
        Change::Backup(BackupChange {
            at_ms,
            command: Some(self),
        })
    }
}

/// Starts a job, and creates the tables that it loads.
#[derive(Clone, PartialEq, Message)]
pub struct StartJob {
    #[prost(message, required, tag = "1")]
    pub job: Job,
    /// For a restore, a clone or an import: one new table for each of the job's tables.
    #[prost(message, repeated, tag = "2")]
    pub targets: Vec<CreateTable>,
}

/// Enables, changes or disables point-in-time recovery. The outcome's value is the table's ID.
#[derive(Clone, PartialEq, Message)]
pub struct SetRecovery {
    #[prost(message, required, tag = "1")]
    pub table: TableName,
    /// The length of the window, from 1 to 35 days. 0 disables recovery.
    #[prost(uint32, tag = "2")]
    pub days: u32,
    #[prost(string, tag = "3")]
    pub location: String,
}

/// Moves a running job to a later phase. It has no effect unless the job is in the phase `from`.
#[derive(Clone, PartialEq, Message)]
pub struct AdvanceJob {
    #[prost(uint64, tag = "1")]
    pub job: u64,
    #[prost(enumeration = "Phase", tag = "2")]
    pub from: i32,
    #[prost(enumeration = "Phase", tag = "3")]
    pub to: i32,
    /// With `scan_end` and `tables`, the new values of the job's fields.
    #[prost(uint64, tag = "4")]
    pub time: u64,
    #[prost(uint64, tag = "5")]
    pub scan_end: u64,
    #[prost(message, repeated, tag = "6")]
    pub tables: Vec<JobTable>,
    /// The tasks of the new phase. The phase `Archiving` keeps those of the scan instead.
    #[prost(message, repeated, tag = "7")]
    pub tasks: Vec<Task>,
    /// With `replaced_items`, the new values of the job's fields.
    #[prost(string, tag = "8")]
    pub first_invalid: String,
    #[prost(uint64, tag = "9")]
    pub replaced_items: u64,
}

/// Records the progress of a task. Rejected with `Stale` unless `reports` is the task's count.
#[derive(Clone, PartialEq, Message)]
pub struct ReportTask {
    #[prost(uint64, tag = "1")]
    pub task: u64,
    #[prost(uint64, tag = "2")]
    pub reports: u64,
    #[prost(message, required, tag = "3")]
    pub progress: TaskProgress,
}

/// An error of a job or an archive.
#[derive(Clone, PartialEq, Message)]
pub struct Failure {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub code: String,
    #[prost(string, tag = "3")]
    pub message: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct OpenArchive {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(string, tag = "2")]
    pub location: String,
}

/// Records a checkpoint that is in the bucket. The fields are those of the archive.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Checkpointed {
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    #[prost(uint64, tag = "2")]
    pub resolved: u64,
    #[prost(uint64, tag = "3")]
    pub log_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub table_bytes: u64,
}

/// Records that a deleted table has no change after the HLC timestamp `ends`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct EndArchive {
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    #[prost(uint64, tag = "2")]
    pub ends: u64,
}

/// Closes an open archive, so that the partitions no longer retain their logs for it.
#[derive(Clone, PartialEq, Message)]
pub struct CloseArchive {
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    #[prost(enumeration = "ArchiveState", tag = "2")]
    pub state: i32,
    #[prost(string, tag = "3")]
    pub message: String,
}

/// Gives up the earliest times of an archive, before their objects are deleted. Rejected with
/// `Stale` while a job reads the archive.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ExpireArchive {
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    /// The new first restorable time. 0 gives up all times of a closed archive.
    #[prost(uint64, tag = "2")]
    pub begins: u64,
}

/// Records the latest checkpoint that another history has added to an inherited archive.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ContinueArchive {
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    #[prost(uint64, tag = "2")]
    pub resolved: u64,
}

/// Records a claim before it is stored. Rejected with `Stale` unless the timeline and its latest
/// claim in the location are the given ones.
#[derive(Clone, PartialEq, Message)]
pub struct NextClaim {
    #[prost(fixed32, tag = "1")]
    pub timeline: u32,
    #[prost(message, required, tag = "2")]
    pub latest: Claim,
    /// The token of the new claim.
    #[prost(fixed64, tag = "3")]
    pub token: u64,
}

/// Starts a new timeline, because another history has reached the latest claim. Rejected like
/// [`NextClaim`], because the claim that the requester has found may then be the cluster's own.
#[derive(Clone, PartialEq, Message)]
pub struct ForkTimeline {
    #[prost(fixed32, tag = "1")]
    pub timeline: u32,
    #[prost(message, required, tag = "2")]
    pub latest: Claim,
    #[prost(fixed32, tag = "3")]
    pub new_id: u32,
}
