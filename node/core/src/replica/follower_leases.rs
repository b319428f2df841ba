//! Decides which followers request a follower lease
//! ([`consensus::group::follower_leases`](crate::consensus::group::follower_leases)).
//!
//! A follower does so if it receives many strong reads for a partition that is rarely written.
//! Forwarding a read costs both nodes several times as much as the read itself, and a split does
//! not help a single hot item.
//!
//! ```text
//!   once per second: count the strong reads of each read delegate
//!     ─► high three times in a row ─► request a lease in every tick in which the log has not grown
//! ```

use std::collections::BTreeMap;

use crate::context::Context;
use crate::context::io::Lane;
use crate::ids::{GroupId, NodeId};
use crate::store::backlog::Pressure;
use crate::time::TICK_US;
use crate::wire::{FollowerLeaseGrant, FollowerLeaseRequest, PeerMessage, Target};

/// Ticks between samples of the followers' strong reads.
const SAMPLE_TICKS: u64 = 10;
/// The number of consecutive busy samples before a follower requests a lease. Writes must then wait
/// for the follower, which a short burst does not justify.
const BUSY_SAMPLES_MIN: u32 = 3;
/// A sample is busy if it reaches the hot partition threshold divided by this number. A lease costs
/// as much as forwarding ten reads per second.
const HOT_DIVISOR: f64 = 10.0;

/// The local followers that receive many strong reads.
#[derive(Debug, Default)]
pub struct FollowerLeases {
    candidates: BTreeMap<GroupId, LeaseCandidate>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LeaseCandidate {
    busy_samples: u32,
    /// The follower's last log index at the previous tick.
    index: u64,
}

impl FollowerLeases {
    pub fn tick(&mut self, cx: &mut Context) {
        if cx.ticks.is_multiple_of(SAMPLE_TICKS) {
            self.sample_strong_reads(cx);
        }
        let ids: Vec<GroupId> = self.candidates.keys().copied().collect();
        for id in ids {
            if let Some((leader, request)) = self.lease_request(cx, id) {
                cx.send(
                    leader,
                    Target::Group(id),
                    Lane::Small,
                    PeerMessage::FollowerLeaseRequest(request),
                );
            }
        }
    }

    fn sample_strong_reads(&mut self, cx: &mut Context) {
        let hot_requests = f64::from(cx.config.tuning.hot_requests);
        let threshold = hot_requests / HOT_DIVISOR * (SAMPLE_TICKS * TICK_US) as f64 / 1e6;
        let known = std::mem::take(&mut self.candidates);
        for (id, replica) in cx.replicas.iter() {
            let delegate = cx.view.read_delegate(*id);
            let strong_reads = delegate.map_or(0, |delegate| delegate.take_strong_reads());
            if strong_reads as f64 >= threshold && !replica.group.is_leader() {
                let mut candidate = known.get(id).copied().unwrap_or_default();
                candidate.busy_samples = BUSY_SAMPLES_MIN.min(candidate.busy_samples + 1);
                self.candidates.insert(*id, candidate);
            }
        }
    }

    /// The lease request that a follower should send now, if any. It includes the reads served
    /// since the last tick, because they still count as load of the partition.
    fn lease_request(
        &mut self,
        cx: &mut Context,
        id: GroupId,
    ) -> Option<(NodeId, FollowerLeaseRequest)> {
        let replica = cx.replicas.get_mut(&id);
        let replica = replica.filter(|replica| !replica.group.is_leader())?;
        let candidate = self.candidates.get_mut(&id)?;
        let served = cx.view.read_delegate(id)?.meter.take_reads();
        let index = replica.group.last_index();
        let is_still = std::mem::replace(&mut candidate.index, index) == index;
        // Writes wait for the holder of a lease.
        let may_delay = cx.is_shutting_down
            || cx.health.is_impaired()
            || cx.admission.engine_pressure >= Pressure::FULL;
        let is_busy = candidate.busy_samples == BUSY_SAMPLES_MIN;
        let is_wanted = is_busy && is_still && !may_delay && cx.view.state.trusts_leases();
        // A read that meets an intent must query the transaction record, which only a leader does.
        if !is_wanted || replica.partition()?.has_intents() {
            return None;
        }
        let (leader, request) = replica.group.request_follower_lease(cx.now)?;
        let served = Some(served);
        Some((leader, FollowerLeaseRequest { served, ..request }))
    }
}

pub fn on_lease_request(cx: &mut Context, from: NodeId, request: &FollowerLeaseRequest) {
    let id = GroupId(request.group);
    let Some(replica) = cx.replicas.get_mut(&id) else {
        return;
    };
    let Some(partition) = replica.partition().filter(|p| p.is_serving()) else {
        return;
    };
    if let Some((delegate, served)) = cx.view.read_delegate(id).zip(request.served.as_ref()) {
        delegate.meter.add_reads(served);
    }
    let lease_until = partition.lease_until(&replica.group);
    if let Some(grant) = replica
        .group
        .grant_follower_lease(request, lease_until, cx.now)
    {
        cx.counts.follower_leases += 1;
        cx.send(
            from,
            Target::Group(id),
            Lane::Small,
            PeerMessage::FollowerLeaseGrant(grant),
        );
    }
}

pub fn on_lease_grant(cx: &mut Context, grant: &FollowerLeaseGrant) {
    let id = GroupId(grant.group);
    if let Some(replica) = cx.replicas.get_mut(&id) {
        replica.group.accept_follower_lease(grant);
        cx.publish_read_delegate(id);
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{ConfState, HardState, Message, MessageType};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::consensus::group::follower_leases::FOLLOWER_LEASE_US;
    use crate::context::replicas::StateMachine;
    use crate::ids::ReplicaId;
    use crate::partition::Partition;
    use crate::partition::command::ReplicaState;
    use crate::reactor::{Reactor, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::time::Now;
    use crate::wire::RaftMessage;

    const GROUP: GroupId = GroupId(5);

    /// A reactor with a follower that has heard from its leader on node 2.
    fn follower(now: Now) -> Reactor {
        let mut reactor =
            Reactor::start(fixtures::config(), &MemoryStore::default(), &[], now).unwrap();
        let conf = ConfState {
            voters: vec![1, 2],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let locations = (1..=2).map(|n| (ReplicaId(n), NodeId(n))).collect();
        let machine = StateMachine::Partition(Box::new(Partition::new(ReplicaState::default())));
        assert!(
            reactor
                .cx
                .add_replica(GROUP, ReplicaId(1), log, locations, false, machine)
        );
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgHeartbeat);
        (message.from, message.to, message.term) = (2, 1, 1);
        let heartbeat = RaftMessage {
            group: GROUP,
            sent_at: 0,
            echo: 0,
            message,
        };
        let group = &mut reactor.cx.replicas.get_mut(&GROUP).unwrap().group;
        group.step(NodeId(2), heartbeat, now);
        reactor
    }

    #[test]
    fn node_is_relied_on_until_follower_lease_expires() {
        let now = Now::default();
        let mut reactor = follower(now);
        assert_eq!(reactor.dependent_groups(), 0);
        let group = &mut reactor.cx.replicas.get_mut(&GROUP).unwrap().group;
        // The leader's writes wait for the follower whether or not the response arrives.
        group.request_follower_lease(now).unwrap();
        reactor.cx.now.mono_us = FOLLOWER_LEASE_US - 1;
        assert_eq!(reactor.dependent_groups(), 1);
        reactor.cx.now.mono_us = FOLLOWER_LEASE_US;
        assert_eq!(reactor.dependent_groups(), 0);
    }
}
