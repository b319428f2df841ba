//! The invariants of backups (docs/architecture/backup.md).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kv_backup::{MemoryBucket, Reader, Scratch, Snapshot, catalog};
use kv_core::meta::MetaState;
use kv_core::meta::backup::{
    Archive, ArchiveState, FORKED, Job, JobKind, JobState, JobTable, Phase, Source,
};
use kv_core::meta::records::TableState;
use kv_model::encoding::item;
use kv_model::value::AttributeValue;

use super::admin::{FOREIGN, load_late};
use super::clients::BALANCE;
use super::history::{History, Items};
use super::host::at_once;
use super::{Backups, INDEXED, PLAIN, SECOND};
use crate::invariants::Result;
use crate::schedule::FAULTS_END_US;
use crate::workload::ACCOUNT;
use crate::world::World;

/// Every write that is acknowledged by this time must be restorable at the end of a run, in µs.
const CATCH_UP_US: u64 = FAULTS_END_US + 9 * SECOND;
/// HLCs that are ahead of the wall clock do not converge until it catches up. The slowest partition
/// then holds recovery back by their spread, for which this much is allowed, in ms.
const CLOCK_SPREAD_MS: u64 = 5_000;

/// A state that must equal that of `table` at the HLC timestamp `time`.
pub(super) struct Restored {
    what: String,
    table: u64,
    time: u64,
    items: Items,
}

impl Restored {
    pub(super) fn compare(&self, history: &History) -> Result {
        let Restored {
            what,
            table,
            time,
            items,
        } = self;
        let expected = history.items_at(*table, *time);
        let mut keys = expected.keys().chain(items.keys());
        let Some(key) = keys.find(|key| expected.get(*key) != items.get(*key)) else {
            return Ok(());
        };
        let [expected, found] = [&expected, items].map(|all| all.get(key).map(|i| item::decode(i)));
        Err(format!(
            "{what} at {time} has {found:?} instead of {expected:?}"
        ))
    }
}

impl Backups {
    /// Reads a table from the bucket alone. Without a `source`, it is found as a restore would.
    pub(super) fn read(
        &self,
        directory: &str,
        source: Option<Source>,
        time: u64,
    ) -> kv_backup::Result<Items> {
        let source = match source {
            Some(source) => source,
            None => at_once(catalog::locate(&*self.bucket, directory, time))?,
        };
        let snapshot = Snapshot {
            bucket: self.bucket.clone(),
            directory: directory.to_owned(),
            source,
            time,
        };
        let scratch = Scratch {
            bucket: Arc::new(MemoryBucket::default()),
            prefix: String::new(),
            memory_bytes: usize::MAX,
        };
        let mut reader = at_once(Reader::open(&snapshot, Bytes::new(), Bytes::new(), scratch))?;
        let mut items = Items::new();
        while let Some(version) = at_once(reader.next())? {
            items.extend(version.item.map(|item| (version.key, item)));
        }
        Ok(items)
    }

    /// Reads an archive at one end of its window, or just before or at one of its versions.
    fn read_window(&mut self, archive: &Archive) -> Result {
        let window = archive.begins..=archive.reach();
        let time = match self.random.below(4) {
            0 => *window.start(),
            1 if archive.continued > archive.latest() => {
                self.random.between(archive.latest(), archive.continued)
            }
            1 | 2 => *window.end(),
            _ => {
                let times: Vec<u64> = self
                    .history
                    .timestamps(archive.table)
                    .filter(|at| window.contains(at))
                    .collect();
                let time = self.random.pick(&times).unwrap_or(window.end()) - self.random.below(2);
                time.max(*window.start())
            }
        };
        let (what, table) = (format!("archive {}", archive.id), archive.table);
        let directory = &archive.directory;
        let items = match self.read(directory, None, time) {
            Ok(items) => items,
            Err(error) => {
                return self.on_unreadable(directory, format!("{what} at {time}: {error}"));
            }
        };
        self.tally.times_read += 1;
        self.tally.discarded_times_read += u64::from(time > archive.latest());
        self.record(
            directory,
            Restored {
                what,
                table,
                time,
                items,
            },
        );
        Ok(())
    }

