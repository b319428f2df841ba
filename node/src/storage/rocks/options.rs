//! How RocksDB is set up. Memory is bounded: one cache for all blocks, indexes and filters, one budget for all memtables. So are open files.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, FlushOptions,
    IngestExternalFileOptions, LogLevel, LruCacheOptions, Options, WriteOptions,
};

use crate::machine::{self, Memory};

/// A file is compacted for the sake of what it deletes if that is so many of so many rows in order. Rows of an index that change places are half.
const ROWS_DELETED: usize = 6144;
const ROWS_LOOKED_AT: usize = 8192;

/// The least cache, and that of an engine that was told nothing.
const CACHE_LEAST: usize = 32 << 20;
/// Of a limit that is the node's own, as a container's, the cache gets one part in so many.
const PARTS_OF_LIMIT: u64 = 4;
/// The smallest budgets for clients, logs and write buffers add up to this. On a small node, the
/// cache gets only half of the rest.
const LIMIT_RESERVED: u64 = 448 << 20;
/// Of a machine that the node shares with others.
const PARTS_OF_MACHINE: u64 = 16;
/// Hot rows take one part in so many of the cache's size beside it, and no more than can be dropped at once without requests noticing.
const HOT_ROWS_PARTS: usize = 16;
const HOT_ROWS_BYTES_MAX: usize = 8 << 20;
/// Tables that are kept open.
const TABLES_MAX: usize = 512;
/// Of the files that the process may have open, tables get one part in so many; the rest is for connections and the log.
const PARTS_OF_FILES: usize = 4;
/// Whoever wants a block locks its shard. One much smaller than this has no room for what is read all the time.
const CACHE_SHARD: usize = 8 << 20;
const CACHE_SHARD_BITS_MAX: u32 = 6;

/// Sizes of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RocksConfig {
    /// Blocks, indexes and filters that are kept in memory.
    pub cache_bytes: usize,
    /// All memtables together; above it the engine flushes by itself. The ballast must be at least twice as large
    /// ([`SpaceConfig`](crate::storage::SpaceConfig)), so that releasing it lets flushes go on.
    pub write_buffer_bytes: usize,
    /// Flushes and compactions at a time.
    pub background_jobs: i32,
    /// Staged content is written to a file whenever that much has come.
    pub staged_file_bytes: usize,
}

impl Default for RocksConfig {
    fn default() -> RocksConfig {
        RocksConfig {
            cache_bytes: CACHE_LEAST,
            write_buffer_bytes: 32 << 20,
            background_jobs: 2,
            staged_file_bytes: 4 << 20,
        }
    }
}

impl RocksConfig {
    /// With a cache as large as a process with this memory may have. It takes memory only as blocks are read.
    pub fn for_memory(memory: Memory) -> RocksConfig {
        RocksConfig {
            cache_bytes: cache_bytes(memory),
            ..RocksConfig::default()
        }
    }

    pub(super) fn hot_rows_bytes(&self) -> usize {
        (self.cache_bytes / HOT_ROWS_PARTS).min(HOT_ROWS_BYTES_MAX)
    }

    /// One memtable of one family. Nearly all is in that of items, and few large flushes cost less than many small ones.
    pub(super) fn family_buffer_bytes(&self) -> usize {
        (self.write_buffer_bytes / 4 * 3).max(1 << 20)
    }
}

fn cache_bytes(memory: Memory) -> usize {
    let share = match memory.limit {
        Some(limit) => (limit / PARTS_OF_LIMIT).min(limit.saturating_sub(LIMIT_RESERVED) / 2),
        None => memory.machine / PARTS_OF_MACHINE,
    };
    usize::try_from(share).map_or(CACHE_LEAST, |share| share.max(CACHE_LEAST))
}

fn tables_open(open_files: usize) -> i32 {
    (open_files / PARTS_OF_FILES).min(TABLES_MAX) as i32
}

