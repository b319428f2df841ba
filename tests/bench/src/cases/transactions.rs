//! Compares transactions of two items in different partitions with single puts of such items, on
//! three nodes.
//!
//! No two connections write the same item concurrently, because one of the transactions would be
//! canceled.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::local::Local;
use super::{PARTITIONS, keys};
use crate::Setup;
use crate::clients::http::{Http, Requests, TABLE, create_table};
use crate::clients::value_of;
use crate::load::{Connection, Measured, drive, median};
use crate::report::Report;

/// The number of keys per partition. Half are the first item of a transaction, and half the second.
const KEYS_EACH: usize = 1024;
const PAIRS: usize = PARTITIONS * KEYS_EACH / 2;
const BYTES: usize = 1000;
/// The minimum throughput, as a fraction of that of single puts.
const TARGET: f64 = 0.25;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let nodes = cluster.nodes()?;
    let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    let pids: Vec<u32> = nodes.iter().map(|node| node.pid).collect();
    create_table(servers[0], TABLE).await?;
    let keys = keys("transaction", KEYS_EACH)?;
    let transactions = transactions(&keys);
    let items: Vec<(String, String)> = keys
        .into_iter()
        .flatten()
        .map(|key| (TABLE.to_owned(), key))
        .collect();
    let puts = Requests::puts_of(&items, BYTES);
    let (mut single, mut double) = (Vec::new(), Vec::new());
    for _ in 0..setup.runs {
        single.push(measure(setup, &servers, &pids, &puts, items.len()).await?);
        double.push(measure(setup, &servers, &pids, &transactions, PAIRS).await?);
    }
    let (single, double) = (median(single), median(double));
    report.heading("Transactions of two items of 1 KB, three nodes");
    report.side("PutItem", &single);
    report.side("TransactWriteItems of two", &double);
    let ratio = double.per_second / single.per_second;
    report.target(
        "transaction of two items on different partitions: throughput, times single puts' (at least 0.25)",
        format!("{ratio:.2} ({:.0} per second)", double.per_second),
        ratio >= TARGET,
    );
    Ok(())
}

async fn measure(
    setup: &Setup,
    servers: &[SocketAddr],
    pids: &[u32],
    requests: &Arc<Requests>,
    count: usize,
) -> anyhow::Result<Measured> {
    let connections = Http::connect(servers, setup.connections, requests).await?;
    let of = connections.len() as u64;
    let own = connections.into_iter().enumerate();
    let own = own.map(|(number, http)| Disjoint {
        http,
        number: number as u64,
        of,
    });
    // Give every connection the same number of keys.
    let count = count as u64 / of * of;
    drive(own.collect(), count, pids, setup.time()).await
}

/// A connection that uses only the keys that equal `number` modulo `of`.
struct Disjoint {
    http: Http,
    number: u64,
    of: u64,
}

impl Connection for Disjoint {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        self.http.call(n - n % self.of + self.number).await
    }
}

/// Builds transactions of two items each. No item is in two transactions.
fn transactions(keys: &[Vec<String>]) -> Arc<Requests> {
    let put = |key: &str, number: usize| {
        let value = value_of(number as u64, BYTES);
        format!(
            r#"{{"Put":{{"TableName":"{TABLE}","Item":{{"id":{{"S":"{key}"}},"v":{{"S":"{value}"}}}}}}}}"#
        )
    };
    let body = |n: usize| -> Bytes {
        let (partition, index) = (n % PARTITIONS, n / PARTITIONS * 2);
        let first = &keys[partition][index];
        let second = &keys[(partition + 1) % PARTITIONS][index + 1];
        let (first, second) = (put(first, n), put(second, n));
        format!(r#"{{"TransactItems":[{first},{second}]}}"#).into()
    };
    Requests::of(
        "TransactWriteItems",
        (0..PAIRS).map(body).collect(),
        Vec::new(),
    )
}
