//! The snapshot catch-up log: entries that are applied during a snapshot transfer, stored in the
//! engine until the receiver has caught up.
//!
//! ```text
//!   a transfer starts at index N ─► entries from N+1 are also written to the engine when applied,
//!                                   and may be truncated from the Raft log
//!   the receiver has N ─► Raft lacks N+1 and asks for a snapshot ─► a page is sent instead
//!     ─► response ─► next page ─► ... ─► nearly caught up: Raft takes over, the rows are deleted
//! ```
//!
//! The Raft log is in memory, and cannot hold all that is written while a large partition is
//! copied. Without the catch-up log, the snapshot would restart forever. A page is an ordinary
//! append. It names the preceding entry, so a duplicate or obsolete page is harmless.

use std::collections::BTreeMap;

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{Progress, ProgressState};

use super::Snapshots;
use crate::consensus::RaftGroup;
use crate::context::Context;
use crate::context::io::Output;
use crate::context::replicas::Replica;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::View;
use crate::store;
use crate::store::{Batch, ColumnFamily, KeyRange, Reader};
use crate::stored::Undecodable;
use crate::time::Now;
use crate::wire::codec;

/// The size of a page of entries, in bytes.
const PAGE_BYTES: usize = 512 << 10;
/// A page is resent if it has no response after this long, in µs.
const RESEND_US: u64 = 1_000_000;
/// A receiver that makes no progress for this long is abandoned, in µs. The time in which it may be
/// installing its snapshot does not count.
const STALL_TIMEOUT_US: u64 = 60_000_000;
/// The maximum size of a catch-up log, as a multiple of the flush limit. Beyond that, the snapshot
/// restarts. From half that size, the group's transfers ignore the bandwidth limit.
const LOGS_MAX: u64 = 128;

#[derive(Debug)]
struct CatchUpLog {
    span: Span,
    bytes: u64,
    receivers: BTreeMap<ReplicaId, Receiver>,
}

/// The range of entries in a catch-up log.
#[derive(Clone, Copy, Debug)]
struct Span {
    /// The index before the first entry.
    base: u64,
    /// The index and term of the last entry, which is the last one applied.
    last: (u64, u64),
    /// The applied index at the last tick.
    ticked: u64,
}

#[derive(Debug, Default)]
struct Receiver {
    /// The receiver's matched index when it last made progress, and the time of that, in µs.
    matched: u64,
    progressed_at: u64,
    /// Whether the receiver has its snapshot and is being sent pages.
    is_paged: bool,
    /// The index before the last page, and when that page was read, in µs.
    page: (u64, u64),
}

impl Receiver {
    /// `is_busy` is set while the receiver's snapshot is being sent or installed.
    fn next(&mut self, progress: &Progress, is_busy: bool, span: Span, now_us: u64) -> Next {
        if is_busy || progress.matched > self.matched {
            (self.matched, self.progressed_at) = (progress.matched, now_us);
        }
        let is_late = now_us > self.progressed_at + STALL_TIMEOUT_US;
        if progress.state != ProgressState::Snapshot {
            self.is_paged = false;
            let has_most =
                progress.state == ProgressState::Replicate && progress.matched >= span.ticked;
            let is_done = has_most || progress.matched >= span.last.0;
            return if is_done || is_late {
                Next::Done
            } else {
                Next::Wait
            };
        }
        let from = assumed_match(progress);
        if is_late || self.is_paged && from < span.base {
            return Next::Fail;
        }
        let is_in_flight = self.page.0 == from && now_us <= self.page.1 + RESEND_US;
        if !self.is_paged || is_in_flight || is_busy {
            return Next::Wait;
        }
        self.page = (from, now_us);
        Next::Read(from)
    }
}

/// The next action for a receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Wait,
    /// Read the page after this index.
    Read(u64),
    /// The receiver no longer needs the catch-up log.
    Done,
    /// The receiver needs a new snapshot, or is unreachable.
    Fail,
}

/// The last index that a replica is assumed to have while Raft wants a snapshot for it. Entries
/// that were sent but are not yet applied here say nothing about that.
fn assumed_match(progress: &Progress) -> u64 {
    match progress.next_idx.saturating_sub(1) {
        requested if requested < progress.pending_snapshot => requested,
        _ => progress.matched,
    }
}

