//! Converts the results of DynamoDB operations to protobuf messages.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kv_api::global_tables::Conflicts;
use kv_api::leaderless::Causality;
use kv_api::time::HlcTimestamp;
use kv_dynamo::{
    BatchGetOutput, BatchWriteOutput, Change, Error, GetOutput, ItemWriter, PageOutput,
    TransactGetOutput, TransactWriteOutput, WriteOutput,
};
use kv_frontend::RequestMemory;
use kv_model::encoding::item;
use kv_model::value;
use kv_proto::kv::batch_write::Write;
use kv_proto::kv::server::{
    BatchResponse, Conflict, GetResponse, Items, ListConflictsResponse, Page, Sibling,
    TransactGetResponse, TransactGetResult, WriteResponse,
};
use kv_proto::kv::{BatchWrite, Consumed, Item, Reads, TransactWriteResponse, Writes};
use prost::Message as _;

use super::values;

pub(super) fn get(output: GetOutput, memory: &RequestMemory) -> Result<GetResponse, Error> {
    let Causality { context, siblings } = output.causality.map(|it| *it).unwrap_or_default();
    let items = siblings.iter().filter_map(|it| it.item.as_ref());
    let mut items = serialize_all(output.item.iter().chain(items), memory)?.into_iter();
    let item = output.item.and_then(|_| items.next());
    let siblings = siblings.into_iter().map(|sibling| Sibling {
        item: sibling.item.and_then(|_| items.next()),
        written_ms: HlcTimestamp(sibling.timestamp).wall_ms(),
    });
    Ok(GetResponse {
        item,
        context,
        siblings: siblings.collect(),
        consumed: output.consumed.map(consumed),
    })
}

/// The write has happened, so its response cannot be throttled and reserves no memory.
pub(super) fn write(output: WriteOutput, _: &RequestMemory) -> Result<WriteResponse, Error> {
    let attributes = output.attributes.as_deref().map(decode).transpose()?;
    Ok(WriteResponse {
        attributes: attributes.as_ref().map(values::serialize),
        context: output.context,
        consumed: output.consumed.map(consumed),
    })
}

pub(super) fn page(output: PageOutput, memory: &RequestMemory) -> Result<Page, Error> {
    Ok(Page {
        items: serialize_all(output.items.iter().flatten(), memory)?,
        count: output.count,
        scanned: output.scanned,
        last_key: output.last_key.as_ref().map(values::serialize),
        context: Default::default(),
        consumed: output.consumed.map(consumed),
    })
}

/// Unprocessed keys are returned with the parameters of their table in `sent`.
pub(super) fn batch_reads(
    mut tables: Vec<BatchGetOutput>,
    mut sent: BTreeMap<String, Reads>,
    memory: &RequestMemory,
) -> Result<BatchResponse, Error> {
    let (mut writer, mut out) = (ItemWriter::binary(memory), Vec::new());
    let mut ranges = vec![Vec::new(); tables.len()];
    for (table, ranges) in tables.iter_mut().zip(&mut ranges) {
        table.write_items(&mut out, |item, out| {
            ranges.push(append(&mut writer, item, out))
        });
    }
    writer.finish()?;
    let out = Bytes::from(out);
    let mut reply = BatchResponse::default();
    for (table, ranges) in tables.into_iter().zip(ranges) {
        if !table.unprocessed.is_empty() {
            let keys = table
                .unprocessed
                .iter()
                .map(|index| message(&table.keys[*index]));
            let reads = Reads {
                keys: keys.collect::<Result<_, _>>()?,
                ..sent.remove(&table.table).unwrap_or_default()
            };
            reply.unprocessed_reads.insert(table.table.clone(), reads);
        }
        let items = ranges.into_iter().map(|range| out.slice(range)).collect();
        reply.items.insert(table.table, Items { items });
        reply.consumed.extend(table.consumed.map(consumed));
    }
    Ok(reply)
}

/// Unprocessed writes are returned with their contexts, which `contexts` lists by table.
pub(super) fn batch_writes(
    tables: Vec<BatchWriteOutput>,
    contexts: &BTreeMap<String, Vec<Bytes>>,
) -> Result<BatchResponse, Error> {
    let mut reply = BatchResponse::default();
    for table in tables {
        let mut writes = Vec::new();
        for (index, change) in table.unprocessed {
            let context = contexts.get(&table.table).and_then(|all| all.get(index));
            let write = match change {
                Change::Put(new) => Write::Put(message(&new)?),
                Change::Delete(key) => Write::Delete(message(&key)?),
            };
            writes.push(BatchWrite {
                write: Some(write),
                context: context.cloned().unwrap_or_default(),
            });
        }
        if !writes.is_empty() {
            reply
                .unprocessed_writes
                .insert(table.table, Writes { writes });
        }
        reply.consumed.extend(table.consumed.map(consumed));
    }
    Ok(reply)
}

