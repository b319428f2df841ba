//! The interface through which the API front ends manage global tables.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message;

use crate::regions::{Conflict, ReplicaChange};
use crate::tables::Table;
use crate::{Caller, Error};

/// The names of a cluster's region and of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionNames {
    /// Empty if the cluster is not configured as a region.
    pub own: String,
    pub peers: Vec<String>,
}

/// A table management call of the DynamoDB API that one region runs for a client of another.
#[derive(Clone, PartialEq, Message)]
pub struct ForwardedCall {
    /// The name of the operation, such as `DescribeTable`.
    #[prost(string, tag = "1")]
    pub operation: String,
    /// The client, as the forwarding region has authenticated it.
    #[prost(message, required, tag = "2")]
    pub caller: Caller,
    /// What the client's access key allows, in the front end's encoding.
    #[prost(bytes = "bytes", tag = "6")]
    pub grant: Bytes,
    /// The request in JSON.
    #[prost(bytes = "bytes", tag = "4")]
    pub body: Bytes,
    /// The encoded `RegionHistory` of the forwarding region. [`GlobalTables::forward`] sets it.
    #[prost(bytes = "bytes", tag = "5")]
    pub history: Bytes,
}

/// The HTTP response to a [`ForwardedCall`].
#[derive(Clone, PartialEq, Message)]
pub struct ForwardedResponse {
    #[prost(uint32, tag = "1")]
    pub status: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub body: Bytes,
}

/// The most recent conflicts of a table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conflicts {
    /// Newest first.
    pub latest: Vec<Conflict>,
    /// Whether older conflicts were left out.
    pub is_truncated: bool,
}

impl Conflicts {
    /// Returns how many conflicts to list if a client asks for `requested`. 0 selects the default.
    pub fn limit(requested: u32) -> u32 {
        match requested {
            0 => 20,
            _ => requested.min(1000),
        }
    }
}

/// The part of a [`Catalog`](crate::Catalog) that involves other regions.
#[async_trait]
pub trait GlobalTables: Send + Sync {
    /// Returns the regions, from this node's metadata.
    fn regions(&self) -> RegionNames;

    /// Returns whether a table has, or once had, a replica in another region.
    fn has_been_global(&self, table: &Table) -> bool;

    /// Starts to add or remove a replica, and returns the updated table.
    async fn change_replicas(
        &self,
        caller: &Caller,
        name: &str,
        change: ReplicaChange,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error>;

    /// Runs a call in the peer `region`. The message of an error is meant for the client.
    async fn forward(
        &self,
        region: &str,
        call: ForwardedCall,
        deadline: Instant,
    ) -> Result<ForwardedResponse, Error>;

    /// Returns the conflicts that this region has recorded for a table: at most
    /// [`Conflicts::limit`] of them, and about 1 MiB.
    async fn conflicts(
        &self,
        caller: &Caller,
        table: &Table,
        limit: u32,
        deadline: Instant,
    ) -> Result<Conflicts, Error>;
}
