//! `GetItem`: reads one item by its key.
//!
//! This is the hot path. Without a projection, the encoded item is converted directly to JSON.

use std::mem;

use kv_api::{Consistency, Get};
use kv_model::encoding::item;
use kv_model::expression::Limits;
use kv_model::json::Checked;
use kv_model::value::Item;
use serde::Deserialize;

use super::{Context, consistency, read_and};
use crate::capacity::{self, Report};
use crate::error::Error;
use crate::expressions::{Expressions, Selection, check_parameters};
use crate::input::{Bool, GET_ITEM, Names, Text};
use crate::memory::ItemWriter;
use crate::values::{self, Layer};
use crate::{keys, output};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    key: Checked<Item>,
    consistent_read: Option<Bool>,
    #[serde(borrow)]
    return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    projection_expression: Option<Text<'a>>,
    expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    attributes_to_get: Option<Vec<Text<'a>>>,
}

/// Returns the key and the projection, validated as far as possible without the table.
fn parse(request: &mut Request<'_>, limits: Limits) -> Result<(Item, Option<Selection>), Error> {
    check_parameters(
        &[(
            "ProjectionExpression",
            request.projection_expression.is_some(),
        )],
        &[("AttributesToGet", request.attributes_to_get.is_some())],
        request.expression_attribute_names.is_some(),
        false,
    )?;
    let key = values::take(mem::take(&mut request.key), Layer::Current)?;
    let selection = selection(
        request.projection_expression.as_deref(),
        request.attributes_to_get.as_deref(),
        request.expression_attribute_names.take(),
        limits,
    )?;
    Ok((key, selection))
}

pub async fn run(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let limits = context.operation.limits();
    let (request, (key, selection)) = read_and(&GET_ITEM, body, |request| parse(request, limits))?;
    let table = context.active_table(&request.table_name, "GetItem").await?;
    let keyed = keys::encode_key(&table, &key)?;
    if let Some(selection) = &selection {
        selection.check_keys(&table)?;
    }
    let consistency = consistency(request.consistent_read);
    let get = Get {
        table: table.id.0,
        row: keyed.row,
        consistency: consistency.into(),
        ..Default::default()
    };
    let got = context
        .database
        .get(&context.caller, get, context.deadline)
        .await?;
    let report = Report::parse(request.return_consumed_capacity.as_deref());
    let mut items = ItemWriter::new(context.memory);
    output::object(out, |o| {
        if let Some(encoded) = &got.item {
            o.value("Item", |out| items.item(encoded, selection.as_ref(), out));
        }
        if report != Report::None {
            let size = got.item.as_ref().map_or(0, |encoded| size(encoded));
            let units = capacity::read_units(size, consistency == Consistency::Strong);
            capacity::report(o, report, &request.table_name, units);
        }
    });
    items.finish()
}

/// Parses `ProjectionExpression` or `AttributesToGet`.
pub(super) fn selection(
    projection: Option<&str>,
    attributes: Option<&[Text<'_>]>,
    names: Option<Names>,
    limits: Limits,
) -> Result<Option<Selection>, Error> {
    if let Some(attributes) = attributes {
        return Selection::from_attributes(attributes).map(Some);
    }
    let Some(text) = projection else {
        return Ok(None);
    };
    let mut expressions = Expressions::new(names, None, Layer::Current, limits)?;
    let selection = Selection::parse(text, &mut expressions)?;
    expressions.check_all_used()?;
    Ok(Some(selection))
}

/// Returns the size of an encoded item by DynamoDB's rules, in bytes.
pub(super) fn size(encoded: &[u8]) -> u64 {
    item::size(encoded).unwrap_or(encoded.len()) as u64
}
