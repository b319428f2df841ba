//! Writes and transactions. The proxy invalidates its own entries before it responds, so a client
//! reads its own writes through it.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_api::{
    Action, Caller, Error, Get, GetResponse, ReturnValues, TransactError, TransactResult, Write,
    WriteResponse,
};
use kv_cache::{Keyspace, Reservation, Value};
use kv_proto::cache_config::WritePolicy;
use tokio::time::timeout_at;

use super::catalog::Routes;
use super::pool::unexpected_reply;
use super::write_back::Buffering;
use super::{Proxy, now_us};
use crate::proxy_service::wire::{
    ProxyCall, ProxyCallKind, ProxyGets, ProxyReplyKind, ProxyWrites,
};

/// A write that the cache knows of. It ends on drop, because its client may leave at any time.
struct Writing<'p> {
    proxy: &'p Proxy,
    table: u64,
    reservation: Option<Reservation>,
    written: Option<Value>,
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        // A split may have replaced the routes since the write began.
        let routes = self.proxy.catalog.routes(self.table);
        let deleted = Keyspace::default();
        let keyspace = routes.as_ref().map_or(&deleted, |routes| &routes.keyspace);
        if let Some(reservation) = self.reservation.take() {
            self.proxy
                .cache
                .end_write(keyspace, reservation, self.written.take());
        }
    }
}

/// Returns whether a later put can take the place of a write without its client noticing.
fn is_combinable(write: &Write) -> bool {
    matches!(write.action, Some(Action::Put(_)))
        && write.condition.is_none()
        && write.expected_version == 0
        && write.returns() == ReturnValues::None
        && !write.return_index_capacity
}

impl Proxy {
    fn policy(&self, table: u64) -> Option<WritePolicy> {
        self.catalog.routes(table)?.policy
    }

    fn begin_write(&self, write: &Write) -> Option<Writing<'_>> {
        self.policy(write.table).map(|_| Writing {
            proxy: self,
            table: write.table,
            reservation: Some(self.cache.begin_write(&write.row, now_us())),
            written: None,
        })
    }

    /// Writes an item according to the policy of its table.
    pub(super) async fn write(
        self: &Arc<Self>,
        caller: &Caller,
        mut write: Write,
        deadline: Instant,
    ) -> Result<WriteResponse, Error> {
        if let Some(WritePolicy::WriteBack { delay_ms, is_lossy }) = self.policy(write.table) {
            if is_combinable(&write) {
                let proxy = self.clone();
                let commit = move |caller: Caller, write, deadline| {
                    let proxy = proxy.clone();
                    async move { proxy.write_now(&caller, write, deadline).await }
                };
                let buffering = Buffering { delay_ms, is_lossy };
                match self.write_back.put(caller, write, buffering, commit) {
                    Ok(receipt) => return receipt.wait(deadline).await,
                    Err(not_buffered) => write = not_buffered,
                }
            }
            self.flush_row(write.table, &write.row, deadline).await?;
        }
        self.write_now(caller, write, deadline).await
    }

    async fn write_now(
        &self,
        caller: &Caller,
        write: Write,
        deadline: Instant,
    ) -> Result<WriteResponse, Error> {
        let mut writing = self.begin_write(&write);
        let is_stored = self
            .policy(write.table)
            .is_some_and(|p| p != WritePolicy::WriteAround);
        let item = match &write.action {
            Some(Action::Put(item)) if is_stored => Some(item.clone()),
            _ => None,
        };
        let (table, row) = (write.table, write.row.clone());
        let mut call = ProxyCall::new(caller, ProxyCallKind::Write(write));
        let has_dedup_table = |routes: Arc<Routes>| !routes.is_leaderless;
        let has_key = self.catalog.routes(table).is_some_and(has_dedup_table);
        let unfinished = has_key.then(|| self.pool.keys.begin(deadline));
        call.caller.idempotency_key = unfinished.as_ref().map(|write| write.key);
        let reply = self.call_leader(table, &row, call, false, deadline).await?;
        let ProxyReplyKind::Write(written) = reply else {
            return Err(unexpected_reply());
        };
        if let Some(writing) = writing.as_mut().filter(|_| item.is_some()) {
            writing.written = Some(Value::item(GetResponse {
                item,
                version: written.version,
                causality: None,
            }));
        }
        Ok(written)
    }

    /// Runs a write transaction. It only evicts, because its results lack the final versions.
    pub(super) async fn transact(
        &self,
        caller: &Caller,
        client_token: Option<String>,
        writes: Vec<Write>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError> {
        let rows: Vec<_> = writes.iter().map(|w| (w.table, w.row.clone())).collect();
        self.flush_items(&rows, deadline).await?;
        let _writing: Vec<_> = writes.iter().filter_map(|w| self.begin_write(w)).collect();
        let writes = ProxyWrites {
            client_token,
            writes,
        };
        let call = ProxyCall::new(caller, ProxyCallKind::Transact(writes));
        self.call_coordinator(&rows, call, false, deadline).await
    }

    pub(super) async fn transact_read(
        &self,
        caller: &Caller,
        gets: Vec<Get>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError> {
        let rows: Vec<_> = gets
            .iter()
            .map(|get| (get.table, get.row.clone()))
            .collect();
        self.flush_items(&rows, deadline).await?;
        let call = ProxyCall::new(caller, ProxyCallKind::TransactRead(ProxyGets { gets }));
        self.call_coordinator(&rows, call, true, deadline).await
    }

    /// Sends a transaction to the leader of its first item.
    async fn call_coordinator(
        &self,
        rows: &[(u64, Bytes)],
        call: ProxyCall,
        is_read: bool,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError> {
        let (table, row) = rows.first().cloned().unwrap_or_default();
        match self
            .call_leader(table, &row, call, is_read, deadline)
            .await?
        {
            ProxyReplyKind::Transaction(result) => result.into_result(rows.len()),
            _ => Err(unexpected_reply().into()),
        }
    }

    async fn flush_items(&self, rows: &[(u64, Bytes)], deadline: Instant) -> Result<(), Error> {
        let flushes = rows
            .iter()
            .map(|(table, row)| self.flush_row(*table, row, deadline));
        futures::future::try_join_all(flushes).await.map(drop)
    }

    async fn flush_row(&self, table: u64, row: &[u8], deadline: Instant) -> Result<(), Error> {
        match self.policy(table) {
            Some(WritePolicy::WriteBack { .. }) => {
                self.flush_rows((Bound::Included(row), Bound::Included(row)), deadline)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Commits the buffered writes to some rows, so that another operation can follow them.
    pub(super) async fn flush_rows(
        &self,
        rows: (Bound<&[u8]>, Bound<&[u8]>),
        deadline: Instant,
    ) -> Result<(), Error> {
        let flushed = timeout_at(deadline.into(), self.write_back.flush(rows)).await;
        flushed.map_err(|_| Error::Unavailable("an earlier write has not finished yet".into()))
    }
}
