//! Measures how fast one client counts the items of a table on three nodes, with a `Scan` that
//! reads one page after the other.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context, ensure};
use serde_json::json;

use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Link, TABLE, create_table};
use crate::clients::item_of;
use crate::load::middle;
use crate::process::{total_cpu_seconds, wait_until_written};
use crate::report::Report;

const ITEMS: u64 = 200_000;
const BYTES: usize = 1000;
/// The minimum number of items per second.
const TARGET: f64 = 276_000.0;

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
