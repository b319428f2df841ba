//! The metadata records of backups: archives, jobs and their tasks.
//!
//! Times without a unit in their name are HLC timestamps. Times in ms count from the Unix epoch. A
//! *location* is a string by which the runtime identifies a bucket and a prefix in it.

use bytes::Bytes;
use prost::Message;

use super::Hole;
use crate::meta::records::{Table, TableState};

/// The longest recovery window, in days.
pub const RECOVERY_DAYS_MAX: u32 = 35;
/// The length of a day, in ms.
pub const DAY_MS: u64 = 24 * 3600 * 1000;

/// The part of a table's record that concerns backups.
#[derive(Clone, PartialEq, Message)]
pub struct TableBackup {
    /// The open archives. Each is a consumer of the change log.
    #[prost(message, repeated, tag = "1")]
    pub archives: Vec<TableArchive>,
    /// The length of the recovery window in days, or 0 if point-in-time recovery is disabled.
    #[prost(uint32, tag = "2")]
    pub recovery_days: u32,
    /// When point-in-time recovery was last enabled.
    #[prost(uint64, tag = "3")]
    pub recovery_enabled_ms: u64,
    /// A job is loading the table, which accepts no writes until then.
    #[prost(bool, tag = "4")]
    pub loading: bool,
    /// The restore or import that created the table, or 0. Its record may have been removed.
    #[prost(uint64, tag = "5")]
    pub created_by: u64,
}

/// An open archive, as the partitions of its table see it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TableArchive {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The first scan is not complete. Old images undo the writes that it may have seen.
    #[prost(bool, tag = "2")]
    pub needs_old_images: bool,
}

/// Whether an archive still receives changes, or why it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ArchiveState {
    Open = 0,
    /// Point-in-time recovery was disabled.
    Disabled = 1,
    TableDeleted = 2,
    /// The archive was abandoned, which leaves a gap until the next one begins.
    Interrupted = 3,
}

/// An unbroken copy of a table's change log in a bucket, with the scans that it continues.
#[derive(Clone, PartialEq, Message)]
pub struct Archive {
    /// Also the ID of the change log consumer. It is allocated from the table IDs.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub table: u64,
    /// The backup or clone that owns the archive, or 0 if it serves point-in-time recovery.
    #[prost(uint64, tag = "3")]
    pub job: u64,
    #[prost(string, tag = "4")]
    pub location: String,
    /// The common prefix of the archive's objects, without a final slash.
    #[prost(string, tag = "5")]
    pub directory: String,
    #[prost(enumeration = "ArchiveState", tag = "6")]
    pub state: i32,
    /// The first restorable time, or 0 if there is none.
    #[prost(uint64, tag = "7")]
    pub begins: u64,
    /// The resolved timestamp of the latest checkpoint in the bucket.
    #[prost(uint64, tag = "8")]
    pub resolved: u64,
    /// A time up to which the log is needed now, without waiting for the interval.
    #[prost(uint64, tag = "9")]
    pub wanted: u64,
    /// The time after which the deleted table has no changes, or 0 until that is known.
    #[prost(uint64, tag = "10")]
    pub ends: u64,
    #[prost(uint32, tag = "11")]
    pub days: u32,
    /// The number of verified scans.
    #[prost(uint64, tag = "12")]
    pub scans: u64,
    /// When the latest of them was completed.
    #[prost(uint64, tag = "13")]
    pub scanned_ms: u64,
    /// The sum of the partitions' archived log offsets, in bytes.
    #[prost(uint64, tag = "14")]
    pub log_bytes: u64,
    /// The value of `log_bytes` when the latest scan began.
    #[prost(uint64, tag = "15")]
    pub log_bytes_at_scan: u64,
    /// The size of the table's items at the latest checkpoint, in bytes.
    #[prost(uint64, tag = "16")]
    pub table_bytes: u64,
    /// Why the archive makes no progress or was interrupted. Empty otherwise.
    #[prost(string, tag = "17")]
    pub error: String,
    #[prost(uint64, tag = "18")]
    pub opened_ms: u64,
    #[prost(uint64, tag = "19")]
    pub closed_ms: u64,
    /// The last definition of the table. It is set when the table is deleted.
    #[prost(message, optional, tag = "20")]
    pub definition: Option<Table>,
    /// The time up to which the history that a rollback has discarded continued the archive, or 0.
    #[prost(uint64, tag = "21")]
    pub continued: u64,
    /// The times that cannot be restored, in order.
    #[prost(message, repeated, tag = "22")]
    pub holes: Vec<Hole>,
    /// When all times were last verified, or 0 if they have not been since the archive was opened.
    #[prost(uint64, tag = "23")]
    pub verified_ms: u64,
    /// The time at which the running verification continues, or 0 if none is running.
    #[prost(uint64, tag = "24")]
    pub verified_to: u64,
    /// A time at which a reader has met a missing or corrupt object, until it is verified, or 0.
    #[prost(uint64, tag = "25")]
    pub suspect: u64,
}

