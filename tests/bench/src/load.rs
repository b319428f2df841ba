//! Load generators. In a closed loop, each connection sends its next request after it has received
//! and checked the previous response. In an open loop, requests are sent at a fixed rate,
//! regardless of their latency.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::process::{cpu_seconds, total_cpu_seconds};

/// The warm-up time before a measurement.
const WARM_UP: Duration = Duration::from_secs(1);

/// The increment of SplitMix64.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

const WARMING: u8 = 0;
const MEASURING: u8 = 1;
const DONE: u8 = 2;

/// The number of throttled requests that the clients of this process have retried.
static THROTTLED: AtomicU64 = AtomicU64::new(0);

/// Counts a throttled request that a client is about to retry.
pub fn count_throttled() {
    THROTTLED.fetch_add(1, Ordering::Relaxed);
}

/// Returns the number of throttled requests since the start of this process.
pub fn throttled() -> u64 {
    THROTTLED.load(Ordering::Relaxed)
}

/// One connection of a load generator.
pub trait Connection: Send + 'static {
    /// Sends the request for key `n` and checks the response.
    fn call(&mut self, n: u64) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// The results of a run. Times are in µs per operation.
#[derive(Clone, Debug)]
pub struct Measured {
    pub per_second: f64,
    pub p50_us: u32,
    pub p99_us: u32,
    pub p999_us: u32,
    pub max_us: u32,
    /// The CPU time of all servers together.
    pub server_us: f64,
    pub client_us: f64,
    /// The number of attempts that were throttled and retried.
    pub throttled: u64,
}

/// The totals at the start or the end of a measurement.
#[derive(Clone, Copy, Debug)]
struct Totals {
    at: Instant,
    server_seconds: f64,
    client_seconds: f64,
    throttled: u64,
}

impl Totals {
    fn now(servers: &[u32]) -> anyhow::Result<Totals> {
        Ok(Totals {
            server_seconds: total_cpu_seconds(servers)?,
            client_seconds: cpu_seconds(std::process::id())?,
            throttled: throttled(),
            at: Instant::now(),
        })
    }
}

/// The tasks of all connections. Each returns its latencies in µs.
type Workers = JoinSet<anyhow::Result<Vec<u32>>>;

async fn latencies_of(mut workers: Workers) -> anyhow::Result<Vec<u32>> {
    let mut all = Vec::new();
    while let Some(worker) = workers.join_next().await {
        all.extend(worker.context("a connection task failed")??);
    }
    Ok(all)
}

fn summarize(mut latencies: Vec<u32>, before: Totals, after: Totals) -> anyhow::Result<Measured> {
    latencies.sort_unstable();
    let max_us = *latencies.last().context("no request succeeded")?;
    let count = latencies.len() as f64;
    Ok(Measured {
        per_second: count / (after.at - before.at).as_secs_f64(),
        p50_us: percentile(&latencies, 500),
        p99_us: percentile(&latencies, 990),
        p999_us: percentile(&latencies, 999),
        max_us,
        server_us: (after.server_seconds - before.server_seconds) / count * 1e6,
        client_us: (after.client_seconds - before.client_seconds) / count * 1e6,
        throttled: after.throttled - before.throttled,
    })
}

/// Runs a closed loop over `keys` keys for `time`. `servers` are the IDs of the processes whose CPU
/// time is measured.
pub async fn drive<C: Connection>(
    connections: Vec<C>,
    keys: u64,
    servers: &[u32],
    time: Duration,
) -> anyhow::Result<Measured> {
    drive_after(WARM_UP, connections, keys, servers, time).await
}

/// Like [`drive`], but with a warm-up of the given length.
pub async fn drive_after<C: Connection>(
    warm_up: Duration,
    connections: Vec<C>,
    keys: u64,
    servers: &[u32],
    time: Duration,
) -> anyhow::Result<Measured> {
    let phase = Arc::new(AtomicU8::new(WARMING));
    let mut tasks = JoinSet::new();
    for connection in connections {
        // A run that repeated the keys of the previous one would find them in the caches.
        tasks.spawn(work(connection, rand::random(), keys, phase.clone()));
    }
    tokio::time::sleep(warm_up).await;
    let before = Totals::now(servers)?;
    phase.store(MEASURING, Ordering::Relaxed);
    tokio::time::sleep(time).await;
    phase.store(DONE, Ordering::Relaxed);
    let after = Totals::now(servers)?;
    summarize(latencies_of(tasks).await?, before, after)
}

