//! `CreateBackup`, `DescribeBackup`, `ListBackups` and `DeleteBackup`.
//!
//! The administrator's backups have the type `AWS_BACKUP`. Like those of AWS Backup, clients can
//! restore them but cannot delete them.

use std::sync::Arc;

use kv_api::backups::{Backup, Backups, Creator, Status};
use kv_api::quotas::Resource;
use kv_api::tables::{Billing, Index, Table};
use serde::Deserialize;

use super::{convert_error, find_active_table, milliseconds, parse, table_arn, with_location};
use crate::describe::{self, label, seconds};
use crate::error::Error;
use crate::input::{Int, Text, table_name_of};
use crate::operations::{OperationContext, arns};
use crate::output::{self, Object};
use crate::policy::Part;

/// The maximum number of backups in one response.
const PAGE_MAX: usize = 100;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Create<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    #[serde(borrow)]
    backup_name: Text<'a>,
}

/// `CreateBackup`
pub async fn create(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Create<'_> = parse(context, body)?;
    context.catch_up().await?;
    let table = find_active_table(context, &request.table_name).await?;
    let backups = with_location(context)?;
    let _turn = context
        .check_quotas(&[Resource::Jobs, Resource::BackupBytes])
        .await?;
    let created = backups.create_backup(&table, &request.backup_name, context.deadline);
    let backup = created.await.map_err(|e| convert_error(context, e))?;
    output::object(out, |o| {
        o.object("BackupDetails", |o| write_details(o, context, &backup));
    });
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Named<'a> {
    #[serde(borrow)]
    backup_arn: Text<'a>,
}

pub(super) fn not_found(arn: &str) -> Error {
    let message = format!("Backup not found: {arn}");
    Error::Named("BackupNotFoundException", message)
}

/// Looks up a backup, and authorizes the operation with the policy of its table. Otherwise a client
/// that may not read a table could read a copy of it. Once the table is deleted, the policy that it
/// had at the time of the backup applies.
pub(super) async fn find(
    context: &OperationContext<'_>,
    arn: &str,
) -> Result<(Arc<dyn Backups>, Backup, Table), Error> {
    let (name, id) = arns::check_backup(context, arn)?.table_and_id();
    context.check_table(name, context.operation.name())?;
    context.refresh().await?;
    let account = &context.caller.account;
    let part = Part::Copy("backup", id);
    let absent = || (context.authorize_by_name(name, part).err()).unwrap_or_else(|| not_found(arn));
    let backups = context.catalog().backups().ok_or_else(absent)?;
    let found = backups.backup(account, name, id);
    let (backup, table) = found.ok_or_else(absent)?;
    let action = context.operation.name();
    match context
        .catalog()
        .table(account, name, context.deadline)
        .await
    {
        Ok(live) if live.uuid == table.uuid => context.authorize(&live, part, action)?,
        Ok(_) | Err(kv_api::Error::TableNotFound(_)) => {
            context.authorize(&table, part, action)?;
        }
        Err(error) => return Err(error.into()),
    }
    Ok((backups, backup, table))
}

/// `DescribeBackup`
pub async fn describe(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Named<'_> = parse(context, body)?;
    let (_, backup, table) = find(context, &request.backup_arn).await?;
    write_description(context, &backup, &table, out);
    Ok(())
}

