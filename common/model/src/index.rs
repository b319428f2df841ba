//! Secondary indexes: the row key and the payload of an item's index entry.
//!
//! ```text
//! local   table | token | partition key | id | index range, table range
//! global  index | token | index hash    | 0  | index range, table hash, table range
//! ```
//! A local index stores its entries in the item's partition. A global index has its own keyspace.
//!
//! A vector index is a global index whose entries also contain the vector (see [`crate::vector`]).
//! Its hash key is that of its search schema if there is one, and otherwise that of the table.
//!
//! The payload of an entry is an encoded item with the projected attributes, so entries are read
//! like items. Indexes are sparse: an item has no entry if one of the index's key attributes is
//! missing or has the wrong type.

use bytes::Bytes;

use crate::encoding::Error as EncodingError;
use crate::encoding::item;
use crate::encoding::key::{self, ITEM_INDEX, Part, RowKey, row_key};
use crate::schema::{
    self, HASH_KEY_LEN_MAX, KeyAttribute, KeyKind, RANGE_KEY_LEN_MAX, TableSchema,
};
use crate::value::{AttributeValue, ITEM_SIZE_MAX, Item, item_size};
use crate::vector::{self, InvalidVector, VectorSchema};

/// The maximum number of local secondary indexes per table.
pub const LOCAL_MAX: usize = 5;
/// The maximum number of global secondary indexes per table.
pub const GLOBAL_MAX: usize = 20;
/// The maximum number of projected non-key attributes, summed over all indexes of a table.
pub const PROJECTED_MAX: usize = 100;

/// The attributes that an entry contains in addition to the index and table keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Projection {
    KeysOnly,
    Include(Vec<String>),
    All,
}

/// Where the entries of an index are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Next to the items, under this index number.
    Local(u8),
    /// In the keyspace with this ID.
    Global(u64),
}

/// A secondary index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexSchema {
    pub name: String,
    pub place: Place,
    /// The hash key: one attribute, or up to four for a global index.
    pub hash: Vec<KeyAttribute>,
    /// The range key: at most one attribute, or up to four for a global index.
    pub range: Vec<KeyAttribute>,
    pub projection: Projection,
    /// Present if this is a vector index.
    pub vector: Option<VectorSchema>,
}

/// An item's entry in an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub row: Vec<u8>,
    /// The projected attributes, as an encoded item.
    pub item: Bytes,
}

/// An entry without its row key, which is expensive to compute. Two entries of one item in one
/// index have the same row key exactly if they have the same `key`.
#[derive(Clone, Debug, PartialEq)]
pub struct EntryContent {
    /// The values of the index's hash key and of its range key.
    pub key: (Vec<AttributeValue>, Vec<AttributeValue>),
    /// The projected attributes, as an encoded item.
    pub item: Bytes,
}

/// The reason why an item is invalid for an index. Displays as DynamoDB's error message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "One or more parameter values were invalid: Type mismatch for Index Key {attribute} Expected: {} Actual: {actual} IndexName: {index}",
        .expected.name()
    )]
    Type {
        attribute: String,
        expected: schema::KeyKind,
        actual: &'static str,
        index: String,
    },
    #[error(
        "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty {kind} value. IndexName: {index}, IndexKey: {attribute}"
    )]
    Empty {
        kind: &'static str,
        index: String,
        attribute: String,
    },
    // Recorded from DynamoDB (wellcomecollection/platform issue 2285).
    #[error(
        "One or more parameter values were invalid: Size limit exceeded for Index Key {attribute} Actual Size: {size} bytes Max Size: {max} bytes IndexName: {index}"
    )]
    TooLong {
        attribute: String,
        size: usize,
        max: usize,
        index: String,
    },
    /// The item and its local index entries together exceed the item size limit.
    #[error("Item size has exceeded the maximum allowed size")]
    ItemTooLarge,
    // The missing colons and periods in the following messages match DynamoDB.
    #[error(
        "One or more parameter values were invalid. Attribute '{attribute}' type mismatch. Expected: {}, Actual: {actual}. IndexName: {index}",
        .expected.name()
    )]
    SearchType {
        attribute: String,
        expected: schema::KeyKind,
        actual: &'static str,
        index: String,
    },
    #[error(
        "One or more parameter values were invalid. Invalid type for parameter {attribute}, Expected: 32-bit floating point number list IndexName: {index}"
    )]
    VectorType { attribute: String, index: String },
    #[error(
        "One or more parameter values were invalid. Invalid size for parameter {attribute}, Expected: {expected}, Actual: {actual} IndexName: {index}"
    )]
    VectorSize {
        attribute: String,
        expected: u32,
        actual: usize,
        index: String,
    },
    #[error(
        "One or more parameter values were invalid. Invalid type for parameter {attribute}[{at}], Expected: 32-bit floating point number, Actual: {actual}. IndexName: {index}"
    )]
    VectorElement {
        attribute: String,
        at: usize,
        actual: &'static str,
        index: String,
    },
    #[error(
        "One or more parameter values were invalid. Invalid value for parameter {attribute}[{at}], Value: {value} is outside valid range [-3.4028235E38, 3.4028235E38]. IndexName: {index}"
    )]
    VectorRange {
        attribute: String,
        at: usize,
        value: crate::Number,
        index: String,
    },
    #[error("cannot decode the item: {0}")]
    Encoding(#[from] EncodingError),
}

