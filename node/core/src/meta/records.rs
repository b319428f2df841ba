//! The rows of the metadata group, on disk and on the wire. The key is `kind u8 | id u64 BE`, and
//! the value is a prost message. Fields may only be added.

use bytes::{BufMut, Bytes, BytesMut};
pub use kv_api::tables::StreamView;
use prost::Message;

use super::backup::{Archive, Job, TableBackup, Task, Timeline};
use super::leaderless::LeaderlessTable;
use super::regions::{GlobalTable, Regions};
use super::scrub::{Damage, Scrub};
use crate::ids::{Epoch, GroupId, NodeId, ReplicaId};
use crate::tables::TableSettings;

/// The single record of cluster-wide state.
#[derive(Clone, PartialEq, Message)]
pub struct Cluster {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Determines the formats and commands that may be written. See [`crate::version`].
    #[prost(uint32, tag = "2")]
    pub cluster_version: u32,
    /// Incremented by every command that changes a record.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    #[prost(uint64, tag = "4")]
    pub ring_epoch: u64,
    #[prost(uint32, tag = "5")]
    pub replication_factor: u32,
    /// The default number of partitions of a new table.
    #[prost(uint32, tag = "6")]
    pub partitions_per_table: u32,
    /// This and the following fields hold the next id of each kind. Ids are never reused.
    #[prost(uint64, tag = "7")]
    pub next_node: u64,
    #[prost(uint64, tag = "8")]
    pub next_group: u64,
    #[prost(uint64, tag = "9")]
    pub next_replica: u64,
    #[prost(uint64, tag = "10")]
    pub next_table: u64,
    #[prost(uint64, tag = "11")]
    pub next_reply: u64,
    #[prost(message, optional, tag = "12")]
    pub settings: Option<Settings>,
    /// The holders of the restart lock, with at most one entry per node.
    #[prost(message, repeated, tag = "13")]
    pub restart_locks: Vec<RestartLock>,
    /// The timeline of the backups. `None` until the cluster has used a backup location.
    #[prost(message, optional, tag = "80")]
    pub timeline: Option<Timeline>,
    /// The latest scrub. `None` until the first one.
    #[prost(message, optional, boxed, tag = "90")]
    pub scrub: Option<Box<Scrub>>,
    /// The node that proposed the last change ([`Feature::ChangedBy`](crate::version::Feature)).
    #[cfg(feature = "next")]
    #[prost(uint64, tag = "100")]
    pub changed_by: u64,
}

/// Cluster-wide settings from the operator. A zero or empty value selects the default.
#[derive(Clone, PartialEq, Message)]
pub struct Settings {
    /// A node that is down for this long is marked failed, in ms. 0 means [`REPAIR_AFTER_MS`].
    #[prost(uint64, tag = "1")]
    pub repair_after_ms: u64,
    /// The snapshot bandwidth for moves per node, in bytes per second. 0 means no limit.
    #[prost(uint64, tag = "2")]
    pub move_bytes_per_second: u64,
    /// The number of slots for the moves to each node. Up to 32 small moves share one. 0 means 2.
    #[prost(uint32, tag = "3")]
    pub moves_per_node: u32,
    /// A partition is split when it exceeds this size, in bytes. 0 means 10 GiB.
    #[prost(uint64, tag = "4")]
    pub partition_bytes_max: u64,
    /// The preferred zones for leaders.
    #[prost(string, repeated, tag = "5")]
    pub leader_zones: Vec<String>,
    /// Pauses rebalancing. Replicas are still moved off draining and failed nodes.
    #[prost(bool, tag = "6")]
    pub rebalance_paused: bool,
    /// Pauses automatic splits.
    #[prost(bool, tag = "7")]
    pub split_paused: bool,
    /// The share of time that each kind of background work keeps under contention. 0 means 25%.
    #[prost(uint32, tag = "65")]
    pub background_share_percent: u32,
    #[prost(enumeration = "Enforcement", tag = "84")]
    pub enforcement: i32,
    /// The read units per second that each table and global index may use. 0 means no limit.
    #[prost(uint64, tag = "85")]
    pub table_read_units_max: u64,
    /// The same for write units.
    #[prost(uint64, tag = "86")]
    pub table_write_units_max: u64,
    /// The time from the end of one scrub to the start of the next, in ms. 0 means seven days.
    #[prost(uint64, tag = "90")]
    pub scrub_interval_ms: u64,
    /// Whether a quorum confirms every strongly consistent read, so that none depends on a clock.
    #[prost(bool, tag = "91")]
    pub quorum_reads: bool,
}

