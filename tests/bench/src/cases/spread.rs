//! Compares the cost of a request when the same load is spread over one table and over many.
//!
//! This benchmark has no target. The cost grows with the number of partitions, because requests to
//! different partitions share fewer frames, syncs and Raft rounds.

use super::local::Local;
use super::{items, tables};
use crate::Setup;
use crate::clients::http::{Http, Requests};
use crate::load::{drive, fill, median};
use crate::report::Report;

const MANY: usize = 42;
const KEYS: u64 = 8400;
const BYTES: usize = 1000;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let nodes = cluster.nodes()?;
    let servers: Vec<_> = nodes.iter().map(|node| node.address).collect();
    let pids: Vec<u32> = nodes.iter().map(|node| node.pid).collect();
    let tables = tables(&servers, "spread", MANY).await?;
    report.heading("1 KB on three nodes, by the number of tables of four partitions");
    for count in [1, MANY] {
        let items = items(&tables[..count], KEYS);
        let puts = Requests::puts_of(&items, BYTES);
        let gets = Requests::strong_gets_of(&items, BYTES);
        fill(
            Http::connect(&servers, setup.connections, &puts).await?,
            KEYS,
        )
        .await?;
        for (what, requests) in [("puts", &puts), ("strong gets", &gets)] {
            let mut measured = Vec::new();
            for _ in 0..setup.runs {
                let connections = Http::connect(&servers, setup.connections, requests).await?;
                measured.push(drive(connections, KEYS, &pids, setup.time()).await?);
            }
            report.side(&format!("{count} tables, {what}"), &median(measured));
        }
    }
    Ok(())
}
