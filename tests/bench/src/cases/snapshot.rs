//! Copies a partition to a new node without a rate limit. Measures the speed, relative to a plain
//! stream of the same size on the same disk, and the memory used on both nodes.
//!
//! ```text
//!   fill one partition on one node ─► add an empty node ─► wait until both are idle
//!     ─► raise the replication factor to 2 ─► snapshot ─► installed
//! ```
//! The time runs from the last poll before bytes flow to the first poll that shows the snapshot
//! installed. A node updates that counter once per second, and this delay counts against it.

use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;

use super::local::{Local, Node};
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{TABLE, create_table_of};
use crate::clients::{key_name, stream, value_of};
use crate::load::percentile;
use crate::process::anonymous_bytes;
use crate::report::Report;

/// The local index stays empty. It keeps the item collection in one partition, whatever its size.
const SCHEMA: &str = r#""AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"},{"AttributeName":"n","AttributeType":"S"},{"AttributeName":"unused","AttributeType":"S"}],"LocalSecondaryIndexes":[{"IndexName":"unused","KeySchema":[{"AttributeName":"id","KeyType":"HASH"},{"AttributeName":"unused","KeyType":"RANGE"}],"Projection":{"ProjectionType":"KEYS_ONLY"}}],"KeySchema":[{"AttributeName":"id","KeyType":"HASH"},{"AttributeName":"n","KeyType":"RANGE"}]"#;
/// The size of a value. `TEXT_BYTES` is its size in Base64.
const VALUE_BYTES: u64 = 8190;
const TEXT_BYTES: usize = 10_920;
const SENT: &str = "ringkv_peer_sent_bytes_total{lane=\"bulk\"}";
const INSTALLED: &str = "ringkv_raft_snapshots_installed_total";
/// The bytes sent from which the snapshot counts as started. Snapshots of empty partitions send
/// less.
const FIRST_BYTES: u64 = 1 << 20;
/// The time until the partition is no longer hot. Otherwise it would be split once there are two
/// nodes.
const COOL: Duration = Duration::from_secs(10);
/// The time until all writes have been flushed from memtables and logs to files. A node does this
/// every minute.
const SETTLE: Duration = Duration::from_secs(75);
/// The time until the metrics reflect an event.
const METRICS_DELAY: Duration = Duration::from_millis(1500);
const MEMORY_INTERVAL: Duration = Duration::from_millis(20);
/// The number of memory samples per metrics scrape. Scrapes put load on the nodes.
const SAMPLES_PER_SCRAPE: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(600);
const RATE_TARGET: f64 = 0.4;
const MEMORY_TARGET: u64 = 64 << 20;

/// The duration of the snapshot, and the peak memory increase in bytes on the sender and the
/// receiver.
struct Copied {
    took: Duration,
    memory_increase: Vec<u64>,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start_with(setup, &spec(1, 1)).await?;
    let servers: Vec<_> = cluster.nodes()?.iter().map(|node| node.address).collect();
    create_table_of(servers[0], TABLE, SCHEMA).await?;
    let items = (setup.snapshot_mib << 20).div_ceil(VALUE_BYTES);
    put_all(&servers, setup.connections, items, item).await?;
    sleep(COOL).await;
    cluster.change(&spec(2, 1))?;
    let nodes = joined(&cluster).await?;
    sleep(SETTLE).await;
    let (bytes, certificates) = (items * VALUE_BYTES, cluster.certificates(&nodes[0])?);
    let mut bare = Vec::new();
    for _ in 0..setup.runs {
        let dir = setup.dir("stream")?;
        bare.push(stream::transfer(&dir, &certificates, bytes).await?);
    }
    bare.sort_unstable();
    let copied = copy(&cluster, &nodes, bytes).await?;
    evaluate(report, bytes, percentile(&bare, 500), &copied);
    Ok(())
}

/// Returns the cluster's spec. Rebalancing is paused, so that the second node stays empty until the
/// replication factor is raised.
fn spec(nodes: usize, replicas: usize) -> String {
    format!("  nodes: {nodes}\n  replicationFactor: {replicas}\n  rebalance:\n    paused: true\n")
}

