//! Compares a `Query` of 100 items of 1 KB on `kv-node dev` with a bare hyper handler that returns
//! a constant of the same size.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{constant, dev, measure};
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Requests, TABLE, create_table_of};
use crate::clients::{key_name, value_of};
use crate::load::median;
use crate::report::{Report, SERVER_CPU, THROUGHPUT};

/// The number of partition keys. Each has `ITEMS` items, so the memtables cannot hold them all.
const KEYS: u64 = 1000;
const ITEMS: u64 = 100;
const BYTES: usize = 1000;
/// The maximum server CPU time per query, as a multiple of the constant handler's.
const CPU_TARGET: f64 = 5.6;
const SCHEMA: &str = r#""AttributeDefinitions":[{"AttributeName":"p","AttributeType":"S"},{"AttributeName":"n","AttributeType":"N"}],"KeySchema":[{"AttributeName":"p","KeyType":"HASH"},{"AttributeName":"n","KeyType":"RANGE"}]"#;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    prepare(setup, address, KEYS).await?;
    let (bare, bare_at) = constant(setup, ITEMS as usize * BYTES).await?;
    let queries = queries(true);
    let any_item = vec![vec!["\"Item\"".into()]];
    let one_query = Requests::of("Query", vec![query(0, true).into()], any_item);
    let (mut ours, mut least) = (Vec::new(), Vec::new());
    for _ in 0..setup.runs {
        ours.push(measure(setup, &[address], &[node.pid()], &queries, KEYS).await?);
        least.push(measure(setup, &[bare_at], &[bare.pid()], &one_query, 1).await?);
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
