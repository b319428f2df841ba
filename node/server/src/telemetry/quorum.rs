//! Metrics of leaderless tables.

use std::sync::atomic::{AtomicU64, Ordering};

use kv_core::leaderless::Status;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// The sums over the node's reactors.
#[derive(Clone, Debug, Default)]
pub struct QuorumMetrics {
    failures: Counter,
    sloppy_writes: Counter,
    read_repairs: Counter,
    repaired_rows: Counter,
    repair_bytes: Counter,
    siblings: Gauge<u64, AtomicU64>,
    hint_bytes: Gauge<u64, AtomicU64>,
    horizon_age: Gauge<f64, AtomicU64>,
}

impl QuorumMetrics {
    pub fn register(&self, registry: &mut Registry) {
        let counters = [
            (
                "quorum_failures",
                "Requests for leaderless tables that did not reach their quorum in time",
                &self.failures,
            ),
            (
                "quorum_sloppy_writes",
                "Writes that reached their quorum only because other nodes stored hints",
                &self.sloppy_writes,
            ),
            (
                "quorum_read_repairs",
                "Items that reads through this node wrote back to outdated replicas",
                &self.read_repairs,
            ),
            (
                "quorum_repaired_rows",
                "Items that anti-entropy changed in the replicas on this node",
                &self.repaired_rows,
            ),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register_with_unit(
            "quorum_repair",
            "Size of the requests and responses of this node's anti-entropy and replica copies",
            Unit::Bytes,
            self.repair_bytes.clone(),
        );
        registry.register(
            "quorum_siblings",
            "Items with concurrent versions in the leaderless replicas on this node",
            self.siblings.clone(),
        );
        registry.register_with_unit(
            "quorum_hint",
            "Size of the writes that this node holds for unreachable replicas",
            Unit::Bytes,
            self.hint_bytes.clone(),
        );
        registry.register_with_unit(
            "quorum_horizon_age",
            "Age of the latest time up to which all replicas are known to have all writes, for the \
             oldest leaderless partition on this node",
            Unit::Seconds,
            self.horizon_age.clone(),
        );
    }

    /// Takes each reactor's status. A counter never falls, although a busy reactor may be missing.
    pub fn update(&self, reactors: &[Status]) {
        let sum = |of: fn(&Status) -> u64| reactors.iter().map(of).sum::<u64>();
        let raise = |counter: &Counter, total| counter.inner().fetch_max(total, Ordering::Relaxed);
        raise(&self.failures, sum(|it| it.counts.failures));
        raise(&self.sloppy_writes, sum(|it| it.counts.sloppy_writes));
        raise(&self.read_repairs, sum(|it| it.counts.read_repairs));
        raise(&self.repaired_rows, sum(|it| it.counts.repaired_rows));
        raise(&self.repair_bytes, sum(|it| it.counts.repair_bytes));
        self.siblings.set(sum(|it| it.conflicts));
        self.hint_bytes.set(sum(|it| it.hint_bytes));
        let age_ms = reactors.iter().map(|it| it.horizon_age_ms).max();
        self.horizon_age.set(age_ms.unwrap_or(0) as f64 / 1000.0);
    }
}
