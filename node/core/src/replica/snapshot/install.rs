//! Connects snapshot transfers to replicas: starts them when Raft asks, admits incoming ones,
//! installs them, and rebuilds the in-memory state.

use prost::Message as _;
use raft::eraftpb::Message;

use super::Reactor;
use super::io::{Lane, Output};
use super::ready::StateMachine;
use super::snapshots::Received;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::records::Role;
use crate::partition::command::{DedupEntry, replica_key, replica_ranges};
use crate::partition::dedup::DedupTable;
use crate::partition::intents::{Intent, Intents};
use crate::scheduler::plan;
use crate::store::{Batch, Keyspace, LogWrite};
use crate::version;
use crate::wire::{PeerMessage, RaftMessage, SnapshotAck, SnapshotChunk, Target};

fn index_of_request(key: &[u8]) -> Option<u64> {
    (key.first() == Some(&b'q')).then(|| key.get(9..17)?.try_into().ok().map(u64::from_be_bytes))?
}

/// Builds the dedup table from a group's state rows, which must be in key order.
pub(super) fn dedup_table_of(pairs: &[(Keyspace, bytes::Bytes, bytes::Bytes)]) -> DedupTable {
    let mut table = DedupTable::default();
    for (keyspace, key, value) in pairs {
        if let (Keyspace::State, Some(index)) = (keyspace, index_of_request(key)) {
            if let Ok(remembered) = DedupEntry::decode(value.clone()) {
                table.load(index, remembered);
            }
        }
    }
    table
}

/// Builds the intents from a group's state rows.
pub(super) fn intents_of(pairs: &[(Keyspace, bytes::Bytes, bytes::Bytes)]) -> Intents {
    let mut intents = Intents::default();
    for (keyspace, key, value) in pairs {
        if *keyspace == Keyspace::State
            && key.first() == Some(&b'i')
            && let Ok(intent) = Intent::decode(value.clone())
        {
            intents.load(key.slice(1..), intent);
        }
    }
    intents
}

impl Reactor {
    pub(super) fn send_snapshot(&mut self, id: GroupId, message: Message, to: NodeId) {
        let Some(replica) = self.replicas.get(&id) else {
            return;
        };
        let target = ReplicaId(message.to);
        let state = replica.state().clone();
        if self.catch_up_instead_of_snapshot(id, target) {
            return;
        }
        self.counts.snapshots_sent += 1;
        let origin = self.origin();
        if self
            .senders
            .begin(message, to, &state, origin, self.now, &mut self.out)
        {
            self.start_catch_up(id, target);
        } else if let Some(replica) = self.replicas.get_mut(&id) {
            replica.group.snapshot_failed(target);
        }
    }

    /// A prefix that makes transfer and stage ids unique across reactors and restarts.
    pub(super) fn origin(&self) -> u64 {
        u64::from(self.config.reactor) << 24 | self.config.incarnation & 0xff_ffff
    }

    pub(super) fn on_snapshot_piece(
        &mut self,
        transfer: u64,
        pairs: Vec<(Keyspace, bytes::Bytes, bytes::Bytes)>,
        done: bool,
    ) {
        if self.send_catch_up_page(transfer, &pairs) {
            return;
        }
        let current = self
            .senders
            .group_of(transfer)
            .and_then(|g| self.replicas.get(&g))
            .map(|r| r.state().clone())
            .unwrap_or_default();
        let (reactor, now) = (self.config.reactor, self.now);
        let out = &mut self.out;
        let sent = self
            .senders
            .on_piece(transfer, pairs, done, &current, reactor, now, out);
        self.execute_sender_actions(sent);
    }

