//! The leader's side of a snapshot transfer.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb;

use super::{CHUNK_BYTES, TIMEOUT_US, TRANSFERS_MAX, TRANSFERS_PER_KIND_MAX, WINDOW};
use crate::context::io::Output;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::partition::command::{ReplicaState, replica_ranges};
use crate::store::ColumnFamily;
use crate::time::Now;
use crate::wire::{Pair, SnapshotAck, SnapshotChunk};

/// The number of chunks in memory per transfer: those in flight, and the next one.
const CHUNKS_MAX: usize = WINDOW + 1;
/// Chunks in flight are resent if there is no response for this long, in µs.
const RESEND_US: u64 = 1_000_000;
/// The minimum size of a piece, in bytes. Under a bandwidth limit, a piece holds a quarter of a
/// second's bytes, because the receiver abandons a transfer that is silent for long.
const PIECE_MIN: u64 = 16 << 10;
/// Lower limits are raised to this one, in bytes per second.
const LIMIT_MIN: u64 = 8 << 10;
/// How long a replica has to report its log position after it received a snapshot, in µs.
const DONE_US: u64 = 1_000_000;

#[derive(Debug)]
struct OutgoingSnapshot {
    group: GroupId,
    to: (ReplicaId, NodeId),
    message: eraftpb::Message,
    state: ReplicaState,
    /// The number of the next chunk.
    next: u64,
    /// The unacknowledged chunks with their sizes in bytes: first those in flight, then those not
    /// yet sent.
    chunks: VecDeque<(SnapshotChunk, u64)>,
    in_flight: usize,
    /// Whether a piece is being read, or is waiting for the bandwidth limit.
    reading: bool,
    /// Whether the last piece was read.
    last: bool,
    /// When a chunk was last sent or acknowledged, in monotonic µs.
    progressed_at: u64,
    last_message_us: u64,
    /// Whether the receiver is a partition's learner.
    is_move: bool,
    /// Whether so much was written during the transfer that it ignores the limit.
    is_exempt: bool,
    /// Whether the group commits nothing until the receiver has the snapshot.
    is_needed: bool,
    /// The bytes in the acknowledged chunks.
    acknowledged: u64,
}

impl OutgoingSnapshot {
    fn is_limited(&self) -> bool {
        self.group != GroupId::META && !self.is_exempt && !self.is_needed
    }

    /// Sends the chunks that fit into the window. The first chunk is sent alone, because it
    /// establishes the transfer at the receiver.
    fn send(&mut self, now: Now) -> Vec<SenderAction> {
        let begins = { self.chunks.front() }.is_some_and(|(chunk, _)| chunk.number == 0);
        let end = self.chunks.len().min(if begins { 1 } else { WINDOW });
        let sent: Vec<SenderAction> = { self.chunks.iter().take(end).skip(self.in_flight) }
            .map(|(chunk, _)| SenderAction::Chunk(self.to.1, chunk.clone()))
            .collect();
        if !sent.is_empty() {
            (self.in_flight, self.progressed_at) = (end, now.mono_us);
        }
        sent
    }
}

/// Whether a snapshot for the replica `to` is part of a move: the replica is a partition's learner.
pub fn is_move(state: &ReplicaState, to: ReplicaId) -> bool {
    state.group() != GroupId::META && state.learners.contains(&to.0)
}

/// A reactor's outgoing snapshots.
#[derive(Debug, Default)]
pub struct Senders {
    sending: BTreeMap<u64, OutgoingSnapshot>,
    next: u64,
    /// Completed transfers, with the time at which to notify Raft, in monotonic µs.
    done: Vec<(u64, GroupId, ReplicaId)>,
    throttle: RateLimit,
    /// The moves that wait for their turn, oldest first, each with Raft's request. A replica has at
    /// most one.
    queued: VecDeque<(GroupId, eraftpb::Message)>,
    /// By led group: the bytes that learners have acknowledged.
    moved: BTreeMap<GroupId, u64>,
}

