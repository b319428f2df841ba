//! A foreground load that runs while the cluster is changed: an open loop of half puts and half
//! gets, at a fraction of saturation.
//!
//! Saturation is measured with half of the connections writing and half reading. Gets are faster,
//! so that measurement has more gets than the load. The load is therefore a larger fraction of what
//! the cluster can sustain with an even mix.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::local::Node;
use crate::Setup;
use crate::clients::failover::FailoverClient;
use crate::clients::http::{Http, Requests};
use crate::load::{OpenLoop, Responses, drive};
use crate::report::Report;

/// The load, as a percentage of saturation.
pub const LOAD_PERCENT: u8 = 25;

/// The running load. It stops when it is dropped.
#[derive(Debug)]
pub struct Foreground {
    writes: OpenLoop,
    reads: OpenLoop,
}

/// The results of each loop.
#[derive(Debug)]
pub struct Results {
    pub writes: Responses,
    pub reads: Responses,
}

impl Foreground {
    /// Measures and reports saturation, and then starts the load. Puts and gets use the same keys,
    /// `0..keys`.
    pub async fn start(
        setup: &Setup,
        report: &mut Report,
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
            let clients = FailoverClient::pool(&servers, each, requests);
            OpenLoop::start(clients, keys, every)
        };
        Ok(Foreground {
            writes: start(puts),
            reads: start(gets),
        })
    }

    /// Stops the load and waits for the requests in flight.
    pub async fn stop(self) -> anyhow::Result<Results> {
        Ok(Results {
            writes: self.writes.stop().await?,
            reads: self.reads.stop().await?,
        })
    }
}
