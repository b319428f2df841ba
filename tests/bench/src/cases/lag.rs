//! Measures how far a global index and a stream lag behind writes, on three nodes at a quarter of
//! saturation.
//!
//! ```text
//!   load: puts at a quarter of saturation ──► table ──► index ◄── Query until the item appears
//!   marked items: put, acknowledged at t ───►   │
//!                                               └─────► stream ◄── GetRecords of every shard
//! ```
//! The lag is the time from the acknowledgement to the first response that contains the item, so it
//! includes that request's latency and the polling interval. Marked items are written at a fixed
//! rate, whether or not earlier ones have appeared. A stall therefore counts for every item that it
//! delays.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use memchr::memmem;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use super::local::Local;
use crate::Setup;
use crate::clients::http::{Http, Link, Requests, TABLE, create_table_of};
use crate::clients::{key_name, value_of};
use crate::load::{OpenLoop, drive, percentile};
use crate::report::Report;

/// The number of items that the load writes. Nearly every put changes the item's index key.
const ITEMS: u64 = 2000;
const PUTS: u64 = 10 * ITEMS;
const BYTES: usize = 1000;
/// The load, as a fraction of the throughput at saturation.
const SHARE: f64 = 0.25;
/// The time for the backlog and the splits from the saturation run to settle.
const SETTLE: Duration = Duration::from_secs(5);
/// The number of writers of marked items.
const WRITERS: usize = 4;
const BETWEEN_MARKS: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum number of a writer's marked items that have not appeared in the index. Beyond it,
/// the writer waits.
const MARKS_MAX: usize = 4096;
/// The time after which an item counts as missing.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The length of the measurement, in runs. A percentile needs many samples.
const RUNS: u32 = 3;
const INDEX_TARGET: Duration = Duration::from_millis(100);
const STREAM_TARGET: Duration = Duration::from_millis(200);
/// The key prefix of marked items. No key of the load has it.
const MARK: &str = "mark-";
const INDEX: &str = "by-g";
const SCHEMA: &str = r#""AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"},{"AttributeName":"g","AttributeType":"S"}],"KeySchema":[{"AttributeName":"id","KeyType":"HASH"}],"GlobalSecondaryIndexes":[{"IndexName":"by-g","KeySchema":[{"AttributeName":"g","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}],"StreamSpecification":{"StreamEnabled":true,"StreamViewType":"NEW_AND_OLD_IMAGES"}"#;

/// A time for each marked item, by key.
type Times = BTreeMap<String, Instant>;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let nodes = cluster.nodes()?;
    let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    let pids: Vec<u32> = nodes.iter().map(|node| node.pid).collect();
    create_table_of(servers[0], TABLE, SCHEMA).await?;
    let puts = puts();
    let connections = Http::connect(&servers, setup.connections, &puts).await?;
    let saturated = drive(connections, PUTS, &pids, setup.time())
        .await?
        .per_second;
    sleep(SETTLE).await;

    let connections = Http::connect(&servers, setup.connections, &puts).await?;
    let every = Duration::from_secs_f64(1.0 / (saturated * SHARE));
    let began = Instant::now();
    let load = OpenLoop::start(connections, PUTS, every);
    let (acknowledged, in_index, in_stream) = watch(setup, &servers).await?;
    let ended = Instant::now();
    let responses = load.stop().await?;
    println!(
        "\n## Index and stream lag: {:.0} puts per second, of {saturated:.0} at saturation; {} failed {:?}",
        responses.per_second(began, ended),
        responses.failed,
        responses.error
    );
    for (what, seen, target) in [
        ("index", &in_index, INDEX_TARGET),
        ("stream", &in_stream, STREAM_TARGET),
    ] {
        evaluate(report, what, &lags(&acknowledged, seen)?, target);
    }
    Ok(())
}

