//! Watches the file of a cluster by looking at it: editors replace files in too many ways for anything finer.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use crate::cli::commands::manifest_file::is_stdin;

/// What was found the last time.
#[derive(Debug)]
pub struct Watch {
    path: PathBuf,
    /// A pipe (`-f <(…)`, `-f -`) has its text once.
    is_pipe: bool,
    stamp: Option<Stamp>,
    text: Option<String>,
}

/// What a look found.
#[derive(Debug)]
pub enum Change {
    /// The text is as before.
    None,
    /// The text is another one.
    Text(String),
    /// The file is gone, for the first time.
    Gone,
    /// The file can't be read, for the first time.
    Unreadable(io::Error),
}

/// What becomes another when the text does, or when a link leads to another file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    file: (u64, u64),
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Watch {
    /// Watches a file whose text is known.
    #[must_use]
    pub fn new(path: &Path, text: String) -> Self {
        let found = std::fs::metadata(path).ok();
        Self {
            path: path.to_owned(),
            is_pipe: is_stdin(path) || found.as_ref().is_some_and(|found| !found.is_file()),
            stamp: found.as_ref().map(Stamp::of),
            text: Some(text),
        }
    }

    /// Looks.
    pub fn poll(&mut self) -> Change {
        if self.is_pipe {
            return Change::None;
        }
        let stamp = std::fs::metadata(&self.path).ok().as_ref().map(Stamp::of);
        if self.text.is_some() && stamp.is_some_and(Stamp::is_old) && stamp == self.stamp {
            return Change::None;
        }
        match std::fs::read_to_string(&self.path) {
            Ok(text) => {
                self.stamp = stamp;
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
                    Change::Gone
                } else {
                    Change::Unreadable(error)
                }
            }
        }
    }

    /// Has the next look find the text anew: nothing came of it.
    pub fn forget(&mut self) {
        self.text = None;
    }
}

impl Stamp {
    fn of(found: &Metadata) -> Self {
        Self {
            file: (found.dev(), found.ino()),
            bytes: found.len(),
            modified: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        }
    }

    /// A file may change twice within the clock's grain: a stamp alone is trusted only if it is older than that.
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
    fn a_change_is_told_once() {
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("cluster.yaml");
        std::fs::write(&path, "a").expect("written");
        let mut watch = Watch::new(&path, "a".into());
        assert!(matches!(watch.poll(), Change::None));
        std::fs::write(&path, "b").expect("written");
        assert!(matches!(watch.poll(), Change::Text(text) if text == "b"));
        assert!(matches!(watch.poll(), Change::None));
        watch.forget();
        assert!(matches!(watch.poll(), Change::Text(text) if text == "b"));
        std::fs::remove_file(&path).expect("removed");
        assert!(matches!(watch.poll(), Change::Gone));
        assert!(matches!(watch.poll(), Change::None));
        std::fs::write(&path, "b").expect("written");
        assert!(matches!(watch.poll(), Change::Text(_)));
    }

    #[test]
    fn a_link_to_another_file_is_a_change_though_both_look_alike() {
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
    fn what_is_no_file_is_read_once() {
        for path in ["/dev/null", "-"] {
            let mut watch = Watch::new(Path::new(path), "a".into());
            assert!(matches!(watch.poll(), Change::None), "{path}");
        }
    }
}
