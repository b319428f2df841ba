//! Limits the memory of processes with cgroups (version 1 or 2). This requires permission to create
//! cgroups.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;

/// The time to wait for a cgroup's removal, which succeeds only after its processes have exited.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A memory limit for each process that runs [`MemoryLimits::script`]. Drop this after the
/// processes have exited.
#[derive(Debug)]
pub struct MemoryLimits {
    /// The cgroup that contains those of the processes.
    parent: PathBuf,
    limit_file: &'static str,
    bytes: u64,
}

impl MemoryLimits {
    pub fn new(bytes: u64) -> anyhow::Result<MemoryLimits> {
        let is_v1 = Path::new("/sys/fs/cgroup/memory").is_dir();
        let (root, limit_file) = if is_v1 {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        } else {
            ("/sys/fs/cgroup", "memory.max")
        };
        let parent = Path::new(root).join(format!("ringkv-bench-{}", std::process::id()));
        std::fs::create_dir(&parent)
            .with_context(|| format!("cannot create {}: run as root", parent.display()))?;
        let limits = MemoryLimits {
            parent,
            limit_file,
            bytes,
        };
        if !is_v1 {
            std::fs::write(limits.parent.join("cgroup.subtree_control"), "+memory")?;
        }
        Ok(limits)
    }

    /// Returns the commands that move a shell into a cgroup of its own. A node sizes its caches at
    /// startup, so it must have its limit by then.
    ///
    /// The cgroup is named after the working directory, which is the node's. A restarted node thus
    /// returns to the cgroup that holds its page cache.
    pub fn script(&self) -> String {
        let (parent, file, bytes) = (self.parent.display(), self.limit_file, self.bytes);
        format!(
            "group={parent}/$(basename \"$(pwd)\")\nmkdir -p \"$group\"\n\
             echo {bytes} > \"$group/{file}\"\necho $$ > \"$group/cgroup.procs\""
        )
    }
}

impl Drop for MemoryLimits {
    fn drop(&mut self) {
        let entries = std::fs::read_dir(&self.parent).into_iter().flatten();
        for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
            remove(&entry.path());
        }
        remove(&self.parent);
    }
}

fn remove(group: &Path) {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = std::fs::remove_dir(group) {
        if Instant::now() > deadline {
            eprintln!("cannot remove {}: {error}", group.display());
            break;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
