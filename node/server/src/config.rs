//! The configuration file of a cluster node, `node.json`. The operator writes the same field names.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Deserialize;

/// The contents of `node.json`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeConfig {
    pub cluster_id: uuid::Uuid,
    /// The clusters of which this one is an adopted copy. The node accepts a data directory of any
    /// of them, and makes it its own.
    #[serde(default)]
    pub copied_from: Vec<uuid::Uuid>,
    /// Node ids start at 1.
    pub node_id: u64,
    pub name: String,
    pub zone: String,
    pub host: String,
    pub data_dir: PathBuf,
    pub listen: Listen,
    pub advertise: Advertise,
    pub tls: Tls,
    /// The nodes of the cluster, including this one.
    pub seeds: Vec<Seed>,
    /// The file with the access keys and the client certificate ([`kv_access::Config`]). It must
    /// exist, and may change while the node runs. Without it, any signature is accepted.
    #[serde(default)]
    pub access_config: Option<PathBuf>,
    /// How long the node keeps serving after a stop signal, so that clients can move to other
    /// nodes.
    #[serde(default)]
    pub drain_seconds: u64,
    /// The file with the backup configuration. It may appear and change while the node runs.
    #[serde(default)]
    pub backup_config: Option<PathBuf>,
}

/// The addresses on which the node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Listen {
    pub dynamo: SocketAddr,
    pub kv: SocketAddr,
    pub peer: SocketAddr,
    pub metrics: SocketAddr,
    /// The address for other regions. Without it, the node accepts no connections from them.
    #[serde(default)]
    pub regions: Option<SocketAddr>,
}

/// The addresses (`host:port`) at which others reach the node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Advertise {
    pub dynamo: String,
    pub kv: String,
    pub peer: String,
}

/// The paths of the node's PEM files.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Tls {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// The id and peer address of a node in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Seed {
    pub id: u64,
    pub address: String,
}

/// An error from reading or validating the configuration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}:{}: {source}", path.display(), source.line())]
    Parse {
        path: PathBuf,
        source: serde_json::Error,
    },
    #[error("{}: {problem}", path.display())]
    Invalid {
        path: PathBuf,
        problem: &'static str,
    },
}

impl NodeConfig {
    /// Reads and validates the configuration file at `path`.
    pub fn read(path: &Path) -> Result<NodeConfig, Error> {
        let text = std::fs::read(path).map_err(|source| Error::Read {
            path: path.into(),
            source,
        })?;
        let config: NodeConfig = serde_json::from_slice(&text).map_err(|source| Error::Parse {
            path: path.into(),
            source,
        })?;
        let invalid = |problem| {
            Err(Error::Invalid {
                path: path.into(),
                problem,
            })
        };
        if config.node_id == 0 {
            return invalid("nodeId: must be at least 1");
        }
        if !config.seeds.iter().any(|seed| seed.id != config.node_id) && config.seeds.len() > 1 {
            return invalid("seeds: must list each node of the cluster once");
        }
        Ok(config)
    }
}
