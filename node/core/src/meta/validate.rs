//! Checks the fields of a record that protobuf accepts with any value. A getter would read an
//! unknown enum value as the first variant, such as a deleted table as one that is being created.

use kv_ring::Token;

use super::backup::{ArchiveState, JobKind, JobState, Phase};
use super::records::{
    Distance, Enforcement, Index, KeyAttribute, Member, NodeState, ProjectionKind, Record, Role,
    StreamView, Table, TableState,
};
use super::regions::MemberState;
use super::wire::{MetaRejection, Outcome};

impl Record {
    /// Whether this build knows the meaning of all values in the record.
    pub(super) fn is_valid(&self) -> bool {
        match self {
            Record::Cluster(cluster) => {
                (cluster.settings.iter()).all(|it| Enforcement::is_valid(it.enforcement))
            }
            Record::Node(node) => {
                NodeState::is_valid(node.state) && node.tokens.iter().all(|it| is_token(it))
            }
            Record::Table(table) => is_table(table),
            Record::Group(group) => {
                let is_placement = |token: &[u8]| token.is_empty() || is_token(token);
                are_members(&group.members)
                    && are_members(&group.target)
                    && is_placement(&group.placement_token)
                    && (group.split.iter())
                        .all(|it| are_members(&it.members) && is_placement(&it.placement_token))
            }
            Record::Reply(_, reply) => <Outcome as prost::Message>::decode(&reply.outcome[..])
                .is_ok_and(|outcome| MetaRejection::is_valid(outcome.rejection)),
            Record::Archive(archive) => {
                ArchiveState::is_valid(archive.state) && archive.definition.iter().all(is_table)
            }
            Record::Job(job) => {
                JobKind::is_valid(job.kind)
                    && JobState::is_valid(job.state)
                    && Phase::is_valid(job.phase)
                    && job.tables.iter().all(|it| is_table(&it.definition))
            }
            Record::Regions(_) | Record::Task(_) => true,
        }
    }
}

fn is_token(token: &[u8]) -> bool {
    token.len() == size_of::<Token>()
}

fn are_members(members: &[Member]) -> bool {
    members.iter().all(|member| Role::is_valid(member.role))
}

fn is_table(table: &Table) -> bool {
    let members = table.global.iter().flat_map(|global| &global.members);
    let registers = || table.global.iter().flat_map(|global| &global.registers);
    let indexes = registers().flat_map(|register| &register.index);
    let views = registers().filter_map(|register| register.stream);
    TableState::is_valid(table.state)
        && std::iter::once(&table.hash).chain(&table.range).all(is_key)
        && table.indexes.iter().chain(indexes).all(is_index)
        && (table.streams.iter().map(|it| it.view).chain(views)).all(StreamView::is_valid)
        && members.map(|it| it.state).all(MemberState::is_valid)
}

fn is_index(index: &Index) -> bool {
    let search = index.vector.iter().flat_map(|vector| &vector.search);
    let keys = index.hash.iter().chain(&index.range);
    TableState::is_valid(index.state)
        && ProjectionKind::is_valid(index.projection)
        && index
            .vector
            .iter()
            .all(|it| Distance::is_valid(it.distance))
        && keys.chain(search.map(|it| &it.key)).all(is_key)
}

/// The kind is empty if the key is not set.
fn is_key(key: &KeyAttribute) -> bool {
    matches!(&key.kind[..], "" | "S" | "N" | "B")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::MetaState;
    use crate::meta::backup::{Archive, Job};
    use crate::meta::fixtures::{apply, attribute, named, single_node_cluster};
    use crate::meta::records::{GroupRecord, Key, Node, Reply, Settings, Stream};
    use crate::meta::wire::{Change, Configure, CreateTable};
    use crate::stored::fixtures::GARBAGE;

    fn with<T: Default>(edit: impl FnOnce(&mut T)) -> T {
        let mut record = T::default();
        edit(&mut record);
        record
    }

    #[test]
    fn rows_with_unknown_values_are_not_stored() {
        let index = |index| Record::Table(with(|it: &mut Table| it.indexes.push(index)));
        let stream = with(|it: &mut Stream| it.view = 99);
        let member = with(|it: &mut Member| it.role = 99);
        for record in [
            Record::Node(with(|it: &mut Node| it.state = 99)),
            Record::Node(with(|it: &mut Node| it.tokens.push(GARBAGE))),
            Record::Table(with(|it: &mut Table| it.state = 99)),
            Record::Table(with(|it: &mut Table| it.hash.kind = "X".into())),
            Record::Table(with(|it: &mut Table| it.streams.push(stream))),
            index(with(|it: &mut Index| it.state = 99)),
            index(with(|it: &mut Index| it.projection = 99)),
            Record::Group(with(|it: &mut GroupRecord| it.members.push(member))),
            Record::Group(with(|it: &mut GroupRecord| it.placement_token = GARBAGE)),
            Record::Reply(1, with(|it: &mut Reply| it.outcome = GARBAGE)),
            Record::Archive(with(|it: &mut Archive| it.state = 99)),
            Record::Job(with(|it: &mut Job| it.phase = 99)),
        ] {
            let mut state = MetaState::default();
            let stored = state.put_row(&record.key().encode(), Some(record.encode()));
            assert!(stored.is_err(), "{record:?}");
            assert_eq!(state, MetaState::default());
        }
    }

    #[test]
    fn rows_with_wrong_keys_are_not_stored() {
        let mut state = MetaState::default();
        let node = Record::Node(with(|it: &mut Node| it.id = 1)).encode();
        for key in [&b"n"[..], b"z\0\0\0\0\0\0\0\x01", &Key::node(2).encode()] {
            assert!(state.put_row(key, Some(node.clone())).is_err(), "{key:?}");
        }
        assert!(state.put_row(b"n", None).is_err());
        assert!(state.put_row(&Key::node(1).encode(), Some(node)).is_ok());
    }

    #[test]
    fn a_command_cannot_store_a_row_that_would_fail_the_next_start() {
        let mut state = single_node_cluster();
        let mut create = CreateTable {
            table: named(),
            hash: attribute("k"),
            ..Default::default()
        };
        create.hash.kind = "X".into();
        let settings = with(|it: &mut Settings| it.enforcement = 99);
        let configure = with(|it: &mut Configure| it.settings = Some(settings));
        for change in [Change::CreateTable(create), Change::Configure(configure)] {
            assert_eq!(
                apply(&mut state, change).rejection(),
                MetaRejection::Invalid
            );
            assert_eq!(state, single_node_cluster());
        }
    }
}
