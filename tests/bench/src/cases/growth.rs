//! Measures how the CPU time of a request and the time to rebalance grow with the number of nodes
//! and with the number of partitions. Every cluster holds the same items.
//!
//! Requests cost more in a larger cluster, because more of them are forwarded, and because requests
//! to different partitions share fewer frames, syncs and Raft entries.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::{sleep, timeout};

use super::local::Local;
use super::{items, measure};
use crate::Setup;
use crate::clients::http::{Http, Requests, create_table_with_partitions};
use crate::load::{Measured, fill, median};
use crate::report::Report;

const KEYS: u64 = 50_000;
const BYTES: usize = 1000;
const PARTITIONS_PER_TABLE: usize = 10;
/// The number of partitions in the clusters of 3, 6 and 9 nodes.
const PARTITIONS: usize = 100;
/// The numbers of partitions that are tried in turn. A node holds at most 32,768 replicas.
const STEPS: [usize; 5] = [2_000, 4_000, 8_000, 16_000, 32_000];
/// The default limit depends on the machine's memory, and would end the search early.
const NO_REPLICA_LIMIT: &str = "export RINGKV_MAX_REPLICAS=32768";
const CREATIONS_IN_FLIGHT: usize = 16;
/// A machine sustains a cluster if it creates and fills the tables in this time, no request fails,
/// and the p99 latency is at most `P99_MAX_US`.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(120);
const P99_MAX_US: u32 = 1_000_000;
/// The longest time for which rebalancing is watched with the default `movesPerNode`.
const DEFAULT_MOVES_TIME: Duration = Duration::from_secs(90);
/// The highest `movesPerNode`, and the longest time for which rebalancing is watched with it.
const MOVES_MAX: u32 = 64;
const MOVES_MAX_TIME: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const PUT_CPU: &str = "Server µs per put";
const GET_CPU: &str = "Server µs per get";
const REBALANCE: &str = "Seconds to rebalance";

/// A cluster whose requests have been measured.
struct Loaded {
    cluster: Local,
    nodes: usize,
    puts: Measured,
    gets: Measured,
}

/// The state of rebalancing at the end of a wait.
struct Progress {
    /// The replicas on the new node.
    replicas: f64,
    /// The duration of the wait.
    seconds: f64,
    is_done: bool,
}

pub async fn by_nodes(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    heading(report, "Cost by the number of nodes, with 100 partitions");
    for nodes in [3, 6, 9] {
        let loaded = load(setup, nodes, PARTITIONS, setup.runs).await?;
        add_node(report, &format!("{nodes} nodes"), loaded).await?;
    }
    report.note("All nodes share the cores of one machine, so more nodes add no throughput here.");
    Ok(())
}

pub async fn by_partitions(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    heading(report, "Cost by the number of partitions, with three nodes");
    for partitions in [10, 1000] {
        let loaded = load(setup, 3, partitions, setup.runs).await?;
        add_node(report, &format!("{partitions} partitions"), loaded).await?;
    }
    let mut sustained = Vec::new();
    for partitions in STEPS {
        if try_step(setup, report, partitions, 1).await.is_none() {
            break;
        }
        sustained.push(partitions);
    }
    // The highest step is close to the machine's limit, and can fail when it runs for longer.
    for partitions in sustained.into_iter().rev() {
        if let Some(loaded) = try_step(setup, report, partitions, setup.runs).await {
            add_node(report, &format!("{partitions} partitions"), loaded).await?;
            break;
        }
    }
    report.note(
        "The last row has the most partitions that the machine sustained, in steps that double \
         from 1,000 to 32,000. A step is sustained if its tables are created and filled in two \
         minutes, no request fails, and the p99 latency is at most one second. The nodes' limit on \
         replicas is raised, so that it does not end the search.",
    );
    Ok(())
}

fn heading(report: &mut Report, title: &str) {
    report.heading(title);
    report.plot(&[PUT_CPU, GET_CPU, REBALANCE]);
    report.note(
        "The cluster holds 50,000 items of 1 KB, and gets are strongly consistent. The time to \
         rebalance runs from the request for one more node until no move is left. It is measured \
         once, without load. The partitions are small, so the number of moves decides this time, \
         and not their bytes.",
    );
}

