//! Admits incoming snapshots, installs them, and rebuilds the in-memory state of their replicas.

use prost::Message as _;
use raft::eraftpb::HardState;

use super::Snapshots;
use super::receive::Received;
use crate::admission::volume::Purpose;
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::{Fatal, Lane, Output, PendingAck};
use crate::context::replicas::StateMachine;
use crate::context::reservations::holds_rows;
use crate::events::{Kind, Reason};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::View;
use crate::meta::records::Role;
use crate::partition::command::{replica_key, replica_ranges};
use crate::scheduler::plan;
use crate::store::{Batch, ColumnFamily, LogWrite};
use crate::version;
use crate::wire::{PeerMessage, RaftMessage, SnapshotAck, SnapshotChunk, Target};

impl PendingAck {
    pub(crate) fn send(self, cx: &mut Context) {
        let message = PeerMessage::SnapshotAck(self.ack);
        cx.send(self.to, Target::Reactor(self.reactor), Lane::Small, message);
    }
}

impl Snapshots {
    /// Stages a chunk. After the last one, offers the snapshot to Raft and returns its group. The
    /// caller must then drive the group and call [`Self::discard_if_ignored`].
    #[must_use]
    pub fn on_chunk(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        chunk: SnapshotChunk,
    ) -> Option<GroupId> {
        let id = GroupId(chunk.group);
        let (reactor, to) = (chunk.reply_reactor, ReplicaId(chunk.to));
        let mine = cx
            .replicas
            .get(&id)
            .is_some_and(|r| r.group.replica == to && !r.group.is_installing());
        if !mine || !cx.accepts(id, from) {
            return None;
        }
        let lacks_memory = chunk.number == 0
            && !cx.admission.state.reject_entries
            && !self.receivers.has_memory_for(id, cx.config.reactors);
        let reply = |ack| PendingAck {
            to: from,
            reactor,
            ack,
        };
        let mut rejection = reply(SnapshotAck {
            group: chunk.group,
            transfer: chunk.transfer,
            rejected: true,
            ..Default::default()
        });
        if lacks_memory || is_new_learner(&cx.view, id, to) && !has_space_for_learner(cx, id) {
            rejection.send(cx);
            return None;
        }
        // Do not respond to a lagging replica's snapshot. After a rejection the leader would resend
        // it immediately, instead of after a timeout.
        if cx.admission.rejects_entries_of(id) {
            return None;
        }
        let (origin, total_bytes) = (cx.origin(), chunk.total_bytes);
        if !chunk.end.is_empty() && !cx.config.reservations.is_free(to, &chunk.start, &chunk.end) {
            cx.counts.snapshots_overlapping += 1;
            self.reject_snapshot(cx, rejection);
            return None;
        }
        match self
            .receivers
            .on_chunk(from, chunk, origin, cx.now, &mut cx.outbox.outputs)
        {
            Received::Staged(ack, None) if self.fits(cx, id, to, total_bytes) => {
                cx.outbox.push(Output::AwaitStaging(reply(ack)));
            }
            Received::Staged(_, None) => {
                rejection.ack.lacks_space = true;
                self.reject_snapshot(cx, rejection);
            }
            Received::Staged(_, Some(_)) if !self.reserve_snapshot_range(&cx.config, id, to) => {
                cx.counts.snapshots_overlapping += 1;
                self.reject_snapshot(cx, rejection);
            }
            Received::Staged(ack, Some(message)) => {
                reply(ack).send(cx);
                let raft = RaftMessage {
                    group: id,
                    sent_at: 0,
                    echo: 0,
                    message,
                };
                cx.replicas.get_mut(&id)?.group.step(from, raft, cx.now);
                return Some(id);
            }
            Received::Rejected(ack) => reply(ack).send(cx),
            Received::Malformed(ack, error) => {
                cx.report_malformed_transfer(id, from, &error);
                reply(ack).send(cx);
            }
            Received::Ignored => {}
        }
        None
    }

