//! The metadata group's state machine. It keeps the records in memory, and each command produces a
//! set of changed rows.
//!
//! It is deterministic: the effect of a command depends only on the command and the records. Every
//! row has the effect of [`MetaState::put_row`], whether it comes from a command, a snapshot, the
//! disk or a watch, so all nodes agree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_ring::{Member as RingMember, MemberState, Ring, Token};
use prost::Message;

use super::backup::{Archive, Job, Task};
use super::chunked::ChunkedMap;
use super::groups::Groups;
use super::indexes::prune_index_settings;
use super::leaderless;
use super::records::{
    Cluster, GroupRecord, Key, Member, Node, NodeState, Record, RecordKind, Reply, Role, Table,
    TableState,
};
use super::regions::Regions;
use super::shared::SharedMap;
use super::wire::{
    Change, CreateTable, MetaRejection, MetaRequest, NewBilling, Outcome, Register, Row, TableName,
    UpdateTable,
};
use crate::api::table_settings::TAGS_MAX;
use crate::ids::RequestId;
use crate::ids::{GroupId, NodeId};
use crate::stored::Undecodable;
use crate::tables::{TableSettings, TableSettingsChange};
use crate::version::{self, Feature};

/// The number of responses that are kept for retried requests.
const REPLIES_MAX: usize = 1024;
/// The maximum number of tables in a cluster.
pub const TABLES_MAX: usize = 10_000;
/// The maximum initial number of partitions of a table.
pub const PARTITIONS_PER_TABLE_MAX: u32 = 4096;
const PARTITIONS_PER_TABLE: u32 = 4;
/// The capacity units per second for which one partition is sized, as in DynamoDB.
const READ_UNITS_PER_PARTITION: u64 = 3000;
const WRITE_UNITS_PER_PARTITION: u64 = 1000;

/// All metadata records. Clones share them, so cloning is cheap at any size.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetaState {
    pub cluster: Cluster,
    pub nodes: SharedMap<Node>,
    pub tables: SharedMap<Table>,
    pub groups: Groups,
    pub regions: Arc<Regions>,
    pub archives: SharedMap<Archive>,
    pub jobs: SharedMap<Job>,
    pub tasks: SharedMap<Task>,
    replies: SharedMap<Reply>,
    /// Maps an account and a table name to the table id.
    names: ChunkedMap<(String, String), u64>,
    reply_numbers: ChunkedMap<RequestId, u64>,
    /// Maps the keyspace of a global index to the id of its table.
    keyspaces: Arc<BTreeMap<u64, u64>>,
    /// The deleted tables whose streams remain.
    pub(super) deleted: BTreeSet<u64>,
}

pub(super) type Result<T> = std::result::Result<T, Outcome>;

pub(super) fn reject<T>(rejection: MetaRejection, message: impl Into<String>) -> Result<T> {
    Err(Outcome {
        rejection: rejection as i32,
        message: message.into(),
        ..Default::default()
    })
}

impl MetaState {
    /// Whether a lease suffices for a strongly consistent read.
    pub fn trusts_leases(&self) -> bool {
        !self
            .cluster
            .settings
            .as_ref()
            .is_some_and(|it| it.quorum_reads)
    }

    /// Returns the initial state of a cluster. `nodes` must have ids, names, zones, hosts,
    /// addresses and tokens. The metadata voters are chosen from them in order of id, spread over
    /// zones.
    pub fn bootstrap(
        cluster_id: String,
        nodes: Vec<Node>,
        replication_factor: u32,
        partitions_per_table: u32,
    ) -> MetaState {
        let voters = super::voters::voters(nodes.iter(), replication_factor, &[], |_| true);
        let mut state = MetaState::default();
        let next_node = nodes.iter().map(|n| n.id).max().unwrap_or(0) + 1;
        let members: Vec<Member> = voters
            .iter()
            .enumerate()
            .map(|(i, &node)| Member {
                node,
                replica: i as u64 + 1,
                role: Role::Voter as i32,
            })
            .collect();
        let cluster = Cluster {
            cluster_id,
            cluster_version: 1,
            revision: 1,
            ring_epoch: 1,
            replication_factor,
            partitions_per_table: if partitions_per_table == 0 {
                PARTITIONS_PER_TABLE
            } else {
                partitions_per_table
            },
            next_node,
            next_group: GroupId::META.0 + 1,
            next_replica: members.len() as u64 + 1,
            next_table: 1,
            next_reply: 1,
            ..Default::default()
        };
        let group = GroupRecord {
            id: GroupId::META.0,
            range_version: 1,
            member_version: 1,
            members,
            ..Default::default()
        };
        let records = nodes
            .into_iter()
            .map(Record::Node)
            .chain([Record::Cluster(cluster), Record::Group(group)]);
        for record in records {
            state.put(record);
        }
        state
    }

