//! Metadata commands for indexes and streams, and the conversion of table records to model schemas.
//!
//! ```text
//!   CreateTable, UpdateTable ─► Creating (has its own partitions)
//!                            ─► every table partition finishes its backfill ─► Active
//!   UpdateTable(delete)      ─► Deleting ─► removed
//! ```
//! An index that is added to an existing table has an allocation phase before its backfill. The
//! table is `Updating` during allocation and `Active` during the backfill.
//! [`IndexPhases`](crate::reactor::IndexPhases) sets the minimum duration of each phase.

use kv_model::index::{GLOBAL_MAX, IndexSchema, LOCAL_MAX, Place, Projection};
use kv_model::schema::{KeyAttribute, KeyKind, TableSchema};
use kv_model::vector::{Distance, SearchElement, VECTORS_MAX, VectorSchema};

use super::records::{self, Cluster, Index, ProjectionKind, Record, Stream, Table, TableState};
use super::state::{Edit, MetaState, Result, reject};
use super::wire::{IndexChange, IndexId, MetaRejection, StreamChange};

/// The maximum number of disabled streams that a table keeps. The oldest is dropped first.
const ENDED_STREAMS_MAX: usize = 8;

impl Index {
    /// Returns the index's schema in the data model.
    pub fn schema(&self) -> IndexSchema {
        let keys = |keys: &[records::KeyAttribute]| keys.iter().map(key_of).collect();
        IndexSchema {
            name: self.name.clone(),
            place: if self.local {
                Place::Local(u8::try_from(self.id).unwrap_or(u8::MAX))
            } else {
                Place::Global(self.id)
            },
            hash: keys(&self.hash),
            range: keys(&self.range),
            projection: match self.projection() {
                ProjectionKind::All => Projection::All,
                ProjectionKind::KeysOnly => Projection::KeysOnly,
                ProjectionKind::Include => Projection::Include(self.include.clone()),
            },
            vector: self.vector.as_ref().map(records::Vector::schema),
        }
    }

    /// Whether the index is past allocation and is being backfilled. Its table can be used and
    /// changed in this phase.
    pub fn is_in_backfill_phase(&self) -> bool {
        self.backfilling && self.state() == TableState::Creating && !self.allocating
    }

    /// Whether the index was added to an existing table and is not active yet.
    pub fn is_building(&self) -> bool {
        self.backfilling && self.state() == TableState::Creating
    }
}

impl records::Vector {
    fn schema(&self) -> VectorSchema {
        let search = self.search.iter().map(|element| SearchElement {
            key: key_of(&element.key),
            hash: element.hash,
        });
        VectorSchema {
            attribute: self.attribute.clone(),
            dimensions: self.dimensions,
            distance: match self.distance() {
                records::Distance::Cosine => Distance::Cosine,
                records::Distance::Euclidean => Distance::Euclidean,
                records::Distance::DotProduct => Distance::DotProduct,
            },
            search: search.collect(),
        }
    }
}

impl Table {
    pub fn schema(&self) -> TableSchema {
        TableSchema {
            hash: key_of(&self.hash),
            range: self.range.as_ref().map(key_of),
        }
    }

    /// Returns the enabled stream.
    pub fn stream(&self) -> Option<&Stream> {
        self.streams.iter().find(|stream| stream.ended_ms == 0)
    }

    /// Returns the consumers of the table's change logs: the global indexes that are not being
    /// deleted, the enabled stream, the feeds to other regions and the open archives. A table that
    /// is being loaded has none, so its indexes are backfilled afterwards.
    pub fn change_log_consumers(&self) -> impl Iterator<Item = (u64, ConsumerRole)> {
        let indexes = self.indexes.iter().filter(|index| !index.local);
        let indexes = indexes.filter(|index| index.state() != TableState::Deleting);
        let stream = self
            .stream()
            .map(|stream| (stream.id, ConsumerRole::Stream));
        let archives = self.archives().iter();
        indexes
            .map(|index| (index.id, ConsumerRole::Index))
            .chain(stream)
            .chain(self.region_feeds().map(|id| (id, ConsumerRole::Region)))
            .chain(archives.map(|archive| (archive.id, ConsumerRole::Archive)))
            .filter(|_| !self.is_loading())
    }

    /// Whether each item collection must stay in one partition.
    pub fn keeps_collections_whole(&self) -> bool {
        self.indexes.iter().any(|index| index.local)
    }
}

