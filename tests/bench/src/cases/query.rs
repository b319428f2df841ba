//! Compares a `Query` of 100 items of 1 KB on `kv-node dev` with DynamoDB Local, whose data is on
//! the same disk.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::{dev, dynamodb_local};
use crate::Setup;
use crate::clients::http::{Http, Requests, TABLE, create_table_of};
use crate::clients::{key_name, value_of};
use crate::load::{Measured, drive, fill, median};
use crate::report::Report;

/// The number of partition keys. Each has `ITEMS` items.
pub const KEYS: u64 = 50;
const ITEMS: u64 = 100;
const BYTES: usize = 1000;
/// The minimum throughput, as a multiple of DynamoDB Local's.
const TARGET: f64 = 3.0;
const SCHEMA: &str = r#""AttributeDefinitions":[{"AttributeName":"p","AttributeType":"S"},{"AttributeName":"n","AttributeType":"N"}],"KeySchema":[{"AttributeName":"p","KeyType":"HASH"},{"AttributeName":"n","KeyType":"RANGE"}]"#;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    prepare(setup, address).await?;
    let baseline = dynamodb_local(setup).await?;
    if let Some((_, address)) = &baseline {
        prepare(setup, *address).await?;
    }
    let queries = queries(true);
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..setup.runs {
        ours.push(measure(setup, address, node.pid(), &queries).await?);
        if let Some((server, address)) = &baseline {
            theirs.push(measure(setup, *address, server.pid(), &queries).await?);
        }
    }
    let ours = median(ours);
    report.heading("Query of 100 items of 1 KB, one node");
    report.side("kv-node dev", &ours);
    if theirs.is_empty() {
        report.note("skipping DynamoDB Local; pass --dynamodb-local to compare with it");
        return Ok(());
    }
    let theirs = median(theirs);
    report.side("DynamoDB Local on disk", &theirs);
    let ratio = ours.per_second / theirs.per_second;
    report.target(
        "Query 100 items of 1 KB: throughput, times DynamoDB Local's (at least 3)",
        format!("{ratio:.1} ({:.0} per second)", ours.per_second),
        ratio >= TARGET,
    );
    Ok(())
}

async fn measure(
    setup: &Setup,
    address: SocketAddr,
    pid: u32,
    queries: &Arc<Requests>,
) -> anyhow::Result<Measured> {
    let connections = Http::connect(&[address], setup.connections, queries).await?;
    drive(connections, KEYS, &[pid], setup.time()).await
}

/// Creates the table and writes all items.
pub async fn prepare(setup: &Setup, address: SocketAddr) -> anyhow::Result<()> {
    create_table_of(address, TABLE, SCHEMA).await?;
    let body = |number: u64| {
        let (key, n, value) = (
            key_name(number / ITEMS),
            number % ITEMS,
            value_of(number, BYTES),
        );
        format!(r#"{{"TableName":"{TABLE}","Item":{{"p":{{"S":"{key}"}},"n":{{"N":"{n}"}},"v":{{"S":"{value}"}}}}}}"#).into()
    };
    let bodies: Vec<Bytes> = (0..KEYS * ITEMS).map(body).collect();
    let puts = Requests::of("PutItem", bodies, Vec::new());
    let connections = Http::connect(&[address], setup.connections, &puts).await?;
    fill(connections, KEYS * ITEMS).await
}

/// Builds a query for each key. Its response must contain all items, from the first to the last.
pub fn queries(is_strong: bool) -> Arc<Requests> {
    let body = |key: u64| {
        let key = key_name(key);
        format!(r#"{{"TableName":"{TABLE}","KeyConditionExpression":"p = :p","ExpressionAttributeValues":{{":p":{{"S":"{key}"}}}},"ConsistentRead":{is_strong}}}"#).into()
    };
    let expected = |key: u64| {
        let value = |number| format!("\"{}\"", value_of(number, BYTES)).into();
        vec![
            format!("\"Count\":{ITEMS}").into(),
            value(key * ITEMS),
            value(key * ITEMS + ITEMS - 1),
        ]
    };
    Requests::of(
        "Query",
        (0..KEYS).map(body).collect(),
        (0..KEYS).map(expected).collect(),
    )
}
