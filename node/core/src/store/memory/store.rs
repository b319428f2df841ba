//! [`MemoryStore`]: a store that, in a crash, loses what an engine without a write-ahead log would
//! lose.
//!
//! Invariant: `current` equals `durable` with the batches in `tail` applied in order. A flush
//! applies the tail to `durable`, and a crash truncates it.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::Fault;
use super::content::Content;
use crate::store::{
    Batch, ColumnFamily, Error, KeyRange, Reader, Result, Snapshot, Space, Store, Visitor,
};

/// The maximum number of unflushed batches. Beyond it, the oldest become durable, as when an engine
/// flushes a full memtable automatically.
const UNFLUSHED_BATCHES_MAX: usize = 4096;
/// The size of the largest small install, in bytes. It is so low that simulations have both kinds.
const SMALL_INSTALL_BYTES_MAX: usize = 2 << 10;

/// An in-memory store. Clones share the same simulated disk.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    disk: Arc<Mutex<Disk>>,
}

#[derive(Debug, Default)]
struct Disk {
    current: Content,
    durable: Content,
    tail: VecDeque<Batch>,
    /// Staged data is lost in a crash.
    staged: BTreeMap<u64, Vec<(ColumnFamily, Bytes, Bytes)>>,
    checkpoints: BTreeMap<PathBuf, Content>,
    fault: Fault,
    rejects_next_install: bool,
    corrupt: Vec<KeyRange>,
}

impl MemoryStore {
    /// Simulates a power failure. The store reverts to the last completed flush or to a later
    /// write, because an engine may flush automatically. `choice`, modulo the number of such
    /// states, selects one. Staged data is lost, and installed data survives.
    pub fn crash(&self, choice: u64) {
        let mut disk = self.disk.lock();
        let boundaries = disk.tail.len() as u64 + 1;
        disk.fold((choice % boundaries) as usize);
        disk.tail.clear();
        disk.staged.clear();
        disk.current = disk.durable.clone();
    }

    /// Returns another disk with the durable part of this one, like a snapshot of a volume.
    pub fn copy(&self) -> MemoryStore {
        let durable = self.disk.lock().durable.clone();
        let disk = Disk {
            current: durable.clone(),
            durable,
            ..Disk::default()
        };
        MemoryStore {
            disk: Arc::new(Mutex::new(disk)),
        }
    }

    pub fn set_fault(&self, fault: Fault) {
        self.disk.lock().fault = fault;
    }

    /// Makes the next small install fail for lack of space, although other writes still fit.
    pub fn reject_next_install(&self) {
        self.disk.lock().rejects_next_install = true;
    }

    /// Makes reads that touch `range` report corruption, until an install clears the range.
    pub fn corrupt(&self, range: KeyRange) {
        self.disk.lock().corrupt.push(range);
    }

    /// Opens the copy that [`checkpoint`](Store::checkpoint) created at `dir`.
    pub fn open_checkpoint(&self, dir: &Path) -> Option<MemoryStore> {
        let content = self.disk.lock().checkpoints.get(dir)?.clone();
        let disk = Disk {
            current: content.clone(),
            durable: content,
            ..Disk::default()
        };
        Some(MemoryStore {
            disk: Arc::new(Mutex::new(disk)),
        })
    }

    fn view(&self) -> Result<View> {
        let disk = self.disk.lock();
        disk.fault.on_read()?;
        Ok(View {
            content: disk.current.clone(),
            corrupt: disk.corrupt.clone(),
        })
    }
}

impl Disk {
    /// Makes the oldest `count` batches of the tail durable.
    fn fold(&mut self, count: usize) {
        for batch in self.tail.drain(..count) {
            self.durable.apply(&batch);
        }
    }

    fn write_install(&mut self, stage: u64, clear: &[KeyRange], batch: &Batch) {
        let staged = self.staged.remove(&stage).unwrap_or_default();
        let mut all = Batch::default();
        for range in clear {
            self.corrupt.retain(|bad| !covers(range, bad));
            all.delete_range(range.clone());
        }
        for (column_family, key, value) in staged {
            all.put(column_family, key, value);
        }
        all.ops.extend_from_slice(&batch.ops);
        self.write(&all);
    }

    fn write(&mut self, batch: &Batch) {
        self.current.apply(batch);
        self.tail.push_back(batch.clone());
        if self.tail.len() > UNFLUSHED_BATCHES_MAX {
            self.fold(UNFLUSHED_BATCHES_MAX / 2);
        }
    }
}

