//! Many groups around the consensus library: logs, the ready loop, leases, snapshots.
//!
//! ```text
//!   message ─► Group::step ─┐                         ┌─► messages a leader may send at once
//!   tick ► tick_or_rest ────┼─► raft-rs ─► Group::ready ─► entries and hard state ─► Append ─(synced)─► Group::persisted ─► messages that had to wait
//!   command ─► propose ─────┘                         └─► committed entries ─► the group's state machine
//! ```
//! Invariants: nothing that promises durability leaves before the append that it rests on is synced; a lease ends before anyone else
//! could have been elected ([`lease`]), and nothing is committed that a follower lacks which has borrowed it ([`group::loans`]).

pub mod group;
pub mod lease;
pub mod log;

pub use group::{Group, Tick, Work, is_hand_over, is_vote};
pub use log::GroupLog;
