//! A global index is built on a table of many items that is read and written meanwhile, at a quarter of saturation unless another share is asked for: what requests take then, against
//! before. All of the build counts. Its first 20 s would flatter it: the compactions that follow from it begin later, and cost more than it does itself.
//! The time after it is shown too: it has the upkeep of the index, and the compactions that the build has left behind.
//!
//! A shared machine changes its speed within minutes, and with it the p99 by more than the floor. So short builds, each given up and compared with the
//! seconds right before it, follow: they drift less, but a build's start weighs much in them, and its later compactions not at all.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use tokio::time::sleep;

use super::foreground::{Ended, Foreground};
use super::local::Local;
use crate::clients::bulk::put_all;
use crate::clients::http::{Link, Requests, TABLE, create_table};
use crate::clients::{key_name, value_of};
use crate::load::Answers;
use crate::report::Report;
use crate::{BackfillPuts, Setup};

/// Those that requests are of.
const KEYS: u64 = 10_000;
/// Each is put with so many values of an attribute, so that nearly all puts change its entry.
const VARIANTS: u64 = 8;
const BYTES: usize = 1000;
/// Items of the index that have the same key there.
const ALIKE: u64 = 30;
const SETTLE: Duration = Duration::from_secs(10);
const BEFORE: Duration = Duration::from_secs(60);
const LOOK: Duration = Duration::from_millis(200);
/// Of each short build, and of the calm before it.
const TURN: Duration = Duration::from_secs(8);
/// After an index is gone: nodes count five seconds as not calm yet.
const TURN_SETTLE: Duration = Duration::from_secs(6);
const DELETED_WITHIN: Duration = Duration::from_secs(60);
const FLOOR: f64 = 2.0;
const UNREST_MAX: f64 = 1.5;
const INDEX: &str = r#""AttributeDefinitions":[{"AttributeName":"g","AttributeType":"S"}],"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"by-g","KeySchema":[{"AttributeName":"g","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}}]"#;
const NO_INDEX: &str = r#""GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":"by-g"}}]"#;

type Times = (Instant, Instant);

