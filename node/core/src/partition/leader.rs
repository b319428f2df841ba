//! The in-memory state of a partition's leader: the requests in flight, and what they wait for.
//! None of it is replicated. A replica that loses the leadership fails these requests.

use std::collections::BTreeMap;

use super::ReplyTo;
use super::archive::ArchiveRequests;
use super::batch::WriteBatch;
use super::deletes::DeleteVersions;
use super::entries::EntryQueue;
use super::intents::Resolutions;
use super::latch::Latches;
use crate::admission::WriteMemory;
use crate::api::{Operation, Write};
use crate::time::{Hlc, Now};
use crate::wire::{Forward, ForwardResponse, RequestId};

/// The time after which a ReadIndex request without a response is retried, in microseconds.
const READ_INDEX_RETRY_US: u64 = 300_000;

/// What a replica needs to lead its partition.
#[derive(Debug, Default)]
pub(super) struct Leader {
    /// Whether this replica leads and has applied an entry of its own term.
    pub serving: bool,
    pub clock: Hlc,
    /// Requests that wait for a leader to be ready, or for a split or leader transfer to finish.
    pub waiting: Vec<(Forward, ReplyTo)>,
    /// The monotonic time in microseconds until which requests wait for this replica, or for the
    /// target of its leader transfer, to become the leader. 0 if they do not wait.
    pub wait_until: u64,
    pub latches: Latches,
    pub writes: BTreeMap<RequestId, PendingWrite>,
    pub batch: WriteBatch,
    /// The proposed writes, by log index and by position within the entry.
    pub proposed: BTreeMap<(u64, u32), RequestId>,
    /// The log index of the split that this leader has proposed and not yet applied.
    pub proposed_split: Option<u64>,
    pub read_index: ReadIndexQueue,
    pub entries: EntryQueue,
    pub resolutions: Resolutions,
    pub archive_requests: ArchiveRequests,
    pub deletes: DeleteVersions,
    pub written: super::stream_size::WriteSample,
}

impl Leader {
    /// Returns the number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.writes.len()
            + self.waiting.len()
            + self.read_index.unsent.len()
            + self.entries.len()
            + self.resolutions.len()
            + self.archive_requests.len()
    }

    /// Returns whether no request is in flight and no timer is running.
    pub fn is_idle(&self) -> bool {
        self.in_flight() == 0
            && self.read_index.sent.is_empty()
            && self.read_index.confirmed.is_empty()
            && self.wait_until == 0
    }

    pub fn write_mut(&mut self, id: RequestId) -> &mut PendingWrite {
        let writing = self.writes.get_mut(&id);
        writing.expect("a write is pending for as long as it holds or awaits a latch")
    }

    /// Removes all writes, and releases all latches.
    pub fn take_writes(&mut self) -> impl Iterator<Item = PendingWrite> + use<> {
        self.latches.clear();
        self.proposed.clear();
        std::mem::take(&mut self.writes).into_values()
    }
}

/// The progress of a write at the leader.
#[derive(Debug)]
pub(super) enum Stage {
    Queued,
    Evaluating,
    Proposed { term: u64, reply: ForwardResponse },
}

/// A write that the leader has admitted and not yet responded to.
#[derive(Debug)]
pub(super) struct PendingWrite {
    pub forward: Forward,
    pub to: ReplyTo,
    pub stage: Stage,
    /// The arrival time, in monotonic microseconds.
    pub since: u64,
    pub memory: WriteMemory,
}

impl PendingWrite {
    pub fn write(&self) -> &Write {
        let write = self.forward.operation.as_ref().and_then(Operation::write);
        write.expect("only writes and prepares become pending writes")
    }
}

/// A read or a response that must wait until ReadIndex has verified the leadership.
#[derive(Debug)]
pub(super) enum ReadIndexWaiter {
    Read(Forward, ReplyTo),
    Reply(ForwardResponse, ReplyTo),
}

/// A ReadIndex request in flight, with the reads and responses that wait for it.
#[derive(Debug)]
struct PendingReadIndex {
    waiters: Vec<ReadIndexWaiter>,
    sent_at: u64,
}

/// The reads and responses that wait for Raft's ReadIndex (Ongaro's dissertation, section 6.4).
#[derive(Debug, Default)]
pub(super) struct ReadIndexQueue {
    unsent: Vec<ReadIndexWaiter>,
    /// By the context of the request.
    sent: BTreeMap<u64, PendingReadIndex>,
    /// Each with the index that must be applied first.
    confirmed: Vec<(u64, Vec<ReadIndexWaiter>)>,
}

impl ReadIndexQueue {
    pub fn push(&mut self, waiter: ReadIndexWaiter) {
        self.unsent.push(waiter);
    }

    /// Assigns the new waiters, and those whose request has timed out, to the request `context`.
    /// Returns whether there are any.
    pub fn send(&mut self, context: u64, now: Now) -> bool {
        let is_late =
            |_: &u64, sent: &mut PendingReadIndex| now.mono_us > sent.sent_at + READ_INDEX_RETRY_US;
        let late = self.sent.extract_if(.., is_late);
        self.unsent.extend(late.flat_map(|(_, sent)| sent.waiters));
        if self.unsent.is_empty() {
            return false;
        }
        let (waiters, sent_at) = (std::mem::take(&mut self.unsent), now.mono_us);
        self.sent
            .insert(context, PendingReadIndex { waiters, sent_at });
        true
    }

    /// Records that a quorum has confirmed the request `context` at log index `index`. Returns
    /// `false` if the request is no longer in flight.
    pub fn confirm(&mut self, context: u64, index: u64) -> bool {
        let Some(sent) = self.sent.remove(&context) else {
            return false;
        };
        self.confirmed.push((index, sent.waiters));
        true
    }

    /// Removes the waiters that were confirmed at or below the index `applied`.
    pub fn take_ready(&mut self, applied: u64) -> Vec<ReadIndexWaiter> {
        let ready = self
            .confirmed
            .extract_if(.., |(index, _)| *index <= applied);
        ready.flat_map(|(_, waiters)| waiters).collect()
    }

    pub fn take_all(&mut self) -> impl Iterator<Item = ReadIndexWaiter> + use<> {
        let ReadIndexQueue {
            unsent,
            sent,
            confirmed,
        } = std::mem::take(self);
        let sent = sent.into_values().flat_map(|sent| sent.waiters);
        let confirmed = confirmed.into_iter().flat_map(|(_, waiters)| waiters);
        unsent.into_iter().chain(sent).chain(confirmed)
    }
}
