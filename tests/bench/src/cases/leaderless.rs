//! Leaderless tables with N = 3 and W = 2 on three nodes: the throughput of puts against a Raft
//! table, the pause when a node is killed, and the cost and the duration of a repair.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use kv_proto::kv::{Item, PutRequest, Value, WriteResponse, value};
use prost::Message;
use rustix::process::Signal;
use tokio::time::sleep;

use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::grpc::{Unary, framed};
use crate::clients::http::{Http, PLAIN, Requests, TABLE, create_table, create_table_of};
use crate::clients::{key_name, value_of};
use crate::load::{Connection, OpenLoop, drive, fill, median};
use crate::process::signal;
use crate::report::Report;

const RAFT_TABLE: &str = "raft";
const VALUE_BYTES: usize = 100;
const KEYS_PER_CONNECTION: u64 = 256;
const THROUGHPUT_TARGET: f64 = 0.8;
const PAUSE_TARGET: Duration = Duration::from_millis(200);
/// The number of items that one replica misses.
const DIFFERING: u64 = 100;
const REPAIR_PERCENT_TARGET: f64 = 1.0;
const CONVERGENCE_TARGET: Duration = Duration::from_secs(30);
const REPAIR_BYTES: &str = "ringkv_quorum_repair_bytes_total";
const REPAIRED_ROWS: &str = "ringkv_quorum_repaired_rows_total";

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    throughput(setup, report).await.context("throughput")?;
    pause(setup, report).await.context("pause")?;
    repair(setup, report).await.context("repair")
}

/// Starts a cluster with the leaderless table [`TABLE`], and returns its DynamoDB endpoints.
async fn start(setup: &Setup) -> anyhow::Result<(Local, Vec<SocketAddr>)> {
    let cluster = Local::start(setup).await?;
    let servers: Vec<SocketAddr> = cluster.nodes()?.iter().map(|node| node.address).collect();
    let members =
        format!(r#"{PLAIN},"Tags":[{{"Key":"ringkv:replication","Value":"leaderless"}}]"#);
    create_table_of(servers[0], TABLE, &members).await?;
    Ok((cluster, servers))
}

/// A connection that puts its own keys, each with the context of the key's previous put.
struct Puts {
    grpc: Unary,
    requests: Vec<PutRequest>,
}

impl Puts {
    async fn connect(
        servers: &[SocketAddr],
        count: usize,
        table: &str,
        run: usize,
    ) -> anyhow::Result<Vec<Puts>> {
        let text = |text| Value {
            kind: Some(value::Kind::S(text)),
        };
        let mut connections = Vec::with_capacity(count);
        for (number, server) in servers.iter().cycle().take(count).enumerate() {
            let request = |key| {
                let id = text(format!("{run}-{number}-{key}"));
                let attributes = [("id", id), ("v", text(value_of(key, VALUE_BYTES)))];
                let attributes = attributes.map(|(name, value)| (name.to_owned(), value));
                PutRequest {
                    table: table.to_owned(),
                    item: Some(Item {
                        attributes: attributes.into(),
                    }),
                    ..PutRequest::default()
                }
            };
            connections.push(Puts {
                grpc: Unary::connect(*server, "/ringkv.kv.v1.Kv/Put").await?,
                requests: (0..KEYS_PER_CONNECTION).map(request).collect(),
            });
        }
        Ok(connections)
    }
}

impl Connection for Puts {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let request = &mut self.requests[n as usize];
        let response = self.grpc.call(framed(request)).await?;
        // A copy, so that the context does not keep the connection's buffer alive.
        request.context = Bytes::copy_from_slice(&WriteResponse::decode(response)?.context);
        let is_raft = request.table == RAFT_TABLE;
        ensure!(request.context.is_empty() == is_raft, "unexpected context");
        Ok(())
    }
}

