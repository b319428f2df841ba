//! Limits the memory and the CPU time of processes with cgroups (version 1 or 2). This requires
//! permission to create cgroups.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;

/// The time to wait for a cgroup's removal, which succeeds only after its processes have exited.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A memory limit for each process that runs [`MemoryLimits::script`]. Drop this after the
/// processes have exited.
#[derive(Debug)]
pub struct MemoryLimits {
    parent: Parent,
    bytes: u64,
}

/// The cgroup that contains those of the processes.
#[derive(Debug)]
struct Parent {
    path: PathBuf,
    is_v1: bool,
}

impl Parent {
    fn new(controller: &str) -> anyhow::Result<Parent> {
        let (root, name) = (
            Path::new("/sys/fs/cgroup"),
            format!("ringkv-bench-{}", std::process::id()),
        );
        let is_v1 = root.join(controller).is_dir();
        let path = root.join(if is_v1 { controller } else { "" }).join(name);
        std::fs::create_dir(&path)
            .with_context(|| format!("cannot create {}: run as root", path.display()))?;
        let parent = Parent { path, is_v1 };
        if !is_v1 {
            std::fs::write(
                parent.path.join("cgroup.subtree_control"),
                format!("+{controller}"),
            )?;
        }
        Ok(parent)
    }
}

/// A CPU limit for each of some processes. Drop this after they have exited.
#[derive(Debug)]
pub struct CpuLimits(Parent);

impl CpuLimits {
    /// The period of the limits, which Kubernetes uses too, in µs.
    const PERIOD_US: u64 = 100_000;

    pub fn new() -> anyhow::Result<CpuLimits> {
        Parent::new("cpu").map(CpuLimits)
    }

    /// Limits a running process to this share of one core.
    pub fn limit(&self, pid: u32, percent: u64) -> anyhow::Result<()> {
        let (group, period) = (self.0.path.join(pid.to_string()), Self::PERIOD_US);
        std::fs::create_dir(&group)?;
        let quota = period * percent / 100;
        if self.0.is_v1 {
            std::fs::write(group.join("cpu.cfs_period_us"), period.to_string())?;
            std::fs::write(group.join("cpu.cfs_quota_us"), quota.to_string())?;
        } else {
            std::fs::write(group.join("cpu.max"), format!("{quota} {period}"))?;
        }
        Ok(std::fs::write(group.join("cgroup.procs"), pid.to_string())?)
    }
}

impl MemoryLimits {
    pub fn new(bytes: u64) -> anyhow::Result<MemoryLimits> {
        let parent = Parent::new("memory")?;
        Ok(MemoryLimits { parent, bytes })
    }

    /// Returns the commands that move a shell into a cgroup of its own. A node sizes its caches at
    /// startup, so it must have its limit by then.
    ///
    /// The cgroup is named after the working directory, which is the node's. A restarted node thus
    /// returns to the cgroup that holds its page cache.
    pub fn script(&self) -> String {
        let (parent, bytes) = (self.parent.path.display(), self.bytes);
        let file = if self.parent.is_v1 {
            "memory.limit_in_bytes"
        } else {
            "memory.max"
        };
        format!(
            "group={parent}/$(basename \"$(pwd)\")\nmkdir -p \"$group\"\n\
             echo {bytes} > \"$group/{file}\"\necho $$ > \"$group/cgroup.procs\""
        )
    }
}

impl Drop for Parent {
    fn drop(&mut self) {
        let entries = std::fs::read_dir(&self.path).into_iter().flatten();
        for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
            remove(&entry.path());
        }
        remove(&self.path);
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
