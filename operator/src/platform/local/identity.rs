//! `cluster.json`: the cluster's identity, which is generated once and outlives every node.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Error;
use super::dir::{read_file, write_file};

/// The newest supported format version of `cluster.json`.
pub const FORMAT: u32 = 2;
const ORIGINALS_MAX: usize = 8;

/// The identity of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IdentityFile {
    /// The format version of this file.
    pub format: u32,
    /// The cluster's ID, a UUID that never changes.
    pub cluster_id: String,
    /// The cluster's `metadata.name`.
    pub name: String,
    /// Whether nodes may hold data. It is set before the `Bootstrap` call.
    pub is_formed: bool,
    /// The initial members in the `Bootstrap` call. Empty before that call, and in format 1.
    #[serde(default)]
    pub initial_members: BTreeSet<u64>,
    /// If the cluster is an adopted copy, the ID of its original, then that of the original's
    /// original, and so on. A volume has an earlier ID until its node has started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copied_from: Vec<String>,
}

impl IdentityFile {
    /// Returns the identity that a copy of this cluster gets when it is adopted.
    #[must_use]
    pub fn for_copy(&self) -> Self {
        let originals = std::iter::once(&self.cluster_id).chain(&self.copied_from);
        Self {
            cluster_id: uuid::Uuid::new_v4().to_string(),
            copied_from: originals.take(ORIGINALS_MAX).cloned().collect(),
            ..self.clone()
        }
    }

    /// Returns why the cluster must not use its bucket, its peer regions or a pipeline's sink, if
    /// it is a copy. `connected` is the value of `spec.storage.connectCopy`. It must be the copy's
    /// own ID, so that a copy of the copy does not inherit the permission.
    #[must_use]
    pub fn isolation(&self, connected: Option<&str>) -> Option<String> {
        let (original, id) = (self.copied_from.first()?, &self.cluster_id);
        (connected != Some(id.as_str())).then(|| {
            format!(
                "this cluster is a copy of cluster {original}; check that its backup location, \
                 peer regions and pipelines are meant for it, and then set \
                 spec.storage.connectCopy: {id}"
            )
        })
    }
}

#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// Reads the identity. Returns `None` if there is none yet.
///
/// # Errors
/// Fails if the file is unreadable, corrupt or in a newer format.
pub fn read(path: &Path) -> Result<Option<IdentityFile>, Error> {
    let Some(text) = read_file(path)? else {
        return Ok(None);
    };
    let corrupt = |source| Error::Corrupt {
        path: path.to_owned(),
        source,
    };
    let Format { format } = serde_json::from_str(&text).map_err(corrupt)?;
    if format > FORMAT {
        return Err(Error::UnsupportedFormat {
            path: path.to_owned(),
            found: format,
            supported: FORMAT,
        });
    }
    serde_json::from_str(&text).map(Some).map_err(corrupt)
}

/// Writes the identity durably, in the newest format.
///
/// # Errors
/// Fails on an I/O error.
pub fn write(path: &Path, identity: &IdentityFile) -> Result<(), Error> {
    let identity = IdentityFile {
        format: FORMAT,
        ..identity.clone()
    };
    let text = serde_json::to_vec_pretty(&identity).map_err(|source| Error::Corrupt {
        path: path.to_owned(),
        source,
    })?;
    write_file(path, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_format_1() {
        let text = "{\n  \"format\": 1,\n  \"clusterId\": \"c-1\",\n  \"name\": \"rides\",\n  \"isFormed\": true\n}";
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("cluster.json");
        std::fs::write(&path, text).expect("written");
        let identity = IdentityFile {
            format: 1,
            cluster_id: "c-1".into(),
            name: "rides".into(),
            is_formed: true,
            initial_members: BTreeSet::new(),
            copied_from: Vec::new(),
        };
        assert_eq!(read(&path).expect("read"), Some(identity));
    }

    #[test]
    fn format_2_is_frozen() {
        let text = "{\n  \"format\": 2,\n  \"clusterId\": \"c-1\",\n  \"name\": \"rides\",\n  \"isFormed\": true,\n  \"initialMembers\": [\n    1,\n    3\n  ]\n}";
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("cluster.json");
        let identity = IdentityFile {
            format: 2,
            cluster_id: "c-1".into(),
            name: "rides".into(),
            is_formed: true,
            initial_members: [1, 3].into(),
            copied_from: Vec::new(),
        };
        write(&path, &identity).expect("written");
        assert_eq!(std::fs::read_to_string(&path).expect("read"), text);
        assert_eq!(read(&path).expect("read"), Some(identity));
    }

    #[test]
    fn distinguishes_newer_from_corrupt_files() {
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("cluster.json");
        assert_eq!(read(&path).expect("no file"), None);
        std::fs::write(&path, "{\"format\": 3, \"whatever\": 1}").expect("written");
        assert!(matches!(
            read(&path),
            Err(Error::UnsupportedFormat {
                found: 3,
                supported: 2,
                ..
            })
        ));
        std::fs::write(&path, "{\"format\": 1").expect("written");
        assert!(matches!(read(&path), Err(Error::Corrupt { .. })));
    }
}
