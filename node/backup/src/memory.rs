//! A bucket in memory, for tests and the simulator.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::{Bucket, Error, Result};

/// A bucket whose calls complete at once and never fail.
#[derive(Debug, Default)]
pub struct MemoryBucket {
    pub objects: Mutex<BTreeMap<String, Bytes>>,
}

#[async_trait]
impl Bucket for MemoryBucket {
    async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.objects.lock().insert(name.to_owned(), content);
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        let content = self.objects.lock().get(name).cloned();
        content.ok_or_else(|| Error::Missing(name.to_owned()))
    }

    async fn list(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
        let objects = self.objects.lock();
        let names = objects
            .range(prefix.max(after).to_owned()..)
            .map(|(name, _)| name);
        let names = names.take_while(|name| name.starts_with(prefix));
        Ok(names
            .filter(|name| *name != after)
            .take(limit)
            .cloned()
            .collect())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.objects.lock().remove(name);
        Ok(())
    }
}
