//! The catch-up log: applied entries that another replica lacks, stored in the engine because the
//! Raft log in memory cannot hold them.
//!
//! ```text
//!   a snapshot starts at index N, or a voter is ─► entries from N+1 are copied to the engine,
//!   absent since N while the logs grow large       and may be truncated from the Raft log
//!   the receiver has N ─► Raft lacks N+1 and asks for a snapshot ─► a page is sent instead
//!     ─► response ─► next page ─► ... ─► nearly caught up: Raft takes over, the rows are deleted
//! ```
//!
//! Followers keep such a log for an absent voter too, and it survives a restart, so any leader can
//! send it. A page is an ordinary append. It names the preceding entry, so a duplicate or obsolete
//! page is harmless.
//!
//! Invariants:
//! - The log holds only committed entries, and continues without a gap into the Raft log.
//! - It may be dropped at any time. Its receivers then get a snapshot.

use std::collections::BTreeMap;

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{Progress, ProgressState, Storage as _};

use super::Snapshots;
use crate::admission::volume::Purpose;
use crate::consensus::{GroupLog, RaftGroup};
use crate::context::Context;
use crate::context::io::Output;
use crate::context::replicas::Replica;
use crate::events::{Kind, Reason};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::View;
use crate::mutants::{Mutant, active};
use crate::replica::flush::truncate_to;
use crate::store;
use crate::store::{Batch, ColumnFamily, KeyRange, Reader};
use crate::stored::Undecodable;
use crate::time::Now;
use crate::wire::codec;

/// The size of a page of entries, in bytes.
const PAGE_BYTES: usize = 512 << 10;
/// A page is resent if it has no response after this long, in µs.
const RESEND_US: u64 = 1_000_000;
/// A snapshot whose receiver makes no progress for this long is abandoned, in µs. The time in which
/// it may be installing its snapshot does not count.
const STALL_TIMEOUT_US: u64 = 60_000_000;
/// The maximum number of pages that a reactor has in flight to one node.
const PAGES_PER_NODE_MAX: usize = 4;
/// A catch-up log may exceed the size of its partition by this multiple of the flush limit. Beyond
/// that, a snapshot is cheaper.
const SLACK_FACTOR: u64 = 8;
/// While a snapshot is being sent, it may exceed twice that size by this multiple. From half of
/// that limit, the group's transfers ignore the bandwidth limit.
const COPY_SLACK_FACTOR: u64 = 128;
/// In a tick, a reactor copies the flush limit divided by this number to the engine.
const TICK_COPY_DIVISOR: usize = 8;

#[derive(Debug)]
struct CatchUpLog {
    span: Span,
    bytes: u64,
    /// The applied index of the last flush. The Raft log is truncated up to it once it is copied.
    flushed: u64,
    /// The largest size that the partition has had. The children of a split need the log too.
    partition_bytes: Option<u64>,
    receivers: BTreeMap<ReplicaId, Receiver>,
}

impl CatchUpLog {
    /// Begins an empty log after `index`, which must be applied and not truncated.
    fn new(log: &mut GroupLog, index: u64) -> CatchUpLog {
        let term = log.term(index).expect("the entry is in the Raft log");
        log.catch_up_base = Some(index);
        CatchUpLog {
            span: Span {
                base: index,
                last: (index, term),
                ticked: index,
            },
            bytes: 0,
            flushed: 0,
            partition_bytes: None,
            receivers: BTreeMap::new(),
        }
    }

    /// Whether this log belongs to `log`, and continues into it. A snapshot or a crash may have
    /// left a gap.
    fn continues_in(&self, log: &GroupLog) -> bool {
        log.catch_up_base == Some(self.span.base) && self.span.last.0 >= log.base().0
    }

    /// Copies about `bytes` bytes of the applied entries that this log lacks. Each is stored as an
    /// append message with one entry.
    fn copy(&mut self, group: &RaftGroup, bytes: usize, batch: &mut Batch) {
        if !self.continues_in(group.log()) {
            return;
        }
        let until_bytes = self.bytes.saturating_add(bytes as u64);
        for entry in group.log().applied_after(self.span.last.0) {
            if self.bytes >= until_bytes {
                break;
            }
            let (index, log_term) = self.span.last;
            let mut append = Message {
                index,
                log_term,
                entries: vec![entry.clone()].into(),
                ..Default::default()
            };
            append.set_msg_type(MessageType::MsgAppend);
            if active(Mutant::CatchUpLogLosesCommands) && !group.is_leader() {
                append.entries[0].data.clear();
            }
            let value = append.write_to_bytes();
            let value = value.expect("a Raft message has no required fields");
            self.bytes += value.len() as u64;
            self.span.last = (entry.index, entry.term);
            batch.put(
                ColumnFamily::State,
                row(group.id, entry.index, self.bytes),
                value,
            );
        }
    }