/// `DeleteBackup` (ack-api-quirks, DDB-BACKUP-005, -015).
pub async fn delete(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Named<'_> = parse(context, body)?;
    let arn = &*request.backup_arn;
    let (backups, mut backup, table) = find(context, arn).await?;
    match backup.creator {
        Creator::Client => {}
        Creator::Cluster => {
            let expiry = label(backup.expires_ms.unwrap_or_default());
            return Err(Error::validation(format!(
                "Invalid Request: User is not allowed to delete the system backup with arn {arn}. It will automatically expire on {expiry}Z"
            )));
        }
        Creator::Administrator => {
            return Err(Error::validation(format!(
                "Invalid Request: The backup {arn} belongs to the cluster's administrator. Delete its KvBackup instead."
            )));
        }
    }
    let deleted = backups.delete_backup(&backup.id, context.deadline).await;
    deleted.map_err(|error| convert_error(context, error))?;
    backup.status = Status::Cancelled;
    write_description(context, &backup, &table, out);
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct List<'a> {
    #[serde(borrow)]
    table_name: Option<Text<'a>>,
    limit: Option<Int>,
    /// The time range, in seconds since 1970. The upper bound is exclusive.
    time_range_lower_bound: Option<f64>,
    time_range_upper_bound: Option<f64>,
    #[serde(borrow)]
    exclusive_start_backup_arn: Option<Text<'a>>,
    #[serde(borrow)]
    backup_type: Option<Text<'a>>,
}

impl List<'_> {
    fn matches(&self, backup: &Backup) -> bool {
        let lower_ms = self.time_range_lower_bound.map_or(0, milliseconds);
        let upper_ms = self.time_range_upper_bound.map_or(u64::MAX, milliseconds);
        let kind = self.backup_type.as_deref().unwrap_or("USER");
        let table = self.table_name.as_deref().map(table_name_of);
        matches!(backup.status, Status::Running | Status::Completed)
            && (kind == "ALL" || kind == type_name(backup.creator))
            && (lower_ms..upper_ms).contains(&backup.created_ms)
            && table.is_none_or(|name| name == backup.table_name)
    }
}

/// `ListBackups`. The table need not exist (ack-api-quirks, DDB-BACKUP-014, DDB-TABLE-014, -442).
pub async fn list(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: List<'_> = parse(context, body)?;
    let lower = request.time_range_lower_bound;
    if (lower.zip(request.time_range_upper_bound)).is_some_and(|(lower, upper)| lower > upper) {
        return Err(Error::invalid(
            "Time range lower bound must be less than or equal to upper bound",
        ));
    }
    let start = request.exclusive_start_backup_arn.as_deref();
    let start = start.map(|arn| arns::check_start(context.region, arn));
    let (start_table, start_id) = start.transpose()?.map_or(("", ""), |a| a.table_and_id());
    context.refresh().await?;
    let backups = context.catalog().backups();
    let mut found = backups.map_or_else(Vec::new, |all| all.backups(&context.caller.account));
    found.retain(|backup| context.permissions.covers(&backup.table_name));
    // Pages follow the ids, so that the backup at which a page ended may have been deleted since.
    // The ids of clients' backups begin with their creation time.
    found.retain(|b| request.matches(b) && (&*b.id, &*b.table_name) > (start_id, start_table));
    found.sort_by(|a, b| (&a.id, &a.table_name).cmp(&(&b.id, &b.table_name)));
    let limit = request.limit.map_or(PAGE_MAX, |limit| limit.0 as usize);
    output::object(out, |o| {
        o.array(
            "BackupSummaries",
            found.iter().take(limit),
            |backup, out| {
                output::object(out, |o| {
                    write_table_names(o, context, backup);
                    write_details(o, context, backup);
                });
            },
        );
        if found.len() > limit {
            o.string("LastEvaluatedBackupArn", &arn(context, &found[limit - 1]));
        }
    });
    Ok(())
}

fn arn(context: &OperationContext<'_>, backup: &Backup) -> String {
    let table = table_arn(context.region, &context.caller.account, &backup.table_name);
    format!("{table}/backup/{}", backup.id)
}

fn type_name(creator: Creator) -> &'static str {
    match creator {
        Creator::Client => "USER",
        Creator::Administrator => "AWS_BACKUP",
        Creator::Cluster => "SYSTEM",
    }
}

fn write_table_names(o: &mut Object<'_>, context: &OperationContext<'_>, backup: &Backup) {
    let name = &backup.table_name;
    o.string("TableName", name);
    o.string("TableId", &backup.table_uuid);
    let arn = table_arn(context.region, &context.caller.account, name);
    o.string("TableArn", &arn);
}

