//! `UpdateItem`: changes the attributes of an item, creating it if necessary.

use std::mem;

use kv_api::{Action, Write};
use kv_model::json::Checked;
use kv_model::value::Item;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::Context;
use super::write::{Collection, Surface, counts_indexes, returns, send, write_response};
use crate::capacity::Report;
use crate::error::Error;
use crate::expressions::{RawExpressions, WriteExpressions, check_write_parameters};
use crate::input::{Names, Text, UPDATE_ITEM, Values};
use crate::values;
use crate::{keys, legacy};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    key: Checked<Item>,
    #[serde(borrow)]
    update_expression: Option<Text<'a>>,
    #[serde(borrow)]
    condition_expression: Option<Text<'a>>,
    expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    expression_attribute_values: Option<Values<'a>>,
    #[serde(borrow)]
    return_values: Option<Text<'a>>,
    #[serde(borrow)]
    return_values_on_condition_check_failure: Option<Text<'a>>,
    #[serde(borrow)]
    return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    return_item_collection_metrics: Option<Text<'a>>,
    #[serde(borrow)]
    attribute_updates: Option<&'a RawValue>,
    #[serde(borrow)]
    expected: Option<&'a RawValue>,
    #[serde(borrow)]
    conditional_operator: Option<Text<'a>>,
}

/// The parts of a request that can be validated without the table.
struct Parsed {
    key: Item,
    expressions: WriteExpressions,
}

impl Parsed {
    fn of(request: &mut Request<'_>, surface: Surface) -> Result<Self, Error> {
        let layer = surface.layer();
        let legacy_parameters = [
            ("AttributeUpdates", request.attribute_updates.is_some()),
            ("Expected", request.expected.is_some()),
            (
                "ConditionalOperator",
                request.conditional_operator.is_some(),
            ),
        ];
        check_write_parameters(
            &[
                ("UpdateExpression", request.update_expression.is_some()),
                (
                    "ConditionExpression",
                    request.condition_expression.is_some(),
                ),
            ],
            &legacy_parameters,
            request.expression_attribute_names.is_some(),
            request.expression_attribute_values.is_some(),
        )?;
        let key = values::take(mem::take(&mut request.key), layer)?;
        let changes = legacy::updates(request.attribute_updates, layer)?;
        let operator = request.conditional_operator.as_deref();
        let expected = legacy::expected(request.expected, operator, layer)?;
        let sent = RawExpressions {
            update: request.update_expression.as_deref(),
            condition: request.condition_expression.as_deref(),
            names: request.expression_attribute_names.take(),
            values: request.expression_attribute_values.take(),
        };
        let expressions =
            WriteExpressions::new(sent, (changes, expected), layer, surface.limits())?;
        Ok(Parsed { key, expressions })
    }
}

pub async fn run(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    execute(context, body, Surface::Api, out).await
}

/// Like [`run`], for PartiQL's `UPDATE`. Only the item's size is limited, not that of the
/// expression and its values (paritysuite/dynamodb-conformance, `limits/itemSizeBySurface`, October
/// 2026).
pub(super) async fn run_for_statement(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    execute(context, body, Surface::Statement, out).await
}

/// Parses a body and runs all checks that do not need the table.
///
/// # Errors
/// The error to return to the client.
pub fn check(body: &[u8]) -> Result<(), Error> {
    parse(body, Surface::Api).map(drop)
}

fn parse(body: &[u8], surface: Surface) -> Result<(Request<'_>, Parsed), Error> {
    surface.read(&UPDATE_ITEM, body, Parsed::of)
}

async fn execute(
    context: &Context<'_>,
    body: &[u8],
    surface: Surface,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let (request, Parsed { key, expressions }) = parse(body, surface)?;
    let table = context
        .active_table(&request.table_name, "UpdateItem")
        .await?;
    let keyed = keys::encode_key(&table, &key)?;
    expressions.check_keys(&table)?;
    let report = Report::parse(request.return_consumed_capacity.as_deref());
    let collection = Collection::of(
        &table,
        &keyed.key,
        request.return_item_collection_metrics.as_deref(),
    );
    let write = Write {
        table: table.id.0,
        row: keyed.row,
        key: keyed.key,
        condition: expressions.condition,
        returns: returns(request.return_values.as_deref()).into(),
        return_on_failure: request.return_values_on_condition_check_failure.as_deref()
            == Some("ALL_OLD"),
        action: Some(Action::Update(expressions.update.unwrap_or_default())),
        return_index_capacity: counts_indexes(&table, report),
        // With `AttributeUpdates`, only the item's size is limited.
        check_statement_size: surface == Surface::Api && request.update_expression.is_some(),
        ..Default::default()
    };
    let written = send(context, &table, write).await;
    let written = written.map_err(|error| match request.attribute_updates {
        Some(_) => legacy::translate_error(error),
        None => error,
    })?;
    let name = &request.table_name;
    write_response(&written, report, name, collection.as_ref(), out);
    Ok(())
}
