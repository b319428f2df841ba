//! Stops the nodes one at a time, in descending order of ID. Each node receives SIGINT, and then
//! SIGKILL if it does not exit in time.
//!
//! Only the lock on a node's directory ([`launch`]) determines whether the node is running, so a
//! cluster with corrupt files can still be stopped.

use std::fmt;
use std::time::Duration;

use kv_local::dir::{Dir, NodeDir};
use kv_local::launch;
use kv_local::process::Process;
use rustix::process::Signal;
use tokio::time::Instant;

use super::Error;

/// The time that a node has to exit before it is killed.
pub const GRACE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);

/// A progress event of a shutdown. Each variant holds the node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The node is being asked to exit.
    Stopping(String),
    /// The node has exited.
    Stopped(String),
    /// The node did not exit within [`GRACE`], and is being killed.
    Killed(String),
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopping(name) => write!(f, "{name}: stopping"),
            Self::Stopped(name) => write!(f, "{name}: stopped"),
            Self::Killed(name) => {
                let seconds = GRACE.as_secs();
                write!(
                    f,
                    "{name}: killed because it did not stop within {seconds} s; it will recover at its next start"
                )
            }
        }
    }
}

/// Returns the running nodes, followed by the proxies, which must stop first to commit their
/// buffered writes. The caller must hold the cluster's lock.
///
/// # Errors
/// Fails on an I/O error.
pub fn running(dir: &Dir) -> Result<Vec<NodeDir>, Error> {
    let mut running = Vec::new();
    for node in dir.node_dirs()?.into_iter().chain(dir.proxy_dirs()?) {
        if launch::is_locked(&node)? {
            running.push(node);
        }
    }
    Ok(running)
}

/// Returns the names of the nodes.
#[must_use]
pub fn names(nodes: &[NodeDir]) -> Vec<String> {
    nodes.iter().map(|node| node.name().to_owned()).collect()
}

/// Stops all nodes. It is safe to cancel this at any point and call it again.
///
/// # Errors
/// Fails on an I/O error, or if a node's process cannot be found or signalled.
pub async fn stop_all(
    dir: &Dir,
    grace: Duration,
    mut report: impl FnMut(Progress),
) -> Result<(), Error> {
    // List the nodes again each time, in case one has started in the meantime.
    while let Some(node) = running(dir)?.pop() {
        stop(&node, grace, &mut report).await?;
    }
    Ok(())
}

async fn stop(
    node: &NodeDir,
    grace: Duration,
    report: &mut impl FnMut(Progress),
) -> Result<(), Error> {
    let name = || node.name().to_owned();
    report(Progress::Stopping(name()));
    let deadline = Instant::now() + grace;
    let mut process = None;
    let mut is_killed = false;
    while launch::is_locked(node)? || process.as_ref().is_some_and(Process::is_exiting) {
        if process.is_none() {
            process = Process::of_node(node);
            // Use SIGINT to skip the drain period. All nodes are stopping, so clients have no other
            // node to move to.
            signal(node, process.as_ref(), Signal::INT)?;
        }
        if Instant::now() >= deadline && !is_killed {
            if process.is_none() {
                let dir = node.root().to_owned();
                return Err(kv_local::Error::NodeLocked { dir, pid: None }.into());
            }
            report(Progress::Killed(name()));
            signal(node, process.as_ref(), Signal::KILL)?;
            is_killed = true;
        }
        tokio::time::sleep(POLL).await;
    }
    report(Progress::Stopped(name()));
    Ok(())
}

/// Signals a node's process. `process` is `None` if it was just spawned and cannot be found yet.
fn signal(
    node: &NodeDir,
    process: Option<&Process>,
    signal: Signal,
) -> Result<(), kv_local::Error> {
    let Some(process) = process else {
        return Ok(());
    };
    let failed = |source| kv_local::Error::Signal {
        node: node.name().to_owned(),
        pid: process.pid,
        source,
    };
    process.signal(signal).map_err(failed)
}
