//! Validates item keys against the schema, encodes them as row keys, and decodes them again.

use bytes::Bytes;
use kv_api::tables::Table;
use kv_model::encoding::item;
use kv_model::encoding::key::{RowKey, decode_tuple};
use kv_model::expression::{Action, Path, Update, UpdateOperand, UpdateValue, check_scalar_keys};
use kv_model::index::{self, IndexSchema};
use kv_model::schema::{self, KeyAttribute, TableSchema};
use kv_model::value::Item;

use super::error::Error;

/// The primary key of an item, in both of its encodings.
#[derive(Clone, Debug)]
pub struct EncodedKey {
    pub row: Bytes,
    /// An encoded item that contains only the key attributes.
    pub key: Bytes,
}

/// Returns the names of the key attributes.
pub fn names(schema: &TableSchema) -> Vec<&str> {
    std::iter::once(&schema.hash)
        .chain(&schema.range)
        .map(|key| key.name.as_str())
        .collect()
}

/// Validates and encodes a primary key.
///
/// # Errors
/// [`Error::Validation`].
pub fn encode_key(table: &Table, key: &Item) -> Result<EncodedKey, Error> {
    Ok(EncodedKey {
        row: row_of_key(table, key)?,
        key: item::encode(key),
    })
}

/// Like [`encode_key`], for a read, which needs only the row.
///
/// # Errors
/// [`Error::Validation`].
pub fn row_of_key(table: &Table, key: &Item) -> Result<Bytes, Error> {
    Ok(table.schema.validate_key(key)?.row(table.id.0).into())
}

/// Extracts the key of a `PutItem` item. Errors name the offending attribute.
///
/// # Errors
/// [`Error::Validation`].
pub fn key_of_item(table: &Table, whole: &Item) -> Result<EncodedKey, Error> {
    let row = table.schema.extract_key(whole)?.row(table.id.0).into();
    let key: Item = names(&table.schema)
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), whole.get(name)?.clone())))
        .collect();
    Ok(EncodedKey {
        row,
        key: item::encode(&key),
    })
}

/// Extracts the key of an item in a batch, for which DynamoDB's errors are less specific.
///
/// # Errors
/// [`Error::Validation`].
pub fn key_of_batch_item(table: &Table, whole: &Item) -> Result<EncodedKey, Error> {
    table
        .schema
        .extract_key(whole)
        .map_err(|error| match error {
            schema::Error::Missing { .. } | schema::Error::Type { .. } => schema::Error::Mismatch,
            other => other,
        })?;
    key_of_item(table, whole)
}

/// Returns whether an attribute is part of the key of the table or of any of its indexes.
pub fn is_key(table: &Table, name: &str) -> bool {
    let own = std::iter::once(&table.schema.hash).chain(&table.schema.range);
    let of_indexes = table.indexes.iter().flat_map(|index| index.schema.keys());
    own.chain(of_indexes).any(|key| key.name == name)
}

/// Rejects an item that violates the schema of an index.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_indexes(table: &Table, encoded: &[u8]) -> Result<(), Error> {
    let indexes = table.indexes.iter().map(|index| &index.schema);
    match index::first_violation(&table.schema, indexes, encoded) {
        Some(reason) => Err(Error::Validation(reason.to_string())),
        None => Ok(()),
    }
}

/// Rejects an update that is invalid for every item: one that sets an index key to the wrong type
/// or to an empty value, or that uses a nested path into a key. Indexes are checked in name order.
/// Violations that depend on the item are detected later, with different messages.
///
/// dynalite recorded DynamoDB's errors for types and paths, and paritysuite/dynamodb-conformance
/// (`transactIndexKeys`) those for empty values.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_index_update(table: &Table, update: &Update) -> Result<(), Error> {
    let written = |name: &str| {
        let is_it = |action: &&Action| {
            let path = action.path();
            path.head() == name && !path.is_nested()
        };
        update.actions().iter().find(is_it)
    };
    for index in indexes_by_name(table) {
        for key in index.keys() {
            if let Some(action) = written(&key.name) {
                check_index_key_action(index, key, action)?;
            }
        }
    }
    let paths = update.all_paths();
    check_scalars(table, paths.iter().copied())
}

/// Rejects nested paths into key attributes, checking the table first and then its indexes.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_scalars<'p>(
    table: &Table,
    paths: impl Iterator<Item = &'p Path> + Clone,
) -> Result<(), Error> {
    // Most requests have no nested path, so avoid collecting the keys.
    if !paths.clone().any(Path::is_nested) {
        return Ok(());
    }
    let indexes = indexes_by_name(table);
    let keys = indexes.iter().flat_map(|index| index.keys());
    let keys: Vec<&str> = keys.map(|key| key.name.as_str()).collect();
    Ok(check_scalar_keys(paths, &names(&table.schema), &keys)?)
}

/// Returns the indexes in the order in which DynamoDB checks them.
fn indexes_by_name(table: &Table) -> Vec<&IndexSchema> {
    let mut indexes: Vec<&IndexSchema> = table.indexes.iter().map(|index| &index.schema).collect();
    indexes.sort_unstable_by_key(|index| index.name.as_str());
    indexes
}

/// Rejects an action on an index key attribute if its result is known to be invalid.
fn check_index_key_action(
    index: &IndexSchema,
    key: &KeyAttribute,
    action: &Action,
) -> Result<(), Error> {
    let given = result_type(action);
    if let Some(actual) = given.filter(|actual| *actual != key.kind.name()) {
        let error = index::Error::Type {
            attribute: key.name.clone(),
            expected: key.kind,
            actual,
            index: index.name.clone(),
        };
        return Err(Error::Validation(error.to_string()));
    }
    if let Action::Set { value, .. } = action
        && let UpdateValue::Operand(UpdateOperand::Value(value)) = value
        && let Err(error) = index.check_value(key, value)
    {
        return Err(Error::Validation(error.update_message()));
    }
    Ok(())
}

/// Returns the type of an action's result, unless it depends on the item.
fn result_type(action: &Action) -> Option<&'static str> {
    match action {
        Action::Set { value, .. } => match value {
            UpdateValue::Sum(..) | UpdateValue::Difference(..) => Some("N"),
            UpdateValue::Operand(UpdateOperand::Value(value)) => Some(value.type_name()),
            UpdateValue::Operand(UpdateOperand::ListAppend(..)) => Some("L"),
            UpdateValue::Operand(UpdateOperand::Path(_) | UpdateOperand::IfNotExists(..)) => None,
        },
        Action::Add { operand, .. } | Action::Delete { operand, .. } => Some(operand.type_name()),
        Action::Remove { .. } => None,
    }
}

/// Returns the primary key of an item's row.
pub fn key_of_row(schema: &TableSchema, row: &[u8]) -> Result<Item, kv_model::encoding::Error> {
    let row = RowKey::parse(row)?;
    let hash = decode_tuple(row.partition_key)?;
    let range = decode_tuple(row.sort_key)?;
    let attributes = std::iter::once(&schema.hash).chain(&schema.range);
    let names = attributes.map(|attribute| attribute.name.clone());
    Ok(names.zip(hash.into_iter().chain(range)).collect())
}

impl From<schema::Error> for Error {
    fn from(error: schema::Error) -> Self {
        Error::Validation(error.to_string())
    }
}
