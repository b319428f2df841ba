//! Measures durable `PutItem` of 1 KB on `kv-node dev`.

use super::{dev, measure};
use crate::Setup;
use crate::clients::http::{Requests, TABLE, create_table};
use crate::load::median;
use crate::process::wait_until_written;
use crate::report::Report;

const KEYS: u64 = 100_000;
const BYTES: usize = 1000;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    create_table(address, TABLE).await?;
    let puts = Requests::puts(KEYS, BYTES);
    let mut runs = Vec::new();
    for _ in 0..setup.runs {
        runs.push(measure(setup, &[address], &[node.pid()], &puts, KEYS).await?);
        // Compactions must not take the cores during the next run.
        wait_until_written(&[node.pid()]).await?;
    }
    report.heading("Durable PutItem of 1 KB, one node");
    report.side("ringkv", &median(runs));
    Ok(())
}
