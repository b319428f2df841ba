//! The service that a node offers to the proxies of the cache tier on its peer port
//! (`common/proto/proto/cache.proto`). Only a proxy certificate of this cluster may call it.
//!
//! - [`wire`], [`results`]: the calls and their replies.
//! - `calls`: runs the requests of a proxy's clients.
//! - `replies`: charges replies to the node's memory until they are sent.
//! - `catalog`: describes tables and their partitions.
//! - `feed`: reports the changes of partitions.
//! - `registry`: the proxies that send heartbeats, and the commands for them.

mod calls;
mod catalog;
mod feed;
mod registry;
mod replies;
pub mod results;
pub mod wire;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kv_frontend::Limits;
use kv_proto::admin::proxy_server::{Proxy, ProxyServer};
use kv_proto::admin::{
    FinishCommandResponse, GetHotKeysRequest, GetHotKeysResponse, HeartbeatResponse,
    ProxyCommandResult, ProxyFrame, ProxyStatus,
};
use kv_proto::identity::Identity;
use prost::Message as _;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

pub use self::feed::expire_rings;
pub use self::registry::{HEARTBEAT_INTERVAL, Registry};
use self::wire::{FRAME_BYTES_MAX, ProxyCall, ProxyCallKind, ProxyReply, ProxyReplyKind};
use crate::router::{DEADLINE_MAX, Router};
use crate::runtime::mailbox::Mailboxes;
use crate::transport::RemoteEnd;

/// The most requests of proxies' clients that a node runs at a time.
const CALLS_MAX: u32 = 8192;
/// How long a stopping node waits for those requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// What the service needs from the running node.
pub struct Backend {
    pub router: Arc<Router>,
    pub mailboxes: Arc<Mailboxes>,
    /// The memory for requests, which the node's own clients share.
    pub limits: Arc<Limits>,
    pub is_stopping: Arc<AtomicBool>,
    /// When the node began to serve, in monotonic µs.
    pub started_us: u64,
}

/// The node's side of the cache tier.
pub struct ProxyService {
    /// Set before the node serves clients.
    pub backend: OnceLock<Backend>,
    pub registry: Registry,
    calls: Semaphore,
}

impl Default for ProxyService {
    fn default() -> Self {
        ProxyService {
            backend: OnceLock::new(),
            registry: Registry::default(),
            calls: Semaphore::new(CALLS_MAX as usize),
        }
    }
}

impl std::fmt::Debug for ProxyService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProxyService").finish_non_exhaustive()
    }
}

impl ProxyService {
    /// Adds the service to the routes of the peer port.
    pub fn add_to(self: &Arc<Self>, routes: Routes, cluster_id: &str) -> Routes {
        let expected = Identity::proxy(cluster_id);
        let server = ProxyServer::from_arc(self.clone()).max_decoding_message_size(FRAME_BYTES_MAX);
        let authorize = move |request| authorize(&expected, request);
        routes.add_service(InterceptedService::new(replies::Holding(server), authorize))
    }

    /// Gives the proxies time to learn that the node is stopping, and finishes their requests.
    /// Later calls are rejected in a way that lets a proxy send them elsewhere.
    pub async fn drain(&self) {
        if !self.registry.statuses().is_empty() {
            sleep(3 * HEARTBEAT_INTERVAL).await;
        }
        let _idle = timeout(DRAIN_TIMEOUT, self.calls.acquire_many(CALLS_MAX)).await;
        self.calls.close();
    }

    fn backend(&self) -> Result<&Backend, Status> {
        let backend = self.backend.get();
        backend
            .filter(|backend| backend.mailboxes.view.load().state.is_loaded())
            .ok_or_else(|| Status::failed_precondition("the node has not joined its cluster yet"))
    }
}

/// Admits only the proxies of this cluster.
fn authorize(expected: &Identity, request: Request<()>) -> Result<Request<()>, Status> {
    let caller = request.extensions().get::<RemoteEnd>();
    match caller.map(|caller| &caller.identity) {
        Some(Ok(identity)) if **identity == *expected => Ok(request),
        _ => Err(Status::permission_denied(format!(
            "only a certificate for {expected} may call the proxy service"
        ))),
    }
}

