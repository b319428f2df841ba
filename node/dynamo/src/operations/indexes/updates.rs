//! `GlobalSecondaryIndexUpdates`: creates, deletes and updates the indexes of an existing table.

use std::collections::BTreeSet;

use kv_api::tables::{Billing, Index, IndexChange, Table, TableStatus};
use kv_model::index::GLOBAL_MAX;

use super::super::create_table::Warm;
use super::super::vectors;
use super::new_index::{check_kinds, check_projected, global_index};
use super::throughput::{new_units, on_demand_update_error};
use super::{Definitions, Update};
use crate::error::Error;
use crate::input::Text;

/// The error message for creating or deleting more than one index at a time.
pub const ONE_AT_A_TIME: &str = "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table";

/// Validates `GlobalSecondaryIndexUpdates` and `VectorIndexUpdates` without the table.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_updates(updates: &[Update<'_>], vectors: &[vectors::Update<'_>]) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    let mut structural = vectors::check_updates(vectors)?;
    for update in updates {
        let given = [
            update.update.as_ref().map(|update| &update.index_name),
            update.create.as_ref().map(|create| &create.index_name),
            update.delete.as_ref().map(|delete| &delete.index_name),
        ];
        let given: Vec<&Text<'_>> = given.into_iter().flatten().collect();
        match given[..] {
            [] => {
                return Err(Error::invalid(
                    "One of GlobalSecondaryIndexUpdate.Update, GlobalSecondaryIndexUpdate.Create, \
                     GlobalSecondaryIndexUpdate.Delete must not be null",
                ));
            }
            [name] => {
                if !names.insert(&**name) {
                    return Err(Error::invalid(format_args!(
                        "Only one global secondary index update per index is allowed simultaneously. Index: {}",
                        &**name
                    )));
                }
            }
            _ => {
                return Err(Error::invalid(
                    "Only one global secondary index action is allowed per GlobalSecondaryIndexUpdate object",
                ));
            }
        }
        // This error precedes those for a missing index or table (ack-api-quirks, DDB-TABLE-457).
        if let Some(update) = &update.update
            && update.warm_throughput.as_ref().is_some_and(Warm::is_empty)
        {
            return Err(Error::invalid(format_args!(
                "WarmThroughput must have at least one of ReadUnitsPerSecond or WriteUnitsPerSecond specified for index: {}",
                &*update.index_name
            )));
        }
        structural += usize::from(update.create.is_some() || update.delete.is_some());
    }
    if structural > 1 {
        return Err(Error::LimitExceeded(ONE_AT_A_TIME.into()));
    }
    Ok(())
}

/// Looks up the global index to change. `change` is the verb for the error message.
fn global<'t>(table: &'t Table, name: &str, change: &str) -> Result<&'t Index, Error> {
    match table.index(name) {
        Some(index) if index.schema.is_local() || index.is_vector() => Err(Error::validation(
            format!("Cannot {change} an index that is not a GlobalSecondaryIndex: {name}"),
        )),
        Some(index) => Ok(index),
        None => Err(Error::ResourceNotFound(format!(
            "Requested resource not found: Index {name} for table {}",
            table.name
        ))),
    }
}

/// Checks that an index may be deleted. That is possible during its backfill but not before (API
/// reference, `Backfilling`), and only once (ack-api-quirks, DDB-TABLE-149, -444).
///
/// # Errors
/// [`Error::ResourceInUse`].
pub fn check_deletable(index: &Index, table: &Table) -> Result<(), Error> {
    let name = &index.schema.name;
    match index.status {
        TableStatus::Creating if index.allocating => Err(Error::ResourceInUse(format!(
            "Attempt to change a resource which is still in use: Index creation is in resource allocation phase. Retry deletion \
             during backfilling phase or when the index is active. Table: {} Index: {name}",
            table.name
        ))),
        TableStatus::Deleting => Err(Error::ResourceInUse(format!(
            "Attempt to change a resource which is still in use: Index is being deleted. Table: {} Index: {name}",
            table.name
        ))),
        _ => Ok(()),
    }
}

/// New provisioned units by index name.
type Units = Vec<(String, Billing)>;

/// Converts validated `GlobalSecondaryIndexUpdates` to at most one index creation or deletion, and
/// new units for other indexes.
///
/// # Errors
/// [`Error::Validation`], [`Error::ResourceNotFound`].
pub fn change(
    updates: &[Update<'_>],
    table: &Table,
    definitions: &Definitions<'_, '_>,
    billing: Billing,
) -> Result<(Option<IndexChange>, Units), Error> {
    let (mut change, mut units) = (None, Units::new());
    for update in updates {
        if let Some(create) = &update.create {
            if table.index(&create.index_name).is_some() {
                return Err(Error::validation(
                    "Attempting to create an index which already exists",
                ));
            }
            let globals = table
                .indexes
                .iter()
                .filter(|index| !index.schema.is_local() && !index.is_vector());
            if globals.count() >= GLOBAL_MAX {
                return Err(Error::LimitExceeded(format!(
                    "Subscriber limit exceeded: Number of global secondary indexes exceeds per-table limit of {GLOBAL_MAX}"
                )));
            }
            if definitions.0.is_empty() {
                return Err(Error::invalid(format_args!(
                    "AttributeDefinitions is not specified for index: {}",
                    &*create.index_name
                )));
            }
            let new = global_index(create, definitions, billing, &mut BTreeSet::new())?;
            check_kinds(&new, table)?;
            let projections = table.indexes.iter().map(|index| &index.schema.projection);
            check_projected(projections.chain([&new.projection]))?;
            change = Some(IndexChange::Create(new));
        }
        if let Some(delete) = &update.delete {
            global(table, &delete.index_name, "delete")?;
            change = Some(IndexChange::Delete(delete.index_name.to_string()));
        }
        if let Some(update) = &update.update {
            let index = global(table, &update.index_name, "update")?;
            if let Some(requested) = update.provisioned_throughput {
                let new = new_units(index, requested, table, billing)?;
                units.push((update.index_name.to_string(), new));
            } else if billing == Billing::PayPerRequest && update.is_empty() {
                return Err(on_demand_update_error(&update.index_name));
            }
        }
    }
    Ok((change, units))
}

/// Checks that all updated indexes exist. DynamoDB reports this separately from a missing index in
/// a deletion.
///
/// # Errors
/// [`Error::ResourceNotFound`].
pub fn check_known(updates: &[Update<'_>], table: &Table) -> Result<(), Error> {
    let mut names = updates
        .iter()
        .filter_map(|update| Some(&*update.update.as_ref()?.index_name));
    match names.find(|name| table.index(name).is_none()) {
        Some(name) => Err(Error::ResourceNotFound(format!(
            "Requested resource not found: Index {name} for table {}",
            table.name
        ))),
        None => Ok(()),
    }
}
