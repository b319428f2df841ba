//! The tokens that a node holds of one bucket.
//!
//! A request needs only a positive balance, because its cost is unknown until it has run. The
//! balance can therefore become negative. The node keeps that debt, and repays it from its next
//! grants.

use super::limits::Limit;
use super::{EPSILON, SECOND_US, seconds};
use crate::wire::capacity::{BucketId, Grant, LeaseReport, amount};

/// The seconds of demand that a node asks for. They last until its next periodic request.
const HELD_SECONDS: f64 = 1.5;
/// The largest part of a bucket that a node holds. The rest serves clients that change nodes.
const HELD_PART_MAX: f64 = 0.5;
/// A node asks early if it holds less than this part of its target.
const LOW_PART: f64 = 0.2;
/// A node uses its share of the rate if no leader has responded for this long, in µs. It is less
/// than the time for which a request waits for tokens.
const FALLBACK_AFTER_US: u64 = 40_000;
/// After a grant from an empty bucket, a node does not ask again for this long, in µs.
const SCARCE_PAUSE_US: u64 = 200_000;
/// If a grant is late, a node may owe this many seconds of the rate, or the units of a full batch
/// of small writes if they are more.
const CREDIT_SECONDS: f64 = 3.0;
const CREDIT_MIN: f64 = 25.0;
/// A lower demand, in units per second, counts as none.
const DEMAND_MIN: f64 = 0.01;

/// Whether a lease has tokens for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supply {
    Available,
    /// The node has no tokens, but the bucket may have some.
    Unknown,
    Exhausted,
}

#[derive(Debug)]
pub(super) struct Lease {
    id: u64,
    pub limit: Limit,
    balance: f64,
    /// See [`LeaseReport::claimed`].
    claimed: f64,
    /// The units that clients have asked for since the last periodic request.
    offered: f64,
    /// The rate of requests in the last period.
    last_rate: f64,
    /// The recent rate of requests. It rises at once and falls slowly.
    demand: f64,
    /// The rate and the end of the last grant's trickle, and the time up to which it was added.
    trickle: f64,
    trickle_until_us: u64,
    refilled_at_us: u64,
    /// See [`Grant::share`].
    share: f64,
    is_scarce: bool,
    /// The lease does not ask early before this time.
    pause_until_us: u64,
    /// Since when the lease has waited for a grant.
    asked_at_us: Option<u64>,
    /// The term and the level of the last grant.
    heard: (u64, f64),
}

impl Lease {
    /// Creates an empty lease. `share` is the fraction of the rate to use if no leader responds.
    pub fn new(limit: Limit, share: f64, now_us: u64) -> Lease {
        Lease {
            // A lease is closed by a response, so its successor is created at a later time.
            id: now_us,
            limit,
            balance: 0.0,
            claimed: 0.0,
            offered: 0.0,
            last_rate: 0.0,
            demand: 0.0,
            trickle: 0.0,
            trickle_until_us: now_us,
            refilled_at_us: now_us,
            share,
            is_scarce: false,
            pause_until_us: 0,
            asked_at_us: None,
            heard: (0, 0.0),
        }
    }

    /// The expected rate of requests.
    fn rate(&self) -> f64 {
        self.demand.max(self.offered)
    }

    /// The balance that the node tries to hold.
    fn target(&self) -> f64 {
        (self.rate() * HELD_SECONDS).min(self.limit.capacity() * HELD_PART_MAX)
    }

    /// Adds the tokens that have become available since the last call.
    fn refill(&mut self, now_us: u64) {
        let from_us = self.refilled_at_us;
        // Threads read the clock before they take the lock, so times can be out of order.
        self.refilled_at_us = from_us.max(now_us);
        let trickled_us = now_us.min(self.trickle_until_us).saturating_sub(from_us);
        let mut tokens = self.trickle * seconds(trickled_us);
        if let Some(asked_at_us) = self.asked_at_us {
            let silent_from_us = (asked_at_us + FALLBACK_AFTER_US).max(self.trickle_until_us);
            let silent_us = now_us.saturating_sub(silent_from_us.max(from_us));
            tokens += self.share * self.limit.rate * seconds(silent_us);
        }
        let room = self.target() - self.balance;
        self.receive(tokens.min(room.max(0.0)));
    }

    fn receive(&mut self, tokens: f64) {
        self.balance += tokens;
        self.claimed += tokens;
    }

    /// Counts units toward the demand, whether or not their request is admitted. A negative amount
    /// corrects an estimate.
    pub fn offer(&mut self, units: f64) {
        self.offered = (self.offered + units).max(0.0);
    }

