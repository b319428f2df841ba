//! `BatchGetItem`: reads up to 100 items and 16 MiB from several tables.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::{self as api, Consistency, Get, GetResponse};
use kv_api::tables::Table;
use kv_model::expression::Limits;
use kv_model::value::Item;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::task::JoinSet;

use super::batch::{Outcome, Pairs, classify_outcomes};
use super::get_item::{selection, size};
use super::{Context, consistency, read};
use crate::capacity::{self, Report};
use crate::error::Error;
use crate::expressions::{Selection, check_parameters};
use crate::input::{BATCH_GET_ITEM, Bool, Names, Text};
use crate::keys;
use crate::memory::ItemWriter;
use crate::output::{self, Object};
use crate::values::{self, Layer};
use kv_frontend::Reservation;

const KEYS_MAX: usize = 100;
/// The maximum total size of the returned items. Further keys are left unprocessed.
const RESPONSE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// After this much JSON, the other keys are left unprocessed too. 16 MiB of binary values fit.
const JSON_BYTES_MAX: usize = 22 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    request_items: Pairs<'a, KeysAndAttributes<'a>>,
    #[serde(borrow)]
    return_consumed_capacity: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeysAndAttributes<'a> {
    #[serde(borrow)]
    keys: Vec<&'a RawValue>,
    consistent_read: Option<Bool>,
    #[serde(borrow)]
    projection_expression: Option<Text<'a>>,
    expression_attribute_names: Option<Names>,
    #[serde(borrow)]
    attributes_to_get: Option<Vec<Text<'a>>>,
}

/// The validated part of a request for one table.
struct Part<'r, 'a> {
    /// The table name or ARN as it was sent. The response repeats it.
    name: &'r str,
    sent: &'r KeysAndAttributes<'a>,
    keys: Vec<Item>,
    selection: Option<Selection>,
    consistency: Consistency,
}

/// The part of a response for one table.
#[derive(Default)]
struct TableResponse {
    /// The index of the key, the item and its capacity units.
    found: Vec<(usize, Bytes, f64)>,
    units: f64,
    unprocessed: Vec<usize>,
}

pub async fn run(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&BATCH_GET_ITEM, body)?;
    let parts = check(&request)?;
    let mut gets = Vec::new();
    for part in &parts {
        let table = context.active_table(part.name, "BatchGetItem").await?;
        for row in rows(part, &table)? {
            let get = Get {
                table: table.id.0,
                row,
                consistency: part.consistency.into(),
                ..Default::default()
            };
            let (database, caller) = (Arc::clone(context.database), context.caller.clone());
            let (deadline, memory) = (context.deadline, context.memory.clone());
            gets.push(async move {
                let got = database.get(&caller, get, deadline).await?;
                // Reserve the item and about as much for its JSON, or leave the key unprocessed.
                let bytes = 2 * got.item.as_ref().map_or(0, Bytes::len);
                match memory.try_grow(bytes) {
                    Ok(()) => Ok(got),
                    Err(error) => Err(api::Error::Throttled(error.to_string())),
                }
            });
        }
    }
    // Each read has a task, because it may wait for the disk. They end when the set is dropped.
    let mut tasks = JoinSet::new();
    let reserved = context.memory.bytes();
    for (index, get) in gets.into_iter().enumerate() {
        tasks.spawn(async move { (index, get.await) });
    }
    let mut results = Vec::with_capacity(tasks.len());
    while let Some(joined) = tasks.join_next().await {
        results.push(joined.map_err(|error| api::Error::Unavailable(error.to_string()))?);
    }
    results.sort_unstable_by_key(|(index, _)| *index);
    let outcomes = classify_outcomes(results.into_iter().map(|(_, result)| result))?;
    let response = collect(&parts, outcomes);
    let found = response.iter().flat_map(|response| &response.found);
    context
        .memory
        .shrink_to(reserved + found.map(|(_, item, _)| item.len()).sum::<usize>());
    let report = Report::parse(request.return_consumed_capacity.as_deref());
    write_response(context.memory, &parts, response, report, out)
}

/// Runs the checks that do not need the tables.
fn check<'r, 'a>(request: &'r Request<'a>) -> Result<Vec<Part<'r, 'a>>, Error> {
    check_not_mixed(request)?;
    let mut count = 0;
    let mut parts = Vec::new();
    for (name, sent) in &request.request_items.0 {
        check_parameters(
            &[("ProjectionExpression", sent.projection_expression.is_some())],
            &[("AttributesToGet", sent.attributes_to_get.is_some())],
            sent.expression_attribute_names.is_some(),
            false,
        )?;
        let parsed: Vec<Item> = sent
            .keys
            .iter()
            .map(|key| values::parse_item(key, Layer::Current))
            .collect::<Result<_, _>>()?;
        count += parsed.len();
        if count > KEYS_MAX {
            return Err(Error::validation(
                "Too many items requested for the BatchGetItem call",
            ));
        }
        let selection = selection(
            sent.projection_expression.as_deref(),
            sent.attributes_to_get.as_deref(),
            sent.expression_attribute_names.clone(),
            Limits::DynamoDb,
        )?;
        let mut seen = HashSet::new();
        if !parsed
            .iter()
            .all(|key| seen.insert(kv_model::encoding::item::encode(key)))
        {
            return Err(Error::validation(
                "Provided list of item keys contains duplicates",
            ));
        }
        parts.push(Part {
            name,
            sent,
            keys: parsed,
            selection,
            consistency: consistency(sent.consistent_read),
        });
    }
    Ok(parts)
}

