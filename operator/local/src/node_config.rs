//! Reads and writes `node.json`, a node's configuration file.

use std::path::Path;

pub use kv_operator_core::platform::node_config::NodeConfig;

use super::Error;
use super::dir::{read_file, read_json, write_file};

/// Reads a node's configuration. Returns `None` if it has none yet.
///
/// # Errors
/// Fails if the file is unreadable or corrupt.
pub fn read(path: &Path) -> Result<Option<NodeConfig>, Error> {
    read_json(path)
}

/// Writes a node's configuration if it has changed.
///
/// # Errors
/// Fails on an I/O error.
pub fn write(path: &Path, config: &NodeConfig) -> Result<(), Error> {
    let text = serde_json::to_vec_pretty(config).map_err(|source| Error::Corrupt {
        path: path.to_owned(),
        source,
    })?;
    let is_unchanged =
        read_file(path).is_ok_and(|old| old.is_some_and(|old| old.as_bytes() == text));
    if is_unchanged {
        Ok(())
    } else {
        write_file(path, &text)
    }
}
