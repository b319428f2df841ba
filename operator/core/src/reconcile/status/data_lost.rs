//! The condition `DataLost`. It is true once waiting cannot bring the data back.

use kv_crd::condition::{ConditionType, ConditionUpdate, Reason};
use kv_ring::NodeId;

use super::backup::listed;
use super::inputs::{Inputs, name_of, names_of};
use crate::model::{Disk, NodeObject};
use crate::plan::Blocked;

pub fn data_lost(inputs: &Inputs<'_>) -> ConditionUpdate {
    let type_ = ConditionType::DataLost;
    if let Some(Blocked::DataLost { cluster_id }) = &inputs.plan.nodes().blocked {
        return ConditionUpdate::yes(
            type_,
            Reason::AllVolumesEmpty,
            format!(
                "all volumes of cluster {cluster_id} are empty, so no nodes are started. Restore \
             the volumes, or permanently abandon the data with \
             `kubectl ringkv reinitialize --confirm-data-loss {cluster_id}` \
             (locally, `kv-operator local reinitialize`)"
            ),
        );
    }
    match lost_metadata(inputs).or_else(|| lost_partitions(inputs)) {
        Some(message) => ConditionUpdate::yes(type_, Reason::MajorityLost, message),
        None => ConditionUpdate::no(type_, Reason::DataPresent, ""),
    }
}

/// Whether a node that has held data can never start again.
fn is_gone(inputs: &Inputs<'_>, id: NodeId) -> bool {
    let inventory = inputs.observed.inventory();
    let has_started = inputs.member(id.0).is_some_and(|it| it.incarnation > 0);
    let is_unusable =
        |node: &NodeObject| node.is_retired || has_started && node.disk == Disk::Empty;
    let object = inventory.nodes.get(&id);
    !inputs.observed.view().nodes.contains_key(&id)
        && (object.map_or(has_started, is_unusable)
            || inputs.plan.nodes().identity_lost.contains(&id))
}

fn lost_metadata(inputs: &Inputs<'_>) -> Option<String> {
    let nodes = &inputs.observed.inventory().nodes;
    let known = inputs.observed.view().cluster.as_ref();
    // Without the metadata, the voters are unknown, and any node may be one. The reported leader
    // proves nothing, because a survivor names the last one that it knew for some seconds.
    let voters: Vec<NodeId> = match known.filter(|known| !known.meta_voters.is_empty()) {
        Some(known) => known.meta_voters.iter().copied().map(NodeId).collect(),
        None => nodes.keys().copied().collect(),
    };
    let gone = voters.iter().copied().filter(|id| is_gone(inputs, *id));
    let gone: Vec<NodeId> = gone.collect();
    (!gone.is_empty() && 2 * gone.len() >= voters.len()).then(|| {
        format!(
            "the volumes of {} are lost or corrupt, so the cluster metadata has lost its majority \
             and the cluster cannot serve again. Run `kubectl ringkv salvage` (locally, \
             `kv-operator local salvage`) to turn the remaining volumes into a backup, and restore \
             it into a new cluster. Do not delete this cluster before that",
            names_of(nodes, &gone)
        )
    })
}

fn lost_partitions(inputs: &Inputs<'_>) -> Option<String> {
    let known = inputs.observed.view().cluster.as_ref()?;
    let needed = known.nodes.iter().filter(|node| node.blocks_quorum);
    let needed: Vec<NodeId> = needed.map(|node| NodeId(node.id)).collect();
    let is_lost = !known.unavailable.is_empty() && needed.iter().all(|id| is_gone(inputs, *id));
    let nodes = &inputs.observed.inventory().nodes;
    let names: Vec<String> = needed.iter().map(|&id| name_of(nodes, id)).collect();
    // The lists come last, because a long message is cut off.
    is_lost.then(|| {
        format!(
            "some partitions have lost their majority to lost or corrupt volumes. Other tables \
             keep serving. First stop all writes to the affected tables, or to all tables if the \
             list below is incomplete. Run `kubectl ringkv salvage` (locally, `kv-operator local \
             salvage`), and check that it has written a backup. Then run `replace` for each lost \
             node, and `discard-lost --confirm-data-loss {}`, which permanently deletes each \
             affected table in full, including its intact partitions. Restore the tables that it \
             names from the backup. Lost nodes: {}. Affected: {}",
            known.cluster_id,
            listed(&names),
            listed(&known.unavailable)
        )
    })
}
