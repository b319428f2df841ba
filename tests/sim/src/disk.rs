//! The disk of a node: its storage engine, Raft log and identity, and the single thread that syncs
//! the log for all reactors.
//!
//! The in-memory stores model a crash as a power failure. The engine reverts to its last flush or a
//! later state. The log keeps everything up to its last sync, plus a prefix of the later writes,
//! which may be torn. Writes that a full disk rejects are retried until there is space.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::meta::View;
use kv_core::store::backlog::EngineBacklog;
use kv_core::store::memory::{Fault, MemoryLog, MemoryStore};
use kv_core::store::{ColumnFamily, KeyRange, LogStore as _, LogWrite, Reader as _, Result};

use super::random::Random;

/// The retry interval on a full disk, in µs.
pub const RETRY_US: u64 = 100_000;
const SECTOR_PAIRS_MAX: u64 = 16;

/// An append that waits for its sync.
#[derive(Debug)]
pub struct Pending {
    pub reactor: u32,
    pub number: u64,
    pub writes: Vec<LogWrite>,
    pub sync: bool,
}

/// The maximum latencies of a disk, in µs.
#[derive(Clone, Copy, Debug)]
pub struct Speed {
    pub sync_us: u64,
    pub read_us: u64,
    pub flush_us: u64,
}

impl Speed {
    pub const NORMAL: Speed = Speed {
        sync_us: 1_500,
        read_us: 300,
        flush_us: 20_000,
    };
    pub const SLOW: Speed = Speed {
        sync_us: 300_000,
        read_us: 400_000,
        flush_us: 2_000_000,
    };
    /// A stalled disk: reads come from memory, and syncs take seconds.
    pub const STALLED: Speed = Speed {
        sync_us: 6_000_000,
        ..Speed::NORMAL
    };
}

/// The backlog of the engine. Compactions keep up with any load, unless they are stopped.
#[derive(Debug, Default)]
pub struct Compactions {
    pub is_stopped: bool,
    level0_bytes: u64,
}

impl Compactions {
    /// The size of a file. It is small, so that a backlog builds up within seconds.
    const FILE_BYTES: u64 = 30_000;
    /// The engine stalls far earlier than RocksDB, but after the node should have stopped writing.
    const STALL_FILES: u64 = 48;
    const FILES_PER_TICK: u64 = 4;

    pub fn on_write(&mut self, bytes: usize) {
        if self.is_stopped {
            self.level0_bytes += bytes as u64;
        }
    }

    /// Compacts for one tick, and returns the remaining backlog.
    pub fn tick(&mut self) -> EngineBacklog {
        if !self.is_stopped {
            let compacted = Self::FILES_PER_TICK * Self::FILE_BYTES;
            self.level0_bytes = self.level0_bytes.saturating_sub(compacted);
        }
        EngineBacklog {
            level0_depth: self.level0_bytes / Self::FILE_BYTES,
            ..EngineBacklog::default()
        }
    }

    /// Whether a write blocks its reactor.
    pub fn stalls(&self) -> bool {
        self.level0_bytes >= Self::STALL_FILES * Self::FILE_BYTES
    }
}

#[derive(Debug)]
pub struct Disk {
    pub store: MemoryStore,
    pub log: MemoryLog,
    /// The number of starts of the node. It is synced, together with the latest start's nonce,
    /// before the node sends any message.
    pub incarnation: u64,
    pub nonce: u64,
    /// The cluster version that the disk is marked with. It is synced before any data of that
    /// version is written.
    pub version: u32,
    /// The last view that a process has published on this disk.
    pub published: Arc<View>,
    pub speed: Speed,
    pub compactions: Compactions,
    /// The start and the end of the slow reads in progress, in simulated µs.
    pub slow_reads: Vec<(u64, u64)>,
    /// Whether a block of the engine is corrupt.
    pub is_corrupt: bool,
    /// The error of the read that has found it, as in the file `DAMAGED`.
    pub damage: Option<String>,
    is_full: bool,
    /// Whether a sync is in progress or a retry is scheduled.
    is_busy: bool,
    waiting: VecDeque<Pending>,
    /// Appends that are written but not yet synced.
    running: Vec<Pending>,
}

