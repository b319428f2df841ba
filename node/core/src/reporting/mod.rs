//! What a reactor measures and reports to the metadata leader, whose scheduler acts on it.
//!
//! - [`reports`] builds and sends the reports.
//! - [`load`] tracks the load of the partitions that this reactor leads.
//! - [`sizes`] measures their sizes, and requests the split of one that is too large.

pub mod load;
pub mod reports;
pub mod sizes;

use self::load::HeatTracker;
use self::sizes::Sizes;

/// The measurements of one reactor.
#[derive(Debug, Default)]
pub struct Reporter {
    heats: HeatTracker,
    pub sizes: Sizes,
    /// The node's CPU time per second, in µs.
    pub cpu_us: u64,
}
