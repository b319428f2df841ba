//! Decides whose engine backlog throttles the writes to a partition.
//!
//! The replica that accepts a write must apply it, and a majority must store it. The pressure on a
//! partition is therefore the higher of this node's own, and that of the fastest majority. Peers
//! report theirs in the probes of the health monitor.
//!
//! Invariant: a replica that the majority does not need throttles nothing. It rejects entries
//! instead, and catches up later.

use super::Context;
use crate::admission::AdmissionState;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::store::backlog::Pressure;

impl Context {
    /// Takes over the latest measurement of this node's engine.
    pub fn refresh_engine_pressure(&mut self) {
        self.engine_pressure = self.config.health.engine_backlog().pressure();
    }

    /// Whether followers drop the entries and snapshots of a group. The metadata is exempt.
    pub fn rejects_entries_of(&self, id: GroupId) -> bool {
        id != GroupId::META
            && (self.admission.reject_entries || self.engine_pressure.rejects_entries())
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
            ..self.admission
        }
    }

    /// Returns the pressure on the writes that this node accepts for replicas on `nodes`.
    pub fn pressure_on(&self, nodes: impl Iterator<Item = NodeId>) -> Pressure {
        let health = &self.health;
        if health.peer_pressures.is_empty() {
            return self.engine_pressure;
        }
        let nodes: Vec<NodeId> = nodes.collect();
        let reachable = nodes.iter().filter(|it| !health.unreachable.contains(it));
        let mut pressures: Vec<Pressure> = reachable
            .map(|node| health.peer_pressures.get(node).copied().unwrap_or_default())
            .collect();
        pressures.sort_unstable();
        pressures.truncate(nodes.len() / 2 + 1);
        pressures.into_iter().fold(self.engine_pressure, Ord::max)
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
            cx.engine_pressure = Pressure(own);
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
        assert!(!cx.rejects_entries_of(GroupId(7)));
        cx.engine_pressure = Pressure(200);
        assert!(cx.rejects_entries_of(GroupId(7)) && !cx.rejects_entries_of(GroupId::META));
    }
}
