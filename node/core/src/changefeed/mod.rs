//! The changefeed worker. A partition's leader propagates its changes to global indexes, purges
//! their tombstones, trims its change log and deletes expired items.
//!
//! ```text
//!   read rows ─► derive writes ─► gateway ─► all acknowledged ─► replicate checkpoint ─► next read
//!
//!   Job          Reads                                  Writes
//!   Propagate    changes after the index's checkpoint   index entries and tombstones
//!   Backfill     items that predate the index           index entries at the items' versions
//!   TombstoneGc  older changes that all indexes have    purges of their tombstones
//!   AwaitParent  the parent's log state, after a split  only that the parent has sent its log
//!   Trim         changes that no stream needs           only the checkpoint
//!   Expire       items whose TTL has passed             deletes of the versions that were read
//! ```
//!
//! After the loss of a leader, a message or a checkpoint update, the work is repeated from the
//! replicated checkpoint. Versions make that harmless. For the same reason, several batches may be
//! in flight to one index. The checkpoint advances in the order in which they were read.
//!
//! A write must arrive within `WRITE_TIMEOUT_US` of the read that it was derived from. Tombstones
//! are retained much longer (`Tuning::tombstone_ms`).
//!
//! The modules form layers. Each uses only those in the rows below its own.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `worker` | Runs the jobs of all consumers: their reads, requests and retries. |
//! | [`checkpoints`] | Replicates the progress of the consumers. |
//! | `registry` | Finds the implementation of a consumer or a job. |
//! | [`ttl`] | Deletes expired items. |
//! | `expiry_times` | Tells TTL which rows it must read. |
//! | [`index`] | Global indexes: propagation, backfill and tombstone GC. |
//! | `stream` | DynamoDB Streams, which retain the log for their readers. |
//! | `consumer` | The interface that a consumer of the change log implements. Start here. |
//! | `changes` | Reads the change log. |
//! | `tasks` | The state and progress of all jobs. |
//! | `safe_point` | The offset up to which a task may purge tombstones. |

mod changes;
pub mod checkpoints;
mod consumer;
mod expiry_times;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod index;
mod registry;
mod safe_point;
mod stream;
mod tasks;
pub mod ttl;
mod worker;

pub use self::worker::ChangefeedWorker;
