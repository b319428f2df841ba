//! Table descriptions and table changes, as the API front ends see them.

use kv_model::index::{IndexSchema, Projection};
use kv_model::schema::{KeyAttribute, TableSchema};
use kv_model::vector::VectorSchema;

use crate::ids::TableId;
use crate::regions::{Replica, ReplicaStatus};
pub use crate::table_settings::{
    ClassChange, Encryption, EncryptionChange, IndexSettings, Insights, OnDemandThroughput, Policy,
    PolicyChange, PolicyMismatch, TableSettings, TableSettingsChange, Tag, ThroughputChanges,
    WarmThroughput,
};

/// The lifecycle state of a table or an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableStatus {
    /// The partitions have no leaders yet.
    Creating,
    Active,
    Updating,
    Deleting,
}

/// The billing mode of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Billing {
    PayPerRequest,
    /// Capacity units per second. The cluster's settings determine whether they are enforced.
    Provisioned {
        read: u64,
        write: u64,
    },
}

/// The definition of an index to create.
#[derive(Clone, Debug, PartialEq)]
pub struct NewIndex {
    pub name: String,
    pub local: bool,
    pub hash: Vec<KeyAttribute>,
    pub range: Vec<KeyAttribute>,
    pub projection: Projection,
    pub billing: Billing,
    /// Set only for a vector index.
    pub vector: Option<VectorSchema>,
}

/// A secondary index of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Index {
    pub schema: IndexSchema,
    pub status: TableStatus,
    /// Items that existed before the index are being added to it.
    pub backfilling: bool,
    /// The index was added to an existing table, and its partitions are being prepared or its
    /// backfill has just started. The table is `Updating` during this phase.
    pub allocating: bool,
    pub billing: Billing,
    /// The item count and size are as of the last report.
    pub item_count: u64,
    pub size_bytes: u64,
}

/// A change to a table's global indexes. Only one can be in progress at a time.
#[derive(Clone, Debug, PartialEq)]
pub enum IndexChange {
    Create(NewIndex),
    Delete(String),
}

/// The item images that a stream's records contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum StreamView {
    KeysOnly = 0,
    NewImage = 1,
    OldImage = 2,
    NewAndOldImages = 3,
}

impl StreamView {
    /// Whether records show the item as it was before the change.
    pub fn has_old_image(self) -> bool {
        matches!(self, StreamView::OldImage | StreamView::NewAndOldImages)
    }

    /// Whether records show the item as it is after the change.
    pub fn has_new_image(self) -> bool {
        matches!(self, StreamView::NewImage | StreamView::NewAndOldImages)
    }
}

/// A stream of a table's changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Stream {
    pub id: u64,
    pub view: StreamView,
    /// The creation time, in ms since the Unix epoch. It also serves as the stream's label.
    pub created_ms: u64,
    /// The time at which the stream was disabled. It stays readable for another 24 hours.
    pub ended_ms: Option<u64>,
}

/// The time to live (TTL) settings of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct TtlSettings {
    pub attribute: String,
    pub enabled: bool,
    pub changed_ms: u64,
}

/// The parameters of `CreateTable`.
#[derive(Clone, Debug, PartialEq)]
pub struct NewTable {
    pub account: String,
    pub name: String,
    pub schema: TableSchema,
    pub billing: Billing,
    pub deletion_protection: bool,
    /// The initial number of partitions. 0 selects the cluster's default: 4, or 1 on `kv-node dev`,
    /// or more for high provisioned throughput.
    pub partitions: u32,
    pub indexes: Vec<NewIndex>,
    pub stream: Option<StreamView>,
    pub settings: TableSettingsChange,
}

/// The parameters of `UpdateTable`. `None` leaves a setting unchanged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableChange {
    pub billing: Option<Billing>,
    pub deletion_protection: Option<bool>,
    pub index: Option<IndexChange>,
    /// New provisioned throughput for existing global indexes, by name.
    pub index_units: Vec<(String, Billing)>,
    /// `Some(Some(view))` enables a stream, and `Some(None)` disables the current one.
    pub stream: Option<Option<StreamView>>,
    /// The TTL attribute, and whether TTL is enabled.
    pub ttl: Option<(String, bool)>,
    pub settings: Option<TableSettingsChange>,
}

/// The description of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    pub id: TableId,
    /// The `TableId` that clients see.
    pub uuid: String,
    pub account: String,
    pub name: String,
    pub schema: TableSchema,
    pub status: TableStatus,
    pub billing: Billing,
    pub deletion_protection: bool,
    /// The creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// The time of the last switch to on-demand billing, in ms since the Unix epoch.
    pub billing_changed_ms: Option<u64>,
    /// The item count and size are as of the last report. As in DynamoDB, they are eventually
    /// consistent.
    pub item_count: u64,
    pub size_bytes: u64,
    pub indexes: Vec<Index>,
    /// At most one stream is enabled.
    pub streams: Vec<Stream>,
    pub ttl: Option<TtlSettings>,
    pub settings: TableSettings,
    /// The replicas in other regions. Empty unless the table is global.
    pub replicas: Vec<Replica>,
    /// The state of this region's replica, if the table is global.
    pub replica_status: Option<ReplicaStatus>,
}

impl Index {
    pub fn is_vector(&self) -> bool {
        self.schema.vector.is_some()
    }

    /// Whether the index is being created or deleted.
    pub fn is_changing(&self) -> bool {
        self.status != TableStatus::Active
    }
}

impl Table {
    pub fn index(&self, name: &str) -> Option<&Index> {
        self.indexes.iter().find(|index| index.schema.name == name)
    }

    /// Returns the attribute definitions: the key and search attributes of the table and its
    /// indexes, without duplicates. The table's keys come first.
    pub fn attribute_definitions(&self) -> Vec<&KeyAttribute> {
        let own = std::iter::once(&self.schema.hash).chain(&self.schema.range);
        let indexed = self.indexes.iter().flat_map(|index| index.schema.keys());
        let vectors = self
            .indexes
            .iter()
            .filter_map(|index| index.schema.vector.as_ref());
        let searched = vectors.flat_map(|vector| vector.search.iter().map(|element| &element.key));
        let mut defined: Vec<&KeyAttribute> = Vec::new();
        for key in own.chain(indexed).chain(searched) {
            if !defined.iter().any(|known| known.name == key.name) {
                defined.push(key);
            }
        }
        defined
    }

    pub fn has_local_indexes(&self) -> bool {
        self.indexes.iter().any(|index| index.schema.is_local())
    }

    /// Returns the enabled stream, or else the most recent one.
    pub fn stream(&self) -> Option<&Stream> {
        let running = self.streams.iter().find(|stream| stream.ended_ms.is_none());
        running.or(self.streams.last())
    }
}
