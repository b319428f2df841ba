//! Validates the vector indexes in `CreateTable` and `UpdateTable`. The error messages were
//! recorded from DynamoDB by paritysuite/dynamodb-conformance (`error-messages/vectorIndexes` and
//! `vectorSearch/updateLifecycle`, 2026).

use std::collections::BTreeSet;

use kv_api::tables::{Billing, IndexChange, NewIndex, Table};
use kv_model::schema::KeyAttribute;
use kv_model::vector::{DIMENSIONS_MAX, Distance, SearchElement, VECTORS_MAX, VectorSchema};
use serde::Deserialize;

use super::indexes::{self, Definitions, Keys, Named, ONE_AT_A_TIME, ProjectionInput};
use crate::error::Error;
use crate::input::{Int, Text};

/// The maximum number of elements in a search schema.
const SEARCH_MAX: usize = 20;

/// A vector index definition in a request.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Description<'a> {
    #[serde(borrow)]
    index_name: Text<'a>,
    #[serde(borrow)]
    vector_attribute: Attribute<'a>,
    #[serde(borrow)]
    search_schema: Option<Vec<Element<'a>>>,
    #[serde(borrow)]
    projection: ProjectionInput<'a>,
    dimensions: Int,
    #[serde(borrow)]
    distance_function: Text<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Attribute<'a> {
    #[serde(borrow)]
    attribute_name: Text<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Element<'a> {
    #[serde(borrow)]
    attribute_name: Text<'a>,
    #[serde(borrow)]
    search_schema_element_type: Text<'a>,
}

/// An element of `VectorIndexUpdates`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Update<'a> {
    #[serde(borrow)]
    pub create: Option<Description<'a>>,
    #[serde(borrow)]
    pub delete: Option<Named<'a>>,
}

/// Checks the vector indexes of a new table; `names` are those of its other indexes.
///
/// # Errors
/// [`Error::Validation`].
pub fn validate_for_new_table(
    all: &[Description<'_>],
    table: &Keys<'_>,
    definitions: &Definitions<'_, '_>,
    billing: Billing,
    names: &mut BTreeSet<String>,
) -> Result<Vec<NewIndex>, Error> {
    if all.is_empty() {
        return Err(Error::invalid("List of VectorIndexes is empty"));
    }
    check_billing(billing)?;
    let Some(kind) = definitions.kind(table.hash) else {
        return Err(Error::validation("Invalid KeySchema"));
    };
    let hash = KeyAttribute {
        name: table.hash.to_owned(),
        kind,
    };
    let mut indexes: Vec<NewIndex> = Vec::new();
    for one in all {
        indexes.push(new_index(one, &hash, definitions, &[])?);
        indexes::check_name(&one.index_name, names)?;
    }
    if all.len() > VECTORS_MAX {
        return Err(Error::invalid(format_args!(
            "VectorIndex count exceeds the per-table limit of {VECTORS_MAX}"
        )));
    }
    check_same_dimensions(indexes.iter().filter_map(|index| index.vector.as_ref()))?;
    Ok(indexes)
}

/// Checks that the table is on-demand, which DynamoDB requires for vector indexes.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_billing(billing: Billing) -> Result<(), Error> {
    match billing {
        Billing::PayPerRequest => Ok(()),
        Billing::Provisioned { .. } => Err(Error::invalid(
            "Vector indexes are only supported for PAY_PER_REQUEST tables",
        )),
    }
}

/// Checks that all indexes on the same attribute have the same number of dimensions.
fn check_same_dimensions<'v>(all: impl Iterator<Item = &'v VectorSchema>) -> Result<(), Error> {
    let mut known: Vec<&VectorSchema> = Vec::new();
    for vector in all {
        let other = known.iter().find(|k| k.attribute == vector.attribute);
        if other.is_some_and(|other| other.dimensions != vector.dimensions) {
            return Err(Error::invalid(format_args!(
                "Conflicting attribute definition for '{}'. All VectorIndexes on the same vector attribute must use the same dimensions.",
                vector.attribute
            )));
        }
        known.push(vector);
    }
    Ok(())
}

/// Validates an index for a table with the hash key `hash`. `known` are the attributes that the
/// table already defines.
fn new_index(
    index: &Description<'_>,
    hash: &KeyAttribute,
    definitions: &Definitions<'_, '_>,
    known: &[&KeyAttribute],
) -> Result<NewIndex, Error> {
    let schema = index.search_schema.as_deref().unwrap_or_default();
    let search = search(schema, definitions, known)?;
    let dimensions = u32::try_from(index.dimensions.0).ok();
    let Some(dimensions) = dimensions.filter(|some| (1..=DIMENSIONS_MAX).contains(some)) else {
        return Err(Error::invalid(format_args!(
            "Number of dimensions must be between 1 and {DIMENSIONS_MAX} inclusive."
        )));
    };
    // Input validation has rejected unknown names.
    let distance = Distance::from_name(&index.distance_function).unwrap_or(Distance::Cosine);
    let vector = VectorSchema {
        attribute: index.vector_attribute.attribute_name.to_string(),
        dimensions,
        distance,
        search,
    };
    check_no_key(&vector, hash, definitions, known)?;
    Ok(NewIndex {
        name: index.index_name.to_string(),
        local: false,
        hash: vec![vector.hash().unwrap_or(hash).clone()],
        range: Vec::new(),
        projection: indexes::projection(&index.projection)?,
        billing: Billing::PayPerRequest,
        vector: Some(vector),
    })
}

