//! Follower leases, with which a leader lets followers serve strong reads locally (after Moraru et
//! al., "Paxos Quorum Leases", 2014).
//!
//! ```text
//!   follower (whole log applied)                   leader (whole log applied, holds its lease)
//!   FollowerLeaseRequest{term, index} ───────────►
//!   serves reads while its log ends at index ◄──── FollowerLeaseGrant{duration_us}
//!
//!   its log grows, which ends its lease ◄───────── append of an entry after index
//!   append response ─────────────────────────────► withholds all responses from Raft until
//!                                                  every lease is returned or has expired
//! ```
//! An append also revokes the leases, so a write needs no extra round trip. It waits for every
//! lease holder instead of only a majority.
//!
//! Invariant: while a follower lease is valid, no entry after its index is committed.
//! - The current leader withholds from Raft the responses that would commit such an entry. This
//!   also keeps Raft from transferring leadership.
//! - No other leader can be elected. A follower lease ends within the leader lease, which counts on
//!   the leader's own vote. The leader grants no vote until then, even if it is deposed.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

use super::{RaftGroup, next_random};
use crate::ids::{NodeId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::time::{DRIFT_US, ELECTION_TICKS, Now, TICK_US};
use crate::wire::{FollowerLeaseGrant, FollowerLeaseRequest};

/// The maximum duration of a follower lease, in µs. Followers renew it on each tick, and it
/// outlasts one late tick. If a lease holder fails, writes wait this long plus up to one tick.
pub const FOLLOWER_LEASE_US: u64 = 5 * TICK_US / 2;

/// The follower leases that a leader has granted. They outlive the term, because the replica must
/// not vote until all of them have expired.
#[derive(Debug, Default)]
pub(super) struct GrantedLeases {
    /// The last log index at which leases were granted.
    index: u64,
    /// The expiry time of each follower's lease, in monotonic µs.
    until: BTreeMap<ReplicaId, u64>,
    /// The append response with the highest index from each replica that is withheld from Raft.
    withheld: BTreeMap<ReplicaId, Message>,
}

/// The lease that a follower has requested, and the one that it holds.
#[derive(Debug, Default)]
pub(super) struct HeldLease {
    /// The latest request and the time at which it was sent, in monotonic µs.
    requested: Option<(LeaseRequest, u64)>,
    /// The latest granted request and the end of its lease, in monotonic µs.
    granted: Option<(LeaseRequest, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct LeaseRequest {
    /// Random, so that a response to a request from before a restart does not match.
    number: u64,
    term: u64,
    index: u64,
}

impl RaftGroup {
    // ---- Follower side ----

    /// Returns the leader's node and a lease request for it, if this follower has applied its whole
    /// log.
    pub fn request_follower_lease(&mut self, now: Now) -> Option<(NodeId, FollowerLeaseRequest)> {
        let (_, leader) = self.leader().filter(|_| !self.is_leader())?;
        if !self.has_applied_all() {
            return None;
        }
        let request = LeaseRequest {
            number: next_random(&mut self.random),
            term: self.term(),
            index: self.last_index(),
        };
        self.held_lease.requested = Some((request, now.mono_us));
        let message = FollowerLeaseRequest {
            group: self.id.0,
            replica: self.replica.0,
            number: request.number,
            term: request.term,
            index: request.index,
            served: None,
        };
        Some((leader, message))
    }

    /// Accepts a lease from the leader. It counts from when the request was sent, and is shortened
    /// to allow for clock drift.
    pub fn accept_follower_lease(&mut self, grant: &FollowerLeaseGrant) {
        let requested = self.held_lease.requested;
        if let Some((request, at_us)) =
            requested.filter(|(requested, _)| requested.number == grant.number)
        {
            let for_us = grant.duration_us.min(FOLLOWER_LEASE_US);
            let drift_us = (for_us * DRIFT_US).div_ceil(TICK_US * ELECTION_TICKS as u64);
            self.held_lease.granted = Some((request, at_us + for_us - drift_us));
        }
    }

    /// Returns the end of this follower's lease in monotonic µs, or 0 if it has none.
    pub fn follower_lease_until(&self) -> u64 {
        match self.held_lease.granted {
            Some((grant, until))
                if (grant.term, grant.index) == (self.term(), self.last_index()) =>
            {
                until
            }
            _ => 0,
        }
    }

    /// Whether the leader's writes may still have to wait for this replica's lease.
    pub fn may_hold_follower_lease(&self, now: Now) -> bool {
        let requested = self.held_lease.requested;
        requested.is_some_and(|(_, at_us)| now.mono_us < at_us + FOLLOWER_LEASE_US)
    }

    // ---- Leader side ----

    /// Grants a lease to a voter whose log matches the leader's. `lease_until` is the time until
    /// which the leader itself may serve strong reads, in monotonic µs.
    pub fn grant_follower_lease(
        &mut self,
        request: &FollowerLeaseRequest,
        lease_until: u64,
        now: Now,
    ) -> Option<FollowerLeaseGrant> {
        let for_us = lease_until
            .saturating_sub(now.mono_us)
            .min(FOLLOWER_LEASE_US);
        let allowed = for_us > 0
            && self.may_propose()
            && (request.term, request.index) == (self.term(), self.last_index())
            && self.has_applied_all()
            && !self.is_changing_membership()
            && request.replica != self.replica.0
            && self.voters().contains(&request.replica);
        if !allowed {
            return None;
        }
        // Leases at an earlier index have ended, or this index would not be committed.
        self.granted_leases.index = request.index;
        let until = self.granted_leases.until.entry(ReplicaId(request.replica));
        let until = until.or_default();
        *until = (now.mono_us + for_us).max(*until);
        Some(FollowerLeaseGrant {
            group: self.id.0,
            number: request.number,
            duration_us: for_us,
        })
    }

    /// Returns the time at which the last lease granted by this replica ends, in monotonic µs.
    pub(super) fn granted_leases_until(&self) -> u64 {
        self.granted_leases
            .until
            .values()
            .copied()
            .max()
            .unwrap_or(0)
    }

    /// Withholds a response that could commit an entry after the index of an outstanding lease.
    /// Returns any other message.
    pub(super) fn withhold_for_leases(&mut self, message: Message) -> Option<Message> {
        let is_past_leases = !self.granted_leases.until.is_empty()
            && self.is_leader()
            && message.get_msg_type() == MessageType::MsgAppendResponse
            && !message.reject
            && message.term == self.term()
            && message.index > self.granted_leases.index;
        if !is_past_leases || active(Mutant::CommitsPastFollowerLeases) {
            return Some(message);
        }
        let from = ReplicaId(message.from);
        self.granted_leases.until.remove(&from);
        let withheld = self.granted_leases.withheld.get(&from);
        if self.progress(from).is_some()
            && withheld.is_none_or(|withheld| withheld.index < message.index)
        {
            self.granted_leases.withheld.insert(from, message);
        }
        None
    }

    /// Removes expired leases. Once none is left, passes the withheld responses to Raft.
    pub(super) fn expire_follower_leases(&mut self, now: Now) {
        if self.granted_leases.until.is_empty() && self.granted_leases.withheld.is_empty() {
            return;
        }
        self.granted_leases
            .until
            .retain(|_, until| now.mono_us < *until);
        if !self.granted_leases.until.is_empty() {
            return;
        }
        for message in std::mem::take(&mut self.granted_leases.withheld).into_values() {
            let before = self.term_and_role();
            // If the term has ended in the meantime, Raft rejects the response like any stale
            // message.
            let _ = self.raw.step(message);
            self.after_step(before);
        }
    }

    /// Revokes the follower leases before a leader transfer, by appending an empty entry. Raft
    /// tells the successor to campaign only once it has the whole log, including that entry.
    pub(super) fn revoke_follower_leases(&mut self) {
        if !self.granted_leases.until.is_empty() && !active(Mutant::TransfersWithFollowerLeases) {
            // This fails only if many entries are uncommitted, and those revoke the leases too.
            let _ = self.propose(Bytes::new());
        }
    }

    fn has_applied_all(&self) -> bool {
        !self.is_restoring() && self.log().applied().0 == self.last_index()
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::consensus::{GroupLog, Tick};
    use crate::ids::GroupId;
    use crate::time::LEASE_US;
    use crate::wire::RaftMessage;

    /// Three replicas. The first is the leader, and the third can be isolated.
    struct Cluster {
        groups: Vec<RaftGroup>,
        now: Now,
        is_isolated: bool,
    }

    impl Cluster {
        fn new() -> Cluster {
            let now = Now {
                mono_us: 10_000_000,
                wall_ms: 0,
            };
            let group = |replica| {
                let conf = ConfState {
                    voters: vec![1, 2, 3],
                    ..Default::default()
                };
                let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
                let members = (1..=3).map(|n| (ReplicaId(n), NodeId(n))).collect();
                RaftGroup::new(GroupId(5), ReplicaId(replica), log, members, 7, false, now).unwrap()
            };
            let mut cluster = Cluster {
                groups: (1..=3).map(group).collect(),
                now,
                is_isolated: false,
            };
            cluster.groups[0].campaign(now);
            cluster.deliver_all();
            cluster
        }

        /// Delivers messages until there are none left.
        fn deliver_all(&mut self) {
            while let Some(group) = self.groups.iter_mut().find(|group| group.has_ready()) {
                let work = group.ready(1).unwrap();
                if let Some(last) = work.committed.last() {
                    group.applied(last.index, last.term);
                }
                let messages = [work.messages, group.persisted(1)].concat();
                let timestamped = messages
                    .into_iter()
                    .map(|m| (group.lease_timestamps(&m, self.now), m));
                for (timestamps, message) in timestamped.collect::<Vec<_>>() {
                    self.deliver(timestamps, message);
                }
            }
        }

        fn deliver(&mut self, (sent_at, echo): (u64, u64), message: Message) {
            let (from, to) = (message.from, message.to);
            let incoming = RaftMessage {
                group: GroupId(5),
                sent_at,
                echo,
                message,
            };
            if !self.is_isolated || from != 3 && to != 3 {
                self.groups[to as usize - 1].step(NodeId(from), incoming, self.now);
            }
        }

        /// Requests a lease for the third replica.
        fn acquire_lease(&mut self) -> Option<FollowerLeaseGrant> {
            let (_, request) = self.groups[2].request_follower_lease(self.now)?;
            let lease = self.groups[0].lease_until();
            let grant = self.groups[0].grant_follower_lease(&request, lease, self.now)?;
            self.groups[2].accept_follower_lease(&grant);
            Some(grant)
        }

        fn write(&mut self) -> u64 {
            let (index, _) = self.groups[0].propose(Bytes::from_static(b"x")).unwrap();
            self.deliver_all();
            index
        }

        /// Advances the time by `us` and ticks the leader.
        fn advance(&mut self, us: u64) {
            self.now.mono_us += us;
            let now = self.now;
            self.groups[0].tick_or_quiesce(Tick { number: 1, now }, false);
            self.deliver_all();
        }
    }

    #[test]
    fn write_revokes_a_lease_without_delay() {
        let mut cluster = Cluster::new();
        cluster.acquire_lease().unwrap();
        let until = cluster.now.mono_us + FOLLOWER_LEASE_US * 9 / 10;
        assert_eq!(cluster.groups[2].follower_lease_until(), until);
        let index = cluster.write();
        assert_eq!(cluster.groups[0].committed(), index);
        assert_eq!(cluster.groups[2].follower_lease_until(), 0);
    }

    #[test]
    fn write_waits_until_an_unreachable_lease_expires() {
        let mut cluster = Cluster::new();
        cluster.acquire_lease().unwrap();
        cluster.is_isolated = true;
        let index = cluster.write();
        cluster.advance(FOLLOWER_LEASE_US - 1);
        assert_eq!(cluster.groups[0].committed(), index - 1);
        assert!(cluster.acquire_lease().is_none(), "the log lacks the write");
        cluster.advance(1);
        assert_eq!(cluster.groups[0].committed(), index);
    }

    #[test]
    fn leader_transfer_waits_for_follower_leases() {
        let mut cluster = Cluster::new();
        cluster.acquire_lease().unwrap();
        cluster.is_isolated = true;
        cluster.groups[0].transfer_leader(ReplicaId(2));
        cluster.advance(FOLLOWER_LEASE_US - 1);
        assert!(cluster.groups[0].is_leader());
        cluster.advance(1);
        assert!(cluster.groups[1].is_leader());
    }

    #[test]
    fn follower_lease_ends_within_the_leader_lease() {
        let mut cluster = Cluster::new();
        cluster.now.mono_us += LEASE_US - 1000;
        assert_eq!(cluster.acquire_lease().unwrap().duration_us, 1000);
        cluster.now.mono_us += 1000;
        assert!(cluster.acquire_lease().is_none());
    }

    #[test]
    fn ignores_the_response_to_an_earlier_request() {
        let mut cluster = Cluster::new();
        let late = cluster.acquire_lease().unwrap();
        let until = cluster.groups[2].follower_lease_until();
        cluster.now.mono_us += TICK_US;
        cluster.groups[2]
            .request_follower_lease(cluster.now)
            .unwrap();
        cluster.groups[2].accept_follower_lease(&late);
        assert_eq!(cluster.groups[2].follower_lease_until(), until);
    }

    #[test]
    fn deposed_leader_withholds_its_vote_until_leases_expire() {
        let mut cluster = Cluster::new();
        cluster.acquire_lease().unwrap();
        let receive = |cluster: &mut Cluster, kind, term| {
            let mut message = Message {
                from: 2,
                to: 1,
                term,
                log_term: 1,
                index: 1,
                ..Default::default()
            };
            message.set_msg_type(kind);
            cluster.deliver((0, 0), message);
            (
                cluster.groups[0].term(),
                cluster.groups[0].hard_state().vote,
            )
        };
        assert_eq!(
            receive(&mut cluster, MessageType::MsgAppendResponse, 2),
            (2, 0)
        );
        cluster.now.mono_us += FOLLOWER_LEASE_US - 1;
        assert_eq!(
            receive(&mut cluster, MessageType::MsgRequestVote, 3),
            (2, 0)
        );
        cluster.now.mono_us += 1;
        assert_eq!(
            receive(&mut cluster, MessageType::MsgRequestVote, 3),
            (3, 2)
        );
    }
}