/// The kind of a change log consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerRole {
    Index,
    Stream,
    Region,
    Archive,
}

fn key_of(record: &records::KeyAttribute) -> KeyAttribute {
    KeyAttribute {
        name: record.name.clone(),
        kind: match record.kind.as_str() {
            "N" => KeyKind::N,
            "B" => KeyKind::B,
            _ => KeyKind::S,
        },
    }
}

impl MetaState {
    /// Whether a partition of this keyspace may be split inside an item collection.
    pub fn may_split_collections(&self, keyspace: u64) -> bool {
        self.tables
            .get(&keyspace)
            .is_none_or(|table| !table.keeps_collections_whole())
    }
}

impl Edit<'_> {
    /// Assigns ids to new indexes, and creates the partitions of the global ones.
    pub(super) fn new_indexes(
        &mut self,
        cluster: &mut Cluster,
        requested: &[Index],
        table_partitions: u32,
    ) -> Result<Vec<Index>> {
        let locals = requested.iter().filter(|index| index.local).count();
        let vectors = requested
            .iter()
            .filter(|index| index.vector.is_some())
            .count();
        if locals > LOCAL_MAX
            || vectors > VECTORS_MAX
            || requested.len().saturating_sub(locals + vectors) > GLOBAL_MAX
        {
            return reject(MetaRejection::Limit, "too many indexes");
        }
        let mut local = 0;
        let mut indexes = Vec::with_capacity(requested.len());
        for index in requested {
            let mut index = index.clone();
            index.set_state(TableState::Creating);
            if index.local {
                local += 1;
                index.id = local;
            } else {
                index.id = cluster.next_table;
                cluster.next_table += 1;
                // More partitions would get fewer updates per request, and add no capacity.
                let useful = self
                    .state
                    .index_partitions_max()
                    .min(table_partitions.into());
                let partitions = cluster.partitions_per_table.max(useful as u32);
                self.create_keyspace(cluster, index.id, partitions, None)?;
            }
            indexes.push(index);
        }
        Ok(indexes)
    }

    pub(super) fn new_stream(&mut self, cluster: &mut Cluster, requested: &Stream) -> Stream {
        let id = cluster.next_table;
        cluster.next_table += 1;
        Stream {
            id,
            ended_ms: 0,
            ..requested.clone()
        }
    }

    pub(super) fn change_indexes(&mut self, table: &mut Table, change: &IndexChange) -> Result<()> {
        let changes =
            |index: &Index| index.state() != TableState::Active && index.name != change.delete;
        if (change.create.is_some() || !change.delete.is_empty())
            && table.indexes.iter().any(changes)
        {
            return reject(
                MetaRejection::Limit,
                "another index is being created or deleted",
            );
        }
        if let Some(requested) = &change.create {
            let vector = requested.vector.is_some();
            let is_same_kind = |index: &&Index| !index.local && index.vector.is_some() == vector;
            let count = table.indexes.iter().filter(is_same_kind).count();
            let limit = if vector { VECTORS_MAX } else { GLOBAL_MAX };
            if table
                .indexes
                .iter()
                .any(|index| index.name == requested.name)
            {
                return reject(
                    MetaRejection::Invalid,
                    format!(
                        "Attempting to create an index which already exists: {}",
                        requested.name
                    ),
                );
            }
            if count >= limit {
                return reject(MetaRejection::Limit, "too many indexes");
            }
            let mut cluster = self.state.cluster.clone();
            let requested = Index {
                local: false,
                backfilling: true,
                allocating: true,
                ..requested.clone()
            };
            let partitions = self.state.groups.ids_of(table.id).count() as u32;
            let created = self.new_indexes(&mut cluster, &[requested], partitions)?;
            self.state
                .check_new_partitions(self.state.cluster.next_group)?;
            table.indexes.extend(created);
            self.set(Record::Cluster(cluster));
        }
        if !change.delete.is_empty() {
            let found = table
                .indexes
                .iter_mut()
                .find(|index| index.name == change.delete && !index.local);
            let Some(index) = found else {
                return reject(
                    MetaRejection::NotFound,
                    format!(
                        "Requested resource not found: Index: {} not found",
                        change.delete
                    ),
                );
            };
            index.set_state(TableState::Deleting);
            (index.backfilling, index.allocating) = (false, false);
        }
        for units in &change.units {
            let named = |index: &&mut Index| index.name == units.name && !index.local;
            if let Some(index) = table.indexes.iter_mut().find(named) {
                (index.read_units, index.write_units) = (units.read_units, units.write_units);
            }
        }
        if change.create.is_some() || !change.delete.is_empty() {
            table.set_state(TableState::Updating);
        }
        Ok(())
    }

    pub(super) fn change_stream(&mut self, table: &mut Table, change: &StreamChange) -> Result<()> {
        match &change.begin {
            Some(_) if table.stream().is_some() => {
                return reject(
                    MetaRejection::Invalid,
                    "Table already has an enabled stream",
                );
            }
            Some(requested) => {
                let mut cluster = self.state.cluster.clone();
                let stream = self.new_stream(&mut cluster, requested);
                table.streams.push(stream);
                while table.streams.len() > ENDED_STREAMS_MAX + 1 {
                    table.streams.remove(0);
                }
                prune_stream_policies(table);
                self.set(Record::Cluster(cluster));
                table.set_state(TableState::Updating);
            }
            None => {
                let enabled = table.streams.iter_mut().find(|stream| stream.ended_ms == 0);
                let Some(stream) = enabled else {
                    return reject(MetaRejection::Invalid, "Table has no stream to disable");
                };
                stream.ended_ms = change.end_ms.max(1);
            }
        }
        Ok(())
    }

    /// Marks an index as active after its backfill.
    pub(super) fn index_ready(&mut self, id: &IndexId) -> Result<u64> {
        self.edit_table(id.table, |table| {
            let found = table
                .indexes
                .iter_mut()
                .find(|index| index.id == id.index && !index.local);
            if let Some(index) = found.filter(|index| index.state() == TableState::Creating) {
                index.set_state(TableState::Active);
                (index.backfilling, index.allocating) = (false, false);
            }
        })
    }

    /// Records that the partitions of a new index are ready for the backfill.
    pub(super) fn index_allocated(&mut self, id: &IndexId) -> Result<u64> {
        self.edit_table(id.table, |table| {
            let mut indexes = table.indexes.iter_mut();
            let created = indexes.find(|index| index.id == id.index && !index.local);
            if let Some(index) = created {
                index.allocating = false;
            }
        })
    }

    /// Removes an index that is being deleted, and its partitions.
    pub(super) fn drop_index(&mut self, id: &IndexId) -> Result<u64> {
        let is_deleting = |index: &Index| {
            index.id == id.index && !index.local && index.state() == TableState::Deleting
        };
        let table = self.state.tables.get(&id.table);
        if table.is_some_and(|table| table.indexes.iter().any(is_deleting)) {
            self.drop_keyspace(id.index);
            return self.edit_table(id.table, |table| {
                table.indexes.retain(|index| !is_deleting(index));
                prune_index_settings(table);
            });
        }
        Ok(id.table)
    }

    /// Removes a disabled stream.
    pub(super) fn drop_stream(&mut self, id: &IndexId) -> Result<u64> {
        self.edit_table(id.table, |table| {
            table
                .streams
                .retain(|stream| stream.id != id.index || stream.ended_ms == 0);
            prune_stream_policies(table);
        })
    }

    fn edit_table(&mut self, id: u64, edit: impl FnOnce(&mut Table)) -> Result<u64> {
        if let Some(table) = self.state.tables.get(&id) {
            let mut changed = table.clone();
            edit(&mut changed);
            if changed != *table {
                self.set(Record::Table(changed));
            }
        }
        Ok(id)
    }
}

