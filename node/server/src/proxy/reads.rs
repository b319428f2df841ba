//! Reads through the cache.

use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_api::proxy::{CacheResult, CachedPage};
use kv_api::{Caller, Consistency, Error, Get, Page};
use kv_cache::{Cache, Keyspace, Kind, Lookup, Reservation, Value};
use kv_proto::cache_config::WritePolicy;
use tokio::sync::watch;
use tokio::time::{sleep, timeout_at};

use super::catalog::Routes;
use super::pool::unexpected_reply;
use super::{Proxy, now_us};
use crate::proxy_service::wire::{ProxyCall, ProxyCallKind, ProxyReplyKind};

/// The most fills in flight, so that a cold cache cannot overload the cluster. One table gets at
/// most half of them.
pub(super) const FILLS_MAX: usize = 512;
/// How long a fill waits for its turn, and then for the partition's leader.
const FILL_TIMEOUT: Duration = Duration::from_secs(2);
/// A page with larger expressions is not cached, in bytes. A fill outlasts its client, whose memory
/// reservation then no longer covers them.
const EXPRESSION_BYTES_MAX: usize = 64 << 10;
/// For this long after the proxy has learned of a partition, reads wait for its first poll, in µs.
const STARTING_US: u64 = 1_000_000;
const STARTING_PAUSE: Duration = Duration::from_millis(2);

type Filled = Option<Result<Value, Error>>;
/// Receives the result of a fill.
pub(super) type SharedFill = watch::Receiver<Filled>;

/// A fill that the cache knows of. If it is dropped, the reads that wait for it start over.
struct Fill {
    cache: Arc<Cache<SharedFill>>,
    reservation: Option<Reservation>,
    sender: watch::Sender<Filled>,
}

impl Fill {
    fn finish(mut self, filled: Result<Value, Error>) {
        if let Some(reservation) = self.reservation.take() {
            self.cache
                .complete(reservation, filled.as_ref().ok().cloned());
        }
        self.sender.send_replace(Some(filled));
    }
}

impl Drop for Fill {
    fn drop(&mut self) {
        if let Some(reservation) = self.reservation.take() {
            self.cache.complete(reservation, None);
        }
    }
}

/// A read of one item or one page.
#[derive(Clone, Debug)]
pub(super) enum Read {
    Item(Get),
    Page(Page),
}

/// The result of a read.
pub(super) enum Served {
    Hit(Value),
    Miss(Value),
    /// The node's reply.
    Bypass(ProxyReplyKind),
}

impl Served {
    pub fn result(&self) -> CacheResult {
        match self {
            Served::Hit(_) => CacheResult::Hit,
            Served::Miss(_) => CacheResult::Miss,
            Served::Bypass(_) => CacheResult::Bypass,
        }
    }
}

impl Read {
    pub fn kind(&self) -> Kind {
        match self {
            Read::Item(_) => Kind::Item,
            Read::Page(page) => Kind::of_page(page),
        }
    }

    fn keyspace(&self) -> u64 {
        match self {
            Read::Item(get) => get.table,
            Read::Page(page) => page.table,
        }
    }

    /// Returns bounds that include all rows of the read.
    fn rows(&self) -> (&[u8], &[u8]) {
        match self {
            Read::Item(get) => (&get.row, &get.row),
            Read::Page(page) => (&page.start, &page.end),
        }
    }

    fn is_cacheable(&self) -> bool {
        match self {
            Read::Item(get) => get.consistency() == Consistency::Eventual && !get.transactional,
            Read::Page(page) => {
                page.consistency() == Consistency::Eventual
                    && page.expression_bytes() <= EXPRESSION_BYTES_MAX
            }
        }
    }
}

impl Proxy {
    /// Reads from the cache if it can, and otherwise from the partition's leader.
    pub(super) async fn read(
        self: &Arc<Self>,
        caller: &Caller,
        read: Read,
        deadline: Instant,
    ) -> Result<Served, Error> {
        let routes = self.catalog.routes(read.keyspace());
        let routes = routes.filter(|routes| routes.policy.is_some());
        let (first, last) = read.rows();
        if let Some(WritePolicy::WriteBack { .. }) = routes.as_ref().and_then(|r| r.policy)
            && first <= last
        {
            let rows = (Bound::Included(first), Bound::Included(last));
            Box::pin(self.flush_rows(rows, deadline)).await?;
        }
        let mut turn_deadline = None;
        // The slow paths are boxed, because the future of every hit would otherwise be larger.
        while let Some(routes) = routes.as_ref().filter(|_| read.is_cacheable()) {
            let (shared, fill) = match lookup(&self.cache, &routes.keyspace, &read) {
                (Lookup::Hit(value), _) => return Ok(Served::Hit(value)),
                (Lookup::Join(shared), fill) => (shared, fill),
                (Lookup::Starting, _) if is_starting(routes) && Instant::now() < deadline => {
                    Box::pin(sleep(STARTING_PAUSE)).await;
                    continue;
                }
                (Lookup::Fill(..) | Lookup::Starting | Lookup::Bypass, _) => break,
            };
            let until =
                *turn_deadline.get_or_insert_with(|| deadline.min(Instant::now() + FILL_TIMEOUT));
            if let Some(fill) = fill {
                Box::pin(self.start_fill(fill, caller, &read, until)).await?;
            }
            match Box::pin(wait_for_fill(shared, deadline)).await {
                None => {}
                // Any replica may still serve the read, but its result must not be stored.
                Some(Err(Error::Unavailable(_))) => break,
                Some(filled) => return filled.map(Served::Miss),
            }
        }
        let reply = Box::pin(self.read_from_node(caller, read, false, deadline));
        reply.await.map(Served::Bypass)
    }

