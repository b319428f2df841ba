//! Converts protobuf requests to the typed requests of the equivalent DynamoDB operations. An empty
//! string, an empty map and 0 become absent members.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_dynamo::requests::{
    self as typed, Attributes, BatchGetItem, BatchWriteItem, Bool, DeleteItem, GetItem, Int,
    KeysAndAttributes, Level, Names, Native, Pairs, PutItem, Query, ReadAction, ReadItem, Scan,
    Text, TransactGetItems, TransactWriteItems, UpdateItem, Values, WriteAction, WriteItem,
};
use kv_proto::kv::batch_write::Write;
use kv_proto::kv::consistency;
use kv_proto::kv::transact_write::Action;
use kv_proto::kv::{
    BatchRequest, BatchWrite, Consistency, DeleteRequest, GetRequest, Item, PutRequest,
    QueryRequest, ReturnValues, ScanRequest, TransactGet, TransactGetRequest, TransactWrite,
    TransactWriteRequest, UpdateRequest, Value,
};

use super::status::CallError;
use super::values::{parse_item, parse_value};

/// The largest causal context, in bytes.
const CONTEXT_BYTES_MAX: usize = 4096;

pub(super) fn get(request: GetRequest) -> Result<GetItem<'static>, CallError> {
    let placeholders = request.placeholders.unwrap_or_default();
    Ok(GetItem {
        consistent_read: Some(Bool(level(request.consistency.as_ref()) == Level::Strong)),
        native: native(request.consistency.as_ref(), Bytes::new())?,
        table_name: request.table.into(),
        key: request.key.map(item),
        expression_attribute_names: names(placeholders.names),
        projection_expression: text(request.projection),
        return_consumed_capacity: consumed(request.return_consumed),
        ..GetItem::default()
    })
}

pub(super) fn put(request: PutRequest) -> Result<PutItem<'static>, CallError> {
    let placeholders = request.placeholders.unwrap_or_default();
    Ok(PutItem {
        native: native(request.consistency.as_ref(), request.context)?,
        return_values: Some(returns(request.return_values)?.into()),
        table_name: request.table.into(),
        item: request.item.map(item),
        condition_expression: text(request.condition),
        expression_attribute_names: names(placeholders.names),
        expression_attribute_values: values(placeholders.values),
        return_values_on_condition_check_failure: on_failure(request.return_on_failure),
        return_consumed_capacity: consumed(request.return_consumed),
        ..PutItem::default()
    })
}

pub(super) fn update(request: UpdateRequest) -> Result<UpdateItem<'static>, CallError> {
    let placeholders = request.placeholders.unwrap_or_default();
    Ok(UpdateItem {
        native: native(request.consistency.as_ref(), request.context)?,
        return_values: Some(returns(request.return_values)?.into()),
        table_name: request.table.into(),
        key: request.key.map(item),
        update_expression: text(request.update),
        condition_expression: text(request.condition),
        expression_attribute_names: names(placeholders.names),
        expression_attribute_values: values(placeholders.values),
        return_values_on_condition_check_failure: on_failure(request.return_on_failure),
        return_consumed_capacity: consumed(request.return_consumed),
        ..UpdateItem::default()
    })
}

pub(super) fn delete(request: DeleteRequest) -> Result<DeleteItem<'static>, CallError> {
    let placeholders = request.placeholders.unwrap_or_default();
    Ok(DeleteItem {
        native: native(request.consistency.as_ref(), request.context)?,
        return_values: Some(returns(request.return_values)?.into()),
        table_name: request.table.into(),
        key: request.key.map(item),
        condition_expression: text(request.condition),
        expression_attribute_names: names(placeholders.names),
        expression_attribute_values: values(placeholders.values),
        return_values_on_condition_check_failure: on_failure(request.return_on_failure),
        return_consumed_capacity: consumed(request.return_consumed),
        ..DeleteItem::default()
    })
}

