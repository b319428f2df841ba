//! Watches the manifest by polling. Editors replace files in too many ways for file system
//! notifications to be reliable.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use crate::commands::manifest_file::is_stdin;

/// The state of the manifest at the last poll.
#[derive(Debug)]
pub struct Watch {
    path: PathBuf,
    /// A pipe (`-f <(…)` or `-f -`) can be read only once.
    is_pipe: bool,
    fingerprint: Option<Fingerprint>,
    text: Option<String>,
}

/// The result of a poll.
#[derive(Debug)]
pub enum Change {
    /// Nothing has changed.
    None,
    /// The file has new content.
    Text(String),
    /// The file has disappeared. This is reported once.
    Missing,
    /// The file has become unreadable. This is reported once.
    Unreadable(io::Error),
}

/// File metadata that changes with the content, or when a symlink points to another file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    file: (u64, u64),
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Watch {
    /// Starts watching a file whose current content is `text`.
    #[must_use]
    pub fn new(path: &Path, text: String) -> Self {
        let found = std::fs::metadata(path).ok();
        Self {
            path: path.to_owned(),
            is_pipe: is_stdin(path) || found.as_ref().is_some_and(|found| !found.is_file()),
            fingerprint: found.as_ref().map(Fingerprint::of),
            text: Some(text),
        }
    }

    /// Checks the file for changes.
    pub fn poll(&mut self) -> Change {
        if self.is_pipe {
            return Change::None;
        }
        let fingerprint = std::fs::metadata(&self.path)
            .ok()
            .as_ref()
            .map(Fingerprint::of);
        if self.text.is_some()
            && fingerprint.is_some_and(Fingerprint::is_old)
            && fingerprint == self.fingerprint
        {
            return Change::None;
        }
        match std::fs::read_to_string(&self.path) {
            Ok(text) => {
                self.fingerprint = fingerprint;
                if self.text.as_ref() == Some(&text) {
                    return Change::None;
                }
                self.text = Some(text.clone());
                Change::Text(text)
            }
            Err(_) if self.text.is_none() => Change::None,
            Err(error) => {
                self.text = None;
                if error.kind() == io::ErrorKind::NotFound {
                    Change::Missing
                } else {
                    Change::Unreadable(error)
                }
            }
        }
    }

    /// Makes the next poll report the content again, because it could not be applied.
    pub fn reset(&mut self) {
        self.text = None;
    }
}

impl Fingerprint {
    fn of(found: &Metadata) -> Self {
        Self {
            file: (found.dev(), found.ino()),
            bytes: found.len(),
            modified: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        }
    }

    /// Returns whether the timestamps are old enough to trust. A file can change twice within the
    /// granularity of its timestamps.
    fn is_old(self) -> bool {
        let last = self.modified.0.max(self.changed.0);
        Timestamp::now().as_second() - last >= 2
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn reports_each_change_once() {
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("cluster.yaml");
        std::fs::write(&path, "a").expect("written");
        let mut watch = Watch::new(&path, "a".into());
        assert!(matches!(watch.poll(), Change::None));
        std::fs::write(&path, "b").expect("written");
        assert!(matches!(watch.poll(), Change::Text(text) if text == "b"));
        assert!(matches!(watch.poll(), Change::None));
        watch.reset();
        assert!(matches!(watch.poll(), Change::Text(text) if text == "b"));
        std::fs::remove_file(&path).expect("removed");
        assert!(matches!(watch.poll(), Change::Missing));
        assert!(matches!(watch.poll(), Change::None));
        std::fs::write(&path, "b").expect("written");
        assert!(matches!(watch.poll(), Change::Text(_)));
    }

    #[test]
    fn detects_a_retargeted_symlink() {
        let dir = tempfile::tempdir().expect("directory");
        let long_ago = SystemTime::now() - Duration::from_secs(3600);
        for name in ["a", "b"] {
            let path = dir.path().join(name);
            std::fs::write(&path, name).expect("written");
            let file = std::fs::File::open(&path).expect("opened");
            file.set_modified(long_ago).expect("aged");
        }
        let link = dir.path().join("cluster.yaml");
        std::os::unix::fs::symlink("a", &link).expect("linked");
        let mut watch = Watch::new(&link, "a".into());
        std::fs::remove_file(&link).expect("removed");
        std::os::unix::fs::symlink("b", &link).expect("linked");
        assert!(matches!(watch.poll(), Change::Text(text) if text == "b"));
    }

    #[test]
    fn does_not_poll_pipes_or_devices() {
        for path in ["/dev/null", "-"] {
            let mut watch = Watch::new(Path::new(path), "a".into());
            assert!(matches!(watch.poll(), Change::None), "{path}");
        }
    }
}
