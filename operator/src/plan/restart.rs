//! Restarts, one by one, each by the cluster's one permit.
//!
//! ```text
//! outdated ─► AcquireRestartLock ─given─► the process ends in order ─► Start with the new revision ─► registered anew, caught up: the permit ends
//!                │                                                                                                        │
//!                └─ not given: a group would lose its quorum, or the one before is not caught up as its peers see it ◄────┘
//! ```
//!
//! The permit lives in the metadata: who dies in between finds it there. The metadata leader takes it back once the node's peers see it caught up, which is later
//! than the node calls itself ready. Only that of a node that has left is given back from here. A process that is down anyway is just started with what
//! is wanted now, so that a corrected spec takes hold at once.
//!
//! Outside of maintenance windows only who was ordered by a person asks for the permit, and who has it already.
//!
//! A process that runs and is silent may serve others still, or begin to serve: it is left alone, and told of. A person who orders its restart has
//! it ended all the same, whoever else is down, as soon as the cluster gives the permit.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_ring::NodeId;

use super::lifecycle::Scene;
use super::{Activity, Plan, Step};
use crate::model::{NodeObject, Phase};

/// A node that was up and has been missed for so long hangs.
const SILENT_MS: u64 = 30_000;
/// One that was not up before it was missed may read its log for so long before it says anything.
const BEGINS_FOR: Duration = Duration::from_secs(300);

/// Plans the next restart.
pub(super) fn restart(scene: &Scene<'_>, plan: &mut Plan) {
    if let Some(restart_lock) = &scene.known.restart_lock {
        let id = NodeId(restart_lock.node_id);
        if restart_lock.node_id != 0 && !scene.nodes.contains_key(&id) {
            plan.steps.push(Step::ReleaseRestartLock {
                id,
                incarnation: restart_lock.incarnation,
            });
        }
        if restart_lock.node_id != 0 && restart_lock.expires_ms > scene.world.now_ms {
            plan.activity = Some(Activity::Restarting);
        }
    }
    let outdated = in_time(scene, outdated(scene), plan);
    let Some(&first) = outdated.first() else {
        return;
    };
    plan.activity = Some(Activity::Restarting);
    // Nobody else is restarted while one is silent. The one that has the permit goes before others, so that it does not lapse.
    let silent = outdated.iter().copied().filter(|&id| is_silent(scene, id));
    let silent = silent.min_by_key(|&id| !is_requested(scene, id));
    let restart_lock = scene
        .known
        .restart_lock
        .as_ref()
        .map(|restart_lock| NodeId(restart_lock.node_id));
    let restart_lock = restart_lock.filter(|id| outdated.contains(id));
    let id = silent.or(restart_lock).unwrap_or(first);
    let others_are_up = scene
        .membership
        .keep
        .keys()
        .all(|&other| other == id || is_ready(scene, other) || finds_no_room(scene, other));
    if silent.is_some() {
        let name = scene.name(id);
        plan.waiting.push(if is_requested(scene, id) {
            format!(
                "{name} does not answer: its process is ended once every partition does without it, or at once with \
                 spec.disruption.allowUnavailable; if that does not help, `replace` it"
            )
        } else {
            format!("{name} does not answer: `restart` ends its process, `replace` has another take its place")
        });
    }
    // One that was ended has time to come back for as long as its permit lasts.
    let is_to_end = silent.is_some() && is_requested(scene, id) && !is_at_hand(scene, id);
    if !is_to_end && !is_old_one_running(scene, id) {
        return;
    }
    // One that is silent is among those that others wait for: of two neither would end. The permit alone tells whether it is needed.
    if is_to_end || others_are_up {
        // Of the group that it is to be in: its object may still name the one before.
        let group = scene.membership.keep.get(&id);
        let group = group.and_then(|group| scene.world.cluster.group(group));
        plan.steps.push(Step::Restart {
            id,
            incarnation: scene.nodes[&id].member.incarnation,
            revision: group
                .map(|group| group.revision.clone())
                .unwrap_or_default(),
        });
    } else {
        let name = scene.name(id);
        plan.waiting
            .push(format!("{name} is restarted once all other nodes are up"));
    }
}

/// Those of the outdated that may be restarted now. What the others wait for is told.
fn in_time(scene: &Scene<'_>, outdated: Vec<NodeId>, plan: &mut Plan) -> Vec<NodeId> {
    let Some(window) = scene.world.window() else {
        return outdated;
    };
    let (held, now): (Vec<NodeId>, Vec<NodeId>) = outdated
        .into_iter()
        .partition(|&id| waits_for_window(scene, id));
    if !held.is_empty() {
        let held: BTreeSet<NodeId> = held.into_iter().collect();
        plan.is_outside_window = true;
        plan.waiting.push(format!(
            "the restart of {} waits for {window} (spec.maintenance)",
            scene.names(&held)
        ));
    }
    now
}

/// Whether its restart begins within a window only: nobody ordered it, and it is not under way.
pub(super) fn waits_for_window(scene: &Scene<'_>, id: NodeId) -> bool {
    !is_requested(scene, id) && !is_at_hand(scene, id)
}

