//! The interface through which the API front ends use the cluster.

use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

use kv_core::api::{
    Caller, Error, Get, GetResponse, Page, PageResponse, Rows, RowsResponse, Write, WriteResponse,
};
use kv_core::reactor::io::{TransactError, TransactResult};
use kv_core::tables::{NewTable, Table, TableChange};

/// Routes each request to the node that has its data.
///
/// Every call retries inside the cluster until `deadline`, so an error is final for this attempt.
/// Only [`Error::OutcomeUnknown`] leaves open whether a write was applied.
pub trait Database: Send + Sync + 'static {
    /// Looks up a table by account and name. Checks with the metadata leader before it reports that
    /// the table does not exist.
    fn table(
        &self,
        account: &str,
        name: &str,
        deadline: Instant,
    ) -> impl Future<Output = Result<Arc<Table>, Error>> + Send;

    /// Returns up to `limit` of the account's table names that follow `after`, in order.
    fn tables(
        &self,
        account: &str,
        after: Option<&str>,
        limit: usize,
        deadline: Instant,
    ) -> impl Future<Output = Result<Vec<String>, Error>> + Send;

    /// Returns the account's deleted tables whose streams are still readable, from this node's
    /// metadata. `name` filters them by their former name.
    fn deleted_tables(&self, account: &str, name: Option<&str>) -> Vec<Arc<Table>>;

    /// Creates a table and waits a few seconds at most for it to become usable. Returns the table
    /// as it was first recorded, with the status `Creating`.
    fn create_table(
        &self,
        caller: &Caller,
        table: NewTable,
        deadline: Instant,
    ) -> impl Future<Output = Result<Arc<Table>, Error>> + Send;

    /// Applies `change` to a table and returns the updated table.
    fn update_table(
        &self,
        caller: &Caller,
        name: &str,
        change: TableChange,
        deadline: Instant,
    ) -> impl Future<Output = Result<Arc<Table>, Error>> + Send;

    /// Deletes a table and waits a few seconds at most for its name to become free. Returns the
    /// table with the status `Deleting`.
    fn delete_table(
        &self,
        caller: &Caller,
        name: &str,
        deadline: Instant,
    ) -> impl Future<Output = Result<Arc<Table>, Error>> + Send;

    /// Puts, updates or deletes one item.
    fn write(
        &self,
        caller: &Caller,
        write: Write,
        deadline: Instant,
    ) -> impl Future<Output = Result<WriteResponse, Error>> + Send;

    /// Reads one item.
    fn get(
        &self,
        caller: &Caller,
        get: Get,
        deadline: Instant,
    ) -> impl Future<Output = Result<GetResponse, Error>> + Send;

    /// Applies `writes` atomically. A request that repeats `client_token` within ten minutes is not
    /// applied again.
    fn transact(
        &self,
        caller: &Caller,
        client_token: Option<String>,
        writes: Vec<Write>,
        deadline: Instant,
    ) -> impl Future<Output = Result<TransactResult, TransactError>> + Send;

    /// Reads items as of a single point in time.
    fn transact_read(
        &self,
        caller: &Caller,
        gets: Vec<Get>,
        deadline: Instant,
    ) -> impl Future<Output = Result<TransactResult, TransactError>> + Send;

    /// Reads raw rows from one partition.
    fn rows(
        &self,
        caller: &Caller,
        rows: Rows,
        deadline: Instant,
    ) -> impl Future<Output = Result<RowsResponse, Error>> + Send;

    /// Waits up to one second for a table's global indexes to reflect earlier writes. Call it
    /// before reading an index. It waits only in `kv-node dev`, which matches DynamoDB Local in
    /// this.
    fn wait_for_indexes(&self, table: u64, deadline: Instant) -> impl Future<Output = ()> + Send;

    /// Returns the group id and range version of each partition of a table, from this node's
    /// metadata.
    fn partitions(&self, table: u64) -> Vec<(u64, u64)>;

    /// Asks the metadata leader for a revision that includes every change acknowledged so far.
    fn latest_revision(&self, deadline: Instant)
    -> impl Future<Output = Result<u64, Error>> + Send;

    /// Waits until this node has the metadata of `revision`. Fails with `Unavailable` at the
    /// deadline.
    fn await_revision(
        &self,
        revision: u64,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Waits until this node has every metadata change that was acknowledged before this call.
    fn catch_up(&self, deadline: Instant) -> impl Future<Output = Result<(), Error>> + Send {
        async move {
            let revision = self.latest_revision(deadline).await?;
            self.await_revision(revision, deadline).await
        }
    }

    /// Returns the wall-clock time that most nodes agree on, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Reads one page. A page may end early at a partition boundary, with `last` set and nothing
    /// skipped. Callers continue until the page is full or the range ends.
    fn page(
        &self,
        caller: &Caller,
        page: Page,
        deadline: Instant,
    ) -> impl Future<Output = Result<PageResponse, Error>> + Send;
}
