//! Measures parsing and validating a typical `UpdateItem` in this process, from the request body to
//! expressions that only the table can still reject.
//!
//! A typical program repeats a few expressions with different keys and values. The cost of
//! expressions that are new to the node is reported too. Machines differ by more than the target,
//! so the same bodies are also parsed as plain JSON for reference.

use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::Context;
use kv_dynamo::check_update_item;

use crate::Setup;
use crate::report::Report;

/// A realistic request, with a placeholder for a reserved word, a counter, and optimistic locking.
const BODY: &str = r##"{"TableName":"orders","Key":{"id":{"S":"order-17"}},"UpdateExpression":"SET #status = :status, updated = :now, hits = if_not_exists(hits, :zero) + :one REMOVE lease","ConditionExpression":"attribute_exists(id) AND version = :version","ExpressionAttributeNames":{"#status":"status"},"ExpressionAttributeValues":{":status":{"S":"done"},":now":{"N":"1700000000"},":zero":{"N":"0"},":one":{"N":"1"},":version":{"N":"7"}},"ReturnValues":"ALL_NEW"}"##;
/// The number of bodies per timed batch. It exceeds the capacity of a thread's expression cache.
const BODIES: usize = 512;
/// The number of distinct expressions in a typical program.
const EXPRESSIONS: usize = 8;
const TARGET_US: f64 = 3.0;

/// Returns bodies with unique keys and values, and `expressions` distinct expressions.
fn bodies(expressions: usize) -> Vec<String> {
    let body = |n: usize| {
        BODY.replace("order-17", &format!("order-{n}"))
            .replace("1700000000", &(1_700_000_000 + 7919 * n).to_string())
            .replace("lease", &format!("lease{}", n % expressions))
    };
    (0..BODIES).map(body).collect()
}

/// Parses all `bodies` once, and returns the time per body in µs.
fn batch_us<T, E>(bodies: &[String], parse: impl Fn(&[u8]) -> Result<T, E>) -> Result<f64, E> {
    let began = Instant::now();
    for body in bodies {
        black_box(parse(black_box(body.as_bytes()))?);
    }
    Ok(began.elapsed().as_secs_f64() / bodies.len() as f64 * 1e6)
}

/// Returns the median time per body in µs for the node's parser and for the reference. They
/// alternate, because the speed of a shared machine changes within seconds.
fn medians_us(bodies: &[String], time: Duration) -> anyhow::Result<[f64; 2]> {
    let as_json = |body: &[u8]| serde_json::from_slice::<serde_json::Value>(body);
    let began = Instant::now();
    let (mut node, mut reference) = (Vec::new(), Vec::new());
    while began.elapsed() < time || node.is_empty() {
        node.push(batch_us(bodies, check_update_item).context("the body")?);
        reference.push(batch_us(bodies, as_json)?);
    }
    Ok([node, reference].map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[times.len() / 2]
    }))
}

pub fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let [typical, reference] = medians_us(&bodies(EXPRESSIONS), setup.time())?;
    let [new, _] = medians_us(&bodies(BODIES), setup.time())?;
    println!("\n## Parsing an UpdateItem of {} bytes", BODY.len());
    println!(
        "{:<34} {typical:.2} µs",
        "expressions that were seen before"
    );
    println!("{:<34} {new:.2} µs", "expressions that are new");
    println!(
        "{:<34} {reference:.2} µs; the first is {:.2} times that",
        "serde_json's Value, unchecked",
        typical / reference
    );
    report.target(
        "parse and check a typical UpdateItem (under 3 µs)",
        format!("{typical:.2} µs"),
        typical < TARGET_US,
    );
    Ok(())
}