    /// Whether a request with an estimated cost of `units` may run. A request that is expected to
    /// cost nothing, such as a write that leaves an index unchanged, is held up only by debt.
    /// With `on_credit`, a small debt is accepted unless the bucket is known to be empty.
    pub fn supply(&mut self, units: f64, on_credit: bool, now_us: u64) -> Supply {
        self.refill(now_us);
        let credit = (self.limit.rate * CREDIT_SECONDS).max(CREDIT_MIN);
        let credit = credit.min(self.limit.capacity() * HELD_PART_MAX);
        let needed = if units > EPSILON { EPSILON } else { -EPSILON };
        // After the pause, the bucket may have refilled, so requests wait for a prompt grant. They
        // never wait for a limit that is not enforced, which must count them as rejected instead.
        let expects_grant = self.limit.is_enforced
            && now_us >= self.pause_until_us
            && self
                .asked_at_us
                .is_none_or(|at_us| now_us < at_us + FALLBACK_AFTER_US);
        match (self.balance >= needed, self.is_scarce) {
            (true, _) => Supply::Available,
            (false, false) if on_credit && self.balance > -credit => Supply::Available,
            (false, false) => Supply::Unknown,
            (false, true) if expects_grant => Supply::Unknown,
            (false, true) => Supply::Exhausted,
        }
    }

    /// Takes units from the balance. A negative amount is a refund.
    pub fn charge(&mut self, units: f64) {
        self.balance -= units;
    }

    /// Asks for a grant if the tokens are running out. Returns whether that is a new request.
    pub fn ask_if_low(&mut self, now_us: u64) -> bool {
        let is_low = self.balance < self.target() * LOW_PART - EPSILON;
        let asks = is_low && now_us >= self.pause_until_us && self.asked_at_us.is_none();
        if asks {
            self.asked_at_us = Some(now_us);
        }
        asks
    }

    /// Updates the demand after a period of `elapsed_us`, and asks for the periodic grant.
    pub fn roll(&mut self, elapsed_us: u64, now_us: u64) {
        self.refill(now_us);
        self.last_rate = std::mem::take(&mut self.offered) / seconds(elapsed_us.max(SECOND_US));
        self.demand = self.last_rate.max(self.demand / 2.0);
        if self.demand < DEMAND_MIN {
            self.demand = 0.0;
        }
        self.asked_at_us.get_or_insert(now_us);
    }

    /// Returns the report for the leader, if the lease has asked for a grant. Tokens that the node
    /// no longer needs are given up first.
    pub fn report(&mut self, bucket: BucketId, now_us: u64) -> Option<LeaseReport> {
        self.asked_at_us?;
        self.refill(now_us);
        let target = self.target();
        self.receive((target - self.balance).min(0.0));
        // Debt counts as demand, so that a node that has become idle still gets a share.
        let debt = (-self.balance).clamp(0.0, self.limit.rate);
        Some(LeaseReport {
            bucket,
            lease: self.id,
            claimed: self.claimed,
            wanted: target - self.balance,
            // Demand that has ended must not take a share from the other nodes.
            demand: self.last_rate.max(self.offered) + debt,
            heard_term: self.heard.0,
            heard_level: self.heard.1,
        })
    }

    /// Takes a grant of the leader of `term`. Returns whether the lease is still needed.
    pub fn on_grant(&mut self, grant: &Grant, term: u64, now_us: u64) -> bool {
        self.refill(now_us);
        self.receive(amount(grant.tokens));
        (self.trickle, self.trickle_until_us) = (amount(grant.trickle), now_us + SECOND_US);
        if self.trickle == 0.0 && !grant.is_scarce {
            self.trickle_until_us = now_us;
        }
        self.share = amount(grant.share).min(1.0);
        self.is_scarce = grant.is_scarce;
        self.pause_until_us = if grant.is_scarce {
            now_us + SCARCE_PAUSE_US
        } else {
            0
        };
        self.asked_at_us = None;
        self.heard = (term, grant.level);
        !(grant.may_close && self.rate() == 0.0 && self.balance.abs() < EPSILON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::capacity::LimitKind;

    const LIMIT: Limit = Limit {
        kind: LimitKind::Provisioned,
        rate: 100.0,
        is_enforced: true,
    };

    #[test]
    fn uses_its_share_of_the_rate_while_no_leader_responds() {
        let mut lease = Lease::new(LIMIT, 0.25, 0);
        lease.offer(1000.0);
        assert!(lease.ask_if_low(0));
        let report = lease.report(BucketId::default(), FALLBACK_AFTER_US + SECOND_US);
        assert_eq!(report.unwrap().claimed, 25.0);
    }
}