fn write_details(o: &mut Object<'_>, context: &OperationContext<'_>, backup: &Backup) {
    o.string("BackupArn", &arn(context, backup));
    o.string("BackupName", &backup.name);
    o.number("BackupSizeBytes", backup.bytes);
    // DynamoDB has no status for a failed backup.
    let status = match backup.status {
        Status::Running => "CREATING",
        Status::Completed => "AVAILABLE",
        Status::Failed | Status::Cancelled => "DELETED",
    };
    o.string("BackupStatus", status);
    o.string("BackupType", type_name(backup.creator));
    o.float("BackupCreationDateTime", seconds(backup.created_ms));
    if let Some(expires_ms) = backup.expires_ms {
        o.float("BackupExpiryDateTime", seconds(expires_ms));
    }
}

fn write_description(
    context: &OperationContext<'_>,
    backup: &Backup,
    table: &Table,
    out: &mut Vec<u8>,
) {
    let source = |o: &mut Object<'_>| {
        write_table_names(o, context, backup);
        o.number("TableSizeBytes", table.size_bytes);
        o.number("ItemCount", table.item_count);
        describe::key_schema(o, table);
        o.float("TableCreationDateTime", seconds(table.created_ms));
        write_units(o, table.billing);
        describe::on_demand(o, table.settings.on_demand);
        let mode = match table.billing {
            Billing::PayPerRequest => "PAY_PER_REQUEST",
            Billing::Provisioned { .. } => "PROVISIONED",
        };
        o.string("BillingMode", mode);
    };
    output::object(out, |o| {
        o.object("BackupDescription", |o| {
            o.object("BackupDetails", |o| write_details(o, context, backup));
            o.object("SourceTableDetails", source);
            o.object("SourceTableFeatureDetails", |o| write_features(o, table));
        });
    });
}

fn write_units(o: &mut Object<'_>, billing: Billing) {
    let (read, write) = describe::provisioned_units(billing);
    o.object("ProvisionedThroughput", |o| {
        o.number("ReadCapacityUnits", read);
        o.number("WriteCapacityUnits", write);
    });
}

fn write_features(o: &mut Object<'_>, table: &Table) {
    for (member, kind) in [
        ("LocalSecondaryIndexes", (true, false)),
        ("GlobalSecondaryIndexes", (false, false)),
        ("VectorIndexes", (false, true)),
    ] {
        let is_of_kind = |index: &&Index| (index.schema.is_local(), index.is_vector()) == kind;
        let mut indexes = table.indexes.iter().filter(is_of_kind).peekable();
        if indexes.peek().is_some() {
            o.array(member, indexes, |index, out| {
                output::object(out, |o| write_index(o, table, index));
            });
        }
    }
    if let Some(stream) = table.stream().filter(|stream| stream.ended_ms.is_none()) {
        o.object("StreamDescription", |o| {
            o.bool("StreamEnabled", true);
            o.string("StreamViewType", describe::view(stream.view));
        });
    }
    if let Some(ttl) = table.ttl.as_ref().filter(|ttl| ttl.enabled) {
        o.object("TimeToLiveDescription", |o| {
            o.string("TimeToLiveStatus", "ENABLED");
            o.string("AttributeName", &ttl.attribute);
        });
    }
    describe::encryption(o, table);
}

fn write_index(o: &mut Object<'_>, table: &Table, index: &Index) {
    let schema = &index.schema;
    if let Some(vector) = &schema.vector {
        return describe::vector_schema(o, schema, vector);
    }
    describe::index_schema(o, schema);
    if !schema.is_local() {
        write_units(o, describe::index_billing(table, index));
        let settings = table.settings.index_settings(&schema.name);
        describe::on_demand(o, settings.and_then(|settings| settings.on_demand));
    }
}
