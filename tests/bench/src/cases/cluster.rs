//! Compares three ringkv nodes with three etcd members that use fsync, for durable puts,
//! linearizable reads and a mix of both. It measures them at saturation and at a fixed rate.
//!
//! Both clients spread 64 connections over the three nodes, with one request in flight on each.
//! Both use hyper with prebuilt requests: HTTP/1.1 for ringkv, and gRPC over HTTP/2 for etcd. The
//! client's CPU time is reported too, because it shares the cores. Requests to ringkv are signed,
//! and its nodes use TLS with one another. etcd runs without authentication and without TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::local::Local;
use crate::Setup;
use crate::clients::etcd::{Etcd, Pairs};
use crate::clients::http::{Mixed, Requests, Retrying, TABLE, create_table};
use crate::load::{Connection, Measured, drive_after, drive_at_rate, fill, median};
use crate::process::{Server, free_port, wait_until_written};
use crate::report::{P50, P99, Report, SERVER_CPU, THROUGHPUT};

/// A follower requests a lease after three seconds of reads, and forwards them until then.
const READ_WARM_UP: Duration = Duration::from_secs(5);
const PUT_WARM_UP: Duration = Duration::from_secs(1);
/// The minimum throughput of [`MIX`], as a multiple of etcd's.
const MIX_TARGET: f64 = 3.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Workload {
    name: &'static str,
    put_percent: u32,
}

const PUTS: Workload = Workload {
    name: "Put",
    put_percent: 100,
};
const READS: Workload = Workload {
    name: "Read",
    put_percent: 0,
};
const MIX: Workload = Workload {
    name: "95% reads, 5% puts",
    put_percent: 5,
};

/// The requests of both systems for values of one size.
struct Data {
    puts: Arc<Requests>,
    gets: Arc<Requests>,
    pairs: Arc<Pairs>,
}

impl Data {
    fn new(setup: &Setup, bytes: usize) -> Data {
        Data {
            puts: Requests::puts(setup.cluster_keys, bytes),
            gets: Requests::strong_gets(setup.cluster_keys, bytes),
            pairs: Pairs::new(setup.cluster_keys, bytes),
        }
    }
}

/// The servers of one system.
struct System {
    addresses: Vec<SocketAddr>,
    pids: Vec<u32>,
}

impl System {
    /// Runs an open loop at `rate` requests per second, or else a closed loop.
    async fn drive<C: Connection>(
        &self,
        setup: &Setup,
        connections: Vec<C>,
        workload: Workload,
        rate: Option<f64>,
    ) -> anyhow::Result<Measured> {
        let warm_up = if workload == PUTS {
            PUT_WARM_UP
        } else {
            READ_WARM_UP
        };
        let (keys, pids, time) = (setup.cluster_keys, &self.pids, setup.time());
        match rate {
            Some(rate) => drive_at_rate(rate, warm_up, connections, keys, pids, time).await,
            None => drive_after(warm_up, connections, keys, pids, time).await,
        }
    }
}

/// Both systems. Dropping this stops them.
struct Systems<'a> {
    setup: &'a Setup,
    ours: System,
    /// Has no servers if etcd was not given.
    theirs: System,
    _servers: (Local, Vec<(Server, SocketAddr)>),
}

impl<'a> Systems<'a> {
    /// Starts both systems, and begins a table with this title.
    async fn start(setup: &'a Setup, report: &mut Report, title: &str) -> anyhow::Result<Self> {
        let cluster = Local::start(setup).await?;
        let (addresses, pids) = cluster.servers()?;
        create_table(addresses[0], TABLE).await?;
        let etcd = start_etcd(setup).await?;
        report.heading(title);
        if etcd.is_empty() {
            report.note("etcd was skipped. Pass --etcd to compare with it.");
        }
        Ok(Systems {
            setup,
            ours: System { addresses, pids },
            theirs: System {
                addresses: etcd.iter().map(|(_, address)| *address).collect(),
                pids: etcd.iter().map(|(server, _)| server.pid()).collect(),
            },
            _servers: (cluster, etcd),
        })
    }

    fn has_etcd(&self) -> bool {
        !self.theirs.addresses.is_empty()
    }

