//! Snapshots on their way: chunks of limited size, a few at a time, acknowledged in order.
//!
//! ```text
//!   leader (send)                                           follower (receive)
//!   MsgSnapshot wanted ─► OpenSnapshot (engine as it is now,
//!      with its applied index, term and members)
//!   ReadSnapshot ─► piece ─► SnapshotChunk n ──────────────► Stage ─► SnapshotAck n+1
//!   ... last chunk carries the raft message and the state ──► raft takes it? ─► Install ─► Appended ─► follows
//! ```
//! Invariant: the index, term and members in the message are those of the moment when the engine was fixed, so that data and index
//! never come apart.

mod allowance;
mod receive;
mod send;

use crate::store::Keyspace;

pub use allowance::Allowance;
pub use receive::{Received, Receivers};
pub use send::{Senders, Sent};

/// Bytes of a chunk.
const CHUNK_BYTES: usize = 512 << 10;
/// Chunks of a transfer that are on their way at a time. A receiver keeps those that come before their turn.
const WINDOW: usize = 2;
/// Transfers that a shard sends, and that it receives, at a time. Those of the metadata wait for no
/// others.
const TRANSFERS_MAX: usize = 4;
/// Of one kind among those that it sends. So who fell behind never waits for moves, which take their time, nor moves for replicas on a full disk, which
/// take nothing.
const ALIKE_MAX: usize = TRANSFERS_MAX - 1;
/// What nothing was heard of for so long has failed, µs.
const GIVE_UP_US: u64 = 10_000_000;

fn keyspace_number(keyspace: Keyspace) -> u32 {
    match keyspace {
        Keyspace::Data => 0,
        Keyspace::ChangeLog => 1,
        Keyspace::State => 2,
        Keyspace::Meta => 3,
    }
}

fn keyspace_of(number: u32) -> Option<Keyspace> {
    Keyspace::ALL.get(number as usize).copied()
}
