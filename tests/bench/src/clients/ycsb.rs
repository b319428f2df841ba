//! A client for the YCSB workloads. It uses the same operations as YCSB's own DynamoDB binding, and
//! its reads are strongly consistent by default.
//!
//! As with YCSB's `dataintegrity` option, a field's value depends only on the key and the field, so
//! that reads can be checked.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::ensure;
use kv_bench::ycsb::{Keys, Operation, Workload};
use memchr::memmem;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::http::{Link, TABLE};
use super::{key_name, value_of};
use crate::load::Connection;

const FIELDS: u64 = 10;
const FIELD_BYTES: usize = 100;
/// The size of a record's values, in bytes.
pub const RECORD_BYTES: u64 = FIELDS * FIELD_BYTES as u64;
const SCAN_LENGTH_MAX: usize = 100;

fn field_value(key: u64, field: u64) -> String {
    value_of(key * FIELDS + field, FIELD_BYTES)
}

fn key_json(key: u64) -> String {
    format!(r#"{{"id":{{"S":"{}"}}}}"#, key_name(key))
}

/// Returns the JSON of a record.
pub fn record(key: u64) -> String {
    let field = |field| format!(r#","field{field}":{{"S":"{}"}}"#, field_value(key, field));
    let fields: String = (0..FIELDS).map(field).collect();
    format!(r#"{{"id":{{"S":"{}"}}{fields}}}"#, key_name(key))
}

/// What all clients know about the table.
#[derive(Debug)]
pub struct Records {
    /// The next key to insert, and the keys whose inserts are in flight.
    inserts: Mutex<(u64, BTreeSet<u64>)>,
    /// All keys below this one exist.
    existing: AtomicU64,
    /// The number of acknowledged updates and inserts.
    pub writes: AtomicU64,
}

impl Records {
    /// Describes a table that has the keys `0..count`.
    pub fn new(count: u64) -> Arc<Records> {
        Arc::new(Records {
            inserts: Mutex::new((count, BTreeSet::new())),
            existing: AtomicU64::new(count),
            writes: AtomicU64::new(0),
        })
    }

    fn inserts(&self) -> MutexGuard<'_, (u64, BTreeSet<u64>)> {
        self.inserts.lock().expect("no client has panicked")
    }

    fn begin_insert(&self) -> u64 {
        let (next, in_flight) = &mut *self.inserts();
        in_flight.insert(*next);
        *next += 1;
        *next - 1
    }

    fn end_insert(&self, key: u64) {
        let (next, in_flight) = &mut *self.inserts();
        in_flight.remove(&key);
        let existing = in_flight.first().copied().unwrap_or(*next);
        self.existing.store(existing, Ordering::Release);
    }
}

/// One connection.
#[derive(Debug)]
pub struct Ycsb {
    link: Link,
    workload: Workload,
    keys: Arc<Keys>,
    records: Arc<Records>,
    random: SmallRng,
    /// Whether reads of single records are strongly consistent.
    pub is_strong: bool,
}

impl Ycsb {
    /// Opens `count` connections, round-robin over `servers`.
    pub async fn connect(
        servers: &[SocketAddr],
        count: usize,
        workload: Workload,
        keys: &Arc<Keys>,
        records: &Arc<Records>,
    ) -> anyhow::Result<Vec<Ycsb>> {
        let mut connections = Vec::with_capacity(count);
        for server in servers.iter().cycle().take(count) {
            connections.push(Ycsb {
                link: Link::to(*server).await?,
                workload,
                keys: keys.clone(),
                records: records.clone(),
                // A run that repeated the keys of the previous one would find them in the caches.
                random: SmallRng::seed_from_u64(rand::random()),
                is_strong: true,
            });
        }
        Ok(connections)
    }

    async fn read(&mut self, key: u64, field: u64) -> anyhow::Result<()> {
        let (id, is_strong) = (key_json(key), self.is_strong);
        let body = format!(r#"{{"TableName":"{TABLE}","Key":{id},"ConsistentRead":{is_strong}}}"#);
        let response = self.link.call_with_retries("GetItem", body).await?;
        let has_value = memmem::find(&response, field_value(key, field).as_bytes()).is_some();
        ensure!(has_value, "{id}: {}", String::from_utf8_lossy(&response));
        Ok(())
    }

    async fn update(&mut self, key: u64, field: u64) -> anyhow::Result<()> {
        let (id, value) = (key_json(key), field_value(key, field));
        let body = format!(
            r#"{{"TableName":"{TABLE}","Key":{id},"UpdateExpression":"SET field{field} = :v","ExpressionAttributeValues":{{":v":{{"S":"{value}"}}}}}}"#
        );
        self.write("UpdateItem", body).await
    }

    async fn insert(&mut self) -> anyhow::Result<()> {
        let key = self.records.begin_insert();
        let body = format!(r#"{{"TableName":"{TABLE}","Item":{}}}"#, record(key));
        self.write("PutItem", body).await?;
        self.records.end_insert(key);
        Ok(())
    }

    async fn write(&mut self, operation: &'static str, body: String) -> anyhow::Result<()> {
        let response = self.link.call_with_retries(operation, body).await?;
        ensure!(response == "{}", "{}", String::from_utf8_lossy(&response));
        self.records.writes.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn scan(&mut self, key: u64) -> anyhow::Result<()> {
        let (id, length) = (key_json(key), self.random.random_range(1..=SCAN_LENGTH_MAX));
        let body = format!(
            r#"{{"TableName":"{TABLE}","ExclusiveStartKey":{id},"Limit":{length},"ConsistentRead":true}}"#
        );
        let response = self.link.call_with_retries("Scan", body).await?;
        let has = |text: &str| memmem::find(&response, text.as_bytes()).is_some();
        // Only the end of the table makes a page shorter.
        let is_whole = has(&format!("\"Count\":{length},")) || !has("\"LastEvaluatedKey\"");
        ensure!(is_whole, "the page after {id} lacks some of {length} items");
        Ok(())
    }
}

impl Connection for Ycsb {
    async fn call(&mut self, _: u64) -> anyhow::Result<()> {
        let existing = self.records.existing.load(Ordering::Acquire);
        let key = self.workload.key(&self.keys, existing, &mut self.random);
        let field = self.random.random_range(0..FIELDS);
        match self.workload.operation(&mut self.random) {
            Operation::Read => self.read(key, field).await,
            Operation::Update => self.update(key, field).await,
            Operation::Insert => self.insert().await,
            Operation::Scan => self.scan(key).await,
            Operation::ReadModifyWrite => {
                self.read(key, field).await?;
                self.update(key, field).await
            }
        }
    }
}
