//! The messages that carry the changes of partitions from a node to a proxy. Fields may only be
//! added.

use bytes::Bytes;
use prost::Message;

/// How far a proxy has processed the changes of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FeedCursor {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The version of the range that the proxy believes the partition to have.
    #[prost(uint64, tag = "2")]
    pub range_version: u64,
    /// The last processed Raft index, or 0 if there is none. All replicas share these indexes.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// Asks for an update even if the node knows of no change.
    #[prost(bool, tag = "4")]
    pub needs_confirmation: bool,
}

/// A change to a row.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Invalidation {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    /// Identifies the new content of the row among all that the row has had. 0 if nothing does.
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// The response to a [`FeedCursor`].
#[derive(Clone, PartialEq, Message)]
pub struct FeedUpdate {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The next cursor, or 0 if the node cannot tell anything about the partition.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The last change of each row between the two cursors.
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<Invalidation>,
    /// The changes between the two cursors are unknown, so any row may have changed.
    #[prost(bool, tag = "4")]
    pub is_reset: bool,
    /// `index` includes every change that was applied before the node received the poll.
    #[prost(bool, tag = "5")]
    pub is_current: bool,
    /// The node that presumably leads the partition, or 0 if none is known.
    #[prost(uint64, tag = "6")]
    pub leader: u64,
}
