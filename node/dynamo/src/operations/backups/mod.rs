//! The operations for backups, point-in-time recovery, exports and imports.
//!
//! - `on_demand`: creates, describes, lists and deletes backups.
//! - `recovery`: the point-in-time recovery of a table.
//! - `restore`: both kinds of restore.
//! - `export` and `import`, which share `transfers`.
//!
//! A cluster without a backup location validates every request as usual. It then rejects those that
//! would start something with [`Error::NoBackupLocation`].

pub mod export;
pub mod import;
pub mod on_demand;
pub mod recovery;
pub mod restore;
mod transfers;

use std::sync::Arc;

use kv_api::backups::{BackupError, Backups};
use kv_api::tables::{Table, TableStatus};
use serde::Deserialize;

pub use self::restore::{cancel_load, write_restore_summary};
use super::{OperationContext, OperationKind, read};
use crate::auth::digits_of;
use crate::error::Error;
use crate::input::{of_generated, table_name_of};

/// Validates a body against the service model, and deserializes it.
fn parse<'b, T: Deserialize<'b>>(
    context: &OperationContext<'_>,
    body: &'b [u8],
) -> Result<T, Error> {
    read(of_generated(context.operation.name())?, body)
}

/// Returns the backups of a cluster that has a location for them.
fn with_location(context: &OperationContext<'_>) -> Result<Arc<dyn Backups>, Error> {
    let backups = context.catalog().backups().filter(|all| all.has_location());
    // ContinuousBackupsUnavailableException would tell clients to retry, which Terraform does for
    // minutes.
    backups.ok_or(Error::NoBackupLocation(context.operation.name()))
}

fn table_not_found(name: &str) -> Error {
    let message = format!("Table not found: {}", table_name_of(name));
    Error::Named("TableNotFoundException", message)
}

/// Looks up a table. A missing table is a `TableNotFoundException`, as in the newer operations.
async fn find_table(context: &OperationContext<'_>, name: &str) -> Result<Arc<Table>, Error> {
    context.table(name).await.map_err(|error| match error {
        Error::ResourceNotFound(_) => table_not_found(name),
        other => other,
    })
}

/// Like [`find_table`], but a table that is being created counts as missing (ack-api-quirks,
/// DDB-BACKUP-001). So does one that is being deleted.
async fn find_active_table(
    context: &OperationContext<'_>,
    name: &str,
) -> Result<Arc<Table>, Error> {
    let table = find_table(context, name).await?;
    match table.status {
        TableStatus::Active | TableStatus::Updating => Ok(table),
        TableStatus::Creating | TableStatus::Deleting => Err(table_not_found(name)),
    }
}

/// Returns the ARN of a table that may no longer exist.
fn table_arn(region: &str, account: &str, name: &str) -> String {
    let account = digits_of(account);
    format!("arn:aws:dynamodb:{region}:{account}:table/{name}")
}

/// Converts seconds since 1970 to the nearest millisecond. A negative time becomes 0.
fn milliseconds(seconds: f64) -> u64 {
    (seconds * 1000.0).round() as u64
}

/// Returns the exception that the current operation has for an error.
fn convert_error(context: &OperationContext<'_>, error: BackupError) -> Error {
    use OperationKind::{
        ExportTableToPointInTime, ImportTable, RestoreTableFromBackup, RestoreTableToPointInTime,
    };
    let message = error.to_string();
    let name = match (error, context.operation) {
        (BackupError::Database(kv_api::Error::TableNotFound(name)), _) => {
            return table_not_found(&name);
        }
        (BackupError::Database(kv_api::Error::TableInUse(_)), operation) => match operation {
            RestoreTableFromBackup | RestoreTableToPointInTime => "TableAlreadyExistsException",
            ImportTable => "ResourceInUseException",
            _ => "TableInUseException",
        },
        (BackupError::Database(error), _) => return error.into(),
        (BackupError::NotFound, _) => "BackupNotFoundException",
        (BackupError::InUse(_), _) => "BackupInUseException",
        (BackupError::InvalidTime(_), ExportTableToPointInTime) => "InvalidExportTimeException",
        (BackupError::InvalidTime(_), _) => "InvalidRestoreTimeException",
        (BackupError::Denied(_), _) => return Error::AccessDenied(message),
        (BackupError::Bucket(_), _) => return Error::Unavailable(message),
    };
    Error::Named(name, message)
}
