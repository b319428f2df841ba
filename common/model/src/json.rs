//! Reads and writes attribute values and items as DynamoDB JSON.
//!
//! The parser builds an [`AttributeValue`] directly from tokens, without an intermediate tree.
//! DynamoDB deserializes a whole request before it validates any of it. [`Checked`] therefore keeps
//! reading after an error. It reports the first type mismatch (`SerializationException`) if there
//! is one, and otherwise the first invalid value (`ValidationException`). Values that exceed the
//! nesting limit are skipped without recursion.

mod parse;
mod write;

use serde::de::{Deserialize, Deserializer};

use crate::value::{self, AttributeValue, Item};

pub(crate) use write::{write_base64, write_utf8};
pub use write::{write_item, write_value};

/// A value in a request, or the error that DynamoDB would return for it.
///
/// Deserialization itself fails only if the input is not valid JSON.
#[derive(Clone, Debug, PartialEq)]
pub struct Checked<T>(pub Result<T, Error>);

/// The reason why a JSON value is not a valid attribute value or item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Returned to the client as a `SerializationException`.
    #[error(transparent)]
    Serialization(#[from] TypeError),
    /// Returned to the client as a `ValidationException`.
    #[error(transparent)]
    Validation(#[from] value::Error),
}

/// A JSON token of an unexpected type. Displays as DynamoDB's error message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TypeError {
    #[error("{0} cannot be converted to String")]
    Text(Scalar),
    #[error("{0} cannot be converted to Boolean")]
    Flag(Scalar),
    #[error("Unexpected token received from parser")]
    FlagText,
    #[error("only base-64-encoded strings are convertible to bytes")]
    Bytes,
    #[error("Base64 encoded length is expected a multiple of 4 bytes but found: {0}")]
    Base64Length(usize),
    #[error("Invalid Base64 character: '{0}'")]
    Base64Character(char),
    #[error("Invalid last non-pad Base64 character dectected")]
    Base64Last,
    #[error("Start of structure or map found where not expected")]
    Map,
    /// A list was found where the named Java type was expected.
    #[error("Unrecognized collection type {0}")]
    List(&'static str),
    #[error("Unexpected field type")]
    Field,
    #[error("Unexpected value type in payload")]
    Value,
}

/// The type of a scalar JSON token. Displays as in DynamoDB's error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    True,
    False,
    Number,
    Decimal,
    String,
}

impl std::fmt::Display for Scalar {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::True => "TRUE_VALUE",
            Self::False => "FALSE_VALUE",
            Self::Number => "NUMBER_VALUE",
            Self::Decimal => "DECIMAL_VALUE",
            Self::String => "STRING_VALUE",
        })
    }
}

impl<'de> Deserialize<'de> for Checked<AttributeValue> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse::value(deserializer).map(Self)
    }
}

impl<'de> Deserialize<'de> for Checked<Item> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse::item(deserializer).map(Self)
    }
}

impl<T: Default> Default for Checked<T> {
    fn default() -> Self {
        Checked(Ok(T::default()))
    }
}

impl<T> Checked<T> {
    /// Returns the value.
    ///
    /// # Errors
    /// Returns the error that DynamoDB would report for the input.
    pub fn into_result(self) -> Result<T, Error> {
        self.0
    }
}
