//! `RestoreTableFromBackup` and `RestoreTableToPointInTime`.
//!
//! As in DynamoDB, the new table has the source's keys, indexes, billing mode and encryption key.
//! Time to live, streams, tags, policies and point-in-time recovery start disabled.

use std::sync::Arc;

use kv_api::backups::{Backups, RestoreSource, Status};
use kv_api::quotas::Resource;
use kv_api::tables::{
    Billing, EncryptionChange, NewTable, Table, TableSettingsChange, TableStatus,
};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{convert_error, find_table, milliseconds, on_demand, parse, recovery, with_location};
use crate::describe::{self, seconds};
use crate::error::Error;
use crate::input::{Bool, Text};
use crate::operations::arns::{self, Arn};
use crate::operations::create_table::{OnDemand, Throughput};
use crate::operations::encryption::{self, Encryption};
use crate::operations::indexes::{self, IndexOverrides};
use crate::operations::{OperationContext, table_checks, vectors};
use crate::output::{self, Object};
use crate::policy::Part;

/// The members of both operations that describe the new table.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Target<'a> {
    #[serde(borrow)]
    target_table_name: Text<'a>,
    #[serde(borrow)]
    billing_mode_override: Option<Text<'a>>,
    provisioned_throughput_override: Option<Throughput>,
    on_demand_throughput_override: Option<OnDemand>,
    #[serde(borrow, rename = "SSESpecificationOverride")]
    encryption: Option<Encryption<'a>>,
    #[serde(borrow)]
    local_secondary_index_override: Option<Vec<indexes::Description<'a>>>,
    #[serde(borrow)]
    global_secondary_index_override: Option<Vec<indexes::Description<'a>>>,
    #[serde(borrow)]
    vector_index_override: Option<Vec<vectors::Description<'a>>>,
}

impl Target<'_> {
    /// Applies the overrides to the source's billing mode (ack-api-quirks, DDB-TABLE-273).
    fn billing(&self, source: Billing) -> Result<Billing, Error> {
        let mode = self.billing_mode_override.as_deref();
        let message = match (mode, self.provisioned_throughput_override) {
            (None, None) => return Ok(source),
            (Some("PAY_PER_REQUEST"), None) => return Ok(Billing::PayPerRequest),
            (Some("PAY_PER_REQUEST"), Some(_)) => {
                "Cannot override ProvisionedThroughput if BillingMode is overridden to PAY_PER_REQUEST"
            }
            (Some(_), None) => {
                "Must override ProvisionedThroughput if BillingMode is overridden to PROVISIONED"
            }
            (None, Some(_)) if source == Billing::PayPerRequest => {
                "Cannot override ProvisionedThroughput unless BillingMode is PROVISIONED"
            }
            (_, Some(throughput)) => return throughput.billing(),
        };
        Err(Error::validation(format!("Invalid Request: {message}")))
    }

    /// Returns the definition of the new table.
    fn table(&self, context: &OperationContext<'_>, source: &Table) -> Result<NewTable, Error> {
        let name = &*self.target_table_name;
        context.authorize_by_name(name, Part::Table)?;
        let billing = self.billing(source.billing)?;
        let limits = self.on_demand_throughput_override;
        table_checks::check_on_demand(limits, billing, None, true)?;
        let overrides = IndexOverrides {
            local: self.local_secondary_index_override.as_deref(),
            global: self.global_secondary_index_override.as_deref(),
            vectors: self.vector_index_override.as_deref(),
        };
        let (indexes, index_settings) = indexes::restored(source, &overrides, billing)?;
        let kept_key = source.settings.encryption.as_ref().map(|kept| &kept.key);
        let kept_limits = source.settings.on_demand;
        let settings = TableSettingsChange {
            encryption: match &self.encryption {
                Some(requested) => encryption::for_new_table(Some(requested), context, name)?,
                None => kept_key.map(|key| EncryptionChange {
                    key: Some(key.clone()),
                }),
            },
            on_demand: table_checks::merge_limits(limits, None)
                .or(kept_limits.filter(|_| billing == Billing::PayPerRequest)),
            indexes: index_settings,
            tag: source.settings.replication_tags(),
            ..TableSettingsChange::default()
        };
        Ok(NewTable {
            account: context.caller.account.clone(),
            name: name.to_owned(),
            schema: source.schema.clone(),
            billing,
            deletion_protection: false,
            partitions: 0,
            indexes,
            stream: None,
            settings,
        })
    }
}

