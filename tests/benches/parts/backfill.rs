//! A global index is built on a table of many items that is read and written meanwhile, at a quarter of saturation: what requests take then, against
//! before.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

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

type Times = (Instant, Instant);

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
    // What saturation has put off is done by then.
    sleep(SETTLE).await;
    let calm = (Instant::now(), Instant::now() + BEFORE);
    sleep(BEFORE).await;
    let patience = Duration::from_secs(setup.backfill_seconds);
    let building = build(servers[0], patience, report).await?;
    let ended = foreground.stop().await?;
    judge(report, calm, building, &ended)
}

fn item(n: u64) -> String {
    let (name, group, value) = (key_name(n), n / ALIKE, value_of(n, BYTES));
    format!(r#"{{"id":{{"S":"{name}"}},"g":{{"S":"group-{group}"}},"v":{{"S":"{value}"}}}}"#)
}

/// Adds an index; answers when that was asked for, and when all items were in it or patience was at its end.
async fn build(
    server: SocketAddr,
    patience: Duration,
    report: &mut Report,
) -> anyhow::Result<Times> {
    let mut link = Link::to(server).await?;
    let table = format!(r#""TableName":"{TABLE}""#);
    let begin = Instant::now();
    link.ask("UpdateTable", format!("{{{table},{INDEX}}}"))
        .await?;
    loop {
        let described = link.ask("DescribeTable", format!("{{{table}}}")).await?;
        let index = &described["Table"]["GlobalSecondaryIndexes"][0];
        let (is_built, took) = (index["IndexStatus"] == "ACTIVE", begin.elapsed());
        if is_built || took > patience {
            let found = format!("{} of {ITEMS} items in {took:.0?}", index["ItemCount"]);
            report.floor("an index is built: to its end", found, is_built);
            return Ok((begin, Instant::now()));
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

fn judge(report: &mut Report, calm: Times, building: Times, ended: &Ended) -> anyhow::Result<()> {
    println!("p99, µs:");
    // Before and meanwhile.
    let p99s = |what: &str, answers: &Answers| -> anyhow::Result<(u32, u32)> {
        let p99s = (
            answers.p99_us(calm.0, calm.1)?,
            answers.p99_us(building.0, building.1)?,
        );
        println!("{what:<34} {} before, {} meanwhile", p99s.0, p99s.1);
        for (when, times) in [("before", calm), ("meanwhile", building)] {
            println!("  {when}, each second, ms: {}", by_second(answers, times));
        }
        Ok(p99s)
    };
    p99s("fdatasync", &ended.disk)?;
    for (what, answers) in [("writes", &ended.writes), ("reads", &ended.reads)] {
        let (before, meanwhile) = p99s(what, answers)?;
        let ratio = f64::from(meanwhile) / f64::from(before.max(1));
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