impl Reader for MemoryStore {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let disk = self.disk.lock();
        disk.fault.on_read()?;
        check_key(&disk.corrupt, column_family, key)?;
        Ok(disk.current.map(column_family).get(key).cloned())
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()> {
        // Scan without holding the lock, because the visitor may also read the store.
        self.view()?.scan(range, reverse, visit)
    }
}

impl Store for MemoryStore {
    fn cached(&self) -> &dyn Reader {
        self
    }

    fn write(&self, batch: &Batch) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.fault.on_write()?;
        disk.write(batch);
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.fault.on_write()?;
        let all = disk.tail.len();
        disk.fold(all);
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>> {
        Ok(Box::new(self.view()?))
    }

    fn checkpoint(&self, dir: &Path) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.fault.on_write()?;
        if disk.checkpoints.contains_key(dir) {
            return Err(Error::Failed(format!(
                "checkpoint: {} already exists",
                dir.display()
            )));
        }
        let content = disk.current.clone();
        disk.checkpoints.insert(dir.to_owned(), content);
        Ok(())
    }

    fn stage(&self, stage: u64, pairs: &[(ColumnFamily, Bytes, Bytes)]) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.fault.on_write()?;
        let staged = disk.staged.entry(stage).or_default();
        let length = staged.len();
        for pair in pairs {
            let before = staged.iter().rev().find(|before| before.0 == pair.0);
            if before.is_some_and(|before| before.1 >= pair.1) {
                staged.truncate(length);
                return Err(Error::Failed(format!(
                    "stage {stage}: the keys of {:?} are not in ascending order",
                    pair.0
                )));
            }
            staged.push(pair.clone());
        }
        Ok(())
    }

    fn install(&self, stage: u64, clear: &[KeyRange], batch: &Batch) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.fault.on_write()?;
        disk.write_install(stage, clear, batch);
        let pending = disk.tail.len();
        disk.fold(pending);
        Ok(())
    }

    fn write_small_install(&self, stage: u64, clear: &[KeyRange], batch: &Batch) -> Result<bool> {
        let mut disk = self.disk.lock();
        let staged = disk.staged.get(&stage).into_iter().flatten();
        let bytes: usize = staged.map(|(_, key, value)| key.len() + value.len()).sum();
        if bytes > SMALL_INSTALL_BYTES_MAX {
            return Ok(false);
        }
        disk.fault.on_write()?;
        if std::mem::take(&mut disk.rejects_next_install) {
            return Err(Error::Full("the install does not fit".into()));
        }
        disk.write_install(stage, clear, batch);
        Ok(true)
    }

    fn unstage(&self, stage: u64) -> Result<()> {
        self.disk.lock().staged.remove(&stage);
        Ok(())
    }

    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64> {
        let view = self.view()?;
        Ok(view
            .content
            .pairs(range)
            .map(|(key, value)| (key.len() + value.len()) as u64)
            .sum())
    }

    fn split_sample(&self, range: &KeyRange, count: usize) -> Result<Vec<Bytes>> {
        let view = self.view()?;
        let total: u64 = view
            .content
            .pairs(range)
            .map(|(key, value)| (key.len() + value.len()) as u64)
            .sum();
        let mut split_keys = Vec::new();
        let mut before = 0;
        for (key, value) in view.content.pairs(range) {
            // The n-th split key is the first key after n parts of total / (count + 1) bytes.
            let parts_before = (before * (count as u64 + 1))
                .checked_div(total)
                .unwrap_or(0);
            if parts_before as usize > split_keys.len() && split_keys.len() < count {
                split_keys.push(key.clone());
            }
            before += (key.len() + value.len()) as u64;
        }
        Ok(split_keys)
    }

    fn space(&self) -> Result<Space> {
        let disk = self.disk.lock();
        disk.fault.on_read()?;
        let total = 1 << 40;
        let free = if disk.fault == Fault::Full { 0 } else { total };
        Ok(Space { free, total })
    }
}

/// The contents at one point in time.
struct View {
    content: Content,
    corrupt: Vec<KeyRange>,
}

impl Reader for View {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        check_key(&self.corrupt, column_family, key)?;
        Ok(self.content.map(column_family).get(key).cloned())
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()> {
        if self.corrupt.iter().any(|bad| overlaps(bad, range)) {
            return Err(bad_block());
        }
        self.content.scan(range, reverse, visit);
        Ok(())
    }
}

impl Snapshot for View {}

