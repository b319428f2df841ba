//! The log file parsers, included from the kv-node sources.

#[path = "../../../../node/src/storage/log/record.rs"]
pub mod record;
#[path = "../../../../node/src/storage/log/synced.rs"]
pub mod synced;
#[path = "../../../../node/src/storage/log/verify.rs"]
pub mod verify;