/// The kind of a long operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum JobKind {
    /// An on-demand backup. Its record remains for as long as the backup exists.
    Backup = 0,
    Restore = 1,
    /// A temporary backup and its restore.
    Clone = 2,
    Export = 3,
    Import = 4,
    /// Reads an existing backup again.
    Verify = 5,
    /// A scan for point-in-time recovery. The cluster starts it, and removes it when it ends.
    Scan = 6,
    /// Compares indexes with their tables. Each of the job's tables has one index.
    VerifyIndexes = 7,
}

/// The outcome of a job so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum JobState {
    Running = 0,
    Completed = 1,
    Failed = 2,
    Cancelled = 3,
    /// The job was deleted. Its record remains until its objects are gone.
    Deleted = 4,
}

/// The step that a job has reached. A job never returns to an earlier phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Phase {
    /// A backup chooses its time. Other jobs find their source.
    Starting = 0,
    Scanning = 1,
    /// The changes that were made during the scan are being uploaded.
    Archiving = 2,
    Verifying = 3,
    Exporting = 4,
    Loading = 5,
    /// The global indexes of the new tables are being built.
    Indexing = 6,
    Done = 7,
}

/// A backup, restore or other long operation.
#[derive(Clone, PartialEq, Message)]
pub struct Job {
    /// Assigned by the metadata group, from the table IDs.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The ID that users see, chosen by the requester: 1 to 255 letters, digits, `.`, `_` or `-`.
    /// Starting a job with the kind and the `uid` of an existing one returns that job.
    #[prost(string, tag = "2")]
    pub uid: String,
    #[prost(enumeration = "JobKind", tag = "3")]
    pub kind: i32,
    /// A name for users. It need not be unique.
    #[prost(string, tag = "4")]
    pub name: String,
    #[prost(enumeration = "JobState", tag = "5")]
    pub state: i32,
    #[prost(enumeration = "Phase", tag = "6")]
    pub phase: i32,
    /// The location of the archives that the job writes or reads. Empty for an import.
    #[prost(string, tag = "7")]
    pub location: String,
    #[prost(message, repeated, tag = "8")]
    pub tables: Vec<JobTable>,
    /// The time whose state the job saves or reads. A backup has 0 while it is `Starting`.
    #[prost(uint64, tag = "9")]
    pub time: u64,
    /// For an incremental export, the start of the period. Otherwise 0.
    #[prost(uint64, tag = "10")]
    pub earlier_time: u64,
    /// No change that the scan has seen is later than this.
    #[prost(uint64, tag = "11")]
    pub scan_end: u64,
    /// The backup that the job reads, or an empty string.
    #[prost(string, tag = "12")]
    pub source_uid: String,
    /// Data of the requester, such as the parameters of an export. The cluster only stores it.
    #[prost(bytes = "bytes", tag = "13")]
    pub parameters: Bytes,
    #[prost(uint64, tag = "14")]
    pub created_ms: u64,
    #[prost(uint64, tag = "15")]
    pub phase_began_ms: u64,
    #[prost(uint64, tag = "16")]
    pub ended_ms: u64,
    /// When the backup of a deleted table expires. 0 for all other jobs.
    #[prost(uint64, tag = "17")]
    pub expires_ms: u64,
    /// Why the job has failed. While it runs, this is the error that it is retrying. In a completed
    /// backup, it is why the latest verification has failed.
    #[prost(string, tag = "18")]
    pub error: String,
    /// The kind of the failure, such as `MissingObject`.
    #[prost(string, tag = "19")]
    pub error_code: String,
    /// The tasks of the current phase have the IDs `first_task..first_task + tasks`.
    #[prost(uint64, tag = "20")]
    pub first_task: u64,
    #[prost(uint64, tag = "21")]
    pub tasks: u64,
    /// Since when the objects under `directory` are no longer needed, or 0.
    #[prost(uint64, tag = "22")]
    pub obsolete_ms: u64,
    /// The common prefix of the objects that a backup or a clone writes. Empty for other jobs.
    #[prost(string, tag = "23")]
    pub directory: String,
    /// A client of the DynamoDB API has requested the job, and not an administrator.
    #[prost(bool, tag = "24")]
    pub from_client: bool,
    /// For a backup or a restore of all tables: up to 100 known tables that it leaves out, as
    /// `account/name`, and then the number of the others.
    #[prost(string, repeated, tag = "25")]
    pub skipped: Vec<String>,
    /// When a completed backup was last read again, or 0 if it has not been.
    #[prost(uint64, tag = "26")]
    pub verified_ms: u64,
    /// For an import that has loaded its items: the object, the line and the error of its first
    /// invalid record, or an empty string.
    #[prost(string, tag = "27")]
    pub first_invalid: String,
    /// For such an import: the number of items that a later one with the same key has replaced.
    #[prost(uint64, tag = "28")]
    pub replaced_items: u64,
}

