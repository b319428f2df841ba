//! Loads large tables. Items are generated as they are sent, because they would not all fit in
//! memory.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::http::{Link, RETRY_PAUSE, RETRY_TIMEOUT, TABLE};
use crate::load::{Connection, count_throttled, fill};

/// The number of items per request, which is DynamoDB's maximum.
pub const BATCH: u64 = 25;

/// A connection whose call `n` writes batch `n`, or item `n` if it does not use batches.
pub struct Loader<F> {
    link: Link,
    item: Arc<F>,
    uses_batches: bool,
}

impl<F: Fn(u64) -> String + Send + Sync + 'static> Connection for Loader<F> {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        if !self.uses_batches {
            let body = format!(r#"{{"TableName":"{TABLE}","Item":{}}}"#, (self.item)(n));
            return self.link.call_with_retries("PutItem", body).await.map(drop);
        }
        let put = |n| format!(r#"{{"PutRequest":{{"Item":{}}}}}"#, (self.item)(n));
        let puts: Vec<String> = (n * BATCH..(n + 1) * BATCH).map(put).collect();
        self.link.write_batch(&puts).await
    }
}

impl Link {
    /// Sends these write requests for [`TABLE`] as a batch, and repeats the unprocessed ones.
    pub async fn write_batch(&mut self, writes: &[String]) -> anyhow::Result<()> {
        let mut body = format!(r#"{{"RequestItems":{{"{TABLE}":[{}]}}}}"#, writes.join(","));
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let response = self.call_with_retries("BatchWriteItem", body).await?;
            let response: Value = serde_json::from_slice(&response)?;
            let left = response["UnprocessedItems"].as_object();
            let left = left.context("the response lacks UnprocessedItems")?;
            if left.is_empty() {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "a batch stays unprocessed");
            count_throttled();
            body = json!({"RequestItems": left}).to_string();
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Writes the items `0..count` to [`TABLE`], rounded up to whole batches. `item` returns the JSON
/// of an item.
pub async fn put_all<F: Fn(u64) -> String + Send + Sync + 'static>(
    servers: &[SocketAddr],
    connections: usize,
    count: u64,
    item: F,
) -> anyhow::Result<()> {
    let loaders = connect(servers, connections, item, true).await?;
    fill(loaders, count.div_ceil(BATCH)).await
}

/// Like [`put_all`], but with one `PutItem` per item.
pub async fn put_each<F: Fn(u64) -> String + Send + Sync + 'static>(
    servers: &[SocketAddr],
    connections: usize,
    count: u64,
    item: F,
) -> anyhow::Result<()> {
    fill(connect(servers, connections, item, false).await?, count).await
}

/// Opens loaders, round-robin over `servers`. `item` returns the JSON of an item.
pub async fn connect<F>(
    servers: &[SocketAddr],
    connections: usize,
    item: F,
    uses_batches: bool,
) -> anyhow::Result<Vec<Loader<F>>> {
    let item = Arc::new(item);
    let mut all = Vec::with_capacity(connections);
    for server in servers.iter().cycle().take(connections) {
        all.push(Loader {
            link: Link::to(*server).await?,
            item: item.clone(),
            uses_batches,
        });
    }
    Ok(all)
}
