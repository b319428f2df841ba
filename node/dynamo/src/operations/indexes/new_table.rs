//! Validates the indexes of a new table together: their number, and that all defined attributes are
//! used.

use std::collections::BTreeSet;

use kv_api::tables::{Billing, NewIndex};
use kv_model::index::{GLOBAL_MAX, LOCAL_MAX};

use super::super::{table_checks, vectors};
use super::new_index::{check_keys, check_projected, local_index, validate_global_index};
use super::{Definitions, Description, Keys};
use crate::error::Error;

/// Checks the indexes of a new table.
///
/// # Errors
/// [`Error::Validation`].
pub fn validate_for_new_table(
    local: Option<&[Description<'_>]>,
    global: Option<&[Description<'_>]>,
    vectors: Option<&[vectors::Description<'_>]>,
    table: &Keys<'_>,
    definitions: &Definitions<'_, '_>,
    billing: Billing,
) -> Result<Vec<NewIndex>, Error> {
    if vectors.is_none() {
        // Unused definitions are reported after key errors, but before other index errors
        // (ack-api-quirks, DDB-TABLE-127).
        let described = || {
            let local = local.unwrap_or_default().iter().map(|index| (index, false));
            let global = global.unwrap_or_default().iter();
            local.chain(global.map(|index| (index, true)))
        };
        for (index, is_global) in described() {
            check_keys(index, definitions, is_global)?;
        }
        let keys = described().flat_map(|(index, _)| &index.key_schema);
        check_all_used(table, definitions, keys.map(|key| &*key.attribute_name))?;
    }
    let mut names = BTreeSet::new();
    let mut indexes = Vec::new();
    if let Some(local) = local {
        if local.is_empty() {
            return Err(Error::invalid("List of LocalSecondaryIndexes is empty"));
        }
        if table.range.is_none() {
            return Err(Error::invalid(
                "Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex",
            ));
        }
        for index in local {
            indexes.push(local_index(index, table, definitions, &mut names)?);
        }
        if local.len() > LOCAL_MAX {
            return Err(Error::invalid(format_args!(
                "Number of LocalSecondaryIndexes exceeds per-table limit of {LOCAL_MAX}"
            )));
        }
    }
    if let Some(global) = global {
        if global.is_empty() {
            return Err(Error::invalid("List of GlobalSecondaryIndexes is empty"));
        }
        for index in global {
            let new = validate_global_index(index, definitions, billing, &mut names, true)?;
            let warm = index.warm_throughput.as_ref();
            table_checks::validate_initial_warm(warm, new.billing, &format!("index {}", new.name))?;
            indexes.push(new);
        }
        if global.len() > GLOBAL_MAX {
            return Err(Error::invalid(format_args!(
                "GlobalSecondaryIndex count exceeds the per-table limit of {GLOBAL_MAX}"
            )));
        }
    }
    if let Some(vectors) = vectors {
        let new =
            vectors::validate_for_new_table(vectors, table, definitions, billing, &mut names)?;
        indexes.extend(new);
    }
    check_projected(indexes.iter().map(|index| &index.projection))?;
    if vectors.is_some() {
        let keys = indexes
            .iter()
            .flat_map(|index| index.hash.iter().chain(&index.range));
        let of_vectors = indexes.iter().filter_map(|index| index.vector.as_ref());
        let searched =
            of_vectors.flat_map(|vector| vector.search.iter().map(|element| &element.key));
        let names = keys.chain(searched).map(|key| key.name.as_str());
        check_all_used(table, definitions, names)?;
    }
    Ok(indexes)
}

/// Rejects definitions that neither the table's key nor an index uses. `keys` are the attributes
/// that the indexes use.
fn check_all_used<'k>(
    table: &Keys<'k>,
    definitions: &Definitions<'_, '_>,
    keys: impl Iterator<Item = &'k str>,
) -> Result<(), Error> {
    let mut keys = keys.peekable();
    if keys.peek().is_none() {
        return Ok(());
    }
    let own = std::iter::once(table.hash).chain(table.range);
    let mut used: Vec<&str> = Vec::new();
    for name in own.chain(keys) {
        if !used.contains(&name) {
            used.push(name);
        }
    }
    let mut defined = definitions.0.iter();
    if defined.all(|one| used.contains(&&*one.attribute_name)) {
        return Ok(());
    }
    in_java_order(&mut used);
    Err(Error::invalid(format_args!(
        "Some AttributeDefinitions are not used. AttributeDefinitions: [{}], keys used: [{}]",
        definitions.names(),
        used.join(", ")
    )))
}

/// Sorts names in the iteration order of a Java `HashSet`, by the low bits of their hashes, as
/// DynamoDB lists them (ack-api-quirks, DDB-TABLE-127).
fn in_java_order(names: &mut [&str]) {
    /// The initial capacity. It doubles when the set is more than three quarters full.
    const BUCKETS: usize = 16;
    let mut buckets = BUCKETS;
    while names.len() * 4 > buckets * 3 {
        buckets *= 2;
    }
    let bucket = |name: &&str| {
        let hash = name.encode_utf16().fold(0u32, |hash, unit| {
            hash.wrapping_mul(31).wrapping_add(u32::from(unit))
        });
        (hash ^ (hash >> 16)) as usize % buckets
    };
    names.sort_by_key(bucket);
}