async fn throughput(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (cluster, servers) = start(setup).await?;
    create_table(servers[0], RAFT_TABLE).await?;
    let pids: Vec<u32> = cluster.nodes()?.iter().map(|node| node.pid).collect();
    let servers = cluster.listeners("kv")?;
    let (mut raft, mut leaderless) = (Vec::new(), Vec::new());
    for run in 0..setup.runs {
        for (table, runs) in [(RAFT_TABLE, &mut raft), (TABLE, &mut leaderless)] {
            let mut connections = Puts::connect(&servers, setup.connections, table, run).await?;
            // The first put of a key has no context.
            let first_puts = connections.iter_mut().map(|connection| async move {
                for key in 0..KEYS_PER_CONNECTION {
                    connection.call(key).await?;
                }
                anyhow::Ok(())
            });
            futures::future::try_join_all(first_puts).await?;
            runs.push(drive(connections, KEYS_PER_CONNECTION, &pids, setup.time()).await?);
        }
    }
    let (raft, leaderless) = (median(raft), median(leaderless));
    report.heading("Put of 100 B over gRPC on three nodes");
    report.side("Raft", &raft);
    report.side("leaderless, with a context", &leaderless);
    let ratio = leaderless.per_second / raft.per_second;
    report.target(
        "leaderless: puts with a context at least 0.8 times as fast as with Raft",
        format!("{ratio:.2} times"),
        ratio >= THROUGHPUT_TARGET,
    );
    Ok(())
}

/// Takes the highest latency as the pause, so that a stall of a single partition counts.
async fn pause(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (cluster, servers) = start(setup).await?;
    let keys = 1000;
    let puts = Requests::puts(keys, VALUE_BYTES);
    let connections = Http::connect(&servers[1..], setup.connections, &puts).await?;
    let victim = cluster.nodes()?[0].pid;
    let load = OpenLoop::start(connections, keys, Duration::from_millis(2));
    sleep(Duration::from_secs(2)).await;
    let killed = Instant::now();
    signal(victim, Signal::KILL);
    sleep(Duration::from_secs(6)).await;
    let responses = load.stop().await?;
    let after = responses.succeeded.iter().filter(|it| it.at >= killed);
    let slowest = after.max_by_key(|it| it.us).context("no put succeeded")?;
    let longest = Duration::from_micros(slowest.us.into());
    report.note(&format!(
        "\nThe slowest put ended {:.1?} after the kill. The operator restarts the node meanwhile.",
        slowest.at - killed
    ));
    report.target(
        "leaderless: kill -9 pauses writes for less than 200 ms",
        format!("{} ms, {} failed", longest.as_millis(), responses.failed),
        longest < PAUSE_TARGET && responses.failed == 0,
    );
    Ok(())
}

/// Changes a few items while a node is down. Nothing reads them, and the table has no hints, so
/// only anti-entropy can deliver them.
async fn repair(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (cluster, servers) = start(setup).await?;
    let item = |n| {
        let (key, value) = (key_name(n), value_of(n, VALUE_BYTES));
        format!(r#"{{"id":{{"S":"{key}"}},"v":{{"S":"{value}"}}}}"#)
    };
    put_all(&servers, setup.connections, setup.repair_items, item).await?;
    // Two repair intervals, after which the replicas are equal.
    sleep(Duration::from_secs(20)).await;
    let victim = cluster.nodes()?.swap_remove(0);
    let mut before = cluster.counters(REPAIR_BYTES)?;
    before.remove(&victim.name);

    // The operator would restart the node at once.
    cluster.signal_operator(Signal::STOP);
    signal(victim.pid, Signal::KILL);
    let written = async {
        let puts = Requests::puts(DIFFERING, VALUE_BYTES + 1);
        fill(Http::connect(&servers[1..], 2, &puts).await?, DIFFERING).await
    };
    let written = written.await;
    // Long enough for the other nodes to drop the messages that they could not deliver.
    sleep(Duration::from_secs(15)).await;
    cluster.signal_operator(Signal::CONT);
    written?;

    let began = Instant::now();
    while cluster.counters(REPAIRED_ROWS)?.get(&victim.name) < Some(&DIFFERING) {
        ensure!(began.elapsed() < 4 * CONVERGENCE_TARGET, "no repair");
        sleep(Duration::from_millis(100)).await;
    }
    let took = began.elapsed();
    let after: u64 = cluster.counters(REPAIR_BYTES)?.values().sum();
    let bytes = after - before.values().sum::<u64>();
    let item_bytes = "id".len() + key_name(0).len() + "v".len() + VALUE_BYTES;
    let percent = 100.0 * bytes as f64 / (setup.repair_items * item_bytes as u64) as f64;
    report.target(
        "leaderless: the repair of 100 items sends less than 1 % of the data",
        format!(
            "{bytes} bytes, {percent:.3} % of {} items",
            setup.repair_items
        ),
        percent < REPAIR_PERCENT_TARGET,
    );
    report.target(
        "leaderless: a node that returns converges in less than 30 s",
        format!("{:.1} s, including its start", took.as_secs_f64()),
        took < CONVERGENCE_TARGET,
    );
    Ok(())
}
