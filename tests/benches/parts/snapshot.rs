//! A partition is copied to a new node, with no limit set: how fast, against a bare stream of as many bytes on the same disk, and what memory that
//! takes at both ends.
//!
//! ```text
//!   one node, one copy ◄── items of one partition key ─► a second node, empty ─► both are quiet ─► two copies ─► snapshot ─► installed
//! ```
//! The time is from the last look before its bytes flow to the first one that shows it installed. A node counts what it has installed anew each
//! second, and what that adds is held against it.

use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;

use super::local::{Local, Node};
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{TABLE, create_table_of};
use crate::clients::{key_name, stream};
use crate::load::percentile;
use crate::process::anonymous_bytes;
use crate::report::Report;

/// The local index stays empty. It keeps the item collection in one partition, whatever its size.
const SCHEMA: &str = r#""AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"},{"AttributeName":"n","AttributeType":"S"},{"AttributeName":"unused","AttributeType":"S"}],"LocalSecondaryIndexes":[{"IndexName":"unused","KeySchema":[{"AttributeName":"id","KeyType":"HASH"},{"AttributeName":"unused","KeyType":"RANGE"}],"Projection":{"ProjectionType":"KEYS_ONLY"}}],"KeySchema":[{"AttributeName":"id","KeyType":"HASH"},{"AttributeName":"n","KeyType":"RANGE"}]"#;
const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// Of a value, and of its text.
const VALUE_BYTES: u64 = 8190;
const TEXT_BYTES: usize = 10_920;
/// Values are cut out of so much, each a good way behind the one before.
const NOISE_BYTES: usize = 4 << 20;
const STRIDE: usize = 1_000_003;
const SENT: &str = "ringkv_peer_sent_bytes_total{lane=\"bulk\"}";
const INSTALLED: &str = "ringkv_raft_snapshots_installed_total";
/// Fewer are of partitions without items.
const FIRST_BYTES: u64 = 1 << 20;
/// Until what was written to is no longer hot: once there are two nodes it would be split.
const COOL: Duration = Duration::from_secs(10);
/// Until all that was written has gone from memtables and logs to files: a node sees to that each minute.
const SETTLE: Duration = Duration::from_secs(75);
/// Until counts of what has happened are there.
const COUNTED: Duration = Duration::from_millis(1500);
const LOOK_AT_MEMORY: Duration = Duration::from_millis(20);
/// Looks at memory for each at counts, which cost the nodes something.
const LOOKS: usize = 10;
const PATIENCE: Duration = Duration::from_secs(600);
const RATE_FLOOR: f64 = 0.4;
const MEMORY_FLOOR: u64 = 64 << 20;

/// What copying took: time, and most memory above that of before, bytes, of who sent and who received.
struct Copied {
    took: Duration,
    more: Vec<u64>,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start_with(setup, &spec(1, 1)).await?;
    let servers: Vec<_> = cluster.nodes()?.iter().map(|node| node.address).collect();
    create_table_of(servers[0], TABLE, SCHEMA).await?;
    let items = (setup.snapshot_mib << 20).div_ceil(VALUE_BYTES);
    put_all(&servers, setup.connections, items, item()).await?;
    sleep(COOL).await;
    cluster.change(&spec(2, 1))?;
    let nodes = joined(&cluster).await?;
    sleep(SETTLE).await;
    let (bytes, certificates) = (items * VALUE_BYTES, cluster.certificates(&nodes[0])?);
    let mut bare = Vec::new();
    for _ in 0..setup.runs {
        let dir = setup.dir("stream")?;
        bare.push(stream::carry(&dir, &certificates, bytes).await?);
    }
    bare.sort_unstable();
    let copied = copy(&cluster, &nodes, bytes).await?;
    judge(report, bytes, percentile(&bare, 500), &copied);
    Ok(())
}

/// Nothing moves for balance's sake, so that the second node stays empty until a second copy is wanted.
fn spec(nodes: usize, copies: usize) -> String {
    format!("  nodes: {nodes}\n  replicationFactor: {copies}\n  rebalance:\n    paused: true\n")
}

