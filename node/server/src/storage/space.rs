//! Free space monitoring. User writes stop before the disk is full, and a ballast file reserves
//! space for recovery.
//!
//! ```text
//!   free space                               mode
//!   at least the reserve, max(2 %, 256 MiB)  normal
//!   below the reserve                        user writes are rejected
//!   below a quarter of the reserve           ballast released; Raft entries are rejected too
//! ```
//!
//! Invariant: while the ballast is released, the node accepts neither user writes nor, as a
//! follower, their Raft entries. The released space is therefore used only for flushes, log
//! truncation and metadata. The ballast is allocated again before writes resume.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use kv_core::store::{Result, Space};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::io_error;

/// Free space thresholds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SpaceConfig {
    /// The minimum reserve. User writes are rejected when less than the reserve is free.
    pub reserve_bytes: u64,
    /// The reserve as a fraction (0 to 1) of the file system's size, if that is more than
    /// `reserve_bytes`.
    pub reserve_share: f64,
    pub ballast_bytes: u64,
}

impl Default for SpaceConfig {
    fn default() -> SpaceConfig {
        SpaceConfig {
            reserve_bytes: 256 << 20,
            reserve_share: 0.02,
            ballast_bytes: 64 << 20,
        }
    }
}

impl SpaceConfig {
    /// Returns the number of free bytes below which user writes are rejected, on a file system of
    /// `total` bytes.
    pub fn reserve(&self, total: u64) -> u64 {
        self.reserve_bytes
            .max((total as f64 * self.reserve_share) as u64)
    }
}

/// Which writes the node accepts, given its free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    Normal,
    /// Allows only writes that free space or keep the cluster running: flushes, log truncation,
    /// metadata, and deletions.
    RejectUserWrites,
    /// The ballast is released. The node also rejects Raft entries from partition leaders, but
    /// still applies the entries that it has.
    RecoverOnly,
}

impl WriteMode {
    pub fn rejects_writes(self) -> bool {
        self != WriteMode::Normal
    }

    pub fn rejects_entries(self) -> bool {
        self == WriteMode::RecoverOnly
    }
}

/// The largest observed size of a file system, in bytes, or 0 before the first observation.
#[derive(Debug, Default)]
pub struct VolumeSize(u64);

impl VolumeSize {
    /// Returns whether the volume has grown by more than 1 %. Smaller changes are ignored, because
    /// the size of file systems that share a pool fluctuates.
    pub fn has_grown(&mut self, total: u64) -> bool {
        let is_larger = total > self.0 + self.0 / 100;
        is_larger && std::mem::replace(&mut self.0, total) > 0
    }
}

/// Monitors the file system of a data directory and owns its ballast file.
#[derive(Debug)]
pub struct SpaceMonitor {
    dir: PathBuf,
    ballast: PathBuf,
    config: SpaceConfig,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    mode: WriteMode,
    ballast_held: bool,
}

impl SpaceMonitor {
    /// Starts monitoring `dir`, and allocates the ballast if there is enough space.
    pub fn open(dir: impl Into<PathBuf>, config: SpaceConfig) -> Result<SpaceMonitor> {
        let dir = dir.into();
        let ballast = dir.join("ballast");
        let found = fs::metadata(&ballast).ok().map(|found| found.len());
        let held = found == Some(config.ballast_bytes);
        let state = Mutex::new(State {
            mode: WriteMode::Normal,
            ballast_held: held && config.ballast_bytes > 0,
        });
        let monitor = SpaceMonitor {
            dir,
            ballast,
            config,
            state,
        };
        // A ballast left by a run with other buffer sizes would count as neither free nor held.
        if found.is_some() && !held {
            monitor.remove_ballast()?;
        }
        monitor.check()?;
        Ok(monitor)
    }

    /// Measures the free space, releases or allocates the ballast, and returns the new mode. Call
    /// this in every tick, and after any [`Error::Full`](kv_core::store::Error::Full).
    pub fn check(&self) -> Result<WriteMode> {
        let mut state = self.state.lock();
        let space = self.space()?;
        let (next, action) = decide(&self.config, space, state.ballast_held);
        match action {
            BallastAction::Keep => {}
            BallastAction::Release => self.release(&mut state)?,
            BallastAction::Allocate => self.allocate(&mut state)?,
        }
        if next != state.mode {
            tracing::warn!(free = space.free, total = space.total, mode = ?next, "the write mode changed because of the data directory's free space");
        }
        state.mode = next;
        Ok(next)
    }

    /// Returns the mode as of the last check.
    pub fn mode(&self) -> WriteMode {
        self.state.lock().mode
    }

    pub fn space(&self) -> Result<Space> {
        file_system_space(&self.dir)
    }

    /// Returns the bytes that may be written before the node rejects user writes, and before it
    /// rejects Raft entries.
    pub fn usable_bytes(&self, space: Space) -> [u64; 2] {
        let reserve = self.config.reserve(space.total);
        [reserve, reserve / 4].map(|kept| space.free.saturating_sub(kept))
    }

