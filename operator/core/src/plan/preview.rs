//! Computes the effects of a spec without applying it.

use std::collections::BTreeMap;

use kv_proto::admin::{Arc, GetClusterResponse, GetProgressResponse};
use kv_ring::{MemberState, NodeId, NodeSpec, Ring, Token};

use super::PlanInput;
use super::lifecycle::PlanContext;
use super::members;
use super::membership::Vacancy;
use super::spread::single_point_of_failure;
use super::tokens::{self, MembershipChanges};
use crate::model::DesiredMember;
use crate::model::WEIGHT_DEFAULT;
use crate::plural::plural;

/// The expected effects of a spec.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    /// The nodes that would be added.
    pub join: Vec<JoiningNode>,
    /// The names of the nodes that would leave.
    pub leave: Vec<String>,
    /// The names of the nodes that would restart.
    pub restart: Vec<String>,
    /// The restarts that would wait for a maintenance window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Waiting>,
    /// The number of tokens that would be added, removed or reassigned.
    pub tokens: usize,
    /// The replication factor before and after the change.
    pub replication_factor: (u32, u32),
    /// The other cluster-wide settings that would change, each as `field: old -> new`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
    /// The number of partition replicas that would move.
    pub partitions: u64,
    /// The total size of those replicas.
    pub bytes: u64,
    /// The estimated duration of the moves, if known.
    pub eta_seconds: Option<u64>,
    /// The consequences that the other fields do not show.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The reasons why the change would be rejected or delayed.
    pub forbidden: Vec<String>,
}

/// Restarts that wait for a maintenance window.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// The names of the nodes.
    pub restart: Vec<String>,
    /// The opening time of the window, as RFC 3339 in UTC.
    pub until: String,
}

/// A node that would be added.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JoiningNode {
    /// The expected name. It changes if another node is added first.
    pub name: String,
    /// The zone in which the node would run.
    pub zone: String,
    /// The name of its group.
    pub group: String,
}

/// The assumed bandwidth per node, in bytes per second, if no limit is set.
const RATE_ASSUMED: f64 = 50e6;
/// The assumed rate at which a cluster moves replicas, apart from copying their data.
const REPLICAS_PER_SECOND: u64 = 100;

/// Compares the observed state with the spec in `input.cluster`.
#[must_use]
pub fn preview(
    input: &PlanInput<'_>,
    known: &GetClusterResponse,
    progress: Option<&GetProgressResponse>,
) -> Preview {
    let context = PlanContext::of(input, known);
    let replication_factor = (known.replication_factor, input.cluster.replication_factor());
    let mut preview = Preview {
        replication_factor,
        ..Preview::default()
    };
    if let Some(settings) = &known.settings {
        preview.settings = super::explain::setting_changes(settings, &input.cluster.settings);
    }
    let highest = known.nodes.iter().map(|node| node.id).max().unwrap_or(0);
    let mut members: Vec<DesiredMember> = Vec::new();
    for (id, Vacancy { group, zone }) in (highest + 1..).zip(&context.membership.join) {
        let name = members::name(input.cluster, id);
        preview.join.push(JoiningNode {
            name: name.clone(),
            zone: zone.clone(),
            group: group.clone(),
        });
        members.push(DesiredMember {
            id: NodeId(id),
            name,
            zone: zone.clone(),
            group: group.clone(),
        });
    }
    preview.leave = context
        .membership
        .leave
        .iter()
        .map(|&id| context.name(id))
        .collect();
    preview.notes = volume_notes(&context);
    preview.forbidden.extend(context.volumes.waiting.clone());
    let outdated = super::restart::outdated(&context);
    preview.restart = outdated.iter().map(|&id| context.name(id)).collect();
    preview.waiting = waiting(&context, &outdated);
    match rings(&context, &members) {
        Ok((before, after)) => {
            estimate_moves(&mut preview, &before, &after, known, progress);
            preview.notes.extend(zone_warning(input, &after));
            // The free space of new nodes is unknown, so space is checked only if none are added.
            if members.is_empty() && !context.membership.leave.is_empty() {
                preview.forbidden.extend(context.lack_of_space(&before));
            }
        }
        Err(error) => preview
            .forbidden
            .push(format!("cannot plan the tokens: {error}")),
    }
    preview
}

