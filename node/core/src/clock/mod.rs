//! The cluster time, which a node uses in place of its wall clock. See
//! `docs/architecture/clocks.md`.
//!
//! ```text
//!   own wall clock ───┐              a step forward is held        a gap in the record is held
//!                     ├─► majority ─────────────────────► cluster ──────────────────► trusted
//!   peers' readings ──┘                                    time                        time
//!                                                       timestamps                   deletions
//! ```
//! Every time in this module is an *offset*: a time in ms since the Unix epoch, less this node's
//! monotonic clock. An offset stays constant while a clock runs normally.
//!
//! Invariants:
//! - The wall clocks of a minority cannot move the cluster time beyond those of the other nodes.
//! - The trusted time passes faster than the monotonic clock only by a tenth, or after the
//!   majority has shown a later time steadily for a waiting period.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;

use crate::ids::NodeId;
use crate::mutants::{Mutant, active};
use crate::time::Now;
use crate::wire::health::ClockReading;

/// A node uses its own wall clock while that is this close to the cluster time, in ms.
const AGREEMENT_MS: i64 = 500;
/// A larger change of the majority's time is a step, in ms.
const STEP_MS: i64 = 1_000;
/// Smaller changes are accepted at the rate of the monotonic clock divided by this number. That
/// exceeds the drift of any working clock.
const SLEW_DIVISOR: u64 = 10;
/// The wait after a gap is that after a step divided by this number. Most gaps are outages, and a
/// machine that has started with a wrong clock corrects it within minutes.
const GAP_WAIT_DIVISOR: u64 = 6;
/// How long a peer's reading counts, in µs.
const READING_KEPT_US: u64 = 10_000_000;
/// An offset that is not known, and that limits nothing.
const UNKNOWN: i64 = i64::MAX;

/// What is wrong with the clocks, as one node sees it. All values are in ms, and normally 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// How far this node's wall clock is ahead of the majority's.
    pub skew_ms: i64,
    /// How far the majority's clocks have stepped ahead of the cluster time.
    pub step_ms: u64,
    /// How far the trusted time is behind the majority's clocks. This includes `step_ms`.
    pub deletion_delay_ms: u64,
}

/// The offsets of a peer's clocks. They are lower bounds, because the reading took time to arrive.
#[derive(Clone, Copy, Debug)]
struct Peer {
    wall: i64,
    /// An upper bound for `wall`.
    wall_max: i64,
    cluster: Option<i64>,
    trusted: Option<i64>,
    has_seen_step: bool,
    at_us: u64,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<NodeId, Peer>,
    /// The number of nodes in the cluster, once the metadata is loaded.
    members: Option<usize>,
    /// This node's wall clock at the last update.
    own: i64,
    updated_us: u64,
    /// The time that the majority shows.
    target: i64,
    /// Since when the target has differed from the proven time, without a further step.
    waiting_since_us: u64,
    /// The cluster time, once a majority or a peer that knows it has confirmed it.
    cluster: Option<i64>,
    /// The latest time that is known to have passed. It stays when the clocks step back, so that
    /// their return is not held.
    proven: Option<i64>,
    /// Whether the cluster time has been ahead of the proven time since this node's start.
    has_gap: bool,
    /// Until when the first two peers of the node that has bootstrapped the cluster can outvote its
    /// clock without a wait, in monotonic µs.
    forming_until_us: u64,
    /// How long a step is held, in µs.
    wait_us: u64,
}

/// The cluster time of one node. All its threads share it, and read it without a lock.
#[derive(Debug)]
pub struct ClusterClock {
    state: Mutex<State>,
    offset: AtomicI64,
    trusted_max: AtomicI64,
    is_confirmed: AtomicBool,
}

impl Default for ClusterClock {
    fn default() -> ClusterClock {
        ClusterClock {
            state: Mutex::default(),
            offset: UNKNOWN.into(),
            trusted_max: UNKNOWN.into(),
            is_confirmed: false.into(),
        }
    }
}

/// A peer's reading is untrusted, so this limits it to the range of an HLC timestamp.
fn offset_of(time_ms: u64, mono_us: u64) -> i64 {
    time_ms.min(1 << 48) as i64 - (mono_us / 1000) as i64
}

fn time_of(offset: i64, mono_us: u64) -> u64 {
    (mono_us / 1000).saturating_add_signed(offset)
}

impl ClusterClock {
    /// Returns `local` with the cluster time in place of the wall clock.
    pub fn now(&self, local: Now) -> Now {
        let offset = self.offset.load(Ordering::Relaxed);
        let wall_ms = time_of(offset, local.mono_us);
        if offset == UNKNOWN
            || wall_ms.abs_diff(local.wall_ms) <= AGREEMENT_MS as u64
            || active(Mutant::TrustsOwnClock)
        {
            local
        } else {
            Now { wall_ms, ..local }
        }
    }

