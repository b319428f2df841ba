//! The read delegate: state that a replica publishes so that other threads can serve reads without
//! going through its reactor.
//!
//! A reader obtains a [`ReadGuard`] before it reads the storage engine, and validates it
//! afterwards. The result is valid only if the lease still holds then, and the replica's role and
//! range have not changed. The simulator reads through the same code.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::heat::Meter;
use crate::ids::NodeId;
use crate::mutants::{Mutant, active};
use crate::time::{Now, STALENESS_MAX_US};

/// The read delegate of one partition on one node. The reactor that owns the replica writes it, and
/// any thread may read it.
#[derive(Debug, Default)]
pub struct ReadDelegate {
    /// The end of the leader lease or follower lease under which this node may serve strong reads
    /// locally, in monotonic µs. 0 means no lease.
    lease_until: AtomicU64,
    /// The number of strong reads attempted since the reactor last reset this counter.
    strong_reads: AtomicU64,
    /// The range version of the local replica. 0 if there is no initialized replica.
    range_version: AtomicU64,
    /// Incremented whenever the replica is created or destroyed, or its role or range changes.
    generation: AtomicU64,
    /// The last time at which the replica had all committed entries, in monotonic µs. 0 if there is
    /// no local replica that may serve reads.
    caught_up_at: AtomicU64,
    /// The node id of the last known leader, or 0 if unknown.
    leader: AtomicU64,
    /// Strong reads must go through the reactor despite the lease, because the storage engine may
    /// lack writes that are visible elsewhere.
    needs_reactor: AtomicBool,
    /// A proxy caches the partition's rows, so the reactor reports the rows that it changes.
    is_watched: AtomicBool,
    /// The load on the local replica.
    pub meter: Meter,
}

/// Permission for a local read. It must be validated after the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadGuard(u64);

impl ReadDelegate {
    /// Starts a strong read that was routed with `range_version`. Returns `None` if the read cannot
    /// be served locally.
    pub fn begin_strong_read(&self, range_version: u64, now: Now) -> Option<ReadGuard> {
        self.strong_reads.fetch_add(1, Ordering::Relaxed);
        let guard = ReadGuard(self.generation.load(Ordering::Acquire));
        // Check `needs_reactor` last. The reactor sets it before the lease, and this thread may be
        // suspended between any two of these loads.
        let allowed =
            self.has_range_version(range_version) && self.has_lease(now) && !self.needs_reactor();
        allowed.then_some(guard)
    }

    pub(crate) fn needs_reactor(&self) -> bool {
        self.needs_reactor.load(Ordering::Acquire)
    }

    /// The range is set before the generation is incremented, so a reader that has loaded the new
    /// generation also sees the new range.
    fn has_range_version(&self, range_version: u64) -> bool {
        self.range_version.load(Ordering::Acquire) == range_version
    }

    /// Whether the result of a read under `guard` is linearizable.
    pub fn validate_strong_read(&self, guard: ReadGuard, now: Now) -> bool {
        self.has_lease(now) && self.generation.load(Ordering::Acquire) == guard.0
    }

    fn has_lease(&self, now: Now) -> bool {
        let until = self.lease_until.load(Ordering::Acquire);
        now.mono_us < until || until > 0 && active(Mutant::ServesAfterLease)
    }

    /// Starts an eventually consistent read that was routed with `range_version`. Returns `None` if
    /// the read cannot be served locally.
    pub fn begin_eventual_read(&self, range_version: u64, now: Now) -> Option<ReadGuard> {
        let guard = ReadGuard(self.generation.load(Ordering::Acquire));
        let fresh = self.caught_up_at.load(Ordering::Acquire);
        (fresh > 0
            && self.has_range_version(range_version)
            && now.mono_us < fresh.saturating_add(STALENESS_MAX_US))
        .then_some(guard)
    }

    /// Whether the replica stayed unchanged during the read under `guard`.
    pub fn validate_eventual_read(&self, guard: ReadGuard) -> bool {
        self.generation.load(Ordering::Acquire) == guard.0
    }

    pub fn leader(&self) -> Option<NodeId> {
        Some(self.leader.load(Ordering::Relaxed))
            .filter(|&id| id > 0)
            .map(NodeId)
    }

    /// Sets whether the reactor reports the rows that the replica changes.
    pub fn set_watched(&self, is_watched: bool) {
        self.is_watched.store(is_watched, Ordering::Release);
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Acquire)
    }

    pub(crate) fn take_strong_reads(&self) -> u64 {
        self.strong_reads.swap(0, Ordering::Relaxed)
    }

    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        self.leader
            .store(leader.map_or(0, |n| n.0), Ordering::Relaxed);
    }

    /// Sets the range version. A change invalidates the reads in progress.
    pub(crate) fn set_range(&self, range_version: u64) {
        if self.range_version.swap(range_version, Ordering::AcqRel) != range_version {
            self.invalidate();
        }
    }

    pub(crate) fn set_lease(&self, until: u64) {
        self.lease_until.store(until, Ordering::Release);
    }

    pub(crate) fn set_needs_reactor(&self, needs_reactor: bool) {
        self.needs_reactor.store(needs_reactor, Ordering::Release);
    }

    pub(crate) fn set_caught_up_at(&self, at: u64) {
        self.caught_up_at.store(at, Ordering::Release);
    }

    /// Stops all local reads and invalidates those in progress. Called before the replica's rows
    /// are deleted or replaced.
    pub(crate) fn close(&self) {
        self.set_caught_up_at(0);
        self.invalidate();
    }

    /// Clears the lease and invalidates the reads in progress.
    pub(crate) fn invalidate(&self) {
        self.lease_until.store(0, Ordering::Release);
        self.generation.fetch_add(1, Ordering::AcqRel);
    }
}