    /// Writes every key to both systems.
    async fn fill(&self, data: &Data) -> anyhow::Result<()> {
        let (count, keys) = (self.setup.connections, self.setup.cluster_keys);
        let ours = Retrying::connect(&self.ours.addresses, count, &data.puts).await?;
        fill(ours, keys).await?;
        if self.has_etcd() {
            let theirs = Etcd::connect(&self.theirs.addresses, count, 100, &data.pairs).await?;
            fill(theirs, keys).await?;
        }
        wait_until_written(&self.ours.pids).await.map(drop)
    }

    async fn run_ringkv(
        &self,
        data: &Data,
        workload: Workload,
        rate: Option<f64>,
    ) -> anyhow::Result<Measured> {
        let (setup, ours, percent) = (self.setup, &self.ours, workload.put_percent);
        let count = setup.connections;
        let clients = Mixed::connect(&ours.addresses, count, percent, &data.puts, &data.gets);
        let measured = ours.drive(setup, clients.await?, workload, rate).await?;
        if workload != READS {
            // Compactions must not take the cores during the other system's turn.
            wait_until_written(&ours.pids).await?;
        }
        Ok(measured)
    }

    async fn run_etcd(
        &self,
        data: &Data,
        workload: Workload,
        rate: Option<f64>,
    ) -> anyhow::Result<Measured> {
        let (setup, theirs, percent) = (self.setup, &self.theirs, workload.put_percent);
        let clients = Etcd::connect(&theirs.addresses, setup.connections, percent, &data.pairs);
        theirs.drive(setup, clients.await?, workload, rate).await
    }

    /// Returns the results of ringkv and of etcd in a closed loop.
    async fn saturate(
        &self,
        data: &Data,
        workload: Workload,
    ) -> anyhow::Result<(Measured, Option<Measured>)> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..self.setup.runs {
            ours.push(self.run_ringkv(data, workload, None).await?);
            if self.has_etcd() {
                theirs.push(self.run_etcd(data, workload, None).await?);
            }
        }
        Ok((median(ours), self.has_etcd().then(|| median(theirs))))
    }
}

/// Measures puts and reads of 100 B and 1 KB at saturation.
pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let systems =
        Systems::start(setup, report, "Three nodes against three members of etcd").await?;
    report.plot(&[THROUGHPUT, SERVER_CPU]);
    report.note(
        "Puts are durable, and reads are linearizable. ringkv verifies signatures, and its nodes \
         use TLS with one another. etcd runs without authentication and without TLS. ringkv reads \
         under leases, and its table starts with four Raft groups. etcd has one group, and \
         confirms its reads with a quorum (ReadIndex). Reads are measured after five seconds of \
         warm-up, by which time ringkv's followers hold leases.",
    );
    for bytes in [1000, 100] {
        let data = Data::new(setup, bytes);
        for workload in [PUTS, READS] {
            if workload == READS {
                systems.fill(&data).await?;
            }
            let (ours, theirs) = systems.saturate(&data, workload).await?;
            let what = format!("{} {bytes} B", workload.name);
            report.side(&format!("{what}, ringkv"), &ours);
            if let Some(theirs) = theirs {
                let targets = match (bytes, workload) {
                    (1000, PUTS) => (2.0, None),
                    (1000, _) => (4.0, Some(1.0)),
                    _ => (1.0, Some(1.0)),
                };
                evaluate(report, &what, &ours, &theirs, targets);
            }
        }
    }
    Ok(())
}

/// `throughput_min` and `cpu_max` are the targets, as multiples of etcd's results.
fn evaluate(
    report: &mut Report,
    what: &str,
    ours: &Measured,
    theirs: &Measured,
    (throughput_min, cpu_max): (f64, Option<f64>),
) {
    report.side(&format!("{what}, etcd"), theirs);
    evaluate_throughput(report, what, ours, theirs, throughput_min);
    let p99 = f64::from(ours.p99_us) / f64::from(theirs.p99_us.max(1));
    report.target(
        &format!("{what}, three nodes: p99, times etcd's (at most 1)"),
        format!("{p99:.2}"),
        p99 <= 1.0,
    );
    if let Some(cpu_max) = cpu_max {
        let cpu = ours.server_us / theirs.server_us;
        report.target(
            &format!("{what}, three nodes: server CPU, times etcd's (at most {cpu_max})"),
            format!("{cpu:.2}"),
            cpu <= cpu_max,
        );
    }
}

