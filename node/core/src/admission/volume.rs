//! The free space of the node's volume, as all its reactors see it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::Usage;

/// What space is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It must leave the reserve free, as the writes of clients do.
    Growth,
    /// It restores a partition's replicas, and may use most of the reserve.
    Repair,
}

/// The arrays are indexed by [`Purpose`].
#[derive(Debug)]
pub struct Volume {
    free_bytes: [AtomicU64; 2],
    /// Until these times, the node reports that it has no space, in monotonic µs.
    refused_until_us: [AtomicU64; 2],
    /// What the snapshots that are being received have yet to write.
    pub incoming: Usage,
}

impl Default for Volume {
    fn default() -> Volume {
        Volume {
            free_bytes: [u64::MAX.into(), u64::MAX.into()],
            refused_until_us: Default::default(),
            incoming: Usage::default(),
        }
    }
}

impl Volume {
    /// Records a measurement of the bytes that each purpose may use.
    pub fn set_free_bytes(&self, growth: u64, repair: u64) {
        self.free_bytes[Purpose::Growth as usize].store(growth, Relaxed);
        self.free_bytes[Purpose::Repair as usize].store(repair, Relaxed);
    }

    pub(crate) fn free_bytes(&self, purpose: Purpose) -> u64 {
        self.free_bytes[purpose as usize].load(Relaxed)
    }

    /// Notes that a snapshot did not fit, so that the scheduler chooses other nodes for a while.
    pub(crate) fn refuse(&self, purpose: Purpose, until_us: u64) {
        for refused in &self.refused_until_us[..=purpose as usize] {
            refused.store(until_us, Relaxed);
        }
    }

    pub(crate) fn has_refused(&self, purpose: Purpose, now_us: u64) -> bool {
        now_us < self.refused_until_us[purpose as usize].load(Relaxed)
    }

    pub(crate) fn forget_refusals(&self) {
        self.refuse(Purpose::Repair, 0);
    }
}