pub(super) fn transact_write(
    output: TransactWriteOutput,
    _: &RequestMemory,
) -> Result<TransactWriteResponse, Error> {
    Ok(TransactWriteResponse {
        consumed: output.consumed.into_iter().map(consumed).collect(),
    })
}

pub(super) fn transact_get(
    output: TransactGetOutput,
    memory: &RequestMemory,
) -> Result<TransactGetResponse, Error> {
    let mut found = serialize_all(output.items.iter().flatten(), memory)?.into_iter();
    let result = |item: &Option<Bytes>| TransactGetResult {
        item: item.as_ref().and_then(|_| found.next()),
    };
    Ok(TransactGetResponse {
        items: output.items.iter().map(result).collect(),
        consumed: output.consumed.into_iter().map(consumed).collect(),
    })
}

pub(super) fn conflicts(
    output: Conflicts,
    memory: &RequestMemory,
) -> Result<ListConflictsResponse, Error> {
    let items = output.latest.iter();
    let items = items.flat_map(|one| std::iter::once(&one.key).chain(&one.loser_item));
    let mut items = serialize_all(items, memory)?.into_iter();
    let conflicts = output.latest.into_iter().map(|one| Conflict {
        key: items.next(),
        detected_ms: one.detected_ms,
        loser_region: one.loser_region,
        loser_written_ms: one.loser_written_ms,
        loser_item: one.loser_item.and_then(|_| items.next()),
        winner_region: one.winner_region,
        winner_written_ms: one.winner_written_ms,
    });
    Ok(ListConflictsResponse {
        conflicts: conflicts.collect(),
        truncated: output.is_truncated,
    })
}

/// Serializes encoded items as `Item` messages, and reserves their memory.
fn serialize_all<'i>(
    items: impl Iterator<Item = &'i Bytes>,
    memory: &RequestMemory,
) -> Result<Vec<Bytes>, Error> {
    let (mut writer, mut out) = (ItemWriter::binary(memory), Vec::new());
    let ranges: Vec<_> = items
        .map(|item| append(&mut writer, item, &mut out))
        .collect();
    writer.finish()?;
    let out = Bytes::from(out);
    Ok(ranges.into_iter().map(|range| out.slice(range)).collect())
}

/// From this size on, the further items of a response get short numbers. A page of valid items
/// could otherwise exceed the limit on responses, and no scan would get past it.
const PLAIN_BYTES_MAX: usize = 8 << 20;

/// Appends an encoded item as an `Item` message, and returns its position in `out`. Only one item
/// is decoded at a time.
fn append(writer: &mut ItemWriter<'_>, encoded: &[u8], out: &mut Vec<u8>) -> Range<usize> {
    let start = out.len();
    let form = if start < PLAIN_BYTES_MAX {
        values::Numbers::Plain
    } else {
        values::Numbers::Short
    };
    writer.write(encoded.len(), out, |out| {
        values::put_members(decode(encoded)?.iter(), form, out);
        Ok(())
    });
    start..out.len()
}

fn decode(encoded: &[u8]) -> Result<value::Item, Error> {
    item::decode(encoded).map_err(|error| Error::undecodable("item", error))
}

fn message(item: &value::Item) -> Result<Item, Error> {
    Item::decode(values::serialize(item)).map_err(|error| Error::Internal(error.to_string()))
}

fn consumed(capacity: kv_dynamo::Consumed) -> Consumed {
    Consumed {
        units: capacity.total(),
        table: capacity.table,
    }
}

#[cfg(test)]
mod tests {
    use kv_api::regions;
    use kv_frontend::Limits;
    use kv_model::value::AttributeValue;
    use kv_proto::kv;

    use super::*;

    #[test]
    fn each_conflict_keeps_its_own_key_and_item() {
        let named = |name: &str| value::Item::from([(name.into(), AttributeValue::Bool(true))]);
        let encoded = |name| item::encode(&named(name));
        let lost = |key, loser: Option<&'static str>| regions::Conflict {
            key: encoded(key),
            loser_item: loser.map(encoded),
            ..Default::default()
        };
        let output = Conflicts {
            latest: vec![lost("a", None), lost("b", Some("c"))],
            is_truncated: true,
        };
        let reply = conflicts(output, &Limits::default().reserve()).unwrap();
        let reply = kv::ListConflictsResponse::decode(&*reply.encode_to_vec()).unwrap();
        let found = reply
            .conflicts
            .into_iter()
            .map(|one| (one.key, one.loser_item));
        let sent = |name| message(&named(name)).ok();
        let expected = [(sent("a"), None), (sent("b"), sent("c"))];
        assert_eq!(found.collect::<Vec<_>>(), expected);
        assert!(reply.truncated);
    }
}
