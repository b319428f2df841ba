//! Adapts buckets and the scratch directory to the workers' [`Bucket`](kv_backup::Bucket) trait.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use kv_backup::{Error, OBJECT_BYTES_MAX, Result};
use kv_bucket::Bucket;
use kv_core::store::Space;
use parking_lot::Mutex;

use crate::storage::{SpaceConfig, SpaceMonitor};

/// The time after which an operation fails, even if a network file system hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The error of the last upload to the cluster's location, and when it occurred.
#[derive(Debug, Default)]
pub(super) struct LastWrite(Mutex<Option<(Instant, String)>>);

impl LastWrite {
    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    pub fn error_within(&self, age: Duration) -> Option<String> {
        let (at, error) = self.0.lock().clone()?;
        (at.elapsed() < age).then_some(error)
    }
}

/// The objects of a location.
pub(super) struct Objects {
    bucket: Bucket,
    last_write: Option<Arc<LastWrite>>,
}

impl Objects {
    pub fn new(bucket: Bucket, last_write: Option<Arc<LastWrite>>) -> Objects {
        Objects { bucket, last_write }
    }

    async fn run<T>(
        &self,
        name: &str,
        operation: impl Future<Output = std::result::Result<T, kv_bucket::Error>>,
    ) -> Result<T> {
        let Ok(result) = tokio::time::timeout(TIMEOUT, operation).await else {
            let object = self.bucket.url_of(name);
            return Err(Error::Bucket(format!("the request for {object} timed out")));
        };
        result.map_err(|error| match error {
            kv_bucket::Error::Missing { .. } => Error::Missing(name.to_owned()),
            kv_bucket::Error::TooLarge { .. } | kv_bucket::Error::Name(_) => Error::Corrupt {
                name: name.to_owned(),
                detail: "its size or its name is invalid".to_owned(),
            },
            other => Error::Bucket(other.to_string()),
        })
    }
}

#[async_trait]
impl kv_backup::Bucket for Objects {
    async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        // A full bucket may accept a claim, which is empty. That must not clear the error.
        let is_telling = !content.is_empty();
        let result = self.run(name, self.bucket.put(name, content)).await;
        if let Some(last_write) = self.last_write.as_ref().filter(|_| is_telling) {
            let error = result.as_ref().err();
            *last_write.0.lock() = error.map(|error| (Instant::now(), error.to_string()));
        }
        result
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        self.run(name, self.bucket.get(name, OBJECT_BYTES_MAX))
            .await
    }

    async fn list(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
        self.run(prefix, self.bucket.names(prefix, after, limit))
            .await
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.run(name, self.bucket.delete(name)).await
    }
}

/// Returns the free space that backups may use. It leaves a margin above the reserve, below which
/// the node rejects the writes of clients.
pub(super) fn spare_bytes(space: Space) -> u64 {
    let reserve = SpaceConfig::default().reserve(space.total);
    space.free.saturating_sub(reserve + reserve / 4)
}

/// Temporary objects on the node's own disk.
pub(super) struct Scratch {
    objects: Objects,
    space: Arc<SpaceMonitor>,
}

impl Scratch {
    /// Opens `dir`, and deletes what an earlier process has left in it.
    pub fn empty(dir: PathBuf, space: Arc<SpaceMonitor>) -> Scratch {
        match std::fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(%error, dir = %dir.display(), "cannot delete temporary files");
            }
            _ => {}
        }
        Scratch {
            objects: Objects::new(Bucket::local(dir, false), None),
            space,
        }
    }
}

#[async_trait]
impl kv_backup::Bucket for Scratch {
    async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        let space = self
            .space
            .space()
            .map_err(|e| Error::Bucket(e.to_string()))?;
        if spare_bytes(space) < content.len() as u64 {
            let message = "the node's disk is too full for temporary files: enlarge the volume";
            return Err(Error::Bucket(message.to_owned()));
        }
        self.objects.put(name, content).await
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        self.objects.get(name).await
    }

    async fn list(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
        self.objects.list(prefix, after, limit).await
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.objects.delete(name).await
    }
}
