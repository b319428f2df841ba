//! Measures how long a partition accepts no writes during a rolling restart, with one writer per
//! partition.
//!
//! A partition's result is its longest gap between two writes in a whole rolling restart, in which
//! every node stops once. The baseline is an equally long period without restarts. Writers leave a
//! node when it closes their connection.

use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;

use super::local::Local;
use super::{keys, tables};
use crate::Setup;
use crate::clients::failover::FailoverClient;
use crate::clients::http::Requests;
use crate::load::{OpenLoop, percentile};
use crate::report::Report;

const TABLES: usize = 3;
const BYTES: usize = 100;
const EVERY: Duration = Duration::from_millis(10);
const SETTLE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(180);
const P95_MS_TARGET: f64 = 50.0;
const MAX_MS_TARGET: f64 = 300.0;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let servers: Vec<_> = cluster.nodes()?.iter().map(|node| node.address).collect();
    let keys = keys("restart", 1)?.concat();
    let mut writers = Vec::new();
    for table in tables(&servers, "restart", TABLES).await? {
        for key in &keys {
            let requests = Requests::puts_of(&[(table.clone(), key.clone())], BYTES);
            let clients = FailoverClient::pool(&servers, servers.len(), &requests);
            writers.push(OpenLoop::start(clients, 1, EVERY));
        }
    }
    sleep(SETTLE).await;
    let mut windows = Vec::new();
    for _ in 0..setup.runs {
        let (begin, end) = rolling_restart(&cluster).await?;
        sleep(end - begin).await;
        windows.push((begin, end));
    }
    let (mut rolling, mut baseline, mut failed, mut error) = (Vec::new(), Vec::new(), 0, None);
    for writer in writers {
        let responses = writer.stop().await?;
        for &(begin, end) in &windows {
            let ms = |from, to| responses.longest_gap(from, to).as_secs_f64() * 1e3;
            rolling.push(ms(begin, end));
            baseline.push(ms(end, end + (end - begin)));
        }
        failed += responses.failed;
        error = error.or(responses.error);
    }
    println!(
        "\n## {} rolling restarts of three nodes: longest time without a write of each partition, ms",
        setup.runs
    );
    println!("{failed} failed requests {error:?}");
    evaluate(report, rolling, baseline, failed);
    Ok(())
}

/// Performs a rolling restart, and returns its start and end times.
async fn rolling_restart(cluster: &Local) -> anyhow::Result<(Instant, Instant)> {
    let before: Vec<u32> = cluster.nodes()?.iter().map(|node| node.pid).collect();
    let begin = Instant::now();
    cluster.command(&["restart"])?;
    loop {
        sleep(POLL_INTERVAL).await;
        // The status of a node without a process is incomplete and fails to parse.
        let is_new = cluster
            .nodes()
            .is_ok_and(|nodes| nodes.iter().all(|node| !before.contains(&node.pid)));
        if is_new && cluster.has_settled(before.len()) {
            return Ok((begin, Instant::now()));
        }
        ensure!(begin.elapsed() < TIMEOUT, "{}", cluster.status()?);
    }
}

fn evaluate(report: &mut Report, mut rolling: Vec<f64>, mut baseline: Vec<f64>, failed: usize) {
    for (name, times) in [("rolling", &mut rolling), ("baseline", &mut baseline)] {
        times.sort_by(f64::total_cmp);
        let [p50, p95, max] = [500, 950, 1000].map(|permille| percentile(times, permille));
        println!("{name:<34} p50 {p50:.1}  p95 {p95:.1}  max {max:.1}");
    }
    for (name, permille, target) in [("p95", 950, P95_MS_TARGET), ("max", 1000, MAX_MS_TARGET)] {
        let time = percentile(&rolling, permille);
        report.target(
            &format!("planned restart: unavailability of a partition, {name} (under {target} ms)"),
            format!("{time:.1} ms"),
            time < target,
        );
    }
    report.target(
        "planned restart: no request failed",
        failed.to_string(),
        failed == 0,
    );
}
