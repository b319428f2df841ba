//! The storage interfaces of the state machines: [`Store`], the engine that holds applied state,
//! and [`LogStore`], the Raft logs.
//!
//! ```text
//!   proposals ─► LogStore::append (sync) ─► committed ─► Store::write ─►
//!   (much later) Store::flush ─► the log is truncated
//! ```
//!
//! The Raft log is the engine's write-ahead log. A crash reverts the engine as far as its last
//! flush, and the lost writes are replayed from the log. The two traits therefore share one
//! invariant: **a log is truncated only below an applied index that a completed flush has made
//! durable.**
//!
//! - [`backlog`]: how far flushes and compactions are behind.
//! - [`memory`]: in-memory implementations for simulation.
//! - [`span`]: the rules for applying a [`LogWrite`].
//! - `suite` (with the feature `suite`): conformance tests that check any implementation against a
//!   model, including crashes.

pub mod backlog;
pub mod memory;
pub mod span;
#[cfg(any(test, feature = "suite"))]
pub mod suite;

use std::fmt;
use std::path::Path;

use bytes::Bytes;
use raft::eraftpb::{Entry, HardState};

use crate::ids::ReplicaId;

/// A column family: an independently ordered set of keys. All column families are flushed together,
/// atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ColumnFamily {
    /// Items and local secondary index entries, keyed by `table | token | partition key | index |
    /// sort keys`.
    Data = 0,
    /// Change records, keyed by `partition | seq`.
    ChangeLog = 1,
    /// Replica state: applied index, epoch, members and request IDs.
    State = 2,
    /// Records of the metadata group.
    Meta = 3,
}

impl ColumnFamily {
    pub const ALL: [ColumnFamily; 4] = [
        ColumnFamily::Data,
        ColumnFamily::ChangeLog,
        ColumnFamily::State,
        ColumnFamily::Meta,
    ];
}

/// A storage error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file system is full. The call had no effect.
    #[error("no space left: {0}")]
    Full(String),
    /// The data on disk differs from what was written. `place` names the damaged file or component.
    /// After a read, other data can still be used. After a write, the node must be retired.
    #[error("corrupt data in {place}: {detail}")]
    Corrupt { place: String, detail: String },
    /// An I/O operation failed. The state of the write is unknown, so the process must stop using
    /// the disk.
    #[error("storage failed: {0}")]
    Failed(String),
    /// The data is not in memory. Only reads through [`Store::cached`] return this.
    #[error("the requested data is not in memory")]
    NotCached,
}

pub type Result<T> = std::result::Result<T, Error>;

/// The keys `[start, end)` of one column family. An empty `end` means no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    pub column_family: ColumnFamily,
    pub start: Bytes,
    pub end: Bytes,
}

/// Returns the smallest key that is greater than `key`.
pub fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// One operation in a [`Batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put {
        column_family: ColumnFamily,
        key: Bytes,
        value: Bytes,
    },
    Delete {
        column_family: ColumnFamily,
        key: Bytes,
    },
    DeleteRange(KeyRange),
}

/// The engine's approximate memory overhead per operation, in bytes.
const OP_BYTES: usize = 64;

/// Operations that are applied atomically and in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    pub ops: Vec<Op>,
}

impl Batch {
    pub fn put(
        &mut self,
        column_family: ColumnFamily,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) {
        self.ops.push(Op::Put {
            column_family,
            key: key.into(),
            value: value.into(),
        });
    }

    pub fn delete(&mut self, column_family: ColumnFamily, key: impl Into<Bytes>) {
        self.ops.push(Op::Delete {
            column_family,
            key: key.into(),
        });
    }

    pub fn delete_range(&mut self, range: KeyRange) {
        self.ops.push(Op::DeleteRange(range));
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Returns the approximate number of bytes that the batch occupies in an engine's memory.
    pub fn bytes(&self) -> usize {
        let content = |op: &Op| match op {
            Op::Put { key, value, .. } => key.len() + value.len(),
            Op::Delete { key, .. } => key.len(),
            Op::DeleteRange(range) => range.start.len() + range.end.len(),
        };
        self.ops.iter().map(|op| content(op) + OP_BYTES).sum()
    }
}

/// Called with each key and value of a scan. Returns whether to continue.
pub type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// Reads from a point in time ([`Snapshot`]) or from the latest state ([`Store`]).
pub trait Reader {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>>;

