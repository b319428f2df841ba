//! `kv-operator local stop`: signals the running operator to stop, or stops the nodes directly.

use std::path::Path;
use std::time::Duration;

use kv_local::dir::{Dir, Lock};
use rustix::process::Signal;
use tokio::time::Instant;

use super::shutdown::{self, GRACE, Progress};
use super::{Error, status};

/// Extra time to wait for the lock, on top of the grace periods of all nodes.
const SLACK: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// Stops a cluster, or all clusters in the subdirectories of `root`. `report` receives the progress
/// of the nodes that this process stops itself.
///
/// # Errors
/// Fails if there is no cluster or it does not stop in time.
pub async fn stop(root: &Path, mut report: impl FnMut(Progress)) -> Result<(), Error> {
    match status::find(root) {
        Err(Error::SeveralClusters { nested, .. }) => {
            for root in nested {
                stop_one(&root, &mut report).await?;
            }
            Ok(())
        }
        _ => stop_one(root, report).await,
    }
}

async fn stop_one(root: &Path, report: impl FnMut(Progress)) -> Result<(), Error> {
    let (dir, _) = status::find(root)?;
    let _lock = lock(&dir).await?;
    // Stop any nodes that an operator left running.
    shutdown::stop_all(&dir, GRACE, report).await?;
    status::record_stopped(&dir).await;
    Ok(())
}

/// Waits for the directory lock. If the operator holds it, sends it SIGTERM. A `delete` or another
/// `stop` releases the lock without a signal.
async fn lock(dir: &Dir) -> Result<Lock, Error> {
    let nodes = u32::try_from(dir.node_dirs()?.len()).unwrap_or(u32::MAX);
    let timeout = GRACE.saturating_mul(nodes) + SLACK;
    let deadline = Instant::now() + timeout;
    let mut signalled = None;
    loop {
        let pid = match dir.lock() {
            Err(kv_local::Error::Locked { pid, .. }) => pid,
            result => return Ok(result?),
        };
        if let Some(operator) = dir
            .operator()
            .filter(|found| signalled.as_ref() != Some(found))
        {
            let failed = |source| kv_local::Error::Signal {
                node: "kv-operator".into(),
                pid: operator.pid,
                source,
            };
            operator.signal(Signal::TERM).map_err(failed)?;
            signalled = Some(operator);
        }
        if Instant::now() >= deadline {
            return Err(Error::LockTimeout {
                dir: dir.root().to_owned(),
                pid,
                seconds: timeout.as_secs(),
            });
        }
        tokio::time::sleep(POLL).await;
    }
}
