//! Measures how evenly replicas, leaders, bytes and ring shares are spread over five nodes with
//! about a hundred replicas each, relative to the best balance that the zones allow.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use kv_bench::ideal_balance::loads;
use serde_json::Value;
use tokio::time::sleep;

use super::local::Local;
use super::{items, tables};
use crate::Setup;
use crate::clients::http::{Http, Requests};
use crate::load::fill;
use crate::report::Report;

const NODES: usize = 5;
/// Each table has four partitions of three replicas, which gives about a hundred replicas per node.
const TABLES: usize = 42;
/// Enough keys for the partitions of a table to have similar sizes.
const KEYS: u64 = 33_600;
const BYTES: usize = 1000;
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The cluster counts as settled when nothing has moved for this long. Sizes are measured from
/// files, which are flushed within a minute, and cause moves only after they have been steady for
/// half a minute.
const QUIET: Duration = Duration::from_secs(120);
const TIMEOUT: Duration = Duration::from_secs(600);
const TARGET: f64 = 1.10;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start_with(setup, &format!("  nodes: {NODES}\n")).await?;
    let servers: Vec<SocketAddr> = cluster.nodes()?.iter().map(|node| node.address).collect();
    let tables = tables(&servers, "balance", TABLES).await?;
    let puts = Requests::puts_of(&items(&tables, KEYS), BYTES);
    fill(
        Http::connect(&servers, setup.connections, &puts).await?,
        KEYS,
    )
    .await?;
    let rows = wait_until_steady(&cluster).await?;
    println!("\n## Five nodes, {} partitions", TABLES * super::PARTITIONS);
    let largest = cluster.top("partitions")?;
    let largest = column(&largest, "bytes")?.into_iter().fold(0.0, f64::max);
    let nodes = cluster.nodes()?;
    let best = loads(&cluster.zones()?)?;
    let of = |row: &Value| best.get(&row["id"].as_u64()?).copied();
    let best: Vec<f64> = rows
        .iter()
        .map(of)
        .collect::<Option<_>>()
        .context("an id")?;
    evaluate(report, "replicas", &column(&rows, "replicas")?, &best, 1.0);
    evaluate(report, "bytes", &column(&rows, "bytes")?, &best, largest);
    // Zones constrain neither leaders nor ring shares, so the best distribution is uniform.
    evaluate(
        report,
        "leaders",
        &column(&rows, "leaders")?,
        &[1.0; NODES],
        1.0,
    );
    let shares: Vec<f64> = nodes.iter().map(|node| node.share).collect();
    evaluate(report, "share", &shares, &[1.0; NODES], 0.0);
    Ok(())
}

/// Waits until replicas and leaders have stopped moving, and returns the `top` row of each node.
async fn wait_until_steady(cluster: &Local) -> anyhow::Result<Vec<Value>> {
    let began = Instant::now();
    let (mut last, mut since) = (Vec::new(), began);
    loop {
        let mut rows = cluster.top("nodes")?;
        // The rows are sorted by load, which changes constantly.
        rows.sort_by_key(|row| row["id"].as_u64());
        let counts = (column(&rows, "replicas")?, column(&rows, "leaders")?);
        if last != [counts.clone()] {
            (last, since) = (vec![counts], Instant::now());
        }
        if since.elapsed() >= QUIET && cluster.has_settled(NODES) {
            return Ok(rows);
        }
        ensure!(began.elapsed() < TIMEOUT, "moves did not finish: {rows:?}");
        sleep(POLL_INTERVAL).await;
    }
}

fn column(rows: &[Value], name: &str) -> anyhow::Result<Vec<f64>> {
    let numbers = rows
        .iter()
        .map(|row| row[name].as_f64().context("a number"));
    numbers.collect()
}

/// Checks that each node exceeds its fair share by at most 10% or by `one`. Fair shares are
/// proportional to `best`.
fn evaluate(report: &mut Report, what: &str, nodes: &[f64], best: &[f64], one: f64) {
    println!("{what:<34} {nodes:?}");
    let (all, parts) = (nodes.iter().sum::<f64>(), best.iter().sum::<f64>());
    let sides = || {
        nodes
            .iter()
            .zip(best.iter().map(move |best| all * best / parts))
    };
    let worst = sides().map(|(node, best)| node / best).fold(0.0, f64::max);
    let is_within = |(node, best): (&f64, f64)| *node <= (best * TARGET).max(best + one);
    report.target(
        &format!("{what} at five nodes: worst/best that zones allow (at most 1.10, or one above)"),
        format!("{worst:.3}"),
        all > 0.0 && sides().all(is_within),
    );
}
