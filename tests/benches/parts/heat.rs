//! Load that is too much for one node: how soon its leaders go apart and its partitions split, and what that gives.
//!
//! Of four partitions on three nodes some node leads two: both are hammered until one is led elsewhere and one was cut. Then each node gets a limit
//! of CPU time, and one partition of a new table is hammered, long enough for it to be cut and its parts to be led apart: what is answered
//! before the first split against what is answered at the end.
//!
//! That is measured with two kinds of clients. Those that ask any node, as SDKs behind a Service do, keep all nodes busy before the split already:
//! it can give no more than the time that was unused, which is shown. Those that ask each key's leader load one node alone.
//! What reads at any node gain is not the splits' doing: by the end followers serve them by loans, which begin after `BEFORE`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::{sleep, sleep_until};

use super::local::{Local, Node};
use super::{PARTITIONS, keys, quarter_of, token_of};
use crate::Setup;
use crate::cgroup::Limits;
use crate::clients::http::{Http, Requests, create_table};
use crate::clients::roam::Roamer;
use crate::clients::routed::{Routed, Routes};
use crate::load::{Answers, OpenLoop, fill};
use crate::process::cpu_seconds;
use crate::report::Report;

const KEYS_EACH: usize = 500;
const BYTES: usize = 100;
/// All nodes together leave the rest of two cores to the loader.
const CORES: f64 = 0.3;
/// What writes of items have warmed cools down.
const SETTLE: Duration = Duration::from_secs(8);
const PATIENCE: Duration = Duration::from_secs(60);
/// From the begin of the load: a partition is hot for two seconds before it is split.
const BEFORE: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(1800)];
/// From the begin of the load: parts of parts are split too.
const AFTER: Duration = Duration::from_secs(40);
/// Between two looks at who leads.
const ROUTES_EVERY: Duration = Duration::from_secs(1);
const RELIEF_FLOOR: Duration = Duration::from_secs(1);
const SPLIT_FLOOR: Duration = Duration::from_secs(5);
const READS_FLOOR: f64 = 2.2;
const WRITES_FLOOR: f64 = 1.3;
const CPU_FLOOR: f64 = 1.2;

/// A partition of a table, as `top` shows it.
struct Part {
    id: u64,
    leader: u64,
    /// The token that it begins with.
    start: u128,
}

/// Whom clients ask.
#[derive(Clone, Copy)]
enum Ask {
    AnyNode,
    Leader,
}

/// Name, whether it reads, and whom it asks.
const LOADS: [(&str, bool, Ask); 4] = [
    ("reads at any node", true, Ask::AnyNode),
    ("writes at any node", false, Ask::AnyNode),
    ("reads at leaders", true, Ask::Leader),
    ("writes at leaders", false, Ask::Leader),
];

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let is_asked = |(what, ..): &(&str, bool, Ask)| what.contains(&setup.heat_load);
    let names = LOADS.map(|(what, ..)| what);
    ensure!(
        LOADS.iter().any(is_asked),
        "--heat-load is in none of {names:?}"
    );
    // Ends after the cluster.
    let mut limits = Limits::default();
    let cluster = Local::start(setup).await?;
    let nodes = cluster.nodes()?;
    let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    println!("\n## Load on one node of three");
    times(setup, report, &cluster, &servers).await?;
    for node in &nodes {
        if let Err(error) = limits.limit(node.pid, CORES) {
            report.note(&format!(
                "no limits of CPU time here, so no throughput: {error:#}"
            ));
            return Ok(());
        }
    }
    for (what, reads, ask) in LOADS.into_iter().filter(is_asked) {
        let floor = if reads { READS_FLOOR } else { WRITES_FLOOR };
        let mut gains = Vec::new();
        for n in 0..setup.runs {
            let table = format!("{}-{n}", what.replace(' ', "-"));
            gains.push(gain(setup, &cluster, &nodes, &table, reads, ask).await?);
        }
        gains.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (ratio, cpu) = gains[gains.len() / 2];
        report.floor(
            &format!(
                "one hot range, limited nodes: {what} after splits, times before (at least {floor})"
            ),
            format!("{ratio:.2}"),
            ratio >= floor,
        );
        report.floor(
            &format!("one hot range, limited nodes: {what}, CPU of nodes max/mean (at most 1.2)"),
            format!("{cpu:.2}"),
            cpu <= CPU_FLOOR,
        );
    }
    Ok(())
}

