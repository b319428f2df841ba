//! The [`Database`] of one request, and the calls that a proxy only passes on.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use kv_api::global_tables::{
    Conflicts, ForwardedCall, ForwardedResponse, GlobalTables, RegionNames,
};
use kv_api::proxy::{CacheReport, CacheResult, RelayedCall, RelayedResponse};
use kv_api::regions::ReplicaChange;
use kv_api::tables::{NewTable, Table, TableChange};
use kv_api::{
    Caller, Catalog, Database, Error, Get, GetResponse, Page, PageResponse, Rows, RowsResponse,
    TransactError, TransactResult, Write, WriteResponse,
};
use kv_cache::Value;
use kv_core::ids::GroupId;

use super::Proxy;
use super::pool::{Destination, unexpected_reply};
use super::reads::{Read, Served};
use crate::proxy_service::wire::{ConflictsQuery, ProxyCall, ProxyCallKind, ProxyReplyKind};
use crate::runtime::clock::Clock;

struct ProxySession {
    proxy: Arc<Proxy>,
    report: CacheReport,
}

#[async_trait::async_trait]
impl kv_api::proxy::Proxy for Proxy {
    fn session(self: Arc<Self>) -> Arc<dyn Database> {
        Arc::new(ProxySession {
            proxy: self,
            report: CacheReport::default(),
        })
    }

    async fn relay(
        &self,
        call: RelayedCall,
        is_read: bool,
        deadline: Instant,
    ) -> Result<RelayedResponse, Error> {
        let call = ProxyCall::new(&Caller::default(), ProxyCallKind::Relay(call));
        let reply = self
            .pool
            .call(Destination::ANY, call, is_read, deadline)
            .await?;
        // The client's next request must find what this one has changed or described. If this
        // fails, the response is still valid, and the catalog follows on its own.
        let _ = self.catalog.advance(reply.revision, false, deadline).await;
        match reply.into_kind()? {
            ProxyReplyKind::Relay(response) => Ok(response),
            _ => Err(unexpected_reply()),
        }
    }
}

impl Proxy {
    /// Sends a call to the leader of the partition that holds `row`, and learns if that has moved.
    pub(super) async fn call_leader(
        &self,
        keyspace: u64,
        row: &[u8],
        call: ProxyCall,
        is_read: bool,
        deadline: Instant,
    ) -> Result<ProxyReplyKind, Error> {
        let routes = self.catalog.routes(keyspace);
        let placement = routes.as_ref().and_then(|routes| routes.placement(row));
        let to = placement.map_or(Destination::ANY, |placement| Destination {
            partition: GroupId(placement.partition.group),
            leader: placement.leader.load(Ordering::Relaxed),
        });
        let reply = self.pool.call(to, call, is_read, deadline).await?;
        if let Some(placement) = placement {
            placement.learn_leader(reply.leader);
        }
        reply.into_kind()
    }
}

impl ProxySession {
    async fn read(&self, caller: &Caller, read: Read, deadline: Instant) -> Result<Served, Error> {
        let kind = read.kind();
        let served = self.proxy.read(caller, read, deadline).await;
        let result = served.as_ref().map_or(CacheResult::Bypass, Served::result);
        self.report.note(result);
        self.proxy.metrics.count(kind, result);
        served
    }
}

/// The error of the methods that only relayed operations use. Those run on a node.
fn relayed<T>() -> Result<T, Error> {
    Err(Error::Validation(
        "a proxy cannot run this operation itself".into(),
    ))
}

#[async_trait::async_trait]
impl Database for ProxySession {
    fn catalog(&self) -> &dyn Catalog {
        self
    }

    fn cache_report(&self) -> Option<&CacheReport> {
        Some(&self.report)
    }

    async fn get(
        &self,
        caller: &Caller,
        get: Get,
        deadline: Instant,
    ) -> Result<GetResponse, Error> {
        match self.read(caller, Read::Item(get), deadline).await? {
            Served::Hit(Value::Item(got))
            | Served::Miss(Value::Item(got))
            | Served::Bypass(ProxyReplyKind::Get(got)) => Ok(got),
            _ => Err(unexpected_reply()),
        }
    }

    async fn page(
        &self,
        caller: &Caller,
        page: Page,
        deadline: Instant,
    ) -> Result<PageResponse, Error> {
        match self.read(caller, Read::Page(page), deadline).await? {
            Served::Hit(Value::Page(page)) | Served::Miss(Value::Page(page)) => {
                let response = page.response.clone();
                self.report.note_page(page);
                Ok(response)
            }
            Served::Bypass(ProxyReplyKind::Page(response)) => Ok(response),
            _ => Err(unexpected_reply()),
        }
    }

