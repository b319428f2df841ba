//! Counts the Raft entries that indexes and transactions add to writes, and measures what they cost
//! in throughput.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use kv_bench::values::value_of;
use serde_json::{Value, json};

use super::local::Local;
use crate::Setup;
use crate::clients::http::{Link, create_partitioned};
use crate::load::{Connection, drive_each, middle};
use crate::report::{Report, THROUGHPUT};

const PARTITIONS: usize = 24;
const INDEXES: usize = 5;
const PUTS: u64 = 20_000;
const GROUPS: u64 = 1_500;
const GROUP_ITEMS: u64 = 25;
const BYTES: usize = 100;
/// The indexes and the checkpoints catch up within this time, and so do the metrics.
const SETTLE: Duration = Duration::from_secs(3);
const ENTRIES: &str = "Raft entries per operation";

/// A connection whose call `n` sends body `n`.
struct Writer {
    link: Link,
    operation: &'static str,
    bodies: Arc<[Bytes]>,
}

impl Connection for Writer {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let body = String::from_utf8(self.bodies[n as usize].to_vec())?;
        let response = self.link.call_with_retries(self.operation, body).await?;
        let is_complete = response == "{}" || response == r#"{"UnprocessedItems":{}}"#;
        ensure!(is_complete, "{}", String::from_utf8_lossy(&response));
        Ok(())
    }
}

fn schema(indexes: usize) -> String {
    let key = |name: &str, kind| json!({"AttributeName": name, "KeyType": kind});
    let names = Vec::from_iter((0..indexes).map(|n| format!("g{n}")));
    let attributes = ["id", "sk"]
        .into_iter()
        .chain(names.iter().map(String::as_str));
    let attribute = |name| json!({"AttributeName": name, "AttributeType": "S"});
    let mut members = json!({
        "AttributeDefinitions": Vec::from_iter(attributes.map(attribute)),
        "KeySchema": [key("id", "HASH"), key("sk", "RANGE")],
    });
    if indexes > 0 {
        members["GlobalSecondaryIndexes"] = Value::from_iter(names.iter().map(|name| {
            json!({
                "IndexName": format!("by-{name}"),
                "KeySchema": [key(name, "HASH")],
                "Projection": {"ProjectionType": "ALL"},
                "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1},
            })
        }));
    }
    let object = members.to_string();
    object[1..object.len() - 1].to_owned()
}

/// Returns item `sort` of a collection. It has a key for each index.
fn item(collection: u64, sort: u64) -> Value {
    let value = value_of(collection * GROUP_ITEMS + sort, BYTES);
    let text = |text: &str| json!({"S": text});
    let mut item = json!({"id": text(&collection.to_string()), "sk": text(&sort.to_string())});
    for n in 0..INDEXES {
        item[format!("g{n}")] = text(&value[n * 8..][..8]);
    }
    item["v"] = text(&value);
    item
}

fn put(table: &str, collection: u64) -> Value {
    json!({"TableName": table, "Item": item(collection, 0)})
}

fn batch(collection: u64) -> Value {
    let put = |sort| json!({"PutRequest": {"Item": item(collection, sort)}});
    json!({"RequestItems": {"plain": Vec::from_iter((0..GROUP_ITEMS).map(put))}})
}

fn transaction(collection: u64) -> Value {
    let put = |sort| json!({"Put": {"TableName": "plain", "Item": item(collection, sort)}});
    // The SDKs always send a token.
    let token = format!("token-{collection}");
    json!({"ClientRequestToken": token, "TransactItems": Vec::from_iter((0..GROUP_ITEMS).map(put))})
}

/// A kind of request: its name, its operation, and its body for a new collection.
type Workload = (&'static str, &'static str, fn(u64) -> Value);

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let (servers, pids) = cluster.servers()?;
    create_partitioned(servers[0], "plain", PARTITIONS, &schema(0)).await?;
    create_partitioned(servers[0], "indexed", PARTITIONS, &schema(INDEXES)).await?;
    let indexes: [Workload; 2] = [
        ("Put without indexes", "PutItem", |n| put("plain", n)),
        ("Put with five global indexes", "PutItem", |n| {
            put("indexed", n)
        }),
    ];
    let transactions: [Workload; 2] = [
        ("Batch of 25 items", "BatchWriteItem", batch),
        ("Transaction of 25 items", "TransactWriteItems", transaction),
    ];
    report.heading("The cost of indexes and transactions, three nodes");
    let applied = || cluster.total("ringkv_raft_entries_applied_total");
    let mut next = 0;
    for (pair, count, entries_max, ratio_min) in
        [(indexes, PUTS, 3.0, 0.6), (transactions, GROUPS, 5.0, 0.7)]
    {
        let mut runs = [Vec::new(), Vec::new()];
        for _ in 0..setup.runs {
            for ((_, operation, body), runs) in pair.into_iter().zip(&mut runs) {
                let bodies = (next..next + count).map(|n| body(n).to_string().into());
                let (bodies, before): (Arc<[Bytes]>, _) = (bodies.collect(), applied()?);
                next += count;
                let links = Link::connect(&servers, setup.connections)
                    .await?
                    .into_iter();
                let writers = links.map(|link| Writer {
                    link,
                    operation,
                    bodies: bodies.clone(),
                });
                let measured = drive_each(writers.collect(), count, &pids).await?;
                tokio::time::sleep(SETTLE).await;
                let entries = (applied()? - before) as f64 / servers.len() as f64;
                runs.push([measured.per_second, entries / count as f64]);
            }
        }
        let [base, ours] = runs.map(|runs| [0, 1].map(|at| middle(runs.iter().map(|it| it[at]))));
        for ((name, ..), [rate, entries]) in pair.iter().zip([base, ours]) {
            report.row(name, &[(THROUGHPUT, rate), (ENTRIES, entries)]);
        }
        let ([(base_name, ..), (name, ..)], ratio) = (pair, ours[0] / base[0]);
        let what = format!("{name}: Raft entries (at most {entries_max})");
        report.target(&what, format!("{:.2}", ours[1]), ours[1] <= entries_max);
        let base_name = base_name.to_lowercase();
        let what =
            format!("{name}: throughput, times that of a {base_name} (at least {ratio_min})");
        report.target(&what, format!("{ratio:.2}"), ratio >= ratio_min);
    }
    report.note(
        "The tables have 24 partitions, and the items about 200 bytes. The 25 items of a request \
         are in one collection. The entries include those that follow the last response.",
    );
    Ok(())
}
