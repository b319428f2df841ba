//! Stops all nodes for `spec.hibernate`.
//!
//! ```text
//! serving ─ hibernate ─► Stopping ─ no process is left ─► Stopped ─ wake ─► start all nodes
//! ```
//!
//! The nodes stop together and without the restart lock, because the cluster is meant to become
//! unavailable. A write is on the disks of a quorum before it is acknowledged, so none is lost.
//! Waking needs no step of its own: it is the start of a cluster whose nodes are all down.
//!
//! Invariant: no other step is planned meanwhile. In particular, no stopped node is marked as
//! failed, replaced or deleted.

use kv_proto::admin::MembershipState;

use super::{Hibernation, Plan, PlanInput, Step, rotation};
use crate::model::{Action, Disk, NodeObject, Phase};

/// Returns the plan of a cluster that hibernates, or `None` if its nodes must keep running.
pub(super) fn plan(input: &PlanInput<'_>) -> Option<Plan> {
    if !input.cluster.hibernates {
        return None;
    }
    let inventory = input.inventory;
    // Kubernetes would start a node again whose pod is merely failing.
    let may_run = |node: &&NodeObject| match &inventory.resources {
        Some(resources) if resources.scaled_up.contains(&node.id) => true,
        _ => matches!(node.phase, Phase::Starting | Phase::Running),
    };
    // A deleted volume exists only as long as its pod, so its data must move to a new node first.
    let is_doomed = |node: &NodeObject| {
        let mut members = input.view.cluster.iter().flat_map(|known| &known.nodes);
        node.disk == Disk::Used
            && inventory.volume_deleted.contains(&node.id)
            && !members
                .any(|member| member.id == node.id.0 && member.state() == MembershipState::Removed)
    };
    if inventory.nodes.values().filter(may_run).any(is_doomed) {
        return None;
    }
    let is_left = |node: &&NodeObject| may_run(node) || node.phase != Phase::Absent;
    let left = inventory.nodes.values().filter(is_left);
    let left: Vec<_> = left.map(|node| node.id).collect();
    // A paused cluster keeps serving, and its status must say so.
    if input.cluster.is_paused && !left.is_empty() {
        return None;
    }
    let running = inventory.nodes.values().filter(may_run);
    let stops = running.map(|node| Step::Platform(Action::Stop(node.id)));
    let rotation = rotation::rotate_while_stopped(input).filter(|_| left.is_empty());
    Some(Plan {
        steps: stops
            .chain(rotation.map(Action::RotationStep).map(Step::Platform))
            .collect(),
        hibernation: Some(if left.is_empty() {
            Hibernation::Stopped
        } else {
            Hibernation::Stopping(left)
        }),
        ..Plan::default()
    })
}