    /// Waits for a fill's turn, and starts it. The wait is part of the client's request, so clients
    /// that leave cannot build up a queue. Afterwards, the fill does not depend on its client.
    async fn start_fill(
        self: &Arc<Self>,
        fill: Fill,
        caller: &Caller,
        read: &Read,
        until: Instant,
    ) -> Result<(), Error> {
        let turn = timeout_at(until.into(), self.fills.acquire(read.keyspace(), 1)).await;
        let Ok(turn) = turn else {
            return Err(Error::Throttled(
                "too many reads are missing the cache".into(),
            ));
        };
        let (proxy, caller, read) = (self.clone(), caller.clone(), read.clone());
        tokio::spawn(async move {
            let _turn = turn;
            let deadline = Instant::now() + FILL_TIMEOUT;
            let reply = proxy.read_from_node(&caller, read, true, deadline).await;
            fill.finish(reply.and_then(|reply| match reply {
                ProxyReplyKind::Get(got) => Ok(Value::item(got)),
                ProxyReplyKind::Page(page) => Ok(Value::Page(Arc::new(CachedPage::new(page)))),
                _ => Err(unexpected_reply()),
            }));
        });
        Ok(())
    }

    pub(super) async fn read_from_node(
        &self,
        caller: &Caller,
        read: Read,
        is_fill: bool,
        deadline: Instant,
    ) -> Result<ProxyReplyKind, Error> {
        let (keyspace, row, kind) = match read {
            Read::Item(get) => (get.table, get.row.clone(), ProxyCallKind::Get(get)),
            Read::Page(page) => (page.table, page.start.clone(), ProxyCallKind::Page(page)),
        };
        let call = ProxyCall {
            is_fill,
            ..ProxyCall::new(caller, kind)
        };
        self.call_leader(keyspace, &row, call, true, deadline).await
    }
}

/// Looks a read up. If it must fill the cache, it joins its own fill, which the caller must start.
fn lookup(
    cache: &Arc<Cache<SharedFill>>,
    keyspace: &Keyspace,
    read: &Read,
) -> (Lookup<SharedFill>, Option<Fill>) {
    let mut sender = None;
    let share = || sender.insert(watch::Sender::new(None)).subscribe();
    let lookup = match read {
        Read::Item(get) => cache.lookup_item(keyspace, &get.row, now_us(), share),
        Read::Page(page) => cache.lookup_page(keyspace, page, now_us(), share),
    };
    match (lookup, sender) {
        (Lookup::Fill(reservation, shared), Some(sender)) => {
            let fill = Fill {
                cache: cache.clone(),
                reservation: Some(reservation),
                sender,
            };
            (Lookup::Join(shared), Some(fill))
        }
        (lookup, _) => (lookup, None),
    }
}

fn is_starting(routes: &Routes) -> bool {
    let now_us = now_us();
    let mut placements = routes.placements.iter();
    placements.any(|placement| now_us < placement.known_since_us + STARTING_US)
}

/// Returns the result of a fill, or `None` if the fill was dropped.
async fn wait_for_fill(mut fill: SharedFill, deadline: Instant) -> Filled {
    let filled = async { fill.wait_for(Option::is_some).await.ok()?.clone() };
    let late = |_| {
        Some(Err(Error::Unavailable(
            "the read did not finish in time".into(),
        )))
    };
    timeout_at(deadline.into(), filled)
        .await
        .unwrap_or_else(late)
}

#[cfg(test)]
mod tests {
    use kv_api::GetResponse;
    use kv_cache::feed::FeedUpdate;
    use kv_cache::{Partition, Settings};

    use super::*;

    #[tokio::test]
    async fn another_read_takes_over_the_fill_of_a_client_that_has_left() {
        let cache = Arc::new(Cache::new(Settings {
            bytes_max: 1 << 20,
            item_ttl_us: u64::MAX,
            query_ttl_us: 0,
            staleness_max_us: u64::MAX,
        }));
        let keyspace = Keyspace {
            partitions: vec![Arc::new(Partition::new(1, 1, "a".into(), "z".into()))],
            definition: Arc::default(),
        };
        let update = FeedUpdate {
            index: 1,
            is_current: true,
            ..FeedUpdate::default()
        };
        keyspace.definition.confirm(1);
        cache.apply(&keyspace.partitions[0], &update, 1);
        let read = Read::Item(Get {
            row: "b".into(),
            ..Get::default()
        });
        let look_up = || lookup(&cache, &keyspace, &read);

        let (_, first) = look_up();
        let (Lookup::Join(shared), None) = look_up() else {
            panic!("the second read must wait for the first");
        };
        drop(first);
        let deadline = Instant::now() + Duration::from_secs(10);
        assert!(wait_for_fill(shared, deadline).await.is_none());
        let second = look_up().1.expect("a new fill");
        second.finish(Ok(Value::item(GetResponse::default())));
        assert!(matches!(look_up().0, Lookup::Hit(_)));
    }
}
