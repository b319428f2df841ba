//! What a partition's replica publishes so that reads can be served without asking its shard (DESIGN §6).
//!
//! A reader takes a [`Pass`] before it reads the engine and shows it afterwards: only if the lease still held then, and nothing about
//! the replica's role or range changed in between, is what it read an answer. The simulator reads through this same code.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::heat::Meter;
use crate::ids::NodeId;
use crate::mutants::{Mutant, active};
use crate::time::{EVENTUAL_US, Now};

/// One partition's ticket on one node. Written by the shard that owns the replica, read by anyone.
#[derive(Debug, Default)]
pub struct Ticket {
    /// Monotonic µs until which this node may serve strong reads alone, by its lease or by a loan of its leader's; 0: not at all.
    lease_until: AtomicU64,
    /// Times that leave for a strong read was asked for since the shard last looked.
    strong_reads: AtomicU64,
    /// Range version of the replica that is here; 0: none is that has items.
    range_version: AtomicU64,
    /// Grows whenever the replica's role, range or existence changes.
    generation: AtomicU64,
    /// Monotonic µs as of when the replica had all that was committed; 0: none that may serve is here.
    fresh_at: AtomicU64,
    /// Node that leads as far as known; 0: unknown.
    leader: AtomicU64,
    /// Strong reads must ask the shard all the same: the engine may lack what is visible elsewhere.
    guarded: AtomicBool,
    /// A global index may lack what was written here.
    unfed: AtomicBool,
    /// What is asked of the replica that is here.
    pub meter: Meter,
}

/// Leave to read, to be shown again after the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass(u64);

impl Ticket {
    /// Leave for a strong read by a route of that range version.
    pub fn strong(&self, range_version: u64, now: Now) -> Option<Pass> {
        self.strong_reads.fetch_add(1, Ordering::Relaxed);
        let pass = Pass(self.generation.load(Ordering::Acquire));
        // The guard comes last: it is set before a lease is, and a reader may stand still between any two of these.
        let may =
            self.is_of(range_version) && self.leased(now) && !self.guarded.load(Ordering::Acquire);
        may.then_some(pass)
    }

    /// The range is set before the generation grows: whoever has a later pass sees it.
    fn is_of(&self, range_version: u64) -> bool {
        self.range_version.load(Ordering::Acquire) == range_version
    }

    /// Whether what was read under the pass is a linearizable answer.
    pub fn still_strong(&self, pass: Pass, now: Now) -> bool {
        self.leased(now) && self.generation.load(Ordering::Acquire) == pass.0
    }

    fn leased(&self, now: Now) -> bool {
        let until = self.lease_until.load(Ordering::Acquire);
        now.mono_us < until || until > 0 && active(Mutant::ServesAfterLease)
    }

    /// Leave for an eventual read by a route of that range version.
    pub fn eventual(&self, range_version: u64, now: Now) -> Option<Pass> {
        let pass = Pass(self.generation.load(Ordering::Acquire));
        let fresh = self.fresh_at.load(Ordering::Acquire);
        (fresh > 0 && self.is_of(range_version) && now.mono_us < fresh.saturating_add(EVENTUAL_US))
            .then_some(pass)
    }

    /// Whether what was read under the pass came from the range that it was for.
    pub fn still_eventual(&self, pass: Pass) -> bool {
        self.generation.load(Ordering::Acquire) == pass.0
    }

    /// Whether global indexes have all that was written here, as far as this replica leads.
    pub fn is_fed(&self) -> bool {
        !self.unfed.load(Ordering::Acquire)
    }

    pub fn leader(&self) -> Option<NodeId> {
        Some(self.leader.load(Ordering::Relaxed))
            .filter(|&id| id > 0)
            .map(NodeId)
    }

    pub(crate) fn take_strong_reads(&self) -> u64 {
        self.strong_reads.swap(0, Ordering::Relaxed)
    }

    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        self.leader
            .store(leader.map_or(0, |n| n.0), Ordering::Relaxed);
    }

    /// Another range: passes given so far are void.
    pub(crate) fn set_range(&self, range_version: u64) {
        if self.range_version.swap(range_version, Ordering::AcqRel) != range_version {
            self.turn();
        }
    }

    pub(crate) fn set_lease(&self, until: u64) {
        self.lease_until.store(until, Ordering::Release);
    }

    pub(crate) fn set_guarded(&self, guarded: bool) {
        self.guarded.store(guarded, Ordering::Release);
    }

    pub(crate) fn set_unfed(&self, unfed: bool) {
        self.unfed.store(unfed, Ordering::Release);
    }

    pub(crate) fn set_fresh(&self, at: u64) {
        self.fresh_at.store(at, Ordering::Release);
    }

    /// The replica's rows are about to go, or to be replaced: there is no leave to read them, and passes given so far are void.
    pub(crate) fn close(&self) {
        self.set_fresh(0);
        self.turn();
    }

    /// Passes given so far are void.
    pub(crate) fn turn(&self) {
        self.lease_until.store(0, Ordering::Release);
        self.generation.fetch_add(1, Ordering::AcqRel);
    }
}
