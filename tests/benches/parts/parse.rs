//! Parsing and checking a typical `UpdateItem`, in this process: from the bytes of the body to expressions that only the table could
//! still refuse. Typical is that a program sends a few expressions again and again, with other keys and values; beside that stands what it takes
//! if each is new to the node. Machines differ by more than the floor, so the same bodies are also read as mere JSON, for reference.

use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::Context;
use kv_node::dynamo::check_update_item;

use crate::Setup;
use crate::report::Report;

/// As clients send it: with a placeholder for a reserved word, a counter, and optimistic locking.
const BODY: &str = r##"{"TableName":"orders","Key":{"id":{"S":"order-17"}},"UpdateExpression":"SET #status = :status, updated = :now, hits = if_not_exists(hits, :zero) + :one REMOVE lease","ConditionExpression":"attribute_exists(id) AND version = :version","ExpressionAttributeNames":{"#status":"status"},"ExpressionAttributeValues":{":status":{"S":"done"},":now":{"N":"1700000000"},":zero":{"N":"0"},":one":{"N":"1"},":version":{"N":"7"}},"ReturnValues":"ALL_NEW"}"##;
/// Parsed between two looks at the clock; more than a thread remembers forms.
const BODIES: usize = 512;
/// Of a typical program.
const FORMS: usize = 8;
const FLOOR_US: f64 = 3.0;

/// Each with a key and values of its own, in so many forms.
fn bodies(forms: usize) -> Vec<String> {
    let body = |n: usize| {
        BODY.replace("order-17", &format!("order-{n}"))
            .replace("1700000000", &(1_700_000_000 + 7919 * n).to_string())
            .replace("lease", &format!("lease{}", n % forms))
    };
    (0..BODIES).map(body).collect()
}

/// A round through `bodies`, µs for one.
fn round_us<T, E>(bodies: &[String], parse: impl Fn(&[u8]) -> Result<T, E>) -> Result<f64, E> {
    let began = Instant::now();
    for body in bodies {
        black_box(parse(black_box(body.as_bytes()))?);
    }
    Ok(began.elapsed().as_secs_f64() / bodies.len() as f64 * 1e6)
}

/// The medians of the node and of the reference, µs for one body. They take turns: a shared machine changes its speed within seconds.
fn medians_us(bodies: &[String], time: Duration) -> anyhow::Result<[f64; 2]> {
    let as_json = |body: &[u8]| serde_json::from_slice::<serde_json::Value>(body);
    let began = Instant::now();
    let (mut node, mut reference) = (Vec::new(), Vec::new());
    while began.elapsed() < time || node.is_empty() {
        node.push(round_us(bodies, check_update_item).context("the body")?);
        reference.push(round_us(bodies, as_json)?);
    }
    Ok([node, reference].map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[times.len() / 2]
    }))
}

pub fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let [typical, reference] = medians_us(&bodies(FORMS), setup.time())?;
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
    report.floor(
        "parse and check a typical UpdateItem (under 3 µs)",
        format!("{typical:.2} µs"),
        typical < FLOOR_US,
    );
    Ok(())
}
