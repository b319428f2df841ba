//! How large the engine's write buffers are, and what grows with them. It is decided at each start.
//!
//! ```text
//!   memory, the volume's size, its free space ─► scale (1 to 3) ─► memtables (32 MiB each step), ballast (64 MiB each step), bytes between two flushes
//! ```
//! Keys are hashes, so a compaction writes all of the level below anew, however little it brings. With three times the buffers that happens a third as often,
//! and a row that is written again and again is flushed once. A start after a crash replays as much more of the log.
//!
//! Invariant: a flush fits into the ballast, and into what is free when the ballast is released, as it does with the smallest buffers.

use kv_core::store::Space;

use super::{RocksConfig, SpaceConfig};
use crate::machine::Memory;

/// With more the log's files would ask for flushes first ([`LogConfig::purge_bytes`](super::LogConfig::purge_bytes)).
const SCALE_MAX: u64 = 3;
/// Buffers are at most one part in so many of the block cache.
const PARTS_OF_CACHE: usize = 8;

/// How many times the smallest buffers a node may have that has this memory and this volume.
pub fn scale(memory: Memory, space: Space) -> usize {
    let (engine, least) = (RocksConfig::for_memory(memory), SpaceConfig::default());
    let by_memory = (engine.cache_bytes / PARTS_OF_CACHE / engine.write_buffer_bytes) as u64;
    let by_volume = least.reserve(space.total) / least.reserve_bytes;
    // A node that starts on a full disk needs as little room for its flushes as can be.
    let by_free = space.free / (least.reserve_bytes + least.ballast_bytes);
    by_memory.min(by_volume).min(by_free).clamp(1, SCALE_MAX) as usize
}

/// The engine's sizes at a [`scale`].
pub fn engine(memory: Memory, scale: usize) -> RocksConfig {
    let mut config = RocksConfig::for_memory(memory);
    config.write_buffer_bytes *= scale;
    config
}

/// The thresholds of free space at a [`scale`].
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
