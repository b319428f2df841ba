//! Reads a `KvCluster` manifest, and reports its errors with line numbers.

use std::io::Read;
use std::path::Path;

use kv_crd::KvCluster;
use kv_crd::manifest;

use super::Error;

/// Returns whether the path is `-`, which stands for standard input.
#[must_use]
pub fn is_stdin(file: &Path) -> bool {
    file == Path::new("-")
}

/// Reads the manifest from a file or from standard input.
///
/// # Errors
/// Fails if the file does not exist or cannot be read.
pub fn read(file: &Path) -> Result<String, Error> {
    let text = if is_stdin(file) {
        let mut text = String::new();
        std::io::stdin().read_to_string(&mut text).map(|_| text)
    } else {
        std::fs::read_to_string(file)
    };
    text.map_err(|source| match source.kind() {
        std::io::ErrorKind::NotFound => Error::NoFile {
            file: file.to_owned(),
        },
        _ => Error::Read {
            file: file.to_owned(),
            source,
        },
    })
}

/// Parses and validates a manifest, as an update of `old` if that is given.
///
/// # Errors
/// Returns all validation errors in [`Error::InvalidManifest`].
pub fn parse(file: &Path, text: &str, old: Option<&KvCluster>) -> Result<KvCluster, Error> {
    manifest::parse(text, old).map_err(|errors| Error::InvalidManifest {
        file: file.to_owned(),
        errors,
    })
}
