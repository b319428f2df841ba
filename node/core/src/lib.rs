//! The deterministic state machines of a ringkv node. They perform no I/O. The caller supplies the
//! time and the random seed.
//!
//! Start reading at [`reactor`]. Diagrams are in `node/DESIGN.md` and `node/core/DESIGN.md`.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`reactor`] | The reactor: one event loop per core, which drives all other components. |
//! | [`consensus`] | Raft replicas, their logs and their leases. |
//! | [`partition`] | The state machine of a partition. |
//! | [`transactions`] | Two-phase commit across partitions. |
//! | [`meta`] | The cluster metadata and its state machine. |
//! | [`scheduler`] | The scheduler, which places replicas and leaders and decides on splits. |
//! | [`admission`] | Admission control. |
//! | [`read`] | Reads of items and ranges from applied state. |
//! | [`read_delegate`] | The read delegate, which lets other threads serve reads locally. |
//! | [`heat`] | Load measurement per partition. |
//! | [`api`], [`tables`] | Re-exports of `kv-api`: requests, responses and table descriptions. |
//! | [`wire`] | Messages between nodes and their encoding. |
//! | [`store`] | The storage interfaces. |
//! | [`ids`], [`time`], [`version`] | Identifiers, clocks and cluster versions. |
//! | [`mutants`] | Deliberate bugs that test the simulator. |

#![forbid(unsafe_code)]

pub mod admission;
pub mod consensus;
pub mod heat;
pub mod ids;
pub mod meta;
pub mod mutants;
pub mod partition;
pub mod reactor;
pub mod read;
pub mod read_delegate;
pub mod scheduler;
pub mod store;
pub mod time;
pub mod transactions;
pub mod version;
pub mod wire;

pub use kv_api as api;
pub use kv_api::tables;
