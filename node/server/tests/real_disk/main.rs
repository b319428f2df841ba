//! Tests storage on real file systems that lose power or fill up. Requires root to mount loop
//! devices.
//!
//! - `full_disk`: behavior when the disk is full.
//! - `power_cut`: durability across power failures.
//! - `sync_cost`: journal commits per synced append.
//! - `mount`: the loop-mounted file system that the tests use.

mod full_disk;
mod mount;
mod power_cut;
mod sync_cost;
