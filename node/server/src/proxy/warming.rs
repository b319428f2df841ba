//! Loads entries before clients ask for them. Proxies share only keys, and each reads the values
//! from the cluster, so warming needs no consistency protocol of its own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use kv_api::tables::Table;
use kv_api::{Caller, Error, Get, Page};
use kv_cache::Kind;
use kv_model::encoding::item;
use kv_proto::admin::{GetHotKeysRequest, HotKeys};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{sleep_until, timeout};

use super::Proxy;
use super::pool::unexpected_reply;
use super::reads::{Read, Served};
use crate::proxy_service::wire::ProxyReplyKind;

/// The most keys that a proxy passes to a sibling, and their size in bytes.
const HOT_KEYS_MAX: usize = 10_000;
const HOT_KEY_BYTES_MAX: usize = 2 << 20;
/// Warming reads this many keys at a time, once per interval. That is 1,600 per second.
const BATCH_KEYS: usize = 32;
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// A new proxy is ready after this long, however many keys are left.
const START_TIMEOUT: Duration = Duration::from_secs(25);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_ITEMS: u32 = 256;
const PAGE_BYTES: u64 = 1 << 20;

/// The state of the running or the last warming.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub is_running: bool,
    pub keys: u64,
    pub error: String,
}

#[derive(Debug, Default)]
pub(super) struct Warming(Mutex<Progress>);

impl Warming {
    pub fn progress(&self) -> Progress {
        self.0.lock().clone()
    }

    /// Returns false if a warming is already running.
    fn begin(&self) -> bool {
        let mut progress = self.0.lock();
        let is_idle = !progress.is_running;
        if is_idle {
            *progress = Progress {
                is_running: true,
                ..Progress::default()
            };
        }
        is_idle
    }

    fn end(&self, result: Result<(), Error>) {
        let mut progress = self.0.lock();
        progress.is_running = false;
        match result {
            Ok(()) => tracing::info!(keys = progress.keys, "warmed the cache"),
            Err(error) => {
                tracing::warn!(keys = progress.keys, %error, "warming ended early");
                progress.error = error.to_string();
            }
        }
    }
}

/// Warming is charged to the table, like the misses that it prevents.
fn caller_for(table: &Table) -> Caller {
    Caller {
        principal: "cache-warming".into(),
        account: table.account.clone(),
        ..Caller::default()
    }
}

fn item_read(table: &Table, row: Bytes) -> Read {
    Read::Item(Get {
        table: table.id.0,
        row,
        ..Get::default()
    })
}

impl Proxy {
    /// Returns the recently used keys, by table.
    pub(super) fn hot_keys(&self) -> Vec<HotKeys> {
        let tables = self.catalog.tables();
        let mut lists: Vec<HotKeys> = Vec::new();
        let mut positions = HashMap::new();
        for followed in &tables {
            positions.extend(followed.keyspaces.iter().map(|id| (*id, lists.len())));
            lists.push(HotKeys {
                account: followed.table.account.clone(),
                table: followed.table.name.clone(),
                ..HotKeys::default()
            });
        }
        let mut bytes = 0;
        for key in self.cache.hot_keys(HOT_KEYS_MAX) {
            let fits = bytes + key.bytes.len() <= HOT_KEY_BYTES_MAX;
            let Some(&position) = positions.get(&key.keyspace()).filter(|_| fits) else {
                continue;
            };
            bytes += key.bytes.len();
            let list = &mut lists[position];
            match key.kind {
                Kind::Item => list.rows.push(key.bytes),
                Kind::Query => list
                    .pages
                    .extend(key.to_page().map(|p| p.encode_to_vec().into())),
                // A scan costs much, and the next write to its table invalidates it.
                Kind::Scan => {}
            }
        }
        lists.retain(|list| !list.rows.is_empty() || !list.pages.is_empty());
        lists
    }

    /// Loads the hot keys of the siblings, for a limited time.
    pub(super) async fn warm_at_start(self: &Arc<Self>) {
        if self.warming.begin() {
            let warmed = timeout(START_TIMEOUT, self.warm_from_siblings()).await;
            let timed_out = |_| Err(Error::Unavailable("the time for warming is over".into()));
            self.warming.end(warmed.unwrap_or_else(timed_out));
        }
    }

    /// Starts to load up to `limit` items of a table, or else the hot keys of the siblings.
    ///
    /// # Errors
    /// A message for the administrator.
    pub(super) fn begin_warming(
        self: &Arc<Self>,
        table: Option<Arc<Table>>,
        limit: u32,
    ) -> Result<(), String> {
        if !self.warming.begin() {
            return Err("the proxy is already warming; wait until it has finished".into());
        }
        let proxy = self.clone();
        tokio::spawn(async move {
            let result = match table {
                Some(table) => proxy.warm_table(&table, limit).await,
                None => proxy.warm_from_siblings().await,
            };
            proxy.warming.end(result);
        });
        Ok(())
    }

