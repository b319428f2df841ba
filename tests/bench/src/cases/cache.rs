//! Measures one proxy in front of three nodes: the cost and the latency of a hit, repeated queries,
//! the time until a direct write is visible, and the load that remains on the nodes. Also compares
//! the write policies with direct writes to one hot item.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;

use super::local::Local;
use super::query;
use crate::Setup;
use crate::clients::http::{Http, Link, Requests, Retrying, create_table};
use crate::clients::{key_name, value_of};
use crate::load::{Measured, drive, fill, median, percentile};
use crate::report::{P99, Report, THROUGHPUT};
use crate::slow_disk::SlowDisk;

const SPEC: &str = "  nodes: 3
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCache
metadata: {name: cache}
spec: {clusterName: bench, replicas: 1, itemTtl: 1h, queryTtl: 1h, tables: [{name: '*'}]}
";
const WRITE_BACK_SPEC: &str = "  nodes: 3
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCache
metadata: {name: cache}
spec:
  clusterName: bench
  replicas: 1
  tables:
  - {name: through}
  - {name: back, writePolicy: WriteBack}
  - {name: short, writePolicy: WriteBack, writeBack: {delay: 2ms}}
  - {name: lossy, writePolicy: WriteBack, writeBack: {acknowledge: Immediately}}
";
/// The table whose puts go to the nodes instead of the proxy.
const DIRECT: &str = "direct";
/// The tables of the write policies, and the names of their rows.
const POLICIES: [(&str, &str); 5] = [
    (DIRECT, "Directly to the nodes"),
    ("through", "Write-through"),
    ("back", "Write-back after 20 ms"),
    ("short", "Write-back after 2 ms"),
    ("lossy", "Write-back, acknowledged at once"),
];
/// The number of distinct values that are written to a hot item, and their size.
const HOT_VALUES: u64 = 1000;
const HOT_BYTES: usize = 100;
const ITEMS: &str = "items";
const KEYS: u64 = 10_000;
/// The number of distinct queries.
const QUERIES: u64 = 50;
const BYTES: usize = 1000;
/// The number of direct writes whose invalidation is timed.
const WRITES: u64 = 300;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The addresses that receive a load, and the processes whose CPU time it is charged.
#[derive(Debug)]
struct Servers {
    addresses: Vec<SocketAddr>,
    pids: Vec<u32>,
}

impl Servers {
    fn one(address: SocketAddr, pid: u32) -> Servers {
        Servers {
            addresses: vec![address],
            pids: vec![pid],
        }
    }

    /// Sends each request once.
    async fn fill(&self, setup: &Setup, requests: &Arc<Requests>, keys: u64) -> anyhow::Result<()> {
        let connections = Http::connect(&self.addresses, setup.connections, requests).await?;
        fill(connections, keys).await
    }

    async fn measure(
        &self,
        setup: &Setup,
        requests: &Arc<Requests>,
        keys: u64,
    ) -> anyhow::Result<Measured> {
        let mut runs = Vec::new();
        for _ in 0..setup.runs {
            runs.push(super::measure(setup, &self.addresses, &self.pids, requests, keys).await?);
        }
        Ok(median(runs))
    }
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let local = Local::start_with(setup, SPEC).await?;
    let (addresses, pids) = local.servers()?;
    let nodes = Servers { addresses, pids };
    let (address, pid) = local.wait_for_proxy("cache-1").await?;
    let proxy = Servers::one(address, pid);
    create_table(address, ITEMS).await?;
    let items = super::items(&[ITEMS.to_owned()], KEYS);
    nodes
        .fill(setup, &Requests::puts_of(&items, BYTES), KEYS)
        .await?;
    proxy.fill(setup, &gets(|_| false), KEYS).await?;
    hits(setup, report, &proxy, &nodes).await?;
    queries(setup, report, &proxy, &nodes).await?;
    let p99 = invalidation(address, nodes.addresses[0]).await?;
    report.target(
        "Cache: p99 from a direct write to its invalidation (under 250 ms)",
        format!("{} ms", p99.as_millis()),
        p99 < Duration::from_millis(250),
    );
    Ok(())
}