    /// Visits the pairs in `range` in ascending key order, or descending if `reverse` is set, until
    /// the visitor returns false.
    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> Result<()>;

    /// Like [`scan`](Reader::scan), for the page of a client. It may omit tombstones, and may end
    /// early after it has skipped much. It then returns the last key that it has covered, which
    /// need not be that of a row.
    fn scan_page(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut Visitor<'_>,
    ) -> Result<Option<Bytes>> {
        self.scan(range, reverse, visit).map(|()| None)
    }
}

/// A point-in-time view of the store. Later writes are not visible.
pub trait Snapshot: Reader + Send {}

/// The free and total bytes of a store's file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub free: u64,
    pub total: u64,
}

/// The storage engine: ordered key-value pairs in four column families. Keys must be shorter than
/// 32 KiB.
pub trait Store: Reader + Send + Sync + fmt::Debug {
    /// Returns a reader that never waits for the disk. It returns [`Error::NotCached`] for data
    /// that is not in memory, even in the middle of a scan. It may do so too if a scan has to skip
    /// many deleted rows.
    fn cached(&self) -> &dyn Reader;

    /// Applies a batch atomically. Later reads see it, but it is guaranteed durable only once a
    /// subsequent [`flush`](Store::flush) has completed.
    ///
    /// After a crash, all column families reflect the same point in time, between the last
    /// completed flush and the crash.
    fn write(&self, batch: &Batch) -> Result<()>;

    /// Like [`write`](Store::write), but if the engine is stalling writes, writes nothing and
    /// returns false.
    fn write_at_once(&self, batch: &Batch) -> Result<bool> {
        self.write(batch).map(|()| true)
    }

    /// Returns for how many calls of this method the oldest read in progress has waited for the
    /// disk. One caller samples it periodically.
    fn sample_reads(&self) -> u64 {
        0
    }

    /// Measures how far flushes and compactions are behind. This may wait for the disk.
    fn sample_backlog(&self) -> backlog::EngineBacklog {
        backlog::EngineBacklog::default()
    }

    /// Durably records that the store holds corrupt data, and stops background work that would fail
    /// on it.
    fn record_damage(&self, _detail: &str) {}

    /// Returns the damage that was recorded, also before a restart.
    fn damage(&self) -> Option<String> {
        None
    }

    /// Makes all earlier writes durable.
    fn flush(&self) -> Result<()>;

    fn snapshot(&self) -> Result<Box<dyn Snapshot>>;

    /// Creates a consistent, durable copy of the whole store in a new directory, using hard links
    /// where possible.
    fn checkpoint(&self, dir: &Path) -> Result<()>;

    /// Appends pairs to the staging area with the ID `stage`, which is created on first use. Staged
    /// data is invisible, and a restart discards it unless it has been installed.
    ///
    /// The keys of each column family should arrive in ascending order. Otherwise, an
    /// implementation either sorts them or rejects the whole call.
    fn stage(&self, stage: u64, pairs: &[(ColumnFamily, Bytes, Bytes)]) -> Result<()>;

    /// Replaces the contents of the ranges in `clear` with the staged data (none, if `stage` is
    /// unknown), and applies `batch`.
    ///
    /// The change is durable when this returns. After a crash during the call, the reopened store
    /// has either all of the change or none of it. The caller must ensure that no other replica
    /// overlaps `clear`.
    fn install(&self, stage: u64, clear: &[KeyRange], batch: &Batch) -> Result<()>;

    /// Like [`install`](Store::install), but as a single write that is durable only once a
    /// subsequent [`flush`](Store::flush) has completed. Returns false, and does nothing, if the
    /// staged data is too large for that.
    fn write_small_install(&self, stage: u64, clear: &[KeyRange], batch: &Batch) -> Result<bool>;

