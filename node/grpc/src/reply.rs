//! Converts the JSON responses of DynamoDB operations to protobuf messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::json::Checked;
use kv_model::value;
use kv_proto::kv::batch_write::Write;
use kv_proto::kv::server::{
    BatchResponse, GetResponse, Items, Page, TransactGetResponse, TransactGetResult, WriteResponse,
};
use kv_proto::kv::{BatchWrite, Consumed, Item, Reads, TransactWriteResponse, Writes};
use prost::Message as _;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::status::CallError;
use super::values;
use kv_dynamo::Error;

/// A serialized `Item` message. Each item is serialized as soon as it has been parsed, so that only
/// one is decoded at a time.
struct Serialized(Bytes);

impl<'de> Deserialize<'de> for Serialized {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let item = Checked::<value::Item>::deserialize(deserializer)?.into_result();
        Ok(Serialized(values::serialize(
            &item.map_err(D::Error::custom)?,
        )))
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JsonResponse {
    item: Option<Serialized>,
    attributes: Option<Serialized>,
    items: Vec<Serialized>,
    count: u64,
    scanned_count: u64,
    last_evaluated_key: Option<Serialized>,
    consumed_capacity: Option<Capacity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Capacity {
    table_name: String,
    capacity_units: f64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JsonBatchResponse {
    responses: BTreeMap<String, Vec<Serialized>>,
    unprocessed_keys: BTreeMap<String, UnprocessedKeys>,
    unprocessed_items: BTreeMap<String, Vec<UnprocessedWrite>>,
    consumed_capacity: Vec<Capacity>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JsonTransactResponse {
    responses: Vec<Found>,
    consumed_capacity: Vec<Capacity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Found {
    item: Option<Serialized>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UnprocessedKeys {
    keys: Vec<Serialized>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UnprocessedWrite {
    put_request: Option<PutRequest>,
    delete_request: Option<DeleteRequest>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PutRequest {
    item: Serialized,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteRequest {
    key: Serialized,
}

pub(super) fn get(text: &[u8]) -> Result<GetResponse, CallError> {
    let response: JsonResponse = parse(text)?;
    Ok(GetResponse {
        item: response.item.map(|item| item.0),
        context: Default::default(),
        consumed: response.consumed_capacity.map(consumed),
    })
}

pub(super) fn write(text: &[u8]) -> Result<WriteResponse, CallError> {
    let response: JsonResponse = parse(text)?;
    Ok(WriteResponse {
        attributes: response.attributes.map(|item| item.0),
        context: Default::default(),
        consumed: response.consumed_capacity.map(consumed),
    })
}

pub(super) fn page(text: &[u8]) -> Result<Page, CallError> {
    let response: JsonResponse = parse(text)?;
    Ok(Page {
        items: items(response.items),
        count: response.count,
        scanned: response.scanned_count,
        last_key: response.last_evaluated_key.map(|item| item.0),
        context: Default::default(),
        consumed: response.consumed_capacity.map(consumed),
    })
}

/// Converts a batch response. Unprocessed keys are returned with their parameters from `reads`.
pub(super) fn batch(
    text: &[u8],
    reads: &BTreeMap<String, Reads>,
) -> Result<BatchResponse, CallError> {
    let response: JsonBatchResponse = parse(text)?;
    let mut reply = BatchResponse {
        consumed: response
            .consumed_capacity
            .into_iter()
            .map(consumed)
            .collect(),
        ..Default::default()
    };
    for (table, found) in response.responses {
        let items = items(found);
        reply.items.insert(table, Items { items });
    }
    for (table, left) in response.unprocessed_keys {
        let sent = reads.get(&table);
        let reads = Reads {
            keys: left.keys.into_iter().map(item).collect::<Result<_, _>>()?,
            consistency: sent.and_then(|sent| sent.consistency),
            projection: sent.map(|sent| sent.projection.clone()).unwrap_or_default(),
            names: sent.map(|sent| sent.names.clone()).unwrap_or_default(),
        };
        reply.unprocessed_reads.insert(table, reads);
    }
    for (table, left) in response.unprocessed_items {
        let writes = left.into_iter().map(unprocessed);
        let writes = writes.collect::<Result<_, _>>()?;
        reply.unprocessed_writes.insert(table, Writes { writes });
    }
    Ok(reply)
}

fn unprocessed(left: UnprocessedWrite) -> Result<BatchWrite, CallError> {
    let put = left.put_request.map(|put| item(put.item).map(Write::Put));
    let delete = left
        .delete_request
        .map(|delete| item(delete.key).map(Write::Delete));
    Ok(BatchWrite {
        write: put.or(delete).transpose()?,
        context: Default::default(),
    })
}

pub(super) fn transact_write(text: &[u8]) -> Result<TransactWriteResponse, CallError> {
    let response: JsonTransactResponse = parse(text)?;
    Ok(TransactWriteResponse {
        consumed: response
            .consumed_capacity
            .into_iter()
            .map(consumed)
            .collect(),
    })
}

pub(super) fn transact_get(text: &[u8]) -> Result<TransactGetResponse, CallError> {
    let response: JsonTransactResponse = parse(text)?;
    let got = |found: Found| TransactGetResult {
        item: found.item.map(|item| item.0),
    };
    Ok(TransactGetResponse {
        items: response.responses.into_iter().map(got).collect(),
        consumed: response
            .consumed_capacity
            .into_iter()
            .map(consumed)
            .collect(),
    })
}

fn items(all: Vec<Serialized>) -> Vec<Bytes> {
    all.into_iter().map(|item| item.0).collect()
}

fn item(serialized: Serialized) -> Result<Item, CallError> {
    Item::decode(serialized.0).map_err(|error| internal_error(&error))
}

fn consumed(capacity: Capacity) -> Consumed {
    Consumed {
        table: capacity.table_name,
        units: capacity.capacity_units,
    }
}

fn parse<'t, T: Deserialize<'t>>(text: &'t [u8]) -> Result<T, CallError> {
    serde_json::from_slice(text).map_err(|error| internal_error(&error))
}

/// Returns the error for a response that this node generated but cannot parse.
fn internal_error(error: &dyn std::error::Error) -> CallError {
    CallError::Api(Error::Internal(error.to_string()))
}
