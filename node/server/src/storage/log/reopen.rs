//! [`EngineLog`], which reopens raft-engine to release the memory of removed logs, and to replace
//! damaged files.
//!
//! When a purge copies the removal of a log, raft-engine 0.4.2 creates an empty group for that log
//! (in `apply_rewrite_writes`). It keeps the group's 3 KB of memory until it is closed.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use kv_core::ids::ReplicaId;
use kv_core::store::{Error, LogStore, LogWrite, RecoveredLog, Result, Store};
use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard};

use super::{LogConfig, OpenLog, checkpoint, scan};

/// The log allows at most one removal for this many of its [`LogConfig::purge_bytes`] before it is
/// reopened. A larger log takes longer to open, and its node has more memory.
const BYTES_PER_REMOVAL: u64 = 24 << 10;

/// The Raft logs of all replicas on a node.
pub struct EngineLog {
    /// This is `None` once the log is closed, and after a failure to reopen it.
    current: RwLock<Option<OpenLog>>,
    /// Held by a purge and by a repair, which would take a purged file for a lost one.
    maintenance: Mutex<()>,
    damage: OnceLock<String>,
    /// The number of removals since the log was last opened.
    removals: AtomicU64,
    removals_max: u64,
    dir: PathBuf,
    config: LogConfig,
}

impl std::fmt::Debug for EngineLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EngineLog")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl EngineLog {
    /// Opens the log in `dir`, and creates the directory if necessary.
    ///
    /// # Errors
    /// Returns [`Error::Corrupt`] if synced data is missing or damaged, and the log has no
    /// checkpoint. Damage in the contents of entries fails only their recovery, which a
    /// [repair](LogStore::repair) prevents if the engine has them.
    pub fn open(dir: impl Into<PathBuf>, config: &LogConfig) -> Result<EngineLog> {
        let dir = dir.into();
        let limit = config.purge_bytes / BYTES_PER_REMOVAL;
        // Nodes remove the replicas of a table together, but should not pause together.
        let jitter = RandomState::new().hash_one(&dir) % (limit / 2 + 1);
        let log = OpenLog::open(dir.clone(), config)?;
        Ok(EngineLog {
            damage: (log.damage.clone()).map_or_else(OnceLock::new, OnceLock::from),
            current: RwLock::new(Some(log)),
            maintenance: Mutex::default(),
            removals: AtomicU64::new(0),
            removals_max: limit - jitter,
            dir,
            config: *config,
        })
    }

    /// Returns whether `dir` holds a log.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed.
    pub fn exists(dir: &Path) -> io::Result<bool> {
        Ok(scan::has_files(dir)? || checkpoint::can_restore(dir)?)
    }

    pub(super) fn current(&self) -> Result<MappedRwLockReadGuard<'_, OpenLog>> {
        RwLockReadGuard::try_map(self.current.read(), Option::as_ref).map_err(|_| closed())
    }

    /// Closes and opens the files as a restart of the node does. Appends wait meanwhile.
    fn reopen(&self) -> Result<()> {
        // Only an open log can be repaired. The first check delays no append, but may mistake one
        // for damage.
        let is_intact = self.current()?.verify().is_ok();
        let mut current = self.current.write();
        let started = Instant::now();
        if !is_intact {
            current.as_ref().ok_or_else(closed)?.verify()?;
        }
        // raft-engine locks its directory, so the old instance must be closed first.
        *current = None;
        *current = Some(OpenLog::open(self.dir.clone(), &self.config)?);
        self.removals.store(0, Ordering::Relaxed);
        drop(current);
        tracing::info!(
            seconds = started.elapsed().as_secs_f64(),
            "reopened the log to release the memory of removed replicas"
        );
        Ok(())
    }
}

fn closed() -> Error {
    Error::Failed("the log is closed, or could not be reopened".into())
}

impl LogStore for EngineLog {
    fn append(&self, writes: &[LogWrite], sync: bool) -> Result<()> {
        self.current()?.append(writes, sync)?;
        let removals = writes.iter().filter(|write| write.remove).count();
        self.removals.fetch_add(removals as u64, Ordering::Relaxed);
        Ok(())
    }

    fn recover(&self) -> Result<Vec<RecoveredLog>> {
        self.current()?.recover()
    }

    fn purge(&self) -> Result<Vec<ReplicaId>> {
        let _maintenance = self.maintenance.lock();
        let need_flush = self.current()?.purge()?;
        if self.removals.load(Ordering::Relaxed) > self.removals_max {
            self.reopen()?;
        }
        Ok(need_flush)
    }

    fn repair(&self, store: &dyn Store) -> Result<bool> {
        let _maintenance = self.maintenance.lock();
        // If this fails, the cached files are verified.
        #[cfg(target_os = "linux")]
        let _ = scan::evict(&self.dir);
        if self.current()?.verify().is_ok() {
            return Ok(false);
        }
        let mut current = self.current.write();
        let log = current.as_ref().ok_or_else(closed)?;
        // This time, no append can look like damage.
        let error = match log.verify() {
            Err(error @ Error::Corrupt { .. }) => error,
            verified => return verified.map(|()| false),
        };
        self.damage.get_or_init(|| error.to_string());
        checkpoint::prepare(log, store)?;
        *current = None;
        checkpoint::commit(&self.dir)?;
        *current = Some(OpenLog::open(self.dir.clone(), &self.config)?);
        self.removals.store(0, Ordering::Relaxed);
        tracing::warn!(%error, "replaced the damaged log with the records that are still needed");
        Ok(true)
    }

    fn damage(&self) -> Option<String> {
        self.damage.get().cloned()
    }

    fn close(&self, store: &dyn Store) -> Result<()> {
        let mut current = self.current.write();
        checkpoint::prepare(&current.take().ok_or_else(closed)?, store)?;
        checkpoint::commit(&self.dir)
    }

    /// Returns the total size of the log's files, including spare files.
    fn bytes(&self) -> u64 {
        let Ok(entries) = fs::read_dir(&self.dir) else {
            return 0;
        };
        entries
            .flatten()
            .filter_map(|entry| Some(entry.metadata().ok()?.len()))
            .sum()
    }
}
