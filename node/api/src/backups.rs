//! Backups, restores, exports and imports, as the DynamoDB API sees them. Times are in ms since the
//! Unix epoch.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use prost::Message;

use crate::Error;
use crate::ids::TableId;
use crate::tables::{NewTable, Table};

/// The backups of a cluster. Methods without a deadline read this node's metadata.
#[async_trait]
pub trait Backups: Send + Sync + 'static {
    /// Returns whether the cluster has a location for new backups.
    fn has_location(&self) -> bool;

    /// Starts a backup. It contains every write that was acknowledged before the call, and none
    /// that begins after the call has returned.
    async fn create_backup(
        &self,
        table: &Table,
        name: &str,
        deadline: Instant,
    ) -> Result<Backup, BackupError>;

    /// Returns the account's backups, oldest first. A backup of several tables has one entry for
    /// each.
    fn backups(&self, account: &str) -> Vec<Backup>;

    /// Returns the entry of one table in a backup, and the table as it was then.
    fn backup(&self, account: &str, table: &str, id: &str) -> Option<(Backup, Table)>;

    /// Deletes a backup, and cancels it if it is running.
    async fn delete_backup(&self, id: &str, deadline: Instant) -> Result<(), BackupError>;

    /// Returns the state of a table's point-in-time recovery, or `None` if it is disabled.
    fn recovery(&self, table: TableId) -> Option<Recovery>;

    /// Enables point-in-time recovery for `days`, or disables it if that is 0.
    async fn set_recovery(
        &self,
        table: &Table,
        days: u32,
        deadline: Instant,
    ) -> Result<(), BackupError>;

    /// Starts to restore `table` into `target`, and returns the new table.
    async fn restore(
        &self,
        table: &Table,
        source: RestoreSource,
        target: NewTable,
        deadline: Instant,
    ) -> Result<Arc<Table>, BackupError>;

    /// Describes the restore that created a table, while the cluster still has its record.
    fn restore_summary(&self, table: TableId) -> Option<RestoreSummary>;

    /// Cancels the restore or the import that is creating a table, which deletes the table. Returns
    /// whether there was one.
    async fn cancel_load(&self, table: TableId, deadline: Instant) -> Result<bool, BackupError>;

    /// Starts an export.
    async fn export(
        &self,
        table: &Table,
        request: ExportRequest,
        deadline: Instant,
    ) -> Result<Transfer<ExportRequest>, BackupError>;

    /// Returns the account's exports, oldest first.
    fn exports(&self, account: &str) -> Vec<Transfer<ExportRequest>>;

    /// Starts an import into the new table `target`.
    async fn import(
        &self,
        target: NewTable,
        request: ImportRequest,
        deadline: Instant,
    ) -> Result<Transfer<ImportRequest>, BackupError>;

    /// Returns the account's imports, oldest first.
    fn imports(&self, account: &str) -> Vec<Transfer<ImportRequest>>;
}

/// The reason why a request was rejected. Messages are meant for the client.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Database(#[from] Error),
    #[error("the backup does not exist")]
    NotFound,
    /// The backup is not complete, or a restore is reading it.
    #[error("{0}")]
    InUse(String),
    /// The time is outside the recovery window, or in a gap.
    #[error("{0}")]
    InvalidTime(String),
    /// The cluster does not allow exports and imports in that place.
    #[error("{0}")]
    Denied(String),
    /// The bucket cannot be used at the moment. Nothing was started.
    #[error("{0}")]
    Bucket(String),
}

/// The state of a backup, an export or an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Running,
    Completed,
    Failed,
    Cancelled,
}

/// Who has created a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Creator {
    /// A client of the DynamoDB API.
    Client,
    /// The cluster's administrator. The backup may hold tables of other accounts.
    Administrator,
    /// The cluster itself, when a table with point-in-time recovery was deleted.
    Cluster,
}

/// One table in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub id: String,
    pub name: String,
    pub creator: Creator,
    pub status: Status,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    pub table_name: String,
    pub table_uuid: String,
    /// The size of the table's items, in bytes. 0 until it is known.
    pub bytes: u64,
}

/// The point-in-time recovery of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    pub days: u32,
    pub earliest_ms: u64,
    pub latest_ms: u64,
}

/// The state to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreSource {
    /// The backup with this id.
    Backup(String),
    Time(u64),
    Latest,
}

/// The origin of a restored table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSummary {
    pub source_table: String,
    pub source_backup: Option<String>,
    pub time_ms: u64,
    pub is_running: bool,
}

/// An export or an import.
#[derive(Clone, Debug, PartialEq)]
pub struct Transfer<Request> {
    pub id: String,
    pub request: Request,
    pub status: Status,
    pub table_name: String,
    pub table_uuid: String,
    /// The time as of which an export holds the table.
    pub time_ms: u64,
    pub started_ms: u64,
    pub ended_ms: Option<u64>,
    /// The number of items that were exported or imported, and their size in bytes.
    pub items: u64,
    pub bytes: u64,
    /// The number of records that an import has skipped.
    pub errors: u64,
    /// The code and the message of a failure.
    pub failure: Option<(String, String)>,
    /// The number of imported items that another one with the same key has replaced.
    pub replaced_items: u64,
}

/// A place in S3.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct S3Place {
    #[prost(string, tag = "1")]
    pub bucket: String,
    /// May be empty.
    #[prost(string, tag = "2")]
    pub prefix: String,
    /// The account that must own the bucket.
    #[prost(string, optional, tag = "3")]
    pub owner: Option<String>,
}

/// The parameters of an export, which are stored with its job.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExportRequest {
    #[prost(string, tag = "1")]
    pub table_arn: String,
    #[prost(string, optional, tag = "2")]
    pub client_token: Option<String>,
    #[prost(message, required, tag = "3")]
    pub place: S3Place,
    /// The time of a full export, or the end of an incremental one. `None` selects the present.
    #[prost(uint64, optional, tag = "4")]
    pub time_ms: Option<u64>,
    /// The start of an incremental export.
    #[prost(uint64, optional, tag = "5")]
    pub from_ms: Option<u64>,
    /// An incremental export includes the old images.
    #[prost(bool, tag = "6")]
    pub has_old_images: bool,
    /// `AES256` or `KMS`. `None` leaves the encryption of the files to the bucket's settings.
    #[prost(string, optional, tag = "7")]
    pub encryption: Option<String>,
    #[prost(string, optional, tag = "8")]
    pub kms_key: Option<String>,
}

/// The compression of imported objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ImportCompression {
    None = 0,
    Gzip = 1,
    Zstd = 2,
}

/// The options of a CSV import.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CsvOptions {
    /// One ASCII character.
    #[prost(string, tag = "1")]
    pub delimiter: String,
    /// The names of the columns. If empty, the first row of each object has them.
    #[prost(string, repeated, tag = "2")]
    pub header: Vec<String>,
}

/// The parameters of an import, which are stored with its job.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportRequest {
    #[prost(string, tag = "1")]
    pub client_token: String,
    #[prost(message, required, tag = "2")]
    pub place: S3Place,
    #[prost(enumeration = "ImportCompression", tag = "3")]
    pub compression: i32,
    /// `None` selects DynamoDB JSON.
    #[prost(message, optional, tag = "4")]
    pub csv: Option<CsvOptions>,
    /// `TableCreationParameters` as JSON. It is only reported.
    #[prost(string, tag = "5")]
    pub table_parameters: String,
}