/// Whether a replica may be installing its snapshot: it is silent, but its node is up. That lasts
/// as long as its disk needs for the snapshot and for the work queued before it.
fn may_install(group: &RaftGroup, to: ReplicaId, view: &View, now: Now) -> bool {
    let node = group.members().get(&to).and_then(|node| view.node(*node));
    !group.is_reachable(to, now) && node.is_some_and(|node| node.down_since_ms == 0)
}

/// The rows of a group's catch-up log from an index on. They lie next to the rows of
/// [`partition::command`](crate::partition::command), but are not part of the replica's content.
fn rows(group: GroupId, from: u64) -> KeyRange {
    KeyRange {
        column_family: ColumnFamily::State,
        start: row(group, from),
        end: row(GroupId(group.0 + 1), 0),
    }
}

fn row(group: GroupId, index: u64) -> Bytes {
    let (group, index) = (group.0.to_be_bytes(), index.to_be_bytes());
    [&b"t"[..], &group, &index].concat().into()
}

/// The catch-up logs of the groups that this reactor leads.
#[derive(Debug, Default)]
pub struct CatchUpLogs {
    by_group: BTreeMap<GroupId, CatchUpLog>,
    /// By transfer id: the group and receiver of each page that is being read.
    reads: BTreeMap<u64, (GroupId, ReplicaId)>,
}

impl CatchUpLogs {
    /// Whether a replica catches up from the engine.
    pub fn has_receiver(&self, group: GroupId, replica: ReplicaId) -> bool {
        let catch_up = self.by_group.get(&group);
        catch_up.is_some_and(|catch_up| catch_up.receivers.contains_key(&replica))
    }

    /// Whether a group has a catch-up log, which exists only on this leader.
    pub fn exists(&self, group: GroupId) -> bool {
        self.by_group.contains_key(&group)
    }

    /// Registers the receiver of a snapshot taken at `applied`.
    fn begin(&mut self, group: GroupId, to: ReplicaId, applied: (u64, u64), now_us: u64) {
        let catch_up = self.by_group.entry(group).or_insert_with(|| CatchUpLog {
            span: Span {
                base: applied.0,
                last: applied,
                ticked: applied.0,
            },
            bytes: 0,
            receivers: BTreeMap::new(),
        });
        let receiver = Receiver {
            progressed_at: now_us,
            ..Default::default()
        };
        catch_up.receivers.insert(to, receiver);
    }

    /// Adds applied entries to the group's catch-up log, if it has one, in the batch that applies
    /// them. Each is stored as an append message with one entry.
    pub fn keep(&mut self, group: GroupId, entries: &[Entry], batch: &mut Batch) {
        let Some(catch_up) = self.by_group.get_mut(&group) else {
            return;
        };
        for entry in entries {
            let (index, log_term) = catch_up.span.last;
            let mut append = Message {
                index,
                log_term,
                entries: vec![entry.clone()].into(),
                ..Default::default()
            };
            append.set_msg_type(MessageType::MsgAppend);
            let bytes = append.write_to_bytes();
            let bytes = bytes.expect("a Raft message has no required fields");
            catch_up.bytes += bytes.len() as u64;
            catch_up.span.last = (entry.index, entry.term);
            batch.put(ColumnFamily::State, row(group, entry.index), bytes);
        }
    }
}

impl Snapshots {
    /// Starts a catch-up log for a replica that is being sent a snapshot of the current applied
    /// state.
    pub(super) fn start_catch_up(&mut self, cx: &Context, id: GroupId, to: ReplicaId) {
        let replica = cx.replicas.get(&id);
        if let Some(state) = replica.map(Replica::state) {
            let applied = (state.applied_index, state.applied_term);
            self.catch_up_logs.begin(id, to, applied, cx.now.mono_us);
        }
    }

