//! The configuration of a reactor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use super::reservations::RangeReservations;
use crate::admission::Controller;
use crate::admission::snapshot_bandwidth::SnapshotBandwidth;
use crate::health::Monitor;
use crate::ids::NodeId;
use crate::meta_replica::IndexPhases;
use crate::partition::consumers::STREAM_RETENTION_MS;
use crate::scheduler::balance::BALANCE_DELAY_US;

/// What the reactors of a node share to flush together. It decides only when they ask for flushes,
/// so durability does not depend on it.
#[derive(Debug, Default)]
pub struct SharedFlushes {
    /// The number of flushes that reactors have started, without those that they only joined.
    pub(crate) started: AtomicU64,
    /// The bytes that all reactors have written to the engine since then, as of their last ticks.
    pub(crate) engine_bytes: AtomicUsize,
}

/// The startup configuration of a reactor.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    /// The index of this reactor on its node, from 0.
    pub reactor: u32,
    /// The number of reactors on this node.
    pub reactors: u32,
    /// The seed of all randomness.
    pub seed: u64,
    /// The node's start counter. Together with `nonce`, it identifies this start of the node.
    pub incarnation: u64,
    pub nonce: u64,
    /// The cluster version that is recorded on the disk.
    pub version: u32,
    /// The limit on this node's partition replicas, or 0 for no limit.
    pub replicas_max: u32,
    /// Nodes to ask for the metadata while this node has none.
    pub seeds: Vec<NodeId>,
    /// The size of the engine's write buffers as a multiple of the minimum. Must be at least 1. It
    /// scales the bytes that the engine and the logs take between flushes, but not the bytes that
    /// the logs retain after a flush.
    pub buffer_scale: usize,
    pub tuning: Tuning,
    /// The key range reservations, shared by all reactors of the node.
    pub reservations: Arc<RangeReservations>,
    /// The node's bandwidth for replica moves, shared by all its reactors.
    pub snapshot_bandwidth: Arc<SnapshotBandwidth>,
    /// The flushes of the engine, shared by all reactors of the node.
    pub flushes: Arc<SharedFlushes>,
    /// The node's admission controller, shared by all its reactors.
    pub admission: Arc<Controller>,
    /// The node's health monitor, shared by all its reactors.
    pub health: Arc<Monitor>,
    /// Whether any reactor of the node has synced a write since the node's last mark.
    pub has_synced_writes: Arc<AtomicBool>,
}

/// Sizes, intervals and thresholds. The defaults suit production. The simulator lowers them, so
/// that a short run reaches every limit. All values must be positive.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// The bytes of Raft log after which the engine is flushed, so that the logs can be truncated.
    pub flush_log_bytes: usize,
    /// The size of the pages in which watchers get the metadata, in bytes.
    pub meta_page_bytes: usize,
    /// The interval between TTL scans of a partition, in µs.
    pub ttl_interval_us: u64,
    /// The minimum retention of global index tombstones, in ms. It must be far longer than a write
    /// of an older version can be in flight.
    pub tombstone_ms: u64,
    /// The retention of stream records, in ms.
    pub stream_ms: u64,
    /// The page size of an index backfill, in bytes.
    pub backfill_page_bytes: u64,
    /// The minimum durations of the phases of an index that is added to a table.
    pub index_phases: IndexPhases,
    /// The rate of small requests per second at which a partition may be too hot for its node.
    /// Larger requests count proportionally more.
    pub hot_requests: u32,
    /// The maximum number of requests in a partition's dedup table.
    pub dedup_entries_max: usize,
    /// How long no replica must have moved before the scheduler balances the nodes' data, in µs.
    pub balance_delay_us: u64,
    /// How long a node initially rejects learners after it was low on disk space, in µs.
    pub low_space_backoff_us: u64,
    /// The length of the first probation of a node that was unhealthy, in µs.
    pub probation_us: u64,
    /// How long the majority's clocks must show a later time before the cluster follows, in µs.
    pub clock_wait_us: u64,
    /// The time between two scrubs unless the cluster's settings have one, in ms.
    pub scrub_interval_ms: u64,
    /// The size of the rows that a scrub compares in one step, in bytes.
    pub scrub_step_bytes: u64,
    pub regions: RegionTuning,
    pub leaderless: LeaderlessTuning,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            flush_log_bytes: 32 << 20,
            meta_page_bytes: crate::meta::watch::PAGE_BYTES,
            ttl_interval_us: 30_000_000,
            tombstone_ms: 60_000,
            stream_ms: STREAM_RETENTION_MS,
            backfill_page_bytes: 256 << 10,
            index_phases: IndexPhases::default(),
            hot_requests: 500,
            dedup_entries_max: crate::admission::DEDUP_ENTRIES_MAX,
            balance_delay_us: BALANCE_DELAY_US,
            low_space_backoff_us: 300_000_000,
            probation_us: 30_000_000,
            clock_wait_us: 3_600_000_000,
            scrub_interval_ms: 7 * 24 * 3600 * 1000,
            scrub_step_bytes: 2 << 20,
            regions: RegionTuning::default(),
            leaderless: LeaderlessTuning::default(),
        }
    }
}

/// The intervals and sizes of replication between regions.
#[derive(Clone, Copy, Debug)]
pub struct RegionTuning {
    /// The interval at which the horizon advances, in µs.
    pub interval_us: u64,
    /// The silence of a peer after which the others exchange its last writes, in µs. It is also the
    /// minimum duration of a suspension.
    pub silence_us: u64,
    /// The default interval between comparisons of a partition with each peer, in ms.
    pub compare_interval_ms: u64,
    /// The size of a batch, in bytes.
    pub page_bytes: u64,
}

impl Default for RegionTuning {
    fn default() -> RegionTuning {
        RegionTuning {
            interval_us: 5_000_000,
            silence_us: 60_000_000,
            compare_interval_ms: 24 * 3600 * 1000,
            page_bytes: 256 << 10,
        }
    }
}

/// The intervals and sizes of leaderless tables.
#[derive(Clone, Copy, Debug)]
pub struct LeaderlessTuning {
    /// The pause between two rounds of anti-entropy of a replica, in µs.
    pub repair_interval_us: u64,
    /// The minimum retention of tombstones, in ms. It must be the same on all nodes.
    pub tombstone_ms: u64,
    /// The size of a page of anti-entropy or of hints, in bytes.
    pub page_bytes: u64,
}

impl Default for LeaderlessTuning {
    fn default() -> LeaderlessTuning {
        LeaderlessTuning {
            repair_interval_us: 10_000_000,
            tombstone_ms: 600_000,
            page_bytes: 256 << 10,
        }
    }
}
