//! Table deletion. As in DynamoDB, a table's streams stay readable for 24 hours after
//! `DeleteTable`.
//!
//! ```text
//!   DeleteTable ─► Deleting ─┬─ no stream ─────────────────────────────────┬─► DropTable
//!                            └─ EndTable ─► Deleted ─► last stream expired ┘   (removes the record
//!                                                      or too many deleted      and partitions)
//! ```
//! A table stays `Deleting`, and keeps its name, until none of its partitions can acknowledge a
//! write. Otherwise, nodes that have missed the deletion could accept writes that are meant for a
//! new table of that name. A Raft partition commits
//! [`ConsumerUpdate::empty`](crate::partition::consumers::ConsumerUpdate::empty) for that, and the
//! replicas of a leaderless one store the view.
//!
//! A `Deleted` table has no name, no items, no indexes and no enabled stream. Its partitions keep
//! their change logs. A table with point-in-time recovery stays `Deleted` until its log is
//! archived.

use super::indexes::prune_index_settings;
use super::records::{Index, Key, Record, Table, TableState};
use super::regions::{GlobalTable, Leave};
use super::state::{Edit, MetaState, Result, reject};
use super::wire::{EndTable, MetaRejection, TableName};

/// The maximum number of deleted tables whose streams are kept. The oldest deletion is dropped
/// first.
pub const DELETED_MAX: usize = 100;

/// DynamoDB's error message for deleting a table while one of its indexes is changing.
const INDEXES_IN_USE_MESSAGE: &str = "Attempt to change a resource which is still in use: Cannot delete table while indexes are being created, \
     updated, or deleted.";

impl Table {
    /// Whether only the table's streams remain.
    pub fn is_deleted(&self) -> bool {
        self.state() == TableState::Deleted
    }

    /// Whether the table's deletion has begun or ended.
    pub fn is_closed(&self) -> bool {
        matches!(self.state(), TableState::Deleting | TableState::Deleted)
    }
}

impl MetaState {
    /// Like [`Table::is_deleted`], but takes a table id.
    pub fn is_deleted(&self, table: u64) -> bool {
        self.deleted.contains(&table)
    }

    /// Returns the deleted tables whose streams remain. There are at most [`DELETED_MAX`].
    pub fn deleted_tables(&self) -> impl Iterator<Item = &Table> {
        self.deleted.iter().filter_map(|id| self.tables.get(id))
    }
}

