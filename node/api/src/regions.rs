//! Global tables: their replicas, the writes that other regions send, and conflicts.

use bytes::Bytes;
use prost::Message;

/// The state of a table's replica in one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaStatus {
    /// The replica is receiving the table's items, and serves no clients.
    Creating,
    Active,
    /// The replica rejects writes, and is sending its last changes to the other regions.
    Deleting,
}

impl ReplicaStatus {
    /// Returns DynamoDB's name for the status.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaStatus::Creating => "CREATING",
            ReplicaStatus::Active => "ACTIVE",
            ReplicaStatus::Deleting => "DELETING",
        }
    }
}

/// A table's replica in another region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub region: String,
    pub status: ReplicaStatus,
}

/// A change to the replicas of a table. Each variant holds the name of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaChange {
    Create(String),
    /// Removes the replica and deletes its table.
    Delete(String),
    /// Removes the replica. Its region keeps the items in a regional table.
    Disassociate(String),
}

impl ReplicaChange {
    pub fn region(&self) -> &str {
        match self {
            ReplicaChange::Create(region)
            | ReplicaChange::Delete(region)
            | ReplicaChange::Disassociate(region) => region,
        }
    }
}

/// A write that replication makes. Clients cannot request it.
#[derive(Clone, PartialEq, Message)]
pub struct Replicate {
    /// The member id of the region that sent the record.
    #[prost(fixed64, tag = "1")]
    pub sender: u64,
    /// The item or tombstone, as a record with a version vector. If it is `None`, the write purges
    /// the row's tombstone.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub record: Option<Bytes>,
    /// If a comparison of the regions sent the record: the sender's horizon. Otherwise 0.
    #[prost(uint64, tag = "3")]
    pub repair_horizon: u64,
}

/// Two concurrent writes to one item in different regions. Times are in ms since the Unix epoch.
#[derive(Clone, PartialEq, Message)]
pub struct Conflict {
    /// An encoded item that contains only the key attributes.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(uint64, tag = "2")]
    pub detected_ms: u64,
    #[prost(string, tag = "3")]
    pub loser_region: String,
    #[prost(uint64, tag = "4")]
    pub loser_written_ms: u64,
    /// The encoded item that lost, or `None` if a delete lost.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub loser_item: Option<Bytes>,
    #[prost(string, tag = "6")]
    pub winner_region: String,
    #[prost(uint64, tag = "7")]
    pub winner_written_ms: u64,
}
