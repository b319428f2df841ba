//! The node's clocks: the wall clock, and a monotonic clock that includes time spent suspended.
//!
//! A virtual machine that is paused by its host may see no time pass. A lease then appears valid
//! after the pause for as long as it had left.

use std::time::{SystemTime, UNIX_EPOCH};

use kv_core::time::Now;
use rustix::time::{ClockId, clock_gettime};

/// Reads the time for the core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock;

impl Clock {
    pub fn now(self) -> Now {
        let mono = clock_gettime(ClockId::Boottime);
        let mono_us = mono.tv_sec as u64 * 1_000_000 + mono.tv_nsec as u64 / 1000;
        // A wall clock before 1970 is treated as zero.
        let wall = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Now {
            mono_us,
            wall_ms: wall.as_millis() as u64,
        }
    }
}
