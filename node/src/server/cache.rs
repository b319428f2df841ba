//! Starts and stops a proxy of the cache tier (`kv-node cache`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_access::Access;
use kv_api::proxy::Proxy as _;
use kv_frontend::Limits;
use kv_proto::cache_config::CacheConfig;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::bounds::Bounds;
use super::failure::{Failure, error_chain, terminate};
use super::serve::{listen, load_access};
use crate::exit::ExitStatus;
use crate::proxy::Proxy;
use crate::telemetry::Metrics;
use crate::transport::{Dialer, TlsFiles};

/// A running proxy.
pub struct CacheServer {
    proxy: Arc<Proxy>,
    access: Arc<Access>,
    frontend_shutdown: CancellationToken,
    frontends: JoinSet<()>,
    /// The proxy's own work and the probes. They outlast the front ends.
    _background: JoinSet<()>,
    drain: Duration,
    is_stopping: Arc<AtomicBool>,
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
        let dynamo = dynamo_listener.local_addr();
        let dynamo = dynamo.map_err(|e| Failure::new(ExitStatus::for_listen_error(&e), e))?;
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
        let is_stopping: Arc<AtomicBool> = Arc::default();
        let dynamo_config = kv_dynamo::Config {
            access: access.clone(),
            cors_origins,
            deadline,
            limits: limits.clone(),
            is_stopping: is_stopping.clone(),
            proxy: Some(proxy.clone()),
            ..kv_dynamo::Config::default()
        };
        let kv_config = kv_grpc::Config {
            access: access.clone(),
            deadline,
            limits,
            proxy: Some(proxy.clone()),
            ..kv_grpc::Config::default()
        };
        let (mut frontends, stop) = (JoinSet::new(), CancellationToken::new());
        let (database, counts) = (
            proxy.clone().session(),
            metrics.register(kv_dynamo::Metrics::new),
        );
        frontends.spawn(kv_dynamo::serve(
            dynamo_listener,
            database.clone(),
            dynamo_config,
            counts.into(),
            stop.clone(),
        ));
        let counts = metrics.register(kv_dynamo::Metrics::grpc);
        let serving = kv_grpc::serve(
            kv_listener,
            database,
            kv_config,
            counts.into(),
            stop.clone(),
        );
        frontends.spawn(async move {
            if let Err(error) = serving.await {
                let message = format!("the gRPC server failed: {}", error_chain(&error));
                terminate(&Failure::new(ExitStatus::System, message));
            }
        });
        let mut background = proxy.start();
        background.spawn(access.clone().run().map(drop));
        let pages = pages(proxy.clone(), metrics, is_stopping.clone());
        background.spawn(kv_probes::serve(metrics_listener, pages));
        Ok(CacheServer {
            proxy,
            access,
            frontend_shutdown: stop,
            frontends,
            _background: background,
            drain,
            is_stopping,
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
            self.is_stopping.store(true, Ordering::Relaxed);
            tokio::time::sleep(self.drain).await;
            self.frontend_shutdown.cancel();
            while self.frontends.join_next().await.is_some() {}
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
        .map_err(|e| Failure::new(ExitStatus::Config, error_chain(&e)))
}

fn pages(proxy: Arc<Proxy>, metrics: Metrics, is_stopping: Arc<AtomicBool>) -> kv_probes::Pages {
    let measured = proxy.clone();
    kv_probes::Pages {
        metrics: Box::new(move || {
            measured.update_metrics();
            metrics.text()
        }),
        readiness: Box::new(move || match proxy.not_ready() {
            _ if is_stopping.load(Ordering::Relaxed) => Err("stopping".to_owned()),
            Some(why) => Err(why.to_owned()),
            None => Ok(()),
        }),
    }
}
