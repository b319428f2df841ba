//! The custom resources.
//!
//! - [`access`], [`access_rules`]: access keys and client TLS, with their rules.
//! - [`backup`]: the resources for backups and restores, with their rules.
//! - `spec`, `status`, [`table`]: the types. [`condition`]: condition types and reasons.
//! - `capacity`: the capacity settings of both.
//! - [`cache`], [`cache_rules`]: `KvCache`, with its rules.
//! - [`regions`]: the types and the rules of `spec.regions`.
//! - [`rules`], [`table_rules`]: validation. Each rule is one row with both a CEL expression and a
//!   Rust check, so the API server and the operator reject a spec with the same message.
//! - `definitions`: generates the CRDs.
//! - [`manifest`]: reads a YAML manifest, and reports the line and path of each error.

pub mod access;
pub mod access_rules;
pub mod backup;
pub mod cache;
pub mod cache_rules;
mod capacity;
pub mod condition;
mod definitions;
pub mod manifest;
pub mod regions;
pub mod rules;
mod spec;
mod status;
pub mod table;
pub mod table_rules;

pub use capacity::{AutoScaling, Capacity, Enforce, ScalingPolicy, TableLimit};
pub use definitions::{Definition, GROUP, VERSION, definition, definitions};
pub use regions::{ClusterRef, Peer, PeerStatus, Regions};
pub use spec::{
    Auth, AuthMode, Background, Bytes, Day, Disruption, Growth, KvCluster, KvClusterSpec,
    Maintenance, MaintenanceWindow, Monitoring, NodeGroup, Partitions, Pod, PullSecret,
    REPLICATION_FACTOR_DEFAULT, Rebalance, Repair, Service, ServiceType, Storage, StoragePolicy,
    Tls, Upgrade, duration, time_of_day,
};
pub use status::{
    Endpoint, IndexBuildStatus, KvClusterStatus, NodeState, NodeStatus, PlanStatus,
    STATUS_NODES_MAX, UpgradeStatus,
};
pub use table::{
    BillingMode, DeletionPolicy, KeyType, KvTable, KvTableSpec, KvTableStatus, PointInTimeRecovery,
    ReplicaStatus, TableBilling, TableKey, TableKeys, TableOrigin,
};
