//! `UpdateTable`.

use kv_api::quotas::Resource;
use kv_api::tables::{
    Billing, Index, IndexChange, OnDemandThroughput as OnDemandUnits, StreamView, Table,
    TableChange, TableSettingsChange, TableStatus,
};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::create_table::{
    Definition, OnDemand, Stream, StreamErrors, Throughput, Warm, settings_change,
};
use super::encryption::{self, Encryption};
use super::{
    OperationContext, global_tables, indexes, read, table_checks, table_error, throughput_history,
    vectors,
};
use crate::describe::{self, effective_warm};
use crate::error::Error;
use crate::input::{Bool, Text, UPDATE_TABLE};
use crate::output;

/// The messages of `UpdateTable`, from a catalogue of DynamoDB's messages of October 2026.
const STREAM_ERRORS: StreamErrors = StreamErrors {
    view_missing: "If stream is being enabled then UpdateViewType is required",
    view_given: "If stream is being disabled, then UpdateViewType must not be specified",
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Request<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(borrow)]
    billing_mode: Option<Text<'a>>,
    provisioned_throughput: Option<Throughput>,
    deletion_protection_enabled: Option<Bool>,
    #[serde(borrow)]
    global_secondary_index_updates: Option<Vec<indexes::Update<'a>>>,
    #[serde(borrow)]
    attribute_definitions: Option<Vec<Definition<'a>>>,
    #[serde(borrow)]
    stream_specification: Option<Stream<'a>>,
    #[serde(borrow, rename = "SSESpecification")]
    sse_specification: Option<Encryption<'a>>,
    #[serde(borrow)]
    table_class: Option<Text<'a>>,
    on_demand_throughput: Option<OnDemand>,
    warm_throughput: Option<Warm>,
    #[serde(borrow)]
    pub replica_updates: Option<Vec<global_tables::Update<'a>>>,
    #[serde(borrow)]
    pub multi_region_consistency: Option<Text<'a>>,
    #[serde(borrow)]
    pub global_table_witness_updates: Option<Vec<global_tables::Witness<'a>>>,
    #[serde(borrow)]
    pub global_table_settings_replication_mode: Option<Text<'a>>,
    disassociation_protection_enabled: Option<IgnoredAny>,
    #[serde(borrow)]
    vector_index_updates: Option<Vec<vectors::Update<'a>>>,
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut request: Request<'_> = read(&UPDATE_TABLE, body)?;
    drop_empty(&mut request);
    table_checks::check_class(request.table_class.as_deref())?;
    let requested = request
        .provisioned_throughput
        .map(Throughput::billing)
        .transpose()?;
    check_not_empty(&request)?;
    let updates = request.global_secondary_index_updates.as_deref();
    if updates.is_some_and(<[_]>::is_empty) {
        return Err(Error::invalid(
            "List of GlobalSecondaryIndexUpdates is empty",
        ));
    }
    let updates = updates.unwrap_or_default();
    let vectors = request.vector_index_updates.as_deref().unwrap_or_default();
    indexes::check_updates(updates, vectors)?;
    let stream = request
        .stream_specification
        .as_ref()
        .map(|stream| stream.view(&STREAM_ERRORS))
        .transpose()?;
    let replicas = global_tables::check(context, &request, changes_something(&request)).await?;
    reject_unsupported(&request, replicas.is_some())?;
    if let Some(update) = replicas {
        return update.run(context, out).await;
    }
    check_together(&request)?;
    let adds_index = updates.iter().any(|update| update.create.is_some())
        || vectors.iter().any(|update| update.create.is_some());
    let resources: &[Resource] = if adds_index {
        &[Resource::Replicas, Resource::DefinitionBytes]
    } else {
        &[]
    };
    let _turn = context.check_quotas(resources).await?;
    context.catch_up().await?;
    let table = context.table(&request.table_name).await?;
    let others = updates
        .iter()
        .any(|update| update.create.is_some() || update.delete.is_some());
    vectors::check_phase(vectors, others, &table)?;
    // Only one index can be created or deleted at a time. Passive settings may change meanwhile.
    let is_changing = table.status == TableStatus::Updating;
    if others && let Some(changing) = table.indexes.iter().find(|index| index.is_changing()) {
        let mut deleted = updates.iter().filter_map(|update| update.delete.as_ref());
        if !deleted.any(|delete| *delete.index_name == *changing.schema.name) {
            return Err(Error::LimitExceeded(indexes::ONE_AT_A_TIME.into()));
        }
        // DynamoDB reports this before it reports that the table is being updated.
        indexes::check_deletable(changing, &table)?;
    }
    if table.status != TableStatus::Active
        && !(is_changing && changes_only_passive_settings(&request))
    {
        return Err(Error::ResourceInUse(format!(
            "Attempt to change a resource which is still in use: Table is being {}: {}",
            match table.status {
                TableStatus::Creating => "created",
                TableStatus::Deleting => "deleted",
                TableStatus::Active | TableStatus::Updating => "updated",
            },
            table.name
        )));
    }
    let billing = billing(&table, request.billing_mode.as_deref(), requested)?;
    let definitions = request.attribute_definitions.as_deref().unwrap_or_default();
    let definitions = indexes::Definitions(definitions);
    let billed = billing.unwrap_or(table.billing);
    table_checks::check_on_demand(request.on_demand_throughput, billed, None, false)?;
    let warm = request.warm_throughput.as_ref();
    let current = effective_warm(table.billing, table.settings.warm);
    let warm = table_checks::validate_warm_update(warm, current, "table")?;
    if table.indexes.iter().any(Index::is_vector) {
        vectors::check_billing(billed)?;
    }
    indexes::check_known(updates, &table)?;
    indexes::check_units(updates, &table, billed)?;
    let of_vectors = vectors::change(vectors, &table, &definitions, billed)?;
    let (of_others, index_units) = indexes::change(updates, &table, &definitions, billed)?;
    if of_vectors.is_some() && of_others.is_some() {
        return Err(Error::validation(
            "Global secondary indexes and vector indexes can't be updated in one request",
        ));
    }
    let index = of_vectors.or(of_others);
    if let Some(view) = stream {
        check_stream(&table, view)?;
    }
    let created = updates.iter().filter_map(|update| update.create.as_ref());
    let mut parts = match &index {
        Some(IndexChange::Create(new)) => {
            indexes::settings_for_new(created, std::slice::from_ref(new))?
        }
        _ => Vec::new(),
    };
    parts.extend(indexes::settings_for_updated(updates, &table, billed)?);
    // Setting the default class on a table that never had one is a no-op and adds no summary.
    let class = request.table_class.as_deref();
    let class = class.filter(|class| *class != "STANDARD" || table.settings.has_class());
    let mut settings = TableSettingsChange {
        encryption: encryption::for_existing_table(
            request.sse_specification.as_ref(),
            context,
            &table,
        )?,
        indexes: parts,
        ..settings_change(class, None, warm)
    };
    let requested =
        table_checks::merge_limits(request.on_demand_throughput, table.settings.on_demand);
    settings.on_demand = requested.map(table_checks::stored_limits);
    if table.billing == Billing::PayPerRequest && billed != Billing::PayPerRequest {
        table_checks::clear_on_demand_limits(&mut settings, &table);
    }
    let now_ms = context.catalog().now_ms();
    throughput_history::record_changes(&mut settings, &table, billing, &index_units, now_ms);
    let change = TableChange {
        billing,
        deletion_protection: request.deletion_protection_enabled.map(|enabled| enabled.0),
        index,
        index_units,
        stream,
        ttl: None,
        settings: (settings != TableSettingsChange::default()).then_some(settings),
    };
    let changed = context
        .catalog()
        .update_table(
            &context.caller_as_owner(&table),
            &table.name,
            change,
            context.deadline,
        )
        .await
        .map_err(|error| table_error(error, &table.name))?;
    let (shown, warm) = as_in_progress(&request, &table, &changed, requested);
    let view = describe::View {
        is_billing_new: table.billing != Billing::PayPerRequest
            && changed.billing == Billing::PayPerRequest,
        warm: describe::WarmStatus::Updating(warm),
        ..context.view()
    };
    output::object(out, |o| {
        o.object("TableDescription", |o| describe::table(o, &shown, &view));
    });
    Ok(())
}

