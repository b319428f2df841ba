//! Files that wait to be written over.
//!
//! Purged files are kept for it. While there is none, as in a young log, one is made of zeros beside the writes: zeros that are written
//! ahead in the file in use hold up the sync behind them.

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

/// Written and synced at a time. Syncs of the log wait for no more than that.
const STEP_BYTES: u64 = 1 << 20;
/// One write. Linux caches a file in pieces as large as the writes that made it, and each append and its sync go through all blocks of theirs.
const ZEROS: &[u8] = &[0; 16 << 10];

/// Fills a part of a file with zeros.
pub fn zero(file: &File, part: Range<u64>) -> io::Result<()> {
    for at in part.clone().step_by(ZEROS.len()) {
        let bytes = (part.end - at).min(ZEROS.len() as u64);
        file.write_all_at(&ZEROS[..bytes as usize], at)?;
    }
    Ok(())
}

#[derive(Debug)]
pub struct Spares {
    dir: PathBuf,
    files_max: usize,
    file_bytes: u64,
    list: Mutex<List>,
    ends: AtomicBool,
}

#[derive(Debug, Default)]
struct List {
    paths: Vec<PathBuf>,
    next: u64,
    maker: Option<JoinHandle<()>>,
}

impl List {
    fn name(&mut self, dir: &Path) -> PathBuf {
        let path = dir.join(format!("spare.{}", self.next));
        self.next += 1;
        path
    }
}

impl Spares {
    /// Spares that a former process left are used again, also those that it had not finished.
    pub fn open(dir: &Path, config: &LogConfig) -> io::Result<Spares> {
        let mut list = List::default();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let Some(number) = path
                .file_name()
                .and_then(|name| name.to_str()?.strip_prefix("spare.")?.parse::<u64>().ok())
            else {
                continue;
            };
            list.next = list.next.max(number + 1);
            if list.paths.len() < config.spare_files {
                list.paths.push(path);
            } else {
                fs::remove_file(path)?;
            }
        }
        Ok(Spares {
            dir: dir.to_owned(),
            files_max: config.spare_files,
            file_bytes: config.file_bytes,
            list: Mutex::new(list),
            ends: AtomicBool::new(false),
        })
    }

    /// Makes a spare the file of that path, if there is one.
    pub fn take(&self, path: &Path) -> io::Result<bool> {
        match self.list.lock().paths.pop() {
            Some(spare) => fs::rename(spare, path).map(|()| true),
            None => Ok(false),
        }
    }

    /// Whether a file of that length is better left for a spare than made longer by zeros.
    pub fn relieve(&self, length: u64) -> bool {
        length < self.file_bytes && !self.list.lock().paths.is_empty()
    }

    /// Keeps a purged file, or removes it if there are enough, if it is short (it would have to grow), or if a full disk has no room for
    /// its new name.
    pub fn keep(&self, path: &Path) -> io::Result<()> {
        let is_long = fs::metadata(path).is_ok_and(|found| found.len() >= self.file_bytes);
        let mut list = self.list.lock();
        if is_long && list.paths.len() < self.files_max {
            let spare = list.name(&self.dir);
            if fs::rename(path, &spare).is_ok() {
                list.paths.push(spare);
                return Ok(());
            }
        }
        fs::remove_file(path)
    }

    /// Begins to make a spare, unless there is one or one is being made.
    pub fn prepare(self: &Arc<Self>) {
        let mut list = self.list.lock();
        let is_made = |maker: &JoinHandle<()>| !maker.is_finished();
        if !list.paths.is_empty() || self.files_max == 0 || list.maker.as_ref().is_some_and(is_made)
        {
            return;
        }
        let (path, spares) = (list.name(&self.dir), self.clone());
        let made = std::thread::Builder::new()
            .name("log spare".into())
            .spawn(move || spares.make(path));
        // Without a thread the file in use grows by itself.
        list.maker = made.ok();
    }

    fn make(&self, path: PathBuf) {
        match self.write_zeros(&path) {
            Ok(true) => self.list.lock().paths.push(path),
            // A full disk has better use for it.
            Ok(false) | Err(_) => drop(fs::remove_file(path)),
        }
    }

    /// Whether all was written before the log was closed.
    fn write_zeros(&self, path: &Path) -> io::Result<bool> {
        let file = OpenOptions::new().create_new(true).write(true).open(path)?;
        for at in (0..self.file_bytes).step_by(STEP_BYTES as usize) {
            if self.ends.load(Ordering::Relaxed) {
                return Ok(false);
            }
            let begin = Instant::now();
            zero(&file, at..self.file_bytes.min(at + STEP_BYTES))?;
            file.sync_data()?;
            // The disk is the log's for half of the time at least.
            std::thread::sleep(begin.elapsed());
        }
        Ok(true)
    }

    /// Ends what is being made: whoever opens the directory next may write over its spares.
    pub fn close(&self) {
        self.ends.store(true, Ordering::Relaxed);
        let maker = self.list.lock().maker.take();
        if let Some(maker) = maker {
            // It panics for nothing that matters here.
            drop(maker.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_spare_is_made_while_there_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            file_bytes: (1 << 20) + 5,
            spare_files: 1,
            ..LogConfig::default()
        };
        let spares = Arc::new(Spares::open(dir.path(), &config).unwrap());
        let file = dir.path().join("1.raftlog");
        assert!(!spares.take(&file).unwrap());
        spares.prepare();
        let begin = Instant::now();
        while !spares.take(&file).unwrap() {
            assert!(begin.elapsed() < Duration::from_secs(60));
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(fs::metadata(&file).unwrap().len(), config.file_bytes);
        spares.keep(&file).unwrap();
        spares.prepare();
        spares.close();
        let names = || fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(names(), 1, "there was one");
        assert!(spares.take(&file).unwrap());
        fs::write(&file, "short").unwrap();
        spares.keep(&file).unwrap();
        assert_eq!(names(), 0);
    }

    #[test]
    fn a_purged_file_that_gets_no_new_name_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            file_bytes: 5,
            ..LogConfig::default()
        };
        let spares = Spares::open(dir.path(), &config).unwrap();
        let file = dir.path().join("1.raftlog");
        fs::write(&file, "whole").unwrap();
        fs::create_dir(dir.path().join("spare.0")).unwrap();
        spares.keep(&file).unwrap();
        assert!(!file.exists());
    }

    #[test]
    fn closing_waits_for_no_whole_file() {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            file_bytes: 1 << 40,
            ..LogConfig::default()
        };
        let spares = Arc::new(Spares::open(dir.path(), &config).unwrap());
        spares.prepare();
        spares.close();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
