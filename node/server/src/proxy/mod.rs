//! The [`Database`](kv_api::Database) of a proxy (`kv-node cache`). The front ends run on top of it
//! unchanged, so signatures, roles, policies and validation also apply to hits. The decisions about
//! entries are made in [`kv_cache`]. See `docs/architecture/cache.md`.
//!
//! ```text
//!  front end ─► session ─┬─► reads ──► hit
//!                        │     └─ miss or bypass ─┐
//!                        └─► writes ─► write_back ┴─► pool ─► the partition's leader
//!
//!  in the background:  catalog (tables),  feed (invalidations),  control (heartbeats)
//! ```
//!
//! - `session`: the `Database` of one request, and the calls that are only passed on.
//! - `reads`, `writes`, `write_back`: item operations, with their effects on the cache.
//! - `catalog`: the tables in use, and the routes to their partitions.
//! - `feed`: polls the nodes for changes.
//! - `pool`: the connections to the nodes, and the rules for retries.
//! - `outages`: notices when the cluster may have returned with an older state.
//! - `control`: heartbeats, and the commands that arrive with their responses.
//! - `warming`: loads entries before clients ask for them.
//! - `metrics`: the `ringkv_cache_` metrics.

mod catalog;
mod control;
mod feed;
mod keys;
mod metrics;
mod outages;
mod pool;
mod reads;
mod session;
mod slots;
mod warming;
mod write_back;
mod writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_access::Access;
use kv_cache::{Cache, Settings};
use kv_proto::cache_config::CacheConfig;
use prometheus_client::registry::Registry;
use tokio::task::JoinSet;

use self::catalog::CatalogCache;
use self::metrics::Metrics;
use self::pool::ConnectionPool;
use self::warming::Warming;
use self::write_back::WriteBack;
use crate::runtime::clock::Clock;
use crate::transport::Dialer;

/// Buffered writes may use the memory for entries divided by this, within these bounds in bytes.
const DIRTY_DIVISOR: u64 = 16;
const DIRTY_BYTES_MIN: u64 = 1 << 20;
const DIRTY_BYTES_MAX: u64 = 64 << 20;

/// The state that all requests of a proxy share.
pub struct Proxy {
    config: Arc<CacheConfig>,
    /// The name of the pod or the process.
    name: String,
    access: Arc<Access>,
    pool: Arc<ConnectionPool>,
    catalog: CatalogCache,
    cache: Arc<Cache<reads::SharedFill>>,
    fills: Arc<slots::Slots>,
    write_back: Arc<WriteBack>,
    warming: Warming,
    metrics: Metrics,
    is_ready: AtomicBool,
}

impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}

/// Returns the monotonic time. It includes a suspension, during which the cache becomes stale.
fn now_us() -> u64 {
    Clock.mono_us()
}

/// Returns how often partitions and tables are confirmed. Several attempts fit into the bound.
fn confirmation_interval(config: &CacheConfig) -> Duration {
    Duration::from_millis((config.max_staleness_ms / 4).min(1000))
}

impl Proxy {
    /// Creates a proxy, and registers its metrics. Call it within a tokio runtime.
    pub fn new(
        config: CacheConfig,
        name: String,
        dialer: Dialer,
        access: Arc<Access>,
        registry: &mut Registry,
    ) -> Arc<Proxy> {
        let config = Arc::new(config);
        let metrics = Metrics::new(registry);
        let pool = Arc::new(ConnectionPool::new(dialer, &config.seeds));
        let dirty_bytes = config.memory_bytes / DIRTY_DIVISOR;
        let dirty_bytes = dirty_bytes.clamp(DIRTY_BYTES_MIN, DIRTY_BYTES_MAX) as usize;
        Arc::new(Proxy {
            name,
            access,
            catalog: CatalogCache::new(config.clone(), pool.clone()),
            pool,
            cache: Arc::new(Cache::new(Settings {
                bytes_max: usize::try_from(config.memory_bytes).unwrap_or(usize::MAX),
                item_ttl_us: config.item_ttl_ms.saturating_mul(1000),
                query_ttl_us: config.query_ttl_ms.saturating_mul(1000),
                staleness_max_us: config.max_staleness_ms.saturating_mul(1000),
            })),
            fills: slots::Slots::new(reads::FILLS_MAX),
            write_back: Arc::new(WriteBack::new(dirty_bytes, metrics.write_back.clone())),
            warming: Warming::default(),
            metrics,
            is_ready: AtomicBool::new(false),
            config,
        })
    }

    /// Starts the background work, which ends when the result is dropped.
    pub fn start(self: &Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().send_heartbeats());
        tasks.spawn(self.clone().poll_changes());
        tasks.spawn(self.pool.clone().follow_certificates());
        let proxy = self.clone();
        tasks.spawn(async move { proxy.catalog.follow().await });
        let proxy = self.clone();
        tasks.spawn(async move {
            proxy.pool.wait_for_node().await;
            proxy.warm_at_start().await;
            proxy.is_ready.store(true, Ordering::Relaxed);
            tracing::info!("the proxy is ready");
        });
        tasks
    }

    /// Returns why the proxy should not get requests yet. It stays ready if it loses the nodes
    /// later, because its siblings would be no better off.
    pub fn not_ready(&self) -> Option<&'static str> {
        match self.is_ready.load(Ordering::Relaxed) {
            true => None,
            false if self.pool.reachable() == 0 => Some("the proxy has not reached a node yet"),
            false => Some("the proxy is warming its cache"),
        }
    }

    /// Commits all buffered writes.
    pub async fn flush_writes(&self) {
        self.write_back.flush(..).await;
    }
}
