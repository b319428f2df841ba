//! Scales from three nodes to five and back under an open loop at a quarter of saturation. Measures
//! the bytes moved, relative to the minimum that the zones allow, and the request latency in the
//! meantime.
//!
//! The bytes are the snapshot payloads, which the nodes count on the bulk lane that carries nothing
//! else. Log entries that follow a snapshot are not included.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use kv_bench::ideal_balance::to_copy;
use tokio::time::sleep;

use super::foreground::{Foreground, LOAD_PERCENT};
use super::local::Local;
use super::{items, tables};
use crate::Setup;
use crate::clients::http::{Http, Requests};
use crate::load::{Responses, fill};
use crate::report::Report;

/// Enough tables for about a hundred replicas per node with five nodes.
const TABLES: usize = 42;
const KEYS: u64 = 6000;
/// Items are so large that the minimum can be computed from their payload alone. Storage overhead
/// counts against ringkv.
const BYTES: usize = 8000;
const BEFORE: Duration = Duration::from_secs(20);
const SETTLE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const BULK_BYTES: &str = "ringkv_peer_sent_bytes_total{lane=\"bulk\"}";
const BYTES_TARGET: f64 = 1.1;
const P99_TARGET: f64 = 3.0;

type Times = (Instant, Instant);

/// The measurements of one change in the number of nodes.
struct Change {
    name: &'static str,
    times: Times,
    bytes: u64,
    /// The minimum amount to copy, as a multiple of the size of all data.
    least: f64,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let nodes = cluster.nodes()?;
    let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    let tables = tables(&servers, "moves", TABLES).await?;
    let items = items(&tables, KEYS);
    let puts = Requests::puts_of(&items, BYTES);
    let gets = Requests::strong_gets_of(&items, BYTES);
    fill(
        Http::connect(&servers, setup.connections, &puts).await?,
        KEYS,
    )
    .await?;
    sleep(SETTLE).await;
    report.heading("3 → 5 → 3 nodes");
    let foreground = Foreground::start(setup, report, &nodes, KEYS, &puts, &gets).await?;
    let before = baseline(&cluster).await?;
    let changes = [
        change(&cluster, "3 → 5", 5).await?,
        change(&cluster, "5 → 3", 3).await?,
    ];
    let ended = foreground.stop().await?;
    let mut responses = ended.writes;
    responses.add(ended.reads);
    evaluate_bytes(report, &changes);
    evaluate_latency(report, before, &changes, &responses, &ended.disk)
}

/// Waits through a baseline period without changes, and polls as often as during a change.
async fn baseline(cluster: &Local) -> anyhow::Result<Times> {
    sleep(SETTLE).await;
    let begin = Instant::now();
    while begin.elapsed() < BEFORE {
        cluster.has_settled(3);
        cluster.counters(BULK_BYTES)?;
        sleep(POLL_INTERVAL).await;
    }
    Ok((begin, Instant::now()))
}

async fn change(cluster: &Local, name: &'static str, nodes: usize) -> anyhow::Result<Change> {
    let zones = cluster.zones()?;
    let before: u64 = cluster.counters(BULK_BYTES)?.values().sum();
    // Keep each node's last count, so that nodes that are removed are included.
    let mut sent = BTreeMap::new();
    let begin = Instant::now();
    cluster.change(&format!("  nodes: {nodes}\n"))?;
    let poll = |cluster: &Local| sent.extend(cluster.counters(BULK_BYTES).unwrap_or_default());
    cluster
        .wait_until_settled(nodes, POLL_INTERVAL, poll)
        .await?;
    let end = Instant::now();
    sent.extend(cluster.counters(BULK_BYTES)?);
    sleep(SETTLE).await;
    Ok(Change {
        name,
        times: (begin, end),
        bytes: sent.values().sum::<u64>() - before,
        least: to_copy(&zones, &cluster.zones()?)?,
    })
}

fn evaluate_bytes(report: &mut Report, changes: &[Change]) {
    for change in changes {
        let ideal = (KEYS * BYTES as u64) as f64 * change.least;
        let ratio = change.bytes as f64 / ideal;
        report.target(
            &format!(
                "{}: bytes moved, times the least that zones allow (at most 1.1)",
                change.name
            ),
            format!("{ratio:.2} ({} of {ideal:.0})", change.bytes),
            ratio <= BYTES_TARGET,
        );
    }
}

fn evaluate_latency(
    report: &mut Report,
    before: Times,
    changes: &[Change],
    responses: &Responses,
    disk: &Responses,
) -> anyhow::Result<()> {
    let all = [("before", before)].into_iter();
    let all = all.chain(changes.iter().map(|change| (change.name, change.times)));
    let mut p99s = Vec::new();
    for (name, (from, to)) in all {
        let (p99, sync) = (responses.p99_us(from, to)?, disk.p99_us(from, to)?);
        let took = (to - from).as_secs_f64();
        println!("{name:<34} {took:.0} s, p99 {p99} µs, fdatasync's p99 {sync} µs");
        p99s.push((p99, sync));
    }
    println!("{} failed requests {:?}", responses.failed, responses.error);
    for (change, (p99, sync)) in changes.iter().zip(&p99s[1..]) {
        let ratio = f64::from(*p99) / f64::from(p99s[0].0.max(1));
        let sync = f64::from(*sync) / f64::from(p99s[0].1.max(1));
        report.target(
            &format!(
                "{}: p99 at {LOAD_PERCENT} % of saturation, times before (at most 3)",
                change.name
            ),
            format!("{ratio:.2} (fdatasync's p99: {sync:.2})"),
            ratio <= P99_TARGET,
        );
    }
    report.target(
        "3 → 5 → 3: no request failed",
        responses.failed.to_string(),
        responses.failed == 0,
    );
    Ok(())
}
