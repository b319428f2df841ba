//! Measures requests and background work on a modelled cloud volume. Each measurement has its own
//! cluster, which is loaded without the delays.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::ValueEnum;
use kv_bench::ycsb::{Keys, Workload};
use memchr::memmem;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::check_space;
use super::local::Local;
use crate::Setup;
use crate::cgroup::MemoryLimits;
use crate::clients::bulk::{BATCH, put_all, put_each};
use crate::clients::http::{Link, PLAIN, TABLE, create_table_of};
use crate::clients::ycsb::{RECORD_BYTES, Records, Ycsb, record};
use crate::clients::{item_of, key_name, value_of};
use crate::load::{Connection, Measured, drive, drive_at_rate, drive_each, fill, throttled};
use crate::process::{signal, wait_until_written};
use crate::report::{P99, Report, THROUGHPUT};
use crate::slow_disk::{CloudVolumes, Counter};

const MEMORY_MIB: u64 = 512;
const YCSB_MEMORY_MIB: u64 = 256;
/// The number of connections that load data. More would only be throttled.
const LOADERS: usize = 16;
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(300);
const RECEIVED: &str = "ringkv_peer_received_bytes_total";
/// Adds the sort key `n`.
const SORTED: &str = r#""AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"},{"AttributeName":"n","AttributeType":"N"}],"KeySchema":[{"AttributeName":"id","KeyType":"HASH"},{"AttributeName":"n","KeyType":"RANGE"}]"#;

/// A measurement that can run on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    Gets,
    Updates,
    Drained,
    Queue,
    LocalIndex,
    Away,
    Stream,
    Ttl,
    Ycsb,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    report.heading("The modelled volume");
    report.note(
        "A read takes 1 ms, even if the page cache has its data, and a sync takes 2 ms. A node's \
         reads and writes share 125 MB per second. A node has one reactor and 512 MiB of memory, \
         unless a table or the command says otherwise. Each row is one run.",
    );
    let setup = &Setup {
        reactors: setup.reactors.or(Some(1)),
        ..setup.clone()
    };
    let is_selected = |row: &&Row| setup.cloud_rows.is_empty() || setup.cloud_rows.contains(row);
    for row in Row::value_variants().iter().filter(is_selected) {
        match row {
            Row::Gets => gets(setup, report).await,
            Row::Updates => updates(setup, report).await,
            Row::Drained => drained(setup, report).await,
            Row::Queue => queue(setup, report).await,
            Row::LocalIndex => local_index(setup, report).await,
            Row::Away => away(setup, report).await,
            Row::Stream => stream(setup, report).await,
            Row::Ttl => ttl(setup, report).await,
            Row::Ycsb => ycsb(setup, report).await,
        }?;
    }
    Ok(())
}

/// A cluster with one table on modelled volumes.
struct Cloud {
    cluster: Local,
    volumes: CloudVolumes,
    servers: Vec<SocketAddr>,
    pids: Vec<u32>,
    /// The cgroups are removed last, after the nodes have exited.
    _limits: MemoryLimits,
}

impl Cloud {
    async fn start(setup: &Setup, nodes: u64, mib: u64, schema: &str) -> anyhow::Result<Cloud> {
        let (limits, volumes) = (MemoryLimits::new(mib << 20)?, CloudVolumes::new(setup)?);
        let script = format!("{}\n{}", limits.script(), volumes.script());
        let cluster = Local::start_after(setup, &format!("  nodes: {nodes}\n"), &script).await?;
        volumes.set_slow(false)?;
        let (servers, pids) = cluster.servers()?;
        create_table_of(servers[0], TABLE, schema).await?;
        let written = volumes.total(Counter::WrittenBytes)?;
        ensure!(written > 0.0, "the nodes do not use the modelled volumes");
        Ok(Cloud {
            cluster,
            volumes,
            servers,
            pids,
            _limits: limits,
        })
    }

    /// Writes the items `0..count`, waits for the compactions, and switches the delays on.
    async fn load(&self, count: u64, item: fn(u64) -> String) -> anyhow::Result<()> {
        put_all(&self.servers, LOADERS, count, item).await?;
        wait_until_written(&self.pids).await?;
        self.volumes.set_slow(true)
    }

    /// Deletes the items `0..count` without the delays.
    async fn delete(&self, count: u64, key: fn(u64) -> Value) -> anyhow::Result<()> {
        self.volumes.set_slow(false)?;
        let mut link = Link::to(self.servers[0]).await?;
        let delete = |n| json!({"DeleteRequest": {"Key": key(n)}}).to_string();
        for batch in Vec::from_iter((0..count).map(delete)).chunks(BATCH as usize) {
            link.write_batch(batch).await?;
        }
        self.volumes.set_slow(true)
    }

