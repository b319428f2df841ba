//! `DescribeContinuousBackups` and `UpdateContinuousBackups`. The error messages are from a
//! catalogue of DynamoDB's messages of October 2026.

use kv_api::backups::Recovery;
use kv_api::leaderless::Unsupported;
use kv_api::quotas::Resource;
use kv_api::tables::Table;
use serde::Deserialize;

use super::{convert_error, find_active_table, find_table, parse, with_location};
use crate::describe::seconds;
use crate::error::Error;
use crate::input::{Bool, Int, TABLE_NAME_ONLY, Text};
use crate::operations::describe_table::Request;
use crate::operations::{OperationContext, read};
use crate::output;

/// The recovery period if a request names none, in days.
const DAYS_DEFAULT: u32 = 35;

/// `DescribeContinuousBackups`
pub async fn describe(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&TABLE_NAME_ONLY, body)?;
    let table = find_table(context, &request.table_name).await?;
    write_description(recovery_of(context, &table), out);
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Update<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    point_in_time_recovery_specification: Specification,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Specification {
    point_in_time_recovery_enabled: Bool,
    recovery_period_in_days: Option<Int>,
}

/// `UpdateContinuousBackups`
pub async fn update(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Update<'_> = parse(context, body)?;
    let wanted = &request.point_in_time_recovery_specification;
    let period = wanted.recovery_period_in_days;
    let days = match (wanted.point_in_time_recovery_enabled.0, period) {
        (false, Some(_)) => {
            return Err(Error::validation(
                "Invalid Request: Cannot specify RecoveryPeriodInDays when disabling point-in-time recovery.",
            ));
        }
        (false, None) => 0,
        // Input validation has checked the range.
        (true, period) => period.map_or(DAYS_DEFAULT, |days| days.0 as u32),
    };
    context.catch_up().await?;
    let table = find_active_table(context, &request.table_name).await?;
    let backups = match days {
        0 => context.catalog().backups(),
        _ => Some(with_location(context)?),
    };
    if let Some(backups) = backups {
        let opens_window = days > 0 && backups.recovery(table.id).is_none();
        let resource = opens_window.then_some(Resource::BackupBytes);
        let _turn = context.check_quotas(resource.as_slice()).await?;
        let set = backups.set_recovery(&table, days, context.deadline).await;
        set.map_err(|error| convert_error(context, error))?;
    }
    write_description(recovery_of(context, &table), out);
    Ok(())
}

fn recovery_of(context: &OperationContext<'_>, table: &Table) -> Option<Recovery> {
    context.catalog().backups()?.recovery(table.id)
}

/// Returns the recovery window of a table.
///
/// # Errors
/// Fails if point-in-time recovery is disabled.
pub fn require(context: &OperationContext<'_>, table: &Table) -> Result<Recovery, Error> {
    if table.settings.is_leaderless() {
        return Err(Unsupported::PointInTimeRecovery.error(&table.name).into());
    }
    recovery_of(context, table).ok_or_else(|| {
        let name = &table.name;
        Error::Named(
            "PointInTimeRecoveryUnavailableException",
            format!("Point in time recovery is not enabled for table '{name}'"),
        )
    })
}

/// DynamoDB reports `ContinuousBackupsStatus` as `ENABLED` for every table, so that status promises
/// nothing.
fn write_description(recovery: Option<Recovery>, out: &mut Vec<u8>) {
    output::object(out, |o| {
        o.object("ContinuousBackupsDescription", |o| {
            o.string("ContinuousBackupsStatus", "ENABLED");
            o.object("PointInTimeRecoveryDescription", |o| match recovery {
                None => o.string("PointInTimeRecoveryStatus", "DISABLED"),
                Some(recovery) => {
                    o.string("PointInTimeRecoveryStatus", "ENABLED");
                    o.number("RecoveryPeriodInDays", u64::from(recovery.days));
                    o.float("EarliestRestorableDateTime", seconds(recovery.earliest_ms));
                    o.float("LatestRestorableDateTime", seconds(recovery.latest_ms));
                }
            });
        });
    });
}
