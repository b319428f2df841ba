//! The deterministic state machines of a ringkv node. They perform no I/O. The caller supplies the
//! time and the random seed.
//!
//! Start reading at [`reactor`]. `docs/architecture/overview.md` introduces the design.
//!
//! A module imports only those that are listed after it. A test checks that there is no cycle.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`reactor`] | The event loop, one per core. It decides which component runs when. |
//! | `reporting` | Reports of load, size and health to the metadata leader. |
//! | [`rollback`] | Detects that the node has started from an old copy of its disk. |
//! | `view_log` | Keeps the view on the disk, for a restart without a metadata quorum. |
//! | `peer_views` | Gets a later view from a peer after such a restart. |
//! | [`leaderless`] | Quorum reads and writes, hints and anti-entropy, for leaderless tables. |
//! | `replica` | The lifecycle of replicas: splits, snapshots, membership and log truncation. |
//! | `changefeed` | The consumers of the change log (indexes and streams), and TTL. |
//! | [`regions`] | Replication between regions, for global tables. |
//! | [`transactions`] | Two-phase commit across partitions. |
//! | `meta_client` | Requests metadata changes and watches the metadata. |
//! | `context` | The state that the components above share, with the inputs and outputs. |
//! | `gateway` | Routes requests to the leaders of their partitions, and retries them. |
//! | `meta_replica` | The replica of the metadata group, and the control loops of its leader. |
//! | [`scheduler`] | Places replicas and leaders, and decides on splits. |
//! | [`health`] | Finds slow nodes and broken links. |
//! | [`clock`] | The cluster time, which replaces the wall clock. |
//! | [`scrub`] | Compares the replicas of a group. |
//! | [`salvage`] | Rebuilds the replicas of a disk without a quorum. |
//! | [`events`] | The events that the runtime logs, with their reasons. |
//! | [`read`] | Reads of items and ranges from applied state. |
//! | [`partition`] | The state machine of a partition. It applies writes and splits. |
//! | [`admission`] | Admission control. |
//! | [`consensus`] | Raft groups, their logs and their leases. |
//! | [`wire`] | Messages between nodes and their encoding. |
//! | [`meta`] | The records of the cluster metadata, and the commands that change them. |
//! | [`stored`] | The error for stored data that cannot be decoded. |
//! | [`lease_read`] | Checks the lease of a strong read that bypasses the reactor. |
//! | [`direct_read`] | Reads on this node or on a peer that pass no reactor. |
//! | [`heat`] | Load measurement per partition. |
//! | [`api`], [`tables`] | Re-exports of `kv-api`: requests, responses and table descriptions. |
//! | [`store`] | The storage interfaces. |
//! | [`ids`], [`time`], [`version`] | Identifiers, clocks and cluster versions. |
//! | [`mutants`] | Deliberate bugs that test the simulator. |

#![forbid(unsafe_code)]

pub mod admission;
mod changefeed;
pub mod clock;
pub mod consensus;
mod context;
pub mod direct_read;
pub mod events;
mod gateway;
pub mod health;
pub mod heat;
pub mod ids;
pub mod leaderless;
pub mod lease_read;
pub mod meta;
mod meta_client;
mod meta_replica;
pub mod mutants;
pub mod partition;
mod peer_views;
pub mod reactor;
pub mod read;
pub mod regions;
mod replica;
mod reporting;
pub mod rollback;
pub mod salvage;
pub mod scheduler;
pub mod scrub;
pub mod store;
pub mod stored;
pub mod time;
pub mod transactions;
pub mod version;
mod view_log;
pub mod wire;

pub use kv_api as api;
pub use kv_api::tables;
