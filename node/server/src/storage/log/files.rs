//! The [`FileSystem`] that raft-engine writes through. It makes syncs cheap and records how far
//! they reached.
//!
//! - Appends overwrite blocks that already exist: zeros written ahead of the end, or the contents
//!   of a recycled file ([`RecyclePool`]). `fdatasync` then writes only data, and an append needs
//!   no journal commit. When a file has no such blocks left, for example after a restart, the log
//!   rotates to a spare file as soon as one is available.
//! - Each sync records the offset that it reached in the [`WatermarkFile`].
//! - A failed sync ends the process. The kernel may have dropped the dirty pages, so a retry
//!   could falsely succeed (Rebello et al., "Can Applications Recover from fsync Failures?", ATC
//!   2020).
//! - Failing to remove a purged file also ends the process. raft-engine no longer tracks the
//!   file, so the next purge would leave a gap after it.
//! - raft-engine recognizes a full disk by the word "nospace" in an error. It then continues in the
//!   next file, if that has space.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};

use super::LogConfig;
use super::record::FILE_HEADER_BYTES;
use super::recycle::{RecyclePool, zero};
use super::scan::parse_name;
use super::synced::{FilePosition, Queue, WatermarkFile};
use crate::exit::ExitStatus;
use crate::storage::disk_errors;
use crate::telemetry::log_exit;

/// A spare file is prepared once the active file exceeds this size, so an idle node needs none.
const SPARE_THRESHOLD_BYTES: u64 = 1 << 20;

/// The files of one log directory.
#[derive(Debug)]
pub struct LogFiles {
    synced: Arc<WatermarkFile>,
    spares: Arc<RecyclePool>,
}

impl LogFiles {
    pub fn open(
        dir: &Path,
        synced: Arc<WatermarkFile>,
        config: &LogConfig,
    ) -> io::Result<LogFiles> {
        Ok(LogFiles {
            synced,
            spares: Arc::new(RecyclePool::open(dir, config)?),
        })
    }

    fn handle(&self, path: &Path, file: File) -> io::Result<LogFd> {
        let (seq, queue) = parse_name(path).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{} is not a log file", path.display()),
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

    /// Files are deleted in sequence order, so the files that remain after a crash have no gap.
    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        let recorded = parse_name(path.as_ref()).map_or(Ok(()), |(seq, queue)| {
            self.synced.set_first_file(queue, seq + 1)?;
            self.synced.sync()
        });
        if let Err(error) = recorded.and_then(|()| self.spares.recycle(path.as_ref())) {
            stop("cannot remove a purged log file", &error);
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
    /// The end offset of the last write, or 0 before the first write.
    end: AtomicU64,
    synced: Arc<WatermarkFile>,
    spares: Arc<RecyclePool>,
}

impl Handle for LogFd {
    /// Called after a partial write, to discard the bytes that it left.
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
            stop("cannot sync the log", &error);
        }
        // The watermark is a lower bound, so it may lag if it cannot be written. It must not refer
        // to a file that has only a header: that file's directory entry may not be durable yet, and
        // after a power failure the file would appear to be lost.
        if end > FILE_HEADER_BYTES as u64
            && let Err(error) = self.synced.advance(
                self.queue,
                FilePosition {
                    seq: self.seq,
                    offset: end,
                },
            )
        {
            tracing::warn!(%error, "cannot write the log's sync watermark");
        }
        Ok(())
    }
}

/// A reader and writer with its own offset into a log file.
#[derive(Debug)]
pub struct Cursor {
    handle: Arc<LogFd>,
    offset: u64,
    /// Makes the next write fail, so that raft-engine rotates to a new file.
    must_rotate: bool,
}

impl Cursor {
    fn new(handle: Arc<LogFd>) -> Cursor {
        Cursor {
            handle,
            offset: 0,
            must_rotate: false,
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
        if std::mem::take(&mut self.must_rotate) {
            // raft-engine matches on the first word and logs the whole message.
            return Err(io::Error::other(
                "nospace left in this file: the log continues in a spare file",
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

    /// Writes zeros instead of reserving blocks, because the first write to a reserved block makes
    /// the next sync commit the journal.
    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        if offset as u64 >= SPARE_THRESHOLD_BYTES && self.handle.queue == Queue::Append {
            let spares = &self.handle.spares;
            // Never rotate at the start of a file, because raft-engine tries only one other file.
            self.must_rotate =
                self.offset >= SPARE_THRESHOLD_BYTES && spares.should_rotate(offset as u64);
            if self.must_rotate {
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

/// Ends the process after an error from which the log cannot continue.
fn stop(what: &str, error: &io::Error) -> ! {
    let status = match ExitStatus::for_io_error(error) {
        ExitStatus::DiskFull => ExitStatus::DiskFull,
        _ => {
            disk_errors::record();
            ExitStatus::Io
        }
    };
    log_exit(format_args!("{what}: {error}. {}", status.advice()));
    status.end_process()
}