    fn has_copy(&self) -> bool {
        self.receivers.values().any(|receiver| receiver.is_copy)
    }

    /// The size at which the log is dropped. Only the leader knows it, and the followers follow.
    fn limit_bytes(&mut self, replica: &Replica, flush_bytes: usize) -> u64 {
        let size = replica.metadata().map(|_| 0).or(replica.measured_bytes);
        self.partition_bytes = self.partition_bytes.max(size);
        size.and(self.partition_bytes).map_or(u64::MAX, |size| {
            if self.has_copy() {
                2 * size + COPY_SLACK_FACTOR * flush_bytes as u64
            } else {
                size + SLACK_FACTOR * flush_bytes as u64
            }
        })
    }
}

/// The range of entries in a catch-up log.
#[derive(Clone, Copy, Debug)]
struct Span {
    /// The index before the first entry.
    base: u64,
    /// The index and term of the last entry.
    last: (u64, u64),
    /// That index at the last tick.
    ticked: u64,
}

#[derive(Debug, Default)]
struct Receiver {
    /// Whether the receiver got a snapshot. Otherwise it has only fallen behind.
    is_copy: bool,
    /// The receiver's matched index when it last made progress, and the time of that, in µs.
    matched: u64,
    progressed_at: u64,
    /// Whether the receiver has its snapshot and is being sent pages.
    is_paged: bool,
    /// The index before the last page, and when that page was read, in µs.
    page: (u64, u64),
}

impl Receiver {
    /// `is_busy` is set while no page can be sent, for example during the receiver's snapshot.
    fn next(&mut self, progress: &Progress, is_busy: bool, span: Span, now_us: u64) -> Next {
        if is_busy || progress.matched > self.matched {
            (self.matched, self.progressed_at) = (progress.matched, now_us);
        }
        let is_late = self.is_copy && now_us > self.progressed_at + STALL_TIMEOUT_US;
        if progress.state != ProgressState::Snapshot {
            self.is_paged = false;
            let has_most =
                progress.state == ProgressState::Replicate && progress.matched >= span.ticked;
            let is_done = !self.is_copy || has_most || progress.matched >= span.last.0;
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
        start: row(group, from, 0),
        end: row(GroupId(group.0 + 1), 0, 0),
    }
}

/// `bytes` is the size of the log up to and including the row.
fn row(group: GroupId, index: u64, bytes: u64) -> Bytes {
    let numbers = [group.0, index, bytes].map(u64::to_be_bytes);
    [b"t", numbers.as_flattened()].concat().into()
}

/// Returns the numbers in the key of the first row of `range`, or of the last one.
fn edge_row(
    store: &dyn Reader,
    range: &KeyRange,
    is_last: bool,
) -> store::Result<Option<[u64; 3]>> {
    let mut found = None;
    store.scan(range, is_last, &mut |key, _| {
        found = Some(<[[u8; 8]; 3]>::try_from(key[1..].as_chunks().0));
        false
    })?;
    let numbers = found.transpose().map_err(|_| store::Error::Corrupt {
        place: "a catch-up log".into(),
        detail: "a key has the wrong length".into(),
    })?;
    Ok(numbers.map(|numbers| numbers.map(u64::from_be_bytes)))
}

fn write(cx: &mut Context, batch: Batch) {
    if !batch.is_empty() {
        cx.outbox.unflushed_engine_bytes += batch.bytes();
        cx.outbox.push(Output::Write(batch));
    }
}

/// The catch-up logs of a reactor.
#[derive(Debug, Default)]
pub struct CatchUpLogs {
    by_group: BTreeMap<GroupId, CatchUpLog>,
    /// By transfer id: the group and receiver of each page that is being read.
    reads: BTreeMap<u64, (GroupId, ReplicaId)>,
    /// When each page in flight was read, in monotonic µs.
    pages: BTreeMap<(NodeId, GroupId), u64>,
}

impl CatchUpLogs {
    /// The index of the last entry in a group's catch-up log, if it has one.
    pub fn last_index(&self, group: GroupId) -> Option<u64> {
        Some(self.by_group.get(&group)?.span.last.0)
    }

