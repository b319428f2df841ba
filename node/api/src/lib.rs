//! The interface between the API front ends (DynamoDB over HTTP, gRPC) and the cluster. Both sides
//! depend on this crate and not on each other, so an edit of one does not rebuild the other.
//!
//! - [`Database`]: the trait through which a front end reads and writes items.
//! - [`Catalog`]: the trait for tables and other metadata.
//! - `requests`, `archive`, `transactions`, `error`: the requests, responses and errors, which are
//!   exported here.
//! - [`tables`], [`table_settings`]: table descriptions and table changes.
//! - [`backups`]: the trait for backups, restores, exports and imports.
//! - [`change_log`]: the records and consumers of a partition's change log, which streams read.
//! - [`regions`]: the replicas and conflicts of global tables.
//! - [`global_tables`]: the part of the catalog that involves other regions.
//! - [`leaderless`]: the settings, quorums and causal contexts of leaderless tables.
//! - [`vectors`]: the pages of a vector search, and the merging of their results.
//! - [`proxy`]: what the front ends need in a proxy of the cache tier.
//! - [`quotas`]: the shared resources of which a limited access key may use only a part.
//! - [`counts`]: the item counts of a partition.
//! - [`capacity`]: capacity units, and the limits on them.
//! - [`ids`], [`time`]: identifiers and timestamps.
//!
//! The prost messages of this crate are sent between nodes and stored on disk, so fields may only
//! be added.

#![forbid(unsafe_code)]

mod archive;
pub mod backups;
pub mod capacity;
mod catalog;
pub mod change_log;
pub mod counts;
mod database;
mod error;
pub mod global_tables;
pub mod ids;
pub mod leaderless;
pub mod proxy;
pub mod quotas;
pub mod regions;
mod requests;
pub mod table_settings;
pub mod tables;
pub mod time;
mod transactions;
pub mod vectors;

pub use archive::{ArchiveRequest, Uploaded};
pub use catalog::Catalog;
pub use database::Database;
pub use error::{Error, ThrottleReason};
pub use requests::*;
pub use transactions::{TransactError, TransactResult};