/// One table of a job.
#[derive(Clone, PartialEq, Message)]
pub struct JobTable {
    /// The source table. For an import, only the account and the name of the new table are set.
    #[prost(message, required, tag = "1")]
    pub definition: Table,
    /// The archive of this cluster that the job writes or reads, or 0.
    #[prost(uint64, tag = "2")]
    pub archive: u64,
    /// The directory of the archive.
    #[prost(string, tag = "3")]
    pub directory: String,
    /// The objects that hold the state at [`Job::time`], once they are known.
    #[prost(message, optional, tag = "4")]
    pub source: Option<Source>,
    /// The same for [`Job::earlier_time`].
    #[prost(message, optional, tag = "5")]
    pub earlier_source: Option<Source>,
    /// The ID of the table that the job creates, or 0.
    #[prost(uint64, tag = "6")]
    pub target: u64,
    #[prost(string, tag = "7")]
    pub target_name: String,
    /// Enables point-in-time recovery for the new table with this many days, unless it is 0.
    #[prost(uint32, tag = "8")]
    pub recovery_days: u32,
    /// The partitions and their log offsets before the scan. Empty once the scan is stored.
    #[prost(message, repeated, tag = "9")]
    pub partitions: Vec<PartitionOffset>,
    /// The sums over the table's tasks in the last completed phase.
    #[prost(message, required, tag = "10")]
    pub totals: Totals,
}

/// The scan and the checkpoint from which the state of a table at some time is read.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Source {
    /// The ID of the job that made the scan.
    #[prost(uint64, tag = "1")]
    pub scan: u64,
    /// The resolved timestamp of the checkpoint.
    #[prost(uint64, tag = "2")]
    pub checkpoint: u64,
}

/// A partition and the offset up to which its change log is archived.
#[derive(Clone, PartialEq, Message)]
pub struct PartitionOffset {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The first row key, without the table ID.
    #[prost(bytes = "bytes", tag = "2")]
    pub start: Bytes,
    /// The first row key of the next partition, without the table ID. Empty for the last one.
    #[prost(bytes = "bytes", tag = "3")]
    pub end: Bytes,
    #[prost(uint64, tag = "4")]
    pub offset: u64,
    /// The digest of the segment that ends at the offset, or 0 if there is none.
    #[prost(fixed64, tag = "5")]
    pub digest: u64,
}

/// The amount of work that was done.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Totals {
    #[prost(uint64, tag = "1")]
    pub items: u64,
    /// The size of the items, in bytes.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The number of items that an import has skipped, or of wrong entries in an index.
    #[prost(uint64, tag = "3")]
    pub errors: u64,
}

