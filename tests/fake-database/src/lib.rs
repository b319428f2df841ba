//! An in-memory, single-node database that uses the same pure code as the real one. Each table has
//! two partitions, split at the middle of the ring, so that pages end at a boundary.

mod global_tables;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use kv_api::change_log::ChangeRecord;
use kv_api::change_log::key_at;
use kv_api::global_tables::GlobalTables;
use kv_api::ids::{GroupId, TableId};
use kv_api::tables::{
    Billing, Index, IndexChange, NewIndex, NewTable, PolicyMismatch, Stream, Table, TableChange,
    TableSettings, TableStatus, TtlSettings,
};
use kv_api::time::HlcTimestamp;
use kv_api::{
    Action, Caller, ChangeLogState, Error, Get, GetResponse, Page, PageResponse, Rows as RawRows,
    RowsResponse, Write, WriteResponse,
};
use kv_api::{Catalog, Database};
use kv_api::{TransactError, TransactResult};
use kv_core::partition::evaluate::{Parsed, evaluate};
use kv_core::read;
use kv_core::store::{self, ColumnFamily, KeyRange, Reader, Visitor};
use kv_dynamo::DEFAULT_ACCOUNT;
use kv_model::encoding::key::RowKey;
use kv_model::encoding::record::Record;
use kv_model::index::{IndexSchema, Place, first_violation};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Barrier;

pub use self::global_tables::Regions;

/// The writes of a committed transaction, and the billed size of each item.
type Done = (Vec<Write>, Vec<u64>);

/// The creation time of all tables, in milliseconds since 1970.
pub const CREATED_MS: u64 = 1_700_000_000_500;

#[derive(Debug, Default)]
pub struct Memory {
    rows: Mutex<Rows>,
    tables: Mutex<BTreeMap<(String, String), Arc<Table>>>,
    /// This node's stale copies of tables that were changed elsewhere. Catching up clears them.
    known: Mutex<BTreeMap<(String, String), Arc<Table>>>,
    clock: AtomicU64,
    /// Throttles every second write, and the pages that `concurrent_pages` counts.
    pub throttles: AtomicBool,
    /// The number of pages of vector searches that are being read.
    search_pages: AtomicU64,
    /// The number of such pages that began while another one was being read.
    pub concurrent_pages: AtomicU64,
    /// The metadata group has no leader.
    pub lacks_metadata_leader: AtomicBool,
    /// The metadata leader responds, but its changes do not reach this node.
    pub lags_behind_metadata: AtomicBool,
    /// The reported size of every item collection.
    pub collection_bytes: AtomicU64,
    /// If set, all writes fail with this error.
    pub write_error: Mutex<Option<Error>>,
    /// If set, all write transactions fail with this error.
    pub transaction_error: Mutex<Option<TransactError>>,
    /// The committed transactions, by request token.
    tokens: Mutex<BTreeMap<String, Done>>,
    /// The partitions that have change logs.
    pub logged: Mutex<Logged>,
    /// If set, change log reads wait at this barrier, which tests that they run concurrently.
    pub log_read_barrier: Mutex<Option<Arc<Barrier>>>,
    /// How far the wall clock is advanced, in milliseconds.
    pub ahead_ms: AtomicU64,
    pub regions: Mutex<Regions>,
}

/// The change log state of each partition, by group. `known` lists the (group, range version) pairs
/// in this node's metadata. Catching up replaces them with `newest`.
#[derive(Debug, Default)]
pub struct Logged {
    pub logs: BTreeMap<u64, ChangeLogState>,
    pub known: Vec<(u64, u64)>,
    pub newest: Vec<(u64, u64)>,
}

#[derive(Debug, Default)]
struct Rows(BTreeMap<Bytes, Bytes>);

