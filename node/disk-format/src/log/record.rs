//! An independent parser for raft-engine's file format (version 2), used to verify log files.
//!
//! ```text
//!   file    magic: 53 bytes │ version (2): u64 BE │ alignment (0): u64 BE │ batches
//!   batch   (length << 8 | compression (0)): u64 BE │ offset of the items: u64 BE │
//!           entries │ CRC-32 of the entries: u32 LE │ items │ checksum: u32 LE
//!   items   count: varint │ (group: varint │ type: u8 │ …)…
//! ```
//!
//! The final checksum is the CRC-32 of the items XOR the low 32 bits of the file's sequence number.
//! A stale batch in a recycled file therefore fails verification.
//!
//! The input is untrusted: the parser never panics, and never allocates based on a length in it.

use super::synced::FilePosition;

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const VERSION: u64 = 2;
pub const FILE_HEADER_BYTES: usize = MAGIC.len() + 16;
const BATCH_HEADER_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;

const ENTRIES: u8 = 1;
const COMMAND: u8 = 2;
const KEY_VALUE: u8 = 3;
const COMMAND_CLEAN: u8 = 1;
const COMMAND_COMPACT: u8 = 2;
const PUT: u8 = 1;

/// A group that no replica uses. Its only key holds the sync watermark (a [`FilePosition`]) at the
/// time the batch was built.
pub const WATERMARK_GROUP: u64 = 0;
pub const WATERMARK_KEY: &[u8] = b"s";

/// Returns whether `file` starts with a valid header.
pub fn has_header(file: &[u8]) -> bool {
    let Some(rest) = file.strip_prefix(MAGIC) else {
        return false;
    };
    rest.first_chunk()
        .is_some_and(|version| u64::from_be_bytes(*version) == VERSION)
        && rest.get(8..16) == Some(&[0; 8])
}

/// A batch whose items have a valid checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch<'a> {
    pub bytes: usize,
    entries: &'a [u8],
    items: &'a [u8],
}

impl Batch<'_> {
    pub fn has_valid_entries(&self) -> bool {
        self.entries.is_empty() || checked(self.entries, 0).is_some()
    }

    pub fn watermark(&self) -> Option<FilePosition> {
        items(self.items).find_map(|(group, item)| match item {
            Item::Put { key, value } if group == WATERMARK_GROUP && key == WATERMARK_KEY => {
                FilePosition::from_bytes(value)
            }
            _ => None,
        })
    }

    /// Returns the groups to which this batch appends entries, each with the index after the last.
    pub fn appended(&self) -> impl Iterator<Item = (u64, u64)> {
        items(self.items).filter_map(|(group, item)| match item {
            Item::Entries { end } => Some((group, end)),
            _ => None,
        })
    }

    /// Returns the groups that this batch removes.
    pub fn removed(&self) -> impl Iterator<Item = u64> {
        items(self.items).filter_map(|(group, item)| matches!(item, Item::Clean).then_some(group))
    }
}

/// An operation on a group. Only those that recovery needs are distinguished.
enum Item<'a> {
    Entries { end: u64 },
    Clean,
    Put { key: &'a [u8], value: &'a [u8] },
    Other,
}

/// Parses the batch at the start of `bytes` in file `seq`. Returns `None` if it is incomplete or
/// invalid.
pub fn batch(bytes: &[u8], seq: u64) -> Option<Batch<'_>> {
    batch_with_any_entries(bytes, seq).filter(Batch::has_valid_entries)
}

/// Like [`batch`], but does not verify the contents of the entries.
pub fn batch_with_any_entries(bytes: &[u8], seq: u64) -> Option<Batch<'_>> {
    let header = bytes.first_chunk::<BATCH_HEADER_BYTES>()?;
    let (length, offset) = header.split_first_chunk::<8>()?;
    let length = u64::from_be_bytes(*length);
    let offset = usize::try_from(u64::from_be_bytes(*offset.first_chunk()?)).ok()?;
    if length & 0xff != 0 {
        return None; // We never compress, and no checksum covers the compression byte.
    }
    let batch = bytes.get(..usize::try_from(length >> 8).ok()?)?;
    let entries = batch.get(BATCH_HEADER_BYTES..offset)?;
    let items = checked(batch.get(offset..)?, seq as u32)?;
    Some(Batch {
        bytes: batch.len(),
        entries,
        items,
    })
}

/// Iterates over the batches of file `seq`, up to the first invalid one.
pub fn batches(file: &[u8], seq: u64) -> impl Iterator<Item = Batch<'_>> {
    let mut rest = file.get(FILE_HEADER_BYTES..).unwrap_or_default();
    std::iter::from_fn(move || {
        let found = batch(rest, seq)?;
        rest = &rest[found.bytes..];
        Some(found)
    })
}

/// Verifies the trailing checksum and returns the bytes before it.
fn checked(bytes: &[u8], signature: u32) -> Option<&[u8]> {
    let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
    let is_valid =
        !body.is_empty() && crc32fast::hash(body) == u32::from_le_bytes(*checksum) ^ signature;
    is_valid.then_some(body)
}

/// Iterates over a batch's items and their groups, and stops at the first malformed item.
fn items(mut bytes: &[u8]) -> impl Iterator<Item = (u64, Item<'_>)> {
    let count = varint(&mut bytes).unwrap_or(0);
    (0..count).map_while(move |_| item(&mut bytes))
}

fn item<'a>(bytes: &mut &'a [u8]) -> Option<(u64, Item<'a>)> {
    let group = varint(bytes)?;
    let item = match byte(bytes)? {
        ENTRIES => {
            let count = varint(bytes)?;
            let first = if count > 0 { varint(bytes)? } else { 0 };
            for _ in 0..count {
                varint(bytes)?;
            }
            Item::Entries {
                end: first.saturating_add(count),
            }
        }
        COMMAND => match byte(bytes)? {
            COMMAND_CLEAN => Item::Clean,
            COMMAND_COMPACT => {
                varint(bytes)?;
                Item::Other
            }
            _ => return None,
        },
        KEY_VALUE => {
            let put = byte(bytes)? == PUT;
            let key = prefixed(bytes)?;
            if put {
                Item::Put {
                    key,
                    value: prefixed(bytes)?,
                }
            } else {
                Item::Other
            }
        }
        _ => return None,
    };
    Some((group, item))
}

fn byte(bytes: &mut &[u8]) -> Option<u8> {
    let (first, rest) = bytes.split_first()?;
    *bytes = rest;
    Some(*first)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let next = byte(bytes)?;
        value |= u64::from(next & 0x7f) << shift;
        if next < 0x80 {
            return Some(value);
        }
    }
    None
}

fn prefixed<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(varint(bytes)?).ok()?;
    let (head, tail) = bytes.split_at_checked(length)?;
    *bytes = tail;
    Some(head)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn parsing_never_panics(bytes: Vec<u8>, seq: u64) {
            has_header(&bytes);
            batch(&bytes, seq);
            items(&bytes).count();
        }
    }
}