/// The bandwidth limit for snapshots: a token bucket that holds the bytes of one second.
#[derive(Debug, Default)]
struct RateLimit {
    /// Bytes per second, or 0 for no limit.
    limit: u64,
    budget: f64,
    refilled_at: u64,
    /// The scheduler for background work admits no further pieces for now.
    paused: bool,
    /// Transfers that wait for their next piece.
    waiting: VecDeque<u64>,
}

impl RateLimit {
    fn piece(&self) -> usize {
        match self.limit {
            0 => CHUNK_BYTES,
            limit => (limit / 4).clamp(PIECE_MIN, CHUNK_BYTES as u64) as usize,
        }
    }

    fn refill(&mut self, limit: u64, now: Now) {
        let past = now.mono_us.saturating_sub(self.refilled_at);
        self.refilled_at = now.mono_us;
        self.limit = match limit {
            0 => 0,
            limit => limit.max(LIMIT_MIN),
        };
        let limit = self.limit as f64;
        self.budget = (self.budget + limit * past as f64 / 1e6).min(limit);
    }

    /// Charges sent bytes. Bytes sent without a limit do not count against a later one. An
    /// oversized row causes at most two seconds of debt, because the receiver abandons a transfer
    /// that is silent for long.
    fn spend(&mut self, bytes: u64) {
        if self.limit > 0 {
            let least = -2.0 * self.limit as f64;
            self.budget = (self.budget - bytes as f64).max(least);
        }
    }

    fn is_blocking(&self) -> bool {
        self.paused || self.limit > 0 && self.budget <= 0.0
    }
}

/// An action that the reactor must execute for a sender.
#[derive(Debug)]
pub enum SenderAction {
    Chunk(NodeId, SnapshotChunk),
    /// The transfer to this replica failed.
    Failed(GroupId, ReplicaId),
    /// The transfer to this replica completed a while ago.
    Done(GroupId, ReplicaId),
}

impl Senders {
    pub fn group_of(&self, transfer: u64) -> Option<GroupId> {
        self.sending.get(&transfer).map(|s| s.group)
    }

    pub fn is_sending(&self, group: GroupId, to: ReplicaId) -> bool {
        let mut sending = self.sending.values();
        sending.any(|s| s.group == group && s.to.0 == to)
    }

    /// Allocates a transfer id.
    pub fn number(&mut self, origin: u64) -> u64 {
        self.next += 1;
        origin << 32 | self.next
    }

    /// Exempts a group's transfers from the bandwidth limit.
    pub fn exempt_from_limit(&mut self, group: GroupId) {
        let sending = self.sending.values_mut();
        sending
            .filter(|s| s.group == group)
            .for_each(|s| s.is_exempt = true);
    }

    /// Exempts the transfers to voters for as long as their group `is_stopped` without them.
    pub fn exempt_needed_voters(&mut self, is_stopped: impl Fn(GroupId) -> bool) {
        for sending in self.sending.values_mut() {
            sending.is_needed = !sending.is_move && is_stopped(sending.group);
        }
    }

    /// Cancels the completion notice of a transfer, because the replica has reported its position
    /// or is being sent something else.
    pub fn cancel_done_notice(&mut self, group: GroupId, to: ReplicaId) {
        self.done
            .retain(|(_, of, receiver)| (*of, *receiver) != (group, to));
    }

    /// Queues the transfer for a move. If it failed instead, Raft would ask again only after its
    /// next heartbeat.
    pub fn enqueue(&mut self, group: GroupId, message: eraftpb::Message) {
        self.cancel_done_notice(group, ReplicaId(message.to));
        self.queued.push_back((group, message));
    }

    /// Drops the queued transfer to a replica, because Raft has made a new request.
    pub fn cancel_queued(&mut self, group: GroupId, to: ReplicaId) {
        self.queued
            .retain(|(of, message)| (*of, message.to) != (group, to.0));
    }

    /// Removes and returns the oldest queued transfer, if it may begin now. A small snapshot has
    /// only one piece, so the bandwidth limit must apply to its beginning.
    pub fn dequeue(&mut self) -> Option<(GroupId, eraftpb::Message)> {
        if self.throttle.is_blocking() || !self.has_room(true) {
            return None;
        }
        self.queued.pop_front()
    }