/// The capacity limits that throttle requests. Usage is metered in every mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Enforcement {
    /// On-demand maxima and the cluster's table limit.
    Limits = 0,
    Off = 1,
    /// Provisioned units too.
    All = 2,
}

/// The default for how long a node may be down before it is marked failed, in ms.
pub const REPAIR_AFTER_MS: u64 = 600_000;

impl Cluster {
    /// Returns how long a node may be down before it is marked failed, in ms.
    pub fn repair_after_ms(&self) -> u64 {
        match self.settings.as_ref().map_or(0, |s| s.repair_after_ms) {
            0 => REPAIR_AFTER_MS,
            set => set,
        }
    }

    /// Returns a node's restart lock, which may have expired.
    pub fn restart_lock(&self, node: u64) -> Option<&RestartLock> {
        self.restart_locks.iter().find(|lock| lock.node == node)
    }
}

/// A node's hold on the restart lock, which allows it to be restarted.
#[derive(Clone, PartialEq, Message)]
pub struct RestartLock {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The incarnation of the node that may be stopped.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    /// The expiry time by the cluster time, in ms since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub expires_ms: u64,
    /// A human-readable description of the requester.
    #[prost(string, tag = "4")]
    pub reason: String,
}

/// The lifecycle state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum NodeState {
    /// The node's id is reserved, but it has never registered.
    Joining = 0,
    Up = 1,
    Draining = 2,
    Down = 3,
    Removed = 4,
}

/// The record of a node.
#[derive(Clone, PartialEq, Message)]
pub struct Node {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The name of the object that runs the node. Reserving the same name again returns the same
    /// id.
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub zone: String,
    #[prost(string, tag = "4")]
    pub host: String,
    #[prost(uint32, tag = "5")]
    pub weight: u32,
    #[prost(enumeration = "NodeState", tag = "6")]
    pub state: i32,
    #[prost(message, repeated, tag = "7")]
    pub addresses: Vec<Address>,
    /// The node's ring tokens: 16 bytes each, big-endian.
    #[prost(bytes = "bytes", repeated, tag = "8")]
    pub tokens: Vec<Bytes>,
    /// The last registered incarnation, which increases with each start. `nonce` belongs to that
    /// start.
    #[prost(uint64, tag = "9")]
    pub incarnation: u64,
    #[prost(uint64, tag = "10")]
    pub nonce: u64,
    /// The time at which the metadata leader marked the node down, in ms since the Unix epoch. 0 if
    /// it is not down.
    #[prost(uint64, tag = "11")]
    pub down_since_ms: u64,
    /// The node is draining because it was marked failed. If it returns, it is rejected unless a
    /// group has no quorum without it.
    #[prost(bool, tag = "12")]
    pub failed: bool,
    /// The newest cluster version that the node can write, as of its last start.
    #[prost(uint32, tag = "13")]
    pub version_max: u32,
    /// The node has been down for longer than the repair delay.
    #[prost(bool, tag = "14")]
    pub overdue: bool,
    /// The node has delivered all its hints since its drain began.
    #[prost(bool, tag = "15")]
    pub hints_delivered: bool,
    /// The node's limit on partition replicas, as of its last start. 0 means no limit.
    #[prost(uint32, tag = "60")]
    pub replicas_max: u32,
    /// Set once the node has found corrupt data, or has differed from the other replicas.
    #[prost(message, optional, tag = "90")]
    pub damage: Option<Damage>,
}

