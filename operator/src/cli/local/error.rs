//! The errors of `kv-operator local`.

use std::path::PathBuf;

use super::program;
use crate::cli::commands;
use crate::exit::Exit;
use crate::model::validate;
use crate::platform::local;

/// An error from a `local` command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error in the cluster's directory or processes.
    #[error(transparent)]
    Platform(#[from] local::Error),
    /// The stored spec is invalid.
    #[error(transparent)]
    Invalid(#[from] validate::Error),
    /// An error from a shared command.
    #[error(transparent)]
    Command(#[from] commands::Error),
    /// The signal handlers cannot be installed.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
    /// The user did not confirm the deletion.
    #[error("nothing was deleted; pass --yes to delete the cluster in {} and all its data", dir.display())]
    NotConfirmed {
        /// The cluster's directory.
        dir: PathBuf,
    },
    /// The process that holds the directory lock did not exit in time.
    #[error(
        "another kv-operator{} is still using {} after {seconds} s; check its output",
        pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default(), dir.display()
    )]
    LockTimeout {
        /// The cluster's directory.
        dir: PathBuf,
        /// The lock holder's PID, if it is the cluster's operator.
        pid: Option<u32>,
        /// The timeout, in seconds.
        seconds: u64,
    },
    /// A second Ctrl-C interrupted the shutdown.
    #[error("shutdown interrupted: {} may still be running; run `{} local stop --dir {}` to finish it", nodes.join(", "), program(), dir.display())]
    Interrupted {
        /// The nodes that had not exited yet.
        nodes: Vec<String>,
        /// The cluster's directory.
        dir: PathBuf,
    },
}

impl Error {
    /// Returns the next step for the user, if the error message does not include one.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Platform(error) => error.advice(),
            _ => None,
        }
    }

    /// Returns the exit status for this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Platform(error) => error.exit(),
            Self::Command(error) => error.exit(),
            Self::Invalid(_) => Exit::DataError,
            Self::Signals(_) => Exit::System,
            Self::NotConfirmed { .. } => Exit::Usage,
            Self::LockTimeout { .. } => Exit::TemporaryFailure,
            Self::Interrupted { .. } => Exit::Interrupted,
        }
    }
}
