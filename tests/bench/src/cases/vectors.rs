//! Measures `SearchVectors` over a whole index, and checks each result against an exact search.
//!
//! The cluster has six nodes. With three, every node would have a replica of every partition, and
//! the results would not show what a search sends between nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, ensure};
use kv_bench::vectors::{DIMENSIONS, Nearest, vector_of};
use serde_json::Value;

use super::local::Local;
use crate::Setup;
use crate::clients::bulk::{BATCH, put_all};
use crate::clients::http::{Link, PLAIN, TABLE, create_table_of};
use crate::clients::{key_name, key_of};
use crate::load::{Connection, drive, median, middle};
use crate::process::wait_until_written;
use crate::report::Report;

const INDEX: &str = "nearest";
const TOP_K: usize = 10;
/// The number of distinct searches.
const QUERIES: u64 = 10;
/// A batch of vectors has about 400 KB, so a few connections saturate the nodes.
const LOADERS: usize = 12;
const SENT_BYTES: &str = "ringkv_peer_sent_bytes_total";
const P50: &str = "p50 ms";
const CPU: &str = "Server ms per search";
const TRAFFIC: &str = "KiB between nodes per search";

/// The bodies of the requests and their exact results.
struct Searches {
    all: Vec<(String, Nearest)>,
    /// The number of searches that have finished.
    finished: AtomicU64,
}

/// A client that sends its searches to the nodes in turn, because each node has other replicas.
struct Searcher {
    links: Vec<Link>,
    next: usize,
    searches: Arc<Searches>,
}

impl Connection for Searcher {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let (body, nearest) = &self.searches.all[n as usize];
        self.next = (self.next + 1) % self.links.len();
        let response = self.links[self.next].call_with_retries("SearchVectors", body.clone());
        let response: Value = serde_json::from_slice(&response.await?)?;
        let results = response["SearchResults"].as_array();
        let pair = |result: &Value| key_of(&result["Item"]).zip(result["Score"].as_f64());
        let found: Option<Vec<(u64, f64)>> = results.and_then(|all| all.iter().map(pair).collect());
        ensure!(
            found.is_some_and(|found| nearest.matches(&found)),
            "search {n} differs from the exact result: {response}"
        );
        self.searches.finished.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    // The loader writes whole batches.
    let count = setup.vectors.next_multiple_of(BATCH);
    let searches = Arc::new(searches(count));
    let cluster = Local::start_with(setup, "  nodes: 6\n").await?;
    let (servers, pids) = cluster.servers()?;
    let members = format!(
        r#"{PLAIN},"VectorIndexes":[{{"IndexName":"{INDEX}","VectorAttribute":{{"AttributeName":"v"}},"Dimensions":{DIMENSIONS},"DistanceFunction":"COSINE","Projection":{{"ProjectionType":"KEYS_ONLY"}}}}]"#
    );
    create_table_of(servers[0], TABLE, &members).await?;
    let loading = put_all(&servers, LOADERS, count, item).await;
    loading.context("the vectors were not loaded")?;
    // The index is eventually consistent. It is complete once the nodes have stopped writing.
    wait_until_written(&pids).await?;
    report.heading(&format!(
        "Search among {count} vectors of {DIMENSIONS} dimensions, six nodes"
    ));
    report.plot(&[P50, CPU, TRAFFIC]);
    for (name, clients) in [("One search at a time", 1), ("Eight at a time", 8)] {
        let (mut runs, mut traffic) = (Vec::new(), Vec::new());
        for _ in 0..setup.runs {
            let mut searchers = Vec::new();
            for next in 0..clients {
                searchers.push(Searcher {
                    links: Link::connect(&servers, servers.len()).await?,
                    next,
                    searches: searches.clone(),
                });
            }
            let before = cluster.total(SENT_BYTES)?;
            runs.push(drive(searchers, QUERIES, &pids, setup.time()).await?);
            let kib = (cluster.total(SENT_BYTES)? - before) as f64 / 1024.0;
            traffic.push(kib / searches.finished.swap(0, Ordering::Relaxed) as f64);
        }
        let measured = median(runs);
        let values = [
            ("Searches per second", measured.per_second),
            (P50, f64::from(measured.p50_us) / 1000.0),
            ("p99 ms", f64::from(measured.p99_us) / 1000.0),
            (CPU, measured.server_us / 1000.0),
            (TRAFFIC, middle(traffic)),
        ];
        report.row(name, &values);
    }
    report.note(
        "A search returns the ten nearest vectors of the whole index by cosine distance. The \
         client checks each result against its own exact search. A node has replicas of about half \
         of the partitions. The bytes between nodes include heartbeats and reports.",
    );
    Ok(())
}

/// Prepares the searches among `count` vectors.
fn searches(count: u64) -> Searches {
    let search = |number: u64| {
        // No item has this key.
        let query = vector_of(u64::MAX - number);
        let body = format!(
            r#"{{"TableName":"{TABLE}","IndexName":"{INDEX}","TopK":{TOP_K},"SearchVector":{}}}"#,
            list_of(&query)
        );
        (body, Nearest::search(&query, count, TOP_K))
    };
    Searches {
        all: (0..QUERIES).map(search).collect(),
        finished: AtomicU64::new(0),
    }
}

fn item(key: u64) -> String {
    let (name, list) = (key_name(key), list_of(&vector_of(key)));
    format!(r#"{{"id":{{"S":"{name}"}},"v":{{"L":{list}}}}}"#)
}

fn list_of(vector: &[f32]) -> String {
    let number = |component: &f32| format!(r#"{{"N":"{component}"}}"#);
    let numbers: Vec<String> = vector.iter().map(number).collect();
    format!("[{}]", numbers.join(","))
}
