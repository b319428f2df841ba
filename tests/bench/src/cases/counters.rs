//! Measures `ADD` on one small item, on Zipfian keys and on uniform keys, with the slow syncs of a
//! cloud volume. Afterwards, each counter must equal the number of its acknowledged additions.
//! Then it measures transactions that all change one counter.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, ensure};
use kv_bench::ycsb::Keys;
use serde_json::json;

use super::local::Local;
use crate::Setup;
use crate::clients::http::{Link, TABLE, create_table};
use crate::clients::{key_name, key_of};
use crate::load::{Connection, Measured, drive, median};
use crate::report::{P99, Report, THROUGHPUT};
use crate::slow_disk::SlowDisk;

const KEYS: u64 = 10_000;
/// The targets, as multiples of the results with uniform keys.
const ONE_ITEM_RATE_MIN: f64 = 0.5;
const ZIPFIAN_RATE_MIN: f64 = 0.8;
const ZIPFIAN_P99_MAX: f64 = 2.0;
/// The key that all transactions change, their clients, and the target per second.
const SHARED: &str = "shared";
const TRANSACTORS: usize = 16;
const COMMITS_MIN: f64 = 150.0;

/// A connection that adds 1 to one of the first `count` counters.
struct Adder {
    link: Link,
    keys: Arc<Keys>,
    count: u64,
    /// The acknowledged additions of all connections, by key.
    acknowledged: Arc<[AtomicU64]>,
}

impl Connection for Adder {
    async fn call(&mut self, _: u64) -> anyhow::Result<()> {
        let key = self.keys.rank(self.count, &mut rand::rng());
        let name = key_name(key);
        let body = format!(
            r#"{{"TableName":"{TABLE}","Key":{{"id":{{"S":"{name}"}}}},"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{{":one":{{"N":"1"}}}}}}"#
        );
        let response = self.link.call_at_most_once("UpdateItem", body).await?;
        ensure!(response == "{}", "{}", String::from_utf8_lossy(&response));
        self.acknowledged[key as usize].fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let disk = SlowDisk::new(setup)?;
    let cluster = Local::start_after(setup, "  nodes: 3\n", &disk.script()).await?;
    let (servers, pids) = cluster.servers()?;
    create_table(servers[0], TABLE).await?;
    disk.check()?;
    let acknowledged: Arc<[AtomicU64]> = (0..KEYS).map(|_| AtomicU64::new(0)).collect();
    let (zipfian, uniform) = (Arc::new(Keys::zipfian(KEYS)), Arc::new(Keys::Uniform));
    let workloads = [(&uniform, 1), (&zipfian, KEYS), (&uniform, KEYS)];
    let mut runs = [Vec::new(), Vec::new(), Vec::new()];
    for _ in 0..setup.runs {
        for ((keys, count), runs) in workloads.into_iter().zip(&mut runs) {
            let adder = |link| Adder {
                link,
                keys: keys.clone(),
                count,
                acknowledged: acknowledged.clone(),
            };
            let links = Link::connect(&servers, setup.connections).await?;
            let adders: Vec<Adder> = links.into_iter().map(adder).collect();
            runs.push(drive(adders, 1, &pids, setup.time()).await?);
        }
    }
    let additions = verify(servers[0], &acknowledged).await?;
    report.heading(&format!(
        "ADD on small items, three nodes, with {} ms added to each sync",
        setup.sync_ms
    ));
    report.plot(&[THROUGHPUT, P99]);
    evaluate(report, &runs.map(median));
    report.note(&format!(
        "The delay models a cloud volume. The table has 10,000 keys, and the most popular Zipfian \
         key gets 9.8% of the requests. Afterwards, every counter equaled the number of its \
         acknowledged additions, which were {additions} in total."
    ));
    shared_counter(setup, report, &servers, &pids).await
}

/// A connection whose transactions each add 1 to a shared counter and to a counter of their own.
struct Transactor {
    link: Link,
    /// The committed and the cancelled transactions of all connections.
    counts: Arc<[AtomicU64; 2]>,
}

impl Connection for Transactor {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let add = |id: String| {
            json!({"Update": {
                "TableName": TABLE,
                "Key": {"id": {"S": id}},
                "UpdateExpression": "ADD n :one",
                "ExpressionAttributeValues": {":one": {"N": "1"}},
            }})
        };
        let items = [add(SHARED.to_owned()), add(format!("own-{n}"))];
        loop {
            let token = rand::random::<u64>().to_string();
            let body = json!({"ClientRequestToken": token, "TransactItems": items}).to_string();
            let (status, response) = self.link.call("TransactWriteItems", body).await?;
            let text = String::from_utf8_lossy(&response);
            ensure!(
                status == 200 || text.contains("TransactionConflict"),
                "{text}"
            );
            self.counts[usize::from(status != 200)].fetch_add(1, Ordering::Relaxed);
            if status == 200 {
                return Ok(());
            }
        }
    }
}

