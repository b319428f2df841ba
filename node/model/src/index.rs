//! Secondary indexes: which entry an item has in an index, and where.
//!
//! ```text
//!   local   table | token | partition key | id | index range, table range       in the item's own partition
//!   global  index | token | index hash    | 0  | index range, table hash, table range       a keyspace of its own
//! ```
//! A vector index is a global one: its hash is that of its search schema, else the table's, and its entries hold the vector too
//! ([`crate::vector`]).
//!
//! An entry's payload is the encoded item of the projected attributes, so that an entry reads like an item. An item that lacks a
//! key attribute of the index, or has it with another type, has no entry: indexes are sparse.

use bytes::Bytes;

use crate::encoding::Error as EncodingError;
use crate::encoding::item;
use crate::encoding::key::{self, ITEM_INDEX, Part, RowKey, row_key};
use crate::schema::{self, HASH_KEY_LEN_MAX, KeyAttribute, RANGE_KEY_LEN_MAX, TableSchema};
use crate::value::{AttributeValue, ITEM_SIZE_MAX, Item, item_size};
use crate::vector::{self, VectorSchema, Wrong};

/// Local indexes of a table.
pub const LOCAL_MAX: usize = 5;
/// Global indexes of a table.
pub const GLOBAL_MAX: usize = 20;
/// Non-key attributes that the indexes of a table project, all together.
pub const PROJECTED_MAX: usize = 100;

/// What an entry holds besides the keys of index and table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Projection {
    KeysOnly,
    Include(Vec<String>),
    All,
}

/// Where the entries of an index are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Beside the items, under this index number.
    Local(u8),
    /// In a keyspace of this id.
    Global(u64),
}

/// A secondary index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexSchema {
    pub name: String,
    pub place: Place,
    /// One attribute, of a global index up to four.
    pub hash: Vec<KeyAttribute>,
    /// None or one attribute, of a global index up to four.
    pub range: Vec<KeyAttribute>,
    pub projection: Projection,
    /// Of a vector index.
    pub vector: Option<VectorSchema>,
}

/// An item's entry in an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub row: Vec<u8>,
    /// Encoded item of the projected attributes.
    pub item: Bytes,
}

/// Why an item can't be stored in a table with this index: the service's words.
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
    // Recorded from the service (wellcomecollection/platform issue 2285).
    #[error(
        "One or more parameter values were invalid: Size limit exceeded for Index Key {attribute} Actual Size: {size} bytes Max Size: {max} bytes IndexName: {index}"
    )]
    TooLong {
        attribute: String,
        size: usize,
        max: usize,
        index: String,
    },
    /// Of an item that its entries in local indexes make too large.
    #[error("Item size has exceeded the maximum allowed size")]
    ItemTooLarge,
    // Without a colon, and now and then without a full stop: the service's.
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
    #[error("an encoded item can't be read: {0}")]
    Encoding(#[from] EncodingError),
}

impl Error {
    /// The words for an item that comes of an update, where they differ.
    pub fn in_update(&self) -> String {
        match self {
            Error::Type { .. } => "The update expression attempted to update the secondary index key to unsupported type".into(),
            Error::Empty { kind, .. } => format!(
                "One or more parameter values are not valid. The update expression attempted to update a secondary index key \
                 to a value that is not supported. The AttributeValue for a key attribute cannot contain an empty {kind} value."
            ),
            // As the service's reference lists it among the reasons of a cancelled transaction.
            Error::TooLong { .. } => "The update expression attempted to update the secondary index key beyond allowed size limits".into(),
            Error::ItemTooLarge => "Item size to update has exceeded the maximum allowed size".into(),
            other => other.to_string(),
        }
    }
}

