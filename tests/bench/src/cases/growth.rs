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
/// The longest time for which rebalancing is watched.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(120);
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
    let mut most = None;
    for partitions in STEPS {
        match load(setup, 3, partitions, 1).await.and_then(check_latency) {
            Ok(()) => most = Some(partitions),
            Err(error) => {
                eprintln!("{partitions} partitions: {error:#}");
                report.note(&format!(
                    "The machine did not sustain {partitions} partitions: {error}."
                ));
                break;
            }
        }
    }
    if let Some(partitions) = most {
        let loaded = load(setup, 3, partitions, setup.runs).await?;
        add_node(report, &format!("{partitions} partitions"), loaded).await?;
    }
    report.note(
        "The last row has the most partitions that the machine sustained, in steps that double \
         from 1,000 to 32,000. A step is sustained if its tables are created and filled in two \
         minutes, no request fails, and the p99 latency is at most one second.",
    );
    Ok(())
}

fn heading(report: &mut Report, title: &str) {
    report.heading(title);
    report.plot(&[PUT_CPU, GET_CPU, REBALANCE]);
    report.note(
        "The cluster holds 50,000 items of 1 KB, and gets are strongly consistent. The time to \
         rebalance runs from the request for one more node until no move is left, without load.",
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

fn check_latency(loaded: Loaded) -> anyhow::Result<()> {
    let p99_us = loaded.puts.p99_us.max(loaded.gets.p99_us);
    ensure!(p99_us <= P99_MAX_US, "the p99 latency was {p99_us} µs");
    Ok(())
}

/// Adds a node, waits until it has its share, and reports the cluster's row.
async fn add_node(report: &mut Report, name: &str, loaded: Loaded) -> anyhow::Result<()> {
    let (cluster, nodes) = (&loaded.cluster, loaded.nodes + 1);
    let began = Instant::now();
    cluster.change(&format!("  nodes: {nodes}\n"))?;
    let mut took = None;
    while took.is_none() && began.elapsed() < REBALANCE_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        took = cluster.has_settled(nodes).then(|| began.elapsed());
    }
    let newest = cluster.nodes()?.into_iter().max_by_key(|node| node.id);
    let moved = newest.context("no nodes")?.replicas;
    let mut values = vec![
        ("Puts per second", loaded.puts.per_second),
        (PUT_CPU, loaded.puts.server_us),
        ("Gets per second", loaded.gets.per_second),
        (GET_CPU, loaded.gets.server_us),
        ("Replicas moved", moved as f64),
    ];
    values.extend(took.map(|took| (REBALANCE, took.as_secs_f64())));
    report.row(name, &values);
    if took.is_none() {
        let seconds = REBALANCE_TIMEOUT.as_secs();
        report.note(&format!(
            "With {name}, rebalancing had not finished after {seconds} s."
        ));
    }
    Ok(())
}
