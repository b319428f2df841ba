//! Turns the volumes that survive a lost majority into an ordinary backup. See
//! `docs/architecture/corruption.md`.
//!
//! ```text
//!   volume ─► upload ─► <id>/volumes/… ─┐
//!   volume ─► upload ─► <id>/volumes/… ─┴─► plan ─► merge ─► <id>/backups/…, and a report
//! ```
//! The volumes may be on different machines, so the steps share only the bucket. The backup has a
//! directory of its own, like that of another cluster, and no cluster ever deletes it.
//!
//! - `upload`: reads one volume. `volume`: the objects of an uploaded volume.
//! - `plan`: chooses the source of each key range, and judges how current it is.
//! - `tables`: finds the definitions of the tables.
//! - `merge`: writes the backup. `report`: describes it.
//!
//! Invariant: a range counts as complete only if it has every write that was acknowledged.

mod merge;
mod plan;
mod report;
mod tables;
#[cfg(test)]
mod tests;
mod upload;
mod volume;

pub use self::merge::merge;
pub use self::report::Report;
pub use self::upload::{Disk, Scope, upload};
use crate::{Bucket, Result, format};

/// Deletes the uploaded volumes of a salvage. Its backup stays.
///
/// # Errors
/// [`Error::Bucket`](crate::Error::Bucket).
pub async fn clean_up(bucket: &dyn Bucket, id: &str) -> Result<()> {
    format::delete_until(bucket, volume::prefix(id), "").await
}
