//! Charges a replica's dedup table and intents to the node's memory budgets.
//!
//! Both are replicated, so a follower cannot decline them. A follower that is short of memory sends
//! backpressure to the leader, which then throttles the writes that would retain much.

use std::sync::Arc;

use super::Partition;
use crate::admission::{Charge, Controller, MemoryKind};
use crate::time::{Now, TICK_US};

/// How long backpressure lasts, in µs. A follower repeats it in every tick.
const BACKPRESSURE_US: u64 = 3 * TICK_US;

#[derive(Debug, Default)]
pub(super) struct RetainedMemory {
    dedup: Charge,
    intents: Charge,
    /// The end of the backpressure from followers, in monotonic µs.
    backpressure_until_us: u64,
}

impl Partition {
    /// Puts the replica under the admission controller of its node.
    pub fn set_admission(&mut self, admission: Arc<Controller>) {
        self.memory.dedup = admission.charge(MemoryKind::Dedup, 0);
        self.memory.intents = admission.charge(MemoryKind::Intents, 0);
        self.admission = admission;
        self.charge_retained_memory();
    }

    /// The size of the dedup table and the intents, in bytes.
    pub fn retained_bytes(&self) -> usize {
        self.requests.bytes() + self.intents.bytes()
    }

    /// Records that a follower is short of memory.
    pub fn on_backpressure(&mut self, now: Now) {
        self.memory.backpressure_until_us = now.mono_us + BACKPRESSURE_US;
    }

    /// Whether a follower has recently reported that it is short of memory.
    pub fn has_backpressure(&self, now: Now) -> bool {
        now.mono_us < self.memory.backpressure_until_us
    }

    pub(super) fn charge_retained_memory(&mut self) {
        self.memory.dedup.set(self.requests.bytes());
        self.memory.intents.set(self.intents.bytes());
    }
}
