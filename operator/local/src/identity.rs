//! Reads and writes `cluster.json`, the cluster's identity.

use std::path::Path;

use kv_operator_core::platform::identity::{FORMAT, IdentityFile};
use serde::Deserialize;

use super::Error;
use super::dir::{read_file, write_file};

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

/// Writes the identity durably.
///
/// # Errors
/// Fails on an I/O error.
pub fn write(path: &Path, identity: &IdentityFile) -> Result<(), Error> {
    let text = serde_json::to_vec_pretty(identity).map_err(|source| Error::Corrupt {
        path: path.to_owned(),
        source,
    })?;
    write_file(path, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_frozen() {
        let text = "{\n  \"format\": 1,\n  \"clusterId\": \"c-1\",\n  \"name\": \"rides\",\n  \"isFormed\": true,\n  \"initialMembers\": [\n    1,\n    3\n  ]\n}";
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("cluster.json");
        let identity = IdentityFile {
            format: 1,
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
                supported: 1,
                ..
            })
        ));
        std::fs::write(&path, "{\"format\": 1").expect("written");
        assert!(matches!(read(&path), Err(Error::Corrupt { .. })));
    }
}
