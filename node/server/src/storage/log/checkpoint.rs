//! A checkpoint: a second, small log with only the records that the node still needs. These are the
//! hard states, and the entries that the engine has not flushed.
//!
//! ```text
//!   close  log/checkpoint.new ─► log/checkpoint
//!   open   the log is intact:   log/checkpoint is deleted
//!          the log is damaged:  log ─► log.damaged, then log.damaged/checkpoint ─► log
//! ```
//!
//! Invariant: `log/checkpoint` exists only while the log is closed, so it lacks no vote.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use kv_core::ids::ReplicaId;
use kv_core::reactor::{RecoverError, applied_entries};
use kv_core::store::span::Span;
use kv_core::store::{Error, LogWrite, Result, Store, VIEW_LOG};
use raft::eraftpb::HardState;

use super::scan::{self, Repair};
use super::{Entries, HARD_STATE, LogConfig, OpenLog, engine_error, inspect};
use crate::storage::{corrupt, io_error, remove_dir, sync_dir};

const COMPLETE: &str = "checkpoint";
const INCOMPLETE: &str = "checkpoint.new";

/// Where the files of a damaged log are kept.
fn damaged(dir: &Path) -> PathBuf {
    dir.with_extension("damaged")
}

/// Describes the damage for which the log in `dir` has been replaced, if it has been.
pub fn earlier_damage(dir: &Path) -> Option<String> {
    let kept = damaged(dir);
    (kept.exists()).then(|| format!("a damaged log was moved to {}", kept.display()))
}

/// Flushes the engine, and writes a checkpoint that is not valid yet. No append may run from now
/// until the log is closed.
pub fn prepare(log: &OpenLog, store: &dyn Store) -> Result<()> {
    // A flush counts only for the indexes that were read before it began.
    let applied = applied_entries(store);
    store.flush()?;
    let applied = applied.map_err(|error| match error {
        RecoverError::Store(error) => error,
        error => corrupt(&log.dir, error.to_string()),
    })?;
    let dir = log.dir.join(INCOMPLETE);
    remove_dir(&dir)?;
    let config = LogConfig {
        spare_files: 0,
        ..LogConfig::default()
    };
    let copy = OpenLog::open(dir, &config)?;
    for replica in log.replicas().map(ReplicaId) {
        let span = log.spans.lock().get(replica);
        if let Some(span) = span {
            let write = match needed(log, replica, span, applied.get(&replica).copied()) {
                // The view shares old records with applied entries, and can be downloaded again.
                Err(Error::Corrupt { .. }) if replica == VIEW_LOG => LogWrite {
                    replica,
                    reset: Some((span.last, 1)),
                    ..LogWrite::default()
                },
                write => write?,
            };
            copy.append(&[write], false)?;
        }
    }
    copy.append(&[], true)?;
    let synced = copy.synced.sync();
    synced.map_err(|error| io_error("syncing", &copy.dir, &error))
}

/// Returns the write that creates a replica's log without the entries up to `applied`.
fn needed(
    log: &OpenLog,
    replica: ReplicaId,
    Span { base, last }: Span,
    applied: Option<(u64, u64)>,
) -> Result<LogWrite> {
    let hard_state = log.engine.get_message::<HardState>(replica.0, HARD_STATE);
    let hard_state = hard_state.map_err(engine_error)?;
    let (index, term) = applied.unwrap_or_default();
    // After a snapshot, the engine is ahead of a log that may have other entries at its index.
    let continues = hard_state
        .as_ref()
        .is_none_or(|state| term <= state.term && (index == last || index <= state.commit));
    let base = match index.min(last) {
        at if at <= base.0 => base,
        at if at == index && continues => (index, term),
        at => {
            let entry = log.engine.get_entry::<Entries>(replica.0, at);
            let entry = entry.map_err(engine_error)?;
            entry.map_or(base, |entry| (at, entry.term))
        }
    };
    let mut entries = Vec::new();
    if base.0 < last {
        log.engine
            .fetch_entries_to::<Entries>(replica.0, base.0 + 1, last + 1, None, &mut entries)
            .map_err(engine_error)?;
    }
    Ok(LogWrite {
        replica,
        reset: (base.0 > 0).then_some(base),
        entries,
        hard_state,
        ..LogWrite::default()
    })
}

/// Makes the prepared checkpoint of a log valid. The log must be closed.
pub fn commit(dir: &Path) -> Result<()> {
    rename(&dir.join(INCOMPLETE), &dir.join(COMPLETE))
}

/// Durably deletes the checkpoint of a log that is about to be opened.
pub fn discard(dir: &Path) -> Result<()> {
    remove_dir(&dir.join(INCOMPLETE))?;
    // A crash must not leave a part of it under its valid name.
    if exists(&dir.join(COMPLETE))? {
        rename(&dir.join(COMPLETE), &dir.join(INCOMPLETE))?;
    }
    remove_dir(&dir.join(INCOMPLETE))
}

/// Replaces a damaged log with its checkpoint, and returns the repairs that the new files need.
/// Returns `None` if there is no checkpoint.
pub fn restore(dir: &Path) -> Result<Option<Vec<Repair>>> {
    if !has_checkpoint(dir).map_err(|error| io_error("listing", dir, &error))? {
        return Ok(None);
    }
    inspect(&dir.join(COMPLETE))?;
    remove_dir(&damaged(dir))?;
    rename(dir, &damaged(dir))?;
    finish_restore(dir)?;
    inspect(dir).map(Some)
}

/// Does the second step of a [`restore`], if a crash or the caller has done only the first.
pub fn finish_restore(dir: &Path) -> Result<()> {
    let checkpoint = damaged(dir).join(COMPLETE);
    if !exists(dir)? && exists(&checkpoint)? {
        rename(&checkpoint, dir)?;
    }
    Ok(())
}

/// Whether the log in `dir` can be restored, or a restore has begun.
pub fn can_restore(dir: &Path) -> io::Result<bool> {
    Ok(has_checkpoint(dir)? || has_checkpoint(&damaged(dir))?)
}

fn has_checkpoint(dir: &Path) -> io::Result<bool> {
    scan::has_files(&dir.join(COMPLETE))
}

fn exists(path: &Path) -> Result<bool> {
    (path.try_exists()).map_err(|error| io_error("looking for", path, &error))
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to)
        .and_then(|()| sync_dir(to.parent().unwrap_or(Path::new("."))))
        .map_err(|error| io_error("renaming", from, &error))
}
