//! A node's data directory. It belongs to one node of one cluster, and one process uses it at a
//! time.
//!
//! ```text
//!   LOCK       locked with flock for the lifetime of the process
//!   identity   the cluster and node that own the directory (identity.rs)
//!   engine/    RocksDB
//!   staging/   staged data that is not installed yet
//!   log/       raft-engine
//!   log.damaged/  the files of a log that was replaced by its checkpoint
//!   scratch/   temporary files of restores and exports; emptied at each start
//!   ballast    reserved space that is released when the disk is full
//!   disk_errors  how many runs in a row a disk error has ended (disk_errors.rs)
//!   retired    why this node must never rejoin; exists only if the directory was found to be
//!              corrupt or an outdated copy
//! ```
//!
//! Invariant: nothing in the directory is modified until the lock is held and the identity is
//! verified.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use uuid::Uuid;

use kv_core::version;

use super::identity::{FORMAT, Identity, Incarnation, Malformed};
use super::{EngineLog, RocksStore, is_eio, sync_dir};

/// The name of the marker file that permanently bars the node from its cluster.
const RETIRED: &str = "retired";

/// Why a data directory cannot be used. Each message tells the administrator what to do.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{} is in use by another process: stop that process, or choose another --data-dir", .0.display())]
    Locked(PathBuf),
    #[error("no permission for {}: change its owner to the user that runs the node, or choose another --data-dir", .0.display())]
    Permission(PathBuf),
    #[error("{} belongs to cluster {found}, not to {expected}: choose another --data-dir, or empty it if its data is not needed", .dir.display())]
    OtherCluster {
        dir: PathBuf,
        found: Uuid,
        expected: Uuid,
    },
    #[error("{} belongs to node {found}, not to node {expected}: give each node the directory it had before", .dir.display())]
    OtherNode {
        dir: PathBuf,
        found: u64,
        expected: u64,
    },
    #[error("{} belongs to a cluster that was raised to version {found}, and this build can write version {FORMAT} at most: run the newer build again; the directory was not modified", .dir.display())]
    NewerFormat { dir: PathBuf, found: u32 },
    #[error("the identity in {} is damaged: replace this node with a new one; its data will be rebuilt from its peers", .0.display())]
    DamagedIdentity(PathBuf),
    #[error("{} has data but no identity: restore its file `identity`, or empty it to start a new node", .0.display())]
    LostIdentity(PathBuf),
    #[error("{} is missing or has lost its files, although the node has run before: put it back if it was moved", .0.display())]
    LostStore(PathBuf),
    #[error("the node of {} is retired: {why}", .dir.display())]
    Retired { dir: PathBuf, why: String },
    #[error("the file system of {} is read-only: check the kernel log for disk errors, or remount it read-write", .0.display())]
    ReadOnly(PathBuf),
    #[error("no space left for {}: free up space on its file system", .0.display())]
    Full(PathBuf),
    #[error("cannot use {}: {source}; check the path and the disk", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl OpenError {
    fn io(path: &Path) -> impl FnOnce(io::Error) -> OpenError + '_ {
        |source| match source.kind() {
            io::ErrorKind::PermissionDenied => OpenError::Permission(path.to_owned()),
            io::ErrorKind::ReadOnlyFilesystem => OpenError::ReadOnly(path.to_owned()),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                OpenError::Full(path.to_owned())
            }
            _ => OpenError::Io {
                path: path.to_owned(),
                source,
            },
        }
    }
}

/// A data directory on which this process holds an exclusive lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Option<Identity>,
    /// Closing this file releases the lock.
    _lock: File,
}

impl DataDir {
    /// Creates the directory if necessary, locks it and reads its identity.
    ///
    /// # Errors
    /// Fails if the directory is locked, retired, damaged or inaccessible, or if `expect` is a
    /// (cluster, node) pair and the directory has a different identity.
    pub fn open(
        path: impl Into<PathBuf>,
        expect: Option<(Uuid, u64)>,
    ) -> Result<DataDir, OpenError> {
        let path = path.into();
        create_dir_synced(&path).map_err(OpenError::io(&path))?;
        let lock = lock(&path)?;
        let identity = match read_identity(&path).or_else(|_| read_identity(&path)) {
            // A volume that takes no write either may come back with all its data.
            Err(OpenError::Io { source, .. }) if is_eio(&source) && is_writable(&lock) => {
                return Err(OpenError::DamagedIdentity(path));
            }
            identity => identity?,
        };
        if let (Some(found), Some((cluster, node))) = (identity, expect) {
            if found.cluster != cluster {
                return Err(OpenError::OtherCluster {
                    dir: path,
                    found: found.cluster,
                    expected: cluster,
                });
            }
            if found.node != node {
                return Err(OpenError::OtherNode {
                    dir: path,
                    found: found.node,
                    expected: node,
                });
            }
        }
        if (path.join(RETIRED).try_exists()).map_err(OpenError::io(&path))? {
            let why = DataDir::inspect(&path).1.unwrap_or_default();
            return Err(OpenError::Retired { dir: path, why });
        }
        let dir = DataDir {
            path,
            identity,
            _lock: lock,
        };
        if dir.identity.is_none() && [dir.engine(), dir.log()].iter().any(|part| part.exists()) {
            return Err(OpenError::LostIdentity(dir.path));
        }
        Ok(dir)
    }

