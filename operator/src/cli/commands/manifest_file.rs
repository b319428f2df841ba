//! The file that a person names: a `KvCluster`, with its mistakes told by line.

use std::io::Read;
use std::path::Path;

use super::Error;
use crate::crd::KvCluster;
use crate::crd::manifest;

/// Whether a name means the standard input.
#[must_use]
pub fn is_stdin(file: &Path) -> bool {
    file == Path::new("-")
}

/// The text of a file.
///
/// # Errors
/// It is not there, or can't be read.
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

/// The `KvCluster` of a text, as a change from `old` if there is one.
///
/// # Errors
/// All its mistakes.
pub fn parse(file: &Path, text: &str, old: Option<&KvCluster>) -> Result<KvCluster, Error> {
    manifest::parse(text, old).map_err(|mistakes| Error::Mistakes {
        file: file.to_owned(),
        mistakes,
    })
}
