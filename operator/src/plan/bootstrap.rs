//! Until there are metadata to go by: the nodes of a new cluster, and processes that are down.

use super::members;
use super::{Plan, Step, World};
use crate::model::{DesiredMember, Disk, Phase};

/// Plans what is missing of a cluster that is not made yet.
pub fn new_cluster(world: &World<'_>, cluster_id: &str, is_formed: bool, plan: &mut Plan) {
    let members = members::initial(world.cluster);
    let nodes = &world.inventory.nodes;
    // A zone that has no workers is corrected before anybody runs there.
    let is_due = |member: &&DesiredMember| {
        nodes.get(&member.id).is_none_or(|node| {
            let is_as_wanted = (&node.zone, &node.group) == (&member.zone, &member.group);
            !is_formed && node.phase == Phase::Absent && !is_as_wanted
        })
    };
    let due: Vec<DesiredMember> = members.iter().filter(is_due).cloned().collect();
    if !due.is_empty() {
        plan.steps.push(Step::Prepare {
            cluster_id: cluster_id.to_owned(),
            members: due.clone(),
        });
    }
    for member in &members {
        let node = nodes.get(&member.id);
        // One that is corrected starts once it is seen as it should be.
        if node.is_some_and(|node| node.phase != Phase::Absent || due.contains(member)) {
            continue;
        }
        if is_formed && node.is_none_or(|node| node.disk == Disk::Empty) {
            plan.identity_lost.push(member.id);
        } else if node.is_none_or(|node| node.disk != Disk::Unknown) {
            plan.steps.push(Step::Start {
                id: member.id,
                revision: revision(world, member),
            });
        }
    }
    bootstrap(world, is_formed, plan);
}

fn revision(world: &World<'_>, member: &DesiredMember) -> String {
    world
        .cluster
        .group(&member.group)
        .map(|group| group.revision.clone())
        .unwrap_or_default()
}

/// Starts what is down of a cluster that was made, while its metadata are not to be had: repair does not need health.
pub fn start_all(world: &World<'_>, plan: &mut Plan) {
    for node in world
        .inventory
        .nodes
        .values()
        .filter(|node| node.phase == Phase::Absent)
    {
        match node.disk {
            Disk::Used => {
                let group = world
                    .cluster
                    .group(&node.group)
                    .or(world.cluster.groups.first());
                let revision = group
                    .map(|group| group.revision.clone())
                    .unwrap_or_default();
                plan.steps.push(Step::Start {
                    id: node.id,
                    revision,
                });
            }
            Disk::Empty if members::may_be_founder(world.inventory, node.id) => {
                plan.identity_lost.push(node.id);
            }
            Disk::Empty | Disk::Unknown => {}
        }
    }
}

/// The steps that make a cluster of nodes that all run and know of none.
pub fn bootstrap(world: &World<'_>, is_formed: bool, plan: &mut Plan) {
    let members = members::founders(world.cluster, world.inventory);
    let is_fresh = |member: &DesiredMember| {
        let node = world.view.nodes.get(&member.id);
        node.is_some_and(|node| {
            !node.is_late && !node.identity.joined && !node.identity.bootstrapped
        })
    };
    let lowest = members.iter().map(|member| member.id).min();
    // A node more than the seats, prepared for another number of them, may know of a cluster that these don't.
    let is_whole = world
        .view
        .nodes
        .values()
        .all(|node| !node.identity.joined && !node.identity.bootstrapped);
    if let Some(on) = lowest
        && is_whole
        && members.iter().all(is_fresh)
    {
        let mark = (!is_formed).then(|| Step::MarkFormed {
            founders: members.iter().map(|member| member.id).collect(),
        });
        plan.steps
            .extend(mark.into_iter().chain([Step::Bootstrap { on }]));
    }
}