pub fn cache(config: &RocksConfig) -> Cache {
    let shards = (config.cache_bytes / CACHE_SHARD).max(1);
    let mut options = LruCacheOptions::default();
    options.set_capacity(config.cache_bytes);
    options.set_num_shard_bits(shards.ilog2().min(CACHE_SHARD_BITS_MAX) as i32);
    Cache::new_lru_cache_opts(&options)
}

/// Options of the database and of every family.
pub fn database(config: &RocksConfig, cache: &Cache) -> Result<Options, rocksdb::Error> {
    // Closing must not be a flush: what is durable is decided by `Store::flush` alone, also on the way out of an error.
    let mut options =
        Options::default().get_options_from_string("avoid_flush_during_shutdown=true")?;
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_max_open_files(tables_open(machine::open_files()));
    options.set_max_background_jobs(config.background_jobs);
    options.set_db_write_buffer_size(config.write_buffer_bytes);
    options.set_bytes_per_sync(1 << 20);
    options.set_avoid_unnecessary_blocking_io(true);
    // The kernel reads ahead of who goes through a file, and of nobody else. RocksDB's own reading ahead begins anew with each piece of a snapshot,
    // and each of its steps is waited for.
    options.set_advise_random_on_open(false);
    options.set_skip_stats_update_on_db_open(true);
    options.set_max_manifest_file_size(8 << 20);
    options.set_manifest_preallocation_size(64 << 10);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    family(config, cache, &mut options);
    Ok(options)
}

/// Options of the family of items. What was deleted there is compacted though nothing is written behind it: else it would take space for weeks,
/// and count as its partition's and its item collection's.
pub fn items(options: &Options) -> Options {
    let mut options = options.clone();
    options.add_compact_on_deletion_collector_factory(ROWS_LOOKED_AT, ROWS_DELETED, 0.0);
    options
}

/// Adds what concerns one family of keys; also what staged files are written with.
fn family(config: &RocksConfig, cache: &Cache, options: &mut Options) {
    options.set_write_buffer_size(config.family_buffer_bytes());
    options.set_max_write_buffer_number(3);
    // A flush is small beside the level below, all of which each compaction writes anew: keys are hashes.
    options.set_level_zero_file_num_compaction_trigger(8);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_target_file_size_base(32 << 20);
    options.set_max_bytes_for_level_base(128 << 20);
    // On all levels: with blocks this small Zstd took nearly two thirds of the time of compactions, and that from requests.
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_block_based_table_factory(&table(cache));
}

fn table(cache: &Cache) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(8 << 10);
    table.set_bloom_filter(10.0, false);
    table.set_optimize_filters_for_memory(true);
    // In pieces: the whole index of a file is a hundred times a block, and a cache that had to drop it would unpack it again for every row.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_metadata_block_size(4 << 10);
    table.set_pin_top_level_index_and_filter(true);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_format_version(6);
    table
}

/// The log is the write-ahead log (DESIGN §12).
pub fn write() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

/// Fails instead of waiting for flushes and compactions that are behind.
pub fn write_at_once() -> WriteOptions {
    let mut options = write();
    options.set_no_slowdown(true);
    options
}

pub fn flush() -> FlushOptions {
    let mut options = FlushOptions::default();
    options.set_wait(true);
    options
}

/// The files given are links of their own, which RocksDB may take.
pub fn ingest() -> IngestExternalFileOptions {
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_a_part_of_what_the_process_may_have() {
        const GIB: u64 = 1 << 30;
        let cache = |limit| {
            let machine = 64 * GIB;
            cache_bytes(Memory { machine, limit })
        };
        assert_eq!(cache(Some(4 * GIB)), 1 << 30);
        assert_eq!(cache(Some(GIB / 16)), CACHE_LEAST);
        assert_eq!(cache(None), 4 << 30);
    }

    #[test]
    fn shards_flush_the_engine_before_it_does_so_by_itself() {
        let by_itself = RocksConfig::default().family_buffer_bytes();
        assert!(kv_core::shard::FLUSH_ENGINE_BYTES < by_itself);
    }

    #[test]
    fn tables_leave_files_to_all_else() {
        assert_eq!(tables_open(1024), 256);
        assert_eq!(tables_open(usize::MAX), 512);
    }
}