pub(super) fn query(request: QueryRequest) -> Result<Query<'static>, CallError> {
    let placeholders = request.placeholders.unwrap_or_default();
    Ok(Query {
        consistent_read: Some(Bool(level(request.consistency.as_ref()) == Level::Strong)),
        native: native(request.consistency.as_ref(), Bytes::new())?,
        table_name: request.table.into(),
        key_condition_expression: text(request.key_condition),
        scan_index_forward: Some(Bool(!request.backwards)),
        filter_expression: text(request.filter),
        expression_attribute_names: names(placeholders.names),
        expression_attribute_values: values(placeholders.values),
        limit: number(request.limit),
        exclusive_start_key: request.start_key.map(item),
        select: request.count_only.then(|| "COUNT".into()),
        projection_expression: text(request.projection),
        return_consumed_capacity: consumed(request.return_consumed),
        ..Query::default()
    })
}

/// Returns the request that reads the next page of a scan.
pub(super) fn scan(request: ScanRequest) -> Result<Scan<'static>, CallError> {
    let placeholders = request.placeholders.unwrap_or_default();
    let is_parallel = request.total_segments > 0 || request.segment > 0;
    Ok(Scan {
        consistent_read: Some(Bool(level(request.consistency.as_ref()) == Level::Strong)),
        native: native(request.consistency.as_ref(), Bytes::new())?,
        table_name: request.table.into(),
        segment: is_parallel.then_some(Int(request.segment.into())),
        total_segments: number(request.total_segments),
        filter_expression: text(request.filter),
        expression_attribute_names: names(placeholders.names),
        expression_attribute_values: values(placeholders.values),
        limit: number(request.limit),
        exclusive_start_key: request.start_key.map(item),
        select: request.count_only.then(|| "COUNT".into()),
        projection_expression: text(request.projection),
        return_consumed_capacity: consumed(request.return_consumed),
        ..Scan::default()
    })
}

pub(super) fn batch_reads(request: BatchRequest) -> Result<BatchGetItem<'static>, CallError> {
    let mut tables = Vec::with_capacity(request.reads.len());
    for (table, reads) in request.reads {
        let consistency = reads.consistency.or(request.consistency);
        let reads = KeysAndAttributes {
            consistent_read: Some(Bool(level(consistency.as_ref()) == Level::Strong)),
            native: native(consistency.as_ref(), Bytes::new())?,
            keys: reads.keys.into_iter().map(item).collect(),
            projection_expression: text(reads.projection),
            expression_attribute_names: names(reads.names),
            attributes_to_get: None,
        };
        tables.push((table.into(), reads));
    }
    Ok(BatchGetItem {
        request_items: Pairs(tables),
        return_consumed_capacity: consumed(request.return_consumed),
    })
}

pub(super) fn batch_writes(request: BatchRequest) -> Result<BatchWriteItem<'static>, CallError> {
    if !request.reads.is_empty() {
        return Err(CallError::invalid(
            "A batch cannot contain both reads and writes",
        ));
    }
    let consistency = request.consistency.as_ref();
    let mut tables = Vec::with_capacity(request.writes.len());
    for (table, writes) in request.writes {
        let writes = writes
            .writes
            .into_iter()
            .map(|it| batch_write(it, consistency));
        tables.push((table.into(), writes.collect::<Result<_, _>>()?));
    }
    Ok(BatchWriteItem {
        request_items: Pairs(tables),
        return_consumed_capacity: consumed(request.return_consumed),
        return_item_collection_metrics: None,
    })
}

fn batch_write(
    sent: BatchWrite,
    consistency: Option<&Consistency>,
) -> Result<typed::BatchWrite<'static>, CallError> {
    let mut write = typed::WriteRequest {
        native: native(consistency, sent.context)?,
        ..typed::WriteRequest::default()
    };
    match sent.write {
        Some(Write::Put(new)) => write.put_request = Some(typed::PutRequest { item: item(new) }),
        Some(Write::Delete(key)) => {
            write.delete_request = Some(typed::DeleteRequest { key: item(key) })
        }
        None => {
            return Err(CallError::invalid(
                "Each write in a batch must be a put or a delete",
            ));
        }
    }
    Ok(typed::BatchWrite::Parsed(write))
}

pub(super) fn transact_write(request: TransactWriteRequest) -> TransactWriteItems<'static> {
    TransactWriteItems {
        transact_items: request.writes.into_iter().map(write_item).collect(),
        client_request_token: text(request.token),
        return_consumed_capacity: consumed(request.return_consumed),
        return_item_collection_metrics: None,
    }
}

