//! Converts protobuf requests to the JSON bodies of the equivalent DynamoDB operations.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_proto::kv::batch_write::Write;
use kv_proto::kv::consistency::Level;
use kv_proto::kv::transact_write::Action;
use kv_proto::kv::{
    BatchRequest, Consistency, DeleteRequest, GetRequest, Item, Placeholders, PutRequest,
    QueryRequest, Reads, ReturnValues, ScanRequest, TransactGet, TransactGetRequest,
    TransactUpdate, TransactWrite, TransactWriteRequest, UpdateRequest, Writes,
};

use super::status::CallError;
use super::values::{write_item, write_value};
use kv_dynamo::output::{self, Object, object};

/// The largest causal context, in bytes.
const CONTEXT_BYTES_MAX: usize = 4096;

type Body = Result<Vec<u8>, CallError>;

pub(super) fn get(request: &GetRequest) -> Body {
    let consistent = is_strong(request.consistency.as_ref())?;
    Ok(body(|o| {
        o.string("TableName", &request.table);
        item(o, "Key", request.key.as_ref());
        o.bool("ConsistentRead", consistent);
        text(o, "ProjectionExpression", &request.projection);
        placeholders(o, request.placeholders.as_ref());
        consumed(o, request.return_consumed);
    }))
}

pub(super) fn put(request: &PutRequest) -> Body {
    check_write(request.consistency.as_ref(), &request.context)?;
    let returns = returns(request.return_values)?;
    Ok(body(|o| {
        o.string("TableName", &request.table);
        item(o, "Item", request.item.as_ref());
        text(o, "ConditionExpression", &request.condition);
        placeholders(o, request.placeholders.as_ref());
        o.string("ReturnValues", returns);
        on_failure(o, request.return_on_failure);
        consumed(o, request.return_consumed);
    }))
}

pub(super) fn update(request: &UpdateRequest) -> Body {
    check_write(request.consistency.as_ref(), &request.context)?;
    let returns = returns(request.return_values)?;
    Ok(body(|o| {
        o.string("TableName", &request.table);
        item(o, "Key", request.key.as_ref());
        text(o, "UpdateExpression", &request.update);
        text(o, "ConditionExpression", &request.condition);
        placeholders(o, request.placeholders.as_ref());
        o.string("ReturnValues", returns);
        on_failure(o, request.return_on_failure);
        consumed(o, request.return_consumed);
    }))
}

pub(super) fn delete(request: &DeleteRequest) -> Body {
    check_write(request.consistency.as_ref(), &request.context)?;
    let returns = returns(request.return_values)?;
    Ok(body(|o| {
        o.string("TableName", &request.table);
        item(o, "Key", request.key.as_ref());
        text(o, "ConditionExpression", &request.condition);
        placeholders(o, request.placeholders.as_ref());
        o.string("ReturnValues", returns);
        on_failure(o, request.return_on_failure);
        consumed(o, request.return_consumed);
    }))
}

pub(super) fn query(request: &QueryRequest) -> Body {
    let consistent = is_strong(request.consistency.as_ref())?;
    Ok(body(|o| {
        o.string("TableName", &request.table);
        text(o, "KeyConditionExpression", &request.key_condition);
        text(o, "FilterExpression", &request.filter);
        text(o, "ProjectionExpression", &request.projection);
        placeholders(o, request.placeholders.as_ref());
        number(o, "Limit", request.limit);
        o.bool("ScanIndexForward", !request.backwards);
        item(o, "ExclusiveStartKey", request.start_key.as_ref());
        count_only(o, request.count_only);
        o.bool("ConsistentRead", consistent);
        consumed(o, request.return_consumed);
    }))
}

/// Returns the body that reads the next page of a scan.
pub(super) fn scan(request: &ScanRequest) -> Body {
    let consistent = is_strong(request.consistency.as_ref())?;
    Ok(body(|o| {
        o.string("TableName", &request.table);
        text(o, "FilterExpression", &request.filter);
        text(o, "ProjectionExpression", &request.projection);
        placeholders(o, request.placeholders.as_ref());
        number(o, "Limit", request.limit);
        item(o, "ExclusiveStartKey", request.start_key.as_ref());
        count_only(o, request.count_only);
        if request.total_segments > 0 || request.segment > 0 {
            o.number("Segment", request.segment.into());
            number(o, "TotalSegments", request.total_segments);
        }
        o.bool("ConsistentRead", consistent);
        consumed(o, request.return_consumed);
    }))
}

pub(super) fn batch_reads(request: &BatchRequest) -> Body {
    let mut consistent = Vec::with_capacity(request.reads.len());
    for reads in request.reads.values() {
        consistent.push(is_strong(reads.consistency.as_ref())?);
    }
    Ok(body(|o| {
        o.object("RequestItems", |o| {
            for ((table, reads), consistent) in request.reads.iter().zip(consistent) {
                o.value_escaped(table, |out| {
                    object(out, |o| write_reads(o, reads, consistent));
                });
            }
        });
        consumed(o, request.return_consumed);
    }))
}

fn write_reads(o: &mut Object<'_>, reads: &Reads, consistent: bool) {
    o.array("Keys", &reads.keys, write_item);
    o.bool("ConsistentRead", consistent);
    text(o, "ProjectionExpression", &reads.projection);
    names(o, &reads.names);
}