/// Why the first index that can't take an item can't: the service looks at them in the order of their names (paritysuite/dynamodb-conformance,
/// `error-messages/indexKeyValues`, 2026).
pub fn first_refusal<'i>(
    table: &TableSchema,
    indexes: impl IntoIterator<Item = &'i IndexSchema> + Clone,
    encoded: &[u8],
) -> Option<Error> {
    let refusals = indexes
        .clone()
        .into_iter()
        .filter_map(|index| Some((index.name.as_str(), index.check(encoded).err()?)));
    let first = refusals.min_by_key(|(name, _)| *name);
    match first {
        Some((_, reason)) => Some(reason),
        None => check_with_entries(table, indexes, encoded).err(),
    }
}

/// An item's entries in local indexes count for its size (developer guide, "Item size considerations" of local secondary indexes).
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
    // Most are far from the limit whatever their entries hold.
    if size * (LOCAL_MAX + 1) <= ITEM_SIZE_MAX {
        return Ok(());
    }
    for index in local {
        size += index.entry_size(table, encoded)?;
    }
    match size > ITEM_SIZE_MAX {
        true => Err(Error::ItemTooLarge),
        false => Ok(()),
    }
}

impl IndexSchema {
    pub fn is_local(&self) -> bool {
        matches!(self.place, Place::Local(_))
    }

    /// The index's key attributes, hash before range.
    pub fn keys(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.hash.iter().chain(&self.range)
    }

    /// Names of the key attributes of index and table, each once: what an entry is named by.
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

    /// Names of what every entry holds if its item has it: the key attributes, and those that a search looks at.
    fn kept_names<'a>(&'a self, table: &'a TableSchema) -> Vec<&'a str> {
        let mut names = self.key_names(table);
        if let Some(vector) = &self.vector {
            let searched = vector.search.iter().map(|element| &*element.key.name);
            names.extend(searched.chain([&*vector.attribute]));
        }
        names
    }

    /// Whether entries hold this top-level attribute.
    pub fn projects(&self, table: &TableSchema, attribute: &str) -> bool {
        match &self.projection {
            Projection::All => true,
            Projection::KeysOnly => self.kept_names(table).contains(&attribute),
            Projection::Include(more) => {
                more.iter().any(|name| name == attribute)
                    || self.kept_names(table).contains(&attribute)
            }
        }
    }

    /// Refuses an item whose key attributes of this index have another type, no or too much content, and of a vector index one whose
    /// vector is none.
    ///
    /// # Errors
    /// [`Error`].
    pub fn check(&self, encoded: &[u8]) -> Result<(), Error> {
        if let Some(vector) = &self.vector
            && let Some(value) = item::get(encoded, &vector.attribute)?
        {
            let read = vector.read(&value);
            read.map_err(|wrong| self.no_vector(vector, wrong))?;
        }
        self.check_keys(encoded)
    }

