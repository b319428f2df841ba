//! Measures the rate at which writes return items, on three nodes with 512 MiB of memory each.
//!
//! Replicas retain a returned item for retries, at most until the request's deadline. A short run
//! would only fill the memory for these items, so the warm-up is longer than the deadline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::local::Local;
use crate::Setup;
use crate::cgroup::MemoryLimits;
use crate::clients::http::{Requests, Retrying, TABLE, create_table};
use crate::clients::{key_name, value_of};
use crate::load::{Measured, drive_after, fill};
use crate::report::{P99, Report, THROTTLED, THROUGHPUT};

const MEMORY_MIB: u64 = 512;
const SIZES_KB: [usize; 3] = [1, 10, 100];
/// Few enough that compactions do not limit the rate, and enough that few writes wait for an item.
const KEYS: u64 = 256;
/// A request's deadline is ten seconds.
const WARM_UP: Duration = Duration::from_secs(12);
/// A measurement lasts this many times `--seconds`, which is two deadlines by default.
const PERIODS: u32 = 4;
/// The number of bytes at the end of a value that the client compares. Comparing all of a large
/// value would take CPU time from the nodes.
const CHECKED_BYTES: usize = 64;
/// The minimum rate of returned items, in MB per second.
const TARGET: f64 = 30.0;
const RATE: &str = "MB per second";
const THROTTLED_BY_REASON: &str = "ringkv_throttled_requests_total";

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    // The cgroups are removed last, after the nodes have exited.
    let limits = MemoryLimits::new(MEMORY_MIB << 20)?;
    let cluster = Local::start_after(setup, "  nodes: 3\n", &limits.script()).await?;
    let (servers, pids) = cluster.servers()?;
    create_table(servers[0], TABLE).await?;
    let time = PERIODS * setup.time();
    report.heading(&format!(
        "Updates that return their item, three nodes with {MEMORY_MIB} MiB of memory"
    ));
    report.plot(&[RATE, THROTTLED]);
    report.note(&format!(
        "Each request is an `ADD` with `ReturnValues: ALL_NEW` on one of {KEYS} items. A row is \
         one run of {} s, after a warm-up that outlasts the requests' deadline of ten seconds. \
         The client retries a throttled request. If none is throttled, no memory budget limits the \
         rate, and the busy cores of the nodes and the client show whether the CPU does.",
        time.as_secs()
    ));
    for kb in SIZES_KB {
        let puts = Requests::puts(KEYS, kb * 1000);
        let connections = Retrying::connect(&servers, setup.connections, &puts).await?;
        fill(connections, KEYS).await?;
        let before = cluster.totals(THROTTLED_BY_REASON)?;
        let updates = updates(kb * 1000);
        let connections = Retrying::connect(&servers, setup.connections, &updates).await?;
        let measured = drive_after(WARM_UP, connections, KEYS, &pids, time).await?;
        evaluate(report, kb, &measured);
        note_reasons(report, kb, &before, &cluster.totals(THROTTLED_BY_REASON)?);
    }
    Ok(())
}

/// Builds an update of each item, whose response must have the item's value of `bytes` bytes.
fn updates(bytes: usize) -> Arc<Requests> {
    let body = |key| {
        let name = key_name(key);
        format!(
            r#"{{"TableName":"{TABLE}","Key":{{"id":{{"S":"{name}"}}}},"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{{":one":{{"N":"1"}}}},"ReturnValues":"ALL_NEW"}}"#
        )
        .into()
    };
    let expected = |key| {
        let end = value_of(key, bytes).split_off(bytes - CHECKED_BYTES);
        vec![format!("{end}\"").into()]
    };
    Requests::of(
        "UpdateItem",
        (0..KEYS).map(body).collect(),
        (0..KEYS).map(expected).collect(),
    )
}

fn evaluate(report: &mut Report, kb: usize, measured: &Measured) {
    let rate = measured.per_second * kb as f64 / 1000.0;
    let cores = measured.per_second * (measured.server_us + measured.client_us) / 1e6;
    let values = [
        (RATE, rate),
        (THROUGHPUT, measured.per_second),
        (P99, measured.p99_us.into()),
        (THROTTLED, measured.throttled as f64),
        ("Busy cores", cores),
    ];
    report.row(&format!("Items of {kb} KB"), &values);
    report.target(
        &format!("Writes that return items of {kb} KB: MB per second (at least {TARGET})"),
        format!("{rate:.1} ({} requests throttled)", measured.throttled),
        rate >= TARGET,
    );
}

/// Notes the reasons whose counters have grown.
fn note_reasons(
    report: &mut Report,
    kb: usize,
    before: &BTreeMap<String, u64>,
    after: &BTreeMap<String, u64>,
) {
    let reasons: Vec<String> = after
        .iter()
        .filter(|(labels, count)| **count > before.get(*labels).copied().unwrap_or(0))
        .filter_map(|(labels, _)| Some(format!("`{}`", labels.split('"').nth(1)?)))
        .collect();
    if !reasons.is_empty() {
        report.note(&format!(
            "With items of {kb} KB, the nodes gave these reasons for throttling: {}.",
            reasons.join(", ")
        ));
    }
}
