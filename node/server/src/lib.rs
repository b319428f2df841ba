//! A ringkv node: the threads, sockets and files around `kv-core`. See
//! `docs/architecture/overview.md`.
//!
//! Client requests:
//! - The crates [`kv_dynamo`] and [`kv_grpc`] serve the DynamoDB API and the gRPC API.
//! - [`router`]: implements [`kv_api::Database`]. It serves local reads and routes other requests.
//!
//! The cache tier:
//! - [`proxy`]: the [`kv_api::Database`] of `kv-node cache`.
//! - [`proxy_service`]: what a node offers to proxies.
//!
//! Running the core:
//! - [`runtime`]: the tasks and threads that drive the reactors.
//! - [`storage`]: the data directory, the Raft log and the storage engine.
//! - [`transport`]: messages between nodes, and gossip.
//! - [`regions`] and [`region_transport`]: other regions, and the connections to them.
//!
//! Operation:
//! - [`server`]: assembles, starts and stops a node.
//! - [`admin`]: the operator's gRPC service.
//! - [`backup`]: the workers for backups, restores, exports and imports.
//! - [`config`], [`machine`] and [`exit`]: the configuration file, resource limits and exit
//!   statuses.
//! - [`telemetry`]: logs, metrics and traces.

pub mod admin;
pub mod backup;
pub mod config;
pub mod exit;
pub mod machine;
pub mod proxy;
pub mod proxy_service;
pub mod region_transport;
pub mod regions;
pub mod router;
pub mod runtime;
pub mod server;
pub mod storage;
pub mod telemetry;
pub mod transport;