    /// Sends a replica the entries that it lacks instead of the snapshot that Raft requested.
    /// Returns false if the catch-up log does not have them.
    pub(super) fn catch_up_instead_of_snapshot(
        &mut self,
        cx: &Context,
        id: GroupId,
        to: ReplicaId,
    ) -> bool {
        let replica = cx.replicas.get(&id);
        let progress = replica.and_then(|replica| replica.group.progress(to));
        let from = progress.map_or(0, assumed_match);
        let catch_up = self.catch_up_logs.by_group.get_mut(&id);
        let catch_up =
            catch_up.filter(|catch_up| (catch_up.span.base..catch_up.span.last.0).contains(&from));
        let Some(catch_up) = catch_up.filter(|_| !self.senders.is_sending(id, to)) else {
            return false;
        };
        let now_us = cx.now.mono_us;
        let receiver = catch_up.receivers.entry(to).or_insert_with(|| Receiver {
            progressed_at: now_us,
            ..Default::default()
        });
        receiver.is_paged = true;
        self.senders.cancel_done_notice(id, to);
        true
    }

    pub(super) fn tick_catch_up(&mut self, cx: &mut Context) {
        let groups: Vec<GroupId> = self.catch_up_logs.by_group.keys().copied().collect();
        for id in groups {
            self.advance_catch_up(cx, id);
            if let Some(catch_up) = self.catch_up_logs.by_group.get_mut(&id) {
                catch_up.span.ticked = catch_up.span.last.0;
            }
        }
    }

    /// Advances the receivers of a catch-up log, and deletes the log once none needs it.
    pub fn advance_catch_up(&mut self, cx: &mut Context, id: GroupId) {
        let limit_bytes = LOGS_MAX * cx.config.tuning.flush_log_bytes as u64;
        let Some(catch_up) = self.catch_up_logs.by_group.get_mut(&id) else {
            return;
        };
        // On a disk that is low on space, client writes are rejected. Little is added to the Raft
        // log, so a new snapshot soon catches up.
        let is_kept = catch_up.bytes <= limit_bytes && !cx.admission.state.reject_writes;
        let replica = cx.replicas.get_mut(&id);
        let replica = replica.filter(|replica| is_kept && replica.group.is_leader());
        let Some(replica) = replica else {
            return self.end_catch_up(cx, id);
        };
        if catch_up.bytes > limit_bytes / 2 {
            self.senders.exempt_from_limit(id);
        }
        let (span, now_us) = (catch_up.span, cx.now.mono_us);
        let mut reads = Vec::new();
        catch_up.receivers.retain(|to, receiver| {
            let Some(progress) = replica.group.progress(*to) else {
                return false;
            };
            let is_busy = self.senders.is_sending(id, *to)
                || may_install(&replica.group, *to, &cx.view, cx.now);
            let next = receiver.next(progress, is_busy, span, now_us);
            match next {
                Next::Wait | Next::Done => {}
                Next::Read(from) => reads.push((*to, from)),
                Next::Fail => replica.group.snapshot_failed(*to),
            }
            matches!(next, Next::Wait | Next::Read(_))
        });
        if catch_up.receivers.is_empty() {
            return self.end_catch_up(cx, id);
        }
        for (to, from) in reads {
            self.read_catch_up_page(cx, id, to, from);
        }
    }

    fn end_catch_up(&mut self, cx: &mut Context, id: GroupId) {
        let Some(catch_up) = self.catch_up_logs.by_group.remove(&id) else {
            return;
        };
        // Raft is waiting for these receivers as if they were receiving a snapshot.
        let receivers = catch_up.receivers.iter();
        let paged = receivers.filter(|(_, receiver)| receiver.is_paged);
        if let Some(replica) = cx.replicas.get_mut(&id) {
            paged.for_each(|(to, _)| replica.group.snapshot_failed(*to));
        }
        if catch_up.bytes > 0 {
            let mut batch = Batch::default();
            batch.delete_range(rows(id, 0));
            cx.outbox.push(Output::Write(batch));
        }
    }

    fn read_catch_up_page(&mut self, cx: &mut Context, id: GroupId, to: ReplicaId, from: u64) {
        let origin = cx.origin();
        let transfer = self.senders.number(origin);
        self.catch_up_logs.reads.insert(transfer, (id, to));
        cx.outbox.push(Output::OpenSnapshot {
            transfer,
            ranges: vec![rows(id, from + 1)],
        });
        cx.outbox.push(Output::ReadSnapshot {
            transfer,
            max_bytes: PAGE_BYTES,
        });
        cx.outbox.push(Output::CloseSnapshot(transfer));
    }