impl Error {
    /// Returns the error message for an item that results from an update.
    pub fn update_message(&self) -> String {
        match self {
            Error::Type { .. } => "The update expression attempted to update the secondary index key to unsupported type".into(),
            Error::Empty { kind, .. } => format!(
                "One or more parameter values are not valid. The update expression attempted to update a secondary index key \
                 to a value that is not supported. The AttributeValue for a key attribute cannot contain an empty {kind} value."
            ),
            // DynamoDB's API reference lists this among the cancellation reasons of a transaction.
            Error::TooLong { .. } => "The update expression attempted to update the secondary index key beyond allowed size limits".into(),
            Error::ItemTooLarge => "Item size to update has exceeded the maximum allowed size".into(),
            other => other.to_string(),
        }
    }
}

/// Validates an encoded item against all indexes and returns the first error. DynamoDB checks
/// indexes in name order (paritysuite/dynamodb-conformance, `error-messages/indexKeyValues`, 2026).
pub fn first_violation<'i>(
    table: &TableSchema,
    indexes: impl IntoIterator<Item = &'i IndexSchema> + Clone,
    encoded: &[u8],
) -> Option<Error> {
    let violations = indexes
        .clone()
        .into_iter()
        .filter_map(|index| Some((index.name.as_str(), index.check(encoded).err()?)));
    let first = violations.min_by_key(|(name, _)| *name);
    match first {
        Some((_, reason)) => Some(reason),
        None => check_with_entries(table, indexes, encoded).err(),
    }
}

/// Checks the combined size of an item and its local index entries (developer guide, "Item size
/// considerations" for local secondary indexes).
fn check_with_entries<'i>(
    table: &TableSchema,
    indexes: impl IntoIterator<Item = &'i IndexSchema>,
    encoded: &[u8],
) -> Result<(), Error> {
    let mut local = indexes
        .into_iter()
        .filter(|index| index.is_local())
        .peekable();
    if local.peek().is_none() {
        return Ok(());
    }
    let mut size = item::size(encoded)?;
    // Most items stay below the limit even if every index projects all attributes.
    if size * (LOCAL_MAX + 1) <= ITEM_SIZE_MAX {
        return Ok(());
    }
    for index in local {
        size += index.entry_size(table, encoded)?;
    }
    if size > ITEM_SIZE_MAX {
        Err(Error::ItemTooLarge)
    } else {
        Ok(())
    }
}

impl IndexSchema {
    pub fn is_local(&self) -> bool {
        matches!(self.place, Place::Local(_))
    }

    /// Returns the index's key attributes, hash key first.
    pub fn keys(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.hash.iter().chain(&self.range)
    }

    /// Returns the distinct names of the index and table key attributes, which identify an entry.
    pub fn key_names<'a>(&'a self, table: &'a TableSchema) -> Vec<&'a str> {
        let table = std::iter::once(&table.hash).chain(&table.range);
        let mut names: Vec<&str> = Vec::new();
        for key in self.keys().chain(table) {
            if !names.contains(&key.name.as_str()) {
                names.push(&key.name);
            }
        }
        names
    }

    /// Returns the names of the attributes that are projected regardless of the projection type:
    /// the keys and, for a vector index, the search attributes and the vector.
    fn required_names<'a>(&'a self, table: &'a TableSchema) -> Vec<&'a str> {
        let mut names = self.key_names(table);
        if let Some(vector) = &self.vector {
            let searched = vector.search.iter().map(|element| &*element.key.name);
            names.extend(searched.chain([&*vector.attribute]));
        }
        names
    }

