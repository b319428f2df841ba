//! The Raft ready loop: turns each group's ready state into appends, applied entries and messages.

use std::sync::atomic::Ordering;

use raft::eraftpb::{Entry, Message, MessageType};

use super::Reactor;
use crate::consensus::{RaftGroup, Ready};
use crate::context::io::{AppliedRows, Fatal, Output};
use crate::context::replicas::{Replica, StateMachine};
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::committed::{self, Unapplied};
use crate::partition::{Effects, Partition};
use crate::replica::flush::truncate;
use crate::replica::membership::continue_move;
use crate::reporting::reports::report_new_leader;
use crate::scrub::is_checksum;
use crate::store::LogWrite;
use crate::time::Now;
use crate::version;

impl Reactor {
    /// Processes a group's ready state until none is left.
    pub(super) fn drive(&mut self, id: GroupId) {
        // Do not wake the metadata group. Its leader is driven in every tick, usually without
        // writing to the log.
        if let Some(replica) = self.cx.replicas.get_mut(&id)
            && id != GroupId::META
        {
            replica.group.wake(self.cx.ticks);
        }
        self.cx.due.tick_sets.awake.insert(id);
        self.evaluate_writes(id);
        while let Some(replica) = self.cx.replicas.get_mut(&id) {
            let Some(work) = replica.group.ready(self.cx.log.next_number()) else {
                break;
            };
            self.handle_ready(id, work);
        }
        // The catch-up log needs the new progress. The read delegate depends on all of these.
        self.snapshots.advance_catch_up(&mut self.cx, id);
        continue_move(&mut self.cx, id);
        self.process_queued_requests(id);
        self.cx.update_tick_sets(id);
        self.changefeed.start_jobs(&mut self.cx, id);
        self.regions.on_applied(&mut self.cx, id);
        self.cx.publish_read_delegate(id);
    }

    /// Lets a partition propose the writes whose records have arrived in this step. The group does
    /// not become dirty, because its ready state is taken next.
    fn evaluate_writes(&mut self, id: GroupId) {
        let mut fx = self.cx.new_effects();
        if let Some(Replica {
            group,
            machine: StateMachine::Partition(partition),
            ..
        }) = self.cx.replicas.get_mut(&id)
            && partition.has_writes_to_evaluate()
        {
            partition.evaluate_writes(group, self.cx.now, &mut fx);
            self.apply_effects(id, fx);
        }
    }

    /// Lets a partition start a ReadIndex and retry its queued requests. This may make the group
    /// dirty again.
    fn process_queued_requests(&mut self, id: GroupId) {
        let admission = self.cx.admission_of(id);
        let mut fx = self.cx.new_effects();
        let Some(Replica {
            group,
            machine: StateMachine::Partition(partition),
            ..
        }) = self.cx.replicas.get_mut(&id)
        else {
            return;
        };
        let before = fx.next_read;
        partition.send_read_index(group, self.cx.now, &mut fx);
        partition.update_leader_wait(group, self.cx.now, &mut fx);
        self.cx.counts.read_indexes += fx.next_read - before;
        let started_read_index = fx.next_read != before;
        let waiting = partition.take_waiting(group);
        let again = started_read_index || !waiting.is_empty();
        for (forward, to) in waiting {
            partition.on_request(group, forward, to, admission, self.cx.now, &mut fx);
        }
        self.apply_effects(id, fx);
        if again {
            self.cx.due.dirty.insert(id);
        }
    }

    fn handle_ready(&mut self, id: GroupId, work: Ready) {
        let Ready {
            messages,
            entries,
            hard_state,
            sync,
            committed,
            snapshot,
            reads,
            role_changed,
        } = work;
        if role_changed {
            self.on_role_change(id);
        }
        self.send_raft(id, messages);
        let Some(replica) = self.cx.replicas.get(&id) else {
            return;
        };
        let replica_id = replica.group.replica;
        if snapshot.is_some() {
            self.snapshots.install(&mut self.cx, id, hard_state);
        } else if !entries.is_empty() || hard_state.is_some() {
            let write = LogWrite {
                replica: replica_id,
                entries,
                hard_state,
                ..Default::default()
            };
            self.cx.log.push_ready(id, write, sync);
        }
        // A checksum must see the state at exactly its entry.
        for entries in committed.split_inclusive(is_checksum) {
            self.apply(id, entries);
            if let Some(entry) = entries.last().filter(|entry| is_checksum(entry)) {
                self.scrubber.on_applied(&mut self.cx, id, entry);
            }
        }
        for (context, index) in reads {
            self.with_partition(id, |partition, _, _, fx| {
                partition.on_read_index(context, index, fx)
            });
        }
    }

