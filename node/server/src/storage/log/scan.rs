//! Scans the log files before raft-engine opens them, to distinguish a torn tail from corruption.
//!
//! raft-engine would truncate the last file at its first invalid batch, even if valid batches
//! follow, and would drop the files before a gap. The rule here is that all synced data must be
//! present. Let P be the position of the first invalid batch in a queue's last file:
//!
//! | Condition | Result |
//! | --- | --- |
//! | P is below the watermark in the `synced` file | corrupt |
//! | P is below the watermark recorded in a later, valid batch | corrupt |
//! | Otherwise | torn: the file is truncated at P |
//!
//! These are also corruption:
//! - an invalid batch in an earlier file, because each file is synced before the next is created;
//! - a gap between files, or before the first one;
//! - a missing file or file end below the watermark.
//!
//! A valid batch after an invalid one does not by itself prove corruption. Two appends that share a
//! sync may reach the disk in either order. A power failure between them must not retire a node,
//! let alone all nodes at once.

use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kv_core::store::{Error, Result};

use super::synced::{self, FilePosition, Queue, WatermarkFile, Watermarks};
use super::verify::{FileStatus, verify_file, verify_with_entries_from};
use crate::storage::{corrupt, io_error, read, read_if_exists, sync_dir};

/// A repair to make before raft-engine opens the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Truncate the file to its valid prefix of this many bytes.
    Truncate(PathBuf, u64),
    /// Remove a file that was still being created and has no header.
    Remove(PathBuf),
}

/// Reads the sync watermarks. Their file is missing or all zeros until the first sync.
pub fn watermarks(dir: &Path) -> Result<Watermarks> {
    let path = dir.join("synced");
    let bytes = read_if_exists(&path)?.unwrap_or_default();
    let (generation, watermarks) = synced::newest(&bytes);
    if generation == 0 && bytes.iter().any(|byte| *byte != 0) {
        return Err(corrupt(&path, "neither of its slots is valid".into()));
    }
    Ok(watermarks)
}

/// Reads a file of an open log, and verifies its records below the watermark `synced`.
pub fn read_verified(path: &Path, seq: u64, synced: FilePosition) -> Result<Vec<u8>> {
    let bytes = read(path)?;
    let offset = match verify_file(&bytes, seq) {
        FileStatus::Valid => return Ok(bytes),
        FileStatus::NoHeader => 0,
        FileStatus::InvalidBatch { at, .. } => at,
    };
    if (FilePosition { seq, offset }) < synced {
        return Err(corrupt(path, format!("it is damaged at {offset}")));
    }
    Ok(bytes)
}

/// Verifies the files of both queues and returns the repairs that they need. Modifies nothing.
pub fn inspect(dir: &Path, synced: &Watermarks) -> Result<Vec<Repair>> {
    inspect_queues(dir, synced, &Watermarks::default())
}

/// Like [`inspect`], but accepts damage in the contents of synced entries. The rest of their batch
/// has its own checksum, and tells which entries they are. Reading one of them fails.
pub fn inspect_without_entries(dir: &Path, synced: &Watermarks) -> Result<Vec<Repair>> {
    inspect_queues(dir, synced, synced)
}

fn inspect_queues(
    dir: &Path,
    synced: &Watermarks,
    entries_from: &Watermarks,
) -> Result<Vec<Repair>> {
    let mut repairs = Vec::new();
    for queue in [Queue::Append, Queue::Rewrite] {
        let files = files(dir, queue).map_err(|error| io_error("listing", dir, &error))?;
        if let Some((seq, path)) = files.first()
            && synced.first_file(queue).is_some_and(|first| first < *seq)
        {
            return Err(corrupt(path, "the file before it is missing".into()));
        }
        inspect_queue(
            &files,
            synced.of(queue),
            entries_from.of(queue),
            &mut repairs,
        )?;
    }
    Ok(repairs)
}

/// Evicts the files from the page cache, so that the next reads test the disk.
#[cfg(target_os = "linux")]
pub fn evict(dir: &Path) -> io::Result<()> {
    for (_, path) in [files(dir, Queue::Append)?, files(dir, Queue::Rewrite)?].concat() {
        let file = fs::File::open(path)?;
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    }
    Ok(())
}

/// Makes the repairs that [`inspect`] returned. They become durable with [`make_durable`].
pub fn apply(repairs: &[Repair]) -> Result<()> {
    for repair in repairs {
        let (path, done) = match repair {
            Repair::Truncate(path, length) => (path, truncate(path, *length)),
            Repair::Remove(path) => (path, fs::remove_file(path)),
        };
        done.map_err(|error| io_error("truncating the torn tail of", path, &error))?;
        tracing::debug!(
            ?repair,
            "discarded the bytes after the last valid log record"
        );
    }
    Ok(())
}