    async fn warm_from_siblings(self: &Arc<Self>) -> Result<(), Error> {
        let request = GetHotKeysRequest {
            cache: self.config.cache.clone(),
            name: self.name.clone(),
        };
        let lists = async {
            self.pool
                .wait_for_node()
                .await
                .control()
                .get_hot_keys(request)
                .await
        };
        let lists = timeout(READ_TIMEOUT, lists).await;
        let lists = lists.map_err(|_| Error::Unavailable("no node responded in time".into()))?;
        let lists = lists.map_err(|status| Error::Unavailable(status.message().to_owned()))?;
        // One table that is throttled or gone must not keep the others cold.
        let mut result = Ok(());
        for list in lists.into_inner().tables {
            result = result.and(self.warm_keys(list).await);
        }
        result
    }

    async fn warm_keys(self: &Arc<Self>, list: HotKeys) -> Result<(), Error> {
        if self.config.policy_of(&list.table).is_none() {
            return Ok(());
        }
        let deadline = Instant::now() + READ_TIMEOUT;
        let table = self
            .catalog
            .fetch(&list.account, &list.table, deadline)
            .await?;
        // The table may have been created again since the sibling listed its rows.
        let rows = list
            .rows
            .into_iter()
            .filter(|row| row.starts_with(&table.id.0.to_be_bytes()));
        let pages = list
            .pages
            .into_iter()
            .filter_map(|page| Page::decode(page).ok());
        let pages = pages.filter(|page| self.catalog.routes(page.table).is_some());
        let reads = rows
            .map(|row| item_read(&table, row))
            .chain(pages.map(Read::Page));
        let reads: Vec<Read> = reads.collect();
        self.load(&caller_for(&table), &reads).await.map(drop)
    }

    async fn warm_table(self: &Arc<Self>, table: &Table, limit: u32) -> Result<(), Error> {
        let caller = caller_for(table);
        let routes = self.catalog.routes(table.id.0);
        let partitions = routes
            .as_ref()
            .map_or(&[][..], |routes| &routes.keyspace.partitions);
        let (Some(first), Some(last)) = (partitions.first(), partitions.last()) else {
            return Err(Error::TableNotFound(table.name.clone()));
        };
        let mut page = Page {
            table: table.id.0,
            start: first.start.clone(),
            end: last.end.clone(),
            max_bytes: PAGE_BYTES,
            ..Page::default()
        };
        let mut left = limit;
        while left > 0 {
            page.limit = left.min(PAGE_ITEMS);
            let (read, deadline) = (Read::Page(page.clone()), Instant::now() + READ_TIMEOUT);
            let reply = self.read_from_node(&caller, read, false, deadline).await?;
            let ProxyReplyKind::Page(response) = reply else {
                return Err(unexpected_reply());
            };
            let reads = response.items.iter().map(|encoded| {
                let key = table
                    .schema
                    .extract_key(&item::decode(encoded).ok()?)
                    .ok()?;
                Some(item_read(table, key.row(table.id.0).into()))
            });
            let Some(reads) = reads.collect::<Option<Vec<Read>>>() else {
                return Err(Error::Unavailable("a stored item cannot be decoded".into()));
            };
            left = left.saturating_sub(reads.len() as u32);
            let has_room = self.load(&caller, &reads).await?;
            match response.last.filter(|_| has_room) {
                Some(last) => page.start = [&last[..], &[0]].concat().into(),
                None => break,
            }
        }
        Ok(())
    }

    /// Reads through the cache at a limited rate. Returns false if it has stopped because the cache
    /// is nearly full, since further keys would only evict hotter ones.
    async fn load(self: &Arc<Self>, caller: &Caller, reads: &[Read]) -> Result<bool, Error> {
        for batch in reads.chunks(BATCH_KEYS) {
            if self.cache.usage().bytes > self.cache.settings().bytes_max / 10 * 9 {
                return Ok(false);
            }
            let began = Instant::now();
            let served = batch
                .iter()
                .map(|read| self.read(caller, read.clone(), began + READ_TIMEOUT));
            let served = try_join_all(served).await?;
            let loaded = served
                .iter()
                .filter(|s| matches!(s, Served::Miss(_)))
                .count();
            self.warming.0.lock().keys += loaded as u64;
            if !served.iter().all(|served| matches!(served, Served::Hit(_))) {
                sleep_until((began + BATCH_INTERVAL).into()).await;
            }
        }
        Ok(true)
    }
}