/// Items of one partition key, whose values can't be compressed.
fn item() -> impl Fn(u64) -> String + Send + Sync + 'static {
    let mut random = vec![0_u8; NOISE_BYTES];
    rand::fill(&mut random[..]);
    let letter = |byte: &u8| char::from(BASE64[usize::from(byte % 64)]);
    let noise: String = random.iter().map(letter).collect();
    move |n| {
        let at = n as usize * STRIDE % (NOISE_BYTES - TEXT_BYTES);
        let (name, value) = (key_name(n), &noise[at..at + TEXT_BYTES]);
        format!(r#"{{"id":{{"S":"one"}},"n":{{"S":"{name}"}},"v":{{"B":"{value}"}}}}"#)
    }
}

/// Both nodes, once the second one is there.
async fn joined(cluster: &Local) -> anyhow::Result<Vec<Node>> {
    let began = Instant::now();
    loop {
        // One that is being made is not shown whole.
        if let Ok(nodes) = cluster.nodes()
            && nodes.len() == 2
        {
            return Ok(nodes);
        }
        ensure!(began.elapsed() < PATIENCE, "{}", cluster.status()?);
        sleep(COUNTED).await;
    }
}

/// Asks for a second copy, and looks on until it is there. The first node sends, the second receives.
async fn copy(cluster: &Local, nodes: &[Node], bytes: u64) -> anyhow::Result<Copied> {
    let memory = || -> anyhow::Result<Vec<u64>> {
        let nodes = nodes.iter().map(|node| anonymous_bytes(node.pid));
        nodes.collect()
    };
    let count = |counter, node: &Node| {
        let all = cluster.counters(counter).unwrap_or_default();
        all.get(&node.name).copied()
    };
    let sent_before = count(SENT, &nodes[0]).unwrap_or(0);
    let mut installed = count(INSTALLED, &nodes[1]).unwrap_or(0);
    let before = memory()?;
    let mut most = before.clone();
    cluster.change(&spec(2, 2))?;
    let asked = Instant::now();
    let (mut begin, mut end, mut settled) = (asked, asked, None::<Instant>);
    while settled.is_none_or(|at| at.elapsed() < COUNTED) {
        ensure!(asked.elapsed() < PATIENCE, "{}", cluster.status()?);
        for _ in 0..LOOKS {
            for (most, now) in most.iter_mut().zip(memory()?) {
                *most = now.max(*most);
            }
            sleep(LOOK_AT_MEMORY).await;
        }
        let now = Instant::now();
        // A look that fails is made again.
        let (Some(sent), Some(counted)) = (count(SENT, &nodes[0]), count(INSTALLED, &nodes[1]))
        else {
            continue;
        };
        let sent = sent - sent_before;
        if sent < FIRST_BYTES {
            begin = now;
        }
        if counted > installed {
            (installed, end) = (counted, Instant::now());
        }
        if settled.is_none() && sent >= bytes && cluster.has_settled(nodes.len()) {
            settled = Some(Instant::now());
        }
    }
    ensure!(end > begin, "no snapshot was installed");
    let more = most.iter().zip(&before).map(|(most, before)| most - before);
    Ok(Copied {
        took: end - begin,
        more: more.collect(),
    })
}

fn judge(report: &mut Report, bytes: u64, bare: Duration, copied: &Copied) {
    let mib = |bytes: u64| bytes as f64 / 1_048_576.0;
    println!("\n## {:.0} MiB to a new node", mib(bytes));
    for (name, took) in [("bare stream", bare), ("snapshot", copied.took)] {
        let seconds = took.as_secs_f64();
        println!(
            "{name:<34} {seconds:.1} s, {:.0} MiB/s",
            mib(bytes) / seconds
        );
    }
    let ratio = bare.as_secs_f64() / copied.took.as_secs_f64();
    report.floor(
        "snapshot to a new node: rate, times that of a bare stream (at least 0.4)",
        format!("{ratio:.2}"),
        ratio >= RATE_FLOOR,
    );
    for (who, more) in ["sends", "receives"].iter().zip(&copied.more) {
        report.floor(
            &format!("snapshot to a new node: anonymous memory more than before where it {who} (at most 64 MiB)"),
            format!("{:.0} MiB", mib(*more)),
            *more <= MEMORY_FLOOR,
        );
    }
}
