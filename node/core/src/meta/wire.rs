//! The commands in the metadata group's log, and the messages to and from its leader.

use bytes::Bytes;

use super::records::{AutoScaling, Index, KeyAttribute, Stream, TRANSACTIONS_ACCOUNT, TtlSettings};
use crate::api::capacity::Direction;
use crate::ids::RequestId;
use crate::tables::TableSettingsChange;

/// A command for the metadata group.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Change {
    #[prost(message, tag = "10")]
    ReserveNode(ReserveNode),
    #[prost(message, tag = "11")]
    Register(Register),
    #[prost(message, tag = "12")]
    CreateTable(CreateTable),
    #[prost(message, tag = "13")]
    UpdateTable(UpdateTable),
    #[prost(message, tag = "14")]
    DeleteTable(TableName),
    /// Every partition of the table has a leader.
    #[prost(uint64, tag = "15")]
    TableReady(u64),
    /// Removes a deleted table and its partitions.
    #[prost(uint64, tag = "16")]
    DropTable(u64),
    /// Changes nothing. The revision in the response includes all commands decided before the
    /// request.
    #[prost(bool, tag = "17")]
    Barrier(bool),
    /// The backfill of an index is complete.
    #[prost(message, tag = "40")]
    IndexReady(IndexId),
    /// Removes an index that is being deleted, and its partitions.
    #[prost(message, tag = "41")]
    DropIndex(IndexId),
    /// Removes a disabled stream.
    #[prost(message, tag = "42")]
    DropStream(IndexId),
    /// The partitions of a new index are ready for the backfill, so its table can accept other
    /// changes again.
    #[prost(message, tag = "43")]
    IndexAllocated(IndexId),
    /// Completes the deletion of a table, but keeps its streams.
    #[prost(message, tag = "44")]
    EndTable(EndTable),
    #[prost(message, tag = "50")]
    DescribeNode(super::records::Node),
    #[prost(message, tag = "51")]
    ChangeRing(ChangeRing),
    #[prost(message, tag = "52")]
    NodeChange(NodeChange),
    #[prost(message, tag = "53")]
    Configure(Configure),
    /// Sets the target replicas of groups.
    #[prost(message, tag = "54")]
    SetTargets(SetTargets),
    /// Records the membership and the splits that groups have reported.
    #[prost(message, tag = "55")]
    ApplyReports(ApplyReports),
    #[prost(message, tag = "56")]
    AcquireRestartLock(AcquireRestartLock),
    #[prost(message, tag = "57")]
    ReleaseRestartLock(ReleaseRestartLock),
    #[prost(uint32, tag = "58")]
    RaiseVersion(u32),
    /// Requests a partition split.
    #[prost(message, tag = "70")]
    BeginSplit(BeginSplit),
    /// Changes the peers of the cluster, or the replicas of a table.
    #[prost(message, tag = "141")]
    Regions(super::regions::RegionCommand),
    /// Changes the records of backups, restores, exports or imports.
    #[prost(message, tag = "80")]
    Backup(super::backup::BackupChange),
    #[prost(message, tag = "84")]
    SetAutoScaling(SetAutoScaling),
    #[prost(message, tag = "85")]
    ScaleUnits(ScaleUnits),
    #[prost(message, tag = "142")]
    FinishMove(FinishMove),
    /// Starts a round of anti-entropy in every replica of a leaderless table.
    #[prost(message, tag = "143")]
    RequestRepair(TableName),
    #[prost(message, tag = "144")]
    AdoptCopy(super::adoption::AdoptCopy),
    #[prost(message, tag = "90")]
    Scrub(super::scrub::ScrubChange),
    /// Drops what failed nodes have left without a majority. Holds the time in ms.
    #[prost(uint64, tag = "91")]
    DiscardLost(u64),
}