    fn on_role_change(&mut self, id: GroupId) {
        self.cx.emit_leader_change(id);
        self.snapshots.senders.forget_moved_bytes(id);
        let mut fx = self.cx.new_effects();
        let mut sends = Vec::new();
        let Some(replica) = self.cx.replicas.get_mut(&id) else {
            return;
        };
        let leads = replica.group.is_leader();
        if leads && !replica.was_leader {
            self.cx.counts.elections += 1;
        }
        (replica.was_leader, replica.measured_bytes) = (leads, None);
        match &mut replica.machine {
            StateMachine::Partition(partition) => partition.on_role_change(&replica.group, &mut fx),
            StateMachine::Metadata(metadata) => metadata.on_role_change(&replica.group, &mut sends),
        }
        let leader = replica.group.leader().map(|(_, node)| node);
        if let Some(delegate) = self.cx.view.read_delegate(id) {
            delegate.invalidate();
            delegate.set_leader(leader);
        }
        if id == GroupId::META && leader.is_some() {
            self.meta_client.leader_hint = leader;
            self.publish_meta_leader(leader);
        }
        self.apply_effects(id, fx);
        self.cx.send_all(sends);
    }

    fn apply(&mut self, id: GroupId, committed: &[Entry]) {
        if committed.is_empty() {
            return;
        }
        self.cx.counts.applied += committed.len() as u64;
        let mut fx = self.cx.new_effects();
        let mut sends = Vec::new();
        let mut began_serving = false;
        let mut raised = version::FIRST;
        let steps = self.cx.steps;
        let Some(Replica {
            group,
            machine,
            guarded_at,
            ..
        }) = self.cx.replicas.get_mut(&id)
        else {
            return;
        };
        let result = match machine {
            StateMachine::Partition(partition) => {
                let served = partition.is_serving();
                let had_intents = partition.has_intents();
                let result = partition.apply(group, committed, &mut fx);
                partition.observe_applied_time(self.cx.now);
                // Applied entries reach the engine only when the outputs of this step are executed,
                // but the read delegate takes effect immediately.
                if had_intents || partition.has_intents() || partition.is_serving() != served {
                    *guarded_at = Some(steps);
                }
                // These include the duplicates that got a response without a log entry since the
                // last apply.
                self.cx.counts.add(std::mem::take(&mut partition.counters));
                began_serving = partition.is_serving() && !served;
                result.map(|()| false)
            }
            StateMachine::Metadata(metadata) => {
                let result =
                    metadata.apply(group, committed, &mut fx.batch, self.cx.now, &mut sends);
                raised = metadata.state.cluster.cluster_version;
                #[cfg(feature = "next")]
                {
                    self.cx.counts.next_commands += std::mem::take(&mut metadata.next_commands);
                }
                result
            }
        };
        let changed = match result {
            Ok(changed) => changed,
            Err(error) => return self.stop_replica(id, &error),
        };
        self.changefeed.on_applied(id, &fx.batch);
        self.snapshots
            .catch_up_logs
            .on_applied(group, committed, &mut fx.batch);
        // This must precede the batch, which may already use the new version.
        self.cx.learn_version(raised);
        let split_children = std::mem::take(&mut fx.split_children);
        let delegate = self.cx.view.read_delegate(id);
        let applied = delegate.filter(|delegate| delegate.is_watched()).map(|_| {
            let (first, last) = (&committed[0], &committed[committed.len() - 1]);
            Box::new(AppliedRows::new(id, first.index - 1, last.index, &fx.batch))
        });
        self.apply_effects(id, fx);
        // This must follow the batch, so that a read after the invalidation finds the new row.
        self.cx.outbox.outputs.extend(applied.map(Output::Applied));
        self.cx.send_all(sends);
        if !split_children.is_empty() {
            self.lifecycle
                .on_splits_applied(&mut self.cx, id, split_children);
            self.reporter.sizes.forget(id);
            if self.cx.replicas.leads(id) {
                self.reporter
                    .report_group(&mut self.cx, &self.snapshots, &self.meta_client, id);
            }
        }
        if changed {
            self.cx.emit_metadata_events();
            self.publish_own_metadata();
        }
        if began_serving {
            report_new_leader(&mut self.cx, &self.meta_client, id);
        }
        if active(Mutant::TruncatesAboveFlushed) {
            let index = committed.last().map_or(0, |e| e.index);
            truncate(&mut self.cx, &self.snapshots, id, index);
        }
    }