    pub fn revision(&self) -> u64 {
        self.cluster.revision
    }

    /// Whether the cluster version allows the feature to be written.
    pub fn may_write(&self, feature: Feature) -> bool {
        self.cluster.cluster_version >= feature.since()
    }

    /// Whether any metadata has been loaded.
    pub fn is_loaded(&self) -> bool {
        self.revision() > 0
    }

    pub fn table_named(&self, account: &str, name: &str) -> Option<&Table> {
        let id = self.names.get(&(account.to_owned(), name.to_owned()))?;
        self.tables.get(id)
    }

    /// Returns the number of tables, excluding deleted ones.
    pub fn table_count(&self) -> usize {
        self.names.len()
    }

    /// Returns the names of an account's tables in order, starting after `after`.
    pub fn table_names<'a>(
        &'a self,
        account: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a str> {
        let from = (account.to_owned(), after.unwrap_or_default().to_owned());
        let skip = after.is_some().then(|| from.clone());
        self.names
            .iter_from(&from)
            .take_while(move |((a, _), _)| a == account)
            .map(|(key, _)| key)
            .filter(move |key| Some(*key) != skip.as_ref())
            .map(|(_, name)| name.as_str())
    }

    /// Returns the table whose items or index entries are stored in a keyspace.
    pub fn table_of_keyspace(&self, keyspace: u64) -> Option<&Table> {
        let table = self.keyspaces.get(&keyspace).unwrap_or(&keyspace);
        self.tables.get(table)
    }

    /// Returns the partitions of a table or global index, in the order of their ids.
    pub fn groups_of(&self, table: u64) -> impl Iterator<Item = &GroupRecord> {
        let ids = self.groups.ids_of(table);
        ids.filter_map(|id| self.groups.get(&id))
    }

    /// Builds the ring from the nodes' tokens. A node with a reserved id is left out until its zone
    /// is set.
    pub fn ring(&self) -> std::result::Result<Ring, kv_ring::Error> {
        let members = self
            .nodes
            .values()
            .filter(|node| !node.zone.is_empty())
            .map(|node| RingMember {
                id: NodeId(node.id),
                zone: node.zone.as_str().into(),
                host: node.host.as_str().into(),
                weight: node.weight.max(1),
                state: match node.state() {
                    NodeState::Joining => MemberState::Joining,
                    NodeState::Up => MemberState::Up,
                    NodeState::Draining => MemberState::Draining,
                    NodeState::Down => MemberState::Down,
                    NodeState::Removed => MemberState::Removed,
                },
                tokens: node
                    .tokens
                    .iter()
                    .filter_map(|t| Some(Token(u128::from_be_bytes(t[..].try_into().ok()?))))
                    .collect(),
            })
            .collect();
        Ring::new(self.cluster.ring_epoch, members)
    }

    /// Encodes all rows.
    pub fn rows(&self) -> Vec<Row> {
        self.rows_from(0).collect()
    }