/// Treats empty throughput parameters as absent (ack-api-quirks, DDB-TABLE-456).
fn drop_empty(request: &mut Request<'_>) {
    request.warm_throughput.take_if(|warm| warm.is_empty());
    let limits = &mut request.on_demand_throughput;
    limits.take_if(|limits| limits.is_empty());
}

/// Returns whether the request leaves the billing, throughput, indexes and stream unchanged.
fn changes_only_passive_settings(request: &Request<'_>) -> bool {
    let Request {
        billing_mode,
        provisioned_throughput,
        on_demand_throughput,
        warm_throughput,
        global_secondary_index_updates,
        stream_specification,
        vector_index_updates,
        ..
    } = request;
    billing_mode.is_none()
        && provisioned_throughput.is_none()
        && on_demand_throughput.is_none()
        && warm_throughput.is_none()
        && global_secondary_index_updates.is_none()
        && stream_specification.is_none()
        && vector_index_updates.is_none()
}

/// Returns the table as DynamoDB describes it in the response: as if the update had just started,
/// with the provisioned and warm throughput from `before`. Also returns the names of the indexes
/// whose warm throughput changes, with an empty name for the table.
///
/// Recorded from DynamoDB in October 2026 (ack-api-quirks, DDB-TABLE-060, -148, -165, -178, -179,
/// -410).
fn as_in_progress<'r>(
    request: &'r Request<'_>,
    before: &Table,
    changed: &Table,
    limits: Option<OnDemandUnits>,
) -> (Table, Vec<&'r str>) {
    let mut shown = changed.clone();
    let updates = request.global_secondary_index_updates.as_deref();
    let updates = updates.unwrap_or_default();
    let creates_or_deletes = updates
        .iter()
        .any(|update| update.create.is_some() || update.delete.is_some());
    if request.billing_mode.is_some()
        || request.provisioned_throughput.is_some()
        || request.stream_specification.is_some()
        || request.table_class.is_some()
        || creates_or_deletes
    {
        shown.status = TableStatus::Updating;
    }
    let had_units = before.billing != Billing::PayPerRequest;
    let has_units = changed.billing != Billing::PayPerRequest;
    if had_units && has_units {
        shown.billing = before.billing;
    }
    if request.table_class.is_some() {
        shown.settings.infrequent = before.settings.infrequent;
        shown.settings.class_changed_ms = before.settings.class_changed_ms;
    }
    for part in &mut shown.settings.indexes {
        // The response has the new time of the last decrease, but the old number of decreases.
        let old = before
            .settings
            .index_settings(&part.index)
            .and_then(|old| old.units);
        if let Some(units) = &mut part.units {
            units.decreases = old.map_or(0, |old| old.decreases);
        }
    }
    let mut warm = Vec::new();
    if request.warm_throughput.is_some() {
        shown.settings.warm = before.settings.warm;
        warm.push("");
    }
    if let Some(limits) = limits {
        shown.settings.on_demand = Some(limits);
    }
    for index in &mut shown.indexes {
        // A new index is reported as allocating, even if its backfill has already finished.
        if before.index(&index.schema.name).is_none() {
            (index.status, index.backfilling, index.allocating) =
                (TableStatus::Creating, true, true);
        }
    }
    // A deleted index is reported as deleting, even if it is already gone.
    let deleted = before.indexes.iter();
    let deleted = deleted.filter(|index| changed.index(&index.schema.name).is_none());
    shown.indexes.extend(deleted.cloned().map(|index| Index {
        status: TableStatus::Deleting,
        ..index
    }));
    for update in updates.iter().filter_map(|update| update.update.as_ref()) {
        let name = &*update.index_name;
        let Some(old) = before.index(name) else {
            continue;
        };
        let mut indexes = shown.indexes.iter_mut();
        let Some(index) = indexes.find(|index| index.schema.name == name) else {
            continue;
        };
        if update.warm_throughput.is_some() {
            let old = before
                .settings
                .index_settings(name)
                .and_then(|part| part.warm);
            let mut parts = shown.settings.indexes.iter_mut();
            if let Some(part) = parts.find(|part| part.index == name) {
                part.warm = old;
            }
            warm.push(name);
        }
        if update.provisioned_throughput.is_some() || update.on_demand_throughput.is_some() {
            index.status = TableStatus::Updating;
        }
        if had_units && has_units {
            index.billing = old.billing;
        }
    }
    (shown, warm)
}

