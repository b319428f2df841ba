//! The errors of `kv-operator local`.

use std::path::PathBuf;

use kv_operator_core::exit::Exit;
use kv_operator_core::model::validate;

use super::program;
use crate::commands;

/// An error from a `local` command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error in the cluster's directory or processes.
    #[error(transparent)]
    Platform(#[from] kv_local::Error),
    /// The stored spec is invalid.
    #[error(transparent)]
    Invalid(#[from] validate::Error),
    /// An error from a shared command.
    #[error(transparent)]
    Command(#[from] commands::Error),
    /// The signal handlers cannot be installed.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
    /// The manifest describes a cluster more than once.
    #[error("{} has several clusters named {cluster}; rename or remove one of them", file.display())]
    DuplicateCluster {
        /// The manifest.
        file: PathBuf,
        /// The name of the cluster.
        cluster: String,
    },
    /// The manifest no longer describes a running cluster.
    #[error("{} has no cluster named {cluster}; restore its document, or restart kv-operator to run without it", file.display())]
    MissingCluster {
        /// The manifest.
        file: PathBuf,
        /// The name of the cluster.
        cluster: String,
    },
    /// The directory for several clusters is that of a single one.
    #[error("{} holds one cluster, but the manifest has several, each of which needs DIR/<name>; move the directory there, or choose another --dir", dir.display())]
    SharedDirectory {
        /// The directory.
        dir: PathBuf,
    },
    /// A command for one cluster was given the directory of several.
    #[error("{} contains several clusters; set --dir to one of {}", dir.display(), nested.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", "))]
    SeveralClusters {
        /// The directory.
        dir: PathBuf,
        /// The directories of the clusters.
        nested: Vec<PathBuf>,
    },
    /// The cluster has no identity or no CA yet.
    #[error("the cluster in {} has no CA yet; wait until its nodes have started", dir.display())]
    NotCreated {
        /// The cluster's directory.
        dir: PathBuf,
    },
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
            Self::Invalid(_) | Self::DuplicateCluster { .. } | Self::MissingCluster { .. } => {
                Exit::DataError
            }
            Self::SharedDirectory { .. } => Exit::Configuration,
            Self::Signals(_) => Exit::System,
            Self::NotConfirmed { .. } | Self::SeveralClusters { .. } => Exit::Usage,
            Self::LockTimeout { .. } | Self::NotCreated { .. } => Exit::TemporaryFailure,
            Self::Interrupted { .. } => Exit::Interrupted,
        }
    }
}
