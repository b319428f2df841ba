//! Lease reads: a replica that holds a lease serves a strong read from its own engine, without a
//! round trip to a quorum.
//!
//! ```text
//!   any thread ─► ReadDelegate: lease valid? ─► read ─► still valid? ─► response
//!                    └ no ─► a direct read, or the leader's reactor: lease, or else ReadIndex
//! ```
//!
//! - `delegate` checks the lease before and after a read. The reactor publishes the lease there.
//!
//! [`consensus::lease`](crate::consensus::lease) computes the lease, and `partition::reads` serves
//! the reads that reach the reactor.

mod delegate;

pub use self::delegate::*;
