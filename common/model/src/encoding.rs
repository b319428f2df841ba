//! Binary formats used on disk and between nodes.
//!
//! - [`item`]: the attributes of an item.
//! - [`key`]: order-preserving keys and key ranges.
//! - [`record`]: the header of a stored row version.
//! - [`version`]: the version vectors of items in global tables.
//! - `reader`: the bounds-checked cursor that the decoders share.
//!
//! Items and records start with a format version byte. The format of a key is determined by its
//! table's schema. Decoders accept untrusted input: they return an [`Error`] instead of panicking,
//! and their allocations are bounded by the size of the input. Encodings are canonical: equal
//! values have equal bytes, and decoders reject any other representation.

pub mod item;
pub mod key;
mod reader;
pub mod record;
pub mod version;

use crate::number;

/// The reason why bytes are not a valid encoding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the encoding is truncated")]
    Truncated,
    #[error("the encoding has trailing bytes")]
    Trailing,
    #[error("unknown format version {0}")]
    Format(u8),
    #[error("unknown flags {0:#04x}")]
    Flags(u8),
    #[error("unknown type tag {0:#04x}")]
    Tag(u8),
    #[error("a length is invalid")]
    Length,
    #[error("a string is not UTF-8")]
    Utf8(#[from] std::str::Utf8Error),
    #[error("a number is malformed")]
    Number(#[from] number::DecodeError),
    #[error("a value nests too deeply")]
    TooDeep,
    #[error("names or members are not in ascending order")]
    Order,
    #[error("a zero byte in a key part is followed by {0:#04x}")]
    Escape(u8),
    #[error("a tuple has too many parts")]
    TooManyParts,
}
