//! Order-preserving key encoding. Encoded keys sort in DynamoDB's order: strings by their UTF-8
//! bytes, numbers by value, and binaries by unsigned bytes.
//!
//! ```text
//! part   tag | payload    S, B: 00 is escaped as 00 FF, terminated by 00 01
//!                         N: the order-preserving number encoding
//! tuple  part*            up to four parts; in a GSI's sort key, the table's key follows them
//! row    table (8 bytes) | token (16 bytes) | partition tuple | 00 | index | sort tuple
//! ```
//! Each part is self-delimiting and is never a prefix of another part, so tuples compare part by
//! part. The token is the MD5 hash of the partition tuple. Index 0 is the item itself, and other
//! index numbers are its entries in local secondary indexes. Keys have no version byte, because
//! rows with a different layout would belong to a different table.

mod range;
mod row;

use bytes::Bytes;
use md5::{Digest, Md5};

use super::Error;
use super::reader::Reader;
use crate::number::Number;
use crate::value::AttributeValue;

pub use range::{Range, SortCondition, partition_rows, sort_rows, table_rows, token_rows};
pub use row::{ITEM_INDEX, RowKey, row_key};

/// The maximum number of attributes in a partition key.
pub const PARTS_MAX: usize = 4;
/// The maximum number of attributes in a sort key: the range key of a global secondary index,
/// followed by the table's primary key.
pub const SORT_PARTS_MAX: usize = PARTS_MAX + 2;

/// Terminates the partition tuple in a row key. Sorts before every part.
const TUPLE_END: u8 = 0x00;
const STRING: u8 = 0x10;
const NUMBER: u8 = 0x20;
const BINARY: u8 = 0x30;

const ZERO: u8 = 0x00;
const ESCAPED_ZERO: u8 = 0xff;
const PART_END: u8 = 0x01;

/// The estimated size of an encoded part, used to preallocate a tuple. A UUID fits.
const TYPICAL_PART_BYTES: usize = 48;

/// One attribute of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    S(&'a str),
    N(&'a Number),
    B(&'a [u8]),
}

impl<'a> Part<'a> {
    /// Converts a value to a key part. Returns `None` if its type is not a key type.
    pub fn new(value: &'a AttributeValue) -> Option<Self> {
        match value {
            AttributeValue::S(text) => Some(Self::S(text)),
            AttributeValue::N(number) => Some(Self::N(number)),
            AttributeValue::B(bytes) => Some(Self::B(bytes)),
            _ => None,
        }
    }

    /// Appends the part's order-preserving encoding.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        self.encode_unterminated(out);
        match self {
            Self::S(_) | Self::B(_) => out.extend_from_slice(&[ZERO, PART_END]),
            Self::N(_) => {}
        }
    }

    /// Appends the encoding without its terminator. The result is a prefix of the encoding of every
    /// string or binary that starts with this one.
    fn encode_unterminated(&self, out: &mut Vec<u8>) {
        match self {
            Self::S(text) => {
                out.push(STRING);
                escape(text.as_bytes(), out);
            }
            Self::N(number) => {
                out.push(NUMBER);
                number.encode_ordered(out);
            }
            Self::B(bytes) => {
                out.push(BINARY);
                escape(bytes, out);
            }
        }
    }
}

