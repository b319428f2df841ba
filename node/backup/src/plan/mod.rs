//! Turns the requests of users into jobs.
//!
//! Each function checks a request and returns the command that starts its job. The caller may edit
//! that, and then executes it with [`BackupCommand::Start`].
//! The functions use the node's view, so the caller should first fetch the latest metadata.
//!
//! - `windows` chooses the archives and the time of a point-in-time restore.

mod windows;

use std::collections::BTreeSet;

use kv_core::meta::MetaState;
use kv_core::meta::backup::{
    BackupCommand, Job, JobKind, JobState, JobTable, StartJob, SuspectArchive,
};
use kv_core::meta::records::{
    Distance, Index, ProjectionKind, TRANSACTIONS_ACCOUNT, Table, TableState,
};
use kv_core::meta::wire::{CreateTable, TableName};
use kv_core::tables::{TableSettings, TableSettingsChange};
use kv_core::time::HlcTimestamp;

use crate::partitions::Survey;
use crate::verify::{Depth, check_snapshot};
use crate::{Error, Host, Result, Snapshot, catalog};

/// A restored table starts with one partition for this many bytes of items.
const PARTITION_BYTES: u64 = 2 << 30;
/// The maximum number of partitions with which a restored table starts. Splits add more.
const PARTITIONS_MAX: u64 = 1024;

/// The number of skipped tables that a job names.
const SKIPPED_MAX: usize = 100;

/// A table that a job saves or reads. An empty list of these selects all tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub account: String,
    pub name: String,
    /// The name of the table that a restore creates. If it is empty, that is `name`.
    pub target: String,
}

/// The backups of another cluster, or those of another timeline of this one.
#[derive(Clone, PartialEq, Eq)]
pub struct Origin {
    pub location: String,
    /// The directory of the timeline.
    pub timeline: String,
}

/// The state that a restore creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreSource {
    /// The backup with this ID.
    Backup(String),
    /// A time in ms since the Unix epoch, or the latest time that all tables can be restored to.
    Time(Option<u64>),
    /// The current state of live tables.
    Clone,
}

impl Selection {
    fn matches(&self, table: &Table) -> bool {
        (&self.account, &self.name) == (&table.account, &table.name)
    }
}

/// Returns the value of [`Job::skipped`]: the `known` tables that are not `included`.
fn skipped_tables<'a>(
    known: impl Iterator<Item = &'a Table>,
    included: impl Iterator<Item = &'a Table>,
) -> Vec<String> {
    let name = |table: &Table| format!("{}/{}", table.account, table.name);
    let included: BTreeSet<String> = included.map(name).collect();
    let known: BTreeSet<String> = known.map(name).collect();
    let mut skipped: Vec<String> = known.difference(&included).cloned().collect();
    if skipped.len() > SKIPPED_MAX {
        let more = skipped.split_off(SKIPPED_MAX).len();
        skipped.push(format!("{more} more"));
    }
    skipped
}

fn new_job(kind: JobKind, uid: &str, source: Job) -> StartJob {
    let job = Job {
        uid: uid.to_owned(),
        kind: kind as i32,
        ..source
    };
    let targets = Vec::new();
    StartJob { job, targets }
}

/// Plans a backup of live tables at one common time.
///
/// # Errors
/// [`Error::NoLocation`] or [`Error::TableNotFound`].
pub fn backup(host: &dyn Host, uid: &str, tables: &[Selection]) -> Result<StartJob> {
    let location = host.location().ok_or(Error::NoLocation)?;
    let view = host.view();
    let is_complete =
        |table: &&Table| table.can_be_backed_up() && table.account != TRANSACTIONS_ACCOUNT;
    let named = |table: &Selection| {
        let found = view.state.table_named(&table.account, &table.name);
        found.ok_or_else(|| Error::TableNotFound(table.name.clone()))
    };
    // A table that is being restored, or is joining a global table, lacks items.
    let is_expected = |table: &&Table| {
        tables.is_empty() && table.account != TRANSACTIONS_ACCOUNT && !table.is_closed()
    };
    let expected = view.state.tables.values().filter(is_expected);
    let tables: Vec<&Table> = match tables {
        [] => view.state.tables.values().filter(is_complete).collect(),
        tables => tables.iter().map(named).collect::<Result<_>>()?,
    };
    let skipped = skipped_tables(expected, tables.iter().copied());
    let tables = tables.into_iter().map(|table| JobTable {
        definition: table.saved_definition(),
        ..Default::default()
    });
    let source = Job {
        location,
        tables: tables.collect(),
        skipped,
        ..Default::default()
    };
    Ok(new_job(JobKind::Backup, uid, source))
}

