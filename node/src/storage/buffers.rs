//! Sizes the engine's write buffers, and the limits that depend on them, at each start.
//!
//! Memory, volume size and free space determine a scale from 1 to 3. Each step adds 32 MiB to the
//! memtables and 64 MiB to the ballast, and raises the bytes between flushes.
//!
//! Keys are hashed, so every compaction rewrites the whole next level, however little data it adds.
//! With buffers three times as large, that happens a third as often, and a row that is overwritten
//! repeatedly is flushed once. Crash recovery replays correspondingly more of the log.
//!
//! Invariant: at every scale, a flush fits into the ballast, and into the space that is free when
//! the ballast is released.

use kv_core::store::Space;

use super::{RocksConfig, SpaceConfig};
use crate::machine::Memory;

/// At a larger scale, the size of the log files would trigger flushes first
/// ([`LogConfig::purge_bytes`](super::LogConfig::purge_bytes)).
const SCALE_MAX: u64 = 3;
/// The buffers are at most the size of the block cache divided by this.
const CACHE_DIVISOR: usize = 8;

/// Returns the multiple of the smallest buffer size that this memory and volume allow.
pub fn scale(memory: Memory, space: Space) -> usize {
    let (engine, defaults) = (RocksConfig::for_memory(memory), SpaceConfig::default());
    let by_memory = (engine.cache_bytes / CACHE_DIVISOR / engine.write_buffer_bytes) as u64;
    let by_volume = defaults.reserve(space.total) / defaults.reserve_bytes;
    // A node that starts on a full disk should need as little space as possible for its flushes.
    let by_free = space.free / (defaults.reserve_bytes + defaults.ballast_bytes);
    by_memory.min(by_volume).min(by_free).clamp(1, SCALE_MAX) as usize
}

/// Returns the engine's configuration at a [`scale`].
pub fn engine(memory: Memory, scale: usize) -> RocksConfig {
    let mut config = RocksConfig::for_memory(memory);
    config.write_buffer_bytes *= scale;
    config
}

/// Returns the free-space thresholds at a [`scale`].
pub fn space(scale: usize) -> SpaceConfig {
    let mut config = SpaceConfig::default();
    config.ballast_bytes *= scale as u64;
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn buffers_grow_as_far_as_memory_and_disk_allow() {
        for (limit, total, free, expected) in [
            (4 * GIB, 100 * GIB, 50 * GIB, 3),
            (2 * GIB, 100 * GIB, 50 * GIB, 2),
            (GIB / 2, 100 * GIB, 50 * GIB, 1),
            (4 * GIB, 30 * GIB, 20 * GIB, 2),
            (4 * GIB, 10 * GIB, 9 * GIB, 1),
            (4 * GIB, 100 * GIB, 0, 1),
        ] {
            let memory = Memory {
                machine: 64 * GIB,
                limit: Some(limit),
            };
            let scale = scale(memory, Space { free, total });
            assert_eq!(scale, expected, "{limit} {total} {free}");
            let buffers = engine(memory, scale).write_buffer_bytes as u64;
            assert!(space(scale).ballast_bytes >= 2 * buffers);
            assert!(space(scale).reserve(total) >= 8 * buffers);
        }
    }
}