/// Reserves a node id for a name. Repeating the command returns the same id.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReserveNode {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// Registers a start of a node. The node must do this before it votes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Register {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    #[prost(uint64, tag = "3")]
    pub nonce: u64,
    /// The newest cluster version that the node can write. 0 means the first version.
    #[prost(uint32, tag = "4")]
    pub version_max: u32,
    /// The node's limit on partition replicas. 0 means no limit.
    #[prost(uint32, tag = "60")]
    pub replicas_max: u32,
    /// The damage that the node knows of at its start. It may not live until its first report.
    #[prost(string, tag = "91")]
    pub damage: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TableName {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(string, tag = "2")]
    pub name: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CreateTable {
    #[prost(message, required, tag = "1")]
    pub table: TableName,
    #[prost(string, tag = "2")]
    pub uuid: String,
    #[prost(message, required, tag = "3")]
    pub hash: KeyAttribute,
    #[prost(message, optional, tag = "4")]
    pub range: Option<KeyAttribute>,
    #[prost(uint64, tag = "5")]
    pub read_units: u64,
    #[prost(uint64, tag = "6")]
    pub write_units: u64,
    #[prost(bool, tag = "7")]
    pub deletion_protection: bool,
    #[prost(uint64, tag = "8")]
    pub created_ms: u64,
    /// The initial number of partitions. 0 selects the cluster's default.
    #[prost(uint32, tag = "9")]
    pub partitions: u32,
    /// The consumers of the partitions' change logs, starting from the first write.
    #[prost(string, repeated, tag = "10")]
    pub consumers: Vec<String>,
    /// The indexes to create. The metadata group assigns their ids.
    #[prost(message, repeated, tag = "30")]
    pub indexes: Vec<Index>,
    #[prost(message, optional, tag = "31")]
    pub stream: Option<Stream>,
    #[prost(message, optional, tag = "40")]
    pub settings: Option<TableSettingsChange>,
    #[prost(message, optional, tag = "41")]
    pub ttl: Option<TtlSettings>,
    /// A random secret for the causal contexts, in case the table is leaderless.
    #[prost(bytes = "bytes", tag = "42")]
    pub context_key: Bytes,
}

impl CreateTable {
    /// Returns the request for an internal table with one partition, whose items expire at the time
    /// in the attribute `expires`. The partition key and the sort key have the type `key_kind`.
    pub(crate) fn expiring_internal(
        name: &str,
        [hash, range]: [&str; 2],
        key_kind: &str,
        expires: &str,
        created_ms: u64,
    ) -> CreateTable {
        let key = |name: &str| KeyAttribute {
            name: name.to_owned(),
            kind: key_kind.to_owned(),
        };
        CreateTable {
            table: TableName {
                account: TRANSACTIONS_ACCOUNT.to_owned(),
                name: name.to_owned(),
            },
            hash: key(hash),
            range: Some(key(range)),
            created_ms,
            partitions: 1,
            ttl: Some(TtlSettings {
                attribute: expires.to_owned(),
                enabled: true,
                changed_ms: created_ms,
            }),
            ..Default::default()
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateTable {
    #[prost(message, required, tag = "1")]
    pub table: TableName,
    #[prost(message, optional, tag = "2")]
    pub billing: Option<NewBilling>,
    #[prost(bool, optional, tag = "3")]
    pub deletion_protection: Option<bool>,
    #[prost(message, optional, tag = "30")]
    pub index: Option<IndexChange>,
    #[prost(message, optional, tag = "31")]
    pub stream: Option<StreamChange>,
    #[prost(message, optional, tag = "32")]
    pub ttl: Option<TtlSettings>,
    #[prost(message, optional, tag = "40")]
    pub settings: Option<TableSettingsChange>,
    /// The time of the request, in ms since the Unix epoch.
    #[prost(uint64, tag = "41")]
    pub at_ms: u64,
}

/// Replaces or removes the auto scaling of a table.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetAutoScaling {
    #[prost(message, required, tag = "1")]
    pub table: TableName,
    #[prost(message, optional, tag = "2")]
    pub auto_scaling: Option<AutoScaling>,
}

/// The decisions of auto scaling.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ScaleUnits {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<UnitsChange>,
    /// The metadata leader's cluster time, in ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

/// New provisioned units for a table or a global index. It is skipped unless they are still `from`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UnitsChange {
    #[prost(uint64, tag = "1")]
    pub keyspace: u64,
    #[prost(enumeration = "Direction", tag = "2")]
    pub direction: i32,
    #[prost(uint64, tag = "3")]
    pub from: u64,
    #[prost(uint64, tag = "4")]
    pub to: u64,
}

/// A change to a table's global indexes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct IndexChange {
    /// An index to create. The metadata group assigns its id.
    #[prost(message, optional, tag = "1")]
    pub create: Option<Index>,
    /// The name of an index to delete.
    #[prost(string, tag = "2")]
    pub delete: String,
    /// New provisioned throughput for existing indexes.
    #[prost(message, repeated, tag = "3")]
    pub units: Vec<IndexUnits>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct IndexUnits {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub read_units: u64,
    #[prost(uint64, tag = "3")]
    pub write_units: u64,
}

/// Enables a stream if `begin` is set. Otherwise disables the current one at `end_ms`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamChange {
    #[prost(message, optional, tag = "1")]
    pub begin: Option<Stream>,
    #[prost(uint64, tag = "2")]
    pub end_ms: u64,
}

