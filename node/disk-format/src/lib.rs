//! The formats of the files that a node parses itself at startup. This crate links neither RocksDB
//! nor raft-engine, so the formats can be tested and fuzzed on their own.
//!
//! - [`identity`]: the file that records which node owns a data directory.
//! - [`log`]: the files of the Raft log.
//! - [`job`]: the record of a snapshot install that is in progress.
//! - [`manifest`]: the record of how much of RocksDB's manifest is durable.

#![forbid(unsafe_code)]

pub mod identity;
pub mod job;
pub mod log;
pub mod manifest;