    /// Whether a replica of the group is receiving a snapshot, or catching up after one.
    pub fn has_copy(&self, group: GroupId) -> bool {
        self.by_group.get(&group).is_some_and(CatchUpLog::has_copy)
    }

    /// Extends the group's catch-up log, if it has one, in the batch that applies `entries`. A log
    /// that is incomplete grows faster than the Raft log.
    pub fn on_applied(&mut self, group: &RaftGroup, entries: &[Entry], batch: &mut Batch) {
        if let Some(catch_up) = self.by_group.get_mut(&group.id) {
            let bytes: usize = entries.iter().map(GroupLog::size).sum();
            catch_up.copy(group, 2 * bytes, batch);
        }
    }

    /// Notes the applied index that a flush has made durable.
    pub fn on_flushed(&mut self, group: GroupId, durable: u64) {
        if let Some(catch_up) = self.by_group.get_mut(&group) {
            catch_up.flushed = durable;
        }
    }

    /// Begins to move the entries up to `durable` out of memory. Ticks continue that, unless it has
    /// begun earlier and `is_urgent`. Returns the index up to which the log may be truncated now.
    pub fn spill(&mut self, cx: &mut Context, id: GroupId, durable: u64, is_urgent: bool) -> u64 {
        let Some(Replica { group, .. }) = cx.replicas.get_mut(&id) else {
            return 0;
        };
        if let Some(catch_up) = self.by_group.get_mut(&id) {
            let mut batch = Batch::default();
            catch_up.copy(group, if is_urgent { usize::MAX } else { 0 }, &mut batch);
            write(cx, batch);
            return durable.min(catch_up.span.last.0);
        }
        let needed = group.needed_index(|_| false);
        if needed >= durable || cx.admission.state.reject_writes {
            return durable;
        }
        self.by_group
            .insert(id, CatchUpLog::new(group.log_mut(), needed));
        self.on_flushed(id, durable);
        needed
    }

    /// Loads the logs that continue into the recovered Raft logs, and deletes the others.
    pub fn recover(&mut self, cx: &mut Context, store: &dyn Reader) -> store::Result<()> {
        let mut batch = Batch::default();
        let mut left = KeyRange {
            column_family: ColumnFamily::State,
            start: Bytes::from_static(b"t"),
            end: Bytes::from_static(b"u"),
        };
        while let Some([id, first, _]) = edge_row(store, &left, false)? {
            let (id, kept) = (GroupId(id), rows(GroupId(id), 0));
            left.start = kept.end.clone();
            // A log with a bad block is only dropped.
            let end = edge_row(store, &kept, true).unwrap_or_default();
            let log = cx.replicas.get_mut(&id).map(|it| it.group.log_mut());
            match log.zip(end) {
                Some((log, [_, last, bytes]))
                    if (log.base().0..=log.applied().0).contains(&last) =>
                {
                    let mut catch_up = CatchUpLog::new(log, last);
                    (catch_up.span.base, catch_up.bytes) = (first.saturating_sub(1), bytes);
                    log.catch_up_base = Some(catch_up.span.base);
                    self.by_group.insert(id, catch_up);
                }
                _ => batch
                    .ops
                    .extend(cx.owns(id).then_some(store::Op::DeleteRange(kept))),
            }
        }
        write(cx, batch);
        Ok(())
    }
}

impl Snapshots {
    /// Retains the entries for a replica that is being sent a snapshot of the current applied
    /// state.
    pub(super) fn start_catch_up(&mut self, cx: &mut Context, id: GroupId, to: ReplicaId) {
        let Some(Replica { group, .. }) = cx.replicas.get_mut(&id) else {
            return;
        };
        let catch_up = self.catch_up_logs.by_group.entry(id).or_insert_with(|| {
            let needed = group
                .needed_index(|other| other == to)
                .min(group.log().applied().0);
            CatchUpLog::new(group.log_mut(), needed)
        });
        let receiver = Receiver {
            is_copy: true,
            progressed_at: cx.now.mono_us,
            ..Default::default()
        };
        catch_up.receivers.insert(to, receiver);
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
        let (logs, now_us) = (&mut self.catch_up_logs, cx.now.mono_us);
        logs.pages.retain(|_, at_us| now_us <= *at_us + RESEND_US);
        let mut groups: Vec<GroupId> = logs.by_group.keys().copied().collect();
        // The groups take turns, because one whose receiver drops its pages would starve the
        // others.
        let first = cx.ticks as usize % groups.len().max(1);
        groups.rotate_left(first);
        let mut budget = cx.config.tuning.flush_log_bytes / TICK_COPY_DIVISOR;
        for id in groups {
            self.advance_catch_up(cx, id);
            let Some(catch_up) = self.catch_up_logs.by_group.get_mut(&id) else {
                continue;
            };
            let mut batch = Batch::default();
            catch_up.copy(&cx.replicas[&id].group, budget, &mut batch);
            budget = budget.saturating_sub(batch.bytes());
            catch_up.span.ticked = catch_up.span.last.0;
            write(cx, batch);
            if active(Mutant::CatchUpLogCountsAsFlush) {
                catch_up.flushed = catch_up.span.last.0;
            }
            truncate_to(cx, id, catch_up.flushed.min(catch_up.span.last.0));
        }
        // The logs of a node take at most half of the space that clients could use.
        let sizes = self
            .catch_up_logs
            .by_group
            .iter()
            .map(|(id, it)| (it.bytes, *id));
        cx.counts.catch_up_log_bytes = sizes.clone().map(|(bytes, _)| bytes).sum();
        let free_bytes = cx.config.admission.volume.free_bytes(Purpose::Growth);
        if cx.counts.catch_up_log_bytes > free_bytes / u64::from(cx.config.reactors)
            && let Some((_, largest)) = sizes.max()
        {
            self.drop_catch_up(cx, largest, Reason::LowDiskSpace);
        }
    }

