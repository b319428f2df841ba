//! The file system that raft-engine writes through: it makes syncs cheap and remembers how far they went.
//!
//! - A file is written over blocks that are there already (zeros ahead of the end, or an old file's content), so that `fdatasync` has
//!   data to write and no metadata: no journal commit an append. Old files are written over again ([`Spares`]). One that has no such
//!   blocks left, as after a restart, is left for a spare as soon as there is one.
//! - After each sync the end of what it covered goes to the side file ([`SyncedFile`]).
//! - A failed sync ends the process: the kernel may have dropped the dirty pages, so trying again would lie (Rebello et al.,
//!   "Can Applications Recover from fsync Failures?", ATC 2020).
//! - So does a purged file that can't be removed: raft-engine has forgotten it, and the next purge would leave a gap behind it.
//! - raft-engine recognises a full disk by the word "nospace" in an error. It then goes on in the next file, if that has space.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};

use super::LogConfig;
use super::record::FILE_HEADER_BYTES;
use super::scan::parse_name;
use super::spares::{Spares, zero};
use super::synced::{Position, Queue, SyncedFile};

/// A file that outgrows this is soon followed by another: an idle node needs no spare.
const SPARE_FROM: u64 = 1 << 20;

/// The files of one log directory.
#[derive(Debug)]
pub struct LogFiles {
    synced: Arc<SyncedFile>,
    spares: Arc<Spares>,
}

impl LogFiles {
    pub fn open(dir: &Path, synced: Arc<SyncedFile>, config: &LogConfig) -> io::Result<LogFiles> {
        Ok(LogFiles {
            synced,
            spares: Arc::new(Spares::open(dir, config)?),
        })
    }

    fn handle(&self, path: &Path, file: File) -> io::Result<LogFd> {
        let (seq, queue) = parse_name(path).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{} is no log file", path.display()),
            )
        })?;
        Ok(LogFd {
            file,
            seq,
            queue,
            end: AtomicU64::new(0),
            synced: self.synced.clone(),
            spares: self.spares.clone(),
        })
    }
}

impl Drop for LogFiles {
    fn drop(&mut self) {
        self.spares.close();
    }
}

impl FileSystem for LogFiles {
    type Handle = LogFd;
    type Reader = Cursor;
    type Writer = Cursor;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogFd> {
        let path = path.as_ref();
        if matches!(parse_name(path), Some((_, Queue::Append))) && self.spares.take(path)? {
            self.spares.prepare();
        }
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(path)
            .map_err(no_space)?;
        self.handle(path, file)
    }

    fn open<P: AsRef<Path>>(&self, path: P, _: Permission) -> io::Result<LogFd> {
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        self.handle(path.as_ref(), file)
    }

    /// Names go in order of files, so after a crash those that are left have no gap.
    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        if let Err(error) = self.spares.keep(path.as_ref()) {
            tracing::error!(%error, "a purged file of the log can't be removed: later ones that go would leave a gap, the process ends");
            std::process::abort();
        }
        Ok(())
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn new_reader(&self, handle: Arc<LogFd>) -> io::Result<Cursor> {
        Ok(Cursor::new(handle))
    }

    fn new_writer(&self, handle: Arc<LogFd>) -> io::Result<Cursor> {
        Ok(Cursor::new(handle))
    }
}

/// An open log file.
#[derive(Debug)]
pub struct LogFd {
    file: File,
    seq: u64,
    queue: Queue,
    /// Where the last write ended; 0 before the first.
    end: AtomicU64,
    synced: Arc<SyncedFile>,
    spares: Arc<Spares>,
}

impl Handle for LogFd {
    /// Follows a write that failed in its middle: what it left doesn't count.
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.end.fetch_min(offset as u64, Ordering::AcqRel);
        self.file.set_len(offset as u64)
    }

    fn file_size(&self) -> io::Result<usize> {
        Ok(self.file.metadata()?.len() as usize)
    }

    fn sync(&self) -> io::Result<()> {
        let end = self.end.load(Ordering::Acquire);
        if let Err(error) = self.file.sync_data() {
            tracing::error!(%error, "a sync of the log failed: what it covered may be lost, the process ends");
            std::process::abort();
        }
        // The side file is a lower bound: where it can't be written it stays behind. It knows of no file that has a header alone, whose name
        // may not be durable yet: a power cut would take that for a lost one.
        if end > FILE_HEADER_BYTES as u64
            && let Err(error) = self.synced.advance(
                self.queue,
                Position {
                    seq: self.seq,
                    offset: end,
                },
            )
        {
            tracing::warn!(%error, "can't write the synced end of the log");
        }
        Ok(())
    }
}

/// Reads or writes a file from an offset on.
#[derive(Debug)]
pub struct Cursor {
    handle: Arc<LogFd>,
    offset: u64,
    /// The next write belongs into another file.
    leaves: bool,
}

impl Cursor {
    fn new(handle: Arc<LogFd>) -> Cursor {
        Cursor {
            handle,
            offset: 0,
            leaves: false,
        }
    }
}

impl Read for Cursor {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.handle.file.read_at(buf, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl Write for Cursor {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        if std::mem::take(&mut self.leaves) {
            // raft-engine looks for the first word, and logs all of them.
            return Err(io::Error::other(
                "nospace left in this file: the log goes on in a spare one",
            ));
        }
        let count = self
            .handle
            .file
            .write_at(buf, self.offset)
            .map_err(no_space)?;
        self.offset += count as u64;
        self.handle.end.store(self.offset, Ordering::Release);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Cursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let target = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
            SeekFrom::End(by) => self.handle.file.metadata()?.len().checked_add_signed(by),
        };
        self.offset = target.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}

impl WriteExt for Cursor {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.handle.truncate(offset)?;
        self.offset = offset as u64;
        Ok(())
    }

    /// Writes zeros instead of reserving blocks: a reserved block costs a journal commit at the sync after its first write.
    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        if offset as u64 >= SPARE_FROM && self.handle.queue == Queue::Append {
            let spares = &self.handle.spares;
            // Never at a file's beginning: raft-engine tries only one other file.
            self.leaves = self.offset >= SPARE_FROM && spares.relieve(offset as u64);
            if self.leaves {
                return Ok(());
            }
            spares.prepare();
        }
        zero(&self.handle.file, offset as u64..(offset + size) as u64).map_err(no_space)
    }
}

fn no_space(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            io::Error::new(io::ErrorKind::StorageFull, "nospace")
        }
        _ => error,
    }
}