/// The address of a node on one network.
#[derive(Clone, PartialEq, Message)]
pub struct Address {
    /// `peer`, `dynamo` or `kv`. More networks may be added.
    #[prost(string, tag = "1")]
    pub network: String,
    /// The address as `host:port`.
    #[prost(string, tag = "2")]
    pub address: String,
}

/// The lifecycle state of a table or an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum TableState {
    Creating = 0,
    Active = 1,
    Updating = 2,
    Deleting = 3,
    /// Only the table's streams remain. See [`deletion`](super::deletion).
    Deleted = 4,
}

/// The record of a table.
#[derive(Clone, PartialEq, Message)]
pub struct Table {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub uuid: String,
    #[prost(string, tag = "3")]
    pub account: String,
    #[prost(string, tag = "4")]
    pub name: String,
    #[prost(message, required, tag = "5")]
    pub hash: KeyAttribute,
    #[prost(message, optional, tag = "6")]
    pub range: Option<KeyAttribute>,
    #[prost(enumeration = "TableState", tag = "7")]
    pub state: i32,
    /// Provisioned capacity units per second. If read and write units are both 0, billing is on
    /// demand.
    #[prost(uint64, tag = "8")]
    pub read_units: u64,
    #[prost(uint64, tag = "9")]
    pub write_units: u64,
    #[prost(bool, tag = "10")]
    pub deletion_protection: bool,
    #[prost(uint64, tag = "11")]
    pub created_ms: u64,
    #[prost(uint64, tag = "12")]
    pub billing_changed_ms: u64,
    /// The consumers of the partitions' change logs, starting from the first write.
    #[prost(string, repeated, tag = "13")]
    pub consumers: Vec<String>,
    /// The secondary indexes, in order of creation. Local indexes never change.
    #[prost(message, repeated, tag = "30")]
    pub indexes: Vec<Index>,
    /// The enabled stream, and disabled streams that are still readable.
    #[prost(message, repeated, tag = "31")]
    pub streams: Vec<Stream>,
    #[prost(message, optional, tag = "32")]
    pub ttl: Option<TtlSettings>,
    #[prost(message, optional, tag = "40")]
    pub settings: Option<TableSettings>,
    /// The replication state, if the table has or had replicas in other regions.
    #[prost(message, optional, boxed, tag = "141")]
    pub global: Option<Box<GlobalTable>>,
    #[prost(message, optional, tag = "80")]
    pub backup: Option<TableBackup>,
    /// It has no effect while billing is on demand.
    #[prost(message, optional, tag = "84")]
    pub auto_scaling: Option<AutoScaling>,
    /// Set if the table is leaderless.
    #[prost(message, optional, boxed, tag = "142")]
    pub leaderless: Option<Box<LeaderlessTable>>,
}

/// The auto scaling of a table and each of its global indexes. A direction without a policy keeps
/// its units.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AutoScaling {
    #[prost(message, optional, tag = "1")]
    pub read: Option<ScalingPolicy>,
    #[prost(message, optional, tag = "2")]
    pub write: Option<ScalingPolicy>,
}

/// The bounds of provisioned units per second, and the utilization to aim for.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ScalingPolicy {
    #[prost(uint64, tag = "1")]
    pub min: u64,
    #[prost(uint64, tag = "2")]
    pub max: u64,
    #[prost(uint32, tag = "3")]
    pub target_percent: u32,
}

/// The attributes that an index entry contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ProjectionKind {
    All = 0,
    KeysOnly = 1,
    Include = 2,
}