    /// Whether the rest of a snapshot fits on the volume, beside the replica's old rows and the
    /// other incoming snapshots.
    fn fits(&mut self, cx: &mut Context, id: GroupId, to: ReplicaId, total_bytes: u64) -> bool {
        let is_move = is_new_learner(&cx.view, id, to) && !needs_repair(&cx.view, id);
        let purpose = if is_move {
            Purpose::Growth
        } else {
            Purpose::Repair
        };
        let (volume, now_us) = (&cx.config.admission.volume, cx.now.mono_us);
        let left = self
            .receivers
            .reserve_space(id, total_bytes, &volume.incoming);
        let free = volume.free_bytes(purpose);
        if left <= free {
            return left == 0 || volume.incoming.bytes() as u64 <= free;
        }
        if !volume.has_refused(purpose, now_us) {
            volume.refuse(purpose, now_us + cx.config.tuning.low_space_backoff_us);
            let mut event = cx.replica_event(id, Kind::SnapshotRefused, Reason::LowDiskSpace);
            let missing_mib = (left - free).div_ceil(1 << 20);
            event.detail = Some(format!("enlarge the volume by at least {missing_mib} MiB"));
            cx.emit(event);
        }
        false
    }

    /// Discards a snapshot that Raft has ignored, because the replica already had its entries.
    pub fn discard_if_ignored(&mut self, cx: &mut Context, id: GroupId) {
        if !cx
            .replicas
            .get(&id)
            .is_some_and(|r| r.group.is_installing())
        {
            self.receivers.forget(id, &mut cx.outbox.outputs);
            restore_reservation(cx, id);
        }
    }

    /// Rejects a snapshot, and discards what was staged of it. The leader retries later.
    fn reject_snapshot(&mut self, cx: &mut Context, rejection: PendingAck) {
        self.receivers
            .forget(GroupId(rejection.ack.group), &mut cx.outbox.outputs);
        rejection.send(cx);
    }

    /// Reserves the range of a fully received snapshot. Returns false if another replica holds some
    /// of it.
    fn reserve_snapshot_range(&mut self, config: &Config, id: GroupId, replica: ReplicaId) -> bool {
        let Some(state) = self.receivers.state_of(id) else {
            return false;
        };
        id == GroupId::META || {
            let reservations = &config.reservations;
            reservations.reserve(replica, &state.start, &state.end)
        }
    }

    /// Discards the staged snapshots of the learners for which there is no longer enough space.
    pub fn reject_learners(&mut self, cx: &mut Context) {
        let here = cx.replicas.iter();
        let rejected = here.filter(|(id, replica)| {
            is_new_learner(&cx.view, **id, replica.group.replica)
                && !has_space_for_learner(cx, **id)
        });
        for id in rejected.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.receivers.forget(id, &mut cx.outbox.outputs);
        }
    }

    /// Replaces a replica's data with the staged snapshot, which Raft has accepted.
    pub fn install(&mut self, cx: &mut Context, id: GroupId, hard_state: Option<HardState>) {
        let Some(received) = self.receivers.take(id) else {
            return;
        };
        let Some(replica) = cx.replicas.get_mut(&id) else {
            return;
        };
        let Some(mut state) = received.state else {
            return;
        };
        if state.range_version < replica.state().range_version {
            let why = format!("a snapshot of group {id} lacks a split that this node has applied");
            return cx.outbox.push(Output::Fatal(Fatal::Diverged(why)));
        }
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
            ColumnFamily::State,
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
        let locations = state
            .locations
            .iter()
            .map(|p| (ReplicaId(p.replica), NodeId(p.node)))
            .collect();
        replica.group.set_members(locations);
        replica.group.applied_by_snapshot(at.0, at.1);
        let mut raised = version::FIRST;
        match &mut replica.machine {
            StateMachine::Partition(partition) => {
                partition.restore(received.kept.with(state));
            }
            StateMachine::Metadata(metadata) => {
                metadata.restored(state, received.metadata);
                raised = metadata.state.cluster.cluster_version;
            }
        }
        cx.learn_version(raised);
        if let Some(delegate) = cx.view.read_delegate(id) {
            delegate.close();
        }
        self.receivers.on_installing(id, received.bytes);
        cx.outbox.push(Output::Install {
            group: id,
            stage: received.stage,
            clear,
            batch,
        });
    }
}

/// Whether the disk has space for a new learner. A repair may use the space that is reserved
/// from client writes.
fn has_space_for_learner(cx: &Context, id: GroupId) -> bool {
    let now_us = cx.now.mono_us;
    !cx.admission.low_space_backoff.is_in_effect(now_us)
        || !cx.admission.full_disk_backoff.is_in_effect(now_us) && needs_repair(&cx.view, id)
}

