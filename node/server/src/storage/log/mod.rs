//! [`EngineLog`]: the Raft logs of all replicas, stored in one raft-engine instance.
//!
//! ```text
//!   append ─► one batch ─► files.rs ─► fdatasync ─► advance the sync watermark
//!             (watermark; per replica: Compact or Clean, base, hard state, entries)
//!   open   ─► scan.rs (torn or corrupt?) ─► cut the torn tail ─► sync the rest ─► Engine::open
//! ```
//!
//! - `checkpoint`: a copy of the needed records, which replaces a damaged log.
//! - `files`: the file system layer below raft-engine.
//! - `recycle`: spare files that new log files overwrite.
//! - `reopen`: bounds the memory that raft-engine keeps for removed logs.
//! - `scan`: recovery before raft-engine opens the files, after which every batch must be valid.
//!
//! [`kv_disk_format::log`] parses and verifies log files. It also holds the sync watermark, which
//! records how much of the log is durable.
//!
//! Invariants:
//! - The data of a synced append is present after the next recovery, unless the engine has flushed
//!   it. Otherwise the recovery fails with [`Error::Corrupt`].
//! - One sync covers the appends of all waiting threads.
//! - A failed sync ends the process.
//!
//! Each replica is a raft-engine group that holds its entries and the keys `BASE` and `HARD_STATE`.
//! Group 0 belongs to no replica. A purge rewrites a group's live data but not the record that
//! older entries were truncated, so those entries may reappear at startup. Recovery skips the ones
//! at or below the base. None can reappear above the base: each append of entries truncates all
//! later ones, and a log without entries gets an empty entry at its base.

mod checkpoint;
mod files;
mod recycle;
mod reopen;
mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_core::ids::ReplicaId;
use kv_core::store::span::{Span, Spans};
use kv_core::store::{Error, LogWrite, RecoveredLog, Result};
use kv_disk_format::log::{record, synced, verify};
use parking_lot::{Mutex, RwLock};
use raft::eraftpb::{Entry, HardState};
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize, RecoveryMode};

use self::files::LogFiles;
use self::record::{WATERMARK_GROUP, WATERMARK_KEY};
pub use self::reopen::EngineLog;
use self::synced::{Queue, WatermarkFile};
use super::{io_error, read, sync_dir};

/// The key of the (index, term) before the first entry. The value is 16 bytes, little endian.
const BASE: &[u8] = b"b";
const HARD_STATE: &[u8] = b"h";

/// Size limits of the log on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The log rotates to a new file when the active file reaches this size.
    pub file_bytes: u64,
    /// Above this total size, a purge rewrites groups that have little data in old files, and
    /// requests a flush for those that have more.
    pub purge_bytes: u64,
    /// The maximum number of purged files that are kept for reuse.
    pub spare_files: usize,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig {
            file_bytes: 16 << 20,
            purge_bytes: 96 << 20,
            spare_files: 4,
        }
    }
}

struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// One instance of raft-engine. Its methods follow the rules of [`kv_core::store::LogStore`].
struct OpenLog {
    engine: Engine<LogFiles>,
    synced: Arc<WatermarkFile>,
    spans: Mutex<Spans>,
    /// Unsynced appends hold this lock shared. A purge holds it exclusively, which makes all
    /// concurrent appends sync: records that supersede those in an old file must be durable before
    /// that file is deleted. Appends that replace entries also hold it shared, and wait for it.
    purging: RwLock<()>,
    purge_failed: AtomicBool,
    /// The damage that did not prevent the log from opening.
    damage: Option<String>,
    dir: PathBuf,
}