    pub(super) fn on_chunk(&mut self, from: NodeId, chunk: SnapshotChunk) {
        let id = GroupId(chunk.group);
        let (reactor, to) = (chunk.reply_reactor, ReplicaId(chunk.to));
        let mine = self
            .replicas
            .get(&id)
            .is_some_and(|r| r.group.replica == to && !r.group.is_installing());
        if !mine || !self.is_active(id) {
            return;
        }
        if self.is_new_learner(id, to) && !self.has_space_for_learner(id) {
            let ack = SnapshotAck {
                group: chunk.group,
                transfer: chunk.transfer,
                rejected: true,
                ..Default::default()
            };
            let kind = PeerMessage::SnapshotAck(ack);
            return self.send(from, Target::Reactor(reactor), Lane::Small, kind);
        }
        // Do not respond to a lagging replica's snapshot. After a rejection the leader would resend
        // it immediately, instead of after a timeout.
        if self.admission.reject_entries && id != GroupId::META {
            return;
        }
        let origin = self.origin();
        if !chunk.end.is_empty()
            && !self
                .config
                .reservations
                .is_free(to, &chunk.start, &chunk.end)
        {
            let ack = SnapshotAck {
                group: chunk.group,
                transfer: chunk.transfer,
                ..Default::default()
            };
            return self.reject_snapshot(from, reactor, ack);
        }
        match self
            .receivers
            .on_chunk(from, chunk, origin, self.now, &mut self.out)
        {
            Received::Staged(ack, Some(_)) if !self.reserve_snapshot_range(id, to) => {
                self.reject_snapshot(from, reactor, ack);
            }
            Received::Staged(ack, message) => {
                self.send(
                    from,
                    Target::Reactor(reactor),
                    Lane::Small,
                    PeerMessage::SnapshotAck(ack),
                );
                if let Some(message) = message {
                    let raft = RaftMessage {
                        group: id,
                        sent_at: 0,
                        echo: 0,
                        message,
                    };
                    if let Some(replica) = self.replicas.get_mut(&id) {
                        replica.group.step(from, raft, self.now);
                        self.drive(id);
                    }
                    // Raft ignored the snapshot, because the replica already had its entries.
                    if !self
                        .replicas
                        .get(&id)
                        .is_some_and(|r| r.group.is_installing())
                    {
                        self.receivers.forget(id, &mut self.out);
                        self.restore_reservation(id);
                    }
                }
            }
            Received::Rejected(ack) => {
                self.send(
                    from,
                    Target::Reactor(reactor),
                    Lane::Small,
                    PeerMessage::SnapshotAck(ack),
                );
            }
            Received::Ignored => {}
        }
    }

    /// Whether the disk has space for a new learner. A repair may use the space that is reserved
    /// from client writes.
    fn has_space_for_learner(&self, id: GroupId) -> bool {
        let (state, now_us) = (&self.view.state, self.now.mono_us);
        let is_missing = || { self.view.group(id) }.is_some_and(|g| plan::needs_repair(state, g));
        !self.low_space_backoff.is_in_effect(now_us)
            || !self.full_disk_backoff.is_in_effect(now_us) && is_missing()
    }