    /// Whether another transfer of a partition may begin, for a move or for a lagging replica.
    fn has_room(&self, is_move: bool) -> bool {
        let others = || self.sending.values().filter(|s| s.group != GroupId::META);
        let same_kind = others().filter(|s| s.is_move == is_move).count();
        others().count() < TRANSFERS_MAX && same_kind < TRANSFERS_PER_KIND_MAX
    }

    /// Starts a transfer of the state as of this point in the outputs. Returns false if too many
    /// transfers are running.
    pub fn begin(
        &mut self,
        mut message: eraftpb::Message,
        to: NodeId,
        state: &ReplicaState,
        origin: u64,
        now: Now,
        out: &mut Vec<Output>,
    ) -> bool {
        let replica = ReplicaId(message.to);
        if self.is_sending(state.group(), replica) {
            return true;
        }
        let is_move = is_move(state, replica);
        if state.group() != GroupId::META && !self.has_room(is_move) {
            return false;
        }
        self.cancel_done_notice(state.group(), replica);
        let metadata = message.mut_snapshot().mut_metadata();
        (metadata.index, metadata.term) = (state.applied_index, state.applied_term);
        metadata.set_conf_state(state.conf_state());
        let transfer = self.number(origin);
        out.push(Output::OpenSnapshot {
            transfer,
            ranges: replica_ranges(state),
        });
        out.push(Output::ReadSnapshot {
            transfer,
            max_bytes: self.throttle.piece(),
        });
        let sending = OutgoingSnapshot {
            group: state.group(),
            to: (replica, to),
            message,
            state: state.clone(),
            next: 0,
            chunks: VecDeque::new(),
            in_flight: 0,
            reading: true,
            last: false,
            progressed_at: now.mono_us,
            last_message_us: now.mono_us,
            is_move,
            is_exempt: false,
            is_needed: false,
            acknowledged: 0,
        };
        self.sending.insert(transfer, sending);
        true
    }

    /// Handles a piece that was read. `current` is the group's current state.
    pub fn on_piece(
        &mut self,
        transfer: u64,
        pairs: Vec<(ColumnFamily, Bytes, Bytes)>,
        done: bool,
        current: &ReplicaState,
        reply_reactor: u32,
        now: Now,
        out: &mut Vec<Output>,
    ) -> Vec<SenderAction> {
        let Some(sending) = self.sending.get_mut(&transfer) else {
            return Vec::new();
        };
        let mut chunk = SnapshotChunk {
            group: sending.group.0,
            transfer,
            to: sending.to.0.0,
            number: sending.next,
            reply_reactor,
            ..Default::default()
        };
        chunk.pairs = pairs
            .into_iter()
            .map(|(keyspace, key, value)| Pair {
                column_family: keyspace as i32,
                key,
                value,
            })
            .collect();
        if sending.next == 0 {
            (chunk.start, chunk.end) = (sending.state.start.clone(), sending.state.end.clone());
        }
        if done {
            if active(Mutant::SnapshotIndexMismatch) {
                let metadata = sending.message.mut_snapshot().mut_metadata();
                let current = (current.applied_index, current.applied_term);
                (metadata.index, metadata.term) = current;
                (sending.state.applied_index, sending.state.applied_term) = current;
            }
            if active(Mutant::SnapshotAcrossRangeChange)
                && current.range_version != sending.state.range_version
            {
                let metadata = sending.message.mut_snapshot().mut_metadata();
                (metadata.index, metadata.term) = (current.applied_index, current.applied_term);
                sending.state = current.clone();
            }
            let bytes = sending.message.write_to_bytes();
            let bytes = bytes.expect("a Raft message has no required fields");
            chunk.message = Some(bytes.into());
            chunk.state = Some(prost::Message::encode_to_vec(&sending.state).into());
        }
        let sizes = chunk.pairs.iter().map(|p| p.key.len() + p.value.len());
        let bytes = sizes.sum::<usize>() as u64;
        if sending.is_limited() {
            self.throttle.spend(bytes);
        }
        (sending.reading, sending.last) = (false, done);
        sending.next += 1;
        sending.chunks.push_back((chunk, bytes));
        let sent = sending.send(now);
        self.read_next_piece(transfer, out);
        sent
    }