impl Default for Disk {
    fn default() -> Self {
        Disk {
            store: MemoryStore::default(),
            log: MemoryLog::default(),
            incarnation: 0,
            nonce: 0,
            version: kv_core::version::FIRST,
            published: Arc::default(),
            speed: Speed::NORMAL,
            compactions: Compactions::default(),
            slow_reads: Vec::new(),
            is_corrupt: false,
            damage: None,
            is_full: false,
            is_busy: false,
            waiting: VecDeque::new(),
            running: Vec::new(),
        }
    }
}

impl Disk {
    /// Queues an append. If this starts a sync, returns its duration in µs.
    pub fn append(&mut self, pending: Pending, random: &mut Random) -> Result<Option<u64>> {
        self.waiting.push_back(pending);
        if self.is_busy {
            Ok(None)
        } else {
            self.begin(random)
        }
    }

    /// Writes all queued appends, so that they share one sync.
    fn begin(&mut self, random: &mut Random) -> Result<Option<u64>> {
        self.is_busy = !self.waiting.is_empty();
        if !self.is_busy {
            return Ok(None);
        }
        if self.is_full {
            return Ok(Some(RETRY_US));
        }
        for pending in self.waiting.drain(..) {
            self.log.append(&pending.writes, false)?;
            self.running.push(pending);
        }
        let sync = self.running.iter().any(|p| p.sync);
        let most = if sync { self.speed.sync_us } else { 50 };
        Ok(Some(20 + random.below(most)))
    }

    /// Completes the current sync. Returns the appends that became durable, and the duration of the
    /// next sync in µs, if one starts.
    pub fn synced(&mut self, random: &mut Random) -> Result<(Vec<Pending>, Option<u64>)> {
        if self.is_full {
            return Ok((Vec::new(), Some(RETRY_US)));
        }
        self.log.append(&[], true)?;
        let done = std::mem::take(&mut self.running);
        if random.chance(20) {
            self.log.purge()?;
        }
        Ok((done, self.begin(random)?))
    }

    /// Discards the data that a power failure would lose.
    pub fn crash(&mut self, random: &mut Random) {
        self.waiting.clear();
        self.running.clear();
        self.slow_reads.clear();
        self.is_busy = false;
        self.set_full(false);
        self.log.crash(random.next_u64());
        self.store.crash(random.next_u64());
    }

    /// Returns a snapshot of the disk, which holds what a power failure would leave at least.
    pub fn copy(&self) -> Disk {
        Disk {
            store: self.store.copy(),
            log: self.log.copy(),
            incarnation: self.incarnation,
            nonce: self.nonce,
            version: self.version,
            ..Disk::default()
        }
    }

    /// Makes a few adjacent key-value pairs of the engine unreadable. The first is the one at index
    /// `choice` modulo the number of pairs.
    pub fn break_sector(&mut self, choice: u64) -> Result<()> {
        let mut keys = Vec::new();
        for column_family in ColumnFamily::ALL {
            let all = KeyRange {
                column_family,
                start: Bytes::new(),
                end: Bytes::new(),
            };
            self.store.scan(&all, false, &mut |key, _| {
                keys.push((column_family, Bytes::copy_from_slice(key)));
                true
            })?;
        }
        let at = choice % keys.len().max(1) as u64;
        let pairs = 1 + (choice >> 32) % SECTOR_PAIRS_MAX;
        for (column_family, key) in keys.into_iter().skip(at as usize).take(pairs as usize) {
            self.break_pair(column_family, key);
        }
        Ok(())
    }

    /// Makes one key-value pair of the engine unreadable.
    pub fn break_pair(&mut self, column_family: ColumnFamily, key: Bytes) {
        self.store.corrupt(KeyRange {
            column_family,
            end: [&key, &[0][..]].concat().into(),
            start: key,
        });
        self.is_corrupt = true;
    }

    pub fn is_full(&self) -> bool {
        self.is_full
    }

    pub fn set_full(&mut self, full: bool) {
        self.is_full = full;
        let fault = if full { Fault::Full } else { Fault::None };
        self.log.set_fault(fault);
        self.store.set_fault(fault);
    }

    /// Records a new start of the node. This must precede everything else that the node does.
    pub fn begin_start(&mut self, random: &mut Random) {
        self.incarnation += 1;
        self.nonce = random.next_u64();
    }
}