    async fn write(
        &self,
        caller: &Caller,
        write: Write,
        deadline: Instant,
    ) -> Result<WriteResponse, Error> {
        self.report.note(CacheResult::Bypass);
        self.proxy.write(caller, write, deadline).await
    }

    async fn transact(
        &self,
        caller: &Caller,
        client_token: Option<String>,
        writes: Vec<Write>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError> {
        self.report.note(CacheResult::Bypass);
        self.proxy
            .transact(caller, client_token, writes, deadline)
            .await
    }

    async fn transact_read(
        &self,
        caller: &Caller,
        gets: Vec<Get>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError> {
        self.report.note(CacheResult::Bypass);
        self.proxy.transact_read(caller, gets, deadline).await
    }

    async fn rows(&self, _: &Caller, _: Rows, _: Instant) -> Result<RowsResponse, Error> {
        relayed()
    }
}

#[async_trait::async_trait]
impl Catalog for ProxySession {
    async fn table(
        &self,
        account: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        match self.proxy.catalog.known_table(account, name) {
            Some(table) => Ok(table),
            // Boxed, because the future of every request would otherwise be larger.
            None => Box::pin(self.proxy.catalog.fetch(account, name, deadline)).await,
        }
    }

    /// Only `kv-node dev` waits for its indexes.
    async fn wait_for_indexes(&self, _: u64, _: Instant) {}

    async fn latest_revision(&self, deadline: Instant) -> Result<u64, Error> {
        self.proxy.catalog.advance(0, true, deadline).await
    }

    async fn await_revision(&self, revision: u64, deadline: Instant) -> Result<(), Error> {
        self.proxy
            .catalog
            .advance(revision, false, deadline)
            .await
            .map(drop)
    }

    fn now_ms(&self) -> u64 {
        Clock.now().wall_ms
    }

    fn global_tables(&self) -> &dyn GlobalTables {
        self
    }

    // Only relayed operations use the remaining methods.

    async fn tables(
        &self,
        _: &str,
        _: Option<&str>,
        _: usize,
        _: Instant,
    ) -> Result<Vec<String>, Error> {
        relayed()
    }

    fn deleted_tables(&self, _: &str, _: Option<&str>) -> Vec<Arc<Table>> {
        Vec::new()
    }

    async fn create_table(&self, _: &Caller, _: NewTable, _: Instant) -> Result<Arc<Table>, Error> {
        relayed()
    }

    async fn update_table(
        &self,
        _: &Caller,
        _: &str,
        _: TableChange,
        _: Instant,
    ) -> Result<Arc<Table>, Error> {
        relayed()
    }

    async fn delete_table(&self, _: &Caller, _: &str, _: Instant) -> Result<Arc<Table>, Error> {
        relayed()
    }

    fn partitions(&self, _: u64) -> Vec<(u64, u64)> {
        Vec::new()
    }
}

#[async_trait::async_trait]
impl GlobalTables for ProxySession {
    async fn conflicts(
        &self,
        caller: &Caller,
        table: &Table,
        limit: u32,
        deadline: Instant,
    ) -> Result<Conflicts, Error> {
        let table = table.id.0;
        let call = ProxyCall::new(
            caller,
            ProxyCallKind::Conflicts(ConflictsQuery { table, limit }),
        );
        match self
            .proxy
            .pool
            .call(Destination::ANY, call, true, deadline)
            .await?
            .into_kind()?
        {
            ProxyReplyKind::Conflicts(list) => Ok(Conflicts {
                latest: list.latest,
                is_truncated: list.is_truncated,
            }),
            _ => Err(unexpected_reply()),
        }
    }

    // Only relayed operations use the remaining methods.

    fn regions(&self) -> RegionNames {
        RegionNames::default()
    }

    fn has_been_global(&self, table: &Table) -> bool {
        table.replica_status.is_some()
    }

    async fn change_replicas(
        &self,
        _: &Caller,
        _: &str,
        _: ReplicaChange,
        _: Instant,
    ) -> Result<Arc<Table>, Error> {
        relayed()
    }

    async fn forward(
        &self,
        _: &str,
        _: ForwardedCall,
        _: Instant,
    ) -> Result<ForwardedResponse, Error> {
        relayed()
    }
}
