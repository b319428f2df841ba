//! Selects the nodes that are replaced because their volumes cannot become what the spec asks for.
//! Kubernetes can neither shrink a volume nor change its storage class.
//!
//! Nodes that have never started go at once. The others go one at a time, in the order of their
//! IDs. The selection depends only on the observed state, so reverting the spec cancels it.

use std::collections::{BTreeMap, BTreeSet};

use kv_proto::admin::GetClusterResponse;
use kv_ring::NodeId;

use super::PlanInput;
use super::lifecycle::Entry;
use crate::model::volume::{self, Claim, MEBIBYTE};

/// The space that a node needs beside its data: the log, the ballast and the reserve.
const OVERHEAD_BYTES: u64 = 512 * MEBIBYTE;
/// On a large volume, they grow to about 3% of its size.
const OVERHEAD_DIVISOR: u64 = 32;

/// The state of the replacement.
#[derive(Debug, Default)]
pub(super) struct VolumeReplacement {
    /// The nodes whose volumes differ from the spec.
    pub outdated: BTreeSet<NodeId>,
    /// The nodes whose volumes stay, and have yet to reach the size in the spec.
    pub too_small: BTreeSet<NodeId>,
    /// The nodes that leave now.
    pub leaving: BTreeSet<NodeId>,
    /// The reason why no node leaves.
    pub waiting: Option<String>,
}

/// Returns the claim of a node, if only a new volume can match the spec.
pub(super) fn outdated_claim(input: &PlanInput<'_>, id: NodeId) -> Option<Claim> {
    let claim = *input.inventory.resources.as_ref()?.claims.get(&id)?;
    let size = volume::bytes(&input.cluster.workload.size);
    claim.needs_replacement(size).then_some(claim)
}

impl VolumeReplacement {
    /// Selects the nodes. `others` must be replaced for other reasons, and go first.
    pub fn of(
        input: &PlanInput<'_>,
        known: &GetClusterResponse,
        nodes: &BTreeMap<NodeId, Entry<'_>>,
        others: &BTreeSet<NodeId>,
    ) -> Self {
        // A node that an administrator keeps empty would get a successor that holds data.
        let is_candidate = |id: &NodeId| {
            !others.contains(id)
                && !input.operations.drain.contains(&id.0)
                && outdated_claim(input, *id).is_some()
        };
        let outdated = nodes.keys().copied().filter(is_candidate);
        let (unused, used): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            outdated.partition(|id| nodes[id].member.incarnation == 0);
        let draining = used.iter().find(|id| nodes[*id].is_draining());
        let first = used.first().filter(|_| others.is_empty());
        // Once a successor exists, the drain checks the space that it really has.
        let has_begun = u32::try_from(nodes.len()).is_ok_and(|all| all > input.cluster.nodes);
        let waiting = match (draining, first) {
            (None, Some(_)) if !has_begun => lack_of_space(input, known, nodes, &used),
            _ => None,
        };
        let next = draining.or(first).filter(|_| waiting.is_none());
        let size = volume::bytes(&input.cluster.workload.size);
        let claims = input.inventory.resources.iter().flat_map(|it| &it.claims);
        let too_small = claims.filter(|(id, claim)| {
            nodes.contains_key(*id) && (1..size).contains(&claim.capacity) && !claim.has_other_class
        });
        Self {
            too_small: too_small.map(|(&id, _)| id).collect(),
            outdated: &unused | &used,
            leaving: unused.iter().chain(next).copied().collect(),
            waiting,
        }
    }
}

/// Returns a message unless the data of each node fits into its new volume. Compactions need a
/// third of the space.
fn lack_of_space(
    input: &PlanInput<'_>,
    known: &GetClusterResponse,
    nodes: &BTreeMap<NodeId, Entry<'_>>,
    outdated: &BTreeSet<NodeId>,
) -> Option<String> {
    let size = volume::bytes(&input.cluster.workload.size);
    let size = size.max(input.cluster.disk_limit_bytes.unwrap_or(0));
    let shrinks = |id: &&NodeId| outdated_claim(input, **id).is_some_and(|it| it.request > size);
    let members = outdated.iter().filter(shrinks).map(|id| nodes[id].member);
    let fullest = members.max_by_key(|member| member.bytes)?;
    if !known.has_all_reports {
        let why = "the volumes will be replaced once all partitions have reported their sizes";
        return Some(why.to_owned());
    }
    let needed = (fullest.bytes / 2).saturating_mul(3);
    let needed = needed.saturating_add(OVERHEAD_BYTES.max(needed / OVERHEAD_DIVISOR));
    (needed > size).then(|| {
        format!(
            "the volumes are not replaced, because the fullest node needs about {}Gi for its data, \
             its log and compactions; raise spec.storage.size, or add nodes",
            needed.div_ceil(1 << 30)
        )
    })
}
