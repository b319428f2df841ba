//! RocksDB options. Memory is bounded by one cache for all blocks, indexes and filters, and one
//! budget for all memtables. The number of open files is bounded too.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, FlushOptions,
    IngestExternalFileOptions, LogLevel, LruCacheOptions, Options, WriteOptions,
};

use crate::machine::{self, Memory};

/// A file is compacted if `DELETION_TRIGGER` of any `DELETION_WINDOW` consecutive rows are
/// deletions. The trigger is above half, which is the ratio that index rows reach when their keys
/// change.
const DELETION_TRIGGER: usize = 6144;
const DELETION_WINDOW: usize = 8192;
/// The share of a memtable of items that its Bloom filter takes. This gives 8 bits to a row of 100
/// bytes.
const MEMTABLE_FILTER_RATIO: f64 = 0.01;

/// The minimum and default size of the block cache.
const CACHE_BYTES_MIN: usize = 32 << 20;
/// The cache gets a quarter of the process's own memory limit, such as a container's.
const LIMIT_DIVISOR: u64 = 4;
/// The sum of the minimum budgets for clients, logs and write buffers. On a small node, the cache
/// gets only half of the remaining memory.
const LIMIT_RESERVED: u64 = 448 << 20;
/// Without a limit, the cache gets a sixteenth of the machine's memory, which the node shares with
/// other processes.
const MACHINE_DIVISOR: u64 = 16;
/// The row cache gets an additional sixteenth of the block cache's size. It is capped so that
/// growing the map of a stripe does not noticeably delay requests.
const ROW_CACHE_DIVISOR: usize = 16;
const ROW_CACHE_BYTES_MAX: usize = 256 << 20;
/// One SST file may be open for this many bytes of block cache. Its reader and its pinned blocks
/// take a fraction of that.
const CACHE_BYTES_PER_TABLE: usize = 64 << 10;
/// The bounds on the number of open SST files.
const TABLES_MIN: usize = 512;
const TABLES_MAX: usize = 1 << 18;
/// The number of level 0 files at which RocksDB stalls writers. This is a last resort, because
/// [throttling](kv_core::store::backlog) begins far below it.
const LEVEL0_STALL_FILES: i32 = 1000;
/// RocksDB stalls writers when this many memtables wait for a flush, and delays them at one less.
/// Throttling is complete before the stall.
const MEMTABLES_MAX: i32 = 5;
/// The base level holds this many times the budget of the memtables, and at least the minimum.
const BASE_LEVEL_FACTOR: u64 = 4;
const BASE_LEVEL_BYTES_MIN: u64 = 128 << 20;
/// The size of the files that a compaction writes.
pub(super) const FILE_BYTES: u64 = 32 << 20;
/// The size of the largest compaction below level 0. This is RocksDB's default.
pub(super) const COMPACTION_BYTES_MAX: u64 = 25 * FILE_BYTES;
/// The most threads that share one compaction of level 0.
const SUBCOMPACTIONS_MAX: i32 = 4;
/// SST files get a quarter of the process's open file limit. The rest is for connections and the
/// log.
const OPEN_FILES_DIVISOR: usize = 4;
/// The target size of a block cache shard. Each block lookup locks a shard, but a much smaller
/// shard cannot hold the hot blocks.
const CACHE_SHARD: usize = 8 << 20;
const CACHE_SHARD_BITS_MAX: u32 = 6;

/// Size limits of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RocksConfig {
    /// The size of the block cache, which holds data blocks, indexes and filters.
    pub cache_bytes: usize,
    /// The total size of all memtables, above which the engine flushes automatically. The ballast
    /// ([`SpaceConfig`](crate::storage::SpaceConfig)) must be at least twice as large, so that
    /// flushes can continue once it is released.
    pub write_buffer_bytes: usize,
    /// The maximum number of concurrent flushes and compactions.
    pub background_jobs: i32,
    /// Staged data is written to a file whenever this much has accumulated.
    pub staged_file_bytes: usize,
}

impl Default for RocksConfig {
    fn default() -> RocksConfig {
        RocksConfig {
            cache_bytes: CACHE_BYTES_MIN,
            write_buffer_bytes: 32 << 20,
            background_jobs: 2,
            staged_file_bytes: 4 << 20,
        }
    }
}

impl RocksConfig {
    /// Returns the configuration with the largest cache that `memory` allows. The cache allocates
    /// only as blocks are read.
    pub fn for_memory(memory: Memory) -> RocksConfig {
        RocksConfig {
            cache_bytes: cache_bytes(memory),
            ..RocksConfig::default()
        }
    }

    pub(super) fn row_cache_bytes(&self) -> usize {
        (self.cache_bytes / ROW_CACHE_DIVISOR).min(ROW_CACHE_BYTES_MAX)
    }

    pub(super) fn base_level_bytes(&self) -> u64 {
        (BASE_LEVEL_FACTOR * self.write_buffer_bytes as u64).max(BASE_LEVEL_BYTES_MIN)
    }

    /// Returns the size of one memtable of one column family. Nearly all data goes to the column
    /// family of items, and a few large flushes cost less than many small ones.
    pub(super) fn family_buffer_bytes(&self) -> usize {
        (self.write_buffer_bytes / 4 * 3).max(1 << 20)
    }
}

fn cache_bytes(memory: Memory) -> usize {
    let share = match memory.limit {
        Some(limit) => (limit / LIMIT_DIVISOR).min(limit.saturating_sub(LIMIT_RESERVED) / 2),
        None => memory.machine / MACHINE_DIVISOR,
    };
    usize::try_from(share).map_or(CACHE_BYTES_MIN, |share| share.max(CACHE_BYTES_MIN))
}