    /// Requests the next piece, if there is one and the buffer has room for it.
    fn read_next_piece(&mut self, transfer: u64, out: &mut Vec<Output>) {
        let Some(sending) = self.sending.get_mut(&transfer) else {
            return;
        };
        if sending.reading || sending.last || sending.chunks.len() >= CHUNKS_MAX {
            return;
        }
        sending.reading = true;
        if sending.is_limited() && self.throttle.is_blocking() {
            self.throttle.waiting.push_back(transfer);
        } else {
            out.push(Output::ReadSnapshot {
                transfer,
                max_bytes: self.throttle.piece(),
            });
        }
    }

    /// Handles an acknowledgement of all chunks before `ack.next`, or a rejection.
    pub fn on_ack(
        &mut self,
        ack: &SnapshotAck,
        now: Now,
        out: &mut Vec<Output>,
    ) -> Vec<SenderAction> {
        let Some(sending) = self.sending.get_mut(&ack.transfer) else {
            return Vec::new();
        };
        sending.last_message_us = now.mono_us;
        if ack.rejected {
            // Raft would ask again at once after a failure. After the notice, it probes the
            // replica.
            let notice = (now.mono_us + TIMEOUT_US, sending.group, sending.to.0);
            self.done.extend(ack.lacks_space.then_some(notice));
            return Vec::from_iter(self.end(ack.transfer, !ack.lacks_space, out));
        }
        let first = sending.next - sending.chunks.len() as u64;
        let arrived = ack.next.saturating_sub(first) as usize;
        if arrived == 0 || arrived > sending.in_flight {
            return Vec::new();
        }
        let bytes: u64 = sending.chunks.drain(..arrived).map(|(_, b)| b).sum();
        sending.in_flight -= arrived;
        sending.progressed_at = now.mono_us;
        sending.acknowledged += bytes;
        if sending.is_move {
            *self.moved.entry(sending.group).or_default() += bytes;
        }
        if sending.last && sending.chunks.is_empty() {
            // The receiver notifies the leader after the installation, but that message may be
            // lost.
            let due = now.mono_us + DONE_US;
            self.done.push((due, sending.group, sending.to.0));
            return Vec::from_iter(self.end(ack.transfer, false, out));
        }
        let sent = sending.send(now);
        self.read_next_piece(ack.transfer, out);
        sent
    }

    /// The bytes of a group that learners have acknowledged: in total, and in running transfers.
    pub fn moved_bytes(&self, group: GroupId) -> (u64, u64) {
        let all = self.moved.get(&group).copied().unwrap_or(0);
        let moves = self.sending.values();
        let moves = moves.filter(|s| s.group == group && s.is_move);
        (all, moves.map(|s| s.acknowledged).sum())
    }

    /// Forgets the bytes of a group that this reactor no longer leads.
    pub fn forget_moved_bytes(&mut self, group: GroupId) {
        self.moved.remove(&group);
    }

    /// Whether any running or queued transfer is subject to the bandwidth limit.
    pub fn is_limited(&self) -> bool {
        !self.queued.is_empty() || self.sending.values().any(OutgoingSnapshot::is_limited)
    }

    /// How full the pipelines of moves are, from 0 to 100. A piece is in the pipeline from the
    /// start of its read until its acknowledgement.
    pub fn busy_percent(&self) -> u32 {
        let (mut pieces, mut capacity) = (0, 0);
        for (transfer, sending) in self.sending.iter().filter(|(_, s)| s.is_limited()) {
            let is_reading = sending.reading && !self.throttle.waiting.contains(transfer);
            pieces += sending.chunks.len() + usize::from(is_reading);
            capacity += CHUNKS_MAX;
        }
        (100 * pieces / capacity.max(1)) as u32
    }

    /// While moves are paused, they read no further pieces. [`Self::throttle`] resumes them.
    pub fn set_paused(&mut self, paused: bool) {
        self.throttle.paused = paused;
    }

