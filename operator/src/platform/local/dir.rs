//! The directory of a local cluster: what lies where, who may touch it, and how files are written.
//!
//! ```text
//! DIR/lock              held by the one command that may change what is here; names the operator that looks after the cluster
//! DIR/cluster.json      the identity, on disk before any node hears of it
//! DIR/status.json       the KvCluster with its spec in force and its status
//! DIR/orders.json       what a person ordered beside the spec
//! DIR/retired/<id>/     what is left of removed nodes, and of clusters that were given up, by cluster id
//! DIR/tls/              CA, and the operator's certificate
//! DIR/nodes/<name>/     node.json, place.json, tls files, pid, log, log.1, data/
//! ```
//!
//! What else lies in one of these directories is somebody else's, and is left alone.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use uuid::Uuid;

use super::process::Process;
use super::{Error, tls};

const RETIRED: &str = "retired";
/// What is added to the name of a file while its next text is written.
const NEXT: &str = "new";

/// Paths below one cluster's directory.
#[derive(Clone, Debug)]
pub struct Dir {
    root: PathBuf,
}

/// The right to change what lies in a directory; given back when dropped or when the process ends, however it ends.
#[derive(Debug)]
pub struct Lock {
    _file: File,
}

impl Dir {
    /// Makes the directory unless it is there.
    ///
    /// # Errors
    /// It can't be made, or is no directory.
    pub fn create(root: &Path) -> Result<Self, Error> {
        make_dir(root)?;
        Self::open(root)
    }

    /// A directory that is there.
    ///
    /// # Errors
    /// It is not there.
    pub fn open(root: &Path) -> Result<Self, Error> {
        let root = root.canonicalize().map_err(Error::io("open", root))?;
        Ok(Self { root })
    }

    /// The directory itself.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The cluster's identity.
    #[must_use]
    pub fn identity(&self) -> PathBuf {
        self.root.join("cluster.json")
    }

    /// The object with its status.
    #[must_use]
    pub fn status(&self) -> PathBuf {
        self.root.join("status.json")
    }

    /// What a person ordered.
    #[must_use]
    pub fn operations(&self) -> PathBuf {
        self.root.join("orders.json")
    }

    /// Held by who changes them.
    #[must_use]
    pub fn operations_lock(&self) -> PathBuf {
        self.root.join("orders.json.lock")
    }

    /// What is left of nodes and clusters that are no more.
    #[must_use]
    pub fn retired(&self, cluster_id: &str) -> PathBuf {
        self.root.join(RETIRED).join(cluster_id)
    }

    /// CA and operator certificate.
    #[must_use]
    pub fn tls(&self) -> PathBuf {
        self.root.join("tls")
    }

    /// All nodes.
    #[must_use]
    pub fn nodes(&self) -> PathBuf {
        self.root.join("nodes")
    }

    /// One node.
    #[must_use]
    pub fn node(&self, name: &str) -> NodeDir {
        NodeDir {
            root: self.nodes().join(name),
        }
    }

    /// The folders of nodes, by the numbers in their names. A disk of its own has `lost+found` beside them, and people put files there.
    ///
    /// # Errors
    /// What the system says.
    pub fn node_dirs(&self) -> Result<Vec<NodeDir>, Error> {
        let nodes = entries(&self.nodes())?.into_iter().map(NodeDir::at);
        let mut found = BTreeMap::new();
        for node in nodes.filter(|node| node.root().is_dir()) {
            let number = node.name().rsplit_once('-').map(|(_, number)| number);
            let number: Option<u64> = number.and_then(|number| number.parse().ok());
            if let Some(number) = number {
                found.insert((number, node.name().to_owned()), node);
            }
        }
        Ok(found.into_values().collect())
    }

    fn lock_file(&self) -> PathBuf {
        self.root.join("lock")
    }

    /// Takes the lock. It writes nothing, so that a cluster can be stopped whose disk is full or read-only.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process holds it.
    pub fn lock(&self) -> Result<Lock, Error> {
        let path = self.lock_file();
        let opened = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path);
        let opened = match opened {
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => File::open(&path),
            opened => opened,
        };
        let file = opened.map_err(Error::io("open", &path))?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Lock { _file: file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(Error::Locked {
                dir: self.root.clone(),
                pid: self.operator().map(|operator| operator.pid),
            }),
            Err(errno) => Err(Error::io("lock", &path)(errno.into())),
        }
    }

    /// Takes the lock for the operator that looks after the cluster, which is the one to ask for its end.
    ///
    /// # Errors
    /// As [`Self::lock`], or what the system says.
    pub fn lock_as_operator(&self) -> Result<Lock, Error> {
        let lock = self.lock()?;
        Process::current()?.write(&self.lock_file())?;
        Ok(lock)
    }

    /// The operator that looks after the cluster, if one does.
    #[must_use]
    pub fn operator(&self) -> Option<Process> {
        let noted = Process::read(&self.lock_file()).ok().flatten();
        noted.filter(Process::is_alive)
    }

    /// Deletes the cluster of this name, and directories that are empty then. What says that there is one goes last: cut short, this can be done again.
    ///
    /// # Errors
    /// What the system says.
    pub fn delete(&self, cluster: &str) -> Result<(), Error> {
        let is_node = |node: &&NodeDir| {
            let name = node.name().rsplit_once('-');
            name.is_some_and(|(name, _)| name == cluster)
        };
        for node in self.node_dirs()?.iter().filter(is_node) {
            remove_if_there(node.root())?;
        }
        let retired = self.root.join(RETIRED);
        for path in entries(&retired)? {
            let name = path.file_name().and_then(|name| name.to_str());
            // By cluster id.
            if name.is_some_and(|name| Uuid::try_parse(name).is_ok()) {
                remove_if_there(&path)?;
            }
        }
        let mut files = tls::files(self).to_vec();
        files.extend([
            self.operations_lock(),
            self.operations(),
            self.identity(),
            self.status(),
        ]);
        for file in files {
            remove_if_there(&file.with_added_extension(NEXT))?;
            remove_if_there(&file)?;
        }
        remove_if_there(&self.lock_file())?;
        for folder in [&self.nodes(), &retired, &self.tls(), &self.root] {
            // Others' files may be in it, or a disk be mounted there.
            let _ = fs::remove_dir(folder);
        }
        Ok(())
    }
}

