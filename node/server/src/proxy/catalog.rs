//! The tables that a proxy's clients have used, and the routes to their partitions.
//!
//! A table is fetched at its first use. One long poll then follows the changes to all of them, and
//! has the metadata leader confirm that they are current. Without that confirmation, a hit could
//! outlive the policy that has allowed it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use kv_api::tables::{Table, TableStatus};
use kv_api::{Caller, Error};
use kv_cache::{Freshness, Keyspace, Partition};
use kv_core::meta::records::{GroupRecord, Role};
use kv_proto::cache_config::{CacheConfig, WritePolicy};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::pool::{ConnectionPool, Destination, unexpected_reply};
use super::{confirmation_interval, now_us};
use crate::proxy_service::wire::{
    CatalogChanges, CatalogQuery, ChangedTable, KnownTable, ProxyCall, ProxyCallKind,
    ProxyReplyKind,
};
use crate::router::table_of;

/// How long a node may wait for the metadata leader during a lookup. This outlasts an election.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The same if the node's own copy has the table. A confirmation then only allows earlier hits.
const QUICK_LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);
/// The same for the long poll, beyond its wait for a change.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two long polls, which combines rapid changes.
const FOLLOW_PAUSE: Duration = Duration::from_millis(10);

/// Where a partition is, and the state of its polls.
pub(super) struct Placement {
    pub partition: Arc<Partition>,
    pub voters: Mutex<Vec<u64>>,
    /// The node that presumably leads the partition, or 0.
    pub leader: AtomicU64,
    pub is_polling: AtomicBool,
    /// The last poll has failed, so the next one may also be slow.
    pub has_failed: AtomicBool,
    /// When the proxy learned of the partition.
    pub known_since_us: u64,
    /// When the partition was last found idle and was not polled, or 0.
    pub idle_at_us: AtomicU64,
}

impl Placement {
    /// Records the leader that a node has named, unless that is 0.
    pub fn learn_leader(&self, leader: u64) {
        if leader != 0 && self.leader.load(Ordering::Relaxed) != leader {
            self.leader.store(leader, Ordering::Relaxed);
        }
    }
}

/// The partitions of a table or a global index.
pub(super) struct Routes {
    pub keyspace: Keyspace,
    /// In the order of the keyspace's partitions.
    pub placements: Vec<Arc<Placement>>,
    /// `None` if the keyspace is not cached.
    pub policy: Option<WritePolicy>,
    pub is_leaderless: bool,
}

impl Routes {
    pub fn placement(&self, row: &[u8]) -> Option<&Arc<Placement>> {
        self.placements.get(self.keyspace.position(row)?)
    }
}

/// A table that the proxy follows.
pub(super) struct Followed {
    pub table: Arc<Table>,
    pub keyspaces: Vec<u64>,
    digest: Bytes,
    /// The latest revision at which the table is known to have this digest.
    revision: AtomicU64,
    definition: Arc<Freshness>,
}

#[derive(Clone, Default)]
struct Snapshot {
    /// By account and by name.
    tables: HashMap<String, HashMap<String, Arc<Followed>>>,
    routes: HashMap<u64, Arc<Routes>>,
}

impl Snapshot {
    fn table(&self, account: &str, name: &str) -> Option<&Arc<Followed>> {
        self.tables.get(account)?.get(name)
    }
}

pub(super) struct CatalogCache {
    config: Arc<CacheConfig>,
    pool: Arc<ConnectionPool>,
    snapshot: ArcSwap<Snapshot>,
    /// The highest revision that any node has reported. Its lock orders the updates.
    revision: Mutex<u64>,
    /// Signals new partitions.
    pub changed: Notify,
}

impl CatalogCache {
    pub fn new(config: Arc<CacheConfig>, pool: Arc<ConnectionPool>) -> CatalogCache {
        CatalogCache {
            config,
            pool,
            snapshot: ArcSwap::default(),
            revision: Mutex::new(0),
            changed: Notify::new(),
        }
    }

