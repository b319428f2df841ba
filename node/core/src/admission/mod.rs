//! Admission control decides which work may start now.
//!
//! - [`background`] limits the share of time that background work may use under contention.
//! - [`snapshot_bandwidth`] divides the node's bandwidth for replica moves among its reactors.
//! - [`space_backoff`] rejects new learners for a while after the disk was low on space.

pub mod background;
pub mod snapshot_bandwidth;
pub mod space_backoff;
