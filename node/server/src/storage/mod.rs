//! A node's on-disk storage. `docs/architecture/storage.md` describes the design and its
//! invariants, and `docs/reference/formats.md` the formats.
//!
//! - [`data_dir`]: the data directory and its lock.
//! - [`disk_errors`]: the count of the runs that a disk error has ended.
//! - [`identity`]: the file that records which node owns the directory.
//! - [`log`]: the Raft logs, in raft-engine (`log/`).
//! - [`rocks`]: the storage engine, RocksDB (`engine/` and `staging/`).
//! - [`space`]: free space monitoring and the ballast file.
//! - [`buffers`]: the sizes of the engine and the log on this node.
//! - [`memory_dir`]: a temporary data directory for development.

pub mod buffers;
pub mod data_dir;
pub mod disk_errors;
pub mod log;
pub mod memory_dir;
pub mod rocks;
pub mod space;

pub use data_dir::{DataDir, OpenError};
pub use kv_disk_format::identity::{self, Identity};
pub use log::{EngineLog, LogConfig};
pub use memory_dir::MemoryDir;
pub use rocks::{RocksConfig, RocksStore};
pub use space::{SpaceConfig, SpaceMonitor, VolumeSize, WriteMode};

use std::fs::File;
use std::io;
use std::path::Path;

use kv_core::store::Error;
use rustix::io::Errno;

/// Converts a file system error to [`Error::Full`] if freeing space would help, and otherwise to
/// [`Error::Failed`].
pub(crate) fn io_error(action: &str, path: &Path, error: &io::Error) -> Error {
    let text = format!("{action} {}: {error}", path.display());
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Full(text),
        _ => Error::Failed(text),
    }
}

/// Whether an error is `EIO`, with which a disk reports a sector that it cannot read.
pub(crate) fn is_eio(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

/// Reads a file. Returns `None` only if it does not exist. A repeated `EIO` is corruption.
pub(crate) fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match std::fs::read(path).or_else(|_| std::fs::read(path)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if is_eio(&error) => Err(corrupt(path, error.to_string())),
        Err(error) => Err(io_error("reading", path, &error)),
    }
}

/// Reads a file that must exist.
fn read(path: &Path) -> Result<Vec<u8>, Error> {
    read_if_exists(path)?.ok_or_else(|| corrupt(path, "it is missing".into()))
}

fn corrupt(path: &Path, detail: String) -> Error {
    Error::Corrupt {
        place: path.display().to_string(),
        detail,
    }
}

/// Removes a directory with its contents, if it exists.
fn remove_dir(dir: &Path) -> Result<(), Error> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error("removing", dir, &error))
        }
        _ => Ok(()),
    }
}

/// Makes a directory's entries durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