impl OpenLog {
    fn open(dir: PathBuf, config: &LogConfig) -> Result<OpenLog> {
        let parent = dir.parent().unwrap_or(Path::new("."));
        checkpoint::finish_restore(&dir)?;
        fs::create_dir_all(&dir)
            .and_then(|()| sync_dir(parent))
            .map_err(|error| io_error("creating", &dir, &error))?;
        let (repairs, damage) = match inspect(&dir) {
            Err(error @ Error::Corrupt { .. }) => {
                let repairs = match checkpoint::restore(&dir)? {
                    Some(repairs) => repairs,
                    None => scan::inspect_without_entries(&dir, &scan::watermarks(&dir)?)?,
                };
                (repairs, Some(error.to_string()))
            }
            // The cluster may not have learned of the damage before the node stopped again.
            repairs => (repairs?, checkpoint::earlier_damage(&dir)),
        };
        checkpoint::discard(&dir)?;
        scan::apply(&repairs)?;
        let watermark_file = WatermarkFile::open(&dir)
            .map_err(|error| io_error("opening the sync watermark in", &dir, &error))?;
        scan::make_durable(&dir, &watermark_file)
            .map_err(|error| io_error("syncing", &dir, &error))?;
        let synced = Arc::new(watermark_file);
        let files = LogFiles::open(&dir, synced.clone(), config)
            .map_err(|error| io_error("opening", &dir, &error))?;
        let engine = Engine::open_with_file_system(engine_config(&dir, config)?, Arc::new(files))
            .map_err(engine_error)?;
        // raft-engine creates its first file without syncing the directory.
        sync_dir(&dir).map_err(|error| io_error("syncing", &dir, &error))?;
        let log = OpenLog {
            engine,
            synced,
            spans: Mutex::default(),
            purging: RwLock::default(),
            purge_failed: AtomicBool::new(false),
            damage,
            dir,
        };
        let span_of = |replica| Ok((ReplicaId(replica), log.span_of(replica)?));
        let spans: Result<Spans> = log.replicas().map(span_of).collect();
        *log.spans.lock() = spans?;
        Ok(log)
    }

    /// Verifies the files. No purge may run, and a concurrent append can look like damage.
    fn verify(&self) -> Result<()> {
        scan::inspect(&self.dir, &self.synced.get()).map(drop)
    }

    /// Builds the batch for an append. `before[i]` is the span of the log that `writes[i]` applies
    /// to.
    fn batch(&self, writes: &[LogWrite], before: &[Option<Span>]) -> Result<LogBatch> {
        let mut batch = LogBatch::with_capacity(1 + 2 * writes.len());
        let watermark = self.synced.get().append.to_bytes();
        batch
            .put(WATERMARK_GROUP, WATERMARK_KEY.to_vec(), watermark.to_vec())
            .map_err(engine_error)?;
        for (write, before) in writes.iter().zip(before) {
            let LogWrite {
                replica,
                reset,
                entries,
                hard_state,
                truncate,
                remove,
            } = write;
            let group = replica.0;
            if group == WATERMARK_GROUP {
                return Err(Error::Failed("replica 0 has no log".into()));
            }
            if *remove {
                batch.add_command(group, Command::Clean);
                continue;
            }
            let Span { mut base, mut last } = before.unwrap_or_default();
            if let Some(to) = *reset {
                put_empty(&mut batch, group, last, to)?;
                (base, last) = (to, to.0);
            }
            batch
                .add_entries::<Entries>(group, entries)
                .map_err(engine_error)?;
            last = entries.last().map_or(last, |entry| entry.index);
            if let Some(hard_state) = hard_state {
                batch
                    .put_message(group, HARD_STATE.to_vec(), hard_state)
                    .map_err(engine_error)?;
            }
            match truncate.filter(|to| to.0 > base.0) {
                Some(to) if to.0 < last => {
                    batch.add_command(group, Command::Compact { index: to.0 + 1 });
                    put_base(&mut batch, group, to)?;
                }
                Some(to) => put_empty(&mut batch, group, last, to)?,
                None => {}
            }
        }
        Ok(batch)
    }

    fn replicas(&self) -> impl Iterator<Item = u64> + use<> {
        let groups = self.engine.raft_groups().into_iter();
        groups.filter(|group| *group != WATERMARK_GROUP)
    }

    /// Returns the range of a replica's log, without reading its entries.
    fn span_of(&self, replica: u64) -> Result<Span> {
        let corrupt = |detail: &str| Error::Corrupt {
            place: format!("log of replica {replica}"),
            detail: detail.into(),
        };
        let base = match self.engine.get(replica, BASE) {
            Some(bytes) => decode_base(&bytes).ok_or_else(|| corrupt("its base is damaged"))?,
            None => (0, 0),
        };
        let stored = (self.engine.first_index(replica)).zip(self.engine.last_index(replica));
        let Some((first, last)) = stored else {
            return Ok(Span { base, last: base.0 });
        };
        if first > base.0 + 1 || last < base.0 {
            return Err(corrupt(&format!(
                "its base is {}, its entries are {first} to {last}",
                base.0
            )));
        }
        Ok(Span { base, last })
    }

