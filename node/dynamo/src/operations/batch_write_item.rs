//! `BatchWriteItem`: up to 25 puts and deletes in several tables. Each write is atomic, but the
//! batch is not.

use std::collections::HashSet;
use std::sync::Arc;

use kv_api::{Action, ReturnValues, Write, WriteResponse};
use kv_api::tables::Table;
use kv_model::encoding::item;
use kv_model::value::{Item, check_item};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::batch::{Outcome, Pairs, run_all};
use super::write::{Collection, counts_indexes, write_collections};
use super::{Context, read};
use crate::capacity::{self, Report};
use crate::error::Error;
use crate::input::{BATCH_WRITE_ITEM, Text};
use crate::values::{self, Layer};
use crate::{keys, output};

const WRITES_MAX: usize = 25;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    request_items: Pairs<'a, Vec<&'a RawValue>>,
    #[serde(borrow)]
    return_consumed_capacity: Option<Text<'a>>,
    #[serde(borrow)]
    return_item_collection_metrics: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WriteRequest<'a> {
    #[serde(borrow)]
    put_request: Option<PutRequest<'a>>,
    #[serde(borrow)]
    delete_request: Option<DeleteRequest<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PutRequest<'a> {
    #[serde(borrow)]
    item: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteRequest<'a> {
    #[serde(borrow)]
    key: &'a RawValue,
}

enum Change {
    Put(Item),
    Delete(Item),
}

/// The validated part of a request for one table.
struct Part<'r, 'a> {
    /// The table name or ARN as it was sent. The response repeats it.
    name: &'r str,
    sent: &'r [&'a RawValue],
    changes: Vec<Change>,
}

pub async fn run(
    context: &Context<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&BATCH_WRITE_ITEM, body)?;
    let parts = check(&request)?;
    // Validate all writes before executing any.
    let report = Report::parse(request.return_consumed_capacity.as_deref());
    let requested = request.return_item_collection_metrics.as_deref();
    let mut writes = Vec::new();
    let mut collections: Vec<Vec<Collection>> = Vec::new();
    for part in &parts {
        let table = context.active_table(part.name, "BatchWriteItem").await?;
        let of_part = prepare_writes(part, &table, report)?;
        let touched = of_part
            .iter()
            .filter_map(|write| Collection::of(&table, &write.key, requested));
        collections.push(touched.collect());
        writes.extend(of_part);
    }
    let tasks = writes.into_iter().map(|write| {
        let (database, caller) = (Arc::clone(context.database), context.caller.clone());
        let deadline = context.deadline;
        async move { database.write(&caller, write, deadline).await }
    });
    let outcomes = run_all(tasks.collect()).await?;
    write_response(&parts, &outcomes, report, &collections, out);
    Ok(())
}

/// Runs the checks that do not need the tables.
fn check<'r, 'a>(request: &'r Request<'a>) -> Result<Vec<Part<'r, 'a>>, Error> {
    let mut count = 0;
    let mut parts = Vec::new();
    for (name, sent) in &request.request_items.0 {
        let mut changes = Vec::with_capacity(sent.len());
        for one in sent {
            changes.push(change(one)?);
            count += 1;
            if count > WRITES_MAX {
                return Err(Error::validation(
                    "Too many items requested for the BatchWriteItem call",
                ));
            }
        }
        parts.push(Part {
            name,
            sent,
            changes,
        });
    }
    Ok(parts)
}

fn change(sent: &RawValue) -> Result<Change, Error> {
    let request: WriteRequest<'_> =
        serde_json::from_str(sent.get()).map_err(|_| Error::Serialization(None))?;
    match (request.put_request, request.delete_request) {
        (Some(put), None) => {
            let new = values::parse_item(put.item, Layer::Older)?;
            check_item(&new).map_err(|error| Error::Validation(error.to_string()))?;
            Ok(Change::Put(new))
        }
        (None, Some(delete)) => Ok(Change::Delete(values::parse_item(
            delete.key,
            Layer::Older,
        )?)),
        (Some(_), Some(_)) | (None, None) => Err(Error::validation(
            "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes",
        )),
    }
}

fn prepare_writes(part: &Part<'_, '_>, table: &Table, report: Report) -> Result<Vec<Write>, Error> {
    let return_index_capacity = counts_indexes(table, report);
    let mut rows = HashSet::new();
    let mut writes = Vec::with_capacity(part.changes.len());
    for change in &part.changes {
        let (keyed, action) = match change {
            Change::Put(new) => {
                let keyed = keys::key_of_batch_item(table, new)?;
                let encoded = item::encode(new);
                keys::check_indexes(table, &encoded)?;
                (keyed, Action::Put(encoded))
            }
            Change::Delete(key) => (keys::encode_key(table, key)?, Action::Delete(true)),
        };
        if !rows.insert(keyed.row.clone()) {
            return Err(Error::validation(
                "Provided list of item keys contains duplicates",
            ));
        }
        writes.push(Write {
            table: table.id.0,
            row: keyed.row,
            key: keyed.key,
            condition: None,
            returns: ReturnValues::None.into(),
            action: Some(action),
            return_index_capacity,
            ..Default::default()
        });
    }
    Ok(writes)
}

fn write_response(
    parts: &[Part<'_, '_>],
    outcomes: &[Outcome<WriteResponse>],
    report: Report,
    collections: &[Vec<Collection>],
    out: &mut Vec<u8>,
) {
    let mut rest = outcomes;
    let mut by_part = Vec::with_capacity(parts.len());
    for part in parts {
        let (mine, others) = rest.split_at(part.changes.len().min(rest.len()));
        by_part.push((part, mine));
        rest = others;
    }
    output::object(out, |o| {
        o.object("UnprocessedItems", |o| {
            for (part, outcomes) in &by_part {
                let sent = part.sent.iter().zip(*outcomes);
                let mut left = sent
                    .filter(|(_, outcome)| matches!(outcome, Outcome::Unprocessed))
                    .peekable();
                if left.peek().is_some() {
                    o.value_escaped(part.name, |out| {
                        output::array(out, left, |(sent, _), out| {
                            out.extend_from_slice(sent.get().as_bytes());
                        });
                    });
                }
            }
        });
        let metrics = by_part.iter().zip(collections);
        let mut metrics = metrics
            .filter(|(_, touched)| !touched.is_empty())
            .peekable();
        if metrics.peek().is_some() {
            o.object("ItemCollectionMetrics", |o| {
                for ((part, outcomes), touched) in metrics {
                    o.value_escaped(part.name, |out| {
                        let bytes = outcomes.iter().map(|outcome| match outcome {
                            Outcome::Done(written) => written.collection_bytes,
                            Outcome::Unprocessed => 0,
                        });
                        write_collections(touched.iter().zip(bytes), out);
                    });
                }
            });
        }
        if report != Report::None {
            o.array("ConsumedCapacity", &by_part, |(part, outcomes), out| {
                let units = outcomes.iter().map(|outcome| match outcome {
                    Outcome::Done(written) => {
                        capacity::write_units(written.old_size, written.new_size)
                    }
                    Outcome::Unprocessed => 0.0,
                });
                let units = units.sum();
                let used =
                    capacity::sum_index_usage(outcomes.iter().filter_map(
                        |outcome| match outcome {
                            Outcome::Done(written) => Some(&written.indexes[..]),
                            Outcome::Unprocessed => None,
                        },
                    ));
                output::object(out, |o| {
                    capacity::describe_with_indexes(o, report, part.name, units, &used);
                });
            });
        }
    });
}
