//! `ListStreams`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use kv_api as api;
use kv_api::tables::{Stream, Table};
use serde::Deserialize;

use super::super::{OperationContext, read};
use super::arn_of;
use crate::describe::label;
use crate::error::Error;
use crate::input::{Int, LIST_STREAMS, Text, table_name_of};
use crate::output;

const LIMIT: usize = 100;
/// The maximum number of tables that one request examines.
const TABLES_MAX: usize = 10_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    table_name: Option<Text<'a>>,
    limit: Option<Int>,
    #[serde(borrow)]
    exclusive_start_stream_arn: Option<Text<'a>>,
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&LIST_STREAMS, body)?;
    let limit = request
        .limit
        .and_then(|limit| usize::try_from(limit.0).ok());
    let limit = limit.unwrap_or(LIMIT).min(LIMIT);
    if let Some(name) = &request.table_name {
        context.check_own(name)?;
        context.check_table(name, context.operation.name())?;
    }
    let after = request.exclusive_start_stream_arn.as_deref();
    if after.is_some_and(|arn| !arn.starts_with("arn:") || !arn.contains("/stream/")) {
        return Err(Error::validation("Invalid StreamArn"));
    }
    let tables = tables(context, request.table_name.as_deref().map(table_name_of)).await?;
    let mut streams: Vec<(String, &Stream, &str)> = Vec::new();
    for table in tables.values() {
        for stream in &table.streams {
            streams.push((arn_of(table, stream, context.region), stream, &table.name));
        }
    }
    streams.retain(|(arn, ..)| after.is_none_or(|after| sort_key(arn) > sort_key(after)));
    streams.sort_by(|a, b| sort_key(&a.0).cmp(&sort_key(&b.0)));
    let more = streams.len() > limit;
    streams.truncate(limit);
    output::object(out, |o| {
        o.array("Streams", &streams, |(arn, stream, table), out| {
            output::object(out, |o| {
                o.string("StreamArn", arn);
                o.string("TableName", table);
                o.string("StreamLabel", &label(stream.created_ms));
            });
        });
        if let Some((arn, _, _)) = streams.last().filter(|_| more) {
            o.string("LastEvaluatedStreamArn", arn);
        }
    });
    Ok(())
}

/// Returns the sort key of a stream. The newest comes first, as in the example in DynamoDB's
/// reference, because applications assume that a table's first stream is the active one.
fn sort_key(arn: &str) -> (Reverse<&str>, &str) {
    let (table, label) = arn.rsplit_once("/stream/").unwrap_or_default();
    (Reverse(label), table)
}

/// Returns the caller's tables by ID, including deleted ones, optionally filtered by name.
async fn tables(
    context: &OperationContext<'_>,
    name: Option<&str>,
) -> Result<BTreeMap<u64, Arc<Table>>, Error> {
    let (database, account) = (context.database, &context.caller.account);
    let names = match name {
        Some(name) => vec![name.to_owned()],
        None => {
            let all = database
                .catalog()
                .tables(account, None, TABLES_MAX, context.deadline);
            all.await?
        }
    };
    let mut tables = Vec::new();
    for name in names {
        match database
            .catalog()
            .table(account, &name, context.deadline)
            .await
        {
            Ok(table) => tables.push(table),
            Err(api::Error::TableNotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // Read the deleted tables last, so that a concurrent deletion cannot hide a table.
    tables.extend(database.catalog().deleted_tables(account, name));
    tables.retain(|table| context.permissions.covers(&table.name));
    let by_id = tables.into_iter().map(|table| (table.id.0, table));
    Ok(by_id.collect())
}
