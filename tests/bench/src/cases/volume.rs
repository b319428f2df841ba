//! Fills one node with 20 GiB, and measures sustained writes, the restart after `kill -9`, and
//! reads.
//!
//! Every write inserts a new item. Updates would leave old versions behind until a compaction, and
//! the benchmark would need much more disk space than its data.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use kv_bench::ycsb::Keys;
use memchr::memmem;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::check_space;
use super::local::Local;
use crate::Setup;
use crate::cgroup::MemoryLimits;
use crate::clients::bulk::{self, BATCH};
use crate::clients::http::{Link, TABLE, create_table};
use crate::clients::{key_name, value_of};
use crate::load::{Connection, drive_after, drive_each, fill};
use crate::process::{signal, wait_until_written, written_bytes};
use crate::report::{ELECTIONS, P99, Report, THROTTLED, THROUGHPUT};

const MEMORY_MIB: u64 = 2048;
/// The space for the Raft log, the ballast and the output of running compactions.
const OVERHEAD_MIB: u64 = 2048;
/// The size of a binary value, and the length of its Base64 text.
const VALUE_BYTES: u64 = 4002;
const VALUE_LENGTH: usize = VALUE_BYTES as usize / 3 * 4;
/// The phases of the load: their start and end in tenths of the data, and whether they use batches.
const PHASES: [(u64, u64, bool); 4] = [(0, 3, true), (3, 6, true), (6, 9, true), (9, 10, false)];
/// The number of the newest items that are read after the restart. Memtables hold fewer.
const VERIFIED_MAX: u64 = 50_000;
/// The number of items whose requests end the restart. They are spread over all partitions.
const PROBES: u64 = 100;
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Reads are measured for this many times `--seconds`, after a warm-up of half as long.
const PERIODS: u32 = 4;
const RATE: &str = "MB per second";
const LONGEST: &str = "Longest request in ms";

fn item(key: u64) -> String {
    let (name, value) = (key_name(key), value_of(key, VALUE_LENGTH));
    format!(r#"{{"id":{{"S":"{name}"}},"v":{{"B":"{value}"}}}}"#)
}

fn get(key: u64) -> String {
    let name = key_name(key);
    format!(r#"{{"TableName":"{TABLE}","Key":{{"id":{{"S":"{name}"}}}},"ConsistentRead":true}}"#)
}

/// A connection whose call `n` reads the item `key(n)`.
struct Reader<F> {
    link: Link,
    key: F,
}

impl<F: Fn(u64) -> u64 + Send + 'static> Connection for Reader<F> {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let key = (self.key)(n);
        let response = self.link.call_with_retries("GetItem", get(key)).await?;
        let has_value = memmem::find(&response, value_of(key, VALUE_LENGTH).as_bytes()).is_some();
        ensure!(has_value, "item {key} is missing or has a wrong value");
        Ok(())
    }
}

async fn readers<F: Clone>(
    setup: &Setup,
    servers: &[SocketAddr],
    key: F,
) -> anyhow::Result<Vec<Reader<F>>> {
    let reader = |link| Reader {
        link,
        key: key.clone(),
    };
    let links = Link::connect(servers, setup.connections).await?;
    Ok(links.into_iter().map(reader).collect())
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let mib = setup.volume_mib;
    // Keys, filters and indexes add less than 2%.
    check_space(setup, mib + mib / 50 + OVERHEAD_MIB, "--volume-mib")?;
    let tenth = (mib << 20).div_ceil(10 * VALUE_BYTES);
    let count = 10 * tenth.next_multiple_of(BATCH);
    let setup = &Setup {
        reactors: Some(setup.reactors(1)),
        ..setup.clone()
    };
    // The cgroup is removed last, after the node has exited.
    let limits = MemoryLimits::new(MEMORY_MIB << 20)?;
    let cluster = Local::start_after(setup, "  nodes: 1\n", &limits.script()).await?;
    let (servers, pids) = cluster.servers()?;
    create_table(servers[0], TABLE).await?;
    writes(setup, report, &cluster, count).await?;
    let pid = restart(setup, report, &cluster, servers[0], pids[0], count).await?;
    wait_until_written(&[pid]).await?;
    reads(setup, report, &servers, pid, count).await?;
    let node = cluster.nodes()?.swap_remove(0);
    report.note(&format!(
        "The reads are strongly consistent, and run after the restart and the last compaction. The \
         node's files take {} MiB.",
        size_of_files(&cluster.data_dir(&node)) >> 20
    ));
    Ok(())
}