/// Describes the volumes that would be replaced or expanded.
fn volume_notes(context: &PlanContext<'_>) -> Vec<String> {
    let mut notes = Vec::new();
    let volumes = &context.volumes;
    if !volumes.outdated.is_empty() && volumes.waiting.is_none() {
        notes.push(format!(
            "to get new volumes, these nodes are replaced one at a time: {}; the other lines cover \
             only the first of them",
            context.names(&volumes.outdated)
        ));
    }
    if !volumes.too_small.is_empty() {
        notes.push(format!(
            "the volume of {} grows to {}, if its storage class allows expansion",
            context.names(&volumes.too_small),
            context.input.cluster.workload.size
        ));
    }
    notes
}

/// Warns if the ring could not tolerate the failure of a zone, although the spec implies that.
fn zone_warning(input: &PlanInput<'_>, ring: &Ring) -> Option<String> {
    let (cluster, factor) = (input.cluster, input.cluster.replication_factor());
    let zone = single_point_of_failure(ring, factor, |node| node.zone.as_str());
    let zone = zone.filter(|_| cluster.spans_zones() && factor >= 3)?;
    Some(format!("the failure of zone {zone} would stop partitions"))
}

/// Returns the restarts that must wait for a maintenance window, if there are any.
fn waiting(context: &PlanContext<'_>, outdated: &[NodeId]) -> Option<Waiting> {
    let until = context.input.next_window()?.to_string();
    let held = outdated
        .iter()
        .filter(|&&id| super::restart::waits_for_window(context, id));
    let restart: Vec<String> = held.map(|&id| context.name(id)).collect();
    (!restart.is_empty()).then_some(Waiting { restart, until })
}

/// Returns the current ring and the ring that the spec would produce.
fn rings(
    context: &PlanContext<'_>,
    members: &[DesiredMember],
) -> Result<(Ring, Ring), tokens::Error> {
    let before = tokens::ring(context.known)?;
    let weight = |group: &str| {
        context
            .input
            .cluster
            .group(group)
            .map_or(WEIGHT_DEFAULT, |group| group.weight)
    };
    let mut ring = before.clone();
    for member in members {
        let spec = NodeSpec {
            id: member.id,
            zone: member.zone.as_str().into(),
            host: format!("host-{}", member.id).into(),
            weight: weight(&member.group),
        };
        ring = ring.with_member(spec.member(MemberState::Up, Vec::new()))?;
    }
    // Add the joining nodes that have not been described yet.
    for (&id, group) in &context.membership.keep {
        if ring.member(id).is_none() {
            let spec = NodeSpec {
                id,
                zone: context.nodes[&id].zone().into(),
                host: format!("host-{id}").into(),
                weight: weight(group),
            };
            ring = ring.with_member(spec.member(MemberState::Up, Vec::new()))?;
        }
    }
    let holds_data = |id: &NodeId| {
        ring.member(*id)
            .is_some_and(|member| !member.tokens.is_empty())
    };
    let empty = context
        .membership
        .keep
        .iter()
        .filter(|(id, _)| !holds_data(id))
        .map(|(&id, group)| (id, weight(group)));
    let new = members
        .iter()
        .map(|member| (member.id, weight(&member.group)));
    let changed = context.membership.keep.iter().filter(|(id, group)| {
        ring.member(**id)
            .is_some_and(|member| holds_data(id) && member.weight != weight(group))
    });
    let changes = MembershipChanges {
        join: empty.chain(new).collect(),
        leave: context
            .membership
            .leave
            .iter()
            .filter(|id| holds_data(id))
            .copied()
            .collect(),
        replace: Vec::new(),
        reweight: changed.map(|(&id, group)| (id, weight(group))).collect(),
    };
    let after = match tokens::change(&ring, &changes, context.input.cluster.replication_factor())? {
        Some(change) => tokens::after(&ring, &change)?,
        None => ring,
    };
    Ok((before, after))
}