/// Plans a restore into new tables. They have the keys, indexes and billing of their sources, and
/// no stream, TTL or other settings. The caller must give each a UUID.
///
/// # Errors
/// Fails if the source does not exist, cannot be read, or is larger than the cluster's free space.
pub async fn restore(
    host: &dyn Host,
    uid: &str,
    source: &RestoreSource,
    origin: Option<&Origin>,
    tables: &[Selection],
) -> Result<StartJob> {
    let (kind, source) = match source {
        RestoreSource::Backup(id) => (JobKind::Restore, of_backup(host, id, origin, tables).await?),
        RestoreSource::Time(ms) => (
            JobKind::Restore,
            windows::at(host, origin, tables, *ms).await?,
        ),
        RestoreSource::Clone => {
            let mut job = backup(host, uid, tables)?.job;
            for table in &mut job.tables {
                table.totals.bytes = Survey::read(host, table.definition.id).await?.size().1;
            }
            (JobKind::Clone, job)
        }
    };
    let mut start = new_job(kind, uid, source);
    let sizes = start.job.tables.iter().map(|table| table.totals.bytes);
    let bytes = sizes.fold(0, u64::saturating_add);
    if let Some(free) = host.conditions().free_bytes.filter(|free| *free < bytes) {
        return Err(Error::Failed {
            code: "NoSpace",
            message: format!(
                "the tables need {bytes} bytes, but the cluster has room for about {free}: add nodes, or expand their volumes"
            ),
        });
    }
    let (view, now_ms) = (host.view(), host.now().wall_ms);
    for (at, table) in start.job.tables.iter().enumerate() {
        check_definition(table)?;
        let name = tables
            .get(at)
            .map(|table| &table.target)
            .filter(|name| !name.is_empty());
        let name = name.unwrap_or(&table.definition.name);
        start
            .targets
            .push(target_of(&view.state, table, name, now_ms));
    }
    Ok(start)
}

/// Rejects a saved definition with a value that this build would read as a default. The bucket may
/// have been written by a later release.
fn check_definition(table: &JobTable) -> Result<()> {
    let Table {
        hash,
        range,
        indexes,
        ..
    } = &table.definition;
    let vectors = || indexes.iter().filter_map(|index| index.vector.as_ref());
    let mut keys = range
        .iter()
        .chain([hash])
        .chain(
            indexes
                .iter()
                .flat_map(|it| it.hash.iter().chain(&it.range)),
        )
        .chain(vectors().flat_map(|it| &it.search).map(|it| &it.key));
    let is_known =
        |it: &Index| ProjectionKind::is_valid(it.projection) && TableState::is_valid(it.state);
    if keys.all(|key| matches!(&*key.kind, "S" | "N" | "B"))
        && indexes.iter().all(is_known)
        && vectors().all(|it| Distance::is_valid(it.distance))
    {
        return Ok(());
    }
    Err(Error::Failed {
        code: "CorruptObject",
        message: format!(
            "the table in {} has an unknown type of key or index: restore it with the release \
             that wrote it, or use another backup or time",
            table.directory
        ),
    })
}