/// From the begin of load until a leader has moved, and until a partition was split.
async fn times(
    setup: &Setup,
    report: &mut Report,
    cluster: &Local,
    servers: &[SocketAddr],
) -> anyhow::Result<()> {
    let table = "heat-times";
    let keys = filled(setup, servers, table).await?;
    let before = parts(cluster, table)?;
    ensure!(before.len() == PARTITIONS, "{} partitions", before.len());
    let led_with = |part: &&Part| before.iter().filter(|p| p.leader == part.leader).count();
    let most = before.iter().max_by_key(led_with).context("a partition")?;
    let hot: Vec<&Part> = before
        .iter()
        .filter(|p| p.leader == most.leader)
        .take(2)
        .collect();
    let quarters = hot.iter().map(|part| quarter_of(part.start));
    let begin = Instant::now();
    let loads: Vec<OpenLoop> = quarters
        .map(|quarter| hammer(setup, servers, &requests(table, &keys[quarter], true)))
        .collect();
    let (mut relief, mut split) = (None, None);
    while (relief.is_none() || split.is_none()) && begin.elapsed() < PATIENCE {
        // A look that fails is made again.
        let now = parts(cluster, table).unwrap_or_default();
        let is_elsewhere = |part: &&Part| {
            hot.iter()
                .any(|was| was.id == part.id && was.leader != part.leader && part.leader > 0)
        };
        if now.iter().any(|part| is_elsewhere(&part)) {
            relief.get_or_insert(begin.elapsed());
        }
        if now.len() > PARTITIONS {
            split.get_or_insert(begin.elapsed());
        }
        sleep(Duration::from_millis(20)).await;
    }
    let mut answers = Answers::default();
    for load in loads {
        answers.add(load.stop().await?);
    }
    println!(
        "{} answers, {} failed {:?}",
        answers.answered.len(),
        answers.failed,
        answers.error
    );
    for (what, found, floor) in [
        ("a leader moved", relief, RELIEF_FLOOR),
        ("a partition was split", split, SPLIT_FLOOR),
    ] {
        report.floor(
            &format!("heat: until {what} (under {} s)", floor.as_secs()),
            found.map_or("never".into(), |time| {
                format!("{:.2} s", time.as_secs_f64())
            }),
            found.is_some_and(|time| time < floor),
        );
    }
    Ok(())
}

/// What is answered after splits, times what is before; and how unevenly the nodes work then.
async fn gain(
    setup: &Setup,
    cluster: &Local,
    nodes: &[Node],
    table: &str,
    reads: bool,
    ask: Ask,
) -> anyhow::Result<(f64, f64)> {
    let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    let keys = filled(setup, &servers, table).await?.swap_remove(0);
    let requests = requests(table, &keys, reads);
    let routes: Routes = keys.iter().map(|_| AtomicUsize::default()).collect();
    route(&routes, &keys, &parts(cluster, table)?, nodes);
    let begin = Instant::now();
    let load = match ask {
        Ask::AnyNode => hammer(setup, &servers, &requests),
        Ask::Leader => {
            let clients = (0..setup.connections).map(|_| Routed::new(&servers, &routes, &requests));
            OpenLoop::start(clients.collect(), KEYS_EACH as u64, Duration::ZERO)
        }
    };
    let cpu =
        || -> anyhow::Result<Vec<f64>> { nodes.iter().map(|node| cpu_seconds(node.pid)).collect() };
    sleep_until((begin + BEFORE[0]).into()).await;
    let cpu_first = cpu();
    sleep_until((begin + BEFORE[1]).into()).await;
    let busy_before = Busy::between(cpu_first?, cpu()?, BEFORE[1] - BEFORE[0]);
    // Nodes with so little time may not answer in time; what is only shown must not end everything.
    let count = || parts(cluster, table).map_or("?".to_owned(), |parts| parts.len().to_string());
    let parts_before = count();
    while begin.elapsed() < AFTER {
        sleep(ROUTES_EVERY).await;
        route(
            &routes,
            &keys,
            &parts(cluster, table).unwrap_or_default(),
            nodes,
        );
    }
    let (from, cpu_from) = (Instant::now(), cpu());
    sleep(setup.time()).await;
    let (to, cpu_to) = (Instant::now(), cpu());
    let parts_after = count();
    let answers: Answers = load.stop().await?;
    let before = answers.per_second(begin + BEFORE[0], begin + BEFORE[1]);
    let after = answers.per_second(from, to);
    let busy = Busy::between(cpu_from?, cpu_to?, to - from);
    println!(
        "{table:<34} {before:.0} a second in {parts_before} partitions, {after:.0} in {parts_after}; {} failed {:?}",
        answers.failed, answers.error
    );
    println!(
        "{:<34} before {busy_before}, which leaves room for {:.2} times that; after {busy}",
        "  cores of each node",
        busy_before.room()
    );
    Ok((after / before.max(1.0), busy.unevenness()))
}