fn tables_open(open_files: usize, cache_bytes: usize) -> i32 {
    let by_memory = (cache_bytes / CACHE_BYTES_PER_TABLE).clamp(TABLES_MIN, TABLES_MAX);
    (open_files / OPEN_FILES_DIVISOR).min(by_memory) as i32
}

pub fn cache(config: &RocksConfig) -> Cache {
    let shards = (config.cache_bytes / CACHE_SHARD).max(1);
    let mut options = LruCacheOptions::default();
    options.set_capacity(config.cache_bytes);
    options.set_num_shard_bits(shards.ilog2().min(CACHE_SHARD_BITS_MAX) as i32);
    Cache::new_lru_cache_opts(&options)
}

/// Returns the options for the database and all column families.
pub fn database(config: &RocksConfig, cache: &Cache) -> Result<Options, rocksdb::Error> {
    let without_setters = [
        // Only `Store::flush` decides what is durable, even on an error path.
        "avoid_flush_during_shutdown=true",
        // Each scan releases a snapshot, which would rewrite new files of the last level at once.
        "bottommost_file_compaction_delay=3600",
    ];
    let mut options = Options::default().get_options_from_string(without_setters.join(";"))?;
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_paranoid_checks(true);
    options.set_max_open_files(tables_open(machine::open_files(), config.cache_bytes));
    options.set_max_background_jobs(config.background_jobs);
    // All files of level 0 overlap, so further jobs cannot help with its compaction.
    options
        .set_max_subcompactions((config.background_jobs / 2).clamp(1, SUBCOMPACTIONS_MAX) as u32);
    options.set_db_write_buffer_size(config.write_buffer_bytes);
    options.set_bytes_per_sync(1 << 20);
    options.set_avoid_unnecessary_blocking_io(true);
    // Enable kernel read-ahead, which affects only sequential readers. RocksDB's own read-ahead
    // restarts with each chunk of a snapshot, and blocks on every step.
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

/// Returns the options for the column family of items. Deletions there trigger compaction even
/// without further writes. Otherwise deleted items would use space for weeks, and count toward the
/// size of their partition and item collection.
pub fn items(options: &Options) -> Options {
    let mut options = options.clone();
    options.add_compact_on_deletion_collector_factory(DELETION_WINDOW, DELETION_TRIGGER, 0.0);
    // Most point reads are for rows that are not in the memtable. Without a filter, each of them
    // searches its skip list, with a CPU cache miss at nearly every step.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
    options
}

/// Adds the per-column-family options. Staged files are written with them too.
fn family(config: &RocksConfig, cache: &Cache, options: &mut Options) {
    options.set_write_buffer_size(config.family_buffer_bytes());
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    // Keys are hashes, so each compaction rewrites the entire next level, which is much larger than
    // one flush.
    options.set_level_zero_file_num_compaction_trigger(8);
    options.set_level_zero_slowdown_writes_trigger(LEVEL0_STALL_FILES);
    options.set_level_zero_stop_writes_trigger(LEVEL0_STALL_FILES);
    // Pending compactions never stall writers. Without a soft limit, RocksDB also uses all its jobs
    // before it is far behind.
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
    options.set_level_compaction_dynamic_level_bytes(true);
    // With a compaction filter, RocksDB would rewrite every file once a month, even on an idle
    // node.
    options.set_periodic_compaction_seconds(0);
    options.set_target_file_size_base(FILE_BYTES);
    options.set_max_compaction_bytes(COMPACTION_BYTES_MAX);
    options.set_max_bytes_for_level_base(config.base_level_bytes());
    // Use LZ4 on all levels. With blocks this small, Zstd took nearly two thirds of the compaction
    // time, at the expense of requests.
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_block_based_table_factory(&table(cache));
}

fn table(cache: &Cache) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(8 << 10);
    table.set_bloom_filter(10.0, false);
    table.set_optimize_filters_for_memory(true);
    // Partition the index. A file's whole index is a hundred times the size of a block, and once
    // evicted it would be decompressed again for every row.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_metadata_block_size(4 << 10);
    table.set_pin_top_level_index_and_filter(true);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_format_version(6);
    table
}

/// Disables RocksDB's write-ahead log, because the Raft log serves as one.
pub fn write() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

/// Makes a write fail instead of stalling when flushes or compactions are behind.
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

/// Lets RocksDB move the ingested files, which are hard links created for this purpose.
pub fn ingest() -> IngestExternalFileOptions {
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_size_follows_memory_limit() {
        const GIB: u64 = 1 << 30;
        let cache = |limit| {
            let machine = 64 * GIB;
            cache_bytes(Memory { machine, limit })
        };
        assert_eq!(cache(Some(4 * GIB)), 1 << 30);
        assert_eq!(cache(Some(GIB / 16)), CACHE_BYTES_MIN);
        assert_eq!(cache(None), 4 << 30);
    }

    #[test]
    fn reactors_flush_before_automatic_flush() {
        let automatic_flush_bytes = RocksConfig::default().family_buffer_bytes();
        assert!(kv_core::reactor::FLUSH_ENGINE_BYTES < automatic_flush_bytes);
    }

    #[test]
    fn open_sst_files_follow_file_limit_and_memory() {
        assert_eq!(tables_open(1024, 2 << 30), 256);
        assert_eq!(tables_open(usize::MAX, CACHE_BYTES_MIN), 512);
        assert_eq!(tables_open(usize::MAX, 2 << 30), 32_768);
    }
}
