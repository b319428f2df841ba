//! TTL deletes only expired items: the old image of every TTL change has an expiry time that is not
//! later than the change, and that real time has reached.

use bytes::Bytes;
use kv_core::partition::command::{Cause, ChangeRecord};
use kv_core::partition::consumers::{key_at, log_end};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader};
use kv_core::time::HlcTimestamp;
use kv_model::encoding::item;
use kv_model::encoding::record::Record;
use kv_model::value::AttributeValue;
use prost::Message as _;

use super::Result;
use crate::clock::FAR_FUTURE_S;
use crate::workload::EXPIRY;

pub fn check(reactor: &Reactor, store: &MemoryStore) -> Result {
    for (group, state) in reactor.inspect() {
        // The checked table's items have no expiry time.
        if group.is_installing() || state.consumers.is_empty() || !state.named_consumers.is_empty()
        {
            continue;
        }
        let range = KeyRange {
            column_family: ColumnFamily::ChangeLog,
            start: key_at(group.id, &[]),
            end: log_end(group.id),
        };
        let mut result = Ok(());
        let read = store.scan(&range, false, &mut |_, value| {
            result = check_change(value);
            result.is_ok()
        });
        read.map_err(|error| error.to_string())?;
        result.map_err(|why| format!("change log of group {}: {why}", group.id))?;
    }
    Ok(())
}

fn check_change(bytes: &[u8]) -> Result {
    let change =
        ChangeRecord::decode(Bytes::copy_from_slice(bytes)).map_err(|error| error.to_string())?;
    if change.cause() != Cause::Expiry {
        return Ok(());
    }
    let old = change.old.unwrap_or_default();
    let record = Record::parse(&old)
        .map_err(|error| format!("TTL deleted an item that did not exist: {error}"))?;
    let time = item::get(record.payload, EXPIRY).map_err(|error| error.to_string())?;
    let is_expired = match &time {
        Some(AttributeValue::N(at)) => at.to_string().parse::<u64>().is_ok_and(|at| {
            at < FAR_FUTURE_S && at <= HlcTimestamp(change.timestamp).wall_ms() / 1000
        }),
        _ => false,
    };
    if is_expired {
        Ok(())
    } else {
        Err(format!("TTL deleted an item whose expiry time is {time:?}"))
    }
}