/// Rejects enabling a stream that is already enabled, or disabling one that is not.
fn check_stream(table: &Table, view: Option<StreamView>) -> Result<(), Error> {
    let runs = table
        .stream()
        .is_some_and(|stream| stream.ended_ms.is_none());
    match (view, runs) {
        (Some(_), true) => Err(Error::validation(format!(
            "Table already has an enabled stream: TableName: {}",
            table.name
        ))),
        (None, false) => Err(Error::validation(format!(
            "Table has no stream to disable: TableName: {}",
            table.name
        ))),
        _ => Ok(()),
    }
}

/// Returns whether the request changes anything other than the replicas.
fn changes_something(request: &Request<'_>) -> bool {
    request.provisioned_throughput.is_some()
        || request.billing_mode.is_some()
        || request.deletion_protection_enabled.is_some()
        || request
            .global_secondary_index_updates
            .as_ref()
            .is_some_and(|all| !all.is_empty())
        || request
            .vector_index_updates
            .as_ref()
            .is_some_and(|all| !all.is_empty())
        || request.stream_specification.is_some()
        || request.sse_specification.is_some()
        || request.table_class.is_some()
        || request.on_demand_throughput.is_some()
        || request.warm_throughput.is_some()
}

/// Rejects a request without a change. Consistency and witness parameters alone do not count
/// (ack-api-quirks, DDB-TABLE-257, -449).
fn check_not_empty(request: &Request<'_>) -> Result<(), Error> {
    let consistency = "MultiRegionConsistency";
    let mut later = global_table_parameters(request)
        .into_iter()
        .filter(|(_, given)| *given);
    let alone = [consistency, "GlobalTableWitnessUpdates"];
    if changes_something(request) || later.any(|(name, _)| !alone.contains(&name)) {
        return Ok(());
    }
    // DynamoDB's message omits the parameter if the request contains it.
    let consistency = match request.multi_region_consistency {
        Some(_) => String::new(),
        None => format!("{consistency}, "),
    };
    Err(Error::validation(format!(
        "At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates, SSESpecification, \
         ReplicaUpdates, MultiAccountReplicaReady, ReplicaTransitRoleArn, {consistency}DeletionProtectionEnabled, \
         OnDemandThroughput, WarmThroughput or TableClass is required"
    )))
}

