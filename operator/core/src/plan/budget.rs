//! The `PodDisruptionBudget`: how many pods evictions must leave running.
//!
//! The budget never allows more than one eviction, even if several nodes may restart together. It
//! cannot name a zone, so a second eviction could stop another replica of the same partition.

use kv_proto::admin::{GetClusterResponse, MembershipState, Node};

use super::PlanInput;
use crate::model::{NodeObject, Phase};

/// Whether the restart lock is held for the current incarnation of a node.
fn is_restart_locked(known: &GetClusterResponse, now_ms: u64) -> bool {
    known.restart_locks.iter().any(|restart_lock| {
        let mut nodes = known.nodes.iter();
        restart_lock.expires_ms > now_ms
            && nodes.any(|node| {
                (node.id, node.incarnation) == (restart_lock.node_id, restart_lock.incarnation)
            })
    })
}

/// Whether a node's pod counts towards the budget.
fn counts(object: &NodeObject, member: Option<&Node>) -> bool {
    member.is_none_or(|member| {
        let is_empty = member.tokens.is_empty() && member.replicas == 0;
        match member.state() {
            MembershipState::Removed => false,
            MembershipState::Up | MembershipState::Unspecified => true,
            // A drained node that is kept still has a pod. Omitting it would allow two evictions at
            // once.
            MembershipState::Draining if is_empty => {
                object.phase == Phase::Running && member.down_since_ms == 0
            }
            // A joining node counts once it holds data. A budget above the number of pods would
            // block every eviction.
            MembershipState::Joining | MembershipState::Draining | MembershipState::Down => {
                !is_empty
            }
        }
    })
}

/// The desired `PodDisruptionBudget`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// All pods but one if every Raft group can spare a member or the spec allows unavailability,
    /// and otherwise all pods.
    pub min_available: i32,
    /// Whether the budget is expected to change soon.
    pub is_tight: bool,
}

impl Budget {
    /// Computes the budget from the observed state.
    #[must_use]
    pub fn of(input: &PlanInput<'_>) -> Self {
        let known = input.view.cluster.as_ref();
        let members = known.map_or(&[][..], |known| &known.nodes);
        let member = |id| members.iter().find(|member| member.id == id);
        let nodes = input.inventory.nodes.values();
        let pods = nodes.filter(|object| counts(object, member(object.id.0)));
        let pods = match pods.count() {
            0 => i32::try_from(input.cluster.nodes),
            count => i32::try_from(count),
        };
        let may_stop = input.cluster.allow_unavailable.then_some(input.now_ms);
        Self::of_nodes(pods.unwrap_or(i32::MAX), known, may_stop)
    }

