//! Raft replicas built on raft-rs.
//!
//! - [`group`] drives one replica: ticks, messages, the ready loop, follower leases and quiescence.
//! - [`lease`] computes the leader lease.
//! - [`log`] holds a replica's log in memory.
//! - [`warnings`] collects the warnings of raft-rs.
//!
//! ```text
//!   message ─► step ──────┐                      ┌─► messages that may be sent immediately
//!   tick ─► tick_or_quiesce ─┼─► raft-rs ─► ready ──┼─► committed entries ─► state machine
//!   command ─► propose ───┘                      └─► entries and hard state
//!                                                      │ appended and synced
//!                                                      ▼
//!                                                    persisted ─► messages that had to wait
//! ```
//! Invariants:
//! - A message that promises durability is sent only after the append that it depends on is synced.
//! - A lease ends before another leader can be elected ([`lease`]).
//! - No entry is committed while a follower that lacks it holds a follower lease
//!   ([`group::follower_leases`]).

pub mod group;
pub mod lease;
pub mod log;
pub mod warnings;

pub use group::{RaftGroup, Ready, Tick, is_leader_transfer, is_vote};
pub use log::GroupLog;