#[tonic::async_trait]
impl Proxy for ProxyService {
    async fn call(&self, request: Request<ProxyFrame>) -> Result<Response<ProxyFrame>, Status> {
        let backend = self.backend()?;
        let payload = request.into_inner().payload;
        let bytes = payload.len();
        let call = ProxyCall::decode(payload);
        let mut call = call.map_err(|error| Status::failed_precondition(error.to_string()))?;
        let unknown = || Status::failed_precondition("the node's version lacks this call");
        let kind = call.kind.take().ok_or_else(unknown)?;
        let deadline = Instant::now() + Duration::from_millis(call.timeout_ms).min(DEADLINE_MAX);
        let (row, memory) = (calls::row_of(&kind), backend.limits.reserve());
        let is_read = matches!(
            kind,
            ProxyCallKind::Get(_) | ProxyCallKind::Page(_) | ProxyCallKind::TransactRead(_)
        );
        let result = match kind {
            ProxyCallKind::Catalog(query) => {
                let changes = catalog::changes(backend, query, deadline).await;
                changes.map(ProxyReplyKind::Catalog)
            }
            ProxyCallKind::Poll(poll) => Ok(ProxyReplyKind::Poll(
                feed::poll(backend, poll, deadline).await,
            )),
            kind => {
                let busy = |_| Status::failed_precondition("the node is stopping or busy");
                let _permit = self.calls.try_acquire().map_err(busy)?;
                calls::run(backend, call, kind, bytes, &memory, deadline).await
            }
        };
        let kind = result.unwrap_or_else(|error| ProxyReplyKind::Error(error.into()));
        let view = backend.mailboxes.view.load();
        let route = row.and_then(|row| view.route(&row));
        let leader = route.and_then(|route| route.read_delegate.leader());
        let reply = ProxyReply {
            leader: leader.map_or(0, |node| node.0),
            revision: view.revision(),
            uptime_us: backend.mailboxes.clock.mono_us() - backend.started_us,
            kind: Some(replies::charge(&memory, kind, is_read)),
        };
        let payload = reply.encode_to_vec().into();
        let mut response = Response::new(ProxyFrame { payload });
        response.extensions_mut().insert(memory);
        Ok(response)
    }

    async fn heartbeat(
        &self,
        request: Request<ProxyStatus>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let backend = self.backend()?;
        let health = backend.mailboxes.health.assessment();
        Ok(Response::new(HeartbeatResponse {
            stopping: backend.is_stopping.load(Ordering::Relaxed),
            impaired: health.is_impaired() || health.is_isolated,
            commands: self.registry.on_heartbeat(request.into_inner()),
        }))
    }

    async fn finish_command(
        &self,
        request: Request<ProxyCommandResult>,
    ) -> Result<Response<FinishCommandResponse>, Status> {
        self.registry.on_result(request.into_inner());
        Ok(Response::new(FinishCommandResponse {}))
    }

    async fn get_hot_keys(
        &self,
        request: Request<GetHotKeysRequest>,
    ) -> Result<Response<GetHotKeysResponse>, Status> {
        let GetHotKeysRequest { cache, name } = request.into_inner();
        let tables = self.registry.hot_keys(cache, &name).await;
        Ok(Response::new(GetHotKeysResponse { tables }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_only_proxies_of_this_cluster() {
        let is_admitted = |identity| {
            let mut request = Request::new(());
            request.extensions_mut().insert(RemoteEnd {
                identity: Ok(Arc::new(identity)),
                address: ([127, 0, 0, 1], 1).into(),
            });
            authorize(&Identity::proxy("a"), request).is_ok()
        };
        assert!(is_admitted(Identity::proxy("a")));
        assert!(!is_admitted(Identity::proxy("b")));
        assert!(!is_admitted(Identity::operator("a")));
        assert!(!is_admitted(Identity::node("a", 1)));
    }
}