    /// Returns a time that has certainly passed, in ms since the Unix epoch. Anything that deletes
    /// data by its age must use it. `now` is from [`Self::now`].
    pub fn trusted_ms(&self, now: Now) -> u64 {
        let limit = self.trusted_max.load(Ordering::Relaxed);
        now.wall_ms.min(time_of(limit, now.mono_us))
    }

    /// Returns whether a majority of the nodes vouches for the cluster time.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
    }

    /// Begins with the trusted time that the disk has recorded, or 0 if it has none. A step will be
    /// held for `wait_us`.
    pub fn start(&self, recorded_ms: u64, wait_us: u64, local: Now) {
        let mut state = self.state.lock();
        (state.own, state.wait_us) = (offset_of(local.wall_ms, local.mono_us), wait_us);
        if recorded_ms > 0 {
            let recorded = offset_of(recorded_ms, local.mono_us);
            let proven = *state.proven.insert(recorded);
            self.trusted_max.store(proven, Ordering::Relaxed);
        }
    }

    /// Trusts the present time. A new cluster has nothing else to go by, and nothing to lose.
    pub fn bootstrap(&self, now: Now) {
        let mut state = self.state.lock();
        state.proven = Some(offset_of(now.wall_ms, now.mono_us));
        state.forming_until_us = now.mono_us + state.wait_us / GAP_WAIT_DIVISOR;
    }

    /// Returns this node's clocks, for a peer.
    pub fn reading(&self, mono_us: u64) -> ClockReading {
        let state = self.state.lock();
        let time = |offset: Option<i64>| offset.map_or(0, |it| time_of(it, mono_us));
        ClockReading {
            wall_ms: time(Some(state.own)),
            cluster_ms: time(state.cluster),
            trusted_ms: time(state.trusted()),
            has_seen_step: state.is_holding() && !state.has_gap,
        }
    }

    /// Records a peer's reading, which has taken at most `transit_us` to arrive.
    pub fn observe(
        &self,
        from: NodeId,
        reading: ClockReading,
        transit_us: Option<u64>,
        at_us: u64,
    ) {
        let offset = |time_ms| (time_ms > 0).then(|| offset_of(time_ms, at_us));
        let wall = offset_of(reading.wall_ms, at_us);
        let peer = Peer {
            wall,
            wall_max: transit_us.map_or(UNKNOWN, |us| wall + us.div_ceil(1000) as i64),
            cluster: offset(reading.cluster_ms),
            trusted: offset(reading.trusted_ms),
            has_seen_step: reading.has_seen_step,
            at_us,
        };
        let mut state = self.state.lock();
        state.peers.insert(from, peer);
        // A node that starts must not use its own clock until the next update.
        if state.cluster.is_none() {
            self.advance(&mut state, at_us);
        }
    }

    /// Follows the clocks. Call it once per [tick](crate::time::TICK_US), with the number of nodes
    /// in the cluster if that is known.
    pub fn update(&self, members: Option<usize>, local: Now) {
        let mut state = self.state.lock();
        (state.members, state.own) = (members, offset_of(local.wall_ms, local.mono_us));
        self.advance(&mut state, local.mono_us);
    }

    fn advance(&self, state: &mut State, now_us: u64) {
        state.advance(now_us);
        let trusted_max = state.trusted().map_or(i64::MIN, |it| it + STEP_MS);
        self.trusted_max.store(trusted_max, Ordering::Relaxed);
        self.offset.store(state.time(), Ordering::Relaxed);
        self.is_confirmed
            .store(state.cluster.is_some(), Ordering::Relaxed);
    }

    /// Returns how far the wall clock of each recently heard peer is ahead of this node's, in ms.
    pub fn peer_offsets(&self) -> Vec<i64> {
        let state = self.state.lock();
        state.peers.values().map(|it| it.wall - state.own).collect()
    }

    pub fn status(&self) -> Status {
        let state = self.state.lock();
        let beyond_step = |ms: i64| if ms.abs() > STEP_MS { ms } else { 0 };
        let behind = |offset: i64| beyond_step(state.target - offset).unsigned_abs();
        Status {
            skew_ms: beyond_step(state.own - state.target),
            step_ms: behind(state.time()),
            deletion_delay_ms: state.trusted().map_or(0, behind),
        }
    }
}

impl State {
    fn time(&self) -> i64 {
        self.cluster.unwrap_or(self.target)
    }