    /// Refills the token bucket and resumes the waiting transfers. `limit` is in bytes per second,
    /// or 0 for no limit.
    pub fn throttle(&mut self, limit: u64, now: Now, out: &mut Vec<Output>) {
        self.throttle.refill(limit, now);
        let piece = self.throttle.piece();
        let mut left = self.throttle.budget;
        while !self.throttle.paused && (self.throttle.limit == 0 || left > 0.0) {
            let Some(transfer) = self.throttle.waiting.pop_front() else {
                break;
            };
            if self.sending.contains_key(&transfer) {
                left -= piece as f64;
                out.push(Output::ReadSnapshot {
                    transfer,
                    max_bytes: piece,
                });
            }
        }
        for transfer in &self.throttle.waiting {
            // This side is the silent one, so the transfer must not time out.
            let sending = self.sending.get_mut(transfer);
            if let Some(sending) = sending.filter(|s| s.chunks.is_empty()) {
                sending.last_message_us = now.mono_us;
            }
        }
    }

    fn end(&mut self, transfer: u64, failed: bool, out: &mut Vec<Output>) -> Option<SenderAction> {
        let sending = self.sending.remove(&transfer)?;
        out.push(Output::CloseSnapshot(transfer));
        failed.then_some(SenderAction::Failed(sending.group, sending.to.0))
    }