/// Identifies an index or a stream of a table.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct IndexId {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct EndTable {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    /// The time at which the stream ends by the cluster time, in ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

/// A partition leader's report on the consumers of its change log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConsumerReport {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The ids of the indexes whose backfill is complete, and of the streams that have started.
    #[prost(uint64, repeated, tag = "2")]
    pub ready: Vec<u64>,
    /// The range version that the report applies to.
    #[prost(uint64, tag = "3")]
    pub range_version: u64,
    /// Whether the partition has committed the deletion of its table.
    #[prost(bool, tag = "4")]
    pub is_emptied: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct NewBilling {
    /// If read and write units are both 0, billing is on demand.
    #[prost(uint64, tag = "1")]
    pub read_units: u64,
    #[prost(uint64, tag = "2")]
    pub write_units: u64,
    #[prost(uint64, tag = "3")]
    pub at_ms: u64,
}

/// A request to the metadata group. It is also the command that the leader appends to the log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MetaRequest {
    #[prost(message, required, tag = "1")]
    pub id: RequestId,
    #[prost(uint32, tag = "2")]
    pub reply_reactor: u32,
    /// The term of the leader that proposed the command. 0 until it is proposed.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The node that proposed the command ([`Feature::ProposedBy`](crate::version::Feature)).
    #[cfg(feature = "next")]
    #[prost(uint64, tag = "100")]
    pub proposed_by: u64,
    #[prost(
        oneof = "Change",
        tags = "10, 11, 12, 13, 14, 15, 16, 17, 40, 41, 42, 43, 44, 50, 51, 52, 53, 54, 55, 56, 57, 58, 70, 80, 84, 85, 90, 91, 141, 142, 143, 144"
    )]
    pub change: Option<Change>,
}

/// Requests a partition split.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BeginSplit {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The first row of the new partition. If item collections must stay whole, it is rounded down
    /// to the start of its collection.
    #[prost(bytes = "bytes", tag = "2")]
    pub at: Bytes,
    /// The placement token of the new partition: 16 bytes, big-endian. If empty, it is derived from
    /// the first row.
    #[prost(bytes = "bytes", tag = "3")]
    pub placement_token: Bytes,
    /// With `member_version`, the epoch at which the split was planned. 0 accepts any epoch.
    #[prost(uint64, tag = "4")]
    pub range_version: u64,
    #[prost(uint64, tag = "5")]
    pub member_version: u64,
    /// An administrator requested the split and gets the outcome.
    #[prost(bool, tag = "60")]
    pub manual: bool,
    /// The reactor that should host the new partition, or `None` if any will do.
    #[prost(message, optional, tag = "61")]
    pub child_reactor: Option<ChildReactor>,
}

/// One of the reactors of a node. The child of a split gets a group ID that maps to it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ChildReactor {
    #[prost(uint32, tag = "1")]
    pub reactor: u32,
    /// The number of reactors of that node.
    #[prost(uint32, tag = "2")]
    pub reactors: u32,
}

/// Changes node tokens, node weights and placement tokens. It is rejected unless the ring is still
/// at `expected_epoch`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ChangeRing {
    #[prost(uint64, tag = "1")]
    pub expected_epoch: u64,
    #[prost(message, repeated, tag = "2")]
    pub nodes: Vec<NodeTokens>,
    #[prost(message, repeated, tag = "3")]
    pub placements: Vec<PlacementChange>,
}

/// The complete new set of a node's tokens.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeTokens {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// 16 bytes each, big-endian.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub tokens: Vec<Bytes>,
    /// 0 leaves the weight unchanged.
    #[prost(uint32, tag = "3")]
    pub weight: u32,
}

/// A new placement token for a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PlacementChange {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// 16 bytes, big-endian.
    #[prost(bytes = "bytes", tag = "2")]
    pub placement_token: Bytes,
}

