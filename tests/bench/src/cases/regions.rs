//! Measures a global table in two regions of three nodes, with a round trip of 200 ms and
//! 100 Mbit per second between them.
//!
//! Both regions and their link share the cores of one machine, so the work of the receiving region
//! also slows the sending one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use tokio::time::sleep;

use super::items;
use super::local::Local;
use crate::Setup;
use crate::clients::http::{Http, Link, Requests, create_table};
use crate::load::{Measured, OpenLoop, Responses, drive, median, percentile};
use crate::proxy::Proxy;
use crate::report::Report;

const EAST: &str = "us-east-1";
const WEST: &str = "eu-west-1";
const GLOBAL: &str = "global";
const REGIONAL: &str = "regional";
const KEYS: u64 = 100_000;
const BYTES: usize = 300;
/// The delay of the link in each direction.
const DELAY: Duration = Duration::from_millis(100);
/// The number of items whose arrival is awaited at the same time. They cover all partitions.
const PROBES: usize = 32;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const OUTAGE: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(300);

struct Region {
    cluster: Local,
    addresses: Vec<SocketAddr>,
    pids: Vec<u32>,
}

impl Region {
    async fn start(setup: &Setup, spec: &str) -> anyhow::Result<Region> {
        let cluster = Local::start_with(setup, spec).await?;
        let nodes = cluster.nodes()?;
        Ok(Region {
            addresses: nodes.iter().map(|node| node.address).collect(),
            pids: nodes.iter().map(|node| node.pid).collect(),
            cluster,
        })
    }

    /// Makes `far` a peer of this region, and returns the link to it.
    async fn connect(&self, name: &str, far: &Region, far_name: &str) -> anyhow::Result<Proxy> {
        let link = Proxy::start(far.cluster.listeners("regions")?, DELAY).await?;
        let secret = far.cluster.command(&["regions", "export"])?;
        self.cluster.store_secret(far_name, &secret)?;
        let endpoint = link.address;
        let peer =
            format!(r#"{{name: {far_name}, endpoint: "{endpoint}", secretName: {far_name}}}"#);
        self.cluster.change(&spec(name, &peer))?;
        Ok(link)
    }

    async fn saturate(&self, setup: &Setup, puts: &Arc<Requests>) -> anyhow::Result<Measured> {
        let connections = Http::connect(&self.addresses, setup.connections, puts).await?;
        drive(connections, KEYS, &self.pids, setup.time()).await
    }

    async fn load(
        &self,
        setup: &Setup,
        puts: &Arc<Requests>,
        rate: f64,
    ) -> anyhow::Result<OpenLoop> {
        let connections = Http::connect(&self.addresses, setup.connections, puts).await?;
        let every = Duration::from_secs_f64(1.0 / rate);
        Ok(OpenLoop::start(connections, KEYS, every))
    }
}

fn spec(name: &str, peers: &str) -> String {
    format!("  nodes: 3\n  regions:\n    name: {name}\n    peers: [{peers}]\n")
}

fn puts_to(table: &str) -> Arc<Requests> {
    Requests::puts_of(&items(&[table.to_owned()], KEYS), BYTES)
}

/// Two paired regions. All writes go to `east`.
struct World<'a> {
    setup: &'a Setup,
    links: [Proxy; 2],
    east: Region,
    west: Region,
    global: Arc<Requests>,
    regional: Arc<Requests>,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let world = World::start(setup).await?;
    world.regional_cost(report).await?;
    let mut runs = Vec::new();
    for _ in 0..setup.runs {
        runs.push(world.east.saturate(setup, &world.global).await?);
        world.wait_for_all().await?;
    }
    let saturated = median(runs);
    report.side("global table", &saturated);
    let rate = saturated.per_second / 4.0;
    world.lag(report, rate).await?;
    world.latency(report, rate).await?;
    world.catch_up(report, rate).await
}

