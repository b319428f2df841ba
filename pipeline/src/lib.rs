//! `kv-pipeline` delivers the changes of a table to other systems, and aggregates events. It uses
//! only the public API of a cluster. `docs/architecture/pipelines.md` describes the design.
//!
//! ```text
//!                    ┌─ discovery: shards ─► checkpoints ◄─ worker: leases ─┐
//!  POST ─► ingest ─► │                                                      ▼
//!          (journal) └─► stream ─► reader ─► one task per shard ─► sink, or aggregate ─► table
//! ```
//!
//! - The process: [`cli`], `manifest`, `commands`, `context`, `metrics` and `problems` (retries).
//! - Coordination: `setup`, `worker`, `discovery`, `lineage`, `balance`, `lease` and `store` (the
//!   checkpoint table).
//! - Records: `reader`, `record`, `sequence`, `sink`, `aggregate`, `ingest` and `dead_letters`.
//! - `migration`: the commands `verify` and `cutover`.
//! - Access: `client`, `clock`, `tables`, `description`, `plain_json`, `secret` and `tls`.

#![forbid(unsafe_code)]

mod aggregate;
mod balance;
pub mod cli;
mod client;
mod clock;
mod commands;
mod context;
mod dead_letters;
mod description;
mod discovery;
mod ingest;
mod lease;
mod lineage;
mod manifest;
mod metrics;
mod migration;
mod plain_json;
mod problems;
mod reader;
mod record;
mod secret;
mod sequence;
mod setup;
mod sink;
mod store;
mod tables;
mod tls;
mod worker;
