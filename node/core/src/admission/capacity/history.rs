//! The internal table that keeps the usage of each minute for 35 days.
//!
//! An item holds one hour of one table or global index. Minutes without usage are left out.
//!
//! | Attribute | Content |
//! | --- | --- |
//! | `k` | The partition key: the keyspace, 8 bytes, big-endian. |
//! | `h` | The sort key: the hours since the Unix epoch, 8 bytes, big-endian. |
//! | `m0` to `m59` | The [`MinuteRecord`] of that minute of the hour. |
//! | `e` | The expiry time in seconds. |

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::Number;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token, tuple};
use kv_model::value::{AttributeValue, Item};
use prost::Message;

use super::ledger::ClosedMinute;
use crate::api::capacity::Direction;
use crate::api::{Action, Consistency, Expression, Page, Write};
pub use crate::meta::records::TRANSACTIONS_ACCOUNT as ACCOUNT;
use crate::meta::wire::CreateTable;
use crate::wire::capacity::UnitUsage;

/// The name of the table. No client request can name it.
pub const TABLE: &str = "\u{1}usage";
/// How long the usage is kept.
pub const RETENTION_DAYS: u64 = 35;

const KEYSPACE: &str = "k";
const HOUR: &str = "h";
const EXPIRES: &str = "e";
const PAGE_BYTES: u64 = 256 << 10;

/// The usage of a table or a global index in one minute.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct MinuteRecord {
    #[prost(message, required, tag = "1")]
    pub read: UnitUsage,
    #[prost(message, required, tag = "2")]
    pub write: UnitUsage,
}

/// Returns the request that creates the table.
pub fn create_table(uuid: String, created_ms: u64) -> CreateTable {
    CreateTable {
        uuid,
        ..CreateTable::expiring_internal(TABLE, [KEYSPACE, HOUR], "B", EXPIRES, created_ms)
    }
}

/// Divides a minute into the records of its keyspaces.
pub fn records(minute: &ClosedMinute) -> BTreeMap<u64, MinuteRecord> {
    let mut records: BTreeMap<u64, MinuteRecord> = BTreeMap::new();
    for (&(keyspace, direction), usage) in &minute.usage {
        let record = records.entry(keyspace).or_default();
        match direction {
            Direction::Read => record.read = *usage,
            Direction::Write => record.write = *usage,
        }
    }
    records
}

fn row(table: u64, keyspace: u64, hour: u64) -> Bytes {
    let hash = partition_key(&[Part::B(&keyspace.to_be_bytes())]);
    let sort = tuple(&[Part::B(&hour.to_be_bytes())]);
    row_key(table, token(&hash), &hash, ITEM_INDEX, &sort).into()
}

fn binary(bytes: &[u8]) -> AttributeValue {
    AttributeValue::B(Bytes::copy_from_slice(bytes))
}

/// Returns the write that stores a record in the table with the id `table`. It can be repeated.
pub fn write(table: u64, keyspace: u64, minute: u64, record: &MinuteRecord) -> Write {
    let hour = minute / 60;
    let expires_s = (hour + 1 + RETENTION_DAYS * 24) * 3600;
    let key = Item::from([
        (KEYSPACE.to_owned(), binary(&keyspace.to_be_bytes())),
        (HOUR.to_owned(), binary(&hour.to_be_bytes())),
    ]);
    let values = Item::from([
        (":m".to_owned(), binary(&record.encode_to_vec())),
        (":e".to_owned(), AttributeValue::N(Number::from(expires_s))),
    ]);
    Write {
        table,
        row: row(table, keyspace, hour),
        key: item::encode(&key),
        action: Some(Action::Update(Expression {
            text: format!("SET m{} = :m, {EXPIRES} = :e", minute % 60),
            values: item::encode(&values),
            ..Expression::default()
        })),
        ..Write::default()
    }
}

/// Returns the first page of a keyspace's items, from the hour that contains `minute`.
pub fn first_page(table: u64, keyspace: u64, minute: u64) -> Page {
    Page {
        table,
        start: row(table, keyspace, minute / 60),
        end: row(table, keyspace, u64::MAX),
        max_bytes: PAGE_BYTES,
        consistency: Consistency::Strong as i32,
        ..Page::default()
    }
}

/// Returns the records of an encoded item, each with its minute since the Unix epoch. Returns
/// `None` if the item is invalid.
pub fn parse(encoded: &[u8]) -> Option<Vec<(u64, MinuteRecord)>> {
    let item = item::decode(encoded).ok()?;
    let Some(AttributeValue::B(hour)) = item.get(HOUR) else {
        return None;
    };
    let first = u64::from_be_bytes(hour[..].try_into().ok()?).checked_mul(60)?;
    let minutes = item.iter().filter_map(|(name, value)| {
        let minute: u64 = name.strip_prefix('m')?.parse().ok()?;
        Some((first.checked_add(minute)?, value))
    });
    minutes
        .map(|(minute, value)| match value {
            AttributeValue::B(bytes) => Some((minute, MinuteRecord::decode(&bytes[..]).ok()?)),
            _ => None,
        })
        .collect()
}
