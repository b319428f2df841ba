//! The reactor's part of admission control. It also decides whose engine backlog throttles the
//! writes to a partition.
//!
//! The replica that accepts a write must apply it, and a majority must store it. The pressure on a
//! partition is therefore the higher of this node's own, and that of the fastest majority. Peers
//! report theirs in the probes of the health monitor.
//!
//! Invariant: a replica that the majority does not need throttles nothing. It rejects entries
//! instead, and catches up later.

use super::Context;
use super::config::Config;
use crate::admission::AdmissionState;
use crate::admission::background::Scheduler;
use crate::admission::space_backoff::SpaceBackoff;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::partition::dedup::LatestFloors;
use crate::store::backlog::Pressure;
use crate::time::Now;

/// What decides whether the reactor takes on more work.
#[derive(Debug)]
pub struct Admission {
    pub state: AdmissionState,
    /// The pressure of this node's engine, as of the last tick.
    pub engine_pressure: Pressure,
    pub background: Scheduler,
    /// Back-off for learners after the disk was low on space.
    pub low_space_backoff: SpaceBackoff,
    /// Back-off for repairs, which may use the space that is reserved from client writes.
    pub full_disk_backoff: SpaceBackoff,
    pub floors: LatestFloors,
}

impl Admission {
    pub fn new(config: &Config, now: Now) -> Admission {
        Admission {
            state: AdmissionState {
                dedup_entries_max: config.tuning.dedup_entries_max,
                ..AdmissionState::default()
            },
            engine_pressure: Pressure::NONE,
            background: Scheduler::new(now.mono_us),
            low_space_backoff: SpaceBackoff::default(),
            full_disk_backoff: SpaceBackoff::default(),
            floors: LatestFloors::default(),
        }
    }

    /// Whether followers drop the entries and snapshots of a group. The metadata is exempt.
    pub fn rejects_entries_of(&self, id: GroupId) -> bool {
        id != GroupId::META && (self.state.reject_entries || self.engine_pressure.rejects_entries())
    }
}

impl Context {
    /// Takes over the latest measurement of this node's engine.
    pub fn refresh_engine_pressure(&mut self) {
        self.admission.engine_pressure = self.config.health.engine_backlog().pressure();
    }

    /// Returns the conditions under which a group's leader admits a request now.
    pub fn admission_of(&self, id: GroupId) -> AdmissionState {
        // This is lazy, because the voters matter only while a peer is behind.
        let replica = std::iter::once(id).filter_map(|id| self.replicas.get(&id));
        let voters = replica.flat_map(|replica| {
            let (voters, nodes) = (replica.group.voters(), replica.group.members());
            voters.iter().filter_map(|it| nodes.get(&ReplicaId(*it)))
        });
        AdmissionState {
            is_engine_behind: self.pressure_on(voters.copied()).throttles(self.now),
            ..self.admission.state
        }
    }

    /// Returns the pressure on the writes that this node accepts for replicas on `nodes`.
    pub fn pressure_on(&self, nodes: impl Iterator<Item = NodeId>) -> Pressure {
        let health = &self.health;
        if health.peer_pressures.is_empty() {
            return self.admission.engine_pressure;
        }
        let nodes: Vec<NodeId> = nodes.collect();
        let reachable = nodes.iter().filter(|it| !health.unreachable.contains(it));
        let mut pressures: Vec<Pressure> = reachable
            .map(|node| health.peer_pressures.get(node).copied().unwrap_or_default())
            .collect();
        pressures.sort_unstable();
        pressures.truncate(nodes.len() / 2 + 1);
        pressures
            .into_iter()
            .fold(self.admission.engine_pressure, Ord::max)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::health::Assessment;
    use crate::reactor::fixtures;
    use crate::time::Now;

    #[test]
    fn only_this_node_and_the_fastest_majority_throttle() {
        for (own, peers, unreachable, expected) in [
            (0, [0, 200], None, 0),
            (0, [30, 200], None, 30),
            (60, [0, 0], None, 60),
            (60, [80, 90], None, 80),
            (0, [0, 200], Some(NodeId(2)), 200),
        ] {
            let mut cx = Context::new(fixtures::config(), Now::default());
            cx.admission.engine_pressure = Pressure(own);
            let peers = [2, 3].map(NodeId).into_iter().zip(peers.map(Pressure));
            cx.health = Arc::new(Assessment {
                peer_pressures: peers.collect(),
                unreachable: unreachable.into_iter().collect(),
                ..Assessment::default()
            });
            assert_eq!(cx.pressure_on((1..=3).map(NodeId)), Pressure(expected));
        }
    }

    #[test]
    fn metadata_entries_are_accepted_under_any_pressure() {
        let mut cx = Context::new(fixtures::config(), Now::default());
        assert!(!cx.admission.rejects_entries_of(GroupId(7)));
        cx.admission.engine_pressure = Pressure(200);
        assert!(
            cx.admission.rejects_entries_of(GroupId(7))
                && !cx.admission.rejects_entries_of(GroupId::META)
        );
    }
}
