//! Staged data: SST files that wait in `staging/<stage>/` to be ingested.
//!
//! A background thread writes and syncs each file while the data for the next one arrives, because
//! the caller also serves requests.
//!
//! Invariant: staged data is invisible and does not survive a restart, unless a
//! [`Job`](kv_disk_format::job::Job) refers to it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use kv_core::store::{ColumnFamily, Error, Result};
use parking_lot::Mutex;
use rocksdb::{Options, SstFileWriter};

use super::store_error;
use crate::storage::{corrupt, io_error, remove_dir, sync_dir};

/// All stages of a node, by ID.
#[derive(Debug)]
pub struct Staging {
    dir: PathBuf,
    file_bytes: usize,
    stages: Mutex<BTreeMap<u64, Stage>>,
}

type Content = BTreeMap<ColumnFamily, Vec<(Bytes, Bytes)>>;

/// The data staged under one ID: finished files, files being written, and buffered pairs.
#[derive(Debug, Default)]
pub struct Stage {
    pub files: Vec<(ColumnFamily, String)>,
    writing: Option<PendingFiles>,
    buffered: Content,
    buffered_bytes: usize,
}

/// Files that are being written, one per column family.
#[derive(Debug)]
struct PendingFiles {
    content: Arc<Content>,
    files: Vec<(ColumnFamily, String)>,
    /// `None` if the thread has failed or could not be spawned.
    thread: Option<JoinHandle<Result<()>>>,
}

impl Stage {
    /// Iterates over the pairs that are not in a file yet, by column family and then in arrival
    /// order.
    pub fn buffered(&self) -> impl Iterator<Item = (ColumnFamily, &Bytes, &Bytes)> {
        let buffered = self.buffered.iter();
        buffered.flat_map(|(&column_family, pairs)| {
            pairs
                .iter()
                .map(move |(key, value)| (column_family, key, value))
        })
    }
}

impl Staging {
    pub fn new(dir: PathBuf, file_bytes: usize) -> Staging {
        Staging {
            dir,
            file_bytes,
            stages: Mutex::default(),
        }
    }

