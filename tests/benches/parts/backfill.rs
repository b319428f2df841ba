//! A global index is built on a table of many items that is read and written meanwhile, at a quarter of saturation: what requests take then, against
//! before. A tail says as much of the machine's neighbours as of the build, so that is done in rounds, each against the time just before it. In all
//! but the last the index is deleted before it is whole.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use tokio::time::sleep;

use super::foreground::{Ended, Foreground};
use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Link, Requests, TABLE, create_table};
use crate::clients::{key_name, value_of};
use crate::load::Answers;
use crate::report::Report;

/// So many that building takes long enough for a percentile.
const ITEMS: u64 = 300_000;
/// Those that requests are of.
const KEYS: u64 = 10_000;
const BYTES: usize = 1000;
/// Items of the index that have the same key there.
const ALIKE: u64 = 30;
const SETTLE: Duration = Duration::from_secs(10);
const BEFORE: Duration = Duration::from_secs(20);
const LOOK: Duration = Duration::from_millis(200);
const SHOWN_SECONDS: u32 = 60;
const FLOOR: f64 = 2.0;
const INDEX: &str = r#""AttributeDefinitions":[{"AttributeName":"g","AttributeType":"S"}],"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"by-g","KeySchema":[{"AttributeName":"g","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}}]"#;
const NO_INDEX: &str = r#""GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":"by-g"}}]"#;

type Times = (Instant, Instant);

struct Round {
    calm: Times,
    building: Times,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let nodes = cluster.nodes()?;
    let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    create_table(servers[0], TABLE).await?;
    put_all(&servers, setup.connections, ITEMS, item).await?;
    sleep(SETTLE).await;
    let put = |n| Bytes::from(format!(r#"{{"TableName":"{TABLE}","Item":{}}}"#, item(n)));
    let puts = Requests::of("PutItem", (0..KEYS).map(put).collect(), Vec::new());
    let gets = Requests::strong_gets(KEYS, BYTES);
    report.heading("A global index is built on a live table");
    let foreground = Foreground::start(setup, report, &nodes, KEYS, &puts, &gets).await?;
    let mut link = Link::to(servers[0]).await?;
    let mut rounds = Vec::new();
    for left in (0..setup.runs).rev() {
        // What saturation, or the index before, has put off is done by then.
        sleep(SETTLE).await;
        let calm = (Instant::now(), Instant::now() + BEFORE);
        sleep(BEFORE).await;
        let begin = Instant::now();
        update(&mut link, INDEX).await?;
        match left {
            0 => await_index(&mut link, setup.backfill_seconds, report).await?,
            _ => sleep(BEFORE).await,
        }
        let building = (begin, Instant::now());
        rounds.push(Round { calm, building });
        if left > 0 {
            update(&mut link, NO_INDEX).await?;
        }
    }
    let ended = foreground.stop().await?;
    judge(report, &rounds, &ended)
}

fn item(n: u64) -> String {
    let (name, group, value) = (key_name(n), n / ALIKE, value_of(n, BYTES));
    format!(r#"{{"id":{{"S":"{name}"}},"g":{{"S":"group-{group}"}},"v":{{"S":"{value}"}}}}"#)
}

async fn update(link: &mut Link, how: &str) -> anyhow::Result<()> {
    let body = format!(r#"{{"TableName":"{TABLE}",{how}}}"#);
    link.ask("UpdateTable", body).await.map(drop)
}

/// Until all items are in it, or for so many seconds.
async fn await_index(link: &mut Link, seconds: u64, report: &mut Report) -> anyhow::Result<()> {
    let begin = Instant::now();
    loop {
        let body = format!(r#"{{"TableName":"{TABLE}"}}"#);
        let described = link.ask("DescribeTable", body).await?;
        let index = &described["Table"]["GlobalSecondaryIndexes"][0];
        let (is_built, took) = (index["IndexStatus"] == "ACTIVE", begin.elapsed());
        if is_built || took.as_secs() >= seconds {
            let found = format!("{} of {ITEMS} items in {took:.0?}", index["ItemCount"]);
            report.floor("an index is built: to its end", found, is_built);
            return Ok(());
        }
        sleep(LOOK).await;
    }
}

/// The p99 of each of the first seconds: whether a tail comes of bursts or is there all the time.
fn by_second(answers: &Answers, (from, to): Times) -> String {
    let second = Duration::from_secs(1);
    let begins = (0..SHOWN_SECONDS).map(|n| from + second * n);
    let p99s = begins.take_while(|at| *at + second <= to);
    let p99s = p99s.map(|at| match answers.p99_us(at, at + second) {
        Ok(us) => us.div_ceil(1000).to_string(),
        Err(_) => "-".to_owned(),
    });
    p99s.collect::<Vec<_>>().join(" ")
}

/// Shows the p99 of each round; answers the median of how many times that of before it is.
fn ratio(what: &str, rounds: &[Round], answers: &Answers) -> anyhow::Result<f64> {
    let mut ratios = Vec::new();
    for &Round { calm, building } in rounds {
        let before = answers.p99_us(calm.0, calm.1)?;
        let meanwhile = answers.p99_us(building.0, building.1)?;
        println!("{what:<34} {before} before, {meanwhile} meanwhile");
        for (when, times) in [("before", calm), ("meanwhile", building)] {
            println!("  {when}, each second, ms: {}", by_second(answers, times));
        }
        ratios.push(f64::from(meanwhile) / f64::from(before.max(1)));
    }
    ratios.sort_by(f64::total_cmp);
    ratios.get(ratios.len() / 2).copied().context("no runs")
}

fn judge(report: &mut Report, rounds: &[Round], ended: &Ended) -> anyhow::Result<()> {
    println!("p99, µs:");
    ratio("fdatasync", rounds, &ended.disk)?;
    for (what, answers) in [("writes", &ended.writes), ("reads", &ended.reads)] {
        let ratio = ratio(what, rounds, answers)?;
        report.floor(
            &format!("an index is built: p99 of {what} at a quarter of saturation, times before (at most 2)"),
            format!("{ratio:.2}"),
            ratio <= FLOOR,
        );
    }
    let failed = ended.writes.failed + ended.reads.failed;
    let error = ended.writes.error.as_ref().or(ended.reads.error.as_ref());
    println!("{failed} failed requests {error:?}");
    report.floor(
        "an index is built: no request failed",
        failed.to_string(),
        failed == 0,
    );
    Ok(())
}