/// Makes all remaining records durable.
///
/// Records that a killed process never synced may be only in the page cache, and the node acts on
/// them once they are recovered. They are rewritten first, because after a failed sync (which
/// ended the process) the kernel considers their pages clean. The directory is synced before
/// anything else, so that the watermark never refers to a file that a power failure could lose.
pub fn make_durable(dir: &Path, watermark_file: &WatermarkFile) -> io::Result<()> {
    sync_dir(dir)?;
    for queue in [Queue::Append, Queue::Rewrite] {
        let mut files = files(dir, queue)?;
        // raft-engine begins a new queue with file 1.
        watermark_file.set_first_file(queue, files.first().map_or(1, |(seq, _)| *seq))?;
        if let Some((seq, path)) = files.pop() {
            let file = fs::OpenOptions::new().read(true).write(true).open(path)?;
            let synced = watermark_file.get().of(queue);
            rewrite_in_place(&file, if synced.seq == seq { synced.offset } else { 0 })?;
            file.sync_all()?;
            let offset = file.metadata()?.len();
            watermark_file.advance(queue, FilePosition { seq, offset })?;
        }
    }
    watermark_file.sync()
}

/// Overwrites a file with its own contents, starting at offset `from`, to mark the pages dirty.
fn rewrite_in_place(mut file: &fs::File, from: u64) -> io::Result<()> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(from))?;
    file.read_to_end(&mut bytes)?;
    if bytes.is_empty() {
        return Ok(());
    }
    file.write_all_at(&bytes, from)
}

fn truncate(path: &Path, length: u64) -> io::Result<()> {
    let file = fs::OpenOptions::new().write(true).open(path)?;
    file.set_len(length)
}

/// Lists the files of a queue, sorted by sequence number.
pub fn files(dir: &Path, queue: Queue) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some((seq, of)) = parse_name(&path).filter(|(_, of)| *of == queue) {
            debug_assert_eq!(of, queue);
            found.push((seq, path));
        }
    }
    found.sort();
    Ok(found)
}

/// Returns whether `dir` exists and has a file of the append queue, as every log does.
pub fn has_files(dir: &Path) -> io::Result<bool> {
    Ok(dir.try_exists()? && !files(dir, Queue::Append)?.is_empty())
}

/// Parses a raft-engine file name: a 16-digit sequence number, with the queue as the extension.
pub fn parse_name(path: &Path) -> Option<(u64, Queue)> {
    let (seq, queue) = path.file_name()?.to_str()?.split_once('.')?;
    let queue = match queue {
        "raftlog" => Queue::Append,
        "rewrite" => Queue::Rewrite,
        _ => return None,
    };
    if seq.len() == 16 {
        Some((seq.parse().ok()?, queue))
    } else {
        None
    }
}

fn inspect_queue(
    files: &[(u64, PathBuf)],
    synced: FilePosition,
    entries_from: FilePosition,
    repairs: &mut Vec<Repair>,
) -> Result<()> {
    for pair in files.windows(2) {
        if pair[1].0 != pair[0].0 + 1 {
            return Err(corrupt(
                &pair[0].1,
                format!("the file after it is missing, the next is {}", pair[1].0),
            ));
        }
    }
    let mut last = true;
    for (seq, path) in files.iter().rev() {
        let bytes = read(path)?;
        let needed = if synced.seq == *seq { synced.offset } else { 0 };
        if last && synced.seq > *seq {
            return Err(corrupt(
                path,
                format!(
                    "it should be followed by a file {} with synced records",
                    synced.seq
                ),
            ));
        }
        match verify_with_entries_from(&bytes, *seq, entries_from) {
            FileStatus::Valid => last = false,
            FileStatus::NoHeader if last && needed == 0 => {
                repairs.push(Repair::Remove(path.clone()))
            }
            FileStatus::NoHeader => return Err(corrupt(path, "its header is damaged".into())),
            FileStatus::InvalidBatch { at, synced_later }
                if last
                    && at >= needed
                    && synced_later.is_none_or(|later| {
                        later
                            <= (FilePosition {
                                seq: *seq,
                                offset: at,
                            })
                    }) =>
            {
                repairs.push(Repair::Truncate(path.clone(), at));
                last = false;
            }
            FileStatus::InvalidBatch { at, .. } => {
                return Err(corrupt(
                    path,
                    format!("the synced record at {at} fails its checksum"),
                ));
            }
        }
        if needed > bytes.len() as u64 {
            return Err(corrupt(
                path,
                format!("it ends at {}, but was synced up to {needed}", bytes.len()),
            ));
        }
    }
    if files.is_empty() && synced != FilePosition::default() {
        return Err(Error::Corrupt {
            place: "log".into(),
            detail: format!("file {} with synced records is missing", synced.seq),
        });
    }
    Ok(())
}
