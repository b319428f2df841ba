//! The inputs and outputs of a reactor.
//!
//! The runtime executes outputs **in order**: a `Write` is visible to every later `Read`, `Reply`
//! and `OpenSnapshot`. Appends, flushes and snapshot work complete asynchronously, and each reports
//! its completion with an input. A `Read` may also see later writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::api;
pub use crate::api::{TransactError, TransactResult};
use crate::events::Event;
pub use crate::gateway::Request;
use crate::ids::{GroupId, NodeId};
use crate::meta::View;
use crate::meta::scrub::Checksum;
use crate::meta::wire::{Change, Outcome, TableName};
use crate::partition::ReadResult;
use crate::partition::split::SplitInit;
use crate::read::ChecksumRequest;
use crate::store::{Batch, ColumnFamily, KeyRange, LogWrite, Op};

/// A write transaction. Either all of its writes happen or none does.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactWrite {
    /// Identifies the transaction in its response.
    pub token: u64,
    pub caller: api::Caller,
    /// The idempotency token, under which the client may retry without a second effect. `None` if
    /// the client never retries.
    pub client_token: Option<String>,
    /// A digest of the whole request. Reusing `client_token` with another digest is an error.
    pub digest: Bytes,
    /// The writes. Each must address a different item.
    pub writes: Vec<api::Write>,
    /// The deadline, in monotonic µs.
    pub deadline_us: u64,
}

/// A read transaction. It returns all items as of one point in time.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactRead {
    pub token: u64,
    pub caller: api::Caller,
    pub gets: Vec<api::Get>,
    /// The deadline, in monotonic µs.
    pub deadline_us: u64,
}

/// The response to a chunk of a snapshot, with the node and the reactor that wait for it.
#[derive(Debug)]
pub struct PendingAck {
    pub(crate) to: NodeId,
    pub(crate) reactor: u32,
    pub(crate) ack: crate::wire::SnapshotAck,
}

/// Why a metadata change has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// No leader responded before the deadline. If the change was sent, it may still be applied.
    #[error("cannot change the cluster's metadata: no quorum of its voters responded in time")]
    Unavailable,
}

/// An event that a reactor processes.
#[derive(Debug)]
pub enum Input {
    /// The tick interval has elapsed.
    Tick,
    /// A frame from another node, or from another reactor of this node.
    Frame(NodeId, Bytes),
    Request(Request),
    /// A read whose [direct attempt](crate::direct_read) has got no response from this node.
    Retry(Request, NodeId),
    /// The clients of the requests with these tokens have disconnected.
    Cancel(BTreeSet<u64>),
    TransactWrite(TransactWrite),
    TransactRead(TransactRead),
    /// Requests a metadata change. Send it to reactor 0 only.
    Meta {
        token: u64,
        change: Change,
        deadline_us: u64,
    },
    /// Every append up to this number is on stable storage.
    Appended(u64),
    /// An engine read has completed.
    Read {
        id: u64,
        group: GroupId,
        result: ReadResult,
    },
    /// The flush with this number has completed.
    Flushed(u64),
    /// A flush would free disk space.
    WantFlush,
    /// A piece of an open snapshot. `done` is set on the last piece.
    SnapshotPiece {
        transfer: u64,
        pairs: Vec<(ColumnFamily, Bytes, Bytes)>,
        done: bool,
    },
    /// The staging that preceded an [`Output::AwaitStaging`] is done.
    Staged(PendingAck),
    /// A snapshot has been installed durably.
    Installed(GroupId),
    /// A new metadata view from reactor 0.
    View(Arc<View>),
    /// Whether the disk is low on space, so that client writes must be rejected.
    RejectWrites(bool),
    /// The nodes that gossip suspects to be down. This is only a hint to try other nodes first.
    Suspects(BTreeSet<NodeId>),
    /// Whether only the space reserved for recovery is left on the disk. Partition followers then
    /// reject entries and snapshots.
    RejectEntries(bool),
    /// The volume was expanded, so replicas that filled it before may fit now.
    DiskGrew,
    /// Transfers the leadership of all groups away, before a planned shutdown.
    TransferAllLeaders,
    /// The use of the CPUs in the last second.
    CpuUsage {
        /// The CPU time of the whole node, in µs.
        node_us: u64,
        /// The number of cores that the node may use.
        cores: u32,
        /// The time that this reactor spent on its steps and their outputs, in µs.
        busy_us: u64,
    },
    /// Bootstraps a cluster on this node. Send it to reactor 0 only.
    Bootstrap(Box<crate::meta::MetaState>),
    /// The estimated size of a partition and, separately, of its change log. If the partition is
    /// too large, `cuts` holds row keys that divide it into equal parts.
    Measured {
        group: GroupId,
        bytes: u64,
        log_bytes: u64,
        cuts: Vec<Bytes>,
    },
    /// Initializes a split child in this reactor. Its parent is in another reactor.
    SplitInit(Box<SplitInit>),
    /// A request from the authenticated peer `region`. [`Output::RegionResponse`] always follows.
    RegionRequest {
        token: u64,
        region: String,
        payload: Bytes,
    },
    /// The response to an [`Output::RegionRequest`], or why there is none.
    RegionResponse {
        token: u64,
        result: Result<Bytes, String>,
    },
    /// Adds or removes a replica of a table. [`Output::MetaResponse`] follows. `uuid` must be
    /// random, and identifies a new replica's table. Send it to reactor 0 only.
    ChangeReplicas {
        token: u64,
        table: TableName,
        change: api::regions::ReplicaChange,
        uuid: String,
    },
    /// The size of the node's volume, in bytes.
    VolumeBytes(u64),
    /// The result of an [`Output::Checksum`], or `None` if the rows could not be read.
    Checksummed {
        group: GroupId,
        index: u64,
        checksum: Option<Checksum>,
    },
    /// A read of this group's rows has met corrupt data.
    Corrupt(GroupId),
    /// The same for a piece of the snapshot with this transfer ID. The piece never follows.
    CorruptSnapshot(u64),
}