/// Rejects changes that DynamoDB does not allow in the same request. The messages and their
/// precedence are from ack-api-quirks, DDB-TABLE-174, -382, -433.
fn check_together(request: &Request<'_>) -> Result<(), Error> {
    let updates = request.global_secondary_index_updates.as_deref();
    let updates = updates.unwrap_or_default();
    let vectors = request.vector_index_updates.as_ref();
    let vectors = vectors.is_some_and(|all| !all.is_empty());
    let creates = updates.iter().any(|update| update.create.is_some());
    let deletes = updates.iter().any(|update| update.delete.is_some());
    let units = request.provisioned_throughput.is_some();
    let limits = request.on_demand_throughput.is_some();
    let stream = request.stream_specification.is_some();
    let warm = request.warm_throughput.is_some();
    let alone = [
        (
            "Server-Side Encryption",
            request.sse_specification.is_some(),
        ),
        ("TableClass", request.table_class.is_some()),
        (
            "DeletionProtection",
            request.deletion_protection_enabled.is_some(),
        ),
    ];
    let billing = request.billing_mode.is_some();
    let others = units || billing || limits || stream || warm || vectors || !updates.is_empty();
    let mut requested = alone.iter().filter(|(_, requested)| *requested);
    if let Some((what, _)) = requested.next()
        && (others || requested.next().is_some())
    {
        return Err(Error::invalid(format_args!(
            "{what} modification must be the only operation in the request"
        )));
    }
    // The warm throughput of indexes may change together with the table's.
    let only_warm_updates = updates
        .iter()
        .all(indexes::Update::changes_only_warm_throughput);
    let is_provisioned = request.billing_mode.as_deref() == Some("PROVISIONED");
    let conflicts = [
        (
            limits && (stream || warm),
            "OnDemandThroughput can only be combined with BillingMode in an UpdateTable request",
        ),
        (
            warm && creates,
            "Create global secondary index cannot be specified when updating WarmThroughput",
        ),
        (
            warm && (units || billing || stream || vectors || !only_warm_updates),
            "WarmThroughput must be the only operation in the request",
        ),
        (
            stream && (units || is_provisioned),
            "You cannot modify stream status while updating table IOPS",
        ),
        (
            units && (creates || deletes),
            "You cannot create or delete index while updating table IOPS",
        ),
        (
            stream && (creates || deletes),
            "You cannot create or delete index while changing stream status",
        ),
    ];
    match conflicts.iter().find(|(found, _)| *found) {
        Some((_, message)) => Err(Error::invalid(message)),
        None => Ok(()),
    }
}

