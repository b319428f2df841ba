//! Measures throughput limits, fairness between tables, and the CPU time of admission.

use std::hint::black_box;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use kv_core::admission::capacity::{Broker, Demand, Quotas, Shape};
use kv_core::api::capacity::Direction;
use kv_core::ids::NodeId;
use kv_core::meta::MetaState;
use kv_core::meta::records::{Index, KeyAttribute, ProjectionKind, Table, TableState};
use kv_core::partition::TableDefinition;
use kv_model::encoding::item;
use kv_model::value::{AttributeValue, Item};

use super::local::Local;
use super::{dev, indexes, items, keys};
use crate::Setup;
use crate::clients::http::{Http, PLAIN, Requests, TABLE, create_table, create_table_of};
use crate::load::{Connection, OpenLoop, Responses, drive, fill};
use crate::report::Report;

/// The write limit, in units per second. Each put costs one unit.
const LIMIT: u32 = 500;
/// The on-demand maximum of the table with a burst. It is in units per second too.
const MAXIMUM: u32 = 100;
const KEYS: u64 = 1_000;
/// The time in which the burst is used up, or in which the limit on the busy table settles.
const SETTLE: Duration = Duration::from_secs(5);
/// The rate of the light table, and the connections of the table that saturates the cluster.
const LIGHT_PER_SECOND: u32 = 100;
const NOISY_CONNECTIONS: usize = 900;

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    report.heading("Capacity");
    limits(setup, report).await?;
    burst(setup, report).await?;
    fairness(setup, report).await?;
    cpu(setup, report).await
}

fn addresses(cluster: &Local) -> anyhow::Result<Vec<SocketAddr>> {
    Ok(cluster.nodes()?.iter().map(|node| node.address).collect())
}

/// Sends puts at a fixed rate. Returns the responses, and the period after [`SETTLE`].
async fn offer(
    setup: &Setup,
    servers: &[SocketAddr],
    items: &[(String, String)],
    per_second: u32,
) -> anyhow::Result<(Responses, Instant, Instant)> {
    let puts = Requests::puts_of(items, 100);
    let connections = Http::connect(servers, setup.connections, &puts).await?;
    let every = Duration::from_secs(1) / per_second;
    let load = OpenLoop::start(connections, items.len() as u64, every);
    let from = Instant::now() + SETTLE;
    tokio::time::sleep(SETTLE + 3 * setup.time()).await;
    let to = Instant::now();
    Ok((load.stop().await?, from, to))
}

async fn limits(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let spec = format!("  nodes: 3\n  capacity: {{tableLimit: {{writeUnits: {LIMIT}}}}}\n");
    let cluster = Local::start_with(setup, &spec).await?;
    let servers = addresses(&cluster)?;
    create_table(servers[0], TABLE).await?;
    cluster
        .wait_until_settled(3, Duration::from_millis(200), |_| {})
        .await?;

    let one_partition = keys("hot", 200)?.swap_remove(0).into_iter();
    let one_partition: Vec<_> = one_partition.map(|key| (TABLE.to_owned(), key)).collect();
    let (responses, ..) = offer(setup, &servers, &one_partition, LIMIT * 4 / 5).await?;
    report.target(
        "Requests throttled at 80% of the limit, all on one partition (none)",
        format!(
            "{} of {}",
            responses.failed,
            responses.failed + responses.succeeded.len()
        ),
        responses.failed == 0,
    );

    overload(setup, report, &servers, "the table limit", LIMIT).await
}