pub(super) fn batch_writes(request: &BatchRequest) -> Body {
    check_write(request.consistency.as_ref(), &Bytes::new())?;
    for write in request.writes.values().flat_map(|writes| &writes.writes) {
        check_context(&write.context)?;
        if write.write.is_none() {
            return Err(CallError::invalid(
                "Each write in a batch must be a put or a delete",
            ));
        }
    }
    Ok(body(|o| {
        o.object("RequestItems", |o| {
            for (table, writes) in &request.writes {
                o.value_escaped(table, |out| write_writes(writes, out));
            }
        });
        consumed(o, request.return_consumed);
    }))
}

fn write_writes(writes: &Writes, out: &mut Vec<u8>) {
    let writes = writes.writes.iter().filter_map(|w| w.write.as_ref());
    output::array(out, writes, |write, out| {
        let (kind, member, sent) = match write {
            Write::Put(sent) => ("PutRequest", "Item", sent),
            Write::Delete(sent) => ("DeleteRequest", "Key", sent),
        };
        object(out, |o| {
            o.object(kind, |o| o.value(member, |out| write_item(sent, out)));
        });
    });
}

pub(super) fn transact_write(request: &TransactWriteRequest) -> Vec<u8> {
    body(|o| {
        o.array("TransactItems", &request.writes, write_action);
        text(o, "ClientRequestToken", &request.token);
        consumed(o, request.return_consumed);
    })
}

/// A write without an action becomes an empty object, which the operation rejects.
fn write_action(write: &TransactWrite, out: &mut Vec<u8>) {
    object(out, |o| {
        let Some(action) = &write.action else { return };
        let kind = match action {
            Action::Put(_) => "Put",
            Action::Update(_) => "Update",
            Action::Delete(_) => "Delete",
            Action::Check(_) => "ConditionCheck",
        };
        o.object(kind, |o| {
            o.string("TableName", &write.table);
            match action {
                Action::Put(sent) => item(o, "Item", Some(sent)),
                Action::Delete(key) | Action::Check(key) => item(o, "Key", Some(key)),
                Action::Update(TransactUpdate { key, update }) => {
                    item(o, "Key", key.as_ref());
                    text(o, "UpdateExpression", update);
                }
            }
            text(o, "ConditionExpression", &write.condition);
            placeholders(o, write.placeholders.as_ref());
            on_failure(o, write.return_on_failure);
        });
    });
}

pub(super) fn transact_get(request: &TransactGetRequest) -> Vec<u8> {
    body(|o| {
        o.array("TransactItems", &request.gets, write_get);
        consumed(o, request.return_consumed);
    })
}

fn write_get(get: &TransactGet, out: &mut Vec<u8>) {
    object(out, |o| {
        o.object("Get", |o| {
            o.string("TableName", &get.table);
            item(o, "Key", get.key.as_ref());
            text(o, "ProjectionExpression", &get.projection);
            names(o, &get.names);
        });
    });
}

fn body(fill: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    object(&mut out, fill);
    out
}

/// Returns whether a read must be linearizable.
fn is_strong(consistency: Option<&Consistency>) -> Result<bool, CallError> {
    match consistency.and_then(|c| c.level.as_ref()) {
        None | Some(Level::Eventual(_)) => Ok(false),
        Some(Level::Strong(_)) => Ok(true),
        Some(Level::Quorum(_)) => Err(CallError::Unimplemented(
            "Quorum consistency requires leaderless tables. Use strong or eventual consistency.",
        )),
    }
}

fn check_write(consistency: Option<&Consistency>, context: &Bytes) -> Result<(), CallError> {
    is_strong(consistency)?;
    check_context(context)
}

/// Checks only the size of a causal context. A table with a leader has no concurrent versions, so
/// the content is ignored.
fn check_context(context: &Bytes) -> Result<(), CallError> {
    if context.len() > CONTEXT_BYTES_MAX {
        return Err(CallError::invalid(format!(
            "A context must not exceed {CONTEXT_BYTES_MAX} bytes, but has {}",
            context.len()
        )));
    }
    Ok(())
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

fn item(o: &mut Object<'_>, name: &str, item: Option<&Item>) {
    if let Some(item) = item {
        o.value(name, |out| write_item(item, out));
    }
}

fn text(o: &mut Object<'_>, name: &str, text: &str) {
    if !text.is_empty() {
        o.string(name, text);
    }
}

/// Writes a number, unless it is 0, which means unset.
fn number(o: &mut Object<'_>, name: &str, number: u32) {
    if number > 0 {
        o.number(name, number.into());
    }
}

fn placeholders(o: &mut Object<'_>, placeholders: Option<&Placeholders>) {
    let Some(placeholders) = placeholders else {
        return;
    };
    names(o, &placeholders.names);
    if !placeholders.values.is_empty() {
        o.object("ExpressionAttributeValues", |o| {
            for (key, value) in &placeholders.values {
                o.value_escaped(key, |out| write_value(value, out));
            }
        });
    }
}

fn names(o: &mut Object<'_>, names: &BTreeMap<String, String>) {
    if !names.is_empty() {
        o.object("ExpressionAttributeNames", |o| {
            for (key, name) in names {
                o.value_escaped(key, |out| output::string(name, out));
            }
        });
    }
}

fn on_failure(o: &mut Object<'_>, wanted: bool) {
    if wanted {
        o.string("ReturnValuesOnConditionCheckFailure", "ALL_OLD");
    }
}

fn count_only(o: &mut Object<'_>, wanted: bool) {
    if wanted {
        o.string("Select", "COUNT");
    }
}

fn consumed(o: &mut Object<'_>, wanted: bool) {
    if wanted {
        o.string("ReturnConsumedCapacity", "TOTAL");
    }
}