    async fn call(&self, operation: &'static str, body: &Value) -> anyhow::Result<Value> {
        let mut link = Link::to(self.servers[0]).await?;
        let response = link.call_with_retries(operation, body.to_string()).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    async fn callers<F: Fn(u64) -> Value + Copy>(
        &self,
        count: usize,
        operation: &'static str,
        body: F,
        expected: &'static str,
    ) -> anyhow::Result<Vec<Caller<F>>> {
        let caller = |link| Caller {
            link,
            operation,
            body,
            expected,
        };
        let links = Link::connect(&self.servers, count).await?;
        Ok(links.into_iter().map(caller).collect())
    }

    fn read_mb(&self) -> anyhow::Result<f64> {
        Ok(self.volumes.total(Counter::ReadBytes)? / 1e6)
    }
}

/// A connection whose call `n` sends `body(n)`. Each response must contain `expected`.
struct Caller<F> {
    link: Link,
    operation: &'static str,
    body: F,
    expected: &'static str,
}

impl<F: Fn(u64) -> Value + Send + 'static> Connection for Caller<F> {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let body = (self.body)(n).to_string();
        let response = self.link.call_with_retries(self.operation, body).await?;
        let is_correct = memmem::find(&response, self.expected.as_bytes()).is_some();
        ensure!(is_correct, "{}", String::from_utf8_lossy(&response));
        Ok(())
    }
}

/// Applies `--cloud-percent` to a number of items, and rounds up to whole batches.
fn scaled(setup: &Setup, count: u64) -> u64 {
    (count * setup.cloud_percent / 100).next_multiple_of(BATCH)
}

fn ms(us: u32) -> f64 {
    f64::from(us) / 1000.0
}

fn at_most(report: &mut Report, what: &str, found: f64, limit: f64) {
    let what = format!("{what} (at most {limit})");
    report.target(&what, format!("{found:.2}"), found <= limit);
}

fn key(n: u64) -> Value {
    json!({"id": {"S": key_name(n)}})
}

fn add(n: u64) -> Value {
    json!({"TableName": TABLE, "Key": key(n), "UpdateExpression": "ADD n :one",
        "ExpressionAttributeValues": {":one": {"N": "1"}}})
}

/// Returns the JSON of an item with these attributes and a value of `bytes` bytes.
fn padded(mut item: Value, n: u64, bytes: usize) -> String {
    item["v"] = json!({"S": value_of(n, bytes)});
    item.to_string()
}

/// Returns a query for the first item whose `attribute` is `jobs`.
fn head(attribute: &str) -> Value {
    json!({"TableName": TABLE, "Limit": 1, "KeyConditionExpression": format!("{attribute} = :v"),
        "ExpressionAttributeValues": {":v": {"S": "jobs"}}})
}

