//! Creates the replicas that the metadata places on this node, and destroys those that it removes.
//!
//! Invariant: a group whose local replica does not match the view is in
//! [`Context::unreconciled`]. A view therefore needs no pass over all groups.

use std::collections::BTreeSet;

use super::lifecycle::Lifecycle;
use super::snapshot::Snapshots;
use crate::context::Context;
use crate::context::io::{Fatal, Output};
use crate::ids::{GroupId, ReplicaId};
use crate::meta::records::GroupRecord;
use crate::time::Now;
use crate::wire::reactor_of;

/// For this long after startup, log replay may still re-create split children, in µs. This is far
/// longer than applying the committed entries takes.
const REPLAY_US: u64 = 5_000_000;

/// Returns the replica of a Raft partition that the view places on this reactor.
fn assigned_replica(cx: &Context, group: &GroupRecord) -> Option<ReplicaId> {
    let (id, me) = (group.group(), cx.config.node);
    if id == GroupId::META || group.is_leaderless() || !cx.owns(id) {
        return None;
    }
    group.replica_on(me).or_else(|| group.target_replica_on(me))
}

impl Lifecycle {
    /// Returns all groups that the view or this reactor knows.
    pub fn all_groups(&self, cx: &Context) -> BTreeSet<GroupId> {
        let recorded = cx.view.state.groups.keys().map(|id| GroupId(*id));
        let local = cx.replicas.keys().chain(self.leftover_states.keys());
        recorded.chain(local.copied()).collect()
    }

    /// Whether nothing remains to be created or destroyed for a group until its record changes.
    pub fn is_reconciled(&self, cx: &Context, id: GroupId) -> bool {
        let record = cx.view.group(id);
        let matches_record = match cx.replicas.get(&id) {
            Some(replica) => record.is_some_and(|record| {
                let mut named = record.members.iter().chain(&record.target);
                named.any(|member| member.replica == replica.group.replica.0)
            }),
            None => record.is_none_or(|record| assigned_replica(cx, record).is_none()),
        };
        matches_record && !self.leftover_states.contains_key(&id)
    }

    /// Creates and destroys the replicas of [`Context::unreconciled`] until they match the current
    /// view. The groups for which that has to wait stay in the set.
    pub fn reconcile(&mut self, cx: &mut Context, snapshots: &mut Snapshots) {
        let view = cx.view.clone();
        let mut ids = std::mem::take(&mut cx.due.unreconciled);
        self.destroy_removed_replicas(cx, snapshots, &ids);
        if cx.registration.is_complete {
            self.drop_unclaimed_logs(cx);
        }
        for group in ids.iter().filter_map(|id| view.group(*id)) {
            let id = group.group();
            if cx.replicas.contains_key(&id) || self.destroying.contains_key(&id) {
                continue;
            }
            let Some(replica) = assigned_replica(cx, group) else {
                continue;
            };
            if self.replica_tombstones.contains_key(&replica) {
                continue;
            }
            // Until this start is registered, the view may be older than one that an earlier start
            // has seen. A replica that was destroyed with its group would then be created again,
            // under an id that has already voted.
            if cx.registration.is_complete {
                self.create_assigned_replica(cx, group, replica);
            }
        }
        let gone: Vec<GroupId> = ids
            .iter()
            .copied()
            .filter(|id| {
                *id != GroupId::META
                    && (cx.replicas.contains_key(id) || self.leftover_states.contains_key(id))
                    && id.0 < view.state.cluster.next_group
                    && !view.state.groups.contains_key(&id.0)
                    && !view.is_pending_child(*id)
                    // A snapshot in progress would write its rows after they were deleted.
                    // `on_installed` checks again.
                    && { cx.replicas.get(id) }.is_none_or(|r| !r.group.is_installing())
            })
            .collect();
        for id in gone {
            self.delete_leftover_state(&mut cx.outbox, id);
            if !self.is_needed_for_split_replay(id) {
                self.destroy_replica(cx, snapshots, id);
            }
        }
        ids.retain(|id| !self.is_reconciled(cx, *id));
        cx.due.unreconciled = ids;
    }

    /// Destroys the replicas among `ids` that were removed from their groups.
    fn destroy_removed_replicas(
        &mut self,
        cx: &mut Context,
        snapshots: &mut Snapshots,
        ids: &BTreeSet<GroupId>,
    ) {
        if !cx.registration.is_complete {
            return;
        }
        let view = cx.view.clone();
        let removed: Vec<GroupId> = ids
            .iter()
            .filter_map(|id| cx.replicas.get_key_value(id))
            .filter(|(id, replica)| {
                let Some(record) = view.group(**id) else {
                    return false;
                };
                let replica_id = replica.group.replica.0;
                let named = record.members.iter().chain(&record.target);
                // A leader may contact its learner before the view lists it. A view that predates
                // the replica id says nothing about that replica.
                replica_id < view.state.cluster.next_replica
                    && record.member_version >= replica.state().member_version
                    && !replica.group.is_installing()
                    && named.clone().count() > 0
                    && !named.clone().any(|m| m.replica == replica_id)
            })
            .map(|(id, _)| *id)
            .collect();
        let leftover_states: Vec<GroupId> = self
            .leftover_states
            .iter()
            .filter(|(id, state)| {
                view.group(**id).is_some_and(|record| {
                    let mut named = record.members.iter().chain(&record.target);
                    record.member_version >= state.member_version
                        && !named.any(|m| m.replica == state.replica)
                })
            })
            .map(|(id, _)| *id)
            .collect();
        for id in leftover_states {
            self.delete_leftover_state(&mut cx.outbox, id);
        }
        for id in removed {
            if self.is_needed_for_split_replay(id) {
                continue;
            }
            cx.counts.replicas_removed += 1;
            self.destroy_replica(cx, snapshots, id);
        }
    }

