//! `kv-operator local stop`: asks the operator that works there to stop, or stops the nodes itself.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::Instant;

use super::shutdown::{self, GRACE, Progress};
use super::{Error, status};
use crate::platform::local;
use crate::platform::local::dir::{Dir, Lock};

/// Beyond what each node may take.
const SLACK: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// Stops a cluster; `report` hears of each node that this very process stops.
///
/// # Errors
/// There is no cluster, or it does not stop in time.
pub async fn stop(root: &Path, report: impl FnMut(Progress)) -> Result<(), Error> {
    let (dir, _) = status::find(root)?;
    let _lock = lock(&dir).await?;
    // What the operator left, if there was one.
    shutdown::stop_all(&dir, GRACE, report).await?;
    status::note_stopped(&dir).await;
    Ok(())
}

/// Waits for the lock. The operator that looks after the cluster is asked to stop; a delete, or another stop, ends by itself.
async fn lock(dir: &Dir) -> Result<Lock, Error> {
    let nodes = u32::try_from(dir.node_dirs()?.len()).unwrap_or(u32::MAX);
    let patience = GRACE.saturating_mul(nodes) + SLACK;
    let deadline = Instant::now() + patience;
    let mut asked = None;
    loop {
        let pid = match dir.lock() {
            Err(local::Error::Locked { pid, .. }) => pid,
            result => return Ok(result?),
        };
        if let Some(operator) = dir.operator().filter(|found| asked.as_ref() != Some(found)) {
            let refused = |source| local::Error::Signal {
                node: "kv-operator".into(),
                pid: operator.pid,
                source,
            };
            operator.signal(Signal::TERM).map_err(refused)?;
            asked = Some(operator);
        }
        if Instant::now() >= deadline {
            return Err(Error::StillWorking {
                dir: dir.root().to_owned(),
                pid,
                seconds: patience.as_secs(),
            });
        }
        tokio::time::sleep(POLL).await;
    }
}
