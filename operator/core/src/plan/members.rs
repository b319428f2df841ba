//! The initial members of a cluster.

use kv_ring::NodeId;

use super::membership::{self, MembershipPlan};
use crate::model::{Cluster, DesiredMember, Inventory, NodeObject};

/// Returns the members of a new cluster, with IDs from 1 to `nodes`.
#[must_use]
pub fn initial(cluster: &Cluster) -> Vec<DesiredMember> {
    let MembershipPlan { join, .. } = membership::diff(cluster, &[]);
    (1..)
        .zip(join)
        .map(|(id, place)| DesiredMember {
            id: NodeId(id),
            name: name(cluster, id),
            zone: place.zone,
            group: place.group,
        })
        .collect()
}

/// Whether a node may be an initial member.
#[must_use]
pub fn may_be_initial_member(inventory: &Inventory, id: NodeId) -> bool {
    let identity = inventory.identity.as_ref();
    identity.is_none_or(|kept| kept.initial_members.contains(&id))
}

/// Returns the initial members. They follow the spec until the identity is marked as formed, and
/// are fixed from then on.
#[must_use]
pub fn for_bootstrap(cluster: &Cluster, inventory: &Inventory) -> Vec<DesiredMember> {
    let is_formed = inventory
        .identity
        .as_ref()
        .is_some_and(|identity| identity.is_formed);
    if !is_formed || inventory.nodes.is_empty() {
        return initial(cluster);
    }
    let member = |node: &NodeObject| DesiredMember {
        id: node.id,
        name: node.name.clone(),
        zone: node.zone.clone(),
        group: node.group.clone(),
    };
    let prepared = inventory.nodes.values();
    prepared
        .filter(|node| may_be_initial_member(inventory, node.id))
        .map(member)
        .collect()
}

/// Returns the name of a node.
#[must_use]
pub fn name(cluster: &Cluster, id: u64) -> String {
    format!("{}-{id}", cluster.name)
}