/// An event in the lifecycle of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum NodeEvent {
    /// The node has stopped reporting, and is expected to return.
    Unreachable = 0,
    /// The node is reporting again.
    Reachable = 1,
    Drain = 2,
    UndoDrain = 3,
    /// The node is marked failed, and is not expected to return.
    MarkFailed = 4,
    /// The node holds no replicas and is removed.
    Remove = 5,
    /// The node has been down for so long that it is marked failed as soon as other nodes can take
    /// over.
    Overdue = 6,
    /// The node is draining, so it takes no more hints, and it has delivered those that it had.
    HintsDelivered = 7,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct NodeChange {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    #[prost(enumeration = "NodeEvent", tag = "2")]
    pub event: i32,
    /// The metadata leader's cluster time, in ms since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub at_ms: u64,
    /// For a drain: the node's zone is being removed, so replicas may share one of the other zones.
    #[prost(bool, tag = "4")]
    pub leaves_zone: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Configure {
    /// 0 leaves the replication factor unchanged.
    #[prost(uint32, tag = "1")]
    pub replication_factor: u32,
    #[prost(message, optional, tag = "2")]
    pub settings: Option<super::records::Settings>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SetTargets {
    #[prost(message, repeated, tag = "1")]
    pub targets: Vec<GroupTarget>,
}

/// The target nodes of a group, and the member version at which they were planned.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupTarget {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, repeated, tag = "2")]
    pub nodes: Vec<u64>,
    #[prost(uint64, tag = "3")]
    pub member_version: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ApplyReports {
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<GroupReport>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AcquireRestartLock {
    #[prost(message, required, tag = "1")]
    pub restart_lock: super::records::RestartLock,
    /// Grants the restart lock even if a group loses its quorum during the restart. It does not let
    /// a node join other holders.
    #[prost(bool, tag = "2")]
    pub allow_unavailable: bool,
    /// The cluster time of the deciding leader, in ms since the Unix epoch. The leader sets it.
    #[prost(uint64, tag = "3")]
    pub now_ms: u64,
    /// The maximum number of holders, including this node. 0 means 1.
    #[prost(uint32, tag = "4")]
    pub max_holders: u32,
    /// The other holders, which the quorum check has counted as down. The leader sets it.
    #[prost(uint64, repeated, tag = "5")]
    pub other_holders: Vec<u64>,
    /// The revision of the metadata that the quorum check has seen. The leader sets it.
    #[prost(uint64, tag = "6")]
    pub revision: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReleaseRestartLock {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
}

/// The reason that the metadata group rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum MetaRejection {
    None = 0,
    /// Retry at `leader`, or at another node.
    NotLeader = 1,
    NotFound = 2,
    InUse = 3,
    Invalid = 4,
    /// The node's disk was rolled back: its incarnation is lower than the registered one, or equal
    /// with a different nonce.
    RolledBack = 5,
    /// The node id is unknown or removed.
    UnknownNode = 6,
    /// A limit was reached.
    Limit = 7,
    /// The request was planned at an earlier epoch, or expects a policy revision other than
    /// `value`.
    Stale = 8,
    /// The current state does not allow the request. The message explains why.
    FailedPrecondition = 9,
    /// The node's build is older than the cluster version.
    OldBuild = 10,
}

/// The result of a command.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Outcome {
    #[prost(enumeration = "MetaRejection", tag = "1")]
    pub rejection: i32,
    #[prost(string, tag = "2")]
    pub message: String,
    /// The id of the object that the command created or affected.
    #[prost(uint64, tag = "3")]
    pub value: u64,
    /// The revision that includes the command's effect.
    #[prost(uint64, tag = "4")]
    pub revision: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct MetaResponse {
    #[prost(message, required, tag = "1")]
    pub id: RequestId,
    #[prost(message, required, tag = "2")]
    pub outcome: Outcome,
    /// The node id of the last known leader, or 0 if unknown.
    #[prost(uint64, tag = "3")]
    pub leader: u64,
}

/// Requests the changes since a revision, and subscribes to further changes for a few seconds.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MetaWatch {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The next page of the transfer that the watcher has received a part of.
    #[prost(message, optional, tag = "2")]
    pub cursor: Option<Cursor>,
}

/// A position in a transfer of the [watch protocol](super::watch).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Cursor {
    #[prost(bool, tag = "1")]
    pub snapshot: bool,
    /// The revision that the transfer leads to.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The number of rows before this position.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
}

/// A changed row. `value` is `None` if the row was deleted.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Row {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// One page of the rows that lead from `base` to `revision`, or of all rows if `snapshot` is set.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MetaEvents {
    #[prost(uint64, tag = "1")]
    pub base: u64,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    #[prost(bool, tag = "3")]
    pub snapshot: bool,
    #[prost(message, repeated, tag = "4")]
    pub rows: Vec<Row>,
    /// The node id of the last known metadata leader, or 0 if unknown.
    #[prost(uint64, tag = "5")]
    pub leader: u64,
    /// The number of rows in earlier pages.
    #[prost(uint64, tag = "6")]
    pub offset: u64,
    /// More pages follow.
    #[prost(bool, tag = "7")]
    pub partial: bool,
    /// The sender's current revision.
    #[prost(uint64, tag = "8")]
    pub latest: u64,
    /// The requested cursor, if the sender could not resume there and starts another transfer.
    #[prost(message, optional, tag = "9")]
    pub replaces: Option<Cursor>,
}