    /// Reads the entries that `log` lacks before the index `end`.
    fn read_entries(&self, log: &mut RecoveredLog, end: u64) -> Result<()> {
        let next = log.base.0 + 1 + log.entries.len() as u64;
        if next < end {
            self.engine
                .fetch_entries_to::<Entries>(log.replica.0, next, end, None, &mut log.entries)
                .map_err(engine_error)?;
        }
        Ok(())
    }

    /// Reads the entries of `logs` in the order of the files. Each log comes with the index after
    /// its last entry.
    ///
    /// raft-engine reads a whole batch for each entry, and caches only the last batch. Reading one
    /// log after the other would read a batch once for each of its hundreds of replicas.
    fn read_in_file_order(&self, logs: &mut BTreeMap<u64, (RecoveredLog, u64)>) -> Result<()> {
        for queue in [Queue::Rewrite, Queue::Append] {
            let files = scan::files(&self.dir, queue)
                .map_err(|error| io_error("listing", &self.dir, &error))?;
            for (seq, path) in files {
                let bytes = read(&path)?;
                for batch in record::batches(&bytes, seq) {
                    for (replica, appended_end) in batch.appended() {
                        if let Some((log, end)) = logs.get_mut(&replica) {
                            self.read_entries(log, appended_end.min(*end))?;
                        }
                    }
                }
            }
        }
        // The order is only an optimization, so the result must not depend on it.
        (logs.values_mut()).try_for_each(|(log, end)| self.read_entries(log, *end))
    }

    /// Returns the replica removals recorded in the current append files. raft-engine tries only
    /// once to rewrite them. If that failed, the removed logs would reappear when these files are
    /// deleted.
    fn removals(&self) -> Result<Vec<LogWrite>> {
        let files = scan::files(&self.dir, Queue::Append)
            .map_err(|error| io_error("listing", &self.dir, &error))?;
        let mut groups = BTreeSet::new();
        for (seq, path) in files {
            let bytes = scan::read_verified(&path, seq, self.synced.get().append)?;
            groups.extend(verify::removed(&bytes, seq));
        }
        let spans = self.spans.lock();
        Ok(groups
            .into_iter()
            .map(ReplicaId)
            .filter(|replica| spans.get(*replica).is_none())
            .map(|replica| LogWrite {
                replica,
                remove: true,
                ..LogWrite::default()
            })
            .collect())
    }

    fn append(&self, writes: &[LogWrite], sync: bool) -> Result<()> {
        if writes.is_empty() && !sync {
            return Ok(());
        }
        let undo = self.spans.lock().advance(writes)?;
        let before = undo.before();
        let no_purge = if writes.iter().zip(&before).any(replaces_entries) {
            // raft-engine 0.4.2 panics if entries are replaced while a purge copies them.
            Some(self.purging.read())
        } else if sync {
            None
        } else {
            self.purging.try_read()
        };
        let sync = sync || no_purge.is_none();
        // Write a batch even if there is only a sync to do. In raft-engine 0.4.2, `Engine::sync`
        // writes an empty batch, and empty batches are not synced.
        let written = self
            .batch(writes, &before)
            .and_then(|mut batch| self.engine.write(&mut batch, sync).map_err(engine_error));
        match written {
            Ok(_) => Ok(()),
            Err(error) => {
                self.spans.lock().revert(undo);
                Err(error)
            }
        }
    }

    fn recover(&self) -> Result<Vec<RecoveredLog>> {
        let mut logs = BTreeMap::new();
        for replica in self.replicas() {
            let Span { base, last } = self.span_of(replica)?;
            let hard_state = self.engine.get_message::<HardState>(replica, HARD_STATE);
            let log = RecoveredLog {
                replica: ReplicaId(replica),
                hard_state: hard_state.map_err(engine_error)?.unwrap_or_default(),
                base,
                entries: Vec::new(),
            };
            logs.insert(replica, (log, last + 1));
        }
        self.read_in_file_order(&mut logs)?;
        Ok(logs.into_values().map(|(log, _)| log).collect())
    }

