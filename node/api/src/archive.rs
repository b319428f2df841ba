//! The request by which backups and restores change the state of a partition.

use bytes::Bytes;
use prost::Message;

/// Appends a command to a partition's log, which advances its clock. The response is a
/// [`RowsResponse`](crate::RowsResponse) without rows, and holds the state after that command.
/// Repeating the request is harmless.
#[derive(Clone, PartialEq, Message)]
pub struct ArchiveRequest {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The partition advances its clock past this HLC timestamp.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    #[prost(message, optional, tag = "3")]
    pub uploaded: Option<Uploaded>,
    /// The partition rejects all later requests of the class [`Load`](crate::RequestClass::Load).
    #[prost(bool, tag = "4")]
    pub end_load: bool,
}

/// A part of the change log that is in the bucket.
#[derive(Clone, PartialEq, Message)]
pub struct Uploaded {
    /// The ID of the consumer.
    #[prost(uint64, tag = "1")]
    pub archive: u64,
    /// The offset at which the part begins. It is ignored unless the consumer is at this offset.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// With `checkpoint`, the offset and the position of the last change.
    #[prost(uint64, tag = "3")]
    pub to: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub checkpoint: Bytes,
    /// No later change has a version at or below this HLC timestamp. 0 if that is unknown.
    #[prost(uint64, tag = "5")]
    pub resolved: u64,
    /// The digest of the segment, which also covers all earlier segments.
    #[prost(fixed64, tag = "6")]
    pub digest: u64,
}