impl Reader for Rows {
    fn get(&self, _: ColumnFamily, key: &[u8]) -> store::Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> store::Result<()> {
        let end = if range.end.is_empty() {
            Bound::Unbounded
        } else {
            Bound::Excluded(range.end.clone())
        };
        let mut rows = self.0.range((Bound::Included(range.start.clone()), end));
        while let Some((key, value)) = if reverse {
            rows.next_back()
        } else {
            rows.next()
        } {
            if !visit(key, value) {
                break;
            }
        }
        Ok(())
    }
}

/// Returns the first row of a table's second partition.
fn boundary_of(table: u64) -> Bytes {
    [&table.to_be_bytes()[..], &[0x80]].concat().into()
}

impl Memory {
    /// Appends the creation of an item at `wall_ms` to the change log of a partition.
    pub fn log(&self, group: u64, position: &Bytes, wall_ms: u64, item: &[u8]) {
        let attributes = kv_model::encoding::item::decode(item).expect("an item");
        let row_in = |it: &Arc<Table>| Some(it.schema.extract_key(&attributes).ok()?.row(it.id.0));
        let row = self.tables.lock().values().find_map(row_in);
        let change = ChangeRecord {
            row: row.expect("a table for the item").into(),
            timestamp: HlcTimestamp::from_wall(wall_ms).0,
            new: Some(record(1, item)),
            ..Default::default()
        };
        let key = key_at(GroupId(group), position);
        self.rows
            .lock()
            .0
            .insert(key, change.encode_to_vec().into());
    }

    /// Changes the key and the value of the last stored row.
    pub fn damage(&self, change: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>)) {
        let rows = &mut self.rows.lock().0;
        let (key, value) = rows.pop_last().expect("a row");
        let (mut key, mut value) = (key.into(), value.into());
        change(&mut key, &mut value);
        rows.insert(key.into(), value.into());
    }

    /// Lets the other pages of a vector search begin before this one ends, as on a node.
    async fn overlap_search_pages(&self) -> Result<(), Error> {
        let is_concurrent = self.search_pages.fetch_add(1, Ordering::Relaxed) > 0;
        tokio::task::yield_now().await;
        self.search_pages.fetch_sub(1, Ordering::Relaxed);
        self.concurrent_pages
            .fetch_add(is_concurrent.into(), Ordering::Relaxed);
        if is_concurrent && self.throttles.load(Ordering::Relaxed) {
            return Err(Error::Throttled("another page is being read".into()));
        }
        Ok(())
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn index(&self, new: NewIndex, local: u8) -> Index {
        let place = if new.local {
            Place::Local(local)
        } else {
            Place::Global(self.tick())
        };
        Index {
            schema: IndexSchema {
                name: new.name,
                place,
                hash: new.hash,
                range: new.range,
                projection: new.projection,
                vector: new.vector,
            },
            status: TableStatus::Active,
            backfilling: false,
            allocating: false,
            billing: new.billing,
            item_count: 0,
            size_bytes: 0,
        }
    }

    /// Returns the table with this ID.
    fn by_id(&self, id: u64) -> Option<Arc<Table>> {
        let tables = self.tables.lock();
        tables.values().find(|table| table.id.0 == id).cloned()
    }

    /// Simulates a change by another node that has not reached this node yet.
    pub fn change_elsewhere(&self, name: &str, change: impl FnOnce(&mut Table)) {
        let key = (DEFAULT_ACCOUNT.to_owned(), name.to_owned());
        let before = self.tables.lock().get(&key).cloned();
        self.known.lock().insert(key, before.expect("a table"));
        let changed = self.change(DEFAULT_ACCOUNT, name, |table| {
            change(table);
            Ok(())
        });
        changed.expect("a table");
    }

    fn change(
        &self,
        account: &str,
        name: &str,
        change: impl FnOnce(&mut Table) -> Result<(), Error>,
    ) -> Result<Arc<Table>, Error> {
        let mut tables = self.tables.lock();
        let key = (account.to_owned(), name.to_owned());
        let table = tables
            .get_mut(&key)
            .ok_or_else(|| Error::TableNotFound(name.into()))?;
        let mut changed = (**table).clone();
        change(&mut changed)?;
        *table = Arc::new(changed);
        Ok(Arc::clone(table))
    }
}

