//! Sizes the engine and the log for the node's memory, cores and volume, at each start.
//!
//! Memory, volume size and free space determine a scale from 1 to 32. Each step adds 32 MiB to the
//! memtables and 64 MiB to the ballast, and raises the bytes between flushes and the size of the
//! log files.
//!
//! Keys are hashed, so every compaction rewrites the whole next level, however little data it adds.
//! With buffers three times as large, that happens a third as often, and a row that is overwritten
//! repeatedly is flushed once. Crash recovery replays correspondingly more of the log.
//!
//! Invariant: at every scale, a flush fits into the ballast, and into the space that is free when
//! the ballast is released.

use kv_core::store::Space;

use super::{LogConfig, RocksConfig, SpaceConfig};
use crate::machine::Memory;

/// This gives 1 GiB of memtables.
const SCALE_MAX: u64 = 32;
/// The memtables get at most the memory limit divided by this. Without a limit, the node shares
/// its machine, and takes less.
const LIMIT_DIVISOR: u64 = 16;
const MACHINE_DIVISOR: u64 = 128;
/// The log files must hold what is written between two flushes and during one. Otherwise their
/// purge would copy live entries.
const LOG_BYTES_PER_SCALE: u64 = 48 << 20;
const BACKGROUND_JOBS_MAX: usize = 16;
/// From this scale on, a compaction of level 0 takes so long that a second one must be able to
/// merge the files that arrive meanwhile.
const LONG_COMPACTIONS_SCALE: usize = 4;
/// A reactor receives up to four snapshots with two buffers each. This limits those of all reactors
/// to an eighth of the memory.
const STAGED_FILES_PER_CORE: u64 = 64;
/// A reactor may wait until the previous staged file is written, which must not take long.
const STAGED_FILE_BYTES_MAX: usize = 16 << 20;

/// Returns the multiple of the smallest buffer size that this memory and volume allow.
pub fn scale(memory: Memory, space: Space) -> usize {
    let (engine, defaults) = (RocksConfig::default(), SpaceConfig::default());
    let bytes = match memory.limit {
        Some(limit) => limit / LIMIT_DIVISOR,
        None => memory.machine / MACHINE_DIVISOR,
    };
    let by_memory = bytes / engine.write_buffer_bytes as u64;
    let by_volume = defaults.reserve(space.total) / defaults.reserve_bytes;
    // A node that starts on a full disk should need as little space as possible for its flushes.
    let by_free = space.free / (defaults.reserve_bytes + defaults.ballast_bytes);
    by_memory.min(by_volume).min(by_free).clamp(1, SCALE_MAX) as usize
}

/// Returns the engine's configuration at a [`scale`], for a node that uses `cores` CPU cores.
pub fn engine(memory: Memory, scale: usize, cores: usize) -> RocksConfig {
    let mut config = RocksConfig::for_memory(memory);
    config.write_buffer_bytes *= scale;
    // Compactions get about half of the cores, so that requests keep the others.
    let jobs_min = 2 + usize::from(scale >= LONG_COMPACTIONS_SCALE);
    config.background_jobs = (cores / 2 + 1).clamp(jobs_min, BACKGROUND_JOBS_MAX) as i32;
    let by_memory = memory.usable() / cores.max(1) as u64 / STAGED_FILES_PER_CORE;
    config.staged_file_bytes = (config.staged_file_bytes * scale)
        .min(usize::try_from(by_memory).unwrap_or(usize::MAX))
        .clamp(config.staged_file_bytes, STAGED_FILE_BYTES_MAX);
    config
}

/// Returns the log's configuration at a [`scale`].
pub fn log(scale: usize) -> LogConfig {
    let mut config = LogConfig::default();
    config.purge_bytes = config.purge_bytes.max(LOG_BYTES_PER_SCALE * scale as u64);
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

    fn limited(limit: u64) -> Memory {
        Memory {
            machine: 256 * GIB,
            limit: Some(limit),
        }
    }

    #[test]
    fn buffers_grow_as_far_as_memory_and_disk_allow() {
        for (limit, total, free, expected) in [
            (64 * GIB, 1000 * GIB, 500 * GIB, 32),
            (8 * GIB, 1000 * GIB, 500 * GIB, 16),
            (8 * GIB, 100 * GIB, 50 * GIB, 8),
            (2 * GIB, 100 * GIB, 50 * GIB, 4),
            (GIB / 2, 100 * GIB, 50 * GIB, 1),
            (4 * GIB, 30 * GIB, 20 * GIB, 2),
            (4 * GIB, 10 * GIB, 9 * GIB, 1),
            (4 * GIB, 100 * GIB, 0, 1),
        ] {
            let scale = scale(limited(limit), Space { free, total });
            assert_eq!(scale, expected, "{limit} {total} {free}");
            let buffers = engine(limited(limit), scale, 2).write_buffer_bytes as u64;
            assert!(space(scale).ballast_bytes >= 2 * buffers);
            assert!(space(scale).reserve(total) >= 8 * buffers);
            assert!(log(scale).purge_bytes > buffers);
        }
    }

    #[test]
    fn small_node_has_the_smallest_settings() {
        for cores in [1, 2] {
            assert_eq!(engine(limited(GIB / 2), 1, cores), RocksConfig::default());
        }
        assert_eq!(log(1), LogConfig::default());
    }

    #[test]
    fn jobs_and_staged_files_follow_cores_and_memory() {
        for (gib, scale, cores, expected) in [
            (2, 2, 8, (5, 4)),
            (2, 4, 4, (3, 8)),
            (16, 32, 2, (3, 16)),
            (64, 32, 64, (16, 16)),
        ] {
            let config = engine(limited(gib * GIB), scale, cores);
            let found = (config.background_jobs, config.staged_file_bytes >> 20);
            assert_eq!(found, expected, "{gib} GiB, {cores} cores");
        }
    }
}