    /// Locks the revision. After an outage of all nodes, it first forgets the revision and all
    /// tables. Their partitions then start without cursors, which invalidates their entries.
    fn lock_revision(&self) -> MutexGuard<'_, u64> {
        let mut revision = self.revision.lock();
        if self.pool.outages.take() {
            tracing::info!("all nodes may have restarted, so the cache starts afresh");
            self.snapshot.store(Arc::default());
            *revision = 0;
        }
        revision
    }

    pub fn routes(&self, keyspace: u64) -> Option<Arc<Routes>> {
        self.snapshot.load().routes.get(&keyspace).cloned()
    }

    /// Returns the routes of the keyspaces that are cached.
    pub fn cached_routes(&self) -> Vec<Arc<Routes>> {
        let snapshot = self.snapshot.load();
        let routes = snapshot.routes.values();
        routes
            .filter(|routes| routes.policy.is_some())
            .cloned()
            .collect()
    }

    pub fn tables(&self) -> Vec<Arc<Followed>> {
        let snapshot = self.snapshot.load();
        snapshot
            .tables
            .values()
            .flat_map(HashMap::values)
            .cloned()
            .collect()
    }

    /// Returns the age of the oldest confirmation on which a hit depends.
    pub fn staleness_us(&self, now_us: u64) -> u64 {
        let age_us = |routes: &Routes, placement: &Placement| {
            let unconfirmed_us = now_us.saturating_sub(placement.known_since_us);
            let ages = [&placement.partition.freshness, &*routes.keyspace.definition];
            let [partition, table] = ages.map(|f| f.age_us(now_us).unwrap_or(unconfirmed_us));
            // An idle partition serves no hits, and is not expected to be current.
            let polled_us = now_us.saturating_sub(placement.idle_at_us.load(Ordering::Relaxed));
            partition.min(polled_us).max(table)
        };
        let routes = self.cached_routes();
        let ages = routes
            .iter()
            .flat_map(|r| r.placements.iter().map(move |p| age_us(r, p)));
        ages.max().unwrap_or(0)
    }

    /// Returns a table whose state is stable, without asking a node.
    pub fn known_table(&self, account: &str, name: &str) -> Option<Arc<Table>> {
        let snapshot = self.snapshot.load();
        let table = &snapshot.table(account, name)?.table;
        is_usable(table).then(|| table.clone())
    }

    /// Fetches a table, and follows it from then on.
    ///
    /// As on a node, only a missing table or a transitional state waits for an election of the
    /// metadata leader.
    pub async fn fetch(
        &self,
        account: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        let look_up = |timeout| self.look_up(account, name, timeout, deadline);
        match look_up(QUICK_LOOKUP_TIMEOUT).await {
            Ok(table) if is_usable(&table) => Ok(table),
            Err(error @ Error::TableNotFound(_)) => Err(error),
            _ => look_up(LOOKUP_TIMEOUT).await,
        }
    }

    /// Asks a node for a table. After `timeout` without a confirmation, the node's copy counts.
    async fn look_up(
        &self,
        account: &str,
        name: &str,
        timeout: Duration,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        let now = Instant::now();
        let timeout = timeout.min(deadline.saturating_duration_since(now) / 2);
        let table = KnownTable {
            account: account.to_owned(),
            name: name.to_owned(),
            digest: Bytes::new(),
        };
        let query = CatalogQuery {
            tables: vec![table],
            revision_min: *self.lock_revision(),
            needs_confirmation: true,
            ..CatalogQuery::default()
        };
        let is_confirmed = self.ask(query, now + timeout).await?.is_confirmed;
        match self.snapshot.load().table(account, name) {
            Some(followed) => Ok(followed.table.clone()),
            None if is_confirmed => Err(Error::TableNotFound(name.to_owned())),
            None => Err(Error::Unavailable(
                "the metadata leader did not respond in time".into(),
            )),
        }
    }

    /// Brings all tables to at least `revision`, and returns the revision that they then have.
    pub async fn advance(
        &self,
        revision: u64,
        confirm: bool,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let mut query = self.query_all();
        if query.known_revision >= revision && !confirm {
            return Ok(query.known_revision);
        }
        query.revision_min = query.revision_min.max(revision);
        query.needs_confirmation = confirm;
        match self.ask(query, deadline).await? {
            changes if changes.is_confirmed == confirm => Ok(changes.revision),
            _ => Err(Error::Unavailable(
                "the metadata leader did not respond in time".into(),
            )),
        }
    }

    /// Follows the changes of the nodes and of all tables, forever.
    pub async fn follow(&self) {
        let interval = confirmation_interval(&self.config);
        let mut confirmed: Option<Instant> = None;
        let mut nodes_revision = 0;
        loop {
            let (link, sent) = (self.pool.wait_for_node().await, Instant::now());
            let mut query = self.query_all();
            query.known_revision = query.known_revision.min(nodes_revision);
            query.needs_confirmation = confirmed.is_none_or(|at| at.elapsed() >= interval);
            query.wait_ms = interval.as_millis() as u64;
            let (call, sent_us) = (catalog_call(&query), now_us());
            let reply = link.query(call, sent + interval + FOLLOW_TIMEOUT).await;
            if let Ok(Ok(ProxyReplyKind::Catalog(changes))) = reply.map(|reply| reply.into_kind()) {
                self.apply(&query, &changes, sent_us);
                nodes_revision = changes.revision;
                confirmed = changes.is_confirmed.then_some(sent).or(confirmed);
            }
            sleep(FOLLOW_PAUSE).await;
        }
    }

    fn query_all(&self) -> CatalogQuery {
        let revision = self.lock_revision();
        let tables = self.tables();
        let revisions = tables.iter().map(|t| t.revision.load(Ordering::Relaxed));
        let known = |followed: &Arc<Followed>| KnownTable {
            account: followed.table.account.clone(),
            name: followed.table.name.clone(),
            digest: followed.digest.clone(),
        };
        CatalogQuery {
            tables: tables.iter().map(known).collect(),
            known_revision: revisions.min().unwrap_or(*revision),
            revision_min: *revision,
            ..CatalogQuery::default()
        }
    }

    async fn ask(&self, query: CatalogQuery, deadline: Instant) -> Result<CatalogChanges, Error> {
        let sent_us = now_us();
        let reply = self
            .pool
            .call(Destination::ANY, catalog_call(&query), true, deadline)
            .await?;
        let ProxyReplyKind::Catalog(changes) = reply.into_kind()? else {
            return Err(unexpected_reply());
        };
        self.apply(&query, &changes, sent_us);
        Ok(changes)
    }

    /// Applies the reply to a query. Replies may arrive in any order.
    fn apply(&self, query: &CatalogQuery, changes: &CatalogChanges, sent_us: u64) {
        let mut revision = self.lock_revision();
        if changes.revision >= *revision && !changes.nodes.is_empty() {
            self.pool.set_nodes(&changes.nodes);
        }
        *revision = changes.revision.max(*revision);
        let mut snapshot = self.snapshot.load_full();
        for changed in &changes.tables {
            let Some(name) = query.tables.get(changed.position as usize) else {
                continue;
            };
            let is_news = match snapshot.table(&name.account, &name.name) {
                Some(known) => {
                    known.revision.load(Ordering::Relaxed) < changes.revision
                        && known.digest != changed.digest
                }
                None => changed.record.is_some(),
            };
            if is_news {
                self.replace(
                    Arc::make_mut(&mut snapshot),
                    name,
                    changed,
                    changes.revision,
                );
                self.changed.notify_one();
            }
        }
        self.snapshot.store(snapshot.clone());
        // The confirmation must follow the new definitions.
        let changed: HashMap<usize, &Bytes> = changes
            .tables
            .iter()
            .map(|t| (t.position as usize, &t.digest))
            .collect();
        for (position, name) in query.tables.iter().enumerate() {
            let Some(known) = snapshot.table(&name.account, &name.name) else {
                continue;
            };
            if known.digest == **changed.get(&position).unwrap_or(&&name.digest) {
                known
                    .revision
                    .fetch_max(changes.revision, Ordering::Relaxed);
            }
            if changes.is_confirmed && known.revision.load(Ordering::Relaxed) >= changes.revision {
                known.definition.confirm(sent_us);
            }
        }
    }

    fn replace(
        &self,
        snapshot: &mut Snapshot,
        name: &KnownTable,
        changed: &ChangedTable,
        revision: u64,
    ) {
        let account = snapshot.tables.entry(name.account.clone()).or_default();
        let before = account.remove(&name.name);
        let keyspaces_before = before.iter().flat_map(|before| &before.keyspaces);
        let routes_before: Vec<_> = keyspaces_before
            .filter_map(|id| snapshot.routes.remove(id))
            .collect();
        let placements_before = routes_before.iter().flat_map(|routes| &routes.placements);
        let placements_before = placements_before.map(|p| (p.partition.group, p)).collect();
        let Some(record) = &changed.record else {
            return;
        };
        let table = Arc::new(table_of(record));
        let policy = self
            .config
            .policy_of(&table.name)
            .filter(|_| is_cacheable(&table));
        // The new definition is at least as current as the one that it replaces.
        let definition = before
            .map(|before| before.definition.clone())
            .unwrap_or_default();
        let mut groups: Vec<&GroupRecord> = changed.groups.iter().collect();
        groups.sort_by_key(|group| (group.table, &group.start));
        let mut keyspaces = Vec::new();
        for groups in groups.chunk_by(|a, b| a.table == b.table) {
            let placements: Vec<_> = groups
                .iter()
                .map(|g| place(g, &placements_before))
                .collect();
            let keyspace = Keyspace {
                partitions: placements.iter().map(|p| p.partition.clone()).collect(),
                definition: Arc::clone(&definition),
            };
            let routes = Routes {
                keyspace,
                placements,
                policy,
                is_leaderless: groups[0].is_leaderless(),
            };
            keyspaces.push(groups[0].table);
            snapshot.routes.insert(groups[0].table, Arc::new(routes));
        }
        let followed = Followed {
            table,
            keyspaces,
            digest: changed.digest.clone(),
            revision: AtomicU64::new(revision),
            definition,
        };
        account.insert(name.name.clone(), Arc::new(followed));
    }
}