/// Inserts the items `0..count`.
async fn writes(
    setup: &Setup,
    report: &mut Report,
    cluster: &Local,
    count: u64,
) -> anyhow::Result<()> {
    let (servers, pids) = cluster.servers()?;
    report.heading(&format!(
        "Writing {} MiB to one node with {MEMORY_MIB} MiB of memory",
        setup.volume_mib
    ));
    report.plot(&[RATE, LONGEST]);
    for (from, to, uses_batches) in PHASES {
        let (first, items) = (count / 10 * from, count / 10 * (to - from));
        let (operation, items_each) = if uses_batches {
            ("BatchWriteItem", BATCH)
        } else {
            ("PutItem", 1)
        };
        let item_at = move |n: u64| item(first + n);
        let loaders = bulk::connect(&servers, setup.connections, item_at, uses_batches).await?;
        let (elections, written) = (cluster.elections()?, written_bytes(&pids)?);
        let measured = drive_each(loaders, items / items_each, &pids).await?;
        let written = (written_bytes(&pids)? - written) as f64;
        let rate = measured.per_second * (items_each * VALUE_BYTES) as f64 / 1e6;
        let values = [
            (RATE, rate),
            ("p99 ms", f64::from(measured.p99_us) / 1000.0),
            (LONGEST, f64::from(measured.max_us) / 1000.0),
            (THROTTLED, measured.throttled as f64),
            (ELECTIONS, (cluster.elections()? - elections) as f64),
            (
                "Write amplification",
                written / (items * VALUE_BYTES) as f64,
            ),
        ];
        report.row(&format!("{operation}, {}% to {to}0%", from * 10), &values);
    }
    report.note(
        "The rows follow one another without a pause, and insert random binary values of 4 KB. The \
         client retries a throttled request, and the latency includes the retries. The memory \
         limit includes the kernel's page cache. The elections include splits. A single replica \
         cannot lose its leadership, so the benchmark `large` shows better whether overload causes \
         elections.",
    );
    Ok(())
}

/// Kills the node, measures the time until it serves requests, and returns its new PID.
async fn restart(
    setup: &Setup,
    report: &mut Report,
    cluster: &Local,
    server: SocketAddr,
    pid: u32,
    count: u64,
) -> anyhow::Result<u32> {
    let newest = move |n: u64| count - 1 - n;
    let killed = Instant::now();
    signal(pid, Signal::KILL);
    let serving = timeout(RESTART_TIMEOUT, wait_for_response(server)).await;
    serving.context("the node did not serve a read after its restart")?;
    fill(readers(setup, &[server], newest).await?, PROBES).await?;
    let reading = killed.elapsed();
    // These are the oldest items, because rewriting the newest ones would hide their loss.
    bulk::put_each(&[server], setup.connections, PROBES, item).await?;
    let writing = killed.elapsed();
    let verified = count.min(VERIFIED_MAX);
    let verifying = fill(readers(setup, &[server], newest).await?, verified).await;
    verifying.context("an acknowledged write was not readable after the restart")?;
    report.heading("Restart of that node after kill -9");
    report.row("Until reads succeed", &[("Seconds", reading.as_secs_f64())]);
    report.row(
        "Until writes succeed",
        &[("Seconds", writing.as_secs_f64())],
    );
    report.note(&format!(
        "The node is killed right after the last put, and the operator restarts it. Each time ends \
         when {PROBES} requests for different items have succeeded. The newest {verified} items \
         were intact."
    ));
    // The status can lag behind the restart.
    loop {
        let pids = cluster.servers().map(|(_, pids)| pids).unwrap_or_default();
        if let Some(new) = pids.into_iter().find(|new| *new != pid) {
            return Ok(new);
        }
        ensure!(
            killed.elapsed() < RESTART_TIMEOUT,
            "the status lacks the new process"
        );
        sleep(POLL_INTERVAL).await;
    }
}

async fn wait_for_response(server: SocketAddr) {
    let read = || async move { Link::to(server).await?.call_json("GetItem", get(0)).await };
    while read().await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
}

async fn reads(
    setup: &Setup,
    report: &mut Report,
    servers: &[SocketAddr],
    pid: u32,
    count: u64,
) -> anyhow::Result<()> {
    report.heading("Reading from that node");
    report.plot(&[THROUGHPUT, P99]);
    let time = PERIODS * setup.time();
    for keys in [Keys::Uniform, Keys::zipfian(count)].map(Arc::new) {
        let name = format!("GetItem, {} keys", keys.name());
        let key = move |_: u64| keys.rank(count, &mut rand::rng());
        let connections = readers(setup, servers, key).await?;
        let measured = drive_after(time / 2, connections, 1, &[pid], time).await?;
        report.side(&name, &measured);
    }
    Ok(())
}

/// Returns the disk space of the files below `dir`, in bytes. It skips files that vanish meanwhile.
fn size_of_files(dir: &Path) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size_of_files(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    entries.flatten().map(size).sum()
}
