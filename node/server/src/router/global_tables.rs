//! Changes the replicas of global tables, forwards calls to peers, and reads conflicts.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_api::global_tables::{
    Conflicts, ForwardedCall, ForwardedResponse, GlobalTables, RegionNames,
};
use kv_api::regions::{Conflict, ReplicaChange};
use kv_api::{Catalog, Database};
use kv_core::api::{Caller, Error};
use kv_core::regions::conflicts;
use kv_core::tables::Table;
use kv_model::encoding::item;
use prost::Message as _;

use super::{Router, check_outcome, tables};
use crate::region_transport::{self, Method};
use crate::runtime::mailbox::Event;

/// The size at which a list of conflicts ends, in bytes.
const CONFLICT_BYTES_MAX: u64 = 1 << 20;

impl Router {
    /// Whether a table or a global index is closed to clients after an outage of the region.
    pub(crate) fn is_catching_up(&self, keyspace: u64) -> bool {
        let (view, now_us) = (self.mailboxes.view.load(), self.mailboxes.clock.mono_us());
        let gate = &self.mailboxes.health.region_gate;
        gate.blocks(&view.state, keyspace, now_us)
    }
}

#[async_trait::async_trait]
impl GlobalTables for Router {
    fn regions(&self) -> RegionNames {
        let view = self.mailboxes.view.load();
        let regions = &view.state.regions;
        RegionNames {
            own: regions.name.clone(),
            peers: regions.peers.iter().map(|peer| peer.name.clone()).collect(),
        }
    }

    fn has_been_global(&self, table: &Table) -> bool {
        let view = self.mailboxes.view.load();
        let record = view.state.tables.get(&table.id.0);
        record.is_some_and(|record| record.global.is_some())
    }

    async fn change_replicas(
        &self,
        caller: &Caller,
        name: &str,
        change: ReplicaChange,
        deadline: Instant,
    ) -> Result<Arc<Table>, Error> {
        let before = self.table(&caller.account, name, deadline).await?;
        let event = |reply| Event::ChangeReplicas {
            table: tables::name_of(caller, name),
            change,
            reply,
        };
        let outcome = check_outcome(self.ask_metadata(event, deadline).await?)?;
        self.mailboxes.wait_for(outcome.revision, deadline).await;
        Ok(self.local_table_by_id(before.id.0).unwrap_or(before))
    }

    async fn forward(
        &self,
        region: &str,
        mut call: ForwardedCall,
        deadline: Instant,
    ) -> Result<ForwardedResponse, Error> {
        let limit = deadline.saturating_duration_since(Instant::now());
        let history = self.mailboxes.view.load().state.regions.history_for(region);
        call.history = history.unwrap_or_default().encode_to_vec().into();
        let body = call.encode_to_vec().into();
        let response = match self.mailboxes.region_network.get() {
            Some(network) => network.call(region, Method::Forward, body, limit).await,
            None => Err(region_transport::Error::UnknownRegion),
        };
        let message = |cause: &dyn std::fmt::Display| {
            format!(
                "The request is signed for region {region}, and forwarding it there failed: \
                 {cause}. To manage the replica at this endpoint instead, sign for its region."
            )
        };
        let body = response.map_err(|error| {
            if error.had_no_effect() {
                Error::Unavailable(message(&error))
            } else {
                Error::OutcomeUnknown(message(&error))
            }
        })?;
        ForwardedResponse::decode(body).map_err(|error| Error::OutcomeUnknown(message(&error)))
    }

    async fn conflicts(
        &self,
        caller: &Caller,
        table: &Table,
        limit: u32,
        deadline: Instant,
    ) -> Result<Conflicts, Error> {
        let limit = Conflicts::limit(limit);
        let page = {
            let view = self.mailboxes.view.load();
            let record = view.state.tables.get(&table.id.0);
            // One more shows whether the list is complete.
            record.and_then(|record| conflicts::page(&view.state, record, limit + 1))
        };
        let Some(mut page) = page else {
            return Ok(Conflicts::default());
        };
        page.max_bytes = CONFLICT_BYTES_MAX;
        let page = self.page(caller, page, deadline).await?;
        let items = page.items.iter().take(limit as usize);
        let decode = |stored| decode_conflict(&table.name, stored);
        Ok(Conflicts {
            latest: items.map(decode).collect::<Result<_, _>>()?,
            is_truncated: page.last.is_some() || page.items.len() > limit as usize,
        })
    }
}

/// Decodes a stored conflict, and checks the items in it.
fn decode_conflict(table: &str, stored: &Bytes) -> Result<Conflict, Error> {
    let is_intact = |conflict: &Conflict| {
        let mut items = conflict.loser_item.iter().chain([&conflict.key]);
        items.all(|encoded| item::decode(encoded).is_ok())
    };
    // Unlike the errors that invite a retry, this one reaches the client with its message.
    conflicts::decode(stored).filter(is_intact).ok_or_else(|| {
        Error::Validation(format!(
            "a stored conflict of table {table} cannot be decoded: run `kubectl ringkv verify`, \
             or lower the limit to list only newer conflicts"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undecodable_conflict_fails_the_list() {
        let stored = |key: Bytes| {
            let conflict = Conflict {
                key,
                ..Conflict::default()
            };
            let value = kv_model::AttributeValue::B(conflict.encode_to_vec().into());
            item::encode(&[("conflict".to_owned(), value)].into())
        };
        assert!(decode_conflict("t", &stored(item::encode(&[].into()))).is_ok());
        for damaged in ["?".into(), stored("?".into())] {
            assert!(decode_conflict("t", &damaged).is_err());
        }
    }
}
