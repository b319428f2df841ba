//! The change log of a partition: its records, its keys, and the state of its consumers. The
//! DynamoDB Streams operations read all three.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use crate::ids::{GroupId, RequestId};

/// How long a stream exposes a change, in milliseconds.
pub const STREAM_VISIBLE_MS: u64 = 24 * 3600 * 1000;
/// How long a stream iterator is valid, in milliseconds.
pub const ITERATOR_MS: u64 = 15 * 60 * 1000;

/// The length of the group ID, which precedes the position in a change's key.
const GROUP_BYTES: usize = 8;

/// A change to a row, as the consumers of the change log read it.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeRecord {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    #[prost(message, optional, tag = "2")]
    pub id: Option<RequestId>,
    #[prost(uint64, tag = "3")]
    pub timestamp: u64,
    /// The region where the change originated: 0 for this region, otherwise the region's number
    /// within the table.
    #[prost(uint32, tag = "4")]
    pub origin: u32,
    #[prost(enumeration = "Cause", tag = "5")]
    pub cause: i32,
    #[prost(bytes = "bytes", tag = "6")]
    pub row: Bytes,
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub new: Option<Bytes>,
    /// The previous record. Like `new`, it is also `None` if no consumer needs it.
    #[prost(bytes = "bytes", optional, tag = "8")]
    pub old: Option<Bytes>,
    /// The number of bytes that the partition has logged, up to and including this change.
    #[prost(uint64, tag = "9")]
    pub logged_bytes: u64,
    /// The record that a delete has left in a global table. `new` and `old` never hold a tombstone.
    #[prost(bytes = "bytes", optional, tag = "141")]
    pub tombstone: Option<Bytes>,
    /// The commit timestamp of the transaction that made the change, or 0 for a single write. It
    /// precedes `timestamp`, which orders the log.
    #[prost(uint64, tag = "80")]
    pub commit_timestamp: u64,
    /// Set if `old` or `new` is omitted.
    #[prost(message, optional, tag = "10")]
    pub summary: Option<ChangeSummary>,
}

/// What consumers would otherwise learn by comparing the two items of a change.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ChangeSummary {
    #[prost(bool, tag = "1")]
    pub had_item: bool,
    #[prost(bool, tag = "2")]
    pub has_item: bool,
    #[prost(bool, tag = "3")]
    pub changes_item: bool,
    /// Whether any entry of a global index changes. If so, the change has the items to derive it.
    #[prost(bool, tag = "4")]
    pub changes_indexes: bool,
}

impl ChangeRecord {
    /// Returns the HLC timestamp at which the change took effect. It is the version of the new
    /// record, and all changes of a transaction share it.
    pub fn version(&self) -> u64 {
        match self.commit_timestamp {
            0 => self.timestamp,
            committed => committed,
        }
    }
}

/// What has caused a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Cause {
    Client = 0,
    /// The item's TTL has passed.
    Expiry = 1,
    /// Another region has sent the version.
    Replication = 2,
    /// A tombstone of a global table is removed. This never appears in the change log.
    Purge = 3,
}

/// The kind of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ConsumerKind {
    /// A global index.
    Index = 0,
    /// A DynamoDB stream.
    Stream = 1,
    /// Tombstone GC for the global indexes.
    TombstoneGc = 2,
    /// Another region of a global table.
    Region = 41,
    /// An archive of a backup or of point-in-time recovery.
    Archive = 8,
}

