//! `DescribeContinuousBackups`, `UpdateContinuousBackups` and `RestoreTableToPointInTime`.
//!
//! Point-in-time recovery is always disabled. The error messages are from a catalogue of DynamoDB's
//! messages of October 2026.

use std::sync::Arc;

use kv_api::tables::Table;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::arns::Arn;
use super::describe_table::Request;
use super::{Context, Operation, read};
use crate::error::Error;
use crate::input::{Bool, TABLE_NAME_ONLY, Text, table_name_of};
use crate::output;

/// `DescribeContinuousBackups`
pub async fn continuous_backups(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&TABLE_NAME_ONLY, body)?;
    find_table(context, &request.table_name).await?;
    describe_disabled(out);
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Update<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    point_in_time_recovery_specification: Recovery,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Recovery {
    point_in_time_recovery_enabled: Bool,
    recovery_period_in_days: Option<IgnoredAny>,
}

/// `UpdateContinuousBackups`, with a body that has been validated. Only disabling succeeds.
pub async fn update(context: &Context<'_>, body: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    let request: Update<'_> =
        serde_json::from_slice(body).map_err(|_| Error::Serialization(None))?;
    let recovery = &request.point_in_time_recovery_specification;
    let enables = recovery.point_in_time_recovery_enabled.0;
    if !enables && recovery.recovery_period_in_days.is_some() {
        return Err(Error::validation(
            "Invalid Request: Cannot specify RecoveryPeriodInDays when disabling point-in-time recovery.",
        ));
    }
    find_table(context, &request.table_name).await?;
    if enables {
        // ContinuousBackupsUnavailableException would tell clients to retry, which Terraform does
        // for minutes.
        return Err(Error::Unsupported(
            Operation::UpdateContinuousBackups.name(),
        ));
    }
    describe_disabled(out);
    Ok(())
}

/// Writes the description of a table without point-in-time recovery. DynamoDB reports
/// `ContinuousBackupsStatus` as `ENABLED` for every table, so that status promises nothing.
fn describe_disabled(out: &mut Vec<u8>) {
    output::object(out, |o| {
        o.object("ContinuousBackupsDescription", |o| {
            o.string("ContinuousBackupsStatus", "ENABLED");
            o.object("PointInTimeRecoveryDescription", |o| {
                o.string("PointInTimeRecoveryStatus", "DISABLED");
            });
        });
    });
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Restore<'a> {
    #[serde(borrow)]
    source_table_arn: Option<Text<'a>>,
    #[serde(borrow)]
    source_table_name: Option<Text<'a>>,
    use_latest_restorable_time: Option<Bool>,
    restore_date_time: Option<IgnoredAny>,
    #[serde(rename = "SSESpecificationOverride")]
    encryption: Option<IgnoredAny>,
}

impl Restore<'_> {
    /// Checks that exactly one restore time is given. This is DynamoDB's first check
    /// (ack-api-quirks, DDB-TABLE-100).
    fn check_time(&self) -> Result<(), Error> {
        let latest = self
            .use_latest_restorable_time
            .is_some_and(|latest| latest.0);
        let message = match (latest, self.restore_date_time.is_some()) {
            // DynamoDB's message continues with advice, but the recording is truncated here.
            (true, true) => {
                "Both RestoreDateTime and UseLatestRestorableTime cannot be set for point-in-time restore request."
            }
            (false, false) => {
                "Either one of RestoreDateTime or UseLatestRestorableTime must be specified, but not both"
            }
            _ => return Ok(()),
        };
        Err(Error::validation(format!("Invalid Request: {message}")))
    }

    /// Looks up the table to restore (ack-api-quirks, DDB-TABLE-272, -442).
    async fn source(&self, context: &Context<'_>) -> Result<Arc<Table>, Error> {
        let name = self.source_table_name.as_deref();
        match (self.source_table_arn.as_deref(), name) {
            (Some(_), Some(_)) => Err(Error::validation(
                "Invalid Request: Must provide exactly one of: sourceTableArn, sourceTableName",
            )),
            (None, None) => Err(Error::validation(
                "The parameter 'TableName' is required but was not present in the request",
            )),
            (Some(arn), None) => self.source_of_arn(context, arn).await,
            (None, Some(name)) => find_table(context, name).await,
        }
    }

    async fn source_of_arn(&self, context: &Context<'_>, text: &str) -> Result<Arc<Table>, Error> {
        if !text.starts_with("arn:") {
            return Err(Error::invalid(format_args!(
                "ARNs must start with 'arn:': {text}"
            )));
        }
        let arn = Arn::parse(text).filter(|arn| arn.resource.starts_with("table/"));
        let arn = arn.ok_or_else(|| Error::invalid("sourceTableArn is not a valid ARN"))?;
        context.check_own(text)?;
        // Unlike in other operations, the message omits the ARN (ack-api-quirks, DDB-TABLE-447).
        let absent = || Error::Named("TableNotFoundException", "Table not found".into());
        if !arn.is_in_region(context.region) {
            return Err(match self.encryption {
                Some(_) => absent(),
                None => missing_encryption_error(),
            });
        }
        context.table(text).await.map_err(|error| match error {
            Error::ResourceNotFound(_) => absent(),
            other => other,
        })
    }
}

/// Returns the error for a valid restore request: point-in-time recovery is disabled. The body must
/// have passed input validation.
///
/// # Errors
/// Fails if the request is invalid.
pub async fn restore(context: &Context<'_>, body: &[u8]) -> Result<Error, Error> {
    let request: Restore<'_> =
        serde_json::from_slice(body).map_err(|_| Error::Serialization(None))?;
    request.check_time()?;
    let table = request.source(context).await?;
    Ok(recovery_disabled_error(&table))
}

/// Looks up a table. A missing table is a `TableNotFoundException`, as in the newer operations.
pub async fn find_table(context: &Context<'_>, name: &str) -> Result<Arc<Table>, Error> {
    context.table(name).await.map_err(|error| match error {
        Error::ResourceNotFound(_) => Error::Named(
            "TableNotFoundException",
            format!("Table not found: {}", table_name_of(name)),
        ),
        other => other,
    })
}

/// Returns the error for a cross-region restore without an encryption setting (ack-api-quirks,
/// DDB-TABLE-274).
pub fn missing_encryption_error() -> Error {
    Error::validation(
        "Invalid Request: sseSpecificationOverride must be provided for cross-region restores",
    )
}

/// Returns the error for an operation that requires point-in-time recovery.
pub fn recovery_disabled_error(table: &Table) -> Error {
    Error::Named(
        "PointInTimeRecoveryUnavailableException",
        format!(
            "Point in time recovery is not enabled for table '{}'",
            table.name
        ),
    )
}
