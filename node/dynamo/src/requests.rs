//! The typed requests of the item operations. HTTP deserializes them from JSON. gRPC and PartiQL
//! build them directly, and [`OperationContext::call`](crate::OperationContext::call) runs them.
//!
//! The fields are the members of DynamoDB's API reference, and are not yet validated. A required
//! member is an `Option` if a caller can omit it. Legacy parameters exist only as JSON.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

pub use crate::input::{Attributes, Bool, Int, Names, Pairs, Text, Values};

/// The parameters that only the native API has.
#[derive(Clone, Debug, Default)]
pub struct Native {
    pub level: Level,
    /// The causal context of a write. It may be empty.
    pub context: bytes::Bytes,
}

/// The consistency level of a native call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    #[default]
    Default,
    Eventual,
    Strong,
    /// A value of 0 selects the table's setting.
    Quorum {
        r: u32,
        w: u32,
    },
}

/// The parameters of `GetItem`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct GetItem<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(default, deserialize_with = "Attributes::parse_now")]
    pub key: Option<Attributes<'a>>,
    pub consistent_read: Option<Bool>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub projection_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    pub attributes_to_get: Option<Vec<Text<'a>>>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// The parameters of `PutItem`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PutItem<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(default, deserialize_with = "Attributes::parse_now")]
    pub item: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub condition_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    pub expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    pub return_values: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_values_on_condition_check_failure: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_item_collection_metrics: Option<Text<'a>>,
    #[serde(borrow)]
    pub expected: Option<&'a RawValue>,
    #[serde(borrow)]
    pub conditional_operator: Option<Text<'a>>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// The parameters of `UpdateItem`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateItem<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(default, deserialize_with = "Attributes::parse_now")]
    pub key: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub update_expression: Option<Text<'a>>,
    #[serde(borrow)]
    pub condition_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    pub expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    pub return_values: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_values_on_condition_check_failure: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_item_collection_metrics: Option<Text<'a>>,
    #[serde(borrow)]
    pub attribute_updates: Option<&'a RawValue>,
    #[serde(borrow)]
    pub expected: Option<&'a RawValue>,
    #[serde(borrow)]
    pub conditional_operator: Option<Text<'a>>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// The parameters of `DeleteItem`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeleteItem<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(default, deserialize_with = "Attributes::parse_now")]
    pub key: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub condition_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    pub expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    pub return_values: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_values_on_condition_check_failure: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_item_collection_metrics: Option<Text<'a>>,
    #[serde(borrow)]
    pub expected: Option<&'a RawValue>,
    #[serde(borrow)]
    pub conditional_operator: Option<Text<'a>>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// The parameters of `Query`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Query<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(borrow)]
    pub index_name: Option<Text<'a>>,
    #[serde(borrow)]
    pub select: Option<Text<'a>>,
    pub limit: Option<Int>,
    pub consistent_read: Option<Bool>,
    pub scan_index_forward: Option<Bool>,
    #[serde(borrow)]
    pub exclusive_start_key: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub key_condition_expression: Option<Text<'a>>,
    #[serde(borrow)]
    pub filter_expression: Option<Text<'a>>,
    #[serde(borrow)]
    pub projection_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    pub expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub attributes_to_get: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub query_filter: Option<&'a RawValue>,
    #[serde(borrow)]
    pub conditional_operator: Option<Text<'a>>,
    #[serde(borrow)]
    pub key_conditions: Option<&'a RawValue>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// The parameters of `Scan`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Scan<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(borrow)]
    pub index_name: Option<Text<'a>>,
    #[serde(borrow)]
    pub select: Option<Text<'a>>,
    pub limit: Option<Int>,
    pub consistent_read: Option<Bool>,
    pub segment: Option<Int>,
    pub total_segments: Option<Int>,
    #[serde(borrow)]
    pub exclusive_start_key: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub filter_expression: Option<Text<'a>>,
    #[serde(borrow)]
    pub projection_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    pub expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub attributes_to_get: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub scan_filter: Option<&'a RawValue>,
    #[serde(borrow)]
    pub conditional_operator: Option<Text<'a>>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// The parameters of `BatchGetItem`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BatchGetItem<'a> {
    #[serde(borrow)]
    pub request_items: Pairs<'a, KeysAndAttributes<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
}

/// The reads of a batch in one table. An error message may quote them as JSON.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeysAndAttributes<'a> {
    #[serde(borrow)]
    pub keys: Vec<Attributes<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistent_read: Option<Bool>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub projection_expression: Option<Text<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub attributes_to_get: Option<Vec<Text<'a>>>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// The parameters of `BatchWriteItem`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BatchWriteItem<'a> {
    #[serde(borrow)]
    pub request_items: Pairs<'a, Vec<BatchWrite<'a>>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_item_collection_metrics: Option<Text<'a>>,
}

/// One write of a batch.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum BatchWrite<'a> {
    /// A [`WriteRequest`] as it was sent. The response repeats it if it is left unprocessed.
    Json(&'a RawValue),
    Parsed(WriteRequest<'a>),
}

impl<'de: 'a, 'a> Deserialize<'de> for BatchWrite<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(deserializer).map(BatchWrite::Json)
    }
}

/// A put or a delete. Exactly one of them must be set.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WriteRequest<'a> {
    #[serde(borrow)]
    pub put_request: Option<PutRequest<'a>>,
    #[serde(borrow)]
    pub delete_request: Option<DeleteRequest<'a>>,
    #[serde(skip)]
    pub native: Option<Native>,
}

/// A put in a batch.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PutRequest<'a> {
    #[serde(borrow)]
    pub item: Attributes<'a>,
}

/// A delete in a batch.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeleteRequest<'a> {
    #[serde(borrow)]
    pub key: Attributes<'a>,
}

/// The parameters of `TransactWriteItems`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TransactWriteItems<'a> {
    #[serde(borrow)]
    pub transact_items: Vec<WriteItem<'a>>,
    #[serde(borrow)]
    pub client_request_token: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    pub return_item_collection_metrics: Option<Text<'a>>,
}

/// One write of a transaction. Exactly one of the actions must be set.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WriteItem<'a> {
    #[serde(borrow)]
    pub condition_check: Option<Box<WriteAction<'a>>>,
    #[serde(borrow)]
    pub put: Option<Box<WriteAction<'a>>>,
    #[serde(borrow)]
    pub delete: Option<Box<WriteAction<'a>>>,
    #[serde(borrow)]
    pub update: Option<Box<WriteAction<'a>>>,
}

/// The union of the members of `ConditionCheck`, `Put`, `Delete` and `Update`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WriteAction<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(borrow)]
    pub key: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub item: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub update_expression: Option<Text<'a>>,
    #[serde(borrow)]
    pub condition_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    pub expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    pub return_values_on_condition_check_failure: Option<Text<'a>>,
}

/// The parameters of `TransactGetItems`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TransactGetItems<'a> {
    #[serde(borrow)]
    pub transact_items: Vec<ReadItem<'a>>,
    #[serde(borrow)]
    pub return_consumed_capacity: Option<Text<'a>>,
}

/// One read of a transaction.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReadItem<'a> {
    #[serde(borrow)]
    pub get: ReadAction<'a>,
}

/// The members of `Get`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReadAction<'a> {
    #[serde(borrow)]
    pub table_name: Text<'a>,
    #[serde(borrow)]
    pub key: Option<Attributes<'a>>,
    #[serde(borrow)]
    pub projection_expression: Option<Text<'a>>,
    pub expression_attribute_names: Option<Names>,
}
