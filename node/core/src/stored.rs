//! The error for stored data that cannot be decoded, and the decoders that several components use.
//!
//! Invariant: such data is never skipped or replaced with a default, because replicas would then
//! diverge silently. `docs/architecture/corruption.md` lists the result for each kind of record.

use bytes::Buf;
use kv_model::encoding::key::RowKey;
use kv_model::encoding::record::Record;
use prost::Message;

use crate::api::Row;
use crate::api::change_log::{Cause, ChangeRecord, ConsumerKind};
use crate::partition::command::ReplicaState;

pub(crate) type Source = Box<dyn std::error::Error + Send + Sync>;

/// Stored bytes that no build writes at this cluster version.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode {what}: {why}")]
pub struct Undecodable {
    what: &'static str,
    why: Source,
}

impl Undecodable {
    /// `what` names the kind of record, such as "an intent".
    pub(crate) fn new(what: &'static str, why: impl Into<Source>) -> Undecodable {
        let why = why.into();
        Undecodable { what, why }
    }

    pub(crate) fn item(why: impl Into<Source>) -> Undecodable {
        Undecodable::new("an item", why)
    }
}

pub(crate) fn message<M: Message + Default>(
    what: &'static str,
    bytes: impl Buf,
) -> Result<M, Undecodable> {
    M::decode(bytes).map_err(|why| Undecodable::new(what, why))
}

pub(crate) fn row_key(key: &[u8]) -> Result<RowKey<'_>, Undecodable> {
    RowKey::parse(key).map_err(|why| Undecodable::new("a row key", why))
}

pub(crate) fn record(value: &[u8]) -> Result<Record<'_>, Undecodable> {
    Record::parse(value).map_err(|why| Undecodable::new("a row", why))
}

/// Decodes a row of a change log, and checks the key and the records in it.
pub(crate) fn change(row: &Row) -> Result<ChangeRecord, Undecodable> {
    const WHAT: &str = "a change record";
    let change: ChangeRecord = message(WHAT, row.value.clone())?;
    RowKey::parse(&change.row).map_err(|why| Undecodable::new(WHAT, why))?;
    for record in [&change.old, &change.new, &change.tombstone]
        .into_iter()
        .flatten()
    {
        Record::parse(record).map_err(|why| Undecodable::new(WHAT, why))?;
    }
    Cause::try_from(change.cause).map_err(|why| Undecodable::new(WHAT, why))?;
    Ok(change)
}

/// Decodes a replica's state. The result shares no memory with `value`.
pub(crate) fn replica_state(value: &[u8]) -> Result<ReplicaState, Undecodable> {
    const WHAT: &str = "a replica's state";
    let state: ReplicaState = message(WHAT, value)?;
    // The getter would read an unknown kind as an index.
    for consumer in &state.consumers {
        ConsumerKind::try_from(consumer.kind).map_err(|why| Undecodable::new(WHAT, why))?;
    }
    Ok(state)
}

/// Valid and invalid records for the tests of their readers.
#[cfg(test)]
pub(crate) mod fixtures {
    use bytes::Bytes;
    use kv_model::encoding::item;
    use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
    use kv_model::value::Item;

    use super::*;
    use crate::ids::GroupId;
    use crate::partition::command::change_key;
    use crate::partition::encode_record;
    use crate::time::HlcTimestamp;

    /// Neither a protobuf message, nor a record, nor an item, nor a row key.
    pub const GARBAGE: Bytes = Bytes::from_static(b"\xff");

    /// A valid row of table 1.
    pub fn item_row() -> Row {
        let partition = partition_key(&[Part::S("k")]);
        Row {
            key: row_key(1, token(&partition), &partition, ITEM_INDEX, &[]).into(),
            value: encode_record(HlcTimestamp(5), &item::encode(&Item::new())),
        }
    }

    /// Rows whose key or record cannot be decoded.
    pub fn bad_rows() -> [Row; 2] {
        let (mut bad_key, mut bad_record) = (item_row(), item_row());
        (bad_key.key, bad_record.value) = (GARBAGE, GARBAGE);
        [bad_key, bad_record]
    }

    /// A row whose record is valid, but whose item is not.
    pub fn bad_item_row() -> Row {
        Row {
            value: encode_record(HlcTimestamp(5), &GARBAGE),
            ..item_row()
        }
    }

    /// The row of a change that wrote [`item_row`], after `edit`.
    pub fn change_row(edit: impl FnOnce(&mut ChangeRecord)) -> Row {
        let mut change = ChangeRecord {
            row: item_row().key,
            new: Some(item_row().value),
            ..Default::default()
        };
        edit(&mut change);
        Row {
            key: change_key(GroupId(3), 1, 2, 0),
            value: change.encode_to_vec().into(),
        }
    }

    pub fn bad_changes() -> [Row; 6] {
        [
            Row {
                value: GARBAGE,
                ..change_row(|_| {})
            },
            change_row(|change| change.row = GARBAGE),
            change_row(|change| change.old = Some(GARBAGE)),
            change_row(|change| change.new = Some(GARBAGE)),
            change_row(|change| change.tombstone = Some(GARBAGE)),
            change_row(|change| change.cause = 99),
        ]
    }
}