    /// Encodes the rows one at a time, in a fixed order, after skipping `offset` of them.
    pub fn rows_from(&self, offset: usize) -> impl Iterator<Item = Row> {
        fn keyed<T: Message + Clone>(
            records: &SharedMap<T>,
            key: fn(u64) -> Key,
        ) -> impl Iterator<Item = (Key, &dyn Encode)> {
            let records = records.iter();
            records.map(move |(id, record)| (key(*id), record as &dyn Encode))
        }
        let regions = Some(&*self.regions).filter(|regions| !regions.name.is_empty());
        std::iter::once((Key::CLUSTER, &self.cluster as &dyn Encode))
            .chain(keyed(&self.nodes, Key::node))
            .chain(keyed(&self.tables, Key::table))
            .chain(keyed(&self.groups, Key::group))
            .chain(keyed(&self.replies, Key::reply))
            .chain(regions.map(|regions| (Key::REGIONS, regions as &dyn Encode)))
            .chain(keyed(&self.archives, Key::archive))
            .chain(keyed(&self.jobs, Key::job))
            .chain(keyed(&self.tasks, Key::task))
            .skip(offset)
            .map(|(key, record)| Row {
                key: key.encode(),
                value: Some(record.to_bytes()),
            })
    }

    /// Returns the keys of the rows that lead from `old` to this state.
    pub(crate) fn changed_keys(&self, old: &MetaState) -> Vec<Key> {
        fn changed<'a, T: Clone + PartialEq>(
            new: &'a SharedMap<T>,
            old: &'a SharedMap<T>,
            key: fn(u64) -> Key,
        ) -> impl Iterator<Item = Key> {
            let ids = new.changed_ids(old).into_iter();
            ids.filter(|id| new.get(id) != old.get(id)).map(key)
        }
        let cluster = (self.cluster != old.cluster).then_some(Key::CLUSTER);
        (cluster.into_iter())
            .chain(changed(&self.nodes, &old.nodes, Key::node))
            .chain(changed(&self.tables, &old.tables, Key::table))
            .chain(changed(&self.groups, &old.groups, Key::group))
            .chain(changed(&self.replies, &old.replies, Key::reply))
            .chain((self.regions != old.regions).then_some(Key::REGIONS))
            .chain(changed(&self.archives, &old.archives, Key::archive))
            .chain(changed(&self.jobs, &old.jobs, Key::job))
            .chain(changed(&self.tasks, &old.tasks, Key::task))
            .collect()
    }

    /// Encodes one row. It has no value if the record does not exist.
    pub(crate) fn row(&self, key: Key) -> Row {
        let value = match key.kind {
            RecordKind::Cluster => Some(self.cluster.to_bytes()),
            RecordKind::Regions => Some(self.regions.to_bytes()),
            RecordKind::Node => self.nodes.get(&key.id).map(Encode::to_bytes),
            RecordKind::Table => self.tables.get(&key.id).map(Encode::to_bytes),
            RecordKind::Group => self.groups.get(&key.id).map(Encode::to_bytes),
            RecordKind::Reply => self.replies.get(&key.id).map(Encode::to_bytes),
            RecordKind::Archive => self.archives.get(&key.id).map(Encode::to_bytes),
            RecordKind::Job => self.jobs.get(&key.id).map(Encode::to_bytes),
            RecordKind::Task => self.tasks.get(&key.id).map(Encode::to_bytes),
        };
        let key = key.encode();
        Row { key, value }
    }

    /// If the row is a table that `other` has too, shares the record instead of holding a copy.
    /// Tables make up most of large metadata.
    pub(crate) fn share_table(&mut self, key: &[u8], other: &MetaState) {
        if let Some(Key {
            kind: RecordKind::Table,
            id,
        }) = Key::decode(key)
            && let Some(table) = other.tables.get_shared(&id)
            && self.tables.get(&id) == Some(table)
        {
            self.tables.insert_shared(id, table.clone());
        }
    }

    /// Stores a row, or removes it if `value` is `None`. Fails without any change if the row
    /// cannot be decoded.
    pub fn put_row(
        &mut self,
        key: &[u8],
        value: Option<Bytes>,
    ) -> std::result::Result<(), Undecodable> {
        const WHAT: &str = "a metadata row";
        let invalid = |why| Undecodable::new(WHAT, format!("the row {key:02x?} {why}"));
        let key = Key::decode(key).ok_or_else(|| invalid("has an unknown key"))?;
        let Some(value) = value else {
            self.remove(key);
            return Ok(());
        };
        let record = Record::decode(key, value).map_err(|why| Undecodable::new(WHAT, why))?;
        if record.key() != key || !record.is_valid() {
            return Err(invalid("has an invalid value"));
        }
        self.put(record);
        Ok(())
    }

    fn put(&mut self, record: Record) {
        match record {
            Record::Cluster(cluster) => self.cluster = cluster,
            Record::Regions(regions) => self.regions = Arc::new(regions),
            Record::Node(node) => {
                self.nodes.insert(node.id, node);
            }
            Record::Table(table) => {
                if table.is_deleted() {
                    self.free_name(&table);
                    self.deleted.insert(table.id);
                } else {
                    let name = (table.account.clone(), table.name.clone());
                    if self.names.get(&name) != Some(&table.id) {
                        self.names.insert(name, table.id);
                    }
                }
                self.set_keyspaces(table.id, global_indexes(&table).collect());
                self.tables.insert(table.id, table);
            }
            Record::Group(group) => {
                self.groups.insert(group.id, group);
            }
            Record::Archive(archive) => self.archives.insert(archive.id, archive),
            Record::Job(job) => self.jobs.insert(job.id, job),
            Record::Task(task) => self.tasks.insert(task.id, task),
            Record::Reply(number, reply) => {
                self.reply_numbers.insert(reply.id, number);
                self.replies.insert(number, reply);
            }
        }
    }

    /// Replaces the index keyspaces of a table. Must be called before its record is replaced.
    fn set_keyspaces(&mut self, table: u64, new: Vec<u64>) {
        let old = self.tables.get(&table).into_iter().flat_map(global_indexes);
        let old: Vec<u64> = old.collect();
        if old != new {
            let keyspaces = Arc::make_mut(&mut self.keyspaces);
            for keyspace in &old {
                keyspaces.remove(keyspace);
            }
            keyspaces.extend(new.into_iter().map(|keyspace| (keyspace, table)));
        }
    }

    /// Releases a table's name, unless a newer table already uses it.
    fn free_name(&mut self, table: &Table) {
        let name = (table.account.clone(), table.name.clone());
        if self.names.get(&name) == Some(&table.id) {
            self.names.remove(&name);
        }
    }

    fn remove(&mut self, key: Key) {
        match key.kind {
            RecordKind::Node => drop(self.nodes.remove(&key.id)),
            RecordKind::Table => {
                self.set_keyspaces(key.id, Vec::new());
                if let Some(table) = self.tables.remove(&key.id) {
                    self.deleted.remove(&key.id);
                    self.free_name(&table);
                }
            }
            RecordKind::Group => drop(self.groups.remove(&key.id)),
            RecordKind::Archive => drop(self.archives.remove(&key.id)),
            RecordKind::Job => drop(self.jobs.remove(&key.id)),
            RecordKind::Task => drop(self.tasks.remove(&key.id)),
            RecordKind::Reply => {
                if let Some(reply) = self.replies.remove(&key.id) {
                    self.reply_numbers.remove(&reply.id);
                }
            }
            RecordKind::Cluster | RecordKind::Regions => {}
        }
    }

    /// Applies a command. Returns its outcome and the rows that it changed.
    pub fn apply(&mut self, request: &MetaRequest) -> (Outcome, Vec<Row>) {
        if let Some(reply) = self
            .reply_numbers
            .get(&request.id)
            .and_then(|n| self.replies.get(n))
        {
            let outcome = Outcome::decode(reply.outcome.clone());
            let outcome =
                outcome.expect("`store_reply` has encoded it, or `put_row` has checked it");
            return (outcome, Vec::new());
        }
        let mut edit = Edit {
            state: self,
            changed: Vec::new(),
            has_invalid_row: false,
        };
        let result = match &request.change {
            Some(Change::ReserveNode(c)) => edit.reserve_node(&c.name),
            Some(Change::Register(c)) => edit.register(c),
            Some(Change::CreateTable(c)) => edit.atomically(|edit| edit.create_table(c)),
            Some(Change::UpdateTable(c)) => edit.atomically(|edit| edit.update_table(c)),
            Some(Change::DeleteTable(c)) => edit.delete_table(c),
            Some(Change::TableReady(id)) => edit.table_ready(*id),
            Some(Change::EndTable(c)) => edit.end_table(c),
            Some(Change::DropTable(id)) => edit.drop_table(*id),
            Some(Change::Barrier(_)) => Ok(0),
            Some(Change::IndexReady(c)) => edit.index_ready(c),
            Some(Change::DropIndex(c)) => edit.drop_index(c),
            Some(Change::DropStream(c)) => edit.drop_stream(c),
            Some(Change::IndexAllocated(c)) => edit.index_allocated(c),
            Some(Change::DescribeNode(c)) => edit.describe_node(c),
            Some(Change::ChangeRing(c)) => edit.change_ring(c),
            Some(Change::NodeChange(c)) => edit.change_node(c),
            Some(Change::Configure(c)) => edit.atomically(|edit| edit.configure(c)),
            Some(Change::SetTargets(c)) => edit.set_targets(c),
            Some(Change::ApplyReports(c)) => edit.apply_reports(c),
            Some(Change::AcquireRestartLock(c)) => edit.acquire_restart_lock(c),
            Some(Change::ReleaseRestartLock(c)) => edit.release_restart_lock(c),
            Some(Change::RaiseVersion(version)) => edit.raise_version(*version),
            Some(Change::BeginSplit(c)) => edit.begin_split(c),
            Some(Change::Regions(c)) => edit.atomically(|edit| edit.change_regions(c)),
            Some(Change::Backup(c)) => edit.atomically(|edit| edit.change_backup(c)),
            Some(Change::SetAutoScaling(c)) => edit.set_auto_scaling(c),
            Some(Change::ScaleUnits(c)) => edit.scale_units(c),
            Some(Change::FinishMove(c)) => edit.finish_move(c),
            Some(Change::RequestRepair(c)) => edit.request_repair(c),
            Some(Change::Scrub(c)) => edit.change_scrub(c),
            Some(Change::DiscardLost(at_ms)) => edit.atomically(|edit| edit.discard_lost(*at_ms)),
            Some(Change::AdoptCopy(c)) => edit.atomically(|edit| edit.adopt_copy(c)),
            None => reject(
                MetaRejection::Invalid,
                "this build does not support the metadata command: upgrade all nodes first",
            ),
        };
        let mut outcome = match result {
            Ok(value) => Outcome {
                value,
                ..Default::default()
            },
            Err(rejection) => rejection,
        };
        if edit.changed.is_empty() {
            outcome.revision = self.revision();
            return (outcome, Vec::new());
        }
        let mut cluster = edit.state.cluster.clone();
        cluster.revision += 1;
        #[cfg(feature = "next")]
        if edit.state.may_write(Feature::ChangedBy) {
            cluster.changed_by = request.proposed_by;
        }
        outcome.revision = cluster.revision;
        edit.store_reply(request.id, &outcome, &mut cluster);
        edit.set(Record::Cluster(cluster));
        let rows = edit.changed;
        (outcome, rows)
    }
}