/// A point in the history of a node's disk. See [`crate::rollback`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DiskMark {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The last registered start of the node that wrote a mark.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    /// The process that wrote this mark.
    #[prost(fixed64, tag = "3")]
    pub nonce: u64,
    /// The number of marks that registered starts have written.
    #[prost(uint64, tag = "4")]
    pub count: u64,
    /// The number of marks since the last of those. It has the lowest rank, so that an old copy
    /// cannot overtake its original by running without a registration.
    #[prost(uint64, tag = "5")]
    pub unregistered_count: u64,
}

impl DiskMark {
    /// Whether a disk that has only the mark `other` lacks writes that preceded this one.
    pub fn is_after(&self, other: &DiskMark) -> bool {
        let rank = |it: &DiskMark| (it.incarnation, it.count, it.unregistered_count);
        rank(self) > rank(other)
    }
}

/// A node's heartbeat to the metadata leader, with the state of the groups that it leads. It is
/// sent at least once per second.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeReport {
    /// The partitions led here whose tables are being created or updated.
    #[prost(uint64, repeated, tag = "1")]
    pub leads: Vec<u64>,
    #[prost(uint64, tag = "2")]
    pub node: u64,
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
    /// The groups led by the reporting reactor: all of them if `whole` is set, otherwise only those
    /// that changed.
    #[prost(message, repeated, tag = "4")]
    pub groups: Vec<GroupReport>,
    #[prost(bool, tag = "5")]
    pub is_complete: bool,
    #[prost(uint32, tag = "6")]
    pub reactor: u32,
    #[prost(uint32, tag = "7")]
    pub reactors: u32,
    /// The node is transferring its leaders away and accepts no new ones.
    #[prost(bool, tag = "10")]
    pub evicts_leaders: bool,
    /// The node has been much slower than its peers for so long that it counts as down.
    #[prost(bool, tag = "35")]
    pub is_unhealthy: bool,
    /// The peers that the node reaches only through a relay.
    #[prost(uint64, repeated, tag = "36")]
    pub broken_links: Vec<u64>,
    /// The node's CPU time, in µs per second.
    #[prost(uint64, tag = "11")]
    pub cpu_us: u64,
    /// The number of cores that the node may use, or 0 if it is not known yet.
    #[prost(uint32, tag = "80")]
    pub cores: u32,
    /// The time that the reporting reactor is busy, in µs per second.
    #[prost(uint64, tag = "81")]
    pub busy_us: u64,
    /// The node is low on space, or recently was. It accepts new replicas only for under-replicated
    /// partitions.
    #[prost(bool, tag = "13")]
    pub low_space: bool,
    /// The disk is full except for the recovery reserve, or recently was. The node accepts no new
    /// replicas at all.
    #[prost(bool, tag = "14")]
    pub full: bool,
    /// The consumer reports of the partitions led here whose tables are being created, updated or
    /// backfilled.
    #[prost(message, repeated, tag = "30")]
    pub consumers: Vec<ConsumerReport>,
    /// The leaderless tables that are `Deleting` in the view on the sender's disk.
    #[prost(uint64, repeated, tag = "37")]
    pub stored_deletions: Vec<u64>,
    /// The version that the node writes ([`Feature::ReportedVersion`](crate::version::Feature)).
    #[cfg(feature = "next")]
    #[prost(uint32, tag = "100")]
    pub version: u32,
    /// The reporting reactor's replicas of leaderless tables.
    #[prost(message, repeated, tag = "31")]
    pub replicas: Vec<ReplicaReport>,
    /// The ID of the reporting node if it is draining and `reactor` holds no hints. Otherwise 0.
    #[prost(uint64, tag = "32")]
    pub hintless_node: u64,
    /// The node's mark and, if it is a metadata voter, the marks that it knows of other nodes.
    #[prost(message, repeated, tag = "34")]
    pub marks: Vec<DiskMark>,
    /// With `hintless_node`, the revision of that reactor's view.
    #[prost(uint64, tag = "33")]
    pub hintless_revision: u64,
    /// The corrupt data that the node has found, until the metadata records it. Otherwise empty.
    #[prost(string, tag = "90")]
    pub damage: String,
}

