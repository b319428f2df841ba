//! A test configuration for the only reactor of a node.

use std::sync::Arc;

use super::{Config, Tuning};
use crate::health::Monitor;
use crate::ids::NodeId;
use crate::version;

pub const FLUSH_LOG_BYTES: usize = 1 << 20;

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
        seeds: Vec::new(),
        buffer_scale: 1,
        tuning: Tuning {
            flush_log_bytes: FLUSH_LOG_BYTES,
            ..Tuning::default()
        },
        reservations: Arc::default(),
        snapshot_bandwidth: Arc::default(),
        has_synced_writes: Arc::default(),
        admission: Arc::default(),
        health: Arc::new(Monitor::new(NodeId(1), 1, Vec::new(), 1)),
    }
}
