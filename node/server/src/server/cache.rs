//! Starts and stops a proxy of the cache tier (`kv-node cache`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_access::Access;
use kv_api::proxy::Proxy as _;
use kv_frontend::Limits;
use kv_probes::causes::describe;
use kv_proto::cache_config::CacheConfig;
use tokio::task::JoinSet;

use super::bounds::Bounds;
use super::failure::Failure;
use super::frontends::{Frontends, address_of, listen, load_access};
use crate::exit::ExitStatus;
use crate::proxy::Proxy;
use crate::telemetry::Metrics;
use crate::transport::{Dialer, TlsFiles};

/// A running proxy.
pub struct CacheServer {
    proxy: Arc<Proxy>,
    access: Arc<Access>,
    frontends: Frontends,
    /// The proxy's own work and the probes. They outlast the front ends.
    _background: JoinSet<()>,
    drain: Duration,
    /// The address of the DynamoDB API.
    pub dynamo: SocketAddr,
}

impl CacheServer {
    /// Starts a proxy. `name` must differ from that of its siblings.
    pub fn start(
        config: CacheConfig,
        name: String,
        deadline: Duration,
        cors_origins: Vec<String>,
    ) -> BoxFuture<'static, Result<CacheServer, Failure>> {
        Self::start_proxy(config, name, deadline, cors_origins).boxed()
    }

    async fn start_proxy(
        config: CacheConfig,
        name: String,
        deadline: Duration,
        cors_origins: Vec<String>,
    ) -> Result<CacheServer, Failure> {
        let access = load_access(Some(&config.access_config), &[])?;
        let dialer = load_dialer(&config)?;
        let dynamo_listener = listen(config.listen.dynamo).await?;
        let kv_listener = listen(config.listen.kv).await?;
        let metrics_listener = listen(config.listen.metrics).await?;
        let dynamo = address_of(&dynamo_listener)?;
        let bounds = Bounds::beside_cache(config.memory_bytes);
        bounds.warn_if_low();
        let limits = Arc::new(Limits::new(bounds.clients));
        let drain = Duration::from_secs(config.drain_seconds);
        let metrics = Metrics::default();
        let proxy = metrics.register(|registry| {
            limits.register(registry);
            access.register(registry);
            Proxy::new(config, name, dialer, access.clone(), registry)
        });
        let config = kv_dynamo::Config {
            access: access.clone(),
            cors_origins,
            deadline,
            limits,
            proxy: Some(proxy.clone()),
            ..kv_dynamo::Config::default()
        };
        let (mut frontends, database) = (Frontends::default(), proxy.clone().session());
        frontends.serve_apis(
            dynamo_listener,
            Some(kv_listener),
            database,
            config,
            &metrics,
        );
        let mut background = proxy.start();
        background.spawn(access.clone().run().map(drop));
        let (measured, probed) = (proxy.clone(), proxy.clone());
        let text = move || {
            measured.update_metrics();
            metrics.text()
        };
        let pages = frontends.probe_pages(text, move || probed.not_ready().map(str::to_owned));
        background.spawn(kv_probes::serve(metrics_listener, pages));
        Ok(CacheServer {
            proxy,
            access,
            frontends,
            _background: background,
            drain,
            dynamo,
        })
    }

    /// Makes [`CacheServer::stop`] skip the drain period, in which clients move to other proxies.
    pub fn skip_drain(&mut self) {
        self.drain = Duration::ZERO;
    }

    /// Shuts down gracefully: finishes open requests, and commits buffered writes.
    pub fn stop(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.frontends.is_stopping.store(true, Ordering::Relaxed);
            tokio::time::sleep(self.drain).await;
            self.frontends.shutdown.cancel();
            self.frontends.join().await;
            self.proxy.flush_writes().await;
            self.access.audit.flush();
            drop(self);
        })
    }
}

fn load_dialer(config: &CacheConfig) -> Result<Dialer, Failure> {
    let files = TlsFiles {
        ca: config.tls.ca.clone(),
        cert: config.tls.cert.clone(),
        key: config.tls.key.clone(),
    };
    Dialer::load(files, &config.cluster_id)
        .map_err(|e| Failure::new(ExitStatus::Config, describe(&e)))
}