    /// Discards staged data.
    fn unstage(&self, stage: u64) -> Result<()>;

    /// Returns the approximate size of the range in bytes. Unflushed data may be omitted.
    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64>;

    /// Returns at most `count` keys that split the range into parts of about equal size.
    fn split_sample(&self, range: &KeyRange, count: usize) -> Result<Vec<Bytes>>;

    fn space(&self) -> Result<Space>;
}

/// The log base that marks a replica of the metadata as removed from its group. Its ID has voted
/// and must never be reused.
pub const METADATA_TOMBSTONE: (u64, u64) = (1 << 62, 0);
/// Like [`METADATA_TOMBSTONE`], for a replica of a partition. It is removed after some minutes.
pub const PARTITION_TOMBSTONE: (u64, u64) = (1 << 62, 1);

/// The bit that marks a log as the journal of leaderless replicas. The other bits of its ID are
/// those of the replicas' root partition.
pub const JOURNAL_BIT: u64 = 1 << 60;

/// The log that holds the marks of the [rollback check](crate::rollback).
pub const MARKS_LOG: ReplicaId = ReplicaId(1 << 61);
/// The log that holds the node's view. Without it, a node must register before it serves.
pub const VIEW_LOG: ReplicaId = ReplicaId(MARKS_LOG.0 + 1);

/// Returns the root partition of a journal, or `None` for a Raft log.
pub fn root_of_log(log: ReplicaId) -> Option<u64> {
    (log.0 & JOURNAL_BIT != 0).then_some(log.0 & !JOURNAL_BIT)
}

/// The changes that one append makes to one replica's log. They apply in this order: reset,
/// entries, hard state, truncation. `remove` is not combined with the others.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogWrite {
    pub replica: ReplicaId,
    /// Drops all entries, and restarts the log after a snapshot at this (index, term).
    pub reset: Option<(u64, u64)>,
    /// Consecutive entries. They replace all existing entries at or above the first one's index.
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
    /// Allows the entries up to and including this (index, term) to be dropped. They must be below
    /// the durable index.
    pub truncate: Option<(u64, u64)>,
    /// Deletes the replica's log and hard state.
    pub remove: bool,
}

/// One replica's log, as recovered at startup.
#[derive(Clone, Debug, PartialEq)]
pub struct RecoveredLog {
    pub replica: ReplicaId,
    pub hard_state: HardState,
    /// The (index, term) just before the first entry: that of the last truncation or reset, and
    /// initially (0, 0).
    pub base: (u64, u64),
    /// Consecutive entries, starting at index `base.0 + 1`.
    pub entries: Vec<Entry>,
}

/// The Raft logs of all replicas on a node.
pub trait LogStore: Send + Sync + fmt::Debug {
    /// Appends the writes. With `sync`, these and all earlier writes are durable when the call
    /// returns. May be called concurrently.
    fn append(&self, writes: &[LogWrite], sync: bool) -> Result<()>;

    /// Returns all logs, sorted by replica ID.
    fn recover(&self) -> Result<Vec<RecoveredLog>>;

    /// Reclaims the disk space of truncated entries. Returns the replicas that should be flushed,
    /// because their old entries prevent much space from being reclaimed.
    fn purge(&self) -> Result<Vec<ReplicaId>>;

    /// Verifies the files. If they are damaged, replaces them with the records that `store` still
    /// needs, and returns true. Fails if such a record is damaged.
    fn repair(&self, _store: &dyn Store) -> Result<bool> {
        Ok(false)
    }

    /// Returns the damage that was found since the start, even if it has been repaired.
    fn damage(&self) -> Option<String> {
        None
    }

    /// Flushes `store`, and prepares for a fast and safe start. No append may follow.
    fn close(&self, store: &dyn Store) -> Result<()> {
        store.flush()
    }

    /// Returns the size on disk, in bytes.
    fn bytes(&self) -> u64;
}
