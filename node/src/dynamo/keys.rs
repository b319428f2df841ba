//! Keys of items: checked against the schema, encoded as rows, and shown.

use bytes::Bytes;
use kv_core::tables::Table;
use kv_model::encoding::item;
use kv_model::encoding::key::{RowKey, decode_tuple};
use kv_model::expression::{Action, Path, Update, UpdateOperand, UpdateValue, check_scalar_keys};
use kv_model::index::{self, IndexSchema};
use kv_model::json::write_value;
use kv_model::schema::{self, KeyAttribute, TableSchema};
use kv_model::value::Item;

use super::error::Error;
use super::output;

/// Where an item is stored.
#[derive(Clone, Debug)]
pub struct Keyed {
    pub row: Bytes,
    /// Encoded item of the key attributes alone.
    pub key: Bytes,
}

/// Names of the key attributes.
pub fn names(schema: &TableSchema) -> Vec<&str> {
    std::iter::once(&schema.hash)
        .chain(&schema.range)
        .map(|key| key.name.as_str())
        .collect()
}

/// The row of a key.
///
/// # Errors
/// [`Error::Validation`].
pub fn of_key(table: &Table, key: &Item) -> Result<Keyed, Error> {
    let row = table.schema.validate_key(key)?.row(table.id.0).into();
    Ok(Keyed {
        row,
        key: item::encode(key),
    })
}

/// The row of an item by `PutItem`, which names what is wrong.
///
/// # Errors
/// [`Error::Validation`].
pub fn of_item(table: &Table, whole: &Item) -> Result<Keyed, Error> {
    let row = table.schema.extract_key(whole)?.row(table.id.0).into();
    let key: Item = names(&table.schema)
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), whole.get(name)?.clone())))
        .collect();
    Ok(Keyed {
        row,
        key: item::encode(&key),
    })
}

/// The row of an item in a batch, of which the service says less.
///
/// # Errors
/// [`Error::Validation`].
pub fn of_batched_item(table: &Table, whole: &Item) -> Result<Keyed, Error> {
    table
        .schema
        .extract_key(whole)
        .map_err(|error| match error {
            schema::Error::Missing { .. } | schema::Error::Type { .. } => schema::Error::Mismatch,
            other => other,
        })?;
    of_item(table, whole)
}

/// Whether an attribute is part of the key of a table, or of one of its indexes.
pub fn is_key(table: &Table, name: &str) -> bool {
    let own = std::iter::once(&table.schema.hash).chain(&table.schema.range);
    let of_indexes = table.indexes.iter().flat_map(|index| index.schema.keys());
    own.chain(of_indexes).any(|key| key.name == name)
}

/// Refuses an item that an index can't take.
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

/// Refuses an update that, whatever the item holds, gives the key of an index another type or nothing at all, or that reaches into one
/// (dynalite recorded the types and paths from the service, paritysuite/dynamodb-conformance the empty values in `transactIndexKeys`; what
/// depends on the item is refused where that is known, in other words). Indexes are looked at in the order of their names.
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
                check_given(index, key, action)?;
            }
        }
    }
    let paths = update.all_paths();
    check_scalars(table, paths.iter().copied())
}

/// Refuses paths into key attributes of the table and, after those, of its indexes.
///
/// # Errors
/// [`Error::Validation`].
pub fn check_scalars<'p>(
    table: &Table,
    paths: impl Iterator<Item = &'p Path> + Clone,
) -> Result<(), Error> {
    // Most requests have no nested path and need not know the keys.
    if !paths.clone().any(Path::is_nested) {
        return Ok(());
    }
    let indexes = indexes_by_name(table);
    let keys = indexes.iter().flat_map(|index| index.keys());
    let keys: Vec<&str> = keys.map(|key| key.name.as_str()).collect();
    Ok(check_scalar_keys(paths, &names(&table.schema), &keys)?)
}

/// In the order in which the service looks at them.
fn indexes_by_name(table: &Table) -> Vec<&IndexSchema> {
    let mut indexes: Vec<&IndexSchema> = table.indexes.iter().map(|index| &index.schema).collect();
    indexes.sort_unstable_by_key(|index| index.name.as_str());
    indexes
}

/// Refuses an action on a key attribute of an index by what it is known to leave there.
fn check_given(index: &IndexSchema, key: &KeyAttribute, action: &Action) -> Result<(), Error> {
    let given = given_type(action);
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

/// The type of what an action leaves, where the item has no say in it.
fn given_type(action: &Action) -> Option<&'static str> {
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

/// Writes the key of a row as JSON; nothing if the row is no item's.
pub fn write_key(schema: &TableSchema, row: &[u8]) -> Option<Vec<u8>> {
    let row = RowKey::parse(row).ok()?;
    let hash = decode_tuple(row.partition_key).ok()?;
    let range = decode_tuple(row.sort_key).ok()?;
    let attributes = std::iter::once(&schema.hash).chain(&schema.range);
    let mut out = Vec::with_capacity(64);
    output::object(&mut out, |o| {
        for (attribute, value) in attributes.zip(hash.iter().chain(&range)) {
            o.value_of(&attribute.name, |out| write_value(value, out));
        }
    });
    Some(out)
}

impl From<schema::Error> for Error {
    fn from(error: schema::Error) -> Self {
        Error::Validation(error.to_string())
    }
}
