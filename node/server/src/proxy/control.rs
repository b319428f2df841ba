//! Sends heartbeats to the nodes, and runs the commands that arrive with their responses.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kv_api::proxy::CacheResult;
use kv_proto::admin::{
    CacheAction, ControlCacheRequest, ProxyCommand, ProxyCommandResult, ProxyStatus,
};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::pool::{Health, Link};
use super::{Proxy, now_us};
use crate::proxy_service::HEARTBEAT_INTERVAL;

/// After this long without a response, other nodes are preferred.
const HEARTBEAT_LATE: Duration = Duration::from_millis(800);
/// A node that does not respond for this long gets no more requests.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter than the node's wait for the result.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a proxy that reaches no node logs the reason.
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(30);

impl Proxy {
    fn status(&self) -> ProxyStatus {
        let (usage, certificate) = (self.cache.usage(), self.pool.dialer.fingerprint());
        let warming = self.warming.progress();
        ProxyStatus {
            cache: self.config.cache.clone(),
            name: self.name.clone(),
            ready: self.is_ready.load(Ordering::Relaxed),
            entries: usage.entries as u64,
            bytes: usage.bytes as u64,
            bytes_max: self.config.memory_bytes,
            hits: self.metrics.total(CacheResult::Hit),
            misses: self.metrics.total(CacheResult::Miss),
            bypasses: self.metrics.total(CacheResult::Bypass),
            staleness_ms: self.catalog.staleness_us(now_us()) / 1000,
            dirty_bytes: self.metrics.write_back.dirty_bytes.get().unsigned_abs(),
            warming: warming.is_running,
            warmed_keys: warming.keys,
            warming_error: warming.error,
            ca_fingerprints: certificate.cas,
            certificate_issuer: certificate.issuer,
            certificate_expires_unix_seconds: certificate.expires_unix_seconds,
            access_revision: self.access.current().revision.clone(),
        }
    }

    /// Sends heartbeats forever. Each node has at most one in flight.
    pub(super) async fn send_heartbeats(self: Arc<Self>) {
        let mut next_complaint = Instant::now();
        loop {
            let should_log = Instant::now() >= next_complaint && self.pool.reachable() == 0;
            if should_log {
                next_complaint = Instant::now() + COMPLAINT_INTERVAL;
            }
            let status = self.status();
            for link in self.pool.links() {
                if !link.is_beating.swap(true, Ordering::AcqRel) {
                    tokio::spawn(self.clone().beat(link, status.clone(), should_log));
                }
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    async fn beat(self: Arc<Self>, link: Arc<Link>, status: ProxyStatus, should_log: bool) {
        let mut client = link.control();
        let mut pending = pin!(timeout(HEARTBEAT_TIMEOUT, client.heartbeat(status)));
        let response = match timeout(HEARTBEAT_LATE, &mut pending).await {
            Ok(response) => response,
            Err(_) => {
                if link.health() != Health::Down {
                    link.set_health(Health::Late);
                }
                pending.await
            }
        };
        let timed_out = |_| Err(tonic::Status::deadline_exceeded("no response in time"));
        let (node, address) = (link.node, &link.address);
        match response
            .unwrap_or_else(timed_out)
            .map(|response| response.into_inner())
        {
            Ok(response) => {
                let health = if response.impaired {
                    Health::Impaired
                } else if response.stopping {
                    Health::Stopping
                } else {
                    Health::Up
                };
                if link.set_health(health) && node != 0 {
                    tracing::info!(node, address, state = ?health, "a node responds to the proxy");
                }
                for command in response.commands {
                    tokio::spawn(self.clone().obey(link.clone(), command));
                }
            }
            Err(error) => {
                if link.set_health(Health::Down) || should_log {
                    tracing::warn!(node, address, %error, "the proxy cannot reach a node");
                }
            }
        }
        link.is_beating.store(false, Ordering::Release);
    }

    async fn obey(self: Arc<Self>, link: Arc<Link>, command: ProxyCommand) {
        let mut result = ProxyCommandResult {
            id: command.id,
            ..ProxyCommandResult::default()
        };
        let request = command.request.unwrap_or_default();
        result.error = self
            .run(request, &mut result)
            .await
            .err()
            .unwrap_or_default();
        result.status = Some(self.status());
        // If this fails, the node reports that the proxy did not respond.
        let _ = timeout(COMMAND_TIMEOUT, link.control().finish_command(result)).await;
    }

    /// Runs a command. An error is a message for the administrator.
    async fn run(
        self: &Arc<Self>,
        request: ControlCacheRequest,
        result: &mut ProxyCommandResult,
    ) -> Result<(), String> {
        let mut table = None;
        if !request.table.is_empty() {
            let deadline = Instant::now() + COMMAND_TIMEOUT;
            let found = self
                .catalog
                .fetch(&request.account, &request.table, deadline)
                .await;
            let found = found.map_err(|error| error.to_string())?;
            if self
                .catalog
                .routes(found.id.0)
                .is_none_or(|routes| routes.policy.is_none())
            {
                return Err(format!(
                    "table {} is not cached; it must be active, use Raft, and be listed in spec.tables",
                    request.table
                ));
            }
            table = Some(found);
        }
        match CacheAction::try_from(request.action) {
            Ok(CacheAction::Status) => {}
            Ok(CacheAction::Flush) => {
                let mut tables = self.catalog.tables();
                tables.retain(|t| table.as_ref().is_some_and(|table| table.id == t.table.id));
                let is_selected =
                    |id| table.is_none() || tables.iter().any(|t| t.keyspaces.contains(&id));
                result.flushed_entries = block_in_place(|| self.cache.flush(is_selected)) as u64;
                tracing::info!(
                    entries = result.flushed_entries,
                    table = request.table,
                    "flushed the cache"
                );
            }
            Ok(CacheAction::Warm) => self.begin_warming(table, request.limit)?,
            Ok(CacheAction::ListHotKeys) => result.hot_keys = self.hot_keys(),
            Err(_) => return Err("the proxy's version lacks this command; upgrade it".into()),
        }
        Ok(())
    }
}
