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

fn read_us(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

impl Clock {
    /// Returns [`Now::mono_us`] alone.
    pub fn mono_us(self) -> u64 {
        read_us(ClockId::Boottime)
    }

    /// Returns the CPU time that this process has used, in microseconds.
    pub fn cpu_time_us(self) -> u64 {
        read_us(ClockId::ProcessCPUTime)
    }

    pub fn now(self) -> Now {
        let mono_us = self.mono_us();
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
