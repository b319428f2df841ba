//! Adds a delay to each sync of the nodes, or models a whole cloud volume. It preloads the library
//! with which the process tests inject slow disks.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::Setup;

const SOURCE: &str = include_str!("../../harness/faulty_disk.c");

/// A delay of `--sync-ms` for each process that runs [`SlowDisk::script`].
#[derive(Debug)]
pub struct SlowDisk {
    library: PathBuf,
    /// Starts with two 64-bit numbers: the delay in ms, and the count of delayed syncs.
    fault_file: PathBuf,
    /// Only files below this directory are slow.
    directory: PathBuf,
    delay_ms: u32,
}

impl SlowDisk {
    /// Compiles the library.
    ///
    /// # Errors
    /// Fails if `gcc` is missing.
    pub fn new(setup: &Setup) -> anyhow::Result<SlowDisk> {
        let dir = setup.dir("slow-disk")?.canonicalize()?;
        let disk = SlowDisk {
            library: dir.join("disk.so"),
            fault_file: dir.join("faults"),
            directory: setup.data.canonicalize()?,
            delay_ms: setup.sync_ms,
        };
        let source = dir.join("disk.c");
        std::fs::write(&source, SOURCE)?;
        std::fs::write(&disk.fault_file, i64::from(disk.delay_ms).to_ne_bytes())?;
        let status = Command::new("gcc")
            .args(["-shared", "-fPIC", "-O1", "-o"])
            .args([&disk.library, &source])
            .arg("-ldl")
            .status()
            .context("cannot run gcc: install it")?;
        ensure!(status.success(), "cannot compile {}", source.display());
        Ok(disk)
    }

    /// Returns the shell command that makes the disk slow for the programs that the shell starts.
    pub fn script(&self) -> String {
        format!(
            "export LD_PRELOAD='{}' FAULT_FILE='{}' FAULT_DIRECTORY='{}'",
            self.library.display(),
            self.fault_file.display(),
            self.directory.display()
        )
    }

    /// Returns the number of syncs that have been delayed in all processes.
    fn delayed_syncs(&self) -> anyhow::Result<i64> {
        let faults = std::fs::read(&self.fault_file)?;
        let count = faults
            .get(8..16)
            .context("no node has loaded the library")?;
        Ok(i64::from_ne_bytes(count.try_into()?))
    }

    /// Checks that the delay has taken effect.
    ///
    /// # Errors
    /// Fails if the nodes have synced without it.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.delay_ms == 0 || self.delayed_syncs()? > 0,
            "no sync was delayed, so the results would be those of a fast disk"
        );
        Ok(())
    }
}

/// A modelled cloud volume for each node that runs [`CloudVolumes::script`].
#[derive(Debug)]
pub struct CloudVolumes {
    library: PathBuf,
    /// Holds the fault file of each node.
    dir: PathBuf,
}

/// The counters of a volume, with their offsets in the fault file.
#[derive(Clone, Copy, Debug)]
pub enum Counter {
    Reads = 72,
    ReadBytes = 80,
    WrittenBytes = 88,
}

impl CloudVolumes {
    const MODE_OFFSET: u64 = 64;

    pub fn new(setup: &Setup) -> anyhow::Result<CloudVolumes> {
        Ok(CloudVolumes {
            library: SlowDisk::new(setup)?.library,
            dir: setup.dir("volumes")?.canonicalize()?,
        })
    }

    /// Returns the shell command that loads the model. It must run in the node's directory.
    pub fn script(&self) -> String {
        format!(
            r#"export LD_PRELOAD='{}' FAULT_FILE='{}'/"${{PWD##*/}}" FAULT_DIRECTORY="$(pwd -P)/data""#,
            self.library.display(),
            self.dir.display()
        )
    }

    /// Switches the delays of the started nodes on or off. The first call starts the counters.
    pub fn set_slow(&self, is_slow: bool) -> anyhow::Result<()> {
        let mode = 1 + i64::from(is_slow);
        for entry in self.dir.read_dir()? {
            let file = File::options().write(true).open(entry?.path())?;
            file.write_all_at(&mode.to_ne_bytes(), Self::MODE_OFFSET)?;
        }
        Ok(())
    }

    /// Returns the sum of a counter over all nodes.
    pub fn total(&self, counter: Counter) -> anyhow::Result<f64> {
        let (mut total, mut bytes) = (0, [0; 8]);
        for entry in self.dir.read_dir()? {
            File::open(entry?.path())?.read_exact_at(&mut bytes, counter as u64)?;
            total += u64::from_ne_bytes(bytes);
        }
        Ok(total as f64)
    }
}