/// A part of a job's current phase that one node executes.
#[derive(Clone, PartialEq, Message)]
pub struct Task {
    /// Assigned by the metadata group, from the table IDs.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub job: u64,
    /// The index in [`Job::tables`].
    #[prost(uint32, tag = "3")]
    pub table: u32,
    /// The first row key, without the table ID. An import stores the name of an object here.
    #[prost(bytes = "bytes", tag = "4")]
    pub start: Bytes,
    /// The exclusive end of the range. Empty for the end of the table.
    #[prost(bytes = "bytes", tag = "5")]
    pub end: Bytes,
    /// The number of accepted progress reports. A report must name it, so that the work of two
    /// nodes that run the same task is not counted twice.
    #[prost(uint64, tag = "6")]
    pub reports: u64,
    #[prost(message, required, tag = "7")]
    pub progress: TaskProgress,
    /// The global index whose entries the task compares with their items, or 0.
    #[prost(uint64, tag = "8")]
    pub keyspace: u64,
}

/// How far a task has come.
#[derive(Clone, PartialEq, Message)]
pub struct TaskProgress {
    /// Where the work resumes, in a form that depends on the phase. Empty at the start.
    #[prost(bytes = "bytes", tag = "1")]
    pub cursor: Bytes,
    /// What the task has produced, such as the name of an object that lists its files.
    #[prost(bytes = "bytes", tag = "2")]
    pub output: Bytes,
    #[prost(message, required, tag = "3")]
    pub totals: Totals,
    /// The estimated part of the work that is done, in parts per million.
    #[prost(uint32, tag = "4")]
    pub done_ppm: u32,
    #[prost(bool, tag = "5")]
    pub is_done: bool,
}

impl Table {
    /// Returns the open archives.
    pub fn archives(&self) -> &[TableArchive] {
        self.backup.as_ref().map_or(&[], |backup| &backup.archives)
    }

    /// Returns the length of the recovery window in days, or 0 if recovery is disabled.
    pub fn recovery_days(&self) -> u32 {
        self.backup.as_ref().map_or(0, |b| b.recovery_days)
    }

    /// Whether a restore or an import is loading the table.
    pub fn is_loading(&self) -> bool {
        self.backup.as_ref().is_some_and(|backup| backup.loading)
    }

    /// Whether such a job is loading the table or building its indexes.
    pub fn is_being_restored(&self) -> bool {
        let is_created_by_job = self.backup.as_ref().is_some_and(|b| b.created_by > 0);
        is_created_by_job && self.state() == TableState::Creating
    }
}

impl Archive {
    pub fn is_open(&self) -> bool {
        self.state() == ArchiveState::Open
    }

    /// Whether the archive serves point-in-time recovery.
    pub fn is_continuous(&self) -> bool {
        self.job == 0
    }

    /// Returns the last restorable time of the cluster's own history.
    pub fn latest(&self) -> u64 {
        self.resolved.max(self.begins)
    }

    /// Returns the last time that a restore can name. After a rollback, the times after
    /// [`Archive::latest`] hold writes that the table no longer has.
    pub fn reach(&self) -> u64 {
        self.latest().max(self.continued)
    }

    /// Returns how long a time stays restorable, in ms.
    pub fn retention_ms(&self) -> u64 {
        u64::from(self.days) * DAY_MS
    }
}

impl Job {
    pub fn is_running(&self) -> bool {
        self.state() == JobState::Running
    }

    /// Whether the job is an export or an import.
    pub fn is_transfer(&self) -> bool {
        matches!(self.kind(), JobKind::Export | JobKind::Import)
    }

    /// Whether the job begins with a scan of live tables.
    pub fn scans(&self) -> bool {
        matches!(
            self.kind(),
            JobKind::Backup | JobKind::Clone | JobKind::Scan
        )
    }

    /// Returns the directory in the backup location to which the job writes, if there is one.
    pub fn written_directory(&self) -> Option<&str> {
        match self.kind() {
            JobKind::Scan => Some(&self.tables.first()?.directory),
            _ => self.scans().then_some(&self.directory),
        }
    }
}

impl std::iter::Sum for Totals {
    fn sum<I: Iterator<Item = Totals>>(all: I) -> Totals {
        all.fold(Totals::default(), |sum, one| Totals {
            items: sum.items.saturating_add(one.items),
            bytes: sum.bytes.saturating_add(one.bytes),
            errors: sum.errors.saturating_add(one.errors),
        })
    }
}