/// A secondary index of a table.
#[derive(Clone, PartialEq, Message)]
pub struct Index {
    #[prost(string, tag = "1")]
    pub name: String,
    /// For a local index, its number in row keys, starting at 1. For a global index, the keyspace
    /// of its entries, which is allocated from the table ids.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    #[prost(bool, tag = "3")]
    pub local: bool,
    #[prost(message, repeated, tag = "4")]
    pub hash: Vec<KeyAttribute>,
    #[prost(message, repeated, tag = "5")]
    pub range: Vec<KeyAttribute>,
    #[prost(enumeration = "ProjectionKind", tag = "6")]
    pub projection: i32,
    /// The non-key attributes that an `Include` projection contains.
    #[prost(string, repeated, tag = "7")]
    pub include: Vec<String>,
    #[prost(enumeration = "TableState", tag = "8")]
    pub state: i32,
    /// Items that existed before the index are being added to it.
    #[prost(bool, tag = "9")]
    pub backfilling: bool,
    /// Provisioned capacity units per second. If read and write units are both 0, billing is on
    /// demand.
    #[prost(uint64, tag = "10")]
    pub read_units: u64,
    #[prost(uint64, tag = "11")]
    pub write_units: u64,
    /// The search schema. Set only for a vector index.
    #[prost(message, optional, tag = "12")]
    pub vector: Option<Vector>,
    /// The partitions are being prepared for the backfill. This is the first phase of an index that
    /// is added to an existing table.
    #[prost(bool, tag = "13")]
    pub allocating: bool,
}

/// The distance function of a vector index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Distance {
    Cosine = 0,
    Euclidean = 1,
    DotProduct = 2,
}

/// The search schema of a vector index.
#[derive(Clone, PartialEq, Message)]
pub struct Vector {
    #[prost(string, tag = "1")]
    pub attribute: String,
    #[prost(uint32, tag = "2")]
    pub dimensions: u32,
    #[prost(enumeration = "Distance", tag = "3")]
    pub distance: i32,
    /// The attributes by which a search can be filtered, in order of definition.
    #[prost(message, repeated, tag = "4")]
    pub search: Vec<SearchElement>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SearchElement {
    #[prost(message, required, tag = "1")]
    pub key: KeyAttribute,
    /// Every search must specify a value for this attribute.
    #[prost(bool, tag = "2")]
    pub hash: bool,
}

/// A stream of a table's changes.
#[derive(Clone, PartialEq, Message)]
pub struct Stream {
    /// Identifies the stream among the change log consumers. It is allocated from the table ids.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(enumeration = "StreamView", tag = "2")]
    pub view: i32,
    #[prost(uint64, tag = "3")]
    pub created_ms: u64,
    /// The time at which the stream was disabled, in ms since the Unix epoch. 0 while it is
    /// enabled.
    #[prost(uint64, tag = "4")]
    pub ended_ms: u64,
}

/// The time to live (TTL) settings of a table.
#[derive(Clone, PartialEq, Message)]
pub struct TtlSettings {
    /// The attribute that holds an item's expiry time, in seconds since the Unix epoch.
    #[prost(string, tag = "1")]
    pub attribute: String,
    #[prost(bool, tag = "2")]
    pub enabled: bool,
    #[prost(uint64, tag = "3")]
    pub changed_ms: u64,
}

/// A key attribute: its name and its type (`S`, `N` or `B`).
#[derive(Clone, PartialEq, Message)]
pub struct KeyAttribute {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub kind: String,
}

/// The role of a replica in its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Role {
    Voter = 0,
    Learner = 1,
}

/// A replica of a group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
pub struct Member {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    #[prost(uint64, tag = "2")]
    pub replica: u64,
    #[prost(enumeration = "Role", tag = "3")]
    pub role: i32,
}

