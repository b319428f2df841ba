//! A temporary data directory in memory, for `kv-node dev --in-memory`.
//!
//! A killed process cannot remove its directory, which would then use memory until the machine
//! restarts. Creating a directory therefore first removes those that no process has locked.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use uuid::Uuid;

use super::space::{SpaceConfig, file_system_space};

const PREFIX: &str = "ringkv-dev-";
/// A directory younger than this may belong to a process that has not locked it yet.
const GRACE_PERIOD: Duration = Duration::from_secs(60);

/// A temporary directory that is removed on drop. It is in `/dev/shm` if that has enough space, and
/// otherwise in the system's temporary directory.
#[derive(Debug)]
pub struct MemoryDir(PathBuf);

impl MemoryDir {
    pub fn new() -> io::Result<MemoryDir> {
        let shared = Path::new("/dev/shm");
        remove_all_abandoned(shared, GRACE_PERIOD);
        let base = if has_enough_space(shared) {
            shared.to_owned()
        } else {
            let base = std::env::temp_dir();
            remove_all_abandoned(&base, GRACE_PERIOD);
            base
        };
        let dir = base.join(format!("{PREFIX}{}", Uuid::new_v4()));
        fs::create_dir_all(&dir)?;
        Ok(MemoryDir(dir))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for MemoryDir {
    fn drop(&mut self) {
        // If this fails, the next start or a reboot removes the directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Returns whether the file system has enough space beyond the reserve. Containers often get a
/// `/dev/shm` of 64 MiB, on which every write would be rejected.
fn has_enough_space(dir: &Path) -> bool {
    let config = SpaceConfig::default();
    file_system_space(dir)
        .is_ok_and(|space| space.free >= 2 * (config.reserve(space.total) + config.ballast_bytes))
}

/// Removes this user's unlocked directories under `base`. Skips those that cannot be inspected.
fn remove_all_abandoned(base: &Path, grace_period: Duration) {
    let Ok(entries) = fs::read_dir(base) else {
        return;
    };
    for entry in entries.flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX);
        if is_ours && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            let _ = remove_if_abandoned(&entry.path(), grace_period);
        }
    }
}

fn remove_if_abandoned(dir: &Path, grace_period: Duration) -> io::Result<()> {
    let lock = File::open(dir.join("LOCK"))?;
    let metadata = lock.metadata()?;
    let age = metadata.modified()?.elapsed().unwrap_or_default();
    if metadata.uid() != rustix::process::geteuid().as_raw() || age < grace_period {
        return Ok(());
    }
    flock(&lock, FlockOperation::NonBlockingLockExclusive)?;
    fs::remove_dir_all(dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::DataDir;

    #[test]
    fn removes_only_abandoned_directories() {
        let base = tempfile::tempdir().unwrap();
        let dir = |name: &str| base.path().join(name);
        let (held, left) = (dir(&format!("{PREFIX}held")), dir(&format!("{PREFIX}left")));
        let (new, other) = (dir(&format!("{PREFIX}new")), dir("other"));
        let holder = DataDir::open(&held, None).unwrap();
        drop(DataDir::open(&left, None).unwrap());
        drop(DataDir::open(&other, None).unwrap());
        // The owner of this directory has not locked it yet.
        fs::create_dir(&new).unwrap();

        remove_all_abandoned(base.path(), GRACE_PERIOD);
        assert!(left.exists(), "it may be about to be locked");
        remove_all_abandoned(base.path(), Duration::ZERO);
        assert!(!left.exists());
        assert!(held.exists() && new.exists() && other.exists());
        drop(holder);
    }
}
