//! Kills the node with the most leaders with SIGKILL. Measures the time until every partition
//! accepts writes again, and whether reads pause.
//!
//! There is one key for each of the table's four initial partitions. For each key, a writer, a
//! strong reader and an eventual reader send a request to the surviving nodes every few
//! milliseconds. A partition's gap is the longest time between two responses around the kill.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::keys;
use super::local::Local;
use crate::Setup;
use crate::clients::http::{Link, TABLE, create_table};
use crate::load::longest_gap;
use crate::process::signal;
use crate::report::Report;

const EVERY: Duration = Duration::from_millis(5);
/// The time after which a request is abandoned and retried on another node.
const TIMEOUT: Duration = Duration::from_millis(500);
const BEFORE: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_secs(6);
const WRITE_TARGET: Duration = Duration::from_secs(2);
/// The longest gap that does not count as an interruption.
const READ_TARGET: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    Write,
    Strong,
    Eventual,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    create_table(cluster.nodes()?[0].address, TABLE).await?;
    // Let leadership settle after the table is created.
    sleep(Duration::from_secs(3)).await;
    let nodes = cluster.nodes()?;
    let victim = nodes
        .iter()
        .max_by_key(|node| node.leaders)
        .context("a node")?
        .clone();
    let others: Vec<SocketAddr> = nodes
        .iter()
        .filter(|node| node.pid != victim.pid)
        .map(|node| node.address)
        .collect();
    let keys = keys("kill", 1)?.concat();
    let (over, watch) = watch::channel(false);
    let mut tasks = Vec::new();
    for key in &keys {
        for probe in [Probe::Write, Probe::Strong, Probe::Eventual] {
            let responses = run_probe(others.clone(), key.clone(), probe, watch.clone());
            tasks.push((probe, tokio::spawn(responses)));
        }
    }
    sleep(BEFORE).await;
    let killed = Instant::now();
    signal(victim.pid, Signal::KILL);
    sleep(AFTER).await;
    over.send_replace(true);
    let mut gaps: Vec<(Probe, Duration, Option<Duration>)> = Vec::new();
    for (probe, task) in tasks {
        let responses = task.await??;
        gaps.push((
            probe,
            longest_gap(&responses, killed, killed + AFTER),
            first_after(&responses, killed),
        ));
    }
    evaluate(report, &victim.name, victim.leaders, &gaps);
    Ok(())
}

fn evaluate(
    report: &mut Report,
    victim: &str,
    leaders: u64,
    gaps: &[(Probe, Duration, Option<Duration>)],
) {
    println!(
        "\n## kill -9 of {victim}, which led {leaders} groups (longest pause of each partition, ms)"
    );
    let of = |probe| gaps.iter().filter(move |(a, ..)| *a == probe);
    for probe in [Probe::Write, Probe::Strong, Probe::Eventual] {
        let pauses: Vec<String> = of(probe)
            .map(|(_, gap, _)| gap.as_millis().to_string())
            .collect();
        println!("{:<34} {}", format!("{probe:?}"), pauses.join("  "));
    }
    let first = of(Probe::Write)
        .map(|(.., first)| *first)
        .collect::<Option<Vec<_>>>();
    let last = first.and_then(|all| all.into_iter().max());
    let writes = of(Probe::Write)
        .map(|(_, gap, _)| *gap)
        .max()
        .unwrap_or(AFTER);
    let shown = last.map_or("never".into(), |d| {
        format!(
            "first write everywhere after {} ms, longest pause {} ms",
            d.as_millis(),
            writes.as_millis()
        )
    });
    report.target(
        "kill -9: writes of every partition in less than 2 s",
        shown,
        last.is_some() && writes < WRITE_TARGET,
    );
    // Strong reads must continue in partitions that kept their leader, and eventual reads in all
    // partitions.
    let kept: Vec<Duration> = of(Probe::Strong)
        .zip(of(Probe::Write))
        .filter(|(_, (_, write, _))| *write <= READ_TARGET)
        .map(|((_, strong, _), _)| *strong)
        .collect();
    let eventual = of(Probe::Eventual)
        .map(|(_, gap, _)| *gap)
        .max()
        .unwrap_or(AFTER);
    let strong = kept.iter().max().copied().unwrap_or_default();
    report.target(
        "kill -9: reads of the others never stop",
        format!(
            "longest pause: {} ms eventual, {} ms strong where the leader stayed ({} partitions)",
            eventual.as_millis(),
            strong.as_millis(),
            kept.len()
        ),
        eventual <= READ_TARGET && strong <= READ_TARGET,
    );
}

/// Sends requests until `over` is set, and returns the completion times of the successful ones.
async fn run_probe(
    servers: Vec<SocketAddr>,
    key: String,
    probe: Probe,
    over: watch::Receiver<bool>,
) -> anyhow::Result<Vec<Instant>> {
    let item = format!(r#"{{"id":{{"S":"{key}"}}}}"#);
    let (operation, body) = match probe {
        Probe::Write => (
            "PutItem",
            format!(r#"{{"TableName":"{TABLE}","Item":{item}}}"#),
        ),
        Probe::Strong => (
            "GetItem",
            format!(r#"{{"TableName":"{TABLE}","Key":{item},"ConsistentRead":true}}"#),
        ),
        Probe::Eventual => (
            "GetItem",
            format!(r#"{{"TableName":"{TABLE}","Key":{item}}}"#),
        ),
    };
    let body = Arc::new(body);
    let mut responses = Vec::new();
    for server in servers.iter().cycle() {
        let mut link = Link::to(*server).await?;
        while !*over.borrow() {
            match timeout(TIMEOUT, link.call(operation, body.to_string())).await {
                Ok(Ok((200, _))) => responses.push(Instant::now()),
                // After a timeout or an error, switch to the other node.
                Ok(_) | Err(_) => break,
            }
            sleep(EVERY).await;
        }
        if *over.borrow() {
            break;
        }
    }
    Ok(responses)
}

fn first_after(responses: &[Instant], killed: Instant) -> Option<Duration> {
    responses
        .iter()
        .find(|at| **at > killed)
        .map(|at| *at - killed)
}
