//! The errors of the shared commands.

use std::path::PathBuf;

use kv_crd::manifest::ManifestError;
use kv_operator_core::admin_client;
use kv_operator_core::error_chain::chain;
use kv_operator_core::exit::Exit;
use kv_operator_core::model::validate;

/// An error from a command that works on both platforms.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The manifest is invalid.
    #[error("{}", lines(file, errors))]
    InvalidManifest {
        /// The path as given on the command line.
        file: PathBuf,
        /// All validation errors.
        errors: Vec<ManifestError>,
    },
    /// The manifest does not exist.
    #[error("{} does not exist; pass the path of a KvCluster manifest, such as examples/cluster.yaml", file.display())]
    NoFile {
        /// The path as given on the command line.
        file: PathBuf,
    },
    /// The manifest exists but cannot be read.
    #[error("cannot read {}", file.display())]
    Read {
        /// The path as given on the command line.
        file: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The file with the prices is invalid.
    #[error("{} does not have the format of examples/prices.yaml", file.display())]
    InvalidPrices {
        /// The path as given on the command line.
        file: PathBuf,
        /// The parser's error.
        source: serde_yaml::Error,
    },
    /// The spec is invalid, which admission should have prevented.
    #[error(transparent)]
    Invalid(#[from] validate::Error),
    /// An admin request to the nodes failed.
    #[error("cannot {action}: {message}")]
    Request {
        /// The purpose of the request, such as "split table rides".
        action: String,
        /// The cause and the next step.
        message: String,
        /// Whether the request itself is invalid, so that a retry cannot succeed.
        is_invalid: bool,
    },
    /// A backup, a verification or a restore has ended without success.
    #[error("{subject} failed: {cause}")]
    WorkFailed {
        /// The work and its ID.
        subject: String,
        /// The cause, as the cluster reports it.
        cause: String,
    },
    /// A Secret that the command names is unusable.
    #[error("{0}")]
    Secret(String),
    /// A `cache` command found no proxy, or a proxy has failed it.
    #[error("{0}")]
    Cache(String),
    /// No node responds.
    #[error("no node of the cluster {location} responds; {advice}")]
    Unreachable {
        /// The location of the cluster, such as "in /some/dir".
        location: String,
        /// The next step for the user.
        advice: String,
    },
    /// The cluster has no such node.
    #[error("node {name} not found; choose one of {}", nodes.join(", "))]
    NoNode {
        /// The name or ID that the user gave.
        name: String,
        /// The names of the cluster's nodes.
        nodes: Vec<String>,
    },
    /// The command needs a region, but the spec has none.
    #[error("cluster {cluster} has no region; set spec.regions.name first")]
    NoRegions {
        /// The name of the cluster.
        cluster: String,
    },
    /// The cluster has no such peer.
    #[error("region {name} is not a peer of this cluster, whose peers are [{}]", peers.join(", "))]
    NoRegion {
        /// The name that the user gave.
        name: String,
        /// The names of the cluster's peers.
        peers: Vec<String>,
    },
    /// The node cannot be drained, because the other nodes cannot take its replicas.
    #[error("cannot drain {name}: {reason}; increase spec.nodes first, or use `replace`")]
    CannotDrain {
        /// The node's name.
        name: String,
        /// The placement rule that the drain would violate.
        reason: String,
    },
    /// `--undo` found no request to cancel, and the node is being emptied for another reason.
    #[error("there is no request to {command} {name}; the node is being emptied because {reason}")]
    NotRequested {
        /// The command that makes such a request: `drain` or `replace`.
        command: &'static str,
        /// The node's name.
        name: String,
        /// The reason why the node is being emptied.
        reason: &'static str,
    },
    /// `reinitialize` was given the ID of another cluster.
    #[error(
        "cannot reinitialize: the cluster's ID is {found}, not {given}; check that you selected the right cluster"
    )]
    WrongClusterId {
        /// The ID that the user gave.
        given: String,
        /// The cluster's actual ID.
        found: String,
    },
    /// `reinitialize` was run on a cluster that may still have data.
    #[error("cannot reinitialize: some nodes are still running or hold data ({}); this command requires the condition DataLost=True with the reason AllVolumesEmpty", nodes.join(", "))]
    NotLost {
        /// The names of the nodes that are running or hold data.
        nodes: Vec<String>,
    },
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[source] std::io::Error),
    /// The console cannot open its port.
    #[error("cannot listen on port {port} for the console; choose another one with --port")]
    ConsolePort {
        /// The port on loopback.
        port: u16,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The output cannot be serialized as JSON.
    #[error("cannot serialize the output as JSON")]
    Json(#[source] serde_json::Error),
    /// The output cannot be serialized as YAML.
    #[error("cannot serialize the output as YAML")]
    Yaml(#[source] serde_yaml::Error),
}

impl Error {
    /// Returns the exit status for this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::InvalidManifest { .. }
            | Self::InvalidPrices { .. }
            | Self::Invalid(_)
            | Self::WorkFailed { .. } => Exit::DataError,
            Self::NoFile { .. } | Self::Secret(_) => Exit::NoInput,
            Self::Read { source, .. } => Exit::from_io(source),
            Self::Request {
                is_invalid: false, ..
            }
            | Self::Cache(_)
            | Self::Unreachable { .. } => Exit::Unavailable,
            Self::Request {
                is_invalid: true, ..
            }
            | Self::NoNode { .. }
            | Self::NoRegions { .. }
            | Self::NoRegion { .. }
            | Self::CannotDrain { .. }
            | Self::NotRequested { .. }
            | Self::WrongClusterId { .. }
            | Self::NotLost { .. } => Exit::Usage,
            Self::Output(_) | Self::ConsolePort { .. } => Exit::Io,
            Self::Json(_) | Self::Yaml(_) => Exit::Software,
        }
    }

    /// Describes a failed admin request. `action` completes the phrase "cannot ...".
    ///
    /// The result has no source, so that the user never sees a raw gRPC status.
    pub(super) fn request(action: &str, error: &admin_client::Error) -> Self {
        const RETRY: &str = "check the cluster with the `status` command and try again";
        let is_invalid = error.is_invalid_argument();
        let message = if is_invalid || error.is_rejection() {
            error.reason()
        } else if matches!(error, admin_client::Error::Call { .. }) {
            format!("{error}; {RETRY}")
        } else {
            format!("{}; {RETRY}", chain(error))
        };
        Self::Request {
            action: action.to_owned(),
            message,
            is_invalid,
        }
    }
}

fn lines(file: &std::path::Path, errors: &[ManifestError]) -> String {
    let lines: Vec<String> = errors
        .iter()
        .map(|error| format!("{}:{error}", file.display()))
        .collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn request_errors_hide_the_grpc_status() {
        let describe = |status: Status| {
            let cause = admin_client::Error::Call {
                address: "rides-1:7001".into(),
                status: Box::new(status),
            };
            let error = Error::request("split table rides", &cause);
            (chain(&error), error.exit())
        };
        let expected = || "cannot split table rides: the cause".to_owned();
        assert_eq!(
            describe(Status::invalid_argument("the cause")),
            (expected(), Exit::Usage)
        );
        assert_eq!(
            describe(Status::failed_precondition("the cause")),
            (expected(), Exit::Unavailable)
        );
        let (text, exit) = describe(Status::unavailable("the cause"));
        assert!(
            text.contains("the cause") && text.ends_with("try again"),
            "{text}"
        );
        assert_eq!(exit, Exit::Unavailable);
    }
}