    fn remove_ballast(&self) -> Result<()> {
        match fs::remove_file(&self.ballast) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io_error("releasing", &self.ballast, &error))
            }
            _ => Ok(()),
        }
    }

    fn release(&self, state: &mut State) -> Result<()> {
        self.remove_ballast()?;
        state.ballast_held = false;
        tracing::warn!(
            bytes = self.config.ballast_bytes,
            "the disk is nearly full: released the space of the ballast file; free space or enlarge the volume"
        );
        Ok(())
    }

    /// Allocates the ballast's blocks. A sparse file would not reserve any space.
    fn allocate(&self, state: &mut State) -> Result<()> {
        let allocated = OpenOptions::new()
            .create(true)
            .truncate(true)
            .write(true)
            .open(&self.ballast)
            .and_then(|file| {
                fallocate(&file, FallocateFlags::empty(), 0, self.config.ballast_bytes)?;
                file.sync_all()
            });
        match allocated {
            Ok(()) => state.ballast_held = true,
            Err(error) => {
                // A partial ballast would use space without being accounted for.
                let _ = fs::remove_file(&self.ballast);
                if error.kind() != io::ErrorKind::StorageFull {
                    return Err(io_error("allocating", &self.ballast, &error));
                }
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BallastAction {
    Keep,
    Release,
    Allocate,
}

/// Decides the write mode and what to do with the ballast. Performs no I/O.
fn decide(config: &SpaceConfig, space: Space, ballast_held: bool) -> (WriteMode, BallastAction) {
    let reserve = config.reserve(space.total);
    let critical = reserve / 4;
    if ballast_held || config.ballast_bytes == 0 {
        return if space.free < critical && ballast_held {
            (WriteMode::RecoverOnly, BallastAction::Release)
        } else if space.free < critical {
            (WriteMode::RecoverOnly, BallastAction::Keep)
        } else if space.free < reserve {
            (WriteMode::RejectUserWrites, BallastAction::Keep)
        } else {
            (WriteMode::Normal, BallastAction::Keep)
        };
    }
    // Require twice the critical space on top of the ballast, so that it is not released again
    // immediately.
    if space.free < config.ballast_bytes + 2 * critical {
        (WriteMode::RecoverOnly, BallastAction::Keep)
    } else if space.free < reserve + config.ballast_bytes {
        (WriteMode::RejectUserWrites, BallastAction::Allocate)
    } else {
        (WriteMode::Normal, BallastAction::Allocate)
    }
}

/// Returns the bytes available to an unprivileged process and the size of the file system.
pub fn file_system_space(dir: &Path) -> Result<Space> {
    let stat = statvfs(dir).map_err(|error| io_error("measuring", dir, &error.into()))?;
    Ok(Space {
        free: stat.f_bavail * stat.f_frsize,
        total: stat.f_blocks * stat.f_frsize,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_size_changes_are_not_growth() {
        let mut size = VolumeSize::default();
        let grown = [1000, 1010, 700, 1000, 1500, 1500].map(|total| size.has_grown(total));
        assert_eq!(grown, [false, false, false, false, true, false]);
    }

    #[test]
    fn releases_ballast_of_other_size_even_if_new_one_does_not_fit() {
        let dir = tempfile::tempdir().unwrap();
        let ballast = dir.path().join("ballast");
        fs::write(&ballast, [0; 4096]).unwrap();
        let config = SpaceConfig {
            ballast_bytes: 1 << 60,
            ..SpaceConfig::default()
        };
        SpaceMonitor::open(dir.path(), config).unwrap();
        assert!(!ballast.exists());
    }

    #[test]
    fn decision_table() {
        use BallastAction::*;
        use WriteMode::*;
        let config = SpaceConfig {
            reserve_bytes: 400,
            reserve_share: 0.02,
            ballast_bytes: 100,
        };
        for (free, total, held, expected) in [
            (5000, 10_000, true, (Normal, Keep)),
            (400, 10_000, true, (Normal, Keep)),
            (399, 10_000, true, (RejectUserWrites, Keep)),
            (100, 10_000, true, (RejectUserWrites, Keep)),
            (99, 10_000, true, (RecoverOnly, Release)),
            (0, 10_000, true, (RecoverOnly, Release)),
            (199, 10_000, false, (RecoverOnly, Keep)),
            (299, 10_000, false, (RecoverOnly, Keep)),
            (300, 10_000, false, (RejectUserWrites, Allocate)),
            (499, 10_000, false, (RejectUserWrites, Allocate)),
            (500, 10_000, false, (Normal, Allocate)),
            // Here 2 % of the total exceeds the minimum reserve.
            (1999, 100_000, true, (RejectUserWrites, Keep)),
            (2000, 100_000, true, (Normal, Keep)),
        ] {
            assert_eq!(
                decide(&config, Space { free, total }, held),
                expected,
                "{free} of {total}, held: {held}"
            );
        }
    }

    #[test]
    fn ballast_allocates_blocks_and_is_restored() {
        let dir = tempfile::tempdir().unwrap();
        let config = SpaceConfig {
            reserve_bytes: 0,
            reserve_share: 0.0,
            ballast_bytes: 1 << 20,
        };
        let monitor = SpaceMonitor::open(dir.path(), config).unwrap();
        let blocks = || {
            fs::metadata(dir.path().join("ballast"))
                .map(|found| std::os::unix::fs::MetadataExt::blocks(&found) * 512)
        };
        assert!(blocks().unwrap() >= 1 << 20);
        monitor.release(&mut monitor.state.lock()).unwrap();
        assert!(blocks().is_err());
        assert_eq!(monitor.check().unwrap(), WriteMode::Normal);
        assert!(blocks().unwrap() >= 1 << 20);
        drop(monitor);
        assert!(
            SpaceMonitor::open(dir.path(), config)
                .unwrap()
                .state
                .lock()
                .ballast_held
        );
    }

    #[test]
    fn rejects_user_writes_below_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let config = SpaceConfig {
            reserve_bytes: u64::MAX / 4,
            reserve_share: 0.0,
            ballast_bytes: 1 << 20,
        };
        let monitor = SpaceMonitor::open(dir.path(), config).unwrap();
        assert_eq!(monitor.mode(), WriteMode::RecoverOnly);
        assert!(!dir.path().join("ballast").exists());
    }
}
