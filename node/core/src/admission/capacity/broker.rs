//! The token buckets of the metadata leader. They are kept only in memory.
//!
//! A node states how many tokens it has claimed in total, and the leader charges or refunds the
//! difference from what it has charged so far. A lost grant, an unused trickle and returned tokens
//! therefore all flow back into the bucket.

use std::collections::BTreeMap;

use super::limits::{Limit, equal_share, limits_of};
use super::{EPSILON, SECOND_US, seconds};
use crate::ids::NodeId;
use crate::meta::MetaState;
use crate::wire::capacity::{
    BucketId, CapacityRequest, CapacityResponse, Grant, LeaseReport, amount,
};

/// A lease loses its share if it was not reported for this long, in µs.
const LEASE_US: u64 = 4 * SECOND_US;
/// For this long after its first request, a leader accepts the levels that its predecessors have
/// announced, in µs. Later reports come from nodes that were cut off, and are out of date.
const TAKEOVER_US: u64 = 10 * SECOND_US;
/// The most seconds of its rate that a bucket can owe. Trickles borrow one second. The rest covers
/// what nodes have used while the leader was slow to respond.
const OVERDRAFT_SECONDS: f64 = 2.0;
/// A bucket with fewer seconds of its rate than this counts as empty.
const EMPTY_SECONDS: f64 = 0.05;
/// The part of an equal share that every node may use without a leader, even if it was idle.
const SHARE_MIN: f64 = 0.25;

/// The leader's record of one node's lease.
#[derive(Debug)]
struct Holder {
    /// The node's incarnation and the id of its lease.
    lease: (u64, u64),
    charged: f64,
    demand: f64,
    seen_at_us: u64,
    /// The lease holds nothing, and was told that it may close.
    is_closing: bool,
}

#[derive(Debug)]
struct Bucket {
    limit: Limit,
    level: f64,
    refilled_at_us: u64,
    /// The level at which this leader has started the bucket.
    initial_level: f64,
    holders: BTreeMap<NodeId, Holder>,
    /// The sum of the holders' demand.
    demand: f64,
}

impl Bucket {
    fn full(limit: Limit, now_us: u64) -> Bucket {
        Bucket {
            limit,
            level: limit.capacity(),
            refilled_at_us: now_us,
            initial_level: limit.capacity(),
            holders: BTreeMap::new(),
            demand: 0.0,
        }
    }

    fn add(&mut self, tokens: f64) {
        let lowest = -OVERDRAFT_SECONDS * self.limit.rate;
        self.level = (self.level + tokens).clamp(lowest, self.limit.capacity());
    }

    /// Refills at the old rate until now, and then adopts `limit`.
    fn refill(&mut self, limit: Limit, now_us: u64) {
        let elapsed_us = now_us.saturating_sub(self.refilled_at_us);
        self.add(self.limit.rate * seconds(elapsed_us));
        (self.limit, self.refilled_at_us) = (limit, now_us);
        self.add(0.0);
    }

    fn is_full(&self) -> bool {
        self.level >= self.limit.capacity() - EPSILON
    }

    /// Corrects the initial level, because an earlier leader has announced a lower one.
    fn inherit(&mut self, level: f64) {
        if level < self.initial_level {
            let level = level.max(-OVERDRAFT_SECONDS * self.limit.rate);
            self.add(level - self.initial_level);
            self.initial_level = level;
        }
    }

