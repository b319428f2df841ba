//! Measures how the CPU time of a request and the time to rebalance grow with the number of nodes
//! and with the number of partitions. Every cluster holds the same items.
//!
//! Requests cost more in a larger cluster, because more of them are forwarded, and because requests
//! to different partitions share fewer frames, syncs and Raft entries. Every node gets the same
//! number of connections, because a node with fewer requests would also batch less.

use std::collections::BTreeMap;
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
/// The default limit depends on the machine's memory, and would end the search early.
const NO_REPLICA_LIMIT: &str = "export RINGKV_MAX_REPLICAS=32768";
const CREATIONS_IN_FLIGHT: usize = 16;
/// A machine sustains a cluster if it creates and fills the tables in this time, no request fails,
/// and the p99 latency is at most `P99_MAX_US`.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(300);
const P99_MAX_US: u32 = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The targets apply to `MANY` partitions. The CPU time of a put is a multiple of that with `FEW`.
const FEW: usize = 10;
const MANY: usize = 8000;
const PUT_CPU_RATIO_MAX: f64 = 1.7;
const REBALANCE_SECONDS_MAX: f64 = 300.0;

const PUT_CPU: &str = "Server µs per put";
const GET_CPU: &str = "Server µs per get";
const REBALANCE: &str = "Seconds to rebalance";

/// The results of one cluster.
struct Step {
    puts: Measured,
    gets: Measured,
    added: Progress,
}

/// The state of rebalancing at the end of a wait.
struct Progress {
    /// The replicas on the new node.
    replicas: u64,
    /// The duration of the wait.
    seconds: f64,
    is_done: bool,
}

pub async fn by_nodes(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    heading(report, "Cost by the number of nodes, with 100 partitions");
    for nodes in [3, 6, 9] {
        let setup = Setup {
            connections: setup.connections * nodes / 3,
            ..setup.clone()
        };
        let step = run_step(&setup, nodes, PARTITIONS).await?;
        add_row(report, &format!("{nodes} nodes"), &step);
    }
    report.note(&format!(
        "The load generator has {} connections for every three nodes. All nodes share the cores of \
         one machine, so more nodes add no throughput here.",
        setup.connections
    ));
    Ok(())
}

pub async fn by_partitions(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    heading(report, "Cost by the number of partitions, with three nodes");
    let mut steps = BTreeMap::new();
    for &partitions in &setup.partitions {
        match run_step(setup, 3, partitions).await {
            Ok(step) => {
                add_row(report, &format!("{partitions} partitions"), &step);
                steps.insert(partitions, step);
            }
            Err(error) if steps.is_empty() => return Err(error),
            Err(error) => {
                eprintln!("{partitions} partitions: {error:#}");
                report.note(&format!(
                    "The machine did not sustain {partitions} partitions: {error}."
                ));
                break;
            }
        }
    }
    report.note(
        "The rows end with the most partitions that the machine sustained. A cluster is sustained \
         if its tables are created and filled in five minutes, no request fails, and the p99 \
         latency is at most one second. The nodes' limit on replicas is raised, so that it does \
         not end the search.",
    );
    if setup.partitions.contains(&MANY) {
        evaluate(report, steps.get(&FEW), steps.get(&MANY));
    }
    Ok(())
}

fn evaluate(report: &mut Report, few: Option<&Step>, many: Option<&Step>) {
    let missing = || ("not measured".to_owned(), false);
    let (found, is_met) = few.zip(many).map_or_else(missing, |(few, many)| {
        let ratio = many.puts.server_us / few.puts.server_us;
        (format!("{ratio:.2}"), ratio <= PUT_CPU_RATIO_MAX)
    });
    report.target(
        "Put with 8,000 partitions: server CPU, times that with 10 (at most 1.7)",
        found,
        is_met,
    );
    let (found, is_met) = many.map_or_else(missing, |Step { added, .. }| {
        let prefix = if added.is_done { "" } else { "more than " };
        (
            format!(
                "{prefix}{:.0} ({} replicas moved)",
                added.seconds, added.replicas
            ),
            added.is_done && added.seconds <= REBALANCE_SECONDS_MAX,
        )
    });
    report.target(
        "Adding a node to 8,000 small partitions: seconds to rebalance (at most 300)",
        found,
        is_met,
    );
}

fn heading(report: &mut Report, title: &str) {
    report.heading(title);
    report.plot(&[PUT_CPU, GET_CPU, REBALANCE]);
    report.note(
        "The cluster holds 50,000 items of 1 KB, and gets are strongly consistent. The time to \
         rebalance runs from the request for one more node until no move is left. It is measured \
         once, with the default settings and without load. The partitions are small, so the number \
         of moves decides this time, and not their bytes.",
    );
}

/// Starts a cluster, fills its tables, measures puts and gets, and adds a node.
async fn run_step(setup: &Setup, nodes: usize, partitions: usize) -> anyhow::Result<Step> {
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
    for _ in 0..setup.runs {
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
    let (puts, gets) = (median(puts), median(gets));
    let p99_us = puts.p99_us.max(gets.p99_us);
    ensure!(p99_us <= P99_MAX_US, "the p99 latency was {p99_us} µs");
    let limit = Duration::from_secs(setup.rebalance_seconds);
    let added = add_node(&cluster, nodes + 1, limit).await;
    let added = added.context("no node could be added")?;
    Ok(Step { puts, gets, added })
}

async fn create_tables(servers: &[SocketAddr], tables: &[String]) -> anyhow::Result<()> {
    stream::iter(tables.iter().zip(servers.iter().cycle()))
        .map(|(name, server)| create_table_with_partitions(*server, name, PARTITIONS_PER_TABLE))
        .buffer_unordered(CREATIONS_IN_FLIGHT)
        .try_collect()
        .await
}

fn add_row(report: &mut Report, name: &str, Step { puts, gets, added }: &Step) {
    let mut values = vec![
        ("Puts per second", puts.per_second),
        (PUT_CPU, puts.server_us),
        ("Gets per second", gets.per_second),
        (GET_CPU, gets.server_us),
        ("Replicas moved", added.replicas as f64),
    ];
    values.extend(added.is_done.then_some((REBALANCE, added.seconds)));
    report.row(name, &values);
    if !added.is_done {
        report.note(&format!(
            "With {name}, rebalancing had not finished after {:.0} s.",
            added.seconds
        ));
    }
}

/// Grows the cluster to `nodes` nodes, and waits for at most `limit` until it has settled.
async fn add_node(cluster: &Local, nodes: usize, limit: Duration) -> anyhow::Result<Progress> {
    let began = Instant::now();
    cluster.change(&format!("  nodes: {nodes}\n"))?;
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
        replicas: newest.context("no nodes")?.replicas,
        seconds,
        is_done,
    })
}
