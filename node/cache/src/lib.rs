//! The logic of the cache tier. It performs no I/O and reads no clock: the caller supplies the
//! time, in monotonic microseconds. See `docs/architecture/cache.md`.
//!
//! ```text
//!  node:   applied entries ─► Rings ─┐ answer(cursor, barrier)
//!                                    ▼
//!  proxy:  Partition::cursor ─► poll ─► Cache::apply ─► evicts, and confirms the partition
//!          read ─► Cache::lookup ─► hit, or a fill ─► strong read ─► Cache::complete
//! ```
//!
//! **Invariant:** a hit reflects every change that its partitions had applied
//! [`Settings::staleness_max_us`] earlier, and every write that has ended at the same cache.
//!
//! - `cache`: lookups, fills, writes and invalidation.
//! - `stripe`: one locked part of the entries, with their pending fills.
//! - `entries`: the order of eviction.
//! - `key`: the keys and values of entries.
//! - `keyspace`: the partitions of a table or an index, and how current they are.
//! - [`feed`]: the messages that carry changes from a node to a proxy.
//! - `rings`: the recent changes that a node keeps for proxies.
//! - `mutants`, `simulation`: deliberate bugs, and the test that must catch each.

#![forbid(unsafe_code)]

mod cache;
mod entries;
pub mod feed;
mod key;
mod keyspace;
mod mutants;
mod rings;
#[cfg(test)]
mod simulation;
mod stripe;

pub use cache::{Cache, Lookup, Reservation, Settings, Usage};
pub use key::{Key, Kind, Value};
pub use keyspace::{Freshness, Keyspace, Partition};
pub use rings::{Barrier, Rings};
