//! Compares the server CPU time of a strong `GetItem` of 1 KB on `kv-node dev` with that of a bare
//! hyper handler that returns a constant of the same size.
//!
//! The target applies to signed requests for more items than the memtables hold. The row cache
//! grows with the machine's memory, and holds all of them from about 32 GiB. Two cheaper cases show
//! what the engine's files and the signature cost.

use std::net::SocketAddr;

use super::{constant, dev, dev_with, measure};
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Requests, TABLE, create_table};
use crate::clients::item_of;
use crate::load::median;
use crate::report::{Report, SERVER_CPU};

const KEYS: u64 = 100_000;
/// Even the smallest row cache holds this many items.
const HOT_KEYS: u64 = 1000;
const BYTES: usize = 1000;
/// The maximum CPU time, as a multiple of the constant handler's.
const TARGET: f64 = 2.0;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    prepare(setup, address, KEYS).await?;
    let (open, open_at) = dev_with(setup, &[]).await?;
    prepare(setup, open_at, HOT_KEYS).await?;
    let (bare, bare_at) = constant(setup, BYTES).await?;
    let gets = Requests::strong_gets(KEYS, BYTES);
    let sides = [
        ("ringkv, 100,000 items", &node, address, KEYS),
        // The constant handler always returns the value of key 0.
        ("constant handler", &bare, bare_at, 1),
        ("ringkv, 1,000 hot items", &node, address, HOT_KEYS),
        ("ringkv, hot, no access key", &open, open_at, HOT_KEYS),
    ];
    let mut runs = sides.map(|_| Vec::new());
    for _ in 0..setup.runs {
        for ((_, server, address, keys), runs) in sides.iter().zip(&mut runs) {
            runs.push(measure(setup, &[*address], &[server.pid()], &gets, *keys).await?);
        }
    }
    let medians = runs.map(median);
    report.heading("Strong GetItem of 1 KB, one node");
    report.plot(&[SERVER_CPU]);
    for ((name, ..), measured) in sides.iter().zip(&medians) {
        report.side(name, measured);
    }
    report.note(
        "Without an access key, a node does not verify signatures. The row cache holds about 3,000 \
         of these items per GiB of the machine's memory. The other reads go to the engine.",
    );
    let (ours, theirs) = (medians[0].server_us, medians[1].server_us);
    report.target(
        "GetItem 1 KB: server CPU, times the constant handler's (at most 2)",
        format!("{:.2} ({ours:.1} µs against {theirs:.1})", ours / theirs),
        ours / theirs <= TARGET,
    );
    Ok(())
}

async fn prepare(setup: &Setup, address: SocketAddr, keys: u64) -> anyhow::Result<()> {
    create_table(address, TABLE).await?;
    put_all(&[address], setup.connections, keys, |n| item_of(n, BYTES)).await
}