    /// Advances the receivers of a catch-up log, and deletes the log once no replica needs it.
    pub fn advance_catch_up(&mut self, cx: &mut Context, id: GroupId) {
        let CatchUpLogs {
            by_group, pages, ..
        } = &mut self.catch_up_logs;
        let Some(catch_up) = by_group.get_mut(&id) else {
            return;
        };
        let replica = cx.replicas.get_mut(&id);
        let Some(replica) = replica.filter(|it| catch_up.continues_in(it.group.log())) else {
            return self.end_catch_up(cx, id);
        };
        let limit_bytes = catch_up.limit_bytes(replica, cx.config.tuning.flush_log_bytes);
        if catch_up.bytes > limit_bytes {
            return self.drop_catch_up(cx, id, Reason::Size);
        }
        if catch_up.bytes > limit_bytes / 2 {
            self.senders.exempt_from_limit(id);
        }
        let (group, span, now) = (&mut replica.group, catch_up.span, cx.now);
        let mut reads = Vec::new();
        catch_up.receivers.retain(|to, receiver| {
            let member = group.progress(*to).zip(group.node_of_replica(*to));
            let Some((progress, node)) = member.filter(|_| group.is_leader()) else {
                return false;
            };
            if receiver.page.0 != assumed_match(progress) {
                pages.remove(&(node, id));
            }
            let is_silent = if receiver.is_copy {
                may_install(group, *to, &cx.view, now)
            } else {
                !group.is_reachable(*to, now)
            };
            let in_flight = pages.keys().filter(|(to, _)| *to == node).count();
            let is_busy =
                is_silent || self.senders.is_sending(id, *to) || in_flight >= PAGES_PER_NODE_MAX;
            let next = receiver.next(progress, is_busy, span, now.mono_us);
            match next {
                Next::Wait | Next::Done => {}
                // One entry is enough to find out where the receiver is.
                Next::Read(from) if from != progress.matched => reads.push((*to, from, 1)),
                Next::Read(from) => {
                    pages.insert((node, id), now.mono_us);
                    reads.push((*to, from, PAGE_BYTES));
                }
                Next::Fail => group.snapshot_failed(*to),
            }
            matches!(next, Next::Wait | Next::Read(_))
        });
        let truncated = catch_up.flushed.max(group.log().base().0);
        if catch_up.receivers.is_empty() && group.needed_index(|_| false) >= truncated {
            return self.end_catch_up(cx, id);
        }
        for (to, from, max_bytes) in reads {
            self.read_catch_up_page(cx, id, to, from, max_bytes);
        }
    }

    /// Deletes a log that a replica still needs.
    fn drop_catch_up(&mut self, cx: &mut Context, id: GroupId, reason: Reason) {
        cx.emit(cx.replica_event(id, Kind::CatchUpLogDropped, reason));
        self.end_catch_up(cx, id);
    }

