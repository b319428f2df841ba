//! The ten types of the DynamoDB data model.
//!
//! The types mirror DynamoDB's `AttributeValue`. The limits (400 KiB per item, 32 nesting levels,
//! 38 digits) are enforced on input, by [`check_item`], the set constructors and [`crate::json`].

mod limits;
mod sets;

use std::collections::BTreeMap;

use base64::Engine;
use bytes::Bytes;

use crate::number::{self, Number};

pub(crate) use limits::{CONTAINER_SIZE, ELEMENT_SIZE};
pub use limits::{DEPTH_MAX, ITEM_SIZE_MAX, check_item, item_size};

/// Attributes by name. The map is ordered, so that equal items have equal encodings.
pub type Item = BTreeMap<String, AttributeValue>;

/// The members of a nested map, ordered by name. An item can hold 100,000 small maps, so they are
/// sorted vectors: B-trees would make such an item take 90 MB.
pub type Map = litemap::LiteMap<String, AttributeValue>;

/// One attribute's value.
#[derive(Clone, Debug, PartialEq)]
// With a one-byte tag, moving a value takes unaligned copies that defeat store-to-load forwarding.
// An eight-byte tag does not increase the size of the type.
#[repr(u64)]
pub enum AttributeValue {
    S(String),
    N(Number),
    B(Bytes),
    Bool(bool),
    Null,
    M(Map),
    L(Vec<AttributeValue>),
    /// A set of strings: sorted, without duplicates, not empty.
    Ss(Vec<String>),
    /// A set of numbers: sorted, without duplicates, not empty.
    Ns(Vec<Number>),
    /// A set of binaries: sorted, without duplicates, not empty.
    Bs(Vec<Bytes>),
}

impl AttributeValue {
    /// Returns a map of these members. If a name occurs twice, the last value counts.
    pub fn map(members: impl IntoIterator<Item = (String, AttributeValue)>) -> Self {
        let mut members = Map::from_iter(members).into_tuple_vec();
        members.shrink_to_fit();
        Self::M(Map::from_sorted_store_unchecked(members))
    }

    /// Returns the type name used in DynamoDB's JSON and error messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::S(_) => "S",
            Self::N(_) => "N",
            Self::B(_) => "B",
            Self::Bool(_) => "BOOL",
            Self::Null => "NULL",
            Self::M(_) => "M",
            Self::L(_) => "L",
            Self::Ss(_) => "SS",
            Self::Ns(_) => "NS",
            Self::Bs(_) => "BS",
        }
    }
}

/// The reason why a value is invalid. Displays as the message of DynamoDB's `ValidationException`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Number(#[from] number::Error),
    #[error(
        "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes"
    )]
    NoType,
    #[error(
        "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes"
    )]
    ManyTypes,
    #[error(
        "One or more parameter values were invalid: Null attribute value types must have the value of true"
    )]
    NullNotTrue,
    #[error("One or more parameter values were invalid: An string set  may not be empty")]
    EmptyStringSet,
    #[error("One or more parameter values were invalid: An number set  may not be empty")]
    EmptyNumberSet,
    #[error("One or more parameter values were invalid: Binary sets should not be empty")]
    EmptyBinarySet,
    #[error(
        "One or more parameter values were invalid: An string set may not have a null string as a member"
    )]
    NullInStringSet,
    #[error(
        "One or more parameter values were invalid: An number set may not have a null string as a member"
    )]
    NullInNumberSet,
    #[error(
        "One or more parameter values were invalid: Binary sets may not contain null or empty values"
    )]
    NullInBinarySet,
    #[error(
        "One or more parameter values were invalid: Input collection [{}] contains duplicates.",
        .sent.join(", ")
    )]
    DuplicateStrings { sent: Vec<String> },
    #[error("Input collection contains duplicates")]
    DuplicateNumbers,
    #[error(
        "One or more parameter values were invalid: Input collection [{}]of type BS contains duplicates.",
        base64(.sent).join(", ")
    )]
    DuplicateBinaries { sent: Vec<Bytes> },
    #[error(
        "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported limit"
    )]
    TooDeep,
    #[error("Empty attribute name")]
    EmptyName,
    #[error("Attribute name is too large, must be less than 65536 bytes")]
    NameTooLong,
    #[error("Item size has exceeded the maximum allowed size")]
    ItemTooLarge,
}

impl Error {
    /// Returns the message of DynamoDB's newer validation layer.
    ///
    /// DynamoDB has two validation layers, as recorded by paritysuite/dynamodb-conformance
    /// (`valueLayers`). PutItem, UpdateItem, DeleteItem, GetItem, BatchGetItem and Query use the
    /// newer one. BatchWriteItem, Scan and transactions use the older one, whose messages
    /// [`std::fmt::Display`] prints. The layers differ for empty numbers and for duplicates.
    pub fn current_wording(&self) -> String {
        const INVALID: &str = "One or more parameter values were invalid: Input collection";
        match self {
            Self::Number(error) => error.current_wording(),
            Self::DuplicateStrings { sent } => {
                let members: Vec<_> = sets::duplicate_message_order(sent)
                    .map(|member| format!("\"{member}\""))
                    .collect();
                format!("{INVALID} [{}] contains duplicates.", members.join(", "))
            }
            Self::DuplicateNumbers => format!("{INVALID} contains duplicates."),
            Self::DuplicateBinaries { sent } => {
                let listed: Vec<_> = sets::duplicate_message_order(sent).cloned().collect();
                let members: Vec<_> = base64(&listed)
                    .into_iter()
                    .map(|member| format!("\"{member}\""))
                    .collect();
                format!(
                    "{INVALID} [{}]of type BS contains duplicates.",
                    members.join(",")
                )
            }
            _ => self.to_string(),
        }
    }

    /// Returns the message for a parameter of a PartiQL statement. See [`number::Error::decimal`].
    pub fn decimal_wording(&self) -> String {
        match self {
            Self::Number(error) => error.decimal().to_string(),
            _ => self.to_string(),
        }
    }
}

fn base64(members: &[Bytes]) -> Vec<String> {
    let encode = |member| base64::engine::general_purpose::STANDARD.encode(member);
    members.iter().map(encode).collect()
}
