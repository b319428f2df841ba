//! The other regions of the in-memory database. They hold no items.

use std::sync::Arc;
use std::time::Instant;

use kv_api::global_tables::{
    Conflicts, ForwardedCall, ForwardedResponse, GlobalTables, RegionNames,
};
use kv_api::regions::{Replica, ReplicaChange, ReplicaStatus};
use kv_api::tables::{Table, TableStatus};
use kv_api::{Caller, Error};
use kv_dynamo::DEFAULT_ACCOUNT;
use kv_model::encoding::record::Record;
use kv_model::value::Item;

use crate::Memory;

/// What the database knows about other regions.
#[derive(Debug, Default)]
pub struct Regions {
    pub names: RegionNames,
    /// The calls that were forwarded, each with its region.
    pub forwarded: Vec<(String, ForwardedCall)>,
    /// The response to forwarded calls. Without one, the peers are unreachable.
    pub response: Option<ForwardedResponse>,
    /// The ids of the tables that have had a replica.
    global: Vec<u64>,
}

impl Memory {
    /// Turns the table `name` into a replica that is still being created.
    pub fn start_joining(&self, name: &str) {
        let changed = self.change(DEFAULT_ACCOUNT, name, |table| {
            table.status = TableStatus::Creating;
            table.replica_status = Some(ReplicaStatus::Creating);
            Ok(())
        });
        changed.expect("a table");
    }

    /// Stores the tombstones that deleting `keys` leaves in the global table `name`.
    pub fn store_tombstones(&self, name: &str, keys: impl IntoIterator<Item = Item>) {
        let table = self.tables.lock()[&(DEFAULT_ACCOUNT.to_owned(), name.to_owned())].clone();
        let item = crate::record(1, &[]);
        let mut tombstone = Vec::new();
        Record {
            tombstone: true,
            // One entry, which has a member and a clock.
            vector: &[1; 16],
            ..Record::parse(&item).expect("a record")
        }
        .encode_into(&mut tombstone);
        let mut rows = self.rows.lock();
        for key in keys {
            let row = table
                .schema
                .extract_key(&key)
                .expect("a key")
                .row(table.id.0);
            rows.0.insert(row.into(), tombstone.clone().into());
        }
    }
}

#[async_trait::async_trait]
impl GlobalTables for Memory {
    fn regions(&self) -> RegionNames {
        self.regions.lock().names.clone()
    }

    fn has_been_global(&self, table: &Table) -> bool {
        self.regions.lock().global.contains(&table.id.0)
    }

    /// A new replica stays in the status `Creating`, and a removed one disappears at once.
    async fn change_replicas(
        &self,
        caller: &Caller,
        name: &str,
        change: ReplicaChange,
        _: Instant,
    ) -> Result<Arc<Table>, Error> {
        self.change(&caller.account, name, |table| {
            table.replicas.retain(|old| old.region != change.region());
            if let ReplicaChange::Create(region) = change {
                let status = ReplicaStatus::Creating;
                table.replicas.push(Replica { region, status });
                self.regions.lock().global.push(table.id.0);
            }
            table.replica_status = table.replicas.first().map(|_| ReplicaStatus::Active);
            Ok(())
        })
    }

    async fn forward(
        &self,
        region: &str,
        call: ForwardedCall,
        _: Instant,
    ) -> Result<ForwardedResponse, Error> {
        let mut regions = self.regions.lock();
        regions.forwarded.push((region.to_owned(), call));
        let unreachable = || Error::Unavailable(format!("Region {region} is unreachable"));
        regions.response.clone().ok_or_else(unreachable)
    }

    async fn conflicts(
        &self,
        _: &Caller,
        _: &Table,
        _: u32,
        _: Instant,
    ) -> Result<Conflicts, Error> {
        Ok(Conflicts::default())
    }
}
