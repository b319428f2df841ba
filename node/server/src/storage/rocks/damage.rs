//! Keeps an engine with a bad block writable.
//!
//! A compaction that meets the block makes RocksDB reject all writes until it is reopened. A
//! damaged engine therefore runs without compactions, which also lifts RocksDB's limits on the
//! number of files. The file `DAMAGED` keeps that setting across restarts.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use kv_core::store::{ColumnFamily, Error, Result};

use super::{Db, family, jobs};
use crate::storage::{is_eio, read_if_exists};

const FILE: &str = "DAMAGED";
/// How RocksDB's message about a failed read begins. "N len N: path: cause" follows.
pub(super) const FAILED_READ: &str = "While pread offset ";

/// Whether an error message of RocksDB is about a read that fails with `EIO` when it is repeated.
/// The bytes are then as lost as those of a block that fails its checksum.
pub(super) fn is_bad_sector(message: &str) -> bool {
    let repeat = || {
        let (offset, rest) = message.split_once(FAILED_READ)?.1.split_once(" len ")?;
        let (length, rest) = rest.split_once(": ")?;
        let file = File::open(rest.rsplit_once(": ")?.0).ok()?;
        let mut bytes = vec![0; length.parse().ok()?];
        file.read_exact_at(&mut bytes, offset.parse().ok()?).err()
    };
    repeat().is_some_and(|error| is_eio(&error))
}

#[derive(Debug)]
pub(super) struct Damage {
    path: PathBuf,
    detail: OnceLock<String>,
    /// The engine was opened without compactions.
    pub was_known: bool,
}

impl Damage {
    /// Reads the file in the engine's directory.
    pub fn load(dir: &Path) -> Result<Damage> {
        let path = dir.join(FILE);
        let bytes = match read_if_exists(&path) {
            Err(Error::Corrupt { .. }) => Some(Vec::new()),
            read => read?,
        };
        let text = bytes.map(|bytes| {
            if bytes.is_empty() {
                "corrupt data in engine".to_owned()
            } else {
                String::from_utf8_lossy(&bytes).into_owned()
            }
        });
        Ok(Damage {
            path,
            was_known: text.is_some(),
            detail: text.map_or_else(OnceLock::new, OnceLock::from),
        })
    }

    pub fn detail(&self) -> Option<String> {
        self.detail.get().cloned()
    }

    /// Writes the file. Returns whether the damage is new. If the file is lost in a crash, the
    /// engine finds the block again.
    pub fn store(&self, detail: &str) -> bool {
        let is_new = self.detail.set(detail.to_owned()).is_ok();
        if is_new && let Err(error) = std::fs::write(&self.path, detail) {
            tracing::warn!(%error, "cannot record on disk that the engine is damaged");
        }
        is_new
    }

    /// Writes the file, and stops the compactions.
    pub fn record(&self, db: &Db, detail: &str) {
        if !self.store(detail) {
            return;
        }
        let families = ColumnFamily::ALL.map(|column_family| family(db, column_family));
        for family in families.into_iter().chain([jobs(db)]) {
            if let Err(error) = db.set_options_cf(family, &[("disable_auto_compactions", "true")]) {
                tracing::warn!(%error, "cannot stop the compactions of the damaged engine");
            }
        }
    }

    /// Converts the error of a write or a flush. Corruption there comes from a compaction, unless
    /// there has been none, and a restart gets past it.
    pub fn on_write_error(&self, error: Error) -> Error {
        if self.was_known || !matches!(error, Error::Corrupt { .. }) {
            return error;
        }
        self.store(&error.to_string());
        Error::Failed(format!(
            "a compaction has stopped the engine, and a restart continues without compactions: {error}"
        ))
    }
}
