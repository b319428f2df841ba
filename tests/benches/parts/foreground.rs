//! Requests that go on while something else is done to a cluster: puts and gets by half, or gets alone, in an open loop at a share of saturation;
//! and beside them what the disk takes for an fdatasync.
//!
//! That saturation is of connections of which half put and half get. Gets are answered sooner, so it has more of them than the load has, and the load is a larger
//! share of what the cluster can do with its own mix. That is measured instead where the rate is fixed.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{Seek, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::local::Node;
use crate::Setup;
use crate::clients::http::{Http, Requests};
use crate::clients::roam::Roamer;
use crate::load::{Answers, Connection, OpenLoop, drive};
use crate::report::Report;

const SYNC_EVERY: Duration = Duration::from_millis(50);
const SYNC_BYTES: usize = 4096;

/// Ends when it is dropped.
#[derive(Debug)]
pub struct Foreground {
    writes: Option<OpenLoop>,
    reads: OpenLoop,
    disk: OpenLoop,
}

/// What came of each.
#[derive(Debug)]
pub struct Ended {
    pub writes: Answers,
    pub reads: Answers,
    pub disk: Answers,
}

impl Ended {
    /// The kinds of requests that were sent.
    pub fn kinds(&self) -> impl Iterator<Item = (&'static str, &Answers)> {
        let all = [("writes", &self.writes), ("reads", &self.reads)].into_iter();
        all.filter(|(_, answers)| answers.answered.len() + answers.failed > 0)
    }
}

/// The disk that all data lie on, as a connection of a loop: each call is a small write and an fdatasync.
struct Disk(Arc<File>);

impl Connection for Disk {
    async fn call(&mut self, _: u64) -> anyhow::Result<()> {
        let file = self.0.clone();
        let sync = move || {
            (&*file).rewind()?;
            (&*file).write_all(&[7; SYNC_BYTES])?;
            file.sync_data()
        };
        Ok(tokio::task::spawn_blocking(sync).await??)
    }
}

/// A client that sends as many of each kind, whatever they take.
struct InTurns(VecDeque<Http>);

impl InTurns {
    async fn connect(
        servers: &[SocketAddr],
        count: usize,
        kinds: &[&Arc<Requests>],
    ) -> anyhow::Result<Vec<InTurns>> {
        let mut clients = Vec::new();
        for server in servers.iter().cycle().take(count) {
            let mut links = VecDeque::new();
            for requests in kinds {
                links.push_back(Http::to(*server, requests).await?);
            }
            clients.push(InTurns(links));
        }
        Ok(clients)
    }
}

impl Connection for InTurns {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        self.0.rotate_left(1);
        self.0[0].call(n).await
    }
}

impl Foreground {
    /// Measures saturation first, and shows it. Puts and gets are of the same keys, `0..keys`.
    pub async fn start(
        setup: &Setup,
        report: &Report,
        nodes: &[Node],
        keys: u64,
        puts: Option<&Arc<Requests>>,
        gets: &Arc<Requests>,
    ) -> anyhow::Result<Foreground> {
        let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
        let pids: Vec<u32> = nodes.iter().map(|node| node.pid).collect();
        let (what, kinds) = match puts {
            Some(puts) => ("saturation, half of clients put", vec![puts, gets]),
            None => ("saturation, gets", vec![gets]),
        };
        let each = setup.connections / kinds.len();
        // One saturation either way: a second would leave more to compact in the time that counts as calm.
        let per_second = if let Some(rate) = setup.foreground_rate {
            let clients = InTurns::connect(&servers, setup.connections, &kinds).await?;
            let saturation = drive(clients, keys, &pids, setup.time()).await?;
            report.side("saturation, the load's own mix", &saturation);
            f64::from(rate)
        } else {
            let mut connections = Vec::new();
            for requests in &kinds {
                connections.extend(Http::connect(&servers, each, requests).await?);
            }
            let saturation = drive(connections, keys, &pids, setup.time()).await?;
            report.side(what, &saturation);
            saturation.per_second * f64::from(setup.foreground_percent) / 100.0
        };
        let every = Duration::from_secs_f64(kinds.len() as f64 / per_second);
        let start = |requests| {
            let clients = Roamer::several(&servers, each, requests);
            OpenLoop::start(clients, keys, every)
        };
        let disk = Disk(Arc::new(File::create(setup.dir("disk")?.join("file"))?));
        Ok(Foreground {
            writes: puts.map(start),
            reads: start(gets),
            disk: OpenLoop::start(vec![disk], 1, SYNC_EVERY),
        })
    }

    /// Waits for what is under way.
    pub async fn stop(self) -> anyhow::Result<Ended> {
        let writes = match self.writes {
            Some(writes) => writes.stop().await?,
            None => Answers::default(),
        };
        Ok(Ended {
            writes,
            reads: self.reads.stop().await?,
            disk: self.disk.stop().await?,
        })
    }
}