/// Builds a read of each item.
fn gets(is_strong: impl Fn(u64) -> bool) -> Arc<Requests> {
    let body = |key: u64| {
        let (name, is_strong) = (key_name(key), is_strong(key));
        format!(r#"{{"TableName":"{ITEMS}","Key":{{"id":{{"S":"{name}"}}}},"ConsistentRead":{is_strong}}}"#).into()
    };
    let expected = |key: u64| vec![Bytes::from(format!("\"{}\"", value_of(key, BYTES)))];
    Requests::of(
        "GetItem",
        (0..KEYS).map(body).collect(),
        (0..KEYS).map(expected).collect(),
    )
}

async fn hits(
    setup: &Setup,
    report: &mut Report,
    proxy: &Servers,
    nodes: &Servers,
) -> anyhow::Result<()> {
    let eventual = gets(|_| false);
    let (server, address) = super::constant(setup, BYTES).await?;
    // The constant handler always returns the value of key 0.
    let constant = Servers::one(address, server.pid())
        .measure(setup, &eventual, 1)
        .await?;
    let hits = proxy.measure(setup, &eventual, KEYS).await?;
    let direct = nodes.measure(setup, &eventual, KEYS).await?;
    let one_connection = Setup {
        connections: 1,
        ..setup.clone()
    };
    let alone = proxy.measure(&one_connection, &eventual, KEYS).await?;
    // For a node, a miss is a strong read.
    let behind = Servers {
        addresses: proxy.addresses.clone(),
        pids: nodes.pids.clone(),
    };
    let remaining = behind
        .measure(setup, &gets(|key| key % 20 == 0), KEYS)
        .await?;
    report.heading("Eventual GetItem 1 KB, one proxy and three nodes");
    report.side("Hits", &hits);
    report.side("Hits on one connection", &alone);
    report.side("constant handler", &constant);
    report.side("The nodes directly", &direct);
    report.side("95% hits, CPU of the nodes", &remaining);
    report.note(&format!(
        "A hit takes {:.2} times the CPU time of the constant handler, and {:.2} times that of a \
         read on the nodes. A proxy runs the same front end as a node.",
        hits.server_us / constant.server_us,
        hits.server_us / direct.server_us
    ));
    report.target(
        "Cache: p50 of a hit on one connection (under 100 µs)",
        format!("{} µs", alone.p50_us),
        alone.p50_us < 100,
    );
    let share = remaining.server_us / direct.server_us;
    report.target(
        "Cache: CPU of the nodes at 95 % hits, times that without a cache (at most 0.1)",
        format!("{share:.2}"),
        share <= 0.1,
    );
    Ok(())
}

async fn queries(
    setup: &Setup,
    report: &mut Report,
    proxy: &Servers,
    nodes: &Servers,
) -> anyhow::Result<()> {
    query::prepare(setup, nodes.addresses[0], QUERIES).await?;
    let queries = query::queries(false);
    let cached = proxy.measure(setup, &queries, QUERIES).await?;
    let direct = nodes.measure(setup, &queries, QUERIES).await?;
    // No server can beat this, so it shows the limit of the machine and the client.
    let (server, address) = super::constant(setup, 100 * BYTES).await?;
    let any_item = Requests::of("Query", vec!["{}".into()], vec![vec!["\"Item\"".into()]]);
    let constant = Servers::one(address, server.pid())
        .measure(setup, &any_item, 1)
        .await?;
    report.heading("Repeated eventual Query of 100 items of 1 KB");
    report.side("One proxy", &cached);
    report.side("constant handler", &constant);
    report.side("Three nodes", &direct);
    report.note(&format!(
        "The proxy has {:.1} times the throughput of the nodes.",
        cached.per_second / direct.per_second
    ));
    Ok(())
}

/// Returns the p99 of the time from sending a write to a node until the proxy returns its value.
async fn invalidation(proxy: SocketAddr, node: SocketAddr) -> anyhow::Result<Duration> {
    let (mut proxy, mut node) = (Link::to(proxy).await?, Link::to(node).await?);
    let mut times = Vec::new();
    for key in 0..WRITES {
        // Without this, each write would follow a poll by the same time.
        tokio::time::sleep(Duration::from_millis(key * 37 % 100)).await;
        let (id, began) = (
            format!(r#""id":{{"S":"{}"}}"#, key_name(key)),
            Instant::now(),
        );
        let put = format!(r#"{{"TableName":"{ITEMS}","Item":{{{id},"v":{{"S":"new"}}}}}}"#);
        node.call_json("PutItem", put).await?;
        loop {
            let get = format!(r#"{{"TableName":"{ITEMS}","Key":{{{id}}}}}"#);
            let response = proxy.call_json("GetItem", get).await?;
            if response["Item"]["v"]["S"].as_str().context("an item")? == "new" {
                break;
            }
            ensure!(began.elapsed() < TIMEOUT, "the item was not invalidated");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(percentile(&times, 990))
}

/// Measures puts to one item, directly and through a proxy with each write policy.
pub async fn write_back(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let disk = SlowDisk::new(setup)?;
    let local = Local::start_after(setup, WRITE_BACK_SPEC, &disk.script()).await?;
    let (nodes, mut pids) = local.servers()?;
    let (address, pid) = local.wait_for_proxy("cache-1").await?;
    let proxy = vec![address];
    pids.push(pid);
    for (table, _) in POLICIES {
        create_table(address, table).await?;
    }
    disk.check()?;
    let mut runs = POLICIES.map(|_| Vec::new());
    for _ in 0..setup.runs {
        for ((table, _), runs) in POLICIES.into_iter().zip(&mut runs) {
            let servers = if table == DIRECT { &nodes } else { &proxy };
            let items = vec![(table.to_owned(), key_name(0)); HOT_VALUES as usize];
            let puts = Requests::puts_of(&items, HOT_BYTES);
            let connections = Retrying::connect(servers, setup.connections, &puts).await?;
            runs.push(drive(connections, HOT_VALUES, &pids, setup.time()).await?);
        }
    }
    report.heading(&format!(
        "Puts of 100 B to one item, with {} ms added to each sync",
        setup.sync_ms
    ));
    report.plot(&[THROUGHPUT, P99]);
    for ((_, name), runs) in POLICIES.into_iter().zip(runs) {
        report.side(name, &median(runs));
    }
    report.note(
        "The server CPU time includes one proxy and three nodes. Write-back commits only the last \
         put within its delay. Each connection waits for that commit, so the delay limits the \
         throughput. In the last row, the proxy does not wait, and a crash can lose puts.",
    );
    Ok(())
}
