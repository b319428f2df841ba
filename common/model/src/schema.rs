//! The key schema of a table, and the extraction of keys from items and requests.

use crate::encoding::key::{self, Part};
use crate::value::{AttributeValue, Item};

/// The maximum length of a hash key attribute in bytes. Strings are measured in UTF-8.
pub const HASH_KEY_LEN_MAX: usize = 2048;
/// The maximum length of a range key in bytes, summed over all its attributes.
pub const RANGE_KEY_LEN_MAX: usize = 1024;

/// The type of a key attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KeyKind {
    S,
    N,
    B,
}

impl KeyKind {
    /// Returns the name used in `AttributeDefinitions` and in error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::S => "S",
            Self::N => "N",
            Self::B => "B",
        }
    }
}

/// One attribute of a key schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyAttribute {
    pub name: String,
    pub kind: KeyKind,
}

/// The primary key of a table. Indexes have schemas of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSchema {
    pub hash: KeyAttribute,
    pub range: Option<KeyAttribute>,
}

/// An encoded primary key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    /// The placement token of the partition key.
    pub token: u128,
    /// Encoded by [`key::partition_key`].
    pub partition_key: Vec<u8>,
    /// Encoded by [`key::tuple`]. Empty if the table has no range key.
    pub sort_key: Vec<u8>,
}

impl Key {
    /// Returns the row key of the item in `table`.
    pub fn row(&self, table: u64) -> Vec<u8> {
        key::row_key(
            table,
            self.token,
            &self.partition_key,
            key::ITEM_INDEX,
            &self.sort_key,
        )
    }
}

/// The reason why a key is invalid. Displays as the message of DynamoDB's `ValidationException`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("One or more parameter values were invalid: Missing the key {name} in the item")]
    Missing { name: String },
    #[error(
        "One or more parameter values were invalid: Type mismatch for key {name} expected: {} actual: {actual}",
        .expected.name()
    )]
    Type {
        name: String,
        expected: KeyKind,
        actual: &'static str,
    },
    #[error(
        "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty string value. Key: {name}"
    )]
    EmptyString { name: String },
    #[error(
        "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty binary value. Key: {name}"
    )]
    EmptyBinary { name: String },
    // The missing space matches DynamoDB.
    #[error(
        "One or more parameter values were invalid: Size of hashkey has exceeded the maximum size limit of2048 bytes"
    )]
    HashTooLong,
    #[error(
        "One or more parameter values were invalid: Aggregated size of all range keys has exceeded the size limit of 1024 bytes"
    )]
    RangeTooLong,
    #[error("The provided key element does not match the schema")]
    Mismatch,
}

impl TableSchema {
    /// Extracts and validates the key of an item. Other attributes are ignored.
    ///
    /// # Errors
    /// Returns any [`Error`] except [`Error::Mismatch`].
    pub fn extract_key(&self, item: &Item) -> Result<Key, Error> {
        let part = |attribute: &KeyAttribute| {
            let value = item.get(&attribute.name).ok_or_else(|| Error::Missing {
                name: attribute.name.clone(),
            })?;
            attribute.check_kind(value).ok_or_else(|| Error::Type {
                name: attribute.name.clone(),
                expected: attribute.kind,
                actual: value.type_name(),
            })
        };
        let hash = part(&self.hash)?;
        let range = self.range.as_ref().map(part).transpose()?;
        self.key(hash, range)
    }

    /// Validates and encodes a request's `Key`, which must contain exactly the key attributes.
    ///
    /// # Errors
    /// Returns [`Error::Mismatch`] if the names, types or number of attributes differ from the
    /// schema. An invalid length causes [`Error::EmptyString`], [`Error::EmptyBinary`],
    /// [`Error::HashTooLong`] or [`Error::RangeTooLong`].
    pub fn validate_key(&self, key: &Item) -> Result<Key, Error> {
        if key.len() != 1 + usize::from(self.range.is_some()) {
            return Err(Error::Mismatch);
        }
        let part = |attribute: &KeyAttribute| {
            let value = key.get(&attribute.name).ok_or(Error::Mismatch)?;
            attribute.check_kind(value).ok_or(Error::Mismatch)
        };
        let hash = part(&self.hash)?;
        let range = self.range.as_ref().map(part).transpose()?;
        self.key(hash, range)
    }

    fn key(&self, hash: Part<'_>, range: Option<Part<'_>>) -> Result<Key, Error> {
        self.hash
            .check_len(hash, HASH_KEY_LEN_MAX, Error::HashTooLong)?;
        if let (Some(attribute), Some(part)) = (&self.range, range) {
            attribute.check_len(part, RANGE_KEY_LEN_MAX, Error::RangeTooLong)?;
        }
        let partition_key = key::partition_key(&[hash]);
        Ok(Key {
            token: key::token(&partition_key),
            partition_key,
            sort_key: key::tuple(range.as_slice()),
        })
    }
}

impl KeyAttribute {
    /// Returns the value as a key part if it has the attribute's type.
    pub fn check_kind<'a>(&self, value: &'a AttributeValue) -> Option<Part<'a>> {
        let part = Part::new(value)?;
        let kind = match part {
            Part::S(_) => KeyKind::S,
            Part::N(_) => KeyKind::N,
            Part::B(_) => KeyKind::B,
        };
        (kind == self.kind).then_some(part)
    }

    /// Rejects an empty value in a key condition.
    ///
    /// # Errors
    /// [`Error::EmptyString`], [`Error::EmptyBinary`].
    pub fn check_not_empty(&self, value: &AttributeValue) -> Result<(), Error> {
        match Part::new(value) {
            Some(part) => self.check_len(part, usize::MAX, Error::Mismatch),
            None => Ok(()),
        }
    }

    fn check_len(&self, part: Part<'_>, max: usize, too_long: Error) -> Result<(), Error> {
        let name = || self.name.clone();
        let len = match part {
            Part::S("") => return Err(Error::EmptyString { name: name() }),
            Part::B([]) => return Err(Error::EmptyBinary { name: name() }),
            Part::S(text) => text.len(),
            Part::B(bytes) => bytes.len(),
            Part::N(_) => 0, // 21 bytes at most
        };
        if len > max { Err(too_long) } else { Ok(()) }
    }
}