    /// Settles the account of a lease, and grants what it wants or else its share.
    fn grant(&mut self, node: NodeId, lease: (u64, u64), report: &LeaseReport) -> Grant {
        let (claimed, demand) = (amount(report.claimed), amount(report.demand));
        if let Some(old) = self.holders.remove(&node) {
            self.demand = (self.demand - old.demand).max(0.0);
            // What an unknown lease has claimed came from an earlier leader, or was refilled while
            // there was none.
            if old.lease == lease {
                self.add(old.charged - claimed);
            }
        }
        let has_other_users = self.demand > EPSILON;
        self.demand += demand;
        let (rate, wanted) = (self.limit.rate, amount(report.wanted));
        let share = demand / self.demand.max(EPSILON);
        let available = self.level.max(0.0) * if self.demand > rate { share } else { 1.0 };
        let tokens = wanted.min(available);
        let is_short = tokens < wanted - EPSILON;
        let is_scarce = is_short && self.level - tokens < EMPTY_SECONDS * rate;
        // The trickle borrows from the refill of the next second.
        let trickle = if is_short {
            (share * rate).min(self.level - tokens + rate).max(0.0)
        } else {
            0.0
        };
        self.add(-tokens - trickle);
        let may_close = has_other_users || self.is_full();
        let holder = Holder {
            lease,
            charged: claimed + tokens + trickle,
            demand,
            seen_at_us: self.refilled_at_us,
            is_closing: may_close && demand + wanted < EPSILON,
        };
        self.holders.insert(node, holder);
        Grant {
            bucket: report.bucket,
            tokens,
            trickle,
            share,
            level: self.level,
            is_scarce,
            may_close,
        }
    }
}

/// The token buckets of one leader in one term.
#[derive(Debug, Default)]
pub struct Broker {
    buckets: BTreeMap<BucketId, Bucket>,
    /// By node: the incarnation and the sequence number of its latest request.
    latest: BTreeMap<NodeId, (u64, u64)>,
    first_request_at_us: Option<u64>,
    expired_at_us: u64,
    /// See [`equal_share`].
    equal_share: f64,
}

impl Broker {
    /// Grants tokens as the leader of `term`. Returns `None` for a request that is repeated or has
    /// been overtaken. The caller sets [`CapacityResponse::active_tables`].
    pub fn on_request(
        &mut self,
        state: &MetaState,
        term: u64,
        node: NodeId,
        request: &CapacityRequest,
        now_us: u64,
    ) -> Option<CapacityResponse> {
        let number = (request.incarnation, request.sequence);
        let latest = self.latest.entry(node).or_default();
        if number <= *latest {
            return None;
        }
        *latest = number;
        if self.first_request_at_us.is_none() {
            self.equal_share = equal_share(state);
        }
        let is_takeover = now_us < *self.first_request_at_us.get_or_insert(now_us) + TAKEOVER_US;
        let grant = |report: &LeaseReport| {
            let Some(limit) = limit_of(state, report.bucket) else {
                // The node has yet to learn that the limit was removed.
                return Grant {
                    bucket: report.bucket,
                    tokens: amount(report.wanted),
                    share: 1.0,
                    may_close: true,
                    ..Grant::default()
                };
            };
            let bucket = self.buckets.entry(report.bucket);
            let bucket = bucket.or_insert_with(|| Bucket::full(limit, now_us));
            bucket.refill(limit, now_us);
            if is_takeover && (1..term).contains(&report.heard_term) {
                bucket.inherit(report.heard_level);
            }
            let mut grant = bucket.grant(node, (request.incarnation, report.lease), report);
            grant.share = grant.share.max(self.equal_share * SHARE_MIN);
            grant
        };
        Some(CapacityResponse {
            incarnation: request.incarnation,
            sequence: request.sequence,
            term,
            grants: request.leases.iter().map(grant).collect(),
            active_tables: 0,
        })
    }

    /// Forgets closed leases, and the buckets that are the same as new ones. Call it at each tick.
    pub fn expire(&mut self, state: &MetaState, now_us: u64) {
        if now_us < self.expired_at_us + SECOND_US {
            return;
        }
        self.expired_at_us = now_us;
        self.equal_share = equal_share(state);
        self.buckets.retain(|id, bucket| {
            let Some(limit) = limit_of(state, *id) else {
                return false;
            };
            bucket.refill(limit, now_us);
            let holders = &mut bucket.holders;
            holders.retain(|node, holder| {
                if now_us < holder.seen_at_us + LEASE_US {
                    return true;
                }
                // A node that is cut off continues to use tokens, and pays for them on its return.
                holder.demand = 0.0;
                !holder.is_closing && state.nodes.contains_key(&node.0)
            });
            bucket.demand = holders.values().map(|holder| holder.demand).sum();
            !(bucket.holders.is_empty() && bucket.is_full())
        });
    }
}

fn limit_of(state: &MetaState, bucket: BucketId) -> Option<Limit> {
    limits_of(state, bucket.keyspace, bucket.direction())[usize::from(bucket.is_table_limit)]
}
