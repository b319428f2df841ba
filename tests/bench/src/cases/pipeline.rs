//! One `kv-pipeline` worker against three nodes: the delay of a webhook, whether it keeps up with a
//! full write load, and the writes and the memory of an aggregation.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use memchr::memmem;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::local::Local;
use crate::Setup;
use crate::clients::http::{Link, create_table_of};
use crate::clients::signature::{ACCESS_KEY, SECRET_KEY};
use crate::load::{Connection, OpenLoop, drive, percentile};
use crate::process::{Server, free_port, peak_resident_bytes};
use crate::report::Report;

const TABLE: &str = "changes";
const STREAMED: &str = r#""AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}],"KeySchema":[{"AttributeName":"id","KeyType":"HASH"}],"StreamSpecification":{"StreamEnabled":true,"StreamViewType":"NEW_IMAGE"}"#;
const KEYS: u64 = 10_000;
/// Precedes the time at which an item was sent, in µs since the start of the benchmark.
const SENT: &str = r#""sent":{"N":""#;
const EVENTS_PER_POST: u64 = 500;
const POSTS_IN_FLIGHT: usize = 8;
const POLL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(3600);

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let (servers, pids) = cluster.servers()?;
    deliver(setup, report, &servers, &pids).await?;

    let (writes, _) = aggregate(setup, report, &servers, 1_000_000, 100).await?;
    report.target(
        "table writes for one million events on 100 keys, in % of the events (at most 1)",
        format!("{:.2}", writes as f64 / 1e4),
        writes <= 10_000,
    );
    let keys = setup.pipeline_keys;
    let (_, bytes) = aggregate(setup, report, &servers, keys, keys).await?;
    report.target(
        &format!("peak memory of a worker with {keys} distinct keys, in MiB (under 256)"),
        (bytes >> 20).to_string(),
        bytes < 256 << 20,
    );
    Ok(())
}

/// A running worker.
struct Worker {
    process: Server,
    events: SocketAddr,
    metrics: SocketAddr,
    http: Client<HttpConnector, Full<Bytes>>,
}

