//! Snapshot transfer, in chunks of bounded size. A few chunks are in flight at a time, and they are
//! acknowledged in order.
//!
//! ```text
//!   leader (send)                                   follower (receive)
//!   MsgSnapshot ─► OpenSnapshot (the engine now,
//!      with its applied index, term and members)
//!   ReadSnapshot ─► piece ─► SnapshotChunk n ─────► Stage ─► SnapshotAck n+1
//!   last chunk, with the Raft message and state ──► Raft accepts? ─► Install ─► Appended
//! ```
//!
//! Invariant: the index, term and members in the message are those of the moment at which the
//! engine snapshot was opened, so the data always matches the index.
//!
//! # Modules
//! - `send`, `receive`: the two sides of a transfer.
//! - `outgoing`: starts the transfers that Raft asks for, queues those of moves, and throttles all.
//! - [`install`]: admits incoming snapshots and installs them.
//! - [`catch_up`]: the entries that a replica lacks after a transfer or an absence.

pub mod catch_up;
pub mod install;
mod outgoing;
mod receive;
mod send;

use receive::Receivers;
use send::Senders;

use self::catch_up::CatchUpLogs;

/// The size of a chunk, in bytes.
const CHUNK_BYTES: usize = 512 << 10;
/// The number of chunks in flight per transfer. A receiver buffers those that arrive out of order.
const WINDOW: usize = 2;
/// The maximum number of transfers that a reactor sends at a time, and that it receives. Metadata
/// snapshots are exempt, and so are incoming snapshots of one chunk.
const TRANSFERS_MAX: usize = 4;
/// The maximum number of outgoing transfers of one kind: for moves, or for lagging replicas. A
/// lagging replica thus never waits for slow moves, and moves never wait for replicas on a full
/// disk, which accept nothing.
const TRANSFERS_PER_KIND_MAX: usize = TRANSFERS_MAX - 1;
/// A transfer fails if the peer is silent for this long, in µs.
const TIMEOUT_US: u64 = 10_000_000;

/// The snapshots that a reactor sends and receives.
#[derive(Debug, Default)]
pub struct Snapshots {
    pub senders: Senders,
    pub receivers: Receivers,
    pub catch_up_logs: CatchUpLogs,
    /// Whether this reactor sends snapshots for moves while a partition is being repaired. Moves
    /// are not paused then.
    repairs: bool,
}