/// A write without an action becomes an empty item, which the operation rejects.
fn write_item(sent: TransactWrite) -> WriteItem<'static> {
    let mut write = WriteItem::default();
    let (slot, new, key, update) = match sent.action {
        None => return write,
        Some(Action::Put(new)) => (&mut write.put, Some(new), None, None),
        Some(Action::Update(update)) => (&mut write.update, None, update.key, text(update.update)),
        Some(Action::Delete(key)) => (&mut write.delete, None, Some(key), None),
        Some(Action::Check(key)) => (&mut write.condition_check, None, Some(key), None),
    };
    let placeholders = sent.placeholders.unwrap_or_default();
    *slot = Some(Box::new(WriteAction {
        table_name: sent.table.into(),
        item: new.map(item),
        key: key.map(item),
        update_expression: update,
        condition_expression: text(sent.condition),
        expression_attribute_names: names(placeholders.names),
        expression_attribute_values: values(placeholders.values),
        return_values_on_condition_check_failure: on_failure(sent.return_on_failure),
    }));
    write
}

pub(super) fn transact_get(request: TransactGetRequest) -> TransactGetItems<'static> {
    let read = |get: TransactGet| ReadItem {
        get: ReadAction {
            table_name: get.table.into(),
            key: get.key.map(item),
            projection_expression: text(get.projection),
            expression_attribute_names: names(get.names),
        },
    };
    TransactGetItems {
        transact_items: request.gets.into_iter().map(read).collect(),
        return_consumed_capacity: consumed(request.return_consumed),
    }
}

fn level(consistency: Option<&Consistency>) -> Level {
    match consistency.and_then(|c| c.level.as_ref()) {
        None => Level::Default,
        Some(consistency::Level::Eventual(_)) => Level::Eventual,
        Some(consistency::Level::Strong(_)) => Level::Strong,
        Some(consistency::Level::Quorum(quorum)) => Level::Quorum {
            r: quorum.r,
            w: quorum.w,
        },
    }
}

/// Checks only the size of the context, because its meaning depends on the table.
fn native(consistency: Option<&Consistency>, context: Bytes) -> Result<Option<Native>, CallError> {
    if context.len() > CONTEXT_BYTES_MAX {
        return Err(CallError::invalid(format!(
            "A context must not exceed {CONTEXT_BYTES_MAX} bytes, but has {}",
            context.len()
        )));
    }
    let level = level(consistency);
    Ok(Some(Native { level, context }))
}

fn returns(value: i32) -> Result<&'static str, CallError> {
    match ReturnValues::try_from(value) {
        Ok(ReturnValues::None) => Ok("NONE"),
        Ok(ReturnValues::AllOld) => Ok("ALL_OLD"),
        Ok(ReturnValues::UpdatedOld) => Ok("UPDATED_OLD"),
        Ok(ReturnValues::AllNew) => Ok("ALL_NEW"),
        Ok(ReturnValues::UpdatedNew) => Ok("UPDATED_NEW"),
        Err(_) => Err(CallError::invalid(format!(
            "{value} is not a valid ReturnValues"
        ))),
    }
}

fn item(item: Item) -> Attributes<'static> {
    Attributes::Parsed(parse_item(item))
}

fn text(text: String) -> Option<Text<'static>> {
    (!text.is_empty()).then(|| text.into())
}

fn number(number: u32) -> Option<Int> {
    (number > 0).then_some(Int(number.into()))
}

fn names(names: BTreeMap<String, String>) -> Option<Names> {
    (!names.is_empty()).then_some(Names(names))
}

fn values(values: BTreeMap<String, Value>) -> Option<Values<'static>> {
    let all = values
        .into_iter()
        .map(|(name, value)| (name, parse_value(value)));
    (all.len() > 0).then(|| all.collect())
}

fn on_failure(is_wanted: bool) -> Option<Text<'static>> {
    is_wanted.then(|| "ALL_OLD".into())
}

fn consumed(is_wanted: bool) -> Option<Text<'static>> {
    is_wanted.then(|| "TOTAL".into())
}