fn catalog_call(query: &CatalogQuery) -> ProxyCall {
    ProxyCall::new(&Caller::default(), ProxyCallKind::Catalog(query.clone()))
}

/// Returns the placement of a partition. It keeps its cursor unless its range has changed.
fn place(group: &GroupRecord, before: &HashMap<u64, &Arc<Placement>>) -> Arc<Placement> {
    let voters = group.members.iter().filter(|m| m.role() == Role::Voter);
    let voters: Vec<u64> = voters.map(|member| member.node).collect();
    let before = before.get(&group.id);
    if let Some(same) = before.filter(|p| p.partition.range_version == group.range_version) {
        *same.voters.lock() = voters;
        return Arc::clone(same);
    }
    let (start, end) = (
        Bytes::copy_from_slice(&group.start),
        Bytes::copy_from_slice(&group.end),
    );
    Arc::new(Placement {
        partition: Arc::new(Partition::new(group.id, group.range_version, start, end)),
        voters: Mutex::new(voters),
        leader: AtomicU64::new(before.map_or(0, |p| p.leader.load(Ordering::Relaxed))),
        is_polling: AtomicBool::new(false),
        has_failed: AtomicBool::new(false),
        known_since_us: now_us(),
        idle_at_us: AtomicU64::new(0),
    })
}

fn is_usable(table: &Table) -> bool {
    matches!(table.status, TableStatus::Active | TableStatus::Updating)
}

/// A leaderless table has no log from which a proxy could learn of all changes.
fn is_cacheable(table: &Table) -> bool {
    is_usable(table) && !table.settings.is_leaderless()
}