    /// Durably marks the node of the directory at `path` as retired, because its disk lost
    /// acknowledged data. The directory can never be opened again.
    ///
    /// # Errors
    /// Fails if the marker file cannot be written.
    pub fn retire(path: &Path, why: &str) -> io::Result<()> {
        replace_atomically(&path.join(RETIRED), why.as_bytes())
    }

    /// Returns `None` if the directory is new and not assigned to a node yet.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Assigns a new directory to a node, with incarnation 0. Does nothing if the directory already
    /// belongs to that node.
    ///
    /// # Errors
    /// Fails if the directory belongs to another cluster or node, or the identity cannot be
    /// written.
    pub fn claim(&mut self, cluster: Uuid, node: u64) -> Result<Identity, OpenError> {
        match self.identity {
            Some(found) if found.cluster != cluster => Err(OpenError::OtherCluster {
                dir: self.path.clone(),
                found: found.cluster,
                expected: cluster,
            }),
            Some(found) if found.node != node => Err(OpenError::OtherNode {
                dir: self.path.clone(),
                found: found.node,
                expected: node,
            }),
            Some(found) => Ok(found),
            None => self.write(Identity {
                format: version::FIRST,
                cluster,
                node,
                incarnation: Incarnation::default(),
            }),
        }
    }

    /// Durably assigns the directory to another cluster, because it is an adopted copy.
    ///
    /// # Errors
    /// Fails if the identity cannot be written.
    pub fn adopt(&mut self, cluster: Uuid) -> Result<(), OpenError> {
        if let Some(found) = self.identity.filter(|found| found.cluster != cluster) {
            self.write(Identity { cluster, ..found })?;
        }
        Ok(())
    }

    /// Checks that a node that has run before still has its log and its engine. Opening them would
    /// create empty ones, and RocksDB would delete the files that it no longer knows.
    ///
    /// # Errors
    /// Returns [`OpenError::LostStore`] with the directory that is lost.
    pub fn check_stores(&self) -> Result<(), OpenError> {
        if self.identity.is_none_or(|it| it.incarnation.counter == 0) {
            return Ok(());
        }
        let (engine, log) = (self.engine(), self.log());
        for (exists, path) in [
            (RocksStore::exists(&engine), engine),
            (EngineLog::exists(&log), log),
        ] {
            if !exists.map_err(OpenError::io(&path))? {
                return Err(OpenError::LostStore(path));
            }
        }
        Ok(())
    }

    /// Durably starts a new incarnation, with the next counter and a new random nonce. Returns
    /// `None` if the directory is not assigned to a node yet. Call it once the log and the engine
    /// exist, because a counter above 0 records that they do.
    pub fn next_incarnation(&mut self) -> Result<Option<Incarnation>, OpenError> {
        let Some(identity) = self.identity else {
            return Ok(None);
        };
        if identity.incarnation.counter == 0 {
            sync_dir(&self.path).map_err(OpenError::io(&self.path))?;
        }
        let (nonce, _) = Uuid::new_v4().as_u64_pair();
        let incarnation = Incarnation {
            counter: identity.incarnation.counter + 1,
            nonce,
        };
        self.write(Identity {
            incarnation,
            ..identity
        })?;
        Ok(Some(incarnation))
    }

    /// Returns the cluster version that is recorded in the directory.
    pub fn version(&self) -> u32 {
        self.identity
            .map_or(version::FIRST, |identity| identity.format)
    }