    /// Discards everything that a previous process staged.
    pub fn clear(&self) -> Result<()> {
        let cleared = match fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => fs::create_dir_all(&self.dir),
        };
        cleared.map_err(|error| io_error("clearing", &self.dir, &error))
    }

    pub fn folder(&self, stage: u64) -> PathBuf {
        self.dir.join(stage.to_string())
    }

    /// Adds either all of the pairs or, on error, none.
    pub fn add(
        &self,
        id: u64,
        pairs: &[(ColumnFamily, Bytes, Bytes)],
        options: &Options,
    ) -> Result<()> {
        // Take the stage out of the map while writing files, so that stages do not block each
        // other.
        let mut stage = self.take(id);
        let lengths: Vec<(ColumnFamily, usize)> = stage
            .buffered
            .iter()
            .map(|(column_family, buffered)| (*column_family, buffered.len()))
            .collect();
        let bytes = stage.buffered_bytes;
        for (column_family, key, value) in pairs {
            stage
                .buffered
                .entry(*column_family)
                .or_default()
                .push((key.clone(), value.clone()));
            stage.buffered_bytes += key.len() + value.len();
        }
        let mut added = Ok(());
        if stage.buffered_bytes >= self.file_bytes {
            added = self.begin_files(id, &mut stage, options);
            if added.is_err() {
                stage.buffered.retain(|column_family, _| {
                    lengths.iter().any(|(before, _)| before == column_family)
                });
                for (column_family, length) in lengths {
                    stage
                        .buffered
                        .entry(column_family)
                        .or_default()
                        .truncate(length);
                }
                stage.buffered_bytes = bytes;
            }
        }
        self.put_back(id, stage);
        added
    }

    /// Removes and returns a stage if it has no files and at most `bytes_max` bytes. An unknown
    /// stage is empty.
    pub fn take_small(&self, id: u64, bytes_max: usize) -> Option<Stage> {
        let stage = self.take(id);
        let is_in_memory = stage.files.is_empty() && stage.writing.is_none();
        if is_in_memory && stage.buffered_bytes <= bytes_max {
            return Some(stage);
        }
        self.put_back(id, stage);
        None
    }

    /// Writes all of a stage to durable files, then removes and returns the stage. An unknown stage
    /// is empty.
    pub fn finish(&self, id: u64, options: &Options) -> Result<Stage> {
        let mut stage = self.take(id);
        let begun = self.begin_files(id, &mut stage, options);
        if let Err(error) = begun.and_then(|()| self.end_files(id, &mut stage, options)) {
            self.put_back(id, stage);
            return Err(error);
        }
        if !stage.files.is_empty() {
            let folder = self.folder(id);
            let synced = sync_dir(&folder).and_then(|()| sync_dir(&self.dir));
            synced.map_err(|error| io_error("syncing", &folder, &error))?;
        }
        Ok(stage)
    }

    pub fn put_back(&self, id: u64, stage: Stage) {
        self.stages.lock().insert(id, stage);
    }

    pub fn discard(&self, id: u64) -> Result<()> {
        let writing = self.take(id).writing;
        if let Some(thread) = writing.and_then(|writing| writing.thread) {
            // The result no longer matters, but the thread must not write to a directory that is
            // being removed.
            let _ = thread.join();
        }
        remove_dir(&self.folder(id))
    }

    fn take(&self, id: u64) -> Stage {
        self.stages.lock().remove(&id).unwrap_or_default()
    }

    /// Waits for the previous files, then starts writing the buffered pairs to new files.
    fn begin_files(&self, id: u64, stage: &mut Stage, options: &Options) -> Result<()> {
        self.end_files(id, stage, options)?;
        stage.buffered.retain(|_, pairs| !pairs.is_empty());
        if stage.buffered.is_empty() {
            return Ok(());
        }
        let numbers = stage.files.len()..;
        let names = numbers.map(|number| format!("{number}.sst"));
        let files: Vec<_> = stage.buffered.keys().copied().zip(names).collect();
        let content = Arc::new(std::mem::take(&mut stage.buffered));
        stage.buffered_bytes = 0;
        let (folder, options) = (self.folder(id), options.clone());
        let (thread_files, thread_content) = (files.clone(), content.clone());
        let thread = thread::Builder::new()
            .name("staging".into())
            .spawn(move || write_files(&folder, &thread_files, &thread_content, &options))
            .ok();
        stage.writing = Some(PendingFiles {
            content,
            files,
            thread,
        });
        Ok(())
    }

    /// Waits for the files that are being written. If there is no thread, writes them directly.
    fn end_files(&self, id: u64, stage: &mut Stage, options: &Options) -> Result<()> {
        let Some(mut writing) = stage.writing.take() else {
            return Ok(());
        };
        let written = match writing.thread.take() {
            Some(thread) => thread
                .join()
                .unwrap_or_else(|_| Err(Error::Failed("writing staged files panicked".into()))),
            None => write_files(&self.folder(id), &writing.files, &writing.content, options),
        };
        match written {
            Ok(()) => stage.files.append(&mut writing.files),
            Err(_) => stage.writing = Some(writing),
        }
        written
    }
}

/// Writes one file per column family. If any write fails, removes all of the files.
fn write_files(
    folder: &Path,
    files: &[(ColumnFamily, String)],
    content: &Content,
    options: &Options,
) -> Result<()> {
    fs::create_dir_all(folder).map_err(|error| io_error("creating", folder, &error))?;
    let mut each = files.iter().zip(content.values());
    let written =
        each.try_for_each(|((_, name), pairs)| write_file(&folder.join(name), pairs, options));
    if written.is_err() {
        for (_, name) in files {
            // If this fails, the file is removed later with its directory.
            let _ = fs::remove_file(folder.join(name));
        }
    }
    written
}

/// Writes and syncs an SST file. The pairs are sorted first, so that unsorted input cannot crash
/// the receiving node. For duplicate keys the last value wins, as in a batch.
fn write_file(path: &Path, pairs: &[(Bytes, Bytes)], options: &Options) -> Result<()> {
    let failed = |error| store_error("staging", error);
    let pairs: BTreeMap<&Bytes, &Bytes> = pairs.iter().map(|(key, value)| (key, value)).collect();
    let mut writer = SstFileWriter::create(options);
    writer.open(path).map_err(failed)?;
    for (key, value) in pairs {
        writer.put(key, value).map_err(failed)?;
    }
    writer.finish().map_err(failed)
}

/// Creates hard links for RocksDB to consume, so that the original files remain for a retry.
pub fn link(folder: &Path, names: impl Iterator<Item = String>) -> Result<Vec<PathBuf>> {
    let links = folder.join("link");
    remove_dir(&links)?;
    let failed =
        |error: std::io::Error| Error::Failed(format!("linking in {}: {error}", folder.display()));
    fs::create_dir_all(&links).map_err(failed)?;
    names
        .map(|name| {
            let link = links.join(&name);
            let file = folder.join(&name);
            match fs::hard_link(&file, &link) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    Err(corrupt(&file, "it is missing".into()))
                }
                linked => linked.map(|()| link).map_err(failed),
            }
        })
        .collect()
}