/// Uses up the burst of 300 seconds that an on-demand maximum has, and then overloads the table.
async fn burst(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let servers = addresses(&cluster)?;
    let members = format!(r#"{PLAIN},"OnDemandThroughput":{{"MaxWriteRequestUnits":{MAXIMUM}}}"#);
    create_table_of(servers[0], TABLE, &members).await?;
    cluster
        .wait_until_settled(3, Duration::from_millis(200), |_| {})
        .await?;
    // Each put costs 49 units, so about 650 use up the burst. Other keys are measured afterwards,
    // because replacing these items would cost as much.
    let large = [(TABLE.to_owned(), "large".to_owned())];
    let mut connection = Http::to(servers[0], &Requests::puts_of(&large, 50_000)).await?;
    let mut admitted = 0;
    while admitted < 2_000 && connection.call(0).await.is_ok() {
        admitted += 1;
    }
    ensure!(
        (500..2_000).contains(&admitted),
        "the burst ended after {admitted} puts"
    );
    overload(setup, report, &servers, "an on-demand maximum", MAXIMUM).await
}

/// Offers three times `limit`, and compares the admitted rate with it.
async fn overload(
    setup: &Setup,
    report: &mut Report,
    servers: &[SocketAddr],
    name: &str,
    limit: u32,
) -> anyhow::Result<()> {
    let spread = items(&[TABLE.to_owned()], KEYS);
    let (responses, from, to) = offer(setup, servers, &spread, 3 * limit).await?;
    let ratio = responses.per_second(from, to) / f64::from(limit);
    // A cluster that is merely slow could also come close to the limit.
    let sent = (responses.failed + responses.succeeded.len()) as f64;
    let offered = sent / (SETTLE + (to - from)).as_secs_f64() / f64::from(limit);
    let error = responses.error.as_deref().unwrap_or_default();
    report.target(
        &format!("Admitted rate under threefold overload, times {name} (0.9 to 1.1)"),
        format!("{ratio:.3} of {offered:.1} offered"),
        (0.9..=1.1).contains(&ratio) && offered > 2.9 && error.contains("ThrottlingException"),
    );
    Ok(())
}

async fn fairness(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = Local::start(setup).await?;
    let servers = addresses(&cluster)?;
    for table in ["light", "noisy"] {
        create_table(servers[0], table).await?;
    }
    cluster
        .wait_until_settled(3, Duration::from_millis(200), |_| {})
        .await?;
    let puts = Requests::puts_of(&items(&["noisy".to_owned()], 10 * KEYS), 1000);
    let connections = Http::connect(&servers, NOISY_CONNECTIONS, &puts).await?;
    // No cluster keeps up with this interval, so every connection is always busy.
    let noise = OpenLoop::start(connections, 10 * KEYS, Duration::from_micros(1));
    let light = items(&["light".to_owned()], KEYS);
    let (responses, from, to) = offer(setup, &servers, &light, LIGHT_PER_SECOND).await?;
    let noise = noise.stop().await?;
    report.note(&format!(
        "the noisy table wrote {:.0} items per second, and {} of its requests failed",
        noise.per_second(from, to),
        noise.failed
    ));
    let kept = responses.per_second(from, to) / f64::from(LIGHT_PER_SECOND);
    let p99_ms = f64::from(responses.p99_us(from, to)?) / 1000.0;
    report.target(
        "A light table beside one that saturates the cluster (all requests, p99 under 50 ms)",
        format!(
            "{:.0}% of its rate, {} failed, p99 {p99_ms:.1} ms",
            kept * 100.0,
            responses.failed
        ),
        responses.failed == 0 && kept > 0.99 && p99_ms < 50.0,
    );
    Ok(())
}

/// Compares the cost of admission with that of the cheapest request, and with that of a write that
/// must also be measured in two indexes. Two runs of a server differ by more than the target, so
/// the added work is timed on its own.
async fn cpu(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (node, address) = dev(setup).await?;
    create_table(address, TABLE).await?;
    let connect = async |requests| Http::connect(&[address], setup.connections, &requests).await;
    fill(connect(Requests::puts(KEYS, 100)).await?, KEYS).await?;
    let gets = connect(Requests::strong_gets(KEYS, 100)).await?;
    let measured = drive(gets, KEYS, &[node.pid()], setup.time()).await?;
    report.side("strong GetItem 100 B, one node", &measured);
    let added_us = admission_us(setup.time())?;
    let percent = added_us / (measured.server_us - added_us) * 100.0;
    report.target(
        "CPU time that admission adds to a GetItem (under 3%)",
        format!("{percent:.1}% ({added_us:.2} µs)"),
        percent < 3.0,
    );

    create_table_of(address, "indexed", &indexes::schema()).await?;
    let puts = (0..KEYS).map(|key| indexes::put("indexed", key)).collect();
    let puts = connect(Requests::of("PutItem", puts, Vec::new())).await?;
    let measured = drive(puts, KEYS, &[node.pid()], setup.time()).await?;
    report.side("PutItem 1 KB, two indexes", &measured);
    let added_us = added_us + index_capacity_us()?;
    let percent = added_us / (measured.server_us - added_us) * 100.0;
    report.target(
        "CPU time that admission adds to a PutItem with two global indexes (under 3%)",
        format!("{percent:.1}% ({added_us:.2} µs)"),
        percent < 3.0,
    );
    Ok(())
}

/// Returns the time, in µs, in which a partition finds the cost of a write in two indexes.
fn index_capacity_us() -> anyhow::Result<f64> {
    const WRITES: u32 = 200_000;
    let attribute = |name: &str| KeyAttribute {
        name: name.into(),
        kind: "S".into(),
    };
    let index = |(name, id): (&str, u64)| Index {
        name: format!("by-{name}"),
        id,
        hash: vec![attribute(name)],
        projection: ProjectionKind::All as i32,
        state: TableState::Active as i32,
        ..Index::default()
    };
    let definition = TableDefinition::of(Table {
        id: 1,
        hash: attribute("id"),
        indexes: indexes::INDEXES.into_iter().zip(2..).map(index).collect(),
        ..Table::default()
    });
    let encoded = |letter: &str| {
        let text = |text: &str| AttributeValue::S(text.into());
        let keys = ["id"].into_iter().chain(indexes::INDEXES);
        let mut whole: Item = keys.map(|name| (name.to_owned(), text("key"))).collect();
        whole.insert("v".to_owned(), text(&letter.repeat(indexes::BYTES)));
        item::encode(&whole)
    };
    let (old, new) = (encoded("a"), encoded("b"));
    let began = Instant::now();
    for _ in 0..WRITES {
        let costs = definition.index_capacity(Some(&old), Some(black_box(&new)))?;
        ensure!(costs.len() == 2, "the write did not change both indexes");
    }
    Ok(began.elapsed().as_secs_f64() * 1e6 / f64::from(WRITES))
}

/// Returns the time, in µs, to admit and charge one request to a table with a limit, while all
/// cores do nothing else on the same table. It includes the clock readings and the allocation that
/// the wrapper of the router adds.
fn admission_us(time: Duration) -> anyhow::Result<f64> {
    let mut state = MetaState::bootstrap("bench".to_owned(), Vec::new(), 1, 1);
    let table = Table {
        id: 1,
        read_units: 1_000_000_000,
        ..Table::default()
    };
    state.tables.insert(1, table);
    let demand = Demand {
        keyspace: 1,
        direction: Direction::Read,
        shape: Shape::Items,
        items: 1,
        units_min: 1.0,
    };
    let (quotas, began) = (Quotas::default(), Instant::now());
    let now_us = || began.elapsed().as_micros() as u64;
    let admit = || {
        let mut requests = 0_u32;
        while began.elapsed() < time {
            for _ in 0..10_000 {
                let future = black_box(Box::new([0_u8; 512]));
                let (reservation, _) = quotas.reserve(&state, demand, now_us())?;
                reservation.finish(1.0, |_| 0.0, now_us());
                drop(future);
            }
            requests += 10_000;
        }
        Some(requests)
    };
    let cores = std::thread::available_parallelism()?.get() as u32;
    let requests = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(admit)).collect();
        let mut broker = Broker::default();
        while began.elapsed() < time {
            quotas.tick(&state, 0, cores, now_us());
            if let Some(request) = quotas.next_request(1, now_us()) {
                let response = broker.on_request(&state, 1, NodeId(1), &request, now_us())?;
                quotas.on_response(&state, 1, &response, now_us());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        let counts = threads.into_iter().map(|thread| thread.join().ok()?);
        counts.sum::<Option<u32>>()
    });
    let per_core = requests.context("a request was not admitted")? / cores;
    Ok(began.elapsed().as_secs_f64() * 1e6 / f64::from(per_core))
}
