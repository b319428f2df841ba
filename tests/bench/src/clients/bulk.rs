//! Loads large tables. Items are generated as they are sent, because they would not all fit in
//! memory.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use memchr::memmem;
use tokio::time::sleep;

use super::http::{Link, TABLE};
use crate::load::{Connection, fill};

/// The number of items per request, which is DynamoDB's maximum.
const BATCH: u64 = 25;
/// The time for which a batch is retried.
const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

/// A connection whose call `n` writes batch `n`.
struct Batches<F> {
    link: Link,
    item: Arc<F>,
}

impl<F: Fn(u64) -> String + Send + Sync + 'static> Connection for Batches<F> {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let put = |n| format!(r#"{{"PutRequest":{{"Item":{}}}}}"#, (self.item)(n));
        let puts: Vec<String> = (n * BATCH..(n + 1) * BATCH).map(put).collect();
        let body = format!(r#"{{"RequestItems":{{"{TABLE}":[{}]}}}}"#, puts.join(","));
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (status, response) = self.link.call("BatchWriteItem", body.clone()).await?;
            let is_complete = memmem::find(&response, b"\"UnprocessedItems\":{}").is_some();
            if status == 200 && is_complete {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "{status}: {}",
                String::from_utf8_lossy(&response)
            );
            sleep(PAUSE).await;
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
    let item = Arc::new(item);
    let mut all = Vec::with_capacity(connections);
    for server in servers.iter().cycle().take(connections) {
        all.push(Batches {
            link: Link::to(*server).await?,
            item: item.clone(),
        });
    }
    fill(all, count.div_ceil(BATCH)).await
}
