//! Polls the leaders of the cached partitions for changes, and applies them to the cache.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kv_api::Caller;
use kv_cache::feed::{FeedCursor, FeedUpdate};
use tokio::time::{MissedTickBehavior, interval};

use super::catalog::Placement;
use super::pool::Link;
use super::{Proxy, confirmation_interval, now_us};
use crate::proxy_service::wire::{FeedPoll, ProxyCall, ProxyCallKind, ProxyReplyKind};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may try to reach the leaders of a poll's partitions.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
const CURSORS_PER_POLL: usize = 512;
/// In every so many rounds, the followers are asked to keep recording.
const STANDBY_ROUNDS: usize = 20;
/// A partition is polled for at least this long after its last lookup.
const IDLE_US_MIN: u64 = 10_000_000;

impl Proxy {
    /// Polls forever. A round does not wait for the previous one, but skips its partitions.
    pub(super) async fn poll_changes(self: Arc<Self>) {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for round in 0.. {
            let has_changed = tokio::select! {
                _ = ticks.tick() => false,
                () = self.catalog.changed.notified() => true,
            };
            let routes = self.catalog.cached_routes();
            let placements = routes.iter().flat_map(|r| &r.placements);
            let now_us = now_us();
            let placements: Vec<_> = placements
                .filter(|p| !self.note_if_idle(p, now_us))
                .collect();
            self.poll_leaders(&placements, round);
            if has_changed || round % STANDBY_ROUNDS == 0 {
                self.notify_followers(&placements);
            }
        }
    }

    /// Returns whether no client has read a partition for so long that its entries have expired.
    /// The next lookup bypasses the cache, and makes the partition active again.
    fn note_if_idle(&self, placement: &Placement, now_us: u64) -> bool {
        let settings = self.cache.settings();
        let idle_us = IDLE_US_MIN
            .max(settings.item_ttl_us)
            .max(settings.query_ttl_us);
        let used_us = placement.partition.looked_up_until_us();
        let is_idle = now_us.saturating_sub(used_us.max(placement.known_since_us)) > idle_us;
        if is_idle {
            placement.idle_at_us.store(now_us, Ordering::Relaxed);
        }
        is_idle
    }

    fn poll_leaders(self: &Arc<Self>, placements: &[&Arc<Placement>], round: usize) {
        // A partition without a leader delays its whole poll, so it gets a separate one.
        let mut polls: BTreeMap<(u64, bool), Vec<Arc<Placement>>> = BTreeMap::new();
        for &placement in placements {
            if !placement.is_polling.load(Ordering::Acquire)
                && let Some(node) = self.node_to_poll(placement, round)
            {
                let key = (node, placement.has_failed.load(Ordering::Relaxed));
                polls.entry(key).or_default().push(placement.clone());
            }
        }
        for ((node, _), placements) in polls {
            let Some(link) = self.pool.link(node) else {
                continue;
            };
            for placements in placements.chunks(CURSORS_PER_POLL) {
                for placement in placements {
                    placement.is_polling.store(true, Ordering::Relaxed);
                }
                tokio::spawn(self.clone().poll(link.clone(), placements.to_vec()));
            }
        }
    }

    /// Returns the leader if it is known and up, or else the voters in turn.
    fn node_to_poll(&self, placement: &Placement, round: usize) -> Option<u64> {
        let is_up = |node: &u64| self.pool.link(*node).is_some();
        let leader = placement.leader.load(Ordering::Relaxed);
        let voters = placement.voters.lock();
        if voters.contains(&leader)
            && is_up(&leader)
            && !placement.has_failed.load(Ordering::Relaxed)
        {
            return Some(leader);
        }
        let in_turn = voters.iter().cycle().skip(round % voters.len().max(1));
        in_turn.take(voters.len()).copied().find(is_up)
    }

    async fn poll(self: Arc<Self>, link: Arc<Link>, placements: Vec<Arc<Placement>>) {
        let interval_us = confirmation_interval(&self.config).as_micros() as u64;
        let sent_us = now_us();
        let cursors = placements
            .iter()
            .map(|p| p.partition.cursor(interval_us, sent_us));
        let cursors: Vec<FeedCursor> = cursors.collect();
        let updates = request(&link, cursors.clone(), Vec::new()).await;
        for (placement, cursor) in placements.iter().zip(cursors) {
            let update = updates
                .as_ref()
                .and_then(|updates| updates.get(&cursor.group));
            if let Some(update) = update {
                self.cache.apply(&placement.partition, update, sent_us);
                placement.learn_leader(update.leader);
                self.metrics
                    .invalidations
                    .inc_by(update.changes.len() as u64);
                self.metrics
                    .resets
                    .inc_by((update.is_reset && cursor.index > 0).into());
            }
            let has_failed = updates.is_none() || update.is_some_and(|update| update.index == 0);
            placement.has_failed.store(has_failed, Ordering::Relaxed);
            placement.is_polling.store(false, Ordering::Release);
        }
    }

    /// Has every voter record changes, so that a cursor survives a change of the leader.
    fn notify_followers(&self, placements: &[&Arc<Placement>]) {
        let mut groups: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for placement in placements {
            for node in placement.voters.lock().iter() {
                groups
                    .entry(*node)
                    .or_default()
                    .push(placement.partition.group);
            }
        }
        for (node, standby) in groups {
            if let Some(link) = self.pool.link(node) {
                tokio::spawn(async move { request(&link, Vec::new(), standby).await });
            }
        }
    }
}

/// Sends a poll, and returns its updates by group.
async fn request(
    link: &Link,
    cursors: Vec<FeedCursor>,
    standby: Vec<u64>,
) -> Option<HashMap<u64, FeedUpdate>> {
    let poll = ProxyCallKind::Poll(FeedPoll { cursors, standby });
    let call = ProxyCall::new(&Caller::default(), poll);
    match link
        .query(call, Instant::now() + POLL_TIMEOUT)
        .await
        .ok()?
        .kind?
    {
        ProxyReplyKind::Poll(reply) => Some(
            reply
                .updates
                .into_iter()
                .map(|update| (update.group, update))
                .collect(),
        ),
        _ => None,
    }
}
