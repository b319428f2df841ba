//! The errors of the local platform, with advice for the user.

use std::io;
use std::path::{Path, PathBuf};

use kv_operator_core::exit::Exit;

/// An error from the local platform.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a file or directory failed.
    #[error("cannot {verb} {}", path.display())]
    Io {
        /// The operation, such as "open".
        verb: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another `kv-operator` holds the directory lock.
    #[error(
        "{} is in use by another kv-operator{}; stop it first with Ctrl-C or `kv-operator local stop --dir {}`",
        dir.display(), pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default(), dir.display()
    )]
    Locked {
        /// The cluster's directory.
        dir: PathBuf,
        /// The lock holder's PID, if it is the cluster's operator.
        pid: Option<u32>,
    },
    /// A node's directory is locked by a process that this operator does not supervise or cannot
    /// find.
    #[error("another process{} is running the node in {}; stop that process first", pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default(), dir.display())]
    NodeLocked {
        /// The node's directory.
        dir: PathBuf,
        /// The lock holder's PID, if known.
        pid: Option<u32>,
    },
    /// A file cannot be parsed.
    #[error("{} is corrupt ({})", path.display(), remedy(path))]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A file was written by a newer operator.
    #[error("{} has format {found}, but this kv-operator supports only formats up to {supported}; use a newer kv-operator", path.display())]
    UnsupportedFormat {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The newest supported format version.
        supported: u32,
    },
    /// The directory belongs to a cluster with another name.
    #[error("{} holds cluster {found:?}, not {expected:?}; choose another --dir, or restore metadata.name", dir.display())]
    OtherCluster {
        /// The directory.
        dir: PathBuf,
        /// The name of the cluster in the directory.
        found: String,
        /// The name in the manifest.
        expected: String,
    },
    /// The directory already has another cluster ID, which is never overwritten.
    #[error("{} already holds the identity of another cluster; choose another --dir", path.display())]
    IdentityConflict {
        /// The file.
        path: PathBuf,
    },
    /// A step needs the identity file, which does not exist.
    #[error("{} is missing; it holds the cluster's identity, so restore it from a backup", path.display())]
    IdentityMissing {
        /// The file.
        path: PathBuf,
    },
    /// The first access configuration cannot be built, so no node can start.
    #[error("{why}")]
    Access {
        /// The unusable Secret, and the next step.
        why: String,
    },
    /// A certificate cannot be generated.
    #[error("cannot generate the certificate {}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: rcgen::Error,
    },
    /// Another program is listening on a node's port.
    #[error(
        "port {port} of {node} is in use by another program; stop that program, and {node} will start automatically"
    )]
    PortInUse {
        /// The node.
        node: String,
        /// The port.
        port: u16,
    },
    /// No port is free.
    #[error("cannot find a free port on 127.0.0.1")]
    NoFreePort(#[source] io::Error),
    /// The `kv-node` binary was not found.
    #[error(
        "kv-node was not found next to kv-operator or in PATH; build it with `cargo build -p kv-node`, or pass --node-binary"
    )]
    NoNodeBinary,
    /// No operator has run a pipeline of this name.
    #[error("the cluster in {} runs no pipeline named {name}; add it to the manifest, or read in the operator's output why it cannot run, such as a missing Secret", dir.display())]
    NoPipeline {
        /// The name of the pipeline.
        name: String,
        /// The cluster's directory.
        dir: PathBuf,
    },
    /// The `--node-binary` path is not an executable file.
    #[error("{} is not an executable file; pass the path of kv-node to --node-binary", path.display())]
    NotExecutable {
        /// The path that the user gave.
        path: PathBuf,
    },
    /// The command requires a stopped cluster.
    #[error("nodes are still running: {}; stop the cluster first with `kv-operator local stop --dir {}`", nodes.join(", "), dir.display())]
    StillRunning {
        /// The names of the running nodes.
        nodes: Vec<String>,
        /// The cluster's directory.
        dir: PathBuf,
    },
    /// The directory contains no cluster.
    #[error("{} contains no cluster; set --dir to the directory that `kv-operator local` printed at startup", dir.display())]
    NoCluster {
        /// The directory.
        dir: PathBuf,
    },
    /// A process cannot be signalled.
    #[error("cannot signal {node} (pid {pid})")]
    Signal {
        /// The node.
        node: String,
        /// The process ID.
        pid: u32,
        /// The underlying error.
        source: io::Error,
    },
}

/// Returns the remedy for a corrupt file. Only the identity cannot be recovered without a backup.
fn remedy(path: &Path) -> &'static str {
    match path.file_name().and_then(|name| name.to_str()) {
        Some("status.json" | "operations.json" | "meta.json") => {
            "move it away, and it will be recreated"
        }
        Some("authorities.json") => {
            "stop the cluster and move the file's directory away, and the certificates will be recreated"
        }
        Some("access-ledger.json") => "move it away, and all generated keys will be replaced",
        Some("node.json")
            if path
                .ancestors()
                .nth(2)
                .is_some_and(|it| it.ends_with("caches")) =>
        {
            "move it away, and it will be recreated"
        }
        Some("node.json") => {
            "restore it from a backup, or move the file's directory away and `replace` the node"
        }
        _ => "restore it from a backup, or delete the cluster and create it again",
    }
}

impl Error {
    /// Returns a function that wraps an I/O error with the operation and its path.
    pub fn io(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { verb, path, source }
    }

    /// Returns the exit status for this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Io { source, .. } => Exit::from_io(source),
            Self::Locked { .. } | Self::NodeLocked { .. } | Self::StillRunning { .. } => {
                Exit::TemporaryFailure
            }
            Self::Corrupt { .. } => Exit::DataError,
            Self::UnsupportedFormat { .. }
            | Self::OtherCluster { .. }
            | Self::IdentityConflict { .. }
            | Self::Access { .. }
            | Self::IdentityMissing { .. } => Exit::Configuration,
            Self::Certificate { .. } => Exit::Software,
            Self::PortInUse { .. }
            | Self::NoFreePort(_)
            | Self::NoNodeBinary
            | Self::NotExecutable { .. } => Exit::Unavailable,
            Self::NoCluster { .. } | Self::NoPipeline { .. } => Exit::NoInput,
            Self::Signal { .. } => Exit::NoPermission,
        }
    }

    /// Returns the next step for the user, if the error message does not include one.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        let Self::Io { source, .. } = self else {
            return None;
        };
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Some("free some space on that disk and try again")
            }
            io::ErrorKind::PermissionDenied => {
                Some("grant this user access to it, or choose another --dir")
            }
            io::ErrorKind::ReadOnlyFilesystem => Some("choose a writable --dir"),
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
                Some("choose a --dir that is a directory")
            }
            io::ErrorKind::NotFound => Some("check the path"),
            _ => Some("check the disk and the kernel log"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_advises_deleting_the_cluster_for_a_recoverable_file() {
        let message = |path: &str| {
            let source = serde_json::from_str::<u8>("{").expect_err("invalid JSON");
            let path = path.into();
            Error::Corrupt { path, source }.to_string()
        };
        for path in [
            "status.json",
            "operations.json",
            "tls/authorities.json",
            "nodes/rides-1/node.json",
            "nodes/rides-1/meta.json",
        ] {
            let message = message(path);
            assert!(
                message.contains("away") && !message.contains("delete"),
                "{message}"
            );
        }
        assert!(message("cluster.json").contains("restore it from a backup"));
    }
}
