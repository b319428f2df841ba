//! Computes the ideal load of each node for given zones, hosts, weights and replication factor. All
//! balance bounds are relative to it.
//!
//! Placement fixes the number of replicas of a position in each zone and on each host, to within
//! one ([`crate::placement`]). Within these quotas, and with at most one replica per node, the
//! feasible loads form a polytope whose constraints are a tree: cluster, zones, hosts and nodes.
//! Water-filling finds its fairest point: all nodes have the same load per weight, except where a
//! quota prevents it (Fujishige, *Lexicographically optimal base of a polymatroid with respect to a
//! weight vector*, 1980). On a tree, the water level is found from the top down by bisection.

use std::collections::BTreeMap;

use crate::placement::{Quota, Topology};
use crate::{Error, MAX_REPLICAS, NodeId, NodeSpec};

/// The number of bisection steps: enough to find a float's exponent and then every bit of its
/// mantissa.
const BISECTIONS: usize = 120;

/// Returns the ideal load of each node: the fraction of all positions for which it should hold a
/// replica. Each load is at most 1. The loads add up to `replicas`, or to the number of nodes if
/// that is smaller.
///
/// # Errors
/// Returns [`Error::BadReplicas`], [`Error::DuplicateNode`], or the validation error of a node.
pub fn ideal_loads(nodes: &[NodeSpec], replicas: usize) -> Result<BTreeMap<NodeId, f64>, Error> {
    if !(1..=MAX_REPLICAS).contains(&replicas) {
        return Err(Error::BadReplicas { replicas });
    }
    nodes.iter().try_for_each(NodeSpec::validate)?;
    let topology = Topology::new(nodes.iter().map(|node| (&node.zone, &node.host)));
    let weights: Vec<f64> = nodes.iter().map(|node| f64::from(node.weight)).collect();
    let mut loads = BTreeMap::new();
    for (node, load) in nodes.iter().zip(fill(&topology, &weights, replicas)) {
        if loads.insert(node.id, load).is_some() {
            return Err(Error::DuplicateNode { node: node.id });
        }
    }
    Ok(loads)
}

struct HostGroup {
    nodes: Vec<usize>,
    quota: Quota,
}

struct ZoneGroup {
    hosts: Vec<HostGroup>,
    quota: Quota,
}

/// Returns the ideal loads by node index.
pub(crate) fn fill(topology: &Topology, weights: &[f64], replicas: usize) -> Vec<f64> {
    let groups = groups(topology, replicas);
    let lightest = weights.iter().copied().fold(f64::INFINITY, f64::min);
    let on_node = |node: usize, level: f64| (level * weights[node] / lightest).min(1.0);
    let on_host = |host: &HostGroup, level: f64| {
        clamp(
            host.nodes.iter().map(|&node| on_node(node, level)).sum(),
            host.quota,
        )
    };
    let in_zone = |zone: &ZoneGroup, level: f64| {
        clamp(
            zone.hosts.iter().map(|host| on_host(host, level)).sum(),
            zone.quota,
        )
    };

    let mut loads = vec![0.0; weights.len()];
    let total = as_f64(replicas.min(weights.len()));
    let level = level_of(total, |level| {
        groups.iter().map(|zone| in_zone(zone, level)).sum()
    });
    for zone in &groups {
        let total = in_zone(zone, level);
        let level = level_of(total, |level| {
            zone.hosts.iter().map(|host| on_host(host, level)).sum()
        });
        for host in &zone.hosts {
            let total = on_host(host, level);
            let level = level_of(total, |level| {
                host.nodes.iter().map(|&node| on_node(node, level)).sum()
            });
            for &node in &host.nodes {
                loads[node] = on_node(node, level);
            }
        }
    }
    loads
}

fn groups(topology: &Topology, replicas: usize) -> Vec<ZoneGroup> {
    let mut hosts: BTreeMap<(u32, u32), Vec<usize>> = BTreeMap::new();
    for (node, index) in (0..).zip(0..topology.nodes()) {
        hosts
            .entry((topology.zone_of(node), topology.host_of(node)))
            .or_default()
            .push(index);
    }
    let quotas = topology.quotas(replicas).into_iter();
    let mut groups: Vec<ZoneGroup> = quotas
        .map(|quota| ZoneGroup {
            hosts: Vec::new(),
            quota,
        })
        .collect();
    for ((zone, _), nodes) in hosts {
        let zone = zone as usize;
        let level = topology.host_level(zone, groups[zone].quota.lo);
        let quota = Quota {
            lo: nodes.len().min(level),
            hi: nodes.len().min(level + 1),
        };
        groups[zone].hosts.push(HostGroup { nodes, quota });
    }
    groups
}

/// Returns the lowest level at which the increasing function `amount` reaches `total`. If it never
/// does, returns 1, the level at which all nodes are full.
fn level_of(total: f64, amount: impl Fn(f64) -> f64) -> f64 {
    let (mut low, mut high) = (0.0, 1.0);
    for _ in 0..BISECTIONS {
        let middle = (low + high) / 2.0;
        if amount(middle) < total {
            low = middle
        } else {
            high = middle
        }
    }
    high
}

fn clamp(amount: f64, quota: Quota) -> f64 {
    amount.clamp(as_f64(quota.lo), as_f64(quota.hi))
}

#[expect(clippy::cast_precision_loss, reason = "at most MAX_MEMBERS")]
fn as_f64(count: usize) -> f64 {
    count as f64
}