    fn examine_backup(&mut self, job: &Job) -> Result {
        for table in &job.tables {
            let (what, id) = (format!("backup {}", job.uid), table.definition.id);
            let acknowledged = self
                .requested
                .get(&job.uid)
                .and_then(|by_table| by_table.get(&id));
            if let Some(version) = acknowledged.filter(|version| **version > job.time) {
                return Err(format!(
                    "{what} lacks the earlier write of version {version}"
                ));
            }
            let items = match self.read(&table.directory, table.source, job.time) {
                Ok(items) => items,
                // The first scan of a deleted table may still be being verified.
                Err(_)
                    if self.damaged.contains(&job.uid)
                        || job.expires_ms > 0
                            && self.view.state.scan_of(table.archive).is_some() =>
                {
                    continue;
                }
                Err(error) => {
                    return self.on_unreadable(&table.directory, format!("{what}: {error}"));
                }
            };
            // The backup of a deleted table has its last state, unless its archive was interrupted.
            let archive = self.view.state.archives.get(&table.archive);
            let time =
                if archive.is_some_and(|archive| archive.state() == ArchiveState::TableDeleted) {
                    u64::MAX
                } else {
                    job.time
                };
            self.record(
                &table.directory,
                Restored {
                    what,
                    table: id,
                    time,
                    items,
                },
            );
        }
        self.tally.backups += 1;
        self.tally.deleted_tables += u64::from(job.expires_ms > 0);
        Ok(())
    }

    /// Checks the indexes of a restored table, and returns its items.
    fn examine_table(
        &mut self,
        state: &MetaState,
        job: &Job,
        table: &JobTable,
    ) -> std::result::Result<Items, String> {
        let what = format!("restored table {}", table.target_name);
        let items = self.history.items_at(table.target, u64::MAX);
        let Some(target) = state.tables.get(&table.target) else {
            return Err(format!("{what} does not exist"));
        };
        for index in &target.indexes {
            let entries = if index.local {
                self.history.local_entries(target.id)
            } else {
                self.history.items_at(index.id, u64::MAX).len()
            };
            if entries != items.len() || index.state() != TableState::Active {
                return Err(format!(
                    "{what} has {} items, but {entries} entries in index {}",
                    items.len(),
                    index.name
                ));
            }
        }
        if target.indexes.len() != table.definition.indexes.len() {
            return Err(format!("{what} lacks an index"));
        }
        self.tally.tables_restored += 1;
        self.record(
            &table.directory,
            Restored {
                what,
                table: table.definition.id,
                time: job.time,
                items: items.clone(),
            },
        );
        Ok(items)
    }

    fn examine_failure(&mut self, state: &MetaState, job: &Job) -> Result {
        let mut targets = job
            .tables
            .iter()
            .filter_map(|table| state.tables.get(&table.target));
        if job.phase() < Phase::Indexing
            && let Some(table) = targets.next()
        {
            return Err(format!(
                "job {} has left the partial table {}",
                job.uid, table.name
            ));
        }
        let mut directories = job.tables.iter().map(|table| &table.directory);
        let named = directories.find(|directory| job.error.contains(*directory));
        let is_damaged = self.damaged.contains(&job.source_uid);
        match job.error_code.as_str() {
            "" | "Interrupted" | "InvalidRestoreTime" => {}
            "MissingObject" | "CorruptObject" if is_damaged && named.is_some() => {
                self.tally.damaged_restores += 1
            }
            // Another cluster cannot keep objects from expiring, and the grace period is short.
            "MissingObject" if job.uid.starts_with(FOREIGN) => {}
            code => {
                let error = format!("job {} has failed: {}", job.uid, job.error);
                return match named.filter(|_| code == "MissingObject") {
                    Some(directory) => self.on_unreadable(directory, error),
                    None => Err(error),
                };
            }
        }
        Ok(())
    }

    fn examine_archive(&mut self, archive: &Archive) -> Result {
        if archive.state() == ArchiveState::Interrupted && self.examined.insert(archive.id) {
            self.tally.gaps += 1;
            let causes = ["not uploaded", "dropped", FORKED];
            let error = format!("archive {} was interrupted: {}", archive.id, archive.error);
            if archive.error.contains("is missing") {
                self.on_unreadable(&archive.directory, error)?;
            } else if !causes.iter().any(|cause| archive.error.contains(cause)) {
                return Err(error);
            }
        }
        if archive.is_continuous()
            && archive.scans > 0
            && archive.begins > 0
            && self.random.chance(400)
        {
            self.read_window(archive)?;
        }
        Ok(())
    }

