//! Counts the runs in a row that a disk error has ended, in the file `disk_errors`.
//!
//! A node that fails at every start stays down, and is replaced after the repair delay. A node that
//! fails only after it has joined is never down for that long, so it must report itself.
//!
//! The file is never synced, and its errors are ignored. The page cache outlives the process, even
//! if the disk takes no writes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

const FILE: &str = "disk_errors";
/// A node is damaged after this many runs in a row have ended with a disk error.
const ERRORS_MAX: u8 = 3;
/// An error after a run of this length is the first of a new series.
const HEALTHY_AFTER: Duration = Duration::from_hours(24);
/// How long an exit waits for the file, whose disk may be stalled.
const WRITE_TIMEOUT: Duration = Duration::from_millis(200);

/// The run of this process.
static RUN: OnceLock<Run> = OnceLock::new();

struct Run {
    file: File,
    earlier_errors: u8,
    began: Instant,
}

impl Run {
    /// Takes the count from the file, and leaves 0 for a run that ends in another way.
    fn begin(dir: &Path) -> Option<Run> {
        let path = dir.join(FILE);
        let text = fs::read_to_string(&path).unwrap_or_default();
        let file = File::create(&path).ok()?;
        file.write_all_at(b"0", 0).ok()?;
        Some(Run {
            file,
            earlier_errors: text.parse().unwrap_or(0).min(ERRORS_MAX),
            began: Instant::now(),
        })
    }

    fn damage(&self) -> Option<String> {
        (self.earlier_errors == ERRORS_MAX)
            .then(|| format!("a disk error has stopped the node {ERRORS_MAX} times in a row"))
    }

    fn fail(&self, uptime: Duration) {
        let earlier = self.earlier_errors * u8::from(uptime < HEALTHY_AFTER);
        let _ = self.file.write_all_at(&[b'1' + earlier], 0);
    }
}

/// Begins the run of this process in a data directory. Returns the damage to report, if any.
pub fn begin(dir: &Path) -> Option<String> {
    let run = Run::begin(dir)?;
    RUN.get_or_init(|| run).damage()
}

/// Records that a disk error is about to end this process.
pub fn record() {
    let Some(run) = RUN.get() else { return };
    let (done, wait) = mpsc::sync_channel(1);
    let _ = std::thread::Builder::new().spawn(move || {
        run.fail(run.began.elapsed());
        done.send(())
    });
    let _ = wait.recv_timeout(WRITE_TIMEOUT);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_in_a_row_are_damage() {
        let (short, long) = (Some(Duration::ZERO), Some(HEALTHY_AFTER));
        for (errors_after, is_damaged) in [
            (&[short, short][..], false),
            (&[short, short, short], true),
            (&[short; 20], true),
            (&[long, short, short], true),
            (&[short, short, long], false),
            (&[short, short, None, short], false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let begin = || Run::begin(dir.path()).unwrap();
            for uptime in errors_after {
                let run = begin();
                uptime.inspect(|uptime| run.fail(*uptime));
            }
            assert_eq!(begin().damage().is_some(), is_damaged, "{errors_after:?}");
        }
    }
}