/// The record of a Raft group: the metadata group or a partition.
#[derive(Clone, PartialEq, Message)]
pub struct GroupRecord {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The keyspace of the partition. 0 for the metadata group.
    #[prost(uint64, tag = "2")]
    pub table: u64,
    /// The partition holds the rows `[start, end)` of
    /// [`ColumnFamily::Data`](crate::store::ColumnFamily::Data).
    #[prost(bytes = "bytes", tag = "3")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub end: Bytes,
    #[prost(uint64, tag = "5")]
    pub range_version: u64,
    #[prost(uint64, tag = "6")]
    pub member_version: u64,
    #[prost(message, repeated, tag = "7")]
    pub members: Vec<Member>,
    /// The placement token, which selects the partition's nodes on the ring: 16 bytes, big-endian.
    #[prost(bytes = "bytes", tag = "8")]
    pub placement_token: Bytes,
    /// The target replicas of a move. Empty if no move is pending.
    #[prost(message, repeated, tag = "9")]
    pub target: Vec<Member>,
    /// The pending split.
    #[prost(message, optional, tag = "10")]
    pub split: Option<Split>,
    /// In a leaderless table, the initial partition from which this one was split, or its own ID.
    /// 0 for a Raft group.
    #[prost(uint64, tag = "11")]
    pub root: u64,
}

/// A split that a group's leader should propose.
#[derive(Clone, PartialEq, Message)]
pub struct Split {
    /// The first row of the child.
    #[prost(bytes = "bytes", tag = "1")]
    pub at: Bytes,
    /// The group id of the child.
    #[prost(uint64, tag = "2")]
    pub child: u64,
    /// The child's replicas: one on each member's node, with the same role.
    #[prost(message, repeated, tag = "3")]
    pub members: Vec<Member>,
    /// The placement token of the child: 16 bytes, big-endian.
    #[prost(bytes = "bytes", tag = "4")]
    pub placement_token: Bytes,
    /// With `member_version`, the parent's epoch when the split was planned. The split is invalid
    /// at any other epoch.
    #[prost(uint64, tag = "5")]
    pub range_version: u64,
    #[prost(uint64, tag = "6")]
    pub member_version: u64,
}

impl Node {
    /// Clears the node's downtime, because it is reachable again.
    pub fn clear_downtime(&mut self) {
        (self.down_since_ms, self.overdue) = (0, false);
    }
}

impl GroupRecord {
    pub fn group(&self) -> GroupId {
        GroupId(self.id)
    }

    pub fn epoch(&self) -> Epoch {
        Epoch {
            range: self.range_version,
            member: self.member_version,
        }
    }

    /// Returns the target replica on a node, if there is one.
    pub fn target_replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.target
            .iter()
            .find(|m| m.node == node.0)
            .map(|m| ReplicaId(m.replica))
    }

    /// Returns the member replica on a node, if there is one.
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.members
            .iter()
            .find(|m| m.node == node.0)
            .map(|m| ReplicaId(m.replica))
    }
}

/// The response to an applied request. It is stored so that a retry gets the same response.
#[derive(Clone, PartialEq, Message)]
pub struct Reply {
    #[prost(message, required, tag = "1")]
    pub id: crate::ids::RequestId,
    #[prost(bytes = "bytes", tag = "2")]
    pub outcome: Bytes,
}

/// A record of any kind, including the id from its key.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    Cluster(Cluster),
    Node(Node),
    Table(Table),
    Group(GroupRecord),
    Reply(u64, Reply),
    Regions(Regions),
    Archive(Archive),
    Job(Job),
    Task(Task),
}

/// The kind of a record, which is the first byte of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum RecordKind {
    Archive = b'a',
    Cluster = b'c',
    Group = b'g',
    Job = b'j',
    Task = b'k',
    Node = b'n',
    Regions = b'p',
    Reply = b'r',
    Table = b't',
}

impl RecordKind {
    const ALL: [RecordKind; 9] = [
        RecordKind::Archive,
        RecordKind::Cluster,
        RecordKind::Group,
        RecordKind::Job,
        RecordKind::Task,
        RecordKind::Node,
        RecordKind::Regions,
        RecordKind::Reply,
        RecordKind::Table,
    ];
}

/// The key of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub kind: RecordKind,
    pub id: u64,
}

impl Key {
    pub const CLUSTER: Key = Key {
        kind: RecordKind::Cluster,
        id: 0,
    };
    pub const REGIONS: Key = Key {
        kind: RecordKind::Regions,
        id: 0,
    };