fn target_of(state: &MetaState, table: &JobTable, name: &str, now_ms: u64) -> CreateTable {
    let source = &table.definition;
    let indexes = source
        .indexes
        .iter()
        .filter(|index| index.state() != TableState::Deleting);
    let indexes = indexes.map(|index| Index {
        backfilling: false,
        allocating: false,
        ..index.clone()
    });
    let settings = source.settings.as_ref().filter(|it| it.is_leaderless());
    let tag = settings.map_or_else(Vec::new, TableSettings::replication_tags);
    let partitions = (table.totals.bytes / PARTITION_BYTES).min(PARTITIONS_MAX) as u32;
    CreateTable {
        table: TableName {
            account: source.account.clone(),
            name: name.to_owned(),
        },
        hash: source.hash.clone(),
        range: source.range.clone(),
        read_units: source.read_units,
        write_units: source.write_units,
        created_ms: now_ms,
        partitions: if partitions > state.cluster.partitions_per_table {
            partitions
        } else {
            0
        },
        indexes: indexes.collect(),
        settings: (!tag.is_empty()).then(|| TableSettingsChange {
            tag,
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns the fields of a job that reads tables of a completed backup.
async fn of_backup(
    host: &dyn Host,
    uid: &str,
    origin: Option<&Origin>,
    tables: &[Selection],
) -> Result<Job> {
    let mut backup = match origin {
        Some(origin) => {
            let bucket = host.bucket(&origin.location)?;
            let mut backup = catalog::backup(&*bucket, &origin.timeline, uid).await?;
            backup.location = origin.location.clone();
            backup.tables.iter_mut().for_each(|table| table.archive = 0);
            backup
        }
        None => {
            let backup = host.view().state.job_named(JobKind::Backup, uid).cloned();
            let backup = backup.filter(|backup| backup.state() != JobState::Deleted);
            backup.ok_or_else(|| Error::BackupNotFound(uid.to_owned()))?
        }
    };
    if backup.state() != JobState::Completed {
        return Err(Error::BackupIncomplete(uid.to_owned()));
    }
    if !tables.is_empty() {
        let selected = tables.iter().map(|wanted| {
            let found = backup
                .tables
                .iter()
                .find(|table| wanted.matches(&table.definition));
            found
                .cloned()
                .ok_or_else(|| Error::TableNotFound(wanted.name.clone()))
        });
        backup.tables = selected.collect::<Result<_>>()?;
    }
    Ok(Job {
        location: backup.location,
        tables: backup.tables,
        time: backup.time,
        source_uid: uid.to_owned(),
        skipped: if tables.is_empty() {
            backup.skipped
        } else {
            Vec::new()
        },
        ..Default::default()
    })
}

/// Plans a job that reads a completed backup again.
///
/// # Errors
/// Fails if the backup does not exist or is not complete.
pub async fn verify(
    host: &dyn Host,
    uid: &str,
    backup_uid: &str,
    origin: Option<&Origin>,
) -> Result<StartJob> {
    Ok(new_job(
        JobKind::Verify,
        uid,
        of_backup(host, backup_uid, origin, &[]).await?,
    ))
}

/// Checks that the objects of a planned point-in-time restore exist, and otherwise asks for the
/// verification of its window.
///
/// # Errors
/// [`Error::InvalidTime`] or [`Error::Bucket`].
pub async fn check_objects(host: &dyn Host, job: &Job) -> Result<()> {
    for table in &job.tables {
        let archive = host.view().state.archives.get(&table.archive).cloned();
        // A restore waits for a first scan that is still running.
        if archive.is_none_or(|archive| archive.scans == 0 || archive.resolved < job.time) {
            continue;
        }
        let bucket = host.bucket(&job.location)?;
        let check = async {
            let snapshot = Snapshot {
                source: catalog::locate(&*bucket, &table.directory, job.time).await?,
                ..Snapshot::of(bucket.clone(), job, table, false)
            };
            check_snapshot(&snapshot, &mut Depth::List).await
        };
        match check.await {
            Err(error) if error.is_permanent() => {
                let (archive, time) = (table.archive, job.time);
                let suspect = BackupCommand::SuspectArchive(SuspectArchive { archive, time });
                host.command(suspect).await?;
                let name = &table.definition.name;
                let message = format!("table {name} cannot be restored to that time: {error}");
                return Err(Error::InvalidTime(message));
            }
            checked => checked?,
        }
    }
    Ok(())
}

/// Plans a job that compares the active indexes of the table with the ID `table`, or of all tables
/// if it is 0. Returns `None` if there is no such index.
pub fn verify_indexes(state: &MetaState, uid: &str, table: u64) -> Option<StartJob> {
    let tables = state.tables.values();
    let tables = tables.filter(|it| it.can_be_backed_up() && (table == 0 || it.id == table));
    let tables = tables.flat_map(|table| {
        let indexes = table.indexes.iter();
        let active = indexes.filter(|index| index.state() == TableState::Active);
        active.map(|index| JobTable {
            definition: Table {
                id: table.id,
                account: table.account.clone(),
                name: table.name.clone(),
                hash: table.hash.clone(),
                range: table.range.clone(),
                indexes: vec![index.clone()],
                ..Default::default()
            },
            ..Default::default()
        })
    });
    let source = Job {
        tables: tables.collect(),
        ..Default::default()
    };
    (!source.tables.is_empty()).then(|| new_job(JobKind::VerifyIndexes, uid, source))
}

/// Plans an export of a table at `time_ms`, or else at a time after all acknowledged writes. An
/// incremental export also reads the table at `earlier_ms`. If the time is not archived yet, the
/// job waits for that.
///
/// # Errors
/// Fails unless both times are in one recovery window of the table.
pub async fn export(
    host: &dyn Host,
    uid: &str,
    table: &Selection,
    time_ms: Option<u64>,
    earlier_ms: Option<u64>,
) -> Result<StartJob> {
    let tables = std::slice::from_ref(table);
    let mut job = windows::at(host, None, tables, None).await?;
    let view = host.view();
    let archive = view.state.archives.get(&job.tables[0].archive);
    let is_open = archive.is_some_and(|archive| archive.is_open());
    let pending_ms = HlcTimestamp(job.time).wall_ms()..=host.now().wall_ms;
    match time_ms {
        Some(ms) if is_open && pending_ms.contains(&ms) => {
            job.time = HlcTimestamp::from_wall(ms + 1).0 - 1;
        }
        Some(_) => job = windows::at(host, None, tables, time_ms).await?,
        // The partitions' clocks have passed every acknowledged write, whatever this node's shows.
        None if is_open => {
            let survey = Survey::read(host, job.tables[0].definition.id).await?;
            let ms = HlcTimestamp(survey.timestamp())
                .wall_ms()
                .max(*pending_ms.end());
            job.time = HlcTimestamp::from_wall(ms + 1).0 - 1;
        }
        None => {
            return Err(Error::InvalidTime(format!(
                "the recovery window of table {} ends at {}, so an export would lack the later writes: export that time, or retry when a new window has begun",
                table.name,
                windows::date(job.time)
            )));
        }
    }
    if earlier_ms.is_some() {
        let earlier = windows::at(host, None, tables, earlier_ms).await?;
        if earlier.tables[0].archive != job.tables[0].archive || earlier.time > job.time {
            return Err(Error::InvalidTime(format!(
                "the period must end after it begins, and must not contain a gap in the recovery window of table {}",
                table.name
            )));
        }
        job.earlier_time = earlier.time;
    }
    Ok(new_job(JobKind::Export, uid, job))
}

/// Plans an import into a new table.
pub fn import(uid: &str, target: CreateTable) -> StartJob {
    let definition = Table {
        account: target.table.account.clone(),
        name: target.table.name.clone(),
        ..Default::default()
    };
    let source = Job {
        tables: vec![JobTable {
            definition,
            ..Default::default()
        }],
        ..Default::default()
    };
    StartJob {
        targets: vec![target],
        ..new_job(JobKind::Import, uid, source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_with_an_unknown_value_is_not_restored() {
        let is_restored = |change: fn(&mut Table)| {
            let mut table = JobTable::default();
            table.definition.hash.kind = "S".into();
            table.definition.indexes.push(Index::default());
            change(&mut table.definition);
            check_definition(&table).is_ok()
        };
        assert!(is_restored(|_| {}));
        assert!(!is_restored(|it| it.hash.kind = "X".into()));
        assert!(!is_restored(|it| it.indexes[0].projection = 99));
        assert!(!is_restored(|it| it.indexes[0].state = 99));
        assert!(!is_restored(|it| it.indexes[0]
            .vector
            .get_or_insert_default()
            .distance = 99));
    }
}
