//! A test configuration for the only reactor of a node.

use std::sync::Arc;

use super::{Config, IndexPhases};
use crate::ids::NodeId;
use crate::version;

pub fn config() -> Config {
    Config {
        node: NodeId(1),
        reactor: 0,
        reactors: 1,
        seed: 1,
        incarnation: 1,
        nonce: 1,
        version: version::FIRST,
        replicas_max: 0,
        meta_page_bytes: crate::meta::watch::PAGE_BYTES,
        seeds: Vec::new(),
        flush_log_bytes: 1 << 20,
        buffer_scale: 1,
        ttl_interval_us: 0,
        tombstone_ms: 0,
        stream_ms: 0,
        backfill_page_bytes: 0,
        index_phases: IndexPhases::default(),
        hot_requests: 0,
        dedup_entries_max: 0,
        balance_delay_us: 0,
        low_space_backoff_us: 0,
        reservations: Arc::default(),
        snapshot_bandwidth: Arc::default(),
        admission: Arc::default(),
    }
}
