//! Compares a `Query` of 100 items of 1 KB on `kv-node dev` with a bare hyper handler that returns
//! a constant of the same size, and with DynamoDB Local, whose data is on the same disk.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{constant, dev, dynamodb_local, measure, warm_up_jvm};
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Requests, TABLE, create_table_of};
use crate::clients::{key_name, value_of};
use crate::load::median;
use crate::report::{Report, SERVER_CPU, THROUGHPUT};

/// The number of partition keys. Each has `ITEMS` items, so the memtables cannot hold them all.
const KEYS: u64 = 1000;
/// DynamoDB Local would take minutes to load as many.
const BASELINE_KEYS: u64 = 50;
const ITEMS: u64 = 100;
const BYTES: usize = 1000;
/// The maximum server CPU time per query, as a multiple of the constant handler's.
const CPU_TARGET: f64 = 5.6;
/// The minimum throughput, as a multiple of DynamoDB Local's.
const TARGET: f64 = 3.0;
const SCHEMA: &str = r#""AttributeDefinitions":[{"AttributeName":"p","AttributeType":"S"},{"AttributeName":"n","AttributeType":"N"}],"KeySchema":[{"AttributeName":"p","KeyType":"HASH"},{"AttributeName":"n","KeyType":"RANGE"}]"#;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    prepare(setup, address, KEYS).await?;
    let (bare, bare_at) = constant(setup, ITEMS as usize * BYTES).await?;
    let baseline = dynamodb_local(setup).await?;
    let queries = queries(true);
    if let Some((_, address)) = &baseline {
        prepare(setup, *address, BASELINE_KEYS).await?;
        warm_up_jvm(setup, *address, &queries, BASELINE_KEYS).await?;
    }
    let any_item = vec![vec!["\"Item\"".into()]];
    let one_query = Requests::of("Query", vec![query(0, true).into()], any_item);
    let (mut ours, mut least, mut theirs) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..setup.runs {
        ours.push(measure(setup, &[address], &[node.pid()], &queries, KEYS).await?);
        least.push(measure(setup, &[bare_at], &[bare.pid()], &one_query, 1).await?);
        if let Some((server, at)) = &baseline {
            theirs.push(measure(setup, &[*at], &[server.pid()], &queries, BASELINE_KEYS).await?);
        }
    }
    let (ours, least) = (median(ours), median(least));
    report.heading("Query of 100 items of 1 KB, one node");
    report.plot(&[THROUGHPUT, SERVER_CPU]);
    report.side("ringkv, 100,000 items", &ours);
    report.side("constant handler", &least);
    let ratio = ours.server_us / least.server_us;
    report.target(
        "Query 100 items of 1 KB: server CPU, times the constant handler's (at most 5.6)",
        format!(
            "{ratio:.1} ({:.0} µs against {:.0})",
            ours.server_us, least.server_us
        ),
        ratio <= CPU_TARGET,
    );
    if theirs.is_empty() {
        report.note("DynamoDB Local was skipped. Pass --dynamodb-local to compare with it.");
        return Ok(());
    }
    let theirs = median(theirs);
    report.side("DynamoDB Local, 5,000 items", &theirs);
    let ratio = ours.per_second / theirs.per_second;
    report.target(
        "Query 100 items of 1 KB: throughput, times DynamoDB Local's (at least 3)",
        format!("{ratio:.1} ({:.0} per second)", ours.per_second),
        ratio >= TARGET,
    );
    Ok(())
}

/// Creates the table and writes the items of `keys` partition keys.
pub async fn prepare(setup: &Setup, address: SocketAddr, keys: u64) -> anyhow::Result<()> {
    create_table_of(address, TABLE, SCHEMA).await?;
    let item = |number: u64| {
        let (key, n) = (key_name(number / ITEMS), number % ITEMS);
        let value = value_of(number, BYTES);
        format!(r#"{{"p":{{"S":"{key}"}},"n":{{"N":"{n}"}},"v":{{"S":"{value}"}}}}"#)
    };
    put_all(&[address], setup.connections, keys * ITEMS, item).await
}

fn query(key: u64, is_strong: bool) -> String {
    let key = key_name(key);
    format!(
        r#"{{"TableName":"{TABLE}","KeyConditionExpression":"p = :p","ExpressionAttributeValues":{{":p":{{"S":"{key}"}}}},"ConsistentRead":{is_strong}}}"#
    )
}

/// Builds a query for each key. Its response must contain all items, from the first to the last.
pub fn queries(is_strong: bool) -> Arc<Requests> {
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
        (0..KEYS).map(|key| query(key, is_strong).into()).collect(),
        (0..KEYS).map(expected).collect(),
    )
}
