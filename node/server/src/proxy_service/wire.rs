//! The calls that a proxy sends to a node, and their replies. Proxies and nodes are upgraded at
//! different times, so fields may only be added.

use bytes::Bytes;
use kv_api::proxy::{RelayedCall, RelayedResponse};
use kv_api::regions::Conflict;
use kv_api::{Caller, Get, GetResponse, Page, PageResponse, Write, WriteResponse};
use kv_cache::feed::{FeedCursor, FeedUpdate};
use kv_core::meta::records::{GroupRecord, Table};
use prost::Message;

use super::results::{ProxyError, ProxyTransactionResult};

/// The largest call or reply, in bytes.
pub const FRAME_BYTES_MAX: usize = 48 << 20;

/// A call from a proxy to a node.
#[derive(Clone, PartialEq, Message)]
pub struct ProxyCall {
    /// The client, which the proxy has authenticated and authorized.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    #[prost(uint64, tag = "2")]
    pub timeout_ms: u64,
    /// The read fills a cache. It is strongly consistent, but charged as eventually consistent.
    #[prost(bool, tag = "3")]
    pub is_fill: bool,
    #[prost(oneof = "ProxyCallKind", tags = "10, 11, 12, 13, 14, 15, 16, 17, 18")]
    pub kind: Option<ProxyCallKind>,
}

impl ProxyCall {
    pub fn new(caller: &Caller, kind: ProxyCallKind) -> ProxyCall {
        ProxyCall {
            caller: caller.clone(),
            kind: Some(kind),
            ..ProxyCall::default()
        }
    }
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ProxyCallKind {
    #[prost(message, tag = "10")]
    Write(Write),
    #[prost(message, tag = "11")]
    Get(Get),
    #[prost(message, tag = "12")]
    Page(Page),
    #[prost(message, tag = "13")]
    Transact(ProxyWrites),
    #[prost(message, tag = "14")]
    TransactRead(ProxyGets),
    #[prost(message, tag = "15")]
    Relay(RelayedCall),
    #[prost(message, tag = "16")]
    Conflicts(ConflictsQuery),
    #[prost(message, tag = "17")]
    Catalog(CatalogQuery),
    #[prost(message, tag = "18")]
    Poll(FeedPoll),
}

/// The reply to a [`ProxyCall`].
#[derive(Clone, PartialEq, Message)]
pub struct ProxyReply {
    /// The node that presumably leads the partition of the call, or 0 if none is known.
    #[prost(uint64, tag = "1")]
    pub leader: u64,
    /// The revision of the node's metadata after the call.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// How long the node has been serving, in µs.
    #[prost(uint64, tag = "3")]
    pub uptime_us: u64,
    #[prost(oneof = "ProxyReplyKind", tags = "9, 10, 11, 12, 13, 15, 16, 17, 18")]
    pub kind: Option<ProxyReplyKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ProxyReplyKind {
    #[prost(message, tag = "9")]
    Error(ProxyError),
    #[prost(message, tag = "10")]
    Write(WriteResponse),
    #[prost(message, tag = "11")]
    Get(GetResponse),
    #[prost(message, tag = "12")]
    Page(PageResponse),
    #[prost(message, tag = "13")]
    Transaction(ProxyTransactionResult),
    #[prost(message, tag = "15")]
    Relay(RelayedResponse),
    #[prost(message, tag = "16")]
    Conflicts(ConflictList),
    #[prost(message, tag = "17")]
    Catalog(CatalogChanges),
    #[prost(message, tag = "18")]
    Poll(FeedUpdates),
}

/// A write transaction.
#[derive(Clone, PartialEq, Message)]
pub struct ProxyWrites {
    #[prost(string, optional, tag = "1")]
    pub client_token: Option<String>,
    #[prost(message, repeated, tag = "2")]
    pub writes: Vec<Write>,
}

/// A read transaction.
#[derive(Clone, PartialEq, Message)]
pub struct ProxyGets {
    #[prost(message, repeated, tag = "1")]
    pub gets: Vec<Get>,
}

/// Asks for the latest conflicts of a global table.
#[derive(Clone, PartialEq, Message)]
pub struct ConflictsQuery {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(uint32, tag = "2")]
    pub limit: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct ConflictList {
    #[prost(message, repeated, tag = "1")]
    pub latest: Vec<Conflict>,
    #[prost(bool, tag = "2")]
    pub is_truncated: bool,
}

/// Asks for the changes to the nodes and to some tables.
#[derive(Clone, PartialEq, Message)]
pub struct CatalogQuery {
    #[prost(message, repeated, tag = "1")]
    pub tables: Vec<KnownTable>,
    /// The proxy has all of them as of at least this revision.
    #[prost(uint64, tag = "2")]
    pub known_revision: u64,
    /// The node must not respond with an older revision.
    #[prost(uint64, tag = "3")]
    pub revision_min: u64,
    /// The node first asks the metadata leader for the latest revision.
    #[prost(bool, tag = "4")]
    pub needs_confirmation: bool,
    /// How long the node waits for a revision after `known_revision`.
    #[prost(uint64, tag = "5")]
    pub wait_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct KnownTable {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The digest of the proxy's copy. Empty if it has none.
    #[prost(bytes = "bytes", tag = "3")]
    pub digest: Bytes,
}

/// The reply to a [`CatalogQuery`]. It is as of [`CatalogChanges::revision`].
#[derive(Clone, PartialEq, Message)]
pub struct CatalogChanges {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The revision includes every change that was acknowledged before the query arrived.
    #[prost(bool, tag = "2")]
    pub is_confirmed: bool,
    /// The tables that differ from the proxy's copies.
    #[prost(message, repeated, tag = "3")]
    pub tables: Vec<ChangedTable>,
    /// The peer address of each node, by id. Empty if the revision is the known one.
    #[prost(btree_map = "uint64, string", tag = "4")]
    pub nodes: std::collections::BTreeMap<u64, String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ChangedTable {
    /// The position in [`CatalogQuery::tables`].
    #[prost(uint32, tag = "1")]
    pub position: u32,
    /// `None` if the table does not exist.
    #[prost(message, optional, tag = "2")]
    pub record: Option<Table>,
    /// The partitions of the table and of its global indexes.
    #[prost(message, repeated, tag = "3")]
    pub groups: Vec<GroupRecord>,
    #[prost(bytes = "bytes", tag = "4")]
    pub digest: Bytes,
}

/// Asks for the changes of some partitions.
#[derive(Clone, PartialEq, Message)]
pub struct FeedPoll {
    #[prost(message, repeated, tag = "1")]
    pub cursors: Vec<FeedCursor>,
    /// Other groups whose changes the node should keep, in case it becomes their leader.
    #[prost(uint64, repeated, tag = "2")]
    pub standby: Vec<u64>,
}

/// The reply to a [`FeedPoll`]. A cursor that needs no update gets none.
#[derive(Clone, PartialEq, Message)]
pub struct FeedUpdates {
    #[prost(message, repeated, tag = "1")]
    pub updates: Vec<FeedUpdate>,
}
