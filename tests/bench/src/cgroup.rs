//! Limits the CPU time and the memory of processes with cgroups (version 1 or 2). This requires
//! permission to create cgroups.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

/// The CFS period. It is short, so that a request rarely waits for the next period.
const PERIOD_US: u64 = 20_000;
/// The time to wait for a cgroup's removal, which succeeds only after its processes have exited.
const TIMEOUT: Duration = Duration::from_secs(5);

/// One cgroup per process. Drop this after the processes have exited.
#[derive(Debug, Default)]
pub struct Limits {
    groups: Vec<PathBuf>,
}

impl Limits {
    /// Limits a process to `cores` CPU cores.
    pub fn limit(&mut self, pid: u32, cores: f64) -> anyhow::Result<()> {
        let name = format!("ringkv-bench-{pid}");
        let quota = (PERIOD_US as f64 * cores) as u64;
        let (v1, v2) = (Path::new("/sys/fs/cgroup/cpu"), Path::new("/sys/fs/cgroup"));
        let (group, settings) = if v1.join("cgroup.procs").exists() {
            let settings = [
                ("cpu.cfs_period_us", PERIOD_US.to_string()),
                ("cpu.cfs_quota_us", quota.to_string()),
            ];
            (v1.join(name), settings.to_vec())
        } else if v2.join("cgroup.subtree_control").exists() {
            let settings = [("cpu.max", format!("{quota} {PERIOD_US}"))];
            (v2.join(name), settings.to_vec())
        } else {
            bail!("no CPU cgroup controller found");
        };
        std::fs::create_dir(&group).with_context(|| group.display().to_string())?;
        self.groups.push(group.clone());
        for (file, value) in settings
            .into_iter()
            .chain([("cgroup.procs", pid.to_string())])
        {
            std::fs::write(group.join(file), value).with_context(|| file.to_owned())?;
        }
        Ok(())
    }
}

impl Drop for Limits {
    fn drop(&mut self) {
        self.groups.iter().for_each(|group| remove(group));
    }
}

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
