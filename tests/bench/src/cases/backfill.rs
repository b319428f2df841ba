//! Measures how much a light load slows down an index build.
//!
//! Three nodes build the same global index on items of 1 KB twice: first while idle, and then
//! beside 300 strongly consistent reads per second. The second build must reach a quarter of the
//! rate of the first. The p99 of the reads is printed for information.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;

use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::failover::FailoverClient;
use crate::clients::http::{Link, Requests, TABLE, create_table};
use crate::clients::{key_name, value_of};
use crate::load::OpenLoop;
use crate::report::Report;

const READS_PER_SECOND: u32 = 300;
const RATIO_MIN: f64 = 0.25;
/// The number of items that are read.
const KEYS_MAX: u64 = 10_000;
const ITEM_BYTES: usize = 1000;
const ITEMS_PER_INDEX_KEY: u64 = 30;
/// The time for compactions to finish before each build.
const SETTLE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(900);
const CREATE_INDEX: &str = r#""AttributeDefinitions":[{"AttributeName":"g","AttributeType":"S"}],"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"by-g","KeySchema":[{"AttributeName":"g","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}}]"#;
const DELETE_INDEX: &str = r#""GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":"by-g"}}]"#;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let servers: Vec<SocketAddr> = cluster.nodes()?.iter().map(|node| node.address).collect();
    let items = setup.backfill_items;
    create_table(servers[0], TABLE).await?;
    put_all(&servers, setup.connections, items, item).await?;
    report.heading("A global index is built on three nodes");

    sleep(SETTLE).await;
    let idle = update(servers[0], CREATE_INDEX, Some("ACTIVE")).await?;
    update(servers[0], DELETE_INDEX, None).await?;

    let keys = items.min(KEYS_MAX);
    let gets = Requests::strong_gets(keys, ITEM_BYTES);
    let clients = FailoverClient::pool(&servers, setup.connections, &gets);
    let reads = OpenLoop::start(clients, keys, Duration::from_secs(1) / READS_PER_SECOND);
    sleep(SETTLE).await;
    let began = Instant::now();
    let loaded = update(servers[0], CREATE_INDEX, Some("ACTIVE")).await?;
    let reads = reads.stop().await?;

    let rate = |took: Duration| items as f64 / took.as_secs_f64();
    println!("idle: {:.0} items per second", rate(idle));
    println!(
        "beside {:.0} reads per second: {:.0} items per second",
        reads.per_second(began, began + loaded),
        rate(loaded)
    );
    println!(
        "p99 of reads: {} µs before the build, {} µs during it",
        reads.p99_us(began - SETTLE / 2, began)?,
        reads.p99_us(began, began + loaded)?
    );
    let ratio = rate(loaded) / rate(idle);
    report.target(
        &format!("index build: rate beside reads, relative to idle (at least {RATIO_MIN})"),
        format!("{ratio:.2}"),
        ratio >= RATIO_MIN,
    );
    report.target(
        "index build: no read failed",
        reads.error.unwrap_or_else(|| "0".to_owned()),
        reads.failed == 0,
    );
    Ok(())
}

fn item(n: u64) -> String {
    let (name, value) = (key_name(n), value_of(n, ITEM_BYTES));
    let group = n / ITEMS_PER_INDEX_KEY;
    format!(r#"{{"id":{{"S":"{name}"}},"g":{{"S":"group-{group}"}},"v":{{"S":"{value}"}}}}"#)
}

/// Updates the table, and returns the time until its index has `status`. `None` means no index.
async fn update(
    server: SocketAddr,
    members: &str,
    status: Option<&str>,
) -> anyhow::Result<Duration> {
    let mut link = Link::to(server).await?;
    let began = Instant::now();
    let body = format!(r#"{{"TableName":"{TABLE}",{members}}}"#);
    link.call_json("UpdateTable", body).await?;
    loop {
        let body = format!(r#"{{"TableName":"{TABLE}"}}"#);
        let described = link.call_json("DescribeTable", body).await?;
        let found = &described["Table"]["GlobalSecondaryIndexes"][0]["IndexStatus"];
        if found.as_str() == status {
            return Ok(began.elapsed());
        }
        ensure!(began.elapsed() < TIMEOUT, "the index is still {found}");
        sleep(POLL).await;
    }
}