/// Rejects a mix of expressions and legacy parameters, even across different tables
/// (paritysuite/dynamodb-conformance, `error-messages/batchGetItem`).
fn check_not_mixed(request: &Request<'_>) -> Result<(), Error> {
    let sent = || request.request_items.0.iter().map(|(_, sent)| sent);
    let expression = sent().any(|sent| sent.projection_expression.is_some());
    let attributes = sent().any(|sent| sent.attributes_to_get.is_some());
    check_parameters(
        &[("ProjectionExpression", expression)],
        &[("AttributesToGet", attributes)],
        false,
        false,
    )
}

fn rows(part: &Part<'_, '_>, table: &Table) -> Result<Vec<Bytes>, Error> {
    if let Some(selection) = &part.selection {
        selection.check_keys(table)?;
    }
    part.keys
        .iter()
        .map(|key| Ok(keys::encode_key(table, key)?.row))
        .collect()
}

/// Groups the outcomes by table, up to the size limit of a response.
fn collect(parts: &[Part<'_, '_>], outcomes: Vec<Outcome<GetResponse>>) -> Vec<TableResponse> {
    let mut outcomes = outcomes.into_iter();
    let mut bytes = 0;
    let of_part = |part: &Part<'_, '_>| {
        let mut response = TableResponse::default();
        for (index, outcome) in outcomes.by_ref().take(part.keys.len()).enumerate() {
            let Outcome::Done(got) = outcome else {
                response.unprocessed.push(index);
                continue;
            };
            let size = got.item.as_deref().map_or(0, size);
            if bytes > 0 && bytes + size > RESPONSE_BYTES_MAX {
                response.unprocessed.push(index);
                continue;
            }
            bytes += size;
            let units = capacity::read_units(size, part.consistency == Consistency::Strong);
            match got.item {
                Some(item) => response.found.push((index, item, units)),
                None => response.units += units,
            }
        }
        response
    };
    parts.iter().map(of_part).collect()
}

fn write_response(
    memory: &Reservation,
    parts: &[Part<'_, '_>],
    mut response: Vec<TableResponse>,
    report: Report,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut items = ItemWriter::new(memory);
    output::object(out, |o| {
        o.object("Responses", |o| {
            for (part, response) in parts.iter().zip(&mut response) {
                o.value_escaped(part.name, |out| {
                    out.push(b'[');
                    for (at, (index, item, units)) in response.found.iter().enumerate() {
                        if out.len() > JSON_BYTES_MAX {
                            response.unprocessed.push(*index);
                            continue;
                        }
                        out.extend((at > 0).then_some(b','));
                        items.item(item, part.selection.as_ref(), out);
                        response.units += units;
                    }
                    out.push(b']');
                });
            }
        });
        let both = || parts.iter().zip(&response);
        o.object("UnprocessedKeys", |o| {
            for (part, response) in both().filter(|(_, response)| !response.unprocessed.is_empty())
            {
                o.value_escaped(part.name, |out| {
                    output::object(out, |o| {
                        write_unprocessed(o, part.sent, &response.unprocessed)
                    });
                });
            }
        });
        if report != Report::None {
            o.array("ConsumedCapacity", both(), |(part, response), out| {
                output::object(out, |o| {
                    capacity::describe(o, report, part.name, response.units)
                });
            });
        }
    });
    items.finish()
}

/// Writes the unprocessed part of a request as it was sent.
fn write_unprocessed(o: &mut Object<'_>, sent: &KeysAndAttributes<'_>, unprocessed: &[usize]) {
    let keys = unprocessed.iter().filter_map(|index| sent.keys.get(*index));
    o.array("Keys", keys, |key, out| {
        out.extend_from_slice(key.get().as_bytes())
    });
    if let Some(consistent) = sent.consistent_read {
        o.bool("ConsistentRead", consistent.0);
    }
    if let Some(text) = &sent.projection_expression {
        o.string("ProjectionExpression", text);
    }
    if let Some(names) = &sent.expression_attribute_names {
        o.object("ExpressionAttributeNames", |o| {
            for (key, name) in &names.0 {
                o.value_escaped(key, |out| output::string(name, out));
            }
        });
    }
    if let Some(names) = &sent.attributes_to_get {
        o.array("AttributesToGet", names, |name, out| {
            output::string(name, out)
        });
    }
}