    /// Returns whether the index projects this top-level attribute.
    pub fn projects(&self, table: &TableSchema, attribute: &str) -> bool {
        match &self.projection {
            Projection::All => true,
            Projection::KeysOnly => self.required_names(table).contains(&attribute),
            Projection::Include(included) => {
                included.iter().any(|name| name == attribute)
                    || self.required_names(table).contains(&attribute)
            }
        }
    }

    /// Validates the attributes of an encoded item that this index uses.
    ///
    /// # Errors
    /// Fails if a key attribute has the wrong type, is empty or is too long, or if the vector or a
    /// search attribute is invalid.
    pub fn check(&self, encoded: &[u8]) -> Result<(), Error> {
        if let Some(vector) = &self.vector
            && let Some(value) = item::get(encoded, &vector.attribute)?
        {
            let read = vector.read(&value);
            read.map_err(|invalid| self.vector_error(vector, invalid))?;
        }
        self.check_keys(encoded)
    }

    /// Like [`check`](Self::check), but does not validate the vector.
    fn check_keys(&self, encoded: &[u8]) -> Result<(), Error> {
        for element in self.vector.iter().flat_map(|vector| &vector.search) {
            self.check_search_attribute(&element.key, encoded)?;
        }
        for (keys, max) in [
            (&self.hash, HASH_KEY_LEN_MAX),
            (&self.range, RANGE_KEY_LEN_MAX),
        ] {
            let mut len = 0;
            for key in keys {
                if let Some(value) = item::get(encoded, &key.name)? {
                    let part_len = self.check_value(key, &value)?;
                    // The limit applies to each hash attribute, but to the sum of the range
                    // attributes.
                    len = if std::ptr::eq(keys, &self.range) {
                        len + part_len
                    } else {
                        part_len
                    };
                    if len > max {
                        return Err(Error::TooLong {
                            attribute: key.name.clone(),
                            size: len,
                            max,
                            index: self.name.clone(),
                        });
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the type of a search attribute of a vector index.
    fn check_search_attribute(&self, key: &KeyAttribute, encoded: &[u8]) -> Result<(), Error> {
        match item::get(encoded, &key.name)? {
            Some(value) if key.check_kind(&value).is_none() => Err(Error::SearchType {
                attribute: key.name.clone(),
                expected: key.kind,
                actual: value.type_name(),
                index: self.name.clone(),
            }),
            _ => Ok(()),
        }
    }

    fn vector_error(&self, vector: &VectorSchema, invalid: InvalidVector) -> Error {
        let (attribute, index) = (vector.attribute.clone(), self.name.clone());
        match invalid {
            InvalidVector::Type => Error::VectorType { attribute, index },
            InvalidVector::Size(actual) => Error::VectorSize {
                attribute,
                expected: vector.dimensions,
                actual,
                index,
            },
            InvalidVector::Element(at, actual) => Error::VectorElement {
                attribute,
                at,
                actual,
                index,
            },
            InvalidVector::Range(at, value) => Error::VectorRange {
                attribute,
                at,
                value,
                index,
            },
        }
    }

    /// Checks that a key value has the right type and is not empty. Returns its length in bytes (0
    /// for a number), without checking it against the limit.
    ///
    /// # Errors
    /// [`Error::Type`], [`Error::Empty`].
    pub fn check_value(&self, key: &KeyAttribute, value: &AttributeValue) -> Result<usize, Error> {
        let empty = |kind| Error::Empty {
            kind,
            index: self.name.clone(),
            attribute: key.name.clone(),
        };
        match key.check_kind(value) {
            None => Err(Error::Type {
                attribute: key.name.clone(),
                expected: key.kind,
                actual: value.type_name(),
                index: self.name.clone(),
            }),
            Some(Part::S("")) => Err(empty("string")),
            Some(Part::B([])) => Err(empty("binary")),
            Some(Part::S(text)) => Ok(text.len()),
            Some(Part::B(bytes)) => Ok(bytes.len()),
            Some(Part::N(_)) => Ok(0),
        }
    }

    /// Rejects an empty string or binary as a key value.
    ///
    /// # Errors
    /// [`Error::Empty`].
    pub fn check_not_empty(&self, key: &KeyAttribute, value: &AttributeValue) -> Result<(), Error> {
        match self.check_value(key, value) {
            Err(error @ Error::Empty { .. }) => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the index entry for the encoded item in row `base`. Returns `None` if the item lacks
    /// a key attribute or the vector, or if [`check`](Self::check) rejects it.
    ///
    /// # Errors
    /// Fails if `encoded` is not a valid item.
    pub fn entry(
        &self,
        table: &TableSchema,
        base: &RowKey<'_>,
        encoded: &Bytes,
    ) -> Result<Option<Entry>, EncodingError> {
        let Some(EntryContent { key, item }) = self.entry_content(table, encoded)? else {
            return Ok(None);
        };
        let row = self.row(base, &key.0, &key.1);
        Ok(row.map(|row| Entry { row, item }))
    }

    /// Like [`entry`](Self::entry), but does not compute the row key.
    ///
    /// # Errors
    /// Fails if `encoded` is not a valid item.
    pub fn entry_content(
        &self,
        table: &TableSchema,
        encoded: &Bytes,
    ) -> Result<Option<EntryContent>, EncodingError> {
        let (Some(hash), Some(range)) =
            (values(&self.hash, encoded)?, values(&self.range, encoded)?)
        else {
            return Ok(None);
        };
        let vector = match &self.vector {
            None => None,
            Some(vector) => match item::get(encoded, &vector.attribute)? {
                Some(value) => Some((vector, value)),
                None => return Ok(None),
            },
        };
        // An item that was written before the index was created may have an oversized key.
        if self.check_keys(encoded).is_err() {
            return Ok(None);
        }
        let item = match vector {
            None => self.project(table, encoded)?,
            Some((vector, value)) => match vector.read(&value) {
                Ok(floats) => self.project_with_vector(table, encoded, vector, &floats)?,
                Err(_) => return Ok(None),
            },
        };
        let key = (hash, range);
        Ok(Some(EntryContent { key, item }))
    }

    /// Returns the size of an item's entry in bytes by DynamoDB's rules, or 0 if it has no entry.
    fn entry_size(&self, table: &TableSchema, encoded: &[u8]) -> Result<usize, EncodingError> {
        for key in self.keys() {
            if item::get(encoded, &key.name)?.is_none() {
                return Ok(0);
            }
        }
        let included: &[String] = match &self.projection {
            Projection::All => return item::size(encoded),
            Projection::KeysOnly => &[],
            Projection::Include(names) => names,
        };
        Ok(item_size(
            &self.select_attributes(table, encoded, included)?,
        ))
    }

    fn row(
        &self,
        base: &RowKey<'_>,
        hash: &[AttributeValue],
        range: &[AttributeValue],
    ) -> Option<Vec<u8>> {
        let parts = |values: &'_ [AttributeValue]| -> Option<Vec<u8>> {
            let parts: Option<Vec<Part<'_>>> = values.iter().map(Part::new).collect();
            Some(key::tuple(&parts?))
        };
        let mut sort = parts(range)?;
        Some(match self.place {
            Place::Local(id) => {
                sort.extend_from_slice(base.sort_key);
                row_key(base.table, base.token, base.partition_key, id, &sort)
            }
            Place::Global(keyspace) => {
                sort.extend_from_slice(key::strip_terminator(base.partition_key));
                sort.extend_from_slice(base.sort_key);
                let hash: Option<Vec<Part<'_>>> = hash.iter().map(Part::new).collect();
                let partition = key::partition_key(&hash?);
                row_key(
                    keyspace,
                    key::token(&partition),
                    &partition,
                    ITEM_INDEX,
                    &sort,
                )
            }
        })
    }

    fn project(&self, table: &TableSchema, encoded: &Bytes) -> Result<Bytes, EncodingError> {
        let included: &[String] = match &self.projection {
            Projection::All => return Ok(encoded.clone()),
            Projection::KeysOnly => &[],
            Projection::Include(names) => names,
        };
        Ok(item::encode(
            &self.select_attributes(table, encoded, included)?,
        ))
    }

    /// Decodes the attributes that every entry contains, plus those in `included`.
    fn select_attributes(
        &self,
        table: &TableSchema,
        encoded: &[u8],
        included: &[String],
    ) -> Result<Item, EncodingError> {
        let names = self.required_names(table).into_iter();
        let mut part = Item::new();
        for name in names.chain(included.iter().map(String::as_str)) {
            if let Some(value) = item::get(encoded, name)? {
                part.insert(name.to_owned(), value);
            }
        }
        Ok(part)
    }

    /// Encodes the projected attributes, with the vector in its packed binary form.
    fn project_with_vector(
        &self,
        table: &TableSchema,
        encoded: &Bytes,
        vector: &VectorSchema,
        floats: &[f32],
    ) -> Result<Bytes, EncodingError> {
        let mut part = match &self.projection {
            Projection::All => item::decode(encoded)?,
            Projection::KeysOnly => self.select_attributes(table, encoded, &[])?,
            Projection::Include(included) => self.select_attributes(table, encoded, included)?,
        };
        part.insert(vector.attribute.clone(), vector::store(floats));
        Ok(item::encode(&part))
    }

    /// Converts an `ExclusiveStartKey` to a row key of this index. `key` must contain exactly the
    /// index and table key attributes.
    ///
    /// # Errors
    /// Returns a [`schema::Error`] if `key` does not match the key schemas.
    pub fn row_of_key(
        &self,
        table_id: u64,
        table: &TableSchema,
        key: &Item,
    ) -> Result<Vec<u8>, schema::Error> {
        let names = self.key_names(table);
        if key.len() != names.len() || names.iter().any(|name| !key.contains_key(*name)) {
            return Err(schema::Error::Mismatch);
        }
        let own: Item = std::iter::once(&table.hash)
            .chain(&table.range)
            .filter_map(|k| Some((k.name.clone(), key.get(&k.name)?.clone())))
            .collect();
        let base = table.validate_key(&own)?.row(table_id);
        let base = RowKey::parse(&base).map_err(|_| schema::Error::Mismatch)?;
        let values = |keys: &[KeyAttribute]| -> Result<Vec<AttributeValue>, schema::Error> {
            let mut values = Vec::with_capacity(keys.len());
            for attribute in keys {
                let value = key.get(&attribute.name).ok_or(schema::Error::Mismatch)?;
                attribute.check_kind(value).ok_or(schema::Error::Mismatch)?;
                values.push(value.clone());
            }
            Ok(values)
        };
        self.row(&base, &values(&self.hash)?, &values(&self.range)?)
            .ok_or(schema::Error::Mismatch)
    }

    /// Decodes the index and table key attributes from an entry's row key, for `LastEvaluatedKey`.
    ///
    /// # Errors
    /// Fails if `row` is not a valid row key.
    pub fn key_of_row(&self, table: &TableSchema, row: &[u8]) -> Result<Item, EncodingError> {
        let row = RowKey::parse(row)?;
        let hash = key::decode_tuple(row.partition_key)?;
        let mut sort = key::decode_tuple(row.sort_key)?.into_iter();
        let range: Vec<AttributeValue> = sort.by_ref().take(self.range.len()).collect();
        let mut key = Item::new();
        let table_hash = match self.place {
            Place::Local(_) => hash.first().cloned(),
            Place::Global(_) => sort.next(),
        };
        let names = |keys: &[KeyAttribute]| keys.iter().map(|k| k.name.clone()).collect::<Vec<_>>();
        key.extend(names(&self.hash).into_iter().zip(hash));
        key.extend(names(&self.range).into_iter().zip(range));
        if let Some(value) = table_hash {
            key.insert(table.hash.name.clone(), value);
        }
        if let (Some(range), Some(value)) = (&table.range, sort.next()) {
            key.insert(range.name.clone(), value);
        }
        // A page has ended at a collection without entries, so any key in it continues the scan.
        if row.sort_key.is_empty() && self.is_local() {
            for attribute in self.range.iter().chain(&table.range) {
                let value = match attribute.kind {
                    KeyKind::S => AttributeValue::S("0".into()),
                    KeyKind::N => AttributeValue::N(0.into()),
                    KeyKind::B => AttributeValue::B(Bytes::from_static(b"0")),
                };
                key.insert(attribute.name.clone(), value);
            }
        }
        Ok(key)
    }

    /// Returns the row key of the item that a local index entry belongs to.
    ///
    /// # Errors
    /// Fails if `entry` is not a valid row key of a local index.
    pub fn base_row(entry: &[u8]) -> Result<Vec<u8>, EncodingError> {
        let row = RowKey::parse(entry)?;
        let rest = key::skip_part(row.sort_key)?;
        Ok(row_key(
            row.table,
            row.token,
            row.partition_key,
            ITEM_INDEX,
            rest,
        ))
    }
}

/// Returns the values of `keys` in an encoded item, or `None` if one is missing, is empty or has
/// the wrong type.
fn values(
    keys: &[KeyAttribute],
    encoded: &[u8],
) -> Result<Option<Vec<AttributeValue>>, EncodingError> {
    let mut values = Vec::with_capacity(keys.len());
    for key in keys {
        match item::get(encoded, &key.name)? {
            Some(value)
                if key
                    .check_kind(&value)
                    .is_some_and(|part| !matches!(part, Part::S("") | Part::B([]))) =>
            {
                values.push(value)
            }
            _ => return Ok(None),
        }
    }
    Ok(Some(values))
}

#[cfg(test)]
mod tests;
