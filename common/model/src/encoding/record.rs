//! The header that precedes every stored version of a row.
//!
//! ```text
//! format (01) | HLC timestamp (8 bytes) | origin (2 bytes) | flags | [expiry (8 bytes)] |
//! [number of entries | version vector] | payload
//! ```
//! Integers are big-endian. The payload is an encoded item, unless the flags mark it as an intent
//! or a list of siblings. The payload of a tombstone may be empty. In a global table, that of an
//! expiry is the version that it has deleted.

use super::Error;
use super::reader::Reader;
use super::version::{self, ENTRY_BYTES, Rank, Version, VersionVector};

/// The format version that [`Record::encode_into`] writes.
const FORMAT: u8 = 1;

const TOMBSTONE: u8 = 1 << 0;
const INTENT: u8 = 1 << 1;
const SIBLINGS: u8 = 1 << 2;
const EXPIRY: u8 = 1 << 3;
const VECTOR: u8 = 1 << 5;
const KNOWN_FLAGS: u8 = TOMBSTONE | INTENT | SIBLINGS | EXPIRY | VECTOR;

/// A version of a row that borrows from its encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The HLC timestamp that orders versions. Its bit layout is opaque to this module.
    pub clock: u64,
    /// The region that wrote this version. 0 is the local region, and other values refer to the
    /// table's list of regions.
    pub origin: u16,
    /// The row was deleted at this version.
    pub tombstone: bool,
    /// The payload is a transaction's intent.
    pub intent: bool,
    /// The payload is a list of concurrent versions.
    pub siblings: bool,
    /// When the item expires, in seconds since the Unix epoch.
    pub expiry_s: Option<u64>,
    /// The encoded [`VersionVector`] of an item in a global table. Empty otherwise.
    pub vector: &'a [u8],
    pub payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns a local version of an item, without flags, an expiry or a version vector.
    #[must_use]
    pub const fn new(clock: u64, payload: &'a [u8]) -> Self {
        Self {
            clock,
            origin: 0,
            tombstone: false,
            intent: false,
            siblings: false,
            expiry_s: None,
            vector: &[],
            payload,
        }
    }

    /// Parses a header. The remaining bytes become the payload and are not validated.
    ///
    /// # Errors
    /// Returns [`Error::Truncated`] if the header is incomplete, and [`Error::Format`] or
    /// [`Error::Flags`] if it has an unknown version or flag. A malformed version vector is
    /// [`Error::Length`] or [`Error::Order`].
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Error> {
        let mut reader = Reader::new(bytes);
        match reader.byte()? {
            FORMAT => {}
            other => return Err(Error::Format(other)),
        }
        let clock = u64::from_be_bytes(reader.array()?);
        let origin = u16::from_be_bytes(reader.array()?);
        let flags = reader.byte()?;
        if flags & !KNOWN_FLAGS != 0 {
            return Err(Error::Flags(flags));
        }
        let expiry_s = if flags & EXPIRY != 0 {
            Some(u64::from_be_bytes(reader.array()?))
        } else {
            None
        };
        let mut vector: &[u8] = &[];
        if flags & VECTOR != 0 {
            let entries = usize::from(reader.byte()?);
            vector = reader.take(entries * ENTRY_BYTES)?;
            version::check(vector)?;
        }
        Ok(Self {
            clock,
            origin,
            tombstone: flags & TOMBSTONE != 0,
            intent: flags & INTENT != 0,
            siblings: flags & SIBLINGS != 0,
            expiry_s,
            vector,
            payload: reader.rest(),
        })
    }

    /// Returns the version of the write that made this record. A record without a vector was
    /// written before its table became global, and so by the first member, whose id is 0.
    pub fn version(&self) -> Version {
        version::entries(self.vector).max().unwrap_or(Version {
            clock: self.clock,
            member: 0,
        })
    }

    /// Returns the version that TTL has deleted, if this is the tombstone of an expiry in a global
    /// table.
    pub fn expired_version(&self) -> Option<Version> {
        let is_expiry =
            self.tombstone && !self.vector.is_empty() && self.payload.len() == ENTRY_BYTES;
        version::entries(self.payload).next().filter(|_| is_expiry)
    }

    /// Returns the rank by which regions order this record.
    pub fn rank(&self) -> Rank {
        let expired = self.expired_version();
        Rank {
            version: expired.unwrap_or_else(|| self.version()),
            is_expired: expired.is_some(),
        }
    }

    /// Returns the version vector. A record without one has only its [version](Self::version).
    pub fn version_vector(&self) -> VersionVector {
        let mut vector = VersionVector::decode(self.vector);
        vector.raise(self.version());
        vector
    }

    /// Appends the header and the payload.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        let Self {
            clock,
            origin,
            tombstone,
            intent,
            siblings,
            expiry_s,
            vector,
            payload,
        } = *self;
        let flag = |set, flag| if set { flag } else { 0 };
        let flags = flag(tombstone, TOMBSTONE)
            | flag(intent, INTENT)
            | flag(siblings, SIBLINGS)
            | flag(expiry_s.is_some(), EXPIRY)
            | flag(!vector.is_empty(), VECTOR);
        out.reserve(21 + vector.len() + payload.len());
        out.push(FORMAT);
        out.extend_from_slice(&clock.to_be_bytes());
        out.extend_from_slice(&origin.to_be_bytes());
        out.push(flags);
        if let Some(expiry_s) = expiry_s {
            out.extend_from_slice(&expiry_s.to_be_bytes());
        }
        if !vector.is_empty() {
            out.push((vector.len() / ENTRY_BYTES) as u8);
            out.extend_from_slice(vector);
        }
        out.extend_from_slice(payload);
    }
}
