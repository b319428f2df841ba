//! Reads through the cache.

use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_api::proxy::{CacheResult, CachedPage};
use kv_api::{Caller, Consistency, Error, Get, Page};
use kv_cache::{Kind, Lookup, Reservation, Value};
use kv_proto::cache_config::WritePolicy;
use tokio::sync::watch;
use tokio::time::{sleep, timeout_at};

use super::catalog::Routes;
use super::pool::unexpected_reply;
use super::{Proxy, now_us};
use crate::proxy_service::wire::{ProxyCall, ProxyCallKind, ProxyReplyKind};

/// The most fills in flight, so that a cold cache cannot overload the cluster.
pub(super) const FILLS_MAX: usize = 256;
/// How long a fill waits for its turn, and then for the partition's leader.
const FILL_TIMEOUT: Duration = Duration::from_secs(2);
/// For this long after the proxy has learned of a partition, reads wait for its first poll, in µs.
const STARTING_US: u64 = 1_000_000;
const STARTING_PAUSE: Duration = Duration::from_millis(2);

type Filled = Option<Result<Value, Error>>;
/// Receives the result of a fill.
pub(super) type SharedFill = watch::Receiver<Filled>;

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

    fn is_eventual(&self) -> bool {
        match self {
            Read::Item(get) => get.consistency() == Consistency::Eventual && !get.transactional,
            Read::Page(page) => page.consistency() == Consistency::Eventual,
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
        // The slow paths are boxed, because the future of every hit would otherwise be larger.
        while let Some(routes) = routes.as_ref().filter(|_| read.is_eventual()) {
            let fill = match self.lookup(routes, caller, &read) {
                Lookup::Hit(value) => return Ok(Served::Hit(value)),
                Lookup::Join(fill) => fill,
                Lookup::Starting if is_starting(routes) && Instant::now() < deadline => {
                    Box::pin(sleep(STARTING_PAUSE)).await;
                    continue;
                }
                Lookup::Fill(..) | Lookup::Starting | Lookup::Bypass => break,
            };
            match Box::pin(wait_for_fill(fill, deadline)).await {
                // Any replica may still serve the read, but its result must not be stored.
                Err(Error::Unavailable(_)) => break,
                filled => return filled.map(Served::Miss),
            }
        }
        let reply = Box::pin(self.read_from_node(caller, read, false, deadline));
        reply.await.map(Served::Bypass)
    }

    /// Looks a read up. If it must fill the cache, this starts the fill and joins it.
    fn lookup(
        self: &Arc<Self>,
        routes: &Routes,
        caller: &Caller,
        read: &Read,
    ) -> Lookup<SharedFill> {
        let mut sender = None;
        let share = || sender.insert(watch::Sender::new(None)).subscribe();
        let lookup = match read {
            Read::Item(get) => self
                .cache
                .lookup_item(&routes.keyspace, &get.row, now_us(), share),
            Read::Page(page) => self
                .cache
                .lookup_page(&routes.keyspace, page, now_us(), share),
        };
        match (lookup, sender) {
            (Lookup::Fill(reservation, fill), Some(sender)) => {
                // In its own task, the fill does not depend on the client that has caused it.
                tokio::spawn(
                    self.clone()
                        .fill(caller.clone(), read.clone(), reservation, sender),
                );
                Lookup::Join(fill)
            }
            (lookup, _) => lookup,
        }
    }

    async fn fill(
        self: Arc<Self>,
        caller: Caller,
        read: Read,
        reservation: Reservation,
        sender: watch::Sender<Filled>,
    ) {
        let filled = async {
            let turn = timeout_at((Instant::now() + FILL_TIMEOUT).into(), self.fills.acquire());
            let busy = |_| Error::Throttled("too many reads are missing the cache".into());
            let _turn = turn.await.map_err(busy)?;
            let deadline = Instant::now() + FILL_TIMEOUT;
            match self.read_from_node(&caller, read, true, deadline).await? {
                ProxyReplyKind::Get(got) => Ok(Value::item(got)),
                ProxyReplyKind::Page(page) => Ok(Value::Page(Arc::new(CachedPage::new(page)))),
                _ => Err(unexpected_reply()),
            }
        };
        let filled: Result<Value, Error> = filled.await;
        self.cache
            .complete(reservation, filled.as_ref().ok().cloned());
        sender.send_replace(Some(filled));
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

fn is_starting(routes: &Routes) -> bool {
    let now_us = now_us();
    let mut placements = routes.placements.iter();
    placements.any(|placement| now_us < placement.known_since_us + STARTING_US)
}

async fn wait_for_fill(mut fill: SharedFill, deadline: Instant) -> Result<Value, Error> {
    let filled = async { fill.wait_for(Option::is_some).await.ok()?.clone() };
    let filled = timeout_at(deadline.into(), filled).await.ok().flatten();
    filled.unwrap_or_else(|| Err(Error::Unavailable("the read did not finish in time".into())))
}