impl Worker {
    async fn start(
        setup: &Setup,
        servers: &[SocketAddr],
        name: &str,
        spec: Value,
    ) -> anyhow::Result<Worker> {
        let dir = setup.dir("pipeline")?;
        let manifest = json!({"apiVersion": "ringkv.dev/v1alpha1", "kind": "KvPipeline", "metadata": {"name": name}, "spec": spec});
        std::fs::write(dir.join("pipeline.yaml"), manifest.to_string())?;
        std::fs::write(dir.join("AWS_ACCESS_KEY_ID"), ACCESS_KEY)?;
        std::fs::write(dir.join("AWS_SECRET_ACCESS_KEY"), SECRET_KEY)?;
        let (events, metrics) = (free_port()?, free_port()?);
        let arguments = [
            "run".to_owned(),
            "--region=us-east-1".to_owned(),
            format!("--credentials={}", dir.display()),
            format!("--file={}", dir.join("pipeline.yaml").display()),
            format!("--endpoint=http://{}", servers[0]),
            format!("--listen={events}"),
            format!("--metrics-listen={metrics}"),
        ];
        let mut process =
            Server::start(setup.bin.join("kv-pipeline"), arguments, &dir.join("log"))?;
        process.wait_for_listener(metrics).await?;
        let http = Client::builder(TokioExecutor::new()).build_http();
        let worker = Worker {
            process,
            events,
            metrics,
            http,
        };
        wait("the worker's start", async || {
            Ok(worker.metric("shards").await? > 0)
        })
        .await?;
        Ok(worker)
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> anyhow::Result<String> {
        let response = self.http.request(request).await?;
        let status = response.status();
        let text = String::from_utf8(response.collect().await?.to_bytes().into())?;
        ensure!(status.is_success(), "{status}: {text}");
        Ok(text)
    }

    async fn metric(&self, name: &str) -> anyhow::Result<u64> {
        let request = Request::get(format!("http://{}/metrics", self.metrics));
        let text = self.send(request.body(Full::default())?).await?;
        let start = format!("ringkv_pipeline_{name} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&start));
        Ok(value.context(start)?.parse()?)
    }
}

async fn wait(
    what: &str,
    mut is_done: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let began = Instant::now();
    while !is_done().await? {
        ensure!(began.elapsed() < TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// The state that the writers and the webhook share.
struct Tally {
    began: Instant,
    written: AtomicU64,
    /// The time from sending each write to its delivery, in µs.
    delays: Mutex<Vec<u64>>,
}

impl Tally {
    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    fn delays(&self) -> std::sync::MutexGuard<'_, Vec<u64>> {
        self.delays.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn receive(&self, body: &[u8]) {
        let now_us = self.now_us();
        let sent = memmem::find_iter(body, SENT).map(|at| {
            let digits = body[at + SENT.len()..]
                .iter()
                .take_while(|byte| byte.is_ascii_digit());
            digits.fold(0, |us, digit| us * 10 + u64::from(digit - b'0'))
        });
        self.delays().extend(sent.map(|us| now_us - us));
    }

    /// Waits until all writes are delivered, and returns their p99 delay in milliseconds.
    async fn drain(&self) -> anyhow::Result<u64> {
        let written = self.written.swap(0, Ordering::Relaxed) as usize;
        wait(
            "the deliveries",
            async || Ok(self.delays().len() >= written),
        )
        .await?;
        let mut delays = std::mem::take(&mut *self.delays());
        ensure!(
            delays.len() == written,
            "records were delivered twice without a fault"
        );
        delays.sort_unstable();
        Ok(percentile(&delays, 990) / 1000)
    }
}

async fn serve_webhook(listener: TcpListener, tally: Arc<Tally>) {
    while let Ok((stream, _)) = listener.accept().await {
        let tally = tally.clone();
        tokio::spawn(async move {
            let service = hyper::service::service_fn(|request: Request<Incoming>| async {
                if let Ok(body) = request.collect().await {
                    tally.receive(&body.to_bytes());
                }
                Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
            });
            let builder = hyper::server::conn::http1::Builder::new();
            // The connection ends when the worker stops.
            let _ = builder
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

/// Writes items of 1 KB. Each write differs, because a stream omits those that change nothing.
struct Writer(Link, Arc<Tally>);

impl Connection for Writer {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let (sent, serial) = (
            self.1.now_us(),
            self.1.written.fetch_add(1, Ordering::Relaxed),
        );
        let body = format!(
            r#"{{"TableName":"{TABLE}","Item":{{"id":{{"S":"{n}"}},{SENT}{sent}"}},"v":{{"S":"{serial:01000}"}}}}}}"#
        );
        let (status, response) = self.0.call("PutItem", body).await?;
        ensure!(status == 200, "{}", String::from_utf8_lossy(&response));
        Ok(())
    }
}

async fn deliver(
    setup: &Setup,
    report: &mut Report,
    servers: &[SocketAddr],
    pids: &[u32],
) -> anyhow::Result<()> {
    create_table_of(servers[0], TABLE, STREAMED).await?;
    let tally = Arc::new(Tally {
        began: Instant::now(),
        written: AtomicU64::new(0),
        delays: Mutex::default(),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let sink = json!({"webhook": {"url": format!("http://{}", listener.local_addr()?)}});
    tokio::spawn(serve_webhook(listener, tally.clone()));
    let _worker = Worker::start(
        setup,
        servers,
        "webhook",
        json!({"source": {"table": TABLE}, "sink": sink}),
    )
    .await?;
    let writers = async || {
        let mut writers = Vec::new();
        for server in servers.iter().cycle().take(setup.connections) {
            writers.push(Writer(Link::to(*server).await?, tally.clone()));
        }
        anyhow::Ok(writers)
    };

    // At the low rate, the worker polls idle shards.
    for per_second in [5, 1000] {
        let load = OpenLoop::start(writers().await?, KEYS, Duration::from_secs(1) / per_second);
        tokio::time::sleep(4 * setup.time()).await;
        let responses = load.stop().await?;
        ensure!(responses.failed == 0, "{:?}", responses.error);
        let p99_ms = tally.drain().await?;
        let what = format!(
            "p99 from a write to a webhook at {per_second} writes per second, in ms (under 500)"
        );
        report.target(&what, p99_ms.to_string(), p99_ms < 500);
    }

    let measured = drive(writers().await?, KEYS, pids, 4 * setup.time()).await?;
    let ended = Instant::now();
    let p99_ms = tally.drain().await?;
    let backlog = ended.elapsed();
    report.heading("Durable put 1000 B with a webhook pipeline, three nodes");
    report.side("ringkv", &measured);
    report.target(
        "time in which one worker finishes after a full write load (keeps up: under 1 s)",
        format!("{backlog:.2?}, with a p99 delay of {p99_ms} ms"),
        backlog < Duration::from_secs(1),
    );
    Ok(())
}

/// Posts events that are spread evenly over `keys` keys, and checks the totals. Returns the number
/// of the worker's writes, and its peak memory in bytes.
async fn aggregate(
    setup: &Setup,
    report: &mut Report,
    servers: &[SocketAddr],
    events: u64,
    keys: u64,
) -> anyhow::Result<(u64, u64)> {
    let name = format!("totals-{keys}");
    let aggregate =
        json!({"groupBy": ["city"], "values": {"rides": "count", "revenue": "sum(fare)"}});
    let spec = json!({"source": {"http": {}}, "aggregate": aggregate, "sink": {"table": name}});
    let worker = Worker::start(setup, servers, &name, spec).await?;
    let began = Instant::now();
    let post = async |first: u64| {
        let numbers = first..events.min(first + EVENTS_PER_POST);
        let body: Vec<String> = numbers
            .map(|n| format!(r#"{{"city":"city-{}","fare":12.5}}"#, n % keys))
            .collect();
        let request = Request::post(format!("http://{}/events", worker.events))
            .header("idempotency-key", first);
        worker
            .send(request.body(Full::from(format!("[{}]", body.join(","))))?)
            .await
            .map(drop)
    };
    let firsts = futures::stream::iter((0..events).step_by(EVENTS_PER_POST as usize));
    firsts
        .map(Ok)
        .try_for_each_concurrent(POSTS_IN_FLIGHT, &post)
        .await?;
    let posted = Instant::now();
    // The reported lag is rounded down, and may be two seconds old.
    let is_done = async || Ok(worker.metric("lag_seconds").await? + 3 < posted.elapsed().as_secs());
    wait("the totals", is_done).await?;
    let (writes, bytes) = (
        worker.metric("writes_total").await?,
        peak_resident_bytes(worker.process.pid())?,
    );
    report.note(&format!(
        "\n{events} events on {keys} keys: posted in {:.1?}, counted within {:.1?}, {writes} writes",
        posted - began,
        began.elapsed()
    ));
    ensure!(
        count(servers[0], &name, events / keys).await? == keys,
        "the totals are wrong"
    );
    Ok((writes, bytes))
}

/// Returns the number of items that have exactly `rides` rides.
async fn count(server: SocketAddr, table: &str, rides: u64) -> anyhow::Result<u64> {
    let (mut link, mut count) = (Link::to(server).await?, 0);
    let mut request = json!({
        "TableName": table,
        "Select": "COUNT",
        "ConsistentRead": true,
        "FilterExpression": "rides = :rides",
        "ExpressionAttributeValues": {":rides": {"N": rides.to_string()}},
    });
    loop {
        let page = link.call_json("Scan", request.to_string()).await?;
        count += page["Count"].as_u64().context("no count")?;
        match page.get("LastEvaluatedKey") {
            Some(last) => request["ExclusiveStartKey"] = last.clone(),
            None => return Ok(count),
        }
    }
}