impl<'a> World<'a> {
    async fn start(setup: &'a Setup) -> anyhow::Result<World<'a>> {
        let east = Region::start(setup, &spec(EAST, "")).await?;
        let west = Region::start(setup, &spec(WEST, "")).await?;
        let links = [
            east.connect(EAST, &west, WEST).await?,
            west.connect(WEST, &east, EAST).await?,
        ];
        for table in [GLOBAL, REGIONAL] {
            create_table(east.addresses[0], table).await?;
        }
        add_replica(east.addresses[0]).await?;
        Ok(World {
            setup,
            links,
            east,
            west,
            global: puts_to(GLOBAL),
            regional: puts_to(REGIONAL),
        })
    }

    /// Compares a regional table with one in a cluster that has no regions.
    async fn regional_cost(&self, report: &mut Report) -> anyhow::Result<()> {
        let plain = Region::start(self.setup, "  nodes: 3\n").await?;
        create_table(plain.addresses[0], REGIONAL).await?;
        let (mut paired, mut alone) = (Vec::new(), Vec::new());
        for _ in 0..self.setup.runs {
            paired.push(self.east.saturate(self.setup, &self.regional).await?);
            alone.push(plain.saturate(self.setup, &self.regional).await?);
        }
        let (paired, alone) = (median(paired), median(alone));
        report.heading("Durable PutItem 300 B, three nodes per region");
        report.side("cluster without regions", &alone);
        report.side("regional table", &paired);
        let ratio = paired.server_us / alone.server_us;
        report.target(
            "Regional table: server CPU, times that of a cluster without regions (at most 1.05)",
            format!("{ratio:.2}"),
            ratio <= 1.05,
        );
        Ok(())
    }

    async fn lag(&self, report: &mut Report, rate: f64) -> anyhow::Result<()> {
        let load = self.east.load(self.setup, &self.global, rate).await?;
        let until = Instant::now() + self.setup.time() * self.setup.runs as u32;
        let probe = |number: usize| async move {
            let (mut probe, mut lags) = (self.probe(number).await?, Vec::new());
            while Instant::now() < until {
                probe.write().await?;
                let written = Instant::now();
                // Nothing can arrive sooner, and polling takes CPU time from the nodes.
                sleep(DELAY - POLL_INTERVAL).await;
                probe.wait().await?;
                lags.push(written.elapsed());
            }
            anyhow::Ok(lags)
        };
        let mut lags = try_join_all((0..PROBES / 4).map(probe)).await?.concat();
        finish(load).await?;
        lags.sort_unstable();
        let (p50, p99) = (percentile(&lags, 500), percentile(&lags, 990));
        let ratio = p99.as_secs_f64() / (2 * DELAY).as_secs_f64();
        report.target(
            "Replication lag at a quarter of saturation: p99, times the round trip (under 2.5)",
            format!("{ratio:.2} (p50 {p50:.0?}, p99 {p99:.0?}, {rate:.0} writes per second)"),
            ratio < 2.5,
        );
        Ok(())
    }

    async fn latency(&self, report: &mut Report, rate: f64) -> anyhow::Result<()> {
        let mut latencies = [Vec::new(), Vec::new()];
        for _ in 0..self.setup.runs {
            for (puts, all) in [&self.global, &self.regional]
                .into_iter()
                .zip(&mut latencies)
            {
                let load = self.east.load(self.setup, puts, rate).await?;
                sleep(self.setup.time()).await;
                all.extend(finish(load).await?.succeeded.iter().map(|sample| sample.us));
                self.wait_for_all().await?;
            }
        }
        let [global, regional] = latencies.map(|mut all| {
            all.sort_unstable();
            (percentile(&all, 500), percentile(&all, 990))
        });
        let ratio = f64::from(global.0) / f64::from(regional.0.max(1));
        report.target(
            "Write latency of a global table: p50, times that of a regional one (at most 1.2)",
            format!("{ratio:.2} (p50 and p99 in µs: {global:?} and {regional:?})"),
            ratio <= 1.2,
        );
        Ok(())
    }

    async fn catch_up(&self, report: &mut Report, rate: f64) -> anyhow::Result<()> {
        self.links.iter().for_each(|link| link.set_up(false));
        let load = self.east.load(self.setup, &self.global, rate).await?;
        sleep(OUTAGE).await;
        let writes = finish(load).await?.succeeded.len();
        self.links.iter().for_each(|link| link.set_up(true));
        let healed = Instant::now();
        self.wait_for_all().await?;
        let took = healed.elapsed();
        let ratio = OUTAGE.as_secs_f64() / took.as_secs_f64();
        report.target(
            "Catch-up after an outage: speed, times that of the writes (at least 3)",
            format!("{ratio:.1} ({writes} writes in {took:.1?})"),
            ratio >= 3.0,
        );
        Ok(())
    }

    /// Waits until the earlier writes have arrived. Each partition sends its changes in order.
    async fn wait_for_all(&self) -> anyhow::Result<()> {
        let pass = |number| async move {
            let mut probe = self.probe(number).await?;
            probe.write().await?;
            probe.wait().await
        };
        try_join_all((0..PROBES).map(pass)).await.map(drop)
    }

    async fn probe(&self, number: usize) -> anyhow::Result<Probe> {
        let node = number % self.east.addresses.len();
        Ok(Probe {
            near: Link::to(self.east.addresses[node]).await?,
            far: Link::to(self.west.addresses[node]).await?,
            key: String::new(),
        })
    }
}

/// Writes a new item in one region, and waits for it in the other.
struct Probe {
    near: Link,
    far: Link,
    key: String,
}

impl Probe {
    async fn write(&mut self) -> anyhow::Result<()> {
        self.key = format!(r#"{{"id":{{"S":"probe-{}"}}}}"#, rand::random::<u64>());
        let body = format!(r#"{{"TableName":"{GLOBAL}","Item":{}}}"#, self.key);
        self.near.call_json("PutItem", body).await.map(drop)
    }

    async fn wait(&mut self) -> anyhow::Result<()> {
        let (key, began) = (&self.key, Instant::now());
        let body = format!(r#"{{"TableName":"{GLOBAL}","Key":{key},"ConsistentRead":true}}"#);
        while self.far.call_json("GetItem", body.clone()).await?["Item"].is_null() {
            ensure!(began.elapsed() < TIMEOUT, "{key} has not arrived");
            sleep(POLL_INTERVAL.max(began.elapsed() / 50)).await;
        }
        Ok(())
    }
}

async fn finish(load: OpenLoop) -> anyhow::Result<Responses> {
    let responses = load.stop().await?;
    ensure!(
        responses.failed == 0,
        "writes failed: {:?}",
        responses.error
    );
    Ok(responses)
}

/// Adds the replica as soon as the regions are paired, and waits until it is active.
async fn add_replica(server: SocketAddr) -> anyhow::Result<()> {
    let (mut link, began) = (Link::to(server).await?, Instant::now());
    let table = format!(r#""TableName":"{GLOBAL}""#);
    let create =
        format!(r#"{{{table},"ReplicaUpdates":[{{"Create":{{"RegionName":"{WEST}"}}}}]}}"#);
    while let Err(error) = link.call_json("UpdateTable", create.clone()).await {
        if began.elapsed() > TIMEOUT {
            return Err(error).context("cannot add the replica");
        }
        sleep(Duration::from_millis(500)).await;
    }
    loop {
        let described = link
            .call_json("DescribeTable", format!("{{{table}}}"))
            .await?;
        if described["Table"]["Replicas"][0]["ReplicaStatus"] == "ACTIVE" {
            return Ok(());
        }
        ensure!(
            began.elapsed() < TIMEOUT,
            "the replica is not active: {described}"
        );
        sleep(Duration::from_millis(200)).await;
    }
}
