//! The errors of backups and restores.

use kv_core::api;
use kv_core::meta::wire::{MetaRejection, Outcome};

pub type Result<T> = std::result::Result<T, Error>;

/// Why a request or a step of a job has failed. A job retries unless the error
/// [is permanent](Error::is_permanent).
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The bucket is unreachable, full or misconfigured.
    #[error("{0}")]
    Bucket(String),
    /// An encryption key is missing or wrong. That says nothing about the objects, so it is retried
    /// until the administrator has corrected the keys.
    #[error("{0}")]
    Key(String),
    #[error(transparent)]
    Cluster(#[from] api::Error),
    /// The metadata group has rejected a command.
    #[error("{}", .0.message)]
    Rejected(Outcome),
    /// The cluster has changed during a step, for example by a split.
    #[error("{0}")]
    Changed(&'static str),
    #[error("object {0} is missing: put it back, or use another backup or time")]
    Missing(String),
    #[error("object {name} is corrupt ({detail}): put it back, or use another backup or time")]
    Corrupt { name: String, detail: String },
    #[error(
        "the cluster has no backup location: set spec.backup.location, and in an adopted copy also spec.storage.connectCopy"
    )]
    NoLocation,
    /// Holds the name of the table.
    #[error("table {0} does not exist")]
    TableNotFound(String),
    /// Holds the backup's ID.
    #[error("backup {0} does not exist")]
    BackupNotFound(String),
    /// Holds the backup's ID.
    #[error("backup {0} is not complete: wait for it, or use another backup")]
    BackupIncomplete(String),
    /// Holds the name of the table.
    #[error("table {0} has no recovery window: enable point-in-time recovery, or use a backup")]
    NoRecovery(String),
    /// The time is outside a table's recovery window, or in a gap.
    #[error("{0}")]
    InvalidTime(String),
    /// Any other permanent error. `code` names its kind, such as `ItemValidationError`.
    #[error("{message}")]
    Failed { code: &'static str, message: String },
}

impl Error {
    /// Whether a retry cannot help.
    pub fn is_permanent(&self) -> bool {
        match self {
            Error::Bucket(_) | Error::Cluster(_) | Error::Changed(_) | Error::NoLocation => false,
            Error::Key(_) => false,
            Error::Rejected(outcome) => outcome.rejection() == MetaRejection::Invalid,
            _ => true,
        }
    }

    /// Returns the kind of the error, for the record of a failed job.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Bucket(_) | Error::NoLocation => "BucketUnavailable",
            Error::Cluster(_) | Error::Changed(_) => "ClusterUnavailable",
            Error::Key(_) => "EncryptionKeyUnavailable",
            Error::Rejected(_) => "Rejected",
            Error::Missing(_) => "MissingObject",
            Error::Corrupt { .. } => "CorruptObject",
            Error::TableNotFound(_) => "TableNotFound",
            Error::BackupNotFound(_) | Error::BackupIncomplete(_) => "BackupNotFound",
            Error::NoRecovery(_) | Error::InvalidTime(_) => "InvalidRestoreTime",
            Error::Failed { code, .. } => code,
        }
    }

    /// Returns the error for a row that cannot be decoded. It does not reveal the item's key.
    pub(crate) fn corrupt_row(row: &[u8], error: &kv_model::encoding::Error) -> Error {
        let keyspace = row.first_chunk().map_or(0, |id| u64::from_be_bytes(*id));
        Error::Failed {
            code: "CorruptRow",
            message: format!(
                "a row of the table or index with ID {keyspace} cannot be decoded ({error}): run \
                 `kubectl ringkv verify`, or restore the table"
            ),
        }
    }

    pub(crate) fn corrupt(name: &str, detail: impl ToString) -> Error {
        Error::Corrupt {
            name: name.to_owned(),
            detail: detail.to_string(),
        }
    }
}