async fn shared_counter(
    setup: &Setup,
    report: &mut Report,
    servers: &[SocketAddr],
    pids: &[u32],
) -> anyhow::Result<()> {
    let counts: Arc<[AtomicU64; 2]> = Arc::default();
    let mut runs = Vec::new();
    for _ in 0..setup.runs {
        let links = Link::connect(servers, TRANSACTORS).await?.into_iter();
        let transactors = links.map(|link| Transactor {
            link,
            counts: counts.clone(),
        });
        runs.push(drive(transactors.collect(), u64::MAX, pids, setup.time()).await?);
    }
    let [committed, cancelled] = counts.each_ref().map(|it| it.load(Ordering::Relaxed));
    let get = json!({"TableName": TABLE, "Key": {"id": {"S": SHARED}}, "ConsistentRead": true});
    let got = Link::to(servers[0])
        .await?
        .call_json("GetItem", get.to_string())
        .await?;
    let stored = &got["Item"]["n"]["N"];
    ensure!(
        stored.as_str() == Some(&committed.to_string()),
        "the counter is {stored} after {committed} commits"
    );
    let rate = median(runs).per_second;
    report.heading("Transactions that share one counter, with the same delay");
    let per_commit = cancelled as f64 / committed as f64;
    report.row(
        "16 clients",
        &[
            ("Commits per second", rate),
            ("Cancellations per commit", per_commit),
        ],
    );
    report.note("Each client repeats a cancelled transaction at once.");
    let what = format!("Transactions on one counter: commits per second (at least {COMMITS_MIN})");
    report.target(&what, format!("{rate:.0}"), rate >= COMMITS_MIN);
    Ok(())
}

/// Checks every counter, and returns their sum.
async fn verify(server: SocketAddr, acknowledged: &[AtomicU64]) -> anyhow::Result<u64> {
    let mut link = Link::to(server).await?;
    let mut stored = vec![0_u64; acknowledged.len()];
    let mut request = json!({"TableName": TABLE, "ConsistentRead": true});
    loop {
        let mut page = link.call_json("Scan", request.to_string()).await?;
        for item in page["Items"].as_array().context("a page has no items")? {
            let counter = key_of(item).and_then(|key| stored.get_mut(key as usize));
            let (counter, value) = counter
                .zip(item["n"]["N"].as_str())
                .with_context(|| format!("unexpected item {item}"))?;
            *counter += value.parse::<u64>()?;
        }
        if page["LastEvaluatedKey"].is_null() {
            break;
        }
        request["ExclusiveStartKey"] = page["LastEvaluatedKey"].take();
    }
    for (key, (stored, acknowledged)) in stored.iter().zip(acknowledged).enumerate() {
        let acknowledged = acknowledged.load(Ordering::Relaxed);
        ensure!(
            *stored == acknowledged,
            "counter {key} is {stored} after {acknowledged} acknowledged additions"
        );
    }
    Ok(stored.iter().sum())
}

fn evaluate(report: &mut Report, [one, zipfian, uniform]: &[Measured; 3]) {
    report.side("One item", one);
    report.side("Zipfian keys", zipfian);
    report.side("Uniform keys", uniform);
    let rates = [
        ("one item", one, ONE_ITEM_RATE_MIN),
        ("Zipfian keys", zipfian, ZIPFIAN_RATE_MIN),
    ];
    for (name, measured, ratio_min) in rates {
        let ratio = measured.per_second / uniform.per_second;
        report.target(
            &format!("ADD on {name}: throughput, times uniform keys' (at least {ratio_min})"),
            format!("{ratio:.2} ({:.0} per second)", measured.per_second),
            ratio >= ratio_min,
        );
    }
    let ratio = f64::from(zipfian.p99_us) / f64::from(uniform.p99_us.max(1));
    report.target(
        &format!("ADD on Zipfian keys: p99, times uniform keys' (at most {ZIPFIAN_P99_MAX})"),
        format!("{ratio:.2} ({} µs)", zipfian.p99_us),
        ratio <= ZIPFIAN_P99_MAX,
    );
}
