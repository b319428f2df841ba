//! The metrics of a proxy's cache. The front ends export the same metrics as on a node.

use std::sync::atomic::{AtomicU64, Ordering};

use kv_api::proxy::CacheResult;
use kv_cache::Kind;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::{Proxy, now_us};

/// The metrics of buffered writes.
#[derive(Clone, Debug, Default)]
pub(super) struct WriteBackMetrics {
    pub dirty_bytes: Gauge,
    pub combined: Counter,
    pub lost: Counter,
}

#[derive(Debug, Default)]
pub(super) struct Metrics {
    /// By [`Kind`] and by [`CacheResult`], which avoids a label lookup per request.
    requests: [[Counter; 3]; 3],
    pub invalidations: Counter,
    pub resets: Counter,
    pub write_back: WriteBackMetrics,
    evictions: Counter,
    entries: Gauge,
    bytes: Gauge,
    bytes_max: Gauge,
    staleness: Gauge<f64, AtomicU64>,
    staleness_max: Gauge<f64, AtomicU64>,
    reachable_nodes: Gauge,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Metrics {
        let requests: Family<[(&'static str, &'static str); 2], Counter> = Family::default();
        let counter = |kind: Kind, result: CacheResult| {
            let labels = [("kind", kind.name()), ("result", result.name())];
            requests.get_or_create(&labels).clone()
        };
        let metrics = Metrics {
            requests: Kind::ALL.map(|kind| CacheResult::ALL.map(|result| counter(kind, result))),
            ..Metrics::default()
        };
        registry.register(
            "cache_requests",
            "Reads through a proxy, by what they read and how they were served",
            requests,
        );
        metrics.register(registry);
        metrics
    }

    fn register(&self, registry: &mut Registry) {
        let write_back = &self.write_back;
        for (name, help, counter) in [
            (
                "cache_invalidations",
                "Changed rows that the nodes have announced to a proxy",
                &self.invalidations,
            ),
            (
                "cache_resets",
                "Times that a proxy has discarded a partition's entries after missing changes",
                &self.resets,
            ),
            (
                "cache_evictions",
                "Entries that a proxy has removed for lack of memory",
                &self.evictions,
            ),
            (
                "cache_combined_writes",
                "Buffered puts that a later put to the same item has replaced",
                &write_back.combined,
            ),
            (
                "cache_lost_writes",
                "Acknowledged writes that a proxy could not commit, or whose outcome is unknown",
                &write_back.lost,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        for (name, help, gauge) in [
            (
                "cache_entries",
                "Items and pages in a proxy's cache",
                &self.entries,
            ),
            (
                "cache_reachable_nodes",
                "Nodes that respond to a proxy's heartbeats",
                &self.reachable_nodes,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, gauge) in [
            (
                "cache",
                "Memory of the entries in a proxy's cache",
                &self.bytes,
            ),
            (
                "cache_limit",
                "Limit on the memory of the entries in a proxy's cache",
                &self.bytes_max,
            ),
            (
                "cache_dirty",
                "Writes that a proxy has buffered and not yet committed",
                &write_back.dirty_bytes,
            ),
        ] {
            registry.register_with_unit(name, help, Unit::Bytes, gauge.clone());
        }
        for (name, help, gauge) in [
            (
                "cache_staleness",
                "Age of the oldest confirmation of a cached partition or table definition",
                &self.staleness,
            ),
            (
                "cache_staleness_limit",
                "Age of a confirmation above which reads bypass the cache",
                &self.staleness_max,
            ),
        ] {
            registry.register_with_unit(name, help, Unit::Seconds, gauge.clone());
        }
    }

    pub fn count(&self, kind: Kind, result: CacheResult) {
        self.requests[kind as usize][result as usize].inc();
    }

    /// Returns the number of reads of all kinds with this result.
    pub fn total(&self, result: CacheResult) -> u64 {
        let kinds = self.requests.iter();
        kinds.map(|results| results[result as usize].get()).sum()
    }
}

impl Proxy {
    /// Samples the gauges. Call it before the metrics are exported.
    pub fn update_metrics(&self) {
        let (metrics, usage) = (&self.metrics, self.cache.usage());
        let settings = self.cache.settings();
        metrics
            .evictions
            .inner()
            .store(usage.evictions, Ordering::Relaxed);
        metrics.entries.set(usage.entries as i64);
        metrics.bytes.set(usage.bytes as i64);
        metrics.bytes_max.set(settings.bytes_max as i64);
        metrics
            .staleness
            .set(self.catalog.staleness_us(now_us()) as f64 / 1e6);
        metrics
            .staleness_max
            .set(settings.staleness_max_us as f64 / 1e6);
        metrics.reachable_nodes.set(self.pool.reachable() as i64);
    }
}