    /// As [`check`](Self::check), all but the vector.
    fn check_keys(&self, encoded: &[u8]) -> Result<(), Error> {
        for element in self.vector.iter().flat_map(|vector| &vector.search) {
            self.check_searched(&element.key, encoded)?;
        }
        for (keys, max) in [
            (&self.hash, HASH_KEY_LEN_MAX),
            (&self.range, RANGE_KEY_LEN_MAX),
        ] {
            let mut len = 0;
            for key in keys {
                if let Some(value) = item::get(encoded, &key.name)? {
                    let part_len = self.check_value(key, &value)?;
                    // Each hash attribute has the whole length to itself.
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

    /// Refuses another type in an attribute by which a vector index is searched.
    fn check_searched(&self, key: &KeyAttribute, encoded: &[u8]) -> Result<(), Error> {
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

    fn no_vector(&self, vector: &VectorSchema, wrong: Wrong) -> Error {
        let (attribute, index) = (vector.attribute.clone(), self.name.clone());
        match wrong {
            Wrong::Type => Error::VectorType { attribute, index },
            Wrong::Size(actual) => Error::VectorSize {
                attribute,
                expected: vector.dimensions,
                actual,
                index,
            },
            Wrong::Element(at, actual) => Error::VectorElement {
                attribute,
                at,
                actual,
                index,
            },
            Wrong::Range(at, value) => Error::VectorRange {
                attribute,
                at,
                value,
                index,
            },
        }
    }

    /// Refuses a value that a key attribute of this index can't have, however long it may be; gives its length.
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

    /// Refuses an empty text or binary for a key attribute: no entry has one.
    ///
    /// # Errors
    /// [`Error::Empty`].
    pub fn check_not_empty(&self, key: &KeyAttribute, value: &AttributeValue) -> Result<(), Error> {
        match self.check_value(key, value) {
            Err(error @ Error::Empty { .. }) => Err(error),
            _ => Ok(()),
        }
    }

    /// The entry of the encoded item of the row `base`; none if the index leaves it out, as it does with what [`check`](Self::check)
    /// refuses.
    ///
    /// # Errors
    /// Bytes that are no item.
    pub fn entry(
        &self,
        table: &TableSchema,
        base: &RowKey<'_>,
        encoded: &Bytes,
    ) -> Result<Option<Entry>, EncodingError> {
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
        // What was written before the index was there may be too long for it.
        if self.check_keys(encoded).is_err() {
            return Ok(None);
        }
        let Some(row) = self.row(base, &hash, &range) else {
            return Ok(None);
        };
        let item = match vector {
            None => self.project(table, encoded)?,
            Some((vector, value)) => match vector.read(&value) {
                Ok(floats) => self.project_with(table, encoded, vector, &floats)?,
                Err(_) => return Ok(None),
            },
        };
        Ok(Some(Entry { row, item }))
    }

    /// Bytes of an item's entry by the service's rules; 0 if it has none.
    fn entry_size(&self, table: &TableSchema, encoded: &[u8]) -> Result<usize, EncodingError> {
        for key in self.keys() {
            if item::get(encoded, &key.name)?.is_none() {
                return Ok(0);
            }
        }
        let more: &[String] = match &self.projection {
            Projection::All => return item::size(encoded),
            Projection::KeysOnly => &[],
            Projection::Include(names) => names,
        };
        Ok(item_size(&self.part(table, encoded, more)?))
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
                sort.extend_from_slice(key::without_end(base.partition_key));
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
        let more: &[String] = match &self.projection {
            Projection::All => return Ok(encoded.clone()),
            Projection::KeysOnly => &[],
            Projection::Include(names) => names,
        };
        Ok(item::encode(&self.part(table, encoded, more)?))
    }

    /// What every entry holds of an item, and the attributes that are projected besides.
    fn part(
        &self,
        table: &TableSchema,
        encoded: &[u8],
        more: &[String],
    ) -> Result<Item, EncodingError> {
        let names = self.kept_names(table).into_iter();
        let mut part = Item::new();
        for name in names.chain(more.iter().map(String::as_str)) {
            if let Some(value) = item::get(encoded, name)? {
                part.insert(name.to_owned(), value);
            }
        }
        Ok(part)
    }

    /// The projected attributes, with the vector as entries have it.
    fn project_with(
        &self,
        table: &TableSchema,
        encoded: &Bytes,
        vector: &VectorSchema,
        floats: &[f32],
    ) -> Result<Bytes, EncodingError> {
        let mut part = match &self.projection {
            Projection::All => item::decode(encoded)?,
            Projection::KeysOnly => self.part(table, encoded, &[])?,
            Projection::Include(more) => self.part(table, encoded, more)?,
        };
        part.insert(vector.attribute.clone(), vector::store(floats));
        Ok(item::encode(&part))
    }

    /// The row that an `ExclusiveStartKey` of this index names: the key attributes of index and table and no others.
    ///
    /// # Errors
    /// [`schema::Error`] as for a table's key.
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

    /// The key attributes of index and table that an entry's row holds, for `LastEvaluatedKey`.
    ///
    /// # Errors
    /// Bytes that are no row of this index.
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
        Ok(key)
    }

    /// The row of the item that an entry of a local index was made of.
    ///
    /// # Errors
    /// Bytes that are no row of this index.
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

/// The values of key attributes in an encoded item; none if one is missing or of another type, or empty.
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
