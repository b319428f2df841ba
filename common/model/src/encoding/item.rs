//! The storage encoding of an item.
//!
//! ```text
//! item       01 | count | attribute*             names ascending, without duplicates
//! attribute  length | name | value
//! value      tag | payload
//!   S, B     length | bytes
//!   N        the self-delimiting, order-preserving number encoding
//!   BOOL     empty, with separate tags for true and false;  NULL  empty
//!   M        size | count | attribute*           L   size | count | value*
//!   SS, BS   size | count | (length | bytes)*    NS  size | count | number*     members ascending
//! ```
//! Counts and lengths are LEB128 integers in their shortest form. A size is the number of bytes
//! that follow it, as a 4-byte little-endian integer, so that a reader can skip a container without
//! parsing it.
//!
//! Invariant: equal items have equal bytes, and decoding followed by encoding reproduces the input.

mod raw;
mod transcode;

use bytes::Bytes;

use super::Error;
use super::reader::{Reader, put_length_prefixed, put_varint};
use crate::value::{AttributeValue, Item, Map};
use raw::{Container, RawValue};

pub use transcode::{size, write_json};

/// The format version that [`encode`] writes.
const FORMAT: u8 = 1;
/// The estimated size of an encoded name and value, used to preallocate the output.
const TYPICAL_ATTRIBUTE_BYTES: usize = 32;

mod tag {
    pub(super) const S: u8 = 1;
    pub(super) const N: u8 = 2;
    pub(super) const B: u8 = 3;
    pub(super) const FALSE: u8 = 4;
    pub(super) const TRUE: u8 = 5;
    pub(super) const NULL: u8 = 6;
    pub(super) const M: u8 = 7;
    pub(super) const L: u8 = 8;
    pub(super) const SS: u8 = 9;
    pub(super) const NS: u8 = 10;
    pub(super) const BS: u8 = 11;
}

/// Encodes an item.
pub fn encode(item: &Item) -> Bytes {
    let mut out = Vec::new();
    encode_into(item, &mut out);
    out.into()
}

/// Appends an encoded item to `out`, for example after a record header.
pub fn encode_into(item: &Item, out: &mut Vec<u8>) {
    out.push(FORMAT);
    put_attributes(item.iter(), out);
}

/// Encodes an item from its attributes. The names must be in ascending order, as in an [`Item`].
/// Otherwise the result cannot be decoded.
pub fn encode_ascending<'a>(
    attributes: impl ExactSizeIterator<Item = (&'a str, &'a AttributeValue)>,
) -> Bytes {
    let mut out = Vec::with_capacity(TYPICAL_ATTRIBUTE_BYTES * attributes.len());
    out.push(FORMAT);
    put_ascending(attributes, &mut out);
    out.into()
}

fn put_attributes<'a>(
    attributes: impl ExactSizeIterator<Item = (&'a String, &'a AttributeValue)>,
    out: &mut Vec<u8>,
) {
    put_ascending(attributes.map(|(name, value)| (&**name, value)), out);
}

fn put_ascending<'a>(
    attributes: impl ExactSizeIterator<Item = (&'a str, &'a AttributeValue)>,
    out: &mut Vec<u8>,
) {
    put_varint(attributes.len(), out);
    for (name, value) in attributes {
        put_length_prefixed(name.as_bytes(), out);
        put_value(value, out);
    }
}

fn put_value(value: &AttributeValue, out: &mut Vec<u8>) {
    match value {
        AttributeValue::S(text) => {
            out.push(tag::S);
            put_length_prefixed(text.as_bytes(), out);
        }
        AttributeValue::N(number) => {
            out.push(tag::N);
            number.encode_ordered(out);
        }
        AttributeValue::B(bytes) => {
            out.push(tag::B);
            put_length_prefixed(bytes, out);
        }
        AttributeValue::Bool(false) => out.push(tag::FALSE),
        AttributeValue::Bool(true) => out.push(tag::TRUE),
        AttributeValue::Null => out.push(tag::NULL),
        AttributeValue::M(map) => put_sized(tag::M, out, |out| put_attributes(map.iter(), out)),
        AttributeValue::L(list) => put_list(tag::L, list, out, put_value),
        AttributeValue::Ss(members) => {
            put_list(tag::SS, members, out, |text, out| {
                put_length_prefixed(text.as_bytes(), out);
            });
        }
        AttributeValue::Ns(members) => {
            put_list(tag::NS, members, out, |number, out| {
                number.encode_ordered(out);
            });
        }
        AttributeValue::Bs(members) => {
            put_list(tag::BS, members, out, |bytes, out| {
                put_length_prefixed(bytes, out)
            });
        }
    }
}