fn record(version: u64, item: &[u8]) -> Bytes {
    let mut row = Vec::new();
    Record::new(version, item).encode_into(&mut row);
    row.into()
}

fn read_error(error: read::Error) -> Error {
    match error {
        read::Error::Request(error) => error,
        read::Error::Store(error) => Error::Unavailable(error.to_string()),
    }
}

#[async_trait::async_trait]
impl Database for Memory {
    fn catalog(&self) -> &dyn Catalog {
        self
    }

    async fn transact(
        &self,
        caller: &Caller,
        token: Option<String>,
        writes: Vec<Write>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError> {
        if let Some(error) = &*self.transaction_error.lock() {
            return Err(error.clone());
        }
        match token
            .as_ref()
            .and_then(|token| self.tokens.lock().get(token).cloned())
        {
            Some((before, sizes)) if before == writes => {
                return Ok(TransactResult::AlreadyCommitted(sizes));
            }
            Some(_) => return Err(TransactError::Mismatch),
            None => {}
        }
        let failed = |write: &Write| {
            let rows = self.rows.lock();
            let old = rows.0.get(&write.row).cloned();
            let old = old
                .as_ref()
                .map(|row| row.slice_ref(Record::parse(row).expect("a record").payload));
            let parsed = Parsed::of(write)?;
            evaluate(old.as_deref(), write, &parsed).map(drop)
        };
        let errors: Vec<Option<Error>> = writes.iter().map(|write| failed(write).err()).collect();
        if errors.iter().any(Option::is_some) {
            return Err(TransactError::Cancelled(errors));
        }
        let mut written = Vec::new();
        for write in writes.clone() {
            written.push(self.write(caller, write, deadline).await?);
        }
        if let Some(token) = token {
            let sizes = written.iter().map(WriteResponse::billed_size).collect();
            self.tokens.lock().insert(token, (writes, sizes));
        }
        Ok(TransactResult::Written(written))
    }

    async fn transact_read(
        &self,
        caller: &Caller,
        gets: Vec<Get>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError> {
        let mut found = Vec::new();
        for get in gets {
            found.push(self.get(caller, get, deadline).await?);
        }
        Ok(TransactResult::Read(found))
    }

    async fn write(&self, _: &Caller, write: Write, _: Instant) -> Result<WriteResponse, Error> {
        let version = self.tick();
        if self.throttles.load(Ordering::Relaxed) && version.is_multiple_of(2) {
            return Err(Error::Throttled("overloaded".into()));
        }
        if let Some(error) = &*self.write_error.lock() {
            return Err(error.clone());
        }
        let parsed = Parsed::of(&write)?;
        let mut rows = self.rows.lock();
        let old = rows.0.get(&write.row).cloned();
        let old = old
            .as_ref()
            .map(|row| row.slice_ref(Record::parse(row).expect("a record").payload));
        let mutation = evaluate(old.as_deref(), &write, &parsed)?;
        let table = self.by_id(write.table).expect("a table");
        let base = RowKey::parse(&write.row).expect("a row");
        if let Some(new) = &mutation.new {
            let schemas = table.indexes.iter().map(|index| &index.schema);
            if let Some(reason) = first_violation(&table.schema, schemas, new) {
                return Err(Error::Validation(match write.action {
                    Some(Action::Update(_)) => reason.update_message(),
                    _ => reason.to_string(),
                }));
            }
        }
        for index in &table.indexes {
            let entry = |item: Option<&Bytes>| {
                item.and_then(|item| {
                    let entry = index.schema.entry(&table.schema, &base, item);
                    entry.expect("an item")
                })
            };
            if let Some(before) = entry(old.as_ref()) {
                rows.0.remove(&before.row[..]);
            }
            if let Some(after) = entry(mutation.new.as_ref()) {
                rows.0
                    .insert(after.row.into(), record(version, &after.item));
            }
        }
        match &mutation.new {
            Some(item) => {
                rows.0.insert(write.row, record(version, item));
            }
            None => {
                rows.0.remove(&write.row);
            }
        }
        Ok(WriteResponse {
            attributes: mutation.attributes,
            old_size: mutation.old_size,
            new_size: mutation.new_size,
            version,
            indexes: Vec::new(),
            collection_bytes: self.collection_bytes.load(Ordering::Relaxed),
            causality: None,
        })
    }

    async fn get(&self, _: &Caller, get: Get, _: Instant) -> Result<GetResponse, Error> {
        read::get(&*self.rows.lock(), &get).map_err(|error| read_error(error.into()))
    }

    async fn rows(&self, _: &Caller, rows: RawRows, _: Instant) -> Result<RowsResponse, Error> {
        let log_read_barrier = self.log_read_barrier.lock().clone();
        if let Some(log_read_barrier) = log_read_barrier {
            log_read_barrier.wait().await;
        }
        let log = self.logged.lock().logs.get(&rows.group).cloned();
        let log = log.ok_or_else(|| Error::Unavailable("no change log here".into()))?;
        let read =
            read::rows(&*self.rows.lock(), &rows).map_err(|error| read_error(error.into()))?;
        Ok(RowsResponse {
            log: Some(log),
            ..read
        })
    }

    async fn page(&self, _: &Caller, mut page: Page, _: Instant) -> Result<PageResponse, Error> {
        if page.nearest.is_some() {
            self.overlap_search_pages().await?;
        }
        let boundary = boundary_of(page.table);
        let crosses = page.start < boundary && (page.end.is_empty() || boundary < page.end);
        if crosses && page.reverse {
            page.start = boundary.clone();
        } else if crosses {
            page.end = boundary.clone();
        }
        let mut paged = read::page(&*self.rows.lock(), &page).map_err(read_error)?;
        if crosses && paged.last.is_none() {
            paged.last = Some(boundary);
        }
        Ok(paged)
    }
}

#[async_trait::async_trait]
impl Catalog for Memory {
    async fn table(&self, account: &str, name: &str, _: Instant) -> Result<Arc<Table>, Error> {
        let key = (account.to_owned(), name.to_owned());
        let known = self.known.lock().get(&key).cloned();
        known
            .or_else(|| self.tables.lock().get(&key).cloned())
            .ok_or_else(|| Error::TableNotFound(name.into()))
    }

    async fn tables(
        &self,
        account: &str,
        after: Option<&str>,
        limit: usize,
        _: Instant,
    ) -> Result<Vec<String>, Error> {
        let tables = self.tables.lock();
        let names = tables
            .keys()
            .filter(|(owner, _)| owner == account)
            .map(|(_, name)| name);
        let later = names.filter(|name| after.is_none_or(|after| name.as_str() > after));
        Ok(later.take(limit).cloned().collect())
    }

    /// This database deletes streams together with their tables.
    fn deleted_tables(&self, _: &str, _: Option<&str>) -> Vec<Arc<Table>> {
        Vec::new()
    }

    async fn create_table(
        &self,
        _: &Caller,
        new: NewTable,
        _: Instant,
    ) -> Result<Arc<Table>, Error> {
        let mut tables = self.tables.lock();
        let key = (new.account.clone(), new.name.clone());
        if tables.contains_key(&key) {
            return Err(Error::TableInUse(format!(
                "Table already exists: {}",
                new.name
            )));
        }
        let table = Arc::new(Table {
            id: TableId(self.tick()),
            uuid: "00000000-0000-4000-8000-000000000000".into(),
            account: new.account,
            name: new.name,
            schema: new.schema,
            status: TableStatus::Active,
            billing: new.billing,
            deletion_protection: new.deletion_protection,
            created_ms: CREATED_MS,
            billing_changed_ms: None,
            item_count: 0,
            size_bytes: 0,
            indexes: (1u8..)
                .zip(new.indexes)
                .map(|(number, index)| self.index(index, number))
                .collect(),
            streams: new
                .stream
                .map(|view| Stream {
                    id: 1,
                    view,
                    created_ms: CREATED_MS,
                    ended_ms: None,
                })
                .into_iter()
                .collect(),
            ttl: None,
            replicas: Vec::new(),
            replica_status: None,
            settings: {
                let (mut settings, mut change) = (TableSettings::default(), new.settings);
                if let Some(class) = &mut change.class {
                    class.at_ms = CREATED_MS;
                }
                settings.apply(&change).expect("a new table has no policy");
                settings
            },
        });
        tables.insert(key, Arc::clone(&table));
        Ok(table)
    }

    async fn update_table(
        &self,
        caller: &Caller,
        name: &str,
        change: TableChange,
        _: Instant,
    ) -> Result<Arc<Table>, Error> {
        self.change(&caller.account, name, |table| {
            if let Some(settings) = &change.settings {
                let applied = table.settings.apply(settings);
                applied.map_err(|PolicyMismatch { current }| Error::PolicyMismatch { current })?;
            }
            if let Some(billing) = change.billing {
                let was = std::mem::replace(&mut table.billing, billing);
                let changed_ms = &mut table.billing_changed_ms;
                if billing == Billing::PayPerRequest {
                    *changed_ms = Some(1_700_000_001_000);
                } else if was == Billing::PayPerRequest && changed_ms.is_none() {
                    *changed_ms = Some(table.created_ms);
                }
            }
            if let Some(protection) = change.deletion_protection {
                table.deletion_protection = protection;
            }
            match change.index {
                Some(IndexChange::Create(new)) => {
                    let index = self.index(new, 0);
                    table.indexes.push(index);
                }
                Some(IndexChange::Delete(name)) => {
                    table.indexes.retain(|index| index.schema.name != name);
                    table.settings.retain_index_settings(|part| part != name);
                }
                None => {}
            }
            for (name, billing) in change.index_units {
                let mut indexes = table.indexes.iter_mut();
                let named = indexes.find(|index| index.schema.name == name);
                named.expect("an index").billing = billing;
            }
            if let Some((attribute, enabled)) = change.ttl {
                table.ttl = Some(TtlSettings {
                    attribute,
                    enabled,
                    changed_ms: 1_700_000_001_000,
                });
            }
            Ok(())
        })
    }

    async fn delete_table(
        &self,
        caller: &Caller,
        name: &str,
        _: Instant,
    ) -> Result<Arc<Table>, Error> {
        let deleted = self.change(&caller.account, name, |table| {
            table.status = TableStatus::Deleting;
            Ok(())
        })?;
        self.tables
            .lock()
            .remove(&(caller.account.clone(), name.to_owned()));
        Ok(deleted)
    }

    fn global_tables(&self) -> &dyn GlobalTables {
        self
    }

    /// Indexes are written synchronously, so there is nothing to wait for.
    async fn wait_for_indexes(&self, _: u64, _: Instant) {}

    fn partitions(&self, _: u64) -> Vec<(u64, u64)> {
        self.logged.lock().known.clone()
    }

    fn partition_end(&self, row: &[u8]) -> Option<Bytes> {
        let boundary = boundary_of(u64::from_be_bytes(*row.first_chunk()?));
        (row < &boundary[..]).then_some(boundary)
    }

    async fn latest_revision(&self, _: Instant) -> Result<u64, Error> {
        if self.lacks_metadata_leader.load(Ordering::Relaxed) {
            return Err(Error::Unavailable("no metadata leader".into()));
        }
        Ok(0)
    }

    async fn await_revision(&self, _: u64, _: Instant) -> Result<(), Error> {
        if self.lags_behind_metadata.load(Ordering::Relaxed) {
            return Err(Error::Unavailable("this node is behind".into()));
        }
        let mut logged = self.logged.lock();
        logged.known = logged.newest.clone();
        self.known.lock().clear();
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        CREATED_MS + 1_500 + self.ahead_ms.load(Ordering::Relaxed)
    }
}
