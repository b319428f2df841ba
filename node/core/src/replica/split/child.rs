//! Creates the replica of a split child, from the split or from what is on the disk.

use raft::eraftpb::{Entry, HardState};

use crate::consensus::GroupLog;
use crate::context::Context;
use crate::context::io::Output;
use crate::context::log_batch::LogBatch;
use crate::context::replicas::StateMachine;
use crate::ids::{NodeId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::partition::command::{DedupEntry, ReplicaState, replica_key, replica_ranges};
use crate::partition::dedup::DedupTable;
use crate::partition::intents::Intents;
use crate::partition::split::SplitInit;
use crate::partition::{Partition, PartitionState};
use crate::replica::lifecycle::{CAMPAIGN_TICKS, Lifecycle};
use crate::replica::snapshot::Snapshots;
use crate::store::{Batch, ColumnFamily, LogWrite};

impl Lifecycle {
    /// Initializes the replica of a child that was split off on this node. Returns `None` if no
    /// replica was created, and otherwise whether the current view allows it to exist.
    #[must_use]
    pub fn init_split_child(
        &mut self,
        cx: &mut Context,
        snapshots: &mut Snapshots,
        split_init: SplitInit,
    ) -> Option<bool> {
        let SplitInit {
            state,
            requests,
            intents,
            campaigns,
        } = split_init;
        let (id, replica_id) = (state.group(), ReplicaId(state.replica));
        cx.config.reservations.child_initialized(replica_id);
        // A destroyed replica may have voted and forgotten its vote. Replaying the parent must not
        // re-create it.
        let may_exist = may_exist(cx, &state);
        // A child that had started may have split too. It must replay those splits before it is
        // destroyed.
        let had_begun = self
            .unclaimed_logs
            .get(&replica_id)
            .is_some_and(|log| log.base.0 > 0);
        if !may_exist && !had_begun || self.replica_tombstones.contains_key(&replica_id) {
            self.discard_split_child(cx, state);
            return None;
        }
        let mut restarted = false;
        let mut known = None;
        if let Some(existing) = cx.replicas.get(&id) {
            if existing.group.replica != replica_id {
                self.discard_split_child(cx, state);
                return None;
            }
            if existing.state().applied_index > 0 || existing.group.is_installing() {
                // The replica already has newer state than the split provides.
                return None;
            }
            cx.counts.children_existing += 1;
            if !active(Mutant::ChildForgetsVote) {
                restarted = existing.group.has_promised(cx.now);
                known = Some((existing.group.hard_state(), (0, 0), Vec::new()));
            }
        } else if self.destroying.contains_key(&id) {
            self.discard_split_child(cx, state);
            return None;
        } else if let Some(log) = self.unclaimed_logs.remove(&replica_id) {
            cx.counts.children_replayed += 1;
            if !active(Mutant::SplitReplayedOverChild) {
                restarted = true;
                known = Some((log.hard_state, log.base, log.entries));
            }
        }
        self.leftover_states.remove(&id);
        snapshots.receivers.forget(id, &mut cx.outbox.outputs);
        let at = (state.applied_index, state.applied_term);
        let log = log_of_child(&mut cx.log, replica_id, at, known, &state);
        let locations = state
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        let mut partition = Partition::new(PartitionState::new(
            state,
            dedup_table_from_rows(requests),
            intents,
        ));
        let campaigns = campaigns && cx.serves_partitions() && !restarted;
        if campaigns {
            partition.start_leader_wait(cx.now);
        }
        let machine = StateMachine::Partition(Box::new(partition));
        if !cx.add_replica(id, replica_id, log, locations, restarted, machine) {
            return None;
        }
        if let Some(replica) = cx.replicas.get_mut(&id).filter(|_| campaigns) {
            replica.campaign_ticks = CAMPAIGN_TICKS;
            replica.group.campaign(cx.now);
        }
        Some(may_exist)
    }

    /// Deletes the rows of a child whose local replica has already left its group.
    fn discard_split_child(&mut self, cx: &mut Context, state: ReplicaState) {
        cx.counts.children_discarded += 1;
        let (id, replica_id) = (state.group(), ReplicaId(state.replica));
        let mut batch = Batch::default();
        for range in replica_ranges(&state) {
            batch.delete_range(range);
        }
        batch.delete(ColumnFamily::State, replica_key(id, replica_id));
        cx.outbox.push(Output::Write(batch));
        self.queue_range_release(replica_id);
        if self.unclaimed_logs.remove(&replica_id).is_some() {
            let write = self.tombstone_replica(cx.now, replica_id);
            cx.log.push(write);
        }
    }
}

/// Recovers a child that has state in the engine but no log. It has not voted or acknowledged
/// anything.
pub fn recover_split_child(
    cx: &mut Context,
    state: ReplicaState,
    requests: DedupTable,
    intents: Intents,
) {
    let (id, replica_id) = (state.group(), ReplicaId(state.replica));
    let at = (state.applied_index, state.applied_term);
    let log = log_of_child(&mut cx.log, replica_id, at, None, &state);
    let locations = state
        .locations
        .iter()
        .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
        .collect();
    let partition = Partition::new(PartitionState::new(state, requests, intents));
    let machine = StateMachine::Partition(Box::new(partition));
    cx.add_replica(id, replica_id, log, locations, false, machine);
}

/// Whether the current view allows this replica of a split child to exist.
fn may_exist(cx: &Context, state: &ReplicaState) -> bool {
    let (id, replica) = (state.group(), ReplicaId(state.replica));
    // Before registration, the view may be older than one that an earlier start has seen.
    if !cx.registration.is_complete {
        return true;
    }
    match cx.view.group(id) {
        Some(record) => {
            let mut named = record.members.iter().chain(&record.target);
            record.member_version < state.member_version || named.any(|m| m.replica == replica.0)
        }
        None => id.0 >= cx.view.state.cluster.next_group || cx.view.is_pending_child(id),
    }
}

/// The log with which a child continues: its own if that was initialized, and otherwise a new
/// one that starts at the split and keeps the child's term and vote.
fn log_of_child(
    log: &mut LogBatch,
    replica: ReplicaId,
    at: (u64, u64),
    known: Option<(HardState, (u64, u64), Vec<Entry>)>,
    state: &ReplicaState,
) -> GroupLog {
    let (mut hard_state, base, entries) = known.unwrap_or_default();
    let conf = state.conf_state();
    if base.0 >= at.0 {
        let last = base.0 + entries.len() as u64;
        hard_state.commit = hard_state.commit.clamp(at.0, last);
        return GroupLog::new(base, entries, hard_state, conf, at);
    }
    if hard_state.term < at.1 {
        (hard_state.term, hard_state.vote) = (at.1, 0);
    }
    hard_state.commit = at.0;
    log.push_for(
        state.group(),
        LogWrite {
            replica,
            reset: Some(at),
            hard_state: Some(hard_state.clone()),
            ..Default::default()
        },
    );
    GroupLog::new(at, Vec::new(), hard_state, conf, at)
}

/// Builds a dedup table from its numbered rows.
fn dedup_table_from_rows(rows: Vec<(u64, DedupEntry)>) -> DedupTable {
    let mut table = DedupTable::default();
    for (number, dedup_entry) in rows {
        table.load(number, dedup_entry);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::GroupId;
    use crate::reactor::{Reactor, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::time::Now;

    #[test]
    fn replayed_split_does_not_bring_back_a_destroyed_child() {
        let store = MemoryStore::default();
        let mut node = Reactor::start(fixtures::config(), &store, &[], Now::default()).unwrap();
        let (lifecycle, cx, snapshots) = (&mut node.lifecycle, &mut node.cx, &mut node.snapshots);
        let split = SplitInit {
            state: ReplicaState {
                group: 5,
                replica: 1,
                member_version: 1,
                applied_index: 2,
                applied_term: 1,
                ..Default::default()
            },
            requests: Vec::new(),
            intents: Intents::default(),
            campaigns: false,
        };
        let created = lifecycle.init_split_child(cx, snapshots, split.clone());
        assert_eq!(created, Some(true));

        lifecycle.destroy_replica(cx, snapshots, GroupId(5));
        assert!(lifecycle.finish_destroying(&mut cx.outbox, u64::MAX));
        assert_eq!(lifecycle.init_split_child(cx, snapshots, split), None);
    }
}