/// Returns the parameters of global tables, and whether the request contains each.
fn global_table_parameters(request: &Request<'_>) -> [(&'static str, bool); 5] {
    [
        ("ReplicaUpdates", request.replica_updates.is_some()),
        (
            "MultiRegionConsistency",
            request.multi_region_consistency.is_some(),
        ),
        (
            "GlobalTableWitnessUpdates",
            request.global_table_witness_updates.is_some(),
        ),
        (
            "GlobalTableSettingsReplicationMode",
            request.global_table_settings_replication_mode.is_some(),
        ),
        (
            "DisassociationProtectionEnabled",
            request.disassociation_protection_enabled.is_some(),
        ),
    ]
}

/// `changes_replicas` is whether the request is a valid change of the replicas.
fn reject_unsupported(request: &Request<'_>, changes_replicas: bool) -> Result<(), Error> {
    let is_served =
        |name| changes_replicas && ["ReplicaUpdates", "MultiRegionConsistency"].contains(&name);
    let mut given = global_table_parameters(request).into_iter();
    match given.find(|(name, given)| *given && !is_served(*name)) {
        Some((name, _)) => Err(Error::unsupported_parameter(name)),
        None => Ok(()),
    }
}

/// Validates and returns the requested billing change, if any.
fn billing(
    table: &Table,
    mode: Option<&str>,
    requested: Option<Billing>,
) -> Result<Option<Billing>, Error> {
    match (mode, requested) {
        (Some("PAY_PER_REQUEST"), Some(_)) if table.billing != Billing::PayPerRequest => {
            Err(Error::invalid(
                "ProvisionedThroughput cannot be specified when BillingMode is PAY_PER_REQUEST",
            ))
        }
        (Some("PAY_PER_REQUEST"), Some(_)) => Err(Error::invalid(
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST",
        )),
        (Some("PAY_PER_REQUEST"), None) => Ok(Some(Billing::PayPerRequest)),
        (Some(_), None) => Err(Error::invalid(
            "ProvisionedThroughput must be specified when BillingMode is PROVISIONED",
        )),
        (None, Some(_)) if table.billing == Billing::PayPerRequest => Err(Error::invalid(
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST",
        )),
        (_, Some(same @ Billing::Provisioned { read, write })) if same == table.billing => {
            Err(table_checks::unchanged(None, read, write))
        }
        (_, requested) => Ok(requested),
    }
}
