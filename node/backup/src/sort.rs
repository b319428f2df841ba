//! An external merge sort that keeps only the newest version of each key (Knuth, "The Art of
//! Computer Programming", volume 3, section 5.4).
//!
//! Versions are collected in memory. Whenever that is full, they become a *run* in scratch space:
//! a sequence of blocks in key order. A merge holds one block of each run.

use std::collections::{BTreeMap, VecDeque, btree_map};
use std::sync::Arc;

use bytes::Bytes;

use crate::format::{self, Version, Versions};
use crate::{Bucket, Error, Result};

/// The number of runs in one merge. Their blocks take half of the sort memory.
const FAN_IN: usize = 16;
/// The memory of a version in the map, apart from its key and item, in bytes.
const ENTRY_BYTES: usize = 128;

/// The resources of one sort.
#[derive(Clone)]
pub struct Scratch {
    pub bucket: Arc<dyn Bucket>,
    /// The prefix of the temporary objects. No other sort may use it.
    pub prefix: String,
    pub memory_bytes: usize,
}

/// A damaged temporary object is no fault of the backup, so the work is repeated.
fn temporary(error: Error) -> Error {
    Error::Bucket(format!("cannot use the node's disk for sorting: {error}"))
}

type Newest = BTreeMap<Bytes, (u64, Option<Bytes>)>;

enum Run {
    Memory(btree_map::IntoIter<Bytes, (u64, Option<Bytes>)>),
    /// The current block, and the names of the following ones.
    Stored(Versions, VecDeque<String>),
}

impl Run {
    async fn next(&mut self, bucket: &dyn Bucket) -> Result<Option<Version>> {
        match self {
            Run::Memory(entries) => Ok(entries.next().map(|(key, (timestamp, item))| Version {
                key,
                timestamp,
                item,
            })),
            Run::Stored(block, names) => loop {
                if let Some(version) = block.next().map_err(temporary)? {
                    return Ok(Some(version));
                }
                let Some(name) = names.pop_front() else {
                    return Ok(None);
                };
                *block = Versions::get(bucket, name).await.map_err(temporary)?;
                bucket.delete(&block.name).await.map_err(temporary)?;
            },
        }
    }
}

/// The newest version of each key, in key order.
pub(crate) struct Sorted {
    bucket: Arc<dyn Bucket>,
    /// The runs that are not exhausted, each with its next version.
    runs: Vec<(Version, Run)>,
}

impl Sorted {
    async fn merge(bucket: Arc<dyn Bucket>, all: Vec<Run>) -> Result<Sorted> {
        let mut runs = Vec::new();
        for mut run in all {
            if let Some(first) = run.next(&*bucket).await? {
                runs.push((first, run));
            }
        }
        Ok(Sorted { bucket, runs })
    }

    /// Returns the version that [`Sorted::next`] returns.
    pub fn peek(&self) -> Option<&Version> {
        let heads = self.runs.iter().map(|(head, _)| head);
        heads.min_by(|a, b| a.key.cmp(&b.key).then(b.timestamp.cmp(&a.timestamp)))
    }

    pub async fn next(&mut self) -> Result<Option<Version>> {
        let Some(newest) = self.peek().cloned() else {
            return Ok(None);
        };
        for at in (0..self.runs.len()).rev() {
            if self.runs[at].0.key == newest.key {
                match self.runs[at].1.next(&*self.bucket).await? {
                    Some(head) => self.runs[at].0 = head,
                    None => drop(self.runs.swap_remove(at)),
                }
            }
        }
        Ok(Some(newest))
    }
}

pub(crate) struct Sorter {
    scratch: Scratch,
    newest: Newest,
    bytes: usize,
    runs: VecDeque<Run>,
    blocks: u64,
}

impl Sorter {
    pub fn new(scratch: Scratch) -> Sorter {
        Sorter {
            scratch,
            newest: Newest::new(),
            bytes: 0,
            runs: VecDeque::new(),
            blocks: 0,
        }
    }

    pub async fn add(&mut self, version: &Version) -> Result<()> {
        let size = |item: &Option<Bytes>| {
            ENTRY_BYTES + version.key.len() + item.as_ref().map_or(0, Bytes::len)
        };
        match self.newest.get(&version.key) {
            Some((timestamp, _)) if *timestamp >= version.timestamp => return Ok(()),
            Some((_, item)) => self.bytes -= size(item),
            None => {}
        }
        self.bytes += size(&version.item);
        // Slices would keep their whole segments in memory.
        let item = version.item.as_deref().map(Bytes::copy_from_slice);
        self.newest.insert(
            Bytes::copy_from_slice(&version.key),
            (version.timestamp, item),
        );
        if self.bytes >= self.scratch.memory_bytes {
            let run = self.take_memory();
            self.store(vec![run]).await?;
        }
        Ok(())
    }

    fn take_memory(&mut self) -> Run {
        self.bytes = 0;
        Run::Memory(std::mem::take(&mut self.newest).into_iter())
    }

    /// Merges runs into a new one in scratch space.
    async fn store(&mut self, runs: Vec<Run>) -> Result<()> {
        let mut sorted = Sorted::merge(self.scratch.bucket.clone(), runs).await?;
        let (mut names, mut block) = (VecDeque::new(), Vec::new());
        while let Some(version) = sorted.next().await? {
            version.append_to(&mut block);
            if block.len() >= self.scratch.memory_bytes / FAN_IN / 2 || sorted.peek().is_none() {
                self.blocks += 1;
                let name = format!("{}{}", self.scratch.prefix, self.blocks);
                format::put(&*self.scratch.bucket, &name, &block)
                    .await
                    .map_err(temporary)?;
                names.push_back(name);
                block.clear();
            }
        }
        self.runs.push_back(Run::Stored(Versions::default(), names));
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Sorted> {
        let last = self.take_memory();
        if self.runs.is_empty() {
            return Sorted::merge(self.scratch.bucket, vec![last]).await;
        }
        self.store(vec![last]).await?;
        while self.runs.len() > FAN_IN {
            let runs = self.runs.drain(..FAN_IN).collect();
            self.store(runs).await?;
        }
        Sorted::merge(self.scratch.bucket, self.runs.into()).await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::MemoryBucket;

    #[test]
    fn keeps_the_newest_versions_with_any_amount_of_memory() {
        for memory_bytes in [1, 2_000, 1 << 20] {
            let bucket = Arc::new(MemoryBucket::default());
            let mut sorter = Sorter::new(Scratch {
                bucket: bucket.clone(),
                prefix: "s/".into(),
                memory_bytes,
            });
            let mut expected: BTreeMap<Bytes, Version> = BTreeMap::new();
            for n in 0..600_u64 {
                let version = Version {
                    key: (n * 7 % 101).to_string().into(),
                    timestamp: n * 389 % 601,
                    item: (n % 5 > 0).then(|| n.to_string().into()),
                };
                sorter.add(&version).now_or_never().unwrap().unwrap();
                assert!(sorter.bytes < memory_bytes);
                if expected
                    .get(&version.key)
                    .is_none_or(|v| v.timestamp < version.timestamp)
                {
                    expected.insert(version.key.clone(), version);
                }
            }
            let mut sorted = sorter.finish().now_or_never().unwrap().unwrap();
            assert!(sorted.runs.len() <= FAN_IN);
            let found = std::iter::from_fn(|| sorted.next().now_or_never().unwrap().unwrap());
            assert!(found.eq(expected.into_values()), "{memory_bytes} bytes");
            assert!(bucket.objects.lock().is_empty());
        }
    }
}
