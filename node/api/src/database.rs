//! The interface through which the API front ends use the cluster.

use std::time::Instant;

use async_trait::async_trait;

use crate::proxy::CacheReport;
use crate::{
    Caller, Catalog, Error, Get, GetResponse, Page, PageResponse, Rows, RowsResponse,
    TransactError, TransactResult, Write, WriteResponse,
};

/// Reads and writes items, on whichever node has them. All other operations are in the [`Catalog`].
///
/// Every call retries inside the cluster until `deadline`, so an error is final for this attempt.
/// Only [`Error::OutcomeUnknown`] leaves open whether a write was applied.
///
/// The front ends use it as a trait object, so that they are compiled once and in their own crates.
/// Each asynchronous call therefore allocates its future.
#[async_trait]
pub trait Database: Send + Sync + 'static {
    /// Returns the tables and the other metadata.
    fn catalog(&self) -> &dyn Catalog;

    /// Returns how this request was served, if the database is a session of a proxy.
    fn cache_report(&self) -> Option<&CacheReport> {
        None
    }

    /// Puts, updates or deletes one item.
    async fn write(
        &self,
        caller: &Caller,
        write: Write,
        deadline: Instant,
    ) -> Result<WriteResponse, Error>;

    /// Reads one item.
    async fn get(&self, caller: &Caller, get: Get, deadline: Instant)
    -> Result<GetResponse, Error>;

    /// Applies `writes` atomically. A request that repeats `client_token` within ten minutes is not
    /// applied again.
    async fn transact(
        &self,
        caller: &Caller,
        client_token: Option<String>,
        writes: Vec<Write>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError>;

    /// Reads items as of a single point in time.
    async fn transact_read(
        &self,
        caller: &Caller,
        gets: Vec<Get>,
        deadline: Instant,
    ) -> Result<TransactResult, TransactError>;

    /// Reads raw rows from one partition.
    async fn rows(
        &self,
        caller: &Caller,
        rows: Rows,
        deadline: Instant,
    ) -> Result<RowsResponse, Error>;

    /// Reads one page. A page may end early at a partition boundary, with `last` set and nothing
    /// skipped. Callers continue until the page is full or the range ends.
    async fn page(
        &self,
        caller: &Caller,
        page: Page,
        deadline: Instant,
    ) -> Result<PageResponse, Error>;
}
