//! Finds the backups of other clusters in a location.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::time::HlcTimestamp;
use kv_archive::catalog::{self, Window};
use kv_archive::{Error, Host as _, Result, plan};
use kv_core::meta::backup::ArchiveState;
use kv_proto::admin::{
    Backup, BackupState, ListBackupsResponse, Origin, RecoveryGap, RecoveryWindow,
};

use super::messages::{self, table_name};
use crate::backup::{Locations, Service};

/// The number of manifests that are read at the same time.
const PARALLEL_READS: usize = 4;
/// The maximum number of manifests that one listing reads per cluster.
const BACKUPS_MAX: usize = 1000;

fn location_of(service: &Service, from: &Origin) -> Result<String> {
    match &from.location {
        Some(location) => Ok(Locations::foreign(location)),
        None => service.location().ok_or(Error::NoLocation),
    }
}

/// Returns the cluster that a restore reads, or `None` if that is this cluster.
pub async fn resolve(service: &Service, from: Origin) -> Result<Option<plan::Origin>> {
    let own_id = service.view().state.cluster.cluster_id.clone();
    if from.location.is_none() && from.cluster_id == own_id {
        return Ok(None);
    }
    let location = location_of(service, &from)?;
    let mut ids = catalog::clusters(&*service.bucket(&location)?).await?;
    let listed = match ids.join(", ") {
        none if none.is_empty() => "it has no backups, so check its URL".to_owned(),
        all => format!("set the cluster id to one of {all}"),
    };
    ids.retain(|id| match from.cluster_id.as_str() {
        "" => *id != own_id,
        wanted => id == wanted,
    });
    match <[String; 1]>::try_from(ids) {
        Ok([cluster_id]) => Ok(Some(plan::Origin {
            location,
            cluster_id,
        })),
        Err(_) => Err(Error::Failed {
            code: "UnknownCluster",
            message: format!("cannot choose a cluster in the source location: {listed}"),
        }),
    }
}

/// Lists the backups and the recovery windows in a location.
pub async fn list(service: &Service, from: Origin) -> Result<ListBackupsResponse> {
    let bucket = service.bucket(&location_of(service, &from)?)?;
    let mut clusters = catalog::clusters(&*bucket).await?;
    clusters.retain(|id| from.cluster_id.is_empty() || *id == from.cluster_id);
    let mut listed = ListBackupsResponse::default();
    for cluster in &clusters {
        let mut ids = catalog::backup_ids(&*bucket, cluster).await?;
        listed.truncated |= ids.len() > BACKUPS_MAX;
        ids.drain(..ids.len().saturating_sub(BACKUPS_MAX));
        let reads = futures::stream::iter(ids).map(|id| read(&*bucket, cluster, id));
        let backups: Vec<Backup> = reads.buffered(PARALLEL_READS).try_collect().await?;
        listed.backups.extend(backups);
        let windows = catalog::windows(&*bucket, cluster).await?;
        listed.windows.extend(join(cluster, &windows));
    }
    Ok(listed)
}

/// Reads a manifest. A damaged one is listed as failed, so that it does not hide the others.
async fn read(bucket: &dyn kv_archive::Bucket, cluster_id: &str, id: String) -> Result<Backup> {
    match catalog::backup(bucket, cluster_id, &id).await {
        Ok(job) => Ok(messages::stored_backup(cluster_id, &job)),
        Err(error) if error.is_permanent() => Ok(Backup {
            id,
            cluster_id: cluster_id.to_owned(),
            state: BackupState::Failed.into(),
            error: error.to_string(),
            ..Backup::default()
        }),
        Err(error) => Err(error),
    }
}

/// Joins the windows of each table's archives into one with gaps. `windows` is in order of time.
fn join(cluster_id: &str, windows: &[Window]) -> Vec<RecoveryWindow> {
    let mut tables: BTreeMap<&str, RecoveryWindow> = BTreeMap::new();
    // A window whose catalog entry is damaged has no table.
    for window in windows.iter().filter(|w| !w.definition.uuid.is_empty()) {
        let joined = tables.entry(&window.definition.uuid).or_default();
        joined.cluster_id = cluster_id.to_owned();
        joined.table = Some(table_name(&window.definition));
        joined.table_deleted = window.state == ArchiveState::TableDeleted;
        if window.latest == 0 {
            continue;
        }
        let earliest_ms = HlcTimestamp(window.earliest).wall_ms();
        match joined.latest_ms {
            0 => joined.earliest_ms = earliest_ms,
            start_ms => joined.gaps.push(RecoveryGap {
                table: joined.table.clone(),
                start_ms,
                end_ms: earliest_ms,
            }),
        }
        joined.latest_ms = HlcTimestamp(window.latest).wall_ms();
    }
    tables.into_values().collect()
}
