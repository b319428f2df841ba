//! The state that all tasks of a process share.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use kv_pipeline_spec::spec::Remote;
use kv_pipeline_spec::valid::{Output, Pipeline};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::Semaphore;

use crate::client::{self, Client, Service};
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
    pub client: Arc<Client>,
    /// The source of the spec and, for a copy, its target.
    sides: Vec<Side>,
    /// The Secret of the source or the sink.
    pub secret: Secret,
    /// The value of `--lambda-port`.
    pub lambda_port: Option<u16>,
    pub metrics: Metrics,
    pub problems: Problems,
    /// Has one permit for each page that may be in memory.
    pub pages: Semaphore,
    /// The shards that were unfinished when the checkpoints were last read.
    pub unfinished: Mutex<Arc<BTreeSet<String>>>,
    /// The number of segments that all workers are reading. They share the read limit.
    pub segments: AtomicUsize,
    /// A time at which the worker still had all its leases, in milliseconds since 1970.
    pub confirmed_ms: AtomicU64,
    /// The ID in the control item, when it was last read.
    pub id: Mutex<String>,
    /// Whether the journal's stream has been disabled, so that no worker would read a new post.
    pub is_journal_closed: AtomicBool,
}

/// A table that a pipeline reads or copies to, with the client of its service.
#[derive(Clone)]
pub struct Side {
    pub client: Arc<Client>,
    pub table: String,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "table {}", self.table)?;
        let endpoint = self.client.remote_endpoint();
        endpoint.map_or(Ok(()), |endpoint| write!(f, " at {endpoint}"))
    }
}

impl Context {
    /// Creates a context without contacting any service. `secrets` is the directory of all Secrets.
    ///
    /// # Errors
    /// Fails if the cluster's access key or CA cannot be read.
    pub fn new(
        pipeline: Pipeline,
        options: client::Options,
        secrets: &Path,
    ) -> Result<Context, client::Error> {
        let (metrics, tables) = (Metrics::default(), Tables::of(&pipeline));
        let secret = |name: &Option<String>| Secret(name.as_ref().map(|name| secrets.join(name)));
        let retries = options.retries;
        let client = Arc::new(Client::new(options, metrics.writes.clone()));
        client.check_settings()?;
        let connect = |remote: &Remote| {
            let options = client::Options {
                service: Service::Remote(remote.clone(), secret(&remote.secret_name)),
                region: remote.region.clone(),
                retries,
            };
            Arc::new(Client::new(options, Counter::default()))
        };
        let side = |table: &String, remote: &Option<Remote>| Side {
            client: remote.as_ref().map_or_else(|| client.clone(), connect),
            table: table.clone(),
        };
        let mut sides = vec![side(&tables.inputs[0], &pipeline.remote)];
        if let Output::Copy(copy) = &pipeline.output {
            sides.push(side(&copy.table, &copy.remote));
        }
        Ok(Context {
            secret: secret(&pipeline.secret_name),
            pipeline,
            tables,
            client,
            sides,
            lambda_port: None,
            problems: Problems::new(metrics.retries.clone()),
            metrics,
            pages: Semaphore::new(PAGES_MAX),
            unfinished: Mutex::default(),
            segments: AtomicUsize::new(1),
            confirmed_ms: AtomicU64::new(0),
            id: Mutex::default(),
            is_journal_closed: AtomicBool::new(false),
        })
    }

    /// Returns the table that the first tier reads. `is_reversed` is that of the control item.
    pub fn source(&self, is_reversed: bool) -> &Side {
        &self.sides[usize::from(is_reversed) % self.sides.len()]
    }

    /// Returns the table that a copy writes. For other pipelines, it is the source.
    pub fn target(&self, is_reversed: bool) -> &Side {
        self.source(!is_reversed)
    }

    /// Names the target of a mirror in advice to delete it. After a reversal, the target of the
    /// spec is the table that the application uses.
    pub fn name_of_target(&self, is_reversed: bool) -> String {
        match self.pipeline.output {
            Output::Copy(_) => self.target(is_reversed).to_string(),
            _ => "the target".into(),
        }
    }

    pub fn has_remote(&self) -> bool {
        let is_remote = |side: &Side| side.client.remote_endpoint().is_some();
        self.sides.iter().any(is_remote)
    }

    /// Returns the table that a tier reads.
    pub fn input(&self, is_reversed: bool, tier: usize) -> Side {
        match tier {
            0 => self.source(is_reversed).clone(),
            _ => Side {
                client: self.client.clone(),
                table: self.tables.inputs[tier].clone(),
            },
        }
    }

    /// Returns the part of a worker's budget that each of its shards may use.
    pub fn share_of(&self, bytes: usize) -> usize {
        bytes
            / usize::try_from(self.metrics.shards.get())
                .unwrap_or(1)
                .max(1)
    }
}