    /// Drops the logs without state that this reactor does not need. Every reactor starts with all
    /// such logs. A log whose replica is in no group is left over from an interrupted removal. A
    /// log whose group maps to another reactor belongs to that reactor alone.
    fn drop_unclaimed_logs(&mut self, cx: &mut Context) {
        let (state, config) = (&cx.view.state, &cx.config);
        let foreign = self.unclaimed_logs.iter().filter_map(|(replica, log)| {
            let group = state.group_of_replica(*replica);
            let is_own = group.is_some_and(|id| reactor_of(id, config.reactors) == config.reactor);
            // If a split child is in no group, replaying its parent still re-creates it, in this
            // reactor or another. Only the child's log can re-create its own children. It is
            // therefore left to `destroy_removed_replicas`, which waits until those splits are
            // durable in the engine.
            let was_split_off = log.base.0 > 0;
            let comes_back = group.is_none() && was_split_off && self.is_replaying(cx.now);
            (!is_own && !comes_back).then_some((*replica, group.is_none() && !was_split_off))
        });
        for (replica, is_left) in foreign.collect::<Vec<_>>() {
            self.unclaimed_logs.remove(&replica);
            if is_left {
                // Every reactor does this, which is harmless.
                let write = self.tombstone_replica(cx.now, replica);
                cx.log.push(write);
            }
        }
    }

    /// Whether the replay of parents' logs may still re-create split children.
    fn is_replaying(&self, now: Now) -> bool {
        now.mono_us < self.started_us + REPLAY_US
    }

    fn awaits_split_replay(&self, now: Now) -> bool {
        self.is_replaying(now) && self.unclaimed_logs.values().any(|log| log.base.0 > 0)
    }

    /// Returns whether the replay of splits has ended for replicas whose creation had to wait for
    /// it. The view must then be applied again.
    #[must_use]
    pub fn end_deferral(&mut self, cx: &Context) -> bool {
        let has_ended = self.has_deferred_replicas && !self.awaits_split_replay(cx.now);
        self.has_deferred_replicas &= !has_ended;
        has_ended
    }

    /// Creates a replica that the metadata places on this node and that does not exist yet.
    fn create_assigned_replica(
        &mut self,
        cx: &mut Context,
        group: &GroupRecord,
        replica: ReplicaId,
    ) {
        if self.leftover_states.contains_key(&group.group()) {
            let why = format!(
                "the log of replica {replica} of partition {} is missing, but its data exists",
                group.id
            );
            cx.outbox.push(Output::Fatal(Fatal::Inconsistent(why)));
            return;
        }
        if self
            .unclaimed_logs
            .get(&replica)
            .is_some_and(|log| log.base.0 > 0)
        {
            // This is a split child. Replaying its parent initializes it.
            return;
        }
        // Replay may re-create an older replica of the group. That replica must replay its own
        // splits before it is replaced.
        if self.awaits_split_replay(cx.now) {
            self.has_deferred_replicas = true;
            return;
        }
        // An initial member bootstraps itself, but only if the range has not changed since.
        let is_initial_member = group.member_version == 1
            && group.range_version == 1
            && group.replica_on(cx.config.node).is_some();
        if !is_initial_member || self.unclaimed_logs.contains_key(&replica) {
            self.create_uninitialized_replica(cx, group.group(), replica);
        } else {
            let consumers = cx
                .view
                .state
                .tables
                .get(&group.table)
                .map(|t| t.consumers.clone())
                .unwrap_or_default();
            self.create_replica(cx, group, replica, consumers);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::meta::MetaState;
    use crate::meta::records::Member;
    use crate::reactor::fixtures;

    #[test]
    fn destroys_a_replica_whose_record_was_in_no_view() {
        let mut reactor = fixtures::sole_leader_of(5..7);
        let mut state = MetaState::default();
        let record = GroupRecord {
            id: 5,
            members: vec![Member {
                node: 1,
                replica: 1,
                ..Default::default()
            }],
            ..Default::default()
        };
        state.groups.insert(5, record);
        // Group 6 is newer than the first view, and was deleted before the second.
        for (next_group, left) in [(6, &[5, 6][..]), (7, &[5])] {
            state.cluster.next_group = next_group;
            reactor.on_view(Arc::new(reactor.cx.view.next(state.clone(), None)));
            assert!(reactor.cx.replicas.keys().map(|id| &id.0).eq(left));
            assert_eq!(reactor.cx.due.unreconciled.len(), left.len() - 1);
            assert_eq!(reactor.check_incremental_state(), Ok(()));
        }
    }
}
