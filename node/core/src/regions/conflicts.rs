//! The table of the versions that have lost a conflict in this region during the last day.
//!
//! The table is best effort: a conflict is always counted, but it is not stored if its write fails
//! or exceeds the rate limit. A conflict that is detected twice has the same key both times.

use bytes::Bytes;
use kv_model::encoding::item;
use kv_model::encoding::key::{
    ITEM_INDEX, Part, RowKey, decode_tuple, partition_key, row_key, token,
};
use kv_model::encoding::record::Record;
use kv_model::value::{AttributeValue, Item};
use prost::Message as _;

use super::wire::Digest;
use super::{RESPONSE_TIMEOUT_US, caller, next_token};
use crate::api::regions::Conflict;
use crate::api::{Action, Consistency, Operation, Page, Write};
use crate::context::Context;
use crate::context::io::Request;
use crate::gateway::Requester;
use crate::meta::MetaState;
use crate::meta::records::{TRANSACTIONS_ACCOUNT, Table, TableState};
pub use crate::meta::regions::CONFLICTS_TABLE as TABLE;
use crate::meta::wire::CreateTable;
use crate::partition::replicated::Findings;
use crate::time::HlcTimestamp;

/// The partition key: the UUID of the table that had the conflict.
const TABLE_KEY: &str = "table";
/// The sort key: the inverted clock of the winner, and a hash of the row and the loser's version.
const SORT_KEY: &str = "id";
const CONFLICT: &str = "conflict";
const EXPIRES: &str = "expires";
const RETENTION_S: u64 = 24 * 3600;
/// The rate at which a reactor stores conflicts, in bytes per second, and its burst in bytes.
const BYTES_PER_SECOND: u64 = 4 << 10;
const BURST_BYTES: u64 = 1 << 20;
/// The size of a page of conflicts, in bytes.
const PAGE_BYTES: u64 = 1 << 20;

/// Returns the request that creates the table.
pub(super) fn create_table(created_ms: u64) -> CreateTable {
    CreateTable::expiring_internal(TABLE, [TABLE_KEY, SORT_KEY], "S", EXPIRES, created_ms)
}

fn active_table(state: &MetaState) -> Option<&Table> {
    let table = state.table_named(TRANSACTIONS_ACCOUNT, TABLE);
    table.filter(|table| table.state() == TableState::Active)
}

/// Returns the query for up to `limit` conflicts of `table`, the newest first. Returns `None` if
/// the cluster has never had a global table.
pub fn page(state: &MetaState, table: &Table, limit: u32) -> Option<Page> {
    let id = active_table(state)?.id;
    let hash = partition_key(&[Part::S(&table.uuid)]);
    let bound = |index| Bytes::from(row_key(id, token(&hash), &hash, index, &[]));
    Some(Page {
        table: id,
        start: bound(ITEM_INDEX),
        end: bound(ITEM_INDEX + 1),
        limit,
        max_bytes: PAGE_BYTES,
        consistency: Consistency::Strong as i32,
        ..Default::default()
    })
}

/// Decodes an item that the query of [`page`] has returned.
pub fn decode(item: &Bytes) -> Option<Conflict> {
    match item::get(item, CONFLICT).ok()?? {
        AttributeValue::B(encoded) => Conflict::decode(&encoded[..]).ok(),
        _ => None,
    }
}

/// Stores the conflicts that one reactor detects.
#[derive(Debug, Default)]
pub(super) struct ConflictLog {
    /// When the bytes stored so far are paid for at the rate limit, in monotonic µs.
    paid_at_us: u64,
}

impl ConflictLog {
    pub fn record(&mut self, cx: &mut Context, table: u64, row: &Bytes, findings: &Findings) {
        let now_us = cx.now.mono_us;
        let cost_us = |bytes: u64| bytes * 1_000_000 / BYTES_PER_SECOND;
        if findings.loser.is_none() || self.paid_at_us > now_us + cost_us(BURST_BYTES) {
            return;
        }
        let Some(write) = write_of(&cx.view.state, table, row, findings, cx.now.wall_ms) else {
            return;
        };
        self.paid_at_us = self.paid_at_us.max(now_us) + cost_us(write.encoded_len() as u64);
        let request = Request {
            token: next_token(&mut cx.outbox),
            caller: caller(),
            operation: Operation::Write(write),
            deadline_us: now_us + RESPONSE_TIMEOUT_US,
        };
        // Nothing waits for the result.
        let _ = cx.start_request(Requester::Regions, request, None);
    }
}

fn write_of(
    state: &MetaState,
    table: u64,
    row: &Bytes,
    findings: &Findings,
    now_ms: u64,
) -> Option<Write> {
    let (conflicts, table) = (active_table(state)?, state.tables.get(&table)?);
    let global = table.live_global()?;
    let region = |id| {
        global
            .find(id)
            .map(|m| m.region.clone())
            .unwrap_or_default()
    };
    let encoded = findings.loser.as_ref()?;
    let loser = Record::parse(encoded).ok()?;
    let conflict = Conflict {
        key: item::encode(&key_of(table, row)?),
        detected_ms: now_ms,
        loser_region: region(loser.version().member),
        loser_written_ms: HlcTimestamp(loser.version().clock).wall_ms(),
        loser_item: (!loser.tombstone).then(|| encoded.slice_ref(loser.payload)),
        winner_region: region(findings.winner_member),
        winner_written_ms: HlcTimestamp(findings.winner_clock).wall_ms(),
    };
    let mut digest = Digest::default();
    digest.add_item(row, loser.version());
    let id = format!("{:016x}{:016x}", !findings.winner_clock, digest.0);
    let expires = (now_ms / 1000 + RETENTION_S).to_string().parse().ok()?;
    let attributes = [
        (TABLE_KEY, AttributeValue::S(table.uuid.clone())),
        (SORT_KEY, AttributeValue::S(id)),
        (CONFLICT, AttributeValue::B(conflict.encode_to_vec().into())),
        (EXPIRES, AttributeValue::N(expires)),
    ];
    let item: Item = attributes.map(|(name, v)| (name.to_owned(), v)).into();
    let key = conflicts.schema().extract_key(&item).ok()?;
    Some(Write {
        table: conflicts.id,
        row: key.row(conflicts.id).into(),
        action: Some(Action::Put(item::encode(&item))),
        skip_size_limit: true,
        ..Default::default()
    })
}

/// Returns the key attributes of a row.
pub(super) fn key_of(table: &Table, row: &[u8]) -> Option<Item> {
    let row = RowKey::parse(row).ok()?;
    let mut values = decode_tuple(row.partition_key).ok()?;
    values.extend(decode_tuple(row.sort_key).ok()?);
    let names = std::iter::once(&table.hash).chain(&table.range);
    Some(names.map(|key| key.name.clone()).zip(values).collect())
}
