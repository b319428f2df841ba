//! Describes the tables that a proxy uses, with their partitions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_api::{Catalog, Error};
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::meta::records::Table;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::Backend;
use super::wire::{CatalogChanges, CatalogQuery, ChangedTable, KnownTable};

/// Returns what has changed since the proxy's copies. If the metadata leader does not respond, the
/// result is this node's copy, which is not confirmed.
pub(super) async fn changes(
    backend: &Backend,
    query: CatalogQuery,
    deadline: Instant,
) -> Result<CatalogChanges, Error> {
    let router = &backend.router;
    router.await_revision(query.revision_min, deadline).await?;
    let is_confirmed = query.needs_confirmation && router.catch_up(deadline).await.is_ok();
    let until = deadline.min(Instant::now() + Duration::from_millis(query.wait_ms.min(10_000)));
    let next = query.known_revision.saturating_add(1);
    backend.mailboxes.wait_for(next, until).await;
    let view = backend.mailboxes.view();
    let mut changes = CatalogChanges {
        revision: view.revision(),
        is_confirmed,
        ..CatalogChanges::default()
    };
    if changes.revision != query.known_revision {
        changes.tables = changed_tables(&view, &query.tables);
        changes.nodes = addresses(&view);
    }
    Ok(changes)
}

fn addresses(view: &View) -> BTreeMap<u64, String> {
    let nodes = view.state.nodes.keys().map(|id| NodeId(*id));
    let nodes = nodes.filter(|node| !view.is_removed(*node));
    nodes
        .filter_map(|node| Some((node.0, view.address(node, "peer")?.to_owned())))
        .collect()
}

/// Returns the keyspaces that a proxy reads. It relays vector searches, and cannot read an
/// index during its backfill.
fn keyspaces(table: &Table) -> impl Iterator<Item = u64> {
    let indexes = table.indexes.iter().filter(|index| {
        !index.local && index.vector.is_none() && !index.backfilling && !index.allocating
    });
    std::iter::once(table.id).chain(indexes.map(|index| index.id))
}

fn changed_tables(view: &View, known: &[KnownTable]) -> Vec<ChangedTable> {
    let mut tables = Vec::with_capacity(known.len());
    for one in known {
        let record = view.state.table_named(&one.account, &one.name);
        let keyspaces = record.into_iter().flat_map(keyspaces);
        let groups = keyspaces.flat_map(|keyspace| view.state.groups_of(keyspace));
        tables.push(ChangedTable {
            record: record.cloned(),
            groups: groups.cloned().collect(),
            ..ChangedTable::default()
        });
    }
    for (position, table) in (0..).zip(&mut tables) {
        table.digest = Bytes::copy_from_slice(&Sha256::digest(table.encode_to_vec())[..16]);
        table.position = position;
    }
    tables.retain(|table| table.digest != known[table.position as usize].digest);
    tables
}