/// Starts the restore of `table` that `body` describes, and writes the response.
async fn start(
    context: &OperationContext<'_>,
    backups: &dyn Backups,
    (table, source): (&Table, RestoreSource),
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let target = parse::<Target<'_>>(context, body)?.table(context, table)?;
    context.check_maintenance(&target.name, &[], &target.settings.tag)?;
    let _turn = context.check_quotas_for(&target, &[Resource::Jobs]).await?;
    let started = backups.restore(table, source, target, context.deadline);
    let table = started.await.map_err(|e| convert_error(context, e))?;
    let view = describe::View {
        is_billing_new: true,
        warm: describe::WarmStatus::Nothing,
        ..context.view()
    };
    output::object(out, |o| {
        o.object("TableDescription", |o| {
            describe::table(o, &table, &view);
            write_restore_summary(o, context, &table);
        });
    });
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FromBackup<'a> {
    #[serde(borrow)]
    backup_arn: Text<'a>,
    #[serde(rename = "SSESpecificationOverride")]
    encryption: Option<IgnoredAny>,
}

/// `RestoreTableFromBackup` (ack-api-quirks, DDB-TABLE-273, -274).
pub async fn from_backup(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: FromBackup<'_> = parse(context, body)?;
    let arn = arns::check_backup(context, &request.backup_arn)?;
    if request.encryption.is_none() && !arn.is_in_region(context.region) {
        return Err(missing_encryption_error());
    }
    let (backups, backup, table) = on_demand::find(context, &request.backup_arn).await?;
    match backup.status {
        Status::Completed => {}
        Status::Running => {
            let message = format!("Backup is being created: {}", &*request.backup_arn);
            return Err(Error::Named("BackupInUseException", message));
        }
        Status::Failed | Status::Cancelled => {
            return Err(on_demand::not_found(&request.backup_arn));
        }
    }
    let source = (&table, RestoreSource::Backup(backup.id));
    start(context, &*backups, source, body, out).await
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ToPointInTime<'a> {
    #[serde(borrow)]
    source_table_arn: Option<Text<'a>>,
    #[serde(borrow)]
    source_table_name: Option<Text<'a>>,
    use_latest_restorable_time: Option<Bool>,
    restore_date_time: Option<f64>,
    #[serde(rename = "SSESpecificationOverride")]
    encryption: Option<IgnoredAny>,
}

impl ToPointInTime<'_> {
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
    async fn source(&self, context: &OperationContext<'_>) -> Result<Arc<Table>, Error> {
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

    async fn source_of_arn(
        &self,
        context: &OperationContext<'_>,
        text: &str,
    ) -> Result<Arc<Table>, Error> {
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

/// `RestoreTableToPointInTime`
pub async fn to_point_in_time(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: ToPointInTime<'_> = parse(context, body)?;
    request.check_time()?;
    context.catch_up().await?;
    let table = request.source(context).await?;
    let window = recovery::require(context, &table)?;
    let source = match request.restore_date_time.map(milliseconds) {
        None => RestoreSource::Latest,
        Some(ms) if (window.earliest_ms..=window.latest_ms).contains(&ms) => {
            RestoreSource::Time(ms)
        }
        Some(_) => {
            let message = format!(
                "RestoreDateTime must be between {}Z and {}Z for table '{}'",
                describe::label(window.earliest_ms),
                describe::label(window.latest_ms),
                table.name
            );
            return Err(Error::Named("InvalidRestoreTimeException", message));
        }
    };
    let backups = with_location(context)?;
    start(context, &*backups, (&table, source), body, out).await
}

/// Adds the `RestoreSummary` to the description of a table that a restore has created.
pub fn write_restore_summary(o: &mut Object<'_>, context: &OperationContext<'_>, table: &Table) {
    let backups = context.catalog().backups();
    let Some(summary) = backups.and_then(|backups| backups.restore_summary(table.id)) else {
        return;
    };
    let source = super::table_arn(context.region, &table.account, &summary.source_table);
    o.object("RestoreSummary", |o| {
        if let Some(id) = &summary.source_backup {
            o.string("SourceBackupArn", &format!("{source}/backup/{id}"));
        }
        o.string("SourceTableArn", &source);
        o.float("RestoreDateTime", seconds(summary.time_ms));
        let is_running = summary.is_running && table.status == TableStatus::Creating;
        o.bool("RestoreInProgress", is_running);
    });
}

/// Cancels the restore or the import that is creating a table. Returns the table as it is being
/// deleted, or `None` if no such job runs.
pub async fn cancel_load(
    context: &OperationContext<'_>,
    table: &Table,
) -> Result<Option<Table>, Error> {
    let is_creating = table.status == TableStatus::Creating;
    let Some(backups) = context.catalog().backups().filter(|_| is_creating) else {
        return Ok(None);
    };
    let cancelled = backups.cancel_load(table.id, context.deadline).await;
    let is_cancelled = cancelled.map_err(|error| convert_error(context, error))?;
    Ok(is_cancelled.then(|| Table {
        status: TableStatus::Deleting,
        ..table.clone()
    }))
}

/// Returns the error for a cross-region restore without an encryption setting (ack-api-quirks,
/// DDB-TABLE-274).
fn missing_encryption_error() -> Error {
    Error::validation(
        "Invalid Request: sseSpecificationOverride must be provided for cross-region restores",
    )
}