/// Writes marked items for a while. Returns when each was acknowledged, seen in the index and seen
/// in the stream.
async fn watch(setup: &Setup, servers: &[SocketAddr]) -> anyhow::Result<(Times, Times, Times)> {
    let mut reader = Reader::open(servers[0]).await?;
    let over = Arc::new(AtomicBool::new(false));
    let (mut writers, mut pollers) = (JoinSet::new(), JoinSet::new());
    for (number, server) in servers.iter().cycle().take(WRITERS).enumerate() {
        let (marks, marked) = mpsc::channel(MARKS_MAX);
        writers.spawn(mark(*server, number, marks, over.clone()));
        pollers.spawn(poll_index(*server, marked));
    }
    let end = Instant::now() + setup.time() * RUNS;
    while Instant::now() < end {
        reader.poll().await?;
    }
    over.store(true, Ordering::Relaxed);
    let (mut acknowledged, mut in_index) = (Times::new(), Times::new());
    while let Some(marks) = writers.join_next().await {
        acknowledged.extend(marks.context("a writer task failed")??);
    }
    // Keep reading until the last writes have arrived.
    let deadline = Instant::now() + TIMEOUT;
    while !acknowledged.keys().all(|key| reader.seen.contains_key(key)) {
        ensure!(Instant::now() < deadline, "the stream lacks items");
        reader.poll().await?;
    }
    while let Some(seen) = pollers.join_next().await {
        in_index.extend(seen.context("a poller task failed")??);
    }
    Ok((acknowledged, in_index, reader.seen))
}

fn evaluate(report: &mut Report, what: &str, sorted: &[Duration], target: Duration) {
    let millis = |permille| percentile(sorted, permille).as_secs_f64() * 1e3;
    println!(
        "{what:<34} p50 {:.1} ms, p99 {:.1} ms, longest {:.1} ms, of {}",
        millis(500),
        millis(990),
        millis(1000),
        sorted.len()
    );
    report.target(
        &format!(
            "{what} lag at a quarter of saturation: p99 (under {} ms)",
            target.as_millis()
        ),
        format!("{:.1} ms", millis(990)),
        percentile(sorted, 990) < target,
    );
}

/// Returns the sorted lags. An item that was seen before its acknowledgement has a lag of zero.
fn lags(acknowledged: &Times, seen: &Times) -> anyhow::Result<Vec<Duration>> {
    let mut lags = Vec::with_capacity(acknowledged.len());
    for (key, from) in acknowledged {
        let to = seen
            .get(key)
            .with_context(|| format!("{key} was not seen"))?;
        lags.push(to.saturating_duration_since(*from));
    }
    ensure!(!lags.is_empty(), "nothing was marked");
    lags.sort_unstable();
    Ok(lags)
}

/// Writes a marked item every [`BETWEEN_MARKS`], and returns when each was acknowledged.
async fn mark(
    server: SocketAddr,
    writer: usize,
    marks: mpsc::Sender<String>,
    over: Arc<AtomicBool>,
) -> anyhow::Result<Times> {
    let mut link = Link::to(server).await?;
    let mut acknowledged = Times::new();
    let began = Instant::now();
    for n in 0.. {
        sleep_until((began + BETWEEN_MARKS * n).into()).await;
        if over.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{MARK}{writer}-{n}");
        let (status, response) = link.call("PutItem", put(&key, &key, n.into())).await?;
        ensure!(status == 200, "{}", String::from_utf8_lossy(&response));
        acknowledged.insert(key.clone(), Instant::now());
        marks.send(key).await.context("the poller has stopped")?;
    }
    Ok(acknowledged)
}

/// Polls the index for each marked item, and returns when each appeared.
async fn poll_index(
    server: SocketAddr,
    mut marked: mpsc::Receiver<String>,
) -> anyhow::Result<Times> {
    let mut link = Link::to(server).await?;
    let mut seen = Times::new();
    while let Some(key) = marked.recv().await {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let query = format!(
                r#"{{"TableName":"{TABLE}","IndexName":"{INDEX}","KeyConditionExpression":"g = :g","ExpressionAttributeValues":{{":g":{{"S":"{key}"}}}},"Select":"COUNT"}}"#
            );
            let (status, response) = link.call("Query", query).await?;
            ensure!(status == 200, "{}", String::from_utf8_lossy(&response));
            if memmem::find(&response, b"\"Count\":1").is_some() {
                break;
            }
            ensure!(Instant::now() < deadline, "the index lacks {key}");
            sleep(POLL_INTERVAL).await;
        }
        seen.insert(key, Instant::now());
    }
    Ok(seen)
}