    fn trusted(&self) -> Option<i64> {
        Some(self.proven?.min(self.time()))
    }

    /// Returns whether the cluster time is staying behind a step.
    fn is_holding(&self) -> bool {
        self.target > self.time() + STEP_MS
    }

    fn advance(&mut self, now_us: u64) {
        self.peers
            .retain(|_, it| now_us < it.at_us + READING_KEPT_US);
        let slew_ms = (now_us.saturating_sub(self.updated_us) / SLEW_DIVISOR / 1000) as i64;
        self.updated_us = now_us;
        let known = self.peers.values().filter_map(|it| it.cluster).max();
        if self.cluster.is_none() {
            let guess = self
                .majority()
                .and(self.has_waited().then_some(self.target));
            (self.cluster, self.has_gap) = (known.or_else(|| self.agreed()).or(guess), true);
        }
        let target = self.find_target();
        if (target - std::mem::replace(&mut self.target, target)).abs() > STEP_MS {
            self.waiting_since_us = now_us;
        }
        self.prove(slew_ms);

        let Some(cluster) = self.cluster else { return };
        // A peer that has kept running knows that the gap is a step.
        self.has_gap &= self.proven.is_none_or(|proven| cluster > proven + STEP_MS)
            && !self.peers.values().any(|it| it.has_seen_step);
        let accepted = match self.proven {
            Some(proven) if !self.has_gap => proven,
            _ => known.map_or(cluster, |known| known.max(cluster)),
        };
        self.cluster = Some(if target <= accepted + STEP_MS {
            target
        } else {
            accepted
        });
    }

    /// Moves the proven time towards the target, by at most `slew_ms` unless the wait has ended.
    fn prove(&mut self, slew_ms: i64) {
        if self.updated_us < self.forming_until_us
            && self.peers.len() >= 2
            && let Some(agreed) = self.agreed()
        {
            (self.proven, self.forming_until_us) = (Some(agreed), 0);
        }
        let target = self.target;
        let vouched = self.peers.values().filter_map(|it| it.trusted).max();
        self.proven = self.proven.max(vouched.map(|it| it.min(target)));
        if self.cluster.is_none() {
            return;
        }
        match self.proven {
            Some(proven) if (target - proven).abs() <= STEP_MS => {
                self.proven = Some(proven + (target - proven).clamp(-slew_ms, slew_ms));
                self.waiting_since_us = self.updated_us;
            }
            _ if self.has_waited() => self.proven = Some(target),
            _ => {}
        }
    }

    fn has_waited(&self) -> bool {
        let divisor = if self.is_holding() {
            1
        } else {
            GAP_WAIT_DIVISOR
        };
        let waited_us = self.updated_us.saturating_sub(self.waiting_since_us);
        waited_us >= self.wait_us / divisor || active(Mutant::FollowsClockSteps)
    }

    /// Returns the wall clocks in ascending order, each by `bound`.
    fn sorted(&self, bound: impl Fn(&Peer) -> i64) -> Vec<i64> {
        let mut clocks: Vec<i64> = self.peers.values().map(bound).chain([self.own]).collect();
        clocks.sort_unstable();
        clocks
    }

    /// Returns the size of a majority, if that many clocks are known.
    fn majority(&self) -> Option<usize> {
        let known = self.peers.len() + 1;
        Some(self.members?.max(known) / 2 + 1).filter(|majority| known >= *majority)
    }

    /// Returns the time on which a majority of the wall clocks agrees, if there is one.
    fn agreed(&self) -> Option<i64> {
        let (majority, clocks) = (self.majority()?, self.sorted(|it| it.wall));
        let (low, high) = (clocks[clocks.len() - majority], clocks[majority - 1]);
        (high - low <= STEP_MS).then_some(low)
    }

    /// Returns the time closest to the cluster time that the majority does not contradict.
    fn find_target(&self) -> i64 {
        let lows = self.sorted(|it| it.wall);
        let Some(cluster) = self.cluster else {
            // Of two clocks, the earlier is the safer guess, because timestamps never go back.
            return lows[(lows.len() - 1) / 2];
        };
        // Without the agreement of a majority, this node's clock could be running fast.
        let is_own_right = (self.own - cluster).abs() <= AGREEMENT_MS && self.agreed().is_some();
        let preferred = if is_own_right { self.own } else { cluster };
        let Some(majority) = self.majority() else {
            return preferred;
        };
        let highs = self.sorted(|it| it.wall_max);
        preferred
            .max(lows[lows.len() - majority])
            .min(highs[majority - 1])
    }
}

#[cfg(test)]
mod tests;
