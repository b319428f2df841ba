//! What ends a `local` command.

use std::path::PathBuf;

use super::program;
use crate::cli::commands;
use crate::exit::Exit;
use crate::model::validate;
use crate::platform::local;

/// Why a command ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory or its processes.
    #[error(transparent)]
    Platform(#[from] local::Error),
    /// The stored spec is invalid.
    #[error(transparent)]
    Invalid(#[from] validate::Error),
    /// What does not depend on where the cluster is.
    #[error(transparent)]
    Command(#[from] commands::Error),
    /// Signals can't be caught.
    #[error("can't catch signals")]
    Signals(#[source] std::io::Error),
    /// Nobody said yes.
    #[error("nothing was deleted: say --yes to delete {} with all data of its cluster", dir.display())]
    NotConfirmed {
        /// The directory.
        dir: PathBuf,
    },
    /// Whoever works there did not end in time.
    #[error(
        "another kv-operator{} still works on {} after {seconds} s: look at its terminal",
        pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default(), dir.display()
    )]
    StillWorking {
        /// The directory.
        dir: PathBuf,
        /// Its pid, if it is the operator that looks after the cluster.
        pid: Option<u32>,
        /// How long was waited.
        seconds: u64,
    },
    /// Left by a second Ctrl-C.
    #[error("left without waiting: {} may still run; `{} local stop --dir {}` ends them", nodes.join(", "), program(), dir.display())]
    Interrupted {
        /// The nodes that were not seen to end.
        nodes: Vec<String>,
        /// The directory.
        dir: PathBuf,
    },
}

impl Error {
    /// What to do, where the text does not say it yet.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Platform(error) => error.advice(),
            _ => None,
        }
    }

    /// The exit status that ends the program with this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Platform(error) => error.exit(),
            Self::Command(error) => error.exit(),
            Self::Invalid(_) => Exit::DataError,
            Self::Signals(_) => Exit::System,
            Self::NotConfirmed { .. } => Exit::Usage,
            Self::StillWorking { .. } => Exit::TemporaryFailure,
            Self::Interrupted { .. } => Exit::Interrupted,
        }
    }
}
