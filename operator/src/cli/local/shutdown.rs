//! Stops nodes in order: the last one first, each asked, waited for, and only then ended by force.
//!
//! Whether a node runs is told by the lock of its folder ([`launch`]) and by nothing else, so that damaged files keep no cluster from being stopped.

use std::fmt;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::Instant;

use super::Error;
use crate::platform::local::dir::{Dir, NodeDir};
use crate::platform::local::process::Process;
use crate::platform::local::{self, launch};

/// How long a node may take to end by itself.
pub const GRACE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);

/// What a shutdown reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A node was asked to end.
    Asked(String),
    /// It did.
    Ended(String),
    /// It did not within [`GRACE`], and is ended by force.
    Killed(String),
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Asked(name) => write!(f, "{name}: asked to stop"),
            Self::Ended(name) => write!(f, "{name}: stopped"),
            Self::Killed(name) => {
                let seconds = GRACE.as_secs();
                write!(
                    f,
                    "{name}: did not stop in {seconds} s, ended by force; it recovers at its next start"
                )
            }
        }
    }
}

/// The nodes that run. For who holds the lock of the cluster.
///
/// # Errors
/// What the system says.
pub fn running(dir: &Dir) -> Result<Vec<NodeDir>, Error> {
    let mut running = Vec::new();
    for node in dir.node_dirs()? {
        if launch::is_held(&node)? {
            running.push(node);
        }
    }
    Ok(running)
}

/// The names of nodes.
#[must_use]
pub fn names(nodes: &[NodeDir]) -> Vec<String> {
    nodes.iter().map(|node| node.name().to_owned()).collect()
}

/// Stops all nodes. May be dropped at any time and begun again.
///
/// # Errors
/// What the system says, or a node's process can't be found or signalled.
pub async fn stop_all(
    dir: &Dir,
    grace: Duration,
    mut report: impl FnMut(Progress),
) -> Result<(), Error> {
    // One that started since the last look is found by the next one.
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
    report(Progress::Asked(name()));
    let deadline = Instant::now() + grace;
    let mut process = None;
    let mut is_killed = false;
    while launch::is_held(node)? || process.as_ref().is_some_and(Process::is_ending) {
        if process.is_none() {
            process = Process::of_node(node);
            // All end: there is no other node that clients could find while this one serves on.
            signal(node, process.as_ref(), Signal::INT)?;
        }
        if Instant::now() >= deadline && !is_killed {
            if process.is_none() {
                let dir = node.root().to_owned();
                return Err(local::Error::NodeRuns { dir, pid: None }.into());
            }
            report(Progress::Killed(name()));
            signal(node, process.as_ref(), Signal::KILL)?;
            is_killed = true;
        }
        tokio::time::sleep(POLL).await;
    }
    report(Progress::Ended(name()));
    Ok(())
}

/// Signals a node's process. One that has just been made is not known yet.
fn signal(node: &NodeDir, process: Option<&Process>, signal: Signal) -> Result<(), local::Error> {
    let Some(process) = process else {
        return Ok(());
    };
    let refused = |source| local::Error::Signal {
        node: node.name().to_owned(),
        pid: process.pid,
        source,
    };
    process.signal(signal).map_err(refused)
}
