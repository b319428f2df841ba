//! The reports from which the metadata leader derives resolved timestamps, lag and backlog, and
//! the message by which a node inherits an open gate.

use prost::Message;

/// A reactor's report on the partitions of global tables that it leads. It is sent every second.
#[derive(Clone, PartialEq, Message)]
pub struct RegionReport {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The size of the node's volume in bytes, or 0 if it is unknown.
    #[prost(uint64, tag = "2")]
    pub volume_bytes: u64,
    #[prost(bool, tag = "3")]
    pub low_space: bool,
    #[prost(message, repeated, tag = "4")]
    pub partitions: Vec<PartitionReport>,
}

#[derive(Clone, PartialEq, Message)]
pub struct PartitionReport {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub range_version: u64,
    /// The epoch of the table that the partition has applied.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// All members of that epoch have the partition's writes up to this timestamp. 0 if unknown.
    #[prost(uint64, tag = "4")]
    pub resolved: u64,
    /// The size of the tombstones that were written since the horizon last advanced, in bytes.
    #[prost(uint64, tag = "5")]
    pub tombstone_bytes: u64,
    /// The feeds that are behind.
    #[prost(message, repeated, tag = "6")]
    pub feeds: Vec<FeedReport>,
    /// The members whose scan is not complete.
    #[prost(fixed64, repeated, tag = "7")]
    pub scanning: Vec<u64>,
    /// The members that keep responding that they could not write the partition's rows.
    #[prost(fixed64, repeated, tag = "8")]
    pub refusing: Vec<u64>,
    /// The members whose feed has not delivered all changes from before the epoch.
    #[prost(fixed64, repeated, tag = "9")]
    pub undelivered: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct FeedReport {
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// The size of the changes that the member has not acknowledged, in bytes.
    #[prost(uint64, tag = "2")]
    pub backlog_bytes: u64,
    /// The age of the oldest of them, in ms.
    #[prost(uint64, tag = "3")]
    pub lag_ms: u64,
}

/// Asks another node whether it may serve global tables, or responds that it may.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct GateLease {
    /// Identifies the start of the asking node.
    #[prost(fixed64, tag = "1")]
    pub nonce: u64,
    /// By the monotonic clock of the asking node, in µs.
    #[prost(uint64, tag = "2")]
    pub asked_at_us: u64,
    /// In a response, for how long the gate stays open unless it is extended, in µs.
    #[prost(uint64, tag = "3")]
    pub left_us: u64,
}
