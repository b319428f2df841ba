//! The administrator of the backup scenario. Each request runs on a random node, and is lost if
//! that node fails.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use kv_backup::plan::{self, Origin, RestoreSource, Selection};
use kv_backup::{Host, Loader};
use kv_core::api::{Action, Consistency, Get, Operation, RequestClass, Response, Write};
use kv_core::meta::MetaState;
use kv_core::meta::backup::{BackupCommand, Job, JobKind, JobState, SetRecovery};
use kv_core::meta::records::TableState;
use kv_core::meta::wire::Change;
use kv_core::time::HlcTimestamp;

use super::host::{LOCATION, SimHost};
use super::{BackupEvent, DOOMED, INDEXED, LAST_US, PLAIN, SECOND, TABLES};
use crate::bootstrap;
use crate::workload::ACCOUNT;
use crate::world::{Event, World};

/// The prefix of the IDs of restores that read the bucket as another cluster would.
pub(super) const FOREIGN: &str = "foreign";
/// The number of jobs that may run at once. Each restore adds partitions.
const JOBS_MAX: usize = 2;

fn selection(name: &str, uid: &str) -> Selection {
    Selection {
        account: ACCOUNT.to_owned(),
        name: name.to_owned(),
        target: format!("{name}-{uid}"),
    }
}

impl World {
    /// Examines the jobs that have ended, makes a request, and schedules the next call.
    pub(super) fn administer_backups(&mut self) {
        let next = self.at_us + self.backups().random.between(SECOND / 10, SECOND / 2);
        self.push(next, Event::Backup(BackupEvent::Admin));
        self.start_backup_workers();
        let examined = self.examine_backups();
        self.check(examined);
        let Some(node) = self.backup_contact() else {
            return;
        };
        let view = self.node(node).view.clone();
        let wall_ms = self.nodes[node as usize - 1].now(self.at_us).wall_ms;
        if let Some(change) = self.next_table_change(&view.state, wall_ms) {
            self.send_meta_request(node, 0, change);
        }
        if self.at_us < LAST_US {
            self.request_job(node, &view.state);
        }
        self.split_backup_table(&view.state);
    }

    /// Creates the tables, enables their recovery, and deletes those that are no longer needed.
    fn next_table_change(&mut self, state: &MetaState, wall_ms: u64) -> Option<Change> {
        let (at_us, backups) = (self.at_us, self.backups());
        backups.is_doomed_created |= state.table_named(ACCOUNT, DOOMED).is_some();
        for (uuid, name) in (0xb0..).zip(TABLES) {
            let Some(table) = state.table_named(ACCOUNT, name) else {
                if name == DOOMED && backups.is_doomed_created {
                    continue;
                }
                let mut change =
                    bootstrap::create_table(name, uuid, 1 + u32::from(name == INDEXED));
                if let Change::CreateTable(table) = &mut change {
                    table.stream = None;
                    table.indexes.retain(|_| name == INDEXED);
                }
                return Some(change);
            };
            let days = match table.recovery_days() {
                0 if backups.random.chance(400) => 1 + backups.random.below(2) as u32,
                1.. if at_us < LAST_US && backups.random.chance(3) => 0,
                _ if name == DOOMED && at_us > backups.doomed_us && backups.random.chance(300) => {
                    return Some(Change::DeleteTable(bootstrap::table_name(name)));
                }
                _ => continue,
            };
            let (table, location) = (bootstrap::table_name(name), LOCATION.to_owned());
            let set = BackupCommand::SetRecovery(SetRecovery {
                table,
                days,
                location,
            });
            return Some(set.at(wall_ms));
        }
        let mut active = state
            .tables
            .values()
            .filter(|t| t.state() == TableState::Active);
        let is_examined = |id: u64| backups.examined.contains(&id);
        let restored =
            active.find(|t| t.backup.as_ref().is_some_and(|b| is_examined(b.created_by)))?;
        let is_due = backups.random.chance(500);
        is_due.then(|| Change::DeleteTable(bootstrap::table_name(&restored.name)))
    }

    /// Splits the partitions of the scenario's tables more often than others.
    fn split_backup_table(&mut self, state: &MetaState) {
        let groups = state.groups.values();
        let has_backup = |table: u64| state.tables.get(&table).is_some_and(|t| t.backup.is_some());
        let groups: Vec<_> = groups
            .filter(|g| has_backup(g.table))
            .map(|g| g.group())
            .collect();
        let (at_us, random) = (self.at_us, &mut self.backups().random);
        if let Some(group) = random
            .pick(&groups)
            .filter(|_| at_us < LAST_US && random.chance(70))
        {
            self.push(at_us, Event::SplitOf(*group));
        }
    }

    /// Runs a future on a node, when its workers are next polled.
    pub(super) fn run_on_backup_host<F>(&mut self, node: u64, work: impl FnOnce(SimHost) -> F)
    where
        F: Future<Output = kv_backup::Result<()>> + Send + 'static,
    {
        if let Some(worker) = self.backups().workers.get(&node) {
            worker
                .host
                .spawn(work(worker.host.clone()).map(drop).boxed());
        }
    }