    /// Resends unacknowledged chunks. Fails the transfers that have timed out, or whose group this
    /// node no longer leads.
    pub fn tick(
        &mut self,
        leads: impl Fn(GroupId) -> bool,
        now: Now,
        out: &mut Vec<Output>,
    ) -> Vec<SenderAction> {
        let mut sent = Vec::new();
        let mut ended = Vec::new();
        for (transfer, sending) in &mut self.sending {
            if now.mono_us > sending.last_message_us + TIMEOUT_US || !leads(sending.group) {
                ended.push(*transfer);
            } else if now.mono_us > sending.progressed_at + RESEND_US {
                sending.in_flight = 0;
                sent.extend(sending.send(now));
            }
        }
        for transfer in ended {
            sent.extend(self.end(transfer, true, out));
        }
        for (due, group, to) in std::mem::take(&mut self.done) {
            if now.mono_us < due {
                self.done.push((due, group, to));
            } else {
                sent.push(SenderAction::Done(group, to));
            }
        }
        sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::command::ReplicaState;

    fn now(mono_us: u64) -> Now {
        Now {
            mono_us,
            wall_ms: 0,
        }
    }

    /// Senders with a transfer to replica 7 of group 3, whose last chunk was acknowledged at time
    /// 0.
    fn done() -> Senders {
        let mut senders = Senders::default();
        let mut out = Vec::new();
        assert!(senders.begin(message(), NodeId(2), &state(), 1, now(0), &mut out));
        let transfer = *senders.sending.keys().next().unwrap();
        senders.on_piece(transfer, Vec::new(), true, &state(), 0, now(0), &mut out);
        let ended = senders.on_ack(&ack(transfer, 1), now(0), &mut out);
        assert!(ended.is_empty() && senders.sending.is_empty());
        senders
    }

    fn ack(transfer: u64, next: u64) -> SnapshotAck {
        SnapshotAck {
            lacks_space: false,
            group: 3,
            transfer,
            next,
            rejected: false,
        }
    }

    fn numbers(sent: Vec<SenderAction>) -> Vec<u64> {
        let number = |sent| match sent {
            SenderAction::Chunk(_, chunk) => chunk.number,
            _ => panic!("{sent:?}"),
        };
        sent.into_iter().map(number).collect()
    }

    #[test]
    fn sends_first_chunk_alone_then_fills_window() {
        let (mut senders, mut out) = (Senders::default(), Vec::new());
        assert!(senders.begin(message(), NodeId(2), &state(), 1, now(0), &mut out));
        let transfer = *senders.sending.keys().next().unwrap();
        let wants = |out: &mut Vec<Output>| {
            out.drain(..)
                .any(|o| matches!(o, Output::ReadSnapshot { .. }))
        };
        let piece = |senders: &mut Senders, out: &mut Vec<Output>| {
            numbers(senders.on_piece(transfer, Vec::new(), false, &state(), 0, now(0), out))
        };
        assert!(wants(&mut out));
        assert_eq!(piece(&mut senders, &mut out), [0]);
        for _ in 1..CHUNKS_MAX {
            assert!(wants(&mut out), "the next piece is read ahead");
            assert_eq!(
                piece(&mut senders, &mut out),
                [0; 0],
                "waits for the first acknowledgement"
            );
        }
        assert!(!wants(&mut out), "the buffer is full");
        let next = senders.on_ack(&ack(transfer, 1), now(10), &mut out);
        assert_eq!(numbers(next), [1, 2]);
        assert!(wants(&mut out));
        for nonsense in [0, 1, 4, u64::MAX] {
            let sent = senders.on_ack(&ack(transfer, nonsense), now(20), &mut out);
            assert!(sent.is_empty() && !wants(&mut out), "{nonsense}");
        }
        assert_eq!(piece(&mut senders, &mut out), [0; 0]);
        let next = senders.on_ack(&ack(transfer, 2), now(30), &mut out);
        assert_eq!(numbers(next), [3]);
        let again =
            |at, senders: &mut Senders| numbers(senders.tick(|_| true, now(at), &mut Vec::new()));
        assert_eq!(again(RESEND_US + 30, &mut senders), [0; 0]);
        assert_eq!(again(RESEND_US + 31, &mut senders), [2, 3]);
        assert_eq!(again(RESEND_US + 32, &mut senders), [0; 0]);
    }

    fn message() -> eraftpb::Message {
        eraftpb::Message {
            to: 7,
            ..Default::default()
        }
    }

    fn state() -> ReplicaState {
        ReplicaState {
            group: 3,
            applied_index: 9,
            applied_term: 1,
            ..Default::default()
        }
    }

    fn done_notices(senders: &mut Senders, at: u64) -> usize {
        let sent = senders.tick(|_| true, now(at), &mut Vec::new());
        let done =
            |sent: &&SenderAction| matches!(sent, SenderAction::Done(GroupId(3), ReplicaId(7)));
        sent.iter().filter(done).count()
    }

    #[test]
    fn reports_completed_transfer_once_after_delay() {
        let mut senders = done();
        assert_eq!(done_notices(&mut senders, DONE_US - 1), 0);
        assert_eq!(done_notices(&mut senders, DONE_US), 1);
        assert_eq!(done_notices(&mut senders, 2 * DONE_US), 0);
    }

    #[test]
    fn new_transfer_cancels_done_notice() {
        let mut senders = done();
        assert!(senders.begin(message(), NodeId(2), &state(), 1, now(1), &mut Vec::new()));
        assert_eq!(done_notices(&mut senders, DONE_US), 0);
    }

    #[test]
    fn new_limit_ignores_earlier_bytes() {
        let mut throttle = RateLimit::default();
        throttle.refill(0, now(1_000_000));
        throttle.spend(1 << 40);
        throttle.refill(1 << 20, now(1_100_000));
        assert!(!throttle.is_blocking());
    }

    #[test]
    fn limit_applies_unless_the_group_needs_the_voter() {
        let limit = 64 << 10;
        for (learner, is_stopped, waits) in [(7, true, true), (8, false, true), (8, true, false)] {
            let mut senders = Senders::default();
            let mut out = Vec::new();
            senders.throttle(limit, now(0), &mut out);
            let state = ReplicaState {
                learners: vec![learner],
                ..state()
            };
            assert!(senders.begin(message(), NodeId(2), &state, 1, now(0), &mut out));
            let transfer = *senders.sending.keys().next().unwrap();
            senders.exempt_needed_voters(|_| is_stopped);
            let pairs = |n| {
                vec![(
                    ColumnFamily::Data,
                    Bytes::from_static(b"k"),
                    vec![0; n].into(),
                )]
            };
            let wants = |out: &mut Vec<Output>| {
                let wanted = out.iter().any(|o| matches!(o, Output::ReadSnapshot { .. }));
                out.clear();
                wanted
            };
            assert!(wants(&mut out));
            senders.on_piece(transfer, pairs(100_000), false, &state, 0, now(0), &mut out);
            assert_eq!(wants(&mut out), !waits);
            senders.on_ack(&ack(transfer, 1), now(0), &mut out);
            assert!(!wants(&mut out), "a piece is already requested");
            senders.throttle(limit, now(1_000_000), &mut out);
            assert!(!wants(&mut out), "{} bytes are not due yet", 100_000);
            senders.throttle(limit, now(2_000_000), &mut out);
            assert_eq!(wants(&mut out), waits);
            let moved = if learner == message().to { 100_001 } else { 0 };
            assert_eq!(senders.moved_bytes(GroupId(3)), (moved, moved));
        }
    }

    #[test]
    fn reserves_a_slot_for_each_kind_of_transfer() {
        let begins = |senders: &mut Senders, group: GroupId, to| {
            let state = ReplicaState {
                group: group.0,
                learners: (1..=9).collect(),
                ..state()
            };
            let message = eraftpb::Message { to, ..message() };
            senders.begin(message, NodeId(2), &state, 1, now(0), &mut Vec::new())
        };
        let (learners, voters) = (1..=9, 11..=19);
        for (many, other) in [(learners.clone(), voters.clone()), (voters, learners)] {
            let mut senders = Senders::default();
            let begun = many.filter(|to| begins(&mut senders, GroupId(3), *to));
            assert_eq!(begun.count(), TRANSFERS_PER_KIND_MAX);
            let begun = other.filter(|to| begins(&mut senders, GroupId(3), *to));
            assert_eq!(begun.count(), 1);
            assert!(
                begins(&mut senders, GroupId::META, 1),
                "metadata snapshots are exempt"
            );
        }
        let mut senders = Senders::default();
        assert!(begins(&mut senders, GroupId::META, 1) && !senders.is_limited());
    }

    #[test]
    fn queued_moves_begin_in_order_within_the_limits() {
        let (mut senders, mut out) = (Senders::default(), Vec::new());
        let limit = 64 << 10;
        senders.throttle(limit, now(1_000_000), &mut out);
        for group in 10..20 {
            senders.enqueue(GroupId(group), message());
        }
        senders.cancel_queued(GroupId(11), ReplicaId(7));
        let begin = |senders: &mut Senders| {
            let mut begun = Vec::new();
            while let Some((group, message)) = senders.dequeue() {
                let state = ReplicaState {
                    group: group.0,
                    learners: vec![7],
                    ..state()
                };
                assert!(senders.begin(message, NodeId(2), &state, 1, now(0), &mut Vec::new()));
                begun.push(group.0);
            }
            begun
        };
        let finish_oldest = |senders: &mut Senders, bytes: u64| {
            let transfer = *senders.sending.keys().next().unwrap();
            let row = (
                ColumnFamily::Data,
                Bytes::new(),
                vec![0; bytes as usize].into(),
            );
            senders.on_piece(
                transfer,
                vec![row],
                true,
                &state(),
                0,
                now(0),
                &mut Vec::new(),
            );
            senders.on_ack(&ack(transfer, 1), now(0), &mut Vec::new());
        };
        assert_eq!(begin(&mut senders), [10, 12, 13]);
        finish_oldest(&mut senders, 1);
        assert_eq!(begin(&mut senders), [14]);
        finish_oldest(&mut senders, limit);
        assert_eq!(begin(&mut senders), [0; 0], "the bandwidth is used up");
        senders.throttle(limit, now(2_000_000), &mut out);
        assert_eq!(begin(&mut senders), [15]);
    }

    #[test]
    fn exempt_move_ignores_limit() {
        let (mut senders, mut out) = (Senders::default(), Vec::new());
        senders.throttle(64 << 10, now(1_000_000), &mut out);
        let state = ReplicaState {
            learners: vec![7],
            ..state()
        };
        assert!(senders.begin(message(), NodeId(2), &state, 1, now(0), &mut out));
        let transfer = *senders.sending.keys().next().unwrap();
        assert!(senders.is_limited());
        senders.exempt_from_limit(GroupId(3));
        assert!(!senders.is_limited());
        out.clear();
        let pairs = vec![(
            ColumnFamily::Data,
            Bytes::from_static(b"k"),
            vec![0; 100_000].into(),
        )];
        senders.on_piece(transfer, pairs, false, &state, 0, now(0), &mut out);
        assert!(matches!(out[..], [Output::ReadSnapshot { .. }]));
        assert!(
            !senders.throttle.is_blocking(),
            "exempt bytes are not charged"
        );
    }
}