    /// Stops the node, because a replica cannot apply an entry. The replica's state in memory may
    /// hold a part of the entry, so the rest of the step must not use it.
    fn stop_replica(&mut self, id: GroupId, error: &Unapplied) {
        let fatal = match error.why {
            committed::Error::Unknown => Fatal::OldBuild(error.to_string()),
            _ => Fatal::Inconsistent(error.to_string()),
        };
        self.cx.outbox.push(Output::Fatal(fatal));
        self.cx.replicas.remove(&id);
        self.cx.due.tick_sets.remove(id);
        if let Some(delegate) = self.cx.view.read_delegate(id) {
            delegate.close();
        }
    }

    pub(crate) fn on_appended(&mut self, number: u64) {
        let has_synced_writes = &self.cx.config.has_synced_writes;
        // Reading first keeps the reactors from competing for the cache line.
        if self.cx.log.has_pending_data() && !has_synced_writes.load(Ordering::Relaxed) {
            has_synced_writes.store(true, Ordering::Relaxed);
        }
        self.leaderless.replicas.on_appended(&mut self.cx, number);
        for id in self.cx.log.on_appended(number) {
            let Some(replica) = self.cx.replicas.get_mut(&id) else {
                continue;
            };
            let messages = replica.group.persisted(number);
            self.send_raft(id, messages);
            self.cx.due.dirty.insert(id);
        }
        for child in self.lifecycle.take_due_children(number) {
            if self.cx.owns(child.state.group()) {
                self.on_split_init(child);
            } else {
                self.cx.outbox.push(Output::SplitInit(Box::new(child)));
            }
        }
        if self
            .lifecycle
            .finish_destroying(&mut self.cx.outbox, number)
        {
            self.reapply_view();
        }
    }

    fn send_raft(&mut self, id: GroupId, messages: Vec<Message>) {
        for message in messages {
            match message.get_msg_type() {
                MessageType::MsgSnapshot => self.snapshots.send_snapshot(&mut self.cx, id, message),
                _ => self.cx.send_raft_message(id, message),
            }
        }
    }

    /// Runs `act` on a partition, marks its group dirty and emits the effects. Does nothing if the
    /// partition has no replica here.
    pub(super) fn with_partition(
        &mut self,
        id: GroupId,
        act: impl FnOnce(&mut Partition, &mut RaftGroup, Now, &mut Effects),
    ) {
        if let Some(fx) = self.cx.run_on_partition(id, act) {
            self.apply_effects(id, fx);
        }
    }

    fn apply_effects(&mut self, id: GroupId, fx: Effects) {
        self.cx
            .emit_effects(id, fx, |cx, query| self.coordinator.query_record(cx, query));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::context::io::Input;
    use crate::meta::MetaState;
    use crate::meta_replica::Metadata;
    use crate::reactor::fixtures::sole_leader_of;

    /// Commits an entry, and returns the outputs from the first fatal one onward.
    fn commit(data: &'static [u8], is_metadata: bool) -> Vec<Output> {
        let (id, now) = (GroupId(7), Now::default());
        let mut reactor = sole_leader_of(7..8);
        reactor.step([Input::Appended(1)], now);
        let replica = reactor.cx.replicas.get_mut(&id).unwrap();
        if is_metadata {
            let metadata = Metadata::new(replica.state().clone(), MetaState::default());
            replica.machine = StateMachine::Metadata(Box::new(metadata));
        }
        replica.group.propose(Bytes::from_static(data)).unwrap();
        reactor.cx.due.dirty.insert(id);
        reactor.step([], now);
        let outputs = reactor.step([Input::Appended(2)], now).into_iter();
        outputs
            .skip_while(|it| !matches!(it, Output::Fatal(_)))
            .collect()
    }

    #[test]
    fn an_entry_that_cannot_be_applied_stops_the_node() {
        for is_metadata in [false, true] {
            let outputs = commit(&[1, 0xff], is_metadata);
            assert!(
                matches!(outputs[..], [Output::Fatal(Fatal::Inconsistent(_))]),
                "{outputs:?}"
            );
            let outputs = commit(&[1, 0xf8, 0x7f, 1], is_metadata);
            assert!(
                matches!(outputs[..], [Output::Fatal(Fatal::OldBuild(_))]),
                "{outputs:?}"
            );
        }
    }
}
