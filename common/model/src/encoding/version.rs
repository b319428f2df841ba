//! The versions of items in global tables.
//!
//! A version vector has the clock of each region's latest write that an item has seen (Parker et
//! al., "Detection of Mutual Inconsistency in Distributed Systems", 1983). Its greatest entry is
//! the item's version, which decides conflicts (see [`Rank`]). The other entries only tell a
//! concurrent write from an earlier one.
//!
//! ```text
//! vector = 1 to 16 entries in ascending order of member
//! entry  = member (8 bytes) | clock (8 bytes)
//! ```

use super::Error;

/// The maximum number of entries in a vector. It exceeds the number of a table's regions, so only
/// the entries of former members are ever dropped.
pub const ENTRIES_MAX: usize = 16;
/// The size of an encoded [`Version`].
pub const ENTRY_BYTES: usize = 16;

/// One write of an item. Versions are ordered by clock, and then by member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Version {
    /// An HLC timestamp.
    pub clock: u64,
    /// The id of the writing region among the members of the table.
    pub member: u64,
}

impl Version {
    /// Returns the encoding of one entry.
    pub fn encode(self) -> [u8; ENTRY_BYTES] {
        ((u128::from(self.member) << 64) | u128::from(self.clock)).to_be_bytes()
    }
}

/// The position of a record in the order that decides conflicts.
///
/// An expiry directly follows the version that it deletes, so it loses to every write that would
/// have replaced that version. All expiries of one version have the same rank.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Rank {
    /// The version of a client's write.
    pub version: Version,
    /// Whether TTL has deleted that version.
    pub is_expired: bool,
}

/// A decoded version vector. It is empty only for a row that has never been written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionVector(Vec<Version>);

pub(super) fn entries(encoded: &[u8]) -> impl Iterator<Item = Version> {
    encoded.as_chunks::<ENTRY_BYTES>().0.iter().map(|entry| {
        let entry = u128::from_be_bytes(*entry);
        Version {
            clock: entry as u64,
            member: (entry >> 64) as u64,
        }
    })
}

pub(super) fn check(encoded: &[u8]) -> Result<(), Error> {
    if encoded.is_empty() || encoded.len() > ENTRIES_MAX * ENTRY_BYTES {
        return Err(Error::Length);
    }
    if entries(encoded).is_sorted_by(|a, b| a.member < b.member) {
        Ok(())
    } else {
        Err(Error::Order)
    }
}

impl VersionVector {
    pub(super) fn decode(encoded: &[u8]) -> VersionVector {
        VersionVector(entries(encoded).collect())
    }

    /// Returns the encoding for [`Record::vector`](super::record::Record::vector).
    pub fn encode(&self) -> Vec<u8> {
        let numbers = self.0.iter().flat_map(|entry| [entry.member, entry.clock]);
        numbers.flat_map(u64::to_be_bytes).collect()
    }

    /// Returns the greatest entry.
    pub fn version(&self) -> Version {
        self.0.iter().copied().max().unwrap_or_default()
    }

    /// Whether the item has seen the write of `version`, or a later write of the same region.
    pub fn covers(&self, version: Version) -> bool {
        let mut entries = self.0.iter();
        entries.any(|entry| entry.member == version.member && entry.clock >= version.clock)
    }

    /// Raises a member's entry to `version`. A full vector drops its oldest entry for a new one.
    pub fn raise(&mut self, version: Version) {
        let mut entries = self.0.iter_mut();
        if let Some(entry) = entries.find(|entry| entry.member == version.member) {
            entry.clock = entry.clock.max(version.clock);
            return;
        }
        if self.0.len() == ENTRIES_MAX {
            let oldest = self.0.iter().copied().min();
            self.0.retain(|entry| Some(*entry) != oldest);
        }
        let at = self.0.partition_point(|e| e.member < version.member);
        self.0.insert(at, version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(clock: u64, member: u64) -> Version {
        Version { clock, member }
    }

    #[test]
    fn the_member_breaks_ties_and_only_its_own_entry_covers_a_version() {
        let mut vector = VersionVector::default();
        for entry in [version(5, 9), version(5, 2), version(3, 9)] {
            vector.raise(entry);
        }
        assert_eq!(vector.version(), version(5, 9));
        assert!(vector.covers(version(5, 2)));
        assert!(!vector.covers(version(6, 2)));
        assert!(!vector.covers(version(1, 3)));
        assert_eq!(check(&vector.encode()), Ok(()));
        assert_eq!(VersionVector::decode(&vector.encode()), vector);
    }

    #[test]
    fn a_full_vector_drops_its_oldest_entry() {
        let mut vector = VersionVector::default();
        for member in 0..=ENTRIES_MAX as u64 {
            vector.raise(version(10 + member, 100 - member));
        }
        assert_eq!(check(&vector.encode()), Ok(()));
        assert!(!vector.covers(version(10, 100)));
        assert!(vector.covers(version(11, 99)));
    }

    #[test]
    fn empty_and_unordered_vectors_are_rejected() {
        assert_eq!(check(&[]), Err(Error::Length));
        assert_eq!(check(&[0; 2 * ENTRY_BYTES]), Err(Error::Order));
    }
}