/// Adds the string attribute `q` and an index named `sparse` to [`SORTED`].
fn indexed(kind: &str, hash: &str, range: &str) -> String {
    let table = SORTED.replacen('[', r#"[{"AttributeName":"q","AttributeType":"S"},"#, 1);
    let index = json!({"IndexName": "sparse", "Projection": {"ProjectionType": "KEYS_ONLY"},
        "KeySchema": [{"AttributeName": hash, "KeyType": "HASH"},
            {"AttributeName": range, "KeyType": "RANGE"}]});
    format!(r#"{table},"{kind}SecondaryIndexes":[{index}]"#)
}

async fn gets(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (count, time) = (scaled(setup, 300_000), setup.time());
    let cloud = Cloud::start(setup, 1, MEMORY_MIB, PLAIN).await?;
    cloud.load(count, record).await?;
    let get = async |connections, count| -> anyhow::Result<Measured> {
        let (keys, records) = (Arc::new(Keys::Uniform), Records::new(count));
        let clients = Ycsb::connect(&cloud.servers, connections, Workload::C, &keys, &records);
        drive(clients.await?, 1, &cloud.pids, time).await
    };
    let batch =
        |n| json!({"RequestItems": {TABLE: {"Keys": Vec::from_iter((n..n + 100).map(key))}}});
    report.heading(&format!("Reads among {count} items of 1 KB on one node"));
    let mut measure = async |is_slow, volume| {
        cloud.volumes.set_slow(is_slow)?;
        let (uncached, cached) = tokio::try_join!(get(setup.connections, count), get(1, 1))?;
        let caller = cloud.callers(1, "BatchGetItem", batch, r#""UnprocessedKeys":{}"#);
        let batches = drive(caller.await?, count - 100, &cloud.pids, time / 2).await?;
        let rows = [
            ("Uncached gets", &uncached),
            ("A cached get beside them", &cached),
            ("BatchGetItem of 100", &batches),
        ];
        for (name, measured) in rows {
            let values = [
                (THROUGHPUT, measured.per_second),
                ("p50 ms", ms(measured.p50_us)),
                ("p99 ms", ms(measured.p99_us)),
            ];
            report.row(&format!("{name}, {volume}"), &values);
        }
        anyhow::Ok((uncached.per_second, ms(cached.p50_us), ms(batches.p50_us)))
    };
    let (fast_rate, fast_cached_ms, _) = measure(false, "no delay").await?;
    let (rate, cached_ms, batch_ms) = measure(true, "cloud").await?;
    report.target(
        "Uncached gets: throughput, times that without the delay (at least 0.7)",
        format!("{:.2} ({rate:.0} per second)", rate / fast_rate),
        rate >= 0.7 * fast_rate,
    );
    let what = "A cached get beside them: p50, times that without the delay";
    at_most(report, what, cached_ms / fast_cached_ms, 1.1);
    at_most(report, "Uncached BatchGetItem: p50 in ms", batch_ms, 15.0);
    Ok(())
}

async fn updates(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (count, time) = (scaled(setup, 300_000), setup.time());
    let cloud = Cloud::start(setup, 1, MEMORY_MIB, PLAIN).await?;
    cloud.load(count, record).await?;
    report.heading(&format!(
        "400 updates per second among {count} items of 1 KB on one node"
    ));
    for (is_slow, name) in [(false, "No delay"), (true, "Cloud volume")] {
        cloud.volumes.set_slow(is_slow)?;
        let callers = cloud.callers(setup.connections, "UpdateItem", add, "{}");
        let run = drive_at_rate(400.0, SECOND, callers.await?, count, &cloud.pids, time).await?;
        report.side(name, &run);
        if is_slow {
            at_most(report, "Uncached updates: p99 in ms", ms(run.p99_us), 10.0);
        }
    }
    Ok(())
}

async fn drained(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    fn job(n: u64) -> Value {
        json!({"id": {"S": "jobs"}, "n": {"N": n.to_string()}})
    }
    let count = scaled(setup, 5000);
    let cloud = Cloud::start(setup, 3, MEMORY_MIB, SORTED).await?;
    cloud.load(count, |n| padded(job(n), n, 40_000)).await?;
    cloud.delete(count, job).await?;
    report.heading(&format!(
        "Polling a collection after its {count} items of 40 KB were deleted"
    ));
    let (elections, read) = (cloud.cluster.elections()?, cloud.read_mb()?);
    let caller = || cloud.callers(1, "Query", |_| head("id"), r#""Count":0"#);
    report.side(
        "First query",
        &drive_each(caller().await?, 1, &cloud.pids).await?,
    );
    let later = drive(caller().await?, 1, &cloud.pids, 4 * setup.time()).await?;
    report.side("Later queries", &later);
    let (elections, read) = (
        cloud.cluster.elections()? - elections,
        cloud.read_mb()? - read,
    );
    report.note(&format!(
        "The three nodes read {read:.0} MB in total, including compactions."
    ));
    at_most(
        report,
        "Drained collection: p50 in ms",
        ms(later.p50_us),
        10.0,
    );
    at_most(
        report,
        "Drained collection: elections",
        elections as f64,
        0.0,
    );
    Ok(())
}

fn sorted_key(n: u64) -> Value {
    json!({"id": {"S": key_name(n)}, "n": {"N": n.to_string()}})
}

async fn queue(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let count = scaled(setup, 100_000);
    let cloud = Cloud::start(setup, 3, MEMORY_MIB, &indexed("Global", "q", "n")).await?;
    let job = |n| {
        let mut job = sorted_key(n);
        job["q"] = json!({"S": "jobs"});
        job.to_string()
    };
    let query = |_| {
        let mut query = head("q");
        query["IndexName"] = json!("sparse");
        query
    };
    let poll = async |first| {
        let began = Instant::now();
        while cloud.call("Query", &query(0)).await?["Items"][0]["id"] != key(first)["id"] {
            ensure!(began.elapsed() < TIMEOUT, "job {first} is not the head");
            sleep(SECOND).await;
        }
        let caller = cloud.callers(1, "Query", query, r#""Count":1"#).await?;
        drive_each(caller, 200, &cloud.pids).await
    };
    cloud.load(count + BATCH, job).await?;
    report.heading("The head of a queue in a global index, three nodes");
    report.side("Before any job has left", &poll(0).await?);
    cloud.delete(count, sorted_key).await?;
    let after = poll(count).await?;
    report.side(&format!("After {count} jobs have left"), &after);
    at_most(report, "Head of a queue: p50 in ms", ms(after.p50_us), 3.0);
    Ok(())
}

async fn local_index(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let count = scaled(setup, 75_000);
    let cloud = Cloud::start(setup, 1, MEMORY_MIB, &indexed("Local", "id", "q")).await?;
    cloud
        .load(count, |n| padded(sorted_key(n), n, 4000))
        .await?;
    report.heading(&format!(
        "One Scan page, with {count} items of 4 KB on one node"
    ));
    let mut page = async |name, request| {
        let (began, before) = (Instant::now(), cloud.read_mb()?);
        cloud.call("Scan", &request).await?;
        let (ms, read) = (
            began.elapsed().as_secs_f64() * 1e3,
            cloud.read_mb()? - before,
        );
        report.row(name, &[("Milliseconds", ms), ("MB read", read)]);
        anyhow::Ok(read)
    };
    page("The table", json!({"TableName": TABLE})).await?;
    let request = json!({"TableName": TABLE, "IndexName": "sparse"});
    let read = page("An empty local index", request).await?;
    at_most(report, "Page of an empty local index: MB read", read, 16.0);
    Ok(())
}

async fn away(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (count, item) = (scaled(setup, 40_000), |n| item_of(n, 10_000));
    let cloud = Cloud::start(setup, 3, MEMORY_MIB, PLAIN).await?;
    cloud.load(count, item).await?;
    let cluster = &cloud.cluster;
    report.heading(&format!(
        "One of three nodes returns to a table of {} MB",
        count / 100
    ));
    for missed in [800, 11_000].map(|count| scaled(setup, count)) {
        let node = cluster.nodes()?.swap_remove(0);
        cloud.volumes.set_slow(false)?;
        // The operator would restart the node at once.
        cluster.signal_operator(Signal::STOP);
        signal(node.pid, Signal::KILL);
        let changed = |n| padded(key(n), rand::random(), 10_000);
        let written = put_all(&cloud.servers[1..], LOADERS, missed, changed).await;
        cluster.signal_operator(Signal::CONT);
        written?;
        cloud.volumes.set_slow(true)?;
        let counter =
            |name| anyhow::Ok(*cluster.counters(name)?.get(&node.name).unwrap_or(&0) as f64);
        let (began, missed_mb, mut received_mb) = (Instant::now(), missed as f64 / 100.0, 0.0);
        // The node has caught up when it has received enough, and then almost nothing.
        let seconds = loop {
            let (elapsed, before) = (began.elapsed(), received_mb);
            ensure!(elapsed < TIMEOUT, "the node has not caught up");
            sleep(3 * SECOND).await;
            received_mb = counter(RECEIVED)? / 1e6;
            if received_mb >= missed_mb && received_mb - before < 0.1 && cluster.has_settled(3) {
                break elapsed.as_secs() as f64;
            }
        };
        let name = format!("After missing {missed_mb} MB");
        let snapshots = counter("ringkv_raft_snapshots_installed_total")?;
        report.row(
            &name,
            &[
                ("MB received", received_mb),
                ("Snapshots", snapshots),
                ("Seconds", seconds),
            ],
        );
        let what = format!("{name}: bytes that a node receives, times those");
        at_most(report, &what, received_mb / missed_mb, 1.5);
    }
    Ok(())
}

async fn stream(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let count = scaled(setup, 8000);
    report.heading("Bytes per ADD on items of 8 KB, three nodes");
    let mut measure = async |name, schema: &str| {
        let cloud = Cloud::start(setup, 3, MEMORY_MIB, schema).await?;
        put_each(&cloud.servers, 1, LOADERS as u64, |n| item_of(n, 8000)).await?;
        cloud.volumes.set_slow(true)?;
        let before = cloud.cluster.total(RECEIVED)?;
        let callers = cloud.callers(LOADERS, "UpdateItem", |n| add(n % LOADERS as u64), "{}");
        fill(callers.await?, count).await?;
        let traffic = (cloud.cluster.total(RECEIVED)? - before) as f64 / count as f64;
        let node = cloud.cluster.nodes()?.pop().context("no node")?;
        // A node flushes its engine when it stops.
        cloud.cluster.command(&["stop"])?;
        let mut stored = 0.0;
        for file in cloud
            .cluster
            .data_dir(&node)
            .join("engine")
            .read_dir()?
            .flatten()
        {
            if file.path().extension().is_some_and(|it| it == "sst") {
                stored += file.metadata()?.len() as f64 / count as f64;
            }
        }
        report.row(
            name,
            &[
                ("Traffic between nodes", traffic),
                ("Stored per replica", stored),
            ],
        );
        anyhow::Ok((traffic, stored))
    };
    let (plain_traffic, plain_stored) = measure("No stream", PLAIN).await?;
    let stream = r#""StreamSpecification":{"StreamEnabled":true,"StreamViewType":"KEYS_ONLY"}"#;
    let (traffic, stored) = measure("KEYS_ONLY", &format!("{PLAIN},{stream}")).await?;
    let what = "KEYS_ONLY stream: traffic, times that without a stream";
    at_most(report, what, traffic / plain_traffic, 1.1);
    let what = "KEYS_ONLY stream: bytes stored per update and replica";
    at_most(report, what, stored - plain_stored, 300.0);
    Ok(())
}

async fn ttl(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let count = scaled(setup, 30_000);
    let cloud = Cloud::start(setup, 1, MEMORY_MIB, PLAIN).await?;
    let item = |n| {
        let expires = (jiff::Timestamp::now().as_second() + 30 * 86_400).to_string();
        padded(
            json!({"id": {"S": key_name(n)}, "expires": {"N": expires}}),
            n,
            10_000,
        )
    };
    cloud.load(count, item).await?;
    let (before, table_mb) = (cloud.read_mb()?, count as f64 / 100.0);
    let request = json!({"TableName": TABLE,
        "TimeToLiveSpecification": {"Enabled": true, "AttributeName": "expires"}});
    cloud.call("UpdateTimeToLive", &request).await?;
    // The first pass ends when the reads pause.
    let (began, mut first) = (Instant::now(), f64::MIN);
    while cloud.read_mb()? - first > 0.1 && began.elapsed() < TIMEOUT {
        first = cloud.read_mb()?;
        sleep(3 * SECOND).await;
    }
    // This is longer than the interval between passes.
    sleep(40 * SECOND).await;
    let later = cloud.read_mb()? - first;
    report.heading(&format!(
        "An idle table of {table_mb} MB whose items expire in a month"
    ));
    report.row("The first pass", &[("MB read", first - before)]);
    report.row("The next 40 s", &[("MB read", later)]);
    at_most(report, "TTL: MB read after the first pass", later, 1.0);
    Ok(())
}

async fn ycsb(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let count = scaled(setup, (10 * (YCSB_MEMORY_MIB << 20)).div_ceil(RECORD_BYTES));
    let (nodes, mib) = (setup.cloud_nodes, (count * RECORD_BYTES) >> 20);
    // Compactions and logs take half as much again.
    check_space(setup, nodes * mib * 3 / 2, "--cloud-percent")?;
    let cloud = Cloud::start(setup, nodes, YCSB_MEMORY_MIB, PLAIN).await?;
    cloud.load(count, record).await?;
    report.heading(&format!(
        "YCSB with {mib} MiB of data and {YCSB_MEMORY_MIB} MiB of memory per node (nodes: {nodes})"
    ));
    report.plot(&[THROUGHPUT, P99]);
    let (records, reads) = (Records::new(count), cloud.volumes.total(Counter::Reads)?);
    let (began, elections, throttled_before) =
        (Instant::now(), cloud.cluster.elections()?, throttled());
    for workload in [Workload::C, Workload::B, Workload::A] {
        for keys in [Keys::zipfian(count), Keys::Uniform].map(Arc::new) {
            let clients =
                Ycsb::connect(&cloud.servers, setup.connections, workload, &keys, &records);
            let measured = drive(clients.await?, 1, &cloud.pids, 2 * setup.time()).await?;
            report.side(&format!("{}, {}", workload.name, keys.name()), &measured);
        }
    }
    report.note(&format!(
        "On average, a volume served {:.0} reads per second. The nodes throttled {} requests, and \
         held {} elections, including leader transfers and splits.",
        (cloud.volumes.total(Counter::Reads)? - reads)
            / nodes as f64
            / began.elapsed().as_secs_f64(),
        throttled() - throttled_before,
        cloud.cluster.elections()? - elections
    ));
    Ok(())
}