fn estimate_moves(
    preview: &mut Preview,
    before: &Ring,
    after: &Ring,
    known: &GetClusterResponse,
    progress: Option<&GetProgressResponse>,
) {
    let owners = |ring: &Ring| -> BTreeMap<Token, NodeId> {
        let members = ring.members().iter();
        members
            .flat_map(|member| member.tokens.iter().map(|&token| (token, member.id)))
            .collect()
    };
    let (old, new) = (owners(before), owners(after));
    let changed = new
        .iter()
        .filter(|(token, owner)| old.get(token) != Some(owner))
        .count();
    preview.tokens = changed + old.keys().filter(|token| !new.contains_key(token)).count();
    let (from, to) = preview.replication_factor;
    let count = |replication_factor: u32| usize::try_from(replication_factor).unwrap_or(1);
    let arcs: Vec<(Token, &Arc)> = progress
        .iter()
        .flat_map(|progress| &progress.arcs)
        .filter_map(|arc| Some((arc.token.parse().ok()?, arc)))
        .collect();
    let arrivals = |at: Token| {
        let holders = before.placement(at, count(from));
        let wanted = after.placement(at, count(to));
        u64::try_from(wanted.iter().filter(|id| !holders.contains(id)).count()).unwrap_or(0)
    };
    if arcs.is_empty() {
        // Without sizes per arc, assume that data is spread evenly.
        let all: u64 = known.nodes.iter().map(|node| node.bytes).sum();
        let replicas: u64 = known.nodes.iter().map(|node| node.replicas).sum();
        let grown = (f64::from(to) - f64::from(from)).max(0.0);
        let fraction = kv_ring::diff::moved_fraction(before, after, count(from.min(to))) + grown;
        let part = |sum: u64| scale(sum, fraction / f64::from(from.max(1)));
        (preview.partitions, preview.bytes) = (part(replicas), part(all));
    } else {
        preview.partitions = arcs
            .iter()
            .map(|(at, arc)| arc.partitions * arrivals(*at))
            .sum();
        preview.bytes = arcs.iter().map(|(at, arc)| arc.bytes * arrivals(*at)).sum();
    }
    let limit = known
        .settings
        .as_ref()
        .map_or(0, |settings| settings.move_bytes_per_second);
    let nodes = after
        .members()
        .iter()
        .filter(|member| member.is_placeable())
        .count()
        .max(1);
    let rate = if limit > 0 {
        lossy(limit)
    } else {
        RATE_ASSUMED
    };
    let copy_seconds = scale(
        preview.bytes,
        1.0 / (rate * lossy(u64::try_from(nodes).unwrap_or(1))),
    );
    preview.eta_seconds = Some(copy_seconds + preview.partitions / REPLICAS_PER_SECOND);
    let left = u64::try_from(nodes).unwrap_or(0);
    if u64::from(to) > left {
        preview.forbidden.push(format!(
            "replication factor {to} needs as many nodes, but only {left} would hold data; add \
             nodes or lower spec.replicationFactor"
        ));
    }
    // The count includes new groups that have not reported yet. A group that lost its quorum before
    // the metadata leader was elected never reports either, but then a node is down.
    let is_any_down = known
        .nodes
        .iter()
        .any(|node| node.down_since_ms > 0 && node.replicas > 0);
    if known.without_quorum > 0 && (known.has_all_reports || is_any_down) {
        preview.forbidden.push(format!(
            "{} no quorum and cannot move; start the nodes that hold the replicas",
            plural(
                known.without_quorum,
                "Raft group (a partition or the cluster metadata) has",
                "Raft groups (partitions or the cluster metadata) have"
            )
        ));
    }
}

#[expect(clippy::cast_precision_loss, reason = "an estimate")]
fn lossy(number: u64) -> f64 {
    number as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "an estimate, never negative"
)]
fn scale(number: u64, factor: f64) -> u64 {
    (lossy(number) * factor).round() as u64
}

#[cfg(test)]
mod tests;
