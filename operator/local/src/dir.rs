//! The directory of a local cluster: its layout, its lock, and helpers that read and write files.
//!
//! ```text
//! DIR/lock             held by the command that may change the directory; names the operator
//! DIR/cluster.json     the cluster's identity, written before any node learns it
//! DIR/status.json      the KvCluster with its applied spec and its status
//! DIR/operations.json  the operation requests
//! DIR/operator.log     the operator's output; its older part is in operator.log.1
//! DIR/access.json      the access keys and the client certificate, which all nodes read; the
//!                      operator derives it from access-ledger.json
//! DIR/credentials/     the files for clients: <name>.env for each key, and client-ca.crt
//! DIR/token-issuer.json  the issuer of the tokens of service accounts, which the user provides
//! DIR/backup.json      the backup configuration, which all nodes read
//! DIR/backup.salt      the random secret from which its metadata key is derived
//! DIR/retired/<id>/    the files of removed nodes and of reinitialized clusters, by cluster ID
//! DIR/secrets/         the Secrets that the user provides, each as <name>.yaml
//! DIR/tls/             the CA and the operator's certificate
//! DIR/nodes/<name>/    node.json, meta.json, TLS files, pid, log, log.1, data/
//! DIR/caches/<name>/   the same for a proxy of a cache, without meta.json and data/
//! ```
//!
//! Any other files in these directories are left untouched.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::process::Process;
use super::{Error, access, tls};

const RETIRED: &str = "retired";
/// The file by which the operator tells the directory of a pipeline from others.
pub(super) const PIPELINE_SETTINGS: &str = "settings.json";
/// The extension of the temporary file that [`write_file`] renames into place.
const TEMPORARY_EXTENSION: &str = "new";

/// The paths in one cluster's directory.
#[derive(Clone, Debug)]
pub struct Dir {
    root: PathBuf,
}

/// The exclusive lock on a cluster's directory. It is released on drop or when the process exits.
#[derive(Debug)]
pub struct Lock {
    _file: File,
}

impl Dir {
    /// Opens the directory, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the path cannot be created or is not a directory.
    pub fn create(root: &Path) -> Result<Self, Error> {
        create_dir(root)?;
        Self::open(root)
    }

    /// Opens an existing directory.
    ///
    /// # Errors
    /// Fails if it does not exist.
    pub fn open(root: &Path) -> Result<Self, Error> {
        let root = root.canonicalize().map_err(Error::io("open", root))?;
        Ok(Self { root })
    }

    /// The directory itself.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The file with the cluster's identity.
    #[must_use]
    pub fn identity(&self) -> PathBuf {
        self.root.join("cluster.json")
    }

    /// The file with the `KvCluster` and its status.
    #[must_use]
    pub fn status(&self) -> PathBuf {
        self.root.join("status.json")
    }

    /// The file with the operation requests.
    #[must_use]
    pub fn operations(&self) -> PathBuf {
        self.root.join("operations.json")
    }

    /// The file with the access configuration of the nodes.
    #[must_use]
    pub fn access_config(&self) -> PathBuf {
        self.root
            .join(kv_operator_core::platform::access::FILE_NAME)
    }

    /// The file in which the user names the issuer of the tokens of service accounts, and its keys.
    #[must_use]
    pub fn token_issuer(&self) -> PathBuf {
        self.root.join("token-issuer.json")
    }

    /// The file with the operator's record of the access keys.
    #[must_use]
    pub fn access_ledger(&self) -> PathBuf {
        self.root
            .join(kv_operator_core::platform::access::LEDGER_NAME)
    }

    /// The directory with the keys and the CA for clients.
    #[must_use]
    pub fn credentials(&self) -> PathBuf {
        self.root.join("credentials")
    }

    /// The file with the backup configuration.
    #[must_use]
    pub fn backup_config(&self) -> PathBuf {
        self.root
            .join(kv_operator_core::platform::backup_config::FILE_NAME)
    }

    /// The salt of the backup configuration.
    #[must_use]
    pub fn backup_salt(&self) -> PathBuf {
        self.root.join("backup.salt")
    }

    /// The lock file that serializes updates of the operation requests.
    #[must_use]
    pub fn operations_lock(&self) -> PathBuf {
        self.root.join("operations.json.lock")
    }

