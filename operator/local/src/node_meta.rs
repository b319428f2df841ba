//! `meta.json`: the operator's metadata about a node. The node does not read it.

use std::path::Path;

use kv_operator_core::model::{GROUP_DEFAULT, RestartSettings};
use serde::{Deserialize, Serialize};

use super::Error;
use super::dir::{read_file, write_file};

/// The content of `meta.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeMeta {
    /// The name of the node's group.
    pub group: String,
    /// The group's revision when the node was last started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// The settings behind that revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_with: Option<RestartSettings>,
}

impl NodeMeta {
    /// Reads the metadata. A node that is being prepared has no file yet.
    ///
    /// # Errors
    /// Fails if the file is unreadable or corrupt.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let Some(text) = read_file(path)? else {
            return Ok(Self {
                group: GROUP_DEFAULT.to_owned(),
                revision: None,
                started_with: None,
            });
        };
        serde_json::from_str(&text).map_err(|source| Error::Corrupt {
            path: path.to_owned(),
            source,
        })
    }

    /// Writes the metadata if it has changed.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the existing file is corrupt.
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        if read_file(path)?.is_some() && Self::read(path)? == *self {
            return Ok(());
        }
        let corrupt = |source| Error::Corrupt {
            path: path.to_owned(),
            source,
        };
        write_file(path, &serde_json::to_vec_pretty(self).map_err(corrupt)?)
    }
}