/// Drops the settings of indexes that no longer exist.
pub(super) fn prune_index_settings(table: &mut Table) {
    let indexes = &table.indexes;
    if let Some(settings) = &mut table.settings {
        settings.retain_index_settings(|name| indexes.iter().any(|index| index.name == name));
    }
}

/// Drops the policies of streams that no longer exist.
fn prune_stream_policies(table: &mut Table) {
    if let Some(settings) = &mut table.settings {
        let streams = &table.streams;
        settings.retain_policies(|id| streams.iter().any(|stream| stream.id == id));
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{apply, attribute, named, single_node_cluster};
    use super::super::records::{SearchElement, Vector};
    use super::super::wire::{Change, CreateTable, StreamChange, UpdateTable};
    use super::*;

    fn vector(name: &str) -> Index {
        Index {
            name: name.into(),
            hash: vec![attribute("pk")],
            vector: Some(Vector {
                attribute: "v".into(),
                dimensions: 2,
                distance: records::Distance::Euclidean as i32,
                search: vec![SearchElement {
                    key: attribute("kind"),
                    hash: false,
                }],
            }),
            ..Default::default()
        }
    }

    fn global(name: &str) -> Index {
        Index {
            name: name.into(),
            hash: vec![attribute("g")],
            ..Default::default()
        }
    }

    /// Returns a one-node cluster with an active table that has these indexes.
    fn with_table(indexes: Vec<Index>) -> MetaState {
        let mut state = single_node_cluster();
        let created = apply(
            &mut state,
            Change::CreateTable(CreateTable {
                table: named(),
                hash: attribute("pk"),
                indexes,
                ..Default::default()
            }),
        );
        assert_eq!(
            created.rejection(),
            MetaRejection::None,
            "{}",
            created.message
        );
        apply(&mut state, Change::TableReady(created.value));
        state
    }

    fn change(state: &mut MetaState, index: IndexChange) -> MetaRejection {
        let update = UpdateTable {
            table: named(),
            index: Some(index),
            ..Default::default()
        };
        apply(state, Change::UpdateTable(update)).rejection()
    }

    fn create(index: Index) -> IndexChange {
        IndexChange {
            create: Some(index),
            ..Default::default()
        }
    }

    fn delete(name: &str) -> IndexChange {
        IndexChange {
            delete: name.into(),
            ..Default::default()
        }
    }

    fn table(state: &MetaState) -> Table {
        state.table_named("a", "t").expect("the table").clone()
    }

    fn delete_table(state: &mut MetaState) -> MetaRejection {
        apply(state, Change::DeleteTable(named())).rejection()
    }

    fn index_id(state: &MetaState, index: &str) -> IndexId {
        let table = table(state);
        let found = table.indexes.iter().find(|one| one.name == index);
        IndexId {
            table: table.id,
            index: found.expect("the index").id,
        }
    }

    #[test]
    fn vector_index_backfills_while_its_table_is_active() {
        let mut state = with_table(Vec::new());
        assert_eq!(
            change(&mut state, create(vector("vix"))),
            MetaRejection::None
        );
        let created = table(&state);
        assert_eq!(created.state(), TableState::Updating);
        assert!(created.indexes[0].allocating && created.indexes[0].backfilling);
        assert!(!created.indexes[0].is_in_backfill_phase());
        let id = index_id(&state, "vix");
        apply(&mut state, Change::IndexAllocated(id));
        apply(&mut state, Change::TableReady(id.table));
        let backfilling_table = table(&state);
        assert_eq!(backfilling_table.state(), TableState::Active);
        assert_eq!(backfilling_table.indexes[0].state(), TableState::Creating);
        assert!(
            backfilling_table.indexes[0].is_in_backfill_phase()
                && backfilling_table.indexes[0].backfilling
        );
        // During the backfill, no other index can be created and the table cannot be deleted.
        assert_eq!(
            change(&mut state, create(vector("two"))),
            MetaRejection::Limit
        );
        assert_eq!(delete_table(&mut state), MetaRejection::InUse);
        // Other table updates are accepted, and complete without waiting for the index.
        let stream = UpdateTable {
            table: named(),
            stream: Some(StreamChange {
                begin: Some(Stream::default()),
                end_ms: 0,
            }),
            ..Default::default()
        };
        assert_eq!(
            apply(&mut state, Change::UpdateTable(stream)).rejection(),
            MetaRejection::None
        );
        apply(&mut state, Change::TableReady(id.table));
        assert!(table(&state).indexes[0].is_in_backfill_phase());
        apply(&mut state, Change::IndexReady(id));
        let ready = &table(&state).indexes[0];
        assert_eq!(ready.state(), TableState::Active);
        assert!(!ready.backfilling && !ready.allocating);
        assert_eq!(delete_table(&mut state), MetaRejection::None);
    }

    #[test]
    fn cancelled_index_leaves_no_partitions() {
        let mut state = with_table(vec![vector("first")]);
        assert_eq!(table(&state).indexes[0].state(), TableState::Active);
        let before = state.groups.len();
        assert_eq!(
            change(&mut state, create(vector("vix"))),
            MetaRejection::None
        );
        let id = index_id(&state, "vix");
        apply(&mut state, Change::IndexAllocated(id));
        apply(&mut state, Change::TableReady(id.table));
        assert!(state.groups_of(id.index).next().is_some());
        assert_eq!(change(&mut state, delete("vix")), MetaRejection::None);
        assert_eq!(table(&state).change_log_consumers().count(), 1);
        // A late `IndexReady` for an index that is being deleted.
        apply(&mut state, Change::IndexReady(id));
        apply(&mut state, Change::DropIndex(id));
        apply(&mut state, Change::TableReady(id.table));
        assert_eq!(table(&state).indexes.len(), 1);
        assert_eq!(state.groups.len(), before);
    }

    #[test]
    fn global_index_backfills_while_its_table_is_active() {
        let mut state = with_table(Vec::new());
        assert_eq!(
            change(&mut state, create(global("gsi"))),
            MetaRejection::None
        );
        let created = table(&state);
        assert_eq!(created.state(), TableState::Updating);
        assert!(created.indexes[0].allocating && !created.indexes[0].is_in_backfill_phase());
        let id = index_id(&state, "gsi");
        apply(&mut state, Change::IndexAllocated(id));
        apply(&mut state, Change::TableReady(id.table));
        let backfilling_table = table(&state);
        assert_eq!(backfilling_table.state(), TableState::Active);
        assert!(
            backfilling_table.indexes[0].is_in_backfill_phase()
                && backfilling_table.indexes[0].backfilling
        );
        apply(&mut state, Change::IndexReady(id));
        let ready = table(&state);
        assert_eq!(ready.state(), TableState::Active);
        assert_eq!(ready.indexes[0].state(), TableState::Active);
        assert!(!ready.indexes[0].backfilling);
    }

    #[test]
    fn table_deletion_waits_for_a_cancelled_index() {
        let mut state = with_table(Vec::new());
        let before = state.groups.len();
        assert_eq!(
            change(&mut state, create(global("gsi"))),
            MetaRejection::None
        );
        let id = index_id(&state, "gsi");
        apply(&mut state, Change::IndexAllocated(id));
        apply(&mut state, Change::TableReady(id.table));
        assert_eq!(delete_table(&mut state), MetaRejection::InUse);
        assert_eq!(change(&mut state, delete("gsi")), MetaRejection::None);
        assert_eq!(delete_table(&mut state), MetaRejection::InUse);
        assert!(state.groups.len() > before);
        apply(&mut state, Change::DropIndex(id));
        apply(&mut state, Change::TableReady(id.table));
        assert!(table(&state).indexes.is_empty());
        assert_eq!(state.groups.len(), before);
        assert_eq!(delete_table(&mut state), MetaRejection::None);
    }

    #[test]
    fn duplicate_table_ready_does_not_activate_an_index() {
        let mut state = with_table(Vec::new());
        assert_eq!(
            change(&mut state, create(global("gsi"))),
            MetaRejection::None
        );
        let id = index_id(&state, "gsi");
        // The first command is a late duplicate of the one in `with_table`.
        for _ in 0..2 {
            apply(&mut state, Change::TableReady(id.table));
            assert!(table(&state).indexes[0].is_in_backfill_phase());
        }
        apply(&mut state, Change::IndexReady(id));
        assert_eq!(table(&state).indexes[0].state(), TableState::Active);
    }

    #[test]
    fn vector_indexes_have_a_separate_limit() {
        let all = (0..VECTORS_MAX).map(|n| vector(&format!("vix{n}")));
        let mut state = with_table(all.collect());
        assert_eq!(
            change(&mut state, create(vector("more"))),
            MetaRejection::Limit
        );
        assert_eq!(
            change(&mut state, create(global("gsi"))),
            MetaRejection::None
        );
    }

    #[test]
    fn converts_an_index_record_to_its_schema() {
        let index = Index {
            id: 9,
            ..vector("vix")
        };
        let schema = index.schema();
        let searched = schema.vector.expect("a vector index");
        assert_eq!(
            (searched.dimensions, searched.distance),
            (2, Distance::Euclidean)
        );
        assert_eq!(searched.search[0].key.name, "kind");
        assert_eq!(schema.place, Place::Global(9));
    }
}
