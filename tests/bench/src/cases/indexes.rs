//! Measures the CPU time that two global indexes add to a durable `PutItem` of 1 KB on `kv-node
//! dev`.
//!
//! Each put creates an item, and therefore an entry with all attributes in each index. Indexes are
//! updated asynchronously, so the measurement ends only when the last item is in both.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;

use super::dev;
use crate::Setup;
use crate::clients::http::{Http, Requests, create_table, create_table_of};
use crate::clients::{key_name, value_of};
use crate::load::{Connection, fill};
use crate::process::cpu_seconds;
use crate::report::Report;

/// The number of items per run.
const KEYS: u64 = 10_000;
pub(super) const BYTES: usize = 1000;
/// The key attributes of the indexes.
pub(super) const INDEXES: [&str; 2] = ["x", "y"];
/// The time that the indexes may take to catch up.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum CPU time, as a multiple of that of a put without indexes.
const TARGET: f64 = 2.5;

/// The throughput of puts and the server CPU time per put.
#[derive(Clone, Copy)]
struct Cost {
    per_second: f64,
    server_us: f64,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    create_table(address, "plain").await?;
    create_table_of(address, "indexed", &schema()).await?;
    let (mut plain, mut indexed) = (Vec::new(), Vec::new());
    for run in 0..setup.runs as u64 {
        plain.push(cost(setup, address, node.pid(), "plain", &[], run).await?);
        indexed.push(cost(setup, address, node.pid(), "indexed", &INDEXES, run).await?);
    }
    let (plain, indexed) = (median(plain), median(indexed));
    println!("\n## Durable PutItem 1 KB, one node, until it is in all indexes");
    for (name, cost) in [("no index", plain), ("two global indexes", indexed)] {
        println!(
            "{name:<34} {:>9.0} per second, {:>6.1} server µs/op",
            cost.per_second, cost.server_us
        );
    }
    let ratio = indexed.server_us / plain.server_us;
    report.target(
        "PutItem 1 KB with two global indexes: server CPU, times that without (at most 2.5)",
        format!("{ratio:.2} ({:.1} µs)", indexed.server_us),
        ratio <= TARGET,
    );
    Ok(())
}

/// Puts new items over all connections, and waits until the last ones are in each index.
async fn cost(
    setup: &Setup,
    address: SocketAddr,
    pid: u32,
    table: &str,
    indexes: &[&str],
    run: u64,
) -> anyhow::Result<Cost> {
    let first = run * KEYS;
    let puts = Requests::of(
        "PutItem",
        (first..first + KEYS).map(|key| put(table, key)).collect(),
        Vec::new(),
    );
    let connections = Http::connect(&[address], setup.connections, &puts).await?;
    let (before, began) = (cpu_seconds(pid)?, Instant::now());
    fill(connections, KEYS).await?;
    let took = began.elapsed();
    // Each partition's changes reach an index in order, and the last puts went to every partition.
    let last = first + KEYS.saturating_sub(setup.connections as u64)..first + KEYS;
    for index in indexes {
        let keys: Vec<u64> = last.clone().collect();
        wait_for_index(address, table, index, &keys).await?;
    }
    let after = cpu_seconds(pid)?;
    Ok(Cost {
        per_second: KEYS as f64 / took.as_secs_f64(),
        server_us: (after - before) / KEYS as f64 * 1e6,
    })
}

/// Waits until the index contains `keys`.
async fn wait_for_index(
    address: SocketAddr,
    table: &str,
    index: &str,
    keys: &[u64],
) -> anyhow::Result<()> {
    let expected = vec![vec![Bytes::from_static(b"\"Count\":1")]; keys.len()];
    let bodies = keys.iter().map(|key| query(table, index, *key)).collect();
    let queries: Arc<Requests> = Requests::of("Query", bodies, expected);
    let mut connection = Http::to(address, &queries).await?;
    let deadline = Instant::now() + TIMEOUT;
    for n in 0..keys.len() as u64 {
        while let Err(error) = connection.call(n).await {
            ensure!(
                Instant::now() < deadline,
                "{index} did not catch up: {error}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

pub(super) fn put(table: &str, key: u64) -> Bytes {
    let (name, value) = (key_name(key), value_of(key, BYTES));
    format!(r#"{{"TableName":"{table}","Item":{{"id":{{"S":"{name}"}},"x":{{"S":"x-{name}"}},"y":{{"S":"y-{name}"}},"v":{{"S":"{value}"}}}}}}"#).into()
}

fn query(table: &str, index: &str, key: u64) -> Bytes {
    let name = key_name(key);
    format!(r#"{{"TableName":"{table}","IndexName":"by-{index}","KeyConditionExpression":"{index} = :k","ExpressionAttributeValues":{{":k":{{"S":"{index}-{name}"}}}},"Select":"COUNT"}}"#).into()
}

/// Returns a schema with the key `id` and one index per attribute in [`INDEXES`]. The indexes
/// project all attributes.
pub(super) fn schema() -> String {
    let attributes =
        INDEXES.map(|name| format!(r#",{{"AttributeName":"{name}","AttributeType":"S"}}"#));
    let indexes = INDEXES.map(|name| {
        format!(r#"{{"IndexName":"by-{name}","KeySchema":[{{"AttributeName":"{name}","KeyType":"HASH"}}],"Projection":{{"ProjectionType":"ALL"}}}}"#)
    });
    format!(
        r#""AttributeDefinitions":[{{"AttributeName":"id","AttributeType":"S"}}{}],"KeySchema":[{{"AttributeName":"id","KeyType":"HASH"}}],"GlobalSecondaryIndexes":[{}]"#,
        attributes.concat(),
        indexes.join(",")
    )
}

/// Returns the run with the median cost.
fn median(mut runs: Vec<Cost>) -> Cost {
    runs.sort_by(|a, b| a.server_us.total_cmp(&b.server_us));
    runs[runs.len() / 2]
}