/// A record of any kind. `prost::Message` cannot be encoded through a trait object.
trait Encode {
    fn to_bytes(&self) -> Bytes;
}

impl<T: Message> Encode for T {
    fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

fn global_indexes(table: &Table) -> impl Iterator<Item = u64> {
    let global = table.indexes.iter().filter(|index| !index.local);
    global.map(|index| index.id)
}

/// A command in progress. Each change is applied to the state and recorded as a row.
pub(super) struct Edit<'a> {
    pub(super) state: &'a mut MetaState,
    changed: Vec<Row>,
    /// Whether [`MetaState::put_row`] would reject one of the rows.
    has_invalid_row: bool,
}

impl Edit<'_> {
    pub(super) fn set(&mut self, record: Record) {
        self.has_invalid_row |= !record.is_valid();
        self.changed.push(Row {
            key: record.key().encode(),
            value: Some(record.encode()),
        });
        self.state.put(record);
    }

    pub(super) fn unset(&mut self, key: Key) {
        self.changed.push(Row {
            key: key.encode(),
            value: None,
        });
        self.state.remove(key);
    }

    /// Runs a command that may be rejected after it has written rows, and undoes them in that case.
    fn atomically(&mut self, command: impl FnOnce(&mut Self) -> Result<u64>) -> Result<u64> {
        let (state, rows) = (self.state.clone(), self.changed.len());
        let result = match command(self) {
            // These commands copy definitions or settings from their requests. No node could start
            // with such a row on its disk.
            Ok(_) if self.has_invalid_row => reject(
                MetaRejection::Invalid,
                "the request has a value that this build does not know",
            ),
            result => result,
        };
        result.inspect_err(|_| {
            *self.state = state;
            self.changed.truncate(rows);
        })
    }

    fn store_reply(&mut self, id: RequestId, outcome: &Outcome, cluster: &mut Cluster) {
        let number = cluster.next_reply;
        cluster.next_reply += 1;
        self.set(Record::Reply(
            number,
            Reply {
                id,
                outcome: prost::Message::encode_to_vec(outcome).into(),
            },
        ));
        while self.state.replies.len() > REPLIES_MAX {
            let oldest = self.state.replies.keys().next().copied();
            let oldest = oldest.expect("there are more replies than the limit");
            self.unset(Key::reply(oldest));
        }
    }

    fn reserve_node(&mut self, name: &str) -> Result<u64> {
        if let Some(node) = self.state.nodes.values().find(|n| n.name == name) {
            return Ok(node.id);
        }
        if self.state.nodes.len() >= kv_ring::ring::MAX_MEMBERS {
            return reject(
                MetaRejection::Limit,
                "the cluster has reached the maximum number of nodes",
            );
        }
        let mut cluster = self.state.cluster.clone();
        let id = cluster.next_node;
        cluster.next_node += 1;
        self.set(Record::Cluster(cluster));
        self.set(Record::Node(Node {
            id,
            name: name.to_owned(),
            weight: 1,
            state: NodeState::Joining as i32,
            ..Default::default()
        }));
        Ok(id)
    }

    fn register(&mut self, start: &Register) -> Result<u64> {
        let Some(node) = self.state.nodes.get(&start.node).filter(|n| {
            n.state() != NodeState::Removed && (!n.failed || self.state.is_needed_for_quorum(n.id))
        }) else {
            return reject(
                MetaRejection::UnknownNode,
                format!(
                    "node {} is not a member of this cluster any more: it was removed or marked failed, and its partitions are on other nodes; keep its disk until you are sure that no data is missing, then delete it",
                    start.node
                ),
            );
        };
        if start.incarnation < node.incarnation
            || start.incarnation == node.incarnation && start.nonce != node.nonce
        {
            return reject(
                MetaRejection::RolledBack,
                format!(
                    "node {} has started {} times, but its disk records only {} starts: it is an old copy",
                    node.id, node.incarnation, start.incarnation
                ),
            );
        }
        if start.incarnation == node.incarnation {
            return Ok(node.id);
        }
        let version_max = start.version_max.max(version::FIRST);
        if version_max < self.state.cluster.cluster_version {
            return reject(
                MetaRejection::OldBuild,
                version::build_too_old_message(self.state.cluster.cluster_version, version_max),
            );
        }
        let mut node = node.clone();
        (node.incarnation, node.nonce) = (start.incarnation, start.nonce);
        node.version_max = version_max;
        node.replicas_max = start.replicas_max;
        if matches!(node.state(), NodeState::Joining | NodeState::Down) {
            node.set_state(NodeState::Up);
        }
        node.failed = false;
        node.clear_downtime();
        let id = node.id;
        self.set(Record::Node(node));
        self.note_restart_in_histories();
        Ok(id)
    }

    pub(super) fn create_table(&mut self, new: &CreateTable) -> Result<u64> {
        if let Some(table) = self.state.table_named(&new.table.account, &new.table.name) {
            return reject(
                MetaRejection::InUse,
                format!("Table already exists: {}", table.name),
            );
        }
        // Transactions on existing tables must keep working at the limits.
        let is_limited = new.table.account != super::records::TRANSACTIONS_ACCOUNT;
        if is_limited && self.state.table_count() >= TABLES_MAX {
            return reject(
                MetaRejection::Limit,
                "Subscriber limit exceeded: the cluster has reached the maximum number of tables",
            );
        }
        let partitions = match new.partitions {
            0 => self.partitions_for(new),
            requested => requested,
        };
        if partitions > PARTITIONS_PER_TABLE_MAX {
            return reject(
                MetaRejection::Invalid,
                format!(
                    "a table can be created with at most {PARTITIONS_PER_TABLE_MAX} partitions"
                ),
            );
        }
        let settings = new.settings.as_ref().map(|change| {
            let mut settings = TableSettings::default();
            apply_settings(&mut settings, change).map(|()| settings)
        });
        let settings = settings.transpose()?;
        let leaderless = leaderless::for_new_table(new, settings.as_ref())?;
        let mut cluster = self.state.cluster.clone();
        let id = cluster.next_table;
        cluster.next_table += 1;
        let replicas = leaderless.as_ref().map(|table| table.replication.n);
        self.create_keyspace(&mut cluster, id, partitions, replicas)?;
        let indexes = self.new_indexes(&mut cluster, &new.indexes, partitions)?;
        if is_limited {
            self.state
                .check_new_partitions(self.state.cluster.next_group)?;
        }
        let streams = new
            .stream
            .iter()
            .map(|stream| self.new_stream(&mut cluster, stream));
        let streams = streams.collect();
        self.set(Record::Cluster(cluster));
        self.set(Record::Table(Table {
            id,
            uuid: new.uuid.clone(),
            account: new.table.account.clone(),
            name: new.table.name.clone(),
            hash: new.hash.clone(),
            range: new.range.clone(),
            state: TableState::Creating as i32,
            read_units: new.read_units,
            write_units: new.write_units,
            deletion_protection: new.deletion_protection,
            created_ms: new.created_ms,
            billing_changed_ms: 0,
            consumers: new.consumers.clone(),
            indexes,
            streams,
            ttl: new.ttl.clone(),
            settings,
            global: None,
            backup: None,
            auto_scaling: None,
            leaderless,
        }));
        Ok(id)
    }

    fn partitions_for(&self, new: &CreateTable) -> u32 {
        let reads = new.read_units.div_ceil(READ_UNITS_PER_PARTITION);
        let writes = new.write_units.div_ceil(WRITE_UNITS_PER_PARTITION);
        let useful = self.state.initial_partitions_max();
        let limit = useful.min(u64::from(PARTITIONS_PER_TABLE_MAX));
        let wanted = reads.max(writes).min(limit) as u32;
        wanted.max(self.state.cluster.partitions_per_table)
    }

    pub(super) fn require_table(&self, name: &TableName) -> Result<Table> {
        match self.state.table_named(&name.account, &name.name) {
            Some(table) => Ok(table.clone()),
            None => reject(MetaRejection::NotFound, name.name.clone()),
        }
    }

    fn update_table(&mut self, change: &UpdateTable) -> Result<u64> {
        let mut table = self.require_table(&change.table)?;
        // Settings that are only stored may also change while an index is being created or deleted.
        let is_settings_only =
            change.billing.is_none() && change.index.is_none() && change.stream.is_none();
        match table.state() {
            TableState::Active => {}
            TableState::Updating if is_settings_only => {}
            _ => return reject(MetaRejection::InUse, table.name),
        }
        if let Some(NewBilling {
            read_units,
            write_units,
            at_ms,
        }) = change.billing
        {
            let on_demand = |read, write| read == 0 && write == 0;
            if on_demand(read_units, write_units) && !on_demand(table.read_units, table.write_units)
            {
                table.billing_changed_ms = at_ms;
            } else if on_demand(table.read_units, table.write_units)
                && table.billing_changed_ms == 0
            {
                // The table was created with on-demand billing. Keep that time when the mode
                // changes.
                table.billing_changed_ms = table.created_ms;
            }
            (table.read_units, table.write_units) = (read_units, write_units);
        }
        if let Some(protection) = change.deletion_protection {
            table.deletion_protection = protection;
        }
        if let Some(expiry) = &change.ttl {
            table.ttl = Some(expiry.clone());
        }
        if let Some(settings) = &change.settings {
            apply_settings(table.settings.get_or_insert_default(), settings)?;
        }
        leaderless::on_update(&mut table, change)?;
        if let Some(index) = &change.index {
            self.change_indexes(&mut table, index)?;
        }
        if let Some(stream) = &change.stream {
            self.change_stream(&mut table, stream)?;
        }
        // The requester may not know yet that an index was deleted.
        prune_index_settings(&mut table);
        table.record_schema_change(change);
        let id = table.id;
        self.set(Record::Table(table));
        Ok(id)
    }

    fn table_ready(&mut self, id: u64) -> Result<u64> {
        if let Some(table) = self
            .state
            .tables
            .get(&id)
            .filter(|t| matches!(t.state(), TableState::Creating | TableState::Updating))
        {
            let mut table = table.clone();
            let is_new_table = table.state() == TableState::Creating;
            table.set_state(TableState::Active);
            for index in &mut table.indexes {
                index.allocating = false;
                // Only `IndexReady` activates an index that was added later. `TableReady` may be
                // duplicated, and the duplicate may arrive after the index was added.
                if is_new_table {
                    index.set_state(TableState::Active);
                    index.backfilling = false;
                }
            }
            self.set(Record::Table(table));
        }
        Ok(id)
    }
}

