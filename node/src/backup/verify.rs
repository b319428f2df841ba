//! `kv-node backup verify`: reads backups back from their location, without a cluster.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use kv_archive::{Error, catalog};
use kv_bucket::{Access, Bucket, BucketUrl};

use super::objects::Objects;
use crate::exit::ExitStatus;

/// The options of `kv-node backup verify`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The location: s3://BUCKET/PREFIX or file:///DIRECTORY. Credentials come from the
    /// environment, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    url: BucketUrl,
    /// Verify only the backups of the cluster with this id [default: all clusters].
    #[arg(long)]
    cluster_id: Option<String>,
    /// Verify only the backup with this id [default: all backups].
    #[arg(long)]
    backup_id: Option<String>,
    /// URL of the S3 service [default: Amazon S3].
    #[arg(long)]
    endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, or else us-east-1].
    #[arg(long)]
    region: Option<String>,
    /// PEM file with CA certificates to trust in addition to those of the system.
    #[arg(long)]
    ca_file: Option<PathBuf>,
    /// Directory for temporary files [default: the system's temporary directory].
    #[arg(long)]
    scratch_dir: Option<PathBuf>,
}

/// Prints one line for each backup. Returns [`ExitStatus::Corrupt`] if an object is missing or
/// corrupt, [`ExitStatus::Temporary`] if the location cannot be read, and [`ExitStatus::Config`] if
/// the options are invalid or select no backup.
pub async fn run(options: Options) -> ExitStatus {
    let base = options
        .scratch_dir
        .clone()
        .unwrap_or_else(std::env::temp_dir);
    let scratch = base.join(format!("ringkv-verify-{}", uuid::Uuid::new_v4()));
    let result = verify_all(options, Bucket::local(scratch.clone(), false)).await;
    // The directory exists only if a backup has needed it.
    let _ = std::fs::remove_dir_all(scratch);
    result.unwrap_or_else(|(status, message)| {
        let _ = writeln!(std::io::stderr(), "kv-node: {message}");
        status
    })
}

fn open(options: &Options) -> Result<Bucket, String> {
    let read = |path: &PathBuf| {
        std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
    };
    let access = Access {
        endpoint: options.endpoint.clone(),
        region: options.region.clone(),
        key: None,
        ca_pem: options.ca_file.as_ref().map(read).transpose()?,
    };
    Bucket::open(&options.url, &access).map_err(|error| error.to_string())
}

async fn verify_all(options: Options, scratch: Bucket) -> Result<ExitStatus, (ExitStatus, String)> {
    let unreadable = |error: Error| (ExitStatus::Temporary, error.to_string());
    let bucket = open(&options).map_err(|message| (ExitStatus::Config, message))?;
    let bucket = Arc::new(Objects::new(bucket, None));
    let scratch = Arc::new(Objects::new(scratch, None));
    let clusters = match options.cluster_id {
        Some(id) => vec![id],
        None => catalog::clusters(&*bucket).await.map_err(unreadable)?,
    };
    let (mut count, mut status) = (0, ExitStatus::Ok);
    for cluster in clusters {
        let mut ids = catalog::backup_ids(&*bucket, &cluster)
            .await
            .map_err(unreadable)?;
        ids.retain(|id| options.backup_id.as_ref().is_none_or(|wanted| wanted == id));
        for id in ids {
            let verified = async {
                let backup = catalog::backup(&*bucket, &cluster, &id).await?;
                catalog::verify_backup(bucket.clone(), scratch.clone(), &backup).await
            };
            let outcome = match verified.await {
                Ok(totals) => format!("ok, {} items, {} bytes", totals.items, totals.bytes),
                Err(error) if error.is_permanent() => {
                    status = ExitStatus::Corrupt;
                    format!("FAILED: {error}")
                }
                Err(error) => return Err(unreadable(error)),
            };
            let _ = writeln!(
                std::io::stdout(),
                "backup {id} of cluster {cluster}: {outcome}"
            );
            count += 1;
        }
    }
    if count == 0 {
        let message = format!(
            "{} has no such backup: check the URL and the ids",
            options.url
        );
        return Err((ExitStatus::Config, message));
    }
    Ok(status)
}
