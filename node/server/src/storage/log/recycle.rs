//! A pool of spare files that the log overwrites instead of allocating new blocks.
//!
//! Purged files are recycled into the pool. While the pool is empty, as in a new log, a background
//! thread fills a new file with zeros. Writing zeros ahead in the active file instead would delay
//! the next sync.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::Mutex;

use super::LogConfig;

/// The bytes written per sync when creating a spare file. This bounds how long log syncs wait.
const STEP_BYTES: u64 = 1 << 20;
/// The buffer for one write. It is small because Linux caches a file in chunks as large as the
/// writes that created it, and each append and sync processes all blocks of its chunk.
const ZEROS: &[u8] = &[0; 16 << 10];

/// Fills a byte range of a file with zeros.
pub fn zero(file: &File, part: Range<u64>) -> io::Result<()> {
    for at in part.clone().step_by(ZEROS.len()) {
        let bytes = (part.end - at).min(ZEROS.len() as u64);
        file.write_all_at(&ZEROS[..bytes as usize], at)?;
    }
    Ok(())
}

#[derive(Debug)]
pub struct RecyclePool {
    dir: PathBuf,
    files_max: usize,
    file_bytes: u64,
    state: Mutex<State>,
    closed: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    paths: Vec<PathBuf>,
    next: u64,
    creator: Option<JoinHandle<()>>,
}

impl State {
    fn next_path(&mut self, dir: &Path) -> PathBuf {
        let path = dir.join(format!("spare.{}", self.next));
        self.next += 1;
        path
    }
}

impl RecyclePool {
    /// Opens the pool and adopts the spare files of a previous process, including incomplete ones.
    pub fn open(dir: &Path, config: &LogConfig) -> io::Result<RecyclePool> {
        let mut state = State::default();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let Some(number) = path
                .file_name()
                .and_then(|name| name.to_str()?.strip_prefix("spare.")?.parse::<u64>().ok())
            else {
                continue;
            };
            state.next = state.next.max(number + 1);
            if state.paths.len() < config.spare_files {
                state.paths.push(path);
            } else {
                fs::remove_file(path)?;
            }
        }
        Ok(RecyclePool {
            dir: dir.to_owned(),
            files_max: config.spare_files,
            file_bytes: config.file_bytes,
            state: Mutex::new(state),
            closed: AtomicBool::new(false),
        })
    }

    /// Renames a spare file to `path`. Returns false if the pool is empty.
    pub fn take(&self, path: &Path) -> io::Result<bool> {
        match self.state.lock().paths.pop() {
            Some(spare) => fs::rename(spare, path).map(|()| true),
            None => Ok(false),
        }
    }

    /// Returns whether an active file of `length` bytes should be rotated to a spare file instead
    /// of being extended with zeros.
    pub fn should_rotate(&self, length: u64) -> bool {
        length < self.file_bytes && !self.state.lock().paths.is_empty()
    }

    /// Adds a purged file to the pool. Deletes it instead if the pool is full, if the file is short
    /// (it would have to grow), or if the disk is too full to rename it.
    pub fn recycle(&self, path: &Path) -> io::Result<()> {
        let is_long = fs::metadata(path).is_ok_and(|found| found.len() >= self.file_bytes);
        let mut state = self.state.lock();
        if is_long && state.paths.len() < self.files_max {
            let spare = state.next_path(&self.dir);
            if fs::rename(path, &spare).is_ok() {
                state.paths.push(spare);
                return Ok(());
            }
        }
        fs::remove_file(path)
    }

    /// Starts creating a spare file in the background, unless one is available or being created.
    pub fn prepare(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let is_running = |creator: &JoinHandle<()>| !creator.is_finished();
        if !state.paths.is_empty()
            || self.files_max == 0
            || state.creator.as_ref().is_some_and(is_running)
        {
            return;
        }
        let (path, spares) = (state.next_path(&self.dir), self.clone());
        let spawned = std::thread::Builder::new()
            .name("log spare".into())
            .spawn(move || spares.create(path));
        // If the thread cannot be spawned, the active file is extended with zeros instead.
        state.creator = spawned.ok();
    }

    fn create(&self, path: PathBuf) {
        match self.write_zeros(&path) {
            Ok(true) => self.state.lock().paths.push(path),
            // Do not leave a partial file on a disk that may be full.
            Ok(false) | Err(_) => drop(fs::remove_file(path)),
        }
    }

    /// Returns false if the pool was closed before the file was complete.
    fn write_zeros(&self, path: &Path) -> io::Result<bool> {
        let file = OpenOptions::new().create_new(true).write(true).open(path)?;
        for at in (0..self.file_bytes).step_by(STEP_BYTES as usize) {
            if self.closed.load(Ordering::Relaxed) {
                return Ok(false);
            }
            let begin = Instant::now();
            zero(&file, at..self.file_bytes.min(at + STEP_BYTES))?;
            file.sync_data()?;
            // Leave the disk to the log at least half of the time.
            std::thread::sleep(begin.elapsed());
        }
        Ok(true)
    }

    /// Stops the background thread, because the next user of the directory may overwrite the spare
    /// files.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        let creator = self.state.lock().creator.take();
        if let Some(creator) = creator {
            // A panic in the thread is irrelevant at this point.
            drop(creator.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn creates_spare_only_if_pool_is_empty() {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            file_bytes: (1 << 20) + 5,
            spare_files: 1,
            ..LogConfig::default()
        };
        let spares = Arc::new(RecyclePool::open(dir.path(), &config).unwrap());
        let file = dir.path().join("1.raftlog");
        assert!(!spares.take(&file).unwrap());
        spares.prepare();
        let begin = Instant::now();
        while !spares.take(&file).unwrap() {
            assert!(begin.elapsed() < Duration::from_secs(60));
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(fs::metadata(&file).unwrap().len(), config.file_bytes);
        spares.recycle(&file).unwrap();
        spares.prepare();
        spares.close();
        let names = || fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(names(), 1, "the pool already had a file");
        assert!(spares.take(&file).unwrap());
        fs::write(&file, "short").unwrap();
        spares.recycle(&file).unwrap();
        assert_eq!(names(), 0);
    }

    #[test]
    fn deletes_purged_file_if_rename_fails() {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            file_bytes: 5,
            ..LogConfig::default()
        };
        let spares = RecyclePool::open(dir.path(), &config).unwrap();
        let file = dir.path().join("1.raftlog");
        fs::write(&file, "whole").unwrap();
        fs::create_dir(dir.path().join("spare.0")).unwrap();
        spares.recycle(&file).unwrap();
        assert!(!file.exists());
    }

    #[test]
    fn close_interrupts_file_creation() {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            file_bytes: 1 << 40,
            ..LogConfig::default()
        };
        let spares = Arc::new(RecyclePool::open(dir.path(), &config).unwrap());
        spares.prepare();
        spares.close();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