fn evaluate_throughput(
    report: &mut Report,
    what: &str,
    ours: &Measured,
    theirs: &Measured,
    ratio_min: f64,
) {
    let ratio = ours.per_second / theirs.per_second;
    report.target(
        &format!("{what}, three nodes: throughput, times etcd's (at least {ratio_min})"),
        format!("{ratio:.2}"),
        ratio >= ratio_min,
    );
}

/// Measures the mix of reads and puts at saturation.
pub async fn mixed(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let title = "95% linearizable reads and 5% puts of 1 KB";
    let systems = Systems::start(setup, report, title).await?;
    report.plot(&[THROUGHPUT, SERVER_CPU]);
    let data = Data::new(setup, 1000);
    systems.fill(&data).await?;
    let (ours, theirs) = systems.saturate(&data, MIX).await?;
    report.side("ringkv", &ours);
    if let Some(theirs) = theirs {
        report.side("etcd", &theirs);
        evaluate_throughput(report, MIX.name, &ours, &theirs, MIX_TARGET);
    }
    report.note("Each request is a put with a probability of 5%, and its key is uniformly random.");
    Ok(())
}

/// Measures the latency of each workload at half of the rate that saturates the system.
pub async fn latency(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let title = "Latency at half of the capacity, with values of 1 KB";
    let systems = Systems::start(setup, report, title).await?;
    report.plot(&[P50, P99]);
    let data = Data::new(setup, 1000);
    systems.fill(&data).await?;
    for workload in [PUTS, READS, MIX] {
        let (ours, theirs) = systems.saturate(&data, workload).await?;
        let our_rate = Some(ours.per_second / 2.0);
        let their_rate = theirs.map(|theirs| theirs.per_second / 2.0);
        let mut runs = [Vec::new(), Vec::new(), Vec::new()];
        for _ in 0..setup.runs {
            runs[0].push(systems.run_ringkv(&data, workload, our_rate).await?);
            if their_rate.is_some() {
                runs[1].push(systems.run_etcd(&data, workload, their_rate).await?);
                runs[2].push(systems.run_ringkv(&data, workload, their_rate).await?);
            }
        }
        for (system, runs) in ["ringkv", "etcd", "ringkv at that rate"].iter().zip(runs) {
            if !runs.is_empty() {
                report.side(&format!("{}, {system}", workload.name), &median(runs));
            }
        }
    }
    report.note(
        "Each system first runs at saturation, and then receives half of that rate at even \
         intervals. The third row of a workload has ringkv at etcd's rate. A latency counts from \
         the time at which its request was due, so a stall also delays the requests that wait for \
         a connection.",
    );
    Ok(())
}

/// Starts three etcd members with default settings.
async fn start_etcd(setup: &Setup) -> anyhow::Result<Vec<(Server, SocketAddr)>> {
    let Some(program) = &setup.etcd else {
        return Ok(Vec::new());
    };
    let ports = (0..3)
        .map(|_| Ok((free_port()?, free_port()?)))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let members: Vec<String> = ports
        .iter()
        .enumerate()
        .map(|(n, (_, peer))| format!("e{n}=http://{peer}"))
        .collect();
    let members = members.join(",");
    let mut servers = Vec::new();
    for (n, (client, peer)) in ports.iter().enumerate() {
        let dir = setup.dir("etcd")?;
        let (client_url, peer_url) = (format!("http://{client}"), format!("http://{peer}"));
        let (name, data) = (format!("e{n}"), dir.join("data").display().to_string());
        let arguments = [
            "--name",
            &name,
            "--data-dir",
            &data,
            "--listen-client-urls",
            &client_url,
            "--advertise-client-urls",
            &client_url,
            "--listen-peer-urls",
            &peer_url,
            "--initial-advertise-peer-urls",
            &peer_url,
            "--initial-cluster",
            &members,
            "--initial-cluster-state",
            "new",
        ];
        servers.push((
            Server::start(program, arguments, &dir.join("log"))?,
            *client,
        ));
    }
    for (server, address) in &mut servers {
        server.wait_for_listener(*address).await?;
    }
    Ok(servers)
}