/// Whether it has the permit for the end of the very incarnation that runs.
fn is_at_hand(scene: &Scene<'_>, id: NodeId) -> bool {
    let restart_lock = scene.known.restart_lock.as_ref();
    restart_lock.is_some_and(|restart_lock| {
        restart_lock.node_id == id.0
            && restart_lock.expires_ms > scene.world.now_ms
            && restart_lock.incarnation == scene.nodes[&id].member.incarnation
    })
}

/// Who should run as something else, by id.
pub(super) fn outdated(scene: &Scene<'_>) -> Vec<NodeId> {
    scene
        .membership
        .keep
        .keys()
        .copied()
        .filter(|&id| is_outdated(scene, id))
        .collect()
}

/// Whether the very incarnation that is to end runs. One that was started just now has not registered yet, and must not be taken for it. One that
/// another group has taken over is restarted once its object says so: it starts with what that group has.
fn is_old_one_running(scene: &Scene<'_>, id: NodeId) -> bool {
    let entry = &scene.nodes[&id];
    let group = scene.membership.keep.get(&id);
    let is_running = entry.object.is_some_and(|object| {
        object.phase == Phase::Running && group.is_none_or(|group| *group == object.group)
    });
    let said = scene.world.view.nodes.get(&id).filter(|node| !node.is_late);
    is_running && said.is_some_and(|node| node.identity.incarnation == entry.member.incarnation)
}

/// Whether a process runs that neither we nor its peers have heard for a while.
fn is_silent(scene: &Scene<'_>, id: NodeId) -> bool {
    let entry = &scene.nodes[&id];
    let since = entry.member.down_since_ms;
    // One that was up before it was missed has begun.
    let missed_for = Duration::from_millis(scene.world.now_ms.saturating_sub(since));
    let has_begun = |object: &NodeObject| {
        object.phase == Phase::Running && { object.runs_for }
            .is_none_or(|time| time >= BEGINS_FOR || time > missed_for)
    };
    entry.object.is_some_and(has_begun)
        && !scene.world.view.nodes.contains_key(&id)
        && since > 0
        && missed_for >= Duration::from_millis(SILENT_MS)
}

/// Whether it never served, since there is no room for it: the others may make some by their restart.
fn finds_no_room(scene: &Scene<'_>, id: NodeId) -> bool {
    scene.nodes[&id].member.incarnation == 0 && scene.world.inventory.refused.contains(&id)
}

fn is_ready(scene: &Scene<'_>, id: NodeId) -> bool {
    let node = scene.world.view.nodes.get(&id).filter(|node| !node.is_late);
    node.is_some_and(|node| node.status.as_ref().is_some_and(|status| status.ready))
}

/// Runs as the incarnation that a person wants ended.
fn is_requested(scene: &Scene<'_>, id: NodeId) -> bool {
    let until = scene.world.operations.restart.get(&id.0);
    let entry = scene.nodes.get(&id);
    entry
        .zip(until)
        .is_some_and(|(entry, &until)| entry.member.incarnation <= until)
}