/// Rejects a vector attribute that is also a key, because no item could satisfy both types.
fn check_no_key(
    vector: &VectorSchema,
    hash: &KeyAttribute,
    definitions: &Definitions<'_, '_>,
    known: &[&KeyAttribute],
) -> Result<(), Error> {
    let name = &vector.attribute;
    let is_searched = vector
        .search
        .iter()
        .any(|element| element.key.name == *name);
    let is_known = known.iter().any(|key| key.name == *name);
    if hash.name == *name || definitions.kind(name).is_some() || is_known || is_searched {
        return Err(conflicting(name));
    }
    Ok(())
}

/// Returns the error for an attribute that is used both as a vector and as a key.
pub fn conflicting(attribute: &str) -> Error {
    Error::invalid(format_args!(
        "Conflicting attribute definition for '{attribute}'. A vector attribute can't be a key attribute."
    ))
}

fn search(
    schema: &[Element<'_>],
    definitions: &Definitions<'_, '_>,
    known: &[&KeyAttribute],
) -> Result<Vec<SearchElement>, Error> {
    let mut names = BTreeSet::new();
    let mut search = Vec::with_capacity(schema.len().min(SEARCH_MAX));
    for element in schema {
        let name = &*element.attribute_name;
        let kind = definitions.kind(name).or_else(|| {
            let known = known.iter().find(|key| key.name == name);
            known.map(|key| key.kind)
        });
        let Some(kind) = kind else {
            return Err(Error::invalid(
                "One element in SearchSchema is not defined in attribute definitions",
            ));
        };
        if !names.insert(name) {
            return Err(Error::invalid(format_args!(
                "SearchSchema contains an attribute more than once: {name}"
            )));
        }
        search.push(SearchElement {
            key: KeyAttribute {
                name: name.to_owned(),
                kind,
            },
            hash: &*element.search_schema_element_type == "HASH",
        });
    }
    if search.iter().filter(|element| element.hash).count() > 1 {
        return Err(Error::invalid(
            "SearchSchema contains more than one HASH element",
        ));
    }
    if search.len() > SEARCH_MAX {
        return Err(Error::invalid(format_args!(
            "SearchSchema contains more than {SEARCH_MAX} elements"
        )));
    }
    Ok(search)
}

/// Validates `VectorIndexUpdates` without the table. Returns the number of indexes that they create
/// or delete.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_updates(updates: &[Update<'_>]) -> Result<usize, Error> {
    for update in updates {
        match (&update.create, &update.delete) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid(
                    "Only one vector index action is allowed per VectorIndexUpdate object",
                ));
            }
            (None, None) => {
                return Err(Error::invalid(
                    "One of VectorIndexUpdate.Create, VectorIndexUpdate.Delete must not be null",
                ));
            }
            _ => {}
        }
    }
    Ok(updates.len())
}

/// Rejects the creation or deletion of other indexes while a vector index is changing. That index
/// itself may be deleted once its backfill has started. DynamoDB reports this before it reports
/// that the table is being updated.
///
/// # Errors
/// [`Error::ResourceInUse`], [`Error::LimitExceeded`].
pub fn check_phase(updates: &[Update<'_>], others: bool, table: &Table) -> Result<(), Error> {
    let mut changing = table.indexes.iter();
    let changing = changing.find(|index| index.is_vector() && index.is_changing());
    let Some(changing) = changing else {
        return Ok(());
    };
    let name = &changing.schema.name;
    let deletes = |update: &Update<'_>| {
        update.create.is_none()
            && update
                .delete
                .as_ref()
                .is_some_and(|delete| *delete.index_name == **name)
    };
    let deletes_only_it = !others && updates.iter().all(deletes);
    match changing.status {
        _ if updates.is_empty() && !others => Ok(()),
        _ if !deletes_only_it => Err(Error::LimitExceeded(ONE_AT_A_TIME.into())),
        _ => indexes::check_deletable(changing, table),
    }
}

/// Converts validated `VectorIndexUpdates` to at most one index creation or deletion.
///
/// # Errors
/// [`Error::Validation`], [`Error::ResourceNotFound`], [`Error::LimitExceeded`].
pub fn change(
    updates: &[Update<'_>],
    table: &Table,
    definitions: &Definitions<'_, '_>,
    billing: Billing,
) -> Result<Option<IndexChange>, Error> {
    let Some(update) = updates.first() else {
        return Ok(None);
    };
    if let Some(delete) = &update.delete {
        return match table.index(&delete.index_name) {
            Some(index) if index.is_vector() => {
                Ok(Some(IndexChange::Delete(delete.index_name.to_string())))
            }
            _ => Err(Error::ResourceNotFound(format!(
                "Requested resource not found: Index: {} not found",
                &*delete.index_name
            ))),
        };
    }
    let Some(create) = &update.create else {
        return Ok(None);
    };
    if table.index(&create.index_name).is_some() {
        return Err(Error::validation(
            "Attempting to create an index which already exists",
        ));
    }
    check_billing(billing)?;
    let vectors = || {
        let indexes = table.indexes.iter();
        indexes.filter_map(|index| index.schema.vector.as_ref())
    };
    if vectors().count() >= VECTORS_MAX {
        return Err(Error::LimitExceeded(format!(
            "Subscriber limit exceeded: VectorIndex count exceeds the per-table limit of {VECTORS_MAX}"
        )));
    }
    let known = table.attribute_definitions();
    let new = new_index(create, &table.schema.hash, definitions, &known)?;
    if let Some(vector) = &new.vector {
        for element in &vector.search {
            let key = (&element.key, if element.hash { "HASH" } else { "RANGE" });
            indexes::check_kind(key, &known)?;
        }
    }
    check_same_dimensions(vectors().chain(&new.vector))?;
    let projections = table.indexes.iter().map(|index| &index.schema.projection);
    indexes::check_projected(projections.chain([&new.projection]))?;
    Ok(Some(IndexChange::Create(new)))
}
