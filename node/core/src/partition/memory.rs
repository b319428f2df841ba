//! Charges a replica's dedup table and intents to the node's memory budgets.
//!
//! Both are replicated, so a follower cannot decline them. A follower that is short of memory sends
//! backpressure to the leader, which then throttles the writes that would retain much.

use std::sync::Arc;

use super::Partition;
use crate::admission::{Charge, Controller, MemoryKind, SizeClass};
use crate::time::{Now, TICK_US};

/// How long backpressure lasts, in µs. A follower repeats it in every tick.
const BACKPRESSURE_US: u64 = 3 * TICK_US;

const CLASSES: [SizeClass; 2] = [SizeClass::Small, SizeClass::Large];

#[derive(Debug, Default)]
pub(super) struct RetainedMemory {
    /// By [`CLASSES`].
    dedup: [Charge; 2],
    intents: [Charge; 2],
    /// The end of the backpressure from followers, in monotonic µs.
    backpressure_until_us: u64,
}

impl Partition {
    /// Puts the replica under the admission controller of its node.
    pub fn set_admission(&mut self, admission: Arc<Controller>) {
        let charges = |kind| CLASSES.map(|class| admission.usage(kind, class).charge(0));
        self.memory.dedup = charges(MemoryKind::Dedup);
        self.memory.intents = charges(MemoryKind::Intents);
        self.admission = admission;
        self.charge_retained_memory();
    }

    /// The size of the dedup table and the intents, in bytes.
    pub fn retained_bytes(&self) -> usize {
        self.state.requests().bytes().total() + self.state.intents().bytes().total()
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
        for (at, class) in CLASSES.into_iter().enumerate() {
            self.memory.dedup[at].set(self.state.requests().bytes().of(class));
            self.memory.intents[at].set(self.state.intents().bytes().of(class));
        }
    }
}
