//! Totals by group and window, in which each event counts exactly once.
//!
//! ```text
//!  shard ─► batch in memory ─► flush ─┬─► last tier: one item per group, in the target table
//!                                     └─► other tiers: one item per bucket ─► stream ─► next tier
//! ```
//!
//! Every written item stores, for each shard, the position up to which it includes that shard's
//! events. A flush compares it with the first and the last record that the batch has for the item:
//!
//! - Before the first: the item gets the batch's totals and the new position in one write.
//! - At or after the last: an earlier attempt has counted these records.
//! - In between: the shard is read again from its checkpoint, and the batch ends at that position.
//!
//! The checkpoint moves after all items are written. Nothing depends on the lease being exclusive.
//!
//! - Pure: `event` (groups and windows), `partial` (the functions), `batch`, `marks` (the stored
//!   positions), `target` and `tier` (the two kinds of items).
//! - `flush`: the writes of a batch.
//! - `shard`: the task of a shard.

mod batch;
mod event;
mod flush;
mod marks;
mod partial;
mod shard;
mod target;
mod tier;

pub use batch::summarize_post;
pub use flush::redrive;
pub use shard::run;
pub use tier::{PAYLOAD, PAYLOAD_BYTES_MAX};
