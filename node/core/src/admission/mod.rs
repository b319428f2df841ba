//! Admission control decides which work may start now. Every throttling decision about a decoded
//! request is made here. Callers describe the request and its partition, and return the
//! [`Throttle`] that they get back.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `controller` | The limits, and the decisions for client requests and index updates. |
//! | `throttle` | The reasons for throttling, with their error messages. |
//! | `memory` | Accounts for memory that all partitions of a node share. |
//! | [`capacity`] | Throughput limits for the whole cluster, and fairness between tables. |
//! | [`background`] | Limits the share of time that background work may use under contention. |
//! | [`backlog`] | Limits the requests that wait for partitions that do not respond. |
//! | [`snapshot_bandwidth`] | Divides the node's bandwidth for replica moves among its reactors. |
//! | [`volume`] | The free space for snapshots and catch-up logs. |
//! | [`space_backoff`] | Rejects new learners for a while after the disk was low on space. |
//!
//! A bounded queue that is full, such as a mailbox, reports that with [`Controller::reject`]. The
//! front ends limit their own memory for connections, bodies and responses. See `docs/limits.md`.

pub mod background;
pub mod backlog;
pub mod capacity;
mod controller;
mod memory;
pub mod snapshot_bandwidth;
pub mod space_backoff;
mod throttle;
pub mod volume;

pub use controller::{
    AdmissionState, Controller, DEDUP_ENTRIES_MAX, EntriesLoad, MemoryKind, PARTITION_REQUESTS_MAX,
    ProposalLoad, SizeClass, TRANSACTION_READ_BYTES_MAX, TRANSACTIONS_MAX, WriteLoad, WriteMemory,
};
pub use memory::{Charge, ClassBytes, Usage};
pub use throttle::Throttle;
