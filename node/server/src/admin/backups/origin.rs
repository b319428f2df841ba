//! Finds the backups of other clusters in a location.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use kv_backup::catalog::{self, Listed, Window};
use kv_backup::{Error, Host as _, Result, plan};
use kv_core::meta::backup::ArchiveState;
use kv_proto::admin::{Backup, BackupState, ListBackupsResponse, Origin, RecoveryWindow};

use super::messages::{self, table_name};
use crate::backup::Service;

/// The number of manifests that are read at the same time.
const PARALLEL_READS: usize = 4;
/// The maximum number of manifests that one listing reads per cluster.
const BACKUPS_MAX: usize = 1000;
/// The maximum number of clusters and timelines that an error message names.
const NAMES_MAX: usize = 50;
/// The maximum number of errors about missing keys that a listing returns.
const UNREADABLE_MAX: usize = 20;

fn location_of(service: &Service, from: &Origin) -> Result<String> {
    match &from.location {
        Some(location) => service.locations.foreign(location),
        None => service.location().ok_or(Error::NoLocation),
    }
}

/// Returns the timeline that a restore reads, or `None` if it reads this cluster's own backups.
pub async fn resolve(service: &Service, from: Origin) -> Result<Option<plan::Origin>> {
    let own_id = service.view().state.cluster.cluster_id.clone();
    if from.location.is_none() && from.cluster_id == own_id {
        return Ok(None);
    }
    let location = location_of(service, &from)?;
    let all = catalog::timelines(&*service.bucket(&location)?).await?;
    let wanted = all.iter().filter(|one| match from.cluster_id.as_str() {
        "" => one.cluster_id() != own_id,
        wanted => one.matches(wanted),
    });
    let wanted: Vec<&Listed> = wanted.collect();
    let advice = match wanted[..] {
        [only] => {
            let timeline = only.directory.clone();
            return Ok(Some(plan::Origin { location, timeline }));
        }
        // Nothing in the bucket says which history is the right one, not even their times.
        [first, ..] if wanted.iter().all(|one| one.matches(first.cluster_id())) => format!(
            "cluster {} was rolled back or copied, so set the cluster id to one of its \
             timelines: {}",
            first.cluster_id(),
            names(wanted.iter().copied())
        ),
        _ if all.is_empty() => "it has no backups, so check its URL".to_owned(),
        _ => format!(
            "set --from-cluster or spec.from.clusterId to one of {}",
            names(all.iter())
        ),
    };
    Err(Error::Failed {
        code: "UnknownCluster",
        message: format!("cannot choose a cluster in the source location: {advice}"),
    })
}

fn names<'a>(timelines: impl Iterator<Item = &'a Listed>) -> String {
    let names = timelines.take(NAMES_MAX).map(|one| one.name.as_str());
    Vec::from_iter(names).join(", ")
}

/// Lists the backups and the recovery windows in a location.
pub async fn list(service: &Service, from: Origin) -> Result<ListBackupsResponse> {
    let bucket = service.bucket(&location_of(service, &from)?)?;
    let mut timelines = catalog::timelines(&*bucket).await?;
    timelines.retain(|one| from.cluster_id.is_empty() || one.matches(&from.cluster_id));
    let mut listed = ListBackupsResponse::default();
    for timeline in &timelines {
        let mut ids = catalog::backup_ids(&*bucket, &timeline.directory).await?;
        listed.truncated |= ids.len() > BACKUPS_MAX;
        ids.drain(..ids.len().saturating_sub(BACKUPS_MAX));
        let reads = futures::stream::iter(ids).map(|id| read(&*bucket, timeline, id));
        let mut reads = reads.buffered(PARALLEL_READS);
        while let Some(backup) = reads.next().await {
            let backup = if_readable(backup, &mut listed.unreadable)?;
            listed.backups.extend(backup);
        }
        let windows = catalog::windows(&*bucket, &timeline.directory).await;
        let windows = if_readable(windows, &mut listed.unreadable)?.unwrap_or_default();
        listed.windows.extend(join(&timeline.name, &windows));
    }
    if listed.backups.is_empty()
        && listed.windows.is_empty()
        && let Some(error) = listed.unreadable.first()
    {
        return Err(Error::Key(error.clone()));
    }
    Ok(listed)
}

/// Notes a missing key in `unreadable`. It must not hide the backups that have other keys.
fn if_readable<T>(result: Result<T>, unreadable: &mut Vec<String>) -> Result<Option<T>> {
    match result {
        Err(Error::Key(error)) => {
            if unreadable.len() < UNREADABLE_MAX {
                unreadable.push(error);
            }
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Reads a manifest. A damaged one is listed as failed, so that it does not hide the others.
async fn read(bucket: &dyn kv_backup::Bucket, timeline: &Listed, id: String) -> Result<Backup> {
    match catalog::backup(bucket, &timeline.directory, &id).await {
        Ok(job) => Ok(messages::stored_backup(&timeline.name, &job)),
        Err(error) if error.is_permanent() => Ok(Backup {
            id,
            cluster_id: timeline.name.clone(),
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
        if window.latest > 0 {
            messages::add_periods(joined, window.earliest, window.latest, &window.holes);
        }
    }
    tables.into_values().collect()
}
