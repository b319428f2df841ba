//! `salvage` and `discard-lost`, which recover from the loss of a majority of replicas. Each
//! platform runs `kv-node salvage` in its own way.

use clap::Args;
use kv_crd::KvCluster;
use kv_crd::backup::{BackupLocation, BackupStore};
use kv_proto::admin::{DiscardLostRequest, Location};

use super::{Error, ObservedCluster};

/// The variable in which `kv-node salvage` gets its location with the credentials.
pub const LOCATION_VARIABLE: &str = "RINGKV_SALVAGE_LOCATION";
/// The variable and the value that keep log lines out of the report.
pub const QUIET: (&str, &str) = ("RUST_LOG", "error");
/// The exit statuses for a location that fails, and for wrong options.
const NODE_EXIT_TEMPORARY: i32 = 75;
const NODE_EXIT_CONFIG: i32 = 78;

// The arguments of `salvage`. Clap would use a doc comment as help text.
#[derive(Debug, PartialEq, Eq, Args)]
#[group(skip)]
pub struct Salvage {
    /// Where to write the backup, such as s3://bucket/prefix [default: spec.backup.location]. The
    /// keys of spec.backup.encryption encrypt it in any location.
    #[arg(long, value_name = "URL")]
    to: Option<String>,
    /// URL of the S3-compatible service of --to [default: Amazon S3].
    #[arg(long, value_name = "URL", requires = "to")]
    to_endpoint: Option<String>,
    /// Region of the bucket of --to.
    #[arg(long, value_name = "REGION", requires = "to")]
    to_region: Option<String>,
    /// Secret with the access key for --to [default: the nodes' workload identity].
    #[arg(long, value_name = "NAME", requires = "to")]
    to_secret: Option<String>,
    /// Secret whose ca.crt holds the CA of --to-endpoint.
    #[arg(long, value_name = "NAME", requires = "to")]
    to_ca_secret: Option<String>,
    /// Salvage only this table. May be repeated [default: all tables].
    #[arg(long = "table", value_name = "NAME")]
    tables: Vec<String>,
    /// Write the backup even if some items are on none of the volumes.
    #[arg(long)]
    confirm_data_loss: bool,
}

impl Salvage {
    /// Returns where the backup goes.
    ///
    /// # Errors
    /// Fails if neither the command nor the cluster has a location.
    pub fn location(&self, cluster: &KvCluster) -> Result<BackupStore, Error> {
        let given = self.to.clone().map(|url| BackupLocation {
            url,
            endpoint: self.to_endpoint.clone(),
            region: self.to_region.clone(),
            secret_name: self.to_secret.clone(),
            ca_secret_name: self.to_ca_secret.clone(),
        });
        let settings = cluster.spec.backup.as_ref();
        let own = settings.map(|it| it.location.clone());
        let location = given.or(own).ok_or_else(|| Error::Request {
            action: "salvage".to_owned(),
            message: "the cluster has no spec.backup.location; pass --to URL".to_owned(),
            is_invalid: true,
        })?;
        Ok(BackupStore {
            location,
            encryption: settings.and_then(|it| it.encryption.clone()),
        })
    }

    /// Whether only some tables are salvaged.
    #[must_use]
    pub const fn selects_tables(&self) -> bool {
        !self.tables.is_empty()
    }

    /// Returns the first arguments of `kv-node`.
    #[must_use]
    pub fn node_arguments(&self) -> Vec<String> {
        let tables = self.tables.iter().map(|name| format!("--table={name}"));
        let confirmed = self
            .confirm_data_loss
            .then(|| "--confirm-data-loss".to_owned());
        let all = ["salvage".to_owned()].into_iter().chain(tables);
        all.chain(confirmed).collect()
    }

    /// Returns the last line of a salvage that has written a backup.
    #[must_use]
    pub fn advice(location: &Location) -> String {
        let keys = if location.encryption_keys.is_empty() {
            ""
        } else {
            " --from-encryption-secret NAME"
        };
        format!(
            "the backup is in {0}; in a cluster with another backup location, add \
             `--from {0}{keys}`",
            location.url
        )
    }
}

/// Returns the value of [`LOCATION_VARIABLE`].
#[must_use]
pub fn location_json(location: &Location) -> String {
    // Serialization cannot fail, because a location has only strings and numbers.
    serde_json::to_string(location).unwrap_or_default()
}

/// The error for a salvage that has written no backup.
#[must_use]
pub fn failed(cause: impl Into<String>) -> Error {
    Error::WorkFailed {
        subject: "salvage".to_owned(),
        cause: cause.into(),
    }
}

/// The error for a `kv-node salvage` that has exited with `status`, and has printed the cause.
#[must_use]
pub fn exited(status: Option<i32>) -> Error {
    let message = "no backup was written; see the messages above".to_owned();
    match status {
        Some(NODE_EXIT_TEMPORARY | NODE_EXIT_CONFIG) => Error::Request {
            action: "salvage".to_owned(),
            message,
            is_invalid: status == Some(NODE_EXIT_CONFIG),
        },
        _ => failed(message),
    }
}

/// Deletes what has lost a majority of its replicas, and returns the message to print.
///
/// # Errors
/// Fails if no node responds, the ID is that of another cluster, or nothing is lost.
pub async fn discard_lost(
    cluster: &mut ObservedCluster,
    cluster_id: String,
) -> Result<String, Error> {
    let (addresses, request) = (cluster.addresses()?, DiscardLostRequest { cluster_id });
    let response = cluster.clients.discard_lost(&addresses, request).await;
    let response = response.map_err(|error| Error::request("discard the lost data", &error))?;
    Ok(format!(
        "discarded {}; restore the tables, and create the indexes again",
        response.discarded.join(", ")
    ))
}