#[derive(Clone, Copy)]
struct Phases {
    calm: Times,
    building: Times,
    /// If it was built to its end.
    built: Option<Times>,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let nodes = cluster.nodes()?;
    let servers: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    create_table(servers[0], TABLE).await?;
    put_all(&servers, setup.connections, setup.backfill_items, |n| {
        item(n, 0)
    })
    .await?;
    sleep(SETTLE).await;
    let variants = match setup.backfill_puts {
        BackfillPuts::Changing => VARIANTS,
        BackfillPuts::Sparing | BackfillPuts::None => 1,
    };
    let put = |n| {
        let item = item(n % KEYS, n / KEYS);
        Bytes::from(format!(r#"{{"TableName":"{TABLE}","Item":{item}}}"#))
    };
    let bodies = KEYS * variants;
    let puts = Requests::of("PutItem", (0..bodies).map(put).collect(), Vec::new());
    let gets = match setup.backfill_eventual {
        true => Requests::eventual_gets(KEYS, BYTES),
        false => Requests::strong_gets(KEYS, BYTES),
    };
    let gets = gets.repeated(variants as usize);
    report.heading("A global index is built on a live table");
    let puts = (setup.backfill_puts != BackfillPuts::None).then_some(&puts);
    let foreground = Foreground::start(setup, report, &nodes, bodies, puts, &gets).await?;
    // What saturation has put off is done by then.
    sleep(SETTLE).await;
    let calm = (Instant::now(), Instant::now() + BEFORE);
    sleep(BEFORE).await;
    let mut link = Link::to(servers[0]).await?;
    let begin = Instant::now();
    update(&mut link, INDEX).await?;
    let is_built = await_index(&mut link, setup, report).await?;
    let building = (begin, Instant::now());
    let mut built = None;
    if is_built {
        sleep(BEFORE).await;
        built = Some((building.1, Instant::now()));
    }
    // Last: what they leave to compact would lengthen the p99 that the whole build is held against.
    let mut turns = Vec::new();
    for _ in 0..setup.backfill_turns {
        turns.push(turn(&mut link).await?);
    }
    let ended = foreground.stop().await?;
    judge_turns(report, &turns, &ended)?;
    judge(
        setup,
        report,
        Phases {
            calm,
            building,
            built,
        },
        &ended,
    )
}

fn item(n: u64, variant: u64) -> String {
    let (name, group, value) = (key_name(n), n / ALIKE, value_of(n, BYTES));
    format!(
        r#"{{"id":{{"S":"{name}"}},"g":{{"S":"group-{group}"}},"n":{{"N":"{variant}"}},"v":{{"S":"{value}"}}}}"#
    )
}

async fn update(link: &mut Link, members: &str) -> anyhow::Result<()> {
    let body = format!(r#"{{"TableName":"{TABLE}",{members}}}"#);
    link.ask("UpdateTable", body).await.map(drop)
}

/// As the table describes it; null if there is none.
async fn describe_index(link: &mut Link) -> anyhow::Result<serde_json::Value> {
    let body = format!(r#"{{"TableName":"{TABLE}"}}"#);
    let described = link.ask("DescribeTable", body).await?;
    Ok(described["Table"]["GlobalSecondaryIndexes"][0].clone())
}

/// The index goes; then a calm, and the begin of another build.
async fn turn(link: &mut Link) -> anyhow::Result<Phases> {
    let deleted = Instant::now();
    update(link, NO_INDEX).await?;
    while !describe_index(link).await?.is_null() {
        ensure!(deleted.elapsed() < DELETED_WITHIN, "the index does not go");
        sleep(LOOK).await;
    }
    sleep(TURN_SETTLE).await;
    let begin = Instant::now();
    sleep(TURN).await;
    let asked = Instant::now();
    update(link, INDEX).await?;
    sleep(TURN).await;
    let end = Instant::now();
    let status = &describe_index(link).await?["IndexStatus"];
    ensure!(
        status == "CREATING",
        "too few items: the index is {status} after {TURN:?}"
    );
    Ok(Phases {
        calm: (begin, asked),
        building: (asked, end),
        built: None,
    })
}

/// Until all items are in it, or time is up; answers whether they are.
async fn await_index(link: &mut Link, setup: &Setup, report: &mut Report) -> anyhow::Result<bool> {
    let (items, seconds) = (setup.backfill_items, setup.backfill_seconds);
    let begin = Instant::now();
    loop {
        let index = describe_index(link).await?;
        let (is_built, took) = (index["IndexStatus"] == "ACTIVE", begin.elapsed());
        if is_built || took.as_secs() >= seconds {
            let found = format!("{} of {items} items in {took:.0?}", index["ItemCount"]);
            report.floor("an index is built: to its end", found, is_built);
            return Ok(is_built);
        }
        sleep(LOOK).await;
    }
}

/// The p99 of each second: whether a tail comes of bursts or is there all the time.
fn by_second(answers: &Answers, (from, to): Times) -> String {
    let second = Duration::from_secs(1);
    let begins = (0..).map(|n| from + second * n);
    let p99s = begins.take_while(|at| *at + second <= to);
    let p99s = p99s.map(|at| match answers.p99_us(at, at + second) {
        Ok(us) => us.div_ceil(1000).to_string(),
        Err(_) => "-".to_owned(),
    });
    p99s.collect::<Vec<_>>().join(" ")
}

/// Shows both p99; answers how many times that of before the other is.
fn ratio(what: &str, phases: Phases, answers: &Answers) -> anyhow::Result<f64> {
    let Phases {
        calm,
        building,
        built,
    } = phases;
    let before = answers.p99_us(calm.0, calm.1)?;
    let meanwhile = answers.p99_us(building.0, building.1)?;
    println!("{what:<34} {before} before, {meanwhile} meanwhile");
    for (when, times) in [("before", calm), ("meanwhile", building)] {
        println!("  {when}, each second, ms: {}", by_second(answers, times));
    }
    if let Some(built) = built {
        println!(
            "  with the finished index: {}",
            answers.p99_us(built.0, built.1)?
        );
        println!("  after, each second, ms: {}", by_second(answers, built));
    }
    Ok(f64::from(meanwhile) / f64::from(before.max(1)))
}

/// How many times the p99 of its calmer half that of the whole time is. What disturbed the time before a build would excuse the build.
fn unrest(answers: &Answers, (from, to): Times) -> anyhow::Result<f64> {
    let middle = from + (to - from) / 2;
    let calmer = (answers.p99_us(from, middle)?).min(answers.p99_us(middle, to)?);
    Ok(f64::from(answers.p99_us(from, to)?) / f64::from(calmer.max(1)))
}

fn judge_turns(report: &mut Report, turns: &[Phases], ended: &Ended) -> anyhow::Result<()> {
    if turns.is_empty() {
        return Ok(());
    }
    for (what, answers) in ended.kinds() {
        let (mut ratios, mut shown) = (Vec::new(), Vec::new());
        for Phases { calm, building, .. } in turns {
            let before = answers.p99_us(calm.0, calm.1)?;
            let meanwhile = answers.p99_us(building.0, building.1)?;
            ratios.push(f64::from(meanwhile) / f64::from(before.max(1)));
            shown.push(format!("{before} → {meanwhile}"));
        }
        println!("short builds, p99 of {what}, µs: {}", shown.join(", "));
        ratios.sort_by(f64::total_cmp);
        let median = ratios[ratios.len() / 2];
        report.floor(
            &format!("short builds: p99 of {what}, times the seconds before, median (at most 2)"),
            format!("{median:.2}"),
            median <= FLOOR,
        );
    }
    Ok(())
}

fn judge(setup: &Setup, report: &mut Report, phases: Phases, ended: &Ended) -> anyhow::Result<()> {
    let load = setup.foreground();
    println!("p99, µs:");
    ratio("fdatasync", phases, &ended.disk)?;
    for (what, answers) in ended.kinds() {
        let ratio = ratio(what, phases, answers)?;
        report.floor(
            &format!("an index is built: p99 of {what} at {load}, times before (at most 2)"),
            format!("{ratio:.2}"),
            ratio <= FLOOR,
        );
        let unrest = unrest(answers, phases.calm)?;
        report.floor(
            &format!("an index is built: {what} were calm before it: their p99, times that of the calmer half (at most {UNREST_MAX})"),
            format!("{unrest:.2}"),
            unrest <= UNREST_MAX,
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
