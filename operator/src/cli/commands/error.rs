//! What ends a command.

use std::path::PathBuf;

use crate::admin_client;
use crate::crd::manifest::ManifestError;
use crate::exit::Exit;
use crate::model::validate;

/// Why a command ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file has mistakes.
    #[error("{}", lines(file, mistakes))]
    Mistakes {
        /// The file, as it was named.
        file: PathBuf,
        /// All that were found.
        mistakes: Vec<ManifestError>,
    },
    /// The file is not there.
    #[error("{} does not exist: write a KvCluster into it, or copy examples/cluster.yaml", file.display())]
    NoFile {
        /// The file, as it was named.
        file: PathBuf,
    },
    /// The file is there, but can't be read.
    #[error("can't read {}", file.display())]
    Read {
        /// The file, as it was named.
        file: PathBuf,
        /// What the system says.
        source: std::io::Error,
    },
    /// The spec is not what admission lets through.
    #[error(transparent)]
    Invalid(#[from] validate::Error),
    /// The nodes refuse, or can't be asked.
    #[error(transparent)]
    DataPlane(admin_client::Error),
    /// What was asked makes no sense for the cluster, by its own word.
    #[error("{0}")]
    Mistake(String),
    /// Nobody can be asked.
    #[error("no node of the cluster {place} answers: {advice}")]
    NobodyAnswers {
        /// Where the cluster is.
        place: String,
        /// What to do.
        advice: String,
    },
    /// There is no such node.
    #[error("there is no node {name}: it is one of {}", nodes.join(", "))]
    NoNode {
        /// What was named.
        name: String,
        /// What there is.
        nodes: Vec<String>,
    },
    /// A node is to be emptied whose copies have nowhere to go while the spec is as it is.
    #[error("{name} can't be drained: {why}; raise spec.nodes first, or `replace` it")]
    Needed {
        /// The node.
        name: String,
        /// What there would be too few of.
        why: String,
    },
    /// There is no such order to be taken back, and the node goes for another reason.
    #[error("there is no order to {what} {name}: {why}")]
    NotRequested {
        /// The command that gives such an order.
        what: &'static str,
        /// The node.
        name: String,
        /// Why it goes.
        why: &'static str,
    },
    /// A confirmation that names another cluster.
    #[error("the cluster there has the id {found}, not {wanted}: confirm with its own id")]
    OtherIdentity {
        /// What was said.
        wanted: String,
        /// What there is.
        found: String,
    },
    /// A cluster is given up that is not lost.
    #[error("{} still run or have data: only a cluster that has lost all of them is given up (DataLost)", nodes.join(", "))]
    NotLost {
        /// Their names.
        nodes: Vec<String>,
    },
    /// The output can't be written.
    #[error("can't write the output")]
    Output(#[source] std::io::Error),
    /// The output can't be made.
    #[error("can't make JSON of the output")]
    Json(#[source] serde_json::Error),
    /// The output can't be made.
    #[error("can't make YAML of the output")]
    Yaml(#[source] serde_yaml::Error),
}

impl Error {
    /// The exit status that ends the program with this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Mistakes { .. } | Self::Invalid(_) => Exit::DataError,
            Self::NoFile { .. } => Exit::NoInput,
            Self::Read { source, .. } => Exit::from_io(source),
            Self::DataPlane(_) | Self::NobodyAnswers { .. } => Exit::Unavailable,
            Self::Mistake(_)
            | Self::NoNode { .. }
            | Self::Needed { .. }
            | Self::NotRequested { .. }
            | Self::OtherIdentity { .. }
            | Self::NotLost { .. } => Exit::Usage,
            Self::Output(_) => Exit::Io,
            Self::Json(_) | Self::Yaml(_) => Exit::Software,
        }
    }
}

impl From<admin_client::Error> for Error {
    /// Of a mistake in what was asked the reason says all: every node would have found it.
    fn from(error: admin_client::Error) -> Self {
        if error.is_invalid_argument() {
            Self::Mistake(error.reason())
        } else {
            Self::DataPlane(error)
        }
    }
}

fn lines(file: &std::path::Path, mistakes: &[ManifestError]) -> String {
    let lines: Vec<String> = mistakes
        .iter()
        .map(|mistake| format!("{}:{mistake}", file.display()))
        .collect();
    lines.join("\n")
}
