//! Requests that go on while something else is done to a cluster: puts and gets by half, in an open loop at a share of saturation;
//! and beside them what the disk takes for an fdatasync.
//!
//! That saturation is of connections of which half put and half get. Gets are answered sooner, so it has more of them than the load has, and the load is a larger
//! share of what the cluster can do with its own mix.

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

/// The load, as a percentage of saturation.
pub const LOAD_PERCENT: u8 = 25;
const SYNC_EVERY: Duration = Duration::from_millis(50);
const SYNC_BYTES: usize = 4096;

/// Ends when it is dropped.
#[derive(Debug)]
pub struct Foreground {
    writes: OpenLoop,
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

impl Foreground {
    /// Measures saturation first, and shows it. Puts and gets are of the same keys, `0..keys`.
    pub async fn start(
        setup: &Setup,
        report: &Report,
        nodes: &[Node],
        keys: u64,
        puts: &Arc<Requests>,
        gets: &Arc<Requests>,
    ) -> anyhow::Result<Foreground> {
        let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
        let pids: Vec<u32> = nodes.iter().map(|node| node.pid).collect();
        let each = setup.connections / 2;
        let mut connections = Http::connect(&servers, each, puts).await?;
        connections.extend(Http::connect(&servers, each, gets).await?);
        let saturation = drive(connections, keys, &pids, setup.time()).await?;
        report.side("saturation, half of clients put", &saturation);
        let per_second = saturation.per_second * f64::from(LOAD_PERCENT) / 100.0;
        let every = Duration::from_secs_f64(2.0 / per_second);
        let start = |requests| {
            let clients = Roamer::several(&servers, each, requests);
            OpenLoop::start(clients, keys, every)
        };
        let disk = Disk(Arc::new(File::create(setup.dir("disk")?.join("file"))?));
        Ok(Foreground {
            writes: start(puts),
            reads: start(gets),
            disk: OpenLoop::start(vec![disk], 1, SYNC_EVERY),
        })
    }

    /// Waits for what is under way.
    pub async fn stop(self) -> anyhow::Result<Ended> {
        Ok(Ended {
            writes: self.writes.stop().await?,
            reads: self.reads.stop().await?,
            disk: self.disk.stop().await?,
        })
    }
}