/// Paths of one node.
#[derive(Clone, Debug)]
pub struct NodeDir {
    root: PathBuf,
}

impl NodeDir {
    /// The paths below a node's directory.
    #[must_use]
    pub const fn at(root: PathBuf) -> Self {
        Self { root }
    }

    /// The directory itself.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        let name = self.root.file_name().and_then(|name| name.to_str());
        name.unwrap_or_default()
    }

    /// What the node is told.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.root.join("node.json")
    }

    /// What the operator notes of it.
    #[must_use]
    pub fn place(&self) -> PathBuf {
        self.root.join("place.json")
    }

    /// What the node keeps.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.root.join("data")
    }

    /// What the node writes to its standard output and error.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.root.join("log")
    }

    /// The log before that.
    #[must_use]
    pub fn old_log(&self) -> PathBuf {
        self.root.join("log.1")
    }

    /// The node's process.
    #[must_use]
    pub fn pid(&self) -> PathBuf {
        self.root.join("pid")
    }

    /// The node's certificate.
    #[must_use]
    pub fn cert(&self) -> PathBuf {
        self.root.join("node.crt")
    }

    /// Its key.
    #[must_use]
    pub fn key(&self) -> PathBuf {
        self.root.join("node.key")
    }
}

/// What lies in a directory; nothing if there is none.
fn entries(path: &Path) -> Result<Vec<PathBuf>, Error> {
    let all = fs::read_dir(path).and_then(|all| all.map(|one| Ok(one?.path())).collect());
    match all {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        all => all.map_err(Error::io("read", path)),
    }
}

/// Makes a directory for its owner alone, and those above it.
///
/// # Errors
/// What the system says.
pub fn make_dir(path: &Path) -> Result<(), Error> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(Error::io("create", path))
}

/// Moves a file or directory, if it is there.
///
/// # Errors
/// What the system says.
pub fn move_if_there(from: &Path, to: &Path) -> Result<(), Error> {
    match fs::rename(from, to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("move", from)(error))
        }
        _ => Ok(()),
    }
}

/// Removes a file or directory with all that is in it, if it is there.
///
/// # Errors
/// What the system says.
pub fn remove_if_there(path: &Path) -> Result<(), Error> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("delete", path)(error))
        }
        _ => Ok(()),
    }
}

/// Replaces a file whole: after a crash there is the old text or the new one, and once this has returned the new one. Only
/// its owner may read it.
///
/// # Errors
/// What the system says.
pub fn write_file(path: &Path, text: &[u8]) -> Result<(), Error> {
    let temporary = path.with_added_extension(NEXT);
    let write = || -> io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(text)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        match path.parent() {
            Some(parent) => File::open(parent)?.sync_all(),
            None => Ok(()),
        }
    };
    write().map_err(Error::io("write", path))
}

/// Writes over a file in its place, which takes no room that it has not: for what a node needs to start on a full disk, and what may be found torn.
///
/// # Errors
/// What the system says.
pub fn write_over(path: &Path, text: &[u8]) -> Result<(), Error> {
    let write = || -> io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        file.write_all(text)?;
        file.set_len(text.len() as u64)?;
        // Of a disk that fails later only what has reached it can still be read.
        file.sync_all()
    };
    write().map_err(Error::io("write", path))
}

/// A file's text, or `None` if there is no such file. Refuses what no file of ours is as long as.
///
/// # Errors
/// What the system says.
pub fn read_file(path: &Path) -> Result<Option<String>, Error> {
    const BYTES_MAX: u64 = 4 << 20;
    let read = || -> io::Result<String> {
        let mut text = String::new();
        File::open(path)?
            .take(BYTES_MAX + 1)
            .read_to_string(&mut text)?;
        if text.len() as u64 > BYTES_MAX {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                "longer than 4 MiB",
            ));
        }
        Ok(text)
    };
    match read() {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("read", path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_the_clusters_outlives_it() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        let id = Uuid::new_v4().to_string();
        let ours = [
            "nodes/rides-1/data/log",
            "nodes/rides-12/node.json",
            "tls/ca.key",
            "tls/operator.crt.new",
            &format!("retired/{id}/rides-2/node.json"),
            "orders.json",
            "cluster.json",
            "status.json",
            "lock",
        ];
        let others = [
            "keep.txt",
            "nodes/rides-1.tar",
            "nodes/walks-1/notes",
            "retired/notes",
            "tls/mine.key",
        ];
        for file in ours.iter().chain(&others) {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().expect("a folder")).expect("created");
            fs::write(path, "").expect("written");
        }
        let nodes = dir.node_dirs().expect("read");
        let names: Vec<&str> = nodes.iter().map(NodeDir::name).collect();
        assert_eq!(names, ["rides-1", "walks-1", "rides-12"]);
        dir.delete("rides").expect("deleted");
        for file in ours {
            assert!(!root.path().join(file).exists(), "{file}");
        }
        for file in others {
            assert!(root.path().join(file).exists(), "{file}");
            fs::remove_file(root.path().join(file)).expect("removed");
        }
        fs::remove_dir(root.path().join("nodes/walks-1")).expect("removed");
        dir.delete("rides").expect("nothing is left");
        assert!(!root.path().exists());
    }
}
