//! The error for stored data that cannot be decoded, and the decoders that several components use.
//!
//! Invariant: such data is never skipped or replaced with a default, because replicas would then
//! diverge silently. `docs/architecture/corruption.md` lists the result for each kind of record.

use bytes::Buf;
use kv_model::encoding::key::RowKey;
use kv_model::encoding::record::Record;
use prost::Message;

use crate::api::Row;
use crate::api::change_log::{Cause, ChangeRecord};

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

#[cfg(test)]
pub(crate) mod fixtures;
