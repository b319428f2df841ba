//! Keeps an access key that is limited to some tables from harming the cluster.
//!
//! The tables that such a key covers may use a percentage of each shared [`Resource`]. A request is
//! rejected once they have reached it, or if it asks for more partitions than are left. The last
//! request may overshoot otherwise, so each node runs one such request per key at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kv_api::leaderless::Replication;
use kv_api::quotas::{Owner, Resource, Usage};
use kv_api::tables::{NewTable, Tag};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout_at;

use super::OperationContext;
use crate::error::Error;

/// The resources of which a new table takes some.
const NEW_TABLE: [Resource; 3] = [
    Resource::Tables,
    Resource::Replicas,
    Resource::DefinitionBytes,
];

/// The lock of each key that has a request in progress.
static TURNS: parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>> =
    parking_lot::Mutex::new(BTreeMap::new());

fn lock_of(user: &str) -> Arc<Mutex<()>> {
    let mut turns = TURNS.lock();
    turns.retain(|_, lock| lock.strong_count() > 0);
    let lock = turns.get(user).and_then(Weak::upgrade).unwrap_or_default();
    turns.insert(user.to_owned(), Arc::downgrade(&lock));
    lock
}

/// Returns the name of a resource, and how a client can free some of it.
fn describe(resource: Resource) -> (&'static str, &'static str) {
    match resource {
        Resource::Tables => ("tables", "Delete unused tables"),
        Resource::Replicas => ("partition replicas", "Delete unused tables or indexes"),
        Resource::DefinitionBytes => (
            "bytes of table definitions",
            "Delete unused tables, tags or policies",
        ),
        Resource::Jobs => (
            "running backups, restores and exports",
            "Retry when one has finished",
        ),
        Resource::BackupBytes => (
            "bytes of records of backups and recovery windows",
            "Delete old backups",
        ),
        Resource::DeletedStreams => (
            "deleted tables with readable streams",
            "Retry when one has expired, 24 hours after its deletion",
        ),
    }
}

impl OperationContext<'_> {
    /// Checks that the key has not used up its part of `resources`. Keep the result until the
    /// change is in the metadata.
    ///
    /// # Errors
    /// [`Error::LimitExceeded`], or a throttling error if the key's other requests take too long.
    pub(super) async fn check_quotas(
        &self,
        resources: &[Resource],
    ) -> Result<Option<OwnedMutexGuard<()>>, Error> {
        self.check_quotas_with(resources, 0).await
    }

    /// Like [`OperationContext::check_quotas`], for a new table.
    pub(super) async fn check_quotas_for(
        &self,
        table: &NewTable,
        more: &[Resource],
    ) -> Result<Option<OwnedMutexGuard<()>>, Error> {
        let indexes = table.indexes.iter().filter(|index| !index.local);
        let partitions = u64::from(table.partitions) + indexes.count() as u64;
        let replicas = partitions * u64::from(self.catalog().replication_factor().unwrap_or(1));
        self.check_quotas_with(&[&NEW_TABLE, more].concat(), replicas)
            .await
    }

    async fn check_quotas_with(
        &self,
        resources: &[Resource],
        new_replicas: u64,
    ) -> Result<Option<OwnedMutexGuard<()>>, Error> {
        let grant = self.permissions.grant();
        let Some(percent) = grant.quota_percent().filter(|_| !resources.is_empty()) else {
            return Ok(None);
        };
        let turn = lock_of(&self.caller.principal).lock_owned();
        let turn = timeout_at(self.deadline.into(), turn).await;
        let turn = turn.map_err(|_| Error::throttled())?;
        self.catch_up().await?;
        let owner = Owner {
            account: &self.caller.account,
            covers: &|table| grant.covers(table),
        };
        for &resource in resources {
            let Some(Usage { used, capacity }) = self.catalog().usage(owner, resource) else {
                continue;
            };
            let quota = (capacity * u64::from(percent)).div_ceil(100);
            if used >= quota || resource == Resource::Replicas && used + new_replicas > quota {
                let (name, advice) = describe(resource);
                return Err(Error::LimitExceeded(format!(
                    "The request exceeds the access key's quota of {quota} {name}, of which its \
                     tables use {used}. {advice}, or ask the cluster's administrator to raise the key's quotaPercent."
                )));
            }
        }
        Ok(Some(turn))
    }

    /// Checks that a limited key does not make a table hold up the maintenance of the cluster.
    /// `before` and `after` are the table's tags. What the administrator has allowed may stay.
    ///
    /// # Errors
    /// [`Error::AccessDenied`].
    pub(super) fn check_maintenance(
        &self,
        table: &str,
        before: &[Tag],
        after: &[Tag],
    ) -> Result<(), Error> {
        if !self.permissions.grant().is_limited() {
            return Ok(());
        }
        let factor = self.catalog().replication_factor();
        // The metadata rejects invalid tags with a better message.
        let obstacles = |tags| match Replication::from_tags(tags) {
            Ok(Some(replication)) => replication.obstacles_to_maintenance(factor),
            Ok(None) | Err(_) => Vec::new(),
        };
        let allowed = obstacles(before);
        match obstacles(after).iter().find(|it| !allowed.contains(it)) {
            None => Ok(()),
            Some(obstacle) => Err(self.denied(
                self.operation.name(),
                Some(table),
                &format!(
                    "is limited to some tables, and {obstacle}. Choose other settings, or ask the \
                     cluster's administrator to apply these."
                ),
            )),
        }
    }
}