    /// Deletes the log whose page has met a bad block, if `transfer` is that of a page.
    pub fn on_unreadable_page(&mut self, cx: &mut Context, transfer: u64) {
        if let Some((id, _)) = self.catch_up_logs.reads.remove(&transfer) {
            self.end_catch_up(cx, id);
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
            replica.group.log_mut().catch_up_base = None;
            paged.for_each(|(to, _)| replica.group.snapshot_failed(*to));
        }
        if catch_up.bytes > 0 {
            let mut batch = Batch::default();
            batch.delete_range(rows(id, 0));
            cx.outbox.push(Output::Write(batch));
        }
    }

    fn read_catch_up_page(
        &mut self,
        cx: &mut Context,
        id: GroupId,
        to: ReplicaId,
        from: u64,
        max_bytes: usize,
    ) {
        let origin = cx.origin();
        let transfer = self.senders.number(origin);
        self.catch_up_logs.reads.insert(transfer, (id, to));
        cx.outbox.push(Output::OpenSnapshot {
            transfer,
            ranges: vec![rows(id, from + 1)],
        });
        cx.outbox.push(Output::ReadSnapshot {
            transfer,
            max_bytes,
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::context::replicas::StateMachine;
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
            .start_catch_up(&mut reactor.cx, GROUP, LEARNER);
        assert_eq!(truncated_to(&mut reactor), 8);
    }

    #[test]
    fn retains_catch_up_log_during_install() {
        let mut reactor = leader();
        reactor
            .snapshots
            .start_catch_up(&mut reactor.cx, GROUP, LEARNER);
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
            reactor.snapshots.catch_up_logs.has_copy(GROUP)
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
        logs.by_group
            .insert(GROUP, CatchUpLog::new(leader.log_mut(), 1));
        leader.campaign(NOW);
        for _ in 0..4 {
            let (committed, _) = drain_ready(&mut leader);
            logs.on_applied(&leader, &committed, &mut batch);
            leader.propose(Bytes::from_static(b"x")).unwrap();
        }
        let (committed, _) = drain_ready(&mut leader);
        logs.on_applied(&leader, &committed, &mut batch);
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
        receiver.is_copy = true;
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
                is_copy: true,
                is_paged: true,
                ..Default::default()
            };
            assert_eq!(receiver.next(&progress, false, span, at), next);
        }
    }

    #[test]
    fn startup_deletes_the_logs_of_removed_replicas() {
        let store = MemoryStore::default();
        let mut batch = Batch::default();
        for (group, index) in [(GROUP, 7), (GROUP, 8), (GroupId(4), 1)] {
            batch.put(ColumnFamily::State, row(group, index, 1), Bytes::new());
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
            row(GROUP, 10, 1),
            crate::stored::fixtures::GARBAGE,
        );
        assert!(snapshots.send_catch_up_page(cx, 7, &[planted]));
        assert!(snapshots.catch_up_logs.by_group.is_empty() && fixtures::is_damaged(cx));
    }

    /// Returns a leader that has recovered a log of the entries 2 to 5, and whose Raft log is
    /// truncated up to `base`.
    fn recovered(base: u64) -> Reactor {
        let (mut reactor, store, mut batch) = (leader(), MemoryStore::default(), Batch::default());
        for index in 2..=5 {
            batch.put(ColumnFamily::State, row(GROUP, index, index << 30), "");
        }
        store.write(&batch).unwrap();
        truncate_to(&mut reactor.cx, GROUP, base);
        let logs = &mut reactor.snapshots.catch_up_logs;
        logs.recover(&mut reactor.cx, &store).unwrap();
        reactor
    }

    #[test]
    fn keeps_a_recovered_log_without_a_gap_while_it_is_worth_its_space() {
        for (base, partition_gib, free_gib, is_kept) in [
            (5, 6, 6, true),
            (6, 6, 6, false),
            (5, 4, 6, false),
            (5, 6, 4, false),
        ] {
            let Reactor {
                mut cx,
                mut snapshots,
                ..
            } = recovered(base);
            cx.replicas.get_mut(&GROUP).unwrap().measured_bytes = Some(partition_gib << 30);
            cx.config.admission.volume.set_free_bytes(free_gib << 30, 0);
            snapshots.tick_catch_up(&mut cx);
            let retained = cx.replicas[&GROUP].group.log().retained_base();
            assert_eq!(retained, if is_kept { 1 } else { base });
        }
    }
}