/// Applies a settings change. On a policy revision mismatch, the rejection carries the current
/// revision.
fn apply_settings(settings: &mut TableSettings, change: &TableSettingsChange) -> Result<()> {
    let tags_before = settings.tags.len();
    settings.apply(change).map_err(|mismatch| Outcome {
        rejection: MetaRejection::Stale as i32,
        message: mismatch.to_string(),
        value: mismatch.current,
        ..Default::default()
    })?;
    // Concurrent requests can all pass the front end's check.
    if tags_before > 0 && settings.tags.len() > TAGS_MAX.max(tags_before) {
        let message = format!("a table can have at most {TAGS_MAX} tags");
        return reject(MetaRejection::Invalid, message);
    }
    Ok(())
}

/// Returns the inclusive start of a table's row keys.
pub fn table_start(table: u64) -> Bytes {
    Bytes::copy_from_slice(&table.to_be_bytes())
}

/// Returns the exclusive end of a table's row keys.
pub fn table_end(table: u64) -> Bytes {
    Bytes::copy_from_slice(&(table + 1).to_be_bytes())
}

/// Returns the first row key of a token in a table.
pub fn token_row(table: u64, token: Token) -> Bytes {
    let mut row = Vec::with_capacity(24);
    row.extend_from_slice(&table.to_be_bytes());
    row.extend_from_slice(&token.0.to_be_bytes());
    row.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::PolicyChange;

    #[test]
    fn rejects_the_second_of_two_conflicting_policy_changes() {
        let name = TableName {
            account: "0".into(),
            name: "t".into(),
        };
        let table = Table {
            id: 1,
            account: name.account.clone(),
            name: name.name.clone(),
            state: TableState::Active as i32,
            ..Default::default()
        };
        let mut state = MetaState::default();
        let row = Record::Table(table).encode();
        state.put_row(&Key::table(1).encode(), Some(row)).unwrap();
        let mut put = |number, document: &str| {
            let change = UpdateTable {
                table: name.clone(),
                settings: Some(TableSettingsChange {
                    policy: Some(PolicyChange {
                        stream: 0,
                        document: Some(document.to_owned()),
                        expected: Some(0),
                        revision: number,
                    }),
                    ..Default::default()
                }),
                ..Default::default()
            };
            let request = MetaRequest {
                id: crate::ids::RequestId { origin: 1, number },
                change: Some(Change::UpdateTable(change)),
                ..Default::default()
            };
            state.apply(&request).0
        };
        assert_eq!(put(10, "a").rejection(), MetaRejection::None);
        let rejected = put(11, "b");
        assert_eq!(rejected.rejection(), MetaRejection::Stale);
        assert_eq!(rejected.value, 10);
        let settings = state.tables[&1].settings.as_ref().unwrap();
        assert_eq!(settings.policy(0).unwrap().document, "a");
    }
}
