//! `PutItem`: creates or replaces an item.

use std::mem;

use kv_api::{Action, Write};
use kv_model::encoding::item;
use kv_model::json::Checked;
use kv_model::value::{Item, check_item};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::Context;
use super::write::{
    Collection, Surface, check_returns_old, counts_indexes, returns, send, write_response,
};
use crate::capacity::Report;
use crate::error::Error;
use crate::expressions::{RawExpressions, WriteExpressions, check_write_parameters};
use crate::input::{Names, PUT_ITEM, Text, Values};
use crate::values;
use crate::{keys, legacy};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    item: Checked<Item>,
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
    expected: Option<&'a RawValue>,
    #[serde(borrow)]
    conditional_operator: Option<Text<'a>>,
}

/// The parts of a request that can be validated without the table.
struct Parsed {
    new: Item,
    expressions: WriteExpressions,
}

impl Parsed {
    fn of(request: &mut Request<'_>, surface: Surface) -> Result<Self, Error> {
        let layer = surface.layer();
        let legacy_parameters = [
            ("Expected", request.expected.is_some()),
            (
                "ConditionalOperator",
                request.conditional_operator.is_some(),
            ),
        ];
        check_write_parameters(
            &[(
                "ConditionExpression",
                request.condition_expression.is_some(),
            )],
            &legacy_parameters,
            request.expression_attribute_names.is_some(),
            request.expression_attribute_values.is_some(),
        )?;
        let new = values::take(mem::take(&mut request.item), layer)?;
        check_returns_old(request.return_values.as_deref())?;
        check_item(&new).map_err(|error| Error::Validation(error.to_string()))?;
        let expected = legacy::expected(
            request.expected,
            request.conditional_operator.as_deref(),
            layer,
        )?;
        let sent = RawExpressions {
            update: None,
            condition: request.condition_expression.as_deref(),
            names: request.expression_attribute_names.take(),
            values: request.expression_attribute_values.take(),
        };
        let expressions = WriteExpressions::new(sent, (None, expected), layer, surface.limits())?;
        Ok(Parsed { new, expressions })
    }
}

pub async fn run(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    execute(context, body, Surface::Api, out).await
}

/// Like [`run`], for a PartiQL statement.
pub(super) async fn run_for_statement(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    execute(context, body, Surface::Statement, out).await
}

async fn execute(
    context: &Context<'_>,
    body: &[u8],
    surface: Surface,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let (request, Parsed { new, expressions }) = surface.read(&PUT_ITEM, body, Parsed::of)?;
    let table = context.active_table(&request.table_name, "PutItem").await?;
    let keyed = keys::key_of_item(&table, &new)?;
    let encoded = item::encode(&new);
    keys::check_indexes(&table, &encoded)?;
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
        action: Some(Action::Put(encoded)),
        return_index_capacity: counts_indexes(&table, report),
        ..Default::default()
    };
    let written = send(context, &table, write).await?;
    let name = &request.table_name;
    write_response(&written, report, name, collection.as_ref(), out);
    Ok(())
}
