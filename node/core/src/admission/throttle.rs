//! The reasons why a request is throttled.

use crate::api::{Error, ThrottleReason};

/// Why a request was throttled. The request had no effect, and a retry may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Throttle {
    NodeQueue,
    NodeTransactions,
    PartitionQueue,
    HotItem,
    IndexBacklog,
    IndexQueue,
    ReplicationBacklog,
    LowDiskSpace,
    EngineBacklog,
    DedupTable,
    Intents,
    WriteMemory,
    DedupMemory,
    IntentMemory,
    ReadMemory,
    ReadQueue,
    TableShare,
}

impl Throttle {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [Throttle; 17] = [
        Throttle::NodeQueue,
        Throttle::NodeTransactions,
        Throttle::PartitionQueue,
        Throttle::HotItem,
        Throttle::IndexBacklog,
        Throttle::IndexQueue,
        Throttle::ReplicationBacklog,
        Throttle::LowDiskSpace,
        Throttle::EngineBacklog,
        Throttle::DedupTable,
        Throttle::Intents,
        Throttle::WriteMemory,
        Throttle::DedupMemory,
        Throttle::IntentMemory,
        Throttle::ReadMemory,
        Throttle::ReadQueue,
        Throttle::TableShare,
    ];

    /// The label of this reason in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Throttle::NodeQueue => "node_queue",
            Throttle::NodeTransactions => "node_transactions",
            Throttle::PartitionQueue => "partition_queue",
            Throttle::HotItem => "hot_item",
            Throttle::IndexBacklog => "index_backlog",
            Throttle::IndexQueue => "index_queue",
            Throttle::ReplicationBacklog => "replication_backlog",
            Throttle::LowDiskSpace => "low_disk_space",
            Throttle::EngineBacklog => "engine_backlog",
            Throttle::DedupTable => "dedup_table",
            Throttle::Intents => "intents",
            Throttle::WriteMemory => "write_memory",
            Throttle::DedupMemory => "dedup_memory",
            Throttle::IntentMemory => "intent_memory",
            Throttle::ReadMemory => "read_memory",
            Throttle::ReadQueue => "read_queue",
            Throttle::TableShare => "table_share",
        }
    }

    /// The error message for the client.
    pub fn message(self) -> &'static str {
        match self {
            Throttle::NodeQueue => "too many requests are in progress on this node",
            Throttle::NodeTransactions => "too many transactions are in progress on this node",
            Throttle::PartitionQueue => "too many requests are in flight in this partition",
            Throttle::HotItem => "too many writes are waiting for this item",
            Throttle::IndexBacklog => "a global index is too far behind its table",
            Throttle::IndexQueue => "too many index writes are queued in this partition",
            Throttle::ReplicationBacklog => "the replication backlog is too large",
            Throttle::LowDiskSpace => {
                "the disk is nearly full: writes are rejected until space is freed"
            }
            Throttle::EngineBacklog => {
                "the storage engine cannot keep up with the writes: retry later, or write less"
            }
            Throttle::DedupTable => {
                "too many recent requests in this partition: the deduplication table is full"
            }
            Throttle::Intents => "too many transactions are in progress in this partition",
            Throttle::WriteMemory => "the node's memory for writes in progress is full",
            Throttle::DedupMemory => {
                "the node's memory for the responses of recent writes is full: retry later, or \
                 return fewer attributes from writes"
            }
            Throttle::IntentMemory => "the node's memory for transactions in progress is full",
            Throttle::ReadMemory => "the node's memory for items that are being read is full",
            Throttle::ReadQueue => "too many reads are waiting for the node's disk",
            Throttle::TableShare => {
                "the cluster is overloaded, and this table has the most requests"
            }
        }
    }

    /// The overloaded part of the table, if DynamoDB's throttling errors name one for this reason.
    pub fn table_part(self) -> Option<ThrottleReason> {
        match self {
            Throttle::HotItem => Some(ThrottleReason::Item),
            Throttle::IndexBacklog => Some(ThrottleReason::Index),
            _ => None,
        }
    }
}

impl From<Throttle> for Error {
    fn from(throttle: Throttle) -> Error {
        match throttle.table_part() {
            Some(part) => Error::ThrottledBy(part),
            None => Error::Throttled(throttle.message().into()),
        }
    }
}
