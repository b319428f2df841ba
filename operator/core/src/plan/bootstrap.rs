//! Plans without cluster metadata: creates a new cluster, or starts the nodes of an existing one.

use super::volume_replacement::outdated_claim;
use super::{Plan, PlanInput, Step, members};
use crate::model::{Action, DesiredMember, Disk, Phase};

/// Plans the remaining steps to create a cluster.
pub fn new_cluster(input: &PlanInput<'_>, cluster_id: &str, is_formed: bool, plan: &mut Plan) {
    let members = members::initial(input.cluster);
    let nodes = &input.inventory.nodes;
    // A node that has not started yet is prepared again if its zone or group has changed, for
    // example because the zone has no Kubernetes nodes.
    let is_due = |member: &&DesiredMember| {
        nodes.get(&member.id).is_none_or(|node| {
            let is_as_wanted = (&node.zone, &node.group) == (&member.zone, &member.group);
            !is_formed && node.phase == Phase::Absent && !is_as_wanted
        })
    };
    let due: Vec<DesiredMember> = members.iter().filter(is_due).cloned().collect();
    if !due.is_empty() {
        plan.steps.push(Step::Platform(Action::Prepare {
            cluster_id: cluster_id.to_owned(),
            members: due.clone(),
        }));
    }
    for member in &members {
        // No provisioner may ever accept this claim. It has no volume, so nothing is lost.
        let claim = outdated_claim(input, member.id);
        if !is_formed && claim.is_some_and(|claim| claim.capacity == 0) {
            let (id, deletes_disk) = (member.id, true);
            plan.steps
                .push(Step::Platform(Action::Forget { id, deletes_disk }));
            continue;
        }
        let node = nodes.get(&member.id);
        // A node that is prepared again starts once the change has been observed.
        let revision = revision(input, member);
        if node.is_some_and(|node| !input.needs_start(node, &revision) || due.contains(member)) {
            continue;
        }
        if is_formed && node.is_none_or(|node| node.disk == Disk::Empty) {
            plan.identity_lost.push(member.id);
        } else if node.is_none_or(|node| node.disk != Disk::Unknown) {
            plan.steps.push(input.start(member.id, revision));
        }
    }
    bootstrap(input, is_formed, plan);
}

fn revision(input: &PlanInput<'_>, member: &DesiredMember) -> String {
    input
        .cluster
        .group(&member.group)
        .map(|group| group.revision.clone())
        .unwrap_or_default()
}

/// Starts the stopped nodes of an existing cluster. This must work without a metadata quorum.
pub fn start_all(input: &PlanInput<'_>, plan: &mut Plan) {
    for node in input.inventory.nodes.values() {
        let group = input.cluster.group(&node.group);
        let revision = group
            .or(input.cluster.groups.first())
            .map(|group| group.revision.clone())
            .unwrap_or_default();
        if !input.needs_start(node, &revision) {
            continue;
        }
        match node.disk {
            Disk::Used => plan.steps.push(input.start(node.id, revision)),
            Disk::Empty if members::may_be_initial_member(input.inventory, node.id) => {
                plan.identity_lost.push(node.id);
            }
            Disk::Empty | Disk::Unknown => {}
        }
    }
}

/// Plans the `Bootstrap` call once all initial members run and none belongs to a cluster.
pub fn bootstrap(input: &PlanInput<'_>, is_formed: bool, plan: &mut Plan) {
    let members = members::for_bootstrap(input.cluster, input.inventory);
    let is_fresh = |member: &DesiredMember| {
        let node = input.view.nodes.get(&member.id);
        node.is_some_and(|node| {
            !node.is_late && !node.identity.joined && !node.identity.bootstrapped
        })
    };
    let lowest = members.iter().map(|member| member.id).min();
    // A surplus node, prepared for an earlier spec, may already belong to a cluster.
    let none_has_joined = input
        .view
        .nodes
        .values()
        .all(|node| !node.identity.joined && !node.identity.bootstrapped);
    if let Some(on) = lowest
        && none_has_joined
        && members.iter().all(is_fresh)
    {
        let mark = (!is_formed).then(|| {
            Step::Platform(Action::MarkFormed {
                initial_members: members.iter().map(|member| member.id).collect(),
            })
        });
        plan.steps
            .extend(mark.into_iter().chain([Step::Bootstrap { on }]));
    }
}
