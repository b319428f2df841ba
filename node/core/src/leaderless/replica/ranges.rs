//! Creates, splits and deletes the local replicas so that they match the metadata.
//!
//! A node stores a view with a new epoch before it publishes it (`view_log`). The epochs therefore
//! never go back, even across restarts, and the replicas need not store them.

use bytes::Bytes;
use prost::Message;

use super::Replicas;
use super::journal::{Journal, JournalState, KeyKind, state_key, state_range};
use super::rows::{data_range, hint_key};
use super::tree::Tree;
use crate::context::Context;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::leaderless::{leaf_of, leaf_start};
use crate::meta::records::GroupRecord;
use crate::meta::state::{table_end, table_start};
use crate::store::{ColumnFamily, KeyRange};
use crate::time::Now;

/// The stored state of a replica of a leaderless partition.
#[derive(Clone, PartialEq, Message)]
pub struct LocalReplicaState {
    /// With `end`, the replica's range of rows.
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
    /// The ID of the replica that first held these rows on this node. It is part of each dot.
    #[prost(uint64, tag = "3")]
    pub actor: u64,
    /// With `horizon`, as in `Watermarks`.
    #[prost(fixed64, tag = "4")]
    pub pulled: u64,
    #[prost(fixed64, tag = "5")]
    pub horizon: u64,
}

#[derive(Debug, Default)]
pub struct LocalReplica {
    pub state: LocalReplicaState,
    pub tree: Tree,
}

impl Replicas {
    /// Returns the local replica of a partition, if it can serve requests.
    pub fn of(&self, group: &GroupRecord) -> Option<&LocalReplica> {
        let journal = self.journals.get(&group.root).filter(|it| it.is_ready())?;
        journal.replicas.get(&group.start)
    }

    /// Returns the journal of a partition, and creates it if necessary.
    pub(super) fn journal_for(&mut self, now: Now, group: &GroupRecord) -> &mut Journal {
        self.busy.insert(group.root);
        self.journals.entry(group.root).or_insert_with(|| {
            let state = JournalState {
                table: group.table,
                ..JournalState::default()
            };
            Journal::new(group.root, state, now)
        })
    }

    /// Applies the view. Returns false if it must be applied again later, because a new replica has
    /// to wait for the deletion of an old one.
    #[must_use]
    pub fn reconcile(&mut self, cx: &Context) -> bool {
        for journal in self.journals.values_mut().filter(|it| !it.is_closed) {
            match cx.view.group(GroupId(journal.root)) {
                Some(_) => journal.follow(cx),
                None => journal.close(),
            }
            if journal.has_changes() {
                self.busy.insert(journal.root);
            }
        }
        let (me, mut is_done) = (cx.config.node, true);
        for group in cx.view.leaderless.iter() {
            let replica = group.replica_on(me).or_else(|| group.target_replica_on(me));
            if let Some(replica) = replica.filter(|_| cx.owns(GroupId(group.root))) {
                is_done &= self
                    .journal_for(cx.now, group)
                    .ensure_replica(group, replica);
            }
        }
        is_done
    }
}

impl Journal {
    /// Splits the replicas where the view has split their partitions, and deletes those that the
    /// view does not place on this node.
    fn follow(&mut self, cx: &Context) {
        let me = cx.config.node;
        let mut left: Vec<LocalReplica> =
            std::mem::take(&mut self.replicas).into_values().collect();
        while let Some(mut replica) = left.pop() {
            let Some(group) = cx.view.route(&replica.state.start).map(|it| &it.group) else {
                self.delete(&replica.state);
                continue;
            };
            if group.end < replica.state.end {
                let mut state = replica.state.clone();
                (state.start, replica.state.end) = (group.end.clone(), group.end.clone());
                self.save(&state);
                self.save(&replica.state);
                let tree = replica.tree.split_off(leaf_of(group.table, &group.end));
                left.push(LocalReplica { state, tree });
            }
            // A node that has left and is being added again may have missed deletes in between.
            let is_target = group.target_replica_on(me) == Some(ReplicaId(replica.state.actor));
            if group.replica_on(me).is_some() || is_target {
                self.replicas.insert(replica.state.start.clone(), replica);
            } else {
                self.delete(&replica.state);
            }
        }
    }

    /// Creates an empty replica unless there is one. Returns whether there is one now.
    fn ensure_replica(&mut self, group: &GroupRecord, replica: ReplicaId) -> bool {
        if self.replicas.contains_key(&group.start) {
            return true;
        }
        let mut cached = self.rows.range(group.start.clone()..group.end.clone());
        if self.applied < self.clean_from || cached.next().is_some() {
            return false;
        }
        let state = LocalReplicaState {
            start: group.start.clone(),
            end: group.end.clone(),
            actor: replica.0,
            ..LocalReplicaState::default()
        };
        self.save(&state);
        let tree = Tree::default();
        self.replicas
            .insert(group.start.clone(), LocalReplica { state, tree });
        true
    }

    pub(super) fn save(&mut self, state: &LocalReplicaState) {
        let key = state_key(self.root, KeyKind::Replica, &state.start);
        let batch = &mut self.open.batch;
        batch.put(ColumnFamily::State, key, state.encode_to_vec());
    }

    fn delete(&mut self, state: &LocalReplicaState) {
        let (root, table) = (self.root, self.state.table);
        let leaf = |row| state_key(root, KeyKind::Leaf, &leaf_of(table, row).to_be_bytes());
        let mut leaves = KeyRange {
            column_family: ColumnFamily::State,
            start: leaf(&state.start),
            end: leaf(&state.end),
        };
        // An initial partition may end within a leaf, and nothing of this journal follows it.
        if state.end != leaf_start(table, leaf_of(table, &state.end)) {
            leaves.end = state_range(root).end;
        }
        let batch = &mut self.open.batch;
        batch.delete_range(data_range(state.start.clone(), state.end.clone()));
        batch.delete_range(leaves);
        let key = state_key(root, KeyKind::Replica, &state.start);
        batch.delete(ColumnFamily::State, key);
        self.clean_from = self.state.index + 1;
    }

    /// Deletes everything of a table that no longer exists.
    fn close(&mut self) {
        let (start, end) = (table_start(self.state.table), table_end(self.state.table));
        let batch = &mut self.open.batch;
        batch.delete_range(data_range(hint_key(&start), hint_key(&end)));
        batch.delete_range(data_range(start, end));
        batch.delete_range(state_range(self.root));
        self.replicas.clear();
        self.state.hint_bytes = 0;
        (self.is_closed, self.clean_from) = (true, self.state.index + 1);
    }
}