fn put_list<T>(tag: u8, elements: &[T], out: &mut Vec<u8>, put: impl Fn(&T, &mut Vec<u8>)) {
    put_sized(tag, out, |out| {
        put_varint(elements.len(), out);
        for element in elements {
            put(element, out);
        }
    });
}

/// Appends a tag, a 4-byte size, and the output of `body`.
fn put_sized(tag: u8, out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    out.push(tag);
    let start = out.len() + 4;
    out.extend_from_slice(&[0; 4]);
    body(out);
    // The cast is safe: a request is at most 16 MiB, and its encoding has a similar size.
    let size = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&size.to_le_bytes());
}

/// Decodes an item.
///
/// # Errors
/// Returns an [`Error`] if `bytes` is not a valid encoding.
pub fn decode(bytes: &[u8]) -> Result<Item, Error> {
    let mut attributes = attributes(bytes)?;
    let mut item = Item::new();
    while attributes.next() {
        let (name, value) = decode_attribute(&mut attributes, 1)?;
        item.insert(name, value);
    }
    attributes.finish()?;
    Ok(item)
}

/// Decodes one attribute of an encoded item, skipping the others.
///
/// # Errors
/// Returns an [`Error`] if the part of `bytes` that was read is malformed.
pub fn get(bytes: &[u8], name: &str) -> Result<Option<AttributeValue>, Error> {
    let value = find(bytes, name)?.map(|mut reader| decode_value(&mut reader, 1));
    value.transpose()
}

/// Returns one attribute of an encoded item without copying it, if it is a binary.
///
/// # Errors
/// As [`get`].
pub fn get_binary<'a>(bytes: &'a [u8], name: &str) -> Result<Option<&'a [u8]>, Error> {
    let value = find(bytes, name)?.map(|mut reader| RawValue::read(&mut reader));
    Ok(match value.transpose()? {
        Some(RawValue::B(binary)) => Some(binary),
        _ => None,
    })
}

/// Returns a reader that is at the value of an attribute.
fn find<'a>(bytes: &'a [u8], name: &str) -> Result<Option<Reader<'a>>, Error> {
    let mut attributes = attributes(bytes)?;
    while attributes.next() {
        let found = attributes.reader.length_prefixed()?;
        match found.cmp(name.as_bytes()) {
            std::cmp::Ordering::Less => raw::skip(&mut attributes.reader)?,
            std::cmp::Ordering::Equal => return Ok(Some(attributes.reader)),
            std::cmp::Ordering::Greater => return Ok(None),
        }
    }
    Ok(None)
}

/// Checks the format version of an encoded item and returns a cursor over its attributes.
fn attributes(bytes: &[u8]) -> Result<Container<'_>, Error> {
    let mut reader = Reader::new(bytes);
    match reader.byte()? {
        FORMAT => Container::open(reader),
        other => Err(Error::Format(other)),
    }
}

fn decode_attribute(
    attributes: &mut Container<'_>,
    level: usize,
) -> Result<(String, AttributeValue), Error> {
    let name = std::str::from_utf8(attributes.name()?)?;
    let value = decode_value(&mut attributes.reader, level)?;
    Ok((name.to_owned(), value))
}

fn decode_value(reader: &mut Reader<'_>, level: usize) -> Result<AttributeValue, Error> {
    raw::check_level(level)?;
    Ok(match RawValue::read(reader)? {
        RawValue::S(text) => AttributeValue::S(std::str::from_utf8(text)?.to_owned()),
        RawValue::N(digits) => AttributeValue::N(digits.number()),
        RawValue::B(bytes) => AttributeValue::B(Bytes::copy_from_slice(bytes)),
        RawValue::Bool(value) => AttributeValue::Bool(value),
        RawValue::Null => AttributeValue::Null,
        RawValue::M(mut map) => {
            let mut members = map.vector();
            while map.next() {
                members.push(decode_attribute(&mut map, level + 1)?);
            }
            map.finish()?;
            members.shrink_to_fit();
            // `Container::name` has checked the order.
            AttributeValue::M(Map::from_sorted_store_unchecked(members))
        }
        RawValue::L(list) => {
            AttributeValue::L(list.collect(|reader| decode_value(reader, level + 1))?)
        }
        RawValue::Ss(members) => AttributeValue::Ss(members.collect_ascending(|reader| {
            Ok(std::str::from_utf8(reader.length_prefixed()?)?.to_owned())
        })?),
        RawValue::Ns(members) => AttributeValue::Ns(
            members.collect_ascending(|reader| reader.with(crate::Number::decode_ordered))?,
        ),
        RawValue::Bs(members) => {
            AttributeValue::Bs(members.collect_ascending(|reader| {
                Ok(Bytes::copy_from_slice(reader.length_prefixed()?))
            })?)
        }
    })
}
