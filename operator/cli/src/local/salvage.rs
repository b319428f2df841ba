//! `salvage`: runs `kv-node salvage` on the data directories of a local cluster.

use std::path::Path;

use kv_local::launch::Binaries;

use super::{Error, status};
use crate::commands;
use crate::commands::salvage::{LOCATION_VARIABLE, QUIET, Salvage, exited, failed, location_json};

/// Salvages the cluster in `root`. `kv-node` prints the report. Returns the last line to print.
///
/// # Errors
/// Fails if no backup was written.
pub async fn salvage(root: &Path, request: Salvage) -> Result<String, Error> {
    let (dir, object) = status::open(root)?;
    let location = request.location(&object)?;
    let location = kv_local::backup::secrets(&dir, &location)?.resolve(&location);
    let unusable = |error| commands::Error::Secret(kv_local::backup::describe(&dir, &error));
    let location = location.map_err(unusable)?;
    let directories = dir.node_dirs()?.into_iter().map(|node| node.data());
    let has_data =
        |data: &std::path::PathBuf| data.join("engine").exists() || data.join("log").exists();
    let directories: Vec<_> = directories.filter(has_data).collect();
    if directories.is_empty() {
        return Err(failed("no node has any data; restore a backup instead").into());
    }
    let mut command = std::process::Command::new(Binaries::find(None)?.node);
    command.args(request.node_arguments()).args(directories);
    command.env(LOCATION_VARIABLE, location_json(&location));
    command.env(QUIET.0, QUIET.1);
    let ended = tokio::task::spawn_blocking(move || command.status()).await;
    match ended.map_err(std::io::Error::other).flatten() {
        Ok(status) if status.success() => Ok(Salvage::advice(&location)),
        Ok(status) => Err(exited(status.code()).into()),
        Err(error) => Err(failed(format!("cannot run kv-node: {error}")).into()),
    }
}