/// The connection on which a frame is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// Latency-sensitive messages.
    Small,
    /// Snapshots and full metadata pages.
    Bulk,
}

/// Why the node must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// The cluster knows of a later state of this node than the disk records.
    #[error("the disk is an old copy: {0}")]
    DiskRolledBack(String),
    /// The node has applied entries that a majority of their group has lost.
    #[error("the other nodes have lost data that this node has: {0}")]
    Diverged(String),
    /// The node was removed from the cluster.
    #[error("{0}")]
    Removed(String),
    /// The cluster version is too new for this build.
    #[error("{0}")]
    OldBuild(String),
    /// The data on the disk is inconsistent.
    #[error("the disk has lost acknowledged data: {0}")]
    Inconsistent(String),
}

/// An action that the runtime must execute for a reactor.
#[derive(Debug)]
pub enum Output {
    Send {
        to: NodeId,
        lane: Lane,
        frame: Bytes,
    },
    /// Appends to the Raft log. [`Input::Appended`] follows when this append and all earlier ones
    /// are durable.
    Append {
        number: u64,
        writes: Vec<LogWrite>,
        sync: bool,
    },
    /// Applies a batch to the engine.
    Write(Batch),
    /// Reports the rows that an earlier `Write` has changed in a partition that a proxy watches.
    Applied(Box<AppliedRows>),
    /// Reads from the engine. If `raw` is set, the result is the row's stored record.
    Read {
        id: u64,
        group: GroupId,
        operation: api::Operation,
        raw: bool,
    },
    Reply {
        token: u64,
        result: Result<api::Response, api::Error>,
    },
    MetaResponse {
        token: u64,
        result: Result<Outcome, MetaError>,
    },
    TransactResult {
        token: u64,
        result: Result<TransactResult, TransactError>,
    },
    /// Flushes the engine. [`Input::Flushed`] follows with the same number.
    Flush(u64),
    /// Opens an engine snapshot of these ranges for a transfer.
    OpenSnapshot {
        transfer: u64,
        ranges: Vec<KeyRange>,
    },
    /// Reads the next piece of an open snapshot.
    ReadSnapshot {
        transfer: u64,
        max_bytes: usize,
    },
    CloseSnapshot(u64),
    /// Adds received snapshot data to a staging area.
    Stage {
        stage: u64,
        pairs: Vec<(ColumnFamily, Bytes, Bytes)>,
    },
    /// [`Input::Staged`] follows once all earlier data is staged, so that the disk paces the
    /// sender.
    AwaitStaging(PendingAck),
    /// Discards a staging area.
    Unstage(u64),
    /// Replaces the ranges in `clear` with the staged data and `batch`. [`Input::Installed`]
    /// follows.
    Install {
        group: GroupId,
        stage: u64,
        clear: Vec<KeyRange>,
        batch: Batch,
    },
    /// Records a cluster version on the disk. It must be durable before any later output is
    /// executed, because those may use the version.
    RecordVersion(u32),
    /// Publishes a new metadata view to all reactors and to the front ends.
    View(Arc<View>),
    /// Estimates the size of a range in the engine, and of its change log if `log` is set. If the
    /// range exceeds `cut_above` bytes, also finds keys that divide it into equal parts.
    Measure {
        group: GroupId,
        range: KeyRange,
        log: Option<KeyRange>,
        cut_above: u64,
    },
    /// Runs the request on an engine snapshot of this point in the outputs. [`Input::Checksummed`]
    /// follows. `index` is that of the command, or 0 for a leaderless replica.
    Checksum {
        group: GroupId,
        index: u64,
        request: ChecksumRequest,
    },
    /// Passes a split child to the reactor that owns its group.
    SplitInit(Box<SplitInit>),
    /// Sends a request to any node of a peer. [`Input::RegionResponse`] must follow within
    /// [`REQUEST_TIMEOUT_US`](crate::regions::REQUEST_TIMEOUT_US).
    RegionRequest {
        token: u64,
        region: String,
        payload: Bytes,
    },
    /// The response to an [`Input::RegionRequest`].
    RegionResponse {
        token: u64,
        payload: Bytes,
    },
    /// Logs and counts an event. No input follows, and nothing depends on it.
    Event(Box<Event>),
    Fatal(Fatal),
}

/// The rows that the entries `(after, through]` of a partition have changed.
#[derive(Clone, Debug, PartialEq)]
pub struct AppliedRows {
    pub group: GroupId,
    pub after: u64,
    pub through: u64,
    /// Each row with its new record, in order. `None` if a whole range has been deleted.
    pub rows: Option<Vec<(Bytes, Option<Bytes>)>>,
}

impl AppliedRows {
    /// Takes the rows from the engine's batch, so that no kind of write can be overlooked.
    pub(crate) fn new(group: GroupId, after: u64, through: u64, batch: &Batch) -> AppliedRows {
        let rows = batch.ops.iter().filter_map(|op| match op {
            Op::Put {
                column_family: ColumnFamily::Data,
                key,
                value,
            } => Some(Some((key.clone(), Some(value.clone())))),
            Op::Delete {
                column_family: ColumnFamily::Data,
                key,
            } => Some(Some((key.clone(), None))),
            Op::DeleteRange(range) if range.column_family == ColumnFamily::Data => Some(None),
            Op::Put { .. } | Op::Delete { .. } | Op::DeleteRange(_) => None,
        });
        AppliedRows {
            group,
            after,
            through,
            rows: rows.collect(),
        }
    }
}