/// Like [`drive_after`], but runs an open loop of `per_second` requests per second.
///
/// A latency counts from the time at which its request was due, so it includes every delay of the
/// client. The measurement ends with the last response.
pub async fn drive_at_rate<C: Connection>(
    per_second: f64,
    warm_up: Duration,
    connections: Vec<C>,
    keys: u64,
    servers: &[u32],
    time: Duration,
) -> anyhow::Result<Measured> {
    let count_in = |time: Duration| (time.as_secs_f64() * per_second) as u64;
    let (first_measured, count) = (count_in(warm_up), count_in(warm_up + time));
    let began = Instant::now();
    let due = move |number: u64| began + Duration::from_secs_f64(number as f64 / per_second);
    // Each permit stands for a request that is due.
    let (permits, numbers) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicU64::new(0)));
    let mut tasks = Workers::new();
    for mut connection in connections {
        let (permits, numbers) = (permits.clone(), numbers.clone());
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            loop {
                permits.acquire().await?.forget();
                let number = numbers.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return anyhow::Ok(latencies);
                }
                connection.call(rand::random_range(0..keys)).await?;
                if number >= first_measured {
                    latencies.push(due(number).elapsed().as_micros() as u32);
                }
            }
        });
    }
    let workers = tasks.len();
    // Tokio's timers round up to whole milliseconds, which is longer than a read takes.
    std::thread::spawn(move || {
        for number in 0..count {
            std::thread::sleep(due(number).saturating_duration_since(Instant::now()));
            permits.add_permits(1);
        }
        // These permits end the tasks.
        permits.add_permits(workers);
    });
    tokio::time::sleep_until(due(first_measured).into()).await;
    let before = Totals::now(servers)?;
    let latencies = latencies_of(tasks).await?;
    summarize(latencies, before, Totals::now(servers)?)
}

/// Runs one connection's loop, and returns its latencies in µs.
async fn work<C: Connection>(
    mut connection: C,
    seed: u64,
    keys: u64,
    phase: Arc<AtomicU8>,
) -> anyhow::Result<Vec<u32>> {
    let mut state = seed;
    let mut latencies = Vec::with_capacity(1 << 16);
    loop {
        let now = phase.load(Ordering::Relaxed);
        if now == DONE {
            return Ok(latencies);
        }
        state = state.wrapping_add(GOLDEN);
        let begin = Instant::now();
        connection.call(scatter(state) % keys).await?;
        if now == MEASURING {
            latencies.push(begin.elapsed().as_micros() as u32);
        }
    }
}

/// The SplitMix64 mixer, which selects pseudorandom keys.
fn scatter(state: u64) -> u64 {
    let mut z = state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Returns a percentile, given in thousandths, of a sorted and non-empty slice.
pub fn percentile<T: Copy>(sorted: &[T], permille: usize) -> T {
    sorted[(sorted.len() * permille / 1000).min(sorted.len() - 1)]
}

/// A successful request of an open loop.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub at: Instant,
    /// The latency in µs, measured from the time at which the request was due.
    pub us: u32,
}

/// The results of an open loop.
#[derive(Clone, Debug, Default)]
pub struct Responses {
    /// The successful requests, in order of completion.
    pub succeeded: Vec<Sample>,
    pub failed: usize,
    /// The error of one failed request.
    pub error: Option<String>,
}

impl Responses {
    /// Returns the p99 latency in µs of the requests that completed in `from..to`.
    pub fn p99_us(&self, from: Instant, to: Instant) -> anyhow::Result<u32> {
        let within = |response: &&Sample| (from..to).contains(&response.at);
        let within = self.succeeded.iter().filter(within);
        let mut all: Vec<u32> = within.map(|response| response.us).collect();
        if all.is_empty() {
            bail!("no request succeeded: {:?}", self.error);
        }
        all.sort_unstable();
        Ok(percentile(&all, 990))
    }

    pub fn add(&mut self, other: Responses) {
        self.succeeded.extend(other.succeeded);
        self.succeeded.sort_by_key(|response| response.at);
        self.failed += other.failed;
        self.error = self.error.take().or(other.error);
    }
}

