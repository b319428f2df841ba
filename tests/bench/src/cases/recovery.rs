//! Measures the latency of clients during scrubs, and the rate of a salvage relative to that of a
//! backup. Three nodes hold items of 1 KB that do not compress.

use std::time::{Duration, Instant};

use tokio::task::block_in_place;
use tokio::time::sleep;

use super::foreground::{Foreground, LOAD_PERCENT};
use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Http, Requests, TABLE, create_table};
use crate::load::fill;
use crate::report::Report;

const P99_RATIO_MAX: f64 = 2.0;
const SALVAGE_RATIO_MIN: f64 = 0.5;
const ITEM_BYTES: usize = 1000;
/// The number of items that the clients use.
const KEYS_MAX: u64 = 50_000;
/// The time for compactions to finish before each measurement.
const SETTLE: Duration = Duration::from_secs(10);

/// Runs a command after a pause, and returns when it began and ended.
async fn timed(cluster: &Local, arguments: &[&str]) -> anyhow::Result<(Instant, Instant)> {
    sleep(SETTLE).await;
    let began = Instant::now();
    block_in_place(|| cluster.command(arguments))?;
    let ended = Instant::now();
    println!("{}: {:.1?}", arguments.join(" "), ended - began);
    Ok((began, ended))
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let url = format!("file://{}", setup.dir("backups")?.display());
    let spec = format!("  nodes: 3\n  backup: {{location: {{url: '{url}'}}}}\n");
    let cluster = Local::start_with(setup, &spec).await?;
    let (servers, items) = (cluster.servers()?.0, setup.backup_items);
    create_table(servers[0], TABLE).await?;
    put_all(&servers, setup.connections, items, super::backup::item).await?;
    report.heading("Scrubs and salvage on three nodes");

    let (began, ended) = timed(&cluster, &["backup", "create"]).await?;
    let backing_up = ended - began;
    timed(&cluster, &["verify"]).await?;

    let keys = items.min(KEYS_MAX);
    let puts = Requests::puts(keys, ITEM_BYTES);
    let gets = Requests::strong_gets(keys, ITEM_BYTES);
    // The gets expect the values of the puts.
    fill(
        Http::connect(&servers, setup.connections, &puts).await?,
        keys,
    )
    .await?;
    let load = Foreground::start(setup, report, &cluster.nodes()?, keys, &puts, &gets).await?;
    sleep(SETTLE).await;
    let (began, ended) = timed(&cluster, &["verify"]).await?;
    let results = load.stop().await?;
    for (name, responses) in [("puts", results.writes), ("gets", results.reads)] {
        let before = responses.p99_us(began - SETTLE, began)?;
        let during = responses.p99_us(began, ended)?;
        report.target(
            &format!(
                "scrub: p99 of {name} at {LOAD_PERCENT}% load (at most {P99_RATIO_MAX} times)"
            ),
            format!("{during} µs, against {before} µs"),
            f64::from(during) <= P99_RATIO_MAX * f64::from(before) && responses.failed == 0,
        );
    }

    // One volume survives, so the salvage reads as much as the backup did.
    let survivor = cluster.data_dir(&cluster.nodes()?[0]);
    let mut salvage = std::process::Command::new(setup.kv_node());
    salvage.args(["salvage", "--to", &url]).arg(survivor);
    sleep(SETTLE).await;
    let began = Instant::now();
    let status = block_in_place(|| salvage.status())?;
    anyhow::ensure!(status.success(), "the salvage has failed");
    let ratio = backing_up.div_duration_f64(began.elapsed());
    report.target(
        &format!("salvage: rate, relative to a backup (at least {SALVAGE_RATIO_MIN})"),
        format!("{ratio:.2}"),
        ratio >= SALVAGE_RATIO_MIN,
    );
    Ok(())
}