/// Returns an item. All items have the same partition key.
fn item(n: u64) -> String {
    let (name, value) = (key_name(n), value_of(n, TEXT_BYTES));
    format!(r#"{{"id":{{"S":"one"}},"n":{{"S":"{name}"}},"v":{{"B":"{value}"}}}}"#)
}

/// Waits for the second node to join, and returns both nodes.
async fn joined(cluster: &Local) -> anyhow::Result<Vec<Node>> {
    let began = Instant::now();
    loop {
        // The status of a node that is being created is incomplete and fails to parse.
        if let Ok(nodes) = cluster.nodes()
            && nodes.len() == 2
        {
            return Ok(nodes);
        }
        ensure!(began.elapsed() < TIMEOUT, "{}", cluster.status()?);
        sleep(METRICS_DELAY).await;
    }
}

/// Raises the replication factor to 2 and polls until the new replica exists. The first node sends,
/// and the second receives.
async fn copy(cluster: &Local, nodes: &[Node], bytes: u64) -> anyhow::Result<Copied> {
    let memory = || -> anyhow::Result<Vec<u64>> {
        let nodes = nodes.iter().map(|node| anonymous_bytes(node.pid));
        nodes.collect()
    };
    let count = |counter, node: &Node| {
        let all = cluster.counters(counter).unwrap_or_default();
        all.get(&node.name).copied()
    };
    let sent_before = count(SENT, &nodes[0]).unwrap_or(0);
    let mut installed = count(INSTALLED, &nodes[1]).unwrap_or(0);
    let before = memory()?;
    let mut peak = before.clone();
    cluster.change(&spec(2, 2))?;
    let requested = Instant::now();
    let (mut begin, mut end, mut settled) = (requested, requested, None::<Instant>);
    while settled.is_none_or(|at| at.elapsed() < METRICS_DELAY) {
        ensure!(requested.elapsed() < TIMEOUT, "{}", cluster.status()?);
        for _ in 0..SAMPLES_PER_SCRAPE {
            for (peak, now) in peak.iter_mut().zip(memory()?) {
                *peak = now.max(*peak);
            }
            sleep(MEMORY_INTERVAL).await;
        }
        let now = Instant::now();
        // A failed scrape is retried in the next iteration.
        let (Some(sent), Some(counted)) = (count(SENT, &nodes[0]), count(INSTALLED, &nodes[1]))
        else {
            continue;
        };
        let sent = sent - sent_before;
        if sent < FIRST_BYTES {
            begin = now;
        }
        if counted > installed {
            (installed, end) = (counted, Instant::now());
        }
        if settled.is_none() && sent >= bytes && cluster.has_settled(nodes.len()) {
            settled = Some(Instant::now());
        }
    }
    ensure!(end > begin, "no snapshot was installed");
    let memory_increase = peak.iter().zip(&before).map(|(peak, before)| peak - before);
    Ok(Copied {
        took: end - begin,
        memory_increase: memory_increase.collect(),
    })
}

fn evaluate(report: &mut Report, bytes: u64, bare: Duration, copied: &Copied) {
    let mib = |bytes: u64| bytes as f64 / 1_048_576.0;
    println!("\n## {:.0} MiB to a new node", mib(bytes));
    for (name, took) in [("bare stream", bare), ("snapshot", copied.took)] {
        let seconds = took.as_secs_f64();
        println!(
            "{name:<34} {seconds:.1} s, {:.0} MiB/s",
            mib(bytes) / seconds
        );
    }
    let ratio = bare.as_secs_f64() / copied.took.as_secs_f64();
    report.target(
        "snapshot to a new node: rate, times that of a bare stream (at least 0.4)",
        format!("{ratio:.2}"),
        ratio >= RATE_TARGET,
    );
    for (role, memory_increase) in ["sender", "receiver"].iter().zip(&copied.memory_increase) {
        report.target(
            &format!("snapshot to a new node: increase in anonymous memory on the {role} (at most 64 MiB)"),
            format!("{:.0} MiB", mib(*memory_increase)),
            *memory_increase <= MEMORY_TARGET,
        );
    }
}