    /// Sends a page that was read. Returns false if the piece belongs to a snapshot instead.
    pub(super) fn send_catch_up_page(
        &mut self,
        cx: &mut Context,
        transfer: u64,
        pairs: &[(ColumnFamily, Bytes, Bytes)],
    ) -> bool {
        let Some((id, to)) = self.catch_up_logs.reads.remove(&transfer) else {
            return false;
        };
        let kept = match pairs.iter().map(|(.., row)| codec::message(row)).collect() {
            Ok(kept) => kept,
            Err(why) => {
                cx.report_damage(id, &Undecodable::new("an entry of a catch-up log", why));
                self.end_catch_up(cx, id);
                return true;
            }
        };
        let replica = cx.replicas.get(&id);
        let replica = replica.filter(|replica| replica.group.is_leader());
        let append = replica.and_then(|replica| replica.group.catch_up_append(to, kept));
        if let Some(append) = append {
            cx.counts.catch_up_pages_sent += 1;
            cx.send_raft_message(id, append);
        }
        true
    }
}

/// Deletes the catch-up logs found at startup, because their receivers are no longer known.
pub fn delete_catch_up_logs(cx: &mut Context, store: &dyn Reader) -> store::Result<()> {
    let mut batch = Batch::default();
    let mut left = KeyRange {
        column_family: ColumnFamily::State,
        start: Bytes::from_static(b"t"),
        end: Bytes::from_static(b"u"),
    };
    loop {
        let mut found = None;
        store.scan(&left, false, &mut |key, _| {
            found = Some(key[1..].first_chunk().copied());
            false
        })?;
        let Some(id) = found else {
            break;
        };
        let id = id.ok_or_else(|| store::Error::Corrupt {
            place: "a catch-up log".into(),
            detail: "a key is too short".into(),
        })?;
        let group = GroupId(u64::from_be_bytes(id));
        let kept = rows(group, 0);
        left.start = kept.end.clone();
        if cx.owns(group) {
            batch.delete_range(kept);
        }
    }
    if !batch.is_empty() {
        cx.outbox.push(Output::Write(batch));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::context::replicas::StateMachine;
    use crate::ids::NodeId;
    use crate::meta::MetaState;
    use crate::meta::records::Node;
    use crate::partition::Partition;
    use crate::partition::command::ReplicaState;
    use crate::reactor::{Reactor, fixtures};
    use crate::replica::flush::truncate;
    use crate::store::memory::MemoryStore;
    use crate::store::{Op, Store as _};
    use crate::wire::RaftMessage;

    const GROUP: GroupId = GroupId(3);

    const LEARNER: ReplicaId = ReplicaId(2);

    const NOW: Now = Now {
        mono_us: 0,
        wall_ms: 0,
    };

    fn start(store: &MemoryStore) -> Reactor {
        Reactor::start(fixtures::config(), store, &[], NOW).unwrap()
    }

    /// The log of a group with one voter and one learner. It has `last` entries, all applied, of
    /// which the first is truncated.
    fn log(last: u64) -> GroupLog {
        let entry = |index| Entry {
            index,
            term: 1,
            ..Default::default()
        };
        let state = HardState {
            term: 1,
            commit: last,
            ..Default::default()
        };
        let conf = ConfState {
            voters: vec![1],
            learners: vec![LEARNER.0],
            ..Default::default()
        };
        GroupLog::new(
            (1, 1),
            (2..=last).map(entry).collect(),
            state,
            conf,
            (last, 1),
        )
    }

    /// A reactor that leads the group. The learner is on node 2, which has never responded.
    fn leader() -> Reactor {
        let mut reactor = start(&MemoryStore::default());
        let state = ReplicaState {
            group: GROUP.0,
            replica: 1,
            applied_index: 9,
            applied_term: 1,
            ..Default::default()
        };
        let machine = StateMachine::Partition(Box::new(Partition::new(state)));
        let locations = BTreeMap::from([(LEARNER, NodeId(2))]);
        assert!(
            reactor
                .cx
                .add_replica(GROUP, ReplicaId(1), log(9), locations, false, machine)
        );
        reactor
            .cx
            .replicas
            .get_mut(&GROUP)
            .unwrap()
            .group
            .campaign(NOW);
        reactor
    }

    #[test]
    fn truncates_past_learner_only_with_catch_up_log() {
        let mut reactor = leader();
        let truncated_to = |reactor: &mut Reactor| {
            truncate(&mut reactor.cx, &reactor.snapshots, GROUP, 8);
            reactor.cx.replicas[&GROUP].group.log().base().0
        };
        assert_eq!(truncated_to(&mut reactor), 1);
        reactor
            .snapshots
            .start_catch_up(&reactor.cx, GROUP, LEARNER);
        assert_eq!(truncated_to(&mut reactor), 8);
    }

    #[test]
    fn retains_catch_up_log_during_install() {
        let mut reactor = leader();
        reactor
            .snapshots
            .start_catch_up(&reactor.cx, GROUP, LEARNER);
        let mut holds = |down_since_ms| {
            let mut state = MetaState::default();
            let node = Node {
                down_since_ms,
                ..Default::default()
            };
            state.nodes.insert(2, node);
            reactor.cx.view = Arc::new(View::default().next(state, None));
            reactor.cx.now.mono_us += STALL_TIMEOUT_US + 1;
            reactor.snapshots.tick_catch_up(&mut reactor.cx);
            reactor.snapshots.catch_up_logs.exists(GROUP)
        };
        assert!(holds(0) && holds(0));
        assert!(!holds(1), "its node is down");
    }

    /// Processes all ready state of a group. Returns the committed entries and the messages.
    fn drain_ready(group: &mut RaftGroup) -> (Vec<Entry>, Vec<Message>) {
        let (mut committed, mut sent_messages) = (Vec::new(), Vec::new());
        while let Some(work) = group.ready(1) {
            sent_messages.extend(work.messages);
            sent_messages.extend(group.persisted(1));
            if let Some(last) = work.committed.last() {
                group.applied(last.index, last.term);
            }
            committed.extend(work.committed);
        }
        (committed, sent_messages)
    }

    fn deliver(group: &mut RaftGroup, message: Message) {
        let from = NodeId(message.from);
        let incoming = RaftMessage {
            group: GROUP,
            sent_at: 0,
            echo: 0,
            message,
        };
        group.step(from, incoming, NOW);
    }

    #[test]
    fn sends_truncated_entries_after_snapshot() {
        let replica = |id| {
            let id = ReplicaId(id);
            RaftGroup::new(GROUP, id, log(1), BTreeMap::new(), 7, false, NOW).unwrap()
        };
        let (mut leader, mut learner) = (replica(1), replica(LEARNER.0));
        let (mut logs, mut batch) = (CatchUpLogs::default(), Batch::default());
        logs.begin(GROUP, LEARNER, (1, 1), 0);
        leader.campaign(NOW);
        for _ in 0..4 {
            let (committed, _) = drain_ready(&mut leader);
            logs.keep(GROUP, &committed, &mut batch);
            leader.propose(Bytes::from_static(b"x")).unwrap();
        }
        let (committed, _) = drain_ready(&mut leader);
        logs.keep(GROUP, &committed, &mut batch);
        let last = leader.last_index();
        assert!(leader.log_mut().truncate(last).is_some());
        let mut alive = Message {
            from: LEARNER.0,
            to: 1,
            term: leader.term(),
            ..Default::default()
        };
        alive.set_msg_type(MessageType::MsgHeartbeatResponse);
        deliver(&mut leader, alive);
        let progress = leader.progress(LEARNER).unwrap();
        assert_eq!(progress.state, ProgressState::Snapshot);
        assert_eq!(assumed_match(progress), 1);
        let kept = batch.ops.iter().map(|op| match op {
            Op::Put { value, .. } => codec::message(value).unwrap(),
            _ => panic!("{op:?}"),
        });
        let page = leader.catch_up_append(LEARNER, kept.collect()).unwrap();
        assert_eq!((page.index, page.log_term), (1, 1));
        deliver(&mut learner, page);
        let (committed, sent_messages) = drain_ready(&mut learner);
        assert_eq!(committed.last().map(|entry| entry.index), Some(last));
        sent_messages
            .into_iter()
            .for_each(|message| deliver(&mut leader, message));
        let progress = leader.progress(LEARNER).unwrap();
        assert_eq!(progress.matched, last);
        assert_ne!(progress.state, ProgressState::Snapshot);
    }

    #[test]
    fn sends_pages_until_receiver_catches_up() {
        let span = Span {
            base: 10,
            last: (90, 1),
            ticked: 80,
        };
        let (mut receiver, mut progress) = (Receiver::default(), Progress::new(1, 8));
        progress.become_snapshot(10);
        let sent = STALL_TIMEOUT_US;
        assert_eq!(receiver.next(&progress, true, span, sent), Next::Wait);
        assert_eq!(receiver.next(&progress, false, span, sent + 1), Next::Wait);
        progress.maybe_update(10);
        progress.become_snapshot(90);
        receiver.is_paged = true;
        let installing = receiver.next(&progress, true, span, sent + 2);
        assert_eq!(installing, Next::Wait, "the receiver cannot respond yet");
        let mut next = |progress: &Progress, at| receiver.next(progress, false, span, sent + at);
        assert_eq!(next(&progress, 2), Next::Read(10));
        assert_eq!(next(&progress, 2 + RESEND_US), Next::Wait);
        assert_eq!(next(&progress, 3 + RESEND_US), Next::Read(10), "resent");
        progress.maybe_update(50);
        assert_eq!(next(&progress, 4 + RESEND_US), Next::Read(50));
        progress.become_replicate();
        assert_eq!(next(&progress, 5 + RESEND_US), Next::Wait);
        progress.maybe_update(80);
        assert_eq!(next(&progress, 6 + RESEND_US), Next::Done);
    }

    #[test]
    fn fails_receiver_that_lags_or_stalls() {
        let span = Span {
            base: 10,
            last: (90, 1),
            ticked: 80,
        };
        for (next_idx, at, next) in [
            (11, STALL_TIMEOUT_US, Next::Read(10)),
            (11, STALL_TIMEOUT_US + 1, Next::Fail),
            // The receiver lacks entry 10.
            (10, 0, Next::Fail),
        ] {
            let mut progress = Progress::new(next_idx, 8);
            progress.become_snapshot(90);
            let mut receiver = Receiver {
                is_paged: true,
                ..Default::default()
            };
            assert_eq!(receiver.next(&progress, false, span, at), next);
        }
    }

    #[test]
    fn startup_deletes_catch_up_logs() {
        let store = MemoryStore::default();
        let mut batch = Batch::default();
        for (group, index) in [(GROUP, 7), (GROUP, 8), (GroupId(4), 1)] {
            batch.put(ColumnFamily::State, row(group, index), Bytes::new());
        }
        batch.put(ColumnFamily::State, Bytes::from_static(b"u"), Bytes::new());
        store.write(&batch).unwrap();
        for output in start(&store).step([], NOW) {
            if let Output::Write(batch) = output {
                store.write(&batch).unwrap();
            }
        }
        let mut left = Vec::new();
        let all = KeyRange {
            column_family: ColumnFamily::State,
            start: Bytes::new(),
            end: Bytes::new(),
        };
        let mut visit = |key: &[u8], _: &[u8]| {
            left.push(key.to_vec());
            true
        };
        store.scan(&all, false, &mut visit).unwrap();
        assert_eq!(left, [b"u"]);
    }

    #[test]
    fn undecodable_entry_ends_the_catch_up_and_damages_the_node() {
        let mut reactor = leader();
        let (snapshots, cx) = (&mut reactor.snapshots, &mut reactor.cx);
        snapshots.start_catch_up(cx, GROUP, LEARNER);
        snapshots.catch_up_logs.reads.insert(7, (GROUP, LEARNER));
        let planted = (
            ColumnFamily::State,
            row(GROUP, 10),
            crate::stored::fixtures::GARBAGE,
        );
        assert!(snapshots.send_catch_up_page(cx, 7, &[planted]));
        assert!(snapshots.catch_up_logs.by_group.is_empty() && fixtures::is_damaged(cx));
    }
}