/// Reads all shards of the table's stream from the time at which it is opened. Child shards are
/// read from their start.
struct Reader {
    link: Link,
    arn: String,
    known: BTreeSet<String>,
    /// The iterators of the open shards.
    iterators: Vec<String>,
    /// The time at which each marked item first appeared in a response.
    seen: Times,
}

impl Reader {
    async fn open(server: SocketAddr) -> anyhow::Result<Reader> {
        let mut link = Link::to(server).await?;
        let table = format!(r#"{{"TableName":"{TABLE}"}}"#);
        let described = link.call_json("DescribeTable", table).await?;
        let arn = text(&described["Table"]["LatestStreamArn"])?;
        let mut reader = Reader {
            link,
            arn,
            known: BTreeSet::new(),
            iterators: Vec::new(),
            seen: Times::new(),
        };
        reader.discover("LATEST").await?;
        Ok(reader)
    }

    /// Starts reading the shards that are not known yet, with the iterator type `from`.
    async fn discover(&mut self, from: &str) -> anyhow::Result<()> {
        let arn = self.arn.clone();
        let mut after = String::new();
        loop {
            let body = format!(r#"{{"StreamArn":"{arn}"{after}}}"#);
            let found = self.link.call_json("DescribeStream", body).await?;
            let found = &found["StreamDescription"];
            for shard in found["Shards"].as_array().context("shards")? {
                let id = text(&shard["ShardId"])?;
                if !self.known.contains(&id) {
                    let body = format!(
                        r#"{{"StreamArn":"{arn}","ShardId":"{id}","ShardIteratorType":"{from}"}}"#
                    );
                    let got = self.link.call_json("GetShardIterator", body).await?;
                    self.iterators.push(text(&got["ShardIterator"])?);
                    self.known.insert(id);
                }
            }
            match found["LastEvaluatedShardId"].as_str() {
                Some(last) => after = format!(r#","ExclusiveStartShardId":"{last}""#),
                None => return Ok(()),
            }
        }
    }

    /// Reads each shard once.
    async fn poll(&mut self) -> anyhow::Result<()> {
        let mut has_ended = false;
        for iterator in std::mem::take(&mut self.iterators) {
            let body = format!(r#"{{"ShardIterator":"{iterator}"}}"#);
            let (status, response) = self.link.call("GetRecords", body).await?;
            ensure!(status == 200, "{}", String::from_utf8_lossy(&response));
            self.note(&response);
            match quoted_after(&response, b"\"NextShardIterator\":\"") {
                Some(next) => self.iterators.push(next),
                None => has_ended = true,
            }
        }
        if has_ended {
            self.discover("TRIM_HORIZON").await?;
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Records the marked items in a response. It searches the text instead of parsing it, because
    /// most records belong to the load and the servers share the cores.
    fn note(&mut self, response: &[u8]) {
        let now = Instant::now();
        for at in memmem::find_iter(response, MARK) {
            if let Some(key) = quoted_after(&response[at..], b"") {
                self.seen.entry(key).or_insert(now);
            }
        }
    }
}

/// Returns the text between the first occurrence of `start` and the next quote.
fn quoted_after(response: &[u8], start: &[u8]) -> Option<String> {
    let rest = &response[memmem::find(response, start)? + start.len()..];
    let end = memchr::memchr(b'"', rest)?;
    String::from_utf8(rest[..end].to_vec()).ok()
}

fn text(value: &Value) -> anyhow::Result<String> {
    Ok(value.as_str().context("text")?.to_owned())
}

fn put(id: &str, g: &str, value: u64) -> String {
    let value = value_of(value, BYTES);
    format!(
        r#"{{"TableName":"{TABLE}","Item":{{"id":{{"S":"{id}"}},"g":{{"S":"{g}"}},"v":{{"S":"{value}"}}}}}}"#
    )
}

/// Builds the requests of the load.
fn puts() -> Arc<Requests> {
    let body = |n| Bytes::from(put(&key_name(n % ITEMS), &key_name(n), n));
    Requests::of("PutItem", (0..PUTS).map(body).collect(), Vec::new())
}
