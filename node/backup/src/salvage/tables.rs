//! Finds the definitions of the tables on the volumes.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::leaderless::siblings::SiblingSet;
use kv_core::meta::records::{KeyAttribute, TRANSACTIONS_ACCOUNT, Table, TableState};
use kv_core::meta::state::table_end;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, RowKey};
use kv_model::encoding::record::Record;
use kv_model::value::{AttributeValue, Item};

use super::volume::{Cursor, Volume, latest_metadata};
use crate::partitions::row_of;
use crate::{Bucket, Result, after};

/// The account of the tables whose definitions are lost.
const DEFAULT_ACCOUNT: &str = "000000000000";
/// The keys of such a table must fit this many of its items.
const SAMPLED_ITEMS: usize = 1000;

/// Whether a table is among those with the given names. No name selects all.
pub(super) fn is_selected(table: &Table, names: &[String]) -> bool {
    let is_live = !table.is_closed();
    is_live
        && table.account != TRANSACTIONS_ACCOUNT
        && (names.is_empty() || names.contains(&table.name))
}

/// A record that cannot be decoded.
pub(super) struct Damaged;

/// Returns the item in a stored record, or `None` if it is deleted.
pub(super) fn item_of(record: &Bytes) -> std::result::Result<Option<Bytes>, Damaged> {
    let parsed = Record::parse(record).map_err(|_| Damaged)?;
    Ok(if parsed.siblings {
        SiblingSet::from_record(record)
            .ok_or(Damaged)?
            .item()
            .cloned()
    } else {
        (!parsed.tombstone).then(|| record.slice_ref(parsed.payload))
    })
}

/// Returns the keyspaces that are later than all surviving metadata.
pub(super) fn unknown_keyspaces(volumes: &[Volume]) -> BTreeSet<u64> {
    let next_table = latest_metadata(volumes).map_or(0, |volume| volume.header.next_table);
    let replicas = volumes.iter().flat_map(|volume| &volume.facts.replicas);
    let ids = replicas.filter_map(|it| it.start.first_chunk().map(|id| u64::from_be_bytes(*id)));
    ids.filter(|id| *id >= next_table).collect()
}

/// Derives the definition of a keyspace from its rows, each of which repeats its key in its item.
/// Returns `None` for a keyspace that is empty or holds an index.
pub(super) async fn infer(
    bucket: &dyn Bucket,
    volumes: &[Volume],
    id: u64,
) -> Result<Option<Table>> {
    let (mut candidates, mut sampled) = (None::<Vec<Table>>, 0);
    for volume in volumes {
        let (mut cursor, mut start) = (Cursor::new(bucket, volume), row_of(id, &[]));
        while sampled < SAMPLED_ITEMS
            && let Some((row, record)) = cursor.first_in(&start, &table_end(id)).await?
        {
            start = after(&row);
            let is_item = RowKey::parse(&row).is_ok_and(|key| key.index == ITEM_INDEX);
            // The merge counts the damaged items.
            let item = item_of(&record).ok().and_then(|it| item::decode(&it?).ok());
            if let Some(item) = item.filter(|_| is_item) {
                let fits = |it: &Table| {
                    it.schema()
                        .extract_key(&item)
                        .is_ok_and(|key| key.row(id) == row)
                };
                candidates
                    .get_or_insert_with(|| definitions(id, &row, &item))
                    .retain(fits);
                sampled += 1;
            }
        }
    }
    Ok(candidates.and_then(|all| all.into_iter().next()))
}

/// Returns the definitions whose partition key fits a row, with every possible sort key.
fn definitions(id: u64, row: &[u8], item: &Item) -> Vec<Table> {
    let keys = item.iter().filter_map(|(name, value)| {
        let kind = match value {
            AttributeValue::S(_) => "S",
            AttributeValue::N(_) => "N",
            AttributeValue::B(_) => "B",
            _ => return None,
        };
        let (name, kind) = (name.to_string(), kind.to_owned());
        Some(KeyAttribute { name, kind })
    });
    let table = |hash: KeyAttribute, range| Table {
        id,
        uuid: format!("salvaged-{id}"),
        account: DEFAULT_ACCOUNT.to_owned(),
        name: format!("salvaged-{id}"),
        hash,
        range,
        state: TableState::Active as i32,
        ..Table::default()
    };
    let token = |row: &[u8]| RowKey::parse(row).ok().map(|key| key.token);
    let hashes = keys.clone().filter(|hash| {
        let key = table(hash.clone(), None).schema().extract_key(item).ok();
        key.is_some_and(|key| token(&key.row(id)) == token(row))
    });
    // Several attributes fit only if they are equal, and few of those are worth trying.
    let definitions = hashes.take(4).flat_map(|hash| {
        let ranges = keys
            .clone()
            .filter(|range| range.name != hash.name)
            .map(Some);
        let tables = [None].into_iter().chain(ranges);
        tables
            .map(|range| table(hash.clone(), range))
            .collect::<Vec<_>>()
    });
    definitions.collect()
}
