//! Gives absent items a version, so that transactional reads can validate them.

use bytes::Bytes;

/// The number of hash buckets. A delete changes the version only of the absent rows in its bucket.
const HASHES: usize = 256;

/// The HLC timestamps of the latest deletes that the leader has applied. If an item is absent at
/// two moments and has the same version at both, it was also absent in between.
#[derive(Debug, Default)]
pub(super) struct DeleteVersions {
    /// The timestamp at which this replica began to serve. Earlier deletes are unknown.
    since: u64,
    /// The latest delete per hash bucket. Empty until the first delete.
    last: Vec<u64>,
}

fn hash(row: &[u8]) -> usize {
    crc32fast::hash(row) as usize % HASHES
}

impl DeleteVersions {
    pub fn begin(&mut self, timestamp: u64) {
        *self = DeleteVersions {
            since: timestamp,
            last: Vec::new(),
        };
    }

    pub fn record_delete(&mut self, row: &Bytes, timestamp: u64) {
        self.last.resize(HASHES, 0);
        self.last[hash(row)] = timestamp;
    }

    pub fn version_of(&self, row: &Bytes) -> u64 {
        let last = self.last.get(hash(row));
        last.map_or(self.since, |last| self.since.max(*last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delete_changes_only_its_own_bucket() {
        let (gone, other) = (Bytes::from_static(b"a"), Bytes::from_static(b"b"));
        let mut deletes = DeleteVersions::default();
        deletes.begin(5);
        assert_eq!(
            (deletes.version_of(&gone), deletes.version_of(&other)),
            (5, 5)
        );
        deletes.record_delete(&gone, 7);
        assert_eq!(
            (deletes.version_of(&gone), deletes.version_of(&other)),
            (7, 5)
        );
        // A new leader knows only that the delete preceded its term.
        deletes.begin(9);
        assert_eq!(
            (deletes.version_of(&gone), deletes.version_of(&other)),
            (9, 9)
        );
    }
}
