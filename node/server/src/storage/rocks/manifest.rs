//! Verifies RocksDB's manifest before RocksDB acts on it. See [`kv_disk_format::manifest`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kv_core::store::Result;
use kv_disk_format::manifest;

use crate::storage::{corrupt, io_error, read, read_if_exists};

const FILE: &str = "FLUSHED";

fn manifest_path(dir: &Path, current: &[u8]) -> PathBuf {
    let name = String::from_utf8_lossy(current);
    dir.join(name.replace(|it: char| !it.is_ascii_graphic(), ""))
}

/// Fails if the engine in `dir` has lost its manifest or a durable part of it.
pub fn verify(dir: &Path) -> Result<()> {
    let current_path = dir.join("CURRENT");
    let Some(current) = read_if_exists(&current_path)? else {
        return Ok(());
    };
    if !current.starts_with(b"MANIFEST-") {
        return Err(corrupt(&current_path, "it names no manifest".into()));
    }
    let (path, record) = (manifest_path(dir, &current), dir.join(FILE));
    let recorded = fs::read(&record).unwrap_or_default();
    if manifest::has_lost_bytes(&recorded, &current, &read(&path)?) {
        return Err(corrupt(&path, "it has lost synced records".into()));
    }
    // RocksDB now writes a new manifest, and after a crash it may use a name again. It also writes
    // `IDENTITY` again, from the manifest.
    for path in [record, dir.join("IDENTITY")] {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_error("removing", &path, &error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Records how much of the manifest is durable. The record is a lower bound, so it may be lost.
pub fn record(dir: &Path) {
    let write = || {
        let current = fs::read(dir.join("CURRENT"))?;
        let (mut file, mut bytes) = (File::open(manifest_path(dir, &current))?, Vec::new());
        file.read_to_end(&mut bytes)?;
        // A compaction may be appending to it.
        file.sync_data()?;
        let mut options = OpenOptions::new();
        let out = options.create(true).truncate(false).write(true);
        (out.open(dir.join(FILE))?).write_all_at(&manifest::record(&current, &bytes), 0)
    };
    if let Err(error) = write() {
        tracing::debug!(%error, "cannot record the length of the engine's manifest");
    }
}
