//! Selects the indexes of a restored table. An override may leave indexes out and change their
//! throughput, but it cannot add or redefine one (ack-api-quirks, DDB-TABLE-273).

use std::collections::BTreeSet;

use kv_api::tables::{Billing, Index, IndexSettings, NewIndex, Table, TableStatus};
use kv_model::index::Projection;

use super::super::create_table::Definition;
use super::super::vectors;
use super::new_index::{local_index, validate_global_index};
use super::{Definitions, Description, Keys, settings_for_new};
use crate::describe::index_billing;
use crate::error::Error;

/// The lists that replace the source's indexes of each kind. `None` keeps them all.
pub struct IndexOverrides<'o, 'a> {
    pub local: Option<&'o [Description<'a>]>,
    pub global: Option<&'o [Description<'a>]>,
    pub vectors: Option<&'o [vectors::Description<'a>]>,
}

/// Returns the indexes of a table that is restored from `source`, and their settings.
///
/// # Errors
/// [`Error::Validation`].
pub fn restored(
    source: &Table,
    overrides: &IndexOverrides<'_, '_>,
    billing: Billing,
) -> Result<(Vec<NewIndex>, Vec<IndexSettings>), Error> {
    let mut indexes = validate(source, overrides, billing)?;
    let mut settings = settings_for_new(overrides.global.unwrap_or_default(), &indexes)?;
    let is_overridden = |index: &Index| match (index.schema.is_local(), index.is_vector()) {
        (true, _) => overrides.local.is_some(),
        (false, false) => overrides.global.is_some(),
        (false, true) => overrides.vectors.is_some(),
    };
    let is_kept = |index: &&Index| index.status != TableStatus::Deleting && !is_overridden(index);
    for index in source.indexes.iter().filter(is_kept) {
        indexes.push(copy(source, index, billing)?);
        let name = &index.schema.name;
        let limits = source
            .settings
            .index_settings(name)
            .and_then(|old| old.on_demand);
        if limits.is_some() && billing == Billing::PayPerRequest {
            settings.push(IndexSettings {
                index: name.clone(),
                on_demand: limits,
                ..IndexSettings::default()
            });
        }
    }
    Ok((indexes, settings))
}

/// Validates the indexes in the overrides.
fn validate(
    source: &Table,
    overrides: &IndexOverrides<'_, '_>,
    billing: Billing,
) -> Result<Vec<NewIndex>, Error> {
    let (local, global) = (
        overrides.local.unwrap_or_default(),
        overrides.global.unwrap_or_default(),
    );
    let mut described = local.iter().chain(global);
    if let Some(unknown) = described.find(|index| source.index(&index.index_name).is_none()) {
        return Err(mismatch(&unknown.index_name));
    }
    let defined = source
        .attribute_definitions()
        .into_iter()
        .map(|key| Definition {
            attribute_name: key.name.as_str().into(),
            attribute_type: key.kind.name().into(),
        });
    let defined: Vec<Definition<'_>> = defined.collect();
    let definitions = Definitions(&defined);
    let keys = Keys {
        hash: &source.schema.hash.name,
        range: source
            .schema
            .range
            .as_ref()
            .map(|range| range.name.as_str()),
    };
    let (mut names, mut indexes) = (BTreeSet::new(), Vec::new());
    for index in local {
        indexes.push(local_index(index, &keys, &definitions, &mut names)?);
    }
    for index in global {
        indexes.push(validate_global_index(
            index,
            &definitions,
            billing,
            &mut names,
            true,
        )?);
    }
    if let Some(all) = overrides.vectors.filter(|all| !all.is_empty()) {
        indexes.extend(vectors::validate_for_new_table(
            all,
            &keys,
            &definitions,
            billing,
            &mut names,
        )?);
    }
    let existed = |new: &NewIndex| source.index(&new.name).is_some_and(|old| is_same(new, old));
    match indexes.iter().find(|new| !existed(new)) {
        Some(changed) => Err(mismatch(&changed.name)),
        None => Ok(indexes),
    }
}

fn is_same(new: &NewIndex, old: &Index) -> bool {
    let old = &old.schema;
    let has_projection = match (&new.projection, &old.projection) {
        (Projection::Include(new), Projection::Include(old)) => {
            BTreeSet::from_iter(new) == BTreeSet::from_iter(old)
        }
        (new, old) => new == old,
    };
    has_projection
        && new.local == old.is_local()
        && (&new.hash, &new.range, &new.vector) == (&old.hash, &old.range, &old.vector)
}

fn mismatch(name: &str) -> Error {
    Error::validation(format!(
        "Invalid Request: Index {name} does not match a secondary index that existed in the source table and cannot be created \
         during the restore operation"
    ))
}

/// Returns the definition of an unchanged index, for a table with the mode `billing`.
fn copy(source: &Table, index: &Index, billing: Billing) -> Result<NewIndex, Error> {
    let schema = index.schema.clone();
    if index.is_vector() {
        vectors::check_billing(billing)?;
    }
    let billing = match (billing, index_billing(source, index)) {
        _ if schema.is_local() => Billing::PayPerRequest,
        (Billing::PayPerRequest, _) => Billing::PayPerRequest,
        (Billing::Provisioned { .. }, Billing::PayPerRequest) => {
            return Err(Error::validation(format!(
                "Invalid Request: Must override ProvisionedThroughput if BillingMode is overridden to PROVISIONED for index {}",
                schema.name
            )));
        }
        (Billing::Provisioned { .. }, kept) => kept,
    };
    Ok(NewIndex {
        local: schema.is_local(),
        name: schema.name,
        hash: schema.hash,
        range: schema.range,
        projection: schema.projection,
        billing,
        vector: schema.vector,
    })
}