    /// Discards the staged snapshots of the learners for which there is no longer enough space.
    pub(super) fn reject_learners(&mut self) {
        let here = self.replicas.iter();
        let rejected = here.filter(|(id, replica)| {
            self.is_new_learner(**id, replica.group.replica) && !self.has_space_for_learner(**id)
        });
        for id in rejected.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.receivers.forget(id, &mut self.out);
        }
    }

    /// Whether a replica is being added to a partition. A voter that has only fallen behind is not:
    /// the group relies on it, and its snapshot replaces existing data.
    fn is_new_learner(&self, id: GroupId, replica: ReplicaId) -> bool {
        let members = self.view.group(id).map_or(&[][..], |group| &group.members);
        let mut voters = members.iter().filter(|m| m.role() == Role::Voter);
        id != GroupId::META && !voters.any(|member| member.replica == replica.0)
    }

    /// Replaces a replica's data with the staged snapshot, which Raft has accepted.
    pub(super) fn install(&mut self, id: GroupId, hard_state: Option<raft::eraftpb::HardState>) {
        let Some(received) = self.receivers.take(id) else {
            return;
        };
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let Some(mut state) = received.state else {
            return;
        };
        let replica_id = replica.group.replica;
        state.replica = replica_id.0;
        let mut clear = replica_ranges(&state);
        if replica.state().applied_index > 0 {
            clear.extend(
                replica_ranges(replica.state())
                    .into_iter()
                    .filter(|range| !clear.contains(range))
                    .collect::<Vec<_>>(),
            );
        }
        let mut batch = Batch::default();
        batch.put(
            Keyspace::State,
            replica_key(id, replica_id),
            state.encode_to_vec(),
        );
        let at = (state.applied_index, state.applied_term);
        replica.installing = Some(LogWrite {
            replica: replica_id,
            reset: Some(at),
            hard_state,
            ..Default::default()
        });
        let places = state
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        replica.group.set_members(places);
        replica.group.applied_by_snapshot(at.0, at.1);
        let mut raised = version::FIRST;
        match &mut replica.machine {
            StateMachine::Partition(partition) => {
                let kept = &received.kept;
                partition.restore(state, dedup_table_of(kept), intents_of(kept));
            }
            StateMachine::Metadata(metadata) => {
                metadata.restored(state, received.metadata);
                raised = metadata.state.cluster.cluster_version;
            }
        }
        self.learn_version(raised);
        if let Some(delegate) = self.view.read_delegate(id) {
            delegate.close();
        }
        self.out.push(Output::Install {
            group: id,
            stage: received.stage,
            clear,
            batch,
        });
    }

    pub(super) fn on_installed(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let Some(write) = replica.installing.take() else {
            return;
        };
        self.counts.snapshots_installed += 1;
        let state = replica.state();
        let replica_id = ReplicaId(state.replica);
        if id != GroupId::META {
            self.config
                .reservations
                .shrink(replica_id, &state.start, &state.end);
        }
        replica.group.installed(self.append + 1);
        self.writes.push(write);
        self.groups_written.insert(id);
        self.sync = true;
        self.dirty.insert(id);
        if id == GroupId::META {
            self.publish_own_metadata();
        }
        // The table may have been deleted, or the replica removed, during the installation.
        // Destroying the replica had to wait, or the snapshot's rows would have been written after
        // their deletion.
        let is_named = self.view.group(id).is_some_and(|group| {
            let mut named = group.members.iter().chain(&group.target);
            named.any(|member| member.replica == replica_id.0)
        });
        if !is_named {
            self.on_view(self.view.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::meta::MetaState;
    use crate::meta::records::{GroupRecord, Member, Node};
    use crate::partition::Partition;
    use crate::partition::command::ReplicaState;
    use crate::reactor::{Config, Input, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::time::Now;
    use crate::wire::Pair;

    const GROUP: GroupId = GroupId(10);
    const REPLICA: ReplicaId = ReplicaId(7);
    /// How long learners are rejected after the disk was low on space, in µs.
    const PAUSE_US: u64 = 100;

    fn at(mono_us: u64) -> Now {
        Now {
            mono_us,
            wall_ms: 0,
        }
    }

    fn start() -> Reactor {
        let config = Config {
            low_space_backoff_us: PAUSE_US,
            ..fixtures::config()
        };
        let mut reactor = Reactor::start(config, &MemoryStore::default(), &[], at(0)).unwrap();
        reactor.registered = true;
        reactor
    }

    /// Publishes a view that lists the replica, with a replication factor of `wanted`.
    fn set_view(reactor: &mut Reactor, role: Role, wanted: u32) {
        let member = Member {
            node: 1,
            replica: REPLICA.0,
            role: role as i32,
        };
        let group = GroupRecord {
            id: GROUP.0,
            members: vec![member],
            ..Default::default()
        };
        let mut state = MetaState::default();
        state.cluster.replication_factor = wanted;
        state.nodes.insert(1, Node::default());
        state.groups.insert(GROUP.0, group);
        reactor.view = Arc::new(reactor.view.next(state, None));
    }

    /// Whether the replica accepts the first chunk of a snapshot.
    fn accepts_chunk(reactor: &mut Reactor, now: Now) -> bool {
        let pair = Pair {
            key: "k".into(),
            ..Default::default()
        };
        let chunk = SnapshotChunk {
            group: GROUP.0,
            to: REPLICA.0,
            transfer: now.mono_us,
            pairs: vec![pair],
            ..Default::default()
        };
        reactor.now = now;
        reactor.out.clear();
        reactor.on_chunk(NodeId(2), chunk);
        let mut outputs = reactor.out.iter();
        outputs.any(|output| matches!(output, Output::Stage { .. }))
    }

    /// Whether `input` causes the staged snapshot to be discarded.
    fn discards_snapshot(reactor: &mut Reactor, input: Input, now: Now) -> bool {
        reactor.out.clear();
        let outputs = reactor.step([input], now);
        let mut outputs = outputs.iter();
        outputs.any(|output| matches!(output, Output::Unstage(_)))
    }

    #[test]
    fn rejects_learners_after_low_space() {
        let mut reactor = start();
        assert!(reactor.create_uninitialized_replica(GROUP, REPLICA));
        set_view(&mut reactor, Role::Learner, 0);
        assert!(accepts_chunk(&mut reactor, at(1)));
        assert!(discards_snapshot(
            &mut reactor,
            Input::RejectWrites(true),
            at(2)
        ));
        let space_freed = 2 * PAUSE_US;
        assert!(!accepts_chunk(&mut reactor, at(space_freed)));
        reactor.step([Input::RejectWrites(false)], at(space_freed));
        let last = at(space_freed + PAUSE_US - 1);
        assert!(
            !accepts_chunk(&mut reactor, last),
            "the back-off is still in effect"
        );
        set_view(&mut reactor, Role::Voter, 0);
        assert!(
            accepts_chunk(&mut reactor, last),
            "a lagging voter is admitted"
        );
        set_view(&mut reactor, Role::Learner, 0);
        assert!(accepts_chunk(&mut reactor, at(space_freed + PAUSE_US)));
    }

    #[test]
    fn repair_uses_reserved_space_until_full() {
        let mut reactor = start();
        assert!(reactor.create_uninitialized_replica(GROUP, REPLICA));
        set_view(&mut reactor, Role::Learner, 3);
        assert!(accepts_chunk(&mut reactor, at(1)));
        assert!(!discards_snapshot(
            &mut reactor,
            Input::RejectWrites(true),
            at(2)
        ));
        assert!(accepts_chunk(&mut reactor, at(3)));
        assert!(discards_snapshot(
            &mut reactor,
            Input::RejectEntries(true),
            at(4)
        ));
        assert!(!accepts_chunk(&mut reactor, at(5)));
        reactor.step([Input::RejectEntries(false)], at(6));
        assert!(!accepts_chunk(&mut reactor, at(5 + PAUSE_US)));
        assert!(accepts_chunk(&mut reactor, at(6 + PAUSE_US)));
    }

    #[test]
    fn destroys_replica_of_deleted_table_after_install() {
        let mut reactor = start();
        let state = ReplicaState {
            group: GROUP.0,
            replica: REPLICA.0,
            start: "a".into(),
            end: "b".into(),
            member_version: 1,
            applied_index: 5,
            applied_term: 1,
            ..Default::default()
        };
        let hard_state = HardState {
            term: 1,
            commit: 5,
            ..Default::default()
        };
        let conf = ConfState {
            voters: vec![REPLICA.0, 8],
            ..Default::default()
        };
        let log = GroupLog::new((5, 1), Vec::new(), hard_state, conf, (5, 1));
        let machine = StateMachine::Partition(Box::new(Partition::new(state)));
        assert!(reactor.add_replica(GROUP, REPLICA, log, BTreeMap::new(), false, machine));
        let replica = reactor.replicas.get_mut(&GROUP).unwrap();
        replica.installing = Some(LogWrite {
            replica: REPLICA,
            reset: Some((5, 1)),
            ..Default::default()
        });
        replica.group.await_installation();
        let mut known = MetaState::default();
        known.cluster.next_group = GROUP.0 + 1;
        let view = Arc::new(reactor.view.next(known, None));
        reactor.on_view(view);
        assert!(
            reactor.replicas.contains_key(&GROUP),
            "the snapshot is still being installed"
        );
        reactor.on_installed(GROUP);
        assert!(!reactor.replicas.contains_key(&GROUP));
        let (_, _, deletes) = &reactor.destroying[&GROUP];
        assert!(deletes.ops.len() > 1, "{deletes:?}");
    }
}