/// Runs with another revision than its group's, or as the incarnation that a person wants ended.
fn is_outdated(scene: &Scene<'_>, id: NodeId) -> bool {
    let Some(entry) = scene.nodes.get(&id) else {
        return false;
    };
    let group = scene
        .membership
        .keep
        .get(&id)
        .and_then(|group| scene.world.cluster.group(group));
    let started = entry
        .object
        .and_then(|object| object.started_revision.as_ref());
    let differs = group
        .zip(started)
        .is_some_and(|(group, started)| group.revision != *started);
    entry.member.incarnation > 0 && (is_requested(scene, id) || differs)
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::{
        GetClusterResponse, GetIdentityResponse, GetNodeStatusResponse, Node, RestartLock,
    };

    use super::*;
    use crate::crd::{KvCluster, KvClusterSpec};
    use crate::model::operations::OperationRequests;
    use crate::model::validate::validate;
    use crate::model::{Addresses, ClusterIdentity, ClusterView, Disk, Inventory, NodeView};
    use crate::plan::{World, plan};
    use crate::platform::local;

    const NOW_MS: u64 = 1_000_000;

    /// A node that runs and is missed.
    #[derive(Clone, Copy)]
    struct Missed {
        id: u64,
        since_ms: u64,
        runs_for: Duration,
    }

    impl Missed {
        /// One that hangs.
        fn of(id: u64) -> Self {
            Self {
                id,
                since_ms: NOW_MS - SILENT_MS,
                runs_for: BEGINS_FOR,
            }
        }
    }

    /// The restarts, and what is waited for, of three nodes that are to be restarted and of which these are missed.
    fn planned(
        missed: &[Missed],
        operations: OperationRequests,
        restart_lock: Option<RestartLock>,
    ) -> (Vec<u64>, String) {
        let missed = |id| missed.iter().find(|missed| missed.id == id);
        let spec = KvClusterSpec {
            nodes: 3,
            restarted_at: Some("now".into()),
            ..KvClusterSpec::default()
        };
        let cluster = validate(&KvCluster::new("rides", spec), local::DEFAULTS).expect("valid");
        let nodes = || (1..).zip(["a", "b", "c"]);
        let member = |(id, zone): (u64, &str)| Node {
            id,
            name: format!("rides-{id}"),
            zone: zone.into(),
            weight: 1,
            state: missed(id).map_or("Up", |_| "Down").into(),
            down_since_ms: missed(id).map_or(0, |missed| missed.since_ms),
            incarnation: 1,
            ..Node::default()
        };
        let object = |(id, zone): (u64, &str)| NodeObject {
            id: NodeId(id),
            name: format!("rides-{id}"),
            zone: zone.into(),
            group: "default".into(),
            started_revision: Some("before".into()),
            host: String::new(),
            addresses: Addresses::default(),
            phase: Phase::Running,
            disk: Disk::Used,
            pid: None,
            runs_for: missed(id).map(|missed| missed.runs_for),
            trouble: None,
            is_retired: false,
        };
        let inventory = Inventory {
            identity: Some(ClusterIdentity {
                cluster_id: "c".into(),
                is_formed: true,
                founders: BTreeSet::new(),
            }),
            nodes: nodes().map(|node| (NodeId(node.0), object(node))).collect(),
            ..Inventory::default()
        };
        let answer = NodeView {
            identity: GetIdentityResponse {
                joined: true,
                incarnation: 1,
                ..GetIdentityResponse::default()
            },
            status: Some(GetNodeStatusResponse {
                ready: true,
                ..GetNodeStatusResponse::default()
            }),
            is_late: false,
        };
        let answering = (1..=3).filter(|&id| missed(id).is_none());
        let view = ClusterView {
            nodes: answering.map(|id| (NodeId(id), answer.clone())).collect(),
            cluster: Some(GetClusterResponse {
                nodes: nodes().map(member).collect(),
                replication_factor: 3,
                restart_lock,
                ..GetClusterResponse::default()
            }),
            progress: None,
        };
        let plan = plan(&World {
            cluster: &cluster,
            inventory: &inventory,
            view: &view,
            operations: &operations,
            now_ms: NOW_MS,
            fresh_id: "",
            soaking: None,
        });
        let restarted = plan.steps.iter().filter_map(|step| match step {
            Step::Restart { id, .. } => Some(id.0),
            _ => None,
        });
        (restarted.collect(), plan.waiting.join("; "))
    }

    /// The order to end nodes as they run now.
    fn prepared<const N: usize>(ids: [u64; N]) -> OperationRequests {
        OperationRequests {
            restart: ids.map(|id| (id, 1)).into(),
            ..OperationRequests::default()
        }
    }

    #[test]
    fn a_process_that_hangs_is_told_of_and_ended_once_a_person_orders_it() {
        let hangs = [Missed::of(2)];
        let (restarted, waits) = planned(&hangs, OperationRequests::default(), None);
        assert_eq!(restarted, [0; 0]);
        assert!(
            waits.contains("rides-2 does not answer: `restart` ends"),
            "{waits}"
        );

        let (restarted, waits) = planned(&hangs, prepared([2]), None);
        assert_eq!(restarted, [2], "before the first, which would wait for it");
        assert!(
            waits.contains("rides-2 does not answer: its process is ended"),
            "{waits}"
        );

        // It was told to end just now.
        let restart_lock = |expires_ms| RestartLock {
            node_id: 2,
            incarnation: 1,
            expires_ms,
            ..RestartLock::default()
        };
        let restarted = |restart_lock| planned(&hangs, prepared([2]), Some(restart_lock)).0;
        assert_eq!(restarted(restart_lock(NOW_MS + 1)), [0; 0]);
        assert_eq!(restarted(restart_lock(NOW_MS)), [2]);
    }

    #[test]
    fn a_process_that_begins_is_not_ended_for_the_silence_before_it() {
        let hangs = Missed::of(2);
        let begins = Missed {
            since_ms: 1,
            runs_for: BEGINS_FOR - Duration::from_secs(1),
            ..hangs
        };
        let just_missed = Missed {
            since_ms: hangs.since_ms + 1,
            ..hangs
        };
        for missed in [begins, just_missed] {
            let (restarted, waits) = planned(&[missed], prepared([2]), None);
            assert_eq!(restarted, [0; 0]);
            assert!(
                waits.contains("rides-1 is restarted once all other nodes are up"),
                "{waits}"
            );
        }
        let was_up = Missed {
            runs_for: Duration::from_millis(SILENT_MS + 1),
            ..hangs
        };
        assert_eq!(planned(&[was_up], prepared([2]), None).0, [2]);
    }

    #[test]
    fn of_two_that_hang_the_one_that_is_ordered_is_ended() {
        let hang = [2, 3].map(Missed::of);
        let restarted = |operations| planned(&hang, operations, None).0;
        assert_eq!(restarted(prepared([3])), [3]);
        assert_eq!(restarted(prepared([2, 3])), [2], "the permit is for one");
        assert_eq!(restarted(OperationRequests::default()), [0; 0]);
    }
}
