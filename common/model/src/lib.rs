//! The DynamoDB data model: values, numbers, expressions, and the encodings of keys and items. This
//! crate performs no I/O.
//!
//! - [`value`]: attribute values, items, and their size limits.
//! - [`number`]: decimal numbers with up to 38 significant digits.
//! - [`json`]: reading and writing values as DynamoDB JSON.
//! - [`encoding`]: the binary formats of keys, items and record headers.
//! - [`schema`]: the key schema of a table, and key validation.
//! - [`index`]: secondary index schemas, and the index entries of an item.
//! - [`vector`]: vector validation, storage format and distance functions.
//! - [`expression`]: condition, filter, key condition, update and projection expressions.

pub mod encoding;
pub mod expression;
pub mod index;
pub mod json;
pub mod number;
pub mod schema;
pub mod value;
pub mod vector;

pub use number::Number;
pub use value::{AttributeValue, Item};
