//! Compares durable `PutItem` of 1 KB on `kv-node dev` with DynamoDB Local, whose data is on the
//! same disk.

use super::{dev, dynamodb_local, measure, warm_up_jvm};
use crate::Setup;
use crate::clients::http::{Requests, TABLE, create_table};
use crate::load::median;
use crate::process::wait_until_written;
use crate::report::{Report, SERVER_CPU, THROUGHPUT};

const KEYS: u64 = 100_000;
const BYTES: usize = 1000;
/// The minimum throughput, as a multiple of DynamoDB Local's.
const TARGET: f64 = 5.0;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    create_table(address, TABLE).await?;
    let baseline = dynamodb_local(setup).await?;
    let puts = Requests::puts(KEYS, BYTES);
    if let Some((_, address)) = &baseline {
        create_table(*address, TABLE).await?;
        warm_up_jvm(setup, *address, &puts, KEYS).await?;
    }
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..setup.runs {
        ours.push(measure(setup, &[address], &[node.pid()], &puts, KEYS).await?);
        // Compactions must not take the cores during the other system's turn.
        wait_until_written(&[node.pid()]).await?;
        if let Some((server, address)) = &baseline {
            theirs.push(measure(setup, &[*address], &[server.pid()], &puts, KEYS).await?);
        }
    }
    let ours = median(ours);
    report.heading("Durable PutItem of 1 KB, one node");
    report.plot(&[THROUGHPUT, SERVER_CPU]);
    report.side("ringkv", &ours);
    if theirs.is_empty() {
        report.note("DynamoDB Local was skipped. Pass --dynamodb-local to compare with it.");
        return Ok(());
    }
    let theirs = median(theirs);
    report.side("DynamoDB Local on disk", &theirs);
    report.note("DynamoDB Local is a tool for development, and is not designed for speed.");
    let ratio = ours.per_second / theirs.per_second;
    report.target(
        "PutItem 1 KB: throughput, times DynamoDB Local's (at least 5)",
        format!("{ratio:.1} ({:.0} per second)", ours.per_second),
        ratio >= TARGET,
    );
    Ok(())
}