    /// The file with a copy of the operator's output.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.root.join("operator.log")
    }

    /// The operator's previous, rotated log.
    #[must_use]
    pub fn old_log(&self) -> PathBuf {
        self.root.join("operator.log.1")
    }

    /// The directory for the files of a cluster's removed nodes, or of a reinitialized cluster.
    #[must_use]
    pub fn retired(&self, cluster_id: &str) -> PathBuf {
        self.root.join(RETIRED).join(cluster_id)
    }

    /// The directory with the CA and the operator's certificate.
    #[must_use]
    pub fn tls(&self) -> PathBuf {
        self.root.join("tls")
    }

    /// The file that stands in for a Secret.
    #[must_use]
    pub fn secret(&self, name: &str) -> PathBuf {
        self.root.join("secrets").join(format!("{name}.yaml"))
    }

    /// The directory of another cluster next to this one, if it exists.
    #[must_use]
    pub fn sibling(&self, cluster: &str) -> Option<Self> {
        Self::open(&self.root.parent()?.join(cluster)).ok()
    }

    /// The parent of the node directories.
    #[must_use]
    pub fn nodes(&self) -> PathBuf {
        self.root.join("nodes")
    }

    /// The directory of one node.
    #[must_use]
    pub fn node(&self, name: &str) -> NodeDir {
        NodeDir {
            root: self.nodes().join(name),
        }
    }

    /// Lists the node directories, sorted by the number at the end of their names. Other entries,
    /// such as `lost+found` or the user's files, are skipped.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn node_dirs(&self) -> Result<Vec<NodeDir>, Error> {
        Self::numbered_dirs(&self.nodes())
    }

    /// The parent of the proxies' directories.
    #[must_use]
    pub fn caches(&self) -> PathBuf {
        self.root.join("caches")
    }

    /// The directory of one proxy.
    #[must_use]
    pub fn proxy(&self, name: &str) -> NodeDir {
        NodeDir::at(self.caches().join(name))
    }

    /// Like [`Self::node_dirs`], for the proxies. Only directories with a proxy's key count,
    /// because those that the manifest does not declare are deleted.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn proxy_dirs(&self) -> Result<Vec<NodeDir>, Error> {
        let mut proxies = Self::numbered_dirs(&self.caches())?;
        proxies.retain(|proxy| proxy.key().exists());
        Ok(proxies)
    }

    /// The directory of the pipelines' workers.
    #[must_use]
    pub fn pipelines(&self) -> PathBuf {
        self.root.join("pipelines")
    }

    /// Returns the directories of the pipelines that an operator has run.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn pipeline_dirs(&self) -> Result<Vec<PathBuf>, Error> {
        let mut all = entries(&self.pipelines())?;
        all.retain(|path| path.join(PIPELINE_SETTINGS).exists());
        Ok(all)
    }

    fn numbered_dirs(parent: &Path) -> Result<Vec<NodeDir>, Error> {
        let nodes = entries(parent)?.into_iter().map(NodeDir::at);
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

    /// Acquires the lock. This writes no data, so that a cluster on a full or read-only disk can
    /// still be stopped.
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

    /// Acquires the lock and records this process as the operator, so that `stop` can signal it.
    ///
    /// # Errors
    /// Fails like [`Self::lock`], or if the lock file cannot be written.
    pub fn lock_as_operator(&self) -> Result<Lock, Error> {
        let lock = self.lock()?;
        Process::current()?.write(&self.lock_file())?;
        Ok(lock)
    }

    /// Returns the cluster's operator process, if one is running.
    #[must_use]
    pub fn operator(&self) -> Option<Process> {
        let recorded = Process::read(&self.lock_file()).ok().flatten();
        recorded.filter(Process::is_alive)
    }

    /// Deletes the files of the named cluster, and any directories that become empty. The files
    /// that identify the cluster are deleted last, so an interrupted deletion can be repeated.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn delete(&self, cluster: &str) -> Result<(), Error> {
        let is_node = |node: &&NodeDir| {
            let name = node.name().rsplit_once('-');
            name.is_some_and(|(name, _)| name == cluster)
        };
        for node in self.node_dirs()?.iter().filter(is_node) {
            remove_if_exists(node.root())?;
        }
        for proxy in self.proxy_dirs()? {
            remove_if_exists(proxy.root())?;
        }
        for pipeline in self.pipeline_dirs()? {
            remove_if_exists(&pipeline)?;
        }
        let retired = self.root.join(RETIRED);
        for path in entries(&retired)? {
            let name = path.file_name().and_then(|name| name.to_str());
            // Only directories that are named after a cluster ID are ours.
            if name.is_some_and(|name| Uuid::try_parse(name).is_ok()) {
                remove_if_exists(&path)?;
            }
        }
        let mut files = tls::files(self).to_vec();
        files.extend(access::client_files(self)?);
        files.extend([
            self.access_config(),
            self.access_ledger(),
            self.old_log(),
            self.log(),
            self.backup_config(),
            self.backup_salt(),
            self.operations_lock(),
            self.operations(),
            self.identity(),
            self.status(),
        ]);
        for file in files {
            remove_if_exists(&file.with_added_extension(TEMPORARY_EXTENSION))?;
            remove_if_exists(&file)?;
        }
        remove_if_exists(&self.lock_file())?;
        let folders = [
            self.nodes(),
            self.caches(),
            self.pipelines(),
            retired,
            self.tls(),
            self.credentials(),
        ];
        for dir_path in folders.iter().chain([&self.root]) {
            // This fails if the directory contains unrelated files or is a mount point.
            let _ = fs::remove_dir(dir_path);
        }
        Ok(())
    }
}

