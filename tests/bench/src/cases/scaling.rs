//! Measures the throughput of 3, 6 and 12 nodes. Each node is limited to a tenth of a core, so that
//! two cores can stand for twelve machines.

use super::local::Local;
use crate::Setup;
use crate::cgroup::CpuLimits;
use crate::clients::bulk::put_all;
use crate::clients::http::{Requests, Retrying, TABLE, create_table_with_partitions};
use crate::clients::item_of;
use crate::load::{drive_after, middle};
use crate::process::wait_until_written;
use crate::report::Report;

const NODES: [usize; 3] = [3, 6, 12];
const CPU_PERCENT: u64 = 10;
const CONNECTIONS_PER_NODE: usize = 24;
const PARTITIONS_PER_NODE: usize = 8;
const KEYS: u64 = 20_000;
const BYTES: usize = 1000;
/// A follower with enough strongly consistent reads holds a lease after this long.
const WARM_UP: std::time::Duration = std::time::Duration::from_secs(5);

/// Each workload, and its targets for 6 and 12 nodes as multiples of the throughput of three.
const WORKLOADS: [(&str, [f64; 2]); 3] = [
    ("Strongly consistent gets", [1.6, 3.0]),
    ("Eventually consistent gets", [1.6, 3.0]),
    ("Puts", [1.8, 3.3]),
];

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let limits = CpuLimits::new()?;
    let one_thread = Setup {
        reactors: Some(1),
        ..setup.clone()
    };
    let mut clusters = Vec::new();
    for nodes in NODES {
        let cluster = Local::start_with(&one_thread, &format!("  nodes: {nodes}\n")).await?;
        let (servers, pids) = cluster.servers()?;
        create_table_with_partitions(servers[0], TABLE, nodes * PARTITIONS_PER_NODE).await?;
        put_all(&servers, setup.connections, KEYS, |n| item_of(n, BYTES)).await?;
        wait_until_written(&pids).await?;
        (pids.iter()).try_for_each(|pid| limits.limit(*pid, CPU_PERCENT))?;
        clusters.push((servers, pids, cluster));
    }
    let requests = [
        Requests::strong_gets(KEYS, BYTES),
        Requests::eventual_gets(KEYS, BYTES),
        Requests::puts(KEYS, BYTES),
    ];
    let mut rows = NODES.map(|_| Vec::new());
    for ((name, targets), requests) in WORKLOADS.into_iter().zip(&requests) {
        let mut rounds = Vec::new();
        for _ in 0..setup.runs {
            let mut rates = Vec::new();
            for (servers, pids, _) in &clusters {
                let count = servers.len() * CONNECTIONS_PER_NODE;
                let connections = Retrying::connect(servers, count, requests).await?;
                let measured = drive_after(WARM_UP, connections, KEYS, pids, setup.time()).await?;
                rates.push(measured.per_second);
            }
            rounds.push(rates);
        }
        for (at, row) in rows.iter_mut().enumerate() {
            row.push((name, middle(rounds.iter().map(|rates| rates[at]))));
        }
        for (at, target) in (1..).zip(targets) {
            let ratio = middle(rounds.iter().map(|rates| rates[at] / rates[0]));
            let what = format!(
                "{name}, {} nodes: times three nodes' (at least {target})",
                NODES[at]
            );
            report.target(&what, format!("{ratio:.2}"), ratio >= target);
        }
    }
    report.heading("Requests per second by the number of nodes, each with a tenth of a core");
    report.plot(&WORKLOADS.map(|(name, _)| name));
    for (nodes, row) in NODES.iter().zip(&rows) {
        report.row(&format!("{nodes} nodes"), row);
    }
    report.note(
        "A cgroup limits each node to 10 ms of CPU time per 100 ms, so that the nodes of one machine \
         do not compete. Each node has one reactor, eight partitions and 24 connections, and gets \
         requests for all 20,000 items of 1 KB. The clusters take turns, and a ratio is the median \
         of the rounds. Six nodes forward at least half of their reads, and twelve at least three \
         quarters. Three forward only strongly consistent reads, unless a follower has a lease.",
    );
    Ok(())
}