fn needs_repair(view: &View, id: GroupId) -> bool {
    view.group(id)
        .is_some_and(|group| plan::needs_repair(&view.state, group))
}

/// Whether a replica is being added to a partition. A voter that has only fallen behind is not:
/// the group relies on it, and its snapshot replaces existing data.
fn is_new_learner(view: &View, id: GroupId, replica: ReplicaId) -> bool {
    let members = view.group(id).map_or(&[][..], |group| &group.members);
    let mut voters = members.iter().filter(|m| m.role() == Role::Voter);
    id != GroupId::META && !voters.any(|member| member.replica == replica.0)
}

/// Resets the log of a replica whose snapshot is now durable. Returns the replica's id, or
/// `None` if no installation was in progress.
pub fn finish_install(cx: &mut Context, id: GroupId) -> Option<ReplicaId> {
    let replica = cx.replicas.get_mut(&id)?;
    let write = replica.installing.take()?;
    cx.counts.snapshots_installed += 1;
    let state = replica.state();
    let replica_id = ReplicaId(state.replica);
    // The bootstrap installs the first state of the metadata in the same way.
    let is_bootstrap = id == GroupId::META && state.applied_index == 1;
    let reason = if state.voters.contains(&state.replica) {
        Reason::FellBehind
    } else {
        Reason::NewReplica
    };
    if id != GroupId::META {
        cx.config
            .reservations
            .shrink(replica_id, &state.start, &state.end);
    }
    replica.group.installed(cx.log.next_number());
    cx.log.push_for(id, write);
    cx.due.dirty.insert(id);
    if !is_bootstrap {
        cx.emit(cx.replica_event(id, Kind::SnapshotInstalled, reason));
    }
    Some(replica_id)
}