/// A consumer of the change log.
#[derive(Clone, PartialEq, Message)]
pub struct Consumer {
    /// The index's keyspace or the stream's ID.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(enumeration = "ConsumerKind", tag = "2")]
    pub kind: i32,
    /// The checkpoint: the [`log_position`] of the last processed change.
    #[prost(bytes = "bytes", tag = "3")]
    pub checkpoint: Bytes,
    /// The `logged` byte offset of that change.
    #[prost(uint64, tag = "4")]
    pub logged_bytes: u64,
    /// The backfill watermark: the first row that may be missing from the index. The backfill is
    /// complete when it reaches the partition's end.
    #[prost(bytes = "bytes", tag = "5")]
    pub backfill_watermark: Bytes,
    /// The range version at which the consumer began to read this partition's log.
    #[prost(uint64, tag = "6")]
    pub start_version: u64,
    /// The group of the parent shard, or 0 if there is none.
    #[prost(uint64, tag = "7")]
    pub parent_group: u64,
    /// The range version of the parent shard.
    #[prost(uint64, tag = "8")]
    pub parent_version: u64,
    /// The range versions that splits have closed, with their end positions.
    #[prost(message, repeated, tag = "9")]
    pub closed: Vec<ClosedVersion>,
    /// The position at which the consumer started.
    #[prost(bytes = "bytes", tag = "10")]
    pub start_position: Bytes,
    /// The HLC time at which the oldest retained range version began, or 0 if it began with the
    /// consumer.
    #[prost(uint64, tag = "11")]
    pub started_at: u64,
    /// The HLC time at which the parent shard began, in the same terms.
    #[prost(uint64, tag = "12")]
    pub parent_started_at: u64,
    /// The position at which a disabled stream ended. Empty otherwise.
    #[prost(bytes = "bytes", tag = "13")]
    pub end_position: Bytes,
    /// For an archive: every change with a version at or below this HLC timestamp is uploaded.
    #[prost(uint64, tag = "80")]
    pub resolved: u64,
    /// For an archive: the digest of the segment that ends at the checkpoint, or 0 at first.
    #[prost(fixed64, tag = "81")]
    pub digest: u64,
}

/// A range version of a partition that a split has closed.
#[derive(Clone, PartialEq, Message)]
pub struct ClosedVersion {
    #[prost(uint64, tag = "1")]
    pub range_version: u64,
    /// The position of its last possible change.
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
    /// The HLC time of the split.
    #[prost(uint64, tag = "3")]
    pub timestamp: u64,
    /// The range version that succeeded it.
    #[prost(uint64, tag = "4")]
    pub next: u64,
    /// The `logged` byte offset at its end.
    #[prost(uint64, tag = "5")]
    pub logged_bytes: u64,
}

impl Consumer {
    /// Returns whether the backfill is complete in a partition whose range ends at `end`.
    pub fn is_backfilled(&self, end: &[u8]) -> bool {
        self.kind() != ConsumerKind::Index || &self.backfill_watermark[..] >= end
    }
}

/// Encodes the position of a change in its partition's log. This is the change's key without the
/// group prefix.
pub fn log_position(range_version: u64, index: u64, ordinal: u32) -> Bytes {
    let mut out = BytesMut::with_capacity(20);
    out.put_u64(range_version);
    out.put_u64(index);
    out.put_u32(ordinal);
    out.freeze()
}

/// Returns the change log key at `position`.
pub fn key_at(group: GroupId, position: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(GROUP_BYTES + position.len());
    out.put_u64(group.0);
    out.put_slice(position);
    out.freeze()
}

/// Returns the position in a change's key. It is the inverse of [`key_at`].
///
/// # Panics
/// If the key is too short to be one of the change log.
pub fn position_of(key: &Bytes) -> Bytes {
    key.slice(GROUP_BYTES..)
}

/// Returns the first change log key after `position`.
pub fn key_after(group: GroupId, position: &[u8]) -> Bytes {
    let mut out = BytesMut::from(&key_at(group, position)[..]);
    if !position.is_empty() {
        out.put_u8(0);
    }
    out.freeze()
}

/// Returns the exclusive upper bound of a group's change log keys.
pub fn log_end(group: GroupId) -> Bytes {
    Bytes::copy_from_slice(&(group.0 + 1).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_sort_in_change_order() {
        let all = [(1, 5, 0), (1, 5, 1), (1, 6, 0), (1, 300, 0), (2, 1, 0)];
        let all = all.map(|(version, index, ordinal)| log_position(version, index, ordinal));
        assert!(all.windows(2).all(|pair| pair[0] < pair[1]));
        let group = GroupId(3);
        assert!(key_at(group, &all[0]) < key_after(group, &all[0]));
        assert!(key_after(group, &all[0]) < key_at(group, &all[1]));
        assert!(key_at(group, &all[4]) < log_end(group));
        assert_eq!(position_of(&key_at(group, &all[3])), all[3]);
    }
}
