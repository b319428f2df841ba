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
//! | Module | Purpose |
//! | --- | --- |
//! | `consumer` | The interface that a consumer of the change log implements. Start here. |
//! | [`index`] | Global indexes: propagation, backfill and tombstone GC. |
//! | `stream` | DynamoDB Streams, which retain the log for their readers. |
//! | `archive` | Backups, which retain the log until it is uploaded. |
//! | `ttl` | Deletes expired items. |
//! | `worker`, `tasks` | Runs the jobs of all consumers, with their retries and progress. |
//! | [`checkpoints`] | Replicates the progress of the consumers. |
//! | `changes` | Reads the change log. |

mod archive;
mod changes;
pub mod checkpoints;
mod consumer;
#[cfg(test)]
mod fixtures;
pub mod index;
mod stream;
mod tasks;
pub mod ttl;
mod worker;

pub use self::tasks::ChangefeedWorker;
