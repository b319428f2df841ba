//! The proxies that send heartbeats to this node. A command waits for its proxy's next heartbeat.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::join_all;
use kv_proto::admin::{
    CacheAction, ControlCacheRequest, HotKeys, ProxyCommand, ProxyCommandResult, ProxyStatus,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// How often a proxy sends a heartbeat to each node.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// A proxy is forgotten after this long without a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(4);
const PROXIES_MAX: usize = 1024;
/// The most siblings whose hot keys a proxy gets.
const SIBLINGS_MAX: usize = 4;

struct Registered {
    status: ProxyStatus,
    seen: Instant,
    commands: Vec<ProxyCommand>,
}

#[derive(Default)]
struct State {
    /// By the names of the cache and of the proxy.
    proxies: BTreeMap<(String, String), Registered>,
    waiting: HashMap<u64, oneshot::Sender<ProxyCommandResult>>,
    last_id: u64,
}

impl State {
    fn forget_silent(&mut self) {
        self.proxies
            .retain(|_, proxy| proxy.seen.elapsed() < SILENCE_MAX);
        self.waiting.retain(|_, waiter| !waiter.is_closed());
    }
}

/// The proxies that this node knows.
#[derive(Default)]
pub struct Registry(Mutex<State>);

impl Registry {
    /// Records a proxy's status, and returns its new commands.
    pub(super) fn on_heartbeat(&self, status: ProxyStatus) -> Vec<ProxyCommand> {
        let mut state = self.0.lock();
        let key = (status.cache.clone(), status.name.clone());
        let before = state.proxies.remove(&key);
        if before.is_none() {
            state.forget_silent();
        }
        if state.proxies.len() < PROXIES_MAX {
            let proxy = Registered {
                status,
                seen: Instant::now(),
                commands: Vec::new(),
            };
            state.proxies.insert(key, proxy);
        }
        before.map(|proxy| proxy.commands).unwrap_or_default()
    }

    pub(super) fn on_result(&self, result: ProxyCommandResult) {
        if let Some(waiter) = self.0.lock().waiting.remove(&result.id) {
            // The command may have timed out.
            let _ = waiter.send(result);
        }
    }

    /// Returns the last status of each proxy, ordered by cache and by name.
    pub fn statuses(&self) -> Vec<ProxyStatus> {
        let mut state = self.0.lock();
        state.forget_silent();
        let proxies = state.proxies.values();
        proxies.map(|proxy| proxy.status.clone()).collect()
    }

    /// Runs an administrator's command on all proxies of a cache, and returns each one's result.
    pub async fn control(&self, request: ControlCacheRequest) -> Vec<ProxyCommandResult> {
        let mut proxies = self.statuses();
        let is_status = request.action() == CacheAction::Status;
        proxies.retain(|p| p.cache == request.cache || is_status && request.cache.is_empty());
        if is_status {
            return proxies
                .into_iter()
                .map(|status| result(status, ""))
                .collect();
        }
        join_all(proxies.into_iter().map(|proxy| self.run(proxy, &request))).await
    }

    /// Collects the hot keys of the siblings of the proxy `name`.
    pub(super) async fn hot_keys(&self, cache: String, name: &str) -> Vec<HotKeys> {
        let mut siblings = self.statuses();
        siblings.retain(|p| p.cache == cache && p.name != name && p.entries > 0);
        siblings.sort_by_key(|proxy| std::cmp::Reverse(proxy.entries));
        siblings.truncate(SIBLINGS_MAX);
        let request = ControlCacheRequest {
            cache,
            action: CacheAction::ListHotKeys.into(),
            ..ControlCacheRequest::default()
        };
        let results = join_all(siblings.into_iter().map(|proxy| self.run(proxy, &request))).await;
        results.into_iter().flat_map(|r| r.hot_keys).collect()
    }

    async fn run(&self, proxy: ProxyStatus, request: &ControlCacheRequest) -> ProxyCommandResult {
        let (waiter, finished) = oneshot::channel();
        {
            let state = &mut *self.0.lock();
            let key = (proxy.cache.clone(), proxy.name.clone());
            if let Some(registered) = state.proxies.get_mut(&key) {
                state.last_id += 1;
                state.waiting.insert(state.last_id, waiter);
                registered.commands.push(ProxyCommand {
                    id: state.last_id,
                    request: Some(request.clone()),
                });
            }
        }
        match timeout(COMMAND_TIMEOUT, finished).await {
            Ok(Ok(result)) => result,
            _ => result(proxy, "the proxy did not respond; check it, and try again"),
        }
    }
}

fn result(status: ProxyStatus, error: &str) -> ProxyCommandResult {
    ProxyCommandResult {
        status: Some(status),
        error: error.to_owned(),
        ..ProxyCommandResult::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(cache: &str, name: &str) -> ProxyStatus {
        ProxyStatus {
            cache: cache.into(),
            name: name.into(),
            ..ProxyStatus::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_reports_each_proxy_of_its_cache() {
        let registry = Registry::default();
        for (cache, name) in [("a", "responds"), ("a", "silent"), ("b", "other")] {
            registry.on_heartbeat(status(cache, name));
        }
        let flush = registry.control(ControlCacheRequest {
            cache: "a".into(),
            action: CacheAction::Flush.into(),
            ..ControlCacheRequest::default()
        });
        let respond = async {
            assert_eq!(registry.on_heartbeat(status("b", "other")), []);
            let commands = registry.on_heartbeat(status("a", "responds"));
            registry.on_result(ProxyCommandResult {
                id: commands[0].id,
                ..ProxyCommandResult::default()
            });
        };
        let (results, ()) = futures::future::join(flush, respond).await;
        let failed: Vec<bool> = results.iter().map(|r| !r.error.is_empty()).collect();
        assert_eq!(failed, [false, true]);
        assert_eq!(registry.statuses(), [], "all have been silent since");
    }
}