/// The paths in one node's directory.
#[derive(Clone, Debug)]
pub struct NodeDir {
    root: PathBuf,
}

impl NodeDir {
    /// Wraps the path of a node's directory.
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

    /// The node's configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.root.join("node.json")
    }

    /// The operator's metadata about the node.
    #[must_use]
    pub fn meta(&self) -> PathBuf {
        self.root.join("meta.json")
    }

    /// The node's data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.root.join("data")
    }

    /// The file that receives the node's standard output and standard error.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.root.join("log")
    }

    /// The previous, rotated log.
    #[must_use]
    pub fn old_log(&self) -> PathBuf {
        self.root.join("log.1")
    }

    /// The node's PID file.
    #[must_use]
    pub fn pid(&self) -> PathBuf {
        self.root.join("pid")
    }

    /// The node's certificate.
    #[must_use]
    pub fn cert(&self) -> PathBuf {
        self.root.join("node.crt")
    }

    /// The node's private key.
    #[must_use]
    pub fn key(&self) -> PathBuf {
        self.root.join("node.key")
    }
}

/// Lists a directory. Returns an empty list if it does not exist.
///
/// # Errors
/// Fails on an I/O error.
pub fn entries(path: &Path) -> Result<Vec<PathBuf>, Error> {
    let all = fs::read_dir(path).and_then(|all| all.map(|one| Ok(one?.path())).collect());
    match all {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        all => all.map_err(Error::io("read", path)),
    }
}

/// Creates a directory and its parents with mode 0700.
///
/// # Errors
/// Fails on an I/O error.
pub fn create_dir(path: &Path) -> Result<(), Error> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(Error::io("create", path))
}

/// Moves a file or directory, if it exists.
///
/// # Errors
/// Fails on an I/O error.
pub fn move_if_exists(from: &Path, to: &Path) -> Result<(), Error> {
    match fs::rename(from, to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("move", from)(error))
        }
        _ => Ok(()),
    }
}

/// Removes a file, or a directory with its contents, if it exists.
///
/// # Errors
/// Fails on an I/O error.
pub fn remove_if_exists(path: &Path) -> Result<(), Error> {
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

/// Replaces a file atomically and durably, with mode 0600. After a crash, the file has either the
/// old or the new content.
///
/// # Errors
/// Fails on an I/O error.
pub fn write_file(path: &Path, text: &[u8]) -> Result<(), Error> {
    let temporary = path.with_added_extension(TEMPORARY_EXTENSION);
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

/// Overwrites a file in place, which needs no additional disk space but is not atomic. Use it for
/// files that must be written to start a node on a full disk, and whose readers tolerate torn
/// writes.
///
/// # Errors
/// Fails on an I/O error.
pub fn overwrite_in_place(path: &Path, text: &[u8]) -> Result<(), Error> {
    let write = || -> io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        file.write_all(text)?;
        file.set_len(text.len() as u64)?;
        // If the disk fails later, only synced data can still be read.
        file.sync_all()
    };
    write().map_err(Error::io("write", path))
}

/// Reads a text file. Returns `None` if it does not exist.
///
/// # Errors
/// Fails on an I/O error, or if the file exceeds 4 MiB, which none of our files does.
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
                "the file is larger than 4 MiB",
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

/// Reads a JSON file. Returns `None` if it does not exist.
///
/// # Errors
/// Fails if the file is unreadable or corrupt.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    let parsed = read_file(path)?.map(|text| serde_json::from_str(&text));
    parsed.transpose().map_err(|source| Error::Corrupt {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delete_keeps_unrelated_files() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        let id = Uuid::new_v4().to_string();
        let ours = [
            "nodes/rides-1/data/log",
            "nodes/rides-12/node.json",
            "tls/authorities.json",
            "tls/operator.crt.new",
            "access.json",
            "access-ledger.json",
            "credentials/client-ca.crt",
            &format!("retired/{id}/rides-2/node.json"),
            "operations.json",
            "cluster.json",
            "status.json",
            "lock",
        ];
        let others = [
            "keep.txt",
            "credentials/mine.env",
            "nodes/rides-1.tar",
            "nodes/walks-1/notes",
            "retired/notes",
            "tls/mine.key",
        ];
        for file in ours.iter().chain(&others) {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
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