/// A leader's report on its group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupReport {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub range_version: u64,
    #[prost(uint64, tag = "3")]
    pub member_version: u64,
    /// The replicas according to the group's own log.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<super::records::Member>,
    /// The group has not yet left a joint configuration.
    #[prost(bool, tag = "5")]
    pub joint: bool,
    /// The ids of the replicas that are reachable and caught up, including the leader.
    #[prost(uint64, repeated, tag = "6")]
    pub healthy: Vec<u64>,
    #[prost(bytes = "bytes", tag = "7")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "8")]
    pub end: Bytes,
    /// The approximate size on disk, in bytes.
    #[prost(uint64, tag = "9")]
    pub bytes: u64,
    #[prost(message, optional, tag = "10")]
    pub heat: Option<Heat>,
    /// The leader's term. Of two reports on one group, the one with the later term wins.
    #[prost(uint64, tag = "11")]
    pub term: u64,
    /// The total snapshot bytes that learners have received from this leader.
    #[prost(uint64, tag = "12")]
    pub moved_bytes: u64,
    /// The snapshot bytes that learners have received in the transfers still in progress.
    #[prost(uint64, tag = "13")]
    pub moving_bytes: u64,
    /// Whether `bytes` has been measured yet.
    #[prost(bool, tag = "14")]
    pub measured: bool,
    /// The highest replica id that the group has ever had. A non-member with an id up to this one
    /// has left.
    #[prost(uint64, tag = "15")]
    pub highest_replica: u64,
    /// The indexes that are being built from this partition.
    #[prost(message, repeated, tag = "65")]
    pub backfills: Vec<BackfillReport>,
    /// The group's progress in the running scrub, without the key of its cursor.
    #[prost(message, optional, boxed, tag = "90")]
    pub scrub: Option<Box<crate::meta::scrub::ScrubState>>,
}

/// How much of a partition has been added to a new index.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BackfillReport {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The estimated part of the partition's rows, in parts per million.
    #[prost(uint32, tag = "2")]
    pub done_ppm: u32,
}

/// The decayed load of a partition, as measured at its leader.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Heat {
    #[prost(double, tag = "1")]
    pub reads_per_second: f64,
    #[prost(double, tag = "2")]
    pub writes_per_second: f64,
    #[prost(double, tag = "3")]
    pub bytes_per_second: f64,
    /// The split key that halves the load. Empty if there is none, if the load moves across the
    /// rows, or if the load is too low to analyze.
    #[prost(bytes = "bytes", tag = "5")]
    pub split_key: Bytes,
    /// The busiest row, unless the load is too low to analyze. `top_share` is its share of all
    /// requests.
    #[prost(bytes = "bytes", tag = "6")]
    pub top: Bytes,
    #[prost(double, tag = "7")]
    pub top_share: f64,
    /// If one partition key gets more than half of all requests, one of its rows. `hot_share` is
    /// the key's share.
    #[prost(bytes = "bytes", tag = "8")]
    pub hot: Bytes,
    #[prost(double, tag = "9")]
    pub hot_share: f64,
    /// Like `cut`, but leaves a third of the load in the right part.
    #[prost(bytes = "bytes", tag = "10")]
    pub third_split_key: Bytes,
}

/// Reports that a replica of a leaderless partition serves requests.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReplicaReport {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub replica: u64,
    /// The approximate size of its rows, in bytes.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// The latest scrub in which the replica has read all its rows, or 0.
    #[prost(uint64, tag = "90")]
    pub scrub_pass: u64,
}

/// Reports that the new replica of a leaderless partition has copied the data of all members.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FinishMove {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The quorum epoch of the copy. The command has no effect at any other.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}