    /// Durably raises the cluster version that is recorded in the directory at `path`, which this
    /// process must have locked. From then on, builds that cannot write `version` reject the
    /// directory.
    pub fn raise_version(path: &Path, version: u32) -> Result<(), OpenError> {
        match read_identity(path)? {
            Some(identity) if identity.format < version => {
                let file_path = path.join("identity");
                let marked = Identity {
                    format: version,
                    ..identity
                };
                replace_atomically(&file_path, &marked.encode()).map_err(OpenError::io(&file_path))
            }
            Some(_) => Ok(()),
            None => Err(OpenError::LostIdentity(path.to_owned())),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn engine(&self) -> PathBuf {
        DataDir::engine_in(&self.path)
    }

    /// Returns the directory of the engine in the data directory `path`.
    pub fn engine_in(path: &Path) -> PathBuf {
        path.join("engine")
    }

    /// Returns the directory of the log in the data directory `path`.
    pub fn log_in(path: &Path) -> PathBuf {
        path.join("log")
    }

    /// Whether a node has ever stored anything in `path`.
    pub fn has_stores(path: &Path) -> bool {
        // A directory that cannot be searched must fail when it is read.
        let exists = |path: PathBuf| path.try_exists().unwrap_or(true);
        exists(DataDir::engine_in(path)) || exists(DataDir::log_in(path))
    }

    /// Returns the identity of a directory if it is intact, and the reason if it is retired. It
    /// takes no lock and changes nothing.
    pub fn inspect(path: &Path) -> (Option<Identity>, Option<String>) {
        let why = match super::read_if_exists(&path.join(RETIRED)) {
            Ok(why) => why.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()),
            Err(error) => Some(error.to_string()),
        };
        (read_identity(path).ok().flatten(), why)
    }

    pub fn staging(&self) -> PathBuf {
        self.path.join("staging")
    }

    pub fn log(&self) -> PathBuf {
        DataDir::log_in(&self.path)
    }

    fn write(&mut self, identity: Identity) -> Result<Identity, OpenError> {
        let file_path = self.path.join("identity");
        replace_atomically(&file_path, &identity.encode()).map_err(OpenError::io(&file_path))?;
        self.identity = Some(identity);
        Ok(identity)
    }
}

/// Creates a directory if necessary, and syncs its parent.
fn create_dir_synced(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(path)?;
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        _ => sync_dir(Path::new(".")),
    }
}

fn lock(path: &Path) -> Result<File, OpenError> {
    let file_path = path.join("LOCK");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&file_path)
        .map_err(OpenError::io(&file_path))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(OpenError::Locked(path.to_owned())),
        Err(error) => Err(OpenError::io(&file_path)(error.into())),
    }
}

fn is_writable(mut file: &File) -> bool {
    file.write_all(b"\n").is_ok() && file.sync_data().is_ok()
}

fn read_identity(path: &Path) -> Result<Option<Identity>, OpenError> {
    let file_path = path.join("identity");
    let bytes = match fs::read(&file_path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io(&file_path)(error)),
    };
    match Identity::decode(&bytes) {
        Ok(identity) => Ok(Some(identity)),
        Err(Malformed::Newer(found)) => Err(OpenError::NewerFormat {
            dir: path.to_owned(),
            found,
        }),
        Err(Malformed::Damaged) => Err(OpenError::DamagedIdentity(path.to_owned())),
    }
}