    fn purge(&self) -> Result<Vec<ReplicaId>> {
        let _exclusive = self.purging.write();
        let removals = if self.purge_failed.load(Ordering::Relaxed) {
            self.removals()?
        } else {
            Vec::new()
        };
        // Even with nothing to write, this syncs all earlier appends.
        self.append(&removals, true)?;
        let purged = self.engine.purge_expired_files().map_err(engine_error);
        self.purge_failed.store(purged.is_err(), Ordering::Relaxed);
        let need_flush = purged?;
        self.synced
            .sync()
            .map_err(|error| io_error("syncing the sync watermark in", &self.dir, &error))?;
        Ok(need_flush
            .into_iter()
            .filter(|group| *group != WATERMARK_GROUP)
            .map(ReplicaId)
            .collect())
    }
}

/// Verifies the files of a closed log, and returns the repairs that they need.
fn inspect(dir: &Path) -> Result<Vec<scan::Repair>> {
    scan::inspect(dir, &scan::watermarks(dir)?)
}

fn engine_config(dir: &Path, config: &LogConfig) -> Result<Config> {
    let dir = dir
        .to_str()
        .ok_or_else(|| Error::Failed(format!("the path {} is not UTF-8", dir.display())))?;
    Ok(Config {
        dir: dir.to_owned(),
        // The scan has removed any torn tail, so any error that raft-engine finds is corruption.
        recovery_mode: RecoveryMode::AbsoluteConsistency,
        recovery_threads: 2,
        // Items are compressed in RocksDB, where they are stored long term.
        batch_compression_threshold: ReadableSize(0),
        target_file_size: ReadableSize(config.file_bytes),
        purge_threshold: ReadableSize(config.purge_bytes.max(config.file_bytes)),
        purge_rewrite_threshold: Some(ReadableSize(config.file_bytes)),
        // `LogFiles` recycles files itself. raft-engine's recycling leaves gaps in the sequence,
        // which would be indistinguishable from lost files.
        enable_log_recycle: false,
        ..Config::default()
    })
}

/// Whether a write reuses indexes of a log that had the span `before`.
fn replaces_entries((write, before): (&LogWrite, &Option<Span>)) -> bool {
    let last = before.map_or(0, |span| span.last);
    write.reset.is_some_and(|(index, _)| index < last)
        || write.entries.first().is_some_and(|it| it.index <= last)
}

/// Drops all entries of a log that ends at `last`, and writes an empty entry at its new base.
fn put_empty(batch: &mut LogBatch, group: u64, last: u64, base: (u64, u64)) -> Result<()> {
    // Use `Compact`, because `Clean` would also drop the hard state. Its index is exclusive.
    let all = last.max(base.0) + 1;
    batch.add_command(group, Command::Compact { index: all });
    put_base(batch, group, base)?;
    let empty = Entry {
        index: base.0,
        term: base.1,
        ..Entry::default()
    };
    batch
        .add_entries::<Entries>(group, &[empty])
        .map_err(engine_error)
}

fn put_base(batch: &mut LogBatch, group: u64, (index, term): (u64, u64)) -> Result<()> {
    let value = [index.to_le_bytes(), term.to_le_bytes()].concat();
    batch.put(group, BASE.to_vec(), value).map_err(engine_error)
}

fn decode_base(bytes: &[u8]) -> Option<(u64, u64)> {
    let (index, term) = bytes.split_first_chunk::<8>()?;
    Some((
        u64::from_le_bytes(*index),
        u64::from_le_bytes(term.try_into().ok()?),
    ))
}

fn engine_error(error: raft_engine::Error) -> Error {
    use raft_engine::Error as E;
    let text = error.to_string();
    match error {
        E::Io(source) if source.kind() == std::io::ErrorKind::StorageFull => Error::Full(text),
        // raft-engine returns this when the disk is full but it could still create a new file.
        E::TryAgain(_) => Error::Full(text),
        E::Corruption(_) | E::Codec(_) | E::Protobuf(_) | E::EntryNotFound => Error::Corrupt {
            place: "log".into(),
            detail: text,
        },
        E::InvalidArgument(_) | E::Io(_) | E::EntryCompacted | E::Full | E::Other(_) => {
            Error::Failed(text)
        }
    }
}

#[cfg(test)]
mod tests;
