//! The messages to and from the replicas of leaderless tables.
//!
//! The value of every [`Row`] here is an encoded `SiblingSet`.

use bytes::Bytes;

use crate::api::Row;
use crate::ids::RequestId;

/// Identifies a request in its response.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CallId {
    /// The operation on whose behalf the request was sent.
    #[prost(message, required, tag = "1")]
    pub operation: RequestId,
    /// The step of that operation. Responses to its earlier steps are ignored.
    #[prost(uint32, tag = "2")]
    pub step: u32,
}

/// A request to one node about one partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReplicaRequest {
    #[prost(message, required, tag = "1")]
    pub call: CallId,
    #[prost(uint64, tag = "2")]
    pub group: u64,
    /// The partition's quorum epoch in the sender's view. The receiver's must be the same.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    #[prost(uint32, tag = "4")]
    pub reply_reactor: u32,
    /// As in a `Forward`, but only for [`ReplicaCall::Issue`]. Other requests may be repeated.
    #[prost(uint64, tag = "5")]
    pub sequence: u64,
    #[prost(
        oneof = "ReplicaCall",
        tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21"
    )]
    pub kind: Option<ReplicaCall>,
}

/// What a [`ReplicaRequest`] asks for.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ReplicaCall {
    /// Returns one row, even if it is absent.
    #[prost(bytes = "bytes", tag = "10")]
    Get(Bytes),
    #[prost(message, tag = "11")]
    Scan(ScanRows),
    /// Stores a write under a new dot, and returns its row.
    #[prost(message, tag = "12")]
    Issue(IssueDot),
    /// Merges rows into the replica.
    #[prost(message, tag = "13")]
    Merge(RowList),
    /// Stores rows on a node that need not have a replica.
    #[prost(message, tag = "14")]
    StoreHints(RowList),
    /// Returns the first hints of a range.
    #[prost(message, tag = "15")]
    ScanHints(ScanRows),
    /// Deletes the hints that are still equal to these.
    #[prost(message, tag = "16")]
    DeleteHints(RowList),
    /// Returns the replica's [`Watermarks`] and the root of its tree, once its earlier writes are
    /// readable.
    #[prost(bool, tag = "17")]
    Promise(bool),
    /// Returns the hashes of the children of a node of the tree.
    #[prost(message, tag = "18")]
    Hashes(TreeNode),
    /// Raises the replica's watermarks.
    #[prost(message, tag = "19")]
    Advance(Watermarks),
    /// Expires items and purges tombstones in the first rows of a range.
    #[prost(message, tag = "20")]
    Sweep(ScanRows),
    /// Returns the number of items, their size, and the root of the tree.
    #[prost(bool, tag = "21")]
    Count(bool),
}

/// A request for the first rows of `[start, end)`, or the last ones if `reverse` is set.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ScanRows {
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
    #[prost(bool, tag = "3")]
    pub reverse: bool,
    /// 0 means no limit.
    #[prost(uint32, tag = "4")]
    pub max_rows: u32,
    #[prost(uint64, tag = "5")]
    pub max_bytes: u64,
    #[prost(enumeration = "ScanOutput", tag = "6")]
    pub output: i32,
    /// For [`ScanOutput::Unknown`], the hashes of the rows that the sender has.
    #[prost(fixed64, repeated, tag = "7")]
    pub known: Vec<u64>,
    /// See [`Rows::is_page`](crate::api::Rows::is_page).
    #[prost(bool, tag = "8")]
    pub is_page: bool,
}

/// What the response to a scan contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ScanOutput {
    Rows = 0,
    /// The hash of each row.
    Hashes = 1,
    /// The XOR of those hashes.
    Digest = 2,
    /// The rows whose hashes the request does not list.
    Unknown = 3,
}

/// A write, as the gateway fixes it for all attempts.
#[derive(Clone, PartialEq, prost::Message)]
pub struct IssueDot {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    /// The encoded `CausalContext` of the versions that the write replaces.
    #[prost(bytes = "bytes", tag = "2")]
    pub context: Bytes,
    #[prost(fixed64, tag = "3")]
    pub timestamp: u64,
    /// The encoded item, or `None` for a delete.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub item: Option<Bytes>,
    /// The size of the item in bytes, by DynamoDB's rules.
    #[prost(uint64, tag = "5")]
    pub size: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RowList {
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
}

/// An inner node of a Merkle tree.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TreeNode {
    /// The number of a child of the root, or `None` for the root.
    #[prost(uint32, optional, tag = "1")]
    pub block: Option<u32>,
}

/// How far a replica has come, as HLC timestamps. `horizon <= pulled <= clock`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Watermarks {
    /// Every future dot of the replica has a later clock.
    #[prost(fixed64, tag = "1")]
    pub clock: u64,
    /// The replica has seen every dot up to this clock.
    #[prost(fixed64, tag = "2")]
    pub pulled: u64,
    /// Every replica has seen every dot up to this clock.
    #[prost(fixed64, tag = "3")]
    pub horizon: u64,
}

/// Why a node did not serve a [`ReplicaRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ReplicaRejection {
    /// The node has another epoch, or is not ready. A retry may succeed.
    NotReady = 1,
    /// The node lacks memory or disk space.
    Throttled = 2,
    /// The write's timestamp is too far behind the clock in the response's watermarks.
    Late = 3,
    /// The write would exceed the limits on siblings.
    TooManySiblings = 4,
}

/// The response to a [`ReplicaRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReplicaResponse {
    #[prost(message, required, tag = "1")]
    pub call: CallId,
    #[prost(enumeration = "ReplicaRejection", optional, tag = "2")]
    pub rejection: Option<i32>,
    /// With [`ReplicaRejection::Throttled`], the message for the client.
    #[prost(string, tag = "3")]
    pub message: String,
    #[prost(message, repeated, tag = "4")]
    pub rows: Vec<Row>,
    /// The last row that a scan has read, if it ended before the end of its range.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub last: Option<Bytes>,
    #[prost(fixed64, repeated, tag = "6")]
    pub hashes: Vec<u64>,
    #[prost(message, optional, tag = "7")]
    pub watermarks: Option<Watermarks>,
    /// The number of the replica's items, or of the rows that a merge has changed. For a scan of
    /// hints, it is 1 if the range has hints that cannot be read yet.
    #[prost(uint64, tag = "8")]
    pub count: u64,
    /// The size of the replica's items, or of the largest one that a write has replaced, in bytes.
    #[prost(uint64, tag = "9")]
    pub bytes: u64,
    /// For a sweep: no item of the page expires before this time, in seconds since the Unix epoch.
    #[prost(uint64, optional, tag = "20")]
    pub next_expiry_s: Option<u64>,
}
