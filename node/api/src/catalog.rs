//! The interface through which the API front ends read and change the cluster's metadata.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;

use crate::backups::Backups;
use crate::global_tables::GlobalTables;
use crate::quotas::{Owner, Resource, Usage};
use crate::tables::{NewTable, Table, TableChange};
use crate::{Caller, Error};

/// The tables, partitions and other metadata of a [`Database`](crate::Database). Its operations use
/// no table capacity, and retry inside the cluster until `deadline`.
#[async_trait]
pub trait Catalog: Send + Sync {
    /// Looks up a table by account and name. Checks with the metadata leader before it reports that
    /// the table does not exist.
    async fn table(
        &self,
        account: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error>;

    /// Returns up to `limit` of the account's table names that follow `after`, in order.
    async fn tables(
        &self,
        account: &str,
        after: Option<&str>,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<String>, Error>;

    /// Returns the account's deleted tables whose streams are still readable, from this node's
    /// metadata. `name` filters them by their former name.
    fn deleted_tables(&self, account: &str, name: Option<&str>) -> Vec<Arc<Table>>;

    /// Returns how much of a resource the tables of `owner` use, from this node's metadata. Returns
    /// `None` if the resource has no limit.
    fn usage(&self, _owner: Owner<'_>, _resource: Resource) -> Option<Usage> {
        None
    }

    /// Returns the number of replicas of a table that uses Raft, if the database has replicas.
    fn replication_factor(&self) -> Option<u32> {
        None
    }

    /// Creates a table and waits a few seconds at most for it to become usable. Returns the table
    /// as it was first recorded, with the status `Creating`.
    async fn create_table(
        &self,
        caller: &Caller,
        table: NewTable,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error>;

    /// Applies `change` to a table and returns the updated table.
    async fn update_table(
        &self,
        caller: &Caller,
        name: &str,
        change: TableChange,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error>;

    /// Deletes a table and waits a few seconds at most for its name to become free. Returns the
    /// table with the status `Deleting`.
    async fn delete_table(
        &self,
        caller: &Caller,
        name: &str,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error>;

    /// Returns the operations that involve other regions.
    fn global_tables(&self) -> &dyn GlobalTables;

    /// Returns the interface for backups, or `None` if this database has none.
    fn backups(&self) -> Option<Arc<dyn Backups>> {
        None
    }

    /// Waits up to one second for a table's global indexes to reflect earlier writes. Call it
    /// before reading an index. It waits only in `kv-node dev`, which matches DynamoDB Local in
    /// this.
    async fn wait_for_indexes(&self, table: u64, deadline: Instant);

    /// Returns the group id and range version of each partition of a table, from this node's
    /// metadata.
    fn partitions(&self, table: u64) -> Vec<(u64, u64)>;

    /// Returns the end of the partition that holds `row`, if this node's metadata has it.
    fn partition_end(&self, _row: &[u8]) -> Option<Bytes> {
        None
    }

    /// Asks the metadata leader for a revision that includes every change acknowledged so far.
    async fn latest_revision(&self, deadline: Instant) -> Result<u64, Error>;

    /// Waits until this node has the metadata of `revision`. Fails with `Unavailable` at the
    /// deadline.
    async fn await_revision(&self, revision: u64, deadline: Instant) -> Result<(), Error>;

    /// Waits until this node has every metadata change that was acknowledged before this call.
    async fn catch_up(&self, deadline: Instant) -> Result<(), Error> {
        let revision = self.latest_revision(deadline).await?;
        self.await_revision(revision, deadline).await
    }

    /// Returns the cluster time, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Returns a time that has certainly passed, by which data may be hidden for its age. It is
    /// behind [`Self::now_ms`] while the clocks are in doubt.
    fn trusted_ms(&self) -> u64 {
        self.now_ms()
    }
}