    fn request_job(&mut self, node: u64, state: &MetaState) {
        let backups = self.backups();
        let jobs = state
            .jobs
            .values()
            .filter(|job| job.kind() != JobKind::Scan);
        let running: Vec<&Job> = jobs.clone().filter(|job| job.is_running()).collect();
        let is_backup =
            |job: &&Job| (job.kind(), job.state()) == (JobKind::Backup, JobState::Completed);
        let completed: Vec<&Job> = jobs.filter(is_backup).collect();
        let backup = backups.random.pick(&completed).copied();
        backups.next_id += 1;
        let uid = format!("job{}", backups.next_id);
        let source = match (backups.random.below(100), backup) {
            (0..2, _) if !running.is_empty() => {
                let cancel = BackupCommand::Cancel(running[0].id);
                return self.command_on(node, cancel);
            }
            (2..5, Some(backup)) => return self.command_on(node, BackupCommand::Delete(backup.id)),
            // The other history would not know that the damage is deliberate.
            (5..7, Some(backup)) if backups.contested.is_none() => {
                return self.damage_backup(backup);
            }
            _ if running.len() >= JOBS_MAX => return,
            (50..53, _) => return self.request_index_verification(node, uid),
            (7..22, _) => return self.request_backup(node, uid),
            (22..32, Some(backup)) => RestoreSource::Backup(backup.uid.clone()),
            (32..36, _) => RestoreSource::Clone,
            (36..42, _) => RestoreSource::Time(None),
            (42..50, _) => {
                let latest = state
                    .archives
                    .values()
                    .map(|archive| archive.resolved)
                    .max();
                let latest_ms = HlcTimestamp(latest.unwrap_or(0)).wall_ms();
                RestoreSource::Time(Some(latest_ms.saturating_sub(backups.random.below(8_000))))
            }
            _ => return,
        };
        let origin =
            (source != RestoreSource::Clone && backups.random.chance(300)).then(|| Origin {
                location: LOCATION.to_owned(),
                timeline: state.timeline_directory(),
            });
        let uid = if origin.is_some() {
            format!("{FOREIGN}{uid}")
        } else {
            uid
        };
        let names: Vec<&str> = match (&source, backup) {
            (RestoreSource::Backup(_), Some(backup)) => backup
                .tables
                .iter()
                .map(|t| t.definition.name.as_str())
                .collect(),
            _ => vec![INDEXED, PLAIN],
        };
        let tables: Vec<Selection> = names.iter().map(|name| selection(name, &uid)).collect();
        self.run_on_backup_host(node, |host| async move {
            let host: &dyn Host = &host;
            let mut start = plan::restore(host, &uid, &source, origin.as_ref(), &tables).await?;
            for target in &mut start.targets {
                (target.uuid, target.partitions) = (target.table.name.clone(), 2);
            }
            host.command(BackupCommand::Start(start)).await.map(drop)
        });
    }

    fn command_on(&mut self, node: u64, command: BackupCommand) {
        self.run_on_backup_host(node, |host| async move {
            let host: &dyn Host = &host;
            host.command(command).await.map(drop)
        });
    }

    fn request_backup(&mut self, node: u64, uid: String) {
        let backups = self.backups();
        backups
            .requested
            .insert(uid.clone(), backups.acknowledged.clone());
        self.run_on_backup_host(node, |host| async move {
            let host: &dyn Host = &host;
            let start = plan::backup(
                host,
                &uid,
                &[INDEXED, PLAIN].map(|name| selection(name, "")),
            )?;
            host.command(BackupCommand::Start(start)).await.map(drop)
        });
    }

    /// Truncates or deletes one object of a backup.
    fn damage_backup(&mut self, backup: &Job) {
        let backups = self.backups();
        let bucket = Arc::clone(&backups.bucket);
        let mut objects = bucket.objects.lock();
        let prefix = format!("{}/", backup.directory);
        let names: Vec<String> = objects
            .keys()
            .filter(|name| name.starts_with(&prefix))
            .cloned()
            .collect();
        let Some(name) = backups.random.pick(&names) else {
            return;
        };
        backups.damaged.insert(backup.uid.clone());
        if let Some(content) = objects.remove(name).filter(|_| backups.random.chance(500)) {
            objects.insert(
                name.clone(),
                content.slice(..content.len().saturating_sub(1)),
            );
        }
    }
}

/// Deletes an item of a restored table, and then sends it again, as a delayed loader would.
pub(super) async fn load_late(
    host: SimHost,
    table: u64,
    key: Bytes,
    item: Bytes,
) -> kv_backup::Result<()> {
    let row: Bytes = [&table.to_be_bytes(), &key[..]].concat().into();
    let delete = Write {
        table,
        row: row.clone(),
        action: Some(Action::Delete(true)),
        ..Default::default()
    };
    host.request(RequestClass::Foreground, Operation::Write(delete))
        .await?;
    let mut loader = Loader::new(&host, table);
    let _ = loader.add(&key, &item).await;
    let _ = loader.flush().await;
    let get = Get {
        table,
        row,
        consistency: Consistency::Strong as i32,
        ..Default::default()
    };
    let found = host
        .request(RequestClass::Foreground, Operation::Get(get))
        .await?;
    host.shared.lock().verdicts.push(match found {
        Response::Get(got) if got.item.is_none() => Ok(()),
        _ => Err(format!(
            "a late load brought back a deleted item of table {table}"
        )),
    });
    Ok(())
}