/// Sends each key to the leader of its partition, where one is known.
fn route(routes: &Routes, keys: &[String], parts: &[Part], nodes: &[Node]) {
    for (key, route) in keys.iter().zip(routes.iter()) {
        let token = token_of(key);
        let before = parts.iter().filter(|part| part.start <= token);
        let leader = before.max_by_key(|part| part.start).map(|part| part.leader);
        if let Some(place) = nodes.iter().position(|node| Some(node.id) == leader) {
            route.store(place, Ordering::Relaxed);
        }
    }
}

/// Cores that each node kept busy over a time.
struct Busy(Vec<f64>);

impl Busy {
    /// From the CPU seconds that each had used at both ends.
    fn between(from: Vec<f64>, to: Vec<f64>, time: Duration) -> Busy {
        let used = from
            .iter()
            .zip(to)
            .map(|(from, to)| (to - from) / time.as_secs_f64());
        Busy(used.collect())
    }

    /// What all nodes may take, times what they do.
    fn room(&self) -> f64 {
        CORES * self.0.len() as f64 / self.0.iter().sum::<f64>()
    }

    /// The busiest against the mean.
    fn unevenness(&self) -> f64 {
        let mean = self.0.iter().sum::<f64>() / self.0.len() as f64;
        self.0.iter().copied().fold(0.0, f64::max) / mean.max(f64::MIN_POSITIVE)
    }
}

impl std::fmt::Display for Busy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cores: Vec<String> = self.0.iter().map(|cores| format!("{cores:.2}")).collect();
        write!(f, "{} of {CORES}", cores.join(", "))
    }
}

/// A new table with items in all of its partitions; answers their keys, partition by partition.
async fn filled(
    setup: &Setup,
    servers: &[SocketAddr],
    table: &str,
) -> anyhow::Result<Vec<Vec<String>>> {
    create_table(servers[0], table).await?;
    let keys = keys("heat", KEYS_EACH)?;
    for keys in &keys {
        let puts = Requests::puts_of(&named(table, keys), BYTES);
        let connections = Http::connect(servers, setup.connections, &puts).await?;
        fill(connections, keys.len() as u64).await?;
    }
    sleep(SETTLE).await;
    Ok(keys)
}

/// A closed loop that goes on after a failure: all that is sent is due at once.
fn hammer(setup: &Setup, servers: &[SocketAddr], requests: &Arc<Requests>) -> OpenLoop {
    let clients = Roamer::several(servers, setup.connections, requests);
    OpenLoop::start(clients, KEYS_EACH as u64, Duration::ZERO)
}

/// Of the keys of one partition: each was filled by itself, so its values are those of the places in its own list.
fn requests(table: &str, keys: &[String], reads: bool) -> Arc<Requests> {
    let items = named(table, keys);
    match reads {
        true => Requests::strong_gets_of(&items, BYTES),
        false => Requests::puts_of(&items, BYTES),
    }
}

fn named(table: &str, keys: &[String]) -> Vec<(String, String)> {
    let item = |key: &String| (table.to_owned(), key.clone());
    keys.iter().map(item).collect()
}

fn parts(cluster: &Local, table: &str) -> anyhow::Result<Vec<Part>> {
    let rows = cluster.top("partitions")?;
    let rows = rows.iter().filter(|row| row["table"] == table);
    let part = |row: &serde_json::Value| {
        let start = row["start"].as_str().context("a border")?;
        let start = match start {
            "" => 0,
            key if key.starts_with('{') => {
                let key: serde_json::Value = serde_json::from_str(key)?;
                token_of(key["id"]["S"].as_str().context("a key")?)
            }
            token => u128::from_str_radix(&format!("{token:0<32}"), 16)?,
        };
        Ok(Part {
            id: row["partition"].as_u64().context("an id")?,
            leader: row["leader"].as_u64().context("a leader")?,
            start,
        })
    };
    rows.map(part).collect()
}
