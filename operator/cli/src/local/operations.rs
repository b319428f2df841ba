//! Stores the operation requests in a file. Commands write it, and the operator only reads it. Each
//! write also removes completed requests.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;

use kv_local::Error;
use kv_local::dir::{Dir, read_json, write_file};
use kv_operator_core::model::operations::OperationRequests;
use rustix::fs::FlockOperation;

/// Reads the active operation requests.
///
/// # Errors
/// Fails if the file is unreadable or corrupt.
pub fn read(dir: &Dir) -> Result<OperationRequests, Error> {
    Ok(read_json(&dir.operations())?.unwrap_or_default())
}

/// Updates the operation requests under an exclusive lock.
///
/// # Errors
/// Fails if the file is corrupt, or on an I/O error.
pub fn update(dir: &Dir, change: impl FnOnce(&mut OperationRequests)) -> Result<(), Error> {
    let path = dir.operations();
    let lock_path = dir.operations_lock();
    let opened = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&lock_path);
    let lock = opened.map_err(Error::io("open", &lock_path))?;
    rustix::fs::flock(&lock, FlockOperation::LockExclusive)
        .map_err(|errno| Error::io("lock", &lock_path)(errno.into()))?;
    let before = read(dir)?;
    let mut operations = before.clone();
    change(&mut operations);
    if operations == before {
        return Ok(());
    }
    let corrupt = |source| Error::Corrupt {
        path: path.clone(),
        source,
    };
    write_file(
        &path,
        &serde_json::to_vec_pretty(&operations).map_err(corrupt)?,
    )
}
