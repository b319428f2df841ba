//! The files of the Raft log.
//!
//! - [`record`]: parses the batches that raft-engine writes.
//! - [`verify`]: verifies a whole log file.
//! - [`synced`]: the file that records how far the log is durable.

pub mod record;
pub mod synced;
pub mod verify;