/// Encodes a tuple, such as the attributes of a sort key.
pub fn tuple(parts: &[Part<'_>]) -> Vec<u8> {
    let mut out = Vec::with_capacity(TYPICAL_PART_BYTES * parts.len());
    for part in parts {
        part.encode_into(&mut out);
    }
    out
}

/// Encodes the attributes of a partition key, with a terminator to separate it from the sort key.
pub fn partition_key(parts: &[Part<'_>]) -> Vec<u8> {
    let mut out = tuple(parts);
    out.push(TUPLE_END);
    out
}

/// Returns the placement token of an encoded partition key: its MD5 hash as a big-endian integer.
pub fn token(partition_key: &[u8]) -> u128 {
    u128::from_be_bytes(Md5::digest(partition_key).into())
}

/// Decodes a tuple, with or without the terminator of a partition key.
///
/// # Errors
/// Returns an [`Error`] if `bytes` is not a valid tuple.
pub fn decode_tuple(bytes: &[u8]) -> Result<Vec<AttributeValue>, Error> {
    let mut reader = Reader::new(bytes);
    let mut parts = Vec::new();
    while !reader.is_empty() {
        let tag = reader.byte()?;
        if tag == TUPLE_END {
            reader.finish()?;
            break;
        }
        if parts.len() == SORT_PARTS_MAX {
            return Err(Error::TooManyParts);
        }
        parts.push(decode_part(tag, &mut reader)?);
    }
    Ok(parts)
}

/// Returns the bytes of an encoded tuple that follow its first part.
///
/// # Errors
/// Returns an [`Error`] if the first part is missing or malformed.
pub fn skip_part(tuple: &[u8]) -> Result<&[u8], Error> {
    let mut reader = Reader::new(tuple);
    let tag = reader.byte()?;
    decode_part(tag, &mut reader)?;
    Ok(reader.rest())
}

/// Removes the terminator from an encoded partition key, so that it can be embedded in a sort key.
pub fn strip_terminator(partition_key: &[u8]) -> &[u8] {
    partition_key
        .strip_suffix(&[TUPLE_END])
        .unwrap_or(partition_key)
}

fn decode_part(tag: u8, reader: &mut Reader<'_>) -> Result<AttributeValue, Error> {
    Ok(match tag {
        STRING => {
            let text = String::from_utf8(unescape(reader)?);
            AttributeValue::S(text.map_err(|error| error.utf8_error())?)
        }
        NUMBER => AttributeValue::N(reader.with(Number::decode_ordered)?),
        BINARY => AttributeValue::B(Bytes::from(unescape(reader)?)),
        other => return Err(Error::Tag(other)),
    })
}

/// Skips a partition tuple, including its terminator.
fn skip_partition_tuple(reader: &mut Reader<'_>) -> Result<(), Error> {
    for _ in 0..=PARTS_MAX {
        match reader.byte()? {
            TUPLE_END => return Ok(()),
            STRING | BINARY => while chunk(reader)?.1 {},
            NUMBER => {
                reader.with(Number::decode_ordered)?;
            }
            other => return Err(Error::Tag(other)),
        }
    }
    Err(Error::TooManyParts)
}

fn escape(bytes: &[u8], out: &mut Vec<u8>) {
    for (index, run) in bytes.split(|&byte| byte == ZERO).enumerate() {
        if index > 0 {
            out.extend_from_slice(&[ZERO, ESCAPED_ZERO]);
        }
        out.extend_from_slice(run);
    }
}

fn unescape(reader: &mut Reader<'_>) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    loop {
        let (run, more) = chunk(reader)?;
        bytes.extend_from_slice(run);
        if !more {
            return Ok(bytes);
        }
        bytes.push(ZERO);
    }
}

/// Reads up to the next zero byte. The flag is true if that byte is an escaped zero, and false if
/// it terminates the part.
fn chunk<'a>(reader: &mut Reader<'a>) -> Result<(&'a [u8], bool), Error> {
    let rest = reader.rest();
    let zero = rest.iter().position(|&byte| byte == ZERO);
    let run = reader.take(zero.ok_or(Error::Truncated)?)?;
    reader.byte()?;
    match reader.byte()? {
        ESCAPED_ZERO => Ok((run, true)),
        PART_END => Ok((run, false)),
        other => Err(Error::Escape(other)),
    }
}

/// The length of the table id and token that precede the partition key in a row key, in bytes.
const TOKEN_END: usize = 24;

/// Returns whether two keys have the same table and token, as the bounds of a query do.
pub fn have_same_token(a: &[u8], b: &[u8]) -> bool {
    a.get(..TOKEN_END)
        .is_some_and(|prefix| b.starts_with(prefix))
}

/// Returns the first row of the item collection that contains `row`. An incomplete row key lies
/// between collections and is returned unchanged.
pub fn collection_start(row: &[u8]) -> &[u8] {
    match RowKey::parse(row) {
        Ok(key) => &row[..TOKEN_END + key.partition_key.len()],
        Err(_) => row,
    }
}
