//! Measures how fast one client counts the items of a table on three nodes, with a `Scan` that
//! reads one page after the other. Then it measures how much many scans delay the gets of another
//! table.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use memchr::memmem;
use serde_json::json;

use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Http, Link, Requests, TABLE, create_table};
use crate::clients::item_of;
use crate::load::{Connection, drive_after, drive_at_rate, fill, median, middle};
use crate::process::{total_cpu_seconds, wait_until_written};
use crate::report::{P50, P99, Report};

const ITEMS: u64 = 200_000;
const BYTES: usize = 1000;
/// The minimum number of items per second.
const TARGET: f64 = 276_000.0;
const LAST_KEY: &[u8] = br#""LastEvaluatedKey":"#;
const SCANNERS: usize = 32;
const GET_KEYS: u64 = 1000;
const GET_CONNECTIONS: usize = 24;
const GET_RATE: f64 = 500.0;
const GET_P99_MAX_US: u32 = 5000;
const WARM_UP: Duration = Duration::from_secs(2);

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let (servers, pids) = cluster.servers()?;
    create_table(servers[0], TABLE).await?;
    put_all(&servers, setup.connections, ITEMS, |n| item_of(n, BYTES)).await?;
    wait_until_written(&pids).await?;
    report.heading("Scan with Select=COUNT of 200,000 items of 1 KB, one client, three nodes");
    let mut slowest = f64::INFINITY;
    for (name, is_strong) in [
        ("Eventually consistent, first scan", false),
        ("Eventually consistent, repeated", false),
        ("Strongly consistent, repeated", true),
    ] {
        let (mut rates, cpu_before) = (Vec::new(), total_cpu_seconds(&pids)?);
        // The runs use different nodes, so that each of the first three starts with a cold cache.
        for server in servers.iter().cycle().take(setup.runs) {
            let began = Instant::now();
            let found = count(*server, is_strong).await?;
            ensure!(found == ITEMS, "the scan counted {found} of {ITEMS} items");
            rates.push(ITEMS as f64 / began.elapsed().as_secs_f64());
        }
        let cpu_us = (total_cpu_seconds(&pids)? - cpu_before) * 1e6;
        let cpu_us = cpu_us / (ITEMS * setup.runs as u64) as f64;
        let rate = middle(rates);
        report.row(
            name,
            &[("Items per second", rate), ("Server µs per item", cpu_us)],
        );
        slowest = slowest.min(rate);
    }
    report.note(
        "A node's first scan reads the table's files from the kernel's page cache. Repeated scans \
         find their blocks in the node's block cache.",
    );
    report.target(
        "Scan with Select=COUNT: items per second in the slowest row (at least 276,000)",
        format!("{slowest:.0}"),
        slowest >= TARGET,
    );
    gets_beside_scans(setup, report, &servers, &pids).await
}

/// A connection that reads the next page of [`TABLE`], with its items, and starts again at the end.
struct Scanner {
    link: Link,
    start: String,
}

impl Connection for Scanner {
    async fn call(&mut self, _: u64) -> anyhow::Result<()> {
        let body = format!(r#"{{"TableName":"{TABLE}"{}}}"#, self.start);
        let page = self.link.call_with_retries("Scan", body).await?;
        // Parsing a whole page would take the load generator as long as the node takes to write it.
        let key = memmem::rfind(&page, LAST_KEY).map(|at| &page[at..]);
        let key = key.and_then(|rest| rest.get(LAST_KEY.len()..memmem::find(rest, b"}}")? + 2));
        let key = key.map(String::from_utf8_lossy);
        self.start = key.map_or_else(String::new, |key| format!(r#","ExclusiveStartKey":{key}"#));
        Ok(())
    }
}

async fn gets_beside_scans(
    setup: &Setup,
    report: &mut Report,
    servers: &[SocketAddr],
    pids: &[u32],
) -> anyhow::Result<()> {
    create_table(servers[0], "small").await?;
    let items = super::items(&["small".to_owned()], GET_KEYS);
    let (puts, gets) = (
        Requests::puts_of(&items, 100),
        Requests::strong_gets_of(&items, 100),
    );
    fill(
        Http::connect(servers, setup.connections, &puts).await?,
        GET_KEYS,
    )
    .await?;
    let measure_gets = || async {
        let connections = Http::connect(servers, GET_CONNECTIONS, &gets).await?;
        drive_at_rate(GET_RATE, WARM_UP, connections, GET_KEYS, pids, setup.time()).await
    };
    let (mut alone, mut beside, mut pages) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..setup.runs {
        alone.push(measure_gets().await?);
        let links = Link::connect(servers, SCANNERS).await?.into_iter();
        let start = String::new;
        let scanners = links
            .map(|link| Scanner {
                link,
                start: start(),
            })
            .collect();
        let scans = drive_after(WARM_UP, scanners, 1, pids, setup.time());
        let (scans, gets) = tokio::try_join!(scans, measure_gets())?;
        pages.push(scans.per_second);
        beside.push(gets);
    }
    report.heading("500 strongly consistent gets per second, beside scans of another table");
    let (alone, beside) = (median(alone), median(beside));
    for (name, gets, pages) in [
        ("Alone", &alone, 0.0),
        ("Beside 32 scans", &beside, middle(pages)),
    ] {
        let latencies = [(P50, gets.p50_us.into()), (P99, gets.p99_us.into())];
        report.row(
            name,
            &[
                latencies[0],
                latencies[1],
                ("Pages of 1 MB per second", pages),
            ],
        );
    }
    let what = format!("Gets beside 32 scans: p99 in µs (at most {GET_P99_MAX_US})");
    report.target(
        &what,
        beside.p99_us.to_string(),
        beside.p99_us <= GET_P99_MAX_US,
    );
    Ok(())
}

async fn count(server: SocketAddr, is_strong: bool) -> anyhow::Result<u64> {
    let (mut link, mut items) = (Link::to(server).await?, 0);
    let mut request = json!({"TableName": TABLE, "Select": "COUNT", "ConsistentRead": is_strong});
    loop {
        let page = link.call_json("Scan", request.to_string()).await?;
        items += page["Count"].as_u64().context("a page has no count")?;
        match page.get("LastEvaluatedKey") {
            Some(key) => request["ExclusiveStartKey"] = key.clone(),
            None => return Ok(items),
        }
    }
}