/// Replaces a file atomically: a crash leaves either the old or the new contents.
fn replace_atomically(file_path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp_path = file_path.with_extension("new");
    let mut file = File::create(&temp_path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temp_path, file_path)?;
    sync_dir(file_path.parent().unwrap_or(Path::new(".")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: Uuid = Uuid::from_u128(0xfeed);

    #[test]
    fn retired_directory_cannot_be_opened() {
        let dir = tempfile::tempdir().unwrap();
        drop(claimed(dir.path()));
        DataDir::retire(dir.path(), "a bad block").unwrap();
        match DataDir::open(dir.path(), None) {
            Err(OpenError::Retired { why, .. }) => assert_eq!(why, "a bad block"),
            other => panic!("{other:?}"),
        }
    }

    fn claimed(dir: &Path) -> DataDir {
        let mut data = DataDir::open(dir, None).unwrap();
        data.claim(CLUSTER, 3).unwrap();
        data
    }

    #[test]
    fn recorded_version_only_increases() {
        let dir = tempfile::tempdir().unwrap();
        let mut data = claimed(dir.path());
        data.next_incarnation().unwrap();
        assert_eq!(data.version(), version::FIRST);
        for mark in [FORMAT, version::FIRST] {
            DataDir::raise_version(dir.path(), mark).unwrap();
        }
        drop(data);
        let mut data = DataDir::open(dir.path(), Some((CLUSTER, 3))).unwrap();
        assert_eq!(data.version(), FORMAT);
        data.next_incarnation().unwrap();
        assert_eq!(data.version(), FORMAT, "a restart keeps the version");
        DataDir::raise_version(dir.path(), FORMAT + 1).unwrap();
        drop(data);
        let before = fs::read(dir.path().join("identity")).unwrap();
        let error = DataDir::open(dir.path(), Some((CLUSTER, 3))).unwrap_err();
        assert!(
            matches!(error, OpenError::NewerFormat { found, .. } if found == FORMAT + 1)
                && error.to_string().contains("run the newer build again"),
            "{error}"
        );
        assert_eq!(fs::read(dir.path().join("identity")).unwrap(), before);
    }

    #[test]
    fn identity_persists_and_incarnation_increases() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let mut data = DataDir::open(&path, Some((CLUSTER, 3))).unwrap();
        assert_eq!(data.identity(), None);
        assert_eq!(data.next_incarnation().unwrap(), None);
        data.claim(CLUSTER, 3).unwrap();
        let first = data.next_incarnation().unwrap().unwrap();
        drop(data);
        let mut data = DataDir::open(&path, Some((CLUSTER, 3))).unwrap();
        assert_eq!(data.identity().unwrap().incarnation, first);
        let second = data.next_incarnation().unwrap().unwrap();
        assert_eq!((first.counter, second.counter), (1, 2));
        assert_ne!(first.nonce, second.nonce);
    }

    #[test]
    fn lock_excludes_second_process() {
        let dir = tempfile::tempdir().unwrap();
        let held = claimed(dir.path());
        assert!(matches!(
            DataDir::open(dir.path(), None),
            Err(OpenError::Locked(_))
        ));
        drop(held);
        DataDir::open(dir.path(), None).unwrap();
    }

    #[test]
    fn rejects_foreign_or_damaged_identity() {
        let dir = tempfile::tempdir().unwrap();
        drop(claimed(dir.path()));
        let other = DataDir::open(dir.path(), Some((Uuid::nil(), 3))).unwrap_err();
        assert!(
            matches!(other, OpenError::OtherCluster { .. })
                && other.to_string().contains("choose another --data-dir")
        );
        let other = DataDir::open(dir.path(), Some((CLUSTER, 4))).unwrap_err();
        assert!(matches!(
            other,
            OpenError::OtherNode {
                found: 3,
                expected: 4,
                ..
            }
        ));
        assert!(
            DataDir::open(dir.path(), None)
                .unwrap()
                .claim(CLUSTER, 5)
                .is_err()
        );

        let file_path = dir.path().join("identity");
        let mut bytes = fs::read(&file_path).unwrap();
        bytes[8] = 9;
        bytes.push(0);
        fs::write(&file_path, &bytes).unwrap();
        assert!(matches!(
            DataDir::open(dir.path(), None),
            Err(OpenError::NewerFormat { found: 9, .. })
        ));
        fs::write(&file_path, &bytes[..20]).unwrap();
        bytes[8] = 1;
        fs::write(&file_path, &bytes[..20]).unwrap();
        assert!(matches!(
            DataDir::open(dir.path(), None),
            Err(OpenError::DamagedIdentity(_))
        ));
        fs::remove_file(&file_path).unwrap();
        DataDir::open(dir.path(), None).unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        assert!(matches!(
            DataDir::open(dir.path(), None),
            Err(OpenError::LostIdentity(_))
        ));
    }

    #[test]
    fn distinguishes_read_only_from_permission_denied() {
        let error_of = |kind: io::ErrorKind| OpenError::io(Path::new("/data"))(kind.into());
        let error = error_of(io::ErrorKind::ReadOnlyFilesystem);
        assert!(matches!(error, OpenError::ReadOnly(_)), "{error}");
        let error = error_of(io::ErrorKind::PermissionDenied);
        assert!(matches!(error, OpenError::Permission(_)), "{error}");
    }

    #[test]
    fn unreadable_retirement_still_counts() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(DataDir::inspect(dir.path()).1, None);
        fs::create_dir(dir.path().join(RETIRED)).unwrap();
        assert!(DataDir::inspect(dir.path()).1.is_some());
    }

    #[test]
    fn rejects_path_that_is_not_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        let error = DataDir::open(&file, None).unwrap_err();
        assert!(error.to_string().contains("file"), "{error}");
    }
}