    pub fn node(id: u64) -> Key {
        Key {
            kind: RecordKind::Node,
            id,
        }
    }

    pub fn table(id: u64) -> Key {
        Key {
            kind: RecordKind::Table,
            id,
        }
    }

    pub fn group(id: u64) -> Key {
        Key {
            kind: RecordKind::Group,
            id,
        }
    }

    pub fn reply(id: u64) -> Key {
        Key {
            kind: RecordKind::Reply,
            id,
        }
    }

    pub fn archive(id: u64) -> Key {
        Key {
            kind: RecordKind::Archive,
            id,
        }
    }

    pub fn job(id: u64) -> Key {
        Key {
            kind: RecordKind::Job,
            id,
        }
    }

    pub fn task(id: u64) -> Key {
        Key {
            kind: RecordKind::Task,
            id,
        }
    }

    pub fn encode(self) -> Bytes {
        let mut out = BytesMut::with_capacity(9);
        out.put_u8(self.kind as u8);
        out.put_u64(self.id);
        out.freeze()
    }

    /// Returns `None` if the key is malformed, or of a kind that this build does not know.
    pub fn decode(bytes: &[u8]) -> Option<Key> {
        let (kind, id) = bytes.split_first()?;
        Some(Key {
            kind: (RecordKind::ALL.into_iter()).find(|it| *it as u8 == *kind)?,
            id: u64::from_be_bytes(id.try_into().ok()?),
        })
    }
}

impl Record {
    pub fn key(&self) -> Key {
        match self {
            Record::Cluster(_) => Key::CLUSTER,
            Record::Node(node) => Key::node(node.id),
            Record::Table(table) => Key::table(table.id),
            Record::Group(group) => Key::group(group.id),
            Record::Reply(number, _) => Key::reply(*number),
            Record::Regions(_) => Key::REGIONS,
            Record::Archive(archive) => Key::archive(archive.id),
            Record::Job(job) => Key::job(job.id),
            Record::Task(task) => Key::task(task.id),
        }
    }

    pub fn encode(&self) -> Bytes {
        match self {
            Record::Cluster(r) => r.encode_to_vec(),
            Record::Node(r) => r.encode_to_vec(),
            Record::Table(r) => r.encode_to_vec(),
            Record::Group(r) => r.encode_to_vec(),
            Record::Reply(_, r) => r.encode_to_vec(),
            Record::Regions(r) => r.encode_to_vec(),
            Record::Archive(r) => r.encode_to_vec(),
            Record::Job(r) => r.encode_to_vec(),
            Record::Task(r) => r.encode_to_vec(),
        }
        .into()
    }

    /// Decodes the value of a row.
    pub fn decode(key: Key, value: Bytes) -> Result<Record, prost::DecodeError> {
        // Decoding from a slice copies the byte fields. They would otherwise keep the whole frame
        // that the row arrived in alive.
        let value = &value[..];
        Ok(match key.kind {
            RecordKind::Cluster => Record::Cluster(Cluster::decode(value)?),
            RecordKind::Node => Record::Node(Node::decode(value)?),
            RecordKind::Table => Record::Table(Table::decode(value)?),
            RecordKind::Group => Record::Group(GroupRecord::decode(value)?),
            RecordKind::Reply => Record::Reply(key.id, Reply::decode(value)?),
            RecordKind::Regions => Record::Regions(Regions::decode(value)?),
            RecordKind::Archive => Record::Archive(Archive::decode(value)?),
            RecordKind::Job => Record::Job(Job::decode(value)?),
            RecordKind::Task => Record::Task(Task::decode(value)?),
        })
    }
}

/// The account of the internal tables. No client request can name it.
pub const TRANSACTIONS_ACCOUNT: &str = "\u{1}ringkv";
/// The name of the table of transaction records. No client request can name it.
pub const TRANSACTIONS_TABLE: &str = "\u{1}transactions";