    /// Checks that the accounts sum to 0 at every time, so that no restore has half a transfer.
    fn check_transfers(&self, tables: [u64; 2]) -> Result {
        let balance = |encoded: &Bytes| match item::get(encoded, BALANCE) {
            Ok(Some(AttributeValue::N(amount))) => amount.to_string().parse::<i64>().ok(),
            _ => None,
        };
        let times: BTreeSet<u64> = tables
            .iter()
            .flat_map(|table| self.history.timestamps(*table))
            .collect();
        for time in times {
            let items = tables.map(|table| self.history.items_at(table, time));
            let sum: i64 = items
                .iter()
                .flat_map(Items::values)
                .filter_map(balance)
                .sum();
            if sum != 0 {
                return Err(format!(
                    "a restore to {time} would have half of a transfer: the sum is {sum}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that no job is stuck, and that recovery has caught up after the faults.
    fn check_progress(&self, state: &MetaState, wall_ms: u64) -> Result {
        if let Some(job) = state
            .jobs
            .values()
            .find(|j| j.is_running() && j.kind() != JobKind::Scan)
        {
            return Err(format!(
                "job {} is still {:?}: {}",
                job.uid,
                job.phase(),
                job.error
            ));
        }
        for table in state
            .tables
            .values()
            .filter(|table| table.recovery_days() > 0)
        {
            let archive = state
                .open_recovery(table)
                .filter(|archive| archive.scans > 0);
            let acknowledged = self.acknowledged_after_faults.get(&table.id).unwrap_or(&0);
            let is_ahead = *acknowledged >> 16 > wall_ms;
            let wanted = acknowledged - if is_ahead { CLOCK_SPREAD_MS << 16 } else { 0 };
            if table.state() == TableState::Active && archive.is_none_or(|a| a.latest() < wanted) {
                let archive = state.open_recovery(table);
                return Err(format!(
                    "the recovery of table {} has not reached {acknowledged}: {archive:?}",
                    table.name
                ));
            }
        }
        Ok(())
    }
}

impl World {
    /// Reads the recovery windows, and examines the jobs that have ended since the last call.
    pub(super) fn examine_backups(&mut self) -> Result {
        let (at_us, backups) = (self.at_us, self.backups());
        if backups.has_forked() && backups.contested.is_none() {
            return Err("the cluster has forked, although it is the only history".to_owned());
        }
        let view = backups.view.clone();
        if at_us < CATCH_UP_US {
            backups.acknowledged_after_faults = backups.acknowledged.clone();
        }
        view.state
            .archives
            .values()
            .try_for_each(|archive| backups.examine_archive(archive))?;
        for job in view.state.jobs.values() {
            let backups = self.backups();
            for table in job.tables.iter().filter(|_| job.kind() == JobKind::Backup) {
                let time = backups.backup_times.entry(table.definition.id).or_default();
                *time = if job.expires_ms == 0 {
                    job.time.max(*time)
                } else {
                    *time
                };
            }
            if job.is_running() || !backups.examined.insert(job.id) {
                continue;
            }
            match (job.state(), job.kind()) {
                (JobState::Completed, JobKind::Backup) => backups.examine_backup(job)?,
                (JobState::Completed, JobKind::VerifyIndexes) => {}
                (JobState::Completed, _) => self.examine_restore(&view.state, job)?,
                _ => backups.examine_failure(&view.state, job)?,
            }
        }
        Ok(())
    }

    fn examine_restore(&mut self, state: &MetaState, job: &Job) -> Result {
        for table in &job.tables {
            let items = self.backups().examine_table(state, job, table)?;
            if let Some(((key, item), node)) = items.into_iter().next().zip(self.backup_contact()) {
                let target = table.target;
                self.run_on_backup_host(node, |host| load_late(host, target, key, item));
            }
        }
        Ok(())
    }

    /// Compares all restored states with the history, at the end of a run.
    pub(crate) fn check_backups(&mut self) -> Result {
        if self.backups.is_none() {
            return Ok(());
        }
        self.examine_backups()?;
        let wall_ms = self.nodes[0].clock.now(self.at_us).wall_ms;
        let backups = self.backups();
        let view = backups.view.clone();
        let tables = [INDEXED, PLAIN].map(|name| view.state.table_named(ACCOUNT, name));
        backups.check_transfers(tables.map(|table| table.map_or(0, |table| table.id)))?;
        for restored in &backups.restored {
            restored.compare(&backups.history)?;
            backups.tally.items_compared += restored.items.len() as u64;
        }
        for archive in view
            .state
            .archives
            .values()
            .filter(|archive| archive.scans > 0)
        {
            let prefix = format!("{}/scans/", archive.directory);
            let kept = backups
                .bucket
                .objects
                .lock()
                .keys()
                .filter(|name| name.starts_with(&prefix))
                .count();
            backups.tally.expired_archives += u64::from((kept as u64) < archive.scans);
        }
        backups.check_progress(&view.state, wall_ms)
    }
}