/// Starts a cluster, fills its tables, and measures puts and gets.
async fn load(
    setup: &Setup,
    nodes: usize,
    partitions: usize,
    runs: usize,
) -> anyhow::Result<Loaded> {
    let spec = format!("  nodes: {nodes}\n");
    let cluster = Local::start_after(setup, &spec, NO_REPLICA_LIMIT).await;
    let cluster = cluster.context("the cluster did not start")?;
    let (servers, pids) = cluster.servers().context("no status was available")?;
    let tables = (0..partitions / PARTITIONS_PER_TABLE).map(|n| format!("growth-{n}"));
    let tables: Vec<String> = tables.collect();
    let items = items(&tables, KEYS);
    let put = Requests::puts_of(&items, BYTES);
    let get = Requests::strong_gets_of(&items, BYTES);
    let prepare = async {
        create_tables(&servers, &tables).await?;
        let connections = Http::connect(&servers, setup.connections, &put).await?;
        fill(connections, KEYS).await
    };
    let prepared = timeout(PREPARE_TIMEOUT, prepare).await;
    let prepared = prepared.context("creating and filling the tables took too long")?;
    prepared.context("a request failed while the tables were created and filled")?;
    let (mut puts, mut gets) = (Vec::new(), Vec::new());
    for _ in 0..runs {
        for (requests, runs) in [(&put, &mut puts), (&get, &mut gets)] {
            let measured = measure(setup, &servers, &pids, requests, KEYS).await;
            runs.push(measured.context("a request failed under load")?);
        }
    }
    let listed = cluster.nodes().context("no status was available")?;
    let replicas: u64 = listed.iter().map(|node| node.replicas).sum();
    ensure!(
        replicas >= 3 * partitions as u64,
        "the nodes have only {replicas} replicas"
    );
    Ok(Loaded {
        cluster,
        nodes,
        puts: median(puts),
        gets: median(gets),
    })
}

async fn create_tables(servers: &[SocketAddr], tables: &[String]) -> anyhow::Result<()> {
    stream::iter(tables.iter().zip(servers.iter().cycle()))
        .map(|(name, server)| create_table_with_partitions(*server, name, PARTITIONS_PER_TABLE))
        .buffer_unordered(CREATIONS_IN_FLIGHT)
        .try_collect()
        .await
}

/// Measures three nodes with this many partitions, or notes why the machine did not sustain them.
async fn try_step(
    setup: &Setup,
    report: &mut Report,
    partitions: usize,
    runs: usize,
) -> Option<Loaded> {
    let loaded = load(setup, 3, partitions, runs)
        .await
        .and_then(check_latency);
    if let Err(error) = &loaded {
        eprintln!("{partitions} partitions: {error:#}");
        report.note(&format!(
            "The machine did not sustain {partitions} partitions: {error}."
        ));
    }
    loaded.ok()
}

fn check_latency(loaded: Loaded) -> anyhow::Result<Loaded> {
    let p99_us = loaded.puts.p99_us.max(loaded.gets.p99_us);
    ensure!(p99_us <= P99_MAX_US, "the p99 latency was {p99_us} µs");
    Ok(loaded)
}

/// Adds a node, waits until it has its share, and reports the cluster's row.
///
/// With the default `movesPerNode`, thousands of replicas would take an hour. If rebalancing
/// outlasts `DEFAULT_MOVES_TIME`, the rest runs with the highest setting, and the row has the time
/// that all moves would have taken at the first rate.
async fn add_node(report: &mut Report, name: &str, loaded: Loaded) -> anyhow::Result<()> {
    let (cluster, nodes) = (&loaded.cluster, loaded.nodes + 1);
    let spec = format!("  nodes: {nodes}\n");
    let first = rebalance(cluster, &spec, nodes, DEFAULT_MOVES_TIME).await?;
    let (mut replicas, mut seconds) = (first.replicas, first.seconds);
    if !first.is_done {
        ensure!(first.replicas > 0.0, "{name}: no replica has moved");
        let spec = format!("{spec}  rebalance: {{movesPerNode: {MOVES_MAX}}}\n");
        let rest = rebalance(cluster, &spec, nodes, MOVES_MAX_TIME).await?;
        ensure!(rest.is_done, "{name}: rebalancing did not finish");
        replicas = rest.replicas;
        seconds *= replicas / first.replicas;
        report.note(&format!(
            "With {name}, the time to rebalance is extrapolated from the {:.0} replicas that moved \
             in the first {:.0} s. With `movesPerNode: {MOVES_MAX}`, the rest then took {:.0} s.",
            first.replicas, first.seconds, rest.seconds,
        ));
    }
    let values = [
        ("Puts per second", loaded.puts.per_second),
        (PUT_CPU, loaded.puts.server_us),
        ("Gets per second", loaded.gets.per_second),
        (GET_CPU, loaded.gets.server_us),
        ("Replicas to move", replicas),
        (REBALANCE, seconds),
    ];
    report.row(name, &values);
    Ok(())
}

/// Applies `spec`, and waits for at most `limit` until the cluster has settled with `nodes` nodes.
async fn rebalance(
    cluster: &Local,
    spec: &str,
    nodes: usize,
    limit: Duration,
) -> anyhow::Result<Progress> {
    let began = Instant::now();
    cluster.change(spec)?;
    let mut is_done = false;
    while !is_done && began.elapsed() < limit {
        sleep(POLL_INTERVAL).await;
        is_done = cluster.has_settled(nodes);
    }
    let seconds = began.elapsed().as_secs_f64();
    let listed = cluster.nodes()?;
    ensure!(listed.len() == nodes, "the new node has not joined");
    let newest = listed.into_iter().max_by_key(|node| node.id);
    Ok(Progress {
        replicas: newest.context("no nodes")?.replicas as f64,
        seconds,
        is_done,
    })
}
