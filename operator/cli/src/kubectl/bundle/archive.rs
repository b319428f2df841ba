//! Writes the archive under a temporary name, and renames it once it is complete.

use std::io;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use tempfile::NamedTempFile;

use super::{Error, redact};

/// A file of the archive, or the reason why that file is missing or incomplete.
pub struct Entry {
    path: String,
    content: Result<Vec<u8>, String>,
}

impl Entry {
    /// Creates a file. Its content must already be redacted.
    pub fn file(path: impl Into<String>, content: impl Into<Vec<u8>>) -> Self {
        Self::new(path, Ok(content.into()))
    }

    /// Creates a line of `errors.txt`.
    pub fn failure(path: impl Into<String>, cause: impl Into<String>) -> Self {
        Self::new(path, Err(cause.into()))
    }

    /// Creates a file or a line of `errors.txt`.
    pub fn new(path: impl Into<String>, content: Result<Vec<u8>, String>) -> Self {
        let path = path.into();
        Self { path, content }
    }
}

/// An archive that is being written. Dropping it deletes the temporary file.
pub struct Archive {
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    /// The directory that holds all files.
    root: String,
    time: Timestamp,
    failures: Vec<String>,
}

impl Archive {
    /// Starts an archive that only its owner can read. Fails if `path` exists.
    pub fn create(path: &Path, root: String, time: Timestamp) -> Result<Self, Error> {
        if path.symlink_metadata().is_ok() {
            return Err(Error::FileExists(path.to_owned()));
        }
        // A temporary file has mode 0600.
        let file = tempfile::Builder::new()
            .prefix("ringkv-support-")
            .suffix(".partial")
            .tempfile_in(path.parent().unwrap_or(path))
            .map_err(|source| write_error(path, source))?;
        Ok(Self {
            tar: tar::Builder::new(GzEncoder::new(file, Compression::default())),
            path: path.to_owned(),
            root,
            time,
            failures: Vec::new(),
        })
    }

    /// Writes the files, and records the failures.
    pub fn add(&mut self, entries: impl IntoIterator<Item = Entry>) -> Result<(), Error> {
        for Entry { path, content } in entries {
            match content {
                Ok(bytes) => self.append(&path, &bytes)?,
                Err(cause) => {
                    let cause = redact::text(&cause).replace('\n', " ");
                    self.failures.push(format!("{path}: {cause}"));
                }
            }
        }
        Ok(())
    }

    fn append(&mut self, path: &str, bytes: &[u8]) -> Result<(), Error> {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.time.as_second().unsigned_abs());
        let path = format!("{}/{path}", self.root);
        let appended = self.tar.append_data(&mut header, path, bytes);
        appended.map_err(|source| write_error(&self.path, source))
    }

    /// Adds `errors.txt`, gives the archive its final name, and returns the failures.
    pub fn finish(mut self) -> Result<Vec<String>, Error> {
        self.failures.sort();
        let lines = self.failures.iter().flat_map(|line| [line.as_str(), "\n"]);
        let text: String = lines.collect();
        self.append("errors.txt", text.as_bytes())?;
        let failed = |source| write_error(&self.path, source);
        let file = self.tar.into_inner().and_then(GzEncoder::finish);
        let file = file.map_err(failed)?;
        file.as_file().sync_all().map_err(failed)?;
        let renamed = file.persist_noclobber(&self.path);
        renamed.map_err(|error| failed(error.error))?;
        Ok(self.failures)
    }
}

fn write_error(path: &Path, source: io::Error) -> Error {
    let path = path.to_owned();
    match source.kind() {
        io::ErrorKind::AlreadyExists => Error::FileExists(path),
        _ => Error::Write { path, source },
    }
}