    /// Computes the budget for `pods` pods from the metadata leader's report, if there is one.
    ///
    /// `may_stop` is the current Unix time in milliseconds if the spec allows unavailability. The
    /// budget then allows an eviction while the restart lock is held, and always with fewer than
    /// three replicas or with a leaderless table that needs all of its replicas.
    fn of_nodes(pods: i32, known: Option<&GetClusterResponse>, may_stop: Option<u64>) -> Self {
        let can_spare = known.is_some_and(|known| {
            known.has_all_reports
                && known.under_replicated == 0
                && known.without_quorum == 0
                && known.replication_factor >= 3
                && !known.needs_all_replicas
        });
        let factor = known.map_or(0, |known| known.replication_factor);
        let is_restarting = may_stop
            .zip(known)
            .is_some_and(|(now_ms, known)| is_restart_locked(known, now_ms));
        let is_never_spared =
            (1..3).contains(&factor) || known.is_some_and(|known| known.needs_all_replicas);
        Self {
            min_available: if can_spare || is_restarting || (is_never_spared && may_stop.is_some())
            {
                pods - 1
            } else {
                pods
            },
            is_tight: is_restarting || (!can_spare && !is_never_spared && factor >= 3),
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::RestartLock;
    use kv_ring::NodeId;

    use super::*;
    use crate::model::{Addresses, Disk};

    #[test]
    fn empty_node_counts_while_its_pod_runs() {
        use Phase::{Absent, Running, Terminating};
        let object = |phase| NodeObject {
            id: NodeId(4),
            name: "rides-4".into(),
            zone: "a".into(),
            group: "default".into(),
            started_revision: None,
            host: "worker-4".into(),
            addresses: Addresses::default(),
            phase,
            disk: Disk::Used,
            pid: None,
            runs_for: None,
            not_running_reason: None,
            is_retired: false,
        };
        let member = |state: MembershipState, replicas, down_since_ms| Node {
            id: 4,
            state: state.into(),
            replicas,
            down_since_ms,
            ..Node::default()
        };
        for (phase, member, expected) in [
            (Running, member(MembershipState::Draining, 0, 0), true),
            // Counting this node would block every eviction while it is down.
            (Running, member(MembershipState::Draining, 0, 7), false),
            (Terminating, member(MembershipState::Draining, 0, 0), false),
            (Absent, member(MembershipState::Draining, 0, 0), false),
            (Absent, member(MembershipState::Draining, 1, 7), true),
            (Running, member(MembershipState::Joining, 0, 0), false),
            (Running, member(MembershipState::Up, 0, 0), true),
            (Running, member(MembershipState::Unspecified, 0, 0), true),
            (Running, member(MembershipState::Removed, 0, 0), false),
        ] {
            assert_eq!(
                counts(&object(phase), Some(&member)),
                expected,
                "{phase:?} {member:?}"
            );
        }
    }

    #[test]
    fn allows_an_eviction_only_if_every_group_can_spare_a_member() {
        let fine = GetClusterResponse {
            has_all_reports: true,
            replication_factor: 3,
            ..GetClusterResponse::default()
        };
        let with = |change: fn(&mut GetClusterResponse)| {
            let mut known = fine.clone();
            change(&mut known);
            Budget::of_nodes(5, Some(&known), None)
        };
        let budget = |min_available, is_tight| Budget {
            min_available,
            is_tight,
        };
        for (change, expected) in [
            ((|_| ()) as fn(&mut GetClusterResponse), budget(4, false)),
            (|known| known.has_all_reports = false, budget(5, true)),
            (|known| known.under_replicated = 1, budget(5, true)),
            (|known| known.without_quorum = 1, budget(5, true)),
            // With one or two replicas, a group can never spare a member.
            (|known| known.replication_factor = 2, budget(5, false)),
            (|known| known.replication_factor = 1, budget(5, false)),
            (|known| known.needs_all_replicas = true, budget(5, false)),
            (|known| known.replication_factor = 5, budget(4, false)),
        ] {
            assert_eq!(with(change), expected);
        }
        assert_eq!(
            Budget::of_nodes(3, None, Some(0)),
            budget(3, false),
            "no report from the metadata leader"
        );
        let mut known = fine;
        for factor in [1, 2] {
            known.replication_factor = factor;
            let allowed = Budget::of_nodes(3, Some(&known), Some(0));
            assert_eq!(
                allowed,
                budget(2, false),
                "a Kubernetes node can be drained"
            );
        }
        (known.replication_factor, known.under_replicated) = (3, 1);
        known.nodes = vec![Node {
            id: 1,
            incarnation: 3,
            ..Node::default()
        }];
        let weak = |known: &GetClusterResponse| Budget::of_nodes(3, Some(known), Some(0));
        assert_eq!(weak(&known), budget(3, true), "no restart is in progress");
        let restart_lock = |incarnation, expires_ms| RestartLock {
            node_id: 1,
            incarnation,
            expires_ms,
            ..RestartLock::default()
        };
        for (restart_lock, expected) in [
            (restart_lock(3, 1), budget(2, true)),
            // The node has already restarted, or the lock has expired.
            (restart_lock(2, 1), budget(3, true)),
            (restart_lock(3, 0), budget(3, true)),
        ] {
            known.restart_locks = vec![restart_lock];
            assert_eq!(weak(&known), expected);
        }
    }
}
