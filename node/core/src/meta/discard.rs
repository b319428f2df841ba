//! Gives up the groups that have lost a majority of their voters for good, so that the rest of the
//! cluster becomes healthy again.
//!
//! No quorum is forced. A table with such a partition is dropped, and its items come back through a
//! restore, which makes its indexes, streams and archives anew.

use std::collections::BTreeSet;

use super::MetaState;
use super::backup::{ArchiveState, BackupChange, BackupCommand, CloseArchive};
use super::records::{
    GroupRecord, Key, Member, Node, NodeState, Record, Role, TRANSACTIONS_ACCOUNT, Table,
    TableState,
};
use super::regions::GlobalTable;
use super::state::{Edit, Result, reject};
use super::wire::{IndexId, MetaRejection};
use crate::ids::GroupId;

impl MetaState {
    /// Returns the partitions in which the nodes that `is_lost` accepts leave no majority.
    pub fn partitions_without(
        &self,
        is_lost: impl Fn(&Node) -> bool,
    ) -> impl Iterator<Item = &GroupRecord> {
        self.groups.values().filter(move |group| {
            let voters = || group.members.iter().filter(|it| it.role() == Role::Voter);
            let is_gone = |member: &&Member| self.nodes.get(&member.node).is_none_or(&is_lost);
            group.group() != GroupId::META
                && 2 * voters().filter(is_gone).count() >= voters().count()
        })
    }

    /// Names the tables and the global indexes that those partitions belong to.
    pub fn describe_keyspaces_without(&self, is_lost: impl Fn(&Node) -> bool) -> Vec<String> {
        let keyspaces: BTreeSet<u64> = self
            .partitions_without(is_lost)
            .map(|it| it.table)
            .collect();
        let names = keyspaces.iter().filter_map(|keyspace| {
            let table = self.table_of_keyspace(*keyspace)?;
            let index = table
                .indexes
                .iter()
                .find(|it| !it.local && it.id == *keyspace);
            match index {
                _ if table.account == TRANSACTIONS_ACCOUNT => {
                    Some(format!("the internal table {}", table.name))
                }
                Some(_) if keyspaces.contains(&table.id) => None,
                Some(index) => Some(format!("index {} of table {}", index.name, table.name)),
                None => Some(format!("table {}", table.name)),
            }
        });
        names.collect()
    }
}

impl Edit<'_> {
    /// Discards what the failed nodes have left without a majority. Returns the number of groups.
    pub(super) fn discard_lost(&mut self, at_ms: u64) -> Result<u64> {
        let lost = self.state.partitions_without(|node| node.failed);
        let lost: Vec<GroupRecord> = lost.cloned().collect();
        for group in &lost {
            // An earlier group may have taken its table along.
            let Some(table) = self.state.table_of_keyspace(group.table).cloned() else {
                continue;
            };
            if table.account == TRANSACTIONS_ACCOUNT {
                self.recreate_empty(group);
            } else if table.id == group.table {
                self.discard_table(table, at_ms)?;
            } else {
                self.discard_index(table, group.table)?;
            }
        }
        Ok(lost.len() as u64)
    }

    fn discard_index(&mut self, mut table: Table, index: u64) -> Result<u64> {
        for lost in table
            .indexes
            .iter_mut()
            .filter(|it| !it.local && it.id == index)
        {
            lost.set_state(TableState::Deleting);
        }
        let id = table.id;
        self.set(Record::Table(table));
        self.drop_index(&IndexId { table: id, index })
    }

    fn discard_table(&mut self, table: Table, at_ms: u64) -> Result<u64> {
        if table.live_global().is_some_and(GlobalTable::has_peers) {
            let message = format!(
                "table {} has replicas in other regions: remove those regions with `regions remove --force` first",
                table.name
            );
            return reject(MetaRejection::FailedPrecondition, message);
        }
        let writes_it = |job: &&super::backup::Job| {
            job.is_running() && job.tables.iter().any(|it| it.target == table.id)
        };
        let loads = self.state.jobs.values().filter(writes_it);
        let closes = table.archives().iter().map(|archive| {
            BackupCommand::CloseArchive(CloseArchive {
                archive: archive.id,
                state: ArchiveState::Interrupted as i32,
                message: "the table has lost a majority of its replicas".to_owned(),
            })
        });
        let commands = loads.map(|job| BackupCommand::Cancel(job.id)).chain(closes);
        for command in commands.map(Some).collect::<Vec<_>>() {
            self.change_backup(&BackupChange { at_ms, command })?;
        }
        let Some(mut table) = self.state.tables.get(&table.id).cloned() else {
            return Ok(table.id);
        };
        if !table.is_closed() {
            self.before_table_deletion(&table)?;
            table.set_state(TableState::Deleting);
        }
        let id = table.id;
        self.set(Record::Table(table));
        self.drop_table(id)
    }

    /// Replaces a partition of an internal table with an empty one. The other partitions keep their
    /// transaction records, which other tables still need.
    fn recreate_empty(&mut self, lost: &GroupRecord) {
        let mut cluster = self.state.cluster.clone();
        let nodes = self.state.nodes.values();
        let up = nodes.filter(|node| node.state() == NodeState::Up);
        // The scheduler then moves the replicas to the nodes that the ring selects.
        let up = up.take(cluster.replication_factor as usize);
        let members = up
            .zip(cluster.next_replica..)
            .map(|(node, replica)| Member {
                node: node.id,
                replica,
                role: Role::Voter as i32,
            });
        let group = GroupRecord {
            id: cluster.next_group,
            table: lost.table,
            start: lost.start.clone(),
            end: lost.end.clone(),
            range_version: 1,
            member_version: 1,
            members: members.collect(),
            placement_token: lost.placement_token.clone(),
            ..GroupRecord::default()
        };
        cluster.next_replica += group.members.len() as u64;
        cluster.next_group += 1;
        self.unset(Key::group(lost.id));
        self.set(Record::Group(group));
        self.set(Record::Cluster(cluster));
    }
}
