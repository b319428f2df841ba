//! Measures what some tables use of the resources that the whole cluster shares.

use prost::Message as _;

use super::backup::{CLIENT_BACKUPS_RUNNING_MAX, Job, JobKind, JobState};
use super::deletion::DELETED_MAX;
use super::records::Table;
use super::state::{MetaState, TABLES_MAX};
use crate::api::quotas::{Owner, Resource, Usage};

/// The size of all definitions at which the records of 16 backups of all tables reach their limit.
const DEFINITION_BYTES: usize = 1 << 20;
/// Half of the bytes that the records of clients' backups may take.
const BACKUP_BYTES: usize = 4 << 20;

impl MetaState {
    /// See [`Database::usage`](crate::api::Database::usage). The cost is linear in the number of
    /// tables, partitions or jobs.
    pub fn usage(&self, owner: Owner<'_>, resource: Resource) -> Option<Usage> {
        let owns = |table: &Table| table.account == owner.account && (owner.covers)(&table.name);
        let tables = || self.tables.values().filter(|table| owns(table));
        let is_own = |job: &&Job| job.from_client && job.tables.iter().any(|t| owns(&t.definition));
        let jobs = || self.jobs.values().filter(is_own);
        let (used, capacity) = match resource {
            Resource::Tables => (tables().count(), TABLES_MAX),
            Resource::Replicas => {
                let groups = self.groups.values();
                let own = groups.filter(|it| self.table_of_keyspace(it.table).is_some_and(owns));
                let nodes = self.nodes.values().filter(|node| !node.is_lost());
                let limits = nodes.map(|node| node.replicas_max as usize);
                (own.map(|group| group.members.len()).sum(), limits.sum())
            }
            Resource::DefinitionBytes => {
                let live = tables().filter(|table| !table.is_deleted());
                (live.map(Table::encoded_len).sum(), DEFINITION_BYTES)
            }
            Resource::Jobs => (
                jobs().filter(|job| job.is_running()).count(),
                CLIENT_BACKUPS_RUNNING_MAX,
            ),
            Resource::BackupBytes => {
                let is_kept = |job: &&Job| {
                    job.kind() == JobKind::Backup
                        && matches!(job.state(), JobState::Running | JobState::Completed)
                };
                // Each window gets a copy of the definition when its table is deleted.
                let windows = self.archives.values().filter(|it| it.is_continuous());
                let windows = windows.filter_map(|window| {
                    let table = window.definition.as_ref();
                    table.or(self.tables.get(&window.table))
                });
                let windows = windows.filter(|table| owns(table)).map(Table::encoded_len);
                let backups = jobs().filter(is_kept).map(Job::encoded_len);
                (backups.chain(windows).sum(), BACKUP_BYTES)
            }
            Resource::DeletedStreams => {
                let is_going = |table: &&Table| table.is_closed() && !table.streams.is_empty();
                (tables().filter(is_going).count(), DELETED_MAX)
            }
        };
        (capacity > 0).then_some(Usage {
            used: used as u64,
            capacity: capacity as u64,
        })
    }
}
