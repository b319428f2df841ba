//! The configuration file of a cluster node, `node.json`. The operator writes the same field names.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Deserialize;

/// The contents of `node.json`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeConfig {
    pub cluster_id: uuid::Uuid,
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
    #[serde(default)]
    pub auth: Auth,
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

/// Client authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Auth {
    /// If empty, any signature is accepted.
    #[serde(default, deserialize_with = "without_quoting_secrets")]
    pub access_keys: Vec<AccessKey>,
}

/// Parses the access keys. Serde's own errors quote the malformed value, which may be a secret.
fn without_quoting_secrets<'de, D>(input: D) -> Result<Vec<AccessKey>, D::Error>
where
    D: serde::Deserializer<'de>,
{
    Vec::deserialize(input).map_err(|_| {
        serde::de::Error::custom(
            "auth.accessKeys: must be a list of objects with the strings id, secret and, \
             optionally, account",
        )
    })
}

/// An access key and the account that it belongs to.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessKey {
    pub id: String,
    pub secret: String,
    #[serde(default = "default_account")]
    pub account: String,
}

impl std::fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessKey")
            .field("id", &self.id)
            .field("account", &self.account)
            .finish_non_exhaustive()
    }
}

impl AccessKey {
    /// Returns whether the account is 12 digits, as in AWS. It appears in table ARNs, which some
    /// clients validate.
    fn has_aws_style_account(&self) -> bool {
        self.account.len() == 12 && self.account.bytes().all(|byte| byte.is_ascii_digit())
    }
}

/// Returns the 12-digit account of keys that specify none.
pub fn default_account() -> String {
    kv_dynamo::DEFAULT_ACCOUNT.to_owned()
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
        // This is only a warning. Tables are looked up by account, so an account with tables must
        // keep its name.
        let keys = config.auth.access_keys.iter();
        for key in keys.filter(|key| !key.has_aws_style_account()) {
            tracing::warn!(
                key = key.id,
                account = key.account,
                "some clients (the Kinesis adapter) reject ARNs whose account is not 12 digits: change the key's account, unless it already has tables"
            );
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_quote_secrets() {
        for keys in [
            r#"["id:hunter2"]"#,
            r#""hunter2""#,
            r#"[{"hunter2": "id"}]"#,
        ] {
            let text = format!(r#"{{"accessKeys": {keys}}}"#);
            let error = serde_json::from_str::<Auth>(&text).unwrap_err().to_string();
            assert!(error.starts_with("auth.accessKeys: "), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn recognizes_aws_style_accounts() {
        for (account, expected) in [
            (&*default_account(), true),
            ("123456789012", true),
            ("12345678901", false),
            ("team-of-ride", false),
        ] {
            let key = AccessKey {
                id: "id".into(),
                secret: "secret".into(),
                account: account.into(),
            };
            assert_eq!(key.has_aws_style_account(), expected, "{account}");
        }
    }
}