/// Restores a replica's reservation after Raft has ignored a snapshot.
fn restore_reservation(cx: &Context, id: GroupId) {
    let Some(replica) = cx.replicas.get(&id).filter(|_| id != GroupId::META) else {
        return;
    };
    let (replica_id, state) = (replica.group.replica, replica.state());
    if holds_rows(state) {
        cx.config
            .reservations
            .shrink(replica_id, &state.start, &state.end)
    } else {
        cx.config.reservations.release(replica_id)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use raft::eraftpb::ConfState;

    use super::*;
    use crate::consensus::GroupLog;
    use crate::context::io::Input;
    use crate::meta::MetaState;
    use crate::meta::records::{GroupRecord, Key, Member, Node};
    use crate::partition::Partition;
    use crate::partition::command::{ReplicaState, intent_key, request_key};
    use crate::reactor::{Reactor, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::stored::fixtures::GARBAGE;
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
        let mut config = fixtures::config();
        config.tuning.low_space_backoff_us = PAUSE_US;
        let mut reactor = Reactor::start(config, &MemoryStore::default(), &[], at(0)).unwrap();
        reactor.cx.registration.is_complete = true;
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
        reactor.cx.view = Arc::new(reactor.cx.view.next(state, None));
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
            total_bytes: 1 << 30,
            pairs: vec![pair],
            ..Default::default()
        };
        reactor.cx.now = now;
        reactor.cx.outbox.outputs.clear();
        assert_eq!(
            reactor
                .snapshots
                .on_chunk(&mut reactor.cx, NodeId(2), chunk),
            None
        );
        let mut outputs = reactor.cx.outbox.outputs.iter();
        outputs.any(|output| matches!(output, Output::Stage { .. }))
    }

    /// Whether `input` causes the staged snapshot to be discarded.
    fn discards_snapshot(reactor: &mut Reactor, input: Input, now: Now) -> bool {
        reactor.cx.outbox.outputs.clear();
        let outputs = reactor.step([input], now);
        let mut outputs = outputs.iter();
        outputs.any(|output| matches!(output, Output::Unstage(_)))
    }

    #[test]
    fn rejects_learners_after_low_space() {
        let mut reactor = start();
        assert!(
            reactor
                .lifecycle
                .create_uninitialized_replica(&mut reactor.cx, GROUP, REPLICA)
        );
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
    fn rejects_snapshots_while_installations_fill_the_memory() {
        let mut reactor = start();
        assert!(
            reactor
                .lifecycle
                .create_uninitialized_replica(&mut reactor.cx, GROUP, REPLICA)
        );
        set_view(&mut reactor, Role::Learner, 0);
        for group in 20..24 {
            assert!(accepts_chunk(&mut reactor, at(group)));
            let receivers = &mut reactor.snapshots.receivers;
            receivers.on_installing(GroupId(group), 1 << 30);
        }
        assert!(!accepts_chunk(&mut reactor, at(30)));
        reactor.on_installed(GroupId(20));
        assert!(accepts_chunk(&mut reactor, at(31)));
    }

    #[test]
    fn repair_uses_reserved_space_until_full() {
        let mut reactor = start();
        assert!(
            reactor
                .lifecycle
                .create_uninitialized_replica(&mut reactor.cx, GROUP, REPLICA)
        );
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
        assert!(
            reactor
                .cx
                .add_replica(GROUP, REPLICA, log, BTreeMap::new(), false, machine)
        );
        let replica = reactor.cx.replicas.get_mut(&GROUP).unwrap();
        replica.installing = Some(LogWrite {
            replica: REPLICA,
            reset: Some((5, 1)),
            ..Default::default()
        });
        replica.group.await_installation();
        let mut known = MetaState::default();
        known.cluster.next_group = GROUP.0 + 1;
        let view = Arc::new(reactor.cx.view.next(known, None));
        reactor.on_view(view);
        assert!(
            reactor.cx.replicas.contains_key(&GROUP),
            "the snapshot is still being installed"
        );
        reactor.on_installed(GROUP);
        assert!(!reactor.cx.replicas.contains_key(&GROUP));
        let (_, _, deletes) = &reactor.lifecycle.destroying[&GROUP];
        assert!(deletes.ops.len() > 1, "{deletes:?}");
    }

    #[test]
    fn rejects_whole_snapshot_with_undecodable_row() {
        for (column_family, key) in [
            (ColumnFamily::State as i32, intent_key(b"k")),
            (ColumnFamily::State as i32, request_key(GROUP, 4)),
            (ColumnFamily::Meta as i32, Key::table(1).encode()),
            (99, "k".into()),
        ] {
            let mut reactor = start();
            let lifecycle = &mut reactor.lifecycle;
            assert!(lifecycle.create_uninitialized_replica(&mut reactor.cx, GROUP, REPLICA));
            assert!(accepts_chunk(&mut reactor, at(1)));
            let last = SnapshotChunk {
                group: GROUP.0,
                to: REPLICA.0,
                transfer: 1,
                number: 1,
                pairs: vec![Pair {
                    column_family,
                    key,
                    value: GARBAGE,
                }],
                message: Some(Default::default()),
                state: Some(Default::default()),
                ..Default::default()
            };
            let cx = &mut reactor.cx;
            assert_eq!(reactor.snapshots.on_chunk(cx, NodeId(2), last), None);
            assert!((cx.outbox.outputs.iter()).any(|it| matches!(it, Output::Unstage(_))));
            assert!(fixtures::has_reported_undecodable(cx));
        }
    }

    #[test]
    fn admits_only_a_snapshot_that_fits_on_the_volume() {
        for (role, free_mib, incoming_mib, fits, reports_low_space) in [
            (Role::Learner, 1100, 0, true, false),
            (Role::Learner, 1100, 100, false, false),
            (Role::Learner, 1000, 0, false, true),
            (Role::Voter, 1000, 0, true, false),
            (Role::Voter, 800, 0, false, true),
        ] {
            let mut reactor = start();
            (reactor.lifecycle).create_uninitialized_replica(&mut reactor.cx, GROUP, REPLICA);
            set_view(&mut reactor, role, 0);
            let volume = &reactor.cx.config.admission.clone().volume;
            volume.set_free_bytes(free_mib << 20, (free_mib + 192) << 20);
            let _other = volume.incoming.charge(incoming_mib << 20);
            accepts_chunk(&mut reactor, at(1));
            let last = reactor.cx.outbox.outputs.last();
            assert_eq!(matches!(last, Some(Output::AwaitStaging(_))), fits);
            assert_eq!(volume.incoming.bytes() > incoming_mib << 20, fits);
            assert_eq!(volume.has_refused(Purpose::Growth, 1), reports_low_space);
        }
    }
}