impl Edit<'_> {
    pub(super) fn delete_table(&mut self, name: &TableName) -> Result<u64> {
        let mut table = self.require_table(name)?;
        if table.state() != TableState::Active {
            return reject(MetaRejection::InUse, table.name);
        }
        // A table is active during a backfill, so check its indexes too.
        let is_active = |index: &Index| index.state() == TableState::Active;
        if !table.indexes.iter().all(is_active) {
            return reject(MetaRejection::InUse, INDEXES_IN_USE_MESSAGE);
        }
        if table.deletion_protection {
            return reject(MetaRejection::Invalid, table.name);
        }
        if table.live_global().is_some_and(GlobalTable::has_peers) {
            let (table, deletes) = (table.id, true);
            return self.leave(Leave { table, deletes });
        }
        self.before_table_deletion(&table)?;
        table.set_state(TableState::Deleting);
        let id = table.id;
        self.set(Record::Table(table));
        Ok(id)
    }

    pub(super) fn end_table(&mut self, end: &EndTable) -> Result<u64> {
        let table = self.state.tables.get(&end.table);
        let Some(mut table) = table.filter(|t| t.state() == TableState::Deleting).cloned() else {
            return Ok(end.table);
        };
        if self.state.deleted.len() >= DELETED_MAX {
            // A table with an open archive has changes that are not in the bucket yet.
            let last_end = |table: &&Table| {
                let ended_ms = table.streams.iter().map(|s| s.ended_ms).max();
                (!table.archives().is_empty(), ended_ms)
            };
            if let Some(oldest) = self.state.deleted_tables().min_by_key(last_end) {
                self.drop_table(oldest.id)?;
            }
        }
        self.drop_indexes(&std::mem::take(&mut table.indexes));
        prune_index_settings(&mut table);
        for stream in table.streams.iter_mut().filter(|s| s.ended_ms == 0) {
            stream.ended_ms = end.at_ms.max(1);
        }
        table.ttl = None;
        table.set_state(TableState::Deleted);
        self.set(Record::Table(table));
        Ok(end.table)
    }

    pub(super) fn drop_table(&mut self, id: u64) -> Result<u64> {
        if let Some(table) = self.state.tables.get(&id).filter(|it| it.is_closed()) {
            self.drop_indexes(&table.indexes.clone());
            self.drop_keyspace(id);
            self.unset(Key::table(id));
        }
        Ok(id)
    }

    fn drop_indexes(&mut self, indexes: &[Index]) {
        for index in indexes.iter().filter(|index| !index.local) {
            self.drop_keyspace(index.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{apply, attribute, named, single_node_cluster};
    use super::super::records::Stream;
    use super::super::wire::{Change, CreateTable};
    use super::*;

    /// Creates an active table with a global index and a stream, and returns its id.
    fn create_table(state: &mut MetaState) -> u64 {
        let index = Index {
            name: "g".into(),
            hash: vec![attribute("g")],
            ..Default::default()
        };
        let create = CreateTable {
            table: named(),
            hash: attribute("pk"),
            indexes: vec![index],
            stream: Some(Stream::default()),
            ..Default::default()
        };
        let created = apply(state, Change::CreateTable(create));
        assert_eq!(
            created.rejection(),
            MetaRejection::None,
            "{}",
            created.message
        );
        apply(state, Change::TableReady(created.value));
        created.value
    }

    fn delete(state: &mut MetaState, at_ms: u64) {
        let table = apply(state, Change::DeleteTable(named())).value;
        apply(state, Change::EndTable(EndTable { table, at_ms }));
    }

    fn id_of_name(state: &MetaState) -> Option<u64> {
        let TableName { account, name } = named();
        state.table_named(&account, &name).map(|table| table.id)
    }

    #[test]
    fn deleted_table_keeps_its_stream_and_frees_its_name() {
        let mut state = single_node_cluster();
        let old = create_table(&mut state);
        let index = state.tables[&old].indexes[0].id;
        delete(&mut state, 500);
        assert_eq!(id_of_name(&state), None);
        let left = state.tables[&old].clone();
        assert_eq!((left.streams[0].ended_ms, left.indexes.len()), (500, 0));
        let partitions = [old, index].map(|keyspace| state.groups_of(keyspace).count());
        assert_eq!(partitions, [1, 0]);

        // Repeated commands do not affect a new table with the same name.
        let new = create_table(&mut state);
        for table in [old, new] {
            apply(&mut state, Change::EndTable(EndTable { table, at_ms: 900 }));
        }
        assert_eq!(Vec::from_iter(state.deleted_tables()), [&left]);
        let mut copy = MetaState::default();
        for row in state.rows().into_iter().rev() {
            copy.put_row(&row.key, row.value).unwrap();
        }
        assert_eq!(copy, state);
        apply(&mut state, Change::DropTable(old));
        assert_eq!(id_of_name(&state), Some(new));
        assert_eq!(state.groups_of(old).count() + state.deleted.len(), 0);
    }

    #[test]
    fn drops_the_oldest_deleted_table_at_the_limit() {
        let mut state = single_node_cluster();
        let ids = Vec::from_iter((0..=DELETED_MAX as u64).map(|n| {
            let id = create_table(&mut state);
            delete(&mut state, if n == 7 { 10 } else { 20 + n });
            id
        }));
        let dropped = ids.iter().filter(|id| !state.tables.contains_key(id));
        assert_eq!(Vec::from_iter(dropped), [&ids[7]]);
        assert_eq!(state.groups_of(ids[7]).count(), 0);
    }
}
