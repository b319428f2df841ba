//! The state that all tasks of a process share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{SystemTime, UNIX_EPOCH};

use kv_pipeline_spec::valid::Pipeline;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::client::{self, Client};
use crate::metrics::Metrics;
use crate::problems::Problems;
use crate::secret::Secret;
use crate::tables::Tables;

/// The number of pages, each with up to 1 MiB of changes, that a worker holds at a time.
const PAGES_MAX: usize = 16;

/// A pipeline and its connection to the cluster.
pub struct Context {
    pub pipeline: Pipeline,
    pub tables: Tables,
    pub client: Client,
    /// The Secret of the source or the sink.
    pub secret: Secret,
    pub metrics: Metrics,
    pub problems: Problems,
    /// Has one permit for each page that may be in memory.
    pub pages: Semaphore,
    /// The shards that were unfinished when the checkpoints were last read.
    pub unfinished: Mutex<Arc<BTreeSet<String>>>,
    /// The ID in the control item, when it was last read.
    pub id: Mutex<String>,
    /// Whether the journal's stream has been disabled, so that no worker would read a new post.
    pub is_journal_closed: AtomicBool,
}

impl Context {
    pub fn new(
        pipeline: Pipeline,
        options: client::Options,
        secret: Secret,
    ) -> Result<Context, client::Error> {
        let metrics = Metrics::default();
        Ok(Context {
            tables: Tables::of(&pipeline),
            pipeline,
            client: Client::new(options, metrics.writes.clone())?,
            secret,
            problems: Problems::new(metrics.retries.clone()),
            metrics,
            pages: Semaphore::new(PAGES_MAX),
            unfinished: Mutex::default(),
            id: Mutex::default(),
            is_journal_closed: AtomicBool::new(false),
        })
    }

    /// Returns the part of a worker's budget that each of its shards may use.
    pub fn share_of(&self, bytes: usize) -> usize {
        bytes
            / usize::try_from(self.metrics.shards.get())
                .unwrap_or(1)
                .max(1)
    }
}

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    elapsed.map_or(0, |elapsed| elapsed.as_millis() as u64)
}