/// Sends requests at a fixed rate. Waiting for a free connection counts toward the latency, but a
/// late timer does not.
#[derive(Debug)]
pub struct OpenLoop {
    tasks: JoinSet<Responses>,
    over: Arc<AtomicBool>,
}

impl OpenLoop {
    /// Sends a request for one of `keys` keys at the interval `every`, until the loop is stopped or
    /// dropped.
    pub fn start<C: Connection>(connections: Vec<C>, keys: u64, every: Duration) -> OpenLoop {
        let (over, numbers) = (Arc::new(AtomicBool::new(false)), Arc::default());
        let began = Instant::now();
        let mut tasks = JoinSet::new();
        for connection in connections {
            let (over, numbers) = (over.clone(), Arc::clone(&numbers));
            tasks.spawn(pace(connection, keys, began, every, numbers, over));
        }
        OpenLoop { tasks, over }
    }

    /// Stops the loop and waits for the requests in flight.
    pub async fn stop(mut self) -> anyhow::Result<Responses> {
        self.over.store(true, Ordering::Relaxed);
        let mut all = Responses::default();
        while let Some(responses) = self.tasks.join_next().await {
            all.add(responses.context("a connection task failed")?);
        }
        Ok(all)
    }
}

async fn pace<C: Connection>(
    mut connection: C,
    keys: u64,
    began: Instant,
    every: Duration,
    numbers: Arc<AtomicU64>,
    over: Arc<AtomicBool>,
) -> Responses {
    let mut responses = Responses::default();
    loop {
        let number = numbers.fetch_add(1, Ordering::Relaxed);
        let mut due = began + Duration::from_nanos(every.as_nanos() as u64 * number);
        if Instant::now() < due {
            tokio::time::sleep_until(due.into()).await;
            due = Instant::now();
        }
        if over.load(Ordering::Relaxed) {
            return responses;
        }
        let response = connection
            .call(scatter(number.wrapping_mul(GOLDEN)) % keys)
            .await;
        let at = Instant::now();
        match response {
            Ok(()) => responses.succeeded.push(Sample {
                at,
                us: (at - due).as_micros() as u32,
            }),
            Err(error) => {
                responses.failed += 1;
                responses.error.get_or_insert(format!("{error:#}"));
            }
        }
    }
}

/// Returns the median of some numbers. There must be at least one.
pub fn middle(numbers: impl IntoIterator<Item = f64>) -> f64 {
    let mut numbers: Vec<f64> = numbers.into_iter().collect();
    numbers.sort_by(f64::total_cmp);
    percentile(&numbers, 500)
}

/// Returns the median of each measurement.
pub fn median(runs: Vec<Measured>) -> Measured {
    let of = |field: fn(&Measured) -> f64| middle(runs.iter().map(field));
    Measured {
        per_second: of(|run| run.per_second),
        p50_us: of(|run| run.p50_us.into()) as u32,
        p99_us: of(|run| run.p99_us.into()) as u32,
        p999_us: of(|run| run.p999_us.into()) as u32,
        max_us: of(|run| run.max_us.into()) as u32,
        server_us: of(|run| run.server_us),
        client_us: of(|run| run.client_us),
        throttled: of(|run| run.throttled as f64) as u64,
    }
}

/// Writes each of the keys `0..keys` once, using all connections.
pub async fn fill<C: Connection>(connections: Vec<C>, keys: u64) -> anyhow::Result<()> {
    latencies_of(call_each(connections, keys)).await.map(drop)
}

/// Like [`fill`], but measures the requests. `servers` are the IDs of the processes whose CPU time
/// is measured.
pub async fn drive_each<C: Connection>(
    connections: Vec<C>,
    keys: u64,
    servers: &[u32],
) -> anyhow::Result<Measured> {
    let before = Totals::now(servers)?;
    let latencies = latencies_of(call_each(connections, keys)).await?;
    summarize(latencies, before, Totals::now(servers)?)
}

fn call_each<C: Connection>(connections: Vec<C>, keys: u64) -> Workers {
    let count = connections.len();
    let mut tasks = Workers::new();
    for (number, mut connection) in connections.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            for key in (number as u64..keys).step_by(count) {
                let begin = Instant::now();
                connection.call(key).await?;
                latencies.push(begin.elapsed().as_micros() as u32);
            }
            anyhow::Ok(latencies)
        });
    }
    tasks
}
