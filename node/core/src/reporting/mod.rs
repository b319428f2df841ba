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
use crate::context::Context;
use crate::ids::NodeId;

/// The measurements of one reactor.
#[derive(Debug, Default)]
pub struct Reporter {
    heats: HeatTracker,
    pub sizes: Sizes,
    /// The node's CPU time per second, in µs.
    pub cpu_us: u64,
    /// The number of cores that the node may use, or 0 before the first measurement.
    pub cores: u32,
    /// The metadata leader as of the last tick.
    meta_leader: Option<NodeId>,
}

impl Reporter {
    /// Begins or ends the measurements of the partitions whose leader has changed.
    pub fn follow_leaders(&mut self, cx: &mut Context) {
        for id in std::mem::take(&mut cx.due.tick_sets.led_changes) {
            let term = cx.due.tick_sets.led.get(&id).copied();
            self.heats.set_led(cx, id, term);
            self.sizes.set_led(id, term.is_some());
        }
    }
}
