//! A test configuration for the only reactor of a node.

use std::sync::Arc;

use super::{Config, IndexPhases};
use crate::ids::NodeId;
use crate::version;

pub fn config() -> Config {
    Config {
        node: NodeId(1),
        shard: 0,
        shards: 1,
        seed: 1,
        incarnation: 1,
        nonce: 1,
        version: version::FIRST,
        replicas_max: 0,
        meta_page_bytes: crate::meta::watch::PAGE_BYTES,
        seeds: Vec::new(),
        flush_log_bytes: 1 << 20,
        buffer_scale: 1,
        expire_us: 0,
        tombstone_ms: 0,
        stream_ms: 0,
        fill_bytes: 0,
        index_phases: IndexPhases::default(),
        hot_requests: 0,
        requests_max: 0,
        calm_us: 0,
        crowded_us: 0,
        territory: Arc::default(),
        allowance: Arc::default(),
    }
}