fn check_key(corrupt: &[KeyRange], column_family: ColumnFamily, key: &[u8]) -> Result<()> {
    let touches = |bad: &KeyRange| {
        bad.column_family == column_family
            && *key >= bad.start[..]
            && (bad.end.is_empty() || *key < bad.end[..])
    };
    if corrupt.iter().any(touches) {
        Err(bad_block())
    } else {
        Ok(())
    }
}

fn overlaps(a: &KeyRange, b: &KeyRange) -> bool {
    a.column_family == b.column_family
        && (a.end.is_empty() || b.start < a.end)
        && (b.end.is_empty() || a.start < b.end)
}

/// Returns whether `outer` contains all of `inner`.
fn covers(outer: &KeyRange, inner: &KeyRange) -> bool {
    outer.column_family == inner.column_family
        && outer.start <= inner.start
        && (outer.end.is_empty() || (!inner.end.is_empty() && inner.end <= outer.end))
}

fn bad_block() -> Error {
    Error::Corrupt {
        place: "memory".into(),
        detail: "the simulated block fails its checksum".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> Batch {
        let mut batch = Batch::default();
        batch.put(ColumnFamily::Data, key, "v");
        batch
    }

    fn has(store: &MemoryStore, key: &str) -> bool {
        store
            .get(ColumnFamily::Data, key.as_bytes())
            .unwrap()
            .is_some()
    }

    #[test]
    fn crash_keeps_any_prefix_of_unflushed_batches() {
        for choice in 0..8 {
            let store = MemoryStore::default();
            store.write(&put("a")).unwrap();
            store.flush().unwrap();
            store.write(&put("b")).unwrap();
            store.write(&put("c")).unwrap();
            store.crash(choice);
            assert!(has(&store, "a"));
            assert_eq!(
                (has(&store, "b"), has(&store, "c")),
                (choice % 3 >= 1, choice % 3 >= 2)
            );
        }
    }

    #[test]
    fn unflushed_batches_are_bounded() {
        let store = MemoryStore::default();
        for _ in 0..3 * UNFLUSHED_BATCHES_MAX {
            store.write(&put("a")).unwrap();
        }
        assert!(store.disk.lock().tail.len() <= UNFLUSHED_BATCHES_MAX);
    }

    #[test]
    fn full_disk_rejects_writes_and_serves_reads() {
        let store = MemoryStore::default();
        store.write(&put("a")).unwrap();
        store.set_fault(Fault::Full);
        assert!(matches!(store.write(&put("b")), Err(Error::Full(_))));
        assert!(matches!(store.flush(), Err(Error::Full(_))));
        assert!(has(&store, "a") && !has(&store, "b"));
        assert_eq!(store.space().unwrap().free, 0);
        store.set_fault(Fault::Failed);
        assert!(matches!(
            store.get(ColumnFamily::Data, b"a"),
            Err(Error::Failed(_))
        ));
    }

    #[test]
    fn rejects_unsorted_staged_keys() {
        let store = MemoryStore::default();
        let pair =
            |column_family, key: &'static str| (column_family, Bytes::from(key), Bytes::new());
        let (data, state) = (ColumnFamily::Data, ColumnFamily::State);
        let staged = store.stage(1, &[pair(state, "q"), pair(data, "b")]);
        assert!(staged.is_ok());
        for keys in [&["r", "i"][..], &["q"]] {
            let pairs: Vec<_> = keys.iter().map(|key| pair(state, key)).collect();
            assert!(matches!(store.stage(1, &pairs), Err(Error::Failed(_))));
        }
        assert!(store.stage(1, &[pair(data, "c"), pair(state, "r")]).is_ok());
    }

    #[test]
    fn reads_report_corruption_until_install() {
        let store = MemoryStore::default();
        let range = |start: &'static str, end: &'static str| KeyRange {
            column_family: ColumnFamily::Data,
            start: start.into(),
            end: end.into(),
        };
        store.corrupt(range("b", "c"));
        assert!(matches!(
            store.get(ColumnFamily::Data, b"b"),
            Err(Error::Corrupt { .. })
        ));
        assert!(matches!(
            store.scan(&range("a", ""), false, &mut |_, _| true),
            Err(Error::Corrupt { .. })
        ));
        assert!(store.get(ColumnFamily::Data, b"c").is_ok());
        store
            .install(1, &[range("a", "z")], &Batch::default())
            .unwrap();
        assert!(store.scan(&range("a", ""), false, &mut |_, _| true).is_ok());
    }
}
